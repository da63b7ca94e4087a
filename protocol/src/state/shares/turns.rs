//! The queue of share operations. At most [`limits::REDISTRIBUTIONS_AT_ONCE`] redistributions run at once, and the
//! others wait in order of their start time. An attempt's timeout starts only when it leaves the queue, so waiting
//! never makes it expire. Redistributions of RSA keys have a lower limit, and wait behind all others.
//!
//! Generations are never queued, because a new key is unusable until its generation ends. Imports wait for a client,
//! so they take no room from other operations.

use std::collections::BTreeSet;

use crate::base::id::{KeyId, OperationId};
use crate::base::limits;
use crate::base::table::{Pair, StoreFault, Tables, Transaction, read};
use crate::format::schema::replicated as schema;
use crate::model::suite::KeySuite;
use crate::state::records::{ClusterRecord, OperationRecord, Trigger};

/// Rank of a generation.
const GENERATING: u64 = 0;
/// Rank of a running redistribution. A queued one is ranked by the time at which it was queued.
const REDISTRIBUTING: u64 = 1;
/// The offset that ranks a queued redistribution of an RSA key behind all others. It is doubled for a scheduled
/// refresh, because any number of those may be waiting.
const RSA_QUEUE: u64 = 1 << 62;
/// Rank of an import.
const IMPORTING: u64 = u64::MAX;

/// An operation id that sorts after every other of the same rank.
const LAST: OperationId = OperationId::from_bytes([0xff; 32]);

/// When an attempt to redistribute a key times out, if it starts now.
pub(super) fn deadline_ms(cluster: &ClusterRecord, key: &KeyId) -> u64 {
    let is_rsa = key.suite() == KeySuite::Rsa;
    let timeout_ms = if is_rsa { limits::RSA_REDISTRIBUTE_ATTEMPT_MS } else { limits::REDISTRIBUTE_ATTEMPT_MS };
    cluster.time_ms.saturating_add(timeout_ms)
}

fn is_rsa(operation: &OperationRecord) -> bool {
    operation.ceremony.key.suite() == KeySuite::Rsa
}

fn rank(operation: &OperationRecord) -> u64 {
    match &operation.moved {
        None if operation.ceremony.is_import() => IMPORTING,
        None => GENERATING,
        Some(_) if operation.waits() && is_rsa(operation) => {
            let queue = if operation.trigger == Trigger::Schedule { 2 * RSA_QUEUE } else { RSA_QUEUE };
            queue + operation.begun_ms.min(RSA_QUEUE - 1)
        }
        Some(_) if operation.waits() => operation.begun_ms.max(REDISTRIBUTING + 1),
        Some(_) => REDISTRIBUTING,
    }
}

fn put(tables: &mut Transaction<'_>, operation: &OperationRecord) {
    let id = &operation.ceremony.operation;
    tables.put(schema::operation(id), operation);
    tables.put(schema::turn(rank(operation), id), &true);
}

/// Whether a redistribution may start.
fn has_room(tables: &impl Tables, operation: &OperationRecord) -> Result<bool, StoreFault> {
    let running = tables.scan(&schema::turns_of(REDISTRIBUTING), b"", limits::REDISTRIBUTIONS_AT_ONCE)?;
    if running.len() >= limits::REDISTRIBUTIONS_AT_ONCE {
        return Ok(false);
    }
    Ok(!is_rsa(operation)
        || operations(tables, running)?.into_iter().filter(is_rsa).count() < limits::RSA_REDISTRIBUTIONS_AT_ONCE)
}

/// The index rows of the first `limit` redistributions whose rank is above `rank`.
fn redistributions_after(tables: &impl Tables, rank: u64, limit: usize) -> Result<Vec<Pair>, StoreFault> {
    let mut turns = tables.scan(schema::TURNS, &schema::turn(rank, &LAST), limit)?;
    turns.retain(|(turn, _)| !turn.starts_with(&schema::turns_of(IMPORTING)));
    Ok(turns)
}

/// Stores a new operation. A redistribution is queued if the maximum number is already running.
pub(crate) fn begin(tables: &mut Transaction<'_>, mut operation: OperationRecord) -> Result<(), StoreFault> {
    if operation.moved.is_some() && !has_room(tables, &operation)? {
        operation.deadline_ms = OperationRecord::NEVER;
    }
    put(tables, &operation);
    Ok(())
}

/// Removes a finished operation, and starts the first queued redistribution if there is room.
pub(crate) fn end(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    operation: &OperationRecord,
) -> Result<(), StoreFault> {
    let id = &operation.ceremony.operation;
    tables.remove(schema::operation(id));
    tables.remove(schema::turn(rank(operation), id));
    for (turn, _) in redistributions_after(tables, REDISTRIBUTING, 1)? {
        let Some(mut next) = operation_at(tables, &turn)? else { continue };
        if !has_room(tables, &next)? {
            break;
        }
        tables.remove(turn);
        next.begun_ms = cluster.time_ms;
        next.deadline_ms = deadline_ms(cluster, &next.ceremony.key);
        put(tables, &next);
    }
    Ok(())
}

