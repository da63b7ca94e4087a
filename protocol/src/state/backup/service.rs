//! The sessions of backup services, and the [`ServiceCommand`] handler (`docs/spec/backup-service.md`).

use std::collections::{BTreeMap, BTreeSet};

use super::backups::view::{Coverage, OpenBackup, Overview, SecondFactor, overview};
use super::backups::{self, BackupRecord};
use super::coverage::{self, Exposure, KeyBackups};
use super::custody;
use super::journal::{self, Backlog};
use super::restore::steps;
use super::updates::Updater;
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, KeyVersion, Name};
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{decode, encode};
use crate::command::request::{Command, ServiceCommand};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::KeyCertificate;
use crate::format::v2::backup::{VersionId, WINDOW_MS};
use crate::model::change::Change;
use crate::model::settings::Setting;
use crate::state::access::proposals::{self, AwaitedApproval, ProposalState};
use crate::state::audit::history::root_at;
use crate::state::cluster::{clock, settings};
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::keys::staging;
use crate::state::records::{self, KeyRecord, VersionRecord};
use crate::state::{Stop, key_of, mounts, refuse};

/// The group whose members have the role `backup`.
pub const BACKUP_GROUP: &str = "symbolon/backup";
/// The most sessions that are open. Another one closes the oldest.
const SESSIONS: usize = 64;

/// The answer to [`ServiceCommand::Poll`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Changes {
    /// Nothing has changed.
    None,
    /// An incremental part can hold what has changed.
    Part,
    /// The journal does not reach back far enough, so a full snapshot is needed.
    Full,
    /// The node does not know of the service's last report: it lags, or was rolled back.
    Unreported,
}
crate::wire_enum!(Changes { 1 => None, 2 => Part, 3 => Full, 4 => Unreported });

/// Whether, and in which session, a key version can be dealt to the custodians.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Offer {
    /// The version can be dealt in the given session.
    Dealable {
        /// The session that was asked about, or one that has the key's approvals.
        session: Digest,
        /// The version's certificate.
        certificate: KeyCertificate,
    },
    /// The version's key needs a session of its own, with approvals or a second factor.
    NeedsApproval {
        /// Whether the client's request for that session is waiting or was rejected.
        is_proposed: bool,
    },
    /// The version cannot be dealt, for the given reason.
    Unavailable(String),
}
crate::wire_enum!(Offer {
    1 => Dealable { session, certificate },
    2 => NeedsApproval { is_proposed },
    3 => Unavailable(reason),
});

/// The answer to [`ServiceCommand::Show`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupStatus {
    /// The custodians, the backup files, and a page of keys.
    pub overview: Overview,
    /// The exposure of each key in `overview`.
    pub exposures: BTreeMap<Name, Exposure>,
    /// The changes that no backup holds yet; `None` if no backup service has ever run.
    pub backlog: Option<Backlog>,
    /// Whether the setting `backup-data-keys` is enabled.
    pub includes_data_keys: bool,
}
crate::wire_struct!(BackupStatus { overview, exposures, backlog, includes_data_keys });

/// Below state version 3 only backup files count.
impl From<Overview> for BackupStatus {
    fn from(overview: Overview) -> Self {
        let exposure = |key: &Coverage| Exposure {
            needs_backup: key.inclusion.from_ms.is_some(),
            written: key.inclusion.saved.iter().flat_map(|saved| &saved.versions - &key.unsaved).collect(),
            unwritten: key.unsaved.iter().map(|version| (*version, 0)).collect_map(),
            has_newer_secrets: key.inclusion.has_newer_secrets(),
            ..Exposure::default()
        };
        let exposures = overview.keys.iter().map(|key| (key.name.clone(), exposure(key))).collect_map();
        Self { overview, exposures, backlog: None, includes_data_keys: false }
    }
}

