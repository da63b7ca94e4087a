//! Carries later revocations of certificates over to an earlier state, so that no restore takes one off its list.

use std::collections::{BTreeMap, BTreeSet};

use super::folder::StateFile;
use crate::base::id::Name;
use crate::command::request::check_labels;
use crate::model::mount::{Engine, Mount};
use crate::state::backup::increment::Increment;
use crate::state::catalog::Entry;

/// The revocation lists of some PKI mounts. Each label of their catalog entries is one revoked certificate.
pub(super) struct Lists {
    prefixes: BTreeSet<String>,
}

impl Lists {
    pub(super) fn of(state: &Increment) -> Self {
        Self::of_mounts(state.rules.iter().flat_map(|rules| rules.tenancy.mounts.values()))
    }

    pub(super) fn of_mounts<'a>(mounts: impl Iterator<Item = &'a Mount>) -> Self {
        Self { prefixes: mounts.filter(|mount| mount.engine == Engine::Pki).map(Mount::revocations_prefix).collect() }
    }

    pub(super) fn holds(&self, entry: &Name) -> bool {
        entry
            .as_str()
            .rfind('/')
            .and_then(|end| entry.as_str().get(..=end))
            .is_some_and(|it| self.prefixes.contains(it))
    }

    fn entries<'a>(&self, state: &'a Increment) -> impl Iterator<Item = &'a Entry> {
        state.catalog.values().flatten().filter(|entry| self.holds(&entry.name))
    }

    /// Keeps those of some later files, oldest first, that hold a revocation which neither the restored state nor a
    /// newer file has.
    pub(super) fn needed_files(&self, restored: &Increment, mut files: Vec<StateFile>) -> Vec<StateFile> {
        let revoked = |state| {
            let serials =
                |entry: &Entry| Vec::from_iter(entry.labels.keys().map(|it| (entry.name.clone(), it.clone())));
            Vec::from_iter(self.entries(state).flat_map(serials))
        };
        if files.last().is_none_or(|newest| self.entries(&newest.increment).next().is_none()) {
            files.pop();
            return files;
        }
        let mut known = BTreeSet::from_iter(revoked(restored));
        let adds = files.iter().rev().map(|file| {
            let before = known.len();
            known.extend(revoked(&file.increment));
            known.len() > before
        });
        let mut is_needed = Vec::from_iter(adds);
        files.retain(|_| is_needed.pop().unwrap_or(true));
        files
    }

    /// Adds the revocations of later states, newest first, to a catalog. Returns how many it lacked.
    ///
    /// An entry that would overflow keeps the newest. The others had been tidied away, because they had expired.
    pub(super) fn carry_over(&self, later: &[&Increment], catalog: &mut BTreeMap<Name, Entry>) -> usize {
        let mut merged = BTreeMap::<Name, Entry>::new();
        let restored = catalog.values().filter(|entry| self.holds(&entry.name));
        for entry in later.iter().flat_map(|state| self.entries(state)).chain(restored) {
            let Entry { labels, .. } = merged.entry(entry.name.clone()).or_insert_with(|| entry.clone());
            for (serial, value) in &entry.labels {
                if !labels.contains_key(serial) {
                    labels.insert(serial.clone(), value.clone());
                    if check_labels(labels.iter().map(|(name, value)| name.len() + value.len())).is_err() {
                        labels.remove(serial);
                    }
                }
            }
        }
        let is_new =
            |entry: &Entry, serial| catalog.get(&entry.name).is_none_or(|old| !old.labels.contains_key(serial));
        let added =
            merged.values().map(|entry| entry.labels.keys().filter(|serial| is_new(entry, *serial)).count()).sum();
        catalog.append(&mut merged);
        added
    }
}
