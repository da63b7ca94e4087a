//! One login: finds its mount and role, limits failures, and opens the session.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError};
use std::time::Instant;

use serde::Serialize;
use serde::de::DeserializeOwned;
use symbolon_client::delegation::{
    AuthMethod, AuthMount, AuthRole, Collection, Entity, NewToken, Record, RecordId, Stored, stored_name,
};
use symbolon_client::logins::SessionKey;
use symbolon_client::oidc::SignIn;
use symbolon_client::{Error, Name};
use symbolon_files::escape;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::secret_id_hash;
use zeroize::Zeroizing;

use super::entity::{self, ShownEntity};
use super::lifetime::Lifetime;
use super::settings::{MountSettings, Subject, TokenSettings, admits, parse};
use super::{Sought, approle, jwt, kubernetes};
use crate::auth::delegator::{Delegator, is_no_owner};
use crate::auth::login::jwt::check_strict;
use crate::auth::login::limiter::{Source, network};
use crate::auth::login::{Failure, Login, refused};
use crate::auth::sessions::{Minter, Purpose};
use crate::backend::Age;
use crate::base::metrics::{METRICS, Outcome};

/// The most roles and secret ids that are remembered as valid.
const KNOWN: usize = 65_536;
/// How often a login is checked again because its role has changed.
const ATTEMPTS: usize = 3;

/// An auth mount.
pub(crate) struct Mount {
    delegator: Arc<Delegator>,
    stored: Stored,
    record: AuthMount,
}

/// A role of an auth mount.
pub(crate) struct Role {
    stored: Arc<Stored>,
    record: AuthRole,
}

/// A delegated session that was opened.
pub(crate) struct Granted {
    pub(crate) text: Zeroizing<String>,
    pub(crate) policies: BTreeSet<Name>,
    pub(crate) token: NewToken,
    pub(crate) entity: ShownEntity,
    pub(crate) warnings: Vec<String>,
}

impl Mount {
    /// The mount at a path in a tenant, if one of these owners has it.
    pub(crate) async fn find(
        owners: &[Arc<Delegator>],
        tenant: Option<&str>,
        path: &str,
    ) -> Result<Option<Self>, Error> {
        for delegator in owners {
            let Some(mount) = Self::of(delegator, path, Age::Recent).await? else { continue };
            if delegator.majority.tenant().await?.as_ref().map(|own| own.name().as_str()) == tenant {
                return Ok(Some(mount));
            }
        }
        Ok(None)
    }

    async fn of(delegator: &Arc<Delegator>, path: &str, age: Age) -> Result<Option<Self>, Error> {
        let list = || async {
            let mounts = async { delegator.own().await?.list(&Collection::Mounts).await };
            // The state version is cached as long as the mounts, so fetching both at once adds no latency to a login.
            match tokio::join!(mounts, entity::is_supported(delegator)).0 {
                // A client that is no longer an owner must not stop logins at other owners' mounts.
                Err(error) if is_no_owner(&error) => Ok(Some(Arc::default())),
                listed => Ok(Some(Arc::new(listed?))),
            }
        };
        let mounts = delegator.methods.mounts.get(&(), age, list).await?.unwrap_or_default();
        Ok(mounts.iter().find_map(|stored| match &stored.record {
            Record::Mount(record) if record.path.as_str() == path => {
                Some(Self { delegator: Arc::clone(delegator), stored: stored.clone(), record: record.clone() })
            }
            _ => None,
        }))
    }

    pub(crate) const fn method(&self) -> AuthMethod {
        self.record.method
    }

    /// The PKCE verifier of a sign-in, which no other mount can finish.
    pub(crate) fn verifier(&self, state: &str, client_nonce: &str) -> Zeroizing<String> {
        Minter::of_orphans(&self.delegator).verifier(&format!("{} {state}", self.record.path), client_nonce)
    }

    fn config<T: Serialize + DeserializeOwned>(&self) -> Result<T, Failure> {
        let config = parse::<MountSettings>(&self.record.settings)?.config()?;
        config.map_or_else(|| refused("could not load configuration: write the mount's `config` first"), Ok)
    }

    /// The role to use when a login names none.
    pub(crate) fn default_role(&self) -> Option<String> {
        let config = self.config::<jwt::Config>().ok()?;
        Some(config.default_role).filter(|role| !role.is_empty())
    }

    /// The role that a login names. An address that keeps failing finds only those that were found before.
    pub(crate) async fn role(&self, peer: IpAddr, name: &str) -> Result<Option<Role>, Error> {
        let sought = Sought::Role(self.key(name));
        let found = self.look_up(&self.source(peer, None), &sought, self.fetch_role(name, Age::Recent)).await?;
        self.remember(sought, found.is_some());
        Ok(found)
    }

