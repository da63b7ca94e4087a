//! The steps that change access, and what each edit widens or loosens.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::Name;
use symbolon_client::logins::LoginRole;
use symbolon_client::tenants::Tenant;
use symbolon_protocol::internal::config::{
    AccessState, AtomicChange, ClientAccess, ClientEntry, Delta, Difference, Edit,
};
use symbolon_protocol::internal::widening::{Gain, Grantee};
use symbolon_protocol::membership::Membership;
use symbolon_protocol::request::Role;

use super::appointments::Appointments;
use super::drift::{self, Gains};
use super::{Change, Drift, Plan, Restrictions, Step, Work, policies};
use crate::cli::common::out::first_of;
use crate::cli::config::access::from_file;
use crate::cli::config::cluster::Cluster;
use crate::cli::config::file::File;
use crate::cli::config::source::{Checked, Place};

pub(super) struct AccessSteps {
    pub(super) steps: Vec<Step>,
    /// The caller's own dismissal, which must be the last step of all.
    pub(super) resignation: Option<Step>,
}

/// Plans the changes of access, and notes the drift, conflicts and warnings in `plan`.
pub(super) fn steps(file: &File, cluster: &Cluster, drift: Drift, plan: &mut Plan) -> Checked<AccessSteps> {
    let present = &cluster.configuration.access;
    let stated = from_file(file, present)?;
    plan.warnings.extend(policies::check(file, &stated, cluster)?);
    check_identities(cluster, &stated)?;
    let mut removed = BTreeMap::from_iter(cluster.removed.iter().map(|removed| (removed.key, removed)));
    present.clients.values().for_each(|registered| _ = removed.remove(&registered.key));
    for (name, client) in &stated.clients {
        plan.readmitted.extend(removed.get(&client.key).map(|removed| (name.clone(), (*removed).clone())));
    }
    check_suspended(cluster, &stated, &mut plan.warnings)?;
    let target = match drift {
        Drift::Prune => stated.clone(),
        Drift::Keep => drift::with_drift(&stated, present),
    };
    if !target.clients.values().flat_map(|client| &client.access.grants).any(|grant| grant.role == Role::Admin) {
        return Place::of("clients").refuse("no client would have the role `admin`");
    }
    plan.drift = target.edits_to(&stated).iter().map(Edit::difference).collect();
    if drift == Drift::Prune {
        plan.pruned = drift::with_drift(&stated, present).edits_to(&stated).iter().map(Edit::difference).collect();
    }
    if !plan.drift.is_empty() && target != *present {
        plan.conflicts = conflicts(present, &stated, &target)?;
    }

    let Appointments { before: mut steps, base, result, after, resignation } = Appointments::plan(cluster, &target)?;
    let edits = base.edits_to(&result);
    if !edits.is_empty() {
        edits.iter().try_for_each(|edit| place_of(edit).admit(edit.check()))?;
        let (change, pieces) = Place::of("clients").admit(AtomicChange::between(&base, &result))?;
        let effects = Effects::new(&base, &result)?;
        let changes = edits.iter().map(|edit| effects.of(edit)).collect();
        steps.push(Step::of_several(Work::Access { change, pieces }, changes));
    }
    steps.extend(after);
    for change in steps.iter_mut().flat_map(|step| &mut step.changes) {
        mark_renaming(change, present, &target);
    }
    plan.target = target;
    Ok(AccessSteps { steps, resignation })
}

