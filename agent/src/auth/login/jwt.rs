//! Checks a signed token against what a role expects. No reason for a refusal repeats any part of the token.

mod registered;

use aws_lc_rs::digest;
use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, crypto, get_current_timestamp};
use serde::Deserialize;
use serde_json::Value;
use symbolon_client::oidc::NONCE_PREFIX;
use symbolon_protocol::internal::strict::Strictness;

pub(in crate::auth) use self::registered::Expected;
use super::failure::{Failure, refused};
use super::issuers::Issuer;
use super::key_set::IssuerKey;

const TOKEN_BYTES: usize = 32 * 1024;
/// How far the issuer's clock may differ, in seconds.
pub(super) const LEEWAY_S: u64 = 30;
const UNKNOWN_KEY: &str = "no key of the issuer has signed the token";
/// Algorithms that a refusal may name.
const OTHER_ALGORITHMS: [&str; 7] = ["none", "HS256", "HS384", "HS512", "ES256K", "Ed25519", "Ed448"];
const ES512: &str = "ES512";

/// The members of a token's header that decide how it is verified.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<Vec<String>>,
    #[serde(default, deserialize_with = "registered::even_if_null")]
    b64: Option<Value>,
}

impl Header {
    /// Whether the header asks for anything but the usual, encoded payload (RFC 7515, section 4.1.11; RFC 7797).
    fn has_extension(&self) -> bool {
        let is_unencoded = self.b64.as_ref().is_some_and(|b64| b64 != true);
        is_unencoded || self.crit.as_ref().is_some_and(|critical| critical != &["b64"] || self.b64.is_none())
    }
}

/// The algorithms that the agent verifies. None of them is an HMAC.
#[derive(Clone, Copy)]
enum Scheme {
    Library(Algorithm),
    /// ECDSA on P-521, which the JWT library lacks.
    Es512,
}

impl Scheme {
    fn named(name: &str) -> Option<Self> {
        match name.parse::<Algorithm>() {
            _ if name == ES512 => Some(Self::Es512),
            Ok(algorithm) if algorithm.family() != AlgorithmFamily::Hmac => Some(Self::Library(algorithm)),
            _ => None,
        }
    }
}

/// A token of a kind that the agent verifies, in its parts.
struct Signed<'a> {
    header: Header,
    scheme: Scheme,
    /// The encoded header and claims, with the dot between them.
    signing_input: &'a str,
    claims: &'a str,
    signature: &'a str,
}

impl Signed<'_> {
    fn is_signed_by(&self, key: &DecodingKey) -> bool {
        let input = self.signing_input.as_bytes();
        match self.scheme {
            Scheme::Library(algorithm) => {
                key.family() == algorithm.family()
                    && crypto::verify(self.signature, input, key, algorithm).unwrap_or(false)
            }
            Scheme::Es512 => match (key.family(), key.try_get_as_bytes(), URL_SAFE_NO_PAD.decode(self.signature)) {
                (AlgorithmFamily::Ec, Ok(point), Ok(signature)) => {
                    UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point).verify(input, &signature).is_ok()
                }
                _ => false,
            },
        }
    }

    /// Whether the token is signed by one of `keys` that fits the key id in its header.
    fn is_signed_by_any(&self, keys: &[IssuerKey], expected: &Expected<'_>) -> bool {
        let named = &self.header.kid;
        keys.iter()
            .filter(|key| named.is_none() || key.id == *named || (key.id.is_none() && !expected.needs_key_id))
            .any(|key| self.is_signed_by(&key.key))
    }

    /// The JSON of the token's claims. Empty if they are not valid base64.
    fn decoded_claims(&self) -> Vec<u8> {
        URL_SAFE_NO_PAD.decode(self.claims).unwrap_or_default()
    }
}

/// The claims of a token that the issuer has signed, and that is valid now.
pub(in crate::auth) async fn verify(issuer: &Issuer, expected: &Expected<'_>, token: &str) -> Result<Value, Failure> {
    let signed = parse(token)?;
    if !expected.algorithms.is_empty() && !expected.algorithms.contains(&signed.header.alg) {
        return refused("the token's algorithm is not among `jwt_supported_algs`");
    }
    if signed.header.has_extension() {
        return refused("the token's header has an extension that is not supported");
    }
    check_signature(issuer, expected, &signed).await?;
    expected.check(&signed.decoded_claims(), get_current_timestamp())
}

/// In a strict cluster, refuses a token that is signed on a curve: a broker would open a real session for a forgery.
pub(in crate::auth) fn check_strict(strictness: Strictness, token: &str) -> Result<(), Failure> {
    if !strictness.is_strict() {
        return Ok(());
    }
    match parse(token)?.scheme {
        Scheme::Library(algorithm) if algorithm.family() == AlgorithmFamily::Rsa => Ok(()),
        Scheme::Library(_) | Scheme::Es512 => {
            refused("the cluster is strict, and takes no token that is signed on a curve: have the issuer use RSA")
        }
    }
}

