//! The keys that HPKE and age encrypt to: X25519 (RFC 8410) and X-Wing (draft-connolly-cfrg-xwing-kem, appendix D).

use std::fmt;

use age_core::primitives::{bech32_decode, bech32_encode};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bech32::Hrp;
use hpke::kem::{X25519HkdfSha256, XWing};
use hpke::{Deserializable as _, Serializable as _};
use rand_core::{OsRng, RngCore as _};
use serde_json::{Value, json};
use symbolon_files::secret::contains_secret;
use symbolon_files::text;
use symbolon_protocol::error::ErrorCode;
use zeroize::Zeroizing;

use crate::base::error::Error;

const AGE: Hrp = Hrp::parse_unchecked("age");
const AGE_PQ: Hrp = Hrp::parse_unchecked("age1pq");

/// A key encapsulation mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[non_exhaustive]
pub enum Kem {
    /// DHKEM(X25519, HKDF-SHA256).
    X25519,
    /// ML-KEM-768 with X25519.
    XWing,
}

impl Kem {
    const ALL: [Self; 2] = [Self::X25519, Self::XWing];

    /// The mechanism's name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::X25519 => "x25519",
            Self::XWing => "x-wing",
        }
    }

    /// Everything of a SubjectPublicKeyInfo before the key.
    const fn public_prefix(self) -> &'static [u8] {
        match self {
            Self::X25519 => b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x6e\x03\x21\x00",
            Self::XWing => {
                b"\x30\x82\x04\xd4\x30\x0d\x06\x0b\x2b\x06\x01\x04\x01\x83\xe6\x2d\x81\xc8\x7a\x03\x82\x04\xc1\x00"
            }
        }
    }

    /// Everything of a PKCS#8 document before the key.
    const fn private_prefix(self) -> &'static [u8] {
        match self {
            Self::X25519 => b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x6e\x04\x22\x04\x20",
            Self::XWing => b"\x30\x34\x02\x01\x00\x30\x0d\x06\x0b\x2b\x06\x01\x04\x01\x83\xe6\x2d\x81\xc8\x7a\x04\x20",
        }
    }

    const fn public_bytes(self) -> usize {
        match self {
            Self::X25519 => 32,
            Self::XWing => 1216,
        }
    }
}

/// A recipient's public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicKey {
    kem: Kem,
    bytes: Vec<u8>,
}

impl PublicKey {
    /// An X25519 key.
    #[must_use]
    pub fn x25519(key: [u8; 32]) -> Self {
        Self { kem: Kem::X25519, bytes: key.to_vec() }
    }

    /// Reads PEM, DER, a JWK, an `age1` or `age1pq1` recipient, or the bare key as hexadecimal, base64 or bytes.
    ///
    /// # Errors
    /// `invalid_argument`.
    pub fn parse(input: &[u8]) -> Result<Self, Error> {
        let text = text::decode(input).ok().filter(|text| text::is_ascii_text(text.as_bytes())).map(Zeroizing::new);
        if text.as_ref().is_some_and(|text| contains_secret(text)) {
            return Err(invalid("this is a private key", "give its public half, usually the .pub file"));
        }
        let bytes = text.map_or_else(|| Some(input.to_vec()), |text| public_from_text(&text::tidy(&text)));
        let of_kem = |kem: Kem| {
            let bytes = bytes.as_deref()?;
            let bytes = bytes.strip_prefix(kem.public_prefix()).unwrap_or(bytes);
            (bytes.len() == kem.public_bytes()).then(|| Self { kem, bytes: bytes.to_vec() })
        };
        Kem::ALL.into_iter().find_map(of_kem).ok_or_else(|| {
            let hint =
                "give one key as PEM, DER, JWK, age1..., hexadecimal or base64; `symbolon datakey keygen` makes one";
            invalid("this is not an X25519 or X-Wing public key", hint)
        })
    }

    /// The key's encapsulation mechanism.
    #[must_use]
    pub const fn kem(&self) -> Kem {
        self.kem
    }

    /// The key as RFC 9180 serialises it.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The key's SubjectPublicKeyInfo in DER.
    #[must_use]
    pub fn to_der(&self) -> Vec<u8> {
        [self.kem.public_prefix(), &self.bytes].concat()
    }

