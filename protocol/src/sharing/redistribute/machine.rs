//! The state machine of one node in one redistribution attempt, as a dealer, a holder, or both.
//!
//! The interface is that of [`crate::generate::machine`]: [`Redistribute::start`] and [`Redistribute::handle`] return a
//! [`Step`], [`Redistribute::resend`] retransmits, and [`Redistribute::waiting_for`] reports progress.
//!
//! Polynomials and subshares are kept only in memory. After a restart a node never deals again in the same attempt, but
//! it continues as a holder, because retransmitted subshares sum to the same share. Only the subshare that it dealt to
//! itself cannot be retransmitted. If that one is needed, the node reports that it restarted.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use rand_core::{CryptoRng, RngCore};

use super::collect::{Collect, Sum};
use super::vote::commitments_digest;
use super::{DealingVote, Dealings, SubshareMessage, bridge};
use crate::base::id::{Digest, NodeId};
use crate::base::identity::{Identity, PublicKey};
use crate::base::step::Step;
use crate::base::wire::encode;
use crate::format::v1::certificate::CertificateCore;
use crate::model::pieces::{Pieces, select};
use crate::sharing::generate::{
    Ceremony, FaultKind, FaultReport, OwnVotes, Participation, ShareSecret, Vote, VoteRefused, sign_ready,
};
use crate::sharing::vss::Vss;

/// The arguments of [`Redistribute::start`].
#[derive(Debug)]
pub struct Start {
    /// The attempt, as replicated.
    pub ceremony: Ceremony,
    /// The certificate core of the epoch whose shares are dealt.
    pub base: CertificateCore,
    /// This node.
    pub me: NodeId,
    /// Identities of at least the dealers and the holders.
    pub keys: BTreeMap<NodeId, PublicKey>,
    /// This node's durable votes for the attempt.
    pub own: OwnVotes,
    /// This node's share of the base epoch. Without one, the node does not deal.
    pub share: Option<ShareSecret>,
}

/// Why a machine could not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartRefused {
    /// The attempt is invalid, or does not follow from the base.
    Ceremony,
    /// This node is not a holder, and cannot deal: it is not a dealer, lost its polynomial, or has no valid share.
    NoPart,
    /// The identity of a dealer or holder is unknown, or the one given for this node is wrong.
    Keys,
    /// An earlier vote forbids the start. After a READY vote ([`VoteRefused::Begun`]), the driver repeats that vote
    /// with [`crate::generate::ready_vote`].
    Own(VoteRefused),
}

impl fmt::Display for StartRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ceremony => f.write_str("the attempt is invalid, or does not follow from its base epoch"),
            Self::NoPart => f.write_str("this node is not a holder and has nothing to deal"),
            Self::Keys => f.write_str("the identity of a dealer or a holder is unknown or wrong"),
            Self::Own(refused) => refused.fmt(f),
        }
    }
}

impl std::error::Error for StartRefused {}

/// An input to the machine.
#[derive(Debug)]
pub enum Input {
    /// A subshare arrived on a peer's authenticated channel.
    Message {
        /// The peer that the channel authenticated, never the sender that the message claims.
        from: NodeId,
        /// The message.
        message: SubshareMessage,
    },
    /// The attempt's replicated state, as this node has applied it.
    Log(Dealings),
    /// The share of [`Effect::Stage`] as re-read from disk and unsealed.
    Staged(ShareSecret),
}

/// An action for the driver to perform.
#[derive(Debug)]
pub enum Effect {
    /// Send a subshare through the authenticated, confidential channel to a peer.
    Send {
        /// The peer.
        to: NodeId,
        /// The message, in an `Arc` so that the secret is not copied.
        message: Arc<SubshareMessage>,
    },
    /// Propose a dealing or an acknowledgement to the log.
    Deal(DealingVote),
    /// Seal the share, write its key slot and record, sync, re-read, unseal, and answer with [`Input::Staged`].
    Stage {
        /// The share's certificate core, which is stored with it.
        core: CertificateCore,
        /// The share.
        secret: ShareSecret,
    },
    /// Propose a READY vote, or a report that this node restarted, to the log.
    Propose(Vote),
}

