//! Redistributions in the replicated state: how they begin, how their votes are counted, and how a failed attempt is
//! retried.

use std::collections::BTreeMap;

use super::seats::{self, Assignment};
use super::{operations, turns};
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion, NodeId, Threshold};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::request::{Action, Command, RequestBody};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::{CertificateCore, Ready};
use crate::format::v1::outcome::Outcome;
use crate::model::change::Change;
use crate::model::lifecycle::KeyState;
use crate::sharing::generate::{Base, Ceremony, FaultKind, FaultReport};
use crate::sharing::redistribute::{DealingVote, Dealings};
use crate::state::keys::degraded::{self, Placement};
use crate::state::keys::{self, classes};
use crate::state::records::{
    self, ClusterRecord, KeyRecord, Moved, OperationRecord, ReadyRecord, Trigger, VersionRecord,
};
use crate::state::{Stop, key_of, operation_id, refuse, shares};

/// The detail of a temporary refusal to redistribute: the number of holders that have activated the current epoch,
/// which is still below the threshold.
pub const ACTIVATED: &str = "activated";

/// The target of a redistribution, and its trigger.
///
/// The list of absent nodes comes from a client that may manage the key, or from the state. Nodes cannot supply it, or
/// they could exclude each other.
pub(crate) struct RedistributionPlan<'a> {
    pub(crate) trigger: Trigger,
    pub(crate) roster: Vec<NodeId>,
    pub(crate) threshold: Threshold,
    pub(crate) absent: &'a [NodeId],
    /// Nodes outside the roster that get a share later.
    pub(crate) awaited: Vec<NodeId>,
}

impl<'a> RedistributionPlan<'a> {
    /// Plans new shares for the same roster. An awaited node that asks for a share joins the roster.
    pub(crate) fn refresh(trigger: Trigger, version: &VersionRecord, absent: &'a [NodeId]) -> Self {
        let (joining, awaited): (Vec<_>, _) = version.awaited().partition(|node| trigger == Trigger::Need(*node));
        let roster = [version.roster.clone(), joining].concat();
        Self { trigger, roster, threshold: version.threshold, absent, awaited }
    }
}

/// Begins the refresh or resharing that a client requested.
pub(crate) fn begin_requested(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    body: &RequestBody<Command>,
) -> Result<Change, Stop> {
    let key = key_of(tables, body.key)?;
    let selected = keys::select(tables, &key, body.version)?;
    let [mut version] = <[VersionRecord; 1]>::try_from(selected)
        .map_err(|_| Refusal::new(ErrorCode::InvalidArgument, format!("name one version of key `{}`", key.name)))?;
    let target = match &body.action {
        Command::Action(Action::RefreshKey { absent }) => {
            keys::ml_dsa::check_can_refresh(&key)?;
            RedistributionPlan::refresh(Trigger::Refresh, &version, absent)
        }
        Command::Action(Action::ReshareKey { plan, absent }) => {
            keys::check_members(tables, plan)?;
            let placement = Placement::reshared(plan, degraded::absent(cluster.state_version, body)?, &version)?;
            let state = version.pending_state(cluster).unwrap_or_else(|| version.state_at(cluster.time_ms));
            let signs = matches!(state, KeyState::Active | KeyState::Suspended);
            if key.id.suite().spec().has_holder_keys && signs && !placement.keeps(&version) {
                let message = format!(
                    "the ML-DSA keys of key `{0}` cannot be reshared: use `symbolon key rotate {0}` to make a version with \
                     another roster or threshold",
                    key.name
                );
                return refuse(ErrorCode::InvalidArgument, message);
            }
            if !placement.awaited.is_empty() && version.core().is_some_and(|core| core.seats().is_some()) {
                let message = format!(
                    "version {} of key `{}` has seats, and is never degraded: bring more holders back",
                    version.number, key.name
                );
                return refuse(ErrorCode::InvalidArgument, message);
            }
            classes::check_plan(tables, &key, &placement, &version)?;
            let Placement { plan, awaited } = placement;
            // The healing rate limit is meant for nodes that ask too often, not for those that a client left out.
            version.healed.retain(|node, _| !awaited.contains(node));
            let awaited = awaited.into_iter().collect();
            RedistributionPlan {
                trigger: Trigger::Reshare,
                roster: plan.roster,
                threshold: plan.threshold,
                absent,
                awaited,
            }
        }
        _ => return refuse(ErrorCode::Internal, "not a request to move shares"),
    };
    // An automatic operation yields to a requested one: it may be stuck on the node that is to be replaced.
    if operation_of(tables, &key.id, version.number)?.is_some_and(|running| running.trigger.is_own()) {
        stop(tables, cluster, &key.id, &mut version)?;
    }
    begin(tables, cluster, &key, version, target)
}

