//! The part of the replicated state that outlives its cluster. It holds no share of a key, and secrets only as
//! ciphertexts.
//!
//! Nothing about nodes, epochs, approvals or schedules is in it, so refreshes and most other activity leave it
//! unchanged.

use std::collections::{BTreeMap, BTreeSet};

use super::secrets::SavedSecrets;
use super::{backups, custody};
use crate::base::collect::CollectMap as _;
use crate::base::error::Refusal;
use crate::base::id::{Digest, KeyId, KeyVersion, Name, NodeId};
use crate::base::identity::tagged_hash;
use crate::base::identity::voucher::Vouchers;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, read, rows};
use crate::base::wire::{Reader, Wire, WireError, Writer, decode, encode};
use crate::command::membership::vouched::take_links;
use crate::command::membership::{Followed, Link};
use crate::command::request::{ClassRules, DataGrant};
use crate::format::schema::replicated as schema;
use crate::format::v1::genesis::Genesis;
use crate::format::v1::key::Purpose;
pub use crate::format::v2::backup::Origin;
use crate::model::class::KeyClass;
use crate::model::lifecycle::KeyState;
use crate::sharing::escrow::custodian::{Custodian, Custody};
use crate::state::access::policies;
use crate::state::audit::history::root_at;
use crate::state::audit::log_key;
use crate::state::audit::revocations::{self, Revocation};
use crate::state::catalog;
use crate::state::cluster::links;
use crate::state::keys::controls::Controls;
use crate::state::keys::{classes, deletion, staging};
use crate::state::records::{self, ClientRecord, ClusterRecord, KeyRecord, Schedules, VersionRecord};

/// A cluster's genesis and its changes of membership, which prove who its nodes are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lineage {
    /// The genesis file, whose hash is the cluster id.
    pub genesis: Genesis,
    /// The links, from the first one on.
    pub links: Vec<Link>,
}
crate::wire_struct!(Lineage { genesis, links });

impl Lineage {
    /// Reads the links that the tables can prove.
    ///
    /// # Errors
    /// [`StoreFault`] when they cannot be read.
    pub fn of(tables: &impl Tables, genesis: &Genesis) -> Result<Self, StoreFault> {
        Ok(Self { genesis: genesis.clone(), links: links::links_after(tables, 0, usize::MAX)? })
    }

    /// Verifies every link.
    ///
    /// # Errors
    /// `verification_failed` if one is invalid, or is a link of a strict cluster, which needs vouchers.
    pub fn follow(&self) -> Result<Followed, Refusal> {
        self.follow_vouched(&Vouchers::default())
    }

    /// Like [`Self::follow`], with the vouchers that the links of a strict cluster need.
    pub(crate) fn follow_vouched(&self, vouchers: &Vouchers) -> Result<Followed, Refusal> {
        let mut followed = Followed::genesis(&self.genesis);
        match take_links(&mut followed, self.links.iter().cloned(), vouchers) {
            Ok(_) => Ok(followed),
            Err(error) => crate::format::v2::backup::unverified(format!("a change of the members is invalid: {error}")),
        }
    }
}

impl Origin {
    /// Reads the latest head of the history from the tables.
    ///
    /// # Errors
    /// [`StoreFault`] when they cannot be read or have no history.
    pub fn of(tables: &impl Tables) -> Result<Self, StoreFault> {
        let first = tables.scan(schema::ROOTS, b"", 1)?.pop();
        let (row, root) = first.ok_or_else(|| StoreFault("the history is empty".to_owned()))?;
        let mut index = u64::take(&mut Reader::new(row.get(schema::ROOTS.len()..).unwrap_or_default()))?;
        let mut root = decode(&root)?;
        // The roots are consecutive, so a binary search finds the last.
        for step in (0..=limits::HEADS_KEPT.ilog2()).rev().map(|bit| 1 << bit) {
            if let Some(later) = root_at(tables, index.saturating_add(step))? {
                index = index.saturating_add(step);
                root = later;
            }
        }
        let cluster = records::cluster(tables)?;
        Ok(Self { cluster: cluster.cluster, index, root, time_ms: cluster.time_ms })
    }
}

