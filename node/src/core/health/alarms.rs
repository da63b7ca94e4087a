//! Evaluates alarm conditions periodically, and records changes as findings.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::events::alarm::{Alarm, Alarms};
use symbolon_protocol::events::{Event, Kind, Severity};
use symbolon_protocol::id::{KeyId, Name};
use symbolon_protocol::request::RequestBody;
use symbolon_protocol::state::{members, proposals};
use symbolon_protocol::table::{StoreFault, Tables};
use symbolon_protocol::wire::decode;

use super::findings::Findings;
use super::inventory::{KeyInventory, KeySummary, Margin};
use crate::core::consensus::Consensus;
use crate::core::consensus::boots::PeerBoots;
use crate::core::consensus::lease::LeaseKeeper;
use crate::core::consensus::members::Members;
use crate::core::consensus::peers::Peers;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::blames::Blames;
use crate::core::lock;
use crate::core::types::Platform;

/// Between two looks for warnings, milliseconds.
const WARN_MS: u64 = 60_000;
/// Between two looks.
const LOOK: Duration = Duration::from_secs(10);
/// The last day before a date is told of again, milliseconds.
const DAY_MS: u64 = 24 * 3_600_000;

/// What was said in the log of this node, and when it looked last, boot time in milliseconds.
#[derive(Default)]
pub(crate) struct Warned {
    looked_ms: u64,
    said: BTreeSet<(KeyId, u64, &'static str)>,
}

/// Keys without a holder to spare, and those that do not sign: one alarm each, because one member that is lost may concern all keys.
pub(super) fn of_margins(margins: &[Margin]) -> Vec<Alarm> {
    let with = |wanted: &dyn Fn(i64) -> bool| -> BTreeSet<Name> {
        margins.iter().filter(|key| wanted(key.margin)).map(|key| key.key.clone()).collect()
    };
    let at = Alarm::new(Kind::KeyAtMargin, "", "no holder to spare: with one less there are no signatures");
    let below = Alarm::new(Kind::KeyBelowThreshold, "", "too few holders can be reached: there are no signatures");
    let all = [Alarm { keys: with(&|margin| margin == 0), ..at }, Alarm { keys: with(&|margin| margin < 0), ..below }];
    all.into_iter().filter(|alarm| !alarm.keys.is_empty()).collect()
}

/// What is about to happen to a key, one alarm for each date, and an expiry that has just been.
pub(super) fn of_dates(key: &KeySummary, now_ms: u64) -> Vec<Alarm> {
    let alarm = |kind, at_ms: u64, says: String| {
        let alarm = Alarm::new(kind, format!("{}/{}", key.name, at_ms / 1000), says);
        Alarm { keys: BTreeSet::from([key.name.clone()]), ..alarm }
    };
    let warnings = key.warnings(now_ms).into_iter().map(|(at_ms, says)| {
        let is_near = at_ms.saturating_sub(now_ms) <= DAY_MS;
        Alarm { weight: u64::from(is_near), ..alarm(Kind::KeyWarning, at_ms, says) }
    });
    let expired = key.expires_ms.filter(|at_ms| (*at_ms..at_ms.saturating_add(DAY_MS)).contains(&now_ms));
    let expired = expired
        .map(|at_ms| alarm(Kind::KeyExpired, at_ms, format!("version {} is expired and signs no more", key.version)));
    warnings.chain(expired).collect()
}

/// Raises and clears alarms.
pub(crate) struct AlarmMonitor<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    inventory: Arc<KeyInventory<P>>,
    blames: Arc<Blames<P::Store>>,
    findings: Arc<Findings<P::Store>>,
    warned: Mutex<Warned>,
}

