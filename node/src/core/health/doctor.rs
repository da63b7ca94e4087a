//! The self-examination behind `symbolon doctor`: vitals against their limits, disk latency, shares and the host.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::limits;
use symbolon_protocol::readiness::span;
use symbolon_protocol::schema::private;
use symbolon_protocol::state::secrets::store;
use symbolon_protocol::state::view::{Check, DoctorView, Level, Spent};

use super::inventory::{KeyInventory, KeySummary, Sharing};
use super::round_trip;
use super::vitals::{Freshness, Peer, Vitals, VitalsReader};
use crate::core::consensus::{Consensus, Members};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::shares::ShareStore;
use crate::core::holder::usage::FULL_ADVICE;
use crate::core::types::{Platform, REST, Surroundings};
use crate::store::{Batch, Column, Store};

const SYNC_SAMPLES: usize = 5;
const SHARES_PER_PAUSE: usize = 64;
const USAGE_WARN_PERCENT: u64 = 75;
/// A full usage log stops the node from signing.
const USAGE_FAIL_PERCENT: u64 = 95;
/// An expired lease becomes a failure at this multiple of its staleness bound.
const LEASE_FAIL_FACTOR: u64 = 10;
const SECRETS_WARN_PERCENT: u64 = 75;
const MAX_LISTED: usize = 8;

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
        inventory: Arc<KeyInventory<P>>,
        vitals: Arc<VitalsReader<P>>,
    ) -> Arc<Self> {
        let Consensus { cx, members, .. } = consensus.clone();
        Arc::new(Self { cx, members, shares: Arc::clone(&holder.shares), inventory, vitals })
    }

    pub(crate) async fn examine(&self) -> Result<DoctorView, Refusal> {
        let vitals = self.vitals.read().await?;
        let mut checks = check_vitals(&vitals);
        checks.push(disk_sync(self.sync_latency().await?));
        checks.push(self.own_shares().await?);
        checks.push(super::refresh::check(self.inventory.keys().await?.in_use(self.cx.now_ms())));
        checks.extend(vitals.backup.checks());
        checks.extend(secrets(store::size(&self.cx.tables()).or_stop(&self.cx)?));
        checks.extend(self.cx.surroundings.examine(self.members.current().members.get(&self.cx.me)).await);
        checks.truncate(limits::DOCTOR_CHECKS);
        Ok(DoctorView { node: self.cx.me, checks, spent: self.spent() })
    }

    /// CPU time.
    fn spent(&self) -> Spent {
        let (storage, all) = (self.cx.surroundings.storage_time(), self.cx.surroundings.process_time());
        let records = storage + Duration::from_nanos(self.cx.counters.usage_ns.load(Ordering::Relaxed));
        let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Spent { all_us: us(all), records_us: us(records) }
    }

    /// The median latency of a synced write.
    async fn sync_latency(&self) -> Result<Duration, Refusal> {
        let mut times = Vec::with_capacity(SYNC_SAMPLES);
        for _ in 0..SYNC_SAMPLES {
            let mut batch = Batch::default();
            batch.put(Column::Private, private::probe(), self.cx.now_ms().to_be_bytes().to_vec());
            let started = P::now();
            self.cx.store.write(batch).or_stop(&self.cx)?;
            self.cx.store.sync().await.or_stop(&self.cx)?;
            times.push(started.elapsed());
        }
        times.sort_unstable();
        Ok(times.get(SYNC_SAMPLES / 2).copied().unwrap_or_default())
    }

    /// Checks that this node's shares are present and can be unsealed.
    async fn own_shares(&self) -> Result<Check, Refusal> {
        let me = self.cx.me;
        let (summaries, now_ms) = (self.inventory.keys().await?, self.cx.now_ms());
        let mut all: Vec<(&KeySummary, &Sharing)> = Vec::new();
        for key in summaries.in_use(now_ms) {
            all.extend(key.sharings.iter().map(|sharing| (key, sharing)));
        }
        let named = |(key, sharing): &(&KeySummary, &Sharing)| match sharing.version == key.version {
            true => key.name.to_string(),
            false => format!("{} version {}", key.name, sharing.version),
        };
        // Healing needs a threshold of holders; with fewer, a missing share is lost.
        let missed = all.iter().copied().filter(|(_, sharing)| sharing.stale.contains(&me));
        let (stale, lost): (Vec<_>, Vec<_>) =
            missed.partition(|(_, sharing)| sharing.holders.len() >= sharing.threshold);
        let stale: Vec<String> = stale.iter().map(named).collect();
        let (mut opened, mut failed) = (0, lost.iter().map(named).collect::<Vec<_>>());
        all.retain(|(_, sharing)| sharing.holders.contains(&me));
        for (key, sharing) in all.into_iter().take(limits::DOCTOR_SHARES) {
            if self.share_opens(key, sharing)? {
                opened += 1;
            } else {
                failed.push(named(&(key, sharing)));
            }
            if (opened + failed.len()).is_multiple_of(SHARES_PER_PAUSE) {
                P::sleep(REST).await;
            }
        }
        Ok(shares(opened, &failed, &stale))
    }

    fn share_opens(&self, key: &KeySummary, sharing: &Sharing) -> Result<bool, Refusal> {
        let record = self.cx.version_record(&key.id, sharing.version).or_stop(&self.cx)?;
        // The opened share is zeroised at once.
        Ok(record.as_ref().and_then(|record| record.core()).is_none_or(|core| self.shares.read(core).is_ok()))
    }
}

