//! The state machine of one node in one key generation attempt: round 1, echo, round 2, staging, vote.
//!
//! [`Generate::start`] and [`Generate::handle`] return a [`Step`] (writes first, then effects), [`Generate::resend`]
//! retransmits, and [`Generate::waiting_for`] reports progress. Each round is a state that the transition to the next
//! one consumes, with its secrets. Polynomials and received subshares are kept only in memory, so a crash aborts the
//! attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use rand_core::{CryptoRng, RngCore};

use super::dkg::{self, Dealt, Polynomial, Subshares};
use super::message::{Body, FaultKind, FaultReport, Kind, Seen, SignedMessage, Vote};
use super::transcript::{self, Refused, Session};
use super::{Ceremony, OwnVotes, Participation, PrfKeys, ShareSecret, VoteRefused, sign_ready};
use crate::base::id::{Digest, NodeId};
use crate::base::identity::{Identity, PublicKey};
use crate::base::step::Step;
use crate::base::wire::{Bytes, encode};
use crate::format::v1::certificate::CertificateCore;

/// The arguments of [`Generate::start`].
#[derive(Debug)]
pub struct Start {
    /// The attempt, as replicated.
    pub ceremony: Ceremony,
    /// This node.
    pub me: NodeId,
    /// Identities of at least the roster.
    pub keys: BTreeMap<NodeId, PublicKey>,
    /// This node's durable votes for the version.
    pub own: OwnVotes,
}

/// Why a machine could not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartRefused {
    /// The roster or threshold is invalid, or the attempt is a redistribution.
    Ceremony,
    /// This node is not in the roster.
    NotInRoster,
    /// The identity of a roster node is unknown, or the one given for this node is wrong.
    Keys,
    /// An earlier vote or a restart forbids the start. After a restart, the driver reports [`FaultKind::Restarted`].
    Own(VoteRefused),
}

impl fmt::Display for StartRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ceremony => f.write_str("the roster and threshold are not valid for a key generation"),
            Self::NotInRoster => f.write_str("this node is not in the roster"),
            Self::Keys => f.write_str("the identity of a node of the roster is unknown or wrong"),
            Self::Own(refused) => refused.fmt(f),
        }
    }
}

impl std::error::Error for StartRefused {}

/// An input to the machine.
#[derive(Debug)]
pub enum Input {
    /// A message arrived on a peer's authenticated channel.
    Message {
        /// The peer that the channel authenticated, never the sender that the message claims.
        from: NodeId,
        /// The message.
        message: SignedMessage,
    },
    /// The share of [`Effect::Stage`] as re-read from disk and unsealed.
    Staged(ShareSecret),
    /// The driver's timeout for the current phase expired. Later phases need longer timeouts: otherwise a node would
    /// blame a peer for a missing echo while that peer still waits for a third node's round-1 message.
    Deadline,
}

/// An action for the driver to perform.
#[derive(Debug)]
pub enum Effect {
    /// Send a message through the authenticated, confidential channel to a peer.
    Send {
        /// The peer.
        to: NodeId,
        /// The message, in an `Arc` so that a secret body is not copied.
        message: Arc<SignedMessage>,
    },
    /// Seal the share, write its key slot and record, sync, re-read, unseal, and answer with [`Input::Staged`].
    Stage {
        /// The share's certificate core, which is stored with it.
        core: CertificateCore,
        /// The share.
        secret: ShareSecret,
    },
    /// Propose a vote to the log.
    Propose(Vote),
}

/// Why an input was ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ignored {
    /// The sender is not in the roster, or is this node.
    UnknownSender,
    /// The message belongs to another attempt.
    OtherCeremony,
    /// The message is a duplicate.
    Repeat,
    /// This node voted, or the attempt ended.
    Over,
    /// No share is being staged.
    NotStaging,
}

impl fmt::Display for Ignored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnknownSender => "the sender is not a peer in the roster",
            Self::OtherCeremony => "the message belongs to another attempt",
            Self::Repeat => "the message is a duplicate",
            Self::Over => "this node has voted, or the attempt has ended",
            Self::NotStaging => "no share is being staged",
        })
    }
}

/// The result of handling an input.
#[derive(Debug)]
#[must_use = "the next state and its step are lost"]
pub struct Advance {
    /// The machine's next state.
    pub next: Generate,
    /// The writes to persist, and the effects that follow them.
    pub step: Step<Effect>,
    /// Why the input was ignored, if it was.
    pub ignored: Option<Ignored>,
}

