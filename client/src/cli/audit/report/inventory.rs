//! What reports need to know of every key.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _};
use symbolon_client::migration::PREDECESSOR;
use symbolon_client::{Client, KeyPurpose, KeySuite, Name, VerifiedKey};
use symbolon_protocol::id::{KeyId, KeyVersion, NodeId};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::limits::PAGE_ITEMS;
use symbolon_protocol::state::log_key::LOG_KEY;
use symbolon_protocol::state::view::VersionView;

use crate::cli::common::out::Done;

const CONCURRENT_READS: usize = 8;

#[derive(Debug, Clone)]
pub(super) struct Key {
    pub(super) name: Name,
    pub(super) id: KeyId,
    /// The type of what it signs.
    pub(super) payload: &'static str,
    pub(super) is_refreshed: bool,
    /// The key that it claims to succeed.
    pub(super) predecessor: Option<String>,
    pub(super) versions: Vec<Version>,
    /// The versions that sign, or on which data depends.
    pub(super) maintained: BTreeSet<KeyVersion>,
}

#[derive(Debug, Clone)]
pub(super) struct Version {
    pub(super) number: KeyVersion,
    pub(super) state: KeyState,
    pub(super) created_ms: u64,
    pub(super) expires_ms: Option<u64>,
    pub(super) rotate_ms: Option<u64>,
    pub(super) destroy_ms: Option<u64>,
    pub(super) threshold: usize,
    /// The nodes that have a current share.
    pub(super) holders: BTreeSet<NodeId>,
    /// Whether enough shares of an earlier epoch may remain to be the key.
    pub(super) has_open_epoch: bool,
    /// Whether it resists a quantum computer.
    pub(super) is_post_quantum: bool,
    /// Whether it did, until a node that held it was lost.
    pub(super) is_exposed: bool,
}

impl Key {
    pub(super) fn purpose(&self) -> KeyPurpose {
        self.id.purpose()
    }

    pub(super) fn suite(&self) -> KeySuite {
        self.id.suite()
    }

    pub(super) fn is_log_key(&self) -> bool {
        self.name.as_str() == LOG_KEY
    }

    pub(super) fn in_use(&self) -> impl Iterator<Item = &Version> {
        self.versions.iter().filter(|version| self.maintained.contains(&version.number))
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.in_use().next().is_some()
    }

    async fn of(client: &Client, key: VerifiedKey) -> Done<Self> {
        let made = key.view.versions.iter().filter(|version| version.state != KeyState::Failed);
        let exposed = client.exposed_versions(&key).await?;
        let versions = made.map(|version| Version::of(&key, version, exposed.contains_key(&version.number))).collect();
        let maintained = client.maintained_versions(&key).await?;
        let view = key.view;
        let payload = view.policy.content.name();
        let is_refreshed = view.policy.refresh_every_ms.is_some();
        Ok(Self {
            predecessor: view.tags.get(PREDECESSOR).cloned(),
            name: view.name,
            id: view.id,
            payload,
            is_refreshed,
            versions,
            maintained: maintained.into_iter().collect(),
        })
    }
}

impl Version {
    fn of(key: &VerifiedKey, view: &VersionView, is_exposed: bool) -> Self {
        let holders =
            view.shares.iter().flat_map(|shares| shares.holders.iter().filter(|node| !shares.stale.contains(node)));
        Self {
            number: view.number,
            state: view.state,
            created_ms: view.created_ms,
            expires_ms: view.expires_ms,
            rotate_ms: view.rotate_ms,
            destroy_ms: view.destroy_ms,
            threshold: view.threshold.get(),
            holders: holders.copied().collect(),
            has_open_epoch: view.shares.as_ref().is_some_and(|shares| !shares.open().is_empty()),
            is_post_quantum: key.is_post_quantum(view.number) && !is_exposed,
            is_exposed,
        }
    }
}

/// All keys, by name.
pub(super) async fn read(client: &Client) -> Done<Vec<Key>> {
    let mut keys = Vec::new();
    let mut after = Some(String::new());
    while let Some(name) = after {
        let page = client.with_confirmed_lists().list_keys(&name, PAGE_ITEMS, &BTreeMap::new()).await?;
        let read = futures::stream::iter(page.keys).map(|key| Key::of(client, key)).buffered(CONCURRENT_READS);
        keys.extend(read.try_collect::<Vec<_>>().await?);
        after = page.next;
    }
    Ok(keys)
}
