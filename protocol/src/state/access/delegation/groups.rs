//! External groups. Agents determine the members; the cluster only keeps a group's alias from outliving its mount.

use super::records::{self, Stored};
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction};
use crate::model::delegation::{Collection, ExternalGroup, Record, RecordId};
use crate::state::{Stop, refuse};

pub(super) fn all(tables: &impl Tables, owner: &Name) -> Result<Vec<ExternalGroup>, StoreFault> {
    let stored = records::collection(tables, owner, &Collection::Groups)?.into_iter();
    Ok(stored.filter_map(|one| if let Record::Group(group) = one.record { Some(group) } else { None }).collect())
}

/// Checks that there is room for a group, that its mount exists, and that no other group has its name or alias.
pub(super) fn check(tables: &impl Tables, owner: &Name, group: &ExternalGroup) -> Result<(), Stop> {
    let mut others = all(tables, owner)?;
    others.retain(|other| other.id != group.id);
    if others.len() >= limits::EXTERNAL_GROUPS_OF_OWNER {
        return refuse(
            ErrorCode::TooLarge,
            format!("an owner has at most {} groups", limits::EXTERNAL_GROUPS_OF_OWNER),
        );
    }
    if others.iter().any(|other| other.folded_name == group.folded_name) {
        return refuse(ErrorCode::AlreadyExists, "group name is already in use");
    }
    let Some(alias) = &group.alias else { return Ok(()) };
    records::existing(tables, owner, &RecordId::Mount(alias.mount.clone()))?;
    if others.iter().flat_map(|other| &other.alias).any(|other| other.mount == alias.mount && other.name == alias.name)
    {
        return refuse(ErrorCode::AlreadyExists, "combination of mount and group alias name is already in use");
    }
    Ok(())
}

/// Removes the group aliases at a mount, so that a later mount at its path does not inherit them. Returns whether there
/// were any.
pub(super) fn detach(tables: &mut Transaction<'_>, owner: &Name, mount: &Name) -> Result<bool, StoreFault> {
    let mut has_detached = false;
    for stored in records::collection(tables, owner, &Collection::Groups)? {
        if let Record::Group(group) = &stored.record
            && group.mount() == Some(mount)
        {
            let record = Record::Group(ExternalGroup { alias: None, ..group.clone() });
            records::write(tables, &Stored { record, ..stored })?;
            has_detached = true;
        }
    }
    Ok(has_detached)
}
