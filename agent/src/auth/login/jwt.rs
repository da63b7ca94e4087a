//! Checks a signed token against what a role expects. No reason for a refusal repeats any part of the token.

use aws_lc_rs::digest;
use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, Header, Validation, crypto, decode, decode_header,
    get_current_timestamp,
};
use serde_json::Value;
use symbolon_client::logins::TokenRule;
use symbolon_client::oidc::NONCE_PREFIX;
use symbolon_protocol::internal::check_subject;

use super::failure::{Failure, refused};
use super::issuers::Issuer;
use super::key_set::IssuerKey;

const TOKEN_BYTES: usize = 32 * 1024;
/// How far the issuer's clock may differ, in seconds.
pub(in crate::auth) const LEEWAY_S: u64 = 30;
/// From here on, different numbers share one floating-point value.
const INEXACT_FLOAT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
const UNKNOWN_KEY: &str = "no key of the issuer has signed the token";
const NOT_YET_VALID: &str = "the token is not valid yet";
/// Algorithms that a refusal may name.
const OTHER_ALGORITHMS: [&str; 7] = ["none", "HS256", "HS384", "HS512", "ES256K", "Ed25519", "Ed448"];
const ES512: &str = "ES512";

fn invalid_claim(name: &str) -> Failure {
    Failure::Refused(format!("the token has no valid claim `{name}`"))
}

/// What a token's registered claims must say.
pub(in crate::auth) struct Expected<'a> {
    pub(in crate::auth) issuer: Option<&'a str>,
    /// One of them. If there is none, the token may name none.
    pub(in crate::auth) audiences: Vec<&'a str>,
    /// Empty for all.
    pub(in crate::auth) algorithms: &'a [String],
    pub(in crate::auth) leeway_s: u64,
    /// Whether Kubernetes reviews the token afterwards. That of a legacy Secret has neither an audience nor an expiry.
    pub(in crate::auth) is_reviewed: bool,
    /// Whether a key without an id is left out for a token that names its key.
    pub(in crate::auth) needs_key_id: bool,
}

impl Expected<'_> {
    fn validation(&self, algorithm: Algorithm) -> Validation {
        let mut validation = Validation::new(algorithm);
        let mut required = Vec::new();
        if let Some(issuer) = self.issuer {
            validation.set_issuer(&[issuer]);
            required.push("iss");
        }
        if !self.audiences.is_empty() {
            validation.set_audience(&self.audiences);
            required.extend((!self.is_reviewed).then_some("aud"));
        }
        required.extend((!self.is_reviewed).then_some("exp"));
        validation.set_required_spec_claims(&required);
        validation.validate_nbf = true;
        validation.leeway = self.leeway_s;
        validation
    }
}

/// A token of a kind that the agent verifies.
struct Signed<'a> {
    text: &'a str,
    algorithm: String,
    header: Header,
    /// For ES512, which the library lacks: a copy under HS256 and a known key, whose header and claims it can check.
    copy: Option<String>,
}

impl Signed<'_> {
    fn family(&self) -> AlgorithmFamily {
        if self.copy.is_some() { AlgorithmFamily::Ec } else { self.header.alg.family() }
    }

    fn decode(&self, key: &DecodingKey, validation: &Validation) -> jsonwebtoken::errors::Result<Value> {
        let Some(copy) = &self.copy else { return Ok(decode(self.text, key, validation)?.claims) };
        let (message, signature) = self.text.rsplit_once('.').unwrap_or_default();
        let key = UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, key.try_get_as_bytes()?);
        let signature = URL_SAFE_NO_PAD.decode(signature).unwrap_or_default();
        key.verify(message.as_bytes(), &signature).map_err(|_| ErrorKind::InvalidSignature)?;
        Ok(decode(copy, &DecodingKey::from_secret(&COPY_KEY)?, validation)?.claims)
    }
}

const COPY_KEY: [u8; 32] = *b"no secret: this key only re-tags";

fn copy_under_hmac(token: &str, mut header: Value) -> Option<String> {
    *header.get_mut("alg")? = "HS256".into();
    let message = format!("{}.{}", URL_SAFE_NO_PAD.encode(header.to_string()), token.split('.').nth(1)?);
    let tag = crypto::sign(message.as_bytes(), &EncodingKey::from_secret(&COPY_KEY).ok()?, Algorithm::HS256).ok()?;
    Some(format!("{message}.{tag}"))
}

