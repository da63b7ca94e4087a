//! A cached summary of all keys, from which margins and warnings are computed.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, Name, NodeId};
use symbolon_protocol::internal::backup::Exposure;
use symbolon_protocol::internal::seats::{SeatHistory, WriteMargin};
use symbolon_protocol::internal::{
    RotationObstacle, earlier, lacks_ml_dsa_keys, ml_dsa, prf_key_exposed_to, upcoming_events,
};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::limits;
use symbolon_protocol::policy::KeyFacts;
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::custody;
use symbolon_protocol::state::log_key::LOG_KEY;
use symbolon_protocol::state::records::{self, ClusterRecord, KeyRecord, VersionRecord};
use symbolon_protocol::state::view::{Coming, Due};
use symbolon_protocol::table::{StoreFault, Tables as _, read};
use symbolon_protocol::wire::{Reader, Wire as _};

use super::capacity::Stopped;
use crate::core::consensus::{Consensus, Members, Peers};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;

/// Keys processed between yields.
pub(crate) const KEYS_PER_YIELD: usize = 128;

/// Who has the shares of one version.
#[derive(Debug)]
pub(crate) struct Sharing {
    pub(crate) version: KeyVersion,
    pub(crate) threshold: usize,
    /// The holders needed to use existing data, or to sign. With seats that can exceed the threshold.
    to_read: usize,
    /// The holders needed to protect new data.
    to_write: usize,
    /// The nodes believed to have a usable share; none during a DKG or erasure.
    pub(crate) holders: Vec<NodeId>,
    /// The nodes of the roster that lack a current share.
    pub(crate) stale: Vec<NodeId>,
}

impl Sharing {
    fn of(record: &VersionRecord, has_shares: bool) -> Self {
        let core = record.core().filter(|_| has_shares);
        let holds =
            |node: &NodeId| core.is_some_and(|core| core.holders.contains(node)) && !record.stale.contains(node);
        let (holders, stale) = core.iter().flat_map(|core| &core.roster).copied().partition(holds);
        let threshold = record.threshold.get();
        let needed = core.map(|core| core.holders_needed());
        let to_read = needed.map_or(threshold, |needed| needed.to_read);
        let to_write = needed.map_or(threshold, |needed| needed.to_write);
        Self { version: record.number, threshold, to_read, to_write, holders, stale }
    }
}

/// A key that has shares or is about to.
#[derive(Debug)]
pub(crate) struct KeySummary {
    pub(crate) id: KeyId,
    /// The key's revision before it was read.
    revision: u64,
    /// The state time at which an earlier version stops signing, which changes the summary without an entry.
    stale_ms: u64,
    /// The active, or else latest, version.
    pub(crate) version: KeyVersion,
    pub(crate) name: Name,
    pub(crate) facts: KeyFacts,
    /// Whether one of its versions is maintained.
    is_maintained: bool,
    /// Of that version, and of the others that are maintained.
    pub(crate) sharings: Box<[Sharing]>,
    /// Scheduled transitions.
    pub(crate) due: Due,
    /// When the active version expires or expired.
    pub(crate) expires_ms: Option<u64>,
    /// Whether the key has a refresh interval.
    pub(crate) refreshes: bool,
    /// Why its active version is not rotated, although it has a rotation interval.
    pub(crate) rotation_obstacle: Option<RotationObstacle>,
    /// Whether it protects data, and its current version has been superseded by one that is lost or revoked.
    pub(crate) needs_rotation: bool,
    /// Whether it is hybrid, and its current version was restored.
    pub(crate) lacks_ml_dsa_keys: bool,
    /// Whether a former member may know the PRF key of a post-quantum version that is maintained.
    pub(crate) has_exposed_prf_key: bool,
    /// The fewest holders that an attacker without the curve still needs, among the maintained versions that have lost
    /// a seat and are not exposed.
    pub(crate) seat_margin: Option<usize>,
    pub(crate) exposure: Exposure,
}

impl KeySummary {
    /// Signing keys are in use while active or suspended and not expired, other keys until they are destroyed.
    pub(crate) fn is_in_use(&self, now_ms: u64) -> bool {
        let has_expired = self.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms);
        self.is_maintained && (self.id.purpose().protects_data() || !has_expired)
    }

    pub(crate) fn is_expiring(&self, now_ms: u64) -> bool {
        self.due.warnings(now_ms).iter().any(|warning| warning.what == Coming::Expires)
    }

    /// The current warnings, each with its date and a text that follows the key's name.
    pub(crate) fn warnings(&self, now_ms: u64) -> Vec<(u64, String)> {
        self.due.warnings(now_ms).into_iter().map(|due| (due.at_ms, due.told(now_ms))).collect()
    }
}