/// The cluster remembers the former identities of a client that stays, and gives them to nobody. Nor does it give a client
/// the identity of a node.
fn check_identities(cluster: &Cluster, stated: &AccessState) -> Checked<()> {
    let present = &cluster.configuration.access.clients;
    let staying = present.iter().filter(|(name, _)| stated.clients.contains_key(*name));
    let owners = BTreeMap::from_iter(staying.map(|(name, client)| (client.key, name)));
    let Membership { members, departed, .. } = &cluster.membership;
    let of_nodes = BTreeSet::from_iter(members.values().map(|member| &member.key).chain(departed.values()));
    for (name, ClientEntry { key, access, .. }) in &stated.clients {
        let problem = if let Some(owner) = owners.get(key).filter(|owner| **owner != name) {
            format!("this is the identity of client `{owner}`: make a new one")
        } else if let Some(owner) = cluster.replaced.get(key) {
            format!(
                "this identity of client `{owner}` was replaced, and never works again: `symbolon client list` shows its \
                 current one"
            )
        } else if of_nodes.contains(key) && present.get(name).is_some_and(|old| old.key != *key) {
            "this is the identity of a node: make a new one".to_owned()
        } else if cluster.unproved.contains(key) && !access.steward_grants().is_empty() {
            "this cluster is strict: give the whole .pub file of an identity from `symbolon identity new --strict`"
                .to_owned()
        } else {
            continue;
        };
        return Place::of("clients").at(name).at("public_key").refuse(problem);
    }
    Ok(())
}

/// Refuses what would end a suspension: renaming its client, or taking its role `admin` or `operator`,
/// removes the client and adds it again.
fn check_suspended(cluster: &Cluster, stated: &AccessState, warnings: &mut Vec<String>) -> Checked<()> {
    let present = &cluster.configuration.access.clients;
    for (name, old) in cluster.suspended.iter().filter_map(|one| present.get_key_value(&one.client)) {
        let Some((heir, new)) = stated.clients.iter().find(|(_, new)| new.key == old.key) else { continue };
        if heir != name || !old.access.steward_grants().is_subset(&new.access.grants) {
            let message =
                format!("this would end the suspension of client `{name}`: resume or remove that client first");
            return Place::of("clients").at(heir).refuse(message);
        }
        warnings.push(format!("client `{name}` is suspended, and stays so until `symbolon client resume {name}`"));
    }
    Ok(())
}

/// Under another name, an identity sheds every restriction of its old one.
fn mark_renaming(change: &mut Change, present: &AccessState, target: &AccessState) {
    let Difference { kind, name, .. } = &change.difference;
    let old = Name::new(name).ok().filter(|_| *kind == "client").and_then(|name| present.clients.get(&name));
    let heir = old.and_then(|old| target.clients.iter().find(|(_, client)| client.key == old.key));
    if let Some((heir, _)) = heir.filter(|(heir, _)| heir.as_str() != name) {
        change
            .widens
            .push(format!("its key becomes client `{heir}`, without its groups, second factors and shared secrets"));
        change.restrictions = Restrictions::Loosened;
    }
}

fn place_of(edit: &Edit) -> Place {
    match edit {
        Edit::AddTenant(_) | Edit::RemoveTenant(_) => Place::of("tenants"),
        Edit::Client(delta) => Place::of("clients").at(&delta.name),
        Edit::LoginRole(delta) => Place::of("login_roles").at(&delta.name),
        Edit::Policy(delta) => Place::of("policies").at(&delta.name),
    }
}

/// Why the file cannot be applied beside what it lacks.
fn conflicts(present: &AccessState, stated: &AccessState, target: &AccessState) -> Checked<Vec<String>> {
    let mut conflicts = Vec::new();
    for (grantee, gains) in drift::overreach(present, stated, target)? {
        let reasons = first_of(gains.iter());
        conflicts.push(format!("{grantee} may get a right that neither the cluster nor the file gives it: {reasons}"));
    }
    let mut owners = BTreeMap::new();
    for (name, client) in &target.clients {
        if let Some(other) = owners.insert(client.key, name) {
            conflicts.push(format!("clients `{other}` and `{name}` would have the same public key"));
        }
        let tenant = Tenant::of_groups(&client.access.groups).next();
        if let Some(tenant) = tenant.filter(|_| !client.access.steward_grants().is_empty()) {
            let is_new = present.clients.get(name) != Some(client);
            conflicts
                .extend(is_new.then(|| format!("`{name}` would be an administrator or operator in tenant `{tenant}`")));
        }
    }
    Ok(conflicts)
}

