//! The coordinator's state machine: chooses signers, collects their answers and aggregates the signature.
//!
//! If the plan has pooled commitments of t holders, the first session takes one round. Otherwise, or if that session
//! fails, sessions take two.
//!
//! A *session* is both rounds with one set of t signers. It asks t holders and a spare, and takes the first t that
//! commit. If a signer fails or is slow, a new session starts without the signers that are still awaited, and the old
//! one may still finish first (ROAST, ePrint 2022/550). A holder owes a share in at most one session at a time, and a
//! stalled session's shares are verified before the next starts. Each unsuccessful session is therefore blocked by a
//! different holder, and with at most n - t faulty holders one of n - t + 1 sessions succeeds. An unexpected answer is
//! ignored unless it proves that its sender misbehaved. The coordinator has no authority: it cannot change what is
//! signed, and it returns only verified signatures.

mod answers;
mod failure;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::answers::Violation;
pub(crate) use self::failure::Shortfall;
pub use self::plan::{Answer, Effect, Input, Patience, Plan};
use super::batch::{self, DecodedPairs, DecodedShares};
use super::holder::OwnPairs;
use super::lot::Drawn;
use super::{CheckedSigners, OneRound, Round1, Signers, contradict, misbehaved, sessions_allowed};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{NodeId, SigningSession};
use crate::format::v1::signing::{Commitments, Round2, Shares};
use crate::holder::evidence::Blame;

/// How many holders are asked in addition to the t required.
const SPARES: usize = 1;

struct Session {
    round1: Arc<Round1>,
    /// Holders that have not answered round 1 yet, and whether each has timed out.
    asked: BTreeMap<NodeId, bool>,
    stage: Stage,
}

enum Stage {
    /// Round 1, with the commitments so far.
    Forming(BTreeMap<NodeId, (Commitments, DecodedPairs)>),
    /// Round 2.
    Signing(Signing),
    /// The session cannot be completed.
    Over,
}

struct Signing {
    signers: Arc<CheckedSigners>,
    waiting: BTreeSet<NodeId>,
    got: BTreeMap<NodeId, (Shares, DecodedShares)>,
    /// Round 2 has timed out: another session may start, and each share is verified individually.
    stalled: bool,
}

impl Session {
    fn owes(&self, node: NodeId) -> bool {
        matches!(&self.stage, Stage::Signing(signing) if signing.waiting.contains(&node))
    }
    fn is_signing(&self) -> bool {
        matches!(self.stage, Stage::Signing(_))
    }
    fn has_one_round(&self) -> bool {
        matches!(&self.stage, Stage::Signing(signing) if matches!(signing.signers.signers, Signers::Drawn(_)))
    }
}

/// The coordination of one request, with the shares of one epoch.
pub struct Coordinator {
    plan: Plan,
    sessions: Vec<Session>,
    /// Holders excluded from this request, each with its refusal, or `None` if it did not answer.
    failed: BTreeMap<NodeId, Option<Refusal>>,
    ended: bool,
}

impl Coordinator {
    /// Starts the first session.
    #[must_use]
    pub fn new(mut plan: Plan) -> (Self, Vec<Effect>) {
        let core = plan.group.core();
        let mut seen = BTreeSet::new();
        plan.preference
            .retain(|node| core.holders.contains(node) && !plan.excluded.contains(node) && seen.insert(*node));
        let drawn = plan.drawn.take();
        plan.sessions.truncate(sessions_allowed(core) + usize::from(drawn.is_some()));
        let mut coordinator = Self { plan, sessions: Vec::new(), failed: BTreeMap::new(), ended: false };
        let mut effects = Vec::new();
        if let Some(drawn) = drawn {
            coordinator.begin_one_round(drawn, &mut effects);
        }
        coordinator.advance(&mut effects);
        (coordinator, effects)
    }

    /// Whether the coordinator has finished and will return no more effects.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// The session ids for which no package was built. A holder that committed in one of them repeats the same
    /// commitments, so a request that restarts in the same epoch continues with these ids.
    #[must_use]
    pub fn unused_sessions(&self) -> &[SigningSession] {
        let used = self.sessions.iter().filter(|session| !matches!(session.stage, Stage::Forming(_))).count();
        self.plan.sessions.get(used..).unwrap_or_default()
    }

