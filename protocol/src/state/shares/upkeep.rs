//! Redistributions that the cluster starts automatically: periodic refreshes, and healing for a node that lacks a
//! share.

use super::redistributions::{self, RedistributionPlan};
use super::turns;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion, NodeId};
use crate::base::identity::Domain;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::entry::Need;
use crate::format::schema::replicated as schema;
use crate::format::v1::genesis::Member;
use crate::format::v1::outcome::Outcome;
use crate::state::backup::restore;
use crate::state::keys::earlier;
use crate::state::records::{self, ClusterRecord, KeyRecord, Trigger, VersionRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, key_of, keys, refuse, shares};

/// Whether a version's state allows automatic refreshes.
fn is_maintained(
    tables: &impl Tables,
    key: &KeyRecord,
    version: &VersionRecord,
    cluster: &ClusterRecord,
) -> Result<bool, StoreFault> {
    let state = version.pending_state(cluster).unwrap_or_else(|| version.state_at(cluster.time_ms));
    // While time is set back, the stored cluster record still has the old time.
    Ok(key.id.purpose().maintains(state)
        || earlier::is_covered(tables, &key.id, version.number, state, cluster.time_ms)?)
}

/// Schedules the next automatic refresh, one policy interval after the last commit. It is due at once if that time has
/// passed.
pub(crate) fn plan(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    version: &mut VersionRecord,
) -> Result<(), StoreFault> {
    let is_maintained = is_maintained(tables, key, version, cluster)?;
    let every = key.policy.refresh_every_ms.filter(|_| is_maintained);
    let due = every.map(|every| version.committed_ms.saturating_add(every).max(cluster.time_ms));
    shares::schedule(tables, &key.id, version, due);
    Ok(())
}

/// Makes a refresh due now for every maintained version of a key other than `except`.
pub(crate) fn refresh_soon(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyId,
    except: Option<KeyVersion>,
) -> Result<(), StoreFault> {
    let mut versions = records::versions(tables, key)?.into_iter().filter(|version| Some(version.number) != except);
    versions.try_for_each(|version| refresh_version_soon(tables, cluster, key, version))
}

/// Makes a refresh of a version due now, if it is maintained.
pub(crate) fn refresh_version_soon(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyId,
    mut version: VersionRecord,
) -> Result<(), StoreFault> {
    if earlier::is_maintained(tables, key, version.number, version.upkeep_state(cluster))? {
        shares::schedule(tables, key, &mut version, Some(cluster.time_ms));
        tables.put(schema::version(key, version.number), &version);
    }
    Ok(())
}

/// The number of attempts begun since the last commit.
pub(crate) fn failed_attempts(version: &VersionRecord) -> u32 {
    // Each attempt takes a new epoch, and a commit makes the latest epoch the current one.
    let current = version.core().map_or(0, |core| core.epoch.get());
    version.epoch.get().saturating_sub(current)
}

/// The delay from the start of an automatic operation until it is retried, after `failed` failures. It doubles up to a
/// limit, because an unresponsive holder that cannot be excluded would otherwise waste an attempt at every interval.
pub(crate) fn retry_delay_ms(failed: u32) -> u64 {
    let longer = 1u64.checked_shl(failed).unwrap_or(u64::MAX);
    limits::REFRESH_RETRY_MS.saturating_mul(longer).min(limits::REFRESH_RETRY_MAX_MS)
}

/// The roster nodes that owe proofs of erasure for [`limits::OWED_EPOCHS`] or more epochs. Each such epoch stays in the
/// version record, so automatic redistributions exclude these nodes to bound its size.
fn behind_on_erasure(version: &VersionRecord) -> Vec<NodeId> {
    // Shares of attempts that failed since the last commit may not be erased yet, so they do not count.
    let earlier = || version.shares.iter().filter(|set| version.core().is_some_and(|core| set.epoch < core.epoch));
    let owed = |node: &NodeId| earlier().filter(|set| set.owing().contains(node)).count();
    version.roster.iter().copied().filter(|node| owed(node) >= limits::OWED_EPOCHS).collect()
}

/// Whether a version may be refreshed before its refresh is due, which state version 3 allows any member to request.
/// Nodes of release 0.3.0 do so after many ECDSA signatures.
///
/// Only ECDSA versions qualify, and not if their shares are new, a failed refresh will be retried anyway, or the
/// refresh would crowd out scheduled ones.
pub(super) fn may_refresh_early(
    tables: &impl Tables,
    key: &KeyRecord,
    version: &VersionRecord,
    cluster: &ClusterRecord,
) -> Result<bool, StoreFault> {
    const ROOM_FOR_SCHEDULES: usize = 12;
    let retried_ms = cluster.time_ms.saturating_add(limits::REFRESH_RETRY_MAX_MS);
    Ok(key.id.suite().is_ecdsa()
        && version.committed_ms.saturating_add(limits::EARLY_REFRESH_MS) <= cluster.time_ms
        && (failed_attempts(version) == 0 || version.refresh_ms.is_none_or(|due| due > retried_ms))
        && turns::room_for_schedules(tables)? > ROOM_FOR_SCHEDULES)
}

