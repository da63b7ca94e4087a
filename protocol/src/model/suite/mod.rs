//! Signature suites (`docs/spec/suites.md`). Each has one file here, with its row of the table and its verifier.

mod bip340;
mod ecdsa;
mod ed25519;
mod hybrid;
pub mod migration;
pub(crate) mod ml_dsa;
pub mod quorum;
pub(crate) mod rsa;
pub(crate) mod spec;
mod taproot;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
pub(crate) mod tests;
mod verifying_key;

use std::str::FromStr;

use x509_cert::der::Any;
use x509_cert::spki::{AlgorithmIdentifierOwned, ObjectIdentifier as Oid};

pub use self::ml_dsa::MlDsaContext;
pub use self::rsa::{RsaScheme, RsaSize};
use self::spec::{Algorithm, SuiteSpec};
pub use self::taproot::TaprootTweak;
pub use self::verifying_key::VerifyingKey;
use crate::base::error::{ErrorCode, Refusal};

/// How a key signs. Keys with another purpose are `Ed25519`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[non_exhaustive]
pub enum KeySuite {
    /// Ed25519 (RFC 8032).
    #[default]
    Ed25519,
    /// ECDSA on P-256, with SHA-256.
    EcdsaP256,
    /// ECDSA on secp256k1, with SHA-256.
    EcdsaSecp256k1,
    /// Schnorr signatures on secp256k1 (BIP-340).
    Bip340,
    /// Ed25519, and ML-DSA-65 signatures of a threshold of holders: see [`quorum`].
    Ed25519MlDsa65,
    /// RSA of 2048 to 4096 bits, with any [`RsaScheme`].
    Rsa,
    /// ML-DSA-44 (FIPS 204).
    MlDsa44,
    /// ML-DSA-65.
    MlDsa65,
    /// ML-DSA-87.
    MlDsa87,
}

/// Gives each suite its wire tag and its row. A variant that is missing here does not compile.
macro_rules! suites {
    ($($tag:literal => $suite:ident: $spec:path,)+) => {
        crate::wire_enum!(KeySuite { $($tag => $suite),+ });

        impl KeySuite {
            /// Every suite.
            pub const KNOWN: &[Self] = &[$(Self::$suite),+];

            /// The suite's row in the table of suites. Not part of the public API.
            #[doc(hidden)]
            #[must_use]
            pub const fn spec(self) -> &'static SuiteSpec {
                match self {
                    $(Self::$suite => &$spec,)+
                }
            }
        }
    };
}

suites! {
    1 => Ed25519: ed25519::SPEC,
    2 => EcdsaP256: ecdsa::P256,
    3 => EcdsaSecp256k1: ecdsa::SECP256K1,
    4 => Bip340: bip340::SPEC,
    5 => Ed25519MlDsa65: hybrid::SPEC,
    6 => Rsa: rsa::SPEC,
    7 => MlDsa44: ml_dsa::LEVEL_44,
    8 => MlDsa65: ml_dsa::LEVEL_65,
    9 => MlDsa87: ml_dsa::LEVEL_87,
}

impl_fmt!(Display for KeySuite, |this| "{}", this.name());

/// Evaluates an expression with `$G` as the group in which keys of a suite are shared, or another for RSA.
macro_rules! in_group {
    ($suite:expr, $G:ident => $expression:expr, Rsa => $rsa:expr $(,)?) => {{
        use $crate::model::suite::spec::GroupId;
        match $suite.spec().group {
            GroupId::Ed25519 => {
                type $G = $crate::crypto::group::Ed25519;
                $expression
            }
            GroupId::P256 => {
                type $G = $crate::crypto::group::P256;
                $expression
            }
            GroupId::Secp256k1 => {
                type $G = $crate::crypto::group::Secp256k1;
                $expression
            }
            GroupId::Rsa => $rsa,
        }
    }};
}
pub(crate) use in_group;

/// Why a command of an earlier release creates no RSA key.
pub const NO_RSA: &str = "generating an RSA key takes a client of release 0.5.0 or later, and state version 5";

impl KeySuite {
    /// The suites of state version 2. [`KeySuite::KNOWN`] has all.
    pub const ALL: [Self; 5] =
        [Self::Ed25519, Self::EcdsaP256, Self::EcdsaSecp256k1, Self::Bip340, Self::Ed25519MlDsa65];

    /// Whether a cluster at the newest state version can generate keys of this suite. That is true of every suite,
    /// so only programs written for earlier releases need to ask.
    #[must_use]
    pub fn is_generated(self) -> bool {
        Self::KNOWN.contains(&self)
    }

