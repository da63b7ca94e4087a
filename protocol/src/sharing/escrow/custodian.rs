//! Custodians: the offline holders of a backup.

use std::collections::BTreeSet;

use super::envelope::{OpeningKey, SealingKey};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Name, NodeId, Threshold};
use crate::base::identity::{Identity, PublicKey, tagged_hash};
use crate::base::limits;
use crate::base::wire::encode;
use crate::format::v2::backup::{DELAYS_MS, RECEIPT, Receipt};

/// A custodian's public keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Custodian {
    /// The name that the custodian chose.
    pub name: Name,
    /// The key that verifies the custodian's receipts and handovers.
    pub identity: PublicKey,
    /// The key to which the custodian's subshares are encrypted.
    pub sealing: SealingKey,
}
crate::wire_struct!(Custodian { name, identity, sealing });

impl Custodian {
    /// Derives both public keys from the seed of one identity.
    #[must_use]
    pub fn new(name: Name, key: &Identity) -> Self {
        Self { name, identity: key.public(), sealing: OpeningKey::from_seed(key.expose_seed()).public() }
    }

    /// The hash of the name and both keys.
    #[must_use]
    pub fn fingerprint(&self) -> Digest {
        tagged_hash("symbolon/custodian/v1", &encode(self))
    }
}

/// A set of custodians. They are numbered from 1, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Custody {
    /// The number of custodians needed to restore.
    pub threshold: Threshold,
    /// The custodians' names and fingerprints.
    pub custodians: Vec<(Name, Digest)>,
    /// How long including a key, or replacing these custodians, can be cancelled, in milliseconds.
    pub delay_ms: u64,
}
crate::wire_struct!(Custody { threshold, custodians, delay_ms });

impl Custody {
    /// Checks the size, the threshold, the delay, and that no name occurs twice.
    ///
    /// # Errors
    /// `invalid_argument` with the rule that is broken.
    pub fn check(&self) -> Result<(), Refusal> {
        let count = self.custodians.len();
        let most = limits::ROSTER_NODES;
        let message = if !(2..=most).contains(&count) {
            format!("a backup needs 2 to {most} custodians, not {count}")
        } else if self.threshold.get() > count {
            format!("threshold {} is more than the {count} custodians", self.threshold)
        } else if self.custodians.iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len() < count {
            "two custodians have the same name".to_owned()
        } else if !DELAYS_MS.contains(&self.delay_ms) {
            "the delay is between 10 seconds and 90 days".to_owned()
        } else {
            return Ok(());
        };
        Err(Refusal::new(ErrorCode::InvalidArgument, message))
    }

    /// The hash of the threshold, the custodians and the delay.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/custody/v1", &encode(self))
    }

    /// Each custodian's number, name and fingerprint.
    pub fn numbered(&self) -> impl Iterator<Item = (NodeId, &Name, &Digest)> {
        let numbers = (1..=u16::MAX).filter_map(NodeId::new);
        numbers.zip(&self.custodians).map(|(number, (name, fingerprint))| (number, name, fingerprint))
    }

    /// The name of a custodian.
    #[must_use]
    pub fn name_of(&self, number: NodeId) -> Option<&Name> {
        self.numbered().find(|(other, ..)| *other == number).map(|(_, name, _)| name)
    }
}

impl_fmt!(Display for Custody, |this| "{} of {}", this.threshold, {
    this.custodians.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
});

impl Receipt {
    pub(crate) fn is_signed_by(&self, custodian: &Custodian) -> bool {
        let cluster = self.manifest.origin.cluster;
        let digest = self.manifest.digest();
        custodian.identity.verifies_tagged(RECEIPT, &cluster, digest.as_bytes(), &self.signature)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::testing::{name, node};

    fn custody(threshold: usize, names: &[&str], delay_ms: u64) -> Custody {
        let custodians = names.iter().map(|text| (name(text), Digest::from_bytes([0; _]))).collect();
        Custody { threshold: Threshold::new(threshold, limits::ROSTER_NODES).unwrap(), custodians, delay_ms }
    }

    #[test]
    fn a_custody_has_enough_distinct_custodians_and_a_delay() {
        assert_eq!(custody(2, &["a", "b"], 10_000).check(), Ok(()));
        for (custody, cause) in [
            (custody(2, &["a"], 10_000), "2 to 15 custodians"),
            (custody(3, &["a", "b"], 10_000), "more than the 2"),
            (custody(2, &["a", "b", "a"], 10_000), "the same name"),
            (custody(2, &["a", "b"], 9_999), "the delay"),
        ] {
            assert!(custody.check().unwrap_err().message.contains(cause), "{cause}");
        }
    }

    #[test]
    fn custodians_are_numbered_from_one() {
        let custody = custody(2, &["a", "b"], 10_000);
        assert_eq!(
            [1, 2, 3].map(|number| custody.name_of(node(number)).map(Name::as_str)),
            [Some("a"), Some("b"), None]
        );
    }
}
