//! The self-examination behind `symbolon doctor`: vitals against their limits, disk latency, shares and the host. No peer is asked.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::limits;
use symbolon_protocol::schema::{private, replicated};
use symbolon_protocol::state::records::VersionRecord;
use symbolon_protocol::state::view::{Check, DoctorView, Level, Spent};
use symbolon_protocol::table::read;

use super::inventory::{KeyInventory, KeySummary};
use super::vitals::{Freshness, Peer, Vitals, VitalsReader};
use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::shares::ShareStore;
use crate::core::types::{Platform, REST, Surroundings};
use crate::store::{Batch, Column, Store};

/// Synced writes of which the median counts.
const SYNCS: usize = 5;
/// Shares that are opened before others may work again.
const SHARES_AT_ONCE: usize = 64;
/// A fuller usage log is warned of, percent.
const USAGE_WARN_PERCENT: u64 = 75;
/// A fuller usage log is a failure, percent: a full one stops the node from signing.
const USAGE_FAIL_PERCENT: u64 = 95;
/// A lease that lapsed is a failure after so many times what it lasts.
const LAPSES: u64 = 10;
/// Names in one list; how many more there are is said.
const NAMES: usize = 8;

/// Runs the checks.
pub(crate) struct Doctor<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    shares: Arc<ShareStore<P>>,
    inventory: Arc<KeyInventory<P>>,
    vitals: Arc<VitalsReader<P>>,
}

impl<P: Platform> Doctor<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        holder: &Holder<P>,
        inventory: &Arc<KeyInventory<P>>,
        vitals: &Arc<VitalsReader<P>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            shares: Arc::clone(&holder.shares),
            inventory: Arc::clone(inventory),
            vitals: Arc::clone(vitals),
        })
    }

    pub(crate) async fn examine(&self) -> Result<DoctorView, Refusal> {
        let mut checks = judge(&self.vitals.read().await?);
        checks.push(disk_sync(self.sync_latency().await?));
        checks.push(self.own_shares().await?);
        checks.extend(self.cx.surroundings.examine(self.members.current().members.get(&self.cx.me)).await);
        checks.truncate(limits::DOCTOR_CHECKS);
        Ok(DoctorView { node: self.cx.me, checks, spent: self.spent() })
    }

    /// The core runs on one thread: the others are those of the disk.
    fn spent(&self) -> Spent {
        let (own, all) = (self.cx.surroundings.thread_time(), self.cx.surroundings.process_time());
        let records = all.saturating_sub(own) + Duration::from_nanos(self.cx.counters.usage_ns.load(Ordering::Relaxed));
        let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Spent { all_us: us(all), records_us: us(records) }
    }

    /// How long a synced write takes, the median of a few.
    async fn sync_latency(&self) -> Result<Duration, Refusal> {
        let mut times = Vec::with_capacity(SYNCS);
        for _ in 0..SYNCS {
            let mut batch = Batch::default();
            batch.put(Column::Private, private::probe(), self.cx.now_ms().to_be_bytes().to_vec());
            let begun = P::now();
            self.cx.store.write(batch).or_stop(&self.cx)?;
            self.cx.store.sync().await.or_stop(&self.cx)?;
            times.push(begun.elapsed());
        }
        times.sort_unstable();
        Ok(times.get(SYNCS / 2).copied().unwrap_or_default())
    }

    /// Whether the shares that this node should have are there and can be unsealed.
    async fn own_shares(&self) -> Result<Check, Refusal> {
        let me = self.cx.me;
        let (kept, now_ms) = (self.inventory.keys().await?, self.cx.now_ms());
        let named = |key: &&KeySummary| key.name.to_string();
        // New shares are made of old ones: where too few are left, this node waits for its own in vain.
        let missed = kept.signing(now_ms).filter(|key| key.stale.contains(&me));
        let (stale, lost): (Vec<_>, Vec<_>) = missed.partition(|key| key.holders.len() >= key.threshold);
        let stale: Vec<String> = stale.iter().map(named).collect();
        let (mut opened, mut shut) = (0, lost.iter().map(named).collect::<Vec<_>>());
        for key in kept.signing(now_ms).filter(|key| key.holders.contains(&me)).take(limits::DOCTOR_SHARES) {
            if self.share_opens(key)? {
                opened += 1;
            } else {
                shut.push(named(&key));
            }
            if (opened + shut.len()).is_multiple_of(SHARES_AT_ONCE) {
                P::sleep(REST).await;
            }
        }
        Ok(shares(opened, &shut, &stale))
    }

    fn share_opens(&self, key: &KeySummary) -> Result<bool, Refusal> {
        let version = replicated::version(&key.id, key.version);
        let record: Option<VersionRecord> = read(&self.cx.tables(), &version).or_stop(&self.cx)?;
        // The share is wiped at once.
        Ok(record.as_ref().and_then(VersionRecord::core).is_none_or(|core| self.shares.read(core).is_ok()))
    }
}

/// Everything that follows from the vitals alone.
fn judge(vitals: &Vitals) -> Vec<Check> {
    [clock, peers, releases, members, leader, applied, state_time, keys, usage_log, freshness]
        .map(|check| check(vitals))
        .into()
}

