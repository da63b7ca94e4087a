//! Which backups were authorised, and which of those are good (`docs/spec/backup.md`).

pub mod view;

use std::collections::{BTreeMap, BTreeSet};

use super::snapshot::is_kept;
use super::updates::Updater;
use super::{custody, inclusions, journal, service};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, KeyId, KeyVersion, NodeId};
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{Wire, decode, encode};
use crate::command::request::{BackupCommand, Command, RequestBody, ServiceCommand};
use crate::format::schema::replicated as schema;
use crate::format::v2::backup::{Receipt, VERSIONS};
use crate::model::change::Change;
use crate::model::lifecycle::KeyState;
use crate::sharing::escrow::custodian::Custody;
use crate::state::access::policy::{Approval, Asker, Circumstances, KeyFacts, Policies, Subject};
use crate::state::cluster::clock;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::keys::staging;
use crate::state::records::{self, ClientRecord, ClusterRecord, KeyRecord, VersionRecord};
use crate::state::{Stop, key_of, refuse};

/// The number of backups that are remembered. Receipts for older ones are refused.
const REMEMBERED: usize = 16;
/// The action whose `forbid`s also cover giving a key to custodians.
const RESHARE: &str = "reshare key";

/// A key's backup status.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Inclusion {
    /// The state time from which the key is included in backups, or `None` if it is not included.
    pub from_ms: Option<u64>,
    /// Whether a backup of the key was ever authorised. Neither refresh nor destruction reaches that copy.
    pub exported: bool,
    /// The newest good backup that holds the key.
    pub saved: Option<Saved>,
    /// The state time just before a secret was last stored under the key.
    pub secrets_ms: Option<u64>,
}
crate::wire_struct!(Inclusion { from_ms, exported, saved, secrets_ms });

impl Inclusion {
    /// Whether the key is included at a state time.
    #[must_use]
    pub fn is_effective(&self, time_ms: u64) -> bool {
        self.from_ms.is_some_and(|from_ms| from_ms <= time_ms)
    }

    /// Whether a backup may hold the key. A service may have written more than it has reported.
    pub(super) fn may_have_copies(&self, has_service: bool, time_ms: u64) -> bool {
        self.exported || (has_service && self.is_effective(time_ms))
    }

    /// Whether a secret was stored under the key after its newest good backup.
    #[must_use]
    pub fn has_newer_secrets(&self) -> bool {
        self.saved.as_ref().is_some_and(|saved| self.secrets_ms >= Some(saved.time_ms))
    }
}

/// What a good backup holds of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Saved {
    /// The log index of the entry that began the backup.
    pub index: u64,
    /// The state time at which the backup's snapshot was taken.
    pub time_ms: u64,
    /// The digest of the backup's custodians.
    pub custody: Digest,
    /// The key's versions in the backup.
    pub versions: BTreeSet<KeyVersion>,
}
crate::wire_struct!(Saved { index, time_ms, custody, versions });

/// An authorised backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupRecord {
    /// The backup's id: the digest of the request that began it.
    pub id: Digest,
    /// The client that may collect the backup.
    pub client: PublicKey,
    /// The custodians that the backup is dealt to.
    pub custody: Custody,
    /// The log index of the entry that began the backup.
    pub index: u64,
    /// The state time at which the backup began.
    pub begun_ms: u64,
    /// The manifest that each custodian has signed for.
    pub receipts: BTreeMap<NodeId, Digest>,
}
crate::wire_struct!(BackupRecord { id, client, custody, index, begun_ms, receipts });

impl BackupRecord {
    /// Whether every custodian has verified the same file.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.receipts.len() == self.custody.custodians.len()
            && self.receipts.values().collect::<BTreeSet<_>>().len() == 1
    }
}

pub(crate) fn inclusion(tables: &impl Tables, key: &KeyId) -> Result<Inclusion, StoreFault> {
    Ok(read(tables, &schema::inclusion(key))?.unwrap_or_default())
}

