//! The broker: finds the role of a login, limits failures, and opens the session.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;
use symbolon_client::batch::batcher::Batcher;
use symbolon_client::logins::{LoginMethod, LoginRoleRecord, NewSession, SessionKey, TokenRule};
use symbolon_client::oidc::{DEFAULT_SCOPE, SignIn, Tokens};
use symbolon_client::{Error, Name, millis};
use symbolon_files::escape;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::secret_id_hash;
use zeroize::Zeroizing;

use super::claims::{Accepted, Rule};
use super::failure::Failure;
use super::issuers::{Issuer, Issuers, client_secret};
use super::jwt::{self, Expected, LEEWAY_S, Nonce};
use super::limiter::{Limits, Source, network};
use super::token_review::Reviewer;
use super::web_identity::WebIdentity;
use crate::auth::sessions::Minter;
use crate::backend::{Age, Backend, Cache, LogIn};
use crate::base::config::{ConsoleSettings, LoginSettings};
use crate::base::files::read_secret;
use crate::base::metrics::{METRICS, Outcome};

/// The refusal of a login at an agent that has no broker.
pub(crate) const NO_BROKER: &str = "this agent serves no logins: start it with --broker, or configure [login]";
const UNKNOWN_ROLE: &str = "there is no such login role, or this agent is not its broker";

/// A request to log in.
pub(crate) struct Login<'a> {
    pub(crate) peer: IpAddr,
    pub(crate) role: &'a str,
    /// A signed token or a secret id.
    pub(crate) credential: &'a str,
    pub(crate) nonce: Nonce<'a>,
    /// The STS parameters, for a login through STS.
    pub(crate) web_identity: Option<WebIdentity<'a>>,
    /// The path below `auth/`, for a login through Vault's API.
    pub(crate) mount: Option<&'a str>,
    /// For a sign-in by browser: what the issuer's UserInfo endpoint says.
    pub(crate) user_info: Option<Value>,
}

impl<'a> Login<'a> {
    pub(crate) const fn new(peer: IpAddr, role: &'a str, credential: &'a str) -> Self {
        Self { peer, role, credential, nonce: Nonce::None, web_identity: None, mount: None, user_info: None }
    }
}

/// Fetches the claims of the UserInfo endpoint. A failure is only logged, because missing claims can only make a role
/// refuse.
pub(crate) async fn user_info(issuer: &SignIn, tokens: &Tokens) -> Option<Value> {
    let warn = |error: &Error| tracing::warn!("cannot get a user's further claims: {}", escape::line(error.message()));
    issuer.user_info(tokens).await.inspect_err(warn).ok().flatten()
}

/// A session that was opened.
pub(crate) struct Opened {
    pub(crate) role: Arc<LoginRoleRecord>,
    pub(crate) subject: String,
    /// How long the session lasts unless it is renewed.
    pub(crate) ttl: Duration,
}

/// How people sign in to the console.
pub(crate) struct ConsoleLogin {
    pub(crate) settings: ConsoleSettings,
    pub(crate) client_secret: Option<Zeroizing<String>>,
}

pub(crate) struct Broker {
    minter: Arc<Minter>,
    logins: Arc<Batcher<LogIn>>,
    issuers: Issuers,
    roles: Cache<Name, Arc<LoginRoleRecord>>,
    /// The login roles of this broker. Attempts at all other roles share one limit.
    listed: Mutex<HashSet<Name>>,
    /// Tracks whether `listed` is recent.
    listing: Cache<(), ()>,
    /// The configuration warnings that were already logged.
    warned: Mutex<HashSet<String>>,
    limits: Limits,
    pub(crate) console: Option<ConsoleLogin>,
}

