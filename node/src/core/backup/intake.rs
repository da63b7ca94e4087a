//! Receives this node's shares in a restore, under a one-time key that is erased when the import ends.

use std::sync::Arc;

use futures::future::try_join_all;
use rand_core::RngCore as _;
use symbolon_protocol::backup::BATCH;
use symbolon_protocol::backup::dealing::{BadDealers, Resharing, Staged, Target, ready_vote};
use symbolon_protocol::backup::envelope::OpeningKey;
use symbolon_protocol::backup::handover::OneTimeKey;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::dealing::ShareId;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::generate::ShareSecret;
use symbolon_protocol::id::{Digest, Epoch, KeyId, KeyVersion};
use symbolon_protocol::internal::RequiredVersion;
use symbolon_protocol::internal::strict::Vouched;
use symbolon_protocol::request::MessageDigest;
use symbolon_protocol::schema::{private, replicated};
use symbolon_protocol::state::restore::{self, RestoreRecord, Stage};
use symbolon_protocol::table::{Tables as _, paged};
use symbolon_protocol::wire::{decode, encode};
use zeroize::Zeroizing;

use super::in_background;
use crate::core::consensus::Consensus;
use crate::core::consensus::snapshot::SnapshotStore;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::shares::ShareStore;
use crate::core::types::{Environment as _, Platform};
use crate::store::{Batch, Column, Store as _};

pub(crate) struct Intake<P: Platform> {
    cx: Arc<NodeContext<P>>,
    shares: Arc<ShareStore<P>>,
    /// Held from reading the stage until the writes that depend on it are done, so that nothing is stored after the
    /// erasure.
    turn: tokio::sync::Mutex<()>,
}

/// The share id under which the seed of a restore's one-time key is stored. Storing it like a share gives it a key slot
/// that can be overwritten.
const fn slot_of(restore: &Digest) -> ShareId {
    ShareId { key: KeyId::from_bytes(*restore.as_bytes()), version: KeyVersion::FIRST, epoch: Epoch::FIRST }
}

fn wrong_state<T>(message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::WrongState, message))
}

