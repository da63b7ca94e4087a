//! A full snapshot of the state that outlives a cluster, or the items of it that changed after some entry.
//!
//! Unlike a [`Snapshot`] it lists every key, included or not, so that a restore can name what is lost.

use std::collections::{BTreeMap, BTreeSet};

use super::additions::{Additions, KeyAdditions, RuleAdditions};
use super::backups::{Inclusion, by_key};
use super::journal::{self, Item};
use super::restore::supplement::KeyExtras;
use super::restore::{lost_names, steps};
use super::secrets::SavedSecret;
use super::snapshot::{SavedKey, SavedVersion, Snapshot};
use super::statuses::ClientStatuses;
use super::tenancy::Tenancy;
use super::{backups, inclusions};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, KeyId, KeyVersion, Name};
use crate::base::identity::tagged_hash;
use crate::base::table::{StoreFault, Tables, read, rows};
use crate::base::wire::{decode, encode};
use crate::command::request::{Planned, RestoreStep, ServiceCommand};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::CertificateCore;
use crate::model::delegation::Record;
use crate::model::lifecycle::KeyState;
use crate::model::secret::SecretPath;
use crate::model::settings::Setting;
use crate::model::suite::KeySuite;
use crate::state::access::delegation;
use crate::state::access::delegation::records::Stored;
use crate::state::cluster::settings;
use crate::state::keys::deletion::DeletionStatus;
use crate::state::keys::{post_quantum, staging};
use crate::state::records::{self, ClusterRecord, KeyRecord, VersionRecord};
use crate::state::rules::Rules;
use crate::state::secrets::SecretRecord;
use crate::state::secrets::metadata::{self, SecretMetadata};
use crate::state::secrets::store::{self, Bucket};
use crate::state::{catalog, leases};

/// One key in an increment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyEntry {
    /// The key's record, versions and controls.
    pub saved: SavedKey,
    /// The state time from which the key is included in backups, if it is.
    pub included_from_ms: Option<u64>,
    /// The key's settings that [`SavedKey`] cannot hold, such as its deletion rules and its exclusion from backups.
    pub extras: KeyExtras,
    /// The key's staged version, if it has one.
    pub staged: Option<(KeyVersion, SavedVersion)>,
    /// The key's scheduled actions with their times. A restore only lists them.
    pub schedules: Vec<(u64, Planned)>,
}
crate::wire_struct!(KeyEntry { saved, included_from_ms, extras, staged, schedules });

impl KeyEntry {
    /// The versions that are not destroyed, including a staged one.
    pub fn live_versions(&self) -> impl Iterator<Item = (KeyVersion, &SavedVersion)> {
        let staged = self.staged.iter().map(|(number, version)| (number, version));
        let all = self.saved.versions.iter().chain(staged);
        all.filter(|(_, version)| version.is_live()).map(|(number, version)| (*number, version))
    }

    /// Reads the entry of a key. `None` for the log key, and for a key whose first version does not exist yet or has
    /// failed.
    fn of(tables: &impl Tables, cluster: &ClusterRecord, record: &KeyRecord) -> Result<Option<Self>, StoreFault> {
        let id = &record.id;
        let Some(saved) = SavedKey::of(tables, cluster, id)? else { return Ok(None) };
        let staged =
            staging::version(tables, id)?.map_or(Ok(None), |number| read(tables, &schema::version(id, number)))?;
        let entry = Self {
            saved,
            included_from_ms: backups::inclusion(tables, id)?.from_ms,
            extras: KeyExtras {
                deletion: DeletionStatus::of(tables, id)?,
                is_excluded: inclusions::is_excluded(tables, id)?,
                earlier: crate::state::keys::earlier::of(tables, id)?,
                is_post_quantum: post_quantum::is_required(tables, id)?,
            },
            staged: staged.and_then(SavedVersion::of),
            schedules: record.schedules.list.iter().map(|action| (action.at_ms, action.planned.clone())).collect(),
        };
        Ok((!entry.saved.versions.is_empty() || entry.staged.is_some()).then_some(entry))
    }
}