/// Records that a secret is stored under a key, which outdates its backups.
pub(crate) fn note_secret(tables: &mut Transaction<'_>, key: &KeyId) -> Result<(), StoreFault> {
    if let Some(stored) = read::<Inclusion>(tables, &schema::inclusion(key))?.filter(|stored| stored.exported) {
        let secrets_ms = Some(records::cluster(tables)?.time_ms);
        tables.put(schema::inclusion(key), &Inclusion { secrets_ms, ..stored });
    }
    Ok(())
}

/// The rows under a prefix whose keys end in a key id.
pub(crate) fn by_key<V: Wire>(tables: &impl Tables, prefix: &[u8]) -> Result<Vec<(KeyId, V)>, StoreFault> {
    let decoded = rows(tables, prefix).map(|row| {
        let (key, value) = row?;
        Ok((id_of(&key)?, decode(&value)?))
    });
    decoded.collect()
}

/// The key ids in which the row keys under a prefix end.
pub(super) fn ids_in(tables: &impl Tables, prefix: &[u8]) -> Result<Vec<KeyId>, StoreFault> {
    rows(tables, prefix).map(|row| id_of(&row?.0)).collect()
}

fn id_of(row: &[u8]) -> Result<KeyId, StoreFault> {
    row.last_chunk().map(|id| KeyId::from_bytes(*id)).ok_or_else(|| StoreFault("a row lacks its key id".to_owned()))
}

/// The versions of a key that a backup should hold: not destroyed, and with enough holders left to deal them.
pub(super) fn due_records(tables: &impl Tables, key: &KeyId) -> Result<Vec<VersionRecord>, StoreFault> {
    let cluster = records::cluster(tables)?;
    let mut due = Vec::new();
    for version in records::versions(tables, key)? {
        if is_due(tables, &cluster, &version)? {
            due.push(version);
        }
    }
    Ok(due)
}

pub(super) fn is_due(
    tables: &impl Tables,
    cluster: &ClusterRecord,
    version: &VersionRecord,
) -> Result<bool, StoreFault> {
    let Some(core) = version.core().filter(|_| is_kept(version.upkeep_state(cluster))) else { return Ok(false) };
    let left = records::left(tables, version)?;
    Ok(core.holders.iter().filter(|node| !left.contains(node)).count() >= core.threshold.get())
}

pub(super) fn due_versions(tables: &impl Tables, key: &KeyId) -> Result<BTreeSet<KeyVersion>, StoreFault> {
    Ok(due_records(tables, key)?.iter().map(|version| version.number).collect())
}

/// The keys that are included by a state time and have, or are getting, a version to protect.
fn included_keys(tables: &impl Tables, time_ms: u64) -> Result<Vec<KeyRecord>, Stop> {
    let mut keys = Vec::new();
    for (id, inclusion) in by_key::<Inclusion>(tables, schema::INCLUSIONS)? {
        if inclusion.is_effective(time_ms) && records::versions(tables, &id)?.iter().any(needs_backup) {
            keys.push(key_of(tables, Some(id))?);
        }
    }
    Ok(keys)
}

/// Whether a version has, or is getting, shares that a backup could protect.
const fn needs_backup(version: &VersionRecord) -> bool {
    !matches!(version.state, KeyState::Failed | KeyState::Destroyed)
}

/// Applies the `forbid`s on resharing a key to a client. Returns the approvals that they require, or a refusal.
pub(super) fn reshare_approvals(
    tables: &impl Tables,
    asker: &Asker,
    key: KeyRecord,
    circumstances: &Circumstances<'_>,
) -> Result<Result<BTreeSet<Approval>, Refusal>, StoreFault> {
    let subject = Subject::Key(KeyFacts::of(tables, key)?);
    Ok(Policies::of(tables)?.case(asker, RESHARE, &subject)?.judge_forbids(circumstances))
}

