//! What never changes about a key, in Google's terms: its purpose, its algorithm and the wait before a destruction.

use std::time::Duration;

use symbolon_client::{KeyPurpose, KeySuite, RsaScheme};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::suite::RsaSize;

use super::error::{Result, precondition};
use crate::backend::Key;

pub(super) const PROTECTION: &str = "SOFTWARE";
const SYMMETRIC: &str = "GOOGLE_SYMMETRIC_ENCRYPTION";
const ED25519: &str = "EC_SIGN_ED25519";
const P256: &str = "EC_SIGN_P256_SHA256";
const SECP256K1: &str = "EC_SIGN_SECP256K1_SHA256";
const ML_DSA_44: &str = "PQ_SIGN_ML_DSA_44";
const ML_DSA_65: &str = "PQ_SIGN_ML_DSA_65";
const ML_DSA_87: &str = "PQ_SIGN_ML_DSA_87";
/// Ends the name of an ML-DSA algorithm that signs μ. In this API that belongs to the key, so a tag states it.
pub(super) const EXTERNAL_MU: &str = "_EXTERNAL_MU";
pub(super) const EXTERNAL_MU_TAG: &str = "gcp.external-mu";
pub(super) const SUITES: [(&str, KeySuite); 6] = [
    (ED25519, KeySuite::Ed25519),
    (P256, KeySuite::EcdsaP256),
    (SECP256K1, KeySuite::EcdsaSecp256k1),
    (ML_DSA_44, KeySuite::MlDsa44),
    (ML_DSA_65, KeySuite::MlDsa65),
    (ML_DSA_87, KeySuite::MlDsa87),
];
pub(super) const PURPOSES: [(i64, &str); 3] = [(1, "ENCRYPT_DECRYPT"), (5, "ASYMMETRIC_SIGN"), (9, "MAC")];
pub(super) const ALGORITHMS: [(i64, &str); 14] = [
    (1, SYMMETRIC),
    (40, ED25519),
    (12, P256),
    (31, SECP256K1),
    (68, ML_DSA_44),
    (56, ML_DSA_65),
    (69, ML_DSA_87),
    (70, "PQ_SIGN_ML_DSA_44_EXTERNAL_MU"),
    (67, "PQ_SIGN_ML_DSA_65_EXTERNAL_MU"),
    (71, "PQ_SIGN_ML_DSA_87_EXTERNAL_MU"),
    (36, "HMAC_SHA224"),
    (32, "HMAC_SHA256"),
    (34, "HMAC_SHA384"),
    (35, "HMAC_SHA512"),
];
pub(super) const RSA_ALGORITHMS: [(i64, &str); 8] = [
    (2, "RSA_SIGN_PSS_2048_SHA256"),
    (3, "RSA_SIGN_PSS_3072_SHA256"),
    (4, "RSA_SIGN_PSS_4096_SHA256"),
    (15, "RSA_SIGN_PSS_4096_SHA512"),
    (5, "RSA_SIGN_PKCS1_2048_SHA256"),
    (6, "RSA_SIGN_PKCS1_3072_SHA256"),
    (7, "RSA_SIGN_PKCS1_4096_SHA256"),
    (16, "RSA_SIGN_PKCS1_4096_SHA512"),
];
pub(super) const RSA_SCHEME_TAG: &str = "gcp.rsa-scheme";
pub(super) const DESTROY_AFTER_TAG: &str = "gcp.destroy-after";
pub(super) const DAY: u64 = 86_400;
pub(super) const DEFAULT_DESTROY_AFTER: u64 = 30 * DAY;

/// How an RSA key signs. In this API that belongs to the key, so a tag states it.
pub(super) fn rsa_scheme(key: &Key) -> Result<Option<RsaScheme>> {
    match key.tag(RSA_SCHEME_TAG).map(str::parse) {
        _ if key.suite() != KeySuite::Rsa => Ok(None),
        None => Ok(Some(RsaScheme::default())),
        Some(Ok(scheme)) => Ok(Some(scheme)),
        Some(Err(_)) => precondition(format!("the key's tag `{RSA_SCHEME_TAG}` names no RSA scheme")),
    }
}

fn rsa_algorithm(scheme: RsaScheme, bits: u32) -> String {
    format!("RSA_SIGN_{}_{bits}_SHA{}", if scheme.is_pss() { "PSS" } else { "PKCS1" }, scheme.digest_bytes() * 8)
}

/// The scheme and size that one of [`RSA_ALGORITHMS`] stands for.
pub(super) fn parse_rsa_algorithm(name: &str) -> Option<(RsaScheme, RsaSize)> {
    let mut all = RsaScheme::ALL.iter().flat_map(|scheme| RsaSize::ALL.iter().map(|size| (*scheme, *size)));
    all.find(|(scheme, size)| rsa_algorithm(*scheme, size.bits()) == name)
}

/// Whether a key's algorithm is one of those that end in [`EXTERNAL_MU`].
pub(super) fn takes_external_mu(key: &Key) -> bool {
    key.suite().is_ml_dsa() && key.tag(EXTERNAL_MU_TAG) == Some("true")
}

pub(super) fn algorithm(key: &Key, version: KeyVersion) -> String {
    match key.purpose() {
        KeyPurpose::Sign if key.suite() == KeySuite::Rsa => {
            let bits = key.rsa_bits(version).or_else(|| key.rsa_bits(key.current));
            let name = rsa_scheme(key).ok().flatten().zip(bits).map(|(scheme, bits)| rsa_algorithm(scheme, bits));
            let is_known = |name: &String| RSA_ALGORITHMS.iter().any(|(_, known)| known == name);
            name.filter(is_known).unwrap_or_else(|| "CRYPTO_KEY_VERSION_ALGORITHM_UNSPECIFIED".to_owned())
        }
        KeyPurpose::Sign => {
            let (name, _) = SUITES.into_iter().find(|(_, suite)| *suite == key.suite()).unwrap_or_default();
            [name, if takes_external_mu(key) { EXTERNAL_MU } else { "" }].concat()
        }
        KeyPurpose::Derive => format!("HMAC_SHA{}", key.mac_bits()),
        _ => SYMMETRIC.to_owned(),
    }
}

pub(super) const fn purpose_name(purpose: KeyPurpose) -> &'static str {
    match purpose {
        KeyPurpose::Sign => "ASYMMETRIC_SIGN",
        KeyPurpose::Derive => "MAC",
        _ => "ENCRYPT_DECRYPT",
    }
}

pub(super) fn destroy_after(key: &Key) -> Duration {
    Duration::from_secs(
        key.tag(DESTROY_AFTER_TAG).and_then(|seconds| seconds.parse().ok()).unwrap_or(DEFAULT_DESTROY_AFTER).max(DAY),
    )
}
