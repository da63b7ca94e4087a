//! What reports need to know of every key.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _};
use symbolon_protocol::id::{KeyId, KeyVersion, Name, NodeId};
use symbolon_protocol::internal::ml_dsa;
use symbolon_protocol::internal::seats::SeatHistory;
use symbolon_protocol::kind::KeyOrigin;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::limits::PAGE_ITEMS;
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::state::log_key::LOG_KEY;
use symbolon_protocol::state::view::VersionView;
use symbolon_protocol::suite::KeySuite;

use crate::base::error::Error;
use crate::keys::create::migration::PREDECESSOR;
use crate::transport::client::Client;
use crate::trust::VerifiedKey;

const CONCURRENT_READS: usize = 8;

#[derive(Debug, Clone)]
pub struct Key {
    pub name: Name,
    pub id: KeyId,
    /// The type of what it signs.
    pub payload: &'static str,
    pub is_refreshed: bool,
    /// The key that it claims to succeed.
    pub predecessor: Option<String>,
    pub versions: Vec<Version>,
    /// The versions that sign, or on which data depends.
    pub maintained: BTreeSet<KeyVersion>,
}

#[derive(Debug, Clone)]
pub struct Version {
    pub number: KeyVersion,
    pub state: KeyState,
    pub created_ms: u64,
    pub expires_ms: Option<u64>,
    pub rotate_ms: Option<u64>,
    pub destroy_ms: Option<u64>,
    pub threshold: usize,
    pub origin: KeyOrigin,
    /// The threshold at which an RSA version was generated.
    pub generation_threshold: Option<usize>,
    /// The nodes that have a current share.
    pub holders: BTreeSet<NodeId>,
    /// Whether enough shares of an earlier epoch may remain to be the key.
    pub has_open_epoch: bool,
    /// Whether it resists a quantum computer.
    pub is_post_quantum: bool,
    /// Whether it did, until a node that held it was lost.
    pub is_exposed: bool,
    /// The holders that an attacker needs who breaks the curve, and has the keys of every lost node.
    pub quantum_margin: usize,
}

impl Key {
    pub fn purpose(&self) -> KeyPurpose {
        self.id.purpose()
    }

    pub fn suite(&self) -> KeySuite {
        self.id.suite()
    }

    pub fn is_log_key(&self) -> bool {
        self.name.as_str() == LOG_KEY
    }

    pub fn in_use(&self) -> impl Iterator<Item = &Version> {
        self.versions.iter().filter(|version| self.maintained.contains(&version.number))
    }

    pub fn is_in_use(&self) -> bool {
        self.in_use().next().is_some()
    }

    /// Whether it is ML-DSA, and a lost node had a seat of a version that verifiers still trust.
    pub fn has_lost_ml_dsa_seats(&self) -> bool {
        let is_weakened =
            |version: &Version| ml_dsa::is_trusted(version.state) && version.quantum_margin < version.threshold;
        self.id.suite().is_ml_dsa() && self.versions.iter().any(is_weakened)
    }

    async fn of(client: &Client, key: VerifiedKey) -> Result<Self, Error> {
        let made = key.view.versions.iter().filter(|version| version.state != KeyState::Failed);
        let exposed = client.exposed_versions(&key).await?;
        let seats = client.seats(&key).await?;
        let version =
            |view: &VersionView| Version::of(&key, view, exposed.contains_key(&view.number), seats.get(&view.number));
        let versions = made.map(version).collect();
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
    fn of(key: &VerifiedKey, view: &VersionView, is_exposed: bool, seats: Option<&SeatHistory>) -> Self {
        let is_post_quantum = key.is_post_quantum(view.number) && !is_exposed;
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
            origin: key.view.origin_of(view.number),
            generation_threshold: key.rsa_generation_threshold(view.number),
            holders: holders.copied().collect(),
            has_open_epoch: view.shares.as_ref().is_some_and(|shares| !shares.open().is_empty()),
            is_post_quantum,
            is_exposed,
            quantum_margin: seats.map_or(is_post_quantum.into(), SeatHistory::margin),
        }
    }
}

/// All keys, by name.
pub async fn read(client: &Client) -> Result<Vec<Key>, Error> {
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
