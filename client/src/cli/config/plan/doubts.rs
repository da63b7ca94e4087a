//! Warnings about what a file may state, or leave out, by mistake. Each has a valid meaning, so none is an error.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::settings::Setting;
use symbolon_client::tenants::Tenant;
use symbolon_client::{DataGrant, Name};
use symbolon_protocol::internal::backup::BACKUP_GROUP;
use symbolon_protocol::internal::config::{AccessState, Difference, Mark};
use symbolon_protocol::policy;
use symbolon_protocol::request::{Grant, Role};

use super::keys::DELETION_WAIT_MS;
use super::{Plan, policies};
use crate::cli::common::lint;
use crate::cli::common::out::first_of;
use crate::cli::config::cluster::Cluster;
use crate::cli::config::file::File;
use crate::cli::config::rules::duration_ms;
use crate::cli::config::source::Checked;

/// Typing errors are looked for only in what the plan changes, so that a deliberate choice is questioned once.
pub(super) fn about(plan: &Plan, file: &File, cluster: &Cluster) -> Checked<Vec<String>> {
    let present = &cluster.configuration.access;
    let differences = Vec::from_iter(plan.changes().map(|change| &change.difference));
    let keys = cluster.keys.keys().map(Name::as_str);
    let mounts = cluster.configuration.mounts.iter().map(|mount| mount.path.as_str());
    let all_keys = BTreeSet::from_iter(keys.clone().chain(added(&differences, "key")));
    Ok([
        roles_without_keys(present, &plan.target, &all_keys),
        misspelt(&differences, "key", keys.filter(|key| !file.keys.contains_key(*key)).collect()),
        misspelt(&differences, "mount", mounts.filter(|path| !file.mounts.contains_key(*path)).collect()),
        unused_groups(present, &plan.target)?,
        differences.iter().copied().flat_map(minutes_for_months).collect(),
        Vec::from_iter(weaker_than_defaults(file, cluster)),
    ]
    .concat())
}

fn added<'a>(differences: &[&'a Difference], kind: &str) -> Vec<&'a str> {
    let new = differences.iter().filter(|one| one.mark == Mark::Added && one.kind == kind);
    new.map(|one| one.name.as_str()).collect()
}

/// The patterns of keys in some roles. Those on which they can create keys are left out.
fn key_patterns<'a>(grants: &'a BTreeSet<Grant>, data_grants: &'a BTreeSet<DataGrant>) -> BTreeSet<&'a str> {
    let on_data = data_grants.iter().filter(|grant| !grant.role.is_for_secrets() && **grant != DataGrant::delegator());
    let all = grants.iter().map(|grant| &grant.keys).chain(on_data.map(|grant| &grant.pattern));
    all.map(String::as_str).filter(|pattern| *pattern != "*" && !can_create_keys(grants, pattern)).collect()
}

fn can_create_keys(grants: &BTreeSet<Grant>, pattern: &str) -> bool {
    grants.iter().any(|grant| grant.role == Role::KeyAdmin && grant.keys == pattern)
}

/// Each pattern of keys, with the clients and login roles that have a role on it.
fn holders_by_pattern(state: &AccessState) -> BTreeMap<&str, BTreeSet<&Name>> {
    let clients = state.clients.iter().map(|(name, one)| (name, &one.access.grants, &one.access.data_grants));
    let login_roles = state.login_roles.iter().map(|(name, role)| (name, &role.grants, &role.data_grants));
    let mut holders = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, grants, data_grants) in clients.chain(login_roles) {
        for pattern in key_patterns(grants, data_grants) {
            holders.entry(pattern).or_default().insert(name);
        }
    }
    holders
}

fn roles_without_keys(present: &AccessState, target: &AccessState, keys: &BTreeSet<&str>) -> Vec<String> {
    let before = holders_by_pattern(present);
    let names = Vec::from_iter(keys.iter().filter_map(|key| Name::new(key).ok()));
    let mut warnings = Vec::new();
    for (pattern, holders) in holders_by_pattern(target) {
        let new = before.get(pattern).map_or_else(|| holders.clone(), |old| &holders - old);
        let grant = Grant { role: Role::Signer, keys: pattern.to_owned() };
        if new.is_empty() || names.iter().any(|key| grant.covers(key)) {
            continue;
        }
        let meant = keys.iter().find(|key| is_one_edit_apart(key, pattern));
        let question = meant.map(|key| format!("; is `{key}` meant?")).unwrap_or_default();
        warnings.push(format!("no key matches `{pattern}`, in a role of {}{question}", first_of(new.iter())));
    }
    warnings
}