/// The phase of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Waiting for round-1 messages.
    Round1,
    /// Waiting for echoes.
    Echo,
    /// Waiting for subshares.
    Round2,
    /// Waiting for the share to be stored and read back.
    Staging,
    /// The node has voted READY, and is waiting for the log.
    Voted,
    /// The node has reported a fault.
    Ended,
}

/// The state machine of one node in one attempt.
pub struct Generate {
    session: Session,
    state: State,
}

/// The current round. Each variant holds only the secrets that it still needs.
enum State {
    Commit(Commit),
    Echo(Echo),
    Share(Share),
    Stage(Stage),
    Voted(Voted),
    Ended(Ended),
}

struct Commit {
    secret: Box<dyn Polynomial>,
    own: (Seen, Bytes),
}

struct Echo {
    secret: Box<dyn Polynomial>,
    packages: BTreeMap<NodeId, Bytes>,
    seen: BTreeMap<NodeId, Seen>,
}

struct Share {
    secret: Box<dyn Dealt>,
    round1: Digest,
}

struct Stage {
    core: CertificateCore,
}

struct Voted {
    core: Digest,
    vote: Vote,
}

struct Ended {
    vote: Vote,
}

/// The result of trying to finish a round.
enum Transition {
    Wait(State),
    Next(State, Vec<Effect>),
    Fault(FaultReport),
}