    /// The key's SubjectPublicKeyInfo in PEM, with a final newline.
    #[must_use]
    pub fn to_pem(&self) -> String {
        to_pem("PUBLIC KEY", self.to_der())
    }
}

/// An X25519 key as a JWK (RFC 8037), on one line.
#[must_use]
pub fn x25519_to_jwk(key: &[u8; 32], kid: &str) -> String {
    json!({"kty": "OKP", "crv": "X25519", "x": URL_SAFE_NO_PAD.encode(key), "use": "enc", "kid": kid}).to_string()
}

/// An X25519 key as an age recipient, `age1...`.
#[must_use]
pub fn x25519_to_age(key: &[u8; 32]) -> String {
    bech32_encode(AGE, key)
}

fn public_from_text(text: &str) -> Option<Vec<u8>> {
    if text.contains("-----BEGIN") {
        return from_pem("PUBLIC KEY", text);
    }
    if let Ok(jwk) = serde_json::from_str::<serde_json::Map<String, Value>>(text) {
        let x = jwk.get("x").filter(|_| jwk.get("crv").is_some_and(|curve| curve == "X25519"))?;
        return URL_SAFE_NO_PAD.decode(x.as_str()?).ok();
    }
    let word: String = text.lines().filter(|line| !line.starts_with('#')).collect();
    let age = bech32_decode(
        &word,
        drop,
        |hrp| [AGE, AGE_PQ].contains(&hrp).then_some(()).ok_or(()),
        |_, bytes| Ok(bytes.collect()),
    );
    age.ok().or_else(|| hex::decode(&word).ok()).or_else(|| STANDARD.decode(&word).ok())
}

/// A recipient's private key. Wiped when dropped.
pub struct PrivateKey {
    kem: Kem,
    bytes: Zeroizing<[u8; 32]>,
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PrivateKey").field("kem", &self.kem).finish_non_exhaustive()
    }
}

impl PrivateKey {
    /// Generates a random private key.
    #[must_use]
    pub fn generate(kem: Kem) -> Self {
        let mut bytes = Zeroizing::new([0; 32]);
        OsRng.fill_bytes(bytes.as_mut_slice());
        Self { kem, bytes }
    }

    /// Reads unencrypted PKCS#8 as PEM or DER, or a file with one age identity.
    ///
    /// # Errors
    /// `invalid_argument`.
    pub fn parse(input: &[u8]) -> Result<Self, Error> {
        let text = text::decode(input).ok().map(Zeroizing::new);
        if let Some(key) = text.as_ref().and_then(|text| Self::from_age(text)) {
            return Ok(key);
        }
        let text = Zeroizing::new(text::decode_pem(input));
        let pem = from_pem("PRIVATE KEY", &Zeroizing::new(text::tidy(&text))).map(Zeroizing::new);
        let der = pem.as_ref().map_or(input, |der| der.as_slice());
        let of_kem = |kem: Kem| {
            Some(Self { kem, bytes: Zeroizing::new(der.strip_prefix(kem.private_prefix())?.try_into().ok()?) })
        };
        Kem::ALL.into_iter().find_map(of_kem).ok_or_else(|| {
            if let Some(form) = crate::base::key_form::unsupported_form(input) {
                return invalid(form.message(), form.hint());
            }
            let hint =
                "give the file from `symbolon datakey keygen`, `age-keygen` or `openssl genpkey -algorithm x25519`";
            invalid("this is not an X25519 or X-Wing private key in unencrypted PKCS#8", hint)
        })
    }

    /// The key's encapsulation mechanism.
    #[must_use]
    pub const fn kem(&self) -> Kem {
        self.kem
    }

