//! An owner's ACL policies, auth methods and delegated sessions (`docs/spec/delegation.md`), for the agent and the command
//! line. They need state version 4. Any release may change this module.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, Name};
use symbolon_protocol::identity::PublicKey;
pub use symbolon_protocol::internal::delegation::{
    Accessor, AclPolicy, Administration, AuthMethod, AuthMount, AuthRole, Authored, Authors, Collection, Delegate,
    Entity, ExternalGroup, GroupAlias, LoggedIn, NewToken, Record, RecordId, SecretId, Shown, Stored, TokenDetails,
    TokenEnd, TokenKind,
};
use symbolon_protocol::internal::delegation::{Delegation, DelegationCommand, login_name_hash};
use symbolon_protocol::limits::DELEGATION_CACHE_MS;
use symbolon_protocol::request::DataGrant;
use symbolon_protocol::state::sessions::Session;
use symbolon_protocol::wire::Wire;

use super::registry::if_supported;
pub use super::vault_names::{folded_name, shown_name, stored_name};
use crate::access::logins::session_pages;
use crate::access::policies::AccessChange;
use crate::base::clock::millis;
use crate::base::error::Error;
use crate::transport::client::Client;

/// The text of the ACL policy `default`, until an owner writes another.
pub const DEFAULT_POLICY: &str = include_str!("default-policy.hcl");

/// A handle for one owner's ACL policies, auth mounts, groups and tokens.
///
/// Every method fails with `permission_denied` unless the owner has the role `delegator`, and can fail with the
/// [general errors](Client#the-error-table).
pub struct Delegations {
    client: Client,
    owner: Name,
}

/// An auth mount and all its roles.
pub struct MountWithRoles {
    /// The mount.
    pub mount: AuthMount,
    /// The mount's roles, in order.
    pub roles: Vec<AuthRole>,
}

/// The `settings` of an external group.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GroupSettings {
    /// The group's name, as it was given.
    pub name: String,
    /// Vault's `metadata`.
    pub metadata: BTreeMap<String, String>,
}

impl GroupSettings {
    /// Parses a group's settings; `None` if a later release has written them.
    #[must_use]
    pub fn of(group: &ExternalGroup) -> Option<Self> {
        serde_json::from_str(&group.settings).ok()
    }

    /// A group's name, or its id if that cannot be read.
    #[must_use]
    pub fn name_of(group: &ExternalGroup) -> String {
        Self::of(group).map_or_else(|| group.id.to_string(), |settings| settings.name)
    }
}

/// The accessor of each auth mount among some records. The record with its number must be among them, if there is one.
fn accessors_among(records: &[Stored]) -> BTreeMap<Name, String> {
    let mut numbers = BTreeMap::new();
    for stored in records {
        if let Record::Accessor(Accessor { mount, number }) = &stored.record {
            numbers.insert(mount, number);
        }
    }
    let mut accessors = BTreeMap::new();
    for Stored { record, created_index, .. } in records {
        if let Record::Mount(AuthMount { path, method, .. }) = record {
            let number = numbers.get(path).copied().unwrap_or(created_index);
            accessors.insert(path.clone(), format!("auth_{method}_{number:08x}"));
        }
    }
    accessors
}

/// Waits until every agent's cached records and mounts have expired.
pub async fn outlast_caches() {
    tokio::time::sleep(Duration::from_millis(DELEGATION_CACHE_MS)).await;
}

impl Client {
    /// The clients with the role `delegator`.
    #[doc(hidden)]
    pub async fn owners(&self) -> Result<Vec<Name>, Error> {
        let grants = if_supported(self.list_data_grants().await)?.into_iter();
        Ok(grants.filter(|(_, grants)| grants.contains(&DataGrant::delegator())).map(|(name, _)| name).collect())
    }
}

impl Delegations {
    /// Creates a handle for the records of `owner`. To change them, `client` must be the owner, one of its child
    /// sessions, or a token if policies may grant administration. Whoever may list clients can read them.
    #[must_use]
    pub const fn new(client: Client, owner: Name) -> Self {
        Self { client, owner }
    }

    fn command(&self, operation: Delegation) -> DelegationCommand {
        DelegationCommand { owner: self.owner.clone(), operation }
    }

    async fn ask<A: Wire>(&self, what: &str, operation: Delegation) -> Result<A, Error> {
        self.client.query_majority(what, self.client.prepare(self.command(operation))?).await
    }

    async fn commit(&self, operation: Delegation) -> Result<(), Error> {
        self.client.commit_command(self.command(operation)).await.map(drop)
    }

