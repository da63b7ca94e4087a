//! Tracks the shares of each key version: the signatures that complete a certificate, the epochs that are superseded,
//! and the proofs of their erasure. The submodules run the operations that create shares.

pub(crate) mod operations;
pub(crate) mod redistributions;
pub(crate) mod seats;
pub(crate) mod share_records;
pub(crate) mod turns;
pub(crate) mod upkeep;

use super::cluster::members;
use super::records::{self, ClusterRecord, ShareSet, StoredCertificate, VersionRecord};
use super::{Stop, keys, refuse};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Epoch, KeyId, KeyVersion, NodeId};
use crate::base::identity::Domain;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::{Reader, Wire, decode, encode};
use crate::command::entry::{Erasure, Witness};
use crate::command::membership::is_majority;
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::{Activation, verifies_activated};
use crate::format::v1::genesis::Member;
use crate::format::v1::outcome::Outcome;
use crate::model::lifecycle::KeyState;
use crate::model::origin::KeyOrigin;

const UNKNOWN_EPOCH: &str = "the witness entry names an unknown node or key version, or an epoch that is not current";

/// Adds a holder's ACTIVATED signature, a voter's signed head, or both to the current certificate.
pub(crate) fn witness(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    witness: &Witness,
) -> Result<Outcome, Stop> {
    let key = schema::version(&witness.key, witness.version);
    let record = read::<VersionRecord>(tables, &key)?;
    let member = read::<Member>(tables, &schema::member(witness.node))?;
    let place = read::<Activation>(tables, &schema::place(&witness.key, witness.version, witness.epoch))?;
    let (Some(mut version), Some(member), Some(place)) = (record, member, place) else {
        return refuse(ErrorCode::NotFound, UNKNOWN_EPOCH);
    };
    let Some(certificate) = version.certificate.as_mut().filter(|c| c.core.epoch == witness.epoch) else {
        return refuse(ErrorCode::NotFound, UNKNOWN_EPOCH);
    };
    let was_activated = certificate.activated.len() >= certificate.core.threshold.get();
    if let Some(signature) = witness.activated {
        let digest = certificate.core.digest();
        let holds = certificate.core.holders.contains(&witness.node);
        if !holds || !verifies_activated(&member.key, &cluster.cluster, &digest, &signature) {
            return Err(bad_witness_signature(witness.node).into());
        }
        // Keep the first signature, so that a different signature on the same statement changes nothing.
        certificate.activated.entry(witness.node).or_insert(signature);
        // A node that reported its share missing withdraws the report by sending ACTIVATED again.
        if version.stale.remove(&witness.node) {
            version.found.insert(witness.node, cluster.time_ms);
        }
    }
    if let Some(signature) = witness.head {
        let voters = members::voters_at(tables, place.head.membership)?.unwrap_or_default();
        let payload = encode(&place.head);
        let voter = voters.get(&witness.node);
        if !voter.is_some_and(|key| key.verifies(Domain::Head, &cluster.cluster, &payload, &signature)) {
            return Err(bad_witness_signature(witness.node).into());
        }
        certificate.heads.entry(witness.node).or_insert(signature);
    }
    // The importer knows the shares that it dealt, so they are replaced as soon as a refresh can begin.
    let StoredCertificate { core, activated, .. } = &*certificate;
    let is_dealt = core.previous.is_none() && core.origin() == KeyOrigin::Imported;
    if is_dealt && !was_activated && activated.len() >= core.threshold.get() {
        schedule(tables, &witness.key, &mut version, Some(cluster.time_ms));
    }
    settle(tables, &witness.key, &mut version)?;
    tables.put(key, &version);
    Ok(Outcome::Noted)
}

fn bad_witness_signature(node: NodeId) -> Refusal {
    Refusal::new(ErrorCode::BadSignature, format!("the signature of node {node} for a key certificate does not verify"))
}

