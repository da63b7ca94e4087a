//! The reads with which a node answers queries about backups, and decides whether to deal or sign for one.

use std::collections::{BTreeMap, BTreeSet};

use super::{BackupRecord, Inclusion, all, by_key, due_versions, inclusion, record, reshare_approvals};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Epoch, KeyId, KeyVersion, Name, Threshold};
use crate::base::table::{StoreFault, Tables, read};
use crate::base::wire::{Bytes, decode, encode};
use crate::command::request::{Command, RequestBody};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::{CertificateCore, KeyCertificate};
use crate::format::v1::key::Purpose;
use crate::format::v2::backup::{Manifest, Origin, PAGE_BYTES, SNAPSHOT_BYTES, VersionId, WINDOW_MS};
use crate::format::v3::backup::IncrementManifest;
use crate::sharing::escrow::custodian::Custody;
use crate::sharing::escrow::dealing::Recipients;
use crate::state::access::policy::{Approval, Asker, Circumstances, KeyFacts};
use crate::state::audit::history::root_at;
use crate::state::backup::custody::{self, CustodyRecord};
use crate::state::backup::increment::{Format, Increment, Secrets};
use crate::state::backup::snapshot::{Snapshot, is_kept};
use crate::state::backup::{coverage, journal};
use crate::state::records::{self, KeyRecord, VersionRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, Viewer, key_of, refuse, secrets, split_stop};

/// The number of keys that are examined for one page.
const PAGE: usize = 256;

/// How far backups cover one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Coverage {
    /// The key's name.
    pub name: Name,
    /// The key's backup status.
    pub inclusion: Inclusion,
    /// The key's versions that the current custodians have not verified, in a backup file or in the folder of a backup
    /// service.
    pub unsaved: BTreeSet<KeyVersion>,
    /// How many versions of secrets each key version protects, where there are any.
    pub secrets: BTreeMap<KeyVersion, u64>,
}
crate::wire_struct!(Coverage { name, inclusion, unsaved, secrets });

/// The state of backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overview {
    /// State time.
    pub time_ms: u64,
    /// The custodians.
    pub custody: Option<CustodyRecord>,
    /// The recent backups, oldest first.
    pub backups: Vec<BackupRecord>,
    /// The keys that the client may see, sorted by name; all keys if the client may collect backups. A listing leaves
    /// out the log key, and keys with nothing left to back up.
    pub keys: Vec<Coverage>,
    /// The name to continue after.
    pub next: Option<Name>,
    /// Whether a restore into this cluster is unfinished.
    pub is_restoring: bool,
}
crate::wire_struct!(Overview { time_ms, custody, backups, keys, next, is_restoring });

/// The overview with one key, or with a page of keys.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn overview(
    tables: &impl Tables,
    viewer: &Viewer<'_>,
    only: Option<&Name>,
    after: Option<&Name>,
) -> Result<Overview, StoreFault> {
    let time_ms = records::cluster(tables)?.time_ms;
    let custody = custody::at(tables, time_ms)?;
    let mut page: Vec<KeyRecord> =
        only.map_or(Ok(None), |name| records::key_named(tables, name))?.into_iter().collect();
    if only.is_none() {
        for (_, id) in tables.scan(&viewer.key_names(), &after.map(schema::key_name).unwrap_or_default(), PAGE)? {
            page.extend(read(tables, &schema::key_record(&decode(&id)?))?);
        }
    }
    let next = page.last().filter(|_| page.len() == PAGE).map(|key| key.name.clone());
    let digest = custody.as_ref().map(|record| record.current.digest());
    let mut keys = Vec::new();
    // A backup job must learn of every key that lacks a backup, or its check would pass.
    let sees_all = viewer.reads_backups()?;
    let has_service = journal::head(tables)?.is_some();
    for key in page.into_iter().filter(|key| key.purpose != Purpose::Checkpoint) {
        let id = key.id;
        let name = key.name.clone();
        let mut inclusion = inclusion(tables, &id)?;
        let due = due_versions(tables, &id)?;
        inclusion.exported = inclusion.may_have_copies(has_service, time_ms);
        if (only.is_some() || !due.is_empty()) && (sees_all || viewer.sees(KeyFacts::of(tables, key)?)?) {
            let mut secrets = BTreeMap::new();
            for version in &due {
                secrets
                    .extend(Some((*version, secrets::count(tables, &id, *version)?)).filter(|(_, count)| *count > 0));
            }
            let saved = inclusion.saved.as_ref().filter(|saved| Some(saved.custody) == digest);
            let mut unsaved = BTreeSet::new();
            for version in due.into_iter().filter(|due| saved.is_none_or(|saved| !saved.versions.contains(due))) {
                unsaved.extend((!coverage::is_verified(tables, &(id, version), digest)?).then_some(version));
            }
            keys.push(Coverage { name, inclusion, unsaved, secrets });
        }
    }
    let mut backups = all(tables)?;
    backups.sort_by_key(|backup| backup.index);
    Ok(Overview {
        time_ms,
        custody,
        backups,
        keys,
        next,
        is_restoring: crate::state::backup::restore::is_open(tables)?,
    })
}

