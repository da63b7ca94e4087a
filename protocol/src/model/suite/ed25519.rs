//! Ed25519 (RFC 8032). A public key has 32 bytes, and a signature 64.

use x509_cert::spki::ObjectIdentifier as Oid;

use super::VerifyingKey;
use super::spec::{Algorithm, GroupId, Protocol, SshNames, SuiteSpec, Verifier, X509Names};
use crate::base::identity::{PublicKey, Signature};
use crate::base::limits;

const ID_ED25519: Oid = Oid::new_unwrap("1.3.101.112");

pub(super) static SPEC: SuiteSpec = SuiteSpec {
    name: "ed25519",
    algorithm: Algorithm::Ed25519,
    group: GroupId::Ed25519,
    protocol: Protocol::CoordinatedFrost,
    messages_per_request: limits::MESSAGES_PER_REQUEST,
    signs_digests: false,
    has_holder_keys: false,
    is_refreshable: true,
    preview: None,
    jws: &["EdDSA", "Ed25519"],
    jwk_curve: None,
    ssh: Some(SshNames { key_type: "ssh-ed25519", curve: None, signatures: &["ssh-ed25519"] }),
    x509: Some(X509Names { label: "Ed25519", signature: ID_ED25519, key: ID_ED25519, curve: None }),
    tls13: Some(0x0807),
    verifier: &Ed25519,
};

pub(super) struct Ed25519;

impl Verifier for Ed25519 {
    fn parse(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        PublicKey::from_bytes(bytes.try_into().ok()?).is_ok().then(|| bytes.to_vec())
    }

    fn verifies(&self, key: &VerifyingKey, message: &[u8], signature: &[u8]) -> bool {
        let (Ok(key), Ok(signature)) = (PublicKey::from_bytes(&key.short()), signature.try_into()) else {
            return false;
        };
        key.verifies_raw(message, &Signature::from_bytes(signature))
    }
}
