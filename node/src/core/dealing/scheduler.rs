//! Entries that the cluster proposes by itself when they are due.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{KeyId, KeyVersion, OperationId};
use symbolon_protocol::internal::import::pending_imports;
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::state::{
    due_refreshes, due_rotations, due_schedules, next_destruction, next_operations, records,
};

use crate::core::consensus::Consensus;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;

/// Followers start what is due only when the leader has not done so for this long, milliseconds.
const LEADER_FIRST_MS: u64 = 30_000;
/// Scheduled actions that are started in one round.
const SCHEDULES: usize = 64;
/// Attempts checked for expiry in one round.
const ATTEMPTS: usize = 256;

/// While keys are in use, scheduled refreshes start one at a time and this far apart, milliseconds.
const REFRESH_SPACING_MS: u64 = 100;
/// Keys count as in use for this long after the last use, milliseconds.
const IN_USE_MS: u64 = 2_000;
/// The leader counts as working through a backlog for this long after a redistribution began, milliseconds.
const UNDER_WAY_MS: u64 = 1_000;
/// While the leader works through a backlog, a follower starts only the most overdue refresh, this often, in case the
/// leader withholds it. Milliseconds.
const FOLLOWER_SPACING_MS: u64 = 5_000;

/// Spreads scheduled refreshes out, so that they do not delay signing.
#[derive(Default)]
struct Pacer {
    uses: u64,
    /// The boot time until which keys count as in use.
    in_use_until_ms: u64,
    /// The boot time at which this node last started a refresh.
    started_ms: Option<u64>,
    /// The boot time at which any redistribution last began.
    seen_ms: Option<u64>,
}

impl Pacer {
    /// How many refreshes may start now, given the node's count of uses.
    fn allowance(&mut self, is_leader: bool, uses: u64, now_ms: u64) -> usize {
        if std::mem::replace(&mut self.uses, uses) != uses {
            self.in_use_until_ms = now_ms.saturating_add(IN_USE_MS);
        }
        let is_within = |at_ms: Option<u64>, span_ms| at_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < span_ms);
        let spacing_ms = if !is_leader && is_within(self.seen_ms, UNDER_WAY_MS) {
            FOLLOWER_SPACING_MS
        } else if now_ms < self.in_use_until_ms {
            REFRESH_SPACING_MS
        } else {
            return limits::SCHEDULED_AT_ONCE;
        };
        usize::from(!is_within(self.started_ms, spacing_ms))
    }
}

/// Starts scheduled operations, expires attempts and advances state time.
pub(crate) struct Scheduler<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    /// Where the search for expired attempts continues.
    expired: Mutex<Option<OperationId>>,
    pacer: Mutex<Pacer>,
}

impl<P: Platform> Scheduler<P> {
    pub(super) fn new(consensus: &Consensus<P>) -> Arc<Self> {
        let Consensus { cx, replica, .. } = consensus.clone();
        Arc::new(Self { cx, replica, expired: Mutex::default(), pacer: Mutex::default() })
    }

    /// Starts what is due by schedule: the leader at once, the others when it does not.
    pub(crate) async fn start_due(&self) -> Result<(), Refusal> {
        let tables = self.cx.tables();
        let delay_ms = if self.replica.is_leader() { 0 } else { LEADER_FIRST_MS };
        let now = self.cx.now_ms().saturating_sub(delay_ms);
        let refreshes = self.paced_refreshes(now)?;
        let refreshes = refreshes.into_iter().map(|(key, version)| ("refresh", key, Payload::Refresh { key, version }));
        let rotations = due_rotations(&tables, now).or_stop(&self.cx)?;
        let rotations = rotations.into_iter().map(|(key, version)| ("rotation", key, Payload::Rotate { key, version }));
        let actions = due_schedules(&tables, now, SCHEDULES).or_stop(&self.cx)?;
        let actions = actions.into_iter().map(|(key, number)| ("action", key, Payload::Scheduled { key, number }));
        for (what, key, payload) in refreshes.chain(rotations).chain(actions) {
            match self.replica.propose(&payload, Duration::from_secs(3)).await {
                Ok((index, Outcome::Missed { number, why, again, .. })) => {
                    tracing::warn!(index, %key, number, %why, again, "scheduled action could not run when due");
                }
                Ok((index, outcome)) => tracing::info!(index, %key, ?outcome, "scheduled {what} committed"),
                Err(refusal) if refusal.code == ErrorCode::NoQuorum => return Ok(()),
                Err(refusal) => tracing::warn!(%key, %refusal, "failed to commit scheduled {what}"),
            }
        }
        Ok(())
    }

