//! JWT and OIDC: a signed token, which the caller brings or gets by signing in.

use std::collections::BTreeMap;
use std::sync::Arc;

use hyper::Uri;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use subtle::ConstantTimeEq as _;
use symbolon_client::Error;
use symbolon_client::delegation::AuthRole;
use symbolon_client::oidc::SignIn;
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::check_subject;

use super::servers::{Named, Servers};
use super::settings::{Subject, TokenSettings, matches};
use crate::auth::login::issuers::{Issuer, client_secret};
use crate::auth::login::jwt::{self, Expected, LEEWAY_S};
use crate::auth::login::key_set::IssuerKey;
use crate::auth::login::{Failure, Login, Nonce};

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

fn refused<T>(reason: impl Into<String>) -> Result<T, Failure> {
    Err(Failure::Refused(reason.into()))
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
        let mut issuers = [&config.oidc_discovery_url, &config.bound_issuer].into_iter().filter(|one| !one.is_empty());
        let audiences =
            if has_signed_in { std::slice::from_ref(&config.oidc_client_id) } else { &self.bound_audiences };
        let expected = Expected {
            issuer: issuers.next().map(String::as_str),
            audiences: audiences.iter().map(String::as_str).collect(),
            algorithms: &config.jwt_supported_algs,
            leeway_s: if self.clock_skew_leeway == 0 { LEEWAY_S } else { self.clock_skew_leeway },
            is_reviewed: false,
        };
        let mut claims = jwt::verify(&*config.issuer(servers)?, &expected, login.credential).await?;
        login.nonce.check(&claims)?;
        let has = |name: &str, wanted: &str| {
            claims.get(name).is_some_and(|given| items(given).iter().any(|one| one == wanted))
        };
        if issuers.any(|bound| !has("iss", bound)) {
            return refused("the token is from another issuer");
        }
        if !self.bound_audiences.is_empty() && !self.bound_audiences.iter().any(|bound| has("aud", bound)) {
            return refused("the token is for another audience");
        }
        if has_signed_in && claims.get("azp").is_some() && !has("azp", &config.oidc_client_id) {
            return refused("the token was issued to another application, which its `azp` names");
        }
        jwt::add_user_info(&mut claims, login.user_info.as_ref());
        self.check_claims(&claims)?;
        self.subject(role, &claims)
    }

    fn check_claims(&self, claims: &Value) -> Result<(), Failure> {
        if !self.bound_subject.is_empty() && claims.get("sub").is_none_or(|given| *given != self.bound_subject) {
            return refused("the token has another subject than `bound_subject`");
        }
        let fits = |bound: &Value, given: &Value| match (bound, given) {
            (Value::String(pattern), Value::String(text)) if self.bound_claims_type == "glob" => matches(pattern, text),
            // A number that may have lost digits has no text.
            _ => bound == given && jwt::text(given).is_some(),
        };
        for (name, bound) in &self.bound_claims {
            let given = jwt::claim(claims, name).map_or(&[][..], items);
            if !items(bound).iter().any(|bound| given.iter().any(|given| fits(bound, given))) {
                return refused(format!("claim {:?} does not match any associated bound claim values", excerpt(name)));
            }
        }
        if !self.groups_claim.is_empty() && jwt::claim(claims, &self.groups_claim).is_none_or(Value::is_null) {
            return refused(format!("{:?} claim not found in token", excerpt(&self.groups_claim)));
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
        let mapped = |(claim, key): (&String, &String)| Some((key.clone(), jwt::text(jwt::claim(claims, claim)?)?));
        let mut metadata = BTreeMap::from_iter(self.claim_mappings.iter().filter_map(mapped));
        metadata.insert("role".to_owned(), role.name.to_string());
        let display_name = format!("{}-{name}", role.mount.as_str().replace('/', "-"));
        Ok(Subject { name: name.to_owned(), display_name, metadata })
    }
}
