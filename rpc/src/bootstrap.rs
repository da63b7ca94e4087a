//! The proof in a [`GenesisRequest`](crate::v1::GenesisRequest).

use symbolon_protocol::id::{ClusterId, Digest};
use symbolon_protocol::identity::{PublicKey, tagged_hash};

/// Shows knowledge of a cluster id to the node that proved this identity in TLS. A host that gets it by mistake does
/// not learn the id from it, and no other node accepts it.
#[must_use]
pub fn genesis_proof(cluster: &ClusterId, node: &PublicKey) -> Digest {
    tagged_hash("symbolon/genesis-proof/v1", &[*cluster.as_bytes(), *node.as_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use symbolon_protocol::identity::Identity;

    use super::*;

    #[test]
    fn the_proof_is_that_of_the_specification() {
        let proof = genesis_proof(&ClusterId::from_bytes([7; 32]), &Identity::from_seed(&[0x0b; 32]).public());
        assert_eq!(proof.to_string(), "bac6005373cd3aca2f3528fa2d3f815f9a7cb78f6b7ccdb82e237825280cb824");
    }
}