/// The checks that need only the vitals.
fn check_vitals(vitals: &Vitals) -> Vec<Check> {
    [ready, clock, peers, round_trip::check, releases, members, leader, applied, state_time, keys, usage_log, freshness]
        .map(|check| check(vitals))
        .into()
}

fn ready(vitals: &Vitals) -> Check {
    if vitals.causes.is_empty() {
        return Check::ok("ready", "this node can serve requests");
    }
    let details = Vec::from_iter(vitals.causes.iter().map(|cause| format!("{}: {}", cause.code, cause.detail)));
    let mut advice = Vec::from_iter(vitals.causes.iter().map(|cause| cause.advice.as_str()));
    advice.dedup();
    Check::new("ready", Level::Failure, details.join("; "), advice.join("; "))
}

fn clock(vitals: &Vitals) -> Check {
    let describe = |peer: &Peer| {
        let ahead_ms = peer.ahead_ms.filter(|_| peer.reachable)?;
        let (ms, side) = (ahead_ms.unsigned_abs(), if ahead_ms < 0 { "behind" } else { "ahead" });
        Some((ms, format!("{} is {:.1} s {side}", peer.name, ms as f64 / 1000.0)))
    };
    let differences: Vec<(u64, String)> = vitals.peers.iter().filter_map(describe).collect();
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
    let reports = || vitals.peers.iter().filter_map(|peer| Some((&peer.name, peer.status.as_ref()?)));
    let old = reports().filter(|(_, status)| status.state_version < vitals.state_version);
    let old: Vec<String> = old.map(|(name, status)| format!("{name} ({})", status.release)).collect();
    let state_version = vitals.state_version;
    if !old.is_empty() {
        let detail = format!("too old for state version {state_version}: {}", listed(&old));
        return Check::new("releases", Level::Failure, detail, "upgrade them");
    }
    let other = reports().filter(|(_, status)| status.release != own);
    let other: Vec<String> = other.map(|(name, status)| format!("{name} {}", status.release)).collect();
    if other.is_empty() {
        return Check::ok("releases", format!("{own} everywhere, state version {state_version}"));
    }
    let detail = format!("this node {own}; others: {}; state version {state_version}", listed(&other));
    Check::new("releases", Level::Warning, detail, "finish the upgrade: all nodes should run one release")
}

fn members(vitals: &Vitals) -> Check {
    let role = if vitals.is_voter { "voter" } else { "learner" };
    let detail = format!("{role}; {} voters, membership version {}", vitals.voters, vitals.membership);
    if !vitals.admitted && vitals.started {
        let detail = "this store has no start certificate: the node cannot participate";
        let advice = "the disk was lost or replaced: see docs/operating/recovery.md";
        return Check::new("members", Level::Failure, detail, advice);
    }
    if !vitals.started {
        let advice = "start every voter listed in the genesis file";
        return Check::new("members", Level::Failure, "the cluster has not started", advice);
    }
    let level = if vitals.voters < 3 || vitals.voters.is_multiple_of(2) { Level::Warning } else { Level::Ok };
    graded("members", level, detail, "use three, five or seven voters for the best fault tolerance")
}

fn leader(vitals: &Vitals) -> Check {
    let Vitals { leader, term, role, voters, voters_reachable, .. } = vitals;
    if let Some(leader) = leader {
        return Check::ok("leader", format!("{leader} in term {term}; this node is {role}"));
    }
    let detail = format!("none; {voters_reachable} of {voters} voters can be reached, this node is {role}");
    Check::new("leader", Level::Failure, detail, "bring back a majority of the voters")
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
    let ahead = vitals.state_ms.saturating_sub(vitals.now_ms);
    if ahead > limits::STATE_AHEAD_MS {
        let detail = format!("{} ahead of the clock of this node", span(ahead));
        return Check::new(
            "state_time",
            Level::Failure,
            detail,
            "check the clocks, then run `symbolon cluster set-time`",
        );
    }
    unconfirmed_time(vitals.unconfirmed_ms).unwrap_or_else(|| Check::ok("state_time", "state time is advancing"))
}

/// The warning for long gaps in state time.
pub(super) fn unconfirmed_time(unconfirmed_ms: u64) -> Option<Check> {
    let detail = format!("state time skipped {}, through downtime or a wrong clock", span(unconfirmed_ms));
    let advice =
        "retention and scheduled destructions lag by that much; check the clocks, then run `symbolon cluster set-time`";
    (unconfirmed_ms > limits::UNCONFIRMED_WARN_MS).then(|| Check::new("state_time", Level::Warning, detail, advice))
}