/// One page of a backup's key versions with their current certificates, and the key to continue after.
pub type CertificatePage = (Vec<(VersionId, Option<KeyCertificate>)>, Option<KeyId>);

/// A part of an encoded snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotPage {
    /// The point in the history at which the snapshot was taken.
    pub origin: Origin,
    /// The membership version at the snapshot's origin.
    pub membership: u64,
    /// The page's contents: [`PAGE_BYTES`] bytes, or fewer on the last page.
    pub bytes: Bytes,
}
crate::wire_struct!(SnapshotPage { origin, membership, bytes });

/// Whether a client has presented a second factor for dealing a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SecondFactor {
    Presented,
    Absent,
}

/// A backup that a client may still collect, or an open session of the backup service.
#[derive(Debug)]
pub struct OpenBackup<'a, T> {
    tables: &'a T,
    record: BackupRecord,
    is_session: bool,
    time_ms: u64,
    asker: Asker,
    body: &'a RequestBody<Command>,
}

impl<'a, T: Tables> OpenBackup<'a, T> {
    /// Checks that this client began the backup, recently, and for the custodians in force.
    ///
    /// # Errors
    /// Inner: the refusal. Outer: [`StoreFault`] when the tables cannot be read.
    pub fn of(tables: &'a T, id: &Digest, body: &'a RequestBody<Command>) -> Result<Result<Self, Refusal>, StoreFault> {
        let open = || -> Result<Self, Stop> {
            let session = read(tables, &schema::backup_session(id))?;
            let time_ms = records::cluster(tables)?.time_ms;
            let is_session = session.is_some();
            let record = session.map_or_else(|| record(tables, id), Ok)?;
            let Some(client) = records::client_of(tables, &body.client)?.filter(|client| client.key == record.client)
            else {
                return refuse(ErrorCode::PermissionDenied, format!("another client began backup {id}"));
            };
            let is_current = custody::in_force(tables, time_ms)?.as_ref() == Some(&record.custody);
            if record.is_good() || !is_current || time_ms >= record.begun_ms.saturating_add(WINDOW_MS) {
                return refuse(ErrorCode::WrongState, format!("backup {id} is closed: create a new one"));
            }
            Ok(Self { tables, record, is_session, time_ms, asker: Asker::of(tables, &client)?, body })
        };
        split_stop(open())
    }

    pub(crate) const fn custody(&self) -> &Custody {
        &self.record.custody
    }

    /// The approvals that dealing a key needs, or the refusal.
    pub(crate) fn approvals(
        &self,
        key: KeyRecord,
        factor: SecondFactor,
    ) -> Result<Result<BTreeSet<Approval>, Refusal>, StoreFault> {
        let with_factor = factor == SecondFactor::Presented;
        let circumstances = Circumstances { with_factor, ..Circumstances::of(self.body, self.time_ms) };
        reshare_approvals(self.tables, &self.asker, key, &circumstances)
    }

