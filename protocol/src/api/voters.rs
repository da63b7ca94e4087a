//! What a majority of the voters has signed for readers who are offline, and how far that can be trusted
//! (`docs/spec/strict.md`, Files).

use std::collections::BTreeMap;

use crate::base::error::Refusal;
use crate::base::id::NodeId;
use crate::base::identity::voucher::Vouchers;
use crate::base::identity::{PublicKey, Signature};
use crate::command::membership::{Followed, is_majority};
use crate::format::v2::backup::unverified;
use crate::format::v5::statement::VoterStatement;
use crate::format::v5::switch::Pin;

/// What a verified file rests on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assurance {
    /// Signatures on the curve alone.
    Curve,
    /// Vouchers of a cluster that is strict by its genesis.
    Genesis,
    /// Vouchers of a cluster that has switched. They prove something only to somebody who knows that this is its pin.
    Switch(Pin),
}

impl Assurance {
    /// What the signatures under the newest membership of a chain rest on.
    #[must_use]
    pub fn of(followed: &Followed) -> Self {
        match (followed.voucher_scope(), followed.pin()) {
            (None, _) => Self::Curve,
            (Some(_), None) => Self::Genesis,
            (Some(_), Some(pin)) => Self::Switch(pin),
        }
    }

    /// Whether the file is of a strict cluster.
    #[must_use]
    pub const fn is_vouched(self) -> bool {
        !matches!(self, Self::Curve)
    }

    /// Whether a later file of the same cluster may rest on this. A cluster stays strict, with the same pin.
    #[must_use]
    pub fn admits_later(self, later: Self) -> bool {
        self == Self::Curve || self == later
    }

    /// Compares the file with the pin that its reader was told, if any.
    ///
    /// # Errors
    /// `verification_failed` if the file has another pin, lacks that one, or has one and the reader knows none.
    pub fn check_pin(self, known: Option<Pin>) -> Result<(), Refusal> {
        // The file's own pin is not shown: it must be learned from somebody trusted, not copied from an error.
        match (self, known) {
            (Self::Curve | Self::Genesis, None) => Ok(()),
            (Self::Switch(pin), Some(known)) if pin == known => Ok(()),
            (Self::Switch(_), None) => unverified("its cluster has switched to strictness, and no pin was given"),
            (Self::Switch(_), Some(_)) => unverified("its cluster has another pin than the given one"),
            (Self::Curve, Some(_)) => {
                unverified("it lacks the switch that the given pin names, so it is older or forged")
            }
            (Self::Genesis, Some(_)) => unverified("a pin was given, and its cluster was created strict and has none"),
        }
    }
}

/// The signatures of voters on one statement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Votes {
    /// The version of the membership whose voters sign.
    pub membership: u64,
    /// The signature of each voter that signed.
    pub signatures: BTreeMap<NodeId, Signature>,
    /// In a strict cluster, their vouchers.
    pub vouchers: Vouchers,
}
crate::wire_struct!(Votes { membership, signatures, vouchers });

/// Whether a majority of the voters of a membership has signed. In a strict cluster, only vouched signatures count.
pub(crate) fn has_majority(
    followed: &Followed,
    membership: u64,
    signatures: &BTreeMap<NodeId, Signature>,
    vouchers: &Vouchers,
    is_signed: impl Fn(&PublicKey, &Signature) -> bool,
) -> bool {
    let is_vouched = |key: &PublicKey, signature: &Signature| {
        followed.voucher_scope().is_none_or(|scope| vouchers.cover(scope, *key, *signature))
    };
    let counts = |(node, key): &(&NodeId, &PublicKey)| {
        signatures.get(node).is_some_and(|signature| is_signed(key, signature) && is_vouched(key, signature))
    };
    let members = followed.at(membership).filter(|_| membership >= followed.first_strict_version());
    let voters = members.map(|members| members.voters()).unwrap_or_default();
    is_majority(voters.iter().filter(counts).count(), voters.len())
}

/// A statement with the votes for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterProof {
    /// The statement.
    pub statement: VoterStatement,
    /// The votes.
    pub votes: Votes,
}
crate::wire_struct!(VoterProof { statement, votes });

impl VoterProof {
    /// Whether a majority of the voters of a strict cluster vouches for the statement. If they are of a later
    /// membership than the chain has, a majority of its newest voters must be among them.
    #[must_use]
    pub fn holds(&self, followed: &Followed) -> bool {
        let Votes { membership, signatures, vouchers } = &self.votes;
        let is_signed =
            |key: &PublicKey, signature: &Signature| self.statement.is_signed_by(key, &followed.cluster(), signature);
        followed.voucher_scope().is_some()
            && has_majority(followed, followed.version().min(*membership), signatures, vouchers, is_signed)
    }
}