    /// Handles an input and returns the effects to perform.
    #[must_use = "effects that are not carried out are lost"]
    pub fn handle(&mut self, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        if self.ended {
            return effects;
        }
        let id = match &input {
            Input::Answer { session, .. } | Input::Patience(Patience { session, .. }) => *session,
        };
        let Some(at) = self.sessions.iter().position(|session| session.round1.session == id) else { return effects };
        match input {
            Input::Answer { from, answer, .. } => match answer {
                Answer::Commitments(commitments) => self.on_commitments(at, from, commitments, None, &mut effects),
                Answer::Own(commitments, pairs) => {
                    self.on_commitments(at, from, commitments, Some(pairs), &mut effects)
                }
                Answer::Shares(shares) => self.on_shares(at, from, shares, &mut effects),
                Answer::Refused(refusal) => self.on_failure(at, from, Some(refusal)),
                Answer::Silent => self.on_failure(at, from, None),
            },
            Input::Patience(timer) => self.on_timeout(at, &timer, &mut effects),
        }
        self.advance(&mut effects);
        effects
    }

    /// Takes the next step. At most one session is in round 1 at a time, and none starts while another is in round 2
    /// and has not stalled.
    fn advance(&mut self, effects: &mut Vec<Effect>) {
        if self.ended {
            return;
        }
        let threshold = self.threshold();
        let round1_counts = |session: &Session| match &session.stage {
            Stage::Forming(got) => Some((got.len(), session.asked.len())),
            Stage::Signing(_) | Stage::Over => None,
        };
        let forming = self.sessions.iter().position(|session| round1_counts(session).is_some());
        match forming {
            Some(at) => {
                if self.sessions.get(at).and_then(round1_counts).is_some_and(|(got, _)| got >= threshold) {
                    return self.start_signing(at, effects);
                }
                self.ask_more(at, effects);
                if self.sessions.get(at).and_then(round1_counts).is_some_and(|(got, asked)| got + asked >= threshold) {
                    return;
                }
            }
            None if self.has_unstalled_session() => return,
            None if self.eligible().len() >= threshold && self.begin(effects) => return,
            None => {}
        }
        // Holders that owe a share may still send it, or become available for the session in round 1.
        if !self.sessions.iter().any(Session::is_signing) {
            self.give_up(effects);
        }
    }

    fn threshold(&self) -> usize {
        self.plan.group.core().threshold.get()
    }

    fn has_unstalled_session(&self) -> bool {
        self.sessions.iter().any(|session| matches!(&session.stage, Stage::Signing(signing) if !signing.stalled))
    }

    /// Holders that may take part in another session; those that are slow to commit come last.
    fn eligible(&self) -> Vec<NodeId> {
        let owes = |node: NodeId| self.sessions.iter().any(|session| session.owes(node));
        let is_slow = |node| self.sessions.iter().any(|session| session.asked.get(&node) == Some(&true));
        let usable =
            self.plan.preference.iter().copied().filter(|node| !self.failed.contains_key(node) && !owes(*node));
        let (slow, quick): (Vec<NodeId>, Vec<NodeId>) = usable.partition(|node| is_slow(*node));
        [quick, slow].concat()
    }

    /// Starts another session. Returns false if no session id is left.
    fn begin(&mut self, effects: &mut Vec<Effect>) -> bool {
        let Some(round1) = self.next_round1() else { return false };
        let stage = Stage::Forming(BTreeMap::new());
        self.sessions.push(Session { round1, asked: BTreeMap::new(), stage });
        self.ask_more(self.sessions.len() - 1, effects);
        true
    }

    /// The round 1 message of the next session, or `None` if no session id is left.
    fn next_round1(&self) -> Option<Arc<Round1>> {
        let plan = &self.plan;
        let core = self.plan.group.core();
        Some(Arc::new(Round1 {
            session: *plan.sessions.get(self.sessions.len())?,
            key: core.key,
            version: core.version,
            epoch: core.epoch,
            request: plan.request.clone(),
            messages: Vec::clone(&plan.messages),
        }))
    }

    /// Starts a one-round session. The drawn commitments are consumed even if it fails.
    fn begin_one_round(&mut self, mut drawn: Vec<Drawn>, effects: &mut Vec<Effect>) {
        let Some(round1) = self.next_round1() else { return };
        drawn.sort_by_key(|drawn| drawn.signer.node);
        let (signers, points): (Vec<_>, Vec<_>) =
            drawn.into_iter().map(|Drawn { signer, decoded }| (signer.clone(), (signer.node, decoded))).unzip();
        let one = OneRound { round1: Arc::clone(&round1), signers: Arc::new(signers) };
        self.sessions.push(Session { round1, asked: BTreeMap::new(), stage: Stage::Over });
        self.send_package(self.sessions.len() - 1, Signers::Drawn(one), points, effects);
    }

