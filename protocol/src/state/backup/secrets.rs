//! The secrets in a snapshot. They stay encrypted under the keys that are saved with them.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::collect::CollectMap as _;
use crate::base::id::KeyId;
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables};
use crate::command::request::Availability;
use crate::format::v2::backup::VersionId;
use crate::format::v2::ciphertext::{Ciphertext, Header};
use crate::model::purpose::KeyPurpose;
use crate::model::secret::{SecretId, SecretPath};
use crate::state::handler::Executed;
use crate::state::records;
use crate::state::secrets::store::{self, Bucket};
use crate::state::secrets::{SecretRecord, SecretVersion, metadata};

/// A secret with the ciphertext of each version that it keeps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedSecret {
    /// The secret's record, with its versions and the clients that it is shared with.
    pub record: SecretRecord,
    /// The ciphertext of each version.
    pub values: BTreeMap<u32, Ciphertext>,
}
crate::wire_struct!(SavedSecret { record, values });

/// Every secret that has a version under a saved key.
///
/// A version whose key version is not restored stays listed, and cannot be read. Dropping it would hand readers an
/// older one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SavedSecrets {
    /// The secrets.
    pub by_path: BTreeMap<SecretPath, SavedSecret>,
    /// The counters from which new secrets get their generation. Secrets that are not saved count as deleted.
    pub(crate) generations: BTreeMap<Bucket, u64>,
}
crate::wire_struct!(SavedSecrets { by_path, generations });

impl SavedSecrets {
    pub(crate) fn under(tables: &impl Tables, keys: &BTreeSet<KeyId>) -> Result<Self, StoreFault> {
        if keys.iter().all(|key| key.purpose() != KeyPurpose::Encrypt) {
            return Ok(Self::default());
        }
        let mut saved = Self { by_path: BTreeMap::new(), generations: store::generations(tables)? };
        let time_ms = records::cluster(tables)?.time_ms;
        for record in store::records(tables) {
            let mut record = record?;
            if !record.versions.values().any(|version| keys.contains(&version.key)) {
                saved.retire(&record.path, record.generation);
                continue;
            }
            // The snapshot format has no lifetimes, so expired versions are saved as disabled.
            record.set_availability(&metadata::expired(tables, &record, time_ms)?, Availability::Disabled, time_ms);
            saved.by_path.insert(record.path.clone(), SavedSecret::of(tables, record)?);
        }
        Ok(saved)
    }

    /// The versions of secrets for whose key version `has` returns false.
    pub fn unreadable(&self, has: impl Fn(&VersionId) -> bool) -> Vec<SecretId> {
        let records = self.by_path.values().map(|secret| &secret.record);
        let versions = records.flat_map(|record| record.versions.iter().map(move |version| (record, version)));
        let lost = versions.filter(|(_, (_, version))| !has(&(version.key, version.key_version)));
        lost.map(|(record, (number, _))| record.id(*number)).collect()
    }

    /// Ensures that no later secret at a path has this generation.
    pub(crate) fn retire(&mut self, path: &SecretPath, generation: u64) {
        let counter = self.generations.entry(store::bucket(path)).or_default();
        *counter = generation.saturating_add(1).max(*counter);
    }

    pub(crate) fn remove(&mut self, path: &SecretPath) -> Option<()> {
        let removed = self.by_path.remove(path)?;
        self.retire(path, removed.record.generation);
        Some(())
    }

    /// The saved secret that an id belongs to. If there is none and the version's key is saved, an empty one is
    /// created.
    pub(crate) fn entry(&mut self, id: &SecretId, is_key_saved: bool) -> Option<&mut SavedSecret> {
        let is_same = |saved: &SavedSecret| saved.record.generation == id.generation;
        if is_key_saved && !self.by_path.get(&id.path).is_some_and(is_same) {
            self.remove(&id.path);
            let record = SecretRecord::starting_at(id);
            self.by_path.insert(id.path.clone(), SavedSecret { record, values: BTreeMap::new() });
        }
        self.by_path.get_mut(&id.path).filter(|saved| is_same(saved))
    }

    pub(crate) fn move_shares(&mut self, from: &PublicKey, to: &PublicKey) {
        self.by_path.values_mut().for_each(|secret| secret.record.move_share(from, to));
    }

    pub(crate) fn unshare_all(&mut self, client: &PublicKey) {
        for secret in self.by_path.values_mut() {
            secret.record.shares.remove(client);
        }
    }
}

impl SavedSecret {
    pub(super) fn of(tables: &impl Tables, record: SecretRecord) -> Result<Self, StoreFault> {
        let value = |number: &u32| Ok((*number, store::value(tables, &record.path, *number)?));
        let values = record.versions.keys().map(value).try_collect_map::<_, _, StoreFault>()?;
        Ok(Self { record, values })
    }

    /// Adds a version as the cluster did when it executed the command in `cx`.
    pub(crate) fn put(&mut self, number: u32, value: &Ciphertext, cx: &Executed<'_>, grace_ms: u64) {
        let by = cx.body.client;
        let time_ms = cx.time_ms;
        let oldest = self.values.keys().copied().find(|number| *number != self.record.current);
        if let Some(oldest) = oldest.filter(|_| self.values.len() >= limits::SECRET_VERSIONS) {
            self.remove(oldest);
        }
        let Header { key, version: key_version, .. } = value.header;
        let length = u32::try_from(value.plaintext_len()).unwrap_or(u32::MAX);
        let version = SecretVersion { key, key_version, length, created_ms: time_ms, created_by: by, grace: None };
        self.record.versions.insert(number, version);
        self.values.insert(number, value.clone());
        self.record.latest = self.record.latest.max(number);
        self.record.switch(number, time_ms, grace_ms);
    }

    pub(crate) fn rewrap(&mut self, number: u32, header: Header) -> Option<()> {
        let (version, value) = self.record.versions.get_mut(&number).zip(self.values.get_mut(&number))?;
        version.key = header.key;
        version.key_version = header.version;
        value.header = header;
        Some(())
    }

    pub(crate) fn remove(&mut self, number: u32) {
        self.record.remove_version(number);
        self.values.remove(&number);
    }
}
