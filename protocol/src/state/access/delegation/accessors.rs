//! Keeps the accessors of auth mounts, by which templates name them, the same in a restored cluster.

use super::records::{self, Stored};
use crate::base::id::Name;
use crate::base::identity::tagged_hash;
use crate::base::table::{StoreFault, Transaction};
use crate::base::wire::{Wire as _, joined};
use crate::model::delegation::{Accessor, Collection, Record, RecordId};
use crate::state::handler::Execution;
use crate::state::rules::Rules;

/// Set in every drawn number, so that it is not the index of an entry that created an earlier mount.
const DRAWN: u32 = 1 << 31;

/// Gives a new mount a number that no mount of this cluster, or of one that it restores, is likely to have had.
pub(super) fn draw(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    owner: &Name,
    mount: &Name,
) -> Result<(), StoreFault> {
    if !Rules::in_force(tables)?.has_entities {
        return Ok(());
    }
    let hash = tagged_hash("symbolon/accessor/v1", &joined!(cx.signed.digest(), owner, mount));
    let number = u32::from_be_bytes(hash.as_bytes().first_chunk().copied().unwrap_or_default()) | DRAWN;
    records::annotate(tables, cx, owner, Record::Accessor(Accessor { mount: mount.clone(), number: number.into() }))
}

/// Records the numbers of the mounts from before state version 5, since a policy that is being written may name them.
pub(super) fn pin(tables: &mut Transaction<'_>, cx: &Execution<'_>, owner: &Name) -> Result<(), StoreFault> {
    if !Rules::in_force(tables)?.has_entities {
        return Ok(());
    }
    for Stored { record, created_index, .. } in records::collection(tables, owner, &Collection::Mounts)? {
        if let Record::Mount(mount) = record
            && records::get(tables, owner, &RecordId::Accessor(mount.path.clone()))?.is_none()
        {
            records::annotate(
                tables,
                cx,
                owner,
                Record::Accessor(Accessor { mount: mount.path, number: created_index }),
            )?;
        }
    }
    Ok(())
}