/// The rights that a login role gives its sessions.
fn access_of(role: &LoginRole) -> ClientAccess {
    ClientAccess {
        groups: role.groups.clone(),
        grants: role.grants.clone(),
        data_grants: role.data_grants.clone(),
        subjects: BTreeSet::new(),
    }
}

/// What the whole change of access does, so that each effect can be shown beside the edit that causes it.
struct Effects<'a> {
    base: &'a AccessState,
    result: &'a AccessState,
    gains: Gains,
    /// The groups that a policy may ask for approvals afterwards.
    approving: BTreeSet<Name>,
}

impl<'a> Effects<'a> {
    fn new(base: &'a AccessState, result: &'a AccessState) -> Checked<Self> {
        Ok(Self { base, result, gains: drift::gains(base, result)?, approving: policies::approving_groups(result)? })
    }

    fn of(&self, edit: &Edit) -> Change {
        let mut change = Change::new(edit.difference(), Restrictions::Kept);
        match edit {
            Edit::Client(Delta { name, before, after: Some(after) }) => {
                let before = before.as_ref();
                let grantee = Grantee::Client(name.clone());
                self.describe(&mut change, &grantee, before.map(|before| &before.access), &after.access);
                change
                    .widens
                    .extend(before.filter(|old| old.key != after.key).map(|_| "another key acts as it".to_owned()));
                let approving = after.access.groups.intersection(&self.approving);
                let approving = approving.filter(|group| before.is_none_or(|old| !old.access.groups.contains(*group)));
                change.widens.extend(approving.map(|group| format!("it can approve for group `{group}`")));
            }
            Edit::LoginRole(Delta { name, before, after: Some(after) }) => {
                let grantee = Grantee::LoginRole(name.clone());
                self.describe(&mut change, &grantee, before.as_ref().map(access_of).as_ref(), &access_of(after));
                // A new broker is an addition; new requirements replace a restriction.
                let has_other_method = before.as_ref().is_some_and(|before| before.method != after.method);
                change.loosen_if(has_other_method && self.gains_of(&grantee).any(|gain| *gain == Gain::MoreLogins));
            }
            Edit::Policy(Delta { name, before, .. }) => {
                change.loosen_if(before.is_some());
                for gain in [Gain::LessForbidden(name.clone()), Gain::MorePermitted(name.clone())] {
                    let grantees = self.gains.iter().filter(|(_, gains)| gains.contains(&gain)).map(|(who, _)| who);
                    let grantees = Vec::from_iter(grantees);
                    change
                        .widens
                        .extend((!grantees.is_empty()).then(|| format!("{gain}: {}", first_of(grantees.iter()))));
                }
            }
            Edit::AddTenant(_) | Edit::RemoveTenant(_) | Edit::Client(_) | Edit::LoginRole(_) => {}
        }
        change
    }

    fn gains_of(&self, grantee: &Grantee) -> impl Iterator<Item = &Gain> + use<'_> {
        self.gains.get(grantee).into_iter().flatten()
    }

    fn describe(&self, change: &mut Change, grantee: &Grantee, before: Option<&ClientAccess>, after: &ClientAccess) {
        let Some(before) = before else {
            change.widens.push("it is new".to_owned());
            return;
        };
        let has_lost = !before.groups.is_subset(&after.groups)
            || !before.grants.is_subset(&after.grants)
            || !before.data_grants.is_subset(&after.data_grants);
        for gain in self.gains_of(grantee) {
            let is_loosened = match gain {
                // The edit of that policy names this gain.
                Gain::LessForbidden(policy) | Gain::MorePermitted(policy)
                    if self.base.policies.get(policy) != self.result.policies.get(policy) =>
                {
                    continue;
                }
                Gain::LessForbidden(_) => has_lost,
                Gain::LeavesTenant(_) | Gain::ApprovesSubject(_) | Gain::LongerSessions => true,
                Gain::MorePermitted(_) | Gain::Role { .. } | Gain::MoreLogins | Gain::ApprovesRole(_) => false,
            };
            change.loosen_if(is_loosened);
            change.widens.push(gain.to_string());
        }
    }
}
