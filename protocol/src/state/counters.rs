//! Rows that hold a number, and tables whose stored size is counted against a quota.

use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::{Wire, encode};

pub(super) fn counter(tables: &impl Tables, row: &[u8]) -> Result<u64, StoreFault> {
    Ok(read(tables, row)?.unwrap_or(0))
}

/// Adds `change` to a counter. A counter at zero has no row.
pub(super) fn add(tables: &mut Transaction<'_>, row: Vec<u8>, change: i64) -> Result<(), StoreFault> {
    match counter(tables, &row)?.saturating_add_signed(change) {
        0 => tables.remove(row),
        sum => tables.put(row, &sum),
    }
    Ok(())
}

/// Writes or removes a row, and adds the change of its size to the counter `total`.
pub(super) fn set_counted(
    tables: &mut Transaction<'_>,
    total: Vec<u8>,
    row: Vec<u8>,
    value: Option<&impl Wire>,
) -> Result<(), StoreFault> {
    let size =
        |value: Option<Vec<u8>>| value.map_or(0, |value| i64::try_from(row.len() + value.len()).unwrap_or(i64::MAX));
    let change = size(value.map(encode)) - size(tables.get(&row)?);
    match value {
        Some(value) => tables.put(row, value),
        None => tables.remove(row),
    }
    add(tables, total, change)
}
