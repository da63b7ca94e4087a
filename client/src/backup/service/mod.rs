//! The backup service: follows a cluster, and keeps a folder from which it can be restored
//! (`docs/spec/backup-service.md`).
//!
//! Each [`Service::step`] writes the state, then dealings, and only then tells the cluster. A service that is killed
//! anywhere finds what is left to do in its folder and in the cluster.

mod dealings;
mod nodes;
mod prune;
mod state;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use symbolon_protocol::backup::custodian::Custody;
use symbolon_protocol::backup::{BATCH, VersionId, WINDOW_MS};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, Name, NodeId};
use symbolon_protocol::internal::backup::{DealingsRecord, WrittenDealings};
use symbolon_protocol::request::ServiceCommand;

pub use self::dealings::LeftOut;
use self::dealings::{Due, StoredSet};
use self::state::Cursor;
use super::folder::{self, Folder};
use crate::base::error::{Error, waits};
use crate::transport::client::Client;
use crate::trust::bad;

/// A session is renewed halfway through its life, which leaves time for approvals.
const RENEWAL: Duration = Duration::from_millis(WINDOW_MS / 2);
const SHORT_LIFE: Duration = Duration::from_secs(5);

/// The options of a backup service.
#[derive(Debug, Clone)]
pub struct ServiceOptions {
    /// The interval between full snapshots.
    pub full_every: Duration,
    /// How long earlier states stay restorable.
    pub retention: Duration,
    /// Holders that must not deal. Dealings that they have a part in are replaced.
    pub without: Vec<Name>,
}

/// A message from the backup service to its operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// Progress.
    Info(String),
    /// Something that needs attention.
    Warning(String),
}

struct Session {
    id: Digest,
    /// The log index that opened the session; 0 if an approval did.
    index: u64,
    opened: Instant,
}

/// What the service remembers of a key.
struct KnownKey {
    name: Name,
    /// Whether the key protects data and is neither included nor excluded.
    lacks_inclusion: bool,
    included_from_ms: Option<u64>,
    /// The versions that are not destroyed, each with the time of its creation.
    versions: BTreeMap<KeyVersion, u64>,
}

/// Whether an error may mean that the session is over: it has expired, the custodians have changed, or the client has a
/// new identity.
fn is_closed(error: &Error) -> bool {
    matches!(error.code(), ErrorCode::NotFound | ErrorCode::WrongState | ErrorCode::PermissionDenied)
}

/// A running backup service.
pub struct Service<'a> {
    client: &'a Client,
    folder: Folder,
    options: ServiceOptions,
    notify: &'a dyn Fn(Notice),
    without: BTreeSet<NodeId>,
    session: Option<Session>,
    /// Whether the last session that was lost had just been opened.
    was_session_short: bool,
    /// The request for the next session, while it waits for approvals.
    proposal: Option<(Digest, Instant)>,
    /// The session under which the state was last written, and the custodians that this state names.
    custody: Option<(Digest, Custody)>,
    /// The end of the folder's state; `None` if the next file must be a full snapshot.
    cursor: Option<Cursor>,
    keys: BTreeMap<KeyId, KnownKey>,
    stored: BTreeMap<VersionId, Vec<StoredSet>>,
    due: BTreeMap<VersionId, Due>,
    /// The written dealings that are not reported to the cluster yet.
    unreported: Vec<WrittenDealings>,
    /// The log index of the service's last report; `None` before the first.
    reported_index: Option<u64>,
    /// Whether the folder must be compared with the cluster's records, and pruned.
    needs_reconciling: bool,
    /// When the service last looked for missing files.
    files_checked: Instant,
    /// The membership version under which the vouchers of the stored sets were checked.
    links_at_reading: u64,
    /// Counts queries, which go to each voter in turn.
    turn: usize,
    /// The nodes that did not answer in time.
    silent_since: RefCell<BTreeMap<NodeId, Instant>>,
}

impl<'a> Service<'a> {
    /// Opens the backup folder, and reads what it holds.
    ///
    /// # Errors
    /// `wrong_cluster` if it is the folder of another cluster or of another history of this one, and `not_found` for an unknown node in the options.
    pub async fn open(
        client: &'a Client,
        folder: Folder,
        options: ServiceOptions,
        notify: &'a dyn Fn(Notice),
    ) -> Result<Self, Error> {
        folder.check_open()?;
        if !options.without.is_empty() {
            client.list_members().await?;
        }
        let mut service = Self {
            client,
            folder,
            without: folder::node_ids(&client.trust().followed(), &options.without)?,
            options,
            notify,
            session: None,
            was_session_short: false,
            proposal: None,
            custody: None,
            cursor: None,
            keys: BTreeMap::new(),
            stored: BTreeMap::new(),
            due: BTreeMap::new(),
            unreported: Vec::new(),
            reported_index: None,
            needs_reconciling: true,
            files_checked: Instant::now(),
            turn: 0,
            links_at_reading: 0,
            silent_since: RefCell::default(),
        };
        service.read_dealings()?;
        service.read_state()?;
        Ok(service)
    }

    /// Writes what is new, or a batch of it. Returns how long it is until more is due, apart from new changes.
    ///
    /// # Errors
    /// Any failure of the cluster or the disk. Nothing is lost, and the next step tries again.
    pub async fn step(&mut self) -> Result<Option<Duration>, Error> {
        let result = self.write().await;
        if let Some(id) = self.session.as_ref().map(|session| session.id)
            && result.as_ref().is_err_and(is_closed)
            && self.check_session(id).await.as_ref().is_err_and(is_closed)
        {
            let is_young = self.session.take().is_some_and(|session| session.opened.elapsed() <= SHORT_LIFE);
            // That is a fault only if the session before it was as short.
            if !(std::mem::replace(&mut self.was_session_short, is_young) && is_young) {
                return Ok(Some(Duration::ZERO));
            }
        }
        // The disk may be full.
        if result.as_ref().is_err_and(|error| error.code() == ErrorCode::LocalFile) {
            self.prune_state()?;
        }
        result.map(|()| self.due.values().map(|due| due.at.saturating_duration_since(Instant::now())).min())
    }

