//! Assesses the node periodically, and records the problems that begin or end as findings.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::events::alarm::{Alarm, Alarms};
use symbolon_protocol::events::{Event, Kind, Severity};
use symbolon_protocol::id::KeyId;
use symbolon_protocol::state::proposals;
use symbolon_protocol::table::{StoreFault, Tables};

use super::findings::Findings;
use super::inventory::KeyInventory;
use super::vitals::VitalsReader;
use crate::core::conditions::Problem;
use crate::core::consensus::{Consensus, Members, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;

const WARNING_INTERVAL_MS: u64 = 60_000;
const INTERVAL: Duration = Duration::from_secs(10);

/// The key warnings already logged, and the boot time of the last check.
#[derive(Default)]
struct LoggedWarnings {
    checked_ms: u64,
    warnings: BTreeSet<(KeyId, u64, &'static str)>,
}

pub(crate) struct AlarmMonitor<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    replica: Arc<Replica<P>>,
    vitals: Arc<VitalsReader<P>>,
    inventory: Arc<KeyInventory<P>>,
    findings: Arc<Findings<P::Store>>,
    logged: Mutex<LoggedWarnings>,
}

impl<P: Platform> AlarmMonitor<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        vitals: Arc<VitalsReader<P>>,
        inventory: Arc<KeyInventory<P>>,
        findings: Arc<Findings<P::Store>>,
    ) -> Arc<Self> {
        let Consensus { cx, members, replica, .. } = consensus.clone();
        Arc::new(Self { cx, members, replica, vitals, inventory, findings, logged: Mutex::default() })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let Ok(mut raised) = self.findings.alarms().or_stop(&self.cx) else { return };
        loop {
            P::sleep(INTERVAL).await;
            // A node that has applied nothing has no state to judge.
            if self.members.is_admitted()
                && self.replica.applied_index().is_some()
                && let Err(refusal) = self.publish(&mut raised).await
            {
                tracing::warn!(%refusal, "failed to evaluate alarms");
            }
        }
    }

    /// Logs each upcoming key transition once. Called on the leader.
    pub(crate) async fn log_key_warnings(&self) -> Result<(), Refusal> {
        let now = self.cx.boot_ms();
        {
            let mut logged = lock(&self.logged);
            if logged.checked_ms != 0 && now.saturating_sub(logged.checked_ms) < WARNING_INTERVAL_MS {
                return Ok(());
            }
            logged.checked_ms = now;
        }
        let summaries = self.inventory.keys().await?;
        let now_ms = self.cx.now_ms();
        let mut current = BTreeSet::new();
        for key in &summaries.keys {
            for warning in key.due.warnings(now_ms) {
                let what = (key.id, warning.at_ms, warning.what.name());
                current.insert(what);
                if !lock(&self.logged).warnings.contains(&what) {
                    tracing::warn!(key = %key.name, "key {}", warning.told(now_ms));
                }
            }
        }
        lock(&self.logged).warnings = current;
        Ok(())
    }

    async fn publish(&self, raised: &mut Alarms) -> Result<(), Refusal> {
        let alarms = self.evaluate().await?;
        let next = self.findings.begin(self.cx.me, || self.replica.applied_index().unwrap_or(0));
        let findings = raised.look(self.cx.now_ms(), next, &alarms);
        self.findings.commit(&findings, raised).await.or_stop(&self.cx)?;
        findings.iter().for_each(log);
        Ok(())
    }

    async fn evaluate(&self) -> Result<Vec<Alarm>, Refusal> {
        let problems = self.vitals.read().await?.problems().into_iter().filter(|problem| !problem.is_relayed);
        Ok(problems.map(Problem::into_alarm).chain(proposal_alarms(&self.cx.tables()).or_stop(&self.cx)?).collect())
    }
}

/// One alarm, for a day, per proposal that expired without its approvals.
fn proposal_alarms(tables: &impl Tables) -> Result<Vec<Alarm>, StoreFault> {
    let mut alarms = Vec::new();
    for (digest, view) in proposals::expired(tables, DAY_MS)? {
        let body = view.request.unverified_body()?;
        let by = view.client.map(|client| format!(" by {client}")).unwrap_or_default();
        let text = format!("`{}` was not approved in time, asked{by}", body.action.name());
        let keys = view.key.into_iter().collect();
        alarms.push(Alarm { keys, ..Alarm::new(Kind::ApprovalExpired, digest.to_string(), text) });
    }
    Ok(alarms)
}

fn log(event: &Event) {
    let kind = event.kind.name();
    let text = event.text();
    match event.severity() {
        Severity::Info => tracing::info!(kind, "{text}"),
        Severity::Warning => tracing::warn!(kind, "{text}"),
        Severity::Critical => tracing::error!(kind, "{text}"),
    }
}
