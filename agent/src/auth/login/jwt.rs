//! Checks a signed token against a login role. No reason for a refusal repeats any part of the token.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Header, Validation, decode, decode_header, get_current_timestamp};
use serde_json::Value;
use symbolon_client::logins::TokenRule;
use symbolon_client::oidc::NONCE_PREFIX;
use symbolon_protocol::internal::check_subject;

use super::failure::Failure;
use super::issuers::Issuer;
use super::key_set::IssuerKey;

const TOKEN_BYTES: usize = 32 * 1024;
/// How far the issuer's clock may differ, in seconds.
const LEEWAY_S: u64 = 30;
/// From here on, different numbers share one floating-point value.
const INEXACT_FLOAT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
const UNKNOWN_KEY: &str = "no key of the issuer has signed the token";
const NOT_YET_VALID: &str = "the token is not valid yet";
/// Algorithms that a refusal may name.
const OTHER_ALGORITHMS: [&str; 8] = ["none", "HS256", "HS384", "HS512", "ES512", "ES256K", "Ed25519", "Ed448"];

fn refused<T>(reason: impl Into<String>) -> Result<T, Failure> {
    Err(Failure::Refused(reason.into()))
}

fn invalid_claim(name: &str) -> Failure {
    Failure::Refused(format!("the token has no valid claim `{name}`"))
}

/// The claims of a token that the issuer has signed for the rule's audience, and that is valid now.
pub(super) async fn verify(issuer: &Issuer, rule: &TokenRule, token: &str) -> Result<Value, Failure> {
    let header = header(token)?;
    let mut validation = Validation::new(header.alg);
    validation.set_required_spec_claims(&["iss", "aud", "exp"]);
    validation.set_issuer(&[&rule.issuer]);
    validation.set_audience(&[&rule.audience]);
    validation.validate_nbf = true;
    validation.leeway = LEEWAY_S;
    let check = |keys: &[IssuerKey]| {
        let fits = |key: &&IssuerKey| {
            key.key.family() == header.alg.family()
                && key.id.as_ref().zip(header.kid.as_ref()).is_none_or(|(one, other)| one == other)
        };
        keys.iter().filter(fits).find_map(|key| match decode::<Value>(token, &key.key, &validation) {
            Ok(token) => Some(Ok(token.claims)),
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
    check_age(&claims, get_current_timestamp())?;
    check_party(rule, &claims)?;
    Ok(claims)
}

/// The header of a token whose kind the agent verifies.
fn header(token: &str) -> Result<Header, Failure> {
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
    if !algorithm.parse().is_ok_and(|known: jsonwebtoken::Algorithm| known.family() != AlgorithmFamily::Hmac) {
        let name = OTHER_ALGORITHMS.into_iter().find(|name| *name == algorithm).unwrap_or("unknown");
        return refused(format!("the token's algorithm is {name}: have the issuer use RSA, ES256, ES384 or EdDSA"));
    }
    decode_header(token).or_else(|_| refused("a member of the token's header has the wrong type"))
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
fn check_age(claims: &Value, now_s: u64) -> Result<(), Failure> {
    let time = |pointer: &str, name: &str| {
        let given = claims.pointer(pointer).filter(|time| !time.is_null());
        let seconds = |time: &Value| time.as_f64().or_else(|| time.as_str()?.parse().ok()).filter(|s| s.is_finite());
        given.map(|time| seconds(time).ok_or_else(|| invalid_claim(name))).transpose()
    };
    if time("/iat", "iat")?.is_some_and(|issued| issued > now_s.saturating_add(LEEWAY_S) as f64) {
        return refused(format!("{NOT_YET_VALID}: its `iat` lies in the future"));
    }
    // Kubernetes gives a pod's default token a year, for old clients. This is the end that was asked for, and the
    // kubelet replaces the token well before it.
    if time("/kubernetes.io/warnafter", "warnafter")?.is_some_and(|end| end < now_s.saturating_sub(LEEWAY_S) as f64) {
        let reason = "the token has expired by its `warnafter`: read the pod's token file again for each login";
        return Err(Failure::Expired(reason.to_owned()));
    }
    Ok(())
}

/// Refuses the ID token of another application, unless the rule decides about `azp` itself. An ID token lists its own
/// application in `aud`. In other tokens, such as those of Google's service accounts, `azp` names the caller.
fn check_party(rule: &TokenRule, claims: &Value) -> Result<(), Failure> {
    let party = claims.get("azp").filter(|party| *party != rule.audience.as_str());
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

fn claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) }
}

/// Whether a number may have lost digits in parsing.
fn is_rounded(value: &Value) -> bool {
    value.is_f64() && value.as_f64().is_some_and(|number| number.abs() >= INEXACT_FLOAT)
}

fn text(value: &Value) -> Option<String> {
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

/// The subject of verified claims that meet the rule.
pub(super) fn subject(rule: &TokenRule, claims: &Value, nonce: Nonce<'_>) -> Result<String, Failure> {
    let given = claims.get("nonce").and_then(Value::as_str).filter(|given| given.starts_with(NONCE_PREFIX));
    let fits = match nonce {
        Nonce::None => given.is_none(),
        Nonce::IfAny(asked) => given.is_none_or(|given| given == asked),
        Nonce::Required(asked) => given == Some(asked),
    };
    if !fits {
        return refused("the token was issued for another login");
    }
    for (name, patterns) in &rule.claims {
        let values = claim(claims, name)
            .map_or(&[][..], |value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
        if !values.iter().filter_map(text).any(|value| patterns.iter().any(|pattern| pattern.covers(&value))) {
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
mod tests {
    use serde_json::json;
    use symbolon_protocol::payload::Pattern;

    use super::*;

    #[test]
    fn every_claim_must_match_and_name_a_subject() {
        let mut rule = TokenRule::new(String::new(), String::new());
        for (name, pattern) in [("groups", "ops"), ("/repo/owner", "acme*"), ("email", "*@example.com")] {
            rule.claims.entry(name.to_owned()).or_default().insert(Pattern::new(pattern).unwrap());
        }
        let good = json!({"sub": 7, "groups": ["dev", "ops"], "repo": {"owner": "acme"}, "email": "a@example.com", "nonce": "x"});
        assert_eq!(subject(&rule, &good, Nonce::None).ok().as_deref(), Some("7"));
        assert!(subject(&rule, &good, Nonce::Required("symbolon.asked")).is_err());
        for (name, value) in [
            ("groups", json!([["ops"]])),
            ("groups", json!("devops")),
            ("repo", json!({"owner": null})),
            ("email", json!("a@example.com.test")),
            ("email_verified", json!(false)),
            ("email_verified", json!("false")),
            ("email_verified", json!([false])),
            ("nonce", json!("symbolon.other")),
            ("sub", json!("line\nbreak")),
            ("sub", json!(["7"])),
        ] {
            let mut claims = good.clone();
            claims.as_object_mut().unwrap().insert(name.to_owned(), value);
            assert!(subject(&rule, &claims, Nonce::None).is_err(), "{claims}");
        }
    }
}