    /// Asks more holders, until t and a spare have committed or are still expected to in time.
    fn ask_more(&mut self, at: usize, effects: &mut Vec<Effect>) {
        let wanted = self.threshold() + SPARES;
        let eligible = self.eligible();
        let Some(Session { round1, asked, stage: Stage::Forming(got) }) = self.sessions.get_mut(at) else { return };
        let expected = got.len() + asked.values().filter(|slow| !**slow).count();
        let others = eligible.into_iter().filter(|node| !got.contains_key(node) && !asked.contains_key(node));
        let mut nodes: Vec<NodeId> = others.take(wanted.saturating_sub(expected)).collect();
        if nodes.is_empty() {
            return;
        }
        // Ask this node last, so that its work overlaps with the calls to the others.
        nodes.sort_by_key(|node| *node == self.plan.coordinator);
        asked.extend(nodes.iter().map(|node| (*node, false)));
        effects.extend(nodes.iter().map(|node| Effect::Ask(*node, Arc::clone(round1))));
        effects.push(Effect::Wait(Patience { session: round1.session, second_round: false, nodes }));
    }

    fn on_commitments(
        &mut self,
        at: usize,
        from: NodeId,
        commitments: Commitments,
        own: Option<OwnPairs>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(session) = self.sessions.get_mut(at) else { return };
        if session.asked.remove(&from).is_none() {
            return self.on_unexpected_commitments(at, from, commitments, effects);
        }
        // A spare that came too late for this session is free for the next one.
        let Stage::Forming(got) = &mut session.stage else { return };
        let admitted = match own {
            Some(pairs) => Ok(pairs.0),
            None => self.plan.admit(from, &session.round1, &commitments),
        };
        match admitted {
            Ok(decoded) => {
                got.insert(from, (commitments, decoded));
            }
            Err(violation) => self.exclude(from, violation, effects),
        }
    }

    /// Blames the sender of unexpected commitments if they contradict its earlier ones.
    fn on_unexpected_commitments(&mut self, at: usize, from: NodeId, second: Commitments, effects: &mut Vec<Effect>) {
        let first = self.sessions.get(at).and_then(|session| match &session.stage {
            Stage::Forming(got) => got.get(&from).map(|(first, _)| first),
            Stage::Signing(Signing { signers, .. }) => match &signers.signers {
                Signers::Committed(round2) => round2.signers.iter().find(|signer| signer.node == from),
                Signers::Drawn(_) => None,
            },
            Stage::Over => None,
        });
        let Some(first) = first.filter(|first| contradict(first, &second)) else { return };
        let blame = Blame::split_view(self.plan.digest, first.clone(), second);
        if blame.verifies(self.plan.group.core(), &self.plan.members) {
            let refusal = misbehaved(from, "signed two different commitments for one session");
            self.exclude(from, Violation { refusal, blame: Some(Box::new(blame)) }, effects);
        }
    }

    fn start_signing(&mut self, at: usize, effects: &mut Vec<Effect>) {
        let Some(session) = self.sessions.get_mut(at) else { return };
        let Stage::Forming(got) = std::mem::replace(&mut session.stage, Stage::Over) else { return };
        let mut signers = Vec::with_capacity(got.len());
        let mut points = Vec::with_capacity(got.len());
        for (node, (commitments, decoded)) in got {
            signers.push(commitments);
            points.push((node, decoded));
        }
        let round2 = Arc::new(Round2 { session: session.round1.session, signers });
        self.send_package(at, Signers::Committed(round2), points, effects);
    }

    fn send_package(
        &mut self,
        at: usize,
        signers: Signers,
        points: Vec<(NodeId, DecodedPairs)>,
        effects: &mut Vec<Effect>,
    ) {
        let (plan, Some(session)) = (&self.plan, self.sessions.get_mut(at)) else { return };
        let round1 = Arc::clone(&session.round1);
        let mut nodes: Vec<NodeId> = points.iter().map(|(node, _)| *node).collect();
        let signers = Arc::new(CheckedSigners::assemble(&plan.group, round1, signers, plan.digest, points));
        nodes.sort_by_key(|node| *node == self.plan.coordinator);
        effects.extend(nodes.iter().map(|node| Effect::Finish(*node, Arc::clone(&signers))));
        let waiting = nodes.iter().copied().collect();
        session.stage = Stage::Signing(Signing { signers, waiting, got: BTreeMap::new(), stalled: false });
        effects.push(Effect::Wait(Patience { session: session.round1.session, second_round: true, nodes }));
    }

    fn on_shares(&mut self, at: usize, from: NodeId, shares: Shares, effects: &mut Vec<Effect>) {
        let Some(Session { stage: Stage::Signing(signing), .. }) = self.sessions.get_mut(at) else { return };
        if !signing.waiting.contains(&from) {
            return;
        }
        let plan = &self.plan;
        let read = plan.read(from, &signing.signers, &shares).and_then(|decoded| {
            if signing.stalled { plan.check(from, &signing.signers, &shares, decoded) } else { Ok(decoded) }
        });
        match read {
            Ok(decoded) => {
                signing.waiting.remove(&from);
                signing.got.insert(from, (shares, decoded));
                if signing.waiting.is_empty() {
                    self.aggregate(at, effects);
                }
            }
            // Excluding the holder also ends this session's wait for it.
            Err(violation) => self.exclude(from, violation, effects),
        }
    }

