//! Keys and certificates as PKCS#11 objects. Each suite has a token, since OpenSSL's engine fails on one that mixes them.

use std::path::Path;

#[allow(clippy::wildcard_imports, reason = "the names of the standard")]
use cryptoki_sys::*;
use sha2::{Digest as _, Sha256};
use symbolon_client::format::any::{from_spki_der, to_spki_der};
use symbolon_client::trust::AnyCertified;
use symbolon_client::{Error, KeyOrigin, KeySuite, VerifiedKey};
use symbolon_files::secret::show_path;
use symbolon_pkcs11::wire::{Attributes, Object, Signer, Token};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::{Algorithm, EcdsaCurve};
use symbolon_protocol::suite::VerifyingKey;
use x509_cert::der::asn1::OctetString;
use x509_cert::der::{self, Decode as _, Encode as _};

use super::store::{Part, Stored};
use crate::base::files::read_chain;
use crate::base::metrics::{METRICS, Validity};

type Attribute = (CK_ATTRIBUTE_TYPE, Vec<u8>);

/// A suite in PKCS#11.
pub(super) struct Kind {
    pub(super) slot: CK_SLOT_ID,
    pub(super) key_type: CK_KEY_TYPE,
    key_bits: (CK_ULONG, CK_ULONG),
    pub(super) mechanisms: &'static [CK_MECHANISM_TYPE],
    flags: CK_FLAGS,
    /// The mechanism with which programs generate its keys, if they can.
    pub(super) generation: Option<CK_MECHANISM_TYPE>,
}

impl Kind {
    pub(super) fn all() -> impl Iterator<Item = (KeySuite, Self)> {
        KeySuite::KNOWN.iter().filter_map(|suite| Some((*suite, Self::of(*suite)?)))
    }

    pub(super) const fn of(suite: KeySuite) -> Option<Self> {
        const ECDSA: Kind = Kind {
            slot: 1,
            key_type: CKK_EC,
            key_bits: (256, 256),
            mechanisms: &[CKM_ECDSA, CKM_ECDSA_SHA256],
            flags: CKF_SIGN | CKF_EC_F_P | CKF_EC_OID | CKF_EC_UNCOMPRESS,
            generation: Some(CKM_EC_KEY_PAIR_GEN),
        };
        match suite.spec().algorithm {
            Algorithm::Ecdsa(EcdsaCurve::P256) => Some(ECDSA),
            Algorithm::Ecdsa(EcdsaCurve::Secp256k1) => Some(Self { slot: 2, generation: None, ..ECDSA }),
            Algorithm::Ed25519 => Some(Self {
                slot: 3,
                key_type: CKK_EC_EDWARDS,
                key_bits: (255, 255),
                mechanisms: &[CKM_EDDSA],
                flags: CKF_SIGN,
                generation: Some(CKM_EC_EDWARDS_KEY_PAIR_GEN),
            }),
            Algorithm::Rsa => Some(Self {
                slot: 0,
                key_type: CKK_RSA,
                key_bits: (2048, 4096),
                mechanisms: &[
                    CKM_RSA_PKCS,
                    CKM_SHA256_RSA_PKCS,
                    CKM_SHA384_RSA_PKCS,
                    CKM_SHA512_RSA_PKCS,
                    CKM_RSA_PKCS_PSS,
                    CKM_SHA256_RSA_PKCS_PSS,
                    CKM_SHA384_RSA_PKCS_PSS,
                    CKM_SHA512_RSA_PKCS_PSS,
                ],
                flags: CKF_SIGN,
                generation: Some(CKM_RSA_PKCS_KEY_PAIR_GEN),
            }),
            Algorithm::Bip340 | Algorithm::Ed25519MlDsa65 | Algorithm::MlDsa(_) => None,
        }
    }
}

/// The active version of a key.
pub(super) struct Key {
    pub(super) signer: Signer,
    public_key: VerifyingKey,
    is_generated: bool,
    /// What its private and public objects have in common.
    attributes: Vec<Attribute>,
}

impl Key {
    pub(super) fn of(key: &VerifiedKey, active: &AnyCertified) -> Result<Self, String> {
        let public_key = active.public_key.clone();
        let name = key.view.name.to_string();
        let is_generated = active.core.origin() == KeyOrigin::Generated;
        let attributes = key_attributes(&public_key, &name, is_generated)
            .ok_or_else(|| format!("PKCS#11 has no mechanism for suite {}", key.suite()))?;
        let signer = Signer {
            key: name,
            version: active.core.version.get(),
            public_key: public_key.as_bytes().to_vec(),
            signature_bytes: public_key.rsa_bits().map_or(64, |_| public_key.as_bytes().len()),
        };
        Ok(Self { signer, public_key, is_generated, attributes })
    }

    /// Whether programs may change it, if it is below their prefix. They never could change an imported RSA key.
    pub(super) fn is_changeable(&self) -> bool {
        self.is_generated || self.public_key.suite() != KeySuite::Rsa
    }

