//! Readiness: the causes for which this node cannot serve requests.
//!
//! `status`, `doctor`, `symbolond ready`, `/readyz`, the metrics and the alarms all report this one list. To add a cause,
//! push it in [`Readiness::causes`] and describe it in `docs/operating/monitoring.md`.

use std::sync::Arc;
use std::time::Duration;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::limits;
use symbolon_protocol::readiness::{Cause, span};

use super::usage_log;
use crate::core::consensus::{Consensus, Members, Replica};
use crate::core::context::NodeContext;
use crate::core::holder::Holder;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::types::Platform;

/// How long the result of a probe of the leader is reused. Anyone may ask for readiness, so this also limits probes.
const PROBE_VALID_MS: u64 = 1_000;
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);

pub(crate) struct Readiness<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    replica: Arc<Replica<P>>,
    usage: Arc<UsageRecorder<P>>,
    /// The boot time at which the last probe failed. Locked during a probe, so that concurrent callers share it.
    probe_failed_ms: tokio::sync::Mutex<Option<u64>>,
}

impl<P: Platform> Readiness<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>) -> Arc<Self> {
        let Consensus { cx, members, replica, .. } = consensus.clone();
        Arc::new(Self {
            cx,
            members,
            replica,
            usage: Arc::clone(&holder.usage),
            probe_failed_ms: tokio::sync::Mutex::default(),
        })
    }

    /// Empty if the node is ready.
    pub(crate) async fn causes(&self) -> Result<Vec<Cause>, Refusal> {
        let mut causes = self.replica.causes()?;
        // These would only be symptoms of the causes above.
        if causes.is_empty() {
            causes.extend(if self.leader_commits().await {
                self.state_behind()?
            } else {
                Some(self.replica.cannot_commit())
            });
        }
        causes.extend(usage_log::cause(&self.members.name_of(self.cx.me), self.usage.log().fill()));
        Ok(causes)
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

    fn state_behind(&self) -> Result<Option<Cause>, Refusal> {
        let clocks = self.replica.clocks()?;
        let behind_ms = clocks.now_ms.saturating_sub(clocks.state_ms);
        Ok((behind_ms > limits::STATE_BEHIND_MS).then(|| {
            let detail = format!("replicated state time is {} behind this node's clock", span(behind_ms));
            Cause::new(
                "state_time_behind",
                detail,
                "correct the clock if it is wrong, or wait for the node to catch up",
            )
        }))
    }
}
