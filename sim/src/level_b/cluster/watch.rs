//! What is seen of the nodes: waiting for something, asking, comparing what they have.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use futures::FutureExt as _;
use symbolon_node::core::boots::PeerBoots;
use symbolon_node::core::shares::unseal;
use symbolon_node::store::{Column, Store as _};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::generate::ShareSecret;
use symbolon_protocol::history;
use symbolon_protocol::id::{Digest, Epoch, KeyId, NodeId};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::schema::{private, replicated};
use symbolon_protocol::state::records::{self, AttemptRecord, Trigger, VersionRecord};
use symbolon_protocol::table::read;
use tokio::time::{Instant, sleep, timeout};

use super::{Cluster, TIMEOUT};
use crate::invariants::NO_FALSE_BLAME;
use crate::level_b::attic::Share;
use crate::level_b::heard::spells;
use crate::level_b::types::{SimCore, lock};

/// Between two looks at what is waited for.
pub(crate) const LOOK: Duration = Duration::from_millis(20);
/// What the keys of Raft's entries begin with, in the column of Raft; the index follows.
const RAFT_ENTRIES: &[u8] = b"l";

impl Cluster {
    /// Whether a running node's Raft log has an entry.
    pub(crate) fn has_entry(&self, on: NodeId, index: u64) -> Result<bool, String> {
        let row = [RAFT_ENTRIES, &index.to_be_bytes()].concat();
        Ok(self.node(on)?.store.get(Column::Raft, &row).map_err(|e| e.to_string())?.is_some())
    }

    /// Waits until something is so.
    pub(crate) async fn until(&self, what: &str, so: impl Fn(&Self) -> Result<bool, String>) -> Result<(), String> {
        let begun = Instant::now();
        loop {
            self.check_safety()?;
            if so(self)? {
                self.trace.note(what, b"");
                return self.check_erased();
            }
            if begun.elapsed() >= TIMEOUT {
                return Err(format!("waited {TIMEOUT:?} for {what} ({})", self.describe()));
            }
            sleep(LOOK).await;
        }
    }

    /// Waits for an answer.
    pub(crate) async fn within<F: Future>(&self, what: &str, answer: F) -> Result<F::Output, String> {
        let answered = timeout(TIMEOUT, answer).await;
        self.check_safety()?;
        answered.map_err(|_| format!("waited {TIMEOUT:?} for {what} ({})", self.describe()))
    }

    /// Asks a node as a client does that loses its connection when the node crashes: none when it does not run, or crashed
    /// before it answered.
    pub(crate) async fn ask<F: Future>(
        &self,
        on: NodeId,
        question: impl FnOnce(SimCore) -> F,
    ) -> Result<Option<F::Output>, String> {
        let Ok(node) = self.node(on) else { return Ok(None) };
        let answer = self.within("an answer", node.gate.within(question(node.core))).await?;
        Ok(node.life.lasts().then_some(answer))
    }

    /// What a node that runs works out. It stands still with the node.
    pub(crate) async fn served<F: Future>(
        &self,
        on: NodeId,
        what: &str,
        question: impl FnOnce(SimCore) -> F,
    ) -> Result<F::Output, String> {
        let node = self.node(on)?;
        self.within(what, node.gate.within(question(node.core))).await
    }

    /// The result of a run: the hash of its trace, and how many shares were checked.
    pub(crate) fn report(&self) -> Result<String, String> {
        self.check_safety()?;
        Ok(format!("{}\n{}", self.trace.hash(), self.ledger.summary()))
    }

    /// No share may violate an invariant, no honest node may blame another, and no node may stop by itself.
    fn check_safety(&self) -> Result<(), String> {
        self.ledger.check()?;
        for (me, core) in self.cores().into_iter().filter(|(me, _)| self.network.is_honest(*me)) {
            if let Some(blamed) = core.counters().blamed().find(|blamed| self.network.is_honest(*blamed)) {
                return Err(format!("{NO_FALSE_BLAME}: node {me} blames node {blamed}, and both are honest"));
            }
        }
        let stopped = self.cores().into_iter().find_map(|(id, core)| Some((id, core.failed().now_or_never()?)));
        match stopped {
            Some((id, why)) => Err(format!("node {id} stopped by itself: {why}")),
            None => Ok(()),
        }
    }

