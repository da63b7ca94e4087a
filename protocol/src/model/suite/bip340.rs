//! Schnorr signatures on secp256k1 (BIP-340). A public key is a 32-byte x coordinate, and a signature has 64 bytes.

use k256::schnorr;

use super::VerifyingKey;
use super::spec::{Algorithm, GroupId, Multiparty, Protocol, SuiteSpec, Verifier};
use crate::base::limits;

pub(super) static SPEC: SuiteSpec = SuiteSpec {
    name: "bip340",
    algorithm: Algorithm::Bip340,
    group: GroupId::Secp256k1,
    protocol: Protocol::Multiparty(Multiparty::FrostBip340),
    messages_per_request: limits::MESSAGES_PER_REQUEST,
    signs_digests: false,
    has_holder_keys: false,
    is_refreshable: true,
    preview: None,
    jws: &[],
    jwk_curve: None,
    ssh: None,
    x509: None,
    tls13: None,
    verifier: &Bip340,
};

struct Bip340;

impl Verifier for Bip340 {
    fn parse(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        schnorr::VerifyingKey::from_slice(bytes).is_ok().then(|| bytes.to_vec())
    }

    fn verifies(&self, key: &VerifyingKey, message: &[u8], signature: &[u8]) -> bool {
        schnorr::VerifyingKey::from_slice(key.as_bytes())
            .and_then(|key| key.verify_raw(message, &schnorr::Signature::from_slice(signature)?))
            .is_ok()
    }

    fn key_of_point<'a>(&self, point: &'a [u8]) -> Option<&'a [u8]> {
        point.get(1..)
    }
}
