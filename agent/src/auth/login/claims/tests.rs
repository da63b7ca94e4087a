use serde_json::json;
use symbolon_protocol::payload::Pattern;

use super::*;

/// Claims with a subject, and these changes. `null` removes a claim.
fn claims(changes: &Value) -> Value {
    let mut claims = json!({"sub": "job"});
    let members = claims.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    claims
}

fn subject(role: &TokenRule, claims: &Value, nonce: Nonce<'_>) -> Result<String, Failure> {
    Rule::of_login_role(role, &["kms"]).check(claims.clone(), None, nonce).map(|accepted| accepted.subject)
}

#[test]
fn user_info_adds_claims_only_about_the_same_subject_and_address() {
    for (signed, info, added) in [
        (json!({}), json!({"sub": "other", "team": "ops"}), json!({})),
        (json!({"team": "dev"}), json!({"team": "ops", "nonce": "n", "site": "a"}), json!({"site": "a"})),
        (json!({"email": "a@x"}), json!({"email": "a@x", "email_verified": true}), json!({"email_verified": true})),
        (json!({"email": "a@x"}), json!({"email": "b@x", "email_verified": true, "site": "a"}), json!({"site": "a"})),
        (json!({"email_verified": true}), json!({"email": "b@x"}), json!({"email": "b@x", "email_verified": null})),
        (json!({"email_verified": true}), json!({}), json!({})),
    ] {
        let mut merged = claims(&signed);
        add_user_info(&mut merged, Some(&claims(&info)));
        let mut changes = signed;
        changes.as_object_mut().unwrap().extend(added.as_object().unwrap().clone());
        assert_eq!(merged, claims(&changes), "{info}");
    }
}

fn requiring(claim: &str, pattern: &str) -> TokenRule {
    let mut rule = TokenRule::new("https://issuer.test".to_owned(), "kms".to_owned());
    rule.claims.insert(claim.to_owned(), [Pattern::new(pattern).unwrap()].into());
    rule
}

#[test]
fn the_id_token_of_another_application_needs_a_rule_about_it() {
    for (required, given, is_valid) in [
        ("sub", json!({"azp": "kms", "aud": ["kms", "app"]}), true),
        ("sub", json!({"azp": "caller", "aud": ["kms"]}), true),
        ("sub", json!({"azp": "app", "aud": ["kms", "app"]}), false),
        ("/azp", json!({"azp": "app", "aud": ["kms", "app"]}), true),
    ] {
        assert_eq!(
            subject(&requiring(required, "*"), &claims(&given), Nonce::None).is_ok(),
            is_valid,
            "{required} {given}"
        );
    }
}

#[test]
fn an_address_must_be_verified_only_where_the_rule_relies_on_it() {
    let by_address = requiring("email", "a@example.com");
    let mut as_subject = requiring("sub", "*");
    as_subject.subject_claim = "email".to_owned();
    let rules = [by_address, as_subject, requiring("sub", "*")];
    for (verified, expected) in
        [(json!(true), [true; 3]), (json!("true"), [true; 3]), (json!(false), [false, false, true])]
    {
        let claims = claims(&json!({"email": "a@Example.COM", "email_verified": verified}));
        assert_eq!(rules.each_ref().map(|rule| subject(rule, &claims, Nonce::None).is_ok()), expected, "{verified}");
    }
}

#[test]
fn a_number_that_may_have_lost_digits_is_no_value() {
    let texts = [json!(1.5), json!(u64::MAX), json!(9_007_199_254_740_992.0)].map(|number| text(&number));
    assert_eq!(texts, [Some("1.5".to_owned()), Some(u64::MAX.to_string()), None]);
}

#[test]
fn every_claim_must_match_and_name_a_subject() {
    let mut rule = TokenRule::new(String::new(), String::new());
    for (name, pattern) in [("groups", "ops"), ("/repo/owner", "acme*"), ("email", "*@example.com")] {
        rule.claims.entry(name.to_owned()).or_default().insert(Pattern::new(pattern).unwrap());
    }
    let good =
        json!({"sub": 7, "groups": ["dev", "ops"], "repo": {"owner": "acme"}, "email": "a@example.com", "nonce": "x"});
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