    /// Handles a refusal or a missing answer. It is ignored unless the holder is awaited in a live session.
    fn on_failure(&mut self, at: usize, from: NodeId, refusal: Option<Refusal>) {
        let Some(session) = self.sessions.get_mut(at).filter(|session| !matches!(session.stage, Stage::Over)) else {
            return;
        };
        let is_gone = refusal.as_ref().is_some_and(|refusal| refusal.code == ErrorCode::DeadlineExceeded);
        if is_gone && session.has_one_round() {
            // The holder's batched nonces have expired, but it can still sign in two rounds.
            session.stage = Stage::Over;
        } else if session.asked.contains_key(&from) || session.owes(from) {
            self.drop_holder(from, refusal);
        }
    }

    fn on_timeout(&mut self, at: usize, timer: &Patience, effects: &mut Vec<Effect>) {
        let Some(session) = self.sessions.get_mut(at) else { return };
        if !timer.second_round {
            for node in &timer.nodes {
                session.asked.entry(*node).and_modify(|slow| *slow = true);
            }
            return;
        }
        let Stage::Signing(signing) = &mut session.stage else { return };
        signing.stalled = true;
        let plan = &self.plan;
        let mut violations = Vec::new();
        for (node, (shares, decoded)) in &signing.got {
            if let Some(bad) = batch::first_bad(&signing.signers.packages, *node, decoded) {
                violations.push((*node, plan.invalid_share(*node, &signing.signers, shares, bad)));
            }
        }
        self.abort_session(at, violations, effects);
    }

    /// Aggregates a session's complete shares, or identifies the invalid ones.
    fn aggregate(&mut self, at: usize, effects: &mut Vec<Effect>) {
        let Some(Session { stage, .. }) = self.sessions.get_mut(at) else { return };
        let Stage::Signing(Signing { signers, got, .. }) = std::mem::replace(stage, Stage::Over) else { return };
        let plan = &self.plan;
        let mut replies = Vec::new();
        let mut decoded = BTreeMap::new();
        for (node, (shares, scalars)) in got {
            replies.push((node, shares));
            decoded.insert(node, scalars);
        }
        let bad = match batch::aggregate(&signers.packages, &decoded) {
            Ok(signatures) => {
                self.ended = true;
                let holders = replies.into_iter().map(|(node, _)| node).collect();
                return effects.push(Effect::Done { signatures, holders, sessions: self.sessions.len() });
            }
            Err(bad) => bad,
        };
        let violation = |(node, shares): (NodeId, Shares)| match bad.get(&node) {
            Some(bad) => Some((node, plan.invalid_share(node, &signers, &shares, *bad))),
            None => plan.unsigned(node, &shares).map(|violation| (node, violation)),
        };
        let violations: Vec<_> = replies.into_iter().filter_map(violation).collect();
        if violations.is_empty() {
            let refusal = Refusal::new(ErrorCode::Internal, "valid signature shares add up to an invalid signature");
            return self.fail(refusal, effects);
        }
        self.abort_session(at, violations, effects);
    }

    /// Ends a session and excludes the signers that violated the protocol, if there are any.
    fn abort_session(&mut self, at: usize, violations: Vec<(NodeId, Violation)>, effects: &mut Vec<Effect>) {
        if violations.is_empty() {
            return;
        }
        if let Some(session) = self.sessions.get_mut(at) {
            session.stage = Stage::Over;
        }
        for (node, violation) in violations {
            self.exclude(node, violation, effects);
        }
    }

    fn exclude(&mut self, node: NodeId, violation: Violation, effects: &mut Vec<Effect>) {
        let Violation { refusal, blame } = violation;
        self.drop_holder(node, Some(refusal.clone()));
        effects.push(Effect::Misbehaved { node, refusal, blame });
    }

    /// Continues without a holder, and ends the sessions that wait for its share.
    fn drop_holder(&mut self, node: NodeId, refusal: Option<Refusal>) {
        self.failed.entry(node).or_insert(refusal);
        for session in &mut self.sessions {
            session.asked.remove(&node);
            if let Stage::Forming(got) = &mut session.stage {
                got.remove(&node);
            }
            if session.owes(node) {
                session.stage = Stage::Over;
            }
        }
    }

    fn fail(&mut self, refusal: Refusal, effects: &mut Vec<Effect>) {
        self.ended = true;
        effects.push(Effect::Failed(refusal));
    }

    fn give_up(&mut self, effects: &mut Vec<Effect>) {
        let refusal = self.failure_reason();
        self.fail(refusal, effects);
    }
}
