//! Checks the policies that a file adds or changes. A misspelt name in one would forbid nothing.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use symbolon_client::Name;
use symbolon_files::escape::excerpt;
use symbolon_protocol::internal::config::AccessState;
use symbolon_protocol::internal::{LOGIN_GROUP_PREFIX, SESSIONS_GROUP};
use symbolon_protocol::limits::POLICY_BYTES;
use symbolon_protocol::policy::{self, Approval, Policies};
use symbolon_protocol::state::policies::PolicyRecord;

use crate::cli::access::policy::comparisons;
use crate::cli::access::policy::references::{self, Kind, THIS_REQUEST};
use crate::cli::common::parse;
use crate::cli::config::access::undefined;
use crate::cli::config::cluster::Cluster;
use crate::cli::config::file::File;
use crate::cli::config::source::{Checked, Place};

/// Refuses what is certainly wrong, and returns warnings about what may be.
pub(super) fn check(file: &File, stated: &AccessState, cluster: &Cluster) -> Checked<Vec<String>> {
    let groups = defined_groups(file, stated);
    let is_key = |name: &str| file.keys.contains_key(name) || cluster.has_key(name);
    let exists = |kind, name: &str| match kind {
        Kind::Client => file.clients.contains_key(name),
        Kind::Group => groups.contains(name),
        Kind::LoginRole => file.login_roles.contains_key(name),
        Kind::Role => parse::any_role(name).is_ok(),
        Kind::Key => is_key(name),
        Kind::Cluster => cluster.name.as_str() == name,
        Kind::Resource => is_key(name) || cluster.name.as_str() == name,
        Kind::Request => name == THIS_REQUEST,
        // A file states no secrets, and its author need not see any.
        Kind::Secret => true,
    };
    let absent = |kind: Kind, name: &str| format!("there is no {} `{}`", kind.noun(), excerpt(name));
    let stored = &cluster.configuration.access.policies;
    let mut warnings = Vec::new();
    for (name, text) in stated.policies.iter().filter(|(name, text)| stored.get(*name) != Some(*text)) {
        let place = Place::of("policies").at(name);
        let mut warn = |warning: String| warnings.push(format!("policy `{name}`: {warning}"));
        let approvals = compile(text, &place)?;
        for comparison in comparisons::impossible(text) {
            if comparison.drops_restriction {
                return place.refuse(comparison.message);
            }
            warn(comparison.message);
        }
        let approvers = approvals.iter().map(|approval| (Kind::Group, approval.group.to_string()));
        for (kind, entity) in references::entities(text).into_iter().chain(approvers) {
            match kind {
                Kind::Role => _ = place.check(parse::any_role(&entity))?,
                _ if exists(kind, &entity) => {}
                Kind::Client | Kind::Group | Kind::LoginRole => return place.refuse(undefined(kind.noun(), &entity)),
                _ => warn(absent(kind, &entity)),
            }
        }
        for (kind, name) in references::compared(text).into_iter().filter(|(kind, name)| !exists(*kind, name)) {
            warn(absent(kind, &name));
        }
        for Approval { group, needed, requester_counts, .. } in &approvals {
            let found = stated.clients.values().filter(|client| client.access.groups.contains(group)).count();
            let consequence = match found.cmp(&usize::from(*needed)) {
                Ordering::Less => "no request can be approved",
                Ordering::Equal if *requester_counts => "none can be lost",
                Ordering::Equal => "none can be lost, and a member's own request can never be approved",
                Ordering::Greater => continue,
            };
            warn(format!("it needs {needed} of group `{group}`, which has {found} clients: {consequence}"));
        }
    }
    warnings.dedup();
    Ok(warnings)
}

/// The groups that the stored and the built-in policies ask for approvals.
pub(super) fn approving_groups(state: &AccessState) -> Checked<BTreeSet<Name>> {
    let record = |(name, text): (&Name, &String)| PolicyRecord {
        name: name.clone(),
        text: text.clone(),
        put_by: name.clone(),
        put_ms: 0,
    };
    let policies = Place::of("policies").check(Policies::read(&Vec::from_iter(state.policies.iter().map(record))))?;
    Ok(policies.approving_groups().cloned().collect())
}

fn compile(text: &str, place: &Place) -> Checked<BTreeSet<Approval>> {
    if text.len() > POLICY_BYTES {
        return place.refuse(format!("a policy has at most {POLICY_BYTES} bytes: split it"));
    }
    place.check(policy::check(text))?.map_err(|fault| {
        place.problem(format!("line {}, column {} of its text: {}", fault.line, fault.column, excerpt(&fault.reason)))
    })
}

/// The groups that the file names, also without members, and those that its tenants and login roles imply.
fn defined_groups(file: &File, stated: &AccessState) -> BTreeSet<String> {
    let of_clients = stated.clients.values().flat_map(|client| &client.access.groups);
    let of_roles = stated.login_roles.values().flat_map(|role| &role.groups);
    (of_clients.chain(of_roles).map(Name::to_string))
        .chain(file.groups.keys().cloned())
        .chain(stated.tenants.iter().map(|tenant| tenant.group().to_string()))
        .chain(stated.login_roles.keys().map(|role| format!("{LOGIN_GROUP_PREFIX}{role}")))
        .chain([SESSIONS_GROUP.to_owned()])
        .collect()
}
