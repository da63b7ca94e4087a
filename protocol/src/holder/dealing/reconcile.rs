//! What a node owes between attempts: ACTIVATED votes, erasures, and requests for shares that it lacks.
//!
//! Every decision follows from the node's stores, so after a crash it is simply made again. All functions fail only
//! with a [`StoreFault`], when a store cannot be read.

use std::collections::BTreeMap;

use super::{Effect, Host, ShareId};
use crate::base::id::{Epoch, KeyId, KeyVersion, NodeId};
use crate::base::identity::Domain;
use crate::base::limits;
use crate::base::step::Step;
use crate::base::table::{StoreFault, Tables, read};
use crate::base::wire::encode;
use crate::command::entry::{Erasure, Need, Payload, Witness};
use crate::command::membership::is_majority;
use crate::format::schema::{private, replicated};
use crate::format::v1::genesis::MemberRole;
use crate::model::lifecycle::KeyState;
use crate::model::suite::KeySuite;
use crate::sharing::generate::activated_vote;
use crate::state::cluster::members;
use crate::state::keys::earlier;
use crate::state::records::{self, ShareSet, Trigger, VersionRecord};
use crate::state::{OwedErasure, owed_erasures, owes_witness};

/// How long after a version was requested its staged share is kept although the version failed, in milliseconds.
pub const FAILED_SHARE_MS: u64 = 24 * 3600 * 1000;
/// The pause between two requests for one share, in milliseconds.
const NEED_MS: u64 = 5_000;

fn version_record(host: &impl Host, key: &KeyId, version: KeyVersion) -> Result<Option<VersionRecord>, StoreFault> {
    read(&host.state(), &replicated::version(key, version))
}

/// The votes that this node owes for the committed epoch of a version: ACTIVATED as a holder, and its signature over
/// the head as a voter. It votes ACTIVATED only if it can unseal the share, and records the vote before sending it.
pub fn witness(host: &impl Host, key: KeyId, version: KeyVersion) -> Result<Step<Effect>, StoreFault> {
    let state = host.state();
    let node = host.me();
    let certificate = match version_record(host, &key, version)? {
        Some(record) if owes_witness(&state, &key, version, node)? => records::certificate(&state, &key, &record)?,
        _ => None,
    };
    let Some(certificate) = certificate else { return Ok(Step::default()) };
    let core = &certificate.core;
    let head = &certificate.activation.head;
    let is_voter = members::voters_at(&state, head.membership)?.is_some_and(|voters| voters.contains_key(&node));
    let signs_head = is_voter && !certificate.heads.contains_key(&node);
    let head = signs_head.then(|| host.identity().sign(Domain::Head, &core.cluster, &encode(head)));
    let epoch = core.epoch;
    let propose = |activated| Effect::Propose(Payload::Witness(Witness { key, version, epoch, node, activated, head }));
    let head_only = Step::default().effects(head.map(|_| propose(None)));
    if !core.holders.contains(&node) {
        return Ok(head_only);
    }
    if let Err(refusal) = host.share(core) {
        return Ok(head_only.effect(ShareId::of(core).failed("activate share", refusal)));
    }
    let voted = read(&host.private(), &private::activated_vote(&key, version, epoch))?;
    Ok(match activated_vote(core, host.identity(), voted) {
        Ok(step) => step.map(|signature| propose(Some(signature))),
        Err(refused) => head_only.effect(ShareId::of(core).failed("activate share", refused)),
    })
}

/// Up to `limit` erasures that are due: of epochs whose successor every holder has activated, and of versions whose
/// destruction time has passed by both state time and the node's clock.
pub fn due_erasures(host: &impl Host, now_ms: u64, limit: usize) -> Result<Vec<OwedErasure>, StoreFault> {
    let state = host.state();
    owed_erasures(&state, host.me(), records::cluster(&state)?.time_ms.min(now_ms), limit)
}

/// Erases the shares of one of the [`due_erasures`], and then proposes the signed statement that they are gone.
pub fn erase(host: &impl Host, OwedErasure { key, version, below }: OwedErasure) -> Result<Step<Effect>, StoreFault> {
    let mut step = Step::default();
    for (record_key, _) in host.private().scan(&private::shares_of(&key, version), b"", usize::MAX)? {
        let share = ShareId::from_record_key(&record_key)?;
        step = step.effects((share.epoch < below).then_some(Effect::Erase(share)));
    }
    let node = host.me();
    let cluster = records::cluster(&host.state())?.cluster;
    let signature = host.identity().sign(Domain::Erased, &cluster, &Erasure::payload(&key, version, below, node));
    Ok(step.effect(Effect::Propose(Payload::Erased(Erasure { key, version, below, node, signature }))))
}

