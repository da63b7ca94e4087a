//! Adjusts the times in the tables when state time is set. Dates that a client chose stay; those derived from state
//! time move with it. A new table that holds such a time must be added here.

use super::Shift;
use crate::base::id::{KeyId, KeyVersion};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{Reader, Wire, decode, encode};
use crate::format::schema::replicated as schema;
use crate::model::lifecycle::{Event, Verdict, decide};
use crate::state::access::consents::Consent;
use crate::state::access::proposals::ProposalRecord;
use crate::state::access::proposals::replacements::Approved;
use crate::state::audit::anchors::AnchorRecord;
use crate::state::audit::revocations::Revocation;
use crate::state::backup::backups;
use crate::state::keys::{self, deletion, rotations};
use crate::state::leases::Lease;
use crate::state::records::{self, ClientRecord, ClusterRecord, KeyRecord, OperationRecord, VersionRecord};
use crate::state::secrets::{metadata, store};
use crate::state::shares::{turns, upkeep};

/// The start time of a destruction, and the key and version that it destroys.
pub(crate) type Destruction = (u64, KeyId, KeyVersion);

pub(super) fn destructions(tables: &impl Tables) -> Result<Vec<Destruction>, StoreFault> {
    rows(tables, schema::DESTRUCTIONS).map(|row| keys::decode_time_index(&row?.0)).collect()
}

/// Changes when a destruction begins, unless it was cancelled.
pub(crate) fn move_destruction(
    tables: &mut Transaction<'_>,
    key: &KeyId,
    number: KeyVersion,
    from_ms: u64,
    to_ms: u64,
) -> Result<(), StoreFault> {
    let Some(mut version) = read::<VersionRecord>(tables, &schema::version(key, number))? else { return Ok(()) };
    if let Some(destruction) = version.destruction.as_mut().filter(|destruction| destruction.at_ms == from_ms) {
        destruction.at_ms = to_ms;
        tables.remove(schema::destruction(from_ms, key, number));
        tables.put(schema::destruction(to_ms, key, number), &true);
        tables.put(schema::version(key, number), &version);
    }
    Ok(())
}

/// Moves all derived times back to the state time of `cluster`, which is the target of `shift`.
pub(super) fn tables(tables: &mut Transaction<'_>, shift: Shift, cluster: &ClusterRecord) -> Result<(), StoreFault> {
    let now = cluster.time_ms;
    let clamp = |time_ms: &mut u64| *time_ms = now.min(*time_ms);
    for (at_ms, key, number) in destructions(tables)?.into_iter().filter(|(at_ms, ..)| *at_ms > now) {
        move_destruction(tables, &key, number, at_ms, shift.apply(at_ms))?;
    }
    backups::retime(tables, shift)?;
    deletion::retime(tables, shift)?;
    rewind_secrets(tables, shift)?;
    metadata::rewind(tables, shift.from_ms, shift.to_ms)?;
    update(tables, schema::KEYS, |key: &mut KeyRecord| clamp(&mut key.created_ms))?;
    for key in all::<KeyRecord>(tables, schema::KEYS)? {
        crate::state::keys::earlier::rewind(tables, &key.id, cluster.time_ms)?;
        for version in records::versions(tables, &key.id)? {
            rewind_version(tables, cluster, &key, version)?;
        }
    }
    for operation in all::<OperationRecord>(tables, schema::OPERATIONS)? {
        turns::rewind(tables, operation, now)?;
    }
    // It is no longer known whether a proposal or a client was created first, so proposals from after the new time
    // expire.
    update(tables, schema::PROPOSALS, |proposal: &mut ProposalRecord| {
        if proposal.proposed_ms >= now {
            proposal.proposed_ms = now;
            proposal.expires_ms = now;
        }
    })?;
    update(tables, schema::CONSENTS, |consent: &mut Consent| end_if_prolonged(&mut consent.until_ms, now))?;
    update(tables, schema::APPROVED_REPLACEMENTS, |approved: &mut Approved| {
        end_if_prolonged(&mut approved.until_ms, now)
    })?;
    update(tables, schema::CLIENTS, |client: &mut ClientRecord| clamp(&mut client.added_ms))?;
    update(tables, schema::CREDENTIAL_LEASES, |lease: &mut Lease| clamp(&mut lease.opened_ms))?;
    update(tables, schema::ANCHORS, |anchor: &mut AnchorRecord| clamp(&mut anchor.time_ms))?;
    update(tables, schema::REVOCATIONS, |revocation: &mut Revocation| clamp(&mut revocation.time_ms))
}

