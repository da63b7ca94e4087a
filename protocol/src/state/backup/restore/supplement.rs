//! What a restore brings back beyond a [`Snapshot`], whose format is released.

use std::collections::{BTreeMap, BTreeSet};

use super::lost_names;
use crate::base::id::{Digest, KeyId, Name};
use crate::base::identity::tagged_hash;
use crate::base::table::Transaction;
use crate::base::wire::{Wire as _, joined};
use crate::format::schema::replicated as schema;
use crate::model::deletion::check_wait;
use crate::model::earlier::{EarlierSigning, EarlierVersions};
use crate::model::secret::SecretPath;
use crate::model::settings::Setting;
use crate::state::Stop;
use crate::state::backup::snapshot::Snapshot;
use crate::state::backup::tenancy::Tenancy;
use crate::state::cluster::settings;
use crate::state::keys::deletion::DeletionStatus;
use crate::state::secrets::metadata::{self, SecretMetadata};

/// The supplement for one key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyExtras {
    /// Its deletion rules, and the versions that a deletion of the whole key covers.
    pub deletion: DeletionStatus,
    /// Whether somebody chose to leave it out of backups.
    pub is_excluded: bool,
    /// Its earlier versions that sign.
    pub earlier: EarlierVersions,
    /// Whether its new versions are post-quantum.
    pub is_post_quantum: bool,
}
crate::wire_struct!(KeyExtras { deletion, is_excluded, earlier, is_post_quantum });

/// The supplement of a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Supplement {
    /// For the keys that differ from the default.
    pub keys: BTreeMap<KeyId, KeyExtras>,
    /// The enabled settings.
    pub settings: BTreeSet<Setting>,
    /// The names of lost keys that the snapshot does not list.
    pub lost_names: BTreeSet<Name>,
    /// Tenants, login roles and mounts.
    pub tenancy: Tenancy,
    /// The rules and labels of secrets.
    pub secret_metadata: BTreeMap<SecretPath, SecretMetadata>,
}
crate::wire_struct!(Supplement { keys, settings, lost_names, tenancy, secret_metadata });

impl Supplement {
    /// Whether it adds nothing. The snapshot is then loaded alone, as any state version can.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The digest by which a restore names a snapshot with this supplement.
    #[must_use]
    pub fn digest_with(&self, snapshot: &Snapshot) -> Digest {
        let alone = snapshot.digest();
        if self.is_empty() { alone } else { tagged_hash("symbolon/supplemented-snapshot/v1", &joined!(alone, self)) }
    }

    /// Stores it. The extras of a key take effect when one of its versions is activated.
    pub(super) fn import(mut self, tables: &mut Transaction<'_>, index: u64) -> Result<(), Stop> {
        self.tenancy.import(tables, index)?;
        self.secret_metadata.iter().try_for_each(|(path, saved)| metadata::import(tables, path, saved))?;
        for (id, extras) in &self.keys {
            check_wait(extras.deletion.rules.min_wait_ms)?;
            extras.earlier.rule.map_or(Ok(()), EarlierSigning::check)?;
            tables.put(schema::restored_extras(id), extras);
        }
        self.lost_names.iter().for_each(|name| lost_names::reserve(tables, name));
        // No backup service runs in the new cluster yet, and keys may need a rotation at once.
        self.settings.remove(&Setting::BackupRequire);
        let mut settings = settings::enabled(tables)?;
        if !self.settings.is_empty() {
            settings.append(&mut self.settings);
            tables.put(schema::settings(), &settings);
        }
        Ok(())
    }
}