/// The claims of a token that the issuer has signed, and that is valid now.
pub(in crate::auth) async fn verify(issuer: &Issuer, expected: &Expected<'_>, token: &str) -> Result<Value, Failure> {
    let signed = parse(token)?;
    if !expected.algorithms.is_empty() && !expected.algorithms.contains(&signed.algorithm) {
        return refused("the token's algorithm is not among `jwt_supported_algs`");
    }
    let header = &signed.header;
    let validation = expected.validation(header.alg);
    let check = |keys: &[IssuerKey]| {
        let fits = |key: &&IssuerKey| {
            let is_named = header.kid.is_none() || key.id == header.kid || (key.id.is_none() && !expected.needs_key_id);
            is_named && key.key.family() == signed.family()
        };
        keys.iter().filter(fits).find_map(|key| match signed.decode(&key.key, &validation) {
            Ok(claims) => Some(Ok(claims)),
            Err(error) => reason(error.kind()).map(Err),
        })
    };
    let known = issuer.keys().await?;
    let claims = match check(&known) {
        Some(decided) => decided,
        None => match issuer.refreshed().await {
            Ok(keys) => check(&keys).unwrap_or_else(|| refused(UNKNOWN_KEY)),
            Err(_) if known.iter().any(|key| key.id.is_some() && key.id == header.kid) => refused(UNKNOWN_KEY),
            // The issuer may have a new key.
            Err(outage) => Err(outage),
        },
    }?;
    check_age(&claims, get_current_timestamp(), expected.leeway_s)?;
    Ok(claims)
}

/// What a token claims, which only its issuer can confirm.
pub(in crate::auth) fn unverified_claims(token: &str) -> Result<Value, Failure> {
    parse(token)?;
    let claims = token.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
    claims.and_then(|json| serde_json::from_slice(&json).ok()).map_or_else(|| refused("the token has no claims"), Ok)
}

/// Refuses an ID token whose `at_hash` is that of another access token (OpenID Connect Core, 3.1.3.8).
pub(in crate::auth) fn check_access_token(id_token: &str, access_token: &str) -> Result<(), Failure> {
    let algorithm = match parse(id_token)?.algorithm.get(2..) {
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
    let first = token.split('.').next().and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
    let members: Value = first.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default();
    if members.get("enc").is_some() {
        return refused("the token is encrypted: have the issuer only sign it");
    }
    let Some(algorithm) = members.get("alg").and_then(Value::as_str).filter(|_| token.split('.').count() == 3) else {
        return refused("this is no JSON Web Token, which has a header, claims and a signature between dots");
    };
    if algorithm != ES512 && !algorithm.parse().is_ok_and(|known: Algorithm| known.family() != AlgorithmFamily::Hmac) {
        let name = OTHER_ALGORITHMS.into_iter().find(|name| *name == algorithm).unwrap_or("unknown");
        return refused(format!("the token's algorithm is {name}: have the issuer use RSA, ECDSA or EdDSA"));
    }
    let copy = (algorithm == ES512).then(|| copy_under_hmac(token, members.clone())).flatten();
    match decode_header(copy.as_deref().unwrap_or(token)) {
        Ok(header) => Ok(Signed { text: token, algorithm: algorithm.to_owned(), header, copy }),
        Err(_) => refused("a member of the token's header has the wrong type"),
    }
}

/// Why a token is refused. `None` if another key may have signed it.
fn reason(error: &ErrorKind) -> Option<Failure> {
    let reason = match error {
        ErrorKind::ExpiredSignature => return Some(Failure::Expired("the token has expired".to_owned())),
        ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
            return Some(invalid_claim(name));
        }
        ErrorKind::ImmatureSignature => NOT_YET_VALID,
        ErrorKind::InvalidIssuer => "the token is from another issuer",
        ErrorKind::InvalidAudience => "the token is for another audience",
        ErrorKind::InvalidToken => "the token's header has an extension that is not supported",
        ErrorKind::Json(_) => "the token's claims are no JSON object, or repeat a name",
        _ => return None,
    };
    Some(Failure::Refused(reason.to_owned()))
}

/// Checks the times that the library leaves out. Each may be absent.
fn check_age(claims: &Value, now_s: u64, leeway_s: u64) -> Result<(), Failure> {
    let time = |pointer: &str, name: &str| {
        let given = claims.pointer(pointer).filter(|time| !time.is_null());
        let seconds = |time: &Value| time.as_f64().or_else(|| time.as_str()?.parse().ok()).filter(|s| s.is_finite());
        given.map(|time| seconds(time).ok_or_else(|| invalid_claim(name))).transpose()
    };
    if time("/iat", "iat")?.is_some_and(|issued| issued > now_s.saturating_add(leeway_s) as f64) {
        return refused(format!("{NOT_YET_VALID}: its `iat` lies in the future"));
    }
    // Kubernetes gives a pod's default token a year, for old clients. This is the end that was asked for, and the
    // kubelet replaces the token well before it.
    if time("/kubernetes.io/warnafter", "warnafter")?.is_some_and(|end| end < now_s.saturating_sub(leeway_s) as f64) {
        let reason = "the token has expired by its `warnafter`: read the pod's token file again for each login";
        return Err(Failure::Expired(reason.to_owned()));
    }
    Ok(())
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
