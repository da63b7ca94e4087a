//! This node's Paillier material at rest, the search for its primes, and its erasure at state version 3.

use std::sync::{Arc, Mutex, MutexGuard};

use symbolon_protocol::internal::Multiparty;
use symbolon_protocol::multiparty::paillier::{Material, Prime};
use symbolon_protocol::schema::private;
use symbolon_protocol::suite::KeySuite;
use symbolon_protocol::wire::{Bytes, decode, encode};
use tokio::sync::{Notify, oneshot};

use crate::core::context::NodeContext;
use crate::core::holder::shares::ShareStore;
use crate::core::lock;
use crate::core::types::{Environment, Platform, Priority};
use crate::store::{Batch, Column, Store as _};

/// The key slot that seals the material.
pub(in crate::core::holder) const SLOT: [u8; 32] = *b"symbolon/paillier-material/v1\0\0\0";

pub(in crate::core::holder::multiparty) struct PaillierStore<P: Platform> {
    cx: Arc<NodeContext<P>>,
    shares: Arc<ShareStore<P>>,
    material: Mutex<Material>,
    writing: tokio::sync::Mutex<()>,
    /// Notified when an ECDSA share is activated or used.
    pub(in crate::core::holder::multiparty) wake: Notify,
}

impl<P: Platform> PaillierStore<P> {
    /// Loads the stored material. If it cannot be unsealed, as after a crash between writing its slot and its record,
    /// it is generated again.
    pub(super) fn open(cx: Arc<NodeContext<P>>, shares: Arc<ShareStore<P>>) -> Arc<Self> {
        let record = cx.store.get(Column::Private, &private::paillier()).ok().flatten();
        let material = record.and_then(|record| {
            let (Bytes(key), Bytes(sealed)) = decode(&record).ok()?;
            Material::open(shares.vault().open(SLOT, &key).ok()?.as_slice().try_into().ok()?, &sealed)
        });
        let material = Mutex::new(material.unwrap_or_default());
        Arc::new(Self { cx, shares, material, writing: Default::default(), wake: Notify::new() })
    }

    pub(super) fn material(&self) -> MutexGuard<'_, Material> {
        lock(&self.material)
    }

    /// Changes the material and stores it under a new slot, which erases what was there before.
    pub(super) async fn update(&self, change: impl FnOnce(&mut Material)) {
        let _writing = self.writing.lock().await;
        if self.is_retired() {
            return;
        }
        change(&mut self.material());
        if let Err(what) = self.write().await {
            self.cx.stop(format!("the Paillier keys cannot be stored: {what}"));
        }
    }

    fn is_retired(&self) -> bool {
        matches!(Multiparty::in_force(KeySuite::EcdsaP256, &self.cx.tables()), Ok(Some(Multiparty::Dkls23(_))))
    }

    /// Erases the material once the cluster has no use for it. The slot goes first, so the record marks unfinished
    /// work.
    pub(in crate::core::holder::multiparty) async fn erase_if_retired(&self) -> Result<(), String> {
        let _writing = self.writing.lock().await;
        let stored = self.cx.store.get(Column::Private, &private::paillier()).map_err(|fault| fault.to_string())?;
        if stored.is_none() || !self.is_retired() {
            return Ok(());
        }
        *self.material() = Material::default();
        self.shares.vault().erase(SLOT)?;
        self.shares.vault().synced().await?;
        let mut batch = Batch::default();
        batch.remove(Column::Private, private::paillier());
        tracing::info!("erased the Paillier primes, which state version 3 does not need");
        self.cx.store.write(batch).map_err(|fault| fault.to_string())
    }

    async fn write(&self) -> Result<(), String> {
        let (key, sealed) = self.material().seal(&mut self.cx.env.rng()).ok_or("encryption failed")?;
        let vault = self.shares.vault();
        vault.erase(SLOT)?;
        vault.synced().await?;
        let key = vault.seal(SLOT, key.as_slice())?;
        vault.synced().await?;
        let mut batch = Batch::default();
        batch.put(Column::Private, private::paillier(), encode(&(Bytes(key), Bytes(sealed))));
        self.cx.store.write(batch).map_err(|fault| fault.to_string())?;
        self.cx.store.sync().await.map_err(|fault| fault.to_string())
    }

    /// Searches for primes, one at a time, whenever this node gets or uses an ECDSA share and has none or only old
    /// ones.
    pub(in crate::core::holder::multiparty) async fn search(self: Arc<Self>) {
        loop {
            self.wake.notified().await;
            while !self.is_retired() && self.material().needs_prime(self.cx.now_ms()) {
                let (found, prime) = oneshot::channel();
                let env = self.cx.env.clone();
                let search = move || drop(found.send(Prime::generate(&mut env.rng())));
                self.cx.env.spawn_worker(Priority::Idle, Box::new(search));
                let Ok(prime) = prime.await else { break };
                self.update(|material| material.add_prime(prime, self.cx.now_ms())).await;
                tracing::info!("found a safe prime for ECDSA");
            }
        }
    }
}