/// A key version in a snapshot. Only versions that have a public key are saved. The fields are those of
/// [`VersionRecord`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "documented in `VersionRecord`")]
pub struct SavedVersion {
    pub public_key: [u8; 32],
    pub state: KeyState,
    pub created_ms: u64,
    pub expires_ms: Option<u64>,
    pub reason: Option<String>,
    pub ends_ms: Option<u64>,
    pub grace_ends_ms: Option<u64>,
    pub uses: u64,
}
crate::wire_struct!(SavedVersion { public_key, state, created_ms, expires_ms, reason, ends_ms, grace_ends_ms, uses });

impl SavedVersion {
    /// Whether a restore brings this version back, given enough shares. A version that is pending deletion needs state
    /// version 3, which `has_pending_deletion` indicates.
    #[must_use]
    pub fn is_restorable(&self, has_pending_deletion: bool) -> bool {
        is_kept(self.state) || (has_pending_deletion && self.state == KeyState::Destroying)
    }

    /// Whether a cluster that supports pending deletion can restore this version.
    pub(crate) fn is_live(&self) -> bool {
        is_kept(self.state) || self.state == KeyState::Destroying
    }

    pub(super) fn of(version: VersionRecord) -> Option<(KeyVersion, Self)> {
        let public_key = version.core()?.public_key;
        let VersionRecord { number, state, created_ms, expires_ms, reason, ends_ms, grace_ends_ms, uses, .. } = version;
        Some((number, Self { public_key, state, created_ms, expires_ms, reason, ends_ms, grace_ends_ms, uses }))
    }
}

/// Whether versions in this state are always backed up and restored. From state version 3 on, so are those that are
/// pending deletion.
#[must_use]
pub const fn is_kept(state: KeyState) -> bool {
    matches!(state, KeyState::Active | KeyState::Suspended | KeyState::Rotated | KeyState::Expired | KeyState::Revoked)
}

/// A key in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedKey {
    /// The key's record, without its scheduled actions.
    pub record: KeyRecord,
    /// Whether the key is included in backups.
    pub included: bool,
    /// The key's versions that have a public key.
    pub versions: BTreeMap<KeyVersion, SavedVersion>,
    /// The key's suspension and minimum version. Encoded only for a key that protects data.
    pub controls: Controls,
}

impl SavedKey {
    /// Reads a key for a snapshot, without any staged version. `None` for the log key and for an unknown key.
    pub(super) fn of(tables: &impl Tables, cluster: &ClusterRecord, id: &KeyId) -> Result<Option<Self>, StoreFault> {
        let record = read::<KeyRecord>(tables, &schema::key_record(id))?;
        let Some(record) = record.filter(|record| record.purpose != Purpose::Checkpoint) else { return Ok(None) };
        let staged = staging::version(tables, id)?;
        let versions = records::versions(tables, id)?.into_iter().filter(|version| Some(version.number) != staged);
        let mut versions = versions.filter_map(SavedVersion::of).collect_map();
        // Schedules are not saved, so a deletion that consists of them is saved as a pending one.
        for (number, version) in versions.iter_mut().filter(|(_, version)| is_kept(version.state)) {
            if cluster.has_pending_deletion() && deletion::scheduled::covers(tables, &record, *number)? {
                version.state = KeyState::Destroying;
            }
        }
        Ok(Some(Self {
            record: KeyRecord { lowered: None, schedules: Schedules::default(), ..record },
            included: backups::inclusion(tables, id)?.is_effective(cluster.time_ms),
            versions,
            controls: Controls::of(tables, id)?,
        }))
    }
}

impl Wire for SavedKey {
    fn put(&self, w: &mut Writer) {
        self.record.put(w);
        self.included.put(w);
        self.versions.put(w);
        if self.record.id.purpose().protects_data() {
            self.controls.put(w);
        }
    }

    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let record = KeyRecord::take(r)?;
        let included = Wire::take(r)?;
        let versions = Wire::take(r)?;
        let controls = if record.id.purpose().protects_data() { Controls::take(r)? } else { Controls::default() };
        Ok(Self { record, included, versions, controls })
    }
}

/// A client in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedClient {
    /// The client's identity, roles and credentials.
    pub record: ClientRecord,
    /// The client's groups.
    pub groups: BTreeSet<Name>,
    /// The client's roles for encryption, derivation and secrets.
    pub data_grants: BTreeSet<DataGrant>,
}
wire_extended!(SavedClient { 0xff => data_grants; record, groups });

