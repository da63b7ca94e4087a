//! Drives one node through an attempt to generate an RSA or ML-DSA key from replicated seeds: collects each round's
//! messages, repeats its own, and reports who is silent (`docs/spec/rsa-generation.md`, `docs/spec/ml-dsa.md`).

mod generator;
mod sealing;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use rand_core::CryptoRngCore;
use zeroize::Zeroizing;

use self::generator::{Generator, Next};
use self::sealing::Sealing;
use super::message::{ROUND_CALL, send};
use super::{Effect, Event, Host, ShareId};
use crate::base::id::{Digest, NodeId};
use crate::base::step::Step;
use crate::base::wire::encode;
use crate::format::v1::certificate::CertificateCore;
use crate::model::suite::RsaSize;
use crate::sharing::generate::message::SecretBytes;
use crate::sharing::generate::{Ceremony, FaultKind, FaultReport, Participation, ShareSecret, Vote, sign_ready};
use crate::sharing::ml_dsa_generation;
use crate::sharing::replicated::Outgoing;
use crate::sharing::rsa_generation::party::Party;
use crate::sharing::rsa_generation::{Fault, Terms};
use crate::state::keys::rsa_jobs::RsaProgress;
use crate::state::records::OperationRecord;

// Waiting is counted in polls, of which there are about three a second. A node that is stalled itself does not poll,
// and so does not blame others for that time.

/// How many polls a node waits for the parties whose messages are missing.
struct Patience {
    /// A party that has sent nothing for this long is reported.
    silent_polls: u32,
    /// The parties that are missing after this long in one round are reported, whatever else they send.
    stalled_polls: u32,
}

const RSA_PATIENCE: Patience = Patience { silent_polls: 200, stalled_polls: 2_000 };
/// It ends within the attempt's deadline, so that a spare can take the place of a silent node.
const ML_DSA_PATIENCE: Patience = Patience { silent_polls: 16, stalled_polls: 24 };
/// Messages are repeated after this many polls of one round, and then twice and four times as many.
const FIRST_REPEAT_POLLS: u32 = 3;
/// From then on they are repeated at this interval, which also shows that the node is alive.
const REPEAT_POLLS: u32 = 8 * FIRST_REPEAT_POLLS;

/// One node's message of one round.
#[derive(Debug)]
pub struct RoundMessage {
    /// The digest of the attempt.
    pub attempt: Digest,
    /// The round, from 0.
    pub round: u32,
    /// What the round asks for.
    pub payload: SecretBytes,
}
crate::wire_struct!(RoundMessage { attempt, round, payload });

enum State {
    Computing(Generator),
    Staging(Box<CertificateCore>),
    /// The node has voted READY, and repeats that until the log has all votes.
    Voted(Box<Vote>),
    /// The node has reported a fault, and has no secret left.
    Ended(Box<Vote>),
    /// Between two of the other states.
    Advancing,
}

/// This node's part in one attempt. Dropping it wipes its secrets.
pub(super) struct SeededRun {
    ceremony: Ceremony,
    /// The roster: a node's index is its number as a party. For RSA it is ascending, and for ML-DSA as it was signed.
    parties: Vec<NodeId>,
    me: NodeId,
    state: State,
    /// The one-time keys, until the seeds are agreed.
    sealing: Option<Sealing>,
    round: u32,
    /// This node's messages of the last two rounds. No peer can be further behind.
    sent: BTreeMap<u32, Outgoing>,
    /// The peers' messages of this round and the next. No peer can be further ahead.
    received: BTreeMap<(u32, NodeId), SecretBytes>,
    /// The polls since the round began.
    polls: u32,
    /// For each peer, the polls since its last message.
    silence: BTreeMap<NodeId, u32>,
    candidates: u64,
}

impl_fmt!(Debug for SeededRun, |this| "generation from seeds in round {}", this.round);