/// New things whose names are nearly those of existing ones that the file does not state.
fn misspelt(differences: &[&Difference], kind: &str, unstated: Vec<&str>) -> Vec<String> {
    let warning = |name: &str| {
        let meant = unstated.iter().find(|known| is_one_edit_apart(known, name))?;
        Some(format!("this creates {kind} `{name}`, and the file lacks the cluster's `{meant}`: is that meant?"))
    };
    added(differences, kind).into_iter().filter_map(warning).collect()
}

/// Whether one letter is added, dropped or replaced, or two neighbours are swapped.
fn is_one_edit_apart(one: &str, other: &str) -> bool {
    let mut one = one.as_bytes();
    let mut other = other.as_bytes();
    while let ([first, rest @ ..], [same, others @ ..]) = (one, other)
        && first == same
    {
        one = rest;
        other = others;
    }
    match (one, other) {
        ([a, b, rest @ ..], [c, d, others @ ..]) if a == d && b == c && rest == others => true,
        ([_, rest @ ..], [_, others @ ..]) => rest == others || rest == other || one == others,
        _ => one.len() + other.len() == 1,
    }
}

fn groups(state: &AccessState) -> BTreeSet<&Name> {
    let of_clients = state.clients.values().flat_map(|client| &client.access.groups);
    of_clients.chain(state.login_roles.values().flat_map(|role| &role.groups)).collect()
}

fn unused_groups(present: &AccessState, target: &AccessState) -> Checked<Vec<String>> {
    let mut new = &groups(target) - &groups(present);
    new.retain(|group| group.as_str() != BACKUP_GROUP && Tenant::of_group(group).is_none());
    if new.is_empty() {
        return Ok(Vec::new());
    }
    let approving = policies::approving_groups(target)?;
    let named = BTreeSet::from_iter(target.policies.values().flat_map(|text| policy::named(text)));
    new.retain(|group| !approving.contains(*group) && !named.contains(&("Group".to_owned(), group.to_string())));
    Ok(new.iter().map(|group| format!("no policy names group `{group}`, so it has no effect")).collect())
}

fn minutes_for_months(Difference { kind, name, lines, .. }: &Difference) -> Vec<String> {
    let facts = lines.iter().filter(|line| line.mark == Mark::Added).filter_map(|line| line.text.split_once(" = "));
    let doubts = facts.filter_map(|(field, value)| {
        lint::minutes_for_months(field.trim_start_matches("rules."), value.trim_matches('"'))
    });
    doubts.map(|doubt| format!("{kind} `{name}`: {doubt}")).collect()
}

/// Warns where the cluster is less safe than the defaults would have made it. A field that the file omits does not
/// count as drift, so the plan alone would not show this.
fn weaker_than_defaults(file: &File, cluster: &Cluster) -> Option<String> {
    if cluster.is_new() {
        return None;
    }
    let fields = [weak_settings(file, cluster), weak_key_rules(file, cluster)].concat();
    (!fields.is_empty()).then(|| {
        let fields = first_of(fields.iter());
        format!("the cluster is less safe than the defaults, and stays so unless the file states: {fields}")
    })
}

/// The fields of the settings that the file omits, and that have their less safe value in the cluster.
fn weak_settings(file: &File, cluster: &Cluster) -> Vec<String> {
    let weak = Setting::ALL.iter().filter(|setting| is_weak(**setting, cluster));
    let omitted = weak.filter(|setting| !file.settings.contains_key(setting.name()));
    omitted.map(|setting| format!("settings.{setting}")).collect()
}

fn is_weak(setting: Setting, cluster: &Cluster) -> bool {
    if cluster.configuration.settings.contains(&setting) { !setting.protects() } else { setting.is_recommended() }
}

/// The fields of the backup and deletion rules that the file omits, and that are weaker than a new key's would be.
fn weak_key_rules(file: &File, cluster: &Cluster) -> Vec<String> {
    let defaults = file.defaults.clone().unwrap_or_default();
    let wait_ms = defaults.min_deletion_wait.and_then(|text| duration_ms(&text).ok()).unwrap_or(DELETION_WAIT_MS);
    let mut fields = Vec::new();
    for (name, key) in &cluster.keys {
        let Some(stated) = file.keys.get(name.as_str()) else { continue };
        if stated.backup.is_none() && defaults.backup != Some(false) && key.backup != Some(true) {
            fields.push(format!("keys.{name}.backup"));
        }
        if stated.min_deletion_wait.is_none() && key.deletion.min_wait_ms < wait_ms {
            fields.push(format!("keys.{name}.min_deletion_wait"));
        }
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_typing_error_is_told_from_another_name() {
        let typos = ["oders", "order", "rders", "orderss", "ordres", "orderz", "roders", "orrders"];
        assert_eq!(typos.map(|typo| is_one_edit_apart("orders", typo)), [true; 8]);
        assert_eq!(["orders", "ordered", "odrres", ""].map(|other| is_one_edit_apart("orders", other)), [false; 4]);
    }
}