/// Ends a consent or an approved replacement now, if setting the clock back has left it more than its full lifetime.
const fn end_if_prolonged(until_ms: &mut u64, now: u64) {
    if *until_ms > now.saturating_add(limits::CONSENT_MS) {
        *until_ms = now;
    }
}

/// Brings the next attempt of each postponed scheduled action back to its date, or to now.
pub(super) fn schedules(tables: &mut Transaction<'_>, now: u64) -> Result<(), StoreFault> {
    for (row, _) in rows(tables, schema::SCHEDULES).collect::<Result<Vec<_>, _>>()? {
        let mut fields = Reader::new(row.get(schema::SCHEDULES.len()..).unwrap_or_default());
        let (_, (id, number)): (u64, (KeyId, u32)) = Wire::take(&mut fields)?;
        let Some(mut key) = read::<KeyRecord>(tables, &schema::key_record(&id))? else { continue };
        let Some(action) = key.schedules.list.iter_mut().find(|action| action.number == number) else { continue };
        if action.due_ms > action.at_ms.max(now) {
            action.due_ms = action.at_ms.max(now);
            tables.remove(row);
            tables.put(schema::schedule(action.due_ms, &id, number), &true);
            tables.put(schema::key_record(&id), &key);
        }
    }
    Ok(())
}

/// Moves back the times in secrets. Grants and grace periods keep their remaining time. It is unknown which of them
/// began under the wrong clock, so those that had ended stay ended.
fn rewind_secrets(tables: &mut Transaction<'_>, shift: Shift) -> Result<(), StoreFault> {
    let now = shift.to_ms;
    let new_end = |until_ms: u64| (until_ms > shift.from_ms).then(|| now.saturating_add(until_ms - shift.from_ms));
    for stored in store::records(tables).collect::<Result<Vec<_>, _>>()? {
        let mut secret = stored.clone();
        secret.shares =
            stored.shares.iter().filter_map(|(client, until_ms)| Some((*client, new_end(*until_ms)?))).collect();
        for version in secret.versions.values_mut() {
            version.created_ms = now.min(version.created_ms);
            version.grace = version.grace.and_then(|(from_ms, until_ms)| Some((now.min(from_ms), new_end(until_ms)?)));
        }
        if secret != stored {
            store::save(tables, &secret)?;
        }
    }
    Ok(())
}

fn rewind_version(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    stored: VersionRecord,
) -> Result<(), StoreFault> {
    let now = cluster.time_ms;
    let mut version = stored.clone();
    let early_ms = version.created_ms.saturating_sub(now);
    version.ends_ms = version.ends_ms.map(|ends_ms| ends_ms.saturating_sub(early_ms));
    if let (Some(ends_ms), Some(grace_ms)) = (&mut version.grace_ends_ms, key.policy.grace_ms) {
        *ends_ms = now.saturating_add(grace_ms).min(*ends_ms);
    }
    let times = [&mut version.created_ms, &mut version.committed_ms].into_iter();
    for time_ms in times.chain(version.healed.values_mut()).chain(version.found.values_mut()) {
        *time_ms = now.min(*time_ms);
    }
    // A version that looked expired when its successor was activated was not marked as rotated.
    if key.current > Some(version.number)
        && let Verdict::To(state) = decide(version.state_at(now), Event::Superseded)
    {
        version.state = state;
    }
    upkeep::plan(tables, cluster, key, &mut version)?;
    rotations::plan(tables, cluster, key, &mut version);
    if version != stored {
        tables.put(schema::version(&key.id, version.number), &version);
    }
    Ok(())
}

fn all<V: Wire>(tables: &impl Tables, prefix: &[u8]) -> Result<Vec<V>, StoreFault> {
    rows(tables, prefix).map(|row| Ok(decode(&row?.1)?)).collect()
}

/// Passes every record of a table through `change`, and writes those that differ.
fn update<V: Wire>(tables: &mut Transaction<'_>, prefix: &[u8], change: impl Fn(&mut V)) -> Result<(), StoreFault> {
    for (row, stored) in rows(tables, prefix).collect::<Result<Vec<_>, _>>()? {
        let mut record: V = decode(&stored)?;
        change(&mut record);
        if encode(&record) != stored {
            tables.put(row, &record);
        }
    }
    Ok(())
}