    /// Notes that a redistribution has begun, which followers take as a sign that the leader is starting refreshes.
    pub(crate) fn on_redistributing(&self) {
        lock(&self.pacer).seen_ms = Some(self.cx.boot_ms());
    }

    /// The refreshes that are due by `now_ms` and whose turn it is.
    fn paced_refreshes(&self, now_ms: u64) -> Result<Vec<(KeyId, KeyVersion)>, Refusal> {
        let mut pacer = lock(&self.pacer);
        let boot_ms = self.cx.boot_ms();
        let allowance =
            pacer.allowance(self.replica.is_leader(), self.cx.counters.uses.load(Ordering::Relaxed), boot_ms);
        let due = due_refreshes(&self.cx.tables(), now_ms, allowance).or_stop(&self.cx)?;
        if !due.is_empty() {
            pacer.started_ms = Some(boot_ms);
            let cx = Arc::clone(&self.cx);
            P::spawn(async move {
                P::sleep(Duration::from_millis(REFRESH_SPACING_MS)).await;
                cx.wake.notify_one();
            });
        }
        Ok(due)
    }

    /// As the leader, expires overdue attempts and advances state time.
    pub(crate) async fn tick(&self) -> Result<(), Refusal> {
        let tables = self.cx.tables();
        let now = self.cx.now_ms();
        let cluster = records::cluster(&tables).or_stop(&self.cx)?;
        let after = *lock(&self.expired);
        let running = next_operations(&tables, after.as_ref(), ATTEMPTS).or_stop(&self.cx)?;
        if let Some(last) = running.last() {
            *lock(&self.expired) = Some(last.ceremony.operation);
        }
        for operation in running.into_iter().chain(pending_imports(&tables).or_stop(&self.cx)?) {
            if now > operation.deadline_ms {
                let epoch = operation.ceremony.epoch;
                let operation = operation.ceremony.operation;
                let _ = self.replica.propose_as_leader(&Payload::Expire { operation, epoch }).await;
            }
        }
        // A destruction that is due needs state time to reach it.
        let next = next_destruction(&tables, cluster.time_ms).or_stop(&self.cx)?;
        let old = now.saturating_sub(cluster.time_ms) >= limits::TICK_MS;
        if cluster.started && (old || next.is_some_and(|at| at <= now)) {
            let _ = self.replica.propose_as_leader(&Payload::Tick).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refreshes_are_spread_out_only_while_keys_are_in_use() {
        let mut pacer = Pacer::default();
        assert_eq!([0, 1].map(|uses| pacer.allowance(true, uses, 5)), [limits::SCHEDULED_AT_ONCE, 1]);
        pacer.started_ms = Some(5);
        let later = [REFRESH_SPACING_MS - 1, REFRESH_SPACING_MS, IN_USE_MS].map(|ms| pacer.allowance(true, 1, 5 + ms));
        assert_eq!(later, [0, 1, limits::SCHEDULED_AT_ONCE]);
    }

    #[test]
    fn a_follower_adds_little_while_refreshes_are_under_way() {
        let allowance = |seen_ms, now_ms| {
            Pacer { started_ms: Some(0), seen_ms: Some(seen_ms), ..Pacer::default() }.allowance(false, 0, now_ms)
        };
        assert_eq!([FOLLOWER_SPACING_MS - 1, FOLLOWER_SPACING_MS].map(|ms| allowance(ms, ms)), [0, 1]);
        assert_eq!(allowance(0, UNDER_WAY_MS), limits::SCHEDULED_AT_ONCE);
    }
}
