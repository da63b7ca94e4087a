//! The cluster as this node sees it. It needs no quorum, since that is when it is needed most.

use std::sync::Arc;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::limits;
use symbolon_protocol::state::view::{KeyStatus, KeyView, NodeView, StatusView};
use symbolon_protocol::state::{Viewer, records, view};
use symbolon_protocol::table::StoreFault;

use super::alarms::AlarmMonitor;
use super::inventory::{KEYS_AT_ONCE, KeyInventory, KeySummary, Margin, has_shares};
use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::consensus::peers::Peers;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::blames::Blames;
use crate::core::types::Platform;

/// Dates of keys that the status names.
const DATES: usize = 20;

/// What is about to happen to keys by itself, the next first.
pub(crate) fn due_warnings(keys: &[&KeySummary], now_ms: u64) -> Vec<String> {
    let named = |key: &&KeySummary| {
        let name = key.name.clone();
        key.warnings(now_ms).into_iter().map(move |(at, what)| (at, format!("key `{name}` {what}")))
    };
    let mut dates: Vec<(u64, String)> = keys.iter().flat_map(named).collect();
    dates.sort_unstable();
    let more = dates.len().saturating_sub(DATES);
    let mut warnings: Vec<String> = dates.into_iter().take(DATES).map(|(_, what)| what).collect();
    if more > 0 {
        warnings
            .push(format!("{more} more warnings about keys: `symbolon key show` says what is about to happen to one"));
    }
    warnings
}

/// Builds the reply to `symbolon status`.
pub(crate) struct StatusReporter<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    inventory: Arc<KeyInventory<P>>,
    alarms: Arc<AlarmMonitor<P>>,
    blames: Arc<Blames<P::Store>>,
}

impl<P: Platform> StatusReporter<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        inventory: &Arc<KeyInventory<P>>,
        alarms: &Arc<AlarmMonitor<P>>,
        blames: &Arc<Blames<P::Store>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            replica: Arc::clone(&consensus.replica),
            inventory: Arc::clone(inventory),
            alarms: Arc::clone(alarms),
            blames: Arc::clone(blames),
        })
    }

    /// The status, with the keys that `viewer` may see if `with_keys`.
    pub(crate) async fn report(&self, viewer: &Viewer<'_>, with_keys: bool) -> Result<StatusView, Refusal> {
        let cluster = records::cluster(&self.cx.tables()).or_stop(&self.cx)?;
        let kept = if with_keys { self.inventory.keys().await? } else { Arc::default() };
        let mut shown = Vec::new();
        for some in kept.keys.chunks(KEYS_AT_ONCE) {
            for key in some {
                if viewer.sees(key.facts.clone()).or_stop(&self.cx)? {
                    shown.push(&**key);
                }
            }
            tokio::task::yield_now().await;
        }
        let dates = due_warnings(&shown, self.cx.now_ms());
        let mut margins = self.inventory.margins(shown);
        let key_count = u64::try_from(margins.len()).unwrap_or(u64::MAX);
        margins.truncate(limits::STATUS_KEYS);
        let mut warnings: Vec<String> = self.alarms.cluster_alarms()?.into_iter().map(|alarm| alarm.says).collect();
        if !cluster.started {
            warnings.push("the cluster has not started: every voter of genesis must be up once".to_owned());
        }
        warnings.extend(dates);
        Ok(StatusView {
            cluster: cluster.cluster,
            name: cluster.name,
            asked: self.cx.me,
            leader: self.replica.live_leader(),
            state_version: cluster.state_version,
            membership: cluster.membership,
            time_ms: cluster.time_ms,
            applied_index: self.replica.applied_index().unwrap_or(0),
            nodes: self.members.current().members.keys().map(|id| self.node_view(*id)).collect::<Result<_, _>>()?,
            keys: self.key_statuses(&margins).or_stop(&self.cx)?,
            key_count,
            all_counted: kept.all,
            warnings,
        })
    }

    fn node_view(&self, id: NodeId) -> Result<NodeView, Refusal> {
        let heard = self.peers.last_report(id).map(|heard| heard.status);
        let status = if id == self.cx.me { Some(self.replica.status()) } else { heard };
        let reachable = self.peers.is_reachable(id);
        let role = match (&status, reachable) {
            (Some(status), true) => status.role.clone(),
            _ => "unknown".to_owned(),
        };
        let name = self.members.current().members.get(&id).map(|member| member.name.clone());
        Ok(NodeView {
            id,
            name: name.unwrap_or_else(|| self.cx.genesis.name.clone()),
            reachable,
            role,
            applied_index: status.as_ref().map(|s| s.applied_index),
            release: status.as_ref().map(|s| s.release.clone()).unwrap_or_default(),
            boot: status.map(|s| s.boot),
            blamed: self.blames.of(id).or_stop(&self.cx)?,
        })
    }

    fn key_statuses(&self, keys: &[Margin]) -> Result<Vec<KeyStatus>, StoreFault> {
        let mut statuses = Vec::new();
        for Margin { key, .. } in keys {
            let Some(record) = records::key_named(&self.cx.tables(), key)? else { continue };
            statuses.extend(self.key_status(&view::key_view(&self.cx.tables(), record, self.cx.now_ms())?));
        }
        Ok(statuses)
    }

    fn key_status(&self, key: &KeyView) -> Option<KeyStatus> {
        let version = key.current.and_then(|number| key.version(number)).or_else(|| key.latest())?;
        // What has no shares has no margin to watch; `key list` still shows it.
        if matches!(version.state, KeyState::Destroyed | KeyState::Failed) {
            return None;
        }
        let shares = version.shares.as_ref();
        let holds = |node: &NodeId| shares.is_some_and(|shares| !shares.stale.contains(node));
        let usable = |node: &NodeId| has_shares(version.state) && holds(node) && self.peers.is_reachable(*node);
        Some(KeyStatus {
            name: key.name.clone(),
            version: version.number,
            state: version.state,
            threshold: version.threshold,
            holders: version.roster.clone(),
            usable: version.roster.iter().copied().filter(usable).collect(),
            stale: shares.map(|shares| shares.stale.clone()).unwrap_or_default(),
            epoch: shares.map(|shares| (shares.epoch, shares.committed_ms)),
            open: shares.map(|shares| shares.open().iter().map(|set| set.epoch).collect()).unwrap_or_default(),
            running: version.running.clone(),
        })
    }
}