/// The approvals that the affected keys require, in addition to those of the command itself.
pub(crate) fn approvals(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<Command>,
    circumstances: &Circumstances<'_>,
) -> Result<BTreeSet<Approval>, Stop> {
    let keys = match &body.action {
        Command::Backup(BackupCommand::Include { .. }) => vec![key_of(tables, body.key)?],
        Command::Backup(BackupCommand::SetCustodians(_)) => included_keys(tables, u64::MAX)?,
        Command::Backup(BackupCommand::Begin) => included_keys(tables, circumstances.time_ms)?,
        Command::Service(ServiceCommand::BeginFor(name)) => vec![service::key_named(tables, name)?],
        _ => return Ok(BTreeSet::new()),
    };
    let is_begin = body.action == Command::Backup(BackupCommand::Begin);
    let asker = Asker::of(tables, client)?;
    let mut approvals = BTreeSet::new();
    for key in keys {
        match reshare_approvals(tables, &asker, key, circumstances)? {
            Ok(mut more) => approvals.append(&mut more),
            // One forbidden key must not prevent the backup of all others: `begin` leaves it out.
            Err(refusal) if is_begin && refusal.code == ErrorCode::PermissionDenied => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
    Ok(approvals)
}

impl Handler for BackupCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let &Execution { cluster, request, .. } = cx;
        clock::check_no_gap(tables, cluster)?;
        match self {
            Self::Register(custodian) => custody::register(tables, custodian).map(|()| Change::Custodians),
            Self::SetCustodians(custody) => {
                let onset = match included_keys(tables, u64::MAX)?.as_slice() {
                    [] => custody::Onset::AtOnce,
                    _ => custody::Onset::AfterDelay,
                };
                custody::set(tables, cluster, custody, onset)?;
                inclusions::include_data_keys(tables, cx).map(|()| Change::Custodians)
            }
            Self::CancelCustodians => custody::cancel(tables, cluster).map(|()| Change::Custodians),
            Self::Include { .. } | Self::CancelInclusion | Self::Exclude => {
                let key = key_of(tables, request.body().key)?;
                inclusions::change(tables, cluster, &key, self)?;
                Ok(Change::BackupInclusion { key: key.id })
            }
            Self::Begin => begin(tables, cx, Attendance::Attended).map(|()| Change::BackupBegun),
            Self::BeginUnattended => begin(tables, cx, Attendance::Unattended).map(|()| Change::BackupBegun),
            Self::Confirm(receipt) => confirm(tables, cluster, receipt).map(|()| Change::BackupConfirmed),
            Self::Show { .. }
            | Self::Certificates { .. }
            | Self::Deal { .. }
            | Self::Hold { .. }
            | Self::Snapshot { .. }
            | Self::Attest(_) => cx.refuse_as_read(),
        }
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::Show { key, after } => {
                Ok(encode(&view::overview(tables, &cx.viewer(tables)?, key.as_ref(), after.as_ref())?))
            }
            // These need the shares, the identity or the held snapshot of the node.
            Self::Certificates { .. }
            | Self::Deal { .. }
            | Self::Hold { .. }
            | Self::Snapshot { .. }
            | Self::Attest(_) => cx.not_from_tables(),
            Self::SetCustodians(_)
            | Self::Exclude
            | Self::Register(_)
            | Self::CancelCustodians
            | Self::Include { .. }
            | Self::CancelInclusion
            | Self::Begin
            | Self::BeginUnattended
            | Self::Confirm(_) => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, cx: &Executed<'_>) {
        // Only what narrows later backups is carried over.
        match self {
            Self::SetCustodians(_) => {
                updater.forget_custodians();
                updater.report("the custodians were changed, so none are restored".to_owned());
            }
            Self::CancelCustodians => _ = updater.change_supplement(|saved| saved.additions.next_custodians = None),
            Self::Exclude => updater.change_key(cx.body.key, |saved| {
                saved.included = false;
                format!("key `{}` was excluded from backups", saved.record.name)
            }),
            Self::Register(_)
            | Self::Include { .. }
            | Self::CancelInclusion
            | Self::Begin
            | Self::BeginUnattended
            | Self::Confirm(_)
            | Self::Show { .. }
            | Self::Certificates { .. }
            | Self::Deal { .. }
            | Self::Hold { .. }
            | Self::Snapshot { .. }
            | Self::Attest(_) => {}
        }
    }
}

