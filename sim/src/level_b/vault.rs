//! Key slots of a simulated node. They are durable as soon as they are written, as the slot file's are; a share that was sealed
//! under a slot which is gone is noise.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use futures::future::{BoxFuture, FutureExt as _, pending, ready};
use sha2::{Digest as _, Sha256};
use symbolon_node::core::types::Vault;
use zeroize::Zeroizing;

use super::environment::SharedRng;
use super::types::{Life, lock};

/// Record id and key of a slot, as bytes.
const SLOT_BYTES: usize = 64;

/// The vault of one boot; clones are handles to the same one.
#[derive(Clone)]
pub(crate) struct SimVault {
    life: Life,
    rng: SharedRng,
    slots: Arc<Mutex<BTreeMap<[u8; 32], [u8; 32]>>>,
    hangs: Arc<AtomicBool>,
    exposes_prf_keys: Arc<AtomicBool>,
    keeps_slots: Arc<AtomicBool>,
}

/// Splits bytes into two fields of 32; none when there are not 64.
fn halves(bytes: &[u8]) -> Option<([u8; 32], [u8; 32])> {
    let (first, second) = bytes.split_at_checked(32)?;
    Some((first.try_into().ok()?, second.try_into().ok()?))
}

/// Adds the key stream of a slot, or takes it away. A slot's key seals once.
fn cover(key: &[u8; 32], text: &[u8]) -> Vec<u8> {
    let block = |number: u64| Sha256::new().chain_update(key).chain_update(number.to_be_bytes()).finalize();
    text.iter().zip((0..).flat_map(block)).map(|(byte, mask)| byte ^ mask).collect()
}

impl SimVault {
    /// From what an earlier boot left behind; from nothing for a new node.
    pub(crate) fn from_bytes(bytes: &[u8], life: Life, rng: SharedRng) -> Result<Self, String> {
        let mut slots = BTreeMap::new();
        for slot in bytes.chunks(SLOT_BYTES) {
            let (record, key) = halves(slot).ok_or("the key slots of a simulated node are damaged")?;
            slots.insert(record, key);
        }
        Ok(Self {
            life,
            rng,
            slots: Arc::new(Mutex::new(slots)),
            hangs: Arc::default(),
            exposes_prf_keys: Arc::default(),
            keeps_slots: Arc::default(),
        })
    }

    /// What lasts beyond the boot.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        lock(&self.slots).iter().flat_map(|(record, key)| [*record, *key].concat()).collect()
    }

    /// All slots are gone, as on a disk that is damaged.
    pub(crate) fn lose(&self) {
        lock(&self.slots).clear();
    }

    /// From here on nothing that is written gets to the disk, and nobody is told.
    pub(crate) fn hang(&self) {
        self.hangs.store(true, Ordering::Relaxed);
    }

    /// A planted bug: from here on only the scalar of a share is encrypted.
    pub(crate) fn expose_prf_keys(&self) {
        self.exposes_prf_keys.store(true, Ordering::Relaxed);
    }

    /// A planted bug: from here on no slot is erased.
    pub(crate) fn keep_slots(&self) {
        self.keeps_slots.store(true, Ordering::Relaxed);
    }

    fn cover(&self, key: &[u8; 32], text: &[u8]) -> Vec<u8> {
        let covered = if self.exposes_prf_keys.load(Ordering::Relaxed) { text.len().min(32) } else { text.len() };
        let (covered, exposed) = text.split_at(covered);
        [&cover(key, covered), exposed].concat()
    }

    fn alive(&self) -> Result<(), String> {
        if self.life.lasts() { Ok(()) } else { Err("the node has crashed".to_owned()) }
    }
}

impl Vault for SimVault {
    fn seal(&self, record: [u8; 32], secret: &[u8]) -> Result<Vec<u8>, String> {
        self.alive()?;
        let key = self.rng.bytes();
        let mut slots = lock(&self.slots);
        if slots.contains_key(&record) {
            return Err("the record has a key slot already".to_owned());
        }
        slots.insert(record, key);
        Ok([record.as_slice(), &self.cover(&key, secret)].concat())
    }

    fn open(&self, record: [u8; 32], sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, String> {
        self.alive()?;
        let key = lock(&self.slots).get(&record).copied().ok_or("its key slot is gone")?;
        match sealed.split_first_chunk() {
            Some((id, covered)) if *id == record => Ok(Zeroizing::new(self.cover(&key, covered))),
            _ => Err("the sealed record belongs to another slot".to_owned()),
        }
    }

    fn erase(&self, record: [u8; 32]) -> Result<(), String> {
        self.alive()?;
        if !self.keeps_slots.load(Ordering::Relaxed) {
            lock(&self.slots).remove(&record);
        }
        Ok(())
    }

    fn synced(&self) -> BoxFuture<'static, Result<(), String>> {
        if self.hangs.load(Ordering::Relaxed) { pending().boxed() } else { ready(Ok(())).boxed() }
    }

    fn records(&self) -> Vec<[u8; 32]> {
        lock(&self.slots).keys().copied().collect()
    }
}