/// How bad a number is that should be small.
fn level(value: u64, warn_above: u64, fail_above: u64) -> Level {
    if value > fail_above {
        Level::Failure
    } else if value > warn_above {
        Level::Warning
    } else {
        Level::Ok
    }
}

/// With advice only where something is to be done.
fn graded(name: &str, level: Level, detail: String, advice: &str) -> Check {
    Check::new(name, level, detail, if level == Level::Ok { "" } else { advice })
}

/// A list for people, bounded.
fn listed(names: &[String]) -> String {
    let shown = names.get(..names.len().min(NAMES)).unwrap_or_default().join(", ");
    match names.len().saturating_sub(NAMES) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn clock(vitals: &Vitals) -> Check {
    let heard = vitals.peers.iter().filter(|peer| peer.reachable);
    let differences: Vec<(u64, String)> = heard
        .filter_map(|peer| {
            let (_, ahead_ms) = peer.said.as_ref()?;
            let seconds = ahead_ms.unsigned_abs() as f64 / 1000.0;
            let side = if *ahead_ms < 0 { "behind" } else { "ahead" };
            Some((ahead_ms.unsigned_abs(), format!("{} is {seconds:.1} s {side}", peer.name)))
        })
        .collect();
    if differences.is_empty() && !vitals.peers.is_empty() {
        return Check::new("clock", Level::Warning, "no peer clock to compare with", "");
    }
    let worst = differences.iter().map(|(ms, _)| *ms).max().unwrap_or(0);
    let level = level(worst, limits::CLOCK_WARN_MS, limits::ENTRY_AHEAD_MS);
    if level == Level::Ok {
        return Check::ok("clock", format!("agrees with {} peers within {worst} ms", differences.len()));
    }
    let far: Vec<String> =
        differences.into_iter().filter(|(ms, _)| *ms > limits::CLOCK_WARN_MS).map(|(_, text)| text).collect();
    Check::new("clock", level, listed(&far), "synchronise the clocks of these nodes and of this one")
}

fn peers(vitals: &Vitals) -> Check {
    let count = vitals.peers.len();
    let named = |wanted: &dyn Fn(&Peer) -> bool| -> Vec<String> {
        vitals.peers.iter().filter(|peer| wanted(peer)).map(|peer| peer.name.clone()).collect()
    };
    let (down, quarantined) = (named(&|peer| !peer.reachable), named(&|peer| peer.quarantined));
    let mut detail = format!("{} of {count} can be reached", count - down.len());
    if down.is_empty() && quarantined.is_empty() {
        return Check::ok("peers", detail);
    }
    for (what, names) in [("unreachable", &down), ("quarantined", &quarantined)] {
        if !names.is_empty() {
            detail = format!("{detail}; {what}: {}", listed(names));
        }
    }
    let advice = if quarantined.is_empty() {
        "restart the unreachable nodes, or check the network"
    } else {
        "take quarantined nodes out of service: their stores were rolled back, or they are running twice. \
         Replace each with `symbolon member replace`"
    };
    Check::new("peers", Level::Failure, detail, advice)
}

fn releases(vitals: &Vitals) -> Check {
    let own = env!("CARGO_PKG_VERSION");
    let said = || vitals.peers.iter().filter_map(|peer| Some((peer, &peer.said.as_ref()?.0)));
    let old: Vec<String> = said()
        .filter(|(_, status)| status.state_version < vitals.state_version)
        .map(|(peer, status)| format!("{} ({})", peer.name, status.release))
        .collect();
    let state_version = vitals.state_version;
    if !old.is_empty() {
        let detail = format!("too old for state version {state_version}: {}", listed(&old));
        return Check::new("releases", Level::Failure, detail, "upgrade them");
    }
    let other: Vec<String> = said()
        .filter(|(_, status)| status.release != own)
        .map(|(peer, status)| format!("{} {}", peer.name, status.release))
        .collect();
    if other.is_empty() {
        return Check::ok("releases", format!("{own} everywhere, state version {state_version}"));
    }
    let detail = format!("this node {own}; others: {}; state version {state_version}", listed(&other));
    Check::new("releases", Level::Warning, detail, "finish the upgrade: all nodes should run one release")
}

fn members(vitals: &Vitals) -> Check {
    let part = if vitals.is_voter { "voter" } else { "learner" };
    let detail = format!("{part}; {} voters, membership version {}", vitals.voters, vitals.membership);
    if !vitals.admitted && vitals.started {
        let detail = "this store has no start certificate: the node cannot participate";
        return Check::new(
            "members",
            Level::Failure,
            detail,
            "the disk was lost or replaced: see docs/operating/recovery.md",
        );
    }
    if !vitals.started {
        let advice = "start every voter listed in the genesis file";
        return Check::new("members", Level::Failure, "the cluster has not started", advice);
    }
    if vitals.voters < 3 || vitals.voters.is_multiple_of(2) {
        return Check::new(
            "members",
            Level::Warning,
            detail,
            "use three, five or seven voters for the best fault tolerance",
        );
    }
    Check::ok("members", detail)
}

fn leader(vitals: &Vitals) -> Check {
    match &vitals.leader {
        Some(leader) => Check::ok("leader", format!("{leader} in term {}; this node is {}", vitals.term, vitals.role)),
        None => {
            let Vitals { voters, voters_reachable, role, .. } = vitals;
            let detail = format!("none; {voters_reachable} of {voters} voters can be reached, this node is {role}");
            Check::new("leader", Level::Failure, detail, "bring back a majority of the voters")
        }
    }
}

fn applied(vitals: &Vitals) -> Check {
    let at = format!("index {}", vitals.applied);
    let Some(behind) = vitals.behind else {
        return Check::new("applied", Level::Warning, format!("{at}; no leader to compare with"), "");
    };
    let level = level(behind, limits::LAG_WARN_ENTRIES, limits::LAG_FAIL_ENTRIES);
    let advice = "check this node's disk and network if it does not catch up";
    graded("applied", level, format!("{at}, {behind} entries behind the leader"), advice)
}

fn state_time(vitals: &Vitals) -> Check {
    let behind = vitals.now_ms.saturating_sub(vitals.state_ms);
    if vitals.started && behind > limits::STATE_BEHIND_MS {
        let detail = format!("{} s behind the clock of this node", behind / 1000);
        let advice = "the leader should commit an entry every minute: check the leader and the clocks";
        return Check::new("state_time", Level::Failure, detail, advice);
    }
    Check::ok("state_time", "state time is advancing")
}

fn keys(vitals: &Vitals) -> Check {
    let named = |wanted: &dyn Fn(i64) -> bool| -> Vec<String> {
        vitals.margins.iter().filter(|key| wanted(key.margin)).map(|key| key.key.to_string()).collect()
    };
    let (below, at) = (named(&|margin| margin < 0), named(&|margin| margin == 0));
    let mut detail = format!("{} active or suspended", vitals.margins.len());
    if !vitals.all_keys {
        detail.push_str(" (only the first keys by name were checked)");
    }
    for (what, names) in [("below the threshold", &below), ("with no holder to spare", &at)] {
        if !names.is_empty() {
            detail = format!("{detail}; {} {what}: {}", names.len(), listed(names));
        }
    }
    let level = match (below.is_empty(), at.is_empty()) {
        (false, _) => Level::Failure,
        (true, false) => Level::Warning,
        (true, true) => Level::Ok,
    };
    graded(
        "keys",
        level,
        detail,
        "restore the holders listed by `symbolon status`, or add holders with `symbolon key reshare`",
    )
}

fn usage_log(vitals: &Vitals) -> Check {
    let percent = vitals.usage_bytes.saturating_mul(100) / vitals.usage_max_bytes.max(1);
    let detail = format!("{percent} % of {} MiB", vitals.usage_max_bytes >> 20);
    let level = level(percent, USAGE_WARN_PERCENT, USAGE_FAIL_PERCENT);
    graded("usage_log", level, detail, "raise usage_log_max_mib: a full log stops the node from signing")
}

fn freshness(vitals: &Vitals) -> Check {
    let Freshness { age_ms, staleness_ms, fresh, liars } = &vitals.lease;
    if !liars.is_empty() {
        let detail = format!("equivocating voters: {}", listed(liars));
        return Check::new("freshness", Level::Failure, detail, "replace them; `symbolon status` shows the proof");
    }
    let Some(allowed) = staleness_ms else {
        return Check::ok("freshness", "this node holds no share and needs no lease");
    };
    let detail = match age_ms {
        Some(age) => format!("confirmed by a majority {age} ms ago; {allowed} ms are allowed"),
        None => "not confirmed by a majority since start-up".to_owned(),
    };
    // A lease that lapsed a moment ago is renewed when a request needs it.
    let lapsed = age_ms.is_some_and(|age| age < allowed.saturating_mul(LAPSES));
    let level = match (*fresh, lapsed) {
        (true, _) => Level::Ok,
        (false, true) => Level::Warning,
        (false, false) => Level::Failure,
    };
    graded("freshness", level, detail, "this node cannot sign until it reaches a majority of the voters")
}

fn disk_sync(took: Duration) -> Check {
    let ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
    let detail = format!("a synced write takes {:.1} ms", took.as_secs_f64() * 1000.0);
    let level = level(ms, limits::SYNC_WARN_MS, limits::SYNC_FAIL_MS);
    graded("disk_sync", level, detail, "move the store to a faster or less busy disk")
}

fn shares(opened: usize, shut: &[String], stale: &[String]) -> Check {
    let detail = format!("{opened} can be opened");
    if !shut.is_empty() {
        let detail = format!("{detail}; {} cannot: {}", shut.len(), listed(shut));
        let advice = "check the disk and the slot file; each affected key has one holder fewer";
        return Check::new("shares", Level::Failure, detail, advice);
    }
    if !stale.is_empty() {
        let detail = format!("{detail}; {} missed a refresh or resharing: {}", stale.len(), listed(stale));
        return Check::new("shares", Level::Warning, detail, "the node requests new shares automatically");
    }
    Check::ok("shares", detail)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