/// Shifts the stored times when state time is changed.
pub(crate) fn retime(tables: &mut Transaction<'_>, shift: clock::Shift) -> Result<(), StoreFault> {
    let from_ms = shift.from_ms;
    let to_ms = shift.to_ms;
    let map = |at_ms| shift.apply(at_ms);
    custody::retime(tables, from_ms, map)?;
    service::close_sessions(tables, |session| session.begun_ms > to_ms)?;
    for (id, stored) in by_key::<Inclusion>(tables, schema::INCLUSIONS)? {
        let saved = stored.saved.clone().map(|saved| Saved { time_ms: map(saved.time_ms), ..saved });
        let inclusion =
            Inclusion { from_ms: stored.from_ms.map(map), saved, secrets_ms: stored.secrets_ms.map(map), ..stored };
        if inclusion != stored {
            tables.put(schema::inclusion(&id), &inclusion);
        }
    }
    // An open backup keeps its age if time goes back.
    for record in all(tables)?.into_iter().filter(|record| record.begun_ms > to_ms) {
        let begun_ms = to_ms.saturating_sub(from_ms.saturating_sub(record.begun_ms));
        tables.put(schema::backup(&record.id), &BackupRecord { begun_ms, ..record });
    }
    Ok(())
}

/// Whether the request that begins a backup has collected the approvals that its keys require.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attendance {
    /// The request has the approvals of every key that it covers.
    Attended,
    /// The request has no key's approvals, so keys that require any are left out.
    Unattended,
}

/// Begins a backup, and records the versions that holders may deal for it.
fn begin(tables: &mut Transaction<'_>, cx: &Execution<'_>, attendance: Attendance) -> Result<(), Stop> {
    let &Execution { cluster, index, client, request, .. } = cx;
    let id = request.digest();
    let custody = custody::required(tables, cluster.time_ms)?.current;
    let asker = Asker::of(tables, client)?;
    let circumstances = Circumstances::of_request(request, &client.credentials, cluster.time_ms);
    let mut count = 0;
    let mut forbidden = None;
    for key in included_keys(tables, cluster.time_ms)? {
        let key_id = key.id;
        let name = key.name.clone();
        let mut versions = due_versions(tables, &key.id)?;
        // A snapshot of the released format cannot say that a version is staged.
        let staged = staging::version(tables, &key_id)?;
        versions.retain(|number| Some(*number) != staged);
        match reshare_approvals(tables, &asker, key, &circumstances)? {
            Err(refusal) => forbidden = Some(refusal),
            Ok(approvals) if attendance == Attendance::Unattended && !approvals.is_empty() => {
                let message = format!("every included key needs approvals, such as `{name}`");
                forbidden = Some(Refusal::new(ErrorCode::WrongState, message));
            }
            Ok(_) if versions.is_empty() => {}
            Ok(_) => {
                count += versions.len();
                tables.put(schema::backup_key(&id, &key_id), &versions);
                mark_exported(tables, &key_id)?;
            }
        }
    }
    if count == 0 {
        let message =
            "no key with a finished version is included in backups yet: `symbolon backup status` lists the keys";
        return Err(forbidden.unwrap_or_else(|| Refusal::new(ErrorCode::WrongState, message)).into());
    }
    if count > VERSIONS {
        return refuse(
            ErrorCode::TooLarge,
            format!("a backup holds at most {VERSIONS} key versions, and {count} are included"),
        );
    }
    // Backups that custodians have begun to verify are evicted last.
    let known = all(tables)?;
    if let Some(oldest) = known
        .iter()
        .filter(|_| known.len() >= REMEMBERED)
        .min_by_key(|old| (!old.is_good() && !old.receipts.is_empty(), old.index))
    {
        take_contents(tables, &oldest.id)?;
        tables.remove(schema::backup(&oldest.id));
    }
    let record =
        BackupRecord { id, client: client.key, custody, index, begun_ms: cluster.time_ms, receipts: BTreeMap::new() };
    tables.put(schema::backup(&id), &record);
    Ok(())
}