/// Begins a redistribution. Nothing is written when it is refused.
pub(crate) fn begin(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    mut version: VersionRecord,
    target: RedistributionPlan<'_>,
) -> Result<Change, Stop> {
    let name = &key.name;
    let state = version.state_at(cluster.time_ms);
    if !key.id.purpose().redistributes(version.pending_state(cluster).unwrap_or(state)) {
        return refuse(
            ErrorCode::WrongState,
            format!("key `{name}` is {state}: its shares cannot be refreshed or reshared"),
        );
    }
    let operation = operation_id(&key.id, version.number);
    if operation_of(tables, &key.id, version.number)?.is_some() {
        return refuse(
            ErrorCode::OperationRunning,
            format!("the shares of key `{name}` are already being refreshed or reshared"),
        );
    }
    let Some(certificate) = &version.certificate else {
        return refuse(ErrorCode::Internal, format!("key `{name}` is {state} without a certificate"));
    };
    let base = certificate.core.clone();
    // Wait until a threshold of holders has activated the current epoch: its shares may be the only ones left.
    if certificate.activated.len() < base.threshold.get() {
        let message = format!("the last change of key `{name}` is not activated yet");
        let activated = u64::try_from(certificate.activated.len()).unwrap_or(u64::MAX);
        return Err(Refusal::new(ErrorCode::OperationRunning, message)
            .with(ACTIVATED, Detail::Number(activated))
            .into());
    }
    let Some(epoch) = version.epoch.next() else {
        return refuse(ErrorCode::WrongState, "the epochs of this version are used up");
    };
    let members = records::members(tables)?;
    let (dealers, holders) = parties(cluster, &base, &version, &target, |node: &NodeId| members.contains_key(node))?;
    version.epoch = epoch;
    let ceremony = Ceremony {
        cluster: cluster.cluster,
        operation,
        key: key.id,
        name: name.clone(),
        version: version.number,
        suite: key.suite,
        roster: target.roster,
        threshold: target.threshold,
        holders,
        membership: cluster.membership,
        epoch,
        base: Some(Base { core: base.digest(), dealers }),
    };
    let assignment = Assignment::plan(tables, &base, &ceremony)?;
    let deadline_ms = turns::deadline_ms(tables, cluster, &ceremony)?;
    let record = OperationRecord {
        trigger: target.trigger,
        ceremony,
        spares: target.awaited,
        attempt: 1,
        begun_ms: cluster.time_ms,
        deadline_ms,
        ready: BTreeMap::new(),
        moved: Some(Moved { base, dealings: Dealings::default() }),
    };
    turns::begin(tables, record)?;
    assignment.into_iter().for_each(|assignment| assignment.store(tables));
    tables.put(schema::version(&key.id, version.number), &version);
    Ok(Change::ResharingBegun { key: key.id, version: version.number, epoch })
}

/// Selects the dealers and the new holders, without nodes that are absent or no longer members.
fn parties(
    cluster: &ClusterRecord,
    base: &CertificateCore,
    version: &VersionRecord,
    target: &RedistributionPlan<'_>,
    is_member: impl Fn(&NodeId) -> bool + Copy,
) -> Result<(Vec<NodeId>, Vec<NodeId>), Stop> {
    let present = |node: &NodeId| is_member(node) && !target.absent.contains(node);
    let mut dealers: Vec<NodeId> = base.holders.iter().copied().filter(present).collect();
    dealers.retain(|node| !version.stale.contains(node));
    dealers.sort_unstable();
    let mut holders: Vec<NodeId> = target.roster.iter().copied().filter(present).collect();
    let listed = |nodes: &[NodeId]| Detail::List(nodes.iter().map(ToString::to_string).collect());
    if dealers.len() < base.threshold.get() {
        let message = format!("{} holders must deal their shares, but only {} can", base.threshold, dealers.len());
        return Err(Refusal::new(ErrorCode::BelowThreshold, message).with("unreachable", listed(target.absent)).into());
    }
    let least = min_holders(base, target.roster.len(), target.threshold);
    if holders.len() < least {
        let message = format!(
            "{least} of the {} nodes of the roster must take new shares, but only {} can",
            target.roster.len(),
            holders.len()
        );
        return Err(Refusal::new(ErrorCode::RosterUnreachable, message)
            .with("unreachable", listed(target.absent))
            .into());
    }
    let mut withholding = withholding(cluster, version);
    withholding.retain(|node| target.trigger != Trigger::Need(*node));
    exclude(&mut holders, &withholding, least);
    Ok((dealers, holders))
}