/// All keys.
#[derive(Debug, Default)]
pub(crate) struct KeySummaries {
    /// The cache revision at which they were read, if they were.
    revision: Option<u64>,
    basis: Basis,
    /// The keys by the first byte of their id, so that only the shards that an entry touched are read again.
    shards: Vec<Arc<Shard>>,
    pub(crate) keys: Vec<Arc<KeySummary>>,
}

/// What every summary depends on, and which changes without a key's revision.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Basis {
    /// The digest of the custodians in force.
    custody: Option<Digest>,
    has_service: bool,
    /// The version of the membership.
    membership: u64,
}

#[derive(Debug)]
struct Shard {
    revision: u64,
    /// The earliest `stale_ms` of its keys.
    stale_ms: u64,
    keys: Vec<Arc<KeySummary>>,
}

/// Lets other tasks run during a long scan.
#[derive(Default)]
pub(super) struct Pace {
    spent: usize,
}

impl Pace {
    /// The cost of summarising a key, where passing over one costs 1.
    const SUMMARY: usize = 16;

    pub(super) async fn spend(&mut self, cost: usize) {
        self.spent += cost;
        if self.spent >= KEYS_PER_YIELD * Self::SUMMARY {
            self.spent = 0;
            tokio::task::yield_now().await;
        }
    }
}

impl KeySummaries {
    pub(crate) fn all(&self) -> impl Iterator<Item = &KeySummary> {
        self.keys.iter().map(|key| &**key)
    }

    pub(crate) fn in_use(&self, now_ms: u64) -> impl Iterator<Item = &KeySummary> {
        self.all().filter(move |key| key.is_in_use(now_ms))
    }
}

pub(crate) const fn has_shares(state: KeyState) -> bool {
    !matches!(state, KeyState::Pending | KeyState::Destroying | KeyState::Destroyed | KeyState::Failed)
}

/// How many holders the worst version of a key can lose and still be used; negative if it cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Margin {
    pub(crate) margin: i64,
    pub(crate) key: Name,
    pub(crate) version: KeyVersion,
}

/// A [`Margin`] that borrows its key.
pub(super) struct Ranked<'a> {
    pub(super) margin: i64,
    pub(super) key: &'a KeySummary,
    version: KeyVersion,
    /// The margin of the current version for encryption, if that needs more holders than decryption.
    pub(super) write: Option<WriteMargin>,
}

impl Ranked<'_> {
    /// The lower of the margins for reading and for writing.
    fn lowest(&self) -> i64 {
        self.write.map_or(self.margin, |write| write.margin().min(self.margin))
    }

    pub(super) fn to_margin(&self) -> Margin {
        Margin { margin: self.margin, key: self.key.name.clone(), version: self.version }
    }
}

/// Moves the `count` lowest items to the front, in order.
fn sort_lowest<T, K: Ord>(items: &mut [T], count: usize, key: impl Fn(&T) -> K) {
    let lowest = if count < items.len() { items.select_nth_unstable_by_key(count, &key).0 } else { items };
    lowest.sort_unstable_by_key(key);
}

pub(crate) struct KeyInventory<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    cache: Mutex<Arc<KeySummaries>>,
}

impl<P: Platform> KeyInventory<P> {
    pub(super) fn new(consensus: &Consensus<P>) -> Arc<Self> {
        let Consensus { cx, members, peers, .. } = consensus.clone();
        Arc::new(Self { cx, members, peers, cache: Mutex::default() })
    }

    /// The summaries, refreshed if an entry changed any key.
    pub(super) async fn keys(&self) -> Result<Arc<KeySummaries>, Refusal> {
        let revision = self.cx.revisions.of_all();
        let ClusterRecord { time_ms, membership, .. } = self.cx.cluster_record()?;
        let custody = custody::at(&self.cx.tables(), time_ms).or_stop(&self.cx)?.map(|record| record.current.digest());
        let has_service = Exposure::has_service(&self.cx.tables()).or_stop(&self.cx)?;
        let basis = Basis { custody, has_service, membership };
        let cached = Some(Arc::clone(&lock(&self.cache))).filter(|cached| cached.basis == basis).unwrap_or_default();
        if cached.revision == Some(revision) && cached.shards.iter().all(|shard| time_ms < shard.stale_ms) {
            return Ok(cached);
        }
        let mut summaries = KeySummaries { revision: Some(revision), basis, ..KeySummaries::default() };
        let mut pace = Pace::default();
        for first in 0..=u8::MAX {
            let shard = match cached.shards.get(usize::from(first)) {
                Some(shard) if shard.revision == self.cx.revisions.of_keys(first) && time_ms < shard.stale_ms => {
                    Arc::clone(shard)
                }
                stale => {
                    let known = stale.map(|shard| shard.keys.as_slice()).unwrap_or_default();
                    Arc::new(self.read_shard(first, known, custody, &mut pace).await?)
                }
            };
            summaries.keys.extend(shard.keys.iter().cloned());
            summaries.shards.push(shard);
        }
        let summaries = Arc::new(summaries);
        *lock(&self.cache) = Arc::clone(&summaries);
        Ok(summaries)
    }

