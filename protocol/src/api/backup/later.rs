//! What a restore of an earlier state leaves out.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::error::Refusal;
use crate::base::id::{KeyVersion, Name};
use crate::format::v2::backup::unverified;
use crate::model::lifecycle::KeyState;
use crate::state::backup::increment::{Increment, KeyEntry, RulesEntry};

/// The names that one handover may list.
const MAX_NAMES: usize = 100_000;

/// How a key was taken out of use, in whole or in part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Withdrawal {
    /// The whole key was suspended.
    Suspended,
    /// The newest version that was withdrawn, and its state.
    Version(KeyVersion, KeyState),
    /// The minimum version was raised to this one.
    MinVersion(KeyVersion),
}
crate::wire_enum!(Withdrawal { 1 => Suspended, 2 => Version(number, state), 3 => MinVersion(number) });

impl Withdrawal {
    /// The withdrawal of a later version counts too: the restored key would serve with its predecessor.
    fn between(before: &KeyEntry, after: &KeyEntry) -> Option<Self> {
        use KeyState::{Destroyed, Destroying, Revoked, Suspended};
        let before = &before.saved;
        let after = &after.saved;
        let version = after.versions.iter().rev().find(|(number, new)| {
            matches!(new.state, Suspended | Revoked | Destroying | Destroyed)
                && before.versions.get(number).map(|old| old.state) != Some(new.state)
        });
        let old = &before.controls;
        let new = &after.controls;
        version
            .map(|(number, version)| Self::Version(*number, version.state))
            .or((new.suspended && !old.suspended).then_some(Self::Suspended))
            .or((new.min_version > old.min_version).then_some(Self::MinVersion(new.min_version)))
    }

    fn describe(self, key: &Name) -> String {
        match self {
            Self::Suspended => format!("key `{key}` was suspended"),
            Self::Version(number, KeyState::Destroying) => format!("version {number} of key `{key}` was destroyed"),
            Self::Version(number, state) => format!("version {number} of key `{key}` was {state}"),
            Self::MinVersion(number) => format!("the minimum version of key `{key}` was raised to {number}"),
        }
    }
}

/// The changes to keys, clients and rules that a folder holds after the state that is restored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LaterChanges {
    /// Keys that gained a version.
    pub extended_keys: BTreeSet<Name>,
    /// Keys that were suspended, or had a version revoked or deleted.
    pub withdrawn_keys: BTreeMap<Name, Withdrawal>,
    /// Clients that were removed, or whose rights or credentials changed.
    pub changed_clients: BTreeSet<Name>,
    /// Login roles that were changed or removed. They are not restored.
    pub changed_login_roles: BTreeSet<Name>,
    /// Keys whose policy or deletion rules changed.
    pub reconfigured_keys: BTreeSet<Name>,
    /// Policies that were added, changed or removed.
    pub changed_policies: BTreeSet<Name>,
    /// Whether the custodians changed.
    pub has_other_custodians: bool,
    /// Whether the rules of key classes, tenants, mounts, the subjects of clients or the cluster settings changed.
    pub has_other_settings: bool,
    /// Whether a later file is damaged or missing, so that these lists may lack something.
    pub is_incomplete: bool,
}
crate::wire_struct!(LaterChanges {
    extended_keys,
    withdrawn_keys,
    changed_clients,
    changed_login_roles,
    reconfigured_keys,
    changed_policies,
    has_other_custodians,
    has_other_settings,
    is_incomplete
});

impl LaterChanges {
    /// Adds the differences between the restored state and the next later file.
    pub fn add(&mut self, restored: &Increment, later: &Increment) {
        for (id, key) in &later.keys {
            let name = &key.saved.record.name;
            let before = restored.keys.get(id);
            let is_known = |number| before.is_some_and(|old| old.live_versions().any(|(one, _)| one == number));
            if !key.live_versions().all(|(number, _)| is_known(number)) {
                self.extended_keys.insert(name.clone());
            }
            let is_reconfigured = |old: &KeyEntry| {
                (&old.saved.record.policy, old.extras.deletion.rules)
                    != (&key.saved.record.policy, key.extras.deletion.rules)
            };
            match before.and_then(|before| Withdrawal::between(before, key)) {
                Some(withdrawal) => self.withdrawn_keys.insert(name.clone(), withdrawal),
                None => self.withdrawn_keys.remove(name),
            };
            if before.is_some_and(is_reconfigured) {
                self.reconfigured_keys.insert(name.clone());
            } else {
                self.reconfigured_keys.remove(name);
            }
        }
        if let Some((old, new)) = restored.rules.as_ref().zip(later.rules.as_ref()) {
            self.compare_rules(old, new);
        }
    }

