//! Distributed key generation: every roster node gets one share of a new key, and the private key is never assembled.
//!
//! This is FROST's DKG (`frost_core::keys::dkg`: Pedersen with proofs of knowledge) among all n roster nodes, with an
//! echo round to detect equivocation and an n-of-n vote at the end. Any fault aborts the attempt; no node is
//! disqualified while it runs. `docs/spec/generate.md` has the layouts, rounds, checks and blame rules.
//!
//! Read [`message`] first, then [`machine`] (each node's state machine), then [`transcript`] (the validation of
//! received messages). This file defines an attempt ([`Ceremony`]), and the voting rules that hold across attempts and
//! restarts.
//!
//! This module does no I/O. The driver of a machine delivers its messages, seals its share and proposes its votes.

mod dkg;
pub mod machine;
pub mod message;
mod package;
mod prf;
mod share;
pub mod transcript;

/// The FROST ciphersuite of Ed25519.
pub mod suite {
    pub use crate::crypto::group::ed25519::frost::{Ed25519, Element};
}

#[cfg(test)]
crate::crypto::group::testing::for_each_group!(tests);
#[cfg(false)] // for rustfmt, which does not expand macros
mod tests;

use std::fmt;

use rand_core::{CryptoRng, RngCore};

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, Epoch, KeyId, KeyVersion, Name, NodeId, OperationId, Threshold};
use crate::base::identity::{Domain, Identity, Signature, tagged_hash};
use crate::base::step::Step;
use crate::base::wire::{Wire, encode, joined};
use crate::crypto::group::Group;
use crate::crypto::pop::Pop;
use crate::format::schema::private as schema;
use crate::format::v1::certificate::{CertificateCore, Ready, enough_holders};
use crate::format::v1::key::Suite;
use crate::format::v3::rsa::NO_POSSESSION;
use crate::model::public_shares::PublicShares;
use crate::model::roster::RosterPlan;
use crate::model::suite::in_group;

pub use self::machine::{Advance, Effect, Generate, Ignored, Input, Phase, Start, StartRefused};
pub use self::message::{FaultKind, FaultReport, SignedMessage, Vote};
pub(crate) use self::prf::PrfKeys;
pub use self::share::ShareSecret;

/// One attempt of a share operation, as the replicated state records it. Every attempt takes the next epoch.
///
/// Without a base it generates a new key. With one it gives an existing key new shares ([`crate::redistribute`]).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ceremony {
    /// The cluster.
    pub cluster: ClusterId,
    /// The operation: the same for all of its attempts.
    pub operation: OperationId,
    /// The key.
    pub key: KeyId,
    /// The key's name.
    pub name: Name,
    /// The version that gets shares.
    pub version: KeyVersion,
    /// Always `Ed25519`, as in [`CertificateCore`].
    pub suite: Suite,
    /// The nodes that are assigned shares, in the order that was signed for.
    pub roster: Vec<NodeId>,
    /// The nodes that must store a share for the attempt to succeed, in roster order: the whole roster for a new key,
    /// otherwise at least `min(n, t+1)`. The others get a verifying share, but no share until the next redistribution.
    pub holders: Vec<NodeId>,
    /// Holders needed for a signature.
    pub threshold: Threshold,
    /// The membership version that defines the holders' identities.
    pub membership: u64,
    /// Epoch of the attempt.
    pub epoch: Epoch,
    /// The epoch that is reshared, or `None` for a new key.
    pub base: Option<Base>,
}
crate::wire_struct!(Ceremony {
    cluster,
    operation,
    key,
    name,
    version,
    suite,
    roster,
    holders,
    threshold,
    membership,
    epoch,
    base,
});

/// The epoch whose shares are reshared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Base {
    /// The digest of the base epoch's certificate core.
    pub core: Digest,
    /// The holders of the base epoch that may deal, ascending. They are at least as many as its threshold.
    pub dealers: Vec<NodeId>,
}
crate::wire_struct!(Base { core, dealers });

