//! The agent's check of login tokens: as they come, and as claims that the issuer has signed.
#![no_main]
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a fuzzer reports by panicking")]
#![allow(dead_code, reason = "the agent uses more of the module")]

#[path = "../../../agent/src/auth/login/jwt.rs"]
mod jwt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ed25519_dalek::{Signer as _, SigningKey};
use futures::FutureExt as _;
use symbolon_client::logins::TokenRule;
use symbolon_protocol::payload::Pattern;

mod failure {
    #[derive(Debug)]
    pub(super) enum Failure {
        Refused(String),
        Expired(String),
    }
}

mod key_set {
    pub(super) struct IssuerKey {
        pub(super) id: Option<String>,
        pub(super) key: jsonwebtoken::DecodingKey,
    }
}

/// An issuer with one key, in place of the one that fetches its keys.
mod issuers {
    use super::failure::Failure;
    use super::key_set::IssuerKey;

    pub(super) struct Issuer(pub(super) [u8; 32]);

    impl Issuer {
        pub(super) async fn keys(&self) -> Result<Vec<IssuerKey>, Failure> {
            Ok(vec![IssuerKey { id: None, key: jsonwebtoken::DecodingKey::from_ed_der(&self.0) }])
        }

        pub(super) async fn refreshed(&self) -> Result<Vec<IssuerKey>, Failure> {
            Ok(Vec::new())
        }
    }
}

fn check(bytes: &[u8]) {
    let key = SigningKey::from_bytes(&[7; 32]);
    let issuer = issuers::Issuer(key.verifying_key().to_bytes());
    let mut rule = TokenRule::new("https://issuer.test".to_owned(), "kms".to_owned());
    rule.claims.insert("/team/name".to_owned(), [Pattern::new("ops*").unwrap()].into());
    let verify = |token: &str| jwt::verify(&issuer, &rule, token).now_or_never().unwrap();

    assert!(verify(&String::from_utf8_lossy(bytes)).is_err(), "the issuer did not sign this");
    let signed = [br#"{"alg":"EdDSA"}"#, bytes].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let signature = URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes()).to_bytes());
    let Ok(claims) = verify(&format!("{signed}.{signature}")) else { return };
    let has = |name: &str, wanted: &str| {
        claims[name] == wanted || claims[name].as_array().is_some_and(|all| all.contains(&wanted.into()))
    };
    assert!(has("iss", &rule.issuer) && has("aud", &rule.audience) && claims["exp"].is_number(), "{claims}");
    if let Ok(subject) = jwt::subject(&rule, &claims, jwt::Nonce::None) {
        assert!(!subject.is_empty() && !subject.contains(char::is_control), "{claims}");
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| check(bytes));