/// One secret in an increment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretEntry {
    /// The secret, with its ciphertexts.
    Saved(SavedSecret),
    /// The secret is left out, because none of its keys is included in backups.
    Withheld {
        /// The secret's generation, which must not be used again.
        generation: u64,
    },
    /// The secret was deleted.
    Deleted,
}
crate::wire_enum!(SecretEntry { 1 => Saved(secret), 2 => Withheld { generation }, 3 => Deleted });

/// The cluster-wide part of an increment: everything but keys, secrets and the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RulesEntry {
    /// Clients, policies, class rules, custodians and revocations.
    pub snapshot: Snapshot,
    /// The enabled settings.
    pub settings: BTreeSet<Setting>,
    /// The names of keys that earlier restores have lost.
    pub lost_names: BTreeSet<Name>,
    /// Tenants, login roles and mounts.
    pub tenancy: Tenancy,
}
crate::wire_struct!(RulesEntry { snapshot, settings, lost_names, tenancy });

/// Which secrets an increment holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Secrets {
    /// The secrets with a version under a key that is included in backups, or soon will be.
    OfIncludedKeys,
    /// Every secret, for a restore from a node's directory.
    All,
}

/// The formats of backups. Each holds what the one before does, and more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    /// The format of state versions 2 and 3.
    First,
    /// The format of state version 4, which has the additions.
    Second,
    /// The format of state version 5, which adds its settings, client statuses, delegation records and generated RSA
    /// versions.
    Third,
}

impl Format {
    /// The format that holds all of a cluster at this state version.
    #[must_use]
    pub const fn of_state_version(version: u32) -> Self {
        match version {
            0..=3 => Self::First,
            4 => Self::Second,
            _ => Self::Third,
        }
    }

    /// The command that reads a page of an increment in this format.
    #[must_use]
    pub const fn read(self, session: Digest, since: Option<u64>, page: u8) -> ServiceCommand {
        match self {
            Self::First => ServiceCommand::Increment { session, since, page },
            Self::Second => ServiceCommand::ExtendedIncrement { session, since, page },
            Self::Third => ServiceCommand::ThirdFormatIncrement { session, since, page },
        }
    }

    /// Refuses this format if it would drop a restriction that the cluster has, or cannot hold one of its keys.
    pub(crate) fn admit(self, tables: &impl Tables) -> Result<Result<(), Refusal>, StoreFault> {
        if self < Self::Third && !tables.scan(schema::SUSPENSIONS, b"", 1)?.is_empty() {
            let message = "a client is suspended, which this format of backups cannot hold: use the newest format and \
                           release, or remove or resume that client";
            return Ok(Err(Refusal::new(ErrorCode::WrongState, message)));
        }
        if self < Self::Third && delegation::records::has_later_rules(tables)? {
            let message = "an owner has external groups or administration by policy, which this format of backups cannot \
                           hold: use the newest format and release";
            return Ok(Err(Refusal::new(ErrorCode::WrongState, message)));
        }
        if self < Self::Third && includes_later_key(tables)? {
            let message = "backups include a key with seats or of ML-DSA, or an RSA key that has a generated version or a rotation \
                           interval, which this format of backups cannot hold: use the newest format and release";
            return Ok(Err(Refusal::new(ErrorCode::WrongState, message)));
        }
        if self < Self::Second { steps::admit_released_format(tables) } else { Ok(Ok(())) }
    }
}

