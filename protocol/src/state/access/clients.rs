//! Executes the commands that change clients and their credentials.

use std::collections::BTreeSet;

use super::principals::Rights;
use super::{
    consents, data_grants, delegation, identities, login_roles, policies, proposals, removals, rights, seats,
    suspensions, tenants,
};
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::table::{Tables, Transaction, read};
use crate::base::wire::encode;
use crate::command::request::{ClientCommand, CredentialKind, Credentials, DataGrant, Grant};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::state::backup::statuses;
use crate::state::backup::updates::Updater;
use crate::state::cluster::members;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::records::{ClientRecord, ClusterRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, refuse, secrets};

/// Returns the client with this name and identity, and first registers it without grants if it is new.
pub(crate) fn register(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    name: &Name,
    key: &PublicKey,
) -> Result<ClientRecord, Stop> {
    if let Some(other) = read::<Name>(tables, &schema::client_name(key))?.filter(|other| other != name) {
        return refuse(ErrorCode::AlreadyExists, format!("this identity is registered as client `{other}`"));
    }
    let client = read(tables, &schema::client(name))?.unwrap_or_else(|| ClientRecord {
        name: name.clone(),
        key: *key,
        grants: BTreeSet::new(),
        added_ms: cluster.time_ms,
        credentials: Credentials::new(),
    });
    if client.key != *key {
        return refuse(ErrorCode::AlreadyExists, format!("client `{name}` has another identity"));
    }
    tables.put(schema::client(name), &client);
    tables.put(schema::client_name(key), name);
    Ok(client)
}

/// Registers a client, or adds a grant to one that has the same name and identity.
pub(crate) fn add(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    name: &Name,
    key: &PublicKey,
    grant: &Grant,
) -> Result<Change, Stop> {
    if seats::is_requested(tables, cx.body())? {
        return seats::take(tables, cx, name, key, grant);
    }
    let mut client = register(tables, cx.cluster, name, key)?;
    if !client.grants.insert(grant.clone()) {
        let message = format!("client `{name}` has role `{}` on `{}` already", grant.role, grant.keys);
        return refuse(ErrorCode::AlreadyExists, message);
    }
    let quota = Rules::in_force(tables)?.quotas.grants;
    if client.grants.len() > quota {
        return refuse(ErrorCode::InvalidArgument, format!("a client has at most {quota} grants"));
    }
    tables.put(schema::client(name), &client);
    if grant.role.is_steward() {
        tenants::check_client(tables, name)?;
        delegation::check_client(tables, name)?;
        return members::change(tables, cx);
    }
    Ok(Change::Client { name: name.clone() })
}

/// Removes a client with its grants, group memberships and access to shared secrets. Refuses the last administrator.
pub(crate) fn remove(tables: &mut Transaction<'_>, cx: &Execution<'_>, name: &Name) -> Result<Change, Stop> {
    if seats::is_requested(tables, cx.body())? {
        return seats::vacate(tables, cx, name);
    }
    let client = named(tables, name)?;
    if Rules::in_force(tables)?.remembers_removed_clients {
        // The client's proposals would become valid again if its identity were registered again.
        proposals::expire_of_client(tables, cx.cluster.time_ms, &client)?;
        for key in identities::former_keys(tables, name)?.into_iter().chain([client.key]) {
            removals::remember(tables, cx, &client, key);
        }
    }
    suspensions::end(tables, name)?;
    tables.remove(schema::client(name));
    tables.remove(schema::client_name(&client.key));
    if let Some(groups) = read(tables, &schema::groups(name))? {
        tables.remove(schema::groups(name));
        consents::forget(tables, &groups)?;
    }
    data_grants::forget(tables, name)?;
    delegation::forget(tables, name)?;
    login_roles::forget(tables, &client)?;
    identities::forget(tables, name)?;
    proposals::expire_grants_to(tables, name, cx.cluster.time_ms)?;
    secrets::sharing::unshare_all(tables, &client.key)?;
    if client.is_steward() && members::membership(tables)?.is_steward(name) {
        return members::change(tables, cx);
    }
    Ok(Change::Client { name: name.clone() })
}

/// Adds a second credential to a client.
pub(crate) fn add_credential(
    tables: &mut Transaction<'_>,
    name: &Name,
    key: &PublicKey,
    kind: &CredentialKind,
) -> Result<Change, Stop> {
    let mut client = named(tables, name)?;
    if client.key == *key {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("this is the identity of client `{name}`: a second credential must be another key"),
        );
    }
    if client.credentials.insert(*key, kind.clone()).is_some() {
        return refuse(ErrorCode::AlreadyExists, format!("client `{name}` has this credential already"));
    }
    let quota = Rules::in_force(tables)?.quotas.credentials;
    if client.credentials.len() > quota {
        return refuse(ErrorCode::InvalidArgument, format!("a client has at most {quota} second credentials"));
    }
    tables.put(schema::client(name), &client);
    Ok(Change::Client { name: name.clone() })
}

