//! Kubernetes: the mount's API server reviews each token of a service account.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use symbolon_client::Error;
use symbolon_client::delegation::{AuthRole, Entity, shown_name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::glob_matches;

use super::servers::{Named, Servers, UrlKind};
use super::settings::{Subject, TokenSettings, display_prefix};
use crate::auth::login::token_review::Reviewer;
use crate::auth::login::{Failure, jwt, refused};

const ACCOUNT_PREFIX: &str = "system:serviceaccount:";
/// The claim that names the Secret of a legacy token.
const SECRET_NAME: &str = "kubernetes.io/serviceaccount/secret.name";

#[derive(Clone, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Config {
    pub(crate) kubernetes_host: String,
    pub(crate) kubernetes_ca_cert: String,
    pub(crate) issuer: String,
    pub(crate) disable_iss_validation: bool,
    pub(crate) disable_local_ca_jwt: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            kubernetes_host: String::new(),
            kubernetes_ca_cert: String::new(),
            issuer: String::new(),
            disable_iss_validation: true,
            disable_local_ca_jwt: false,
        }
    }
}

impl Config {
    fn server(&self) -> Named {
        let host = self.kubernetes_host.trim();
        let url = if host.contains("://") { host.to_owned() } else { format!("https://{host}") };
        Named { url, kind: UrlKind::Server, ca_pem: self.kubernetes_ca_cert.clone(), client_id: String::new() }
    }

    /// Checks that the owner may name this server, and returns whether the agent has a reviewer's token for it.
    pub(crate) fn check(&self, servers: &Servers) -> Result<bool, Error> {
        if self.kubernetes_host.trim().is_empty() {
            return Err(Error::new(ErrorCode::InvalidArgument, "no host provided"));
        }
        let settings = servers.settings(&self.server())?;
        settings.web().receiver(&settings.url)?;
        Ok(settings.token_file.is_some())
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RoleSettings {
    pub(crate) bound_service_account_names: Vec<String>,
    pub(crate) bound_service_account_namespaces: Vec<String>,
    pub(crate) audience: String,
    pub(crate) alias_name_source: String,
    #[serde(flatten)]
    pub(crate) token: TokenSettings,
}

fn matches_any(patterns: &[String], text: &str) -> bool {
    patterns.iter().any(|pattern| glob_matches(pattern, text))
}

impl RoleSettings {
    /// The namespace and the name of a user, if that is a service account which the role admits.
    fn account<'a>(&self, user: Option<&'a Value>) -> Result<(&'a str, &'a str), Failure> {
        match user.and_then(|user| user.as_str()?.strip_prefix(ACCOUNT_PREFIX)?.split_once(':')) {
            None => refused("the token is not that of a service account"),
            Some((namespace, _)) if !matches_any(&self.bound_service_account_namespaces, namespace) => {
                refused("namespace not authorized")
            }
            Some((_, name)) if !matches_any(&self.bound_service_account_names, name) => {
                refused("service account name not authorized")
            }
            Some(account) => Ok(account),
        }
    }

    /// Checks the token's unverified claims, to refuse early what needs no review.
    pub(super) fn check_claims(&self, config: &Config, token: &str) -> Result<(), Failure> {
        let claims = jwt::unverified_claims(token)?;
        let is_bound = !config.disable_iss_validation && !config.issuer.is_empty();
        if is_bound && claims.get("iss").is_none_or(|given| *given != config.issuer) {
            return refused("the token is from another issuer");
        }
        self.account(claims.get("sub")).map(drop)
    }

    pub(super) async fn review(
        &self,
        role: &AuthRole,
        config: &Config,
        servers: &Servers,
        token: &str,
    ) -> Result<Subject, Failure> {
        let settings = servers.settings(&config.server())?;
        let reviewer = Reviewer { url: &settings.url, web: settings.web(), token_file: settings.token_file.as_ref() };
        let audiences = Vec::from_iter(Some(self.audience.as_str()).filter(|audience| !audience.is_empty()));
        let user = reviewer.user(token, &audiences).await?;
        let (namespace, name) = self.account(user.get("username"))?;
        let claims = jwt::unverified_claims(token)?;
        let secret_name = claims.get(SECRET_NAME).and_then(Value::as_str).unwrap_or_default();
        let uid = user.get("uid").and_then(Value::as_str).unwrap_or_default();
        Ok(self.subject(role, &Account { namespace, name, uid, secret_name }))
    }

    pub(crate) fn subject(&self, role: &AuthRole, account: &Account<'_>) -> Subject {
        let Account { namespace, name, uid, secret_name } = *account;
        let of_alias = [
            ("service_account_name", name),
            ("service_account_namespace", namespace),
            ("service_account_secret_name", secret_name),
            ("service_account_uid", uid),
        ];
        let mut metadata = BTreeMap::from(of_alias.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let alias = match self.alias_name_source.as_str() {
            "serviceaccount_name" => format!("{namespace}/{name}"),
            _ => uid.to_owned(),
        };
        let entity = Entity { name: alias, metadata: metadata.clone(), ..Entity::default() };
        metadata.insert("role".to_owned(), shown_name(&role.name));
        Subject {
            name: format!("{ACCOUNT_PREFIX}{namespace}:{name}"),
            display_name: format!("{}-{namespace}-{name}", display_prefix(&role.mount)),
            metadata,
            entity,
            claimed_groups: [].into(),
        }
    }
}

/// A service account.
#[derive(Clone, Copy, Default)]
pub(crate) struct Account<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
    pub(crate) uid: &'a str,
    /// The name of the legacy Secret that holds the token; otherwise empty.
    pub(crate) secret_name: &'a str,
}
