//! A holder's collection and verification of subshares.

use std::collections::{BTreeMap, BTreeSet};

use super::machine::{Attempt, Ignored};
use super::vote::commitments_digest;
use super::{Chosen, DealingVote, SubshareMessage};
use crate::base::id::{Digest, NodeId};
use crate::base::identity::Identity;
use crate::crypto::prf::PrfKey;
use crate::sharing::generate::ShareSecret;

/// The subshares received so far, and this node's acknowledgement of them.
pub(super) struct Collect {
    received: BTreeMap<NodeId, Subshare>,
    /// The acknowledgement of all verified dealings. It is signed again whenever it grows.
    acknowledgement: Option<DealingVote>,
}

/// A subshare from one dealer.
pub(super) enum Subshare {
    /// The dealer's commitments are not in the log yet. Holds the commitments digest from the message, and the subshare
    /// if it has the right length.
    Unverified(Digest, Option<ShareSecret>),
    Good(ShareSecret),
    Bad,
}

/// The result of combining the subshares.
pub(super) enum Sum {
    /// A subshare is missing: this node restarted after acknowledging it. Its dealer will retransmit it.
    Missing,
    /// This node's own subshare is missing, and nobody can retransmit it.
    Lost,
    Share(ShareSecret),
    /// The sum does not match the verifying share in the log. With valid subshares, only a bug can cause this.
    Mismatch,
}

impl Collect {
    pub(super) fn new() -> Self {
        Self { received: BTreeMap::new(), acknowledgement: None }
    }

    /// Stores the subshare that this node dealt to itself.
    pub(super) fn keep_own(&mut self, me: NodeId, bound: Digest, subshare: ShareSecret) {
        self.received.insert(me, Subshare::Unverified(bound, Some(subshare)));
    }

    /// Stores a dealer's first subshare, after the checks that do not need its commitments.
    pub(super) fn accept(&mut self, attempt: &Attempt, from: NodeId, message: &SubshareMessage) -> Result<(), Ignored> {
        let key = attempt.keys.get(&from).filter(|_| from != attempt.me && attempt.dealers().contains(&from));
        let key = key.ok_or(Ignored::UnknownSender)?;
        if message.ceremony != attempt.digest {
            return Err(Ignored::OtherCeremony);
        }
        let addressed = message.from == from && message.to == attempt.me;
        // Only the first message counts.
        if addressed && self.received.contains_key(&from) {
            return Err(Ignored::Repeat);
        }
        if !addressed || !message.verifies(&attempt.ceremony.cluster, key) {
            return Err(Ignored::NotSigned);
        }
        self.received.insert(from, Subshare::Unverified(message.commitments, message.secret()));
        Ok(())
    }

    /// Verifies each unverified subshare whose commitments are now in the log.
    pub(super) fn verify_subshares(&mut self, attempt: &Attempt) {
        for (dealer, subshare) in &mut self.received {
            let Some(commitments) = attempt.log.commitments(*dealer) else { continue };
            let Subshare::Unverified(bound, secret) = subshare else { continue };
            let bound = *bound == commitments_digest(&attempt.digest, *dealer, commitments);
            let pieces = attempt.base.pieces().passed_on(*dealer, &attempt.pieces, attempt.me);
            let good = |secret: &ShareSecret| {
                bound
                    && attempt.pieces.are(&pieces, secret.pieces())
                    && attempt.vss().accepts(commitments, *dealer, attempt.me, secret)
            };
            *subshare = secret.take().filter(good).map_or(Subshare::Bad, Subshare::Good);
        }
    }

    fn good_dealers(&self) -> Vec<NodeId> {
        self.dealers_whose(|subshare| matches!(subshare, Subshare::Good(_)))
    }

    fn bad_dealers(&self) -> Vec<NodeId> {
        self.dealers_whose(|subshare| matches!(subshare, Subshare::Bad))
    }