/// Starts an automatic refresh, or refuses if none is due. A refresh that cannot begin is postponed.
pub(crate) fn start_due_refresh(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    id: &KeyId,
    number: KeyVersion,
) -> Result<Outcome, Stop> {
    let key = key_of(tables, Some(*id))?;
    let mut version = version(tables, id, number)?;
    let is_due = version.refresh_ms.is_some_and(|due| due <= cluster.time_ms);
    let is_maintained = is_maintained(tables, &key, &version, cluster)?;
    let is_allowed_early = is_maintained
        && Rules::in_force(tables)?.has_early_refresh
        && may_refresh_early(tables, &key, &version, cluster)?;
    if !is_due && !is_allowed_early {
        return refuse(ErrorCode::WrongState, "this refresh is not due");
    }
    let again = |wait_ms: u64| Some(cluster.time_ms.saturating_add(wait_ms));
    let later = again(limits::REFRESH_REFUSED_MS).filter(|_| is_maintained);
    if later.is_some() {
        let next = again(retry_delay_ms(failed_attempts(&version)));
        shares::schedule(tables, id, &mut version, next);
        let absent = behind_on_erasure(&version);
        let target = RedistributionPlan::refresh(Trigger::Schedule, &version, &absent);
        match redistributions::begin(tables, cluster, &key, version.clone(), target) {
            Err(Stop::Refused(_)) => {}
            begun => return begun.map(Outcome::from),
        }
    }
    shares::schedule(tables, id, &mut version, later);
    tables.put(schema::version(id, number), &version);
    Ok(Outcome::Noted)
}

/// Handles the report of a roster node or awaited node that it has no usable share, by starting a refresh. A holder is
/// marked as stale even if the refresh cannot begin.
pub(crate) fn report_missing_share(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    need: &Need,
) -> Result<Outcome, Stop> {
    let key = key_of(tables, Some(need.key))?;
    let mut version = version(tables, &need.key, need.version)?;
    let member = read::<Member>(tables, &schema::member(need.node))?;
    let payload = Need::payload(&need.key, need.version, need.epoch, need.node);
    let signed = member.is_some_and(|m| m.key.verifies(Domain::Need, &cluster.cluster, &payload, &need.signature));
    if !signed {
        return refuse(ErrorCode::BadSignature, "the report of a missing share is not signed by its node");
    }
    let is_awaited = version.awaits(need.node);
    let current =
        version.core().filter(|core| core.epoch == need.epoch && (is_awaited || core.roster.contains(&need.node)));
    let Some(holds) = current.map(|core| core.holders.contains(&need.node)) else {
        return refuse(
            ErrorCode::WrongState,
            "the report of a missing share is not for the current epoch, or its node is not on the roster",
        );
    };
    // Rate-limited, or a node could fill the log by alternately reporting its share lost and found.
    let found = version.found.get(&need.node);
    let found_recently = found.is_some_and(|at| cluster.time_ms < at.saturating_add(limits::HEAL_MS));
    let is_new = version.stale.insert(need.node) && holds && !found_recently;
    match heal(tables, cluster, &key, version.clone(), need.node) {
        Err(Stop::Refused(_)) if is_new => {
            tables.put(schema::version(&need.key, need.version), &version);
            Ok(Outcome::Noted)
        }
        begun => begun,
    }
}

/// Begins a refresh that heals a node, at most once per [`limits::HEAL_MS`].
fn heal(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    mut version: VersionRecord,
    node: NodeId,
) -> Result<Outcome, Stop> {
    let healed = version.healed.insert(node, cluster.time_ms);
    if healed.is_some_and(|at| cluster.time_ms < at.saturating_add(limits::HEAL_MS)) {
        let message = format!("node {node} was given a share of key `{}` less than an hour ago", key.name);
        return refuse(ErrorCode::WrongState, message);
    }
    let absent = behind_on_erasure(&version);
    let target = RedistributionPlan::refresh(Trigger::Need(node), &version, &absent);
    redistributions::begin(tables, cluster, key, version, target).map(Outcome::from)
}

pub(crate) fn version(tables: &impl Tables, key: &KeyId, number: KeyVersion) -> Result<VersionRecord, Stop> {
    let record = read::<VersionRecord>(tables, &schema::version(key, number))?;
    record.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "there is no such version").into())
}

/// The automatic refreshes that are due and may begin now, for the reconciler.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn due_refreshes(tables: &impl Tables, now_ms: u64, limit: usize) -> Result<Vec<(KeyId, KeyVersion)>, StoreFault> {
    /// How long refreshes give way to the import of a restore.
    const IMPORT_GRACE_MS: u64 = 3_600_000;
    let now_ms = if restore::is_importing(tables)? { now_ms.saturating_sub(IMPORT_GRACE_MS) } else { now_ms };
    keys::due_in(tables, schema::REFRESHES, now_ms, limit.min(turns::room_for_schedules(tables)?))
}
