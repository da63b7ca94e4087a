//! A client's former identities (`docs/spec/state.md`).
//!
//! A former identity stays valid for a set time, its *overlap*. After that it signs nothing, but still identifies the
//! client in the schedules, proposals and records that it made.

use std::collections::{BTreeMap, BTreeSet};

use super::{clients, consents, delegation, login_roles, seats};
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::decode;
use crate::format::schema::replicated as schema;
use crate::state::cluster::members;
use crate::state::handler::Execution;
use crate::state::records::{self, ClientRecord};
use crate::state::{Stop, refuse, secrets};

/// The maximum number of former identities that are kept for one client.
const KEPT: usize = 64;

/// A former identity of a client.
struct Former {
    key: PublicKey,
    /// The end of the overlap, in state time. `None` if the overlap has ended, whatever the time.
    until_ms: Option<u64>,
}
crate::wire_struct!(Former { key, until_ms });

/// A client's former identities, oldest first.
fn former(tables: &impl Tables, client: &Name) -> Result<Vec<Former>, StoreFault> {
    Ok(read(tables, &schema::former_identities(client))?.unwrap_or_default())
}

pub(super) fn former_keys(tables: &impl Tables, client: &Name) -> Result<Vec<PublicKey>, StoreFault> {
    Ok(former(tables, client)?.into_iter().map(|former| former.key).collect())
}

/// The end of the overlap of `key`, if that is a former identity of this client and has an overlap.
pub(super) fn overlap_end(tables: &impl Tables, client: &Name, key: &PublicKey) -> Result<Option<u64>, StoreFault> {
    Ok(former(tables, client)?.into_iter().find(|former| former.key == *key).and_then(|former| former.until_ms))
}

/// The former identities of a client that still work.
pub(crate) fn overlapping(tables: &impl Tables, client: &Name, time_ms: u64) -> Result<Vec<PublicKey>, StoreFault> {
    let working = former(tables, client)?.into_iter().filter(|former| former.until_ms > Some(time_ms));
    Ok(working.map(|former| former.key).collect())
}

/// When the last overlap of a client ends; 0 if it has none.
pub(super) fn last_overlap_end(tables: &impl Tables, client: &Name) -> Result<u64, StoreFault> {
    Ok(former(tables, client)?.into_iter().filter_map(|former| former.until_ms).max().unwrap_or(0))
}

/// The identity that a client has now, given any that it had. Any other identity is returned unchanged.
pub(crate) fn current(tables: &impl Tables, key: &PublicKey) -> Result<PublicKey, StoreFault> {
    Ok(records::client_of(tables, key)?.map_or(*key, |client| client.key))
}

/// The names of the clients that have or had these identities.
pub(super) fn identify(
    tables: &impl Tables,
    keys: &BTreeSet<PublicKey>,
) -> Result<BTreeMap<PublicKey, Name>, StoreFault> {
    let mut names = BTreeMap::new();
    for key in keys {
        names.extend(read(tables, &schema::client_name(key))?.map(|name| (*key, name)));
    }
    Ok(names)
}

/// Refuses a request signed by a former identity. For commands whose records must name the client's current identity.
pub(crate) fn check_current(tables: &impl Tables, client: &ClientRecord, signer: &PublicKey) -> Result<(), Stop> {
    if former(tables, &client.name)?.iter().all(|former| former.key != *signer) {
        return Ok(());
    }
    refuse(
        ErrorCode::PermissionDenied,
        format!("this is a former identity of client `{}`: use its new one", client.name),
    )
}

/// Makes `key` a client's identity, and limits the overlap of all its earlier identities to `overlap_ms`. Ends the
/// sessions that the client opened, brokered or delegated.
pub(super) fn set(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    name: &Name,
    key: &PublicKey,
    overlap_ms: u64,
) -> Result<(), Stop> {
    let client = clients::named(tables, name)?;
    if client.is_steward() {
        if cx.client.name == *name {
            return refuse(
                ErrorCode::PermissionDenied,
                "only another administrator can change an administrator's identity",
            );
        }
        seats::check_some_can_sign(tables, &members::membership(tables)?, Some(name))?;
    }
    let mut former = former(tables, name)?;
    let until_ms = cx.cluster.time_ms.saturating_add(overlap_ms);
    let until_ms = Some(until_ms).filter(|_| overlap_ms > 0);
    former.iter_mut().for_each(|former| former.until_ms = former.until_ms.min(until_ms));
    if client.key != *key {
        check_unused(tables, &client, key)?;
        former.push(Former { key: client.key, until_ms });
        secrets::sharing::move_shares(tables, &client.key, key)?;
    } else if former.is_empty() {
        return refuse(ErrorCode::AlreadyExists, format!("this is the only identity of client `{name}`"));
    }
    for forgotten in former.drain(..former.len().saturating_sub(KEPT)) {
        tables.remove(schema::client_name(&forgotten.key));
    }
    // A consent does not record which identity approved it.
    consents::forget(tables, &read(tables, &schema::groups(name))?.unwrap_or_default())?;
    login_roles::move_broker(tables, cx.index, &client.key, key)?;
    super::principals::end_sessions(tables, cx, &super::principals::Owner::client(&client))?;
    delegation::end_sessions(tables, cx.index, name)?;
    tables.put(schema::former_identities(name), &former);
    tables.put(schema::client_name(key), name);
    tables.put(schema::client(name), &ClientRecord { key: *key, ..client });
    Ok(())
}

/// Checks that a new identity is not in use by a client, session or node, nor a second factor of this client.
fn check_unused(tables: &impl Tables, client: &ClientRecord, key: &PublicKey) -> Result<(), Stop> {
    for row in [schema::client_name, schema::session, schema::principal, schema::ended_session] {
        if tables.get(&row(key))?.is_some() {
            return refuse(ErrorCode::AlreadyExists, format!("identity {key} is or was in use: make a new one"));
        }
    }
    let membership = members::membership(tables)?;
    if membership.members.values().map(|member| &member.key).chain(membership.departed.values()).any(|node| node == key)
    {
        return refuse(ErrorCode::AlreadyExists, format!("identity {key} is or was that of a node: make a new one"));
    }
    if client.credentials.contains_key(key) {
        return refuse(ErrorCode::InvalidArgument, format!("this is a second factor of client `{}`", client.name));
    }
    Ok(())
}

/// Forgets the former identities of a client that is removed. Writes nothing if there are none.
pub(super) fn forget(tables: &mut Transaction<'_>, client: &Name) -> Result<(), StoreFault> {
    for former in former(tables, client)? {
        tables.remove(schema::client_name(&former.key));
        tables.remove(schema::former_identities(client));
    }
    Ok(())
}

/// Ends every overlap when state time is set back, which would otherwise revive those that have ended.
pub(crate) fn end_overlaps(tables: &mut Transaction<'_>) -> Result<(), StoreFault> {
    for (row, former) in rows(tables, schema::FORMER_IDENTITIES).collect::<Result<Vec<_>, _>>()? {
        let mut former: Vec<Former> = decode(&former)?;
        former.iter_mut().for_each(|former| former.until_ms = None);
        tables.put(row, &former);
    }
    Ok(())
}