    /// The key's PKCS#11 URI (RFC 7512).
    pub(super) fn uri(&self) -> String {
        format!("pkcs11:token={};object={}", self.public_key.suite(), self.signer.key.replace('/', "%2F"))
    }

    pub(super) fn private_object(&self) -> Object {
        let always = [CKA_SIGN, CKA_SENSITIVE].map(|kind| flag(kind, true));
        let never = [
            CKA_EXTRACTABLE,
            CKA_DECRYPT,
            CKA_UNWRAP,
            CKA_SIGN_RECOVER,
            CKA_ALWAYS_AUTHENTICATE,
            CKA_WRAP_WITH_TRUSTED,
        ];
        let history = [CKA_ALWAYS_SENSITIVE, CKA_NEVER_EXTRACTABLE].map(|kind| flag(kind, self.is_generated));
        let own = always.into_iter().chain(never.map(|kind| flag(kind, false))).chain(history);
        Object { signer: Some(self.signer.clone()), ..object(CKO_PRIVATE_KEY, own.chain(self.attributes.clone())) }
    }

    pub(super) fn public_object(&self) -> Object {
        public_object(self.attributes.clone())
    }
}

/// What the objects of a key have in common. None unless its suite has a token.
fn key_attributes(public_key: &VerifyingKey, label: &str, is_generated: bool) -> Option<Vec<Attribute>> {
    let kind = Kind::of(public_key.suite())?;
    let names = public_key.suite().spec().x509?;
    let info = to_spki_der(public_key).ok()?;
    let mut attributes = match public_key.rsa_bits() {
        Some(bits) => vec![
            (CKA_MODULUS, public_key.as_bytes().to_vec()),
            number(CKA_MODULUS_BITS, bits.into()),
            (CKA_PUBLIC_EXPONENT, VerifyingKey::RSA_EXPONENT.to_vec()),
        ],
        None => vec![
            (CKA_EC_PARAMS, names.curve.unwrap_or(names.key).to_der().ok()?),
            (CKA_EC_POINT, OctetString::new(public_key.uncompressed()).ok()?.to_der().ok()?),
        ],
    };
    attributes.extend([
        number(CKA_KEY_TYPE, kind.key_type),
        (CKA_ALLOWED_MECHANISMS, kind.mechanisms.iter().flat_map(|one| one.to_ne_bytes()).collect()),
        (CKA_LABEL, label.into()),
        (CKA_ID, id(&info)),
        (CKA_PUBLIC_KEY_INFO, info),
        (CKA_SUBJECT, Vec::new()),
        flag(CKA_LOCAL, is_generated),
        flag(CKA_DERIVE, false),
        number(CKA_KEY_GEN_MECHANISM, kind.generation.filter(|_| is_generated).unwrap_or(CK_UNAVAILABLE_INFORMATION)),
        (CKA_START_DATE, Vec::new()),
        (CKA_END_DATE, Vec::new()),
    ]);
    Some(attributes)
}

fn public_object(attributes: Vec<Attribute>) -> Object {
    let never = [CKA_ENCRYPT, CKA_WRAP, CKA_VERIFY_RECOVER, CKA_TRUSTED].map(|kind| flag(kind, false));
    object(CKO_PUBLIC_KEY, never.into_iter().chain([flag(CKA_VERIFY, true)]).chain(attributes))
}

/// A public key that ends with its session. It has no id unless `own` has one, so that no search for a pair finds it.
pub(super) fn session_object(public_key: &VerifyingKey, own: Attributes) -> Option<Object> {
    let mut object = public_object(key_attributes(public_key, "", false)?);
    object.attributes.extend([flag(CKA_TOKEN, false), flag(CKA_DESTROYABLE, true), (CKA_ID, Vec::new())]);
    object.attributes.extend(own);
    Some(object)
}

/// An X.509 certificate.
pub(super) struct Certificate {
    /// None unless a suite has such keys.
    public_key: Option<VerifyingKey>,
    subject: String,
    issuer: String,
    attributes: Vec<Attribute>,
}

impl Certificate {
    pub(super) fn read_all(path: &Path) -> Result<Vec<Self>, Error> {
        let malformed = |error| {
            Error::new(ErrorCode::LocalFile, format!("{} has a malformed certificate: {error}", show_path(path)))
        };
        let chain = read_chain(path)?;
        let parsed = chain.iter().map(|encoded| Self::parse(encoded).map_err(malformed)).collect::<Result<_, _>>()?;
        METRICS.set_certificate("pkcs11", Validity::of_chain(&chain));
        Ok(parsed)
    }

