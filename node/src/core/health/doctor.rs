//! The self-examination behind `symbolon doctor`: the problems, the measurements behind them, and probes that are too slow
//! to run all the time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::internal::duration::format_rounded;
use symbolon_protocol::limits;
use symbolon_protocol::schema::private;
use symbolon_protocol::state::view::{Check, DoctorView, Level, Spent};

use super::inventory::{KeyInventory, KeySummary, Sharing};
use super::vitals::{Freshness, Vitals, VitalsReader};
use super::{capacity, round_trip};
use crate::core::conditions::{Problem, listed, without_implied};
use crate::core::consensus::{Consensus, Members};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::disk::Scrub;
use crate::core::holder::Holder;
use crate::core::holder::shares::ShareStore;
use crate::core::types::{Environment, Platform, REST};
use crate::store::{Batch, Column, Store};

const READY: &str = "ready";
const SYNC_SAMPLES: usize = 5;
const SHARES_PER_PAUSE: usize = 64;
/// A scrub that took less than this is repeated for every examination.
const QUICK_SCRUB: Duration = Duration::from_millis(500);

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
        let mut probes = vec![disk_sync(self.sync_latency().await?), self.own_shares().await?];
        self.scrub_if_cheap().await;
        probes.push(super::refresh::check(self.inventory.keys().await?.in_use(self.cx.now_ms())));
        probes.extend(self.cx.env.examine(self.members.current().members.get(&self.cx.me)).await);
        let mut checks = checks(&self.vitals.read().await?, probes);
        checks.truncate(limits::DOCTOR_CHECKS);
        Ok(DoctorView { node: self.cx.me, checks, spent: self.spent() })
    }

    /// A large store is scrubbed only as often as a routine scrub may run. One that takes long is reported the next time.
    async fn scrub_if_cheap(&self) {
        let is_due = |last: Scrub| {
            last.took < QUICK_SCRUB || Duration::from_millis(self.cx.now_ms().abs_diff(last.finished_ms)) >= last.rest()
        };
        if self.cx.env.disk_health().last.is_none_or(is_due) {
            self.cx.await_scrub(self.cx.env.request_scrub()).await;
        }
    }

    /// CPU time.
    fn spent(&self) -> Spent {
        let storage = self.cx.env.storage_time();
        let all = self.cx.env.process_time();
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
        let summaries = self.inventory.keys().await?;
        let now_ms = self.cx.now_ms();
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
        let mut opened = 0;
        let lost = Vec::from_iter(lost.iter().map(named));
        all.retain(|(_, sharing)| sharing.holders.contains(&me));
        for (tried, (key, sharing)) in (1..=limits::DOCTOR_SHARES).zip(all) {
            // A failure becomes the problem `shares_unreadable`.
            opened += usize::from(self.share_opens(key, sharing)?);
            if tried.is_multiple_of(SHARES_PER_PAUSE) {
                P::sleep(REST).await;
            }
        }
        Ok(shares(opened, &lost, &stale))
    }

    fn share_opens(&self, key: &KeySummary, sharing: &Sharing) -> Result<bool, Refusal> {
        let record = self.cx.version_record(&key.id, sharing.version).or_stop(&self.cx)?;
        // The opened share is zeroised at once.
        Ok(record.as_ref().and_then(|record| record.core()).is_none_or(|core| self.shares.read(core).is_ok()))
    }
}

/// Every check: the measurements and probes, each with the problems that belong to it.
pub(super) fn checks(vitals: &Vitals, probes: Vec<Check>) -> Vec<Check> {
    let measurements = [ready, clock, peers, round_trip, releases, members, leader, applied, state_time, keys];
    let mut checks = Vec::from(measurements.map(|check| check(vitals)));
    checks.extend([usage_log, disk_space, freshness].map(|check| check(vitals)));
    checks.extend(vitals.keys.backup.checks().into_iter().chain(secrets(vitals)).chain(store(vitals)).chain(probes));

    // Each peer reports its own problems.
    let problems = Vec::from_iter(vitals.problems().into_iter().filter(|problem| !problem.is_relayed));
    let mut by_check = BTreeMap::<&str, Vec<&Problem>>::new();
    for problem in without_implied(&problems) {
        by_check.entry(problem.condition.spec().check).or_default().push(problem);
    }
    // The causes of unreadiness are listed separately, with their codes.
    by_check.remove(READY);
    for (name, problems) in by_check {
        match checks.iter_mut().find(|check| check.name == name) {
            Some(check) => *check = with_problems(check, &problems),
            None => checks.push(with_problems(&Check::ok(name, ""), &problems)),
        }
    }
    checks
}

fn with_problems(check: &Check, problems: &[&Problem]) -> Check {
    let level = problems.iter().map(|problem| problem.level).fold(check.level, Level::max);
    let detail = joined([check.detail.clone()].into_iter().chain(problems.iter().map(|problem| problem.described())));
    let advice = joined(problems.iter().map(|problem| problem.advice.clone()).chain([check.advice.clone()]));
    Check::new(&check.name, level, detail, advice)
}

fn joined(texts: impl Iterator<Item = String>) -> String {
    let mut texts = Vec::from_iter(texts.filter(|text| !text.is_empty()));
    texts.dedup();
    texts.join("; ")
}

fn ready(vitals: &Vitals) -> Check {
    let causes = Vec::from_iter(vitals.readiness.iter().filter(|problem| problem.is_cause()).map(Problem::to_cause));
    if causes.is_empty() {
        return Check::ok(READY, "this node can serve requests");
    }
    let detail = joined(causes.iter().map(|cause| format!("{}: {}", cause.code, cause.detail)));
    Check::new(READY, Level::Failure, detail, joined(causes.into_iter().map(|cause| cause.advice)))
}

