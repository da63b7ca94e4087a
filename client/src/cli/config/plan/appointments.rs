//! Administrators and operators. They are part of the signed membership, so each change of one is a command of its own.
//!
//! One is appointed before the atomic change and dismissed after it, unless it would meanwhile have a right that neither
//! the cluster nor the file gives it.

use std::collections::BTreeSet;

use symbolon_client::Name;
use symbolon_client::tenants::Tenant;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::config::{AccessState, ClientAccess, ClientEntry, Delta, Difference, Edit};
use symbolon_protocol::internal::widening::{Gain, only_requires_approvals};
use symbolon_protocol::request::{Action, ClientCommand, Grant};
use symbolon_protocol::state::records::ClientRecord;

use super::drift::overreach;
use super::{Change, Restrictions, Step, Work};
use crate::cli::config::cluster::Cluster;
use crate::cli::config::source::{Checked, Place};

/// The steps around the atomic change, and the two states between which that change lies.
pub(super) struct Appointments {
    pub(super) before: Vec<Step>,
    pub(super) base: AccessState,
    pub(super) result: AccessState,
    pub(super) after: Vec<Step>,
    /// The caller's own dismissal, after which it can do nothing.
    pub(super) resignation: Option<Step>,
}

impl Appointments {
    pub(super) fn plan(cluster: &Cluster, target: &AccessState) -> Checked<Self> {
        let present = &cluster.configuration.access;
        let mut plan = Self {
            before: Vec::new(),
            base: present.clone(),
            result: target.clone(),
            after: Vec::new(),
            resignation: None,
        };
        let mut dismissals = Vec::new();
        for (name, old) in present.clients.iter().filter(|(_, old)| !old.access.steward_grants().is_empty()) {
            dismissals.extend(plan.keep_or_dismiss(cluster, target, name, old)?);
        }
        for (name, new) in &target.clients {
            let held = plan.base.clients.get(name).map(|old| old.access.steward_grants()).unwrap_or_default();
            for grant in &new.access.steward_grants() - &held {
                plan.appoint(present, target, name, new, grant)?;
            }
        }
        // A successor is appointed before its predecessor goes.
        plan.after.append(&mut dismissals);
        Ok(plan)
    }

    /// Plans what becomes of a present administrator or operator. Returns its dismissal, if that follows the atomic
    /// change.
    fn keep_or_dismiss(
        &mut self,
        cluster: &Cluster,
        target: &AccessState,
        name: &Name,
        old: &ClientEntry,
    ) -> Checked<Option<Step>> {
        let is_caller = old.key == cluster.caller;
        let mut removal = Change::new(difference(name, Some(old), None), Restrictions::Kept);
        if let Some(new) = target.clients.get(name) {
            removal.widens.push("it is added again, without its second factors and shared secrets".to_owned());
            removal.loosen_if(
                !old.access.groups.is_subset(&new.access.groups)
                    || !old.access.subjects.is_subset(&new.access.subjects),
            );
        }
        let dismissal = Step::commit(Action::RemoveClient { name: name.clone() }, None, removal);
        match target.clients.get(name) {
            Some(new) if old.access.steward_grants().is_subset(&new.access.grants) => {
                if new.key != old.key && is_caller {
                    return refuse_for_caller(name);
                }
                self.follow_identity(cluster, name, old, new);
                return Ok(None);
            }
            None if can_stay(&cluster.configuration.access, target, name, old)? => {
                self.result.clients.insert(name.clone(), old.clone());
                if !is_caller {
                    return Ok(Some(dismissal));
                }
                self.resignation = Some(dismissal);
                return Ok(None);
            }
            _ if is_caller => return refuse_for_caller(name),
            // No command takes only the role, so a client that the file keeps is added again.
            Some(_) | None => {}
        }
        self.base.clients.remove(name);
        self.base.login_roles.values_mut().for_each(|role| _ = role.brokers.remove(name));
        self.before.push(dismissal);
        Ok(None)
    }

