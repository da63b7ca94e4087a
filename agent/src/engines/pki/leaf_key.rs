//! The keys of certificates. `issue` generates one whole, sends it, and keeps no copy.

use pkcs8::PrivateKeyInfoRef;
use rcgen::{KeyPair, PublicKeyData as _, RsaKeySize, SigningKey as _};
use sec1::{EcParameters, EcPrivateKey};
use symbolon_client::KeySuite;
use symbolon_client::x509::is_signed_by;
use tokio::sync::Semaphore;
use x509_cert::der::asn1::{BitString, UintRef};
use x509_cert::der::flagset::FlagSet;
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::der::oid::db::{rfc5912, rfc8410};
use x509_cert::der::{Decode as _, Encode as _};
use x509_cert::ext::pkix::{KeyUsage, KeyUsages};
use x509_cert::ext::{Extension, ToExtension as _};
use x509_cert::spki::{ObjectIdentifier, SubjectPublicKeyInfoOwned};
use zeroize::Zeroizing;

use super::documents::unencodable;
use crate::base::fields::Bytes;
use crate::engines::error::{Error, ErrorKind, Result, bad};

/// An RSA key takes up to seconds, and must leave time for other calls.
static RSA_GENERATIONS: Semaphore = Semaphore::const_new(4);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyType {
    Rsa(u32),
    Ec(u32),
    Ed25519,
    /// With its level as OpenBao gives it in `key_bits`: 44, 65 or 87.
    MlDsa(u32),
}

impl KeyType {
    /// From Vault's `key_type` and `key_bits`, where 0 is the default size.
    pub(super) fn parse(name: &str, bits: i64) -> Result<Self> {
        match (name, u32::try_from(bits)) {
            ("rsa", Ok(0)) => Ok(Self::Rsa(2048)),
            ("rsa", Ok(bits @ (2048 | 3072 | 4096))) => Ok(Self::Rsa(bits)),
            ("ec", Ok(0)) => Ok(Self::Ec(256)),
            ("ec", Ok(bits @ (256 | 384 | 521))) => Ok(Self::Ec(bits)),
            ("ed25519", _) => Ok(Self::Ed25519),
            ("mldsa", Ok(0)) => Ok(Self::MlDsa(44)),
            ("mldsa", Ok(level @ (44 | 65 | 87))) => Ok(Self::MlDsa(level)),
            _ => bad("`key_type` must be rsa with 2048, 3072 or 4096 `key_bits`, ec with 256, 384 or 521, mldsa with \
                      44, 65 or 87, or ed25519"),
        }
    }

    fn of(key: &SubjectPublicKeyInfoOwned) -> Option<Self> {
        match key.algorithm.oid {
            rfc8410::ID_ED_25519 => Some(Self::Ed25519),
            rfc5912::RSA_ENCRYPTION => {
                let modulus =
                    Vec::<UintRef<'_>>::from_der(key.subject_public_key.raw_bytes()).ok()?.first()?.as_bytes();
                Some(Self::Rsa(u32::try_from(modulus.len() * 8).ok()? - modulus.first()?.leading_zeros()))
            }
            rfc5912::ID_EC_PUBLIC_KEY => {
                match key.algorithm.parameters.as_ref()?.decode_as::<ObjectIdentifier>().ok()? {
                    rfc5912::SECP_256_R_1 => Some(Self::Ec(256)),
                    rfc5912::SECP_384_R_1 => Some(Self::Ec(384)),
                    rfc5912::SECP_521_R_1 => Some(Self::Ec(521)),
                    _ => None,
                }
            }
            other => ml_dsa_suite(other)?.ml_dsa_number().map(Self::MlDsa),
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Rsa(_) => "rsa",
            Self::Ec(_) => "ec",
            Self::Ed25519 => "ed25519",
            Self::MlDsa(_) => "mldsa",
        }
    }

    pub(super) const fn bits(self) -> u32 {
        match self {
            Self::Rsa(bits) | Self::Ec(bits) | Self::MlDsa(bits) => bits,
            Self::Ed25519 => 0,
        }
    }

    /// The subset of `usages` that a key of this type can have (RFC 3279, 8813, 9295 and 9881).
    fn possible(self, usages: FlagSet<KeyUsages>) -> FlagSet<KeyUsages> {
        let agreement = KeyUsages::KeyAgreement | KeyUsages::EncipherOnly | KeyUsages::DecipherOnly;
        let encryption = KeyUsages::KeyEncipherment | KeyUsages::DataEncipherment;
        match self {
            Self::Rsa(_) => usages - agreement,
            Self::Ec(_) => usages - encryption,
            Self::Ed25519 | Self::MlDsa(_) => usages - agreement - encryption,
        }
    }

    /// Takes from the key usage among some extensions what such a key cannot have. If nothing would be left, it stays as it is,
    /// with a warning: without it the key could do anything.
    pub(super) fn fit(self, extensions: &mut [Extension]) -> Result<Option<String>> {
        let Some(extension) = extensions.iter_mut().find(|one| one.extn_id == KeyUsage::OID) else { return Ok(None) };
        let usages = self.possible(KeyUsage::from_der(extension.extn_value.as_bytes()).map_err(unencodable)?.0);
        if usages.is_empty() {
            let kind = self.name();
            return Ok(Some(format!(
                "a key of type {kind} can have none of these key usages, so verifiers may refuse it"
            )));
        }
        let fitted = (extension.critical, &KeyUsage(usages)).to_extension(&Default::default(), &[]);
        *extension = fitted.map_err(unencodable)?;
        Ok(None)
    }