    async fn change(&self, operation: Delegation) -> Result<AccessChange, Error> {
        let change = self.client.change_access(&self.owner, self.command(operation)).await?;
        outlast_caches().await;
        Ok(change)
    }

    /// Reads up to 64 records, skipping those that do not exist, and the revision of the policies.
    pub async fn show(&self, ids: BTreeSet<RecordId>) -> Result<Shown, Error> {
        self.ask("records of an owner", Delegation::Show(ids)).await
    }

    /// Reads one record, if it exists.
    pub async fn get(&self, id: &RecordId) -> Result<Option<Stored>, Error> {
        let shown = self.show([id.clone()].into()).await?;
        Ok(shown.records.into_iter().find(|stored| stored.record.id() == *id))
    }

    /// The records of a collection, in order.
    pub async fn list(&self, collection: &Collection) -> Result<Vec<Stored>, Error> {
        let mut all: Vec<Stored> = Vec::new();
        loop {
            let after = all.last().map(|last| last.record.id());
            let operation = Delegation::List { collection: collection.clone(), after: after.clone() };
            let page: Vec<Stored> = self.ask("list of an owner's records", operation).await?;
            match page.last() {
                None => return Ok(all),
                Some(last) if Some(last.record.id()) <= after => {
                    return Err(Error::new(
                        ErrorCode::VerificationFailed,
                        "a node returned a page that does not advance the list",
                    ));
                }
                Some(_) => all.extend(page),
            }
        }
    }

    /// The auth mounts, in order.
    pub async fn mounts_with_roles(&self) -> Result<Vec<MountWithRoles>, Error> {
        let with_roles = async |mount: AuthMount| {
            let stored = self.list(&Collection::Roles(mount.path.clone())).await?.into_iter();
            let roles = stored.filter_map(|one| if let Record::Role(role) = one.record { Some(role) } else { None });
            Ok(MountWithRoles { mount, roles: roles.collect() })
        };
        let mut mounts = Vec::new();
        for stored in self.list(&Collection::Mounts).await? {
            if let Record::Mount(mount) = stored.record {
                mounts.push(with_roles(mount));
            }
        }
        try_join_all(mounts).await
    }

    /// The accessor of each auth mount, by its path.
    pub async fn accessors(&self) -> Result<BTreeMap<Name, String>, Error> {
        // In this order a mount that is created meanwhile is missing, and never has a wrong accessor.
        let mut records = self.list(&Collection::Mounts).await?;
        records.extend(if_supported(self.list(&Collection::Accessors).await)?);
        Ok(accessors_among(&records))
    }

    /// The accessor of one auth mount, if that exists.
    pub async fn accessor(&self, mount: &Name) -> Result<Option<String>, Error> {
        let id = RecordId::Mount(mount.clone());
        let both = self.show([id.clone(), RecordId::Accessor(mount.clone())].into()).await;
        let records = match if_supported(both.map(Some))? {
            Some(shown) => shown.records,
            None => Vec::from_iter(self.get(&id).await?),
        };
        Ok(accessors_among(&records).remove(mount))
    }

    /// The external groups, in the order of their ids. There are none below state version 5.
    pub async fn groups(&self) -> Result<Vec<ExternalGroup>, Error> {
        let stored = if_supported(self.list(&Collection::Groups).await)?.into_iter();
        Ok(stored.filter_map(|one| if let Record::Group(group) = one.record { Some(group) } else { None }).collect())
    }

    /// The subjects whose tokens wrote each auth mount, role and secret id, by a path that names it as Vault's API does.
    pub async fn authors(&self) -> Result<BTreeMap<String, Vec<String>>, Error> {
        let mut all = BTreeMap::new();
        for stored in if_supported(self.list(&Collection::Authors).await)? {
            if let Record::Authors(authors) = stored.record {
                let path = match authors.of.id() {
                    RecordId::Mount(mount) => format!("auth/{mount}"),
                    RecordId::Role(mount, role) => format!("auth/{mount}/role/{}", shown_name(&role)),
                    RecordId::SecretId(mount, role, hash) => {
                        format!("auth/{mount}/role/{}/secret-id/{hash}", shown_name(&role))
                    }
                    other => other.to_string(),
                };
                all.insert(path, authors.subjects.iter().map(ToString::to_string).collect());
            }
        }
        Ok(all)
    }

    /// The owner's consent that its policies may grant administration, if it has given it.
    pub async fn administration(&self) -> Result<Option<Stored>, Error> {
        if_supported(self.get(&RecordId::Administration).await)
    }