impl Handler for ServiceCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let cluster = cx.cluster;
        clock::check_no_gap(tables, cluster)?;
        match self {
            Self::Begin => begin(tables, cx).map(|()| Change::BackupBegun),
            Self::BeginFor(name) => {
                let key = key_named(tables, name)?.id;
                if !backups::inclusion(tables, &key)?.is_effective(cluster.time_ms) {
                    return refuse(ErrorCode::WrongState, format!("key `{name}` is not included in backups"));
                }
                begin(tables, cx)?;
                tables.put(schema::backup_key(&cx.request.digest(), &key), &backups::due_versions(tables, &key)?);
                Ok(Change::BackupBegun)
            }
            Self::Written { session, through, dealings } => {
                let custody = OpenBackup::of(tables, session, cx.body())??.custody().digest();
                if *through >= cx.index {
                    return refuse(ErrorCode::InvalidArgument, format!("entry {through} does not exist yet"));
                }
                journal::note_written(tables, *through, cluster.time_ms)?;
                dealings.iter().try_for_each(|set| coverage::record_written(tables, cluster, custody, set))?;
                steps::note_service(tables)?;
                Ok(Change::BackupWritten)
            }
            Self::Confirm(receipt) => coverage::confirm(tables, cluster, receipt).map(|()| Change::BackupConfirmed),
            Self::Promote(name) => match staging::promote(tables, cluster, &key_named(tables, name)?.id)? {
                Some(change) => Ok(change),
                None => refuse(ErrorCode::WrongState, format!("key `{name}` has no staged version")),
            },
            Self::Poll { .. } | Self::Increment { .. } | Self::Attest { .. } | Self::Offers { .. } => {
                cx.refuse_as_read()
            }
            Self::ShowDealings(_) | Self::Show { .. } | Self::ShowKey | Self::ShowApproval => cx.refuse_as_read(),
            Self::ExtendedIncrement { .. } | Self::ThirdFormatIncrement { .. } => cx.refuse_as_read(),
        }
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::Poll { session, since, root, reported } => {
                OpenBackup::of(tables, session, cx.body)??;
                Ok(encode(&changes(tables, *since, *root, *reported)?))
            }
            Self::Offers { session, versions } => {
                let open = OpenBackup::of(tables, session, cx.body)??;
                let offers = versions.iter().map(|version| offer(tables, cx, session, &open, version));
                Ok(encode(&offers.collect::<Result<Vec<_>, _>>()?))
            }
            Self::ShowDealings(versions) => {
                let sets = versions.iter().map(|version| coverage::sets(tables, version));
                Ok(encode(&sets.collect::<Result<Vec<_>, _>>()?))
            }
            Self::Show { key, after } => Ok(encode(&show(tables, cx, key.as_ref(), after.as_ref())?)),
            Self::ShowKey => Ok(encode(&KeyBackups::of(tables, &key_of(tables, cx.body.key)?)?)),
            Self::ShowApproval => Ok(encode(&awaited_approvals(tables)?.remove(&key_of(tables, cx.body.key)?.name))),
            // These need the held view or the identity of the node.
            Self::Increment { .. }
            | Self::ExtendedIncrement { .. }
            | Self::ThirdFormatIncrement { .. }
            | Self::Attest { .. } => cx.not_from_tables(),
            Self::Begin | Self::BeginFor(_) | Self::Written { .. } => cx.not_from_tables(),
            Self::Confirm(_) | Self::Promote(_) => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, _: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            // A restored cluster needs backups of its own.
            Self::Begin | Self::BeginFor(_) | Self::Written { .. } | Self::Confirm(_) | Self::Promote(_) => {}
            Self::Poll { .. } | Self::Increment { .. } | Self::Attest { .. } | Self::Offers { .. } => {}
            Self::ShowDealings(_) | Self::Show { .. } | Self::ShowKey | Self::ShowApproval => {}
            Self::ExtendedIncrement { .. } | Self::ThirdFormatIncrement { .. } => {}
        }
    }
}

/// The keys whose newest versions a backup service cannot write until its proposal is approved.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn awaited_approvals(tables: &impl Tables) -> Result<BTreeMap<Name, AwaitedApproval>, StoreFault> {
    proposals::awaited(tables, |command| match command {
        Command::Service(ServiceCommand::BeginFor(key)) => Some(key),
        _ => None,
    })
}

pub(super) fn key_named(tables: &impl Tables, name: &Name) -> Result<KeyRecord, Stop> {
    let unknown = || Refusal::new(ErrorCode::NotFound, format!("there is no key named `{name}`"));
    Ok(records::key_named(tables, name)?.ok_or_else(unknown)?)
}

fn sessions(tables: &impl Tables) -> Result<Vec<BackupRecord>, StoreFault> {
    rows(tables, schema::BACKUP_SESSIONS).map(|row| Ok(decode(&row?.1)?)).collect()
}

/// Forgets what the services have written, and closes their sessions. After a switch to strictness, a folder's new
/// snapshots are of no use with its earlier sets.
pub(crate) fn start_over(tables: &mut Transaction<'_>, index: u64) -> Result<(), StoreFault> {
    close_sessions(tables, |_| true)?;
    for (row, _) in rows(tables, schema::DEALINGS).collect::<Result<Vec<_>, _>>()? {
        tables.remove(row);
    }
    journal::require_full_snapshot(tables, index)
}

pub(super) fn close_sessions(
    tables: &mut Transaction<'_>,
    is_over: impl Fn(&BackupRecord) -> bool,
) -> Result<(), StoreFault> {
    for session in sessions(tables)?.into_iter().filter(is_over) {
        backups::take_contents(tables, &session.id)?;
        tables.remove(schema::backup_session(&session.id));
    }
    Ok(())
}