    /// Gives an administrator or operator its new identity, or completes an earlier change of identity.
    fn follow_identity(&mut self, cluster: &Cluster, name: &Name, old: &ClientEntry, new: &ClientEntry) {
        let renewed = ClientEntry { key: new.key, ..old.clone() };
        if renewed != *old {
            let command = ClientCommand::SetIdentity { name: name.clone(), key: new.key, overlap_ms: 0 };
            let mut change = Change::new(difference(name, Some(old), Some(&renewed)), Restrictions::Kept);
            change.widens.push("another key acts as it".to_owned());
            self.before.push(Step::commit(command, None, change));
        }
        if renewed != *old || cluster.unseated().contains(name) {
            let record = ClientRecord {
                name: name.clone(),
                key: new.key,
                grants: old.access.steward_grants(),
                added_ms: 0,
                credentials: [].into(),
            };
            let seat = vec![format!("public key {}", new.key)];
            let difference = Difference::of_facts("membership seat of", name, Some(Vec::new()), Some(seat));
            self.before.push(Step::new(Work::MoveSeats(record), Change::new(difference, Restrictions::Kept)));
        }
        self.base.clients.insert(name.clone(), renewed);
    }

    fn appoint(
        &mut self,
        present: &AccessState,
        target: &AccessState,
        name: &Name,
        new: &ClientEntry,
        grant: Grant,
    ) -> Checked<()> {
        let known = self.base.clients.get(name).cloned();
        let mut early = known.clone().unwrap_or(ClientEntry { key: new.key, access: ClientAccess::default() });
        early.access.grants.insert(grant.clone());
        let is_possible = early.key == new.key
            && Tenant::of_groups(&early.access.groups).next().is_none()
            && self.base.clients.iter().all(|(other, client)| other == name || client.key != new.key);
        if is_possible
            && gains_as(present, target, &self.base, name, &early)?
                .iter()
                .all(|gain| is_harmless(gain, present, target))
        {
            self.before.push(appointment(name, new.key, grant, known.as_ref(), &early));
            self.base.clients.insert(name.clone(), early);
        } else if let Some(waiting) = self.result.clients.get_mut(name) {
            let appointed = waiting.clone();
            waiting.access.grants.remove(&grant);
            self.after.insert(0, appointment(name, new.key, grant, Some(waiting), &appointed));
        }
        Ok(())
    }
}

fn refuse_for_caller<T>(name: &Name) -> Checked<T> {
    Place::of("clients").at(name).refuse(
        "this is the client that applies the file, and would lose its role or identity before the last step: let \
         another administrator apply it",
    )
}

/// The step that makes a client an administrator or operator.
fn appointment(name: &Name, key: PublicKey, grant: Grant, before: Option<&ClientEntry>, after: &ClientEntry) -> Step {
    let mut change = Change::new(difference(name, before, Some(after)), Restrictions::Kept);
    change.widens.push(format!("it gets the role `{}`", grant.role));
    Step::commit(Action::AddClient { name: name.clone(), key, grant }, None, change)
}

/// Whether a gain is only a temporary exemption from a new policy that requires approvals. That must be allowed,
/// because the approvers may be the very administrators that are being appointed.
fn is_harmless(gain: &Gain, present: &AccessState, target: &AccessState) -> bool {
    match gain {
        Gain::LessForbidden(policy) if !present.policies.contains_key(policy) => {
            target.policies.get(policy).is_some_and(|text| only_requires_approvals(text))
        }
        _ => false,
    }
}

/// Whether an administrator or operator that the file lacks can keep its rights until the atomic change is made.
fn can_stay(present: &AccessState, target: &AccessState, name: &Name, old: &ClientEntry) -> Checked<bool> {
    let is_renamed = target.clients.values().any(|client| client.key == old.key);
    Ok(!is_renamed && gains_as(present, target, target, name, old)?.is_empty())
}

/// What a client would have under the policies of `interim`, beyond what the cluster or the file gives it.
fn gains_as(
    present: &AccessState,
    target: &AccessState,
    interim: &AccessState,
    name: &Name,
    entry: &ClientEntry,
) -> Checked<BTreeSet<Gain>> {
    let alone = |state: &AccessState, entry: Option<&ClientEntry>| AccessState {
        clients: entry.map(|entry| (name.clone(), entry.clone())).into_iter().collect(),
        policies: state.policies.clone(),
        ..AccessState::default()
    };
    let [present, target] = [present, target].map(|state| alone(state, state.clients.get(name)));
    Ok(overreach(&present, &target, &alone(interim, Some(entry)))?.into_values().flatten().collect())
}

fn difference(name: &Name, before: Option<&ClientEntry>, after: Option<&ClientEntry>) -> Difference {
    Edit::Client(Delta { name: name.clone(), before: before.cloned(), after: after.cloned() }).difference()
}
