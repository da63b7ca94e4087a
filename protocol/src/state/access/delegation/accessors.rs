//! Numbers the accessors of auth mounts. Policy templates name mounts by accessor, so a restore must preserve them.

use super::records::{self, Stored};
use crate::base::id::Name;
use crate::base::identity::tagged_hash;
use crate::base::table::{StoreFault, Transaction};
use crate::base::wire::{Wire as _, joined};
use crate::model::delegation::{Accessor, Collection, Record, RecordId};
use crate::state::handler::Execution;
use crate::state::rules::Rules;

/// The bit that is set in every hashed accessor number, so that none equals an older mount's number, which is a log
/// index.
const DRAWN: u32 = 1 << 31;

/// Gives a new mount an accessor number that no mount of this cluster, or of a cluster that it restores, is likely to
/// have had.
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

/// Records the accessor numbers of an owner's mounts from before state version 5, since a policy that is being written
/// may name them.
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
