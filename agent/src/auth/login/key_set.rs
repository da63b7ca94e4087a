//! Reads a JSON Web Key Set (RFC 7517), or a key in PEM.
//!
//! It looks only at the members that verifying needs, and forgives slips in encoding.

use base64::Engine as _;
use jsonwebtoken::DecodingKey;
use serde_json::Value;
use symbolon_files::escape::excerpt;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::spki::SubjectPublicKeyInfoOwned;

use crate::base::fields::URL_SAFE;
use crate::base::pem::stored_blocks;

const MAX_KEYS: usize = 64;
/// The sizes of RSA modulus that the JWT library verifies: 2048 to 8192 bits.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;
const RSA_OID: &str = "1.2.840.113549.1.1.1";
const EC_OID: &str = "1.2.840.10045.2.1";
const ED25519_OID: &str = "1.3.101.112";
const ED25519_BYTES: usize = 32;
/// SEC 1's tag of a point with both coordinates.
const UNCOMPRESSED: u8 = 4;

/// A key that verifies tokens.
pub(in crate::auth) struct IssuerKey {
    pub(super) id: Option<String>,
    pub(super) key: DecodingKey,
}

impl IssuerKey {
    /// The public key or certificate with which a stored text begins.
    pub(in crate::auth) fn from_pem(text: &str) -> Option<Self> {
        let block = stored_blocks(text).into_iter().next()?;
        let info = match block.tag() {
            "CERTIFICATE" => {
                Certificate::from_der(block.contents()).ok()?.tbs_certificate().subject_public_key_info().clone()
            }
            _ => SubjectPublicKeyInfoOwned::from_der(block.contents()).ok()?,
        };
        let bytes = info.subject_public_key.as_bytes()?;
        let key = match info.algorithm.oid.to_string().as_str() {
            RSA_OID => DecodingKey::from_rsa_der(bytes),
            EC_OID => DecodingKey::from_ec_der(bytes),
            ED25519_OID if bytes.len() == ED25519_BYTES => DecodingKey::from_ed_der(bytes),
            _ => return None,
        };
        Some(Self { id: None, key })
    }
}

pub(super) struct KeySet {
    pub(super) keys: Vec<IssuerKey>,
    /// For the log: which keys are not used, and why.
    pub(super) unused: Vec<String>,
}

impl KeySet {
    pub(super) fn read(document: &Value) -> Result<Self, String> {
        let Some(entries) = document.get("keys").and_then(Value::as_array) else {
            return Err(r#"it is no JSON Web Key Set, which has the form {"keys": [KEY, ...]}"#.to_owned());
        };
        let mut keys = Vec::new();
        let mut unused = Vec::new();
        for (entry, number) in entries.iter().zip(1_usize..) {
            if keys.len() == MAX_KEYS {
                unused.push(format!("the keys from number {number} are not used: the limit is {MAX_KEYS}"));
                break;
            }
            let id = text(entry, "kid");
            match verifying_key(entry) {
                Ok(key) => keys.push(IssuerKey { id: id.map(str::to_owned), key }),
                Err(reason) if unused.len() < MAX_KEYS => {
                    let name = id.map_or_else(|| format!("number {number}"), |id| format!("`{}`", excerpt(id)));
                    unused.push(format!("key {name} is not used: {reason}"));
                }
                Err(_) => {}
            }
        }
        if keys.is_empty() {
            return Err([vec!["the set has no public key for signatures".to_owned()], unused].concat().join("; "));
        }
        Ok(Self { keys, unused })
    }
}

fn text<'a>(entry: &'a Value, member: &str) -> Option<&'a str> {
    entry.get(member)?.as_str()
}

fn verifying_key(entry: &Value) -> Result<DecodingKey, String> {
    // SPIFFE calls its keys for tokens `jwt-svid`.
    if entry
        .get("use")
        .is_some_and(|usage| !usage.is_null() && !matches!(usage.as_str(), Some("" | "sig" | "jwt-svid")))
    {
        return Err("its `use` is not signing tokens".to_owned());
    }
    let operations = entry.get("key_ops").and_then(Value::as_array).filter(|operations| !operations.is_empty());
    if operations.is_some_and(|operations| !operations.iter().any(|one| one == "verify" || one == "sign")) {
        return Err("its `key_ops` lack `verify`".to_owned());
    }
    match (text(entry, "kty"), text(entry, "crv")) {
        (Some("RSA"), _) => {
            let modulus = integer(entry, "n")?;
            if !MODULUS_BYTES.contains(&modulus.len()) {
                return Err("an RSA key must have 2048 to 8192 bits".to_owned());
            }
            Ok(DecodingKey::from_rsa_raw_components(&modulus, &integer(entry, "e")?))
        }
        (Some("EC"), Some("P-256")) => point(entry, 32),
        (Some("EC"), Some("P-384")) => point(entry, 48),
        (Some("EC"), Some("P-521")) => point(entry, 66),
        (Some("OKP"), Some("Ed25519")) => match bytes(entry, "x")? {
            key if key.len() == ED25519_BYTES => Ok(DecodingKey::from_ed_der(&key)),
            _ => Err("its `x` has the wrong length".to_owned()),
        },
        (Some("EC" | "OKP"), _) => Err("its `crv` is not P-256, P-384, P-521 or Ed25519".to_owned()),
        _ => Err("its `kty` is not RSA, EC or OKP".to_owned()),
    }
}

/// Decodes a member in base64, in either alphabet, with or without padding.
fn bytes(entry: &Value, member: &str) -> Result<Vec<u8>, String> {
    let encoded = text(entry, member).map(|text| text.replace('+', "-").replace('/', "_"));
    let decoded = encoded.and_then(|text| URL_SAFE.decode(text).ok());
    decoded.ok_or_else(|| format!("its `{member}` is missing, or not base64"))
}

/// Decodes a member as a big-endian integer without leading zeros.
fn integer(entry: &Value, member: &str) -> Result<Vec<u8>, String> {
    Ok(bytes(entry, member)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn point(entry: &Value, coordinate_bytes: usize) -> Result<DecodingKey, String> {
    let mut point = vec![UNCOMPRESSED];
    for member in ["x", "y"] {
        let coordinate = integer(entry, member)?;
        let zeros = coordinate_bytes.checked_sub(coordinate.len());
        point.extend(std::iter::repeat_n(0, zeros.ok_or_else(|| format!("its `{member}` is too long for its curve"))?));
        point.extend(coordinate);
    }
    Ok(DecodingKey::from_ec_der(&point))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn coordinates_get_the_length_of_their_curve() {
        let entry = json!({"kty": "EC", "crv": "P-256", "x": URL_SAFE.encode([7; 31]), "y": "AAAJ"});
        let expected = [&[4, 0][..], &[7; 31], &[0; 31], &[9]].concat();
        assert_eq!(verifying_key(&entry).unwrap().try_get_as_bytes().unwrap(), expected);
    }

    #[test]
    fn keys_beyond_the_limit_are_reported() {
        let entry = json!({"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE.encode([7; 32])});
        let set = KeySet::read(&json!({"keys": vec![entry; MAX_KEYS + 2]})).unwrap();
        assert_eq!(set.keys.len(), MAX_KEYS);
        assert_eq!(set.unused, ["the keys from number 65 are not used: the limit is 64"]);
    }
}