/// Fetches the issuer's keys again if none of the known ones has signed the token.
async fn check_signature(issuer: &Issuer, expected: &Expected<'_>, signed: &Signed<'_>) -> Result<(), Failure> {
    let known = issuer.keys().await?;
    if signed.is_signed_by_any(&known, expected) {
        return Ok(());
    }
    match issuer.refreshed().await {
        Ok(keys) if signed.is_signed_by_any(&keys, expected) => Ok(()),
        // The issuer may have a new key.
        Err(outage) if !known.iter().any(|key| key.id.is_some() && key.id == signed.header.kid) => Err(outage),
        _ => refused(UNKNOWN_KEY),
    }
}

/// The claims of a token, without checking its signature.
pub(in crate::auth) fn unverified_claims(token: &str) -> Result<Value, Failure> {
    serde_json::from_slice(&parse(token)?.decoded_claims()).or_else(|_| refused("the token has no claims"))
}

/// Refuses an ID token whose `at_hash` is that of another access token (OpenID Connect Core, 3.1.3.8).
pub(in crate::auth) fn check_access_token(id_token: &str, access_token: &str) -> Result<(), Failure> {
    let algorithm = match parse(id_token)?.header.alg.get(2..) {
        Some("256") => &digest::SHA256,
        Some("384") => &digest::SHA384,
        Some("512") => &digest::SHA512,
        // The standard names no hash for EdDSA.
        _ => return Ok(()),
    };
    let hash = digest::digest(algorithm, access_token.as_bytes());
    let (left_half, _) = hash.as_ref().split_at(algorithm.output_len() / 2);
    match unverified_claims(id_token)?.get("at_hash").and_then(Value::as_str) {
        Some(given) if given != URL_SAFE_NO_PAD.encode(left_half) => {
            refused("the token's `at_hash` is that of another access token")
        }
        _ => Ok(()),
    }
}

fn parse(token: &str) -> Result<Signed<'_>, Failure> {
    if token.len() > TOKEN_BYTES {
        return refused(format!("a token has at most {TOKEN_BYTES} bytes"));
    }
    if token.split_once(' ').is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")) {
        return refused("the token starts with `Bearer`: send only what follows that word");
    }
    if token.contains(|c: char| c.is_whitespace() || matches!(c, '"' | '=')) {
        return refused("the token has a space, a line break, a quote or a `=`: send it as the issuer made it");
    }
    let header = token.split('.').next().and_then(|part| URL_SAFE_NO_PAD.decode(part).ok()).unwrap_or_default();
    let members: Value = serde_json::from_slice(&header).unwrap_or_default();
    if members.get("enc").is_some() {
        return refused("the token is encrypted: have the issuer only sign it");
    }
    let (signing_input, signature) = token.rsplit_once('.').unwrap_or_default();
    let claims = signing_input.split_once('.').map(|(_, claims)| claims).filter(|claims| !claims.contains('.'));
    let Some((algorithm, claims)) = members.get("alg").and_then(Value::as_str).zip(claims) else {
        return refused("this is not a JSON Web Token, which has a header, claims and a signature between dots");
    };
    let Some(scheme) = Scheme::named(algorithm) else {
        let name = OTHER_ALGORITHMS.into_iter().find(|name| *name == algorithm).unwrap_or("unknown");
        return refused(format!("the token's algorithm is {name}: have the issuer use RSA, ECDSA or EdDSA"));
    };
    match serde_json::from_slice(&header) {
        Ok(header) => Ok(Signed { header, scheme, signing_input, claims, signature }),
        Err(_) => refused("a member of the token's header has the wrong type"),
    }
}

/// The nonce that a token must have. A token that was requested by a sign-in cannot open another session.
#[derive(Clone, Copy)]
pub(crate) enum Nonce<'a> {
    None,
    /// The caller may have signed in by browser, or have brought a token.
    IfAny(&'a str),
    Required(&'a str),
}

impl Nonce<'_> {
    pub(super) fn check(self, claims: &Value) -> Result<(), Failure> {
        let given = claims.get("nonce").and_then(Value::as_str).filter(|given| given.starts_with(NONCE_PREFIX));
        let fits = match self {
            Self::None => given.is_none(),
            Self::IfAny(asked) => given.is_none_or(|given| given == asked),
            Self::Required(asked) => given == Some(asked),
        };
        if fits { Ok(()) } else { refused("the token was issued for another login") }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
