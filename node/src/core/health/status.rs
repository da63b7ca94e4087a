//! The cluster as this node sees it. It needs no quorum, since that is when it is needed most.

use std::sync::Arc;

use symbolon_protocol::blame::Proofs;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::Threshold;
use symbolon_protocol::id::{KeyVersion, NodeId};
use symbolon_protocol::internal::seats::WriteMargins;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::limits;
use symbolon_protocol::peer::PeerStatus;
use symbolon_protocol::readiness::ProblemView;
use symbolon_protocol::state::view::{KeyStatus, KeyView, MembersView, NodeView, StatusView};
use symbolon_protocol::state::{Viewer, records, view};
use symbolon_protocol::table::StoreFault;

use super::inventory::{KEYS_PER_YIELD, KeyInventory, Margin, Ranked, has_shares};
use super::vitals::VitalsReader;
use crate::core::conditions::{Condition, Problem, without_implied};
use crate::core::consensus::{Consensus, LeaseKeeper, Members, Peers, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::blames::Blames;
use crate::core::types::Platform;

/// The most problems about the dates of single keys that a status lists.
const MAX_DATED: usize = 20;

/// The reply to `symbolon status`.
pub(crate) struct StatusReport {
    pub(crate) status: StatusView,
    /// The health conditions that hold.
    pub(crate) problems: Vec<ProblemView>,
    pub(crate) write_margins: WriteMargins,
}

/// Builds the replies to `symbolon status`, `member list` and `blame show`.
pub(crate) struct StatusReporter<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    inventory: Arc<KeyInventory<P>>,
    vitals: Arc<VitalsReader<P>>,
    blames: Arc<Blames<P::Store>>,
}

