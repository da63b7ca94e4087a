//! Schedules the work that [`reconcile`] finds: activating, erasing and healing shares. It keeps no durable state.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::try_join_all;
use symbolon_protocol::dealing::ShareId;
use symbolon_protocol::dealing::reconcile::{self, Heal};
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{KeyId, KeyVersion};
use symbolon_protocol::internal::earlier;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::owes_witness;
use symbolon_protocol::state::records::VersionRecord;
use symbolon_protocol::table::{StoreFault, Tables as _};
use symbolon_protocol::wire::{Reader, Wire, decode};

use super::host::DealingHost;
use crate::core::consensus::Consensus;
use crate::core::consensus::lease::LeaseKeeper;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::shares::ShareStore;
use crate::core::lock;
use crate::core::types::{Platform, REST};

/// The most witness entries, and the most erasures, in one maintenance round.
const BATCH: usize = 256;
/// How long a round waits for a witness entry or an erasure to be committed. A later round proposes it again.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two searches for orphaned shares, in milliseconds.
const ORPHANS_MS: u64 = 500;
/// The number of shares examined in one search for orphans.
const SHARES_AT_ONCE: usize = 128;
/// Missing shares requested in one round.
const NEEDS_AT_ONCE: usize = 8;
/// Versions surveyed before other tasks run: about a millisecond of work.
const SURVEY_PAGE: usize = 16;

/// Brings this node's shares in line with the replicated state: it witnesses activations, erases and heals.
pub(crate) struct Reconciler<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    shares: Arc<ShareStore<P>>,
    host: Arc<DealingHost<P>>,
    /// Versions whose activation this node has yet to witness.
    owed: Mutex<BTreeSet<(KeyId, KeyVersion)>>,
    /// When orphans were last searched for, boot time in milliseconds, and where to continue.
    orphans: Mutex<(u64, Vec<u8>)>,
}

