use std::sync::Arc;

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use serde_json::json;
use symbolon_client::logins::TokenRule;
use symbolon_protocol::payload::Pattern;

use super::registered::check_age;
use super::*;
use crate::auth::login::claims::Rule;
use crate::base::fields::URL_SAFE;

fn key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
}

fn issuer(key_id: Option<&str>) -> Arc<Issuer> {
    let key = DecodingKey::from_ed_der(key().public_key().as_ref());
    Issuer::of_keys(vec![IssuerKey { id: key_id.map(str::to_owned), key }])
}

fn expected() -> Expected<'static> {
    Expected {
        issuer: Some("https://issuer.test"),
        audiences: vec!["kms"],
        algorithms: &[],
        leeway_s: LEEWAY_S,
        is_reviewed: false,
        needs_key_id: false,
    }
}

/// Valid claims, with these changes. `null` removes a claim.
fn claims(changes: &Value) -> Value {
    let mut claims = json!({"iss": "https://issuer.test", "aud": ["kms"], "exp": 4_102_444_800_u64, "sub": "job"});
    let members = claims.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    claims
}

fn signing_input(header: &Value, claims: &Value) -> String {
    [header, claims].map(|part| URL_SAFE.encode(part.to_string())).join(".")
}

fn token(header: &Value, claims: &Value) -> String {
    let input = signing_input(header, claims);
    format!("{input}.{}", URL_SAFE.encode(key().sign(input.as_bytes())))
}

/// Empty if there is no failure.
fn cause<T>(result: Result<T, Failure>) -> String {
    result.err().map(|failure| failure.to_string()).unwrap_or_default()
}

#[tokio::test]
async fn a_refusal_names_the_registered_claim_that_is_wrong() {
    let header = json!({"alg": "EdDSA"});
    for (changes, reason, passes_review) in [
        (json!({"exp": null}), "no valid claim `exp`", true),
        (json!({"aud": null}), "no valid claim `aud`", true),
        (json!({"iss": null}), "no valid claim `iss`", false),
        (json!({"exp": 1}), "has expired", false),
        (json!({"nbf": 4_000_000_000_u64}), "not valid yet", false),
        (json!({"iat": 4_000_000_000_u64}), "`iat` lies in the future", false),
        (json!({"iss": "https://other.test"}), "another issuer", false),
        (json!({"aud": "other"}), "another audience", false),
        (json!({"aud": []}), "another audience", false),
        (json!({"aud": ["kms", 7]}), "no valid claim `aud`", false),
        (json!({"sub": ["job"]}), "no valid claim `sub`", false),
        (json!({"iss": 7}), "no valid claim `iss`", false),
        (json!({"exp": "4102444800"}), "no valid claim `exp`", false),
        (json!({"exp": -1}), "no valid claim `exp`", false),
        (json!({"nbf": "1"}), "no valid claim `nbf`", false),
    ] {
        let token = token(&header, &claims(&changes));
        assert!(cause(verify(&issuer(None), &expected(), &token).await).contains(reason), "{changes}");
        let reviewed = Expected { is_reviewed: true, ..expected() };
        assert_eq!(verify(&issuer(None), &reviewed, &token).await.is_ok(), passes_review, "{changes}");
    }
}

#[test]
fn a_token_is_valid_from_its_start_to_its_end_with_the_leeway() {
    for (changes, is_valid) in [
        (json!({"exp": 970}), true),
        (json!({"exp": 969.6}), true),
        (json!({"exp": 969}), false),
        (json!({"nbf": 1_030}), true),
        (json!({"nbf": 1_031}), false),
    ] {
        assert_eq!(expected().check(claims(&changes).to_string().as_bytes(), 1_000).is_ok(), is_valid, "{changes}");
    }
}

