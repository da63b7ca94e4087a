//! Public keys and signatures of every suite, in the forms that other tools read and write.
//!
//! BIP-340 and hybrid keys have no standard container. Their PEM has a label of its own, around the wire form of [`VerifyingKey`].

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use serde_json::Value;
use ssh_key::public::{EcdsaPublicKey, Ed25519PublicKey, KeyData, RsaPublicKey};
use ssh_key::{Algorithm, EcdsaCurve, HashAlg, Mpint};
use symbolon_files::secret::contains_secret;
use symbolon_files::{public_key, text};
use symbolon_protocol::internal::ml_dsa::Level;
use symbolon_protocol::internal::{Algorithm as Signing, EcdsaCurve as Curve};
use symbolon_protocol::suite::{KeySuite, RsaScheme, VerifyingKey, quorum};
use symbolon_protocol::wire;
use x509_cert::der::asn1::BitString;
use x509_cert::der::{Decode as _, Encode as _};
use x509_cert::spki::SubjectPublicKeyInfoOwned;

use super::error::FormatError;
use super::sshsig::{self, HashAlgorithm};
use super::{ParsedSignature, PublicFormat, parse_public, parse_signature, public};

const OWN_LABEL: &str = "SYMBOLON PUBLIC KEY";
const SSH_P256: Algorithm = Algorithm::Ecdsa { curve: EcdsaCurve::NistP256 };
const SSH_RSA: Algorithm = Algorithm::Rsa { hash: None };

fn unnamed(form: &'static str, key: &VerifyingKey) -> FormatError {
    FormatError::Suite { form, suite: key.suite() }
}

/// Like [`PublicFormat::encode`], for a key of any suite.
///
/// # Errors
/// The form has no name for the key's suite.
pub fn encode_public(key: &VerifyingKey, format: PublicFormat, comment: &str) -> Result<Vec<u8>, FormatError> {
    Ok(match format {
        PublicFormat::Pem => to_pem(key).into_bytes(),
        PublicFormat::Der => to_spki_der(key)?,
        PublicFormat::Ssh => {
            let data = to_ssh(key)?;
            public::openssh_line(data.algorithm().as_str(), &ssh_blob(&data), comment).into_bytes()
        }
        PublicFormat::Jwk => format!("{}\n", to_jwk(key, comment)?).into_bytes(),
        PublicFormat::Raw => key.as_bytes().to_vec(),
    })
}

/// The key's SubjectPublicKeyInfo.
///
/// # Errors
/// X.509 has no name for its suite.
pub fn to_spki_der(key: &VerifyingKey) -> Result<Vec<u8>, FormatError> {
    let encode = || {
        let algorithm = key.suite().x509_key_algorithm()?;
        let subject_public_key = BitString::from_bytes(&key.uncompressed()).ok()?;
        SubjectPublicKeyInfoOwned { algorithm, subject_public_key }.to_der().ok()
    };
    encode().ok_or_else(|| unnamed("X.509", key))
}

/// The inverse of [`to_spki_der`].
#[must_use]
pub fn from_spki_der(der: &[u8]) -> Option<VerifyingKey> {
    let info = SubjectPublicKeyInfoOwned::from_der(der).ok()?;
    let suite = *KeySuite::KNOWN.iter().find(|suite| suite.x509_key_algorithm().as_ref() == Some(&info.algorithm))?;
    let key = info.subject_public_key.as_bytes()?;
    // An RSA key is read from a bare modulus too, which is not X.509.
    VerifyingKey::from_bytes(suite, key).ok().filter(|read| suite != KeySuite::Rsa || read.uncompressed() == key)
}

/// The key in PEM.
#[must_use]
pub fn to_pem(key: &VerifyingKey) -> String {
    to_spki_der(key)
        .map_or_else(|_| public::pem_block(OWN_LABEL, &wire::encode(key)), |der| public::pem_block("PUBLIC KEY", &der))
}

