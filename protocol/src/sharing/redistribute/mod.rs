//! Redistribution: the holders of a key reshare it, possibly to another roster and threshold. The public key does not
//! change.
//!
//! Each of t holders of the old epoch shares its own share among the new holders, with Feldman VSS. A new holder's
//! share is the sum of its subshares, weighted by the Lagrange coefficients. With the same roster and threshold this is
//! proactive refresh: old and new shares cannot be combined. `docs/spec/redistribute.md` has the layouts, checks,
//! rationale and test vectors.
//!
//! Read [`vote`] (the messages) first, then [`Dealings`] (the replicated state, which selects the dealings, computes
//! the certificate core and names suspects), then [`machine`] (each node's state machine). `arithmetic` has the public
//! computations and `bridge` the secret ones. RSA has its own, and `vss` chooses between them.
//!
//! This module does no I/O. The driver of a machine delivers its messages, seals its share, proposes its votes, and
//! passes it the replicated state.

pub(crate) mod arithmetic;
pub(crate) mod bridge;
mod collect;
pub mod machine;
pub mod vote;

#[cfg(test)]
crate::crypto::group::testing::for_each_group!(tests);
#[cfg(false)] // for rustfmt, which does not expand macros
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::generate::Ceremony;
use super::vss::{self, Vss};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::NodeId;
use crate::base::identity::PublicKey;
use crate::format::v1::certificate::CertificateCore;
use crate::model::pieces::Pieces;

pub use self::machine::{Advance, Effect, Ignored, Input, Phase, Redistribute, Start, StartRefused};
pub use self::vote::{DealingVote, SubshareMessage};

use self::arithmetic::Commitments;

/// The replicated state of one attempt. Only [`Dealings::take`] changes it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Dealings {
    /// Commitments of dealers, in log order.
    pub dealt: Vec<(NodeId, Vec<[u8; 32]>)>,
    /// For each holder that has voted, the dealers from which it has a valid subshare.
    pub acknowledged: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// Complaints, as (dealer, holder): the holder claims that the dealer sent it an invalid subshare.
    pub accused: BTreeSet<(NodeId, NodeId)>,
    /// The (dealer, holder) pairs that were in dispute in an earlier attempt of the operation.
    pub disputes: BTreeSet<(NodeId, NodeId)>,
    /// The chosen dealing set. Once it is set, the state no longer changes.
    pub result: Option<Chosen>,
}
crate::wire_struct!(Dealings { dealt, acknowledged, accused, disputes, result });

/// The dealing set, and the certificate core that it yields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chosen {
    /// The dealers, ascending; exactly the threshold of the base.
    pub dealers: Vec<NodeId>,
    /// The certificate core for which every holder votes READY.
    pub core: CertificateCore,
}
crate::wire_struct!(Chosen { dealers, core });

/// The nodes that the next attempt should exclude, most suspect first. It excludes as many from the front as it can
/// spare.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Suspects {
    /// Nodes to exclude as dealers.
    pub without_dealers: Vec<NodeId>,
    /// Nodes to exclude as holders.
    pub without_holders: Vec<NodeId>,
}

/// A node in one of its roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Holder(NodeId),
    Dealer(NodeId),
}

impl Dealings {
    /// Applies a vote. The result is deterministic for any input.
    ///
    /// A dealer's commitments are recorded once, and repeating them has no effect. A holder's acknowledgements
    /// accumulate, and a complaint does not retract an earlier acknowledgement. As soon as t dealers are acknowledged
    /// by every holder, where t is the threshold of `base`, the first t of them in log order become the dealing set.
    ///
    /// # Errors
    /// The state is unchanged on error. `wrong_state` if the vote is for another attempt or `base` is not the attempt's
    /// base. `permission_denied` if the voter does not have that role in the attempt. `bad_signature` if the signature
    /// is invalid. `invalid_argument` if the commitments differ from the dealer's earlier ones, or are not t
    /// prime-order points that begin with its verifying share; or if an acknowledgement is empty, unsorted,
    /// contradictory, or names a dealer that is not in the log.
    pub fn take(
        &mut self,
        ceremony: &Ceremony,
        base: &CertificateCore,
        vote: &DealingVote,
        key_of: impl Fn(NodeId) -> Option<PublicKey>,
    ) -> Result<(), Refusal> {
        self.take_with(ceremony, base, &base.pieces(), vote, key_of)
    }

