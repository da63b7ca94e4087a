//! Checks a signed token against what a role expects. No reason for a refusal repeats any part of the token.

mod registered;

use aws_lc_rs::digest;
use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, crypto, get_current_timestamp};
use serde::Deserialize;
use serde_json::Value;
use symbolon_client::logins::TokenRule;
use symbolon_client::oidc::NONCE_PREFIX;
use symbolon_protocol::internal::check_subject;

pub(in crate::auth) use self::registered::Expected;
use super::failure::{Failure, refused};
use super::issuers::Issuer;
use super::key_set::IssuerKey;

const TOKEN_BYTES: usize = 32 * 1024;
/// How far the issuer's clock may differ, in seconds.
pub(in crate::auth) const LEEWAY_S: u64 = 30;
/// From here on, different numbers share one floating-point value.
const INEXACT_FLOAT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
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
    /// Whether it asks for anything but the usual, encoded payload (RFC 7515, section 4.1.11; RFC 7797).
    fn has_extension(&self) -> bool {
        let is_unencoded = self.b64.as_ref().is_some_and(|b64| b64 != true);
        is_unencoded || self.crit.as_ref().is_some_and(|critical| critical != &["b64"] || self.b64.is_none())
    }
}

/// The algorithms that the agent verifies. None of them is an HMAC.
#[derive(Clone, Copy)]
enum Scheme {
    Library(Algorithm),
    /// The library lacks it.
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

    /// Whether one of these keys has signed it, and is the one that it names.
    fn is_signed_by_any(&self, keys: &[IssuerKey], expected: &Expected<'_>) -> bool {
        let named = &self.header.kid;
        keys.iter()
            .filter(|key| named.is_none() || key.id == *named || (key.id.is_none() && !expected.needs_key_id))
            .any(|key| self.is_signed_by(&key.key))
    }

    /// The JSON of its claims. Empty if they are not in base64.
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

/// What a token claims, which only its issuer can confirm.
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

/// Adds the claims that only the UserInfo endpoint has, if it speaks of the same subject.
pub(in crate::auth) fn add_user_info(claims: &mut Value, user_info: Option<&Value>) {
    let user_info = user_info.filter(|info| info.get("sub").is_some_and(|sub| claims.get("sub") == Some(sub)));
    let (Some(claims), Some(Value::Object(more))) = (claims.as_object_mut(), user_info) else { return };
    // `email_verified` counts only beside the address that it is about.
    let has_other_email = claims.get("email").is_some_and(|email| more.get("email") != Some(email));
    if !claims.contains_key("email") && more.contains_key("email") {
        claims.remove("email_verified");
    }
    // Only the signed token says which sign-in it belongs to.
    let is_taken = |name: &str| name != "nonce" && !(has_other_email && name == "email_verified");
    for (name, value) in more.iter().filter(|(name, _)| is_taken(name)) {
        claims.entry(name).or_insert_with(|| value.clone());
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
        return refused("the token has a blank, a line break, a quote or a `=`: send it as the issuer made it");
    }
    let header = token.split('.').next().and_then(|part| URL_SAFE_NO_PAD.decode(part).ok()).unwrap_or_default();
    let members: Value = serde_json::from_slice(&header).unwrap_or_default();
    if members.get("enc").is_some() {
        return refused("the token is encrypted: have the issuer only sign it");
    }
    let (signing_input, signature) = token.rsplit_once('.').unwrap_or_default();
    let claims = signing_input.split_once('.').map(|(_, claims)| claims).filter(|claims| !claims.contains('.'));
    let Some((algorithm, claims)) = members.get("alg").and_then(Value::as_str).zip(claims) else {
        return refused("this is no JSON Web Token, which has a header, claims and a signature between dots");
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

/// Refuses the ID token of another application, unless the rule decides about `azp` itself. An ID token lists its own
/// application in `aud`. In other tokens, such as those of Google's service accounts, `azp` names the caller.
pub(super) fn check_party(rule: &TokenRule, accepted: &[&str], claims: &Value) -> Result<(), Failure> {
    let party = claims.get("azp").filter(|party| accepted.iter().all(|own| party != own));
    let audiences = claims.get("aud").and_then(Value::as_array);
    let is_foreign = party.zip(audiences).is_some_and(|(party, audiences)| audiences.contains(party));
    if is_foreign && !requires(rule, "azp") {
        return refused(
            "the token was issued to another application, which its `azp` names; a role accepts that with `--claim azp=`",
        );
    }
    Ok(())
}

fn names_claim(name_or_pointer: &str, name: &str) -> bool {
    name_or_pointer.strip_prefix('/').unwrap_or(name_or_pointer) == name
}

fn requires(rule: &TokenRule, name: &str) -> bool {
    rule.claims.keys().any(|required| names_claim(required, name))
}

/// Whether the issuer has verified the email address that the rule relies on. `None` if it does not say.
pub(super) fn is_email_verified(rule: &TokenRule, claims: &Value) -> Option<bool> {
    if !requires(rule, "email") && !names_claim(&rule.subject_claim, "email") {
        return Some(true);
    }
    let verified = claims.get("email_verified").filter(|verified| !verified.is_null())?;
    Some(verified == true || verified == "true")
}

pub(in crate::auth) fn claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) }
}