/// Why an input was ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ignored {
    /// The sender does not deal in this attempt, or is this node.
    UnknownSender,
    /// The message belongs to another attempt.
    OtherCeremony,
    /// The message is addressed to another node, or is not signed by its sender.
    NotSigned,
    /// A subshare from this dealer was already received.
    Repeat,
    /// This node is not collecting subshares: it is not a holder, or already has its share.
    Over,
    /// No share is being staged.
    NotStaging,
}

impl fmt::Display for Ignored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnknownSender => "the sender is not a peer that deals in this attempt",
            Self::OtherCeremony => "the message belongs to another attempt",
            Self::NotSigned => "the message is for another node, or its sender did not sign it",
            Self::Repeat => "a subshare from this dealer was already received",
            Self::Over => "this node takes no more subshares",
            Self::NotStaging => "no share is being staged",
        })
    }
}

/// The result of handling an input.
#[derive(Debug)]
#[must_use = "the next state and its step are lost"]
pub struct Advance {
    /// The machine's next state.
    pub next: Redistribute,
    /// The writes to persist, and the effects that follow them.
    pub step: Step<Effect>,
    /// Why the input was ignored, if it was.
    pub ignored: Option<Ignored>,
}

/// The phase of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Waiting, as a holder, for the dealers' subshares.
    Subshares,
    /// Waiting for the holders' acknowledgements to fix the dealing set in the log.
    Choice,
    /// Waiting for the share to be stored and read back.
    Staging,
    /// The node has voted READY, and is waiting for the log.
    Voted,
    /// The node has nothing more to contribute. Either it is only a dealer and the dealing set is fixed, or it has
    /// reported a restart, or it computed or read back a wrong share. In the last case the attempt will time out.
    Ended,
}

/// The state machine of one node in one attempt.
pub struct Redistribute {
    attempt: Attempt,
    /// `None` if this node does not deal.
    dealer: Option<Dealer>,
    holder: Holder,
}

/// The context that the dealer and holder roles share.
pub(super) struct Attempt {
    pub(super) ceremony: Ceremony,
    pub(super) digest: Digest,
    pub(super) base: CertificateCore,
    /// The places of the version's pieces in the new epoch.
    pub(super) pieces: Pieces,
    pub(super) me: NodeId,
    /// The identities of exactly the dealers and the holders.
    pub(super) keys: BTreeMap<NodeId, PublicKey>,
    pub(super) log: Dealings,
}

/// The state of the dealer role. The polynomial is already wiped; the subshares are kept for retransmission.
struct Dealer {
    commitments: Vec<[u8; 32]>,
    vote: DealingVote,
    messages: Vec<Arc<SubshareMessage>>,
}

/// The state of the holder role. Each variant holds only the secrets that it still needs.
enum Holder {
    /// This node is not a holder, or its share turned out wrong. It sends nothing.
    Silent,
    Collect(Collect),
    Stage(CertificateCore),
    Voted {
        core: Digest,
        vote: Vote,
    },
    /// This node's own dealing was chosen, but it lost its subshare in a restart and has reported that.
    Lost {
        vote: Vote,
    },
}