    fn compare_rules(&mut self, old: &RulesEntry, new: &RulesEntry) {
        self.has_other_settings = (&old.settings, &old.snapshot.classes) != (&new.settings, &new.snapshot.classes)
            || !old.tenancy.is_same_apart_from_roles(&new.tenancy);
        self.changed_login_roles = old.tenancy.roles_changed_in(&new.tenancy);
        let old = &old.snapshot;
        let new = &new.snapshot;
        self.has_other_custodians = old.custody != new.custody;
        let policies = old.policies.keys().chain(new.policies.keys());
        self.changed_policies =
            policies.filter(|name| old.policies.get(*name) != new.policies.get(*name)).cloned().collect();
        let clients: BTreeMap<_, _> = new.clients.iter().map(|client| (&client.record.name, client)).collect();
        let changed = old.clients.iter().filter(|client| clients.get(&client.record.name) != Some(client));
        self.changed_clients = changed.map(|client| client.record.name.clone()).collect();
    }

    /// Adds what another custodian lists.
    pub(super) fn merge(mut self, other: Self) -> Self {
        self.extended_keys.extend(other.extended_keys);
        self.withdrawn_keys.extend(other.withdrawn_keys);
        self.changed_clients.extend(other.changed_clients);
        self.changed_login_roles.extend(other.changed_login_roles);
        self.reconfigured_keys.extend(other.reconfigured_keys);
        self.changed_policies.extend(other.changed_policies);
        self.has_other_custodians |= other.has_other_custodians;
        self.has_other_settings |= other.has_other_settings;
        self.is_incomplete |= other.is_incomplete;
        self
    }

    /// Checks the limit on names.
    ///
    /// # Errors
    /// `verification_failed` above it.
    pub fn check(&self) -> Result<(), Refusal> {
        let lists = [
            &self.extended_keys,
            &self.reconfigured_keys,
            &self.changed_clients,
            &self.changed_policies,
            &self.changed_login_roles,
        ];
        if self.withdrawn_keys.len() + lists.into_iter().map(BTreeSet::len).sum::<usize>() > MAX_NAMES {
            return unverified(format!("it lists more than {MAX_NAMES} names that changed after its state"));
        }
        Ok(())
    }

    /// A warning for each change of access that the state at `index` lacks.
    #[must_use]
    pub fn undone(&self, index: u64) -> Vec<String> {
        let after = format!("after entry {index}, which the restored state lacks");
        let mut warnings = Vec::new();
        warnings.extend(self.withdrawn_keys.iter().map(|(name, withdrawal)| {
            let what = withdrawal.describe(name);
            format!("{what} {after}: `restore confirm --except-key {name}` keeps the key suspended")
        }));
        warnings.extend(self.changed_clients.iter().map(|name| {
            format!(
                "client `{name}` was changed or removed {after}: `restore confirm --except-client {name}` leaves it out"
            )
        }));
        warnings.extend(self.changed_login_roles.iter().map(|name| {
            format!("login role `{name}` was changed or removed after entry {index}, and is not restored")
        }));
        warnings.extend(self.reconfigured_keys.iter().map(|name| format!("the rules of key `{name}` changed {after}")));
        warnings.extend(self.changed_policies.iter().map(|name| format!("policy `{name}` changed {after}")));
        warnings.extend(self.has_other_custodians.then(|| format!("the custodians changed {after}")));
        warnings.extend(
            self.has_other_settings.then(|| {
                format!("key classes, tenants, mounts, subjects of clients or cluster settings changed {after}")
            }),
        );
        warnings.extend(self.is_incomplete.then(|| {
            format!("a file after entry {index} is damaged or missing, so some later changes may not be named")
        }));
        warnings
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn the_limit_counts_keys_and_clients_together() {
        let extended_keys = (0..MAX_NAMES).map(|number| format!("key{number}").parse().unwrap()).collect();
        let mut later = LaterChanges { extended_keys, ..LaterChanges::default() };
        assert_eq!(later.check(), Ok(()));
        later.changed_clients.insert("leaver".parse().unwrap());
        assert!(later.check().unwrap_err().message.contains("more than 100000"));
    }
}