    /// Like [`Dealings::take`], for an attempt that gives the version's pieces these places.
    pub(crate) fn take_with(
        &mut self,
        ceremony: &Ceremony,
        base: &CertificateCore,
        pieces: &Pieces,
        vote: &DealingVote,
        key_of: impl Fn(NodeId) -> Option<PublicKey>,
    ) -> Result<(), Refusal> {
        if !ceremony.follows(base) {
            return Err(vote.refuse(ErrorCode::WrongState, "is for an attempt that does not begin from this epoch"));
        }
        vote.verify(ceremony, key_of)?;

        let before = (self.dealt.len(), self.progress());
        match vote {
            DealingVote::Dealt { node, commitments, .. } => match self.commitments(*node) {
                Some(first) if first == commitments => {}
                Some(_) => return Err(vote.refuse(ErrorCode::InvalidArgument, "differs from its earlier dealing")),
                None if !Vss::of(ceremony, base).admits(commitments, *node) => {
                    return Err(
                        vote.refuse(ErrorCode::InvalidArgument, "is not of its own share, or has the wrong degree")
                    );
                }
                None if self.result.is_none() => self.dealt.push((*node, commitments.clone())),
                None => {}
            },
            DealingVote::Acknowledged { node, dealers, accused, .. } => {
                if !self.is_valid_acknowledgement(dealers, accused) {
                    return Err(vote.refuse(
                        ErrorCode::InvalidArgument,
                        "is empty, unsorted or contradictory, or names an unknown dealer",
                    ));
                }
                if self.result.is_none() {
                    let good = self.acknowledged.entry(*node).or_default();
                    good.extend(dealers);
                    let bad = accused.iter().filter(|dealer| !good.contains(dealer));
                    self.accused.extend(bad.map(|dealer| (*dealer, *node)));
                }
            }
        }
        if before != (self.dealt.len(), self.progress()) {
            // An invalid result is not chosen. The vote that completed it is kept, because its voter is not at fault.
            let chosen = self.choose(ceremony, base).and_then(Result::ok);
            self.result = chosen.map(|chosen| Chosen { core: chosen.core.with_pieces(pieces.clone()), ..chosen });
        }
        Ok(())
    }

    /// The nodes to exclude after the attempt times out. Empty once the dealing set is chosen: then the holders that
    /// have not voted READY are at fault.
    ///
    /// Silent nodes come first: dealers without commitments and holders without a vote, in each case only if another
    /// node has sent one. Next come holders that colluded to make their share zero. Last come disputes: a dealer and a
    /// holder that voted without acknowledging it, in this attempt or an earlier one. It is unknown which of the two is
    /// at fault, so the node in the most disputes is named, repeatedly, until no dispute remains.
    #[must_use]
    pub fn suspects(&self, ceremony: &Ceremony, base: &CertificateCore) -> Suspects {
        let mut suspects = Suspects::default();
        let Some(origin) = ceremony.base.as_ref().filter(|_| self.result.is_none()) else { return suspects };
        if !self.dealt.is_empty() {
            let silent = origin.dealers.iter().filter(|dealer| self.commitments(**dealer).is_none());
            suspects.without_dealers.extend(silent);
        }
        if !self.acknowledged.is_empty() {
            let silent = ceremony.holders.iter().filter(|holder| !self.acknowledged.contains_key(holder));
            suspects.without_holders.extend(silent);
        }
        if let Some(Err(colluding)) = self.choose(ceremony, base) {
            suspects.without_holders.extend(colluding);
        }
        let mut open = self.in_dispute(ceremony);
        loop {
            let named = |dealer: &NodeId, holder: &NodeId| {
                suspects.without_dealers.contains(dealer) || suspects.without_holders.contains(holder)
            };
            open.retain(|(dealer, holder)| !named(dealer, holder));
            match most_disputed(&open) {
                Some(Role::Dealer(dealer)) => suspects.without_dealers.push(dealer),
                Some(Role::Holder(holder)) => suspects.without_holders.push(holder),
                None => return suspects,
            }
        }
    }