impl SeededRun {
    fn new(ceremony: Ceremony, me: NodeId) -> Self {
        let mut parties = ceremony.roster.clone();
        if !ceremony.key.suite().is_ml_dsa() {
            parties.sort_unstable();
        }
        let silence = parties.iter().filter(|node| **node != me).map(|node| (*node, 0)).collect();
        Self {
            ceremony,
            parties,
            me,
            state: State::Advancing,
            sealing: None,
            round: 0,
            sent: BTreeMap::new(),
            received: BTreeMap::new(),
            polls: 0,
            silence,
            candidates: 0,
        }
    }

    /// Begins an attempt. Its first message is sent once [`Participation::Begun`] is durable. `None` if the attempt's
    /// roster is not 2t-1 nodes that include this one. Only an RSA key has a `size`.
    pub(super) fn start(
        ceremony: Ceremony,
        size: Option<RsaSize>,
        me: NodeId,
        rng: &mut impl CryptoRngCore,
    ) -> Option<(Self, Step<Effect>)> {
        let mut run = Self::new(ceremony, me);
        let threshold = run.ceremony.threshold;
        let index = run.parties.iter().position(|node| *node == me)?;
        let (party, outgoing) = match size {
            Some(size) => {
                let terms = Terms::new(&run.ceremony.digest(), size.bits(), threshold, index)
                    .filter(|_| run.parties.len() == RsaSize::generators(threshold))?;
                let (party, outgoing) = Party::start(terms, rng);
                (Generator::Rsa(party), outgoing)
            }
            None => {
                let (party, outgoing) = ml_dsa_generation::Party::start(&run.ceremony, me, rng)?;
                (Generator::MlDsa(party), outgoing)
            }
        };
        let (sealing, outgoing) = Sealing::begin(run.ceremony.digest(), index.try_into().ok()?, &outgoing, rng);
        run.state = State::Computing(party);
        run.sealing = Some(sealing);
        run.sent.insert(0, outgoing);
        let step = run.record(Participation::Begun).effects(run.messages_from(0));
        Some((run, step))
    }

    /// Continues an attempt that this node began before it restarted. The seeds are lost, so it can only vote for a
    /// share that it has stored, whose core it learns from another vote.
    pub(super) fn resume(
        record: &OperationRecord,
        host: &impl Host,
        rng: &mut impl CryptoRngCore,
    ) -> (Self, Step<Effect>) {
        let mut run = Self::new(record.ceremony.clone(), host.me());
        let stored = record.ready.values().find_map(|vote| Some((&vote.core, host.share(&vote.core).ok()?)));
        let step = match stored {
            Some((core, share)) => run.vote(core, &share, host, rng).effect(run.event(Event::Resumed)),
            None => run.end(FaultReport::new(FaultKind::Restarted, []), host).effect(run.event(Event::Restarted)),
        };
        (run, step)
    }

    /// Keeps a peer's first message for this round or the next.
    pub(super) fn receive(&mut self, from: NodeId, message: RoundMessage) {
        let Some(silence) = self.silence.get_mut(&from) else { return };
        *silence = 0;
        if matches!(self.state, State::Computing(_)) && (self.round..=self.round + 1).contains(&message.round) {
            self.received.entry((message.round, from)).or_insert(message.payload);
        }
    }

    /// The peers whose message of this round has not arrived.
    fn missing(&self) -> impl Iterator<Item = NodeId> {
        self.silence.keys().copied().filter(|peer| !self.received.contains_key(&(self.round, *peer)))
    }

    /// Whether all messages of the round have arrived, so that the next [`SeededRun::poll`] computes.
    pub(super) fn can_advance(&self) -> bool {
        matches!(self.state, State::Computing(_)) && self.missing().next().is_none()
    }

    /// The peers that hold the search up for more than a moment; `None` once it is over.
    pub(super) fn late_peers(&self) -> Option<BTreeSet<NodeId>> {
        let is_late = self.polls >= REPEAT_POLLS;
        matches!(self.state, State::Computing(_)).then(|| self.missing().filter(|_| is_late).collect())
    }