impl Broker {
    pub(crate) fn new(backend: Arc<Backend>, settings: LoginSettings) -> Result<Self, Error> {
        let read = |file: &Option<symbolon_files::secret::SecretFile>| {
            file.as_ref()
                .map(|file| read_secret(file.existing()?).map(|text| Zeroizing::new(text.trim().to_owned())))
                .transpose()
        };
        let console = settings.console.map(|settings| {
            Ok::<_, Error>(ConsoleLogin { client_secret: read(&settings.client_secret_file)?, settings })
        });
        Ok(Self {
            minter: Minter::new(&backend, &[], None),
            logins: Batcher::new(backend.client()),
            issuers: Issuers::new(settings.issuers)?,
            roles: Cache::default(),
            listed: Mutex::default(),
            listing: Cache::default(),
            warned: Mutex::default(),
            limits: Limits::default(),
            console: console.transpose()?,
        })
    }

    pub(crate) const fn minter(&self) -> &Arc<Minter> {
        &self.minter
    }

    /// Checks a login, and opens a session.
    pub(crate) async fn open(&self, login: &Login<'_>, key: SessionKey) -> Result<Opened, Failure> {
        let opened = Box::pin(self.limited(login.peer, login.role, |age| self.try_open(login, key, age))).await;
        METRICS.logins.count(opened.as_ref().map_or_else(Failure::outcome, |_| Outcome::Ok));
        let opened = opened?;
        let role = &opened.role.role.name;
        let subject = escape::line(&opened.subject);
        let name = login.web_identity.as_ref().and_then(|asked| asked.session_name);
        let name = name.map(|name| format!(", named {}", escape::excerpt(name))).unwrap_or_default();
        tracing::info!("{subject} logged in as {role} from {}: session {}{name}", login.peer, key.public);
        Ok(opened)
    }

    /// The rule of a role that takes tokens.
    pub(crate) async fn token_rule(&self, peer: IpAddr, role: &str) -> Result<TokenRule, Failure> {
        let find =
            |age| async move { self.role(role, age).await?.role.method.token_rule().cloned().ok_or_else(no_token) };
        Box::pin(self.limited(peer, role, find)).await
    }

    /// Whether this agent brokers a login role of this name; `None` if it cannot find out.
    pub(crate) async fn has_role(&self, name: &str) -> Option<bool> {
        match self.role(name, Age::Recent).await {
            Ok(_) => Some(true),
            Err(Failure::Refused(_)) => Some(false),
            Err(_) => None,
        }
    }

    /// The role to use when a login at `mount` names none.
    pub(crate) fn default_role(&self, mount: &str) -> Option<&str> {
        self.issuers.default_role(mount)
    }

    async fn application(&self, peer: IpAddr, role: &str) -> Result<(Arc<Issuer>, String), Failure> {
        let TokenRule { issuer, audience, .. } = self.token_rule(peer, role).await?;
        let role = Name::new(role).map_err(|_| Failure::Refused(UNKNOWN_ROLE.to_owned()))?;
        Ok((self.issuers.of_role(&role, &issuer)?, audience))
    }

    /// The OIDC application with which users of a role sign in for a Vault token.
    pub(crate) async fn sign_in(&self, peer: IpAddr, role: &str) -> Result<SignIn, Failure> {
        let (issuer, client_id) = self.application(peer, role).await?;
        let secret = client_secret(&issuer.settings)?;
        let scope = issuer.settings.scope.as_deref().unwrap_or(DEFAULT_SCOPE);
        Ok(issuer.sign_in(&client_id, secret.as_ref().map(|secret| secret.as_str()), scope).await?)
    }

    /// The OIDC application with which users sign in to the console.
    pub(crate) async fn console_sign_in(&self, peer: IpAddr, console: &ConsoleLogin) -> Result<SignIn, Failure> {
        let ConsoleLogin { settings, client_secret } = console;
        let (issuer, client_id) = self.application(peer, &settings.role).await?;
        let scope = settings.scope.as_ref().or(issuer.settings.scope.as_ref()).map_or(DEFAULT_SCOPE, String::as_str);
        Ok(issuer.sign_in(&client_id, client_secret.as_ref().map(|secret| secret.as_str()), scope).await?)
    }

