//! An owner, as an agent that has its identity sees it (`docs/spec/delegation.md`).

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use symbolon_client::delegation::{
    Delegate, Delegations, Entity, ExternalGroup, Record, RecordId, folded_name, shown_name,
};
use symbolon_client::{Client, Error, Name, now_ms};
use symbolon_files::escape;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::limits::POLICIES_OF_TOKEN;

use super::acl::{self, Acl, Alias, Compiler, Facts, Policy};
use super::methods::Methods;
use super::revised::Revised;
use crate::backend::{Age, Backend, Cache};
use crate::base::config::IssuerSettings;

/// How often the groups are read again, whatever the revision: a list does not say at which revision it was read.
const GROUPS_MS: u64 = 60_000;
const ALIAS_CHANGED: &str = "the alias of one of the token's groups was changed or deleted: log in again";

type Policies = Arc<[Arc<Policy>]>;

pub(crate) struct Delegator {
    backend: Arc<Backend>,
    /// A backend whose reads a majority confirms. Every input to a delegated call's decision is read through it, so
    /// that no single node can widen access.
    pub(crate) majority: Arc<Backend>,
    revision: Cache<(), u64>,
    compiler: Compiler,
    policies: Revised<BTreeSet<Name>, u64, Policies>,
    groups: Revised<(), (u64, u64), Arc<Vec<ExternalGroup>>>,
    /// The entity alias of each session, by the session's identity. An alias never changes.
    aliases: Revised<[u8; 32], (), Option<Arc<Alias>>>,
    pub(crate) methods: Methods,
}

/// The data that determines a session's groups, and fills its group templates.
struct Membership {
    /// All of the owner's groups.
    groups: Arc<Vec<ExternalGroup>>,
    alias: Arc<Alias>,
}

impl Membership {
    fn groups(&self) -> impl Iterator<Item = &ExternalGroup> {
        groups_of(&self.groups, &self.alias.entity)
    }

    fn policies(&self) -> impl Iterator<Item = Name> {
        self.groups().flat_map(|group| &group.policies).cloned()
    }
}

/// The owner's groups that an entity joined at its login.
pub(crate) fn groups_of<'a>(
    groups: &'a [ExternalGroup],
    entity: &'a Entity,
) -> impl Iterator<Item = &'a ExternalGroup> {
    groups.iter().filter(|group| entity.groups.contains_key(&group.id))
}

/// The lower-case name of a group's alias, if the alias is at this mount. Vault ignores its case.
pub(crate) fn folded_alias(group: &ExternalGroup, mount: &Name) -> Option<String> {
    group.alias.as_ref().filter(|alias| alias.mount == *mount).map(|alias| folded_name(&alias.name))
}

/// Whether a read of an owner's records failed because the client is not an owner.
pub(crate) fn is_no_owner(error: &Error) -> bool {
    matches!(error.code(), ErrorCode::PermissionDenied | ErrorCode::UnknownClient | ErrorCode::InvalidArgument)
}

impl Delegator {
    pub(crate) fn new(backend: &Arc<Backend>, issuers: Vec<IssuerSettings>) -> Result<Arc<Self>, Error> {
        Ok(Arc::new(Self {
            backend: Arc::clone(backend),
            majority: backend.by_majority(),
            revision: Cache::default(),
            compiler: Compiler::default(),
            policies: Revised::default(),
            groups: Revised::default(),
            aliases: Revised::default(),
            methods: Methods::new(issuers)?,
        }))
    }

    pub(crate) const fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    /// The owner's records and sessions, accessed with the rights of `client`.
    pub(crate) async fn seen_by(&self, client: Client) -> Result<Delegations, Error> {
        let Some(caller) = self.majority.caller(Age::Recent).await? else {
            let message = "policies and auth methods need state version 4: run `symbolon cluster upgrade`";
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        };
        Ok(Delegations::new(client, Name::new(&caller.label).map_err(Refusal::from)?))
    }

    /// The owner's records and sessions, accessed with its own identity.
    pub(crate) async fn own(&self) -> Result<Delegations, Error> {
        self.seen_by(self.backend.patient_client()).await
    }

    /// Warns if the cluster does not consider this identity an owner. The agent serves anyway, because that may change.
    pub(crate) async fn warn_unless_owner(self: Arc<Self>) {
        if let Err(error) = async { self.own().await?.show(BTreeSet::new()).await }.await
            && is_no_owner(&error)
        {
            tracing::warn!("`delegator = true` has no effect yet: {}", escape::line(error.message()));
        }
    }

    /// The owner's records and sessions, with reads that a majority of the voters confirms.
    pub(crate) async fn confirmed(&self) -> Result<Delegations, Error> {
        self.seen_by(self.backend.client().by_majority()).await
    }

