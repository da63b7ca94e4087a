//! JWT and OIDC: a signed token, which the caller brings or gets by signing in.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hyper::Uri;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use subtle::ConstantTimeEq as _;
use symbolon_client::delegation::{AuthRole, Entity, shown_name};
use symbolon_client::oidc::{SignIn, Tokens};
use symbolon_client::{Error, now_ms};
use symbolon_protocol::error::ErrorCode;

use super::servers::{Named, Servers, UrlKind};
use super::settings::{Subject, TokenSettings, display_prefix};
pub(crate) use crate::auth::login::claims::items;
use crate::auth::login::claims::{Accepted, Bound, Email, Globs, Location, Party, Rule, Scalars, UserInfo};
use crate::auth::login::issuers::{Issuer, client_secret};
use crate::auth::login::jwt::{self, Expected};
use crate::auth::login::key_set::IssuerKey;
use crate::auth::login::{Failure, Login, Nonce, refused};

/// How far the issuer's clock may differ, unless the role says.
const CLOCK_SKEW_LEEWAY_S: u64 = 60;
/// For a token with neither `nbf` nor `iat`: how long before its expiry it becomes valid, unless the role says.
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
    fn named(&self, url: &str, kind: UrlKind, ca_pem: &str) -> Named {
        Named { url: url.to_owned(), kind, ca_pem: ca_pem.to_owned(), client_id: self.oidc_client_id.clone() }
    }

    /// The issuer, from the one source of keys that the configuration names.
    fn issuer(&self, servers: &Servers) -> Result<Arc<Issuer>, Error> {
        match (self.oidc_discovery_url.as_str(), self.jwks_url.as_str(), self.jwt_validation_pubkeys.as_slice()) {
            (url, "", []) if !url.is_empty() => {
                servers.issuer(&self.named(url, UrlKind::Server, &self.oidc_discovery_ca_pem))
            }
            ("", url, []) if !url.is_empty() => servers.issuer(&self.named(url, UrlKind::KeySet, &self.jwks_ca_pem)),
            ("", "", pems @ [_, ..]) => {
                let keys: Option<_> = pems.iter().map(|pem| IssuerKey::from_pem(pem)).collect();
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

    /// The OIDC application with which users of a role sign in.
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
    /// In each leeway, zero stands for the default and a negative number for none. Release 0.4.0 cannot read a negative one,
    /// and refuses the login.
    pub(crate) clock_skew_leeway: i64,
    pub(crate) expiration_leeway: i64,
    pub(crate) not_before_leeway: i64,
    #[serde(flatten)]
    pub(crate) token: TokenSettings,
}

fn leeway_s(setting: i64, default_s: u64) -> u64 {
    if setting == 0 { default_s } else { u64::try_from(setting).unwrap_or(0) }
}

/// Refuses registered claims of a type that RFC 7519 does not give them, which the library lets through.
fn check_types(claims: &Value) -> Result<(), Failure> {
    let wrong = ["iss", "sub", "jti", "iat"].into_iter().find(|name| has_wrong_type(claims, name));
    wrong.map_or(Ok(()), |name| refused(format!("the token has no valid claim `{name}`")))
}

fn has_wrong_type(claims: &Value, name: &str) -> bool {
    match claims.get(name) {
        None | Some(Value::Null) => false,
        Some(given) if name == "iat" => !given.is_number(),
        Some(given) => !given.is_string(),
    }
}

/// Whether the claim `name` is `wanted`, or is a list that contains it.
fn claim_contains(claims: &Value, name: &str, wanted: &str) -> bool {
    claims.get(name).is_some_and(|given| items(given).iter().any(|one| one == wanted))
}

/// Whether the claim `name` is a time. Zero counts as absent.
fn has_time(claims: &Value, name: &str) -> bool {
    claims.get(name).and_then(Value::as_f64).is_some_and(|seconds| seconds >= 1.0)
}

/// A loopback URI without its port. `None` for any other URI.
fn loopback_without_port(text: &str) -> Option<String> {
    let uri = text.parse::<Uri>().ok().filter(|_| !text.contains(['@', '\\', '#']))?;
    let host = uri.host().filter(|host| matches!(*host, "localhost" | "127.0.0.1" | "[::1]"))?;
    Some(format!("{}://{host}{}", uri.scheme_str()?, uri.path_and_query()?))
}

/// Refuses the answer to a sign-in unless its two tokens belong together.
pub(crate) fn check_tokens(tokens: Tokens) -> Result<Tokens, Failure> {
    tokens.access().map_or(Ok(()), |access| jwt::check_access_token(&tokens.id, access)).map(|()| tokens)
}

impl RoleSettings {
    pub(crate) fn is_oidc(&self) -> bool {
        self.role_type != "jwt"
    }

    /// Whether the role allows a redirect URI. On loopback any port is allowed, as in RFC 8252.
    pub(super) fn allows_redirect(&self, uri: &str) -> bool {
        let local = loopback_without_port(uri);
        self.allowed_redirect_uris
            .iter()
            .any(|own| own == uri || (local.is_some() && loopback_without_port(own) == local))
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
        // An ID token must be from the discovered issuer. For other tokens, `bound_issuer` overrides that.
        let mut issuers = [&config.bound_issuer, &config.oidc_discovery_url].into_iter().filter(|one| !one.is_empty());
        let usual = [SIGN_IN_ALGORITHM.to_owned()];
        let listed = &config.jwt_supported_algs;
        let audiences =
            if has_signed_in { std::slice::from_ref(&config.oidc_client_id) } else { &self.bound_audiences };
        let expected = Expected {
            issuer: issuers.next().map(String::as_str),
            audiences: audiences.iter().map(String::as_str).collect(),
            algorithms: if has_signed_in && listed.is_empty() { &usual } else { listed },
            leeway_s: leeway_s(self.clock_skew_leeway, CLOCK_SKEW_LEEWAY_S),
            is_reviewed: false,
            needs_key_id: config.jwt_validation_pubkeys.is_empty(),
        };
        let claims = jwt::verify(&*config.issuer(servers)?, &expected, login.credential).await?;
        check_types(&claims)?;
        if has_signed_in && issuers.any(|bound| !claim_contains(&claims, "iss", bound)) {
            return refused("the token is from another issuer");
        }
        if !self.bound_audiences.is_empty()
            && !self.bound_audiences.iter().any(|bound| claim_contains(&claims, "aud", bound))
        {
            return refused("the token is for another audience");
        }
        if !has_signed_in {
            self.check_start(&claims, expected.leeway_s)?;
        }
        let rule = self.rule(if has_signed_in { Party::Application(&config.oidc_client_id) } else { Party::Any });
        let Accepted { subject, claims } = rule.check(claims, login.user_info.as_ref(), login.nonce)?;
        let alias = Entity { name: rule.subject(&claims)?, metadata: self.mapped(&claims)?, ..Entity::default() };
        Ok(Subject { claimed_groups: self.groups(&claims)?, ..self::subject(role, subject, alias) })
    }

    /// Refuses a token with neither `nbf` nor `iat` unless it expires soon, as Vault does.
    fn check_start(&self, claims: &Value, skew_s: u64) -> Result<(), Failure> {
        let lead_s = leeway_s(self.not_before_leeway, NOT_BEFORE_LEEWAY_S);
        let latest_s = (now_ms() / 1_000).saturating_add(lead_s).saturating_add(skew_s);
        let ends_soon = claims.get("exp").and_then(Value::as_u64).is_some_and(|end_s| end_s <= latest_s);
        if has_time(claims, "nbf") || has_time(claims, "iat") || ends_soon {
            return Ok(());
        }
        refused("the token has neither `nbf` nor `iat`, and its `exp` lies beyond the role's `not_before_leeway`")
    }

    fn rule<'a>(&'a self, party: Party<'a>) -> Rule<'a> {
        let mut bounds = Vec::new();
        for (name, allowed) in &self.bound_claims {
            bounds.push(Bound { claim: Location::of(name), allowed: items(allowed).to_vec() });
        }
        let user = &self.user_claim;
        Rule {
            bounds,
            globs: if self.bound_claims_type == "glob" { Globs::AnyText } else { Globs::Literal },
            scalars: Scalars::Typed,
            bound_subject: Some(self.bound_subject.as_str()).filter(|subject| !subject.is_empty()),
            subject: if self.user_claim_json_pointer { Location::of(user) } else { Location::Name(user) },
            party,
            email: Email::LikeAnyClaim,
            user_info: UserInfo::Wins,
        }
    }

    /// The values of `groups_claim`.
    fn groups(&self, claims: &Value) -> Result<BTreeSet<String>, Failure> {
        if self.groups_claim.is_empty() {
            return Ok(BTreeSet::new());
        }
        let claim = Location::of(&self.groups_claim);
        let names = claim
            .find(claims)
            .and_then(|given| items(given).iter().map(|one| one.as_str().map(str::to_owned)).collect());
        names.map_or_else(|| refused(format!("{claim} is missing, or is not a list of groups")), Ok)
    }

    /// The metadata that `claim_mappings` takes from the claims.
    fn mapped(&self, claims: &Value) -> Result<BTreeMap<String, String>, Failure> {
        let mut metadata = BTreeMap::new();
        for (claim, key) in &self.claim_mappings {
            let claim = Location::of(claim);
            match claim.find(claims) {
                None | Some(Value::Null) => {}
                Some(Value::String(text)) => _ = metadata.insert(key.clone(), text.clone()),
                Some(_) => return refused(format!("{claim} of `claim_mappings` is not a string")),
            }
        }
        Ok(metadata)
    }
}

/// The subject that a token logs in as, given the entity from its claims.
pub(crate) fn subject(role: &AuthRole, name: String, mut entity: Entity) -> Subject {
    entity.metadata.insert("role".to_owned(), shown_name(&role.name));
    let display_name = format!("{}-{name}", display_prefix(&role.mount));
    Subject { name, display_name, metadata: entity.metadata.clone(), entity, claimed_groups: [].into() }
}