impl Redistribute {
    /// Starts this node's part in the attempt. A dealer samples a polynomial, and persists [`Participation::Begun`]
    /// before it sends its dealing.
    ///
    /// # Errors
    /// [`StartRefused`]. Nothing is written or sent.
    pub fn start(
        start: Start,
        identity: &Identity,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<(Self, Step<Effect>), StartRefused> {
        let pieces = start.base.pieces();
        Self::start_with(start, pieces, identity, rng)
    }

    /// Like [`Redistribute::start`], for an attempt that gives the version's pieces these places.
    pub(crate) fn start_with(
        start: Start,
        pieces: Pieces,
        identity: &Identity,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<(Self, Step<Effect>), StartRefused> {
        let Start { ceremony, base, me, mut keys, own, share } = start;
        if ceremony.check().is_err() || !ceremony.follows(&base) {
            return Err(StartRefused::Ceremony);
        }
        match (own.activated, own.participation) {
            (true, _) => return Err(StartRefused::Own(VoteRefused::Activated)),
            (false, Some(Participation::Ready(_))) => return Err(StartRefused::Own(VoteRefused::Begun)),
            (false, Some(Participation::Begun) | None) => {}
        }
        let dealers = ceremony.base.iter().flat_map(|base| &base.dealers);
        let nodes: BTreeSet<NodeId> = dealers.chain(&ceremony.holders).copied().collect();
        keys.retain(|node, _| nodes.contains(node));
        if keys.len() != nodes.len() || keys.get(&me).is_some_and(|key| *key != identity.public()) {
            return Err(StartRefused::Keys);
        }
        let holds = ceremony.holders.contains(&me);
        let digest = ceremony.digest();
        let attempt = Attempt { ceremony, digest, base, pieces, me, keys, log: Dealings::default() };
        let mut collect = Collect::new();
        let dealer = match share.filter(|share| own.participation.is_none() && attempt.may_deal(share)) {
            Some(share) => Some(attempt.deal(&share, &mut collect, identity, rng).ok_or(StartRefused::Ceremony)?),
            None if holds => None,
            None => return Err(StartRefused::NoPart),
        };
        let holder = if holds { Holder::Collect(collect) } else { Holder::Silent };
        let machine = Self { attempt, dealer, holder };
        let step = machine.resend();
        Ok((machine, step))
    }

    /// Handles an input. No message from a peer can end the machine.
    pub fn handle(self, input: Input, identity: &Identity, rng: &mut (impl RngCore + CryptoRng)) -> Advance {
        match input {
            Input::Message { from, message } => self.on_message(from, &message, identity),
            Input::Log(log) => self.on_log(log, identity),
            Input::Staged(secret) => self.on_staged(&secret, identity, rng),
        }
    }

    /// Retransmits whatever may have been lost. A dealer repeats its commitments until they are in the log, and each
    /// subshare until it is acknowledged. Once chosen it repeats all subshares, in case a holder has restarted. A
    /// holder repeats its acknowledgement until the log has all of it, and later its vote.
    ///
    /// The step writes this node's record again, so that a retransmission cannot be sent before the record is durable.
    pub fn resend(&self) -> Step<Effect> {
        let deals = self.dealer.iter().flat_map(|dealer| dealer.retransmissions(&self.attempt));
        self.record().effects(deals).effects(self.holder.retransmissions(&self.attempt))
    }

    /// The current phase and the nodes that it waits for. That is this node while it stages, and none once it has
    /// voted.
    #[must_use]
    pub fn waiting_for(&self) -> (Phase, BTreeSet<NodeId>) {
        let attempt = &self.attempt;
        match &self.holder {
            Holder::Collect(collect) => match collect.missing(attempt) {
                missing if missing.is_empty() => (Phase::Choice, attempt.awaited_holders()),
                missing => (Phase::Subshares, missing),
            },
            Holder::Stage(_) => (Phase::Staging, BTreeSet::from([attempt.me])),
            Holder::Voted { .. } => (Phase::Voted, BTreeSet::new()),
            Holder::Lost { .. } => (Phase::Ended, BTreeSet::new()),
            Holder::Silent if attempt.log.result.is_none() => (Phase::Choice, attempt.awaited_holders()),
            Holder::Silent => (Phase::Ended, BTreeSet::new()),
        }
    }

    /// The attempt.
    #[must_use]
    pub fn ceremony(&self) -> &Ceremony {
        &self.attempt.ceremony
    }

    /// The attempt's [`Ceremony::digest`], by which incoming messages are routed.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.attempt.digest
    }

    /// Ends the machine and wipes its secrets, after an abort or commit was applied.
    pub fn abort(self) {
        drop(self);
    }

    /// A step that writes this node's participation record, which must be durable before anything is sent.
    fn record(&self) -> Step<Effect> {
        let participation = match (&self.holder, &self.dealer) {
            (Holder::Voted { core, .. }, _) => Participation::Ready(*core),
            (_, Some(_)) => Participation::Begun,
            (_, None) => return Step::default(),
        };
        Step::default().write(self.attempt.ceremony.record_key(), Some(encode(&participation)))
    }

    fn on_message(mut self, from: NodeId, message: &SubshareMessage, identity: &Identity) -> Advance {
        let Holder::Collect(collect) = &mut self.holder else { return Advance::ignored(self, Ignored::Over) };
        match collect.accept(&self.attempt, from, message) {
            Ok(()) => self.advance(identity),
            Err(why) => Advance::ignored(self, why),
        }
    }

    fn on_log(mut self, log: Dealings, identity: &Identity) -> Advance {
        let attempt = &mut self.attempt;
        attempt.log = log;
        // Drop the dealing if other dealers were chosen, or if the log has different commitments from this node. The
        // latter happens after a store rollback, and only the commitments in the log can be acknowledged.
        self.dealer = self.dealer.take().filter(|dealer| dealer.is_needed(attempt));
        self.advance(identity)
    }

    /// Verifies received subshares against the log. Then acknowledges them or, once the dealing set is fixed, stages
    /// the share.
    fn advance(self, identity: &Identity) -> Advance {
        let Self { attempt, dealer, holder } = self;
        let Holder::Collect(mut collect) = holder else {
            return Advance { next: Self { attempt, dealer, holder }, step: Step::default(), ignored: None };
        };
        collect.verify_subshares(&attempt);
        let (holder, effect) = match &attempt.log.result {
            None => {
                let effect = collect.update_acknowledgement(&attempt, identity).map(Effect::Deal);
                (Holder::Collect(collect), effect)
            }
            Some(chosen) => match collect.share(&attempt, chosen) {
                Sum::Missing => (Holder::Collect(collect), None),
                Sum::Lost => {
                    let report = FaultReport::new(FaultKind::Restarted, []);
                    let vote = Vote::fault(&attempt.ceremony, attempt.me, report, identity);
                    (Holder::Lost { vote: vote.clone() }, Some(Effect::Propose(vote)))
                }
                Sum::Share(secret) => {
                    let core = chosen.core.clone();
                    (Holder::Stage(core.clone()), Some(Effect::Stage { core, secret }))
                }
                Sum::Mismatch => (Holder::Silent, None),
            },
        };
        let next = Self { attempt, dealer, holder };
        let step = effect.map_or_else(Step::default, |effect| next.record().effect(effect));
        Advance { next, step, ignored: None }
    }

    /// Handles the share that was read back from disk: proves possession of it and votes READY.
    fn on_staged(mut self, secret: &ShareSecret, identity: &Identity, rng: &mut (impl RngCore + CryptoRng)) -> Advance {
        let Holder::Stage(core) = &self.holder else { return Advance::ignored(self, Ignored::NotStaging) };
        self.holder = match sign_ready(self.attempt.me, core, secret, identity, rng) {
            Some(vote) => Holder::Voted { core: core.digest(), vote },
            None => Holder::Silent,
        };
        let step = self.record().effects(self.holder.retransmissions(&self.attempt));
        Advance { next: self, step, ignored: None }
    }
}

impl fmt::Debug for Redistribute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (phase, waiting) = self.waiting_for();
        f.debug_struct("Redistribute")
            .field("operation", &self.attempt.ceremony.operation)
            .field("epoch", &self.attempt.ceremony.epoch)
            .field("me", &self.attempt.me)
            .field("deals", &self.dealer.is_some())
            .field("phase", &phase)
            .field("waiting_for", &waiting)
            .finish_non_exhaustive()
    }
}

