//! Ed25519 and ML-DSA-65 together. [`quorum`] has the layout of keys and signatures.

use super::ed25519::Ed25519;
use super::spec::{Algorithm, GroupId, Multiparty, Protocol, SuiteSpec, Verifier};
use super::{VerifyingKey, quorum};

pub(super) static SPEC: SuiteSpec = SuiteSpec {
    name: "ed25519-mldsa65",
    algorithm: Algorithm::Ed25519MlDsa65,
    group: GroupId::Ed25519,
    protocol: Protocol::Multiparty(Multiparty::FrostEd25519),
    messages_per_request: 8,
    signs_digests: false,
    has_holder_keys: true,
    is_refreshable: true,
    preview: None,
    jws: &[],
    jwk_curve: None,
    ssh: None,
    x509: None,
    tls13: None,
    verifier: &Hybrid,
};

struct Hybrid;

impl Verifier for Hybrid {
    fn parse(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let ([key, holder_keys @ ..], []) = bytes.as_chunks::<32>() else { return None };
        (Ed25519.parse(key).is_some() && quorum::is_well_formed(holder_keys)).then(|| bytes.to_vec())
    }

    fn verifies(&self, key: &VerifyingKey, message: &[u8], signature: &[u8]) -> bool {
        signature.split_at_checked(64).is_some_and(|(first, parts)| {
            Ed25519.verifies(key, message, first) && quorum::verifies(key, message, parts)
        })
    }
}