impl<P: Platform> AlarmMonitor<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        inventory: &Arc<KeyInventory<P>>,
        blames: &Arc<Blames<P::Store>>,
        findings: &Arc<Findings<P::Store>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            replica: Arc::clone(&consensus.replica),
            lease: Arc::clone(&consensus.lease),
            inventory: Arc::clone(inventory),
            blames: Arc::clone(blames),
            findings: Arc::clone(findings),
            warned: Mutex::default(),
        })
    }

    /// What the status warns of, but for single keys.
    pub(super) fn cluster_alarms(&self) -> Result<Vec<Alarm>, Refusal> {
        let mut alarms = self.lease_alarms();
        let boots = PeerBoots::new(self.cx.store.clone());
        for node in boots.quarantined(&self.members.others()).or_stop(&self.cx)? {
            let node = self.members.name_of(node);
            let says = format!("{node} is quarantined: its store went back in time, or it runs twice");
            alarms.push(Alarm::new(Kind::MemberQuarantined, node, says));
        }
        alarms.extend(self.membership_alarms().or_stop(&self.cx)?);
        Ok(alarms)
    }

    /// What an operator should know about it.
    fn lease_alarms(&self) -> Vec<Alarm> {
        let view = self.lease.view();
        let mut alarms = Vec::new();
        if let Some(staleness_ms) = view.staleness_ms.filter(|_| !view.fresh) {
            let message = self.lease.not_fresh(staleness_ms).message;
            alarms.push(Alarm::new(
                Kind::ClusterWarning,
                format!("not-fresh/{}", self.members.name_of(self.cx.me)),
                message,
            ));
        }
        for proof in &view.equivocations {
            let (node, index) = (self.members.name_of(proof.node()), proof.index());
            let says = format!(
                "{node} signed two histories at index {index}: nothing that it says counts on this node any more; replace \
                 it. `symbolon blame show {node}` has the proof"
            );
            alarms.push(Alarm::new(Kind::MemberEquivocated, node, says));
        }
        let parted = self.lease.diverged();
        for (node, index) in parted.into_iter().filter(|(node, _)| self.members.is_voter(*node)) {
            let (node, me) = (self.members.name_of(node), self.members.name_of(self.cx.me));
            let says = format!(
                "{node} has another history than {me} at index {index}: compare with the other voters to see which of them is odd"
            );
            alarms.push(Alarm::new(Kind::MemberDiverged, node, says));
        }
        alarms
    }

    /// What an operator should know of nodes that left.
    fn membership_alarms(&self) -> Result<Vec<Alarm>, StoreFault> {
        let tables = self.cx.tables();
        let mut alarms = Vec::new();
        for (id, gone) in members::departed(&tables)?.into_iter().filter(|(_, gone)| gone.leaked > 0) {
            let open = members::needed_shares(&tables, id)?;
            if open > 0 {
                let says = format!(
                    "{} left with shares of {} key versions, of which {open} still count: move the shares of these keys",
                    gone.name, gone.leaked
                );
                alarms.push(Alarm::new(Kind::ClusterWarning, format!("left/{}", gone.name), says));
            }
        }
        if !members::voter_sets(&tables)?.is_settled() {
            let says = "a change of the voters is not through: look at `symbolon member list`";
            alarms.push(Alarm::new(Kind::ClusterWarning, "voters", says));
        }
        Ok(alarms)
    }

    async fn evaluate(&self) -> Result<Vec<Alarm>, Refusal> {
        let mut alarms = self.cluster_alarms()?;
        for node in self.members.others() {
            let name = self.members.name_of(node);
            if !self.peers.is_reachable(node) {
                let says = format!("{name} cannot be reached from {}", self.members.name_of(self.cx.me));
                alarms.push(Alarm::new(Kind::MemberUnreachable, name.clone(), says));
            }
            if let Some(blamed) = self.blames.of(node).or_stop(&self.cx)? {
                let (kind, times) = (blamed.kind, blamed.count);
                let says = format!("{name} provably broke the signing protocol, {times} times so far; last: {kind}");
                alarms.push(Alarm { weight: times, ..Alarm::new(Kind::MemberBlamed, name, says) });
            }
        }
        let kept = self.inventory.keys().await?;
        alarms.extend(of_margins(&self.inventory.margins(kept.signing(self.cx.now_ms()))));
        alarms.extend(kept.keys.iter().flat_map(|key| of_dates(key, self.cx.now_ms())));
        alarms.extend(of_proposals(&self.cx.tables()).or_stop(&self.cx)?);
        Ok(alarms)
    }

    /// Looks again and again, and makes findings of what is news.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut told = match self.findings.alarms() {
            Ok(alarms) => alarms,
            Err(fault) => return drop(self.cx.fail(&fault)),
        };
        loop {
            P::sleep(LOOK).await;
            // A node that never applied anything knows of nothing.
            if self.members.is_admitted()
                && self.replica.applied_index().is_some()
                && let Err(refusal) = self.publish(&mut told).await
            {
                tracing::warn!(%refusal, "failed to evaluate alarms");
            }
        }
    }

    async fn publish(&self, told: &mut Alarms) -> Result<(), Refusal> {
        let alarms = self.evaluate().await?;
        let next = self.findings.begin(self.cx.me, || self.replica.applied_index().unwrap_or(0));
        let news = told.look(self.cx.now_ms(), next, &alarms);
        self.findings.settle(&news, told).await.or_stop(&self.cx)?;
        news.iter().for_each(log);
        Ok(())
    }

    /// Says once in the log of the leader what is about to happen to keys.
    pub(crate) async fn log_key_warnings(&self) -> Result<(), Refusal> {
        let now = self.cx.boot_ms();
        {
            let mut warned = lock(&self.warned);
            if warned.looked_ms != 0 && now.saturating_sub(warned.looked_ms) < WARN_MS {
                return Ok(());
            }
            warned.looked_ms = now;
        }
        let (kept, now_ms) = (self.inventory.keys().await?, self.cx.now_ms());
        let mut current = BTreeSet::new();
        for key in &kept.keys {
            for warning in key.due.warnings(now_ms) {
                let what = (key.id, warning.at_ms, warning.what.name());
                current.insert(what);
                if !lock(&self.warned).said.contains(&what) {
                    tracing::warn!(key = %key.name, "key {}", warning.told(now_ms));
                }
            }
        }
        lock(&self.warned).said = current;
        Ok(())
    }
}

fn log(event: &Event) {
    let (kind, text) = (event.kind.name(), event.text());
    match event.severity() {
        Severity::Info => tracing::info!(kind, "{text}"),
        Severity::Warning => tracing::warn!(kind, "{text}"),
        Severity::Critical => tracing::error!(kind, "{text}"),
    }
}

/// Changes that did not get their approvals in time, for a day.
fn of_proposals(tables: &impl Tables) -> Result<Vec<Alarm>, StoreFault> {
    let mut alarms = Vec::new();
    for (digest, view) in proposals::expired(tables, DAY_MS)? {
        let body: RequestBody = decode(&view.request.body.0)?;
        let by = view.client.map(|client| format!(" by {client}")).unwrap_or_default();
        let says = format!("`{}` was not approved in time, asked{by}", body.action.name());
        let keys = view.key.into_iter().collect();
        alarms.push(Alarm { keys, ..Alarm::new(Kind::ApprovalExpired, digest.to_string(), says) });
    }
    Ok(alarms)
}
