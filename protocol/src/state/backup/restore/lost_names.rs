//! The names of keys that a restore did not bring back. They stay reserved, so that an application which creates keys
//! on first use cannot silently get another key under the old name.

use std::collections::BTreeSet;

use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::table::{StoreFault, Tables, Transaction, rows};
use crate::base::wire::decode;
use crate::format::schema::replicated as schema;
use crate::state::rules::Rules;
use crate::state::{Stop, refuse};

pub(crate) fn all(tables: &impl Tables) -> Result<BTreeSet<Name>, StoreFault> {
    rows(tables, schema::LOST_NAMES).map(|row| Ok(decode(&row?.1)?)).collect()
}

pub(super) fn reserve(tables: &mut Transaction<'_>, name: &Name) {
    tables.put(schema::lost_name(name), name);
}

/// Reserves the names of the snapshot's keys of which no version was restored.
pub(super) fn reserve_missing(tables: &mut Transaction<'_>) -> Result<(), StoreFault> {
    if Rules::in_force(tables)?.has_backup_service {
        let mut lost = Vec::new();
        for key in super::saved_keys(tables) {
            let key = key?;
            if !key.versions.is_empty() && tables.get(&schema::key_record(&key.record.id))?.is_none() {
                lost.push(key.record.name);
            }
        }
        lost.iter().for_each(|name| reserve(tables, name));
    }
    Ok(())
}

pub(super) fn release(tables: &mut Transaction<'_>, name: &Name) -> Result<(), Stop> {
    if tables.get(&schema::lost_name(name))?.is_none() {
        return refuse(ErrorCode::NotFound, format!("`{name}` is not the name of a key that a restore has lost"));
    }
    tables.remove(schema::lost_name(name));
    Ok(())
}

pub(crate) fn check_free(tables: &impl Tables, name: &Name) -> Result<(), Stop> {
    if tables.get(&schema::lost_name(name))?.is_some() {
        let message = format!(
            "key `{name}` was not restored, and its name is reserved: an administrator can free it with \
             `symbolon restore release {name}`"
        );
        return refuse(ErrorCode::WrongState, message);
    }
    Ok(())
}
