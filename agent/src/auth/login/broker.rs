//! The broker: finds the role of a login, limits failures, and opens the session.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;
use symbolon_client::batch::batcher::Batcher;
use symbolon_client::logins::{LoginRoleRecord, NewSession, SessionKey, TokenRule};
use symbolon_client::oidc::{DEFAULT_SCOPE, Discovery, SignIn, Web};
use symbolon_client::{Error, Name, millis};
use symbolon_files::escape;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::secret_id_hash;
use zeroize::Zeroizing;

use super::failure::Failure;
use super::issuers::Issuers;
use super::jwt::{self, Nonce};
use super::limiter::{Limiter, Source, network};
use super::token_review;
use super::web_identity::WebIdentity;
use crate::auth::sessions::Minter;
use crate::backend::{Age, Backend, Cache, LogIn};
use crate::base::config::{ConsoleSettings, LoginSettings};
use crate::base::files::read_secret;
use crate::base::metrics::{METRICS, Outcome};

/// What an agent without a broker answers.
pub(crate) const NO_BROKER: &str = "this agent serves no logins: start it with --broker, or configure [login]";
const UNKNOWN_ROLE: &str = "there is no such login role, or this agent is not its broker";

/// A request to log in.
pub(crate) struct Login<'a> {
    pub(crate) peer: IpAddr,
    pub(crate) role: &'a str,
    /// A signed token or a secret id.
    pub(crate) credential: &'a str,
    pub(crate) nonce: Nonce<'a>,
    /// For a login through STS.
    pub(crate) web_identity: Option<WebIdentity<'a>>,
}

