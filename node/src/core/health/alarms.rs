//! Evaluates alarm conditions periodically, and records changes as findings.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::events::alarm::{Alarm, Alarms};
use symbolon_protocol::events::{Event, Kind, Severity};
use symbolon_protocol::id::KeyId;
use symbolon_protocol::limits::SCHEDULED_VERSIONS;
use symbolon_protocol::readiness::Cause;
use symbolon_protocol::state::clock::ClockRecord;
use symbolon_protocol::state::{members, proposals};
use symbolon_protocol::table::{StoreFault, Tables};

use super::backup::BackupHealth;
use super::doctor::unconfirmed_time;
use super::findings::Findings;
use super::inventory::{KeyInventory, KeySummary, Margin};
use super::readiness::Readiness;
use super::usage_log;
use crate::core::consensus::boots::PeerBoots;
use crate::core::consensus::{Consensus, LeaseKeeper, Members, Peers, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::blames::Blames;
use crate::core::holder::recorder::UsageRecorder;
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
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    readiness: Arc<Readiness<P>>,
    inventory: Arc<KeyInventory<P>>,
    blames: Arc<Blames<P::Store>>,
    usage: Arc<UsageRecorder<P>>,
    findings: Arc<Findings<P::Store>>,
    logged: Mutex<LoggedWarnings>,
}

impl<P: Platform> AlarmMonitor<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        holder: &Holder<P>,
        readiness: Arc<Readiness<P>>,
        inventory: Arc<KeyInventory<P>>,
        findings: Arc<Findings<P::Store>>,
    ) -> Arc<Self> {
        let Consensus { cx, members, peers, replica, lease, .. } = consensus.clone();
        Arc::new(Self {
            cx,
            members,
            peers,
            replica,
            lease,
            readiness,
            inventory,
            blames: Arc::clone(&holder.blames),
            usage: Arc::clone(&holder.usage),
            findings,
            logged: Mutex::default(),
        })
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
        let (summaries, now_ms) = (self.inventory.keys().await?, self.cx.now_ms());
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

    /// The alarms that `status` shows: those that concern no single key.
    pub(super) async fn cluster_alarms(&self) -> Result<Vec<Alarm>, Refusal> {
        let not_ready =
            |cause: Cause| Alarm::new(Kind::ClusterWarning, format!("not-ready/{}", cause.code), cause.to_warning());
        let mut alarms: Vec<Alarm> = self.readiness.causes().await?.into_iter().map(not_ready).collect();
        if let Some(check) = unconfirmed_time(ClockRecord::read(&self.cx.tables()).or_stop(&self.cx)?.unconfirmed_ms) {
            alarms.push(Alarm::new(Kind::ClusterWarning, "time", format!("{}: {}", check.detail, check.advice)));
        }
        alarms.extend(self.lease_alarms());
        alarms.extend(usage_log::alarms(&self.members.name_of(self.cx.me), self.usage.log().fill()));
        let boots = PeerBoots::new(self.cx.store.clone());
        for node in boots.quarantined(&self.members.others()).or_stop(&self.cx)? {
            let node = self.members.name_of(node);
            let text = format!("{node} is quarantined: its store went back in time, or it runs twice");
            alarms.push(Alarm::new(Kind::MemberQuarantined, node, text));
        }
        alarms.extend(self.membership_alarms().or_stop(&self.cx)?);
        Ok(alarms)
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
        let mut alarms = self.cluster_alarms().await?;
        for node in self.members.others() {
            let name = self.members.name_of(node);
            if !self.peers.is_reachable(node) {
                let text = format!("{name} cannot be reached from {}", self.members.name_of(self.cx.me));
                alarms.push(Alarm::new(Kind::MemberUnreachable, name.clone(), text));
            }
            if let Some(blamed) = self.blames.of(node).or_stop(&self.cx)? {
                let (kind, times) = (blamed.kind, blamed.count);
                let text = format!("{name} provably broke the signing protocol, {times} times so far; last: {kind}");
                alarms.push(Alarm { weight: times, ..Alarm::new(Kind::MemberBlamed, name, text) });
            }
        }
        let summaries = self.inventory.keys().await?;
        alarms.extend(margin_alarms(&self.inventory.margins(summaries.in_use(self.cx.now_ms()))));
        alarms.extend(summaries.keys.iter().flat_map(|key| date_alarms(key, self.cx.now_ms())));
        alarms.extend(rotation_alarm(summaries.in_use(self.cx.now_ms())));
        alarms.extend(encryption_alarm(summaries.all()));
        alarms
            .extend(BackupHealth::of(&self.cx.tables(), summaries.all(), self.cx.now_ms()).or_stop(&self.cx)?.alarm());
        alarms.extend(proposal_alarms(&self.cx.tables()).or_stop(&self.cx)?);
        Ok(alarms)
    }

    fn lease_alarms(&self) -> Vec<Alarm> {
        let (view, me) = (self.lease.view(), self.members.name_of(self.cx.me));
        let mut alarms = Vec::new();
        if let Some(staleness_ms) = view.staleness_ms.filter(|_| !view.fresh) {
            let text = self.lease.not_fresh(staleness_ms).message;
            alarms.push(Alarm::new(Kind::ClusterWarning, format!("not-fresh/{me}"), text));
        }
        for proof in &view.equivocations {
            let (node, index) = (self.members.name_of(proof.node()), proof.index());
            let text = format!(
                "{node} signed two histories at index {index}: nothing that it says counts on this node any more; replace \
                 it. `symbolon blame show {node}` has the proof"
            );
            alarms.push(Alarm::new(Kind::MemberEquivocated, node, text));
        }
        for (node, index) in self.lease.diverged().into_iter().filter(|(node, _)| self.members.is_voter(*node)) {
            let node = self.members.name_of(node);
            let text = format!(
                "{node} has another history than {me} at index {index}: compare with the other voters to see which of them is odd"
            );
            alarms.push(Alarm::new(Kind::MemberDiverged, node, text));
        }
        alarms
    }

    /// Departed nodes whose shares still count, and unfinished changes of the voters.
    fn membership_alarms(&self) -> Result<Vec<Alarm>, StoreFault> {
        let tables = self.cx.tables();
        let mut alarms = Vec::new();
        for (id, departed) in members::departed(&tables)?.into_iter().filter(|(_, departed)| departed.leaked > 0) {
            let open = members::needed_shares(&tables, id)?;
            if open > 0 {
                let text = format!(
                    "{} left with shares of {} key versions, of which {open} still count: move the shares of these keys",
                    departed.name, departed.leaked
                );
                alarms.push(Alarm::new(Kind::ClusterWarning, format!("left/{}", departed.name), text));
            }
        }
        if !members::voter_sets(&tables)?.is_settled() {
            let text = "a change of the voters is not through: look at `symbolon member list`";
            alarms.push(Alarm::new(Kind::ClusterWarning, "voters", text));
        }
        Ok(alarms)
    }
}