/// Like [`public::to_jwk`], for a key of any suite.
///
/// # Errors
/// JOSE has no name for the key's suite.
pub fn to_jwk(key: &VerifyingKey, kid: &str) -> Result<String, FormatError> {
    if let Some(key) = key.ed25519() {
        return Ok(public::to_jwk(key.as_bytes(), kid));
    }
    if key.suite() == KeySuite::Rsa {
        let [n, e] = [key.as_bytes(), &VerifyingKey::RSA_EXPONENT].map(|number| URL_SAFE_NO_PAD.encode(number));
        return Ok(public::jwk(&[("kty", "RSA"), ("n", &n), ("e", &e)], kid));
    }
    if let (true, [algorithm]) = (key.suite().is_ml_dsa(), key.suite().jws_algorithms()) {
        let encoded = URL_SAFE_NO_PAD.encode(key.as_bytes());
        return Ok(public::jwk(&[("kty", "AKP"), ("alg", algorithm), ("pub", &encoded)], kid));
    }
    let curve = key.suite().spec().jwk_curve.ok_or_else(|| unnamed("JWK", key))?;
    let point = key.uncompressed();
    let [x, y] = [1..33, 33..65].map(|range| URL_SAFE_NO_PAD.encode(point.get(range).unwrap_or_default()));
    Ok(public::jwk(&[("kty", "EC"), ("crv", curve), ("x", &x), ("y", &y)], kid))
}

/// The key as the `ssh-key` crate has it.
///
/// # Errors
/// SSH has no name for its suite.
#[doc(hidden)]
pub fn to_ssh(key: &VerifyingKey) -> Result<KeyData, FormatError> {
    let data = match key.suite().spec().algorithm {
        Signing::Ed25519 => Some(Ed25519PublicKey(key.short()).into()),
        Signing::Ecdsa(Curve::P256) => EcdsaPublicKey::from_sec1_bytes(&key.uncompressed()).ok().map(KeyData::from),
        Signing::Rsa => {
            let [n, e] =
                [key.as_bytes(), &VerifyingKey::RSA_EXPONENT].map(|number| Mpint::from_positive_bytes(number).ok());
            n.zip(e).map(|(n, e)| RsaPublicKey { e, n }.into())
        }
        Signing::Ecdsa(Curve::Secp256k1) | Signing::Bip340 | Signing::Ed25519MlDsa65 | Signing::MlDsa(_) => None,
    };
    data.ok_or_else(|| unnamed("SSH", key))
}

/// A signature as the `ssh-key` crate has it.
///
/// # Errors
/// SSH has no name for the key's suite, or for the RSA scheme.
#[doc(hidden)]
pub fn to_ssh_signature(key: &VerifyingKey, signature: &[u8]) -> Result<ssh_key::Signature, FormatError> {
    let number = |bytes| Mpint::from_positive_bytes(bytes).ok().map(|number| ssh_blob(&number));
    let data = match key.suite().spec().algorithm {
        Signing::Ecdsa(_) => {
            signature.chunks(32).map(number).collect::<Option<Vec<_>>>().map(|numbers| numbers.concat())
        }
        Signing::Ed25519 | Signing::Bip340 | Signing::Ed25519MlDsa65 | Signing::Rsa | Signing::MlDsa(_) => {
            Some(signature.to_vec())
        }
    };
    let algorithm = match RsaScheme::of_pkcs1_signature(key, signature) {
        Some(RsaScheme::Pkcs1Sha256) => Algorithm::Rsa { hash: Some(HashAlg::Sha256) },
        Some(RsaScheme::Pkcs1Sha512) => Algorithm::Rsa { hash: Some(HashAlg::Sha512) },
        _ if key.suite() == KeySuite::Rsa => {
            let problem = "RSA needs the scheme pkcs1-sha512 or pkcs1-sha256";
            return Err(FormatError::Malformed { form: "SSH signature", problem });
        }
        _ => to_ssh(key)?.algorithm(),
    };
    data.and_then(|data| ssh_key::Signature::new(algorithm, data).ok())
        .ok_or(FormatError::UnknownSignature { length: signature.len() })
}

fn ssh_blob(value: &impl ssh_encoding::Encode) -> Vec<u8> {
    let mut blob = Vec::new();
    // Fails only beyond 4 GiB.
    let _ = value.encode(&mut blob);
    blob
}

/// From an RSA modulus and exponent, without leading zeros.
fn from_rsa(modulus: &[u8], exponent: &[u8]) -> Option<VerifyingKey> {
    VerifyingKey::from_bytes(KeySuite::Rsa, modulus).ok().filter(|_| exponent == VerifyingKey::RSA_EXPONENT)
}

