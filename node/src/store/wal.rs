//! Finds where a RocksDB write-ahead log stops being intact, which RocksDB itself does not tell.
//!
//! A log consists of 32 KiB blocks. A write batch is one fragment, or several if it crosses blocks. A fragment has a
//! masked CRC-32C of its type and payload (u32), the payload's length (u16), its type (u8) and the payload. A batch
//! begins with the sequence number of its first write (u64). Numbers are little-endian.

use crc32c::crc32c;

const BLOCK: usize = 32 << 10;
const HEADER: usize = 7;

// The types of fragment. The store uses no option that writes others.
const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// The type and payload of the fragment at an offset, if it is intact.
fn fragment(log: &[u8], at: usize) -> Option<(u8, &[u8])> {
    let rest = log.get(at..log.len().min(at - at % BLOCK + BLOCK))?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let checked = rest.get(..=usize::from(u16::from_le_bytes(*length)))?;
    let (&kind, payload) = checked.split_first().filter(|(kind, _)| (FULL..=LAST).contains(kind))?;
    let masked = crc32c(checked).rotate_right(15).wrapping_add(0xa282_ead8);
    (masked == u32::from_le_bytes(*checksum)).then_some((kind, payload))
}

/// The length of the longest prefix that consists of whole, intact batches.
pub(super) fn intact_length(log: &[u8]) -> usize {
    let mut at = 0;
    let mut intact = 0;
    let mut in_batch = false;
    loop {
        // The end of a block is padding if no header fits in it.
        if BLOCK - at % BLOCK < HEADER {
            at = at.next_multiple_of(BLOCK);
        }
        let Some((kind, payload)) = fragment(log, at) else { return intact };
        if matches!(kind, MIDDLE | LAST) != in_batch {
            return intact;
        }
        at += HEADER + payload.len();
        in_batch = matches!(kind, FIRST | MIDDLE);
        if !in_batch {
            intact = at;
        }
    }
}

/// The sequence numbers of all batches that begin with an intact fragment at or after an offset. Damage hides where
/// fragments begin, so every offset is tried.
pub(super) fn batches_from(log: &[u8], from: usize) -> impl Iterator<Item = u64> {
    let beginnings = (from..log.len()).filter_map(|at| fragment(log, at));
    beginnings
        .filter(|(kind, _)| matches!(*kind, FULL | FIRST))
        .filter_map(|(_, payload)| payload.first_chunk().copied().map(u64::from_le_bytes))
}