    /// No earlier copy of a node's disk gives a share, with the key slots that the node has now, of which the cluster has its word
    /// that it is erased.
    fn check_erased(&self) -> Result<(), String> {
        let nodes = lock(&self.nodes).clone();
        for (me, node) in nodes {
            let tables = node.core.state_tables();
            let is_erased = |(key, (version, epoch)): &Share| -> Result<bool, String> {
                let record = read::<VersionRecord>(&tables, &replicated::version(key, *version));
                Ok(record.map_err(|e| e.to_string())?.is_some_and(|version| has_erased(&version, *epoch, me)))
            };
            let opens = |key: &[u8], record: &[u8]| unseal(&node.vault, key, record).is_ok();
            let tried = self.attic.try_erased(me, is_erased, opens)?;
            if tried > 0 {
                self.trace.note("erased shares are gone", &tried.to_be_bytes());
            }
        }
        Ok(())
    }

    /// The shares that lie on the disks of the nodes that run, opened.
    pub(crate) fn shares(&self) -> Result<Vec<[u8; 32]>, String> {
        Ok(self.unsealed()?.iter().map(|share| *share.expose()).collect())
    }

    /// The PRF keys on the nodes that run.
    pub(crate) fn prf_keys(&self) -> Result<Vec<[u8; 32]>, String> {
        Ok(self.unsealed()?.iter().flat_map(prf_keys_in).collect())
    }

    /// The PRF keys that a running node has of one key, in all of its versions and epochs.
    pub(crate) fn prf_keys_on(&self, on: NodeId, key: &KeyId) -> Result<Vec<[u8; 32]>, String> {
        let prefix = [private::SHARES, key.as_bytes()].concat();
        Ok(self.unsealed_on(on, &prefix)?.iter().flat_map(prf_keys_in).collect())
    }

    /// A running node's share of an epoch.
    pub(crate) fn share_on(&self, on: NodeId, core: &CertificateCore) -> Result<ShareSecret, String> {
        let row = private::share(&core.key, core.version, core.epoch);
        self.unsealed_on(on, &row)?.pop().ok_or_else(|| format!("node {on} has no share of epoch {}", core.epoch))
    }

    fn unsealed(&self) -> Result<Vec<ShareSecret>, String> {
        let mut shares = Vec::new();
        for on in self.running() {
            shares.append(&mut self.unsealed_on(on, private::SHARES)?);
        }
        Ok(shares)
    }

    fn unsealed_on(&self, on: NodeId, prefix: &[u8]) -> Result<Vec<ShareSecret>, String> {
        let node = self.node(on)?;
        let records = node.store.scan(Column::Private, prefix, b"", usize::MAX).map_err(|e| e.to_string())?;
        records.iter().map(|(key, record)| unseal(&node.vault, key, record)).collect()
    }

    /// Whether a secret lies as it is on the disk of a node that runs.
    pub(crate) fn disks_have(&self, secret: &[u8; 32]) -> bool {
        lock(&self.nodes).values().any(|node| node.store.image().values().any(|value| spells(value, secret)))
    }

    fn describe(&self) -> String {
        let number = |n: Option<u64>| n.map_or_else(|| "nothing".to_owned(), |n| n.to_string());
        let describe = |(id, core): (NodeId, SimCore)| {
            let leader = core.leader().map(|leader| u64::from(leader.get()));
            format!("node {id}: applied {}, leader {}", number(core.applied_index()), number(leader))
        };
        self.cores().into_iter().map(describe).collect::<Vec<_>>().join("; ")
    }

    /// Whom most of the nodes that run follow, the lowest number among equals.
    pub(crate) fn leader(&self) -> Result<NodeId, String> {
        let mut followers: BTreeMap<NodeId, usize> = BTreeMap::new();
        for leader in self.cores().iter().filter_map(|(_, core)| core.leader()) {
            *followers.entry(leader).or_insert(0) += 1;
        }
        let most = followers.into_iter().rev().max_by_key(|(_, count)| *count);
        Ok(most.ok_or("nobody leads")?.0)
    }

    /// Whether the cluster has started, and all nodes that run follow one leader and hear each other.
    pub(crate) fn is_well(&self) -> Result<bool, String> {
        let cores = self.cores();
        let leader = cores.iter().find_map(|(_, core)| core.leader());
        let leads = leader.is_some_and(|leader| cores.iter().any(|(id, _)| *id == leader));
        self.all(|_, core| {
            let started = records::cluster(&core.state_tables()).map_err(|e| e.to_string())?.started;
            Ok(leads && started && core.leader() == leader && cores.iter().all(|(other, _)| core.is_reachable(*other)))
        })
    }

