//! JWT and OIDC: a signed token, which the caller brings or gets by signing in.

use std::collections::BTreeMap;
use std::sync::Arc;

use hyper::Uri;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use subtle::ConstantTimeEq as _;
use symbolon_client::delegation::AuthRole;
use symbolon_client::oidc::{SignIn, Tokens};
use symbolon_client::{Error, now_ms};
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::check_subject;

use super::servers::{Named, Servers};
use super::settings::{Subject, TokenSettings, matches};
use crate::auth::login::issuers::{Issuer, client_secret};
use crate::auth::login::jwt::{self, Expected, LEEWAY_S};
use crate::auth::login::key_set::IssuerKey;
use crate::auth::login::{Failure, Login, Nonce, refused};

/// How long before its expiry a token is valid that has no other time, unless the role says.
const NOT_BEFORE_LEEWAY_S: u64 = 150;
/// The algorithm of ID tokens, unless the mount lists others.
const SIGN_IN_ALGORITHM: &str = "RS256";
const NO_SECRET: &str = "sign-ins send no client secret: the agent's [[client.issuer]] has no `client_secret_file`";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Config {
    pub(crate) oidc_discovery_url: String,
    pub(crate) oidc_discovery_ca_pem: String,
    pub(crate) oidc_client_id: String,
    pub(crate) jwks_url: String,
    pub(crate) jwks_ca_pem: String,
    pub(crate) jwt_validation_pubkeys: Vec<String>,
    pub(crate) jwt_supported_algs: Vec<String>,
    pub(crate) bound_issuer: String,
    pub(crate) default_role: String,
    pub(crate) namespace_in_state: bool,
}

fn invalid<T>(message: &str) -> Result<T, Error> {
    Err(Error::new(ErrorCode::InvalidArgument, message))
}

impl Config {
    fn issuer(&self, servers: &Servers) -> Result<Arc<Issuer>, Error> {
        let named = |url: &String, is_key_set, ca_pem: &String| {
            let client_id = self.oidc_client_id.clone();
            servers.issuer(&Named { url: url.clone(), is_key_set, ca_pem: ca_pem.clone(), client_id })
        };
        match (self.oidc_discovery_url.is_empty(), self.jwks_url.is_empty(), self.jwt_validation_pubkeys.is_empty()) {
            (false, true, true) => named(&self.oidc_discovery_url, false, &self.oidc_discovery_ca_pem),
            (true, false, true) => named(&self.jwks_url, true, &self.jwks_ca_pem),
            (true, true, false) => {
                let keys: Option<_> = self.jwt_validation_pubkeys.iter().map(|pem| IssuerKey::from_pem(pem)).collect();
                keys.map_or_else(
                    || invalid("error parsing public key: give RSA, ECDSA or Ed25519 in PEM"),
                    |keys| Ok(Issuer::of_keys(keys)),
                )
            }
            _ => invalid("exactly one of 'jwt_validation_pubkeys', 'jwks_url' or 'oidc_discovery_url' must be set"),
        }
    }

    /// Checks that the owner may name this issuer, and that its keys can be fetched. A secret that the owner gives must be
    /// the one in the agent's configuration.
    pub(crate) async fn check(&self, servers: &Servers, secret: Option<&str>) -> Result<(), Error> {
        let issuer = self.issuer(servers)?;
        if !self.oidc_client_id.is_empty() && self.oidc_discovery_url.is_empty() {
            return invalid("'oidc_discovery_url' must be set for OIDC");
        }
        let own = client_secret(&issuer.settings)?;
        if secret.is_some_and(|given| own.is_none_or(|own| !bool::from(own.as_bytes().ct_eq(given.as_bytes())))) {
            return invalid(
                "`oidc_client_secret` is not stored: put it into the `client_secret_file` of the agent's [[client.issuer]]",
            );
        }
        issuer.keys().await.map(drop).or_else(|failure| invalid(&failure.to_string()))
    }

    /// A warning if people are to sign in without a client secret, which most issuers demand.
    pub(crate) fn warning(&self, servers: &Servers) -> Option<String> {
        let has_no_secret = |issuer: Arc<Issuer>| issuer.settings.client_secret_file.is_none();
        (!self.oidc_client_id.is_empty() && self.issuer(servers).is_ok_and(has_no_secret)).then(|| NO_SECRET.to_owned())
    }