/// Removes a second credential from a client.
pub(crate) fn remove_credential(tables: &mut Transaction<'_>, name: &Name, key: &PublicKey) -> Result<Change, Stop> {
    let mut client = named(tables, name)?;
    if client.credentials.remove(key).is_none() {
        return refuse(ErrorCode::NotFound, format!("client `{name}` has no such credential"));
    }
    tables.put(schema::client(name), &client);
    Ok(Change::Client { name: name.clone() })
}

/// The client with this name, or the refusal `not_found`.
pub(crate) fn named(tables: &impl Tables, name: &Name) -> Result<ClientRecord, Stop> {
    match read(tables, &schema::client(name))? {
        Some(client) => Ok(client),
        None => refuse(ErrorCode::NotFound, format!("there is no client `{name}`")),
    }
}

/// Removes grants that a client has. Refuses `admin` and `operator`, which are part of the signed membership.
fn remove_grants(
    tables: &mut Transaction<'_>,
    name: &Name,
    grants: &BTreeSet<Grant>,
    data_grants: &BTreeSet<DataGrant>,
) -> Result<(), Stop> {
    let mut client = named(tables, name)?;
    let held = Rights::of(tables, &client)?.data_grants;
    let lacking = grants.difference(&client.grants).map(|grant| (grant.role.name(), &grant.keys));
    if let Some((role, pattern)) =
        lacking.chain(data_grants.difference(&held).map(|grant| (grant.role.name(), &grant.pattern))).next()
    {
        return refuse(ErrorCode::NotFound, format!("client `{name}` has no role `{role}` on {pattern:?}"));
    }
    if let Some(Grant { role, .. }) = grants.iter().find(|grant| grant.role.is_steward()) {
        let message =
            format!("the role `{role}` is part of the signed membership: remove the client, and add it again");
        return refuse(ErrorCode::Unsupported, message);
    }
    client.grants.retain(|grant| !grants.contains(grant));
    tables.put(schema::client(name), &client);
    if data_grants.contains(&DataGrant::delegator()) {
        delegation::forget(tables, name)?;
    }
    match &held - data_grants {
        left if left.is_empty() => data_grants::forget(tables, name)?,
        left => tables.put(schema::data_grants(name), &left),
    }
    Ok(())
}

impl Handler for ClientCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let name = match self {
            Self::SetIdentity { name, key, overlap_ms } => {
                identities::set(tables, cx, name, key, *overlap_ms).map(|()| name)?
            }
            Self::RemoveGrants { name, grants, data_grants } => {
                remove_grants(tables, name, grants, data_grants).map(|()| name)?
            }
            Self::Suspend(name) => suspensions::suspend(tables, cx, name).map(|()| name)?,
            Self::Resume(names) => return suspensions::resume(tables, names).map(|()| Change::AllAccess),
            Self::ListUsers(_)
            | Self::ShowOverlap(_)
            | Self::ListSuspended
            | Self::ListRemoved(_)
            | Self::Identify(_) => {
                return cx.refuse_as_read();
            }
        };
        policies::check_lockout_after(tables, cx)?;
        Ok(Change::Access { name: name.clone() })
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::ListUsers(key) => Ok(encode(&rights::users_of(tables, cx, key)?)),
            Self::ShowOverlap(name) => {
                Ok(encode(&identities::last_overlap_end(tables, name)?.saturating_sub(cx.now_ms)))
            }
            Self::ListSuspended => Ok(encode(&suspensions::all(tables)?)),
            Self::ListRemoved(after) => Ok(encode(&removals::page(tables, after.as_ref())?)),
            Self::Identify(keys) => Ok(encode(&identities::identify(tables, keys)?)),
            Self::SetIdentity { .. } | Self::RemoveGrants { .. } | Self::Suspend(_) | Self::Resume(_) => {
                cx.not_from_tables()
            }
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, cx: &Executed<'_>) {
        let snapshot = &mut *updater.snapshot;
        let change = match self {
            // The former identity may have been stolen, so it does not come back, not even for its overlap.
            Self::SetIdentity { name, key, .. } => {
                for saved in snapshot.clients.iter_mut().filter(|saved| saved.record.name == *name) {
                    snapshot.secrets.move_shares(&std::mem::replace(&mut saved.record.key, *key), key);
                }
                format!("client `{name}` got a new identity")
            }
            Self::RemoveGrants { name, grants, data_grants } => {
                for saved in snapshot.clients.iter_mut().filter(|saved| saved.record.name == *name) {
                    saved.record.grants.retain(|grant| !grants.contains(grant));
                    saved.data_grants.retain(|grant| !data_grants.contains(grant));
                }
                if data_grants.contains(&DataGrant::delegator()) {
                    delegation::restore::follow_owner_removal(updater, name);
                }
                format!("client `{name}` lost a role")
            }
            Self::Suspend(name) => {
                statuses::follow_suspension(updater, cx, name);
                format!("client `{name}` was suspended")
            }
            // Resuming gives rights back, and a restore replays only withdrawals: the client stays suspended.
            Self::Resume(_) => return,
            Self::ListUsers(_)
            | Self::ShowOverlap(_)
            | Self::ListSuspended
            | Self::ListRemoved(_)
            | Self::Identify(_) => return,
        };
        updater.report(change);
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
