//! The queue of share operations. At most [`limits::REDISTRIBUTIONS_AT_ONCE`] redistributions run at once, and the
//! others wait in order of their start time. An attempt's timeout starts only when it leaves the queue, so waiting
//! never makes it expire. Redistributions of RSA keys have a lower limit, and wait behind all others.
//!
//! Generations on a curve are never queued, because a new key is unusable until its generation ends. Those of RSA keys
//! have [a queue of their own](rsa_jobs). Imports wait for a client, so they take no room from other operations.

use std::collections::BTreeSet;

use crate::base::id::OperationId;
use crate::base::limits;
use crate::base::table::{Pair, StoreFault, Tables, Transaction, read};
use crate::format::schema::replicated as schema;
use crate::model::suite::KeySuite;
use crate::sharing::generate::Ceremony;
use crate::state::keys::{import, rsa_jobs};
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

/// When an attempt times out, if it starts now.
pub(super) fn deadline_ms(
    tables: &impl Tables,
    cluster: &ClusterRecord,
    attempt: &Ceremony,
) -> Result<u64, StoreFault> {
    let timeout_ms = match (&attempt.base, rsa_jobs::job(tables, &attempt.operation)?) {
        (Some(_), _) if attempt.key.suite() == KeySuite::Rsa => limits::RSA_REDISTRIBUTE_ATTEMPT_MS,
        (Some(_), _) => limits::REDISTRIBUTE_ATTEMPT_MS,
        (None, Some(job)) => job.timeout_ms(),
        (None, None) if import::is_import(tables, attempt)? => limits::IMPORT_MS,
        (None, None) => limits::GENERATE_ATTEMPT_MS,
    };
    Ok(cluster.time_ms.saturating_add(timeout_ms))
}

fn is_rsa(operation: &OperationRecord) -> bool {
    operation.ceremony.key.suite() == KeySuite::Rsa
}

/// The operation's row in the index. An RSA generation that waits has none.
fn turn(tables: &impl Tables, operation: &OperationRecord) -> Result<Option<Vec<u8>>, StoreFault> {
    let rank = match &operation.moved {
        None if import::is_import(tables, &operation.ceremony)? => IMPORTING,
        None if operation.waits() && rsa_jobs::job(tables, &operation.ceremony.operation)?.is_some() => {
            return Ok(None);
        }
        None => GENERATING,
        Some(_) if operation.waits() && is_rsa(operation) => {
            let queue = if operation.trigger == Trigger::Schedule { 2 * RSA_QUEUE } else { RSA_QUEUE };
            queue + operation.begun_ms.min(RSA_QUEUE - 1)
        }
        Some(_) if operation.waits() => operation.begun_ms.max(REDISTRIBUTING + 1),
        Some(_) => REDISTRIBUTING,
    };
    Ok(Some(schema::turn(rank, &operation.ceremony.operation)))
}

fn put(tables: &mut Transaction<'_>, operation: &OperationRecord) -> Result<(), StoreFault> {
    tables.put(schema::operation(&operation.ceremony.operation), operation);
    turn(tables, operation)?.into_iter().for_each(|turn| tables.put(turn, &true));
    Ok(())
}

fn remove_turn(tables: &mut Transaction<'_>, operation: &OperationRecord) -> Result<(), StoreFault> {
    turn(tables, operation)?.into_iter().for_each(|turn| tables.remove(turn));
    Ok(())
}

/// Starts an operation that has waited.
fn start(tables: &mut Transaction<'_>, cluster: &ClusterRecord, mut next: OperationRecord) -> Result<(), StoreFault> {
    remove_turn(tables, &next)?;
    next.begun_ms = cluster.time_ms;
    next.deadline_ms = deadline_ms(tables, cluster, &next.ceremony)?;
    put(tables, &next)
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

/// Stores a new operation. A redistribution is queued if the maximum number is already running, and an RSA generation
/// if another one is.
pub(crate) fn begin(tables: &mut Transaction<'_>, mut operation: OperationRecord) -> Result<(), StoreFault> {
    let waits = match operation.moved {
        Some(_) => !has_room(tables, &operation)?,
        None => rsa_jobs::job(tables, &operation.ceremony.operation)?.is_some() && rsa_jobs::queue(tables)?.len() > 1,
    };
    if waits {
        operation.deadline_ms = OperationRecord::NEVER;
    }
    put(tables, &operation)
}

/// Removes a finished operation, and starts those that waited for its room.
pub(crate) fn end(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    operation: &OperationRecord,
) -> Result<(), StoreFault> {
    let id = &operation.ceremony.operation;
    tables.remove(schema::operation(id));
    remove_turn(tables, operation)?;
    if let Some(job) = rsa_jobs::job(tables, id)? {
        job.remove(tables)?;
        let first = rsa_jobs::queue(tables)?.first().map(|job| read(tables, &schema::operation(&job.operation)));
        if let Some(next) = first.transpose()?.flatten().filter(OperationRecord::waits) {
            start(tables, cluster, next)?;
        }
    }
    for (turn, _) in redistributions_after(tables, REDISTRIBUTING, 1)? {
        let Some(next) = operation_at(tables, &turn)? else { continue };
        if has_room(tables, &next)? {
            start(tables, cluster, next)?;
        }
    }
    Ok(())
}

/// Adjusts an operation after state time was set back to `now_ms`: an attempt that began later now begins at `now_ms`.
pub(crate) fn rewind(
    tables: &mut Transaction<'_>,
    mut operation: OperationRecord,
    now_ms: u64,
) -> Result<(), StoreFault> {
    let early_ms = operation.begun_ms.saturating_sub(now_ms);
    remove_turn(tables, &operation)?;
    operation.begun_ms -= early_ms;
    if !operation.waits() {
        operation.deadline_ms = operation.deadline_ms.saturating_sub(early_ms);
    }
    put(tables, &operation)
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