    /// Keys with the margin of their worst version.
    pub(super) fn margins<'a>(
        &self,
        keys: impl Iterator<Item = &'a KeySummary>,
        stopped: &Stopped,
    ) -> impl Iterator<Item = Ranked<'a>> {
        let members = self.members.current();
        let reachable: BTreeSet<NodeId> =
            members.members.keys().copied().filter(|node| self.peers.is_reachable(*node)).collect();
        let for_keys = &reachable - &stopped.for_keys;
        let for_log_key = &reachable - &stopped.for_log_key;
        let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        keys.filter_map(move |key| {
            let serving = if key.name.as_str() == LOG_KEY { &for_log_key } else { &for_keys };
            let usable = |sharing: &Sharing| sharing.holders.iter().filter(|node| serving.contains(node)).count();
            let margin =
                |sharing: &Sharing| (count(usable(sharing)) - count(sharing.to_read), Reverse(sharing.version));
            let (margin, Reverse(version)) = key.sharings.iter().map(margin).min()?;
            let current = key
                .sharings
                .iter()
                .find(|sharing| sharing.version == key.version && sharing.to_write > sharing.to_read);
            let write = current.map(|sharing| WriteMargin::new(sharing.to_write, usable(sharing)));
            Some(Ranked { margin, key, version, write })
        })
    }

    /// All keys. The first [`limits::MARGIN_KEYS`] are those with the smallest margins, in order, where keys that are not in use
    /// come last. Sorting the rest would hold up signing.
    pub(super) async fn by_margin<'a>(&self, keys: &'a KeySummaries, stopped: &Stopped) -> Vec<Ranked<'a>> {
        let mut ranked = Vec::with_capacity(keys.keys.len());
        let mut pace = Pace::default();
        for one in self.margins(keys.all(), stopped) {
            ranked.push(one);
            pace.spend(1).await;
        }
        sort_lowest(&mut ranked, limits::MARGIN_KEYS, |one| (!one.key.is_maintained, one.lowest(), &one.key.name));
        ranked
    }

    /// `known` are the shard's earlier summaries, by id. Those of unchanged keys are kept.
    async fn read_shard(
        &self,
        first: u8,
        known: &[Arc<KeySummary>],
        custody: Option<Digest>,
        pace: &mut Pace,
    ) -> Result<Shard, Refusal> {
        let prefix = [schema::KEYS, &[first]].concat();
        let revisions = &self.cx.revisions;
        let revision = revisions.of_keys(first);
        let time_ms = self.cx.cluster_record()?.time_ms;
        let mut keys = Vec::<Arc<KeySummary>>::new();
        let mut after = Vec::new();
        loop {
            let page = self.cx.tables().scan(&prefix, &after, KEYS_PER_YIELD).or_stop(&self.cx)?;
            let Some((last, _)) = page.last() else {
                let stale_ms = keys.iter().map(|key| key.stale_ms).min().unwrap_or(u64::MAX);
                return Ok(Shard { revision, stale_ms, keys });
            };
            after.clone_from(last);
            for (row, _) in page {
                let id = KeyId::take(&mut Reader::new(row.get(schema::KEYS.len()..).unwrap_or_default()))?;
                let earlier = known.binary_search_by_key(&id, |key| key.id).ok().and_then(|at| known.get(at));
                if let Some(unchanged) =
                    earlier.filter(|key| key.revision == revisions.of_key(&id) && time_ms < key.stale_ms)
                {
                    keys.push(Arc::clone(unchanged));
                    pace.spend(1).await;
                } else {
                    let summary = revisions.read(|| self.summarise(id, custody)).or_stop(&self.cx)?;
                    keys.extend(summary.map(Arc::new));
                    pace.spend(Pace::SUMMARY).await;
                }
            }
        }
    }

    fn summarise(&self, id: KeyId, custody: Option<Digest>) -> Result<Option<KeySummary>, StoreFault> {
        let revision = self.cx.revisions.of_key(&id);
        let Some(key) = read::<KeyRecord>(&self.cx.tables(), &schema::key_record(&id))? else { return Ok(None) };
        let name = key.name.clone();
        let lacks_ml_dsa_keys = lacks_ml_dsa_keys(&self.cx.tables(), &key)?;
        let version = key.current.unwrap_or(key.latest);
        let Some(record) = self.cx.version_record(&id, version)? else { return Ok(None) };
        let state = record.state_at(self.cx.now_ms());
        let purpose = id.purpose();
        let mut sharings = Vec::new();
        let mut has_exposed_prf_key = false;
        let mut seat_margins = Vec::new();
        if purpose.protects_data() {
            let mut versions = records::versions(&self.cx.tables(), &id)?;
            // A later one is staged, and protects nothing yet.
            versions.retain(|version| Some(version.number) <= key.current);
            // A version that is pending deletion must survive until its waiting time is over.
            let cluster = records::cluster(&self.cx.tables())?;
            let is_pending = |version: &VersionRecord| {
                cluster.has_pending_deletion() && version.is_pending_deletion(cluster.time_ms)
            };
            for version in versions.iter().filter(|version| purpose.maintains(version.state) || is_pending(version)) {
                sharings.push(Sharing::of(version, true));
                if purpose.maintains(version.state) {
                    has_exposed_prf_key |= prf_key_exposed_to(&self.cx.tables(), version)?.is_some();
                    let history = SeatHistory::of(&self.cx.tables(), version)?.filter(SeatHistory::has_lost_seats);
                    seat_margins.extend(history.map(|history| history.margin()).filter(|margin| *margin > 0));
                }
            }
        }
        if !id.suite().spec().is_refreshable {
            for version in records::versions(&self.cx.tables(), &id)?.iter().filter(|it| ml_dsa::is_trusted(it.state)) {
                let history = SeatHistory::of(&self.cx.tables(), version)?.filter(SeatHistory::has_lost_seats);
                seat_margins.extend(history.map(|history| history.margin()));
            }
        }
        let is_maintained = purpose.maintains(state) || !sharings.is_empty();
        if sharings.is_empty() {
            if matches!(state, KeyState::Destroyed | KeyState::Failed) {
                return Ok(None);
            }
            sharings.push(Sharing::of(&record, has_shares(record.state)));
        }
        let mut stale_ms = u64::MAX;
        if !purpose.protects_data() && version != KeyVersion::FIRST {
            let rule = earlier::of(&self.cx.tables(), &id)?;
            let time_ms = records::cluster(&self.cx.tables())?.time_ms;
            for version in earlier::covered(&self.cx.tables(), &id)? {
                let end_ms = rule.until_ms(version.number).into_iter().chain(version.expiry_ms()).min();
                if let Some(end_ms) = end_ms.filter(|end_ms| time_ms < *end_ms) {
                    sharings.push(Sharing::of(&version, true));
                    stale_ms = stale_ms.min(end_ms);
                }
            }
        }
        let due = upcoming_events(&self.cx.tables(), &key, &record)?;
        // Expiry takes effect without an entry, so readers compare it with their own time.
        let is_live = key.current.is_some() && matches!(record.state, KeyState::Active | KeyState::Suspended);
        let expires_ms = record.expires_ms.filter(|_| is_live);
        let refreshes = key.policy.refresh_every_ms.is_some();
        let rotation_obstacle = match state {
            KeyState::Active => RotationObstacle::to_automatic_rotation(&self.cx.tables(), &key, &record)?,
            _ => None,
        };
        let facts = KeyFacts::of_version(&self.cx.tables(), key, &record)?;
        Ok(Some(KeySummary {
            id,
            revision,
            stale_ms,
            version,
            name,
            facts,
            is_maintained,
            sharings: sharings.into(),
            due,
            expires_ms,
            refreshes,
            rotation_obstacle,
            needs_rotation: purpose.protects_data() && record.state == KeyState::Rotated,
            lacks_ml_dsa_keys,
            has_exposed_prf_key,
            seat_margin: seat_margins.into_iter().min(),
            exposure: Exposure::of(&self.cx.tables(), &id, custody)?,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_come_first_in_order_and_none_is_lost() {
        for count in [0, 7, 100, 200] {
            let mut items = Vec::from_iter((0..100_usize).map(|number| number * 37 % 100));
            sort_lowest(&mut items, count, |item| *item);
            assert!(items.iter().copied().take(count).eq(0..count.min(100)));
            assert_eq!(BTreeSet::from_iter(items).len(), 100);
        }
    }
}
