//! The roles that clients have for encryption, derivation and secrets.

use std::collections::BTreeSet;

use super::policy::Subject;
use super::principals::Rights;
use super::{clients, delegation};
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, Transaction};
use crate::base::wire::{decode, encode};
use crate::command::request::{DataGrant, DataRole, GrantCommand};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::secret::SecretPath;
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::rules::Rules;
use crate::state::secrets::SecretRecord;
use crate::state::{Stop, refuse};

/// The number of clients on one page.
const PAGE: usize = 200;

/// The keys that a request about a secret involves.
#[derive(Clone, Copy)]
pub(crate) struct SecretKeys<'a> {
    /// The key that the request is authorised against.
    pub(crate) requested: &'a Name,
    /// The key that protects the secret now, or the default key for a new secret.
    pub(crate) current: &'a Name,
    /// The default key for the secret's path.
    pub(crate) default: &'a Name,
}

impl<'a> SecretKeys<'a> {
    /// The keys for a request that does not move the secret to another key.
    pub(crate) const fn unchanged(key: &'a Name) -> Self {
        Self { requested: key, current: key, default: key }
    }
}

/// One client's grants for encryption, derivation and secrets.
pub(crate) struct DataGrants {
    client: PublicKey,
    grants: BTreeSet<DataGrant>,
}

impl DataGrants {
    pub(crate) fn new(client: PublicKey, mut grants: BTreeSet<DataGrant>) -> Self {
        // `delegator` is not a role on a key, so policies never see it.
        grants.retain(|grant| grant.role != DataRole::Delegator);
        Self { client, grants }
    }

    /// The client's roles on `name`, which is a secret's path if `is_secret`, and otherwise a key's name.
    #[cfg(test)]
    pub(crate) fn roles(&self, name: &str, is_secret: bool) -> BTreeSet<DataRole> {
        if is_secret { self.roles_on_path(name) } else { self.roles_on_key(name) }
    }

    /// The roles that the client's grants give it on the key with this name.
    fn roles_on_key(&self, name: &str) -> BTreeSet<DataRole> {
        self.roles_matching(name).filter(|role| !role.is_for_secrets()).collect()
    }

    /// The roles that the client's grants give it on the secret at `path`.
    pub(crate) fn roles_on_path(&self, path: &str) -> BTreeSet<DataRole> {
        self.roles_matching(path).filter(|role| role.is_for_secrets()).collect()
    }

    fn roles_matching(&self, name: &str) -> impl Iterator<Item = DataRole> {
        self.grants.iter().filter(move |grant| grant.covers(name)).map(|grant| grant.role)
    }

    /// The client's roles on a key.
    pub(crate) fn on(&self, subject: &Subject) -> BTreeSet<DataRole> {
        match subject {
            Subject::Key(key) => self.roles_on_key(key.name.as_str()),
            Subject::Cluster(_) => BTreeSet::new(),
        }
    }

    /// The client's roles on the secret at `path`. An unexpired share of the secret makes the client a reader.
    pub(crate) fn on_secret(
        &self,
        keys: SecretKeys<'_>,
        path: &SecretPath,
        record: Option<&SecretRecord>,
        time_ms: u64,
    ) -> BTreeSet<DataRole> {
        let mut roles = self.roles_on_path(path.as_str());
        if record.and_then(|record| record.shares.get(&self.client)).is_some_and(|until_ms| time_ms < *until_ms) {
            roles.insert(DataRole::SecretReader);
        }
        // A secret blocks the destruction of its key and counts against its limits, so choosing another key requires
        // the encrypter role on it.
        let key = keys.requested;
        if key != keys.current && key != keys.default && !self.roles_on_key(key.as_str()).contains(&DataRole::Encrypter)
        {
            roles.remove(&DataRole::SecretWriter);
        }
        roles
    }
}

impl Handler for GrantCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let cluster = cx.cluster;
        let (name, key, grant) = match self {
            Self::Add { name, key, grant } => (name, key, grant),
            Self::List { .. } | Self::ListAll { .. } => return cx.refuse_as_read(),
        };
        let client = clients::register(tables, cluster, name, key)?;
        let mut grants = Rights::of(tables, &client)?.data_grants;
        if !grants.insert(grant.clone()) {
            let message = format!("client `{name}` has role `{}` on `{}` already", grant.role, grant.pattern);
            return refuse(ErrorCode::AlreadyExists, message);
        }
        let quota = Rules::in_force(tables)?.quotas.grants;
        if grants.len() > quota {
            return refuse(
                ErrorCode::InvalidArgument,
                format!("a client has at most {quota} grants for data and secrets"),
            );
        }
        tables.put(schema::data_grants(name), &grants);
        if grant.role == DataRole::Delegator {
            delegation::appoint(tables, cx.index, name)?;
        }
        Ok(Change::Client { name: name.clone() })
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::List { after } => {
                let mut page = page(tables, after)?;
                page.iter_mut().for_each(|(_, grants)| _ = grants.remove(&DataGrant::delegator()));
                Ok(encode(&page))
            }
            Self::ListAll { after } => Ok(encode(&page(tables, after)?)),
            Self::Add { .. } => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, _: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            // A role that was granted after the backup is not restored.
            Self::Add { .. } | Self::List { .. } | Self::ListAll { .. } => {}
        }
    }
}

/// Removes a client's data grants. Writes nothing for a client without any, so that state version 1 replays unchanged.
pub(crate) fn forget(tables: &mut Transaction<'_>, client: &Name) -> Result<(), StoreFault> {
    if tables.get(&schema::data_grants(client))?.is_some() {
        tables.remove(schema::data_grants(client));
    }
    Ok(())
}

/// Clients that have grants, by name. An empty page is the last.
pub type GrantPage = Vec<(Name, BTreeSet<DataGrant>)>;

/// A page of the clients that have data grants, starting after the name `after`.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn page(tables: &impl Tables, after: &str) -> Result<GrantPage, StoreFault> {
    let rows = tables.scan(schema::DATA_GRANTS, &[schema::DATA_GRANTS, after.as_bytes()].concat(), PAGE)?;
    let entry = |(row, grants): (Vec<u8>, Vec<u8>)| {
        let name = String::from_utf8_lossy(row.get(schema::DATA_GRANTS.len()..).unwrap_or_default());
        Ok((Name::new(&name)?, decode(&grants)?))
    };
    rows.into_iter().map(entry).collect()
}