fn clock(vitals: &Vitals) -> Check {
    let offsets = Vec::from_iter(vitals.clock_offsets().map(|(_, ms)| ms.unsigned_abs()));
    match offsets.iter().max() {
        None if !vitals.peers.is_empty() => Check::new("clock", Level::Warning, "no peer clock to compare with", ""),
        worst => Check::ok("clock", format!("within {} ms of {} peers", worst.unwrap_or(&0), offsets.len())),
    }
}

fn peers(vitals: &Vitals) -> Check {
    let reachable = vitals.peers.iter().filter(|peer| peer.reachable).count();
    Check::ok("peers", format!("{reachable} of {} can be reached", vitals.peers.len()))
}

fn round_trip(vitals: &Vitals) -> Check {
    let (longest_ms, detail) = round_trip::longest(vitals).unwrap_or((0, "no peer to measure".to_owned()));
    // Beyond the limit, the problem has the measurement.
    Check::ok("round_trip", if longest_ms > vitals.max_round_trip_ms { "" } else { &detail })
}

fn releases(vitals: &Vitals) -> Check {
    let own = env!("CARGO_PKG_VERSION");
    let reports = || vitals.peers.iter().filter_map(|peer| Some((&peer.name, peer.status.as_ref()?)));
    let old = reports().filter(|(_, status)| status.state_version < vitals.state_version);
    let old: Vec<String> = old.map(|(name, status)| format!("{name} ({})", status.release)).collect();
    let state_version = vitals.state_version;
    if !old.is_empty() {
        let detail = format!("too old for state version {state_version}: {}", listed(old.iter()));
        return Check::new("releases", Level::Failure, detail, "upgrade them");
    }
    let other = reports().filter(|(_, status)| status.release != own);
    let other: Vec<String> = other.map(|(name, status)| format!("{name} {}", status.release)).collect();
    if other.is_empty() {
        return Check::ok("releases", format!("{own} everywhere, state version {state_version}"));
    }
    let detail = format!("this node {own}; others: {}; state version {state_version}", listed(other.iter()));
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
    match vitals.behind {
        Some(behind) => Check::ok("applied", format!("{at}, {behind} entries behind the leader")),
        None => Check::new("applied", Level::Warning, format!("{at}; no leader to compare with"), ""),
    }
}

/// Without a leader a lag is only a symptom, so readiness leaves it out; this check still fails.
fn state_time(vitals: &Vitals) -> Check {
    let behind_ms = vitals.now_ms.saturating_sub(vitals.state_ms);
    let level = if vitals.started && behind_ms > limits::STATE_BEHIND_MS { Level::Failure } else { Level::Ok };
    let advice = "the leader should commit an entry every minute: check the leader and the clocks";
    graded("state_time", level, format!("last advanced {} ago", format_rounded(behind_ms)), advice)
}

fn keys(vitals: &Vitals) -> Check {
    Check::ok("keys", format!("{} active or suspended, or protecting data", vitals.keys.margins.len()))
}

fn usage_log(Vitals { capacity, .. }: &Vitals) -> Check {
    Check::ok(
        "usage_log",
        format!("{} % of {} MiB", capacity::usage_percent(capacity), capacity.usage_log_max_bytes >> 20),
    )
}

fn disk_space(vitals: &Vitals) -> Check {
    Check::ok("disk_space", format!("{} MiB are free in the data directory", vitals.capacity.disk_free_bytes >> 20))
}

fn freshness(vitals: &Vitals) -> Check {
    let detail = match vitals.lease {
        Freshness { staleness_ms: None, .. } => "this node holds no share and needs no lease".to_owned(),
        Freshness { age_ms: None, .. } => "not confirmed by a majority since start-up".to_owned(),
        Freshness { age_ms: Some(age), staleness_ms: Some(allowed), .. } => {
            format!("confirmed by a majority {age} ms ago; {allowed} ms are allowed")
        }
    };
    Check::ok("freshness", detail)
}

/// There is no such check before the first scrub has finished.
fn store(vitals: &Vitals) -> Option<Check> {
    let age_ms = vitals.now_ms.saturating_sub(vitals.disk.last?.finished_ms);
    Some(match &vitals.disk.unfinished {
        Some(cause) => {
            let detail = format!("the last scrub could not finish: {cause}");
            Check::new("store", Level::Warning, detail, "raise the limit on open files or memory")
        }
        None => Check::ok("store", format!("read from the disk {} ago", format_rounded(age_ms))),
    })
}

/// A cluster without secrets has no such check.
fn secrets(vitals: &Vitals) -> Option<Check> {
    let detail = format!("{} % of {} MiB", vitals.secrets_percent(), limits::SECRETS_BYTES >> 20);
    (vitals.secrets_bytes > 0).then(|| Check::ok("secrets", detail))
}

fn disk_sync(took: Duration) -> Check {
    let ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
    let detail = format!("a synced write takes {:.1} ms", took.as_secs_f64() * 1000.0);
    let level = level(ms, limits::SYNC_WARN_MS, limits::SYNC_FAIL_MS);
    graded("disk_sync", level, detail, "move the store to a faster or less busy disk")
}

fn shares(opened: usize, lost: &[String], stale: &[String]) -> Check {
    let detail = format!("{opened} can be opened");
    if !lost.is_empty() {
        let detail = format!("{detail}; {} are lost: {}", lost.len(), listed(lost.iter()));
        let advice = "check the disk and the slot file; each affected key has one holder fewer";
        return Check::new("shares", Level::Failure, detail, advice);
    }
    if !stale.is_empty() {
        let detail = format!("{detail}; {} missed a refresh or resharing: {}", stale.len(), listed(stale.iter()));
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

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
