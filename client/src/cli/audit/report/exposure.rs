//! The algorithms of keys and of the cluster itself, and what a quantum computer does to each.

use serde::Serialize;
use symbolon_client::KeyPurpose;
use symbolon_client::describe::compliance::inventory::{Key, Version};
use symbolon_protocol::internal::ml_dsa::Level;
use symbolon_protocol::internal::strict::Strictness;
use symbolon_protocol::internal::{Algorithm as Signing, EcdsaCurve};

/// What a large quantum computer would do, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Exposure {
    /// A quantum computer decrypts data that was recorded before it existed.
    Retroactive,
    /// A quantum computer can forge from then on.
    Forgery,
    Resistant,
}

impl Exposure {
    pub(super) const fn words(self) -> &'static str {
        match self {
            Self::Retroactive => "recorded data would open",
            Self::Forgery => "forgeries become possible",
            Self::Resistant => "resistant",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Algorithm {
    pub(super) exposure: Exposure,
    #[serde(rename = "algorithm")]
    pub(super) name: &'static str,
    /// As CycloneDX names it.
    pub(super) primitive: &'static str,
    pub(super) curve: Option<&'static str>,
    /// NIST's post-quantum security category; 0 for none.
    pub(super) quantum_level: u8,
}

const fn classical(name: &'static str, primitive: &'static str, curve: &'static str, exposure: Exposure) -> Algorithm {
    Algorithm { exposure, name, primitive, curve: Some(curve), quantum_level: 0 }
}

const fn resistant(name: &'static str, primitive: &'static str, quantum_level: u8) -> Algorithm {
    Algorithm { exposure: Exposure::Resistant, name, primitive, curve: None, quantum_level }
}

const ED25519: Algorithm = classical("Ed25519", "signature", "Ed25519", Exposure::Forgery);

/// What the cluster itself uses, and for what.
const INFRASTRUCTURE: [(&str, Algorithm); 9] = [
    ("Identities, key certificates and the audit log", ED25519),
    (
        "Partial results of classical versions, on their way to a client",
        classical("HPKE-X25519", "pke", "Curve25519", Exposure::Retroactive),
    ),
    (
        "TLS with a client that lacks X25519MLKEM768",
        classical("ECDHE with X25519 or P-256", "key-agree", "Curve25519", Exposure::Retroactive),
    ),
    (
        "Sessions of ECDSA keys below state version 3, if there are any",
        Algorithm { exposure: Exposure::Retroactive, ..resistant("Paillier-3072", "pke", 0) },
    ),
    ("The contents of encrypted files, under a key of the cluster", resistant("ChaCha20-Poly1305", "ae", 1)),
    ("TLS between nodes", resistant("X25519MLKEM768", "kem", 3)),
    ("Partial results of post-quantum versions, on their way to a client", resistant("X-Wing", "kem", 3)),
    ("Shares in backups", resistant("X-Wing", "kem", 3)),
    ("Shares at rest", resistant("AES-256-GCM", "ae", 5)),
];

/// What a strict cluster uses instead.
const STRICT_INFRASTRUCTURE: [(&str, Algorithm); 8] = [
    ("Vouchers for the signatures of identities", resistant("ML-DSA-44", "signature", 2)),
    ("The audit log, and key certificates outside the cluster", ED25519),
    ("Partial results of `agree` keys", classical("HPKE-X25519", "pke", "Curve25519", Exposure::Retroactive)),
    ("The contents of encrypted files, under a key of the cluster", resistant("ChaCha20-Poly1305", "ae", 1)),
    ("TLS with nodes", resistant("X25519MLKEM768", "kem", 3)),
    ("Partial results of `encrypt` and `derive` keys", resistant("X-Wing", "kem", 3)),
    ("Shares in backups", resistant("X-Wing", "kem", 3)),
    ("Shares at rest", resistant("AES-256-GCM", "ae", 5)),
];

/// The algorithms of the cluster itself, each with its use.
pub(super) const fn infrastructure(strictness: Strictness) -> &'static [(&'static str, Algorithm)] {
    match strictness {
        Strictness::Off => &INFRASTRUCTURE,
        Strictness::Strict => &STRICT_INFRASTRUCTURE,
    }
}

impl Algorithm {
    /// The exposure of a key's weakest version in use.
    pub(super) fn of(key: &Key) -> Self {
        Self::with(key, key.is_in_use() && key.in_use().all(|version| version.is_post_quantum))
    }

    pub(super) fn of_version(key: &Key, version: &Version) -> Self {
        Self::with(key, version.is_post_quantum)
    }

    fn with(key: &Key, is_post_quantum: bool) -> Self {
        match key.purpose() {
            KeyPurpose::Encrypt if is_post_quantum => resistant("Hybrid threshold PRF with AES-256-GCM", "ae", 3),
            KeyPurpose::Derive if is_post_quantum => resistant("Hybrid threshold PRF", "kdf", 3),
            KeyPurpose::Sign => match key.suite().spec().algorithm {
                Signing::Ed25519 => ED25519,
                Signing::Ecdsa(EcdsaCurve::P256) => {
                    classical("ECDSA-P-256-SHA-256", "signature", "P-256", Exposure::Forgery)
                }
                Signing::Ecdsa(EcdsaCurve::Secp256k1) => {
                    classical("ECDSA-secp256k1-SHA-256", "signature", "secp256k1", Exposure::Forgery)
                }
                Signing::Rsa => Algorithm { name: "RSA", curve: None, ..ED25519 },
                Signing::Bip340 => classical("BIP-340", "signature", "secp256k1", Exposure::Forgery),
                Signing::Ed25519MlDsa65 => resistant("Ed25519+ML-DSA-65", "signature", 3),
                Signing::MlDsa(Level::MlDsa44) => resistant("ML-DSA-44", "signature", 2),
                Signing::MlDsa(Level::MlDsa65) => resistant("ML-DSA-65", "signature", 3),
                Signing::MlDsa(Level::MlDsa87) => resistant("ML-DSA-87", "signature", 5),
            },
            KeyPurpose::Encrypt => {
                classical("Threshold PRF with AES-256-GCM", "ae", "ristretto255", Exposure::Retroactive)
            }
            KeyPurpose::Derive => classical("Threshold PRF", "kdf", "ristretto255", Exposure::Retroactive),
            KeyPurpose::Agree => classical("X25519", "key-agree", "Curve25519", Exposure::Retroactive),
            _ => classical("unknown", "unknown", "unknown", Exposure::Retroactive),
        }
    }
}