impl<P: Platform> Reconciler<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>, host: &Arc<DealingHost<P>>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            replica: Arc::clone(&consensus.replica),
            lease: Arc::clone(&consensus.lease),
            shares: Arc::clone(&holder.shares),
            host: Arc::clone(host),
            owed: Mutex::default(),
            orphans: Mutex::default(),
        })
    }

    /// Looks for versions that lack this node's witness, for shares that it lacks, and for the smallest staleness bound
    /// among its keys.
    pub(crate) async fn survey(self: Arc<Self>) {
        let mut after = Vec::new();
        loop {
            match self.survey_page(&after) {
                Ok(Some(last)) => after = last,
                Ok(None) => break self.cx.wake.notify_one(),
                Err(fault) => break drop(self.cx.fail(&fault)),
            }
            P::sleep(REST).await;
        }
    }

    /// Surveys one page of versions, and returns its last row.
    fn survey_page(&self, after: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        let tables = self.cx.tables();
        let page = tables.scan(replicated::VERSIONS, after, SURVEY_PAGE)?;
        for (row, value) in &page {
            let mut row = Reader::new(row.get(replicated::VERSIONS.len()..).unwrap_or_default());
            let (key, number): (KeyId, KeyVersion) = Wire::take(&mut row)?;
            let version: VersionRecord = decode(value)?;
            if version.certificate.is_none() {
                continue;
            }
            if owes_witness(&tables, &key, number, self.cx.me)? {
                lock(&self.owed).insert((key, number));
            }
            if !version.roster.contains(&self.cx.me) && !version.awaits(self.cx.me) {
                continue;
            }
            if reconcile::missing_share(&*self.host, &version).is_some() {
                self.shares.note_need(key, number);
            }
            let is_used = earlier::is_maintained(&tables, &key, number, version.state)?
                || (key.purpose().protects_data() && version.is_pending_deletion(self.cx.now_ms()));
            if let Some(record) = self.cx.key_record(&key)?.filter(|record| is_used || record.current == Some(number)) {
                self.lease.track_staleness(&record);
            }
        }
        Ok(page.last().map(|(last, _)| last.clone()))
    }

    /// Proposes the witnesses that this node owes; concurrently, so that they share their syncs.
    pub(crate) async fn propose_witnesses(&self) -> Result<(), Refusal> {
        let owed: Vec<_> = lock(&self.owed).iter().copied().take(BATCH).collect();
        let proposals = owed.into_iter().map(|(key, version)| async move {
            // Removed first, because the next epoch may be activated, and owe a witness again, while this one is under
            // way.
            lock(&self.owed).remove(&(key, version));
            let step = self.host.in_turn(|| reconcile::witness(&*self.host, key, version)).await.or_stop(&self.cx)?;
            if !self.propose(self.host.perform(step).await?.proposal).await {
                lock(&self.owed).insert((key, version));
            }
            Ok(())
        });
        try_join_all(proposals).await.map(drop)
    }

    /// Erases the shares that are due, and reports each erasure in the log. The erasures run concurrently.
    pub(crate) async fn erase_due(&self) -> Result<(), Refusal> {
        let due = reconcile::due_erasures(&*self.host, self.cx.now_ms(), BATCH).or_stop(&self.cx)?;
        let erasures = due.into_iter().map(|owed| async move {
            let step = self.host.in_turn(|| reconcile::erase(&*self.host, owed)).await.or_stop(&self.cx)?;
            let proof = self.host.perform(step).await?.proposal;
            tracing::info!(key = %owed.key, version = %owed.version, below = %owed.below, "erased obsolete shares");
            Ok(self.propose(proof).await)
        });
        try_join_all(erasures).await.map(drop)
    }

    /// Proposes a payload, if there is one. Returns false if it was not committed in time.
    async fn propose(&self, payload: Option<Payload>) -> bool {
        let Some(payload) = payload else { return true };
        self.replica.propose(&payload, PROPOSE_TIMEOUT).await.is_ok()
    }

    /// Erases the [`reconcile::orphans`]. They are rare among many shares, so each search examines only a few.
    pub(crate) async fn erase_orphans(&self) -> Result<(), Refusal> {
        let now = self.cx.boot_ms();
        let (last, mut cursor) = lock(&self.orphans).clone();
        if last != 0 && now.saturating_sub(last) < ORPHANS_MS {
            return Ok(());
        }
        let orphans = reconcile::orphans(&*self.host, self.cx.settled_ms()?, &mut cursor, SHARES_AT_ONCE);
        *lock(&self.orphans) = (now, cursor);
        for ShareId { key, version, epoch } in orphans.or_stop(&self.cx)? {
            tracing::info!(%key, %version, %epoch, "erased an orphaned share");
            self.shares.erase(&key, version, epoch).await?;
        }
        Ok(())
    }

    /// Asks for a few of the shares that this node lacks.
    pub(crate) async fn ask_for_shares(&self) -> Result<(), Refusal> {
        let now_ms = self.cx.now_ms();
        let mut requests = 0;
        while requests < NEEDS_AT_ONCE {
            let heal = self.shares.healing().poll(&*self.host, now_ms).or_stop(&self.cx)?;
            let need = match heal {
                None => break,
                Some(Heal::Request(need)) => need,
                Some(Heal::Withdraw(key, version)) => {
                    lock(&self.owed).insert((key, version));
                    continue;
                }
            };
            requests += 1;
            let key = need.key;
            let version = need.version;
            match self.replica.propose(&Payload::Need(need), Duration::from_secs(1)).await {
                Ok((_, Outcome::Redistributing { .. })) => {
                    tracing::info!(%key, %version, "requested healing of a missing share");
                }
                Ok((_, outcome)) => tracing::debug!(%key, %version, ?outcome, "healing request not accepted yet"),
                Err(refusal) if refusal.code == ErrorCode::NoQuorum => break,
                Err(refusal) => tracing::debug!(%key, %version, %refusal, "healing request failed"),
            }
        }
        Ok(())
    }

    /// Notes that a version was activated with new shares, which this node must witness and may lack.
    pub(crate) fn on_activated(&self, key: KeyId, version: KeyVersion) {
        lock(&self.owed).insert((key, version));
        self.shares.note_need(key, version);
    }
}
