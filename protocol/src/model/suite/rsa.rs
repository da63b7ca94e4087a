//! RSA with the exponent 65537. A public key is its modulus, and a signature is as long; both are big-endian.

mod scheme;
pub(crate) mod size;

use sha2::{Digest as _, Sha256};
use x509_cert::der::asn1::UintRef;
use x509_cert::der::{Decode as _, Encode as _};
use x509_cert::spki::ObjectIdentifier as Oid;

pub use self::scheme::RsaScheme;
pub use self::size::RsaSize;
use super::spec::{Algorithm, GroupId, Multiparty, Protocol, SshNames, SuiteSpec, Verifier, X509Names};
use super::{KeySuite, VerifyingKey};
use crate::crypto::rsa::{EXPONENT, Modulus};

pub(super) static SPEC: SuiteSpec = SuiteSpec {
    name: "rsa",
    algorithm: Algorithm::Rsa,
    group: GroupId::Rsa,
    protocol: Protocol::Multiparty(Multiparty::Rsa),
    messages_per_request: 8,
    signs_digests: true,
    has_holder_keys: false,
    is_refreshable: true,
    preview: Some("RSA is a preview: its threshold protocol has not been audited"),
    jws: &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
    jwk_curve: None,
    ssh: Some(SshNames { key_type: "ssh-rsa", curve: None, signatures: &["rsa-sha2-512", "rsa-sha2-256"] }),
    x509: Some(X509Names {
        label: "RSA with SHA-256, SHA-384 or SHA-512",
        signature: Oid::new_unwrap("1.2.840.113549.1.1.11"),
        key: Oid::new_unwrap("1.2.840.113549.1.1.1"),
        curve: None,
    }),
    tls13: Some(0x0804),
    verifier: &Rsa,
};

struct Rsa;

impl Verifier for Rsa {
    fn parse(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let modulus = match Vec::<UintRef<'_>>::from_der(bytes).as_deref() {
            Ok([modulus, exponent]) => {
                (exponent.as_bytes() == VerifyingKey::RSA_EXPONENT).then(|| modulus.as_bytes())?
            }
            _ => bytes,
        };
        Modulus::bits_of(modulus).ok().map(|_| modulus.to_vec())
    }

    fn verifies(&self, key: &VerifyingKey, message: &[u8], signature: &[u8]) -> bool {
        RsaScheme::ALL.iter().any(|scheme| scheme.verifies(key, message, signature))
    }

    fn verifies_digest(&self, key: &VerifyingKey, digest: &[u8], signature: &[u8]) -> bool {
        RsaScheme::ALL.iter().any(|scheme| scheme.verifies_digest(key, digest, signature))
    }

    fn short(&self, key: &[u8]) -> Option<[u8; 32]> {
        Some(Sha256::digest(key).into())
    }

    fn uncompressed(&self, key: &[u8]) -> Option<Vec<u8>> {
        vec![UintRef::new(key).ok()?, UintRef::new(&VerifyingKey::RSA_EXPONENT).ok()?].to_der().ok()
    }
}

impl VerifyingKey {
    /// The public exponent of every RSA key, big-endian.
    pub const RSA_EXPONENT: [u8; 3] = {
        let [_, bytes @ ..] = EXPONENT.to_be_bytes();
        bytes
    };

    /// The size of the modulus in bits, if this is an RSA key.
    #[must_use]
    pub fn rsa_bits(&self) -> Option<u32> {
        Modulus::bits_of(self.as_bytes()).ok().filter(|_| self.suite() == KeySuite::Rsa)
    }
}
