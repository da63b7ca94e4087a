//! What differs between suites, as data. Code reads a [`SuiteSpec`], or matches on one of its enums without a wildcard,
//! so a new suite does not compile until every such place handles it.

use symbolon_mithril::Level;
use x509_cert::spki::ObjectIdentifier as Oid;

use super::VerifyingKey;

/// One row of the table of suites. It has no defaults: a new suite states every field.
pub struct SuiteSpec {
    /// The suite's name on the command line, in policies, in JSON and in logs.
    pub name: &'static str,
    /// The signature algorithm, as a verifier sees it.
    pub algorithm: Algorithm,
    /// The group in which the suite's keys are shared. For ML-DSA, that of the shares that accompany its pieces.
    pub group: GroupId,
    /// The protocol by which holders sign at the newest state version.
    pub protocol: Protocol,
    /// The most messages in one request, at every state version.
    pub messages_per_request: usize,
    /// Whether the suite can sign a bare digest.
    pub signs_digests: bool,
    /// Whether each holder also signs with an ML-DSA key of its own. The public key lists those keys, so the holders of
    /// a version cannot change.
    pub has_holder_keys: bool,
    /// Whether a resharing makes earlier shares worthless. If not, a lost share counts against the threshold for good.
    pub is_refreshable: bool,
    /// What to tell whoever creates a key, while the suite is a preview.
    pub preview: Option<&'static str>,
    /// The values of `alg` in a JSON web signature, the usual one first (RFC 7518, 8037, 8812 and 9864).
    pub jws: &'static [&'static str],
    /// The curve of a JSON web key of type `EC` (RFC 7518 and 8812).
    pub jwk_curve: Option<&'static str>,
    /// The suite's names in SSH (RFC 5656 and 8709).
    pub ssh: Option<SshNames>,
    /// The suite's names in X.509 (RFC 5480, 5758 and 8410).
    pub x509: Option<X509Names>,
    /// The suite's `SignatureScheme` in TLS 1.3 (RFC 8446, section 4.2.3).
    pub tls13: Option<u16>,
    pub(super) verifier: &'static dyn Verifier,
}

impl SuiteSpec {
    /// Whether a version keeps its threshold and its number of holders, so that only a rotation changes them.
    #[must_use]
    pub const fn has_fixed_shape(&self) -> bool {
        self.has_holder_keys || !self.is_refreshable
    }
}

/// A signature algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    /// Ed25519 (RFC 8032).
    Ed25519,
    /// ECDSA with SHA-256.
    Ecdsa(EcdsaCurve),
    /// Schnorr signatures on secp256k1 (BIP-340).
    Bip340,
    /// Ed25519 and a quorum of ML-DSA-65 signatures.
    Ed25519MlDsa65,
    /// RSA, with the [scheme](super::RsaScheme) that a request names.
    Rsa,
    /// ML-DSA (FIPS 204).
    MlDsa(Level),
}

/// A curve of ECDSA.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EcdsaCurve {
    /// NIST P-256.
    P256,
    /// secp256k1.
    Secp256k1,
}

/// A group in which keys are shared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupId {
    /// The prime-order subgroup of edwards25519.
    Ed25519,
    /// NIST P-256.
    P256,
    /// secp256k1.
    Secp256k1,
    /// The units modulo the key's own modulus. The order of this group is secret, so shares are integers.
    Rsa,
}

/// A threshold signing protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// FROST through a coordinator, with nonces made in advance: [`crate::sign`].
    CoordinatedFrost,
    /// A protocol that the signers run among themselves: [`crate::multiparty`].
    Multiparty(Multiparty),
}

/// A protocol of [`crate::multiparty`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Multiparty {
    /// FROST(Ed25519, SHA-512).
    FrostEd25519,
    /// FROST with the challenge and the even points of BIP-340.
    FrostBip340,
    /// DKLs23, which needs a set-up between each pair of signers.
    Dkls23(EcdsaCurve),
    /// CGGMP24, which computes for seconds and needs a Paillier set-up. It takes the place of DKLs23 below state
    /// version 3.
    Cggmp24(EcdsaCurve),
    /// Threshold RSA: each signer answers with partial signatures, and the coordinator combines them.
    Rsa,
    /// Mithril, for ML-DSA: attempts of three rounds, of which about half succeed.
    Mithril(Level),
}

/// A suite's names in SSH.
#[derive(Debug, Clone, Copy)]
pub struct SshNames {
    /// The key type.
    pub key_type: &'static str,
    /// The curve identifier that follows the key type in a public key.
    pub curve: Option<&'static str>,
    /// The signature algorithms, the usual one first.
    pub signatures: &'static [&'static str],
}

/// A suite's names in X.509.
#[derive(Debug, Clone, Copy)]
pub struct X509Names {
    /// The name of the signature algorithm, for error messages.
    pub label: &'static str,
    /// The signature algorithm.
    pub signature: Oid,
    /// The algorithm of the suite's public keys.
    pub key: Oid,
    /// The named curve, which is the parameter of the key algorithm.
    pub curve: Option<Oid>,
}

/// Parses a suite's public keys and verifies its signatures. The provided methods fit a suite with a single encoding of
/// each.
pub(super) trait Verifier: Sync {
    /// Validates a public key, and returns its canonical encoding.
    fn parse(&self, bytes: &[u8]) -> Option<Vec<u8>>;

    /// Whether a signature of a message is valid.
    fn verifies(&self, key: &VerifyingKey, message: &[u8], signature: &[u8]) -> bool;

    /// Whether a signature of a digest is valid. Never, unless the suite
    /// [signs digests](SuiteSpec::signs_digests).
    fn verifies_digest(&self, _key: &VerifyingKey, _digest: &[u8], _signature: &[u8]) -> bool {
        false
    }

    /// The part of the shared point's encoding with which the public key begins.
    fn key_of_point<'a>(&self, point: &'a [u8]) -> Option<&'a [u8]> {
        Some(point)
    }

    /// The 32 bytes that identify a key in records.
    fn short(&self, key: &[u8]) -> Option<[u8; 32]> {
        key.first_chunk().copied()
    }

    /// The key as X.509, SSH and JWK encode it, if that differs.
    fn uncompressed(&self, _key: &[u8]) -> Option<Vec<u8>> {
        None
    }

    /// A signature as X.509 and TLS encode it; none if it is malformed.
    fn signature_to_der(&self, signature: &[u8]) -> Option<Vec<u8>> {
        Some(signature.to_vec())
    }

    /// The inverse of [`Verifier::signature_to_der`].
    fn signature_from_der(&self, der: &[u8]) -> Option<Vec<u8>> {
        Some(der.to_vec())
    }
}