/// One alarm for all keys at their threshold and one for all below it, since losing one member may affect every key.
pub(super) fn margin_alarms(margins: &[Margin]) -> Vec<Alarm> {
    let with = |wanted: fn(i64) -> bool| margins.iter().filter(|m| wanted(m.margin)).map(|m| m.key.clone()).collect();
    let at = Alarm::new(Kind::KeyAtMargin, "", "no holder to spare: with one less the key cannot be used");
    let below = Alarm::new(Kind::KeyBelowThreshold, "", "too few holders can be reached: the key cannot be used");
    let all = [Alarm { keys: with(|margin| margin == 0), ..at }, Alarm { keys: with(|margin| margin < 0), ..below }];
    all.into_iter().filter(|alarm| !alarm.keys.is_empty()).collect()
}

/// One alarm for all keys that have too many versions to be rotated automatically.
fn rotation_alarm<'a>(keys: impl Iterator<Item = &'a KeySummary>) -> Option<Alarm> {
    let keys: BTreeSet<_> = keys.filter(|key| key.has_stopped_rotating).map(|key| key.name.clone()).collect();
    let text = format!("automatic rotation has stopped at {SCHEDULED_VERSIONS} versions: move to a new key");
    (!keys.is_empty()).then(|| Alarm { keys, ..Alarm::new(Kind::ClusterWarning, "rotation-stopped", text) })
}

/// One alarm for all keys that protect data and whose current version only decrypts, as after a restore.
pub(super) fn encryption_alarm<'a>(keys: impl Iterator<Item = &'a KeySummary>) -> Option<Alarm> {
    let keys: BTreeSet<_> = keys.filter(|key| key.needs_rotation).map(|key| key.name.clone()).collect();
    let text = "no version serves new data until `symbolon key rotate`";
    (!keys.is_empty()).then(|| Alarm { keys, ..Alarm::new(Kind::ClusterWarning, "needs-rotation", text) })
}

/// One alarm per upcoming date of a key, raised again on the last day, and one for a day after the key expires.
fn date_alarms(key: &KeySummary, now_ms: u64) -> Vec<Alarm> {
    let alarm = |kind, at_ms: u64, text: String| {
        let alarm = Alarm::new(kind, format!("{}/{}", key.name, at_ms / 1000), text);
        Alarm { keys: BTreeSet::from([key.name.clone()]), ..alarm }
    };
    let warnings = key.warnings(now_ms).into_iter().map(|(at_ms, text)| {
        let is_near = at_ms.saturating_sub(now_ms) <= DAY_MS;
        Alarm { weight: u64::from(is_near), ..alarm(Kind::KeyWarning, at_ms, text) }
    });
    let expired = key.expires_ms.filter(|at_ms| (*at_ms..at_ms.saturating_add(DAY_MS)).contains(&now_ms));
    let effect = if key.id.purpose().protects_data() { "serves existing data only" } else { "signs no more" };
    let expired =
        expired.map(|at_ms| alarm(Kind::KeyExpired, at_ms, format!("version {} is expired and {effect}", key.version)));
    warnings.chain(expired).collect()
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
    let (kind, text) = (event.kind.name(), event.text());
    match event.severity() {
        Severity::Info => tracing::info!(kind, "{text}"),
        Severity::Warning => tracing::warn!(kind, "{text}"),
        Severity::Critical => tracing::error!(kind, "{text}"),
    }
}