    /// Refuses a key of another type, or a smaller one.
    pub(super) fn check(self, key: &SubjectPublicKeyInfoOwned) -> Result<()> {
        match Self::of(key).filter(|given| given.name() == self.name()) {
            None => bad(format!("role requires keys of type {}", self.name())),
            Some(given) if given.bits() < self.bits() => bad(format!(
                "role requires a minimum of a {}-bit key, but CSR's key is {} bits",
                self.bits(),
                given.bits()
            )),
            Some(_) => Ok(()),
        }
    }

    pub(super) async fn generate(self) -> Result<LeafKey> {
        let failed = || Error::new(ErrorKind::Internal, "the key could not be generated");
        let pair = match self {
            Self::Ed25519 => KeyPair::generate_for(&rcgen::PKCS_ED25519),
            Self::Ec(..=256) => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256),
            Self::Ec(..=384) => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384),
            Self::Ec(_) => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512),
            Self::MlDsa(..=44) => KeyPair::generate_for(&rcgen::PKCS_ML_DSA_44),
            Self::MlDsa(..=65) => KeyPair::generate_for(&rcgen::PKCS_ML_DSA_65),
            Self::MlDsa(_) => KeyPair::generate_for(&rcgen::PKCS_ML_DSA_87),
            Self::Rsa(bits) => {
                let size = match bits {
                    ..=2048 => RsaKeySize::_2048,
                    2049..=3072 => RsaKeySize::_3072,
                    _ => RsaKeySize::_4096,
                };
                let _turn = RSA_GENERATIONS.acquire().await;
                let generate = move || {
                    let pair = KeyPair::generate_rsa_for(&rcgen::PKCS_RSA_SHA256, size);
                    // This thread is no worker, so nothing else wipes its stack.
                    crate::base::stacks::wipe();
                    pair
                };
                tokio::task::spawn_blocking(generate).await.map_err(|_| failed())?
            }
        };
        let pair = pair.map_err(|_| failed())?;
        let public = SubjectPublicKeyInfoOwned::from_der(&pair.subject_public_key_info()).map_err(unencodable)?;
        Ok(LeafKey { kind: self, public, pkcs8: Zeroizing::new(pair.serialize_der()) })
    }
}

/// The ML-DSA suite of a key's algorithm.
pub(super) fn ml_dsa_suite(algorithm: ObjectIdentifier) -> Option<KeySuite> {
    KeySuite::KNOWN.iter().copied().find(|suite| suite.is_ml_dsa() && suite.x509_algorithm() == Some(algorithm))
}

/// See [`KeyType::fit`].
pub(super) fn fit_key_usage(extensions: &mut [Extension], key: &SubjectPublicKeyInfoOwned) -> Result<Option<String>> {
    KeyType::of(key).map_or(Ok(None), |kind| kind.fit(extensions))
}

/// Refuses a private key in PEM unless it makes signatures that verify under a public key.
pub(super) fn check_possession(private_key: &str, public: &SubjectPublicKeyInfoOwned) -> Result<()> {
    const MESSAGE: &[u8] = b"revoke-with-key";
    let blocks = pem::parse_many(private_key).unwrap_or_default();
    let keys = blocks.into_iter().filter(|block| block.tag().ends_with("PRIVATE KEY"));
    let keys = Vec::from_iter(keys.map(|block| Zeroizing::new(block.into_contents())));
    let pair = if let [der] = keys.as_slice() { KeyPair::try_from(der.as_slice()).ok() } else { None };
    let Some(pair) = pair else {
        return bad(
            "`private_key` must be one private key in PEM, without a passphrase: RSA, ECDSA, Ed25519 or ML-DSA",
        );
    };
    let signature = pair.sign(MESSAGE).ok().and_then(|signature| BitString::from_bytes(&signature).ok());
    if !signature.is_some_and(|signature| is_signed_by(public, MESSAGE, &signature)) {
        return bad("provided private key does not match certificate's public key");
    }
    Ok(())
}

pub(super) struct LeafKey {
    pub(super) kind: KeyType,
    pub(super) public: SubjectPublicKeyInfoOwned,
    pkcs8: Bytes,
}

impl LeafKey {
    /// The PEM label and the DER of the private key: PKCS#8 if asked for, else the format of its algorithm.
    pub(super) fn private(&self, as_pkcs8: bool) -> Result<(&'static str, Vec<u8>)> {
        let info = PrivateKeyInfoRef::from_der(&self.pkcs8).map_err(unencodable)?;
        let inner = info.private_key.as_bytes();
        Ok(match (self.kind, as_pkcs8) {
            (KeyType::Rsa(_), false) => ("RSA PRIVATE KEY", inner.to_vec()),
            (KeyType::Ec(_), false) => {
                let curve = EcParameters::NamedCurve(info.algorithm.parameters_oid().map_err(unencodable)?);
                let key =
                    EcPrivateKey { parameters: Some(curve), ..EcPrivateKey::from_der(inner).map_err(unencodable)? };
                ("EC PRIVATE KEY", key.to_der().map_err(unencodable)?)
            }
            // Without the public key of version 2, which OpenSSL 3.0 does not read.
            _ => ("PRIVATE KEY", PrivateKeyInfoRef { public_key: None, ..info }.to_der().map_err(unencodable)?),
        })
    }
}
