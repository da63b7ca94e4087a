//! What the cluster does by itself when its time has come, and what is said of it before.

use std::collections::BTreeSet;
use std::time::Duration;

use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::KeyId;
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::state::{due_refreshes, due_rotations, due_schedules};

use super::types::{NodeTypes, Surroundings, Transport};
use super::{Core, lock};
use crate::store::Store;

/// Followers start what is due only when the leader has not done so for this long, milliseconds.
const LEADER_FIRST_MS: u64 = 30_000;
/// Scheduled actions that are started in one round.
const SCHEDULES: usize = 64;
/// Between two looks for warnings, milliseconds.
const WARN_MS: u64 = 60_000;

/// What was said in the log of this node, and when it looked last, boot time in milliseconds.
#[derive(Default)]
pub(crate) struct Warned {
    looked_ms: u64,
    said: BTreeSet<(KeyId, u64, &'static str)>,
}

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// Starts what is due by schedule: the leader at once, the others when it does not.
    pub(crate) async fn start_due(&self) -> Result<(), Refusal> {
        let tables = self.tables();
        let patience = if self.leads() { 0 } else { LEADER_FIRST_MS };
        let now = self.now_ms().saturating_sub(patience);
        let refreshes = due_refreshes(&tables, now, limits::SCHEDULED_AT_ONCE).map_err(|e| self.fail(&e))?;
        let refreshes = refreshes.into_iter().map(|(key, version)| ("refresh", key, Payload::Refresh { key, version }));
        let rotations = due_rotations(&tables, now).map_err(|e| self.fail(&e))?;
        let rotations = rotations.into_iter().map(|(key, version)| ("rotation", key, Payload::Rotate { key, version }));
        let actions = due_schedules(&tables, now, SCHEDULES).map_err(|e| self.fail(&e))?;
        let actions = actions.into_iter().map(|(key, number)| ("action", key, Payload::Scheduled { key, number }));
        for (what, key, payload) in refreshes.chain(rotations).chain(actions) {
            match self.propose(&payload, Duration::from_secs(3)).await {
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

    /// Says once in the log of the leader what is about to happen to keys.
    pub(crate) async fn warn(&self) -> Result<(), Refusal> {
        let now = self.boot_ms();
        {
            let mut warned = lock(&self.0.warned);
            if warned.looked_ms != 0 && now.saturating_sub(warned.looked_ms) < WARN_MS {
                return Ok(());
            }
            warned.looked_ms = now;
        }
        let (kept, now_ms) = (self.kept_keys().await?, self.now_ms());
        let mut current = BTreeSet::new();
        for key in &kept.keys {
            for warning in key.due.warnings(now_ms) {
                let what = (key.id, warning.at_ms, warning.what.name());
                current.insert(what);
                if !lock(&self.0.warned).said.contains(&what) {
                    tracing::warn!(key = %key.name, "key {}", warning.told(now_ms));
                }
            }
        }
        lock(&self.0.warned).said = current;
        Ok(())
    }
}
