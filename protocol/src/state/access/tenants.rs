//! The records of tenants, and the rules for joining one. [`super::policy`] confines their members.

use std::collections::{BTreeMap, BTreeSet};

use super::policy::widening;
use super::principals::Rights;
use super::{clients, login_roles, policies, proposals};
use crate::base::collect::CollectMap as _;
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{decode, encode};
use crate::command::request::{Role, TenantCommand};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::login::{LOGIN_GROUP_PREFIX, SESSIONS_GROUP};
use crate::model::tenant::Tenant;
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::records::{self, ClientRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, refuse};

/// Every tenant, with the state time at which it was added.
pub(crate) fn all(tables: &impl Tables) -> Result<BTreeMap<Tenant, u64>, StoreFault> {
    rows(tables, schema::TENANTS).map(|row| Ok(decode(&row?.1)?)).try_collect_map()
}

pub(crate) fn exists(tables: &impl Tables, tenant: &Tenant) -> Result<bool, StoreFault> {
    Ok(tables.get(&schema::tenant(tenant.name()))?.is_some())
}

/// The existing tenant that a key's name or a secret's path lies in.
pub(crate) fn owning(tables: &impl Tables, name: &str) -> Result<Option<Tenant>, StoreFault> {
    let Some(tenant) = Tenant::owning(name) else { return Ok(None) };
    Ok(exists(tables, &tenant)?.then_some(tenant))
}

pub(crate) fn check_exists(tables: &impl Tables, tenant: &Tenant) -> Result<(), Stop> {
    if exists(tables, tenant)? { Ok(()) } else { refuse(ErrorCode::NotFound, format!("there is no tenant `{tenant}`")) }
}

pub(crate) fn store(tables: &mut Transaction<'_>, tenant: &Tenant, added_ms: u64) -> Result<(), Stop> {
    tables.put(schema::tenant(tenant.name()), &(tenant.clone(), added_ms));
    if tables.scan(schema::TENANTS, b"", limits::TENANTS + 1)?.len() > limits::TENANTS {
        return refuse(ErrorCode::InvalidArgument, format!("a cluster has at most {} tenants", limits::TENANTS));
    }
    Ok(())
}

/// Checks a client that has joined a group. No client joins the groups of sessions, or of a tenant that does not exist.
pub(crate) fn check_joined(tables: &impl Tables, client: &Name, group: &Name) -> Result<(), Stop> {
    if !Rules::in_force(tables)?.has_tenants {
        return Ok(());
    }
    if group.as_str() == SESSIONS_GROUP || group.as_str().starts_with(LOGIN_GROUP_PREFIX) {
        return refuse(ErrorCode::InvalidArgument, format!("only sessions are in group `{group}`"));
    }
    Tenant::of_group(group)
        .map_or(Ok(()), |tenant| check_exists(tables, &tenant).and_then(|()| check_client(tables, client)))
}

/// Completes a client's exit from a group, if the group is a tenant's. The client's rights were granted for the tenant
/// alone, so the exit is refused if any would reach beyond it.
pub(super) fn leave(tables: &mut Transaction<'_>, name: &Name, group: &Name) -> Result<(), Stop> {
    let Some(tenant) = Tenant::of_group(group) else { return Ok(()) };
    let client: Option<ClientRecord> = read(tables, &schema::client(name))?;
    // A restore can leave an administrator in the group, which does not confine it.
    let Some(client) = client.filter(|client| client.grants.iter().all(|grant| grant.role != Role::Admin)) else {
        return Ok(());
    };
    if Rules::in_force(tables)?.guards_tenant_exit
        && let Some(right) = right_beyond(tables, &client, &tenant)?
    {
        let message = format!(
            "outside tenant `{tenant}`, client `{name}` would have {right} in the whole cluster: take that away first, or \
             remove the client with `symbolon client remove {name}`"
        );
        return refuse(ErrorCode::InvalidArgument, message);
    }
    let time_ms = records::cluster(tables)?.time_ms;
    Ok(proposals::expire_grants_to(tables, name, time_ms)?)
}

