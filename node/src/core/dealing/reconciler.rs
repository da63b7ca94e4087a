//! Brings this node's shares in line with the replicated state: activating, erasing and healing them. It keeps no durable state, so it resumes after any crash.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::entry::{Erasure, Need, Payload, Witness};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::generate::activated_vote;
use symbolon_protocol::id::{Digest, KeyId, KeyVersion};
use symbolon_protocol::identity::{Domain, Signature};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::schema::{private, replicated};
use symbolon_protocol::state::records::{KeyRecord, VersionRecord};
use symbolon_protocol::state::{OwedErasure, owed_erasures, owes_witness, records};
use symbolon_protocol::table::{StoreFault, Tables as _, read};
use symbolon_protocol::wire::{Reader, Wire, decode, encode};

use super::attempts::Attempts;
use crate::core::consensus::Consensus;
use crate::core::consensus::lease::LeaseKeeper;
use crate::core::consensus::members::Members;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::shares::ShareStore;
use crate::core::lock;
use crate::core::types::{Platform, REST};
use crate::store::{Column, Store, commit};

/// Operations, destructions and witnesses that are looked at in one round, and attempts in which this node takes part at a time.
const BATCH: usize = 256;
/// Between two searches for shares of attempts that failed, milliseconds.
const ORPHANS_MS: u64 = 500;
/// Shares that are looked at in one search, while signatures wait.
const SHARES_AT_ONCE: usize = 128;
/// Between two requests for one share, milliseconds.
const NEED_MS: u64 = 5_000;
/// Shares that are asked for in one round.
const NEEDS_AT_ONCE: usize = 8;
/// Versions that are looked at before others have their turn: about a millisecond.
const AT_ONCE: usize = 16;

/// The work that this node owes for its shares.
pub(crate) struct Reconciler<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    shares: Arc<ShareStore<P>>,
    attempts: Arc<Attempts<P>>,
    /// Versions whose activation this node has yet to witness.
    owed: Mutex<BTreeSet<(KeyId, KeyVersion)>>,
    /// When shares of failed attempts were last searched for, boot time in milliseconds, and where to continue.
    orphans: Mutex<(u64, Vec<u8>)>,
}

