//! The store and the key slots of a stopped node, as whoever has its disk sees them.

use std::collections::BTreeMap;
use std::path::Path;

use symbolon_node::config::Config;
use symbolon_node::core::shares::unseal;
use symbolon_node::core::types::Vault as _;
use symbolon_node::link::member_with;
use symbolon_node::seal::{FileVault, KeyFile, SealKey, SealMethod, SlotFile};
use symbolon_node::setup::{read_genesis, read_identity};
use symbolon_node::store::rocks::{self, RocksStore};
use symbolon_node::store::{Batch, Column, Store as _};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::generate::ShareSecret;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::schema::private;
use symbolon_protocol::wire::{Bytes, encode};

/// A founding member that is sealed with a key file.
pub(crate) struct Stopped {
    pub(crate) node: NodeId,
    /// Its position among the founding members.
    pub(crate) position: usize,
    pub(crate) store: RocksStore,
    pub(crate) slots: SlotFile,
}

impl Stopped {
    pub(crate) fn open(config: &Path) -> Self {
        let config = Config::load(config).expect("a node's configuration");
        let genesis = read_genesis(&config.genesis).expect("a genesis file");
        let identity = read_identity(config.identity.expose()).expect("an identity that is not sealed");
        let node = member_with(&genesis.members, &identity.public()).expect("a founding member");
        let position = genesis.members.keys().take_while(|other| **other != node).count();
        // Opened first: its lock fails if the node runs.
        let store = RocksStore::open(&rocks::directory(&config.data)).expect("the store of a stopped node");
        let key_file = config
            .seal_key
            .map_or_else(|| config.data.join(SealMethod::KeyFile.file_name()), |file| file.expose().into());
        let root = SealKey::from_key_file(&KeyFile::at(key_file)).expect("a node that is sealed with a key file");
        let slots = SlotFile::open(&config.data.join("slots"), &root, *genesis.cluster_id().as_bytes(), node.get())
            .expect("the key slots of a node that has run");
        Self { node, position, store, slots }
    }
}

pub(crate) fn close(store: RocksStore) {
    let closing = store.closing();
    drop(store);
    closing.wait();
}

/// A stopped node's share of a certificate core; none if it has no record of one, or that does not open.
///
/// # Panics
/// When the node runs, or is not one of `symbolond dev init`.
#[must_use]
pub fn share(config: &Path, core: &CertificateCore) -> Option<ShareSecret> {
    let Stopped { store, slots, .. } = Stopped::open(config);
    let row = private::share(&core.key, core.version, core.epoch);
    let record = store.get(Column::Private, &row).expect("a readable store");
    close(store);
    unseal(&FileVault::new(slots).expect("a vault"), &row, &record?).ok()
}

/// Every share of a stopped node that opens, of any key and epoch.
///
/// # Panics
/// As [`share`].
#[must_use]
pub fn shares(config: &Path) -> Vec<ShareSecret> {
    let Stopped { store, slots, .. } = Stopped::open(config);
    let records = store.scan(Column::Private, private::SHARES, b"", usize::MAX).expect("a readable store");
    close(store);
    let vault = FileVault::new(slots).expect("a vault");
    records.iter().filter_map(|(row, record)| unseal(&vault, row, record).ok()).collect()
}

/// The rows of a stopped node that are not replicated.
///
/// # Panics
/// As [`share`].
#[must_use]
pub fn private_rows(config: &Path) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let Stopped { store, .. } = Stopped::open(config);
    let rows = store.scan(Column::Private, b"", b"", usize::MAX).expect("a readable store");
    close(store);
    rows.into_iter().collect()
}

/// Replaces a stopped node's share of a certificate core.
///
/// # Panics
/// As [`share`].
pub async fn replace_share(config: &Path, core: &CertificateCore, share: &ShareSecret) {
    let Stopped { store, slots, .. } = Stopped::open(config);
    let row = private::share(&core.key, core.version, core.epoch);
    let vault = FileVault::new(slots).expect("a vault");
    let id = *tagged_hash("symbolon/share-record/v1", &row).as_bytes();
    vault.erase(id).expect("a slot to erase");
    vault.synced().await.expect("writable slots");
    let sealed = vault.seal(id, &share.to_bytes()).expect("a free slot");
    vault.synced().await.expect("writable slots");
    let mut batch = Batch::default();
    batch.put(Column::Private, row, encode(&(core.digest(), Bytes(sealed))));
    store.write(batch).expect("a writable store");
    store.sync().await.expect("a writable store");
    close(store);
}
