//! Retention: removes the files that no restore within the retention time needs (`docs/spec/backup-service.md`, "The folder").
//!
//! State is saved in *chains*: a full snapshot, and the incremental *parts* after it. A key version is saved as a *set* of dealings from
//! at least t holders, with subshares encrypted to the custodians. A set is *verified* once enough custodians have checked theirs.

use std::collections::BTreeSet;

use symbolon_protocol::backup::custodian::Custody;
use symbolon_protocol::backup::{BATCH, VersionId};
use symbolon_protocol::id::Digest;
use symbolon_protocol::internal::backup::{Chain, DealingsRecord, StateFile};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::ServiceCommand;

use super::Service;
use super::dealings::StoredSet;
use crate::backup::folder::{self, remove};
use crate::base::clock::{millis, now_ms};
use crate::base::error::Error;

impl Service<'_> {
    /// Prunes old state, and then the sets that a verified one has superseded.
    pub(super) async fn prune(&mut self, custody: &Custody) -> Result<(), Error> {
        let mut removed = self.prune_state()?;
        // That chain restores all keys only with all its sets.
        let keeps_unvouched = self.needs_unvouched_chain();
        // A single set has nothing to supersede it.
        let several: Vec<VersionId> =
            self.stored.iter().filter(|(_, sets)| sets.len() > 1).map(|(id, _)| *id).collect();
        for batch in several.chunks(BATCH) {
            let request = self.client.prepare(ServiceCommand::ShowDealings(batch.to_vec()))?;
            let recorded: Vec<Vec<DealingsRecord>> =
                self.client.without_fallback().query_majority("list of dealings", request).await?;
            for (id, recorded) in batch.iter().zip(recorded) {
                let superseded = self.superseded(id, &recorded, custody.digest());
                let is_kept = |set: &StoredSet| keeps_unvouched && !set.is_vouched;
                removed += self.remove_sets(id, |set| superseded.contains(&set.report.digest) && !is_kept(set))?;
            }
        }
        if removed > 0 {
            self.info(format!("pruned {removed} files"));
        }
        Ok(())
    }

    /// Removes the chains before the newest intact full snapshot that is older than the retention time, and the
    /// dealings of versions that were destroyed by then. Returns the number of files.
    pub(super) fn prune_state(&mut self) -> Result<usize, Error> {
        // Neither a wrong local clock nor a jump of state time alone shortens the retention.
        let now_ms = now_ms().min(self.cursor.as_ref().map_or(0, |cursor| cursor.time_ms));
        let horizon_ms = now_ms.saturating_sub(millis(self.options.retention));
        let paths = self.folder.state_paths()?;
        let mut oldest_needed = None;
        for (position, path) in paths.iter().enumerate().filter(|(_, path)| path.is_full) {
            let Ok(Ok(full)) = folder::read::<StateFile>(&path.path).map(Chain::new) else { continue };
            if full.origin.time_ms > horizon_ms || (full.assurance().is_vouched() && self.needs_unvouched_chain()) {
                break;
            }
            if full.origin.cluster == self.client.trust().cluster() {
                oldest_needed = Some((position, full.state));
            }
        }
        let Some((mut removed, state)) = oldest_needed else { return Ok(0) };
        // Parts go before their full snapshot, so that what is left always verifies.
        paths.iter().take(removed).rev().try_for_each(|old| remove(&old.path))?;
        for (id, key) in &state.keys {
            for (number, _) in key.saved.versions.iter().filter(|(_, version)| version.state == KeyState::Destroyed) {
                removed += self.remove_sets(&(*id, *number), |_| true)?;
            }
        }
        Ok(removed)
    }

    /// Whether a version has only sets from before the switch to strictness, which only a chain from before it restores.
    fn needs_unvouched_chain(&self) -> bool {
        let is_unvouched = |sets: &Vec<StoredSet>| !sets.is_empty() && sets.iter().all(|set| !set.is_vouched);
        let is_needed = |(key, number): &VersionId| {
            self.is_live(key, *number) && self.keys.get(key).is_some_and(|key| key.included_from_ms.is_some())
        };
        self.client.trust().is_strict() && self.stored.iter().any(|(id, sets)| is_needed(id) && is_unvouched(sets))
    }

    /// The sets of a version that add nothing to one which is in this folder and verified by the present custodians.
    fn superseded(&self, id: &VersionId, recorded: &[DealingsRecord], custody: Digest) -> BTreeSet<Digest> {
        let sets = self.stored.get(id).map(Vec::as_slice).unwrap_or_default();
        let is_verified = |set: &&StoredSet| {
            self.is_usable(set, custody)
                && recorded.iter().any(|one| one.digest == set.report.digest && one.is_verified)
        };
        let Some(verified) = sets.iter().filter(is_verified).max_by_key(|set| set.dealers.len()) else {
            return BTreeSet::new();
        };
        let is_better = |set: &StoredSet| {
            self.is_usable(set, custody)
                && (set.report.is_complete, set.dealers.len()) > (verified.report.is_complete, verified.dealers.len())
        };
        let others = sets.iter().filter(|set| set.report.digest != verified.report.digest && !is_better(set));
        others.map(|set| set.report.digest).collect()
    }

    /// Deletes the files of some sets of a version, and returns their number.
    fn remove_sets(&mut self, id: &VersionId, is_obsolete: impl Fn(&StoredSet) -> bool) -> Result<usize, Error> {
        let Some(sets) = self.stored.get_mut(id) else { return Ok(0) };
        let removed: Vec<StoredSet> = sets.extract_if(.., |set| is_obsolete(set)).collect();
        removed.iter().try_for_each(|set| remove(&self.folder.dealings_path(&set.report)))?;
        Ok(removed.len())
    }
}