impl<P: Platform> Reconciler<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>, attempts: &Arc<Attempts<P>>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            replica: Arc::clone(&consensus.replica),
            lease: Arc::clone(&consensus.lease),
            shares: Arc::clone(&holder.shares),
            attempts: Arc::clone(attempts),
            owed: Mutex::default(),
            orphans: Mutex::default(),
        })
    }

    /// Looks for versions that lack this node's witness, for shares that it lacks, and for the key that must be the freshest.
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

    /// The next versions, and the last one of them.
    fn survey_page(&self, after: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        let tables = self.cx.tables();
        let page = tables.scan(replicated::VERSIONS, after, AT_ONCE)?;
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
            if !version.roster.contains(&self.cx.me) {
                continue;
            }
            if self.lacks_share(&key, number)?.is_some() {
                self.shares.note_need(key, number);
            }
            let record: Option<KeyRecord> = read(&tables, &replicated::key_record(&key))?;
            if let Some(record) = record.filter(|record| record.current == Some(number)) {
                self.lease.track_staleness(&record);
            }
        }
        Ok(page.last().map(|(last, _)| last.clone()))
    }

    pub(crate) async fn pay_witnesses(&self) -> Result<(), Refusal> {
        let owed: Vec<_> = lock(&self.owed).iter().copied().take(BATCH).collect();
        let payments = owed.into_iter().map(|(key, version)| async move {
            self.attempts.in_turn(|| ()).await;
            let still = owes_witness(&self.cx.tables(), &key, version, self.cx.me).or_stop(&self.cx)?;
            if !still || self.witness(&key, version).await? {
                lock(&self.owed).remove(&(key, version));
            }
            Ok::<(), Refusal>(())
        });
        futures::future::try_join_all(payments).await?;
        Ok(())
    }

    /// Says ACTIVATED as a holder, and signs the head of the activation as a voter. False when it was not ordered.
    async fn witness(&self, key: &KeyId, version: KeyVersion) -> Result<bool, Refusal> {
        let tables = self.cx.tables();
        let record = read::<VersionRecord>(&tables, &replicated::version(key, version)).or_stop(&self.cx)?;
        let Some(record) = record else { return Ok(true) };
        let certificate = records::certificate(&tables, key, &record).or_stop(&self.cx)?;
        let Some(certificate) = certificate else { return Ok(true) };
        let activated = self.say_activated(&certificate).await?;
        let head = &certificate.activation.head;
        let voters = self.members.voters_of(head.membership).or_stop(&self.cx)?;
        let signed = certificate.heads.contains_key(&self.cx.me);
        let votes = !signed && voters.is_some_and(|voters| voters.contains_key(&self.cx.me));
        let head = votes.then(|| self.cx.identity.sign(Domain::Head, &self.cx.cluster, &encode(head)));
        if activated.is_none() && head.is_none() {
            return Ok(true);
        }
        let epoch = certificate.core.epoch;
        let witness = Witness { key: *key, version, epoch, node: self.cx.me, activated, head };
        Ok(self.replica.propose(&Payload::Witness(witness), Duration::from_secs(3)).await.is_ok())
    }

    /// ACTIVATED, durable before it is said; only with a share in hand.
    async fn say_activated(&self, certificate: &KeyCertificate) -> Result<Option<Signature>, Refusal> {
        let core = &certificate.core;
        if !core.holders.contains(&self.cx.me) {
            return Ok(None);
        }
        if let Err(refusal) = self.shares.read(core) {
            tracing::error!(key = %core.name, %refusal, "failed to activate share");
            return Ok(None);
        }
        let record = private::activated_vote(&core.key, core.version, core.epoch);
        let existing = self.cx.store.get(Column::Private, &record).or_stop(&self.cx)?;
        let existing: Option<Digest> = existing.map(|bytes| decode(&bytes)).transpose()?;
        match activated_vote(core, &self.cx.identity, existing) {
            Ok(step) => {
                let (writes, sealed) = step.split();
                let receipt = commit(&self.cx.store, writes).await.or_stop(&self.cx)?;
                Ok(sealed.release(&receipt).into_iter().next())
            }
            Err(refused) => {
                tracing::error!(key = %core.name, %refused, "refusing to activate key version");
                Ok(None)
            }
        }
    }

    /// Erases shares of versions that are being destroyed, once both the replicated clock and its own say that it is time, and
    /// shares of epochs that nobody needs any more.
    pub(crate) async fn erase_due(&self) -> Result<(), Refusal> {
        let tables = self.cx.tables();
        let cluster = records::cluster(&tables).or_stop(&self.cx)?;
        let now = cluster.time_ms.min(self.cx.now_ms());
        let owed = owed_erasures(&tables, self.cx.me, now, BATCH).or_stop(&self.cx)?;
        // At the same time, so that they share their syncs.
        let erased = owed.into_iter().map(|OwedErasure { key, version, below }| async move {
            self.attempts.in_turn(|| ()).await;
            self.shares.erase_below(&key, version, below).await?;
            let payload = Erasure::payload(&key, version, below, self.cx.me);
            let signature = self.cx.identity.sign(Domain::Erased, &self.cx.cluster, &payload);
            tracing::info!(%key, %version, %below, "erased obsolete shares");
            let proof = Payload::Erased(Erasure { key, version, below, node: self.cx.me, signature });
            // Not ordered now means ordered in a later round: the erasure is done already.
            let _ = self.replica.propose(&proof, Duration::from_secs(3)).await;
            Ok::<(), Refusal>(())
        });
        futures::future::try_join_all(erased).await?;
        Ok(())
    }

    /// Erases shares of attempts that failed. There may be many shares and next to none of these, so a few are looked at now and then.
    pub(crate) async fn erase_orphans(&self) -> Result<(), Refusal> {
        let (now, (last, after)) = (self.cx.boot_ms(), lock(&self.orphans).clone());
        if last != 0 && now.saturating_sub(last) < ORPHANS_MS {
            return Ok(());
        }
        let (orphans, after) = self.shares.orphans(&after, SHARES_AT_ONCE).or_stop(&self.cx)?;
        *lock(&self.orphans) = (now, after);
        for (key, version, epoch) in orphans {
            tracing::info!(%key, %version, %epoch, "erased the share of a failed attempt");
            self.shares.erase(&key, version, epoch).await?;
        }
        Ok(())
    }

    /// Asks for the shares that this node lacks, a few at a time, each at most once in [`limits::HEAL_MS`].
    pub(crate) async fn ask_for_shares(&self) -> Result<(), Refusal> {
        let now = self.cx.now_ms();
        let due: Vec<_> = self.shares.needs().iter().filter(|(_, at)| **at <= now).map(|(key, _)| *key).collect();
        let mut asked = 0;
        for (key, version) in due {
            let Some((record, epoch)) = self.lacks_share(&key, version).or_stop(&self.cx)? else {
                // Who said that it lacks its share takes that back as a witness.
                if self.shares.needs().remove(&(key, version)).is_some_and(|next_ms| next_ms > 0) {
                    lock(&self.owed).insert((key, version));
                }
                continue;
            };
            let healed = record.healed.get(&self.cx.me).map_or(0, |at| at.saturating_add(limits::HEAL_MS));
            // That a share is lost is said at once, for the margin of the key.
            if healed > now && record.stale.contains(&self.cx.me) {
                self.shares.needs().insert((key, version), healed.min(now.saturating_add(NEED_MS)));
                continue;
            }
            if asked == NEEDS_AT_ONCE {
                return Ok(());
            }
            asked += 1;
            let payload = Need::payload(&key, version, epoch, self.cx.me);
            let signature = self.cx.identity.sign(Domain::Need, &self.cx.cluster, &payload);
            let need = Need { key, version, epoch, node: self.cx.me, signature };
            self.shares.needs().insert((key, version), now.saturating_add(NEED_MS));
            match self.replica.propose(&Payload::Need(need), Duration::from_secs(1)).await {
                Ok((_, Outcome::Redistributing { .. })) => {
                    tracing::info!(%key, %version, "requested healing of a missing share");
                }
                Ok((_, outcome)) => tracing::debug!(%key, %version, ?outcome, "healing request not accepted yet"),
                Err(refusal) if refusal.code == ErrorCode::NoQuorum => return Ok(()),
                Err(refusal) => tracing::debug!(%key, %version, %refusal, "healing request failed"),
            }
        }
        Ok(())
    }

    /// Whether this node is in the roster of a version that signs and has no usable share of its epoch.
    fn lacks_share(
        &self,
        key: &KeyId,
        version: KeyVersion,
    ) -> Result<Option<(VersionRecord, symbolon_protocol::id::Epoch)>, StoreFault> {
        let record: Option<VersionRecord> = read(&self.cx.tables(), &replicated::version(key, version))?;
        let Some(record) = record else { return Ok(None) };
        let signs = matches!(record.state, KeyState::Active | KeyState::Suspended);
        let Some(core) = record.core().filter(|core| signs && core.roster.contains(&self.cx.me)) else {
            return Ok(None);
        };
        if core.holders.contains(&self.cx.me) && self.shares.read(core).is_ok() {
            return Ok(None);
        }
        let epoch = core.epoch;
        Ok(Some((record, epoch)))
    }

    /// A version was activated with new shares.
    pub(crate) fn on_activated(&self, key: KeyId, version: KeyVersion) {
        lock(&self.owed).insert((key, version));
        self.shares.note_need(key, version);
    }
}
