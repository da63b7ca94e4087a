//! Entries that the cluster proposes by itself when they are due.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::OperationId;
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

/// Starts scheduled operations, expires attempts and advances state time.
pub(crate) struct Scheduler<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    /// Where the search for expired attempts continues.
    expired: Mutex<Option<OperationId>>,
}

impl<P: Platform> Scheduler<P> {
    pub(super) fn new(consensus: &Consensus<P>) -> Arc<Self> {
        let Consensus { cx, replica, .. } = consensus.clone();
        Arc::new(Self { cx, replica, expired: Mutex::default() })
    }

    /// Starts what is due by schedule: the leader at once, the others when it does not.
    pub(crate) async fn start_due(&self) -> Result<(), Refusal> {
        let tables = self.cx.tables();
        let patience = if self.replica.is_leader() { 0 } else { LEADER_FIRST_MS };
        let now = self.cx.now_ms().saturating_sub(patience);
        let refreshes = due_refreshes(&tables, now, limits::SCHEDULED_AT_ONCE).or_stop(&self.cx)?;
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

    /// As the leader, expires overdue attempts and advances state time.
    pub(crate) async fn tick(&self) -> Result<(), Refusal> {
        let (tables, now) = (self.cx.tables(), self.cx.now_ms());
        let cluster = records::cluster(&tables).or_stop(&self.cx)?;
        let after = *lock(&self.expired);
        for operation in next_operations(&tables, after.as_ref(), ATTEMPTS).or_stop(&self.cx)? {
            *lock(&self.expired) = Some(operation.ceremony.operation);
            if now > operation.deadline_ms {
                let (operation, epoch) = (operation.ceremony.operation, operation.ceremony.epoch);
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
