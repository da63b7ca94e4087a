//! Successors and MAC companions, whose access is decided on the name of their parent (`docs/spec/logins.md`).

use crate::base::error::ErrorCode;
use crate::base::id::{KeyId, Name};
use crate::base::table::{StoreFault, Tables, read};
use crate::format::schema::replicated as schema;
use crate::format::v1::key::Purpose;
use crate::model::deletion::is_child_name;
use crate::state::records::{self, KeyRecord};
use crate::state::{Stop, refuse};

/// The parent to record for a new child of `key`. The child's name must derive from the name of `key` or of `key`'s
/// parent, so that the right to create a child cannot be used to claim other names.
pub(super) fn for_child(tables: &impl Tables, child: &Name, key: &KeyRecord) -> Result<KeyId, Stop> {
    let parent = key.parent.unwrap_or(key.id);
    let fits = is_child_name(child, &key.name) || is_child_name(child, &name(tables, &parent, &key.name)?);
    if fits && key.purpose != Purpose::Checkpoint {
        return Ok(parent);
    }
    refuse(ErrorCode::InvalidArgument, format!("`{child}` cannot be a successor or companion of key `{}`", key.name))
}

/// The name of a child's parent. A restore brings back no destroyed key, so the name of a missing parent is derived
/// from the child's name.
pub(crate) fn name(tables: &impl Tables, parent: &KeyId, child: &Name) -> Result<Name, StoreFault> {
    if let Some(parent) = read::<KeyRecord>(tables, &schema::key_record(parent))? {
        return Ok(parent.name);
    }
    let stem = child.as_str().rsplit_once('/').and_then(|(stem, _)| Name::new(stem).ok());
    match stem.filter(|stem| is_child_name(child, stem)) {
        // The companion of a successor.
        Some(stem) if records::key_named(tables, &stem)?.is_some_and(|key| key.parent == Some(*parent)) => {
            name(tables, parent, &stem)
        }
        stem => Ok(stem.unwrap_or_else(|| child.clone())),
    }
}
