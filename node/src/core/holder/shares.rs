//! Shares at rest: a sealed record in the private store, and its key slot in the vault.
//!
//! Writing syncs the slot, then the record. Erasing syncs an intent, overwrites and syncs the slot, then removes the
//! record. Either can therefore be finished or undone after a crash.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::dealing::ShareId;
use symbolon_protocol::dealing::reconcile::Healing;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::generate::ShareSecret;
use symbolon_protocol::id::{Digest, Epoch, KeyId, KeyVersion, Name};
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::internal::earlier;
use symbolon_protocol::limits;
use symbolon_protocol::schema::private;
use symbolon_protocol::sign::frost::Frost;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{Bytes, decode};

use super::multiparty::PAILLIER_SLOT;
use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{Platform, Vault};
use crate::store::{Batch, Column, Store};

const RECORD_ID: &str = "symbolon/share-record/v1";

#[derive(Debug)]
struct ShareRecord {
    /// The digest of the certificate core that the share belongs to.
    core: Digest,
    /// The share, sealed under the key of its slot.
    sealed: Bytes,
}

symbolon_protocol::wire_struct!(ShareRecord { core, sealed });

/// A secret, or why it cannot be unsealed.
type Unsealed = Result<ShareSecret, String>;

/// Unseals the share record stored under `key`, or says why it cannot.
pub fn unseal(vault: &(impl Vault + ?Sized), key: &[u8], record: &[u8]) -> Unsealed {
    let record: ShareRecord = decode(record).map_err(|e| e.to_string())?;
    let opened = vault.open(*tagged_hash(RECORD_ID, key).as_bytes(), &record.sealed.0)?;
    ShareSecret::from_bytes(&opened).ok_or_else(|| "the record has another size".to_owned())
}

/// A share that cannot be unsealed.
#[derive(Debug)]
pub struct UnreadableShare {
    /// The share's key, version and epoch, as text.
    pub share: String,
    /// Why the share cannot be unsealed.
    pub why: String,
}

/// Unseals every share but those that are being erased. Returns how many opened, and those that did not.
pub fn check_shares<S: Store>(
    store: &S,
    vault: &(impl Vault + ?Sized),
) -> Result<(usize, Vec<UnreadableShare>), StoreFault> {
    let mut opened = 0;
    let mut unreadable = Vec::new();
    let mut after = Vec::new();
    loop {
        let page = store.scan(Column::Private, private::SHARES, &after, 256)?;
        let Some((last, _)) = page.last() else { return Ok((opened, unreadable)) };
        after.clone_from(last);
        for (key, bytes) in page {
            // Unseal first: an erasure can begin at any time, but it shows in the store before the slot is gone.
            let unsealed = unseal(vault, &key, &bytes);
            if !is_still_held(store, &key, &bytes)? {
                continue;
            }
            match unsealed {
                Ok(_) => opened += 1,
                Err(why) => {
                    let ShareId { key, version, epoch } = ShareId::from_record_key(&key)?;
                    unreadable
                        .push(UnreadableShare { share: format!("key {key} version {version} epoch {epoch}"), why });
                }
            }
        }
    }
}

/// Whether a record that was read earlier is still stored, and no erasure of it has begun.
fn is_still_held<S: Store>(store: &S, key: &[u8], record: &[u8]) -> Result<bool, StoreFault> {
    // An erasure ends by removing intent and record at once, so the other order could see the record and miss the intent.
    let intent = store.get(Column::Private, &private::erase_intent(&tagged_hash(RECORD_ID, key)))?;
    Ok(intent.is_none() && store.get(Column::Private, key)?.is_some_and(|stored| stored == record))
}