/// Shares that no due erasure will remove although they are obsolete, among the `limit` records after `cursor`: those of
/// failed key generations, and those that outlived their erasure. The cursor advances, and wraps at the end.
pub fn orphans(host: &impl Host, now_ms: u64, cursor: &mut Vec<u8>, limit: usize) -> Result<Vec<ShareId>, StoreFault> {
    let page = host.private().scan(private::SHARES, cursor, limit)?;
    *cursor = page.last().filter(|_| page.len() == limit).map(|(last, _)| last.clone()).unwrap_or_default();
    let mut orphans = Vec::new();
    for (record_key, _) in page {
        let share = ShareId::from_record_key(&record_key)?;
        orphans.extend(is_orphan(host, share, now_ms)?.then_some(share));
    }
    Ok(orphans)
}

/// Whether a share can safely be erased. An abort alone is not enough: this node may have been shown a different
/// history from its peers', in which the share is needed. So a majority of the voters must have signed another epoch,
/// or the version must have failed long ago or be past its time of destruction.
fn is_orphan(host: &impl Host, share: ShareId, now_ms: u64) -> Result<bool, StoreFault> {
    // A lagging node keeps what its state does not explain yet.
    let Some(record) = version_record(host, &share.key, share.version)? else { return Ok(false) };
    // A cancelled import's shares belong to a key that is still in use elsewhere, so they are erased at once. Only a
    // client's signed request ends an import without an attempt record, so no node can cause this by forking the
    // history.
    let is_import = host.state().get(&replicated::import(&share.key, share.version))?.is_some();
    let is_cancelled_import = is_import && record.attempts.is_empty();
    // An RSA generation can fail days after its version was created.
    let last_attempt = record.attempts.last().filter(|_| share.key.suite() == KeySuite::Rsa);
    let failed_ms = last_attempt.map_or(record.created_ms, |attempt| attempt.ended_ms);
    if record.state == KeyState::Failed && (is_cancelled_import || now_ms >= failed_ms.saturating_add(FAILED_SHARE_MS))
    {
        return Ok(true);
    }
    if outlived_erasure(host, &record, share.epoch, now_ms)? {
        return Ok(true);
    }
    // A failed resharing leaves real shares of the key. Those are among the due erasures once a later epoch is final.
    let mut attempts = record.attempts.iter().filter(|attempt| attempt.epoch == share.epoch);
    let aborted = attempts.any(|attempt| attempt.trigger == Trigger::Generate && attempt.fault.is_some());
    let Some(other) = record.certificate.filter(|other| aborted && other.core.epoch != share.epoch) else {
        return Ok(false);
    };
    let voters = records::members(&host.state())?.values().filter(|member| member.role == MemberRole::Voter).count();
    Ok(is_majority(other.heads.len(), voters))
}

/// Whether a share is obsolete by the rules of [`due_erasures`], while this node owes no erasure that covers it. An
/// erasure misses a share that is being stored at that moment.
fn outlived_erasure(host: &impl Host, record: &VersionRecord, epoch: Epoch, now_ms: u64) -> Result<bool, StoreFault> {
    if epoch.next().is_none_or(|below| record.owes_erasure(host.me(), below)) {
        return Ok(false);
    }
    let is_due = match &record.destruction {
        Some(destruction) => destruction.at_ms <= records::cluster(&host.state())?.time_ms.min(now_ms),
        None => false,
    };
    let is_reshared = record.core().is_some_and(|core| core.previous.is_some() && epoch < core.epoch);
    // The previous certificate is dropped once a majority of the voters has signed the current one.
    let is_superseded = is_reshared && record.is_final() && record.retiring.is_none();
    // After the time was set back, a destroyed version can have a date in the future.
    Ok(is_due || record.state == KeyState::Destroyed || is_superseded)
}

/// Whether a share that was staged after its resharing ended would escape erasure: the log no longer counts it, or the
/// erasure that covers it may be under way.
pub(super) fn is_abandoned(state: &impl Tables, me: NodeId, share: ShareId) -> Result<bool, StoreFault> {
    let below: Option<Epoch> = read(state, &replicated::erasure(me, &share.key, share.version))?;
    let record: Option<VersionRecord> = read(state, &replicated::version(&share.key, share.version))?;
    let Some(record) = record else { return Ok(true) };
    // Past this time a destruction cannot be cancelled. This node never voted for the share, so no other clock matters.
    let is_destroyed = match &record.destruction {
        Some(destruction) => destruction.at_ms <= records::cluster(state)?.time_ms,
        None => false,
    };
    let is_counted = record.shares.iter().any(|set: &ShareSet| set.epoch == share.epoch && !set.erased.contains(&me));
    Ok(is_destroyed || below.is_some_and(|below| share.epoch < below) || !is_counted)
}