/// A session that was opened.
pub(crate) struct Opened {
    pub(crate) role: Arc<LoginRoleRecord>,
    pub(crate) subject: String,
    /// How long it lasts unless it is renewed.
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
    /// By issuer.
    client_secrets: HashMap<String, Zeroizing<String>>,
    roles: Cache<Name, Arc<LoginRoleRecord>>,
    /// The roles that it brokers. Asking for any other counts against one limit.
    listed: Mutex<HashSet<Name>>,
    /// Whether that list is recent.
    listing: Cache<(), ()>,
    /// The warnings about its set-up that it has logged.
    warned: Mutex<HashSet<String>>,
    limiter: Limiter,
    exchanges: Limiter,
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
        let mut client_secrets = HashMap::new();
        for issuer in &settings.issuers {
            client_secrets.extend(read(&issuer.client_secret_file)?.map(|secret| (issuer.url.clone(), secret)));
        }
        Ok(Self {
            client_secrets,
            minter: Minter::new(&backend, &[]),
            logins: Batcher::new(backend.client()),
            issuers: Issuers::new(settings.issuers)?,
            roles: Cache::default(),
            listed: Mutex::default(),
            listing: Cache::default(),
            warned: Mutex::default(),
            limiter: Limiter::default(),
            exchanges: Limiter::default(),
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

    /// A client for an issuer, and its endpoints.
    pub(crate) async fn discover(&self, issuer: &str) -> Result<(Web, Discovery), Error> {
        let issuer = self.issuers.named(issuer);
        Ok((issuer.web(), issuer.discovery().await?))
    }

    /// The application with which the people of a role sign in for a Vault token.
    pub(crate) async fn sign_in(&self, peer: IpAddr, role: &str) -> Result<SignIn, Failure> {
        let rule = self.token_rule(peer, role).await?;
        let (web, discovery) = self.discover(&rule.issuer).await?;
        let secret = self.issuers.entry(&rule.issuer).and_then(|entry| self.client_secrets.get(&entry.url));
        Ok(SignIn::new(web, discovery, (&rule.audience, secret.map(|secret| secret.as_str())), DEFAULT_SCOPE))
    }

    /// Exchanges a code for a token, unless too many exchanges have failed: each is a call to the issuer.
    pub(crate) async fn exchange<T>(
        &self,
        peer: IpAddr,
        role: &str,
        exchange: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Failure> {
        if !self.exchanges.allows(&self.source(peer, role), Instant::now()) {
            return Err(Failure::Limited);
        }
        exchange.await.map_err(|error| {
            self.exchanges.admits_failure(self.source(peer, role), Instant::now());
            self.logged(peer, role, Failure::Unavailable(error))
        })
    }

    fn source(&self, peer: IpAddr, role: &str) -> Source {
        (network(peer), Name::new(role).ok().filter(|role| self.is_listed(role)))
    }

    fn is_listed(&self, role: &Name) -> bool {
        self.listed.lock().unwrap_or_else(PoisonError::into_inner).contains(role)
    }

    fn warn_once(&self, warning: String) {
        if self.warned.lock().unwrap_or_else(PoisonError::into_inner).insert(warning.clone()) {
            tracing::warn!("{warning}");
        }
    }

    /// An unknown role is not named: it may be a misplaced secret.
    fn logged(&self, peer: IpAddr, role: &str, failure: Failure) -> Failure {
        let shown = self.source(peer, role).1.map_or_else(|| "an unknown role".to_owned(), |role| role.to_string());
        tracing::warn!("a login as {shown} from {peer} failed: {}", escape::line(&failure.to_string()));
        failure
    }

    /// Runs a step with what is cached. Within the limit, a refusal is logged, and first checked against the cluster's
    /// state: the role may just have been changed.
    async fn limited<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        peer: IpAddr,
        role: &str,
        step: impl Fn(Age) -> F,
    ) -> Result<T, Failure> {
        let is_within_limit = || self.limiter.admits_failure(self.source(peer, role), Instant::now());
        match step(Age::Recent).await {
            Ok(done) => return Ok(done),
            Err(Failure::Unavailable(error)) if is_outdated(&error) => {}
            Err(failure @ (Failure::IssuerDown(_) | Failure::Unavailable(_))) => {
                return Err(if is_within_limit() { self.logged(peer, role, failure) } else { failure });
            }
            Err(_) if is_within_limit() => {}
            Err(_) => return Err(Failure::Limited),
        }
        step(Age::Fresh).await.map_err(|failure| self.logged(peer, role, failure))
    }

    async fn role(&self, name: &str, age: Age) -> Result<Arc<LoginRoleRecord>, Failure> {
        let unknown = || Failure::Refused(UNKNOWN_ROLE.to_owned());
        let name = Name::new(name).map_err(|_| unknown())?;
        let client = self.minter.owner().client();
        // A mistyped role id may be a secret, and so must not reach the nodes' logs.
        if !self.is_listed(&name) {
            let list = async {
                let records = client.login_roles().await?;
                let rules = records.iter().filter_map(|record| record.role.method.token_rule());
                for url in self.issuers.unused_entries(rules.map(|rule| rule.issuer.as_str())) {
                    let url = escape::excerpt(url);
                    self.warn_once(format!("[[login.issuer]] {url} is not used: no login role has this issuer"));
                }
                let names = records.into_iter().map(|record| record.role.name).collect();
                *self.listed.lock().unwrap_or_else(PoisonError::into_inner) = names;
                Ok(Some(()))
            };
            self.listing.get(&(), age, list).await?;
            self.is_listed(&name).then_some(()).ok_or_else(unknown)?;
        }
        let ask = async {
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
        let claims = jwt::verify(&self.issuers.named(&rule.issuer), rule, login.credential).await?;
        let subject = jwt::subject(rule, &claims, login.nonce)?;
        if claims.get("kubernetes.io").is_some() && self.issuers.may_miss_review(&rule.issuer) {
            let message = "the agent has a `token_review`, but no [[login.issuer]] whose `url` is this role's issuer";
            return Err(Failure::IssuerDown(Error::new(ErrorCode::Unreachable, message)));
        }
        if let Some(review) = self.issuers.entry(&rule.issuer).and_then(|entry| entry.token_review.as_ref()) {
            token_review::check(review, login.credential.trim(), &rule.audience).await?;
        }
        // Some providers never send that claim, so its absence cannot be refused.
        if jwt::is_email_verified(rule, &claims).is_none() {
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
    Failure::Refused("this login role takes a secret id, and no token".to_owned())
}

/// Whether the cluster refused a session because the role has changed since it was read.
fn is_outdated(error: &Error) -> bool {
    matches!(error.code(), ErrorCode::WrongState | ErrorCode::PermissionDenied) && !error.may_take_effect()
}