/// Durably erases every key slot without a record. Such a slot is left by a crash between slot and record, or comes
/// back with an old slot file. No share may be being staged, since its slot precedes its record.
pub(crate) async fn erase_orphaned_slots<S: Store>(store: &S, vault: &dyn Vault) -> Result<(), String> {
    let mut orphans: BTreeSet<[u8; 32]> = vault.records().into_iter().collect();
    if store.get(Column::Private, &private::paillier()).map_err(|e| e.to_string())?.is_some() {
        orphans.remove(&PAILLIER_SLOT);
    }
    let mut after = Vec::new();
    loop {
        let page = store.scan(Column::Private, private::SHARES, &after, 256).map_err(|e| e.to_string())?;
        let Some((last, _)) = page.last() else { break };
        after.clone_from(last);
        for (key, _) in &page {
            orphans.remove(tagged_hash(RECORD_ID, key).as_bytes());
        }
    }
    if orphans.is_empty() {
        return Ok(());
    }
    tracing::warn!(slots = orphans.len(), "erasing orphaned key slots");
    for record in orphans {
        vault.erase(record)?;
    }
    vault.synced().await
}

/// This node's sealed shares.
pub(crate) struct ShareStore<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    vault: Box<dyn Vault>,
    /// The FROST signer, whose cached key is evicted when a share is erased.
    frost: Arc<Frost>,
    healing: Mutex<Healing>,
    /// The versions whose share has failed to unseal.
    failed: Mutex<BTreeSet<(KeyId, KeyVersion)>>,
}

impl<P: Platform> ShareStore<P> {
    pub(super) fn new(consensus: &Consensus<P>, vault: Box<dyn Vault>, frost: Arc<Frost>) -> Arc<Self> {
        let Consensus { cx, members, .. } = consensus.clone();
        Arc::new(Self { cx, members, vault, frost, healing: Mutex::default(), failed: Mutex::default() })
    }

    /// Seals and durably stores a share. Returns it as read back from the store.
    pub(crate) async fn stage(&self, core: &CertificateCore, secret: &ShareSecret) -> Result<ShareSecret, Refusal> {
        self.write(ShareId::of(core), core.digest(), secret).await?;
        self.read(core)
    }

    /// Seals and durably stores a secret. `label` is the digest of what it belongs to.
    pub(crate) async fn write(&self, share: ShareId, label: Digest, secret: &ShareSecret) -> Result<(), Refusal> {
        let ShareId { key, version, epoch } = share;
        let failed = |what: String| {
            tracing::error!(%what, "failed to store share");
            Refusal::new(ErrorCode::StorageFailed, "a share cannot be stored")
        };
        let id = record_id(&key, version, epoch);
        // After a failed write the state of the slots is unknown, so the node stops.
        let broken = |what: String| {
            self.cx.stop(format!("the key slots cannot be written: {what}"));
            failed(what)
        };
        self.frost.share_stored((key, version, epoch));
        let record_key = private::share(&key, version, epoch);
        // An earlier try may have left a record. It goes before its slot, or it would pass for a lost share.
        if self.cx.store.get(Column::Private, &record_key).or_stop(&self.cx)?.is_some() {
            let mut batch = Batch::default();
            batch.remove(Column::Private, record_key.clone());
            self.cx.store.write(batch).or_stop(&self.cx)?;
            self.cx.store.sync().await.or_stop(&self.cx)?;
        }
        // The earlier slot must be gone from the disk before another names this record.
        self.vault.erase(id).map_err(failed)?;
        self.vault.synced().await.map_err(broken)?;
        let sealed = self.vault.seal(id, &secret.to_bytes()).map_err(failed)?;
        self.vault.synced().await.map_err(broken)?;
        let record = ShareRecord { core: label, sealed: Bytes(sealed) };
        self.cx.store.put(Column::Private, &record_key, &record).or_stop(&self.cx)?;
        self.cx.store.sync().await.or_stop(&self.cx)
    }

