//! Attempts of share operations: counts votes, commits or ends an attempt, and begins the next. What is specific to
//! redistributions is in [`super::redistributions`].

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::{redistributions, turns, upkeep};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Epoch, NodeId, OperationId};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::{CertificateCore, Ready};
use crate::format::v1::genesis::Member;
use crate::format::v1::outcome::Outcome;
use crate::model::lifecycle::{Event, KeyState, Verdict, decide};
use crate::model::roster::RosterPlan;
use crate::sharing::generate::{Ceremony, FaultKind, FaultReport, Vote};
use crate::state::keys::{self, import, post_quantum, rotations, rsa_jobs, schedules, staging};
use crate::state::records::{
    AttemptRecord, ClusterRecord, KeyRecord, OperationRecord, ReadyRecord, ShareSet, StoredCertificate, Trigger,
    VersionRecord,
};
use crate::state::rules::Rules;
use crate::state::{Stop, operation_id, refuse, shares};

/// The first attempt to generate a key's latest version.
pub(crate) fn first_attempt(
    tables: &impl Tables,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    plan: &RosterPlan,
) -> Result<OperationRecord, StoreFault> {
    let ceremony = Ceremony {
        cluster: cluster.cluster,
        operation: operation_id(&key.id, key.latest),
        key: key.id,
        name: key.name.clone(),
        version: key.latest,
        suite: key.suite,
        roster: plan.roster.clone(),
        threshold: plan.threshold,
        holders: plan.roster.clone(),
        membership: cluster.membership,
        epoch: Epoch::FIRST,
        base: None,
    };
    let deadline_ms = turns::deadline_ms(tables, cluster, &ceremony)?;
    Ok(OperationRecord {
        trigger: Trigger::Generate,
        ceremony,
        spares: plan.spares.clone(),
        attempt: 1,
        begun_ms: cluster.time_ms,
        deadline_ms,
        ready: BTreeMap::new(),
        moved: None,
    })
}

/// Verifies and records a holder's READY vote or fault report.
pub(crate) fn vote(tables: &mut Transaction<'_>, cluster: &ClusterRecord, vote: Vote) -> Result<Outcome, Stop> {
    let (operation, epoch) = match &vote {
        Vote::Ready { core, .. } => (operation_id(&core.key, core.version), core.epoch),
        Vote::Fault { operation, epoch, .. } => (*operation, *epoch),
    };
    let running = running(tables, &operation, epoch)?;
    let keys = match &vote {
        Vote::Ready { node, .. } => identities(tables, &[*node])?,
        Vote::Fault { .. } => identities(tables, &running.ceremony.roster)?,
    };
    // Releases that stop at this state version find such a core malformed, once they know the voter as a holder.
    if let Vote::Ready { node, core, .. } = &vote
        && keys.contains_key(node)
        && running.ceremony.holders.contains(node)
        && !Rules::of(cluster.state_version)?.knows_extensions_of(core)
    {
        return refuse(ErrorCode::WrongState, format!("the vote of node {node} needs a later state version"));
    }
    vote.verify(&running.ceremony, |node| keys.get(&node).copied())?;
    match vote {
        Vote::Ready { node, core, ready } if running.moved.is_some() => {
            redistributions::take_ready(tables, cluster, running, node, core, ready)
        }
        Vote::Ready { node, core, ready } => take_ready(tables, cluster, running, node, core, ready),
        Vote::Fault { node, report, .. } if running.moved.is_some() => {
            redistributions::report_restart(tables, cluster, running, node, &report)
        }
        Vote::Fault { node, report, .. } => end_attempt(tables, cluster, running, Some(node), report),
    }
}

/// The identity keys of `nodes`, omitting those that are not members.
pub(crate) fn identities(tables: &impl Tables, nodes: &[NodeId]) -> Result<BTreeMap<NodeId, PublicKey>, Stop> {
    let mut keys = BTreeMap::new();
    for node in nodes {
        if let Some(member) = read::<Member>(tables, &schema::member(*node))? {
            keys.insert(*node, member.key);
        }
    }
    Ok(keys)
}