    /// Whether a node that runs takes another for one that went back in time.
    pub(crate) fn quarantines(&self, on: NodeId, other: NodeId) -> Result<bool, String> {
        let quarantined = PeerBoots::new(self.node(on)?.store).quarantined(&[other]);
        Ok(!quarantined.map_err(|e| e.to_string())?.is_empty())
    }

    /// The highest index that a running node applied.
    pub(crate) fn applied(&self) -> u64 {
        self.cores().iter().filter_map(|(_, core)| core.applied_index()).max().unwrap_or(0)
    }

    /// Waits until all nodes that run have applied what one of them has.
    pub(crate) async fn settle(&self) -> Result<(), String> {
        let index = self.applied();
        let reached = |_, core: &SimCore| Ok(core.applied_index().is_some_and(|at| at >= index));
        self.until("all nodes to have applied the same", |cluster| cluster.all(reached)).await
    }

    /// Waits until the cluster is well and settled.
    pub(crate) async fn recover(&self) -> Result<(), String> {
        self.until("the cluster to be well again", Self::is_well).await?;
        self.settle().await
    }

    /// Whether something holds on every member that runs.
    pub(crate) fn all(&self, holds: impl Fn(NodeId, &SimCore) -> Result<bool, String>) -> Result<bool, String> {
        self.cores().iter().try_fold(true, |all, (id, core)| Ok(all && holds(*id, core)?))
    }

    /// The applied entries that lie in the log of a node after an index, as they are stored, by index; all of them without one.
    /// Those before a checkpoint may be gone.
    pub(crate) fn log_after(&self, on: NodeId, index: Option<u64>) -> Result<BTreeMap<u64, Vec<u8>>, String> {
        let node = self.node(on)?;
        let Some(applied) = node.core.applied_index() else { return Ok(BTreeMap::new()) };
        let mut entries = BTreeMap::new();
        let after = index.map_or_else(Vec::new, |index| [RAFT_ENTRIES, &index.to_be_bytes()].concat());
        for (key, entry) in
            node.store.scan(Column::Raft, RAFT_ENTRIES, &after, usize::MAX).map_err(|e| e.to_string())?
        {
            let index = u64::from_be_bytes(*key.last_chunk().ok_or("an entry of Raft's log has no index")?);
            if index <= applied {
                entries.insert(index, entry);
            }
        }
        Ok(entries)
    }

    /// Compares the roots of the one history at every index that all nodes that run have applied.
    pub(crate) fn compare_histories(&self) -> Result<(), String> {
        let cores = self.cores();
        let lowest = cores.iter().map(|(_, core)| core.applied_index()).min().flatten();
        let lowest = lowest.ok_or("a node has applied nothing")?;
        let mut root: Option<Digest> = None;
        for index in 0..=lowest {
            root = None;
            for (id, core) in &cores {
                let own = history::root_at(&core.state_tables(), index).map_err(|e| e.to_string())?;
                let own = own.ok_or_else(|| format!("node {id} has no root at index {index}"))?;
                if root.is_some_and(|other| other != own) {
                    return Err(format!("node {id} has another history than others at index {index}"));
                }
                root = Some(own);
            }
        }
        let root = root.ok_or("no node runs")?;
        self.trace.note("histories are equal", root.as_bytes());
        Ok(())
    }
}

/// What follows the scalar in a share on a curve.
fn prf_keys_in(share: &ShareSecret) -> Vec<[u8; 32]> {
    share.to_bytes().as_chunks().0.iter().skip(1).copied().collect()
}

/// Whether a node proved that its shares of an epoch are erased. Of an epoch that is over and in no list any more everybody did,
/// unless it is that of a generation that failed: nobody asks for a proof of those.
fn has_erased(version: &VersionRecord, epoch: Epoch, node: NodeId) -> bool {
    let over = version.state == KeyState::Destroyed || version.core().is_some_and(|core| epoch < core.epoch);
    let failed = |attempt: &AttemptRecord| attempt.trigger == Trigger::Generate && attempt.fault.is_some();
    match version.shares.iter().find(|set| set.epoch == epoch) {
        Some(set) => set.erased.contains(&node),
        None => over && !version.attempts.iter().any(|attempt| attempt.epoch == epoch && failed(attempt)),
    }
}