impl Advance {
    fn ignored(next: Redistribute, why: Ignored) -> Self {
        Self { next, step: Step::default(), ignored: Some(why) }
    }
}

impl Attempt {
    pub(super) fn vss(&self) -> Vss<'_> {
        Vss::of(&self.ceremony, &self.base)
    }

    /// The nodes that may deal.
    pub(super) fn dealers(&self) -> &[NodeId] {
        self.ceremony.base.as_ref().map(|base| base.dealers.as_slice()).unwrap_or_default()
    }

    /// Whether this node is a dealer, and `share` is its share of the base epoch.
    fn may_deal(&self, share: &ShareSecret) -> bool {
        self.dealers().contains(&self.me) && share.is_complete_for(&self.base, self.me)
    }

    /// Samples a polynomial and builds the dealer's messages. This node's own subshare goes straight into `collect`.
    fn deal(
        &self,
        share: &ShareSecret,
        collect: &mut Collect,
        identity: &Identity,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<Dealer> {
        let bridge::Dealing { commitments, subshares } = self.vss().deal(share, &self.ceremony.holders, rng)?;
        let bound = commitments_digest(&self.digest, self.me, &commitments);
        let held = self.base.pieces().held_by(self.me);
        let mut messages = Vec::new();
        for (to, subshare) in subshares {
            let subshare = subshare.with_pieces(&select(share.pieces(), &held, &self.pieces.held_by(to)));
            if to == self.me {
                collect.keep_own(to, bound, subshare);
                continue;
            }
            let cluster = &self.ceremony.cluster;
            let message = SubshareMessage::sign(cluster, self.digest, self.me, to, bound, &subshare, identity);
            messages.push(Arc::new(message));
        }
        let vote = DealingVote::dealt(&self.ceremony, self.me, commitments.clone(), identity);
        Some(Dealer { commitments, vote, messages })
    }

    /// Holders that have not acknowledged enough dealers.
    fn awaited_holders(&self) -> BTreeSet<NodeId> {
        let enough = |holder: &NodeId| {
            let dealers = self.log.acknowledged.get(holder);
            dealers.is_some_and(|dealers| dealers.len() >= self.base.threshold.get())
        };
        self.ceremony.holders.iter().copied().filter(|holder| !enough(holder)).collect()
    }
}