fn from_ssh(key: &KeyData) -> Option<VerifyingKey> {
    if let Some(RsaPublicKey { e, n }) = key.rsa() {
        return from_rsa(n.as_positive_bytes()?, e.as_positive_bytes()?);
    }
    let point = key.ecdsa().filter(|point| point.curve() == EcdsaCurve::NistP256)?;
    VerifyingKey::from_bytes(KeySuite::EcdsaP256, point.as_sec1_bytes()).ok()
}

/// Like [`sshsig::encode`], for a key of any suite.
///
/// # Errors
/// SSH has no name for the key's suite.
pub fn to_sshsig(key: &VerifyingKey, namespace: &str, signature: &[u8]) -> Result<String, FormatError> {
    let public = ssh_blob(&to_ssh(key)?);
    let signature = ssh_blob(&to_ssh_signature(key, signature)?);
    Ok(sshsig::armored(&public, (namespace, HashAlgorithm::Sha512), &signature))
}

/// Reads a public key in any form that [`encode_public`] writes, or in hexadecimal. Bare bytes name no suite, so they are read as
/// a key of `bare`.
///
/// # Errors
/// As [`parse_public`].
pub fn parse_any_public(input: &[u8], bare: KeySuite) -> Result<VerifyingKey, FormatError> {
    let text = text::decode(input).map(|text| text::tidy(&text)).unwrap_or_default();
    if contains_secret(&text) {
        return Err(FormatError::PrivateKey);
    }
    let bytes = hex::decode(text.trim()).ok().filter(|_| !text.is_empty()).unwrap_or_else(|| input.to_vec());
    let later = from_pem(&text)
        .or_else(|| from_spki_der(input))
        .or_else(|| from_jwk(&text))
        .or_else(|| from_ssh(public_key::parse_ssh(&text).ok()?.key_data()))
        .or_else(|| VerifyingKey::from_bytes(bare, &bytes).ok().filter(|_| bare != KeySuite::Ed25519));
    later.map_or_else(
        || {
            let invalid = FormatError::Malformed { form: "public key", problem: "it is not a valid point" };
            VerifyingKey::from_bytes(KeySuite::Ed25519, &parse_public(input)?).map_err(|_| invalid)
        },
        Ok,
    )
}

fn from_pem(text: &str) -> Option<VerifyingKey> {
    match pem::parse_many(text).ok()?.as_slice() {
        [block] if block.tag() == OWN_LABEL => wire::decode(block.contents()).ok(),
        [block] if block.tag() == "PUBLIC KEY" => from_spki_der(block.contents()),
        [block] if block.tag() == "RSA PUBLIC KEY" => VerifyingKey::from_bytes(KeySuite::Rsa, block.contents())
            .ok()
            .filter(|key| key.uncompressed() == block.contents()),
        _ => None,
    }
}

fn from_jwk(text: &str) -> Option<VerifyingKey> {
    let document: Value = serde_json::from_str(text).ok()?;
    let jwk = match document.get("keys").and_then(Value::as_array).map(Vec::as_slice) {
        Some([only]) => only,
        _ => &document,
    };
    let member = |name| jwk.get(name).and_then(Value::as_str);
    let number = |name| URL_SAFE_NO_PAD.decode(member(name)?.trim_end_matches('=')).ok();
    match member("kty") {
        _ if member("d").or(member("priv")).is_some() => None,
        Some("AKP") => {
            let named = [member("alg")?];
            let suite = KeySuite::KNOWN.iter().find(|suite| suite.is_ml_dsa() && suite.jws_algorithms() == named)?;
            VerifyingKey::from_bytes(*suite, &number("pub")?).ok()
        }
        Some("RSA") => from_rsa(&number("n")?, &number("e")?),
        _ => {
            let curve = member("crv")?;
            let suite = KeySuite::ALL.into_iter().find(|suite| suite.spec().jwk_curve == Some(curve))?;
            VerifyingKey::from_bytes(suite, &[vec![4], number("x")?, number("y")?].concat()).ok()
        }
    }
}

/// A signature of any suite, as read from a file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AnySignature {
    /// The signature. ECDSA may be in DER.
    pub bytes: Vec<u8>,
    /// The other fields of an SSHSIG file, if the signature came from one.
    pub ssh: Option<SshFields>,
}

/// The unverified fields of an SSHSIG file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SshFields {
    /// The key that the file names as the signer's, as [`VerifyingKey::as_bytes`] has it.
    pub public: Vec<u8>,
    /// What the signature is for.
    pub namespace: String,
    /// The hash over the message.
    pub hash_algorithm: HashAlgorithm,
}