    /// The matching public key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        let bytes = match self.kem {
            Kem::X25519 => self.public_in::<X25519HkdfSha256>(),
            Kem::XWing => self.public_in::<XWing>(),
        };
        // Any 32 bytes are a private key of either mechanism.
        PublicKey { kem: self.kem, bytes: bytes.unwrap_or_default() }
    }

    fn from_age(text: &str) -> Option<Self> {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let only = lines.next().filter(|_| lines.next().is_none())?;
        let parse = |hrp: Hrp, bytes: bech32::primitives::decode::ByteIter<'_>| {
            let kem = match hrp.to_lowercase().as_str() {
                "age-secret-key-" => Kem::X25519,
                "age-secret-key-pq-" => Kem::XWing,
                _ => return Err(()),
            };
            let bytes = Zeroizing::new(Vec::from_iter(bytes));
            Ok(Self { kem, bytes: Zeroizing::new(bytes.as_slice().try_into().map_err(drop)?) })
        };
        bech32_decode(only, drop, |_| Ok(()), parse).ok()
    }

    fn public_in<K: hpke::Kem>(&self) -> Option<Vec<u8>> {
        Some(K::sk_to_pk(&self.to_hpke::<K>()?).to_bytes().to_vec())
    }

    pub(crate) fn to_hpke<K: hpke::Kem>(&self) -> Option<K::PrivateKey> {
        K::PrivateKey::from_bytes(self.bytes.as_slice()).ok()
    }

    /// PKCS#8 as PEM.
    #[must_use]
    pub fn to_pem(&self) -> Zeroizing<String> {
        let der = Zeroizing::new([self.kem.private_prefix(), self.bytes.as_slice()].concat());
        Zeroizing::new(to_pem("PRIVATE KEY", &*der))
    }
}

/// Leaves no copy of `der` behind, which the pem crate would.
fn to_pem(label: &str, der: impl AsRef<[u8]>) -> String {
    let mut text = String::with_capacity(2 * (der.as_ref().len() + label.len() + 20));
    text.extend(["-----BEGIN ", label, "-----\n"]);
    for line in der.as_ref().chunks(48) {
        STANDARD.encode_string(line, &mut text);
        text.push('\n');
    }
    text.extend(["-----END ", label, "-----\n"]);
    text
}

fn from_pem(label: &str, text: &str) -> Option<Vec<u8>> {
    let [block] = <[pem::Pem; 1]>::try_from(pem::parse_many(text).ok()?).ok()?;
    (block.tag() == label).then(|| block.into_contents())
}

fn invalid(message: &str, hint: &str) -> Error {
    Error::new(ErrorCode::InvalidArgument, message).with_hint(hint)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::super::testing::Scratch;
    use super::*;

    #[test]
    fn x25519_keys_are_those_of_openssl_in_every_form() {
        let scratch = Scratch::new("x25519");
        let private = scratch.run("openssl", &["genpkey", "-algorithm", "x25519"], None);
        scratch.write("key", &private);
        let key = PrivateKey::parse(&private).unwrap();
        assert_eq!(key.to_pem().as_bytes(), private);
        let public = key.public();
        let pem = scratch.run("openssl", &["pkey", "-in", "key", "-pubout"], None);
        assert_eq!(public.to_pem().as_bytes(), pem);

        let raw = public.as_bytes().try_into().unwrap();
        let windows = format!("\u{feff}\r\n{}", public.to_pem().replace('\n', " \r\n"));
        let age = format!("# recipient\n{}\n", x25519_to_age(raw));
        for form in [windows, age, x25519_to_jwk(raw, "k/1"), hex::encode(raw), STANDARD.encode(raw)] {
            assert_eq!(PublicKey::parse(form.as_bytes()).unwrap(), public, "{form}");
        }
        assert_eq!(PublicKey::parse(&public.to_der()).unwrap(), public);
        assert_eq!(PublicKey::parse(raw).unwrap(), public);
        assert_eq!(PublicKey::parse(&private).unwrap_err().message(), "this is a private key");
        for other in
            [super::super::public::to_pem(raw), super::super::public::to_jwk(raw, ""), public.to_pem().repeat(2)]
        {
            assert!(PublicKey::parse(other.as_bytes()).is_err(), "{other}");
        }
    }

    #[test]
    fn x_wing_keys_are_those_of_the_draft() {
        let der = STANDARD.decode("MDQCAQAwDQYLKwYBBAGD5i2ByHoEIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f").unwrap();
        let public = PrivateKey::parse(&der).unwrap().public();
        let start = "-----BEGIN PUBLIC KEY-----\nMIIE1DANBgsrBgEEAYPmLYHIegOCBMEAb1QJigoOZBFGYUtpYLpg2GA9YvRH+atJ\n";
        assert!(public.to_pem().starts_with(start));
        assert_eq!(PublicKey::parse(public.to_pem().as_bytes()).unwrap(), public);
    }
}