/// Describes a right of a client that would reach beyond its former tenant, if there is one.
fn right_beyond(tables: &impl Tables, client: &ClientRecord, tenant: &Tenant) -> Result<Option<String>, Stop> {
    let rights = Rights::of(tables, client)?;
    let on_keys = client.grants.iter().map(|grant| (grant.role.name(), &grant.keys));
    let on_data = rights.data_grants.iter().map(|grant| (grant.role.name(), &grant.pattern));
    // A tenant's name has no wildcard, so a pattern that starts with it matches nothing outside.
    if let Some((role, pattern)) = on_keys.chain(on_data).find(|(_, pattern)| !tenant.contains(pattern)) {
        return Ok(Some(format!("the role `{role}` on {pattern:?}")));
    }
    if let Some(policy) = widening::permitting_policy(tables, &rights)? {
        return Ok(Some(format!("the permissions of policy `{policy}`")));
    }
    let mut roles = login_roles::all(tables)?.into_iter().map(|record| record.role);
    let brokered = roles.find(|role| role.brokers.contains(&client.name) && role.tenant.as_ref() != Some(tenant));
    Ok(brokered.map(|role| format!("the rights of login role `{}`, as its broker,", role.name)))
}

/// Checks that a client is in at most one tenant, and that a tenant's client is neither an administrator nor an
/// operator.
pub(crate) fn check_client(tables: &impl Tables, name: &Name) -> Result<(), Stop> {
    if !Rules::in_force(tables)?.has_tenants {
        return Ok(());
    }
    let groups: BTreeSet<Name> = read(tables, &schema::groups(name))?.unwrap_or_default();
    match Tenant::of_groups(&groups).collect::<Vec<_>>().as_slice() {
        [] => Ok(()),
        [tenant] if clients::named(tables, name)?.is_steward() => {
            let message =
                format!("client `{name}` cannot be both in tenant `{tenant}` and an administrator or operator");
            refuse(ErrorCode::InvalidArgument, message)
        }
        [_] => Ok(()),
        [one, other, ..] => refuse(
            ErrorCode::InvalidArgument,
            format!("client `{name}` cannot be in both tenants `{one}` and `{other}`"),
        ),
    }
}

fn add(tables: &mut Transaction<'_>, tenant: &Tenant, time_ms: u64) -> Result<(), Stop> {
    if exists(tables, tenant)? {
        return refuse(ErrorCode::AlreadyExists, format!("tenant `{tenant}` exists already"));
    }
    if tables.get(&schema::mount(tenant.name()))?.is_some() {
        return refuse(ErrorCode::AlreadyExists, format!("`{tenant}` is the path of a mount"));
    }
    store(tables, tenant, time_ms)
}

fn remove(tables: &mut Transaction<'_>, tenant: &Tenant) -> Result<(), Stop> {
    check_exists(tables, tenant)?;
    let in_use = |what: &str, name: &str| {
        refuse(ErrorCode::WrongState, format!("tenant `{tenant}` still has the {what} `{name}`: remove that first"))
    };
    for row in rows(tables, schema::GROUPS) {
        let (row, groups) = row?;
        if decode::<BTreeSet<Name>>(&groups).map_err(StoreFault::from)?.contains(&tenant.group()) {
            return in_use("client", &String::from_utf8_lossy(row.get(schema::GROUPS.len()..).unwrap_or_default()));
        }
    }
    if let Some(record) = login_roles::all(tables)?.iter().find(|record| record.role.tenant.as_ref() == Some(tenant)) {
        return in_use("login role", record.role.name.as_str());
    }
    tables.remove(schema::tenant(tenant.name()));
    Ok(())
}

impl Handler for TenantCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let name = match self {
            Self::Add(tenant) => add(tables, tenant, cx.cluster.time_ms).map(|()| tenant.name())?,
            Self::Remove(tenant) => remove(tables, tenant).map(|()| tenant.name())?,
            Self::AddClient { name, key, tenant } => {
                clients::register(tables, cx.cluster, name, key)?;
                policies::add_to_group(tables, cx.index, &tenant.group(), &BTreeSet::from([name.clone()]))?;
                policies::check_lockout(tables, cx.cluster)?;
                name
            }
            Self::List => return cx.refuse_as_read(),
        };
        Ok(Change::Access { name: name.clone() })
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::List => Ok(encode(&all(tables)?)),
            Self::Add(_) | Self::Remove(_) | Self::AddClient { .. } => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            Self::Add(tenant) | Self::Remove(tenant) => {
                updater.report_lost(format!("tenant `{tenant}` was added or removed, which is not restored"));
            }
            Self::AddClient { name, tenant, .. } => {
                let named = updater.snapshot.clients.iter_mut().filter(|saved| saved.record.name == *name);
                named.for_each(|saved| saved.groups.extend([tenant.group()]));
                updater.report(format!("client `{name}` joined tenant `{tenant}`"));
            }
            Self::List => {}
        }
    }
}
