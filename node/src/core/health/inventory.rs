//! A cached summary of all keys, from which margins and warnings are computed.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::{KeyId, KeyVersion, Name, NodeId};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::limits;
use symbolon_protocol::policy::KeyFacts;
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::records::{KeyRecord, VersionRecord};
use symbolon_protocol::state::view::Due;
use symbolon_protocol::table::{StoreFault, Tables as _, read};
use symbolon_protocol::wire::decode;

use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::consensus::peers::Peers;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;

/// Keys that are looked at before others may work again.
pub(crate) const KEYS_AT_ONCE: usize = 128;

/// A key that has shares, or is about to: its active version, else its latest.
#[derive(Debug)]
pub(crate) struct KeySummary {
    pub(crate) id: KeyId,
    pub(crate) version: KeyVersion,
    pub(crate) name: Name,
    /// What policies see of it.
    pub(crate) facts: KeyFacts,
    /// Whether it signs, or would if it were not suspended.
    pub(crate) signs: bool,
    pub(crate) threshold: usize,
    /// Who has a usable share, as far as is known; nobody while it is made or erased.
    pub(crate) holders: Vec<NodeId>,
    /// Who is to have one, and has not.
    pub(crate) stale: Vec<NodeId>,
    /// What happens to it by itself.
    pub(crate) due: Due,
    /// When the version that signs expires, or did.
    pub(crate) expires_ms: Option<u64>,
}

impl KeySummary {
    /// What is to be warned of now, each with its date, in words that follow the name: for `status` and for events.
    pub(crate) fn warnings(&self, now_ms: u64) -> Vec<(u64, String)> {
        self.due.warnings(now_ms).into_iter().map(|due| (due.at_ms, due.told(now_ms))).collect()
    }
}

/// All keys, or so many as are looked at.
#[derive(Debug, Default)]
pub(crate) struct KeySummaries {
    /// Of the state in which they were looked up; none while they were not.
    generation: Option<u64>,
    /// The same by the first byte of their ids: only what an entry touched is looked up again.
    parts: Vec<Arc<Shard>>,
    pub(crate) keys: Vec<Arc<KeySummary>>,
    /// Whether none is missing.
    pub(crate) all: bool,
}

/// The keys whose ids begin with one byte.
#[derive(Debug)]
struct Shard {
    generation: u64,
    keys: Vec<Arc<KeySummary>>,
    /// How many there are, also without shares.
    count: usize,
}

impl KeySummaries {
    /// Those that sign at a time, or would if they were not suspended.
    pub(crate) fn signing(&self, now_ms: u64) -> impl Iterator<Item = &KeySummary> {
        let lives = move |key: &&KeySummary| key.signs && key.expires_ms.is_none_or(|expires_ms| now_ms < expires_ms);
        self.keys.iter().map(|key| &**key).filter(lives)
    }
}

/// Whether holders have shares of a version in this state.
pub(crate) const fn has_shares(state: KeyState) -> bool {
    !matches!(state, KeyState::Pending | KeyState::Destroying | KeyState::Destroyed | KeyState::Failed)
}

/// How many more holders of a key may be lost before it does not sign; below zero when it does not.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Margin {
    pub(crate) margin: i64,
    pub(crate) key: Name,
}

/// Re-reads only the keys that changed.
pub(crate) struct KeyInventory<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    kept: Mutex<Arc<KeySummaries>>,
}

impl<P: Platform> KeyInventory<P> {
    pub(super) fn new(consensus: &Consensus<P>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            kept: Mutex::default(),
        })
    }

    /// The margins of keys, the smallest first.
    pub(super) fn margins<'a>(&self, keys: impl IntoIterator<Item = &'a KeySummary>) -> Vec<Margin> {
        let members = self.members.current();
        let reachable: BTreeSet<NodeId> =
            members.members.keys().copied().filter(|node| self.peers.is_reachable(*node)).collect();
        let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let margin = |key: &KeySummary| {
            let usable = key.holders.iter().filter(|node| reachable.contains(node)).count();
            Margin { margin: count(usable) - count(key.threshold), key: key.name.clone() }
        };
        let mut margins: Vec<Margin> = keys.into_iter().map(margin).collect();
        margins.sort_unstable();
        margins
    }

    /// The keys that have shares; looked up again when an entry changed any.
    pub(super) async fn keys(&self) -> Result<Arc<KeySummaries>, Refusal> {
        let generation = self.cx.generation.of_all();
        let known = Arc::clone(&lock(&self.kept));
        if known.generation == Some(generation) {
            return Ok(known);
        }
        let mut kept = KeySummaries { generation: Some(generation), all: true, ..KeySummaries::default() };
        let mut count = 0;
        for first in 0..=u8::MAX {
            if count >= limits::MARGIN_KEYS {
                kept.all = false;
                break;
            }
            let generation = self.cx.generation.of_keys(first);
            let part = match known.parts.get(usize::from(first)).filter(|part| part.generation == generation) {
                Some(part) => Arc::clone(part),
                None => Arc::new(self.kept_part(first, generation).await?),
            };
            count += part.count;
            kept.keys.extend(part.keys.iter().cloned());
            kept.parts.push(part);
        }
        let kept = Arc::new(kept);
        *lock(&self.kept) = Arc::clone(&kept);
        Ok(kept)
    }

    async fn kept_part(&self, first: u8, generation: u64) -> Result<Shard, Refusal> {
        let prefix = [schema::KEYS, &[first]].concat();
        let (mut part, mut after) = (Shard { generation, keys: Vec::new(), count: 0 }, Vec::new());
        loop {
            let page = self.cx.tables().scan(&prefix, &after, KEYS_AT_ONCE).or_stop(&self.cx)?;
            let Some((last, _)) = page.last() else { return Ok(part) };
            after.clone_from(last);
            part.count += page.len();
            for (_, key) in page {
                part.keys.extend(self.kept_key(decode(&key)?).or_stop(&self.cx)?.map(Arc::new));
            }
            tokio::task::yield_now().await;
        }
    }

    fn kept_key(&self, key: KeyRecord) -> Result<Option<KeySummary>, StoreFault> {
        let id = key.id;
        let (name, version) = (key.name.clone(), key.current.unwrap_or(key.latest));
        let record: Option<VersionRecord> = read(&self.cx.tables(), &schema::version(&id, version))?;
        let Some(record) = record else { return Ok(None) };
        let state = record.state_at(self.cx.now_ms());
        if matches!(state, KeyState::Destroyed | KeyState::Failed) {
            return Ok(None);
        }
        let signs = matches!(state, KeyState::Active | KeyState::Suspended);
        let threshold = record.threshold.get();
        let (holders, stale) = match record.core().filter(|_| has_shares(state)) {
            Some(core) => {
                let has = |node: &NodeId| core.holders.contains(node) && !record.stale.contains(node);
                core.roster.iter().copied().partition(has)
            }
            None => (Vec::new(), Vec::new()),
        };
        let due = Due::of(&key, &record);
        // A date that passed needs no entry to count: this is looked at later.
        let lives = key.current.is_some() && matches!(record.state, KeyState::Active | KeyState::Suspended);
        let expires_ms = record.expires_ms.filter(|_| lives);
        let facts = KeyFacts::with(key, &record);
        Ok(Some(KeySummary { id, version, name, facts, signs, threshold, holders, stale, due, expires_ms }))
    }
}