/// Drops the previous certificate once the current one is complete. Once every holder has activated the current epoch,
/// records which nodes must erase earlier shares.
fn settle(tables: &mut Transaction<'_>, key: &KeyId, version: &mut VersionRecord) -> Result<(), Stop> {
    let Some(certificate) = &version.certificate else { return Ok(()) };
    let current = certificate.core.epoch;
    if is_complete(tables, key, version.number, certificate)?
        && let Some(retired) = version.retiring.take()
    {
        tables.remove(schema::place(key, version.number, retired.core.epoch));
    }
    if version.is_final() {
        let earlier = version.shares.iter().filter(|set| set.epoch < current);
        for node in earlier.flat_map(ShareSet::owing) {
            tables.put(schema::erasure(node, key, version.number), &current);
        }
    }
    Ok(())
}

/// Whether a certificate has a threshold of ACTIVATED signatures, and signed heads from a majority of the voters at the
/// time of its activation.
fn is_complete(
    tables: &impl Tables,
    key: &KeyId,
    version: KeyVersion,
    certificate: &StoredCertificate,
) -> Result<bool, StoreFault> {
    let place = read::<Activation>(tables, &schema::place(key, version, certificate.core.epoch))?;
    let Some(place) = place else { return Ok(false) };
    let voters = members::voters_at(tables, place.head.membership)?.unwrap_or_default().len();
    let activated = certificate.activated.len() >= certificate.core.threshold.get();
    Ok(activated && is_majority(certificate.heads.len(), voters))
}

/// Keeps the previous certificate when a new epoch commits. Clients are shown it until the new one is complete.
pub(crate) fn retire(
    tables: &mut Transaction<'_>,
    key: &KeyId,
    version: &mut VersionRecord,
    before: Option<StoredCertificate>,
) -> Result<(), Stop> {
    let Some(before) = before else { return Ok(()) };
    // An incomplete certificate is useless to clients, so it does not displace an older one.
    let complete = is_complete(tables, key, version.number, &before)?;
    let dropped = if version.retiring.is_none() || complete { version.retiring.replace(before) } else { Some(before) };
    if let Some(dropped) = dropped {
        tables.remove(schema::place(key, version.number, dropped.core.epoch));
    }
    Ok(())
}

/// Sets or clears the time of the next automatic refresh.
pub(crate) fn schedule(tables: &mut Transaction<'_>, key: &KeyId, version: &mut VersionRecord, due_ms: Option<u64>) {
    if let Some(at) = version.refresh_ms {
        tables.remove(schema::refresh(at, key, version.number));
    }
    if let Some(at) = due_ms {
        tables.put(schema::refresh(at, key, version.number), &true);
    }
    version.refresh_ms = due_ms;
}

/// Records a proof of erasure. It covers earlier epochs once the current one is final, or all epochs when the version
/// is being destroyed. The version becomes destroyed once every epoch is closed.
pub(crate) fn record_erasure(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    erasure: &Erasure,
) -> Result<Outcome, Stop> {
    let Erasure { key, version: number, below, node, signature } = erasure;
    let record = read::<VersionRecord>(tables, &schema::version(key, *number))?;
    let member = read::<Member>(tables, &schema::member(*node))?;
    let (Some(mut version), Some(member)) = (record, member) else {
        return refuse(ErrorCode::NotFound, "the proof of erasure names an unknown node or key version");
    };
    if !may_erase(&version, *below, cluster.time_ms) {
        return refuse(ErrorCode::WrongState, "the proof of erasure covers shares that are still needed");
    }
    let payload = Erasure::payload(key, *number, *below, *node);
    if !member.key.verifies(Domain::Erased, &cluster.cluster, &payload, signature) {
        return refuse(ErrorCode::BadSignature, "the proof of erasure is not signed by its holder");
    }
    // The waiting time may have ended during a refresh, whose shares must be erased too.
    if version.state == KeyState::Destroying && !version.is_pending_deletion(cluster.time_ms) {
        let stored = version.clone();
        redistributions::withdraw(tables, cluster, key, &mut version)?;
        if version != stored {
            tables.put(schema::version(key, *number), &version);
        }
    }
    let owed = version.shares.iter_mut().filter(|set| set.epoch < *below && set.holders.contains(node));
    let is_new = owed.map(|set| set.erased.insert(*node)).fold(false, |any, new| any | new);
    // A repeated proof can still complete a destruction, if a holder has left since.
    if !is_new && !is_erased(tables, &version)? {
        return Ok(Outcome::Noted);
    }
    if is_new {
        keys::post_quantum::note_erasure(tables, &version, *node)?;
        seats::note_erasure(tables, &version, *node, *below)?;
    }
    let current = version.core().map(|core| core.epoch);
    version.shares.retain(|set| Some(set.epoch) == current || !set.owing().is_empty());
    if current.is_none_or(|current| !version.owes_erasure(*node, current)) {
        tables.remove(schema::erasure(*node, key, *number));
    }
    let destroyed = finish_destruction(tables, key, &mut version)?;
    tables.put(schema::version(key, *number), &version);
    if destroyed {
        return Ok(Outcome::KeyChanged { key: *key, versions: vec![(*number, KeyState::Destroyed)] });
    }
    Ok(Outcome::Noted)
}

