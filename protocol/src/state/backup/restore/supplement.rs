//! What a restore brings back beyond a [`Snapshot`], whose format is released.

use std::collections::{BTreeMap, BTreeSet};

use super::{lost_names, steps};
use crate::base::id::{Digest, KeyId, Name};
use crate::base::identity::tagged_hash;
use crate::base::table::{StoreFault, Transaction};
use crate::base::wire::{Wire as _, joined};
use crate::command::request::{RestoreStep, check_labels};
use crate::format::schema::replicated as schema;
use crate::format::v2::backup::VersionId;
use crate::model::delegation::RecordId;
use crate::model::deletion::check_wait;
use crate::model::earlier::{EarlierSigning, EarlierVersions};
use crate::model::mount::Engine;
use crate::model::secret::SecretPath;
use crate::model::settings::Setting;
use crate::state::access::delegation;
use crate::state::backup::additions::{Leases, NextCustodians};
use crate::state::backup::increment::take_later_settings;
use crate::state::backup::snapshot::Snapshot;
use crate::state::backup::statuses::ClientStatuses;
use crate::state::backup::tenancy::Tenancy;
use crate::state::cluster::settings;
use crate::state::handler::Execution;
use crate::state::keys::deletion::DeletionStatus;
use crate::state::leases::{self, Lease};
use crate::state::pki::{self, MountKeys};
use crate::state::records::ClusterRecord;
use crate::state::rules::Rules;
use crate::state::secrets::metadata::{self, SecretMetadata};
use crate::state::{Stop, mounts};

/// The settings of one key that a [`Snapshot`] cannot hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyExtras {
    /// The key's deletion rules, and the versions that a deletion of the whole key covers.
    pub deletion: DeletionStatus,
    /// Whether somebody chose to leave the key out of backups.
    pub is_excluded: bool,
    /// The key's earlier versions that keep signing, and the rule for them.
    pub earlier: EarlierVersions,
    /// Whether the key's new versions are post-quantum.
    pub is_post_quantum: bool,
}
crate::wire_struct!(KeyExtras { deletion, is_excluded, earlier, is_post_quantum });

/// The state that a restore brings back in addition to a [`Snapshot`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Supplement {
    /// The extras of each key for which they differ from the default.
    pub keys: BTreeMap<KeyId, KeyExtras>,
    /// The enabled settings.
    pub settings: BTreeSet<Setting>,
    /// The names of lost keys that the snapshot does not list.
    pub lost_names: BTreeSet<Name>,
    /// Tenants, login roles and mounts.
    pub tenancy: Tenancy,
    /// The rules and labels of secrets.
    pub secret_metadata: BTreeMap<SecretPath, SecretMetadata>,
    /// The part that only a cluster at state version 4 or later accepts.
    pub additions: SupplementAdditions,
    /// The suspended and removed clients, which only a cluster at state version 5 or later accepts.
    pub clients: ClientStatuses,
}
wire_extended!(Supplement { 0xff => additions, 0xfe => clients; keys, settings, lost_names, tenancy, secret_metadata });

/// The part of a supplement that came with state version 4.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SupplementAdditions {
    /// Whether the supplement has all of its cluster's rules. The supplement of a backup file of the first format has
    /// none.
    pub has_all_rules: bool,
    /// The steps that the restore is already known to leave open.
    pub steps: Vec<RestoreStep>,
    pub(crate) leases: Leases<Lease>,
    pub(crate) next_custodians: Option<NextCustodians>,
    /// The post-quantum versions whose PRF key a lost node may know.
    pub(crate) exposed: BTreeSet<VersionId>,
    pub(crate) owners: delegation::restore::Owners,
    pub(crate) mount_keys: MountKeys,
}
crate::wire_struct!(SupplementAdditions { has_all_rules, steps, leases, next_custodians, exposed, owners, mount_keys });

impl SupplementAdditions {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a restore without these additions would drop a restriction, owners or the keys of a mount. Credential
    /// leases do not count: their users also expire in the database.
    #[must_use]
    pub fn is_needed(&self) -> bool {
        self.next_custodians.is_some()
            || !self.exposed.is_empty()
            || !self.owners.is_empty()
            || !self.mount_keys.is_empty()
            || self.steps.iter().any(RestoreStep::is_hold)
    }