    /// Exchanges a code for a token, unless too many exchanges have failed: each is a call to the issuer.
    pub(crate) async fn exchange<T>(
        &self,
        peer: IpAddr,
        role: &str,
        exchange: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Failure> {
        let logged = async { exchange.await.map_err(|error| self.logged(peer, role, Failure::Unavailable(error))) };
        self.limits.call(self.source(peer, role), logged).await
    }

    fn source(&self, peer: IpAddr, role: &str) -> Source {
        (network(peer), Name::new(role).ok().filter(|role| self.is_listed(role)))
    }

    /// Counts a failed login, and returns whether its source is still within the limit.
    fn admits_failure(&self, peer: IpAddr, role: &str) -> bool {
        self.limits.logins.admits_failure(self.source(peer, role), Instant::now())
    }

    fn is_listed(&self, role: &Name) -> bool {
        self.listed.lock().unwrap_or_else(PoisonError::into_inner).contains(role)
    }

    fn warn_once(&self, warning: String) {
        if self.warned.lock().unwrap_or_else(PoisonError::into_inner).insert(warning.clone()) {
            tracing::warn!("{warning}");
        }
    }

    /// Logs a failed login. An unknown role is not named, because it may be a misplaced secret.
    fn logged(&self, peer: IpAddr, role: &str, failure: Failure) -> Failure {
        let shown = self.source(peer, role).1.map_or_else(|| "an unknown role".to_owned(), |role| role.to_string());
        tracing::warn!("a login as {shown} from {peer} failed: {}", escape::line(&failure.to_string()));
        failure
    }

    /// Runs `step` with cached data. If it is refused and the source is within its limit, runs it again with fresh
    /// data, because the role may just have changed, and logs a failure.
    async fn limited<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        peer: IpAddr,
        role: &str,
        step: impl Fn(Age) -> F,
    ) -> Result<T, Failure> {
        match step(Age::Recent).await {
            Ok(done) => return Ok(done),
            Err(Failure::Unavailable(error)) if is_outdated(&error) => {}
            Err(failure @ (Failure::IssuerDown(_) | Failure::Unavailable(_))) => {
                return Err(if self.admits_failure(peer, role) { self.logged(peer, role, failure) } else { failure });
            }
            Err(_) if self.admits_failure(peer, role) => {}
            Err(_) => return Err(Failure::Limited),
        }
        step(Age::Fresh).await.map_err(|failure| self.logged(peer, role, failure))
    }

    /// Fetches the names of the login roles, and warns of configured issuers that none of them uses.
    async fn list_roles(&self) -> Result<(), Error> {
        let records = self.minter.owner().client().login_roles().await?;
        let rules = records.iter().filter_map(|record| record.role.method.token_rule());
        for url in self.issuers.unused_entries(rules.map(|rule| rule.issuer.as_str())) {
            let url = escape::excerpt(url);
            self.warn_once(format!("[[login.issuer]] {url} is not used: no login role has this issuer"));
        }
        let names = records.into_iter().map(|record| record.role.name).collect();
        *self.listed.lock().unwrap_or_else(PoisonError::into_inner) = names;
        Ok(())
    }

    async fn role(&self, name: &str, age: Age) -> Result<Arc<LoginRoleRecord>, Failure> {
        let unknown = || Failure::Refused(UNKNOWN_ROLE.to_owned());
        let name = Name::new(name).map_err(|_| unknown())?;
        let client = self.minter.owner().client();
        // A mistyped role id may be a secret, and so must not reach the nodes' logs.
        if !self.is_listed(&name) {
            self.listing.get(&(), age, || async { self.list_roles().await.map(Some) }).await?;
            self.is_listed(&name).then_some(()).ok_or_else(unknown)?;
        }
        let ask = || async {
            match client.login_role(&name).await {
                Err(error) if matches!(error.code(), ErrorCode::NotFound | ErrorCode::PermissionDenied) => {
                    self.listed.lock().unwrap_or_else(PoisonError::into_inner).remove(&name);
                    Ok(None)
                }
                found => Ok(Some(Arc::new(found?))),
            }
        };
        self.roles.get(&name, age, ask).await?.ok_or_else(unknown)
    }