    /// Refuses a suite that [is not generated](Self::is_generated).
    ///
    /// # Errors
    /// `unsupported`.
    pub fn check_generated(self) -> Result<(), Refusal> {
        if self.is_generated() { Ok(()) } else { Err(Refusal::new(ErrorCode::Unsupported, NO_RSA)) }
    }

    /// The suite's name on the command line, in policies, in JSON and in logs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.spec().name
    }

    /// Whether the suite is ECDSA, on any curve.
    #[must_use]
    pub const fn is_ecdsa(self) -> bool {
        matches!(self.spec().algorithm, Algorithm::Ecdsa(_))
    }

    /// The values that `alg` can have in a JSON web signature, the usual one first (RFC 7518, 8037, 8812, 9864 and 9964).
    #[must_use]
    pub const fn jws_algorithms(self) -> &'static [&'static str] {
        self.spec().jws
    }

    /// The suite's key type in SSH (RFC 4253, 5656 and 8709).
    #[must_use]
    pub const fn ssh_name(self) -> Option<&'static str> {
        match self.spec().ssh {
            Some(names) => Some(names.key_type),
            None => None,
        }
    }

    /// The suite's signature algorithm in X.509 (RFC 5758, 8410 and 9881); for RSA, that of the default scheme.
    #[must_use]
    pub const fn x509_algorithm(self) -> Option<Oid> {
        match self.spec().x509 {
            Some(names) => Some(names.signature),
            None => None,
        }
    }

    /// The algorithm of the suite's public keys in X.509 (RFC 3279, 5480 and 8410).
    #[must_use]
    pub fn x509_key_algorithm(self) -> Option<AlgorithmIdentifierOwned> {
        let names = self.spec().x509?;
        let parameters = if self == Self::Rsa { Some(Any::null()) } else { names.curve.map(Into::into) };
        Some(AlgorithmIdentifierOwned { oid: names.key, parameters })
    }

    /// Whether the standard of a payload type has a name for this suite.
    #[must_use]
    pub fn signs(self, payload_type: &str) -> bool {
        match payload_type {
            "ssh-userauth" | "ssh-certificate" | "sshsig" => self.ssh_name().is_some(),
            "x509" => self.x509_algorithm().is_some(),
            "jws" => !self.jws_algorithms().is_empty(),
            crate::model::payload::TLS13_SERVER => self.spec().tls13.is_some(),
            crate::model::payload::DIGEST => self.spec().signs_digests,
            _ => true,
        }
    }

    /// Refuses a payload type that the suite does not [sign](Self::signs).
    ///
    /// # Errors
    /// `invalid_argument` naming the suites that do.
    pub fn check_signs(self, payload_type: &str) -> Result<(), Refusal> {
        if self.signs(payload_type) {
            return Ok(());
        }
        let others =
            Vec::from_iter(Self::KNOWN.iter().filter(|suite| suite.signs(payload_type)).map(|suite| suite.name()));
        let message = format!(
            "suite {self} cannot sign `{payload_type}`: use a key with one of the suites {}",
            others.join(", ")
        );
        Err(Refusal::new(ErrorCode::InvalidArgument, message))
    }

    /// A signature as X.509, TLS and cloud services write it: ECDSA in DER, any other as it is.
    #[must_use]
    pub fn signature_to_der(self, signature: &[u8]) -> Vec<u8> {
        self.spec().verifier.signature_to_der(signature).unwrap_or_else(|| signature.to_vec())
    }

    /// The inverse of [`KeySuite::signature_to_der`]; none for malformed DER.
    #[must_use]
    pub fn signature_from_der(self, der: &[u8]) -> Option<Vec<u8>> {
        self.spec().verifier.signature_from_der(der)
    }
}

impl FromStr for KeySuite {
    type Err = Refusal;
    fn from_str(text: &str) -> Result<Self, Refusal> {
        Self::KNOWN.iter().copied().find(|suite| suite.name() == text).ok_or_else(|| {
            if text.to_ascii_lowercase().starts_with("rsa") {
                return Refusal::new(
                    ErrorCode::Unsupported,
                    "the suite is `rsa`, without a size or scheme; `key create` takes the size as --bits",
                );
            }
            Refusal::new(
                ErrorCode::InvalidArgument,
                format!("the suites are {}", Vec::from_iter(Self::KNOWN.iter().map(|suite| suite.name())).join(", ")),
            )
        })
    }
}
