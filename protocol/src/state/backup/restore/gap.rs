//! The gap that a restore leaves in the numbers of key versions and secrets.
//!
//! The old cluster may have assigned numbers after its snapshot, and so may another restore of the same backup.
//! Skipping them makes a lost version read as missing instead of as other bytes.

use crate::base::id::{KeyId, KeyVersion, Name};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::format::schema::replicated as schema;
use crate::model::deletion::COMPANION_SUFFIX;
use crate::model::purpose::KeyPurpose;
use crate::model::suite::KeySuite;
use crate::state::records::{self, KeyRecord};
use crate::state::rules::Rules;

/// The minimum gap: more numbers than a cluster assigns to one key or secret between two backups.
pub const SHORTEST_GAP: u32 = 1_000_000;
/// The range over which the gap varies, to separate two restores of one backup. A number stays below 2^31, for clients
/// with signed integers, through 190 restores.
const SPREAD: u32 = 10_000_000;

/// How many numbers this cluster skips. It is 0 unless a snapshot was loaded.
pub(crate) fn length(tables: &impl Tables) -> Result<u32, StoreFault> {
    let is_restored = super::record(tables)?.is_some_and(|record| record.loaded.is_some());
    if !is_restored || !Rules::in_force(tables)?.has_number_gaps {
        return Ok(0);
    }
    let [a, b, c, d, ..] = *records::cluster(tables)?.cluster.as_bytes();
    Ok(SHORTEST_GAP + u32::from_be_bytes([a, b, c, d]) % SPREAD)
}

/// Makes the next version of a restored key follow the gap.
pub(super) fn reserve(tables: &mut Transaction<'_>, key: &KeyRecord) -> Result<(), StoreFault> {
    let floor = KeyVersion::new(key.latest.get().saturating_add(length(tables)?));
    if let Some(floor) = floor.filter(|floor| *floor > key.latest) {
        tables.put(schema::version_floor(&key.id), &floor);
    }
    Ok(())
}

/// The number of a key's next version; `None` if the numbers are used up.
///
/// The agent rotates a companion until it has reached the version of its key, so a companion skips that key's gaps too.
/// No right follows from the name by which its key is found.
pub(crate) fn next_version(tables: &impl Tables, key: &KeyRecord) -> Result<Option<KeyVersion>, StoreFault> {
    let Some(next) = key.latest.next() else { return Ok(None) };
    let gap = length(tables)?;
    if gap == 0 {
        return Ok(Some(next));
    }
    let own_floor = floor(tables, &key.id)?;
    let next = own_floor.map_or(next, |floor| floor.max(next));
    let Some(parent) = parent_of(tables, key)? else { return Ok(Some(next)) };
    let Some(wanted) = parent.current.filter(|wanted| is_beyond_gap(next, *wanted)) else { return Ok(Some(next)) };
    // If the old cluster assigned that number, it may have given it to this companion too. The companion then stops
    // just below its key's next version.
    if own_floor.is_some() && floor(tables, &parent.id)? > Some(wanted) {
        return Ok(wanted.get().checked_add(gap - 1).and_then(KeyVersion::new));
    }
    Ok(Some(wanted))
}

/// The key that `key` is the companion of, judging by its name and purpose.
fn parent_of(tables: &impl Tables, key: &KeyRecord) -> Result<Option<KeyRecord>, StoreFault> {
    let name = key.name.as_str().strip_suffix(COMPANION_SUFFIX).filter(|_| key.id.purpose() == KeyPurpose::Derive);
    name.and_then(|name| Name::new(name).ok()).map_or(Ok(None), |name| records::key_named(tables, &name))
}

/// Whether `later` is too far above `version` to be reached one rotation at a time.
#[must_use]
pub fn is_beyond_gap(version: KeyVersion, later: KeyVersion) -> bool {
    later.get().saturating_sub(version.get()) as usize > limits::SCHEDULED_VERSIONS
}

/// The first version number after a key's gap, if it has one.
pub(crate) fn floor(tables: &impl Tables, key: &KeyId) -> Result<Option<KeyVersion>, StoreFault> {
    read(tables, &schema::version_floor(key))
}

/// Whether a key's current version comes from a restore.
pub(super) fn is_current_restored(tables: &impl Tables, key: &KeyRecord) -> Result<bool, StoreFault> {
    Ok(floor(tables, &key.id)?.is_some_and(|floor| key.current < Some(floor)))
}

/// Whether a key is hybrid and its current version comes from a restore, so that it cannot sign.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn lacks_ml_dsa_keys(tables: &impl Tables, key: &KeyRecord) -> Result<bool, StoreFault> {
    Ok(key.id.suite() == KeySuite::Ed25519MlDsa65 && is_current_restored(tables, key)?)
}
