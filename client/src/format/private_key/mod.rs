//! Private keys as other tools store them: PKCS#8, PKCS#1, SEC1 and OpenSSH, in PEM or DER, with or without a passphrase; and JWK.

mod errors;
mod jwk;
mod key;
mod openssh;
mod rsa;
mod traditional;

use ed25519_dalek::SigningKey;
use ed25519_dalek::pkcs8::DecodePrivateKey as _;
use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{Decode as _, Tag, Tagged as _};
use pkcs8::{EncryptedPrivateKeyInfoRef, ObjectIdentifier as Oid, PrivateKeyInfoRef};
use sec1::EcPrivateKey;
use serde_json::Value;
use symbolon_files::text;
use symbolon_protocol::suite::KeySuite;
use zeroize::Zeroizing;

use self::errors::{
    damaged, invalid, mismatch, public_key, several_keys, unnamed_curve, unreadable, unsupported, unsupported_cipher,
    wrong_passphrase,
};
use self::key::Ask;
pub use self::key::{Passphrase, PrivateKey};
use crate::base::error::Error;
use crate::base::key_form;
use crate::format::any::parse_any_public;

/// The most memory that a file may ask for to derive its key from the passphrase.
const SCRYPT_BYTES: u128 = 1 << 31;

/// Puts the DER of SEC1 around the digits.
const FROM_HEX: &str = "for a private secp256k1 key: (echo 302E0201010420; grep -oiE '[0-9a-f]{64}' FILE; echo A00706052B8104000A) | \
                        tr a-f A-F | basenc -d --base16 | symbolon key import NAME -";

/// Algorithms and curves that are refused by name.
const UNSUPPORTED: [(&str, &str); 10] = [
    ("1.2.840.113549.1.1.10", "RSA restricted to PSS"),
    ("1.2.840.10040.4.1", "DSA"),
    ("1.3.101.110", "X25519"),
    ("1.3.101.111", "X448"),
    ("1.3.101.113", "Ed448"),
    ("1.2.840.10045.3.1.1", "P-192"),
    ("1.3.132.0.33", "P-224"),
    ("1.3.132.0.34", "P-384"),
    ("1.3.132.0.35", "P-521"),
    ("1.3.36.3.3.2.8.1.1.7", "brainpoolP256r1"),
];

impl PrivateKey {
    /// Reads the contents of a key file. `passphrase` is called if it is encrypted. A secp256k1 key gets the suite
    /// `ecdsa-secp256k1`.
    ///
    /// # Errors
    /// `unsupported` naming the algorithm or the form; `invalid_argument` if the key is damaged or weak, or the passphrase is wrong.
    pub fn parse(file: &[u8], passphrase: impl FnOnce() -> Result<Passphrase, Error>) -> Result<Self, Error> {
        let decoded = Zeroizing::new(text::decode_pem(file));
        let document: Value = match serde_json::from_str(&decoded) {
            Err(error) if decoded.contains(r#""kty""#) && !decoded.contains("-----BEGIN ") => {
                return Err(invalid(&format!("its JWK is not valid JSON: {error}"), "correct the file"));
            }
            parsed => parsed.unwrap_or_default(),
        };
        if let Some(key) = jwk::parse(&document) {
            return key;
        }
        // A Google service account's file has its PEM in this field.
        let pem = document.get("private_key").and_then(Value::as_str).unwrap_or(&decoded);
        // Variables and JSON strings hold PEM with its line breaks written out.
        let unescaped = Zeroizing::new(pem.replace(r"\r\n", "\n").replace(r"\n", "\n"));
        let text = Zeroizing::new(text::tidy(&unescaped));
        if !text.contains("-----BEGIN ") {
            return from_der(file, passphrase).unwrap_or_else(|| Err(no_key(file, &text)));
        }
        let broken = |_| key_form::foreign(file).unwrap_or_else(|| damaged("its PEM encoding is broken"));
        let mut blocks = pem::parse_many(&*text).map_err(broken)?;
        blocks.retain(|block| block.tag().ends_with("PRIVATE KEY"));
        let block = match blocks.as_slice() {
            [block] => block,
            [] if text.contains("PRIVATE KEY-----") => return Err(damaged("its PEM block has no end")),
            [] => return Err(no_key(file, &text)),
            _ => return Err(several_keys()),
        };
        match block.tag() {
            "OPENSSH PRIVATE KEY" => openssh::parse(block.contents(), passphrase),
            "DSA PRIVATE KEY" => Err(unsupported("DSA")),
            _ if let Some(cipher) = block.headers().get("DEK-Info") => {
                from_decrypted(&traditional::decrypt(cipher, block.contents(), passphrase)?)
            }
            "EC PRIVATE KEY" => from_der(block.contents(), passphrase).unwrap_or_else(|| Err(unnamed_curve())),
            _ => from_der(block.contents(), passphrase).unwrap_or_else(|| Err(unreadable())),
        }
    }
}