/// The holders that have not activated the current epoch within an attempt's timeout of its commit. If such a node were
/// a holder every time, no epoch would become final and no earlier share would be erased.
fn withholding(cluster: &ClusterRecord, version: &VersionRecord) -> Vec<NodeId> {
    let late = cluster.time_ms >= version.committed_ms.saturating_add(limits::REDISTRIBUTE_ATTEMPT_MS);
    let Some(certificate) = version.certificate.as_ref().filter(|_| late) else { return Vec::new() };
    let core = &certificate.core;
    core.holders.iter().copied().filter(|node| !certificate.activated.contains_key(node)).collect()
}

/// The minimum number of new holders: threshold + 1, so that one share can be lost, and with seats enough to write. A
/// smaller roster is needed whole.
#[must_use]
pub fn min_holders(base: &CertificateCore, roster: usize, threshold: Threshold) -> usize {
    let writers = base.pieces().seats().map_or(0, |seats| seats.writers(base.threshold));
    roster.min(writers.max(threshold.get() + 1))
}

/// Records a dealer's commitments or a holder's acknowledgement.
pub(crate) fn deal(tables: &mut Transaction<'_>, vote: &DealingVote) -> Result<Outcome, Stop> {
    let mut running = operations::running(tables, &vote.operation(), vote.epoch())?;
    let ceremony = &running.ceremony;
    let Some(moved) = &mut running.moved else {
        return refuse(
            ErrorCode::WrongState,
            "a dealing vote belongs to a redistribution, but this operation is a key generation",
        );
    };
    let keys = operations::identities(tables, &[vote.node()])?;
    let pieces = seats::pieces_after(tables, &moved.base, ceremony)?;
    moved.dealings.take_with(ceremony, &moved.base, &pieces, vote, |node| keys.get(&node).copied())?;
    tables.put(schema::operation(&ceremony.operation), &running);
    Ok(Outcome::Advanced { operation: ceremony.operation })
}

/// Records a holder's READY vote, which must be for the result that the logged dealings determine.
pub(crate) fn take_ready(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    mut running: OperationRecord,
    node: NodeId,
    core: CertificateCore,
    ready: Ready,
) -> Result<Outcome, Stop> {
    let chosen = running.moved.as_ref().and_then(|moved| moved.dealings.result.as_ref());
    if chosen.is_none_or(|chosen| chosen.core != core) {
        return refuse(ErrorCode::WrongState, "the READY vote does not match the result of the logged dealings");
    }
    running.ready.insert(node, ReadyRecord { core: core.clone(), ready });
    if running.ceremony.holders.iter().all(|holder| running.ready.contains_key(holder)) {
        return operations::commit(tables, cluster, running, core);
    }
    tables.put(schema::operation(&running.ceremony.operation), &running);
    Ok(Outcome::Advanced { operation: running.ceremony.operation })
}

/// Ends the attempt when a holder reports that it restarted.
///
/// Only a chosen dealer that has not voted READY may report this: it lost the subshare that it dealt to itself, which
/// no other node can resend. The next attempt drops it as a dealer if enough remain, so that it cannot repeat the
/// report.
pub(crate) fn report_restart(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    running: OperationRecord,
    node: NodeId,
    report: &FaultReport,
) -> Result<Outcome, Stop> {
    let chosen = running.moved.as_ref().and_then(|moved| moved.dealings.result.as_ref());
    let deals = chosen.is_some_and(|chosen| chosen.dealers.contains(&node));
    let is_restart = report.kind == FaultKind::Restarted && report.culprits.is_empty();
    if !is_restart || !deals || running.ready.contains_key(&node) {
        let message = "in a redistribution, the only valid fault report is the restart of a chosen dealer that has not voted READY";
        return refuse(ErrorCode::WrongState, message);
    }
    end_attempt(tables, cluster, running, Some(node))
}