impl Generate {
    /// Begins an attempt: samples the polynomial, and broadcasts round 1 once [`Participation::Begun`] is durable.
    ///
    /// # Errors
    /// [`StartRefused`]. Nothing is written or sent.
    pub fn start(
        start: Start,
        identity: &Identity,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<(Self, Step<Effect>), StartRefused> {
        Self::start_with(start, PrfKeys::None, identity, rng)
    }

    /// Like [`Generate::start`]. A post-quantum version also gets PRF keys.
    pub(crate) fn start_with(
        start: Start,
        prf_keys: PrfKeys,
        identity: &Identity,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<(Self, Step<Effect>), StartRefused> {
        let Start { ceremony, me, mut keys, own } = start;
        ceremony.check().ok().filter(|()| ceremony.base.is_none()).ok_or(StartRefused::Ceremony)?;
        own.may_begin().map_err(StartRefused::Own)?;
        if !ceremony.roster.contains(&me) {
            return Err(StartRefused::NotInRoster);
        }
        keys.retain(|node, _| ceremony.roster.contains(node));
        if keys.len() != ceremony.roster.len() || keys.get(&me) != Some(&identity.public()) {
            return Err(StartRefused::Keys);
        }
        let (secret, package) = dkg::draw(&ceremony, me, identity, rng).ok_or(StartRefused::Ceremony)?;
        let (secret, package) = prf_keys.contribute(secret, package, &ceremony, me, identity, rng);
        let mut session = Session::new(ceremony, me, keys, prf_keys);
        let message = session.sign_and_record(None, Body::Round1 { package: package.clone() }, identity);
        let step = record(&session, Participation::Begun).effects(send_effects(&session, &message));
        Ok((Self { session, state: State::Commit(Commit { secret, own: (message.seen(), package) }) }, step))
    }

    /// Handles an input.
    ///
    /// A fault ends the machine: its secrets are wiped, and the step proposes one [`Vote::Fault`]. That is the worst
    /// that a peer's message can cause.
    pub fn handle(self, input: Input, identity: &Identity, rng: &mut (impl RngCore + CryptoRng)) -> Advance {
        match input {
            Input::Message { from, message } => self.on_message(from, message, identity),
            Input::Staged(secret) => self.on_staged(&secret, identity, rng),
            Input::Deadline => self.on_deadline(identity),
        }
    }

    /// Retransmits all messages and the vote, for peers or a leader that missed them. The step writes this node's
    /// record again, so that a retransmission cannot be sent before the record is durable. [`Effect::Stage`] is not
    /// repeated.
    pub fn resend(&self) -> Step<Effect> {
        let session = &self.session;
        let messages = session.sent.iter().flat_map(|message| send_effects(session, message));
        match &self.state {
            State::Commit(_) | State::Echo(_) | State::Share(_) | State::Stage(_) => {
                record(session, Participation::Begun).effects(messages)
            }
            State::Voted(Voted { core, vote }) => {
                let step = record(session, Participation::Ready(*core));
                step.effects(messages).effect(Effect::Propose(vote.clone()))
            }
            State::Ended(Ended { vote }) => Step::default().effect(Effect::Propose(vote.clone())),
        }
    }

    /// The current phase and the nodes that it waits for. That is this node while it stages, and none once it has
    /// voted.
    #[must_use]
    pub fn waiting_for(&self) -> (Phase, BTreeSet<NodeId>) {
        match &self.state {
            State::Commit(_) => (Phase::Round1, self.session.missing(Kind::Round1)),
            State::Echo(_) => (Phase::Echo, self.session.missing(Kind::Echo)),
            State::Share(_) => (Phase::Round2, self.session.missing(Kind::Round2)),
            State::Stage(_) => (Phase::Staging, BTreeSet::from([self.session.me])),
            State::Voted(_) => (Phase::Voted, BTreeSet::new()),
            State::Ended(_) => (Phase::Ended, BTreeSet::new()),
        }
    }

    /// The attempt.
    #[must_use]
    pub fn ceremony(&self) -> &Ceremony {
        &self.session.ceremony
    }

    /// The attempt's [`Ceremony::digest`], by which incoming messages are routed.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.session.digest
    }

    /// Ends the machine and wipes its secrets, after an abort or commit was applied. An aborted attempt is never
    /// activated.
    pub fn abort(self) {
        drop(self);
    }

    fn on_message(self, from: NodeId, message: SignedMessage, identity: &Identity) -> Advance {
        let Self { mut session, state } = self;
        if matches!(state, State::Voted(_) | State::Ended(_)) {
            return Advance::ignored(Self { session, state }, Ignored::Over);
        }
        match session.accept(from, message) {
            Ok(()) => Self { session, state }.advance(identity),
            Err(Refused::Ignored(why)) => Advance::ignored(Self { session, state }, why),
            Err(Refused::Fault(report)) => end(session, *report, identity, Step::default()),
        }
    }

    /// Advances through the rounds for as long as the current one has all its messages.
    fn advance(self, identity: &Identity) -> Advance {
        let Self { mut session, mut state } = self;
        let mut step = Step::default();
        loop {
            let transition = match state {
                State::Commit(commit) => commit.transition(&mut session, identity),
                State::Echo(echo) => echo.transition(&mut session, identity),
                State::Share(share) => share.transition(&mut session),
                State::Stage(_) | State::Voted(_) | State::Ended(_) => Transition::Wait(state),
            };
            match transition {
                Transition::Wait(state) => return Advance { next: Self { session, state }, step, ignored: None },
                Transition::Next(next, effects) => {
                    state = next;
                    step = step.effects(effects);
                }
                Transition::Fault(report) => return end(session, report, identity, step),
            }
        }
    }

    /// Handles the share that was read back from disk: proves possession of it and votes READY.
    fn on_staged(self, secret: &ShareSecret, identity: &Identity, rng: &mut (impl RngCore + CryptoRng)) -> Advance {
        let Self { session, state } = self;
        let State::Stage(Stage { core }) = state else {
            return Advance::ignored(Self { session, state }, Ignored::NotStaging);
        };
        let Some(vote) = sign_ready(session.me, &core, secret, identity, rng) else {
            // The disk returned a different share, so this node reports itself.
            let report = FaultReport::new(FaultKind::WrongResult, [session.me]);
            return end(session, report, identity, Step::default());
        };
        let core = core.digest();
        let step = record(&session, Participation::Ready(core)).effect(Effect::Propose(vote.clone()));
        Advance { next: Self { session, state: State::Voted(Voted { core, vote }) }, step, ignored: None }
    }

    fn on_deadline(self, identity: &Identity) -> Advance {
        if matches!(self.state, State::Voted(_) | State::Ended(_)) {
            return Advance::ignored(self, Ignored::Over);
        }
        let (_, silent) = self.waiting_for();
        let report = FaultReport::new(FaultKind::Unresponsive, silent);
        end(self.session, report, identity, Step::default())
    }
}

impl fmt::Debug for Generate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (phase, waiting) = self.waiting_for();
        f.debug_struct("Generate")
            .field("operation", &self.session.ceremony.operation)
            .field("epoch", &self.session.ceremony.epoch)
            .field("me", &self.session.me)
            .field("phase", &phase)
            .field("waiting_for", &waiting)
            .finish_non_exhaustive()
    }
}

