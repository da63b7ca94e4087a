//! What a restore of an earlier state leaves out.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::error::Refusal;
use crate::base::id::Name;
use crate::format::v2::backup::unverified;
use crate::model::lifecycle::KeyState;
use crate::state::backup::increment::{Increment, KeyEntry, RulesEntry};

/// The names that one handover may list.
const MAX_NAMES: usize = 100_000;

/// The changes to keys and clients that a folder holds after the state that is restored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LaterChanges {
    /// Keys that gained a version.
    pub extended_keys: BTreeSet<Name>,
    /// Keys that were suspended, or had a version revoked or deleted.
    pub withdrawn_keys: BTreeSet<Name>,
    /// Clients that were removed, or whose rights or credentials changed.
    pub changed_clients: BTreeSet<Name>,
}
crate::wire_struct!(LaterChanges { extended_keys, withdrawn_keys, changed_clients });

impl LaterChanges {
    /// Adds the differences between the restored state and the next later file.
    pub fn add(&mut self, restored: &Increment, later: &Increment) {
        for (id, key) in &later.keys {
            let (name, before) = (&key.saved.record.name, restored.keys.get(id));
            let is_known = |number| before.is_some_and(|old| old.live_versions().any(|(one, _)| one == number));
            if !key.live_versions().all(|(number, _)| is_known(number)) {
                self.extended_keys.insert(name.clone());
            }
            if before.is_some_and(|before| is_withdrawn(before, key)) {
                self.withdrawn_keys.insert(name.clone());
            } else {
                self.withdrawn_keys.remove(name);
            }
        }
        if let Some((RulesEntry { snapshot: old, .. }, RulesEntry { snapshot: new, .. })) =
            restored.rules.as_ref().zip(later.rules.as_ref())
        {
            let new: BTreeMap<_, _> = new.clients.iter().map(|client| (&client.record.name, client)).collect();
            let changed = old.clients.iter().filter(|client| new.get(&client.record.name) != Some(client));
            self.changed_clients = changed.map(|client| client.record.name.clone()).collect();
        }
    }

    /// Adds what another custodian lists.
    pub(super) fn merge(mut self, other: Self) -> Self {
        self.extended_keys.extend(other.extended_keys);
        self.withdrawn_keys.extend(other.withdrawn_keys);
        self.changed_clients.extend(other.changed_clients);
        self
    }

    pub(super) fn check(&self) -> Result<(), Refusal> {
        if self.extended_keys.len() + self.withdrawn_keys.len() + self.changed_clients.len() > MAX_NAMES {
            return unverified(format!("it lists more than {MAX_NAMES} keys and clients that changed after its state"));
        }
        Ok(())
    }

    /// A warning for each withdrawal that restoring the state at `index` undoes.
    pub fn undone(&self, index: u64) -> impl Iterator<Item = String> {
        let keys = self.withdrawn_keys.iter().map(move |name| {
            format!(
                "key `{name}` was suspended, revoked or deleted after entry {index}, which this restore undoes: \
                 `restore confirm --except-key {name}` keeps it suspended"
            )
        });
        keys.chain(self.changed_clients.iter().map(move |name| {
            format!(
                "client `{name}` was changed or removed after entry {index}, which this restore undoes: \
                 `restore confirm --except-client {name}` leaves it out"
            )
        }))
    }
}

fn is_withdrawn(before: &KeyEntry, after: &KeyEntry) -> bool {
    let (before, after) = (&before.saved, &after.saved);
    let is_out =
        |state| matches!(state, KeyState::Suspended | KeyState::Revoked | KeyState::Destroying | KeyState::Destroyed);
    let mut states =
        before.versions.iter().filter_map(|(number, old)| Some((old.state, after.versions.get(number)?.state)));
    states.any(|(old, new)| old != new && is_out(new))
        || (after.controls.suspended && !before.controls.suspended)
        || after.controls.min_version > before.controls.min_version
}

#[cfg(test)]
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