fn keys(vitals: &Vitals) -> Check {
    let named = |wanted: &dyn Fn(i64) -> bool| -> Vec<String> {
        vitals.margins.iter().filter(|key| wanted(key.margin)).map(|key| key.key.to_string()).collect()
    };
    let (below, at) = (named(&|margin| margin < 0), named(&|margin| margin == 0));
    let mut detail = format!("{} active or suspended, or protecting data", vitals.margins.len());
    for (what, names) in [("below the threshold", &below), ("with no holder to spare", &at)] {
        if !names.is_empty() {
            detail = format!("{detail}; {} {what}: {}", names.len(), listed(names));
        }
    }
    let level = match vitals.margins.iter().map(|key| key.margin).min() {
        Some(..0) => Level::Failure,
        Some(0) => Level::Warning,
        _ => Level::Ok,
    };
    let advice = "restore the holders listed by `symbolon status`, or add holders with `symbolon key reshare`";
    graded("keys", level, detail, advice)
}

fn usage_log(vitals: &Vitals) -> Check {
    let percent = vitals.usage_bytes.saturating_mul(100) / vitals.usage_max_bytes.max(1);
    let detail = format!("{percent} % of {} MiB", vitals.usage_max_bytes >> 20);
    let level = level(percent, USAGE_WARN_PERCENT, USAGE_FAIL_PERCENT);
    graded("usage_log", level, detail, &format!("a full log stops the node from signing: {FULL_ADVICE}"))
}

fn freshness(vitals: &Vitals) -> Check {
    let Freshness { age_ms, staleness_ms, fresh, equivocators } = &vitals.lease;
    if !equivocators.is_empty() {
        let detail = format!("equivocating voters: {}", listed(equivocators));
        return Check::new("freshness", Level::Failure, detail, "replace them; `symbolon status` shows the proof");
    }
    let Some(allowed) = staleness_ms else {
        return Check::ok("freshness", "this node holds no share and needs no lease");
    };
    let detail = match age_ms {
        Some(age) => format!("confirmed by a majority {age} ms ago; {allowed} ms are allowed"),
        None => "not confirmed by a majority since start-up".to_owned(),
    };
    // A recently expired lease is renewed on demand.
    let recent = age_ms.is_some_and(|age| age < allowed.saturating_mul(LEASE_FAIL_FACTOR));
    let level = match (*fresh, recent) {
        (true, _) => Level::Ok,
        (false, true) => Level::Warning,
        (false, false) => Level::Failure,
    };
    graded("freshness", level, detail, "this node cannot sign until it reaches a majority of the voters")
}

/// A cluster without secrets has no such check.
fn secrets(bytes: u64) -> Option<Check> {
    let percent = bytes.saturating_mul(100) / limits::SECRETS_BYTES;
    let detail = format!("{percent} % of {} MiB", limits::SECRETS_BYTES >> 20);
    let advice = "at the limit no secret can be written, and a backup holds no more: delete secrets or old versions";
    (bytes > 0).then(|| graded("secrets", level(percent, SECRETS_WARN_PERCENT, u64::MAX), detail, advice))
}

fn disk_sync(took: Duration) -> Check {
    let ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
    let detail = format!("a synced write takes {:.1} ms", took.as_secs_f64() * 1000.0);
    let level = level(ms, limits::SYNC_WARN_MS, limits::SYNC_FAIL_MS);
    graded("disk_sync", level, detail, "move the store to a faster or less busy disk")
}

fn shares(opened: usize, failed: &[String], stale: &[String]) -> Check {
    let detail = format!("{opened} can be opened");
    if !failed.is_empty() {
        let detail = format!("{detail}; {} cannot: {}", failed.len(), listed(failed));
        let advice = "check the disk and the slot file; each affected key has one holder fewer";
        return Check::new("shares", Level::Failure, detail, advice);
    }
    if !stale.is_empty() {
        let detail = format!("{detail}; {} missed a refresh or resharing: {}", stale.len(), listed(stale));
        return Check::new("shares", Level::Warning, detail, "the node requests new shares automatically");
    }
    Check::ok("shares", detail)
}

fn level(value: u64, warn_above: u64, fail_above: u64) -> Level {
    if value > fail_above {
        Level::Failure
    } else if value > warn_above {
        Level::Warning
    } else {
        Level::Ok
    }
}

/// A check that carries its advice only if it did not pass.
fn graded(name: &str, level: Level, detail: String, advice: &str) -> Check {
    Check::new(name, level, detail, if level == Level::Ok { "" } else { advice })
}

/// Joins the first few names, and counts the rest.
pub(super) fn listed(names: &[String]) -> String {
    let shown = names.get(..names.len().min(MAX_LISTED)).unwrap_or_default().join(", ");
    match names.len().saturating_sub(MAX_LISTED) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