/// Whether a key that is included in backups, or soon will be, has a version that needs the third format, or
/// rotates to a generated RSA version by itself.
fn includes_later_key(tables: &impl Tables) -> Result<bool, StoreFault> {
    let is_later = |version: &VersionRecord| {
        version.state != KeyState::Destroyed && version.core().is_some_and(CertificateCore::needs_third_format)
    };
    for (id, inclusion) in by_key::<Inclusion>(tables, schema::INCLUSIONS)? {
        let is_later_suite = id.suite() == KeySuite::Rsa || id.suite().is_ml_dsa();
        if inclusion.from_ms.is_none() || !(is_later_suite || post_quantum::is_required(tables, &id)?) {
            continue;
        }
        let key: Option<KeyRecord> = read(tables, &schema::key_record(&id))?;
        if key.as_ref().is_some_and(is_rotating_rsa) || records::versions(tables, &id)?.iter().any(is_later) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a key is RSA and rotates by itself. Releases that cannot generate RSA refuse a snapshot with such a key.
fn is_rotating_rsa(key: &KeyRecord) -> bool {
    key.id.suite() == KeySuite::Rsa && key.policy.rotate_every_ms.is_some()
}

impl CertificateCore {
    /// Whether a file with this sharing has the third format. Releases that lack it would blame the dealers.
    pub(crate) fn needs_third_format(&self) -> bool {
        self.rsa_generation_threshold().is_some() || self.has_seating()
    }
}

/// Removes the settings that state version 4 lacks, and returns a step of the restore for each.
pub(crate) fn take_later_settings(settings: &mut BTreeSet<Setting>) -> Vec<RestoreStep> {
    let later = settings.extract_if(.., |setting| setting.state_version() > 4);
    later.map(|setting| RestoreStep::Lost(format!("the setting `{setting}` was on"))).collect()
}

/// A full snapshot of the state that backups hold, or the items of it that changed after some entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Increment {
    /// The rules. A full snapshot always has them.
    pub rules: Option<RulesEntry>,
    /// Keys, by id.
    pub keys: BTreeMap<KeyId, KeyEntry>,
    /// Secrets, by path.
    pub secrets: BTreeMap<SecretPath, SecretEntry>,
    /// The rules and labels of secrets; `None` for a path that has none.
    pub secret_metadata: BTreeMap<SecretPath, Option<SecretMetadata>>,
    /// The counters from which new secrets get their generation.
    pub(crate) generations: BTreeMap<Bucket, u64>,
    /// Entries of the catalog; `None` for one that was removed.
    pub catalog: BTreeMap<Name, Option<catalog::Entry>>,
    /// The additions of state version 4. `None` below that version, and if a service of release 0.3.0 read the
    /// increment.
    pub additions: Option<Additions>,
    /// The suspended and removed clients, which accompany `rules`. Empty below state version 5, and if a service of an
    /// earlier release read the increment.
    pub clients: ClientStatuses,
}
wire_extended!(Increment { 0xff => additions, 0xfe => clients; rules, keys, secrets, secret_metadata, generations, catalog });

impl Increment {
    /// A full snapshot.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn full(tables: &impl Tables, which: Secrets) -> Result<Self, StoreFault> {
        let keys = rows(tables, schema::KEY_NAMES).map(|row| Ok(Item::Key(decode(&row?.1)?)));
        let secrets = store::records(tables).map(|record| Ok(Item::Secret(record?.path)));
        let mut full = Self {
            generations: store::generations(tables)?,
            secret_metadata: metadata::all(tables)?.into_iter().map(|(path, saved)| (path, Some(saved))).collect_map(),
            catalog: catalog::all(tables)?.into_iter().map(|(name, entry)| (name, Some(entry))).collect_map(),
            ..Self::of(tables, keys.chain(secrets).chain([Ok(Item::Rules)]), which)?
        };
        if let Some(additions) = &mut full.additions {
            additions.leases =
                leases::all(tables)?.into_iter().map(|(place, lease)| (place, Some(lease))).collect_map();
            for Stored { owner, record, .. } in delegation::records::all(tables)? {
                additions.delegations.extend(record.is_saved().then(|| ((owner, record.id()), Some(record))));
            }
        }
        Ok(full)
    }

    /// The items that changed after an entry; `None` if the journal does not reach back that far.
    pub(crate) fn since(tables: &impl Tables, index: u64) -> Result<Option<Self>, StoreFault> {
        let is_covered = journal::head(tables)?.is_some_and(|head| head.complete_after <= index);
        is_covered.then(|| Self::of(tables, journal::items_after(tables, index), Secrets::OfIncludedKeys)).transpose()
    }

    fn of(
        tables: &impl Tables,
        items: impl Iterator<Item = Result<Item, StoreFault>>,
        which: Secrets,
    ) -> Result<Self, StoreFault> {
        let cluster = records::cluster(tables)?;
        let mut increment = Self::default();
        let mut additions = Additions::default();
        for item in items {
            match item? {
                Item::Rules => {
                    increment.rules = Some(RulesEntry {
                        snapshot: Snapshot::rules(tables)?,
                        settings: settings::enabled(tables)?,
                        lost_names: lost_names::all(tables)?,
                        tenancy: Tenancy::of(tables)?,
                    });
                    additions.rules = Some(RuleAdditions::of(tables)?);
                    increment.clients = ClientStatuses::of(tables)?;
                }
                Item::Key(id) => {
                    let Some(record) = read::<KeyRecord>(tables, &schema::key_record(&id))? else { continue };
                    let Some(entry) = KeyEntry::of(tables, &cluster, &record)? else { continue };
                    increment.keys.insert(id, entry);
                    let added = KeyAdditions::of(tables, record)?;
                    additions.keys.extend((added != KeyAdditions::default()).then_some((id, added)));
                }
                Item::Lease(mount, id) => {
                    let lease = read(tables, &schema::credential_lease(&mount, &id))?;
                    additions.leases.insert((mount, id), lease);
                }
                Item::Delegation(owner, id) => {
                    let record = delegation::records::get(tables, &owner, &id)?.map(|stored| stored.record);
                    additions.delegations.insert((owner, id), record.filter(Record::is_saved));
                }
                Item::Secret(path) => {
                    let bucket = store::bucket(&path);
                    let counter = read::<u64>(tables, &schema::secret_generation(bucket))?;
                    increment.generations.extend(counter.map(|counter| (bucket, counter)));
                    let record = store::record(tables, &path)?;
                    let entry =
                        record.map_or(Ok(SecretEntry::Deleted), |record| secret_entry(tables, record, which))?;
                    increment.secrets.insert(path, entry);
                }
                Item::SecretMetadata(path) => {
                    let saved = metadata::of(tables, &path)?;
                    increment.secret_metadata.insert(path, saved);
                }
                Item::CatalogEntry(name) => {
                    let entry = read(tables, &schema::catalog(&name))?;
                    increment.catalog.insert(name, entry);
                }
            }
        }
        Ok(Self { additions: Rules::of(cluster.state_version)?.has_restore_steps.then_some(additions), ..increment })
    }

    /// Replaces items with their later state. The additions are kept only if both have them.
    pub fn update(&mut self, later: Self) {
        let both = self.additions.take().zip(later.additions);
        self.additions = both.map(|(own, added)| own.updated(added, later.keys.keys()));
        if later.rules.is_some() {
            self.rules = later.rules;
            self.clients = later.clients;
        }
        self.keys.extend(later.keys);
        self.secrets.extend(later.secrets);
        self.secret_metadata.extend(later.secret_metadata);
        self.generations.extend(later.generations);
        self.catalog.extend(later.catalog);
    }

    /// Whether the increment holds anything that was introduced with state version 5.
    pub(crate) fn needs_third_format(&self) -> bool {
        let mut settings = self.rules.iter().flat_map(|rules| &rules.settings);
        let mut records = self.additions.iter().flat_map(|additions| additions.delegations.keys());
        !self.clients.is_empty()
            || self.keys.values().any(|key| is_rotating_rsa(&key.saved.record))
            || settings.any(|setting| setting.state_version() > 4)
            || records.any(|(_, id)| !id.is_of_version_4())
    }

    /// Reduces the increment to what `format` can hold. A setting that the format lacks becomes a step of the restore.
    pub(crate) fn in_format(mut self, format: Format) -> Self {
        if format < Format::Third {
            self.clients = ClientStatuses::default();
            let steps = self.rules.as_mut().map(|rules| take_later_settings(&mut rules.settings)).unwrap_or_default();
            if let Some(additions) = &mut self.additions {
                additions.delegations.retain(|(_, id), _| id.is_of_version_4());
                if let Some(rules) = &mut additions.rules {
                    rules.steps.extend(steps);
                }
            }
        }
        if format < Format::Second {
            self.additions = None;
        }
        self
    }

    /// The hash of the encoded increment.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/increment/v1", &encode(self))
    }
}

fn secret_entry(tables: &impl Tables, record: SecretRecord, which: Secrets) -> Result<SecretEntry, StoreFault> {
    for key in record.versions.values().map(|version| version.key).collect::<BTreeSet<_>>() {
        if which == Secrets::All || backups::inclusion(tables, &key)?.from_ms.is_some() {
            return SavedSecret::of(tables, record).map(SecretEntry::Saved);
        }
    }
    Ok(SecretEntry::Withheld { generation: record.generation })
}