    fn dealers_whose(&self, subshare_is: impl Fn(&Subshare) -> bool) -> Vec<NodeId> {
        self.received.iter().filter(|(_, subshare)| subshare_is(subshare)).map(|(dealer, _)| *dealer).collect()
    }

    /// Signs a new acknowledgement if there is anything to add. Returns it if it must be proposed at once: on the t-th
    /// valid subshare, and on every complaint. Other additions wait for the next retransmission.
    pub(super) fn update_acknowledgement(&mut self, attempt: &Attempt, identity: &Identity) -> Option<DealingVote> {
        let good = self.good_dealers();
        let mut bad = self.bad_dealers();
        // An acknowledgement from before a restart cannot be retracted.
        bad.retain(|dealer| !attempt.log.acknowledges(attempt.me, *dealer));
        let before = match &self.acknowledgement {
            Some(DealingVote::Acknowledged { dealers, accused, .. }) => (dealers.len(), accused.len()),
            Some(DealingVote::Dealt { .. }) | None => (0, 0),
        };
        if before == (good.len(), bad.len()) {
            return None;
        }
        let enough = attempt.base.threshold.get();
        let at_once = bad.len() > before.1 || (good.len() >= enough && before.0 < enough);
        let acknowledgement = DealingVote::acknowledged(&attempt.ceremony, attempt.me, good, bad, identity);
        self.acknowledgement = Some(acknowledgement.clone());
        at_once.then_some(acknowledgement)
    }

    /// The acknowledgement, unless the log already has all of it or the dealing set is fixed.
    pub(super) fn pending_acknowledgement(&self, attempt: &Attempt) -> Option<&DealingVote> {
        let log = &attempt.log;
        let me = attempt.me;
        self.acknowledgement.as_ref().filter(|acknowledgement| match acknowledgement {
            DealingVote::Acknowledged { dealers, accused, .. } => {
                let good = dealers.iter().all(|dealer| log.acknowledges(me, *dealer));
                let bad = accused.iter().all(|dealer| log.accused.contains(&(*dealer, me)));
                log.result.is_none() && !(good && bad)
            }
            DealingVote::Dealt { .. } => false,
        })
    }

    /// The dealers whose subshares are still awaited. Once the dealing set is fixed, only its members count. Before
    /// that any dealer counts, until there are t valid subshares.
    pub(super) fn missing(&self, attempt: &Attempt) -> BTreeSet<NodeId> {
        let good = self.good_dealers();
        let needed = match &attempt.log.result {
            Some(chosen) => chosen.dealers.as_slice(),
            None if good.len() < attempt.base.threshold.get() => attempt.dealers(),
            None => &[],
        };
        needed.iter().copied().filter(|dealer| !good.contains(dealer)).collect()
    }

    /// Combines the subshares of the dealing set, and checks the result against this node's verifying share in the log.
    pub(super) fn share(&self, attempt: &Attempt, chosen: &Chosen) -> Sum {
        let good = |dealer: &NodeId| match self.received.get(dealer) {
            Some(Subshare::Good(secret)) => Some((*dealer, attempt.log.commitments(*dealer)?.as_slice(), secret)),
            Some(Subshare::Unverified(..) | Subshare::Bad) | None => None,
        };
        if chosen.dealers.contains(&attempt.me) && good(&attempt.me).is_none() {
            return Sum::Lost;
        }
        let subshares: Option<Vec<_>> = chosen.dealers.iter().map(good).collect();
        let Some(subshares) = subshares else { return Sum::Missing };
        // A threshold of dealers has every piece between them.
        let received = subshares.iter().flat_map(|(.., subshare)| subshare.pieces()).map(PrfKey::new);
        let pieces = attempt.pieces.find(attempt.me, received);
        let secret = attempt.vss().combine(&subshares).zip(pieces).map(|(secret, pieces)| secret.with_pieces(&pieces));
        let right = |secret: &ShareSecret| {
            attempt.ceremony.fits(&chosen.core) && secret.is_complete_for(&chosen.core, attempt.me)
        };
        secret.filter(right).map_or(Sum::Mismatch, Sum::Share)
    }
}