    /// The revision of the owner's policies and groups, as it was at most a second ago.
    async fn revision(&self) -> Result<u64, Error> {
        let current = || async { Ok(Some(self.confirmed().await?.show(BTreeSet::new()).await?.revision)) };
        Ok(self.revision.get(&(), Age::Recent, current).await?.unwrap_or(u64::MAX))
    }

    /// Whether the owner has allowed its policies to grant administration.
    pub(crate) async fn is_administered_by_policy(&self) -> Result<bool, Error> {
        Ok(Box::pin(self.confirmed().await?.administration()).await?.is_some())
    }

    /// The owner's external groups, as they were at most a second ago.
    pub(crate) async fn groups(&self) -> Result<Arc<Vec<ExternalGroup>>, Error> {
        let revision = (self.revision().await?, now_ms() / GROUPS_MS);
        let fetch = || async { Ok((revision, Arc::new(self.confirmed().await?.groups().await?))) };
        self.groups.get(&(), revision, fetch).await
    }

    /// The entity alias from the login of a session, or of its oldest ancestor.
    pub(crate) async fn alias(&self, identity: PublicKey, delegate: &Delegate) -> Result<Option<Arc<Alias>>, Error> {
        let Some(login) = &delegate.login else { return Ok(None) };
        let fetch = || async {
            let records = self.confirmed().await?;
            // A session ends with its mount. So if it still has an entity, the accessor cannot be that of a newer
            // mount.
            let Some(accessor) = records.accessor(&login.mount).await? else { return Ok(((), None)) };
            match records.entity(identity).await {
                Err(error) if error.code() == ErrorCode::NotFound => {
                    Err(Error::new(ErrorCode::PermissionDenied, "invalid token"))
                }
                entity => Ok(((), entity?.map(|entity| Arc::new(Alias { accessor, entity })))),
            }
        };
        self.aliases.get(identity.as_bytes(), (), fetch).await
    }

    /// The group membership of a session. `None` unless it has logged in and the owner has groups.
    async fn membership(&self, identity: PublicKey, delegate: &Delegate) -> Result<Option<Membership>, Error> {
        let Some(login) = &delegate.login else { return Ok(None) };
        let groups = self.groups().await?;
        if groups.is_empty() {
            return Ok(None);
        }
        let Some(alias) = self.alias(identity, delegate).await? else { return Ok(None) };
        // Keeping such a group would keep its grants, and leaving it out would lift its denials.
        let has_changed =
            |group: &ExternalGroup| folded_alias(group, &login.mount).as_ref() != alias.entity.groups.get(&group.id);
        if groups_of(&groups, &alias.entity).any(has_changed) {
            return Err(Error::new(ErrorCode::PermissionDenied, ALIAS_CHANGED));
        }
        Ok(Some(Membership { groups, alias }))
    }

    /// The rules of the session with this identity, as they were at most a second ago.
    pub(crate) async fn acl(&self, identity: PublicKey, delegate: &Delegate) -> Result<Acl, Error> {
        let membership = self.membership(identity, delegate).await?;
        let policies = match &membership {
            Some(member) => self.policies(&member.policies().chain(delegate.policies.clone()).collect()).await?,
            None => self.policies(&delegate.policies).await?,
        };
        let is_templated = policies.iter().any(|policy| policy.is_templated());
        let alias = if is_templated { self.alias(identity, delegate).await? } else { None };
        let groups = membership.iter().filter(|_| is_templated).flat_map(Membership::groups).collect();
        Ok(Acl::new(policies, &Facts { alias: alias.as_deref(), groups }))
    }

    /// The compiled policies with these names. Names without a policy are skipped.
    async fn policies(&self, names: &BTreeSet<Name>) -> Result<Policies, Error> {
        self.policies.get(names, self.revision().await?, || self.fetch_policies(names)).await
    }

    async fn fetch_policies(&self, names: &BTreeSet<Name>) -> Result<(u64, Policies), Error> {
        let records = self.confirmed().await?;
        let default = names.iter().find(|name| name.as_str() == acl::DEFAULT);
        let mut texts: HashMap<_, _> =
            default.map(|name| (name.clone(), acl::DEFAULT_TEXT.to_owned())).into_iter().collect();
        let mut revision = u64::MAX;
        for ids in Vec::from_iter(names.iter().cloned().map(RecordId::Policy)).chunks(POLICIES_OF_TOKEN) {
            let shown = records.show(ids.iter().cloned().collect()).await?;
            revision = revision.min(shown.revision);
            for stored in shown.records {
                if let Record::Policy(policy) = stored.record {
                    texts.insert(policy.name, policy.text);
                }
            }
        }
        let mut policies = Vec::new();
        for (name, text) in &texts {
            // Skipping a policy that does not compile could skip a `deny`, so the token is refused instead.
            policies.push(self.compiler.compile(text).map_err(|problem| {
                let message = format!("this agent cannot enforce policy `{}`: {problem}", shown_name(name));
                Error::new(ErrorCode::PermissionDenied, message)
            })?);
        }
        Ok((revision, policies.into()))
    }
}