    /// The custodians, and their threshold.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn recipients(&self) -> Result<(Recipients, Threshold), StoreFault> {
        let custody = &self.record.custody;
        let keys = custody.numbered().zip(custody::custodians(self.tables, custody)?);
        let keys = keys.map(|((number, ..), custodian)| (number, custodian.sealing)).collect_map();
        Ok((Recipients { context: self.record.id, keys }, custody.threshold))
    }

    /// The certificate core of the epoch that a holder may deal for this backup. `None` unless the backup covers the
    /// version and its key was not excluded, destroyed or forbidden since.
    ///
    /// A session also covers every version that needs no approval and no second factor.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn dealable(&self, (key, version): VersionId, epoch: Epoch) -> Result<Option<CertificateCore>, StoreFault> {
        let planned: Option<BTreeSet<KeyVersion>> = read(self.tables, &schema::backup_key(&self.record.id, &key))?;
        let is_planned = planned.is_some_and(|planned| planned.contains(&version));
        if !(is_planned || self.is_session) || !inclusion(self.tables, &key)?.is_effective(self.time_ms) {
            return Ok(None);
        }
        let Some(stored) = read(self.tables, &schema::key_record(&key))? else { return Ok(None) };
        let is_permitted = if is_planned {
            // A planned version got its approvals and a second factor when the backup was begun.
            self.approvals(stored, SecondFactor::Presented)?.is_ok()
        } else {
            self.approvals(stored, SecondFactor::Absent)?.is_ok_and(|needed| needed.is_empty())
        };
        if !is_permitted {
            return Ok(None);
        }
        let record: Option<VersionRecord> = read(self.tables, &schema::version(&key, version))?;
        let cluster = records::cluster(self.tables)?;
        let certificates = record
            .filter(|record| is_kept(record.upkeep_state(&cluster)))
            .map(|record| [record.certificate, record.retiring]);
        Ok(certificates.into_iter().flatten().flatten().map(|stored| stored.core).find(|core| core.epoch == epoch))
    }

    /// A page of the versions that the backup is to hold.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn certificates(&self, after: Option<KeyId>) -> Result<CertificatePage, StoreFault> {
        let id = &self.record.id;
        let tables = self.tables;
        let after = after.map(|key| schema::backup_key(id, &key)).unwrap_or_default();
        let rows = tables.scan(&schema::keys_of_backup(id), &after, PAGE)?;
        let mut page = Vec::new();
        for (row, versions) in &rows {
            let Some(key) = row.last_chunk().map(|id| KeyId::from_bytes(*id)) else { continue };
            for number in decode::<BTreeSet<KeyVersion>>(versions)? {
                let version: Option<VersionRecord> = read(tables, &schema::version(&key, number))?;
                let shown = version.map_or(Ok(None), |version| records::shown_certificate(tables, &key, &version))?;
                page.push(((key, number), shown));
            }
        }
        let next = page.last().filter(|_| rows.len() == PAGE).map(|((key, _), _)| *key);
        Ok((page, next))
    }

    /// The snapshot as it is now, with its origin and the version of the membership.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn snapshot(&self) -> Result<(Snapshot, (Origin, u64)), StoreFault> {
        let snapshot = Snapshot::of(self.tables, self.contents()?.into_iter().map(|(key, _)| key))?;
        Ok((snapshot, (Origin::of(self.tables)?, records::cluster(self.tables)?.membership)))
    }

    /// A page of the snapshot, counted from 0.
    ///
    /// # Errors
    /// Inner: `too_large` if the snapshot is too large to restore, and `wrong_state` if it would drop a hold of a
    /// restore. Outer: [`StoreFault`].
    pub fn snapshot_page(&self, page: u8) -> Result<Result<SnapshotPage, Refusal>, StoreFault> {
        if let Err(refusal) = Format::First.admit(self.tables)? {
            return Ok(Err(refusal));
        }
        self.page(&encode(&self.snapshot()?.0), page)
    }

    /// A page of a full snapshot for the backup service, or of the changes after an entry, in the first format.
    ///
    /// # Errors
    /// Inner: `too_large`, or `wrong_state` if the journal lacks those changes or the page would drop a restriction.
    /// Outer: [`StoreFault`].
    pub fn increment_page(&self, since: Option<u64>, page: u8) -> Result<Result<SnapshotPage, Refusal>, StoreFault> {
        self.page_in(Format::First, since, page)
    }

    /// A page of a full snapshot for the backup service, or of the changes after an entry, in the second format, which
    /// has the additions of state version 4.
    ///
    /// # Errors
    /// As [`Self::increment_page`].
    pub fn extended_page(&self, since: Option<u64>, page: u8) -> Result<Result<SnapshotPage, Refusal>, StoreFault> {
        self.page_in(Format::Second, since, page)
    }

    /// A page of a full snapshot for the backup service, or of the changes after an entry, in `format`.
    #[doc(hidden)]
    pub fn page_in(
        &self,
        format: Format,
        since: Option<u64>,
        page: u8,
    ) -> Result<Result<SnapshotPage, Refusal>, StoreFault> {
        if let Err(refusal) = format.admit(self.tables)? {
            return Ok(Err(refusal));
        }
        self.page_of(self.increment(since)?.map(|increment| increment.in_format(format)), page)
    }

    fn page_of(&self, increment: Option<Increment>, page: u8) -> Result<Result<SnapshotPage, Refusal>, StoreFault> {
        match increment {
            Some(increment) => self.page(&encode(&increment), page),
            None => {
                Ok(Err(Refusal::new(ErrorCode::WrongState, "the journal lacks those changes: write a full snapshot")))
            }
        }
    }

    /// Checks the manifest of an increment against the state at its origin.
    ///
    /// # Errors
    /// Inner: `wrong_state` if they differ. Outer: [`StoreFault`].
    pub fn check_increment(&self, manifest: &IncrementManifest) -> Result<Result<(), Refusal>, StoreFault> {
        let is_of_this_state = manifest.origin == Origin::of(self.tables)?
            && manifest.membership == records::cluster(self.tables)?.membership
            && manifest.since <= Some(manifest.origin.index);
        let found = if is_of_this_state { self.increment(manifest.since)? } else { None };
        let Some(increment) = found else { return Ok(Err(manifest_mismatch())) };
        let agrees = self.has_digest(increment, &manifest.increment, Format::First)?;
        Ok(if agrees { Ok(()) } else { Err(manifest_mismatch()) })
    }

    /// Whether `increment` hashes to `digest` in some format, `oldest` or later, that drops no restriction.
    fn has_digest(&self, mut increment: Increment, digest: &Digest, oldest: Format) -> Result<bool, StoreFault> {
        for format in [Format::Third, Format::Second, Format::First].into_iter().filter(|format| *format >= oldest) {
            increment = increment.in_format(format);
            if format.admit(self.tables)?.is_ok() && increment.digest() == *digest {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn increment(&self, since: Option<u64>) -> Result<Option<Increment>, StoreFault> {
        match since {
            Some(index) => Increment::since(self.tables, index),
            None => Increment::full(self.tables, Secrets::OfIncludedKeys).map(Some),
        }
    }

    fn page(&self, encoded: &[u8], page: u8) -> Result<Result<SnapshotPage, Refusal>, StoreFault> {
        let origin = Origin::of(self.tables)?;
        let membership = records::cluster(self.tables)?.membership;
        if encoded.len() > SNAPSHOT_BYTES {
            let size = encoded.len().div_ceil(1 << 20);
            let most = SNAPSHOT_BYTES >> 20;
            let message = format!("keys, clients, policies and secrets take {size} MiB, and a backup holds {most} MiB");
            return Ok(Err(Refusal::new(ErrorCode::TooLarge, message)));
        }
        let bytes = encoded.chunks(PAGE_BYTES).nth(page.into()).unwrap_or_default().to_vec().into();
        Ok(Ok(SnapshotPage { origin, membership, bytes }))
    }

    /// Checks a manifest against this node's state. The dealings are for the custodians to check.
    ///
    /// # Errors
    /// Inner: `wrong_state` if the state has changed since the snapshot. Outer: [`StoreFault`].
    pub fn check(&self, manifest: &Manifest) -> Result<Result<(), Refusal>, StoreFault> {
        let origin = &manifest.origin;
        let cluster = records::cluster(self.tables)?;
        let contents = self.contents()?;
        let planned = contents.iter().flat_map(|(key, versions)| versions.iter().map(|version| (*key, *version)));
        let held = planned.filter(|version| !manifest.omitted.contains(version)).collect();
        let agrees = origin.cluster == cluster.cluster
            && manifest.membership == cluster.membership
            && origin.index >= self.record.index
            && origin.time_ms <= cluster.time_ms
            && root_at(self.tables, origin.index)? == Some(origin.root)
            && manifest.contents == Manifest::contents_of(&held)
            && self.is_file_content(&manifest.snapshot, contents.iter().map(|(key, _)| *key))?;
        Ok(if agrees { Ok(()) } else { Err(manifest_mismatch()) })
    }

    /// Whether `digest` is that of the current state as a backup file of any format would hold it.
    fn is_file_content(&self, digest: &Digest, keys: impl Iterator<Item = KeyId>) -> Result<bool, StoreFault> {
        if Rules::in_force(self.tables)?.has_restore_steps
            && self.has_digest(Increment::full(self.tables, Secrets::OfIncludedKeys)?, digest, Format::Second)?
        {
            return Ok(true);
        }
        Ok(Format::First.admit(self.tables)?.is_ok() && Snapshot::of(self.tables, keys)?.digest() == *digest)
    }

    /// The shortest staleness bound among some keys, in milliseconds.
    ///
    /// # Errors
    /// Inner: `not_found` for an unknown key. Outer: [`StoreFault`].
    pub fn staleness_ms(&self, keys: impl Iterator<Item = KeyId>) -> Result<Result<Option<u32>, Refusal>, StoreFault> {
        let bounds: Result<Vec<u32>, Stop> =
            keys.map(|id| Ok(key_of(self.tables, Some(id))?.policy.max_staleness_ms)).collect();
        split_stop(bounds.map(|bounds| bounds.into_iter().min()))
    }

    fn contents(&self) -> Result<Vec<(KeyId, BTreeSet<KeyVersion>)>, StoreFault> {
        by_key(self.tables, &schema::keys_of_backup(&self.record.id))
    }
}

fn manifest_mismatch() -> Refusal {
    let message = "the manifest does not match this node's state: keys, clients, policies or secrets differ";
    Refusal::new(ErrorCode::WrongState, message)
}