/// Whether a number may have lost digits in parsing.
fn is_rounded(value: &Value) -> bool {
    value.is_f64() && value.as_f64().is_some_and(|number| number.abs() >= INEXACT_FLOAT)
}

pub(in crate::auth) fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) if is_rounded(value) => None,
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// The nonce that a token must have. One that a sign-in has asked for opens no other session.
#[derive(Clone, Copy)]
pub(crate) enum Nonce<'a> {
    None,
    /// The caller may have signed in by browser, or have brought a token.
    IfAny(&'a str),
    Required(&'a str),
}

impl Nonce<'_> {
    pub(in crate::auth) fn check(self, claims: &Value) -> Result<(), Failure> {
        let given = claims.get("nonce").and_then(Value::as_str).filter(|given| given.starts_with(NONCE_PREFIX));
        let fits = match self {
            Self::None => given.is_none(),
            Self::IfAny(asked) => given.is_none_or(|given| given == asked),
            Self::Required(asked) => given == Some(asked),
        };
        if fits { Ok(()) } else { refused("the token was issued for another login") }
    }
}

/// An address with its domain in lower case. Only the part before that may depend on case.
fn with_lowercase_domain(address: &str) -> Option<String> {
    let (local, domain) = address.rsplit_once('@')?;
    Some(format!("{local}@{}", domain.to_ascii_lowercase()))
}

/// The subject of verified claims that meet the rule.
pub(super) fn subject(rule: &TokenRule, claims: &Value, nonce: Nonce<'_>) -> Result<String, Failure> {
    nonce.check(claims)?;
    for (name, patterns) in &rule.claims {
        let values = claim(claims, name)
            .map_or(&[][..], |value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
        let spellings =
            |value: String| [with_lowercase_domain(&value).filter(|_| names_claim(name, "email")), Some(value)];
        if !values
            .iter()
            .filter_map(text)
            .flat_map(spellings)
            .flatten()
            .any(|value| patterns.iter().any(|pattern| pattern.covers(&value)))
        {
            return refused(format!("the claim `{name}` does not have a value that the login role allows"));
        }
    }
    if is_email_verified(rule, claims) == Some(false) {
        return refused("the issuer has not verified the email address");
    }
    let subject = claim(claims, &rule.subject_claim);
    if subject.is_some_and(is_rounded) {
        let name = &rule.subject_claim;
        return refused(format!(
            "the claim `{name}` is a number that cannot be read exactly: have it sent as a string"
        ));
    }
    match subject.and_then(text).filter(|subject| check_subject(subject).is_ok()) {
        Some(subject) => Ok(subject),
        None => refused(format!("the claim `{}` is missing, or unfit as a subject", rule.subject_claim)),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