    /// Unseals the share for a certificate; `storage_failed` if it is missing or damaged.
    pub(crate) fn read(&self, core: &CertificateCore) -> Result<ShareSecret, Refusal> {
        let opened = self.open(ShareId::of(core), &core.digest())?;
        opened.unwrap_or_else(|| Err("there is no record".to_owned())).map_err(|what| {
            let mut failed = lock(&self.failed);
            if failed.len() < limits::DOCTOR_SHARES {
                failed.insert((core.key, core.version));
            }
            let message =
                format!("{} has no usable share of key `{}`: {what}", self.members.name_of(self.cx.me), core.name);
            Refusal::new(ErrorCode::StorageFailed, message)
        })
    }

    /// The keys for which a share has failed to unseal, and for which this node still lacks one that does.
    pub(crate) fn unreadable(&self) -> Result<BTreeSet<Name>, Refusal> {
        let failed = std::mem::take(&mut *lock(&self.failed));
        let mut names = BTreeSet::new();
        for (key, version) in failed {
            let record = self.cx.version_record(&key, version).or_stop(&self.cx)?;
            let is_maintained =
                |state| earlier::is_maintained(&self.cx.tables(), &key, version, state).or_stop(&self.cx);
            let record = record.filter(|record| is_maintained(record.state).unwrap_or(false));
            let core =
                record.as_ref().and_then(|record| record.core()).filter(|core| core.holders.contains(&self.cx.me));
            // Another failure notes the share again.
            names.extend(core.filter(|core| self.read(core).is_err()).map(|core| core.name.clone()));
        }
        Ok(names)
    }

    /// Unseals a secret with this label, or says why it cannot; none if there is no record.
    pub(crate) fn open(&self, share: ShareId, label: &Digest) -> Result<Option<Unsealed>, Refusal> {
        let key = private::share(&share.key, share.version, share.epoch);
        let bytes = self.cx.store.get(Column::Private, &key).or_stop(&self.cx)?;
        Ok(bytes.map(|bytes| match decode::<ShareRecord>(&bytes) {
            Ok(record) if record.core != *label => {
                Err("the record belongs to another result of the generation".to_owned())
            }
            _ => unseal(&*self.vault, &key, &bytes),
        }))
    }

    /// Erases a share irrecoverably.
    pub(crate) async fn erase(&self, key: &KeyId, version: KeyVersion, epoch: Epoch) -> Result<(), Refusal> {
        let id = record_id(key, version, epoch);
        let intent = private::erase_intent(&Digest::from_bytes(id));
        let mut batch = Batch::default();
        batch.put(Column::Private, intent.clone(), private::share(key, version, epoch));
        self.cx.store.write(batch).or_stop(&self.cx)?;
        self.cx.store.sync().await.or_stop(&self.cx)?;
        self.finish_erasure(&intent, &private::share(key, version, epoch), id).await
    }

    async fn finish_erasure(&self, intent: &[u8], record: &[u8], id: [u8; 32]) -> Result<(), Refusal> {
        let ShareId { key, version, epoch } = ShareId::from_record_key(record)?;
        // In this order, so that no worker thread unseals the share again in between.
        let erased = self.vault.erase(id);
        self.frost.unload(Some(&key));
        let erased = match erased {
            Ok(()) => self.vault.synced().await,
            Err(what) => Err(what),
        };
        erased.map_err(|what| {
            self.cx.stop(format!("a key slot cannot be overwritten: {what}"));
            Refusal::new(ErrorCode::StorageFailed, what)
        })?;
        let mut batch = Batch::default();
        batch.remove(Column::Private, record.to_vec());
        if key.suite().is_ecdsa() || key.suite().is_ml_dsa() {
            batch.remove(Column::Private, private::share_uses(&key, version, epoch));
            // The count of the version outlives a refresh.
            let stored = self.cx.version_record(&key, version).or_stop(&self.cx)?;
            if stored
                .is_some_and(|stored| stored.destruction.is_some() && !stored.is_pending_deletion(self.cx.now_ms()))
            {
                batch.remove(Column::Private, private::version_uses(&key, version));
            }
        }
        batch.remove(Column::Private, intent.to_vec());
        self.cx.store.write(batch).or_stop(&self.cx)?;
        self.cx.store.sync().await.or_stop(&self.cx)
    }