    /// The initial state of the next attempt, which keeps only the disputes. `ceremony` is the attempt that ended.
    #[must_use]
    pub fn for_next_attempt(&self, ceremony: &Ceremony) -> Self {
        Self { disputes: self.in_dispute(ceremony), ..Self::default() }
    }

    /// A dealer's commitments, if they are in the log.
    #[must_use]
    pub fn commitments(&self, dealer: NodeId) -> Option<&Vec<[u8; 32]>> {
        self.dealt.iter().find(|(node, _)| *node == dealer).map(|(_, commitments)| commitments)
    }

    /// Whether a holder has acknowledged a valid subshare from a dealer.
    #[must_use]
    pub fn acknowledges(&self, holder: NodeId, dealer: NodeId) -> bool {
        self.acknowledged.get(&holder).is_some_and(|dealers| dealers.contains(&dealer))
    }

    /// A counter that increases whenever a holder's vote adds something.
    fn progress(&self) -> usize {
        self.acknowledged.values().map(|dealers| dealers.len() + 1).sum::<usize>() + self.accused.len()
    }

    fn is_valid_acknowledgement(&self, dealers: &[NodeId], accused: &[NodeId]) -> bool {
        let mut named = dealers.iter().chain(accused).peekable();
        named.peek().is_some()
            && dealers.is_sorted_by(|a, b| a < b)
            && accused.is_sorted_by(|a, b| a < b)
            && named.all(|dealer| self.commitments(*dealer).is_some())
            && !accused.iter().any(|dealer| dealers.contains(dealer))
    }

    /// The first t dealers in log order that every holder acknowledged, and the resulting core; `None` while there are
    /// fewer. The error lists colluding holders, as in [`vss::result`].
    fn choose(&self, ceremony: &Ceremony, base: &CertificateCore) -> Option<Result<Chosen, Vec<NodeId>>> {
        let by_all = |dealer: NodeId| ceremony.holders.iter().all(|holder| self.acknowledges(*holder, dealer));
        let first = self.dealt.iter().filter(|(dealer, _)| by_all(*dealer)).take(base.threshold.get());
        let dealt: Commitments = first.cloned().collect();
        (dealt.len() == base.threshold.get()).then(|| {
            let core = vss::result(ceremony, base, &dealt)?;
            Ok(Chosen { dealers: dealt.into_keys().collect(), core })
        })
    }

    /// Pairs of dealer and holder in dispute, in this attempt or an earlier one.
    fn in_dispute(&self, ceremony: &Ceremony) -> BTreeSet<(NodeId, NodeId)> {
        let mut pairs = self.disputes.clone();
        if self.result.is_some() {
            return pairs;
        }
        for (dealer, _) in &self.dealt {
            let voted = ceremony.holders.iter().filter(|holder| self.acknowledged.contains_key(holder));
            let without = voted.filter(|holder| !self.acknowledges(**holder, *dealer));
            pairs.extend(without.map(|holder| (*dealer, *holder)));
        }
        pairs
    }
}

/// The role in the most disputes. Ties go to a dealer, which is cheaper to exclude. With k Byzantine nodes an honest
/// node is in at most k disputes, so a Byzantine node with more victims than that is named before any honest one.
fn most_disputed(open: &BTreeSet<(NodeId, NodeId)>) -> Option<Role> {
    let mut disputes: BTreeMap<Role, usize> = BTreeMap::new();
    for (dealer, holder) in open {
        *disputes.entry(Role::Dealer(*dealer)).or_default() += 1;
        *disputes.entry(Role::Holder(*holder)).or_default() += 1;
    }
    disputes.into_iter().max_by_key(|(_, count)| *count).map(|(role, _)| role)
}