    pub(super) fn parse(encoded: &[u8]) -> der::Result<Self> {
        let certificate = x509_cert::Certificate::from_der(encoded)?;
        let body = certificate.tbs_certificate();
        let info = body.subject_public_key_info().to_der()?;
        let public_key = from_spki_der(&info);
        // The certificate may hold a compressed point.
        let info = public_key.as_ref().and_then(|key| to_spki_der(key).ok()).unwrap_or(info);
        let attributes = vec![
            number(CKA_CERTIFICATE_TYPE, CKC_X_509),
            flag(CKA_TRUSTED, false),
            number(CKA_CERTIFICATE_CATEGORY, CK_CERTIFICATE_CATEGORY_UNSPECIFIED),
            (CKA_START_DATE, Vec::new()),
            (CKA_END_DATE, Vec::new()),
            (CKA_ID, id(&info)),
            (CKA_SUBJECT, body.subject().to_der()?),
            (CKA_ISSUER, body.issuer().to_der()?),
            (CKA_SERIAL_NUMBER, body.serial_number().to_der()?),
            (CKA_VALUE, encoded.to_vec()),
        ];
        Ok(Self { public_key, subject: body.subject().to_string(), issuer: body.issuer().to_string(), attributes })
    }

    fn certifies(&self, key: &Key) -> bool {
        self.public_key.as_ref() == Some(&key.public_key)
    }

    /// The certificate as an object, with its subject as the label.
    pub(super) fn object(&self) -> Object {
        object(CKO_CERTIFICATE, self.attributes.iter().cloned().chain([(CKA_LABEL, self.subject.clone().into())]))
    }

    /// The certificate as an object, with the label and the id of its private key.
    fn object_beside(&self, key: &Object) -> Object {
        let mut object = self.object();
        let shared = key.attributes.iter().filter(|(kind, _)| [CKA_LABEL, CKA_ID].contains(kind));
        object.attributes.extend(shared.map(|(kind, value)| (*kind, value.clone())));
        object
    }
}

/// A token for each suite that has keys, or whose keys programs may generate. Of the file's `certificates`, a key gets the first
/// for it, and issuers are on every token, so that programs can build chains.
pub(super) fn tokens(keys: &[Key], certificates: &[Certificate], stored: Option<&Stored>) -> Vec<Token> {
    let is_leaf = |one: &Certificate| {
        keys.iter().any(|key| one.certifies(key))
            && !certificates.iter().any(|other| other.issuer == one.subject && other.subject != one.subject)
    };
    let token = |suite: KeySuite| {
        let own = Vec::from_iter(keys.iter().filter(|key| key.public_key.suite() == suite));
        let kind = Kind::of(suite)?;
        let stored = stored.filter(|_| kind.generation.is_some());
        if own.is_empty() && stored.is_none() {
            return None;
        }
        let mut objects = Vec::new();
        for key in &own {
            let shown = |part: Part| stored.map_or_else(|| Some(part.of(key)), |stored| stored.key_object(key, part));
            let Some(private) = shown(Part::Private) else { continue };
            let certificate = certificates.iter().find(|one| one.certifies(key)).map(|one| one.object_beside(&private));
            objects.extend([private].into_iter().chain(shown(Part::Public)).chain(certificate));
        }
        let others = certificates.iter().filter(|one| !is_leaf(one) && !own.iter().any(|key| one.certifies(key)));
        // The module lists an empty RSA token last.
        if !own.is_empty() || suite != KeySuite::Rsa {
            objects.extend(others.map(Certificate::object));
        }
        objects.extend(stored.into_iter().flat_map(|stored| stored.certificates(kind.slot)));
        let generation =
            stored.and(kind.generation).map(|mechanism| (mechanism, kind.flags & !CKF_SIGN | CKF_GENERATE_KEY_PAIR));
        let mechanisms = kind.mechanisms.iter().map(|mechanism| (*mechanism, kind.flags)).chain(generation).collect();
        Some(Token { slot: kind.slot, label: suite.to_string(), mechanisms, key_bits: kind.key_bits, objects })
    };
    KeySuite::KNOWN.iter().copied().filter_map(token).collect()
}

/// An object that is visible without a login, and cannot be changed.
fn object(class: CK_OBJECT_CLASS, own: impl Iterator<Item = Attribute>) -> Object {
    let fixed = [CKA_PRIVATE, CKA_MODIFIABLE, CKA_COPYABLE, CKA_DESTROYABLE].map(|kind| flag(kind, false));
    Object {
        attributes: own.chain(fixed).chain([number(CKA_CLASS, class), flag(CKA_TOKEN, true)]).collect(),
        signer: None,
    }
}

/// Makes an object modifiable, and adds the attributes that a program has set.
pub(super) fn modifiable(mut object: Object, unique_id: String, own: &Attributes) -> Object {
    object.attributes.extend([
        flag(CKA_MODIFIABLE, true),
        flag(CKA_DESTROYABLE, true),
        (CKA_UNIQUE_ID, unique_id.into()),
    ]);
    object.attributes.extend(own.clone());
    object
}

/// What ties a key's objects together: the first 20 bytes of the SHA-256 of its SubjectPublicKeyInfo.
fn id(info: &[u8]) -> Vec<u8> {
    Sha256::digest(info).into_iter().take(20).collect()
}

fn flag(kind: CK_ATTRIBUTE_TYPE, value: bool) -> Attribute {
    (kind, vec![value.into()])
}

fn number(kind: CK_ATTRIBUTE_TYPE, value: CK_ULONG) -> Attribute {
    (kind, value.to_ne_bytes().into())
}