fn begin(tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<(), Stop> {
    let &Execution { cluster, index, client, request, .. } = cx;
    let id = request.digest();
    let custody = custody::required(tables, cluster.time_ms)?.current;
    close_sessions(tables, |session| session.begun_ms.saturating_add(WINDOW_MS) <= cluster.time_ms)?;
    let open = sessions(tables)?;
    let oldest = open.iter().map(|session| session.index).min().filter(|_| open.len() >= SESSIONS);
    close_sessions(tables, |session| Some(session.index) == oldest)?;
    let session =
        BackupRecord { id, client: client.key, custody, index, begun_ms: cluster.time_ms, receipts: BTreeMap::new() };
    tables.put(schema::backup_session(&id), &session);
    Ok(journal::start(tables, index)?)
}

fn changes(tables: &impl Tables, since: u64, root: Option<Digest>, reported: u64) -> Result<Changes, StoreFault> {
    let head = journal::head(tables)?;
    // After a rollback, another history reaches the same numbers.
    let is_other_history = root.is_some() && root_at(tables, since)? != root;
    if is_other_history || head.as_ref().map_or(0, |head| head.written) < reported {
        return Ok(Changes::Unreported);
    }
    if head.is_none_or(|head| head.complete_after > since) {
        return Ok(Changes::Full);
    }
    Ok(journal::items_after(tables, since).next().transpose()?.map_or(Changes::None, |_| Changes::Part))
}

fn offer<T: Tables>(
    tables: &T,
    cx: &Query<'_>,
    session: &Digest,
    open: &OpenBackup<'_, T>,
    version_id: &VersionId,
) -> Result<Offer, Stop> {
    let (id, number) = version_id;
    let unavailable = |reason: &str| Ok(Offer::Unavailable(reason.to_owned()));
    let cluster = records::cluster(tables)?;
    let Some(version) = read::<VersionRecord>(tables, &schema::version(id, *number))? else {
        return unavailable("the node does not know it yet");
    };
    if !backups::inclusion(tables, id)?.is_effective(cluster.time_ms) {
        return unavailable("its key is not included in backups yet");
    }
    let certificate = records::shown_certificate(tables, id, &version)?;
    let (Some(certificate), true) = (certificate, backups::is_due(tables, &cluster, &version)?) else {
        return unavailable("too few of its shares are left");
    };
    let key = key_of(tables, Some(*id))?;
    match open.approvals(key.clone(), SecondFactor::Absent)? {
        Ok(approvals) if approvals.is_empty() => return Ok(Offer::Dealable { session: *session, certificate }),
        Err(refusal) if refusal.code != ErrorCode::SecondFactorNeeded => return unavailable(&refusal.message),
        Ok(_) | Err(_) => {}
    }
    for other in sessions(tables)? {
        let approved: Option<BTreeSet<KeyVersion>> = read(tables, &schema::backup_key(&other.id, id))?;
        if approved.is_some_and(|approved| approved.contains(number))
            && OpenBackup::of(tables, &other.id, cx.body)?.is_ok()
        {
            return Ok(Offer::Dealable { session: other.id, certificate });
        }
    }
    let wanted = Command::from(ServiceCommand::BeginFor(key.name));
    let is_proposed = proposals::list(tables, cx.client, false)?.iter().any(|proposal| {
        is_waiting_or_rejected_since(proposal, version.created_ms)
            && proposal
                .request
                .unverified_body()
                .is_ok_and(|body| body.client == cx.client.key && body.action == wanted)
    });
    Ok(Offer::NeedsApproval { is_proposed })
}

/// Whether a proposal still waits, or was made at or after `created_ms` and rejected. A rejection does not cover
/// versions that were created after the request.
fn is_waiting_or_rejected_since(proposal: &proposals::ProposalView, created_ms: u64) -> bool {
    proposal.state == ProposalState::Waiting
        || (proposal.state == ProposalState::Rejected && proposal.proposed_ms >= created_ms)
}

fn show(tables: &impl Tables, cx: &Query<'_>, only: Option<&Name>, after: Option<&Name>) -> Result<BackupStatus, Stop> {
    let overview = overview(tables, &cx.viewer(tables)?, only, after)?;
    let custody = overview.custody.as_ref().map(|record| record.current.digest());
    let authorities = mounts::authorities(tables)?;
    let mut exposures = BTreeMap::new();
    for key in &overview.keys {
        let exposure = Exposure::of(tables, &key_named(tables, &key.name)?.id, custody)?;
        exposures.insert(key.name.clone(), exposure.with_authority(authorities.contains(&key.name)));
    }
    let includes_data_keys = settings::is_enabled(tables, Setting::BackupDataKeys)?;
    Ok(BackupStatus { overview, exposures, backlog: Backlog::of(tables)?, includes_data_keys })
}