impl<P: Platform> Intake<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>) -> Arc<Self> {
        Arc::new(Self { cx: Arc::clone(&consensus.cx), shares: Arc::clone(&holder.shares), turn: Default::default() })
    }

    pub(crate) async fn show(&self) -> Result<Vec<u8>, Refusal> {
        let view = self.cx.store.view();
        in_background(&self.cx, move || Ok(encode(&restore::view::show(&view)?))).await
    }

    /// Returns the signed public half of this node's one-time key, which is made at the first request.
    pub(crate) async fn one_time_key(&self, id: &Digest) -> Result<Vec<u8>, Refusal> {
        let _turn = self.turn.lock().await;
        let record = self.importing()?;
        if record.id != *id {
            return wrong_state("another restore was begun meanwhile");
        }
        if self.shares.open(slot_of(id), id)?.is_none() {
            let mut seed = Zeroizing::new([0; 32]);
            self.cx.env.rng().fill_bytes(seed.as_mut_slice());
            // The mark is synced together with the record, or before it.
            self.cx.store.put(Column::Private, &private::restoring(), &true).or_stop(&self.cx)?;
            self.shares.write(slot_of(id), *id, &ShareSecret::new(&seed)).await?;
        }
        let key = self.opening_key(id)?.public();
        let signed = OneTimeKey::new(key, &self.cx.cluster, (id, &record.terms), &self.cx.identity);
        let vouchers = self.cx.vouchers.vouch(&signed.signature)?;
        Ok(encode(&Vouched::new(signed, vouchers)))
    }

    /// Combines, verifies and stores the shares of some versions, and votes for each.
    pub(crate) async fn stage(
        &self,
        (epoch, membership): (Epoch, u64),
        (digest, attachment): (&Digest, &[u8]),
    ) -> Result<Vec<u8>, Refusal> {
        if MessageDigest::of(attachment).digest != *digest {
            return Err(Refusal::new(ErrorCode::BadSignature, "the dealings are not those that the client signed for"));
        }
        let resharings: Vec<Resharing> = decode(attachment)?;
        if resharings.len() > BATCH {
            return Err(Refusal::new(ErrorCode::TooLarge, format!("a request stages at most {BATCH} versions")));
        }
        let _turn = self.turn.lock().await;
        let record = self.importing()?;
        if record.loaded.is_none_or(|loaded| loaded.epoch != epoch) {
            return wrong_state("another attempt of the restore was begun meanwhile");
        }
        self.check_awaited(&resharings)?;
        let key = self.opening_key(&record.id)?;
        let me = self.cx.me;
        let target =
            Target { context: record.id, cluster: self.cx.cluster, membership, epoch, roster: record.terms.roster };
        let receive = move || Ok(resharings.iter().map(|resharing| resharing.receive(&target, me, &key)).collect());
        let received: Vec<_> = in_background(&self.cx, receive).await?;
        Ok(encode(&try_join_all(received.into_iter().map(|received| self.keep(received))).await?))
    }

    /// Checks that each version is in the backup's snapshot, is not restored yet, and is named only once.
    fn check_awaited(&self, resharings: &[Resharing]) -> Result<(), Refusal> {
        let mut seen = std::collections::BTreeSet::new();
        for Resharing { base, .. } in resharings {
            if base.is_post_quantum() && !self.cx.cluster_record()?.has_post_quantum() {
                let message = format!("key `{}` is post-quantum: run `symbolon cluster upgrade` first", base.name);
                return Err(RequiredVersion(3).mark(Refusal::new(ErrorCode::WrongState, message)));
            }
            let is_listed = self.cx.tables().get(&replicated::restored_key(&base.key)).or_stop(&self.cx)?.is_some();
            let is_restored = self.cx.version_record(&base.key, base.version).or_stop(&self.cx)?.is_some();
            if !is_listed || is_restored || !seen.insert((base.key, base.version)) {
                return wrong_state(format!(
                    "version {} of key `{}` is not waiting to be restored",
                    base.version, base.name
                ));
            }
        }
        Ok(())
    }

    /// Stores a received share and votes for it. A stored share is never replaced: this node may have voted for it.
    async fn keep(&self, received: Result<(CertificateCore, ShareSecret), BadDealers>) -> Result<Staged, Refusal> {
        let (core, share) = match received {
            Ok(received) => received,
            Err(dealers) => return Ok((None, dealers)),
        };
        let stored = match self.shares.open(ShareId::of(&core), &core.digest())? {
            None => self.shares.stage(&core, &share).await?,
            Some(_) => self.shares.read(&core)?,
        };
        let cx = Arc::clone(&self.cx);
        let mut rng = self.cx.env.rng();
        let vote = move || Ok(ready_vote(&core, (cx.me, &cx.identity), &stored, &mut rng));
        Ok((in_background(&self.cx, vote).await?, Vec::new()))
    }

    /// Once the import has ended, erases the one-time key and the shares of versions that were never activated.
    pub(crate) async fn erase_leftovers(&self) -> Result<(), Refusal> {
        let cx = &self.cx;
        let store = &self.cx.store;
        let is_over = || {
            restore::record(&cx.tables()).map(|record| record.is_some_and(|record| record.stage != Stage::Importing))
        };
        if store.get(Column::Private, &private::restoring()).or_stop(cx)?.is_none() || !is_over().or_stop(cx)? {
            return Ok(());
        }
        let _turn = self.turn.lock().await;
        // While a snapshot is being installed, the tables lack versions that exist.
        let is_installing = || SnapshotStore::new(store.clone()).is_installing().or_stop(cx);
        let was_installing = is_installing()?;
        let view = store.view();
        if was_installing || is_installing()? || !is_over().or_stop(cx)? {
            return Ok(());
        }
        let mut leftovers = Vec::new();
        for row in paged(|after| store.scan(Column::Private, private::SHARES, after, 256)) {
            let share = row.and_then(|(key, _)| Ok(ShareId::from_record_key(&key)?)).or_stop(cx)?;
            // A key generation stages a share only after its version was applied, so no such share is erased here.
            if view.get(&replicated::version(&share.key, share.version)).or_stop(cx)?.is_none() {
                leftovers.push(share);
            }
        }
        try_join_all(leftovers.iter().map(|share| self.shares.erase(&share.key, share.version, share.epoch))).await?;
        tracing::info!("erased the one-time key of the restore");
        let mut batch = Batch::default();
        batch.remove(Column::Private, private::restoring());
        store.write(batch).or_stop(cx)
    }

    fn importing(&self) -> Result<RestoreRecord, Refusal> {
        let record = restore::at_stage(&self.cx.tables(), Stage::Importing).or_stop(&self.cx)??;
        if record.terms.roster.contains(&self.cx.me) {
            Ok(record)
        } else {
            wrong_state("this node is not in the roster")
        }
    }

    fn opening_key(&self, restore: &Digest) -> Result<OpeningKey, Refusal> {
        match self.shares.open(slot_of(restore), restore)? {
            Some(Ok(seed)) => Ok(OpeningKey::from_seed(seed.expose())),
            _ => Err(Refusal::new(
                ErrorCode::StorageFailed,
                "this node has lost its one-time key: restore into another new cluster",
            )),
        }
    }
}