impl Dealer {
    fn is_needed(&self, attempt: &Attempt) -> bool {
        let known = attempt.log.commitments(attempt.me);
        let chosen = attempt.log.result.as_ref().is_none_or(|chosen| chosen.dealers.contains(&attempt.me));
        chosen && known.is_none_or(|known| *known == self.commitments)
    }

    fn retransmissions(&self, attempt: &Attempt) -> Vec<Effect> {
        let log = &attempt.log;
        let me = attempt.me;
        let commit = log.commitments(me).is_none().then(|| Effect::Deal(self.vote.clone()));
        let needed = |to: NodeId| log.result.is_some() || !log.acknowledges(to, me);
        let messages = self.messages.iter().filter(|message| needed(message.to));
        let sends = messages.map(|message| Effect::Send { to: message.to, message: Arc::clone(message) });
        commit.into_iter().chain(sends).collect()
    }
}

impl Holder {
    fn retransmissions(&self, attempt: &Attempt) -> Option<Effect> {
        match self {
            Self::Voted { vote, .. } | Self::Lost { vote } => Some(Effect::Propose(vote.clone())),
            Self::Collect(collect) => {
                collect.pending_acknowledgement(attempt).map(|acknowledgement| Effect::Deal(acknowledgement.clone()))
            }
            Self::Silent | Self::Stage(_) => None,
        }
    }
}
