//! The answer to "who may?" in words.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::id::Name;
use symbolon_protocol::policy::Decision;

use super::names::first_of;
use crate::access::delegation::shown_name;
use crate::audit::rights::{Broker, Delegated, Entitled, Principal};

/// What a permitted request still needs, after a blank. Empty if it needs nothing.
pub fn conditions(decision: &Decision) -> String {
    let approvals = decision.approvals.iter().map(|approval| format!(" with approval by {approval}"));
    approvals.chain(decision.lacks_factor.then(|| " with a second factor".to_owned())).collect()
}

/// The actions of a principal, with one text for those that have the same conditions.
pub fn actions(entitled: &Entitled) -> Vec<String> {
    let mut by_conditions = BTreeMap::<String, Vec<&str>>::new();
    for (action, decision) in &entitled.actions {
        by_conditions.entry(conditions(decision)).or_default().push(action);
    }
    by_conditions.into_iter().map(|(conditions, actions)| actions.join(", ") + &conditions).collect()
}

/// A client's name, or `ROLE:*` for the subjects of a login role.
pub fn label(principal: &Principal) -> String {
    match principal {
        Principal::Client { name, is_suspended, .. } => marked(name, *is_suspended),
        Principal::LoginRole { name, .. } => format!("{name}:*"),
    }
}

fn marked(client: &Name, is_suspended: bool) -> String {
    if is_suspended { format!("{client} (suspended)") } else { client.to_string() }
}

/// Who else has its rights.
pub fn others(principal: &Principal) -> Option<String> {
    match principal {
        Principal::Client { delegated, .. } => delegated.as_ref().map(delegates),
        Principal::LoginRole { brokers, .. } if brokers.is_empty() => {
            Some("no broker, so nobody can log in".to_owned())
        }
        Principal::LoginRole { brokers, .. } => {
            let names = brokers.iter().map(|Broker { name, is_suspended }| marked(name, *is_suspended));
            Some(format!("its brokers: {}", Vec::from_iter(names).join(", ")))
        }
    }
}

fn delegates(Delegated { policies, auth_roles, groups, is_administered_by_policy, authors }: &Delegated) -> String {
    let policies =
        if policies.is_empty() { "none stored".to_owned() } else { first_of(policies.iter().map(shown_name)) };
    let roles = if auth_roles.is_empty() { "none".to_owned() } else { first_of(auth_roles.keys()) };
    let mut parts = vec![format!("its tokens, within their ACL policies ({policies}); auth roles: {roles}")];
    parts.extend((!groups.is_empty()).then(|| format!("external groups: {}", first_of(groups.keys()))));
    parts.extend(is_administered_by_policy.then(|| "whoever its policies let write policies or roles".to_owned()));
    parts.extend((!authors.is_empty()).then(|| format!("authors of its logins: {}", first_of(authors.iter()))));
    parts.join("; ")
}

/// Who approves for a group.
pub fn approvers((group, members): (&Name, &BTreeSet<Name>)) -> String {
    let members = if members.is_empty() { "nobody".to_owned() } else { first_of(members.iter()) };
    format!("Group `{group}` has {members}.")
}
