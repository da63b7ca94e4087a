//! The participants of a key ceremony (`docs/spec/ceremony.md`).

use std::collections::{BTreeMap, BTreeSet};

use super::check::invalid;
use crate::base::error::Refusal;
use crate::base::id::{Digest, KeyId, Name, NodeId};
use crate::base::identity::{PublicKey, tagged_hash};
use crate::base::limits;
use crate::format::v1::certificate::CertificateCore;
use crate::model::roster::RosterPlan;
use crate::model::suite::KeySuite;

/// A participant in a key ceremony.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Participant {
    /// The participant's client identity.
    pub identity: PublicKey,
    /// The nodes that the participant is responsible for, and whose output it reads on the node itself.
    pub nodes: BTreeSet<NodeId>,
}
crate::wire_struct!(Participant { identity, nodes });

/// The arguments that a ceremony adds to key creation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyCeremony {
    /// The participants, by client name.
    pub participants: BTreeMap<Name, Participant>,
    /// The release that every holder runs.
    pub release: String,
}
crate::wire_struct!(KeyCeremony { participants, release });

impl KeyCeremony {
    /// Checks the limits, and that the participants are responsible for exactly the roster's nodes.
    ///
    /// # Errors
    /// `invalid_argument` with the rule that is broken.
    pub fn check(&self, plan: &RosterPlan) -> Result<(), Refusal> {
        if !(1..=limits::PARTICIPANTS).contains(&self.participants.len()) {
            return invalid(format!("a ceremony has 1 to {} participants", limits::PARTICIPANTS));
        }
        if !(1..=limits::NAME_BYTES).contains(&self.release.len()) {
            return invalid(format!("the release of a ceremony has 1 to {} bytes", limits::NAME_BYTES));
        }
        if !plan.spares.is_empty() {
            return invalid("the roster of a ceremony has no spares: its holders are confirmed in advance");
        }
        let covered = self.nodes();
        if let Some(node) = plan.roster.iter().find(|node| !covered.contains(node)) {
            return invalid(format!("no participant answers for node {node}, which is to hold a share"));
        }
        match covered.iter().find(|node| !plan.roster.contains(node)) {
            Some(node) => invalid(format!("a participant answers for node {node}, which is to hold no share")),
            None => Ok(()),
        }
    }

    /// The nodes that some participant is responsible for. In a valid ceremony these are all holders.
    #[must_use]
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        self.participants.values().flat_map(|one| one.nodes.iter().copied()).collect()
    }

    /// Whether `identity` is responsible for `node`.
    #[must_use]
    pub fn answers(&self, identity: &PublicKey, node: NodeId) -> bool {
        self.participants.values().any(|one| one.identity == *identity && one.nodes.contains(&node))
    }

    /// Whether `identity` is a participant's.
    #[must_use]
    pub fn has(&self, identity: &PublicKey) -> bool {
        self.participants.values().any(|one| one.identity == *identity)
    }

    /// The participants that have no entry in `there`, except for the planner `without`, who acts last.
    #[must_use]
    pub fn missing<V>(&self, without: &PublicKey, there: &BTreeMap<Name, V>) -> Vec<Name> {
        let others =
            self.participants.iter().filter(|(name, one)| one.identity != *without && !there.contains_key(name));
        others.map(|(name, _)| name.clone()).collect()
    }
}

/// The value that participants compare after a ceremony: a hash of the public key and the key id, which commits to the
/// plan.
#[must_use]
pub fn check_value(public_key: &[u8; 32], ceremony: &KeyId) -> Digest {
    tagged_hash("symbolon/key-check/v1", &[public_key.as_slice(), ceremony.as_bytes()].concat())
}

/// The [`check_value`] of a key of any suite. It covers the whole public key, with the ML-DSA keys of a hybrid one.
#[must_use]
pub fn check_value_of(core: &CertificateCore) -> Digest {
    match core.verifying_key().filter(|key| key.suite() != KeySuite::Ed25519) {
        Some(key) => tagged_hash("symbolon/suite-key-check/v1", &[key.as_bytes(), core.key.as_bytes()].concat()),
        None => check_value(&core.public_key, &core.key),
    }
}