    async fn try_open(&self, login: &Login<'_>, key: SessionKey, age: Age) -> Result<Opened, Failure> {
        let role = self.role(login.role, age).await?;
        let (subject, claims) = self.authenticate(&role, login).await?;
        let lifetime = login.web_identity.as_ref().map(|asked| asked.lifetime(&role.role, &claims)).transpose()?;
        let mut session = NewSession::new(&subject, key);
        session.limit_ms = lifetime.map(millis);
        self.logins.submit(&role.role.name, (Arc::clone(&role), session)).await?;
        let ttl = lifetime.unwrap_or(Duration::from_millis(role.role.ttl_ms.min(role.role.max_ttl_ms)));
        Ok(Opened { role, subject, ttl })
    }

    /// The subject of a credential, and its claims if it is a token.
    async fn authenticate(&self, role: &LoginRoleRecord, login: &Login<'_>) -> Result<(String, Value), Failure> {
        let Some(rule) = role.role.method.token_rule() else {
            if login.web_identity.is_some() {
                return Err(no_token());
            }
            let hash = secret_id_hash(login.credential);
            let found = role.secret_ids.iter().find(|(_, known)| **known == hash);
            let (subject, _) = found.ok_or_else(|| Failure::Refused("invalid role or secret ID".to_owned()))?;
            return Ok((subject.clone(), Value::Null));
        };
        jwt::check_strict(self.minter.strictness(), login.credential.trim())?;
        let issuer = self.issuers.of_role(&role.role.name, &rule.issuer)?;
        let settings = &issuer.settings;
        if let Some((own, _)) = settings.mount.as_ref().zip(login.mount).filter(|(own, asked)| own != asked) {
            return Err(Failure::Refused(format!("this role logs in at auth/{own}")));
        }
        let audiences = [&rule.audience].into_iter().chain(&settings.other_audiences).map(String::as_str);
        let expected = Expected {
            issuer: Some(&rule.issuer),
            audiences: audiences.collect(),
            algorithms: &[],
            leeway_s: LEEWAY_S,
            is_reviewed: settings.token_review.is_some() && matches!(role.role.method, LoginMethod::Kubernetes(_)),
            needs_key_id: false,
        };
        let signed = jwt::verify(&issuer, &expected, login.credential).await?;
        let required = Rule::of_login_role(rule, &expected.audiences);
        let Accepted { subject, claims } = required.check(signed, login.user_info.as_ref(), login.nonce)?;
        if claims.get("kubernetes.io").is_some() && self.issuers.may_miss_review(&rule.issuer) {
            let message = "the agent has a `token_review`, but no [[login.issuer]] whose `url` is this role's issuer";
            return Err(Failure::IssuerDown(Error::new(ErrorCode::Unreachable, message)));
        }
        // This check comes last, so that unauthenticated callers cause no requests to the API server.
        if let Some(review) = &settings.token_review {
            Reviewer::of(review).user(login.credential.trim(), &expected.audiences).await?;
        }
        // Some providers never send that claim, so its absence cannot be refused.
        if required.is_email_verified(&claims).is_none() {
            self.warn_once(format!(
                "login role {} trusts `email` in a token without `email_verified`: if people can choose their address, \
                 require `--claim email_verified=true` or use another claim",
                role.role.name
            ));
        }
        Ok((subject, claims))
    }
}

fn no_token() -> Failure {
    Failure::Refused("this login role takes a secret id, not a token".to_owned())
}

/// Whether the cluster refused a session because the role has changed since it was read.
fn is_outdated(error: &Error) -> bool {
    matches!(error.code(), ErrorCode::WrongState | ErrorCode::PermissionDenied) && !error.may_take_effect()
}