#[test]
fn claims_are_one_object_that_names_no_unexpected_audience() {
    let unbound = Expected { issuer: None, audiences: Vec::new(), ..expected() };
    for (json, is_valid) in [
        (r#"{"exp": 2000, "aud": null}"#, true),
        (r#"{"exp": 2000, "aud": "kms"}"#, false),
        (r#"{"exp": 2000, "nbf": null}"#, false),
        (r#"{"exp": 1, "exp": 2000}"#, false),
        (r#"{"exp": 2000, "sub": "a", "sub": "b"}"#, false),
        ("[null, null, 2000, 0, null]", false),
    ] {
        assert_eq!(unbound.check(json.as_bytes(), 1_000).is_ok(), is_valid, "{json}");
    }
}

#[tokio::test]
async fn a_header_may_ask_for_no_extension() {
    for (header, is_valid) in [
        (json!({"alg": "EdDSA", "b64": true, "crit": ["b64"]}), true),
        (json!({"alg": "EdDSA", "b64": false}), false),
        (json!({"alg": "EdDSA", "b64": null}), false),
        (json!({"alg": "EdDSA", "crit": ["b64"]}), false),
        (json!({"alg": "EdDSA", "crit": []}), false),
        (json!({"alg": "EdDSA", "b64": true, "x": 1, "crit": ["b64", "x"]}), false),
    ] {
        let verified = verify(&issuer(None), &expected(), &token(&header, &claims(&json!({})))).await;
        assert_eq!(cause(verified).contains("extension"), !is_valid, "{header}");
    }
}

#[tokio::test]
async fn a_token_is_verified_with_the_key_that_it_names() {
    for (named, known, needs_key_id, is_valid) in [
        (None, Some("a"), true, true),
        (Some("a"), Some("a"), true, true),
        (Some("a"), Some("b"), false, false),
        (Some("a"), None, false, true),
        (Some("a"), None, true, false),
    ] {
        let token = token(&json!({"alg": "EdDSA", "kid": named}), &claims(&json!({})));
        let verified = verify(&issuer(known), &Expected { needs_key_id, ..expected() }, &token).await;
        assert_eq!(verified.is_ok(), is_valid, "{named:?} {known:?} {needs_key_id}");
    }
}

#[tokio::test]
async fn es512_is_verified_where_the_mount_allows_it() {
    let key = EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).unwrap();
    let issuer =
        Issuer::of_keys(vec![IssuerKey { id: None, key: DecodingKey::from_ec_der(key.public_key().as_ref()) }]);
    let [input, other] =
        ["job", "root"].map(|sub| signing_input(&json!({"alg": ES512}), &claims(&json!({"sub": sub}))));
    let signature = URL_SAFE.encode(key.sign(&aws_lc_rs::rand::SystemRandom::new(), input.as_bytes()).unwrap());
    for (input, algorithm, is_valid) in [(&input, ES512, true), (&other, ES512, false), (&input, "EdDSA", false)] {
        let expected = Expected { algorithms: &[algorithm.to_owned()], ..expected() };
        assert_eq!(verify(&issuer, &expected, &format!("{input}.{signature}")).await.is_ok(), is_valid, "{algorithm}");
    }
}

#[test]
fn what_is_no_signed_token_is_refused_with_its_cause() {
    let valid = token(&json!({"alg": "EdDSA"}), &json!({}));
    for (token, reason) in [
        ("a".repeat(32_768), "not a JSON Web Token"),
        ("a".repeat(32_769), "at most 32768 bytes"),
        (format!("{valid}\n"), "line break"),
        (format!("\"{valid}\""), "a quote"),
        (token(&json!({"alg": "none"}), &json!({})), "algorithm is none"),
        (token(&json!({"alg": "HS256"}), &json!({})), "algorithm is HS256"),
        (token(&json!({"alg": "secret"}), &json!({})), "algorithm is unknown"),
    ] {
        assert!(cause(parse(&token)).contains(reason), "{reason}");
    }
}

#[test]
fn times_may_be_off_by_the_leeway() {
    for (claims, is_valid) in [
        (json!({"iat": 1_030}), true),
        (json!({"iat": "1031"}), false),
        (json!({"iat": "soon"}), false),
        (json!({"iat": null, "kubernetes.io": {"warnafter": 970}}), true),
        (json!({"kubernetes.io": {"warnafter": 969}}), false),
    ] {
        assert_eq!(check_age(&claims, 1_000, 30).is_ok(), is_valid, "{claims}");
    }
}

#[test]
fn an_id_token_is_bound_to_its_access_token() {
    // The left halves of FIPS 180's hashes of "abc".
    for (alg, at_hash) in [
        ("RS256", "ungWv48Bz-pBQUDeXa4iIw"),
        ("ES384", "ywB1P0WjXou1oD1pmsZQBycsMqsO3tFj"),
        ("PS512", "3a81oZNherrMQXNJriBBMRLm-k6JqX6iCp7u5ktV05o"),
    ] {
        let id_token = token(&json!({"alg": alg}), &json!({"at_hash": at_hash}));
        assert_eq!(["abc", "abd"].map(|access| check_access_token(&id_token, access).is_ok()), [true, false], "{alg}");
    }
}

#[test]
fn the_nonce_of_a_sign_in_opens_no_other_session() {
    let checks = [Nonce::None, Nonce::IfAny("symbolon.a"), Nonce::Required("symbolon.a")];
    for (given, expected) in
        [("symbolon.a", [false, true, true]), ("symbolon.b", [false; 3]), ("a", [true, true, false])]
    {
        assert_eq!(checks.map(|nonce| nonce.check(&json!({"nonce": given})).is_ok()), expected, "{given}");
    }
}

/// The input as a token, and as claims that the issuer has signed.
#[test]
fn fuzz_token() {
    let key = key();
    let issuer = issuer(None);
    let mut rule = TokenRule::new("https://issuer.test".to_owned(), "kms".to_owned());
    rule.claims.insert("/team/name".to_owned(), [Pattern::new("ops*").unwrap()].into());
    let seed = claims(&json!({"nbf": 1, "team": {"name": "ops"}}));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    symbolon_fuzz::run([seed.to_string()], move |bytes| {
        let verify = |token: &str| runtime.block_on(verify(&issuer, &expected(), token));
        let header = br#"{"alg":"EdDSA"}"#;
        let signature = URL_SAFE.encode([0; 64]);
        let signed = [header, bytes].map(|part| URL_SAFE.encode(part)).join(".");
        let as_header = format!("{}.e30.{signature}", URL_SAFE.encode(bytes));
        for forged in [&*String::from_utf8_lossy(bytes), &as_header, &format!("{signed}.{signature}")] {
            assert!(verify(forged).is_err());
        }
        let Ok(claims) = verify(&format!("{signed}.{}", URL_SAFE.encode(key.sign(signed.as_bytes())))) else {
            return false;
        };
        let has = |name: &str, wanted: &str| {
            let claim = claims.get(name).unwrap();
            claim == wanted || claim.as_array().is_some_and(|all| all.contains(&wanted.into()))
        };
        assert!(has("iss", &rule.issuer) && has("aud", &rule.audience) && claims.get("exp").unwrap().is_number());
        let subject =
            Rule::of_login_role(&rule, &["kms"]).check(claims.clone(), None, Nonce::None).map(|one| one.subject);
        subject.map(|subject| assert!(!subject.is_empty() && !subject.contains(char::is_control), "{claims}")).is_ok()
    });
}

#[test]
fn a_strict_cluster_takes_no_token_that_is_signed_on_a_curve() {
    let token_of = |algorithm| token(&json!({"alg": algorithm}), &claims(&json!({})));
    for algorithm in ["EdDSA", "ES256", "ES384", "ES512"] {
        assert!(cause(check_strict(Strictness::Strict, &token_of(algorithm))).contains("on a curve"), "{algorithm}");
        assert_eq!(cause(check_strict(Strictness::Off, &token_of(algorithm))), "");
    }
    for algorithm in ["RS256", "PS512"] {
        assert_eq!(cause(check_strict(Strictness::Strict, &token_of(algorithm))), "");
    }
}