    /// The entry up to which the folder holds the state.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.cursor.as_ref().map_or(0, |cursor| cursor.index)
    }

    /// The keys that protect data and are neither included in backups nor excluded.
    pub fn not_included(&self) -> impl Iterator<Item = &Name> {
        self.keys.values().filter(|key| key.lacks_inclusion && !key.versions.is_empty()).map(|key| &key.name)
    }

    async fn write(&mut self) -> Result<(), Error> {
        let (session, opened_at) = self.session().await?;
        let custody = self.write_state(session, opened_at).await?;
        let dealt = self.deal_due(session, &custody).await;
        self.report(session).await?;
        if self.needs_reconciling {
            // Files that cannot be removed must not keep a version staged.
            let pruned = self.prune(&custody).await;
            self.find_unreported(&custody).await?;
            self.report(session).await?;
            pruned?;
            self.needs_reconciling = false;
        }
        dealt
    }

    /// The id of an open session, and the entry that opened it.
    async fn session(&mut self) -> Result<(Digest, u64), Error> {
        let open = self.session.as_ref().map(|session| ((session.id, session.index), session.opened.elapsed()));
        if let Some((open, _)) = open.filter(|(_, age)| *age < RENEWAL) {
            return Ok(open);
        }
        match self.begin().await {
            Ok((id, index)) => {
                self.session = Some(Session { id, index, opened: Instant::now() });
                self.proposal = None;
                Ok((id, index))
            }
            Err(error) => open.map(|(open, _)| open).ok_or(error),
        }
    }

    async fn begin(&mut self) -> Result<(Digest, u64), Error> {
        if let Some((id, _)) = self.proposal.filter(|(_, asked)| asked.elapsed() < RENEWAL) {
            return match self.check_session(id).await {
                Err(error) if error.code() == ErrorCode::NotFound => Err(waits(id).into()),
                polled => polled.map(|()| (id, 0)).inspect_err(|error| {
                    self.proposal.take_if(|_| is_closed(error));
                }),
            };
        }
        // A refused request would stay in the history, so this is not left to the cluster.
        self.client.custody_record().await?;
        let request = self.client.prepare(ServiceCommand::Begin)?;
        let id = request.digest();
        let committed = self.client.commit(request, None, None).await;
        self.proposal = committed.as_ref().err().and_then(Error::proposal).map(|proposal| (proposal, Instant::now()));
        Ok((id, committed?.index))
    }

    /// Tells the cluster what is on disk, which promotes staged versions.
    async fn report(&mut self, session: Digest) -> Result<(), Error> {
        let through = self.index();
        while self.reported_index < Some(through) || !self.unreported.is_empty() {
            let dealings: Vec<_> = self.unreported.iter().take(BATCH).copied().collect();
            let count = dealings.len();
            match self.client.commit_command(ServiceCommand::Written { session, through, dealings }).await {
                // The cluster has not reached the folder's last entry.
                Err(error) if error.code() == ErrorCode::InvalidArgument => {
                    self.forget_chain();
                    return Err(Error::new(ErrorCode::WrongState, error.message()));
                }
                committed => committed?,
            };
            self.unreported.drain(..count);
            self.reported_index = Some(through);
        }
        Ok(())
    }

    /// Finds the sets that an earlier run has written and not reported, and those that replace a set which is gone or degraded.
    async fn find_unreported(&mut self, custody: &Custody) -> Result<(), Error> {
        let digest = custody.digest();
        let versions = self.stored.keys().filter(|(key, number)| self.is_live(key, *number));
        let best: Vec<WrittenDealings> = versions.filter_map(|id| Some(self.best_set(id, digest)?.report)).collect();
        for batch in best.chunks(BATCH) {
            let request =
                self.client.prepare(ServiceCommand::ShowDealings(batch.iter().map(|set| set.version).collect()))?;
            let recorded: Vec<Vec<DealingsRecord>> = self.client.query_majority("list of dealings", request).await?;
            if recorded.len() != batch.len() {
                return Err(bad("returned other key versions than those requested").into());
            }
            let is_gone = |id: &VersionId, record: &DealingsRecord| {
                self.stored.get(id).into_iter().flatten().all(|set| set.report.digest != record.digest)
            };
            let is_unknown = |(set, known): &(&WrittenDealings, Vec<DealingsRecord>)| {
                let last = known.iter().rfind(|one| one.custody == digest);
                let is_worse = |last: &DealingsRecord| set.is_complete && !last.is_complete && !last.is_verified;
                known.iter().all(|one| one.digest != set.digest)
                    || last.is_some_and(|last| is_gone(&set.version, last) || is_worse(last))
            };
            let unknown: Vec<_> = batch.iter().zip(recorded).filter(is_unknown).map(|(set, _)| *set).collect();
            self.unreported.extend(unknown);
        }
        Ok(())
    }

    fn is_live(&self, key: &KeyId, number: KeyVersion) -> bool {
        self.keys.get(key).is_some_and(|key| key.versions.contains_key(&number))
    }

    fn info(&self, text: String) {
        (self.notify)(Notice::Info(text));
    }

    fn warn(&self, text: String) {
        (self.notify)(Notice::Warning(text));
    }
}