/// None if it has no known structure.
fn from_der(der: &[u8], passphrase: impl Ask) -> Option<Result<PrivateKey, Error>> {
    let Ok(encrypted) = EncryptedPrivateKeyInfoRef::from_der(der) else {
        return if key_form::is_encrypted_pkcs8(der) { Some(Err(unsupported_cipher())) } else { from_plain_der(der) };
    };
    // The library panics on some of scrypt's parameters, and allocates whatever they ask for.
    let is_usable = encrypted.encryption_algorithm.pbes2().is_some_and(|scheme| {
        scheme.kdf.scrypt().is_none_or(|scrypt| {
            let blocks = u128::from(scrypt.cost_parameter) + u128::from(scrypt.parallelization);
            scrypt.cost_parameter >= 2 && 128 * u128::from(scrypt.block_size) * blocks <= SCRYPT_BYTES
        })
    });
    if !is_usable {
        return Some(Err(unsupported_cipher()));
    }
    Some(passphrase().and_then(|passphrase| {
        from_decrypted(encrypted.decrypt(&*passphrase).map_err(|_| wrong_passphrase())?.as_bytes())
    }))
}

/// A wrong passphrase practically never gives a DER sequence that begins with a version, as every form of a key does.
fn from_decrypted(der: &[u8]) -> Result<PrivateKey, Error> {
    from_plain_der(der).unwrap_or_else(|| {
        let members = Vec::<AnyRef<'_>>::from_der(der).unwrap_or_default();
        Err(match Vec::from_iter(members.iter().map(AnyRef::tag)).as_slice() {
            [Tag::Integer, Tag::OctetString, ..] => unnamed_curve(),
            [Tag::Integer, _, ..] => unreadable(),
            _ => wrong_passphrase(),
        })
    })
}

fn from_plain_der(der: &[u8]) -> Option<Result<PrivateKey, Error>> {
    if let Ok(key) = EcPrivateKey::from_der(der) {
        return Some(from_sec1(&key, None));
    }
    let Ok(info) = PrivateKeyInfoRef::from_der(der) else { return rsa::from_pkcs1(der) };
    let is_algorithm_of = |suite: KeySuite| suite.spec().x509.is_some_and(|names| names.key == info.algorithm.oid);
    Some(if is_algorithm_of(KeySuite::Ed25519) {
        SigningKey::from_pkcs8_der(der).map_err(|_| mismatch()).and_then(|key| PrivateKey::ed25519(&key))
    } else if is_algorithm_of(KeySuite::EcdsaP256) {
        let key = EcPrivateKey::from_der(info.private_key.as_bytes()).map_err(|_| unnamed_curve());
        key.and_then(|key| from_sec1(&key, info.algorithm.parameters_oid().ok()))
    } else if is_algorithm_of(KeySuite::Rsa) {
        rsa::from_pkcs1(info.private_key.as_bytes()).unwrap_or_else(|| Err(unreadable()))
    } else {
        Err(unsupported(&name_of(info.algorithm.oid)))
    })
}

fn from_sec1(key: &EcPrivateKey<'_>, curve: Option<Oid>) -> Result<PrivateKey, Error> {
    let curve = curve.or_else(|| key.parameters?.named_curve()).ok_or_else(unnamed_curve)?;
    let has_curve = |suite: &KeySuite| suite.spec().x509.is_some_and(|names| names.curve == Some(curve));
    let suite = KeySuite::ALL.into_iter().find(has_curve).ok_or_else(|| unsupported(&name_of(curve)))?;
    PrivateKey::ecdsa(suite, key.private_key)?.matching(key.public_key)
}

fn name_of(oid: Oid) -> String {
    let dotted = oid.to_string();
    UNSUPPORTED.iter().find(|(known, _)| *known == dotted).map_or(dotted, |(_, name)| (*name).to_owned())
}

/// Says what a file is that holds no private key in a known form.
fn no_key(file: &[u8], text: &str) -> Error {
    let digits = text.trim().trim_start_matches("0x");
    if digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        invalid("it is 64 hexadecimal digits, which name no curve and may be a private or a public key", FROM_HEX)
    } else if let Some(error) = key_form::foreign(file) {
        error
    } else if text.contains("CERTIFICATE-----") {
        invalid("it is a certificate", "name the file with its private key")
    } else if text.contains("PUBLIC KEY-----") || (file.len() > 64 && parse_any_public(file, KeySuite::Ed25519).is_ok())
    {
        public_key()
    } else {
        invalid(
            "it holds no private key in a known form",
            "PKCS#8, PKCS#1, SEC1 and OpenSSH keys are read, in PEM or DER, and so are JWKs",
        )
    }
}