    pub(super) fn progress(&self, elapsed_ms: u64) -> RsaProgress {
        let is_found = match &self.state {
            State::Computing(party) => party.candidates().is_none(),
            State::Staging(_) | State::Voted(_) => true,
            State::Ended(_) | State::Advancing => false,
        };
        RsaProgress { candidates: self.candidates, is_found, elapsed_ms }
    }

    /// Computes the next round if it can. Otherwise it waits, repeats or reports.
    pub(super) fn poll(
        &mut self,
        record: &OperationRecord,
        host: &impl Host,
        rng: &mut impl CryptoRngCore,
    ) -> Step<Effect> {
        if self.can_advance() {
            return self.advance(host, rng);
        }
        self.polls = self.polls.saturating_add(1);
        self.silence.values_mut().for_each(|polls| *polls = polls.saturating_add(1));
        let culprits = self.unresponsive(record);
        if !culprits.is_empty() {
            return self.end(FaultReport::new(FaultKind::Unresponsive, culprits), host);
        }
        let is_early_repeat = [1, 2, 4].map(|times| times * FIRST_REPEAT_POLLS).contains(&self.polls);
        if !is_early_repeat && !self.polls.is_multiple_of(REPEAT_POLLS) {
            return Step::default();
        }
        let vote = match &self.state {
            State::Voted(vote) | State::Ended(vote) => Some(Effect::Vote(Vote::clone(vote))),
            State::Computing(_) | State::Staging(_) | State::Advancing => None,
        };
        Step::default().effects(self.messages_from(0)).effects(vote)
    }

    /// The peers that this node has waited for too long: for a message, or for a vote that follows its own.
    fn unresponsive(&self, record: &OperationRecord) -> Vec<NodeId> {
        let awaited: Vec<NodeId> = match self.state {
            State::Computing(_) => self.missing().collect(),
            State::Voted(_) if record.ready.contains_key(&self.me) => {
                self.silence.keys().copied().filter(|peer| !record.ready.contains_key(peer)).collect()
            }
            State::Voted(_) | State::Staging(_) | State::Ended(_) | State::Advancing => Vec::new(),
        };
        let Patience { silent_polls, stalled_polls } =
            if self.ceremony.key.suite().is_ml_dsa() { ML_DSA_PATIENCE } else { RSA_PATIENCE };
        let is_silent = |peer: &NodeId| self.silence.get(peer).is_some_and(|polls| *polls >= silent_polls);
        awaited.into_iter().filter(|peer| self.polls >= stalled_polls || is_silent(peer)).collect()
    }

    fn advance(&mut self, host: &impl Host, rng: &mut impl CryptoRngCore) -> Step<Effect> {
        let State::Computing(party) = mem::replace(&mut self.state, State::Advancing) else { return Step::default() };
        let messages = self.parties.iter().enumerate().filter_map(|(index, node)| match *node == self.me {
            true => Some(self.sent.get(&self.round)?.to(index)),
            false => Some(self.received.get(&(self.round, *node))?.expose()),
        });
        let next = finish_round(party, &self.ceremony, &mut self.sealing, &Vec::from_iter(messages), rng);
        self.received.retain(|(round, _), _| *round > self.round);
        self.sent.retain(|round, _| *round == self.round);
        self.round += 1;
        self.polls = 0;
        match next {
            Ok(Next::Round(party, outgoing)) => {
                self.candidates = party.candidates().unwrap_or(self.candidates);
                self.state = State::Computing(party);
                self.sent.insert(self.round, outgoing);
                Step::default().effects(self.messages_from(self.round))
            }
            Ok(Next::Done(core, secret)) => {
                self.state = State::Staging(Box::new(core.clone()));
                Step::default().effect(Effect::Stage { core, secret })
            }
            Err(fault) => self.abort(fault, host),
        }
    }

    /// Votes for the share that was read back from storage.
    pub(super) fn on_staged(
        &mut self,
        share: &ShareSecret,
        host: &impl Host,
        rng: &mut impl CryptoRngCore,
    ) -> Step<Effect> {
        let State::Staging(core) = &self.state else { return Step::default() };
        self.vote(&core.clone(), share, host, rng)
    }