/// The keys, clients, rules and secrets of a cluster, as a backup holds them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The keys, without the log key: a restored cluster has a history of its own.
    pub keys: Vec<SavedKey>,
    /// The clients, sorted by name.
    pub clients: Vec<SavedClient>,
    /// The text of each policy.
    pub policies: BTreeMap<Name, String>,
    /// The rules of key classes.
    pub classes: BTreeMap<KeyClass, ClassRules>,
    /// The custodians in force, if there are any.
    pub custody: Option<Custody>,
    /// The custodians' public keys, in the order of `custody`.
    pub custodians: Vec<Custodian>,
    /// The revocation list, also of keys that are not saved.
    pub revocations: Vec<Revocation>,
    /// The public keys that signed checkpoints and revocation lists.
    pub log_keys: Vec<[u8; 32]>,
    /// The secrets under the saved keys.
    pub secrets: SavedSecrets,
    /// Labels and aliases, also of keys that are not saved.
    pub catalog: BTreeMap<Name, catalog::Entry>,
}
wire_extended!(Snapshot {
    0xfe => catalog, 0xff => secrets;
    keys, clients, policies, classes, custody, custodians, revocations, log_keys
});

impl Snapshot {
    /// A snapshot with every key.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn whole(tables: &impl Tables) -> Result<Self, StoreFault> {
        let ids: Result<Vec<KeyId>, StoreFault> =
            rows(tables, schema::KEY_NAMES).map(|row| Ok(decode(&row?.1)?)).collect();
        Self::of(tables, ids?)
    }

    /// A snapshot with these keys.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn of(tables: &impl Tables, ids: impl IntoIterator<Item = KeyId>) -> Result<Self, StoreFault> {
        let cluster = records::cluster(tables)?;
        let mut keys = Vec::new();
        for id in ids {
            keys.extend(SavedKey::of(tables, &cluster, &id)?);
        }
        Ok(Self {
            secrets: SavedSecrets::under(tables, &keys.iter().map(|key| key.record.id).collect())?,
            catalog: catalog::all(tables)?,
            keys,
            ..Self::rules(tables)?
        })
    }

    /// A snapshot without keys, secrets and the catalog.
    pub(super) fn rules(tables: &impl Tables) -> Result<Self, StoreFault> {
        let mut clients = Vec::new();
        for row in rows(tables, schema::CLIENTS) {
            let record: ClientRecord = decode(&row?.1)?;
            let mut data_grants: BTreeSet<_> = read(tables, &schema::data_grants(&record.name))?.unwrap_or_default();
            // The snapshot format is released and lacks this role. The additions of a backup list the owners instead.
            data_grants.remove(&DataGrant::delegator());
            clients.push(SavedClient {
                groups: read(tables, &schema::groups(&record.name))?.unwrap_or_default(),
                data_grants,
                record,
            });
        }
        let log = log_key::log_key(tables)?.map_or(Ok(Vec::new()), |key| records::versions(tables, &key.id))?;
        let custody = custody::in_force(tables, records::cluster(tables)?.time_ms)?;
        Ok(Self {
            secrets: SavedSecrets::default(),
            catalog: BTreeMap::new(),
            keys: Vec::new(),
            clients,
            policies: policies::all(tables)?.into_iter().map(|policy| (policy.name, policy.text)).collect_map(),
            classes: classes::all(tables)?,
            custodians: custody.as_ref().map_or(Ok(Vec::new()), |custody| custody::custodians(tables, custody))?,
            custody,
            revocations: revocations::all(tables)?,
            log_keys: log.iter().filter_map(VersionRecord::core).map(|core| core.public_key).collect(),
        })
    }

    /// The hash of the encoded snapshot.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/snapshot/v1", &encode(self))
    }

    pub(crate) fn forget_custodians(&mut self) {
        self.custody = None;
        self.custodians = Vec::new();
    }

    /// Each custodian with its number.
    pub fn numbered_custodians(&self) -> impl Iterator<Item = (NodeId, &Custodian)> {
        self.custody.iter().flat_map(Custody::numbered).map(|(number, ..)| number).zip(&self.custodians)
    }
}