impl Ceremony {
    /// The digest that binds every message and vote to this attempt. FROST's proofs of knowledge have no context of
    /// their own.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/ceremony/v1", &encode(self))
    }

    /// Checks the roster, holders and threshold. [`Ceremony::follows`] checks the base against its certificate core.
    ///
    /// # Errors
    /// `invalid_argument` if a node occurs twice, there are too many nodes, the threshold is out of range, or the
    /// holders are too few or not in roster order.
    pub fn check(&self) -> Result<(), Refusal> {
        RosterPlan { roster: self.roster.clone(), spares: Vec::new(), threshold: self.threshold }.check()?;
        let complete = self.base.is_some() || self.holders == self.roster;
        if complete && enough_holders(&self.roster, &self.holders, self.threshold) {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::InvalidArgument, "the holders are too few, or not in the roster's order"))
    }

    /// Whether this attempt reshares the epoch of `core`. The core must have the base's digest, the same key version
    /// and an earlier epoch. The dealers must be holders of it, ascending, and at least its threshold in number.
    #[must_use]
    pub fn follows(&self, core: &CertificateCore) -> bool {
        let Some(base) = &self.base else { return false };
        base.core == core.digest()
            && core.cluster == self.cluster
            && core.key == self.key
            && core.name == self.name
            && core.version == self.version
            && core.epoch < self.epoch
            && base.dealers.is_sorted_by(|a, b| a < b)
            && base.dealers.len() >= core.threshold.get()
            && base.dealers.iter().all(|dealer| core.holders.contains(dealer))
    }

    /// The certificate core that this attempt produces. Its transcript is
    /// `H(tag, ceremony || inputs || shares || public key)`, where `inputs` is all the public data that the shares were
    /// derived from.
    pub(crate) fn conclude<G: Group>(
        &self,
        tag: &str,
        inputs: &impl Wire,
        public: &PublicShares<G>,
    ) -> CertificateCore {
        let shares: Vec<G::Encoding> = public.shares.iter().map(|(_, share)| *share).collect();
        let transcript = tagged_hash(tag, &joined!(self.digest(), inputs, shares, public.public_key));
        let (public_key, verifying_shares) = public.to_core_words(self.key.suite());
        self.core(public_key, verifying_shares, transcript)
    }

    pub(crate) fn core(
        &self,
        public_key: [u8; 32],
        verifying_shares: Vec<[u8; 32]>,
        transcript: Digest,
    ) -> CertificateCore {
        CertificateCore {
            cluster: self.cluster,
            key: self.key,
            name: self.name.clone(),
            version: self.version,
            suite: self.suite,
            public_key,
            roster: self.roster.clone(),
            holders: self.holders.clone(),
            threshold: self.threshold,
            membership: self.membership,
            epoch: self.epoch,
            verifying_shares,
            transcript,
            previous: self.base.as_ref().map(|base| base.core),
        }
    }

    /// Whether a certificate core can be the result of this attempt.
    #[must_use]
    pub fn fits(&self, core: &CertificateCore) -> bool {
        core.has_all_words() && *core == self.core(core.public_key, core.verifying_shares.clone(), core.transcript)
    }

    /// The key of this node's [`Participation`] record in its private store.
    #[must_use]
    pub fn record_key(&self) -> Vec<u8> {
        schema::ready_vote(&self.key, self.version, self.epoch)
    }
}

/// This node's progress in one attempt, stored durably under [`Ceremony::record_key`].
///
/// Polynomials are kept only in memory, so a node that restarts must not begin the attempt again: a second, different
/// round-1 message would be equivocation, and peers would blame it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Participation {
    /// The node has started the attempt. This is durable before the first message is sent.
    Begun,
    /// The node voted READY for the certificate core with this digest. This is durable before the vote is sent.
    Ready(Digest),
}
crate::wire_enum!(Participation { 1 => Begun, 2 => Ready(core) });

/// This node's durable votes for a key version, read before it begins an attempt or votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OwnVotes {
    /// The node's progress in this attempt.
    pub participation: Option<Participation>,
    /// Whether the node voted ACTIVATED for this version. For a key generation, any epoch counts. A redistribution
    /// starts from an activated epoch, so there only the attempt's epoch and later ones count.
    pub activated: bool,
}

impl OwnVotes {
    /// Whether [`Generate`] may be started.
    ///
    /// # Errors
    /// [`VoteRefused::Begun`] after a restart within the attempt, [`VoteRefused::Activated`] when the version has a
    /// key.
    pub const fn may_begin(&self) -> Result<(), VoteRefused> {
        match (self.activated, self.participation) {
            (true, _) => Err(VoteRefused::Activated),
            (false, Some(_)) => Err(VoteRefused::Begun),
            (false, None) => Ok(()),
        }
    }