    /// Runs the lookup `ask`, unless the source is over its limit of failures and `sought` was not found before.
    async fn look_up<T>(
        &self,
        source: &Source,
        sought: &Sought,
        ask: impl Future<Output = Result<Option<T>, Error>>,
    ) -> Result<Option<T>, Error> {
        let methods = &self.delegator.methods;
        if methods.known.lock().unwrap_or_else(PoisonError::into_inner).contains(sought) {
            return ask.await;
        }
        let _turn = methods.searches.acquire().await;
        if methods.limits.logins.allows(source, Instant::now()) { ask.await } else { Ok(None) }
    }

    fn remember(&self, sought: Sought, is_valid: bool) {
        let mut known = self.delegator.methods.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= KNOWN {
            known.clear();
        }
        _ = if is_valid { known.insert(sought) } else { known.remove(&sought) };
    }

    /// The source that a failure counts against.
    fn source(&self, peer: IpAddr, role: Option<&Role>) -> Source {
        let in_mount =
            |name: &Name| Name::new(&format!("{}/{name}", self.record.path)).unwrap_or_else(|_| name.clone());
        (network(peer), role.map(|role| in_mount(&role.record.name)))
    }

    /// The cache key of a role. Vault ignores the case of a role's name, but not of a role id.
    fn key(&self, name: &str) -> (Name, String) {
        let stored = stored_name(name).filter(|_| self.method() != AuthMethod::AppRole && name.trim() == name);
        (self.record.path.clone(), stored.map_or_else(|| name.to_owned(), |stored| stored.to_string()))
    }

    async fn fetch_role(&self, name: &str, age: Age) -> Result<Option<Role>, Error> {
        let key = self.key(name);
        let find = || async { Ok(self.delegator.own().await?.find_role(&key.0, &key.1).await?.map(Arc::new)) };
        Ok(self.delegator.methods.roles.get(&key, age, find).await?.and_then(|stored| match &stored.record {
            // Only one node has answered, so check that it returned the requested role.
            Record::Role(record) if record.mount == key.0 && record.login_name() == key.1 => {
                Some(Role { record: record.clone(), stored })
            }
            _ => None,
        }))
    }

    /// Counts a login under an unknown role. The name is not logged, because it may be a misplaced secret.
    pub(crate) fn unknown_role(&self, peer: IpAddr) -> Failure {
        let reason = if self.method() == AuthMethod::AppRole { approle::INVALID } else { "invalid role name" };
        METRICS.logins.count(Outcome::Refused);
        self.limited(peer, None, Failure::Invalid(reason.to_owned()))
    }

    fn limited(&self, peer: IpAddr, role: Option<&Role>, failure: Failure) -> Failure {
        if self.delegator.methods.limits.logins.admits_failure(self.source(peer, role), Instant::now()) {
            let role = role.map_or("an unknown role", |role| role.record.name.as_str());
            let reason = escape::line(&failure.to_string());
            tracing::warn!("a login at auth/{} as {role} from {peer} failed: {reason}", self.record.path);
            return failure;
        }
        if failure.outcome() == Outcome::Refused { Failure::Limited } else { failure }
    }

    /// Makes a call to another server, unless too many have failed: anybody can cause one.
    pub(crate) async fn call<T>(
        &self,
        peer: IpAddr,
        role: &Role,
        call: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        self.delegator.methods.limits.call(self.source(peer, Some(role)), call).await
    }

    /// The OIDC application with which users of a role sign in, if the role allows this redirect.
    pub(crate) async fn sign_in(&self, role: &Role, redirect_uri: &str) -> Result<SignIn, Failure> {
        if !matches!(self.method(), AuthMethod::Jwt | AuthMethod::Oidc) {
            return refused("this auth method has no sign-in");
        }
        let settings: jwt::RoleSettings = parse(&role.record.settings)?;
        let sign_in = self.config::<jwt::Config>()?.sign_in(&self.delegator.methods.servers, &settings).await?;
        if !settings.allows_redirect(redirect_uri) {
            return refused("`redirect_uri` is not among the role's `allowed_redirect_uris`");
        }
        Ok(sign_in)
    }

    /// Checks a login, and opens its session.
    pub(crate) async fn log_in(&self, role: &Role, login: &Login<'_>) -> Result<Granted, Failure> {
        let mut granted = Box::pin(self.try_log_in(role, login)).await;
        for _ in 1..ATTEMPTS {
            if !matches!(&granted, Err(Failure::Unavailable(error)) if error.code() == ErrorCode::WrongState) {
                break;
            }
            let Some(mount) = Self::of(&self.delegator, self.record.path.as_str(), Age::Fresh).await? else { break };
            let Some(role) = mount.fetch_role(login.role, Age::Fresh).await? else { break };
            granted = Box::pin(mount.try_log_in(&role, login)).await;
        }
        METRICS.logins.count(granted.as_ref().map_or_else(Failure::outcome, |_| Outcome::Ok));
        let name = &role.record.name;
        let granted = granted.map_err(|failure| self.limited(login.peer, Some(role), failure))?;
        let NewToken { subject, identity, .. } = &granted.token;
        let subject = escape::line(subject);
        let Self { record: AuthMount { path, .. }, .. } = self;
        tracing::info!("{subject} logged in at auth/{path} as {name} from {}: session {}", login.peer, identity.public);
        Ok(granted)
    }