/// The current epoch of a version, if this node should have a usable share of it and does not. A node should have one
/// if it is awaited, or in the roster of a version that is maintained.
pub fn missing_share(host: &impl Host, record: &VersionRecord) -> Option<Epoch> {
    let key = record.core()?.key;
    let state = match record.state {
        KeyState::Destroying => record.upkeep_state(&records::cluster(&host.state()).ok()?),
        state => state,
    };
    // Without a spare holder, a version that only verifies could not be moved off a lost node.
    let is_awaited = record.awaits(host.me()) && key.purpose().redistributes(state);
    let is_maintained = earlier::is_maintained(&host.state(), &key, record.number, state).ok()?;
    let core = record.core().filter(|core| is_awaited || (is_maintained && core.roster.contains(&host.me())))?;
    (!core.holders.contains(&host.me()) || host.share(core).is_err()).then_some(core.epoch)
}

/// Versions whose share this node may lack, each with the time of its next check.
#[derive(Debug, Default)]
pub struct Healing(BTreeMap<(KeyId, KeyVersion), u64>);

/// What to do about a share that may be missing.
#[derive(Debug)]
pub enum Heal {
    /// Propose this request for a new share.
    Request(Need),
    /// The share was requested and is no longer missing. A [`witness`] withdraws the request.
    Withdraw(KeyId, KeyVersion),
}

impl Healing {
    /// Schedules a check of this node's share of a version.
    pub fn suspect(&mut self, key: KeyId, version: KeyVersion) {
        self.0.entry((key, version)).or_insert(0);
    }

    /// Checks the versions that are due until one needs action. A loss is reported at once, because it lowers the key's
    /// margin. Once the log knows of it, the request is repeated only [`limits::HEAL_MS`] after the last healing.
    pub fn poll(&mut self, host: &impl Host, now_ms: u64) -> Result<Option<Heal>, StoreFault> {
        let due: Vec<_> =
            self.0.iter().filter(|(_, at_ms)| **at_ms <= now_ms).map(|(id, at_ms)| (*id, *at_ms)).collect();
        let node = host.me();
        let again_ms = now_ms.saturating_add(NEED_MS);
        for ((key, version), at_ms) in due {
            let record = version_record(host, &key, version)?;
            let Some((epoch, record)) = record.and_then(|record| Some((missing_share(host, &record)?, record))) else {
                self.0.remove(&(key, version));
                if at_ms > 0 {
                    return Ok(Some(Heal::Withdraw(key, version)));
                }
                continue;
            };
            let allowed_ms = record.healed.get(&node).map_or(0, |healed_ms| healed_ms.saturating_add(limits::HEAL_MS));
            if allowed_ms > now_ms && record.stale.contains(&node) {
                self.0.insert((key, version), allowed_ms.min(again_ms));
                continue;
            }
            self.0.insert((key, version), again_ms);
            let cluster = records::cluster(&host.state())?.cluster;
            let signature = host.identity().sign(Domain::Need, &cluster, &Need::payload(&key, version, epoch, node));
            return Ok(Some(Heal::Request(Need { key, version, epoch, node, signature })));
        }
        Ok(None)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::base::id::{ClusterId, Name, Threshold};
    use crate::state::records::{ClusterRecord, DestructionRecord};

    #[test]
    fn a_late_share_is_kept_only_while_a_later_erasure_will_cover_it() {
        let me = NodeId::new(1).unwrap();
        let epoch = Epoch::new(2).unwrap();
        let threshold = Threshold::new(2, 2).unwrap();
        let share = ShareId { key: KeyId::from_bytes([3; 32]), version: KeyVersion::FIRST, epoch };
        let cluster = ClusterRecord {
            cluster: ClusterId::from_bytes([1; 32]),
            name: Name::new("test").unwrap(),
            state_version: 1,
            membership: 0,
            time_ms: 100,
            started: true,
            checkpoint_entries: 16,
        };
        let abandoned = |erased: bool, below: Option<Epoch>, destroy_ms: Option<u64>| {
            let erased = erased.then_some(me).into_iter().collect();
            let record = VersionRecord {
                shares: vec![ShareSet { epoch, holders: vec![me], threshold, erased }],
                destruction: destroy_ms.map(|at_ms| DestructionRecord { at_ms, before: KeyState::Active }),
                ..VersionRecord::pending(share.version, vec![me], threshold, 0)
            };
            let mut state = BTreeMap::from([(replicated::cluster(), encode(&cluster))]);
            state.insert(replicated::version(&share.key, share.version), encode(&record));
            state.extend(below.map(|below| (replicated::erasure(me, &share.key, share.version), encode(&below))));
            is_abandoned(&state, me, share).unwrap()
        };
        assert!(!abandoned(false, None, None));
        assert!(abandoned(true, None, None), "its erasure was reported already");
        assert!(!abandoned(false, Some(epoch), None) && abandoned(false, epoch.next(), None));
        assert!(!abandoned(false, None, Some(101)) && abandoned(false, None, Some(100)));
    }
}