    /// Whether this node may vote READY for a core of this attempt. It votes for at most one core per epoch, and for
    /// none once [`OwnVotes::activated`] is set.
    ///
    /// There is no need to check that all lower epochs were committed or aborted: the entry that begins an attempt also
    /// ends the previous one.
    ///
    /// # Errors
    /// [`VoteRefused::OtherCore`] or [`VoteRefused::Activated`].
    pub fn may_vote_ready(&self, core: &Digest) -> Result<(), VoteRefused> {
        if self.activated {
            return Err(VoteRefused::Activated);
        }
        match &self.participation {
            Some(Participation::Ready(voted)) if voted != core => Err(VoteRefused::OtherCore),
            Some(Participation::Ready(_) | Participation::Begun) | None => Ok(()),
        }
    }
}

/// Why this node refuses to vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoteRefused {
    /// This node took part in the attempt before it restarted, and has lost that state.
    Begun,
    /// This node voted for another core in this epoch.
    OtherCore,
    /// This node activated a key for this version.
    Activated,
    /// The share does not belong to this node's verifying share in the core.
    WrongShare,
}

impl fmt::Display for VoteRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Begun => "this node took part in the attempt before it restarted",
            Self::OtherCore => "this node voted for another result in this epoch",
            Self::Activated => "this node activated a key for this version already",
            Self::WrongShare => "the stored share does not belong to this node's verifying share",
        })
    }
}

impl std::error::Error for VoteRefused {}

/// Votes READY for a share that is already staged on disk. This is for a node that restarted between staging and
/// voting; otherwise the machine votes. The step persists [`Participation::Ready`] before it releases the vote.
///
/// # Errors
/// [`VoteRefused::OtherCore`], [`VoteRefused::Activated`] or [`VoteRefused::WrongShare`].
pub fn ready_vote(
    me: NodeId,
    core: &CertificateCore,
    secret: &ShareSecret,
    own: OwnVotes,
    identity: &Identity,
    rng: &mut (impl RngCore + CryptoRng),
) -> Result<Step<Effect>, VoteRefused> {
    let digest = core.digest();
    own.may_vote_ready(&digest)?;
    let vote = sign_ready(me, core, secret, identity, rng).ok_or(VoteRefused::WrongShare)?;
    let key = schema::ready_vote(&core.key, core.version, core.epoch);
    Ok(Step::default().write(key, Some(encode(&Participation::Ready(digest)))).effect(Effect::Propose(vote)))
}

/// Signs a READY vote. Returns `None` if the share is not that of `me` in the core.
pub(crate) fn sign_ready(
    me: NodeId,
    core: &CertificateCore,
    secret: &ShareSecret,
    identity: &Identity,
    rng: &mut (impl RngCore + CryptoRng),
) -> Option<Vote> {
    if !secret.is_complete_for(core, me) {
        return None;
    }
    let digest = core.digest();
    let possession = in_group!(core.key.suite(),
        G => Pop::prove_in::<G>(secret.expose(), digest.as_bytes(), rng)?,
        Rsa => NO_POSSESSION,
    );
    let signature = identity.sign(Domain::Ready, &core.cluster, &Ready::payload(&digest, &possession));
    Some(Vote::Ready { node: me, core: core.clone(), ready: Ready { possession, signature } })
}

/// Votes ACTIVATED for a core whose commit this node has applied, once per version and epoch. `existing` is this node's
/// durable ACTIVATED record for the epoch. The step's only effect is the signature, which is released once the record
/// is durable.
///
/// Call it only for a committed core, never for one of an aborted attempt.
///
/// # Errors
/// [`VoteRefused::OtherCore`] when the record names another core.
pub fn activated_vote(
    core: &CertificateCore,
    identity: &Identity,
    existing: Option<Digest>,
) -> Result<Step<Signature>, VoteRefused> {
    let digest = core.digest();
    let step = match existing {
        Some(voted) if voted != digest => return Err(VoteRefused::OtherCore),
        Some(_) => Step::default(),
        None => {
            let key = schema::activated_vote(&core.key, core.version, core.epoch);
            Step::default().write(key, Some(encode(&digest)))
        }
    };
    Ok(step.effect(identity.sign(Domain::Activated, &core.cluster, digest.as_bytes())))
}
