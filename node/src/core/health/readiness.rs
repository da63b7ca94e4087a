//! Readiness: the causes for which this node cannot serve requests. Anyone may ask, so it is cheap.

use std::sync::Arc;
use std::time::Duration;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::internal::duration::format_rounded;
use symbolon_protocol::limits;
use symbolon_protocol::state::log_key::LOG_KEY;

use super::capacity::{Capacities, Stopped};
use super::inventory::KeyInventory;
use crate::core::conditions::{Condition, Problem, listed};
use crate::core::consensus::{Consensus, Members, Replica};
use crate::core::context::NodeContext;
use crate::core::types::Platform;

/// How long the result of a probe of the leader is reused. Anyone may ask for readiness, so this also limits probes.
const PROBE_VALID_MS: u64 = 1_000;
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);

pub(crate) struct Readiness<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    replica: Arc<Replica<P>>,
    inventory: Arc<KeyInventory<P>>,
    capacities: Arc<Capacities<P>>,
    /// The boot time at which the last probe failed. Locked during a probe, so that concurrent callers share it.
    probe_failed_ms: tokio::sync::Mutex<Option<u64>>,
}

impl<P: Platform> Readiness<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        inventory: Arc<KeyInventory<P>>,
        capacities: Arc<Capacities<P>>,
    ) -> Arc<Self> {
        let Consensus { cx, members, replica, .. } = consensus.clone();
        Arc::new(Self { cx, members, replica, inventory, capacities, probe_failed_ms: tokio::sync::Mutex::default() })
    }

    /// Empty if the node is ready.
    pub(crate) async fn causes(&self) -> Result<Vec<Problem>, Refusal> {
        let mut problems = self.problems().await?;
        problems.retain(Problem::is_cause);
        Ok(problems)
    }

    /// The causes, and the other problems that were found while looking for them.
    pub(super) async fn problems(&self) -> Result<Vec<Problem>, Refusal> {
        let mut problems = self.replica.causes()?;
        // These would only be symptoms of the causes above.
        if problems.is_empty() {
            problems.extend(if self.leader_commits().await {
                self.state_behind()?
            } else {
                Some(self.replica.cannot_commit())
            });
        }
        problems.extend(self.capacities.problems().await);
        if !problems.iter().any(Problem::is_cause) {
            problems.extend(self.no_usable_key(&Stopped::of(&problems)).await?);
        }
        Ok(problems)
    }

    /// While one key still works, traffic must keep coming.
    async fn no_usable_key(&self, stopped: &Stopped) -> Result<Option<Problem>, Refusal> {
        if stopped.for_keys.is_empty() {
            return Ok(None);
        }
        let summaries = self.inventory.keys().await?;
        let keys = summaries.in_use(self.cx.now_ms()).filter(|key| key.name.as_str() != LOG_KEY);
        let mut margins = self.inventory.margins(keys, stopped).map(|ranked| ranked.margin).peekable();
        let is_outage = margins.peek().is_some() && margins.all(|margin| margin < 0);
        let names = listed(stopped.for_keys.iter().map(|node| self.members.name_of(*node)));
        Ok(is_outage
            .then(|| Problem::new(Condition::NoUsableKey, format!("no key can be used without the shares of {names}"))))
    }

    /// Whether a majority confirms the leader, which is what it needs to commit.
    async fn leader_commits(&self) -> bool {
        let mut failed_ms = self.probe_failed_ms.lock().await;
        let is_recent = |at: Option<u64>| at.is_some_and(|at| self.cx.boot_ms().saturating_sub(at) < PROBE_VALID_MS);
        if is_recent(self.replica.leader_confirmed_ms()) {
            return true;
        }
        if is_recent(*failed_ms) {
            return false;
        }
        let confirmed = self.replica.leader_index(PROBE_TIMEOUT).await.is_some();
        *failed_ms = (!confirmed).then(|| self.cx.boot_ms());
        confirmed
    }

    fn state_behind(&self) -> Result<Option<Problem>, Refusal> {
        let clocks = self.replica.clocks()?;
        let behind_ms = clocks.now_ms.saturating_sub(clocks.state_ms);
        let detail = format!("replicated state time is {} behind this node's clock", format_rounded(behind_ms));
        Ok((behind_ms > limits::STATE_BEHIND_MS).then(|| Problem::new(Condition::StateTimeBehind, detail)))
    }
}