impl<P: Platform> StatusReporter<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        inventory: Arc<KeyInventory<P>>,
        vitals: Arc<VitalsReader<P>>,
        blames: Arc<Blames<P::Store>>,
    ) -> Arc<Self> {
        let Consensus { cx, members, peers, replica, lease, .. } = consensus.clone();
        Arc::new(Self { cx, members, peers, replica, lease, inventory, vitals, blames })
    }

    pub(crate) async fn report(&self, viewer: &Viewer<'_>, with_keys: bool) -> Result<StatusReport, Refusal> {
        let mut vitals = self.vitals.without_keys().await?;
        let summaries = if with_keys { self.inventory.keys().await? } else { Arc::default() };
        let ranked = self.inventory.by_margin(&summaries, &vitals.stopped()).await;
        let (visible, all_counted) = self.visible(viewer, ranked).await?;
        if with_keys {
            self.vitals.add_keys(&mut vitals, &visible).await?;
        }
        let cluster = self.cx.cluster_record()?;
        let (warnings, problems) = reported(vitals.problems());
        let key_count = u64::try_from(visible.len()).unwrap_or(u64::MAX);
        let margins: Vec<Margin> = visible.iter().take(limits::STATUS_KEYS).map(Ranked::to_margin).collect();
        let status = StatusView {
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
            all_counted,
            warnings,
        };
        let shown = visible.iter().take(limits::STATUS_KEYS);
        let write_margins = shown.filter_map(|ranked| Some((ranked.key.name.clone(), ranked.write?))).collect();
        Ok(StatusReport { status, problems, write_margins })
    }

    /// The keys that a client may see, and whether all were examined. Policies are slow, so if they must be evaluated for each key, only
    /// the keys with the lowest margins are.
    async fn visible<'a>(
        &self,
        viewer: &Viewer<'_>,
        keys: Vec<Ranked<'a>>,
    ) -> Result<(Vec<Ranked<'a>>, bool), Refusal> {
        if keys.is_empty() || viewer.sees_all().or_stop(&self.cx)? {
            return Ok((keys, true));
        }
        let mut visible = Vec::new();
        let is_complete = keys.len() <= limits::MARGIN_KEYS;
        for (examined, ranked) in (1..=limits::MARGIN_KEYS).zip(keys) {
            if viewer.sees(ranked.key.facts.clone()).or_stop(&self.cx)? {
                visible.push(ranked);
            }
            if examined % KEYS_PER_YIELD == 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok((visible, is_complete))
    }

    /// The members with their live status, and the complete links after a membership version.
    pub(crate) fn members(&self, after_version: u64) -> Result<MembersView, Refusal> {
        let mut view = view::members_view(&self.cx.tables(), after_version).or_stop(&self.cx)?;
        for member in &mut view.members {
            member.reachable = self.peers.is_reachable(member.id);
            if let Some(PeerStatus { role, release, applied_index, .. }) = self.status_of(member.id)
                && member.reachable
            {
                member.raft = role;
                member.release = release;
                member.applied = Some(applied_index);
            }
        }
        Ok(view)
    }

    /// This node's evidence against another.
    pub(crate) fn proofs(&self, accused: NodeId, number: Option<u64>) -> Result<Proofs, Refusal> {
        let (count, blame) = self.blames.show(accused, number).or_stop(&self.cx)?;
        let equivocation = self.lease.view().equivocations.into_iter().find(|proof| proof.node() == accused);
        if blame.is_none() && equivocation.is_none() {
            let me = self.members.name_of(self.cx.me);
            let other = self.members.name_of(accused);
            let message = format!("{me} can prove nothing of this kind against {other}");
            return Err(Refusal::new(ErrorCode::NotFound, message));
        }
        Ok(Proofs { accused, count, blame, equivocation })
    }

    /// This node's own status, or a peer's last report.
    fn status_of(&self, node: NodeId) -> Option<PeerStatus> {
        if node == self.cx.me { Some(self.replica.status()) } else { Some(self.peers.last_report(node)?.status) }
    }

    fn node_view(&self, id: NodeId) -> Result<NodeView, Refusal> {
        let status = self.status_of(id);
        let reachable = self.peers.is_reachable(id);
        let role = status.as_ref().filter(|_| reachable).map_or("unknown", |status| &status.role).to_owned();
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
        for Margin { key, version, .. } in keys {
            let Some(record) = records::key_named(&self.cx.tables(), key)? else { continue };
            statuses.extend(self.key_status(&view::key_view(&self.cx.tables(), record, self.cx.now_ms())?, *version));
        }
        Ok(statuses)
    }

    fn key_status(&self, key: &KeyView, version: KeyVersion) -> Option<KeyStatus> {
        let version = key.version(version)?;
        // A version without shares has no margin to watch; `key list` still shows it.
        if matches!(version.state, KeyState::Destroyed | KeyState::Failed) {
            return None;
        }
        let shares = version.shares.as_ref();
        let holds = |node: &NodeId| shares.is_some_and(|shares| !shares.stale.contains(node));
        let usable = |node: &NodeId| has_shares(version.state) && holds(node) && self.peers.is_reachable(*node);
        let seated =
            version.certificate.as_ref().map(|certificate| &certificate.core).filter(|core| core.seats().is_some());
        let needed = seated.and_then(|core| Threshold::new(core.holders_needed().to_read, limits::ROSTER_NODES));
        Some(KeyStatus {
            name: key.name.clone(),
            version: version.number,
            state: version.state,
            threshold: needed.unwrap_or(version.threshold),
            holders: version.roster.clone(),
            usable: version.roster.iter().copied().filter(usable).collect(),
            stale: shares.map(|shares| shares.stale.clone()).unwrap_or_default(),
            epoch: shares.map(|shares| (shares.epoch, shares.committed_ms)),
            open: shares.map(|shares| shares.open().iter().map(|set| set.epoch).collect()).unwrap_or_default(),
            running: version.running.clone(),
        })
    }
}

/// The warnings of a status, and its problems.
pub(super) fn reported(mut problems: Vec<Problem>) -> (Vec<String>, Vec<ProblemView>) {
    let mut dated = 0;
    problems.retain(|problem| {
        let is_dated = matches!(problem.condition, Condition::KeyDue | Condition::KeyExpired);
        dated += usize::from(is_dated);
        !is_dated || dated <= MAX_DATED
    });
    if dated > MAX_DATED {
        problems.push(Problem::new(Condition::KeyDue, format!("{} more warnings about keys", dated - MAX_DATED)));
    }
    // A status has fields for these, and scripts take its warnings to mean something else.
    let has_field = |problem: &Problem| {
        matches!(problem.condition, Condition::MemberUnreachable | Condition::MemberBlamed | Condition::KeysAtThreshold)
    };
    let warnings =
        without_implied(&problems).filter(|problem| !has_field(problem)).map(|problem| match problem.to_cause() {
            cause if problem.is_cause() => cause.to_warning(),
            other => other.to_string(),
        });
    (warnings.collect(), without_implied(&problems).map(Problem::to_view).collect())
}