impl Advance {
    fn ignored(next: Generate, why: Ignored) -> Self {
        Self { next, step: Step::default(), ignored: Some(why) }
    }
}

impl Commit {
    /// Broadcasts the echo once all round-1 messages have arrived.
    fn transition(self, session: &mut Session, identity: &Identity) -> Transition {
        if !session.missing(Kind::Round1).is_empty() {
            return Transition::Wait(State::Commit(self));
        }
        let mut seen = BTreeMap::from([(session.me, self.own.0)]);
        let mut packages = BTreeMap::from([(session.me, self.own.1)]);
        for (node, received) in session.received(Kind::Round1) {
            seen.insert(node, received.seen);
            let Some(Body::Round1 { package }) = &received.body else {
                return Transition::Fault(FaultReport::new(FaultKind::BadMessage, [node]));
            };
            packages.insert(node, package.clone());
        }
        let message = session.sign_and_record(None, Body::Echo { seen: seen.clone() }, identity);
        let effects = send_effects(session, &message);
        Transition::Next(State::Echo(Echo { secret: self.secret, packages, seen }), effects)
    }
}

impl Echo {
    /// Compares each echo as it arrives. Once all have arrived and agree, runs FROST DKG part 2 and sends every peer
    /// its subshare. The polynomial is wiped with this state.
    fn transition(self, session: &mut Session, identity: &Identity) -> Transition {
        if let Some(report) = session.compare_echoes(&self.seen) {
            return Transition::Fault(report);
        }
        if !session.missing(Kind::Echo).is_empty() {
            return Transition::Wait(State::Echo(self));
        }
        let Self { secret, packages, seen } = self;
        let (secret, subshares) = match secret.deal(&session.ceremony, &packages) {
            Ok(parts) => parts,
            Err(report) => return Transition::Fault(*report),
        };
        let mut effects = Vec::new();
        for (node, package) in subshares {
            let message = session.sign_and_record(Some(node), Body::Round2 { package }, identity);
            effects.extend(send_effects(session, &message));
        }
        let round1 = transcript::round1_digest(&session.digest, &seen);
        Transition::Next(State::Share(Share { secret, round1 }), effects)
    }
}

impl Share {
    /// Once all subshares have arrived, runs FROST DKG part 3, checks the result and stages the share. The subshares
    /// are wiped here.
    fn transition(self, session: &mut Session) -> Transition {
        if !session.missing(Kind::Round2).is_empty() {
            return Transition::Wait(State::Share(self));
        }
        let mut subshares = Subshares::new();
        for node in session.others() {
            let Some(Body::Round2 { package }) = session.take_body(Kind::Round2, node) else {
                return Transition::Fault(FaultReport::new(FaultKind::BadMessage, [node]));
            };
            subshares.insert(node, package);
        }
        match self.secret.finish(&session.ceremony, &self.round1, &subshares) {
            Ok((core, secret)) => {
                let effect = Effect::Stage { core: core.clone(), secret };
                Transition::Next(State::Stage(Stage { core }), vec![effect])
            }
            Err(report) => Transition::Fault(*report),
        }
    }
}

/// The effects that send a message: to its receiver, or to everybody.
fn send_effects(session: &Session, message: &Arc<SignedMessage>) -> Vec<Effect> {
    let receivers = message.to.map_or_else(|| session.others(), |to| vec![to]);
    receivers.into_iter().map(|to| Effect::Send { to, message: Arc::clone(message) }).collect()
}

fn record(session: &Session, participation: Participation) -> Step<Effect> {
    Step::default().write(session.ceremony.record_key(), Some(encode(&participation)))
}

/// Ends the machine: wipes all messages and proposes a fault report.
fn end(mut session: Session, report: FaultReport, identity: &Identity, step: Step<Effect>) -> Advance {
    session.wipe();
    let vote = Vote::fault(&session.ceremony, session.me, report, identity);
    let step = step.effect(Effect::Propose(vote.clone()));
    Advance { next: Generate { session, state: State::Ended(Ended { vote }) }, step, ignored: None }
}