/// The running operation whose current attempt has `epoch`. Refuses if there is none, or if it is still queued.
pub(crate) fn running(tables: &impl Tables, operation: &OperationId, epoch: Epoch) -> Result<OperationRecord, Stop> {
    let record = read::<OperationRecord>(tables, &schema::operation(operation))?;
    record
        .filter(|running| running.ceremony.epoch == epoch && !running.waits())
        .ok_or_else(|| Refusal::new(ErrorCode::WrongState, "the vote is for an attempt that is not running").into())
}

/// Records a READY vote in a generation. Commits once all holders agree, and ends the attempt once they cannot.
fn take_ready(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    mut running: OperationRecord,
    node: NodeId,
    core: CertificateCore,
    ready: Ready,
) -> Result<Outcome, Stop> {
    post_quantum::check_generated(tables, &core)?;
    import::check_vote(tables, &running.ceremony, &core)?;
    rsa_jobs::check_vote(tables, &running.ceremony, &core)?;
    running.ready.insert(node, ReadyRecord { core: core.clone(), ready });
    let n = running.ceremony.roster.len();
    if votes_for(&running, &core) == n {
        return commit(tables, cluster, running, core);
    }
    // Holders that computed different results can never agree. With fewer than t Byzantine holders, a result with t
    // votes has an honest voter, and only one result can have n-t+1 votes. Nodes that voted against a result with both
    // counts are the culprits. Until there is such a result, wait for more votes.
    let t = running.ceremony.threshold.get();
    let decisive = t.max((n + 1).saturating_sub(t));
    let honest = running.ready.values().find(|vote| votes_for(&running, &vote.core) >= decisive);
    let culprits = honest.map(|honest| dissenters(&running, &honest.core)).unwrap_or_default();
    if !culprits.is_empty() || running.ready.len() == n {
        return end_attempt(tables, cluster, running, None, FaultReport::new(FaultKind::WrongResult, culprits));
    }
    tables.put(schema::operation(&running.ceremony.operation), &running);
    Ok(Outcome::Noted)
}

/// The number of READY votes for `result`.
fn votes_for(running: &OperationRecord, result: &CertificateCore) -> usize {
    running.ready.values().filter(|vote| vote.core == *result).count()
}

/// The nodes that voted READY for a result other than `result`.
fn dissenters(running: &OperationRecord, result: &CertificateCore) -> Vec<NodeId> {
    running.ready.iter().filter(|(_, vote)| vote.core != *result).map(|(node, _)| *node).collect()
}

/// Commits an attempt once every holder is ready. Its epoch becomes the current one.
pub(crate) fn commit(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    running: OperationRecord,
    core: CertificateCore,
) -> Result<Outcome, Stop> {
    let ceremony = &running.ceremony;
    let mut version = version_of(tables, ceremony)?;
    let event = if running.moved.is_some() { Event::Redistribute } else { Event::Generated };
    version.state = match decide(version.state, event) {
        Verdict::To(state) => state,
        _ if event == Event::Redistribute && ceremony.key.purpose().redistributes(version.upkeep_state(cluster)) => {
            version.state
        }
        _ => return refuse(ErrorCode::Internal, "an operation runs for a version whose state does not allow it"),
    };
    version.roster.clone_from(&ceremony.roster);
    version.threshold = ceremony.threshold;
    version.committed_ms = cluster.time_ms;
    // Every holder has a share now. A generation recorded the awaited nodes when it began.
    if running.moved.is_some() {
        version.stale = running.spares.iter().copied().collect();
    }
    version.remember(attempt_record(cluster, &running, None, None, Vec::new()));
    version.shares.push(share_set(ceremony));
    turns::end(tables, cluster, &running)?;
    let outcome = Outcome::activated(&core);
    let ready = running.ready.into_iter().map(|(node, vote)| (node, vote.ready)).collect_map();
    let before = version.certificate.replace(StoredCertificate {
        core,
        ready,
        activated: BTreeMap::new(),
        heads: BTreeMap::new(),
    });
    shares::retire(tables, &ceremony.key, &mut version, before)?;
    if event == Event::Generated {
        staging::stage_or_activate(tables, cluster, &ceremony.key, &mut version)?;
    }
    let mut key = keys::key_of_id(tables, &ceremony.key)?;
    if event == Event::Generated {
        rotations::plan(tables, cluster, &key, &mut version);
    } else {
        schedules::complete_refreshes(tables, &mut key, ceremony.version, running.begun_ms);
    }
    upkeep::plan(tables, cluster, &key, &mut version)?;
    tables.put(schema::version(&ceremony.key, ceremony.version), &version);
    Ok(outcome)
}