    /// The application with which the people of a role sign in.
    pub(super) async fn sign_in(&self, servers: &Servers, role: &RoleSettings) -> Result<SignIn, Error> {
        if self.oidc_client_id.is_empty() || !role.is_oidc() {
            return invalid("signing in takes `oidc_client_id` in the mount's configuration, and a role of type oidc");
        }
        let issuer = self.issuer(servers)?;
        let secret = client_secret(&issuer.settings)?;
        let scopes = role.oidc_scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        let scope = Vec::from_iter(["openid"].into_iter().chain(scopes)).join(" ");
        issuer.sign_in(&self.oidc_client_id, secret.as_ref().map(|secret| secret.as_str()), &scope).await
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RoleSettings {
    pub(crate) role_type: String,
    pub(crate) bound_audiences: Vec<String>,
    pub(crate) bound_subject: String,
    pub(crate) bound_claims: Map<String, Value>,
    pub(crate) bound_claims_type: String,
    pub(crate) user_claim: String,
    pub(crate) user_claim_json_pointer: bool,
    pub(crate) groups_claim: String,
    pub(crate) claim_mappings: BTreeMap<String, String>,
    pub(crate) oidc_scopes: Vec<String>,
    pub(crate) allowed_redirect_uris: Vec<String>,
    pub(crate) clock_skew_leeway: u64,
    pub(crate) expiration_leeway: u64,
    pub(crate) not_before_leeway: u64,
    #[serde(flatten)]
    pub(crate) token: TokenSettings,
}

/// The items of a list, or else the value itself.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Refuses registered claims of a type that RFC 7519 does not give them, which the library lets through.
fn check_types(claims: &Value) -> Result<(), Failure> {
    let fits = |name: &str, given: &Value| match name {
        "iat" => given.is_number(),
        _ => given.is_string(),
    };
    let is_wrong = |name: &&str| claims.get(name).is_some_and(|given| !given.is_null() && !fits(name, given));
    let wrong = ["iss", "sub", "jti", "iat"].into_iter().find(is_wrong);
    wrong.map_or(Ok(()), |name| refused(format!("the token has no valid claim `{name}`")))
}

/// Refuses the answer to a sign-in unless its two tokens belong together.
pub(crate) fn check_tokens(tokens: Tokens) -> Result<Tokens, Failure> {
    tokens.access().map_or(Ok(()), |access| jwt::check_access_token(&tokens.id, access)).map(|()| tokens)
}

/// Refuses an ID token unless it has a subject, and was issued to this application (OpenID Connect Core, 3.1.3.7).
fn check_id_token(claims: &Value, client_id: &str) -> Result<(), Failure> {
    let has_others = claims.get("aud").is_some_and(|audiences| items(audiences).len() > 1);
    match claims.get("azp") {
        _ if claims.get("sub").and_then(Value::as_str).is_none_or(str::is_empty) => refused("the token has no subject"),
        Some(party) if party != client_id => {
            refused("the token was issued to another application, which its `azp` names")
        }
        None if has_others => refused("the token has several audiences, and no `azp`"),
        _ => Ok(()),
    }
}

impl RoleSettings {
    pub(crate) fn is_oidc(&self) -> bool {
        self.role_type != "jwt"
    }

    /// On loopback any port is allowed, as in RFC 8252.
    pub(super) fn allows_redirect(&self, uri: &str) -> bool {
        let without_port = |text: &str| {
            let uri = text.parse::<Uri>().ok().filter(|_| !text.contains(['@', '\\', '#']))?;
            let host = uri.host().filter(|host| matches!(*host, "localhost" | "127.0.0.1" | "[::1]"))?;
            Some(format!("{}://{host}{}", uri.scheme_str()?, uri.path_and_query()?))
        };
        let local = without_port(uri);
        self.allowed_redirect_uris.iter().any(|own| own == uri || (local.is_some() && without_port(own) == local))
    }

    pub(super) async fn verify(
        &self,
        role: &AuthRole,
        config: &Config,
        servers: &Servers,
        login: &Login<'_>,
    ) -> Result<Subject, Failure> {
        let has_signed_in = matches!(login.nonce, Nonce::Required(_));
        if self.is_oidc() != has_signed_in {
            return refused(format!("role with {} role_type is not allowed", self.role_type));
        }
        // An ID token is the discovered issuer's. For any other, `bound_issuer` takes the place of that.
        let mut issuers = [&config.bound_issuer, &config.oidc_discovery_url].into_iter().filter(|one| !one.is_empty());
        let usual = [SIGN_IN_ALGORITHM.to_owned()];
        let listed = &config.jwt_supported_algs;
        let audiences =
            if has_signed_in { std::slice::from_ref(&config.oidc_client_id) } else { &self.bound_audiences };
        let expected = Expected {
            issuer: issuers.next().map(String::as_str),
            audiences: audiences.iter().map(String::as_str).collect(),
            algorithms: if has_signed_in && listed.is_empty() { &usual } else { listed },
            leeway_s: if self.clock_skew_leeway == 0 { LEEWAY_S } else { self.clock_skew_leeway },
            is_reviewed: false,
            needs_key_id: config.jwt_validation_pubkeys.is_empty(),
        };
        let mut claims = jwt::verify(&*config.issuer(servers)?, &expected, login.credential).await?;
        login.nonce.check(&claims)?;
        check_types(&claims)?;
        let has = |name: &str, wanted: &str| {
            claims.get(name).is_some_and(|given| items(given).iter().any(|one| one == wanted))
        };
        if has_signed_in && issuers.any(|bound| !has("iss", bound)) {
            return refused("the token is from another issuer");
        }
        if !self.bound_audiences.is_empty() && !self.bound_audiences.iter().any(|bound| has("aud", bound)) {
            return refused("the token is for another audience");
        }
        match has_signed_in {
            true => check_id_token(&claims, &config.oidc_client_id)?,
            false => self.check_start(&claims, expected.leeway_s)?,
        }
        jwt::add_user_info(&mut claims, login.user_info.as_ref());
        self.check_claims(&claims)?;
        // Where both have a claim, Vault believes UserInfo. So each must meet the bounds.
        if let Some(mut user_info) = login.user_info.clone().filter(|info| info.get("sub") == claims.get("sub")) {
            jwt::add_user_info(&mut user_info, Some(&claims));
            self.check_claims(&user_info)?;
        }
        self.subject(role, &claims)
    }

    /// Vault takes a token with neither `nbf` nor `iat` only shortly before it expires.
    fn check_start(&self, claims: &Value, skew_s: u64) -> Result<(), Failure> {
        let is_given = |name| claims.get(name).and_then(Value::as_f64).is_some_and(|seconds| seconds >= 1.0);
        let leeway_s = if self.not_before_leeway == 0 { NOT_BEFORE_LEEWAY_S } else { self.not_before_leeway };
        let latest_s = (now_ms() / 1_000).saturating_add(leeway_s).saturating_add(skew_s);
        let ends_soon = claims.get("exp").and_then(Value::as_u64).is_some_and(|end_s| end_s <= latest_s);
        if is_given("nbf") || is_given("iat") || ends_soon {
            return Ok(());
        }
        refused("the token has neither `nbf` nor `iat`, and its `exp` lies beyond the role's `not_before_leeway`")
    }

    fn check_claims(&self, claims: &Value) -> Result<(), Failure> {
        if !self.bound_subject.is_empty() && claims.get("sub").is_none_or(|given| *given != self.bound_subject) {
            return refused("the token has another subject than `bound_subject`");
        }
        let fits = |bound: &Value, given: &Value| match (bound, given) {
            (Value::String(pattern), Value::String(text)) if self.bound_claims_type == "glob" => matches(pattern, text),
            _ => bound == given,
        };
        for (name, bound) in &self.bound_claims {
            let claim = jwt::claim(claims, name).unwrap_or(&Value::Null);
            // Vault matches no number but a claim that is an integer.
            let mut given = items(claim).iter().filter(|one| !one.is_null() && (!one.is_number() || claim.is_i64()));
            if !given.any(|given| items(bound).iter().any(|bound| fits(bound, given))) {
                return refused(format!("claim {:?} does not match any associated bound claim values", excerpt(name)));
            }
        }
        let are_names = |groups: &Value| items(groups).iter().all(Value::is_string);
        if !self.groups_claim.is_empty() && !jwt::claim(claims, &self.groups_claim).is_some_and(are_names) {
            return refused(format!("claim {:?} is missing, or no list of groups", excerpt(&self.groups_claim)));
        }
        Ok(())
    }

    fn subject(&self, role: &AuthRole, claims: &Value) -> Result<Subject, Failure> {
        let user = match self.user_claim_json_pointer {
            true => jwt::claim(claims, &self.user_claim),
            false => claims.get(&self.user_claim),
        };
        let Some(name) = user.and_then(Value::as_str).filter(|name| check_subject(name).is_ok()) else {
            return refused(format!("claim {:?} is missing, or unfit as a subject", excerpt(&self.user_claim)));
        };
        let mut metadata = BTreeMap::new();
        for (claim, key) in &self.claim_mappings {
            match jwt::claim(claims, claim) {
                None | Some(Value::Null) => {}
                Some(Value::String(text)) => _ = metadata.insert(key.clone(), text.clone()),
                Some(_) => return refused(format!("claim {:?} of `claim_mappings` is no string", excerpt(claim))),
            }
        }
        metadata.insert("role".to_owned(), role.name.to_string());
        let display_name = format!("{}-{name}", role.mount.as_str().replace('/', "-"));
        Ok(Subject { name: name.to_owned(), display_name, metadata })
    }
}