    /// The role that a login names: by its role id for AppRole, and else by its name. Only a hash of that is sent.
    pub async fn find_role(&self, mount: &Name, login_name: &str) -> Result<Option<Stored>, Error> {
        self.ask("auth role", Delegation::FindRole(mount.clone(), login_name_hash(login_name))).await
    }

    /// Stores any record but a secret id. It fails with `wrong_state` unless `before` and `parent` are still in force.
    pub async fn put(
        &self,
        record: Record,
        before: Option<&Stored>,
        parent: Option<&Stored>,
    ) -> Result<AccessChange, Error> {
        let replaces = before.map(Stored::digest);
        self.change(Delegation::Put { record, replaces, parent: parent.map(Stored::digest) }).await
    }

    /// Adds a secret id to a role. Agents do not cache secret ids.
    pub async fn add_secret_id(&self, secret_id: SecretId, role: &Stored) -> Result<(), Error> {
        let record = Record::SecretId(secret_id);
        self.commit(Delegation::Put { record, replaces: None, parent: Some(role.digest()) }).await
    }

    /// Removes a record and all below it, or fails with `not_found`.
    pub async fn remove(&self, id: RecordId) -> Result<AccessChange, Error> {
        self.change(Delegation::Remove(id)).await
    }

    /// Opens a session for a credential that meets the requirements with the digest `checked`. It fails with `wrong_state`
    /// if those have changed, and with `not_found` for a secret id that is not valid.
    pub async fn log_in(
        &self,
        role: &AuthRole,
        checked: Digest,
        secret_id: Option<Digest>,
        token: NewToken,
    ) -> Result<(), Error> {
        self.commit(Delegation::LogIn { mount: role.mount.clone(), role: role.name.clone(), checked, secret_id, token })
            .await
    }

    /// Like [`Self::log_in`], and also stores the subject's entity. Needs state version 5.
    pub async fn log_in_as(
        &self,
        role: &AuthRole,
        checked: Digest,
        secret_id: Option<Digest>,
        token: NewToken,
        end: TokenEnd,
        entity: Entity,
    ) -> Result<(), Error> {
        let AuthRole { mount, name, .. } = role.clone();
        self.commit(Delegation::LogInAs { mount, role: name, checked, secret_id, token, end, entity }).await
    }

    /// Opens a session with any policies, from state version 5 on. A delegated session needs the right to administer
    /// for this.
    pub async fn issue_token(
        &self,
        policies: BTreeSet<Name>,
        is_orphan: bool,
        token: NewToken,
        end: TokenEnd,
    ) -> Result<(), Error> {
        self.commit(Delegation::IssueToken { policies, is_orphan, token, end }).await
    }

    /// The entity of one of the owner's sessions. It never changes, and there is none below state version 5.
    pub async fn entity(&self, identity: PublicKey) -> Result<Option<Entity>, Error> {
        if_supported(self.ask("entity", Delegation::ShowEntity(identity)).await)
    }

    /// Opens a session with policies. A delegated session may do that too, with a subset of its own.
    pub async fn create_token(&self, policies: BTreeSet<Name>, is_orphan: bool, token: NewToken) -> Result<(), Error> {
        self.commit(Delegation::CreateToken { policies, is_orphan, token }).await
    }

    /// One of the owner's sessions.
    pub async fn token(&self, identity: PublicKey) -> Result<Option<Session>, Error> {
        match self.ask("session", Delegation::ShowToken(identity)).await {
            Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
            found => found.map(Some),
        }
    }

    /// Lists the owner's sessions after an identity, and stops once it has more than `limit`.
    pub async fn tokens(&self, after: Option<PublicKey>, limit: usize) -> Result<Vec<Session>, Error> {
        let page = |after| async move {
            self.client
                .query_list("list of sessions", self.client.prepare(self.command(Delegation::ListTokens(after)))?)
                .await
        };
        session_pages(after, limit, page).await
    }

    /// Extends one of the owner's sessions to `ttl` from now, or as far as its limits allow.
    pub async fn renew_token(&self, identity: PublicKey, ttl: Duration) -> Result<(), Error> {
        self.commit(Delegation::RenewToken(identity, millis(ttl))).await
    }

    /// Revokes one of the owner's sessions and its children, or fails with `not_found`.
    pub async fn revoke_token(&self, identity: PublicKey) -> Result<AccessChange, Error> {
        self.client.change_access(&self.owner, self.command(Delegation::RevokeToken(identity))).await
    }
}
