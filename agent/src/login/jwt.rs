//! Checks a signed token against a login role. No reason for a refusal repeats any part of the token.

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Validation, decode, decode_header};
use serde_json::Value;
use symbolon_client::logins::TokenRule;
use symbolon_client::oidc::NONCE_PREFIX;
use symbolon_protocol::internal::check_subject;

use super::Failure;
use super::issuers::{Issuer, IssuerKey};

const TOKEN_BYTES: usize = 32 * 1024;
/// How far the issuer's clock may differ, in seconds.
const LEEWAY_S: u64 = 30;
const UNKNOWN_KEY: &str = "no key of the issuer has signed the token";

fn refused<T>(reason: impl Into<String>) -> Result<T, Failure> {
    Err(Failure::Refused(reason.into()))
}

/// The claims of a token that the issuer has signed for the rule's audience, and that is valid now.
pub(super) async fn verify(issuer: &Issuer, rule: &TokenRule, token: &str) -> Result<Value, Failure> {
    let header = Some(token).filter(|token| token.len() <= TOKEN_BYTES).and_then(|token| decode_header(token).ok());
    let Some(header) = header.filter(|header| header.alg.family() != AlgorithmFamily::Hmac) else {
        return refused("this is no token with a public-key signature");
    };
    let mut validation = Validation::new(header.alg);
    validation.set_required_spec_claims(&["iss", "aud", "exp"]);
    validation.set_issuer(&[&rule.issuer]);
    validation.set_audience(&[&rule.audience]);
    (validation.validate_nbf, validation.leeway) = (true, LEEWAY_S);
    let check = |keys: &[IssuerKey]| {
        let fits = |key: &&IssuerKey| {
            key.key.family() == header.alg.family()
                && key.id.as_ref().zip(header.kid.as_ref()).is_none_or(|(one, other)| one == other)
        };
        keys.iter().filter(fits).find_map(|key| match decode::<Value>(token, &key.key, &validation) {
            Ok(token) => Some(Ok(token.claims)),
            Err(error) => reason(error.kind()).map(refused),
        })
    };
    match check(&issuer.keys().await?) {
        Some(decided) => decided,
        None => check(&issuer.refreshed().await?).unwrap_or_else(|| refused(UNKNOWN_KEY)),
    }
}

/// Why a token with a good signature is refused. `None` if another key may have signed it.
fn reason(error: &ErrorKind) -> Option<String> {
    Some(match error {
        ErrorKind::ExpiredSignature => "the token has expired".to_owned(),
        ErrorKind::ImmatureSignature => "the token is not valid yet".to_owned(),
        ErrorKind::InvalidIssuer => "the token is from another issuer".to_owned(),
        ErrorKind::InvalidAudience => "the token is for another audience".to_owned(),
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            format!("the token has no valid claim `{claim}`")
        }
        _ => return None,
    })
}

fn claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) }
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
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
    let uses_email =
        rule.claims.keys().chain([&rule.subject_claim]).any(|name| name.trim_start_matches('/') == "email");
    if uses_email && claims.get("email_verified").and_then(text).is_some_and(|verified| verified != "true") {
        return refused("the issuer has not verified the email address");
    }
    match claim(claims, &rule.subject_claim).and_then(text).filter(|subject| check_subject(subject).is_ok()) {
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
