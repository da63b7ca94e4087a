//! A private JSON Web Key: RFC 7518 section 6, and RFC 8037 for Ed25519.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ed25519_dalek::SigningKey;
use serde_json::Value;
use symbolon_files::escape::excerpt;
use symbolon_protocol::suite::KeySuite;
use zeroize::Zeroizing;

use super::errors::{damaged, public_key, several_keys, unsupported};
use super::key::PrivateKey;
use super::rsa;
use crate::base::error::Error;

/// Starts an uncompressed point in SEC 1.
const UNCOMPRESSED: u8 = 4;

/// None unless the document is a key, or a set of keys.
pub(super) fn parse(document: &Value) -> Option<Result<PrivateKey, Error>> {
    let keys = document.get("keys").and_then(Value::as_array).map_or(std::slice::from_ref(document), Vec::as_slice);
    keys.first()?.get("kty")?;
    let private: Vec<&Value> = keys.iter().filter(|key| key.get("d").or_else(|| key.get("k")).is_some()).collect();
    Some(match private.as_slice() {
        [] => Err(public_key()),
        [key] => from_members(key),
        _ => Err(several_keys()),
    })
}

fn from_members(key: &Value) -> Result<PrivateKey, Error> {
    let text = |name: &str| key.get(name).and_then(Value::as_str);
    let bytes = |name: &str| {
        let decoded = text(name).and_then(|digits| URL_SAFE_NO_PAD.decode(digits.trim_end_matches('=')).ok());
        decoded.map(Zeroizing::new).ok_or_else(|| damaged(&format!("its JWK has no `{name}` in base64url")))
    };
    let ecdsa = |suite| {
        let point = [&[UNCOMPRESSED], bytes("x")?.as_slice(), bytes("y")?.as_slice()].concat();
        PrivateKey::ecdsa(suite, &bytes("d")?)?.matching(Some(&point))
    };
    match text("crv").or_else(|| text("kty")).unwrap_or_default() {
        "Ed25519" => {
            let seed = SigningKey::try_from(bytes("d")?.as_slice());
            PrivateKey::ed25519(&seed.map_err(|_| damaged("its `d` is not 32 bytes"))?)?.matching(Some(&bytes("x")?))
        }
        "P-256" => ecdsa(KeySuite::EcdsaP256),
        "secp256k1" => ecdsa(KeySuite::EcdsaSecp256k1),
        "RSA" => {
            let [n, e, d, p, q] = ["n", "e", "d", "p", "q"].map(bytes);
            rsa::from_numbers([&n?, &e?, &d?, &p?, &q?].map(|number| number.as_slice()))
        }
        other => Err(unsupported(&excerpt(other))),
    }
}
