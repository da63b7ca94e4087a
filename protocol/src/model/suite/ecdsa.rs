//! ECDSA with SHA-256, on P-256 and secp256k1. A public key is a compressed point of 33 bytes. A signature is r and s,
//! 32 bytes each.

use k256::ecdsa::signature::hazmat::PrehashVerifier as _;
use sha2::{Digest as _, Sha256};
use x509_cert::spki::ObjectIdentifier as Oid;

use super::VerifyingKey;
use super::spec::{Algorithm, EcdsaCurve, GroupId, Multiparty, Protocol, SshNames, SuiteSpec, Verifier, X509Names};

pub(super) static P256: SuiteSpec = SuiteSpec {
    name: "ecdsa-p256",
    algorithm: Algorithm::Ecdsa(EcdsaCurve::P256),
    group: GroupId::P256,
    protocol: Protocol::Multiparty(Multiparty::Dkls23(EcdsaCurve::P256)),
    messages_per_request: 1,
    signs_digests: true,
    has_holder_keys: false,
    is_refreshable: true,
    preview: Some(PREVIEW),
    jws: &["ES256"],
    jwk_curve: Some("P-256"),
    ssh: Some(SshNames { key_type: SSH_P256, curve: Some("nistp256"), signatures: &[SSH_P256] }),
    x509: Some(x509_names("1.2.840.10045.3.1.7")),
    tls13: Some(0x0403),
    verifier: &OnP256,
};

pub(super) static SECP256K1: SuiteSpec = SuiteSpec {
    name: "ecdsa-secp256k1",
    algorithm: Algorithm::Ecdsa(EcdsaCurve::Secp256k1),
    group: GroupId::Secp256k1,
    protocol: Protocol::Multiparty(Multiparty::Dkls23(EcdsaCurve::Secp256k1)),
    messages_per_request: 1,
    signs_digests: true,
    has_holder_keys: false,
    is_refreshable: true,
    preview: Some(PREVIEW),
    jws: &["ES256K"],
    jwk_curve: Some("secp256k1"),
    ssh: None,
    x509: Some(x509_names("1.3.132.0.10")),
    tls13: None,
    verifier: &OnSecp256k1,
};

const SSH_P256: &str = "ecdsa-sha2-nistp256";
const PREVIEW: &str = "ECDSA is a preview: the library that signs with it has not been audited";

const fn x509_names(curve: &str) -> X509Names {
    X509Names {
        label: "ECDSA with SHA-256",
        signature: Oid::new_unwrap("1.2.840.10045.4.3.2"),
        key: Oid::new_unwrap("1.2.840.10045.2.1"),
        curve: Some(Oid::new_unwrap(curve)),
    }
}

macro_rules! verifier {
    ($name:ident, $curve:ident) => {
        struct $name;

        impl $name {
            fn encode(key: &[u8], compress: bool) -> Option<Vec<u8>> {
                let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
                Some(key.to_sec1_point(compress).as_bytes().to_vec())
            }
        }

        impl Verifier for $name {
            fn parse(&self, bytes: &[u8]) -> Option<Vec<u8>> {
                // The crates also read "compact" points with prefix 5.
                Self::encode(bytes, true).filter(|_| matches!(bytes, [2..=4, ..]))
            }

            fn verifies(&self, key: &VerifyingKey, message: &[u8], signature: &[u8]) -> bool {
                self.verifies_digest(key, &Sha256::digest(message), signature)
            }

            fn verifies_digest(&self, key: &VerifyingKey, digest: &[u8], signature: &[u8]) -> bool {
                // The standard allows a high s, which k256 refuses.
                let signature = $curve::ecdsa::Signature::from_slice(signature).map(|one| one.normalize_s());
                let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes(key.as_bytes());
                digest.len() == 32 && key.and_then(|key| key.verify_prehash(digest, &signature?)).is_ok()
            }

            fn short(&self, key: &[u8]) -> Option<[u8; 32]> {
                key.last_chunk().copied()
            }

            fn uncompressed(&self, key: &[u8]) -> Option<Vec<u8>> {
                Self::encode(key, false)
            }

            fn signature_to_der(&self, signature: &[u8]) -> Option<Vec<u8>> {
                Some($curve::ecdsa::Signature::from_slice(signature).ok()?.to_der().as_bytes().to_vec())
            }

            fn signature_from_der(&self, der: &[u8]) -> Option<Vec<u8>> {
                Some($curve::ecdsa::Signature::from_der(der).ok()?.to_vec())
            }
        }
    };
}

verifier!(OnP256, p256);
verifier!(OnSecp256k1, k256);