    async fn try_log_in(&self, role: &Role, login: &Login<'_>) -> Result<Granted, Failure> {
        let (subject, settings) = self.authenticate(role, login).await?;
        // As in Vault, an AppRole may log in for a machine elsewhere: its secret id has networks of its own.
        if self.method() != AuthMethod::AppRole && !admits(&settings.token_bound_cidrs, login.peer) {
            return Err(Failure::Refused(format!("source address {} unauthorized by CIDR restrictions", login.peer)));
        }
        let entity = self.entity(&subject).await?;
        let is_member = entity.as_ref().is_some_and(|entity| !entity.groups.is_empty());
        let purpose = if is_member { Purpose::GroupMember } else { Purpose::Delegated };
        let (text, identity) = Minter::of_orphans(&self.delegator).mint(purpose);
        let lifetime = Lifetime::of_role(&settings, &parse(&self.record.settings)?);
        let token = settings.token(&lifetime, SessionKey::of(&identity), &subject);
        // Entities and tokens without an end both came with state version 5.
        let is_at_version_5 = entity.is_some();
        let end = lifetime.end(is_at_version_5);
        let secret_id = role.record.role_id.as_ref().map(|_| secret_id_hash(login.credential));
        let checked = self.stored.requirements(&role.stored);
        let records = self.delegator.own().await?;
        let mut shown = ShownEntity::default();
        let opened = match entity {
            Some(entity) => {
                // First, so that no secret id is spent on a login that then fails.
                shown = ShownEntity::of(&self.delegator, &self.record.path, &entity).await?;
                records.log_in_as(&role.record, checked, secret_id, token.clone(), end, entity).await
            }
            None => records.log_in(&role.record, checked, secret_id, token.clone()).await,
        };
        match opened {
            Err(error) if error.code() == ErrorCode::NotFound => refused(approle::INVALID),
            Err(error) => Err(error.into()),
            Ok(()) => {
                let policies = role.record.policies.clone();
                Ok(Granted { text, policies, token, entity: shown, warnings: lifetime.warnings(end) })
            }
        }
    }

    /// A subject's entity with only the groups that exist here. `None` below state version 5.
    async fn entity(&self, subject: &Subject) -> Result<Option<Entity>, Error> {
        if !entity::is_supported(&self.delegator).await? {
            return Ok(None);
        }
        let groups = entity::groups_for(&self.delegator, &self.record.path, &subject.claimed_groups).await?;
        Ok(Some(Entity { groups, ..subject.entity.clone() }))
    }

    async fn authenticate(&self, role: &Role, login: &Login<'_>) -> Result<(Subject, TokenSettings), Failure> {
        let servers = &self.delegator.methods.servers;
        let record = &role.record;
        if self.method() != AuthMethod::AppRole {
            check_strict(self.delegator.backend().client().trust().strictness(), login.credential.trim())?;
        }
        match self.method() {
            AuthMethod::AppRole => {
                let hash = secret_id_hash(login.credential);
                let id = RecordId::SecretId(record.mount.clone(), record.name.clone(), hash);
                // A majority must confirm the secret id, because the cluster does not check its networks again.
                let delegations = self.delegator.seen_by(self.delegator.backend().client().by_majority()).await?;
                let source = self.source(login.peer, Some(role));
                let sought = Sought::SecretId(hash);
                let checked = match self.look_up(&source, &sought, delegations.get(&id)).await? {
                    Some(Stored { record: Record::SecretId(secret_id), .. }) => {
                        parse::<approle::RoleSettings>(&record.settings)?.check(record, &secret_id, login.peer)
                    }
                    _ => refused(approle::INVALID),
                };
                self.remember(sought, checked.is_ok());
                checked
            }
            AuthMethod::Kubernetes => {
                let settings: kubernetes::RoleSettings = parse(&record.settings)?;
                let config = self.config()?;
                settings.check_claims(&config, login.credential)?;
                let review = settings.review(record, &config, servers, login.credential);
                Ok((self.call(login.peer, role, review).await?, settings.token))
            }
            AuthMethod::Jwt | AuthMethod::Oidc => {
                let settings: jwt::RoleSettings = parse(&record.settings)?;
                Ok((settings.verify(record, &self.config()?, servers, login).await?, settings.token))
            }
            _ => refused("this agent does not know the mount's method"),
        }
    }
}
