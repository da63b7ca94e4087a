//! Stores and lists policies and groups, and refuses any change that would lock every administrator out.

use std::collections::BTreeSet;

use super::policy::{self, Approval, Asker, Case, Policies, Subject};
use super::rights::may_vote;
use super::{consents, delegation, suspensions, tenants};
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::identity::{PublicKey, tagged_hash};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::{decode, encode};
use crate::command::request::{Command, RequestBody};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::tenant::Tenant;
use crate::state::handler::Execution;
use crate::state::records::{ClientRecord, ClusterRecord, name_behind};
use crate::state::rules::Rules;
use crate::state::{Stop, refuse};

/// A stored Cedar policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyRecord {
    /// The policy's name.
    pub name: Name,
    /// The policy's statements, as they were written.
    pub text: String,
    /// The pseudonym of the client that stored the policy. [`shown`] replaces it with the client's name.
    pub put_by: Name,
    /// When the policy was stored, in state time.
    pub put_ms: u64,
}
crate::wire_struct!(PolicyRecord { name, text, put_by, put_ms });

/// All policies, by name.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn all(tables: &impl Tables) -> Result<Vec<PolicyRecord>, StoreFault> {
    let rows = tables.scan(schema::POLICIES, b"", limits::POLICIES)?;
    Ok(rows.iter().map(|(_, row)| decode(row)).collect::<Result<_, _>>()?)
}

/// All policies, with each author's pseudonym resolved to a client name.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn shown(tables: &impl Tables) -> Result<Vec<PolicyRecord>, StoreFault> {
    let named = |policy: PolicyRecord| Ok(PolicyRecord { put_by: name_behind(tables, policy.put_by)?, ..policy });
    all(tables)?.into_iter().map(named).collect()
}

/// Clients with their groups, and the name to continue after.
pub type GroupPage = (Vec<(Name, BTreeSet<Name>)>, Option<String>);

/// A page of clients that are in groups, by name.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn group_page(tables: &impl Tables, after: &str, limit: usize) -> Result<GroupPage, StoreFault> {
    let from = if after.is_empty() { Vec::new() } else { [schema::GROUPS, after.as_bytes()].concat() };
    let mut list = Vec::new();
    for (row, groups) in tables.scan(schema::GROUPS, &from, limit)? {
        let name = row.get(1..).and_then(|name| std::str::from_utf8(name).ok()).map(Name::new);
        let name = name.ok_or_else(|| StoreFault("the row of a client's groups is damaged".to_owned()))??;
        list.push((name, decode(&groups)?));
    }
    let next = list.last().filter(|_| list.len() >= limit).map(|(name, _)| name.as_str().to_owned());
    Ok((list, next))
}

/// Stores a policy, if it parses and fits the schema.
pub(crate) fn put(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    by: &ClientRecord,
    name: &Name,
    text: &str,
) -> Result<Change, Stop> {
    let rules = Rules::of(cluster.state_version)?;
    if let Err(fault) = policy::check_under(rules, text)? {
        let is_valid_later = policy::check(text)?.is_ok();
        return Err(Stop::Refused(if is_valid_later { rules.needs_upgrade() } else { fault.into() }));
    }
    let record = PolicyRecord {
        name: name.clone(),
        text: text.to_owned(),
        put_by: Name::pseudonym(&by.key),
        put_ms: cluster.time_ms,
    };
    tables.put(schema::policy(name), &record);
    let quota = rules.quotas.policies;
    if tables.scan(schema::POLICIES, b"", quota + 1)?.len() > quota {
        return refuse(ErrorCode::InvalidArgument, format!("a cluster has at most {quota} policies"));
    }
    changed(tables, name)
}

/// Removes a policy.
pub(crate) fn remove(tables: &mut Transaction<'_>, name: &Name) -> Result<Change, Stop> {
    if tables.get(&schema::policy(name))?.is_none() {
        return refuse(ErrorCode::NotFound, format!("there is no policy `{name}`"));
    }
    tables.remove(schema::policy(name));
    changed(tables, name)
}

/// Updates the digest of the policy set, which is the key of the cache of compiled policies.
fn changed(tables: &mut Transaction<'_>, name: &Name) -> Result<Change, Stop> {
    let texts: Vec<(Name, String)> = all(tables)?.into_iter().map(|policy| (policy.name, policy.text)).collect();
    if texts.is_empty() {
        tables.remove(schema::policy_set());
    } else {
        tables.put(schema::policy_set(), &tagged_hash("symbolon/policies/v1", &encode(&texts)));
    }
    Ok(Change::Policy { name: name.clone() })
}

/// Adds registered clients to a group.
pub(crate) fn add_to_group(
    tables: &mut Transaction<'_>,
    index: u64,
    group: &Name,
    clients: &BTreeSet<Name>,
) -> Result<Change, Stop> {
    for client in clients {
        if tables.get(&schema::client(client))?.is_none() {
            return refuse(ErrorCode::NotFound, format!("there is no client `{client}`"));
        }
        let mut groups: BTreeSet<Name> = read(tables, &schema::groups(client))?.unwrap_or_default();
        if !groups.insert(group.clone()) {
            return refuse(ErrorCode::AlreadyExists, format!("client `{client}` is in group `{group}`"));
        }
        store_groups(tables, client, &groups)?;
        if Tenant::of_group(group).is_some() {
            delegation::change_tenant(tables, index, client)?;
        }
        tenants::check_joined(tables, client, group)?;
    }
    Ok(Change::Group { name: group.clone() })
}