    /// Stores the additions, and imposes the holds of the restore.
    fn import(self, tables: &mut Transaction<'_>, cluster: &ClusterRecord) -> Result<(), Stop> {
        for step in &self.steps {
            step.check()?;
            steps::add(tables, step);
        }
        for mount in mounts::all(tables)?.into_iter().filter(|mount| mount.engine == Engine::Database) {
            steps::add(tables, &RestoreStep::Database(mount.path));
        }
        if !self.has_all_rules && steps::is_strict(tables)? {
            steps::add(tables, &RestoreStep::ApprovalsSuspended);
            steps::add(tables, &RestoreStep::DeletionSuspended);
            enable(tables, [Setting::StrictMounts].into())?;
        }
        delegation::restore::stage(tables, self.owners)?;
        pki::import(tables, &self.mount_keys)?;
        self.leases.into_iter().try_for_each(|((mount, _), lease)| leases::import(tables, &mount, lease))?;
        self.exposed.iter().for_each(|(key, version)| tables.put(schema::restored_exposure(key, *version), &true));
        let Some(next) = self.next_custodians else { return Ok(()) };
        let names = next.custody.custodians.iter().map(|(name, _)| name.clone());
        steps::add(tables, &RestoreStep::CustodyChange(names.collect()));
        next.import(tables, cluster)
    }
}

fn enable(tables: &mut Transaction<'_>, mut more: BTreeSet<Setting>) -> Result<(), StoreFault> {
    if !more.is_empty() {
        more.append(&mut settings::enabled(tables)?);
        tables.put(schema::settings(), &more);
    }
    Ok(())
}

impl Supplement {
    /// Whether the supplement adds nothing. The snapshot is then loaded alone, which any state version can do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Removes what state version 4 lacks, as far as that widens no access. Returns whether the rest fits that version.
    pub fn fit_to_version_4(&mut self) -> bool {
        self.clients.removed.clear();
        self.additions.steps.extend(take_later_settings(&mut self.settings));
        let owners = &mut self.additions.owners;
        owners.values_mut().for_each(|records| records.retain(|id, _| !matches!(id, RecordId::Accessor(_))));
        let mut labels = self.secret_metadata.values().map(|saved| &saved.labels);
        labels.all(|labels| check_labels(labels.iter().map(|(name, value)| name.len() + value.len())).is_ok())
            && self.clients.suspended.is_empty()
            && owners.values().flat_map(BTreeMap::keys).all(RecordId::is_of_version_4)
    }

    /// The digest by which a restore names a snapshot with this supplement.
    #[must_use]
    pub fn digest_with(&self, snapshot: &Snapshot) -> Digest {
        let alone = snapshot.digest();
        if self.is_empty() { alone } else { tagged_hash("symbolon/supplemented-snapshot/v1", &joined!(alone, self)) }
    }

    /// Stores the supplement. The extras of a key take effect when one of its versions is activated.
    pub(super) fn import(mut self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<(), Stop> {
        self.tenancy.import(tables, cx.index)?;
        self.secret_metadata.iter().try_for_each(|(path, saved)| metadata::import(tables, path, saved))?;
        for (id, extras) in &self.keys {
            check_wait(extras.deletion.rules.min_wait_ms)?;
            extras.earlier.rule.map_or(Ok(()), EarlierSigning::check)?;
            tables.put(schema::restored_extras(id), extras);
        }
        self.lost_names.iter().for_each(|name| lost_names::reserve(tables, name));
        // No backup service runs in the new cluster yet, and keys may need a rotation at once.
        let required_backups = self.settings.remove(&Setting::BackupRequire);
        enable(tables, self.settings)?;
        if !Rules::of(cx.cluster.state_version)?.has_restore_steps {
            return Ok(());
        }
        self.clients.import(tables)?;
        self.additions.steps.extend(required_backups.then_some(RestoreStep::BackupRequire));
        self.additions.import(tables, cx.cluster)
    }
}