/// The shares that an attempt distributed, or may have distributed.
pub(crate) fn share_set(ceremony: &Ceremony) -> ShareSet {
    ShareSet {
        epoch: ceremony.epoch,
        holders: ceremony.holders.clone(),
        threshold: ceremony.threshold,
        erased: BTreeSet::new(),
    }
}

/// The record of an attempt that ends now.
pub(crate) fn attempt_record(
    cluster: &ClusterRecord,
    running: &OperationRecord,
    fault: Option<FaultKind>,
    reporter: Option<NodeId>,
    culprits: Vec<NodeId>,
) -> AttemptRecord {
    AttemptRecord {
        trigger: running.trigger,
        epoch: running.ceremony.epoch,
        roster: running.ceremony.roster.clone(),
        threshold: running.ceremony.threshold,
        ended_ms: cluster.time_ms,
        fault,
        reporter,
        culprits,
    }
}

pub(crate) fn version_of(tables: &impl Tables, ceremony: &Ceremony) -> Result<VersionRecord, Stop> {
    read::<VersionRecord>(tables, &schema::version(&ceremony.key, ceremony.version))?
        .ok_or_else(|| Refusal::new(ErrorCode::Internal, "an operation runs for a version that does not exist").into())
}

/// Ends an attempt whose deadline has passed. The entry needs no signature, because state time proves it.
pub(crate) fn expire(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    operation: &OperationId,
    epoch: Epoch,
) -> Result<Outcome, Stop> {
    let running = running(tables, operation, epoch)?;
    if cluster.time_ms < running.deadline_ms {
        return refuse(ErrorCode::WrongState, "the deadline of this attempt has not passed");
    }
    if running.moved.is_some() {
        return redistributions::end_attempt(tables, cluster, running, None);
    }
    // Silent nodes can be identified only if at least one node has voted, and if they depend on no importer.
    let silent = running.ceremony.roster.iter().filter(|node| !running.ready.contains_key(node));
    let culprits = if running.ready.is_empty() || import::is_import(tables, &running.ceremony)? {
        Vec::new()
    } else {
        silent.copied().collect()
    };
    end_attempt(tables, cluster, running, None, FaultReport::new(FaultKind::Unresponsive, culprits))
}

/// Ends a generation attempt and begins the next, with spares in place of the culprits. The version fails if the spares
/// or the attempts run out. An import has one attempt.
fn end_attempt(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    mut running: OperationRecord,
    reporter: Option<NodeId>,
    report: FaultReport,
) -> Result<Outcome, Stop> {
    let ended = running.ceremony.clone();
    let mut version = version_of(tables, &ended)?;
    version.remember(attempt_record(cluster, &running, Some(report.kind), reporter, report.culprits.clone()));
    let replaced = !import::is_import(tables, &ended)? && replace(&mut running, &report.culprits);
    let next = ended.epoch.next().filter(|_| replaced && running.attempt < limits::GENERATE_ATTEMPTS);
    match next {
        Some(epoch) => {
            version.epoch = epoch;
            running.ceremony.epoch = epoch;
            running.ceremony.holders.clone_from(&running.ceremony.roster);
            running.attempt += 1;
            running.begun_ms = cluster.time_ms;
            running.deadline_ms = turns::deadline_ms(tables, cluster, &ended)?;
            running.ready.clear();
            version.roster.clone_from(&running.ceremony.roster);
            tables.put(schema::operation(&ended.operation), &running);
        }
        None => {
            version.state = KeyState::Failed;
            turns::end(tables, cluster, &running)?;
        }
    }
    tables.put(schema::version(&ended.key, ended.version), &version);
    Ok(Outcome::AttemptEnded { key: ended.key, version: ended.version, epoch: ended.epoch, next })
}

/// Replaces culprits with spares, in the order of the signed request. Returns false if there are too few spares.
fn replace(running: &mut OperationRecord, culprits: &[NodeId]) -> bool {
    running.spares.retain(|spare| !culprits.contains(spare));
    for culprit in culprits {
        let Some(place) = running.ceremony.roster.iter_mut().find(|node| *node == culprit) else { continue };
        if running.spares.is_empty() {
            return false;
        }
        *place = running.spares.remove(0);
    }
    true
}