/// Adjusts an operation after state time was set back to `now_ms`: an attempt that began later now begins at `now_ms`.
pub(crate) fn rewind(tables: &mut Transaction<'_>, mut operation: OperationRecord, now_ms: u64) {
    let early_ms = operation.begun_ms.saturating_sub(now_ms);
    tables.remove(schema::turn(rank(&operation), &operation.ceremony.operation));
    operation.begun_ms -= early_ms;
    if !operation.waits() {
        operation.deadline_ms = operation.deadline_ms.saturating_sub(early_ms);
    }
    put(tables, &operation);
}

/// How many automatic refreshes may begin, given the running and queued redistributions of non-RSA keys.
pub(crate) fn room_for_schedules(tables: &impl Tables) -> Result<usize, StoreFault> {
    let first = limits::SCHEDULED_AT_ONCE + limits::RSA_REDISTRIBUTIONS_AT_ONCE;
    let others = operations(tables, redistributions_after(tables, GENERATING, first)?)?;
    Ok(limits::SCHEDULED_AT_ONCE.saturating_sub(others.iter().filter(|other| !is_rsa(other)).count()))
}

/// How many automatic rotations may begin, given the running generations.
pub(crate) fn room_for_rotations(tables: &impl Tables) -> Result<usize, StoreFault> {
    let running = tables.scan(&schema::turns_of(GENERATING), b"", limits::ROTATIONS_AT_ONCE)?;
    Ok(limits::ROTATIONS_AT_ONCE.saturating_sub(running.len()))
}

fn operation_at(tables: &impl Tables, turn: &[u8]) -> Result<Option<OperationRecord>, StoreFault> {
    // After the prefix and the rank comes the id.
    let id = turn.get(9..).unwrap_or_default();
    read(tables, &[schema::OPERATIONS, id].concat())
}

fn operations(tables: &impl Tables, turns: impl IntoIterator<Item = Pair>) -> Result<Vec<OperationRecord>, StoreFault> {
    turns.into_iter().filter_map(|(turn, _)| operation_at(tables, &turn).transpose()).collect()
}

/// All running redistributions, followed by at most `limit` generations. Generations are listed round-robin, starting
/// after `after` and wrapping around, so that repeated calls reach all of them.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn next_operations(
    tables: &impl Tables,
    after: Option<&OperationId>,
    limit: usize,
) -> Result<Vec<OperationRecord>, StoreFault> {
    let prefix = schema::turns_of(GENERATING);
    let after = after.map(|id| schema::turn(GENERATING, id)).unwrap_or_default();
    let mut generations = tables.scan(&prefix, &after, limit)?;
    if generations.len() < limit && !after.is_empty() {
        let first = tables.scan(&prefix, b"", limit - generations.len())?;
        generations.extend(first.into_iter().take_while(|(turn, _)| *turn <= after));
    }
    let redistributions = tables.scan(&schema::turns_of(REDISTRIBUTING), b"", limits::REDISTRIBUTIONS_AT_ONCE)?;
    operations(tables, redistributions.into_iter().chain(generations))
}

/// The imports that wait for their shares.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn pending_imports(tables: &impl Tables) -> Result<Vec<OperationRecord>, StoreFault> {
    operations(tables, tables.scan(&schema::turns_of(IMPORTING), b"", limits::PENDING_IMPORTS)?)
}

/// The running operations among the first `limit`, except those in `known`, whose records are not read. Queued
/// operations and imports are omitted.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn other_operations(
    tables: &impl Tables,
    known: &BTreeSet<OperationId>,
    limit: usize,
) -> Result<Vec<OperationRecord>, StoreFault> {
    let last = schema::turn(REDISTRIBUTING, &LAST);
    let running = tables.scan(schema::TURNS, b"", limit)?.into_iter().take_while(|(turn, _)| *turn <= last);
    let is_known = |turn: &[u8]| turn.last_chunk().is_some_and(|id| known.contains(&OperationId::from_bytes(*id)));
    operations(tables, running.filter(|(turn, _)| !is_known(turn)))
}

/// The running operations, at most `limit`. Queued ones and imports are omitted.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn running_operations(tables: &impl Tables, limit: usize) -> Result<Vec<OperationRecord>, StoreFault> {
    let last = schema::turn(REDISTRIBUTING, &LAST);
    operations(tables, tables.scan(schema::TURNS, b"", limit)?.into_iter().take_while(|(turn, _)| *turn <= last))
}