impl SshFields {
    /// As [`sshsig::Sshsig::signed_data`].
    pub(crate) fn signed_data(&self, message_hash: &[u8]) -> Result<Vec<u8>, FormatError> {
        sshsig::blob_to_sign(&self.namespace, self.hash_algorithm, message_hash)
    }
}

impl From<ParsedSignature> for AnySignature {
    fn from(parsed: ParsedSignature) -> Self {
        let bytes = parsed.bytes().to_vec();
        let ParsedSignature::Sshsig(sshsig::Sshsig { public, namespace, hash_algorithm, .. }) = parsed else {
            return Self { bytes, ssh: None };
        };
        Self { bytes, ssh: Some(SshFields { public: public.to_vec(), namespace, hash_algorithm }) }
    }
}

/// Like [`parse_signature`]; also reads ECDSA in DER, RSA, either in SSHSIG, hybrid signatures and ML-DSA.
///
/// # Errors
/// As [`parse_signature`].
pub fn parse_any_signature(input: &[u8]) -> Result<AnySignature, FormatError> {
    parse_signature(input).map(AnySignature::from).or_else(|error| {
        let text = text::decode(input).map(|text| text::tidy(&text)).unwrap_or_default();
        let digits = text.replace(['\n', '='], "").replace('-', "+").replace('_', "/");
        let forms = [Some(input.to_vec()), hex::decode(&digits).ok(), STANDARD_NO_PAD.decode(&digits).ok()];
        let forms = || forms.iter().flatten();
        let plain = forms()
            .find(|bytes| is_der(bytes) || is_hybrid(bytes))
            .or_else(|| forms().find(|bytes| is_rsa_or_ml_dsa(bytes)));
        from_sshsig(&text).or_else(|| Some(AnySignature { bytes: plain?.clone(), ssh: None })).ok_or(error)
    })
}

fn is_der(bytes: &[u8]) -> bool {
    matches!(bytes, [0x30, length, 0x02, rest @ ..] if usize::from(*length) == rest.len() + 1)
}

fn is_hybrid(bytes: &[u8]) -> bool {
    bytes.len() > 64 && bytes.len() % quorum::PART_BYTES == 64
}

/// Text of the same length is an encoding of something else.
fn is_rsa_or_ml_dsa(bytes: &[u8]) -> bool {
    ((256..=512).contains(&bytes.len()) || has_ml_dsa_length(bytes)) && text::decode(bytes).is_err()
}

/// Whether a signature is as long as those of an ML-DSA suite.
#[doc(hidden)]
#[must_use]
pub fn has_ml_dsa_length(signature: &[u8]) -> bool {
    Level::ALL.iter().any(|level| level.signature_bytes() == signature.len())
}

fn from_sshsig(text: &str) -> Option<AnySignature> {
    let (file, hash_algorithm) = sshsig::decode_signature_by(text.as_bytes(), &[SSH_P256, SSH_RSA]).ok()?;
    let key = from_ssh(file.public_key())?;
    let bytes = if key.suite() == KeySuite::Rsa {
        // It names its hash, which must be the one inside.
        to_ssh_signature(&key, file.signature_bytes()).ok().filter(|own| own == file.signature())?.as_bytes().to_vec()
    } else {
        from_ssh_ecdsa(file.signature_bytes())?
    };
    let public = key.as_bytes().to_vec();
    let namespace = file.namespace().to_owned();
    Some(AnySignature { bytes, ssh: Some(SshFields { public, namespace, hash_algorithm }) })
}

/// r and s, from two `mpint`s.
fn from_ssh_ecdsa(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while !rest.is_empty() {
        let number = <Mpint as ssh_encoding::Decode>::decode(&mut rest).ok()?;
        let digits = number.as_positive_bytes()?;
        bytes.extend(std::iter::repeat_n(&0, 32usize.checked_sub(digits.len())?).chain(digits));
    }
    Some(bytes)
}

/// Whether `is_valid` accepts a signature as it is, or as r and s if it is in DER.
pub(crate) fn in_either_encoding(key: &VerifyingKey, signature: &[u8], is_valid: impl Fn(&[u8]) -> bool) -> bool {
    let from_der = key.suite().signature_from_der(signature).filter(|fixed| fixed != signature);
    is_valid(signature) || from_der.is_some_and(|fixed| is_valid(&fixed))
}