    /// Finishes erasures that a crash interrupted.
    pub(crate) async fn finish_erasures(&self) -> Result<(), Refusal> {
        let intents = self.cx.store.scan(Column::Private, private::ERASE_INTENTS, b"", 1024).or_stop(&self.cx)?;
        for (intent, record) in intents {
            if let Some(id) = intent.get(1..).and_then(|id| id.try_into().ok()) {
                self.finish_erasure(&intent, &record, id).await?;
            }
        }
        Ok(())
    }

    /// Notes a version whose share may be missing or damaged.
    pub(crate) fn note_need(&self, key: KeyId, version: KeyVersion) {
        self.healing().suspect(key, version);
    }

    /// The versions whose shares may need healing.
    pub(crate) fn healing(&self) -> MutexGuard<'_, Healing> {
        lock(&self.healing)
    }

    pub(crate) fn vault(&self) -> &dyn Vault {
        &*self.vault
    }
}

/// The id shared by a record and its slot.
fn record_id(key: &KeyId, version: KeyVersion, epoch: Epoch) -> [u8; 32] {
    *tagged_hash(RECORD_ID, &private::share(key, version, epoch)).as_bytes()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::path::Path;

    use futures::future::BoxFuture;
    use rand_core::OsRng;
    use zeroize::Zeroizing;

    use super::*;
    use crate::core::testing::{MemoryStore, voter_with};
    use crate::seal::{FileVault, KeyFile, SlotFile};

    const CLUSTER: [u8; 32] = [0xc1; 32];
    const NODE: u16 = 2;

    /// More shares than one page of the store.
    const SHARES: u32 = 300;

    const KEY: KeyId = KeyId::from_bytes([3; 32]);
    const LABEL: Digest = Digest::from_bytes([4; 32]);

    fn key_and_slot(epoch: u32) -> (Vec<u8>, [u8; 32]) {
        let epoch = Epoch::new(epoch).unwrap();
        (private::share(&KEY, KeyVersion::FIRST, epoch), record_id(&KEY, KeyVersion::FIRST, epoch))
    }

    /// Stages a share, as far as its slot and, if told, its record. Returns the slot's name.
    fn stage(vault: &FileVault, store: &MemoryStore, epoch: u32, recorded: bool) -> [u8; 32] {
        let (key, id) = key_and_slot(epoch);
        let sealed = vault.seal(id, &[5; 32]).unwrap();
        if recorded {
            store.put(Column::Private, &key, &ShareRecord { core: LABEL, sealed: Bytes(sealed) }).unwrap();
        }
        id
    }

    #[derive(PartialEq)]
    enum Moment {
        Opening([u8; 32]),
        Syncing,
    }

    type Interruption = fn(&FileVault, &MemoryStore, &Moment);

    /// A vault in which something else happens first at every [`Moment`], as if on another thread.
    struct Interrupted {
        vault: FileVault,
        store: MemoryStore,
        interruption: Interruption,
    }

    impl Interrupted {
        fn new(directory: &Path, store: &MemoryStore, interruption: Interruption) -> Self {
            let seal = KeyFile::at(directory.join("seal.key")).create(&mut OsRng).unwrap();
            let slots = SlotFile::create(&directory.join("slots"), &seal, CLUSTER, NODE).unwrap();
            Self { vault: FileVault::new(slots).unwrap(), store: store.clone(), interruption }
        }
    }

    impl Vault for Interrupted {
        fn open(&self, id: [u8; 32], sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, String> {
            (self.interruption)(&self.vault, &self.store, &Moment::Opening(id));
            self.vault.open(id, sealed)
        }
        fn seal(&self, id: [u8; 32], secret: &[u8]) -> Result<Vec<u8>, String> {
            self.vault.seal(id, secret)
        }
        fn erase(&self, id: [u8; 32]) -> Result<(), String> {
            self.vault.erase(id)
        }
        fn synced(&self) -> BoxFuture<'static, Result<(), String>> {
            (self.interruption)(&self.vault, &self.store, &Moment::Syncing);
            self.vault.synced()
        }
        fn records(&self) -> Vec<[u8; 32]> {
            self.vault.records()
        }
    }

    /// Loses the slot of an epoch as it is opened: the first in an erasure that has begun, the second in one that has
    /// ended, the third by being stored again, and the fourth by damage.
    fn lose_slot(vault: &FileVault, store: &MemoryStore, moment: &Moment) {
        let Some(epoch) = (1..=4).find(|epoch| *moment == Moment::Opening(key_and_slot(*epoch).1)) else { return };
        let (key, id) = key_and_slot(epoch);
        vault.erase(id).unwrap();
        let mut batch = Batch::default();
        match epoch {
            1 => batch.put(Column::Private, private::erase_intent(&Digest::from_bytes(id)), key),
            2 => batch.remove(Column::Private, key),
            3 => assert_eq!(stage(vault, store, epoch, true), id),
            _ => {}
        }
        store.write(batch).unwrap();
    }

    #[test]
    fn a_share_that_is_erased_during_a_check_is_no_damage() {
        let directory = tempfile::tempdir().unwrap();
        let store = MemoryStore::default();
        let racing = Interrupted::new(directory.path(), &store, lose_slot);
        for epoch in 1..=5 {
            stage(&racing.vault, &store, epoch, true);
        }
        let (opened, unreadable) = check_shares(&store, &racing).unwrap();
        let damaged = format!("key {KEY} version 1 epoch 4");
        assert_eq!(Vec::from_iter(unreadable.into_iter().map(|one| one.share)), [damaged]);
        assert_eq!(opened, 1);
    }

    fn assert_no_damage(vault: &FileVault, store: &MemoryStore, _: &Moment) {
        let (_, unreadable) = check_shares(store, vault).unwrap();
        assert!(unreadable.is_empty(), "{unreadable:?}");
    }

    #[tokio::test]
    async fn a_share_that_is_stored_again_never_looks_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let store = MemoryStore::default();
        let checked = Interrupted::new(directory.path(), &store, assert_no_damage);
        let voter = voter_with(NODE, store, Box::new(checked)).await;
        let shares = &voter.0.holder.shares;
        let share = ShareId { key: KEY, version: KeyVersion::FIRST, epoch: Epoch::new(1).unwrap() };
        for secret in [[5; 32], [6; 32]] {
            shares.write(share, LABEL, &ShareSecret::new(&secret)).await.unwrap();
            assert_eq!(*shares.open(share, &LABEL).unwrap().unwrap().unwrap().expose(), secret);
        }
    }

    #[tokio::test]
    async fn a_start_erases_the_slots_without_a_record_and_no_others() {
        let directory = tempfile::tempdir().unwrap();
        let seal = KeyFile::at(directory.path().join("seal.key")).create(&mut OsRng).unwrap();
        let path = directory.path().join("slots");
        let vault = FileVault::new(SlotFile::create(&path, &seal, CLUSTER, NODE).unwrap()).unwrap();
        let store = MemoryStore::default();
        let recorded: BTreeSet<_> = (1..=SHARES).map(|epoch| stage(&vault, &store, epoch, true)).collect();
        let orphans = [SHARES + 1, SHARES + 2].map(|epoch| stage(&vault, &store, epoch, false));
        vault.synced().await.unwrap();
        assert!(orphans.iter().all(|id| vault.records().contains(id)), "the slots without a record are there");

        let _voter = voter_with(NODE, store, Box::new(vault)).await;
        // The file is locked, so read a copy.
        let copy = directory.path().join("copy");
        std::fs::copy(&path, &copy).unwrap();
        let left: BTreeSet<_> = SlotFile::open(&copy, &seal, CLUSTER, NODE).unwrap().records().collect();
        assert!(left == recorded, "{} slots are left of {SHARES} with a record", left.len());
    }
}
