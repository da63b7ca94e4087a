//! Signed Raft votes, by which a leader proves that it was elected (`docs/spec/state.md`, Elections).

use std::collections::BTreeMap;

use crate::base::id::{ClusterId, NodeId};
use crate::base::identity::{Domain, Identity, PublicKey, Signature};
use crate::base::wire::encode;
use crate::command::membership::is_majority;

/// A term and the node that a voter follows in it: it voted for that node, or takes it as the leader that others
/// elected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ballot {
    /// The Raft term.
    pub term: u64,
    /// The node that the voter follows.
    pub leader: NodeId,
}
crate::wire_struct!(Ballot { term, leader });

/// Signatures of voters over one ballot.
pub type Grants = BTreeMap<NodeId, Signature>;

impl Ballot {
    /// Signs the ballot. Raft must first have stored the same vote durably.
    #[must_use]
    pub fn sign(&self, identity: &Identity, cluster: &ClusterId) -> Signature {
        identity.sign(Domain::Ballot, cluster, &encode(self))
    }

    /// Whether the voter with this key signed the ballot.
    #[must_use]
    pub fn verifies(&self, key: &PublicKey, cluster: &ClusterId, grant: &Signature) -> bool {
        key.verifies(Domain::Ballot, cluster, &encode(self), grant)
    }

    /// Whether a majority of these voters follow the leader. The leader's own vote needs no signature, since it claims
    /// to lead.
    #[must_use]
    pub fn elects(&self, voters: &BTreeMap<NodeId, PublicKey>, cluster: &ClusterId, grants: &Grants) -> bool {
        let followers = voters.iter().filter(|(node, key)| {
            **node == self.leader || grants.get(node).is_some_and(|grant| self.verifies(key, cluster, grant))
        });
        is_majority(followers.count(), voters.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{CLUSTER, identity, node};

    fn voters(numbers: &[u16]) -> BTreeMap<NodeId, PublicKey> {
        numbers.iter().map(|number| (node(*number), identity(*number).public())).collect()
    }

    fn grants(ballot: Ballot, signers: &[u16]) -> Grants {
        signers.iter().map(|number| (node(*number), ballot.sign(&identity(*number), &CLUSTER))).collect()
    }

    #[test]
    fn a_majority_elects_and_the_leader_is_one_of_it() {
        let ballot = Ballot { term: 5, leader: node(1) };
        let elected = |of: &[u16], by: &[u16]| ballot.elects(&voters(of), &CLUSTER, &grants(ballot, by));
        assert!(elected(&[1], &[]), "the only voter");
        assert!(elected(&[1, 2, 3, 4, 5], &[2, 3]) && !elected(&[1, 2, 3, 4, 5], &[2]));
        assert!(!elected(&[1, 2, 3, 4, 5], &[1, 2]), "its own signature adds nothing");
        assert!(!elected(&[1, 2, 3, 4, 5], &[2, 6, 7]), "nor do those of others");
        assert!(!elected(&[2, 3, 4], &[2]) && elected(&[2, 3, 4], &[2, 3]), "a leader that does not vote any more");
        assert!(elected(&[1, 2], &[2]) && !elected(&[1, 2], &[]));
    }

    #[test]
    fn a_grant_is_for_one_term_one_leader_and_one_cluster() {
        let ballot = Ballot { term: 5, leader: node(1) };
        let voters = voters(&[1, 2, 3]);
        let good = grants(ballot, &[2]);
        assert!(ballot.elects(&voters, &CLUSTER, &good));
        assert!(!ballot.elects(&voters, &ClusterId::from_bytes([8; 32]), &good));
        for other in [Ballot { term: 6, ..ballot }, Ballot { leader: node(3), ..ballot }] {
            assert!(!ballot.elects(&voters, &CLUSTER, &grants(other, &[2])), "{other:?}");
        }
        let of_another = good.into_values().map(|grant| (node(3), grant)).collect();
        assert!(!ballot.elects(&voters, &CLUSTER, &of_another));
    }
}