/// Removes clients from a group, and drops the consents that the group approved.
pub(crate) fn remove_from_group(
    tables: &mut Transaction<'_>,
    index: u64,
    group: &Name,
    clients: &BTreeSet<Name>,
) -> Result<Change, Stop> {
    for client in clients {
        let mut groups: BTreeSet<Name> = read(tables, &schema::groups(client))?.unwrap_or_default();
        if !groups.remove(group) {
            return refuse(ErrorCode::NotFound, format!("client `{client}` is not in group `{group}`"));
        }
        store_groups(tables, client, &groups)?;
        if Tenant::of_group(group).is_some() {
            delegation::change_tenant(tables, index, client)?;
        }
        tenants::leave(tables, client, group)?;
    }
    consents::forget(tables, &BTreeSet::from([group.clone()]))?;
    Ok(Change::Group { name: group.clone() })
}

/// Writes a client's groups, within the quota.
fn store_groups(tables: &mut Transaction<'_>, client: &Name, groups: &BTreeSet<Name>) -> Result<(), Stop> {
    let quota = Rules::in_force(tables)?.quotas.groups;
    if groups.len() > quota {
        return refuse(ErrorCode::InvalidArgument, format!("a client is in at most {quota} groups"));
    }
    if groups.is_empty() {
        tables.remove(schema::groups(client));
    } else {
        tables.put(schema::groups(client), groups);
    }
    Ok(())
}

/// The actions needed to undo a policy.
const POLICY_ACTIONS: [&str; 2] = ["put policy", "remove policy"];

/// Refuses an entry unless some administrator can still change policies afterwards, at any time and with any request
/// attributes.
pub(crate) fn check_lockout(tables: &Transaction<'_>, cluster: &ClusterRecord) -> Result<(), Stop> {
    let touched = [schema::POLICIES, schema::GROUPS, schema::CLIENTS];
    if touched.iter().all(|prefix| tables.written(prefix).is_empty()) {
        return Ok(());
    }
    suspensions::check_resumable(tables)?;
    check_administrators(tables, cluster)
}

/// Runs [`check_lockout`] after a command. Skips the parts of an atomic change, which is checked once as a whole.
pub(crate) fn check_lockout_after(tables: &Transaction<'_>, cx: &Execution<'_>) -> Result<(), Stop> {
    if matches!(cx.body().action, Command::Config(_)) { Ok(()) } else { check_lockout(tables, cx.cluster) }
}

/// Checks that some administrator can change policies.
pub(crate) fn check_administrators(tables: &impl Tables, cluster: &ClusterRecord) -> Result<(), Stop> {
    if tables.get(&schema::policy_set())?.is_none() {
        return Ok(());
    }
    let policies = Policies::of(tables)?;
    let subject = Subject::Cluster(cluster.name.clone());
    for (_, identity) in tables.scan(schema::ADMINISTRATORS, b"", limits::ADMINISTRATORS)? {
        let identity: PublicKey = decode(&identity).map_err(StoreFault::from)?;
        let Some(client) = crate::state::records::client_of(tables, &identity)? else { continue };
        let asker = Asker::of(tables, &client)?;
        let mut may_change_policies = true;
        for verb in POLICY_ACTIONS {
            may_change_policies &= is_always_attainable(tables, &client, &policies.case(&asker, verb, &subject)?)?;
        }
        if may_change_policies {
            return Ok(());
        }
    }
    let message =
        "after this no administrator could change policies at any time: exempt one from the policy that forbids it";
    refuse(ErrorCode::LastAdministrator, message)
}

/// Whether a client can get `case` permitted at any time and with any attributes, using its second factor and the
/// approvers that exist now.
fn is_always_attainable(tables: &impl Tables, client: &ClientRecord, case: &Case) -> Result<bool, StoreFault> {
    let has_factor = !client.credentials.is_empty();
    match case.always(has_factor) {
        Some(decision) if decision.lacks_factor => Ok(false),
        Some(decision) if decision.approvals.is_empty() => Ok(decision.permitted),
        Some(decision) => can_be_approved(tables, &client.name, &decision.approvals, None),
        None => Ok(false),
    }
}

/// Whether each group has enough clients to give `approvals` for the request `body`, or for a change to the cluster if
/// `body` is `None`. The requester counts only where the rule allows it.
pub(crate) fn can_be_approved(
    tables: &impl Tables,
    requester: &Name,
    approvals: &BTreeSet<Approval>,
    body: Option<&RequestBody<Command>>,
) -> Result<bool, StoreFault> {
    let mut missing: Vec<(&Approval, u8)> = approvals.iter().map(|approval| (approval, approval.needed)).collect();
    let mut after = String::new();
    loop {
        let (clients, next) = group_page(tables, &after, 256)?;
        for (name, groups) in &clients {
            for (approval, left) in &mut missing {
                if groups.contains(&approval.group)
                    && may_vote(tables, name, groups, body)?
                    && (approval.requester_counts || name != requester)
                    && (!approval.second_factor || has_credential(tables, name)?)
                {
                    *left = left.saturating_sub(1);
                }
            }
        }
        missing.retain(|(_, left)| *left > 0);
        match next {
            _ if missing.is_empty() => return Ok(true),
            Some(next) => after = next,
            None => return Ok(false),
        }
    }
}

fn has_credential(tables: &impl Tables, client: &Name) -> Result<bool, StoreFault> {
    let client: Option<ClientRecord> = read(tables, &schema::client(client))?;
    Ok(client.is_some_and(|client| !client.credentials.is_empty()))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