pub(super) fn mark_exported(tables: &mut Transaction<'_>, key: &KeyId) -> Result<(), StoreFault> {
    tables.put(schema::inclusion(key), &Inclusion { exported: true, ..inclusion(tables, key)? });
    Ok(())
}

pub(super) fn all(tables: &impl Tables) -> Result<Vec<BackupRecord>, StoreFault> {
    rows(tables, schema::BACKUPS).map(|row| Ok(decode(&row?.1)?)).collect()
}

fn record(tables: &impl Tables, id: &Digest) -> Result<BackupRecord, Stop> {
    let unknown = || format!("backup {id} is not among the {REMEMBERED} that this cluster remembers");
    Ok(read(tables, &schema::backup(id))?.ok_or_else(|| Refusal::new(ErrorCode::NotFound, unknown()))?)
}

/// Removes and returns the versions that a backup was to hold.
pub(super) fn take_contents(
    tables: &mut Transaction<'_>,
    id: &Digest,
) -> Result<Vec<(KeyId, BTreeSet<KeyVersion>)>, StoreFault> {
    let contents = by_key(tables, &schema::keys_of_backup(id))?;
    contents.iter().for_each(|(key, _)| tables.remove(schema::backup_key(id, key)));
    Ok(contents)
}

/// Records a custodian's receipt. Once all custodians have signed for the same manifest, marks the backup's key
/// versions as saved.
pub(crate) fn confirm(tables: &mut Transaction<'_>, cluster: &ClusterRecord, receipt: &Receipt) -> Result<(), Stop> {
    let manifest = &receipt.manifest;
    if manifest.origin.cluster != cluster.cluster {
        return refuse(
            ErrorCode::WrongCluster,
            format!("the receipt is for a backup of cluster {}", manifest.origin.cluster),
        );
    }
    let mut record = record(tables, &manifest.backup)?;
    if custody::in_force(tables, cluster.time_ms)?.as_ref() != Some(&record.custody) {
        return refuse(ErrorCode::WrongState, "the custodians have changed since this backup: create a new one");
    }
    let mut signers = record.custody.numbered().zip(custody::custodians(tables, &record.custody)?);
    if !signers.any(|((number, ..), custodian)| number == receipt.custodian && receipt.is_signed_by(&custodian)) {
        return refuse(ErrorCode::BadSignature, "the receipt is not signed by a custodian of this backup");
    }
    drop(signers);
    if record.is_good() {
        return Ok(());
    }
    record.receipts.insert(receipt.custodian, manifest.digest());
    tables.put(schema::backup(&record.id), &record);
    if !record.is_good() {
        return Ok(());
    }
    journal::note_written(tables, manifest.origin.index, manifest.origin.time_ms)?;
    for (key, mut versions) in take_contents(tables, &record.id)? {
        versions.retain(|version| !manifest.omitted.contains(&(key, *version)));
        let mut inclusion = inclusion(tables, &key)?;
        if !versions.is_empty() && inclusion.saved.as_ref().is_none_or(|saved| saved.index < record.index) {
            let index = record.index;
            let time_ms = manifest.origin.time_ms;
            let custody = record.custody.digest();
            inclusion.saved = Some(Saved { index, time_ms, custody, versions });
            tables.put(schema::inclusion(&key), &inclusion);
        }
    }
    Ok(())
}