/// Ends an attempt that timed out or in which a holder restarted. The next attempt excludes the nodes that delayed this
/// one, as long as enough remain.
pub(crate) fn end_attempt(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    mut running: OperationRecord,
    restarted: Option<NodeId>,
) -> Result<Outcome, Stop> {
    let ended = running.ceremony.clone();
    let mut version = operations::version_of(tables, &ended)?;
    let (fault, culprits) = match restarted {
        None => (FaultKind::Unresponsive, exclude_suspects(&mut running, &departed_participants(tables, &ended)?)),
        Some(node) => {
            let least = running.moved.as_ref().map_or(0, |moved| moved.base.threshold.get());
            running.ceremony.base.iter_mut().for_each(|base| exclude(&mut base.dealers, &[node], least));
            (FaultKind::Restarted, Vec::new())
        }
    };
    version.remember(operations::attempt_record(
        cluster,
        &OperationRecord { ceremony: ended.clone(), ..running.clone() },
        Some(fault),
        restarted,
        culprits,
    ));
    if was_dealt(&running) {
        version.shares.push(operations::share_set(&ended));
    }
    // If no node could be excluded, an automatic refresh is not retried at once: it becomes due again later.
    let retries = running.trigger != Trigger::Schedule || running.ceremony != ended;
    let next = version.epoch.next().filter(|_| retries && running.attempt < limits::REDISTRIBUTE_ATTEMPTS);
    match next {
        Some(epoch) => {
            version.epoch = epoch;
            running.ceremony.epoch = epoch;
            running.attempt += 1;
            running.begun_ms = cluster.time_ms;
            running.deadline_ms = turns::deadline_ms(tables, cluster, &ended)?;
            running.ready.clear();
            if let Some(moved) = &mut running.moved {
                moved.dealings = moved.dealings.for_next_attempt(&ended);
            }
            tables.put(schema::operation(&ended.operation), &running);
        }
        None => turns::end(tables, cluster, &running)?,
    }
    tables.put(schema::version(&ended.key, ended.version), &version);
    Ok(Outcome::AttemptEnded { key: ended.key, version: ended.version, epoch: ended.epoch, next })
}

/// Whether holders may have stored shares of this attempt.
fn was_dealt(running: &OperationRecord) -> bool {
    running.moved.as_ref().is_some_and(|moved| moved.dealings.result.is_some())
}

/// The dealers and holders of an attempt that are no longer members.
fn departed_participants(tables: &impl Tables, ceremony: &Ceremony) -> Result<Vec<NodeId>, Stop> {
    let dealers = ceremony.base.iter().flat_map(|base| &base.dealers);
    let mut nodes: Vec<NodeId> = dealers.chain(&ceremony.holders).copied().collect();
    let members = operations::identities(tables, &nodes)?;
    nodes.retain(|node| !members.contains_key(node));
    Ok(nodes)
}

/// Excludes departed nodes and then suspects from an attempt, the most suspect first, as long as enough participants
/// remain. Returns all of them, whether excluded or not.
fn exclude_suspects(running: &mut OperationRecord, departed: &[NodeId]) -> Vec<NodeId> {
    let Some(moved) = &running.moved else { return Vec::new() };
    let ceremony = &mut running.ceremony;
    let suspects = moved.dealings.suspects(ceremony, &moved.base);
    let dealers = [departed, &suspects.without_dealers].concat();
    let mut holders = [departed, &suspects.without_holders].concat();
    if moved.dealings.result.is_some() {
        holders.extend(ceremony.holders.iter().filter(|node| !running.ready.contains_key(node)));
    }
    let least = min_holders(&moved.base, ceremony.roster.len(), ceremony.threshold);
    exclude(&mut ceremony.holders, &holders, least);
    if let Some(base) = &mut ceremony.base {
        exclude(&mut base.dealers, &dealers, moved.base.threshold.get());
    }
    let mut culprits = [dealers, holders].concat();
    culprits.sort_unstable();
    culprits.dedup();
    culprits
}

/// Removes the nodes of `without` from `list`, in order, as long as more than `least` remain.
fn exclude(list: &mut Vec<NodeId>, without: &[NodeId], least: usize) {
    for node in without {
        if list.len() > least {
            list.retain(|other| other != node);
        }
    }
}

/// The running or queued operation of a version.
fn operation_of(tables: &impl Tables, key: &KeyId, version: KeyVersion) -> Result<Option<OperationRecord>, StoreFault> {
    read(tables, &schema::operation(&operation_id(key, version)))
}

/// Aborts the operation of a version, if any. Shares that were already dealt are tracked until they are erased.
fn stop(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyId,
    version: &mut VersionRecord,
) -> Result<(), StoreFault> {
    let Some(running) = operation_of(tables, key, version.number)? else { return Ok(()) };
    // An aborted generation needs no attempt record: its version ends, and the version's state shows why.
    if running.moved.is_some() {
        version.remember(operations::attempt_record(cluster, &running, Some(FaultKind::CalledOff), None, Vec::new()));
    }
    if was_dealt(&running) {
        version.shares.push(operations::share_set(&running.ceremony));
    }
    turns::end(tables, cluster, &running)
}

/// Aborts the operation and cancels the next automatic refresh of a version that is withdrawn or superseded.
pub(crate) fn withdraw(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyId,
    version: &mut VersionRecord,
) -> Result<(), StoreFault> {
    stop(tables, cluster, key, version)?;
    shares::schedule(tables, key, version, None);
    Ok(())
}
