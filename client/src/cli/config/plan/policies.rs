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

/// Checks each new or changed policy. Refuses what is certainly wrong, and returns warnings about what may be.
pub(super) fn check(file: &File, stated: &AccessState, cluster: &Cluster) -> Checked<Vec<String>> {
    let names = Names { file, cluster, groups: defined_groups(file, stated) };
    let stored = &cluster.configuration.access.policies;
    let mut warnings = Vec::new();
    for (name, text) in stated.policies.iter().filter(|(name, text)| stored.get(*name) != Some(*text)) {
        let place = Place::of("policies").at(name);
        let approvals = compile(text, &place)?;
        let mut found = check_comparisons(text, &place)?;
        found.extend(names.check_references(text, &approvals, &place)?);
        found.extend(approvals.iter().filter_map(|approval| approver_shortage(approval, stated)));
        warnings.extend(found.iter().map(|warning| format!("policy `{name}`: {warning}")));
    }
    warnings.dedup();
    Ok(warnings)
}

/// Warns of each comparison that can never hold, and refuses one on which a restriction depends.
fn check_comparisons(text: &str, place: &Place) -> Checked<Vec<String>> {
    let mut warnings = Vec::new();
    for comparison in comparisons::impossible(text) {
        if comparison.drops_restriction {
            return place.refuse(comparison.message);
        }
        warnings.push(comparison.message);
    }
    Ok(warnings)
}

/// A warning if the group that must approve has too few clients, or none to spare.
fn approver_shortage(approval: &Approval, stated: &AccessState) -> Option<String> {
    let Approval { group, needed, requester_counts, .. } = approval;
    let found = stated.clients.values().filter(|client| client.access.groups.contains(group)).count();
    let consequence = match found.cmp(&usize::from(*needed)) {
        Ordering::Less => "no request can be approved",
        Ordering::Equal if *requester_counts => "none can be lost",
        Ordering::Equal => "none can be lost, and a member's own request can never be approved",
        Ordering::Greater => return None,
    };
    Some(format!("it needs {needed} of group `{group}`, which has {found} clients: {consequence}"))
}

/// The names that a policy may refer to once the file is applied.
struct Names<'a> {
    file: &'a File,
    cluster: &'a Cluster,
    groups: BTreeSet<String>,
}

impl Names<'_> {
    /// Refuses an entity that is an unknown role, client, group or login role, and warns of other unknown names.
    fn check_references(&self, text: &str, approvals: &BTreeSet<Approval>, place: &Place) -> Checked<Vec<String>> {
        let mut warnings = Vec::new();
        let approvers = approvals.iter().map(|approval| (Kind::Group, approval.group.to_string()));
        for (kind, entity) in references::entities(text).into_iter().chain(approvers) {
            match kind {
                Kind::Role => _ = place.check(parse::any_role(&entity))?,
                _ if self.contains(kind, &entity) => {}
                Kind::Client | Kind::Group | Kind::LoginRole => return place.refuse(undefined(kind.noun(), &entity)),
                _ => warnings.push(absent(kind, &entity)),
            }
        }
        let unknown = references::compared(text).into_iter().filter(|(kind, name)| !self.contains(*kind, name));
        warnings.extend(unknown.map(|(kind, name)| absent(kind, &name)));
        Ok(warnings)
    }

    fn contains(&self, kind: Kind, name: &str) -> bool {
        match kind {
            Kind::Client => self.file.clients.contains_key(name),
            Kind::Group => self.groups.contains(name),
            Kind::LoginRole => self.file.login_roles.contains_key(name),
            Kind::Role => parse::any_role(name).is_ok(),
            Kind::Key => self.has_key(name),
            Kind::Cluster => self.cluster.name.as_str() == name,
            Kind::Resource => self.has_key(name) || self.cluster.name.as_str() == name,
            Kind::Request => name == THIS_REQUEST,
            // A file states no secrets, and its author need not see any.
            Kind::Secret => true,
        }
    }

    fn has_key(&self, name: &str) -> bool {
        self.file.keys.contains_key(name) || self.cluster.has_key(name)
    }
}

fn absent(kind: Kind, name: &str) -> String {
    format!("there is no {} `{}`", kind.noun(), excerpt(name))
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