    fn vote(
        &mut self,
        core: &CertificateCore,
        share: &ShareSecret,
        host: &impl Host,
        rng: &mut impl CryptoRngCore,
    ) -> Step<Effect> {
        let Some(vote) = sign_ready(self.me, core, share, host.identity(), rng) else {
            return self.end(FaultReport::new(FaultKind::WrongResult, [self.me]), host);
        };
        self.state = State::Voted(Box::new(vote.clone()));
        self.record(Participation::Ready(core.digest())).effect(Effect::Vote(vote))
    }

    fn abort(&mut self, fault: Fault, host: &impl Host) -> Step<Effect> {
        let node = |party: u8| self.parties.get(usize::from(party)).copied();
        let report = match fault {
            Fault::Malformed(party) => FaultReport::new(FaultKind::BadMessage, node(party)),
            Fault::WrongReveal(party) => FaultReport::new(FaultKind::BadShare, node(party)),
            _ => FaultReport::new(FaultKind::WrongResult, []),
        };
        self.end(report, host).effect(self.event(Event::Failed(task(&self.ceremony), fault.to_string())))
    }

    /// Wipes all secrets and reports a fault.
    fn end(&mut self, report: FaultReport, host: &impl Host) -> Step<Effect> {
        let vote = Vote::fault(&self.ceremony, self.me, report, host.identity());
        self.state = State::Ended(Box::new(vote.clone()));
        self.sealing = None;
        self.sent.clear();
        self.received.clear();
        self.polls = 0;
        Step::default().effect(Effect::Vote(vote))
    }

    /// The effects that show every peer that this node is alive. They belong to no round.
    pub(super) fn signs_of_life(&self) -> Vec<Effect> {
        let attempt = self.ceremony.digest();
        let empty = || RoundMessage { attempt, round: u32::MAX, payload: SecretBytes::new(Zeroizing::default()) };
        self.silence.keys().map(|peer| send(*peer, ROUND_CALL, &empty())).collect()
    }

    /// The effects that send the stored messages of `first_round` and later to every peer.
    fn messages_from(&self, first_round: u32) -> Vec<Effect> {
        let attempt = self.ceremony.digest();
        let mut effects = Vec::new();
        for (&round, outgoing) in self.sent.range(first_round..) {
            for (index, peer) in self.parties.iter().enumerate().filter(|(_, node)| **node != self.me) {
                let payload = SecretBytes::new(Zeroizing::new(outgoing.to(index).to_vec()));
                effects.push(send(*peer, ROUND_CALL, &RoundMessage { attempt, round, payload }));
            }
        }
        effects
    }

    fn record(&self, participation: Participation) -> Step<Effect> {
        Step::default().write(self.ceremony.record_key(), Some(encode(&participation)))
    }

    const fn event(&self, event: Event) -> Effect {
        let Ceremony { key, version, epoch, .. } = self.ceremony;
        Effect::Report(ShareId { key, version, epoch }, event)
    }
}

/// What an attempt does, for the log of a failure.
pub(super) fn task(ceremony: &Ceremony) -> &'static str {
    if ceremony.key.suite().is_ml_dsa() { "generate an ML-DSA key" } else { "generate an RSA key" }
}

/// Advances a party. Its first messages carry the one-time keys, to which its only private ones are sealed.
fn finish_round(
    party: Generator,
    ceremony: &Ceremony,
    sealing: &mut Option<Sealing>,
    messages: &[&[u8]],
    rng: &mut impl CryptoRngCore,
) -> Result<Next, Fault> {
    if let Some(keys) = sealing.take_if(|keys| keys.has_sealed()) {
        let opened = keys.open(messages)?;
        return party.advance(ceremony, &Vec::from_iter(opened.iter().map(|message| message.as_slice())));
    }
    let Some(keys) = sealing else { return party.advance(ceremony, messages) };
    Ok(match party.advance(ceremony, &keys.take_keys(messages)?)? {
        Next::Round(party, secret @ Outgoing::Private(_)) => Next::Round(party, keys.seal(&secret, rng)?),
        next => next,
    })
}