/// Whether the shares of all epochs before `below` are no longer needed.
fn may_erase(version: &VersionRecord, below: Epoch, now_ms: u64) -> bool {
    let destroying = version.destruction.as_ref().is_some_and(|destruction| destruction.at_ms <= now_ms);
    let superseded = version.is_final() && version.core().is_some_and(|core| below <= core.epoch);
    superseded || (destroying && version.epoch.next() == Some(below))
}

/// Marks the version as destroyed if every epoch is closed, and returns whether it did. Removes the destruction from
/// the index once no member owes a proof.
fn finish_destruction(
    tables: &mut Transaction<'_>,
    key: &KeyId,
    version: &mut VersionRecord,
) -> Result<bool, StoreFault> {
    let Some(destruction) = &version.destruction else { return Ok(false) };
    let left = records::left(tables, version)?;
    if version.shares.iter().flat_map(ShareSet::owing).all(|node| left.contains(&node)) {
        tables.remove(schema::destruction(destruction.at_ms, key, version.number));
    }
    let destroyed = is_erased(tables, version)?;
    if destroyed {
        version.state = KeyState::Destroyed;
    }
    Ok(destroyed)
}

/// Whether a version is being destroyed and all its epochs are closed. The next proof of erasure, even a repeated one,
/// then marks it as destroyed.
pub(crate) fn is_erased(tables: &impl Tables, version: &VersionRecord) -> Result<bool, StoreFault> {
    let left = records::left(tables, version)?;
    let closed = version.shares.iter().all(|set| set.is_closed(|node| left.contains(&node)));
    Ok(version.state == KeyState::Destroying && closed)
}

/// Shares that a node has to erase now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwedErasure {
    /// The key.
    pub key: KeyId,
    /// The version.
    pub version: KeyVersion,
    /// The shares of all epochs before this one must be erased.
    pub below: Epoch,
}

/// The shares that a node has to erase now: those of versions that are being destroyed, and those of superseded epochs.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn owed_erasures(
    tables: &impl Tables,
    node: NodeId,
    now_ms: u64,
    limit: usize,
) -> Result<Vec<OwedErasure>, StoreFault> {
    let mut owed = keys::owed_destructions(tables, node, now_ms, limit)?;
    for (row, below) in tables.scan(&schema::erasures_of(node), b"", limit.saturating_sub(owed.len()))? {
        let mut reader = Reader::new(row.get(3..).unwrap_or_default());
        let (key, version): (KeyId, KeyVersion) = Wire::take(&mut reader)?;
        owed.push(OwedErasure { key, version, below: decode(&below)? });
    }
    Ok(owed)
}

/// Whether a node still has to add its ACTIVATED signature or its signed head to a version's certificate; for the
/// node's reconciler.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn owes_witness(tables: &impl Tables, key: &KeyId, version: KeyVersion, node: NodeId) -> Result<bool, StoreFault> {
    let Some(record) = read::<VersionRecord>(tables, &schema::version(key, version))? else { return Ok(false) };
    let Some(certificate) = records::certificate(tables, key, &record)? else { return Ok(false) };
    let holds = certificate.core.holders.contains(&node);
    let voters = members::voters_at(tables, certificate.activation.head.membership)?;
    let votes = voters.is_some_and(|voters| voters.contains_key(&node));
    let activates = holds && (!certificate.activated.contains_key(&node) || record.stale.contains(&node));
    Ok(activates || (votes && !certificate.heads.contains_key(&node)))
}
