//! Whether the members have room to use their shares: disk space, the usage log and the clock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits::{DISK_FAIL_BYTES, DISK_WARN_BYTES};
use symbolon_protocol::peer::{Capacity, CapacityAnswer, PeerCall};
use symbolon_protocol::readiness::Impact;
use symbolon_protocol::wire::encode;

use crate::core::conditions::{Condition, Problem};
use crate::core::consensus::diagnosis::clock_jump;
use crate::core::consensus::{Consensus, Members, Peers};
use crate::core::context::NodeContext;
use crate::core::holder::Holder;
use crate::core::holder::recorder::{UsageRecorder, disk_full};
use crate::core::types::{DISK_RESERVE_BYTES, Platform};

/// How long the peers' answers are reused. Anyone may ask for readiness, so this also limits the calls.
const VALID_MS: u64 = 1_000;
const TIMEOUT: Duration = Duration::from_millis(300);

type Reports = BTreeMap<NodeId, Capacity>;

/// Asks the peers only when somebody looks at this node's health.
pub(super) struct Capacities<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    usage: Arc<UsageRecorder<P>>,
    /// With the boot time of the last round. Locked during a round, so that concurrent callers share it.
    reports: tokio::sync::Mutex<(Option<u64>, Reports)>,
}

impl<P: Platform> Capacities<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>) -> Arc<Self> {
        let Consensus { cx, members, peers, .. } = consensus.clone();
        Arc::new(Self { cx, members, peers, usage: Arc::clone(&holder.usage), reports: Default::default() })
    }

    pub(super) fn own(&self) -> Capacity {
        self.usage.capacity()
    }

    /// The problems of this node and of the reachable peers. Peers of earlier releases report none.
    pub(super) async fn problems(&self) -> Vec<Problem> {
        let judge = |node, capacity: &Capacity| problems(node, &self.members.name_of(node), capacity);
        let relayed = self.reports().await.into_iter().flat_map(|(node, capacity)| judge(node, &capacity));
        // This node's own jump is among the causes that consensus knows.
        let own = judge(self.cx.me, &self.own()).into_iter().filter(|one| one.condition != Condition::ClockJump);
        own.chain(relayed.map(|problem| Problem { is_relayed: true, ..problem })).collect()
    }

    async fn reports(&self) -> Reports {
        let mut last = self.reports.lock().await;
        if last.0.is_none_or(|at_ms| self.cx.boot_ms().saturating_sub(at_ms) >= VALID_MS) {
            let mut asked = Vec::new();
            for node in self.members.others() {
                if self.peers.is_reachable(node) {
                    asked.push(self.ask(node, last.1.get(&node).copied()));
                }
            }
            let reports = join_all(asked).await.into_iter().flatten().collect();
            *last = (Some(self.cx.boot_ms()), reports);
        }
        last.1.clone()
    }

    /// Without an answer the earlier one stands, so that a slow peer's problem does not seem to end.
    async fn ask(&self, node: NodeId, earlier: Option<Capacity>) -> Option<(NodeId, Capacity)> {
        match self.peers.call_encoded(node, encode(&PeerCall::Capacity), TIMEOUT).await {
            Ok(CapacityAnswer::Capacity(capacity)) => Some((node, capacity)),
            _ => Some((node, earlier?)),
        }
    }
}

/// Every stage that a node's resources have reached.
pub(super) fn problems(node: NodeId, name: &str, capacity: &Capacity) -> Vec<Problem> {
    let &Capacity { disk_free_bytes: free, usage_log_bytes: used, usage_log_max_bytes: max, .. } = capacity;
    let disk_low = (free < DISK_WARN_BYTES).then(|| {
        let free_mib = free >> 20;
        let reserve_mib = DISK_RESERVE_BYTES >> 20;
        let detail = format!("{name} has {free_mib} MiB of free disk space, and stops signing below {reserve_mib} MiB");
        let is_urgent = free < DISK_FAIL_BYTES;
        Problem { weight: is_urgent.into(), ..Problem::new(Condition::DiskLow, detail).failing_if(is_urgent) }
    });
    let over = |percent: u64, condition| {
        let detail = format!("the usage log of {name} is over {percent} %, and signing stops when it is full");
        (usage_percent(capacity) >= percent).then(|| Problem::new(condition, detail))
    };
    let log_full = (used >= max).then(|| {
        let detail = format!("the usage log of {name} has reached its limit of {} MiB, so it does not sign", max >> 20);
        Problem::new(Condition::UsageLogFull, detail)
    });
    let all = [
        capacity.clock_jump_ms.map(|ahead_ms| clock_jump(&format!("the system clock of {name}"), ahead_ms)),
        disk_low,
        (free < DISK_RESERVE_BYTES).then(|| disk_full(name)),
        over(80, Condition::UsageLogFilling),
        over(95, Condition::UsageLogNearlyFull).map(|problem| problem.failing_if(true)),
        log_full,
    ];
    all.into_iter().flatten().map(|problem| problem.on(node, name)).collect()
}

pub(super) fn usage_percent(capacity: &Capacity) -> u64 {
    capacity.usage_log_bytes.saturating_mul(100) / capacity.usage_log_max_bytes.max(1)
}

/// The nodes that are up but refuse to use their shares.
#[derive(Debug, Default)]
pub(super) struct Stopped {
    pub(super) for_keys: BTreeSet<NodeId>,
    /// A full usage log keeps a reserve for the log key.
    pub(super) for_log_key: BTreeSet<NodeId>,
}

impl Stopped {
    pub(super) fn of<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> Self {
        let mut stopped = Self::default();
        for problem in problems.into_iter().filter(|problem| problem.condition.spec().impact == Impact::HolderStopped) {
            stopped.for_keys.extend(problem.node);
            stopped.for_log_key.extend(problem.node.filter(|_| problem.condition != Condition::UsageLogFull));
        }
        stopped
    }
}
