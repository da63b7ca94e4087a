//! The next release: it knows one state version more than this one, with a rule of its own.

use symbolon_node::store::StateTables;
use symbolon_protocol::entry::LogEntry;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::state::{self, Applied, records};
use symbolon_protocol::table::{Overlay, StoreFault, Tables, read};

use super::store::SimStore;

/// The state version that only the next release knows.
pub(crate) const NEXT: u32 = records::STATE_VERSION + 1;
/// A row that this release does not have.
const COUNTED: &[u8] = b"~";

/// Applies an entry as the next release does: by the rules of the state version in the tables. From [`NEXT`] on entries that are
/// not refused are counted, and the count is part of the state.
pub(crate) fn apply(
    tables: &mut Overlay<'_, StateTables<SimStore>>,
    genesis: &Genesis,
    index: u64,
    entry: LogEntry<'_>,
) -> Result<Applied, StoreFault> {
    if records::cluster(tables)?.state_version >= NEXT {
        let before = counted(tables)?;
        tables.put(COUNTED.to_vec(), &(before + 1));
    }
    state::apply(tables, genesis, index, entry)
}

/// Entries that were counted.
pub(crate) fn counted(tables: &impl Tables) -> Result<u64, StoreFault> {
    Ok(read(tables, COUNTED)?.unwrap_or(0))
}
