//! The revocation list, which clients check offline: the revoked key versions, with time and reason.

use std::fmt::Write as _;

use crate::base::id::{KeyId, KeyVersion, Name};
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::decode;
use crate::format::schema::replicated as schema;
use crate::state::Stop;
use crate::state::records::{ClusterRecord, KeyRecord, VersionRecord};

/// A permanent entry of the revocation list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revocation {
    /// The log index of the entry that revoked the version.
    pub index: u64,
    /// The state time of the revocation, milliseconds since 1970.
    pub time_ms: u64,
    /// The key's id.
    pub key: KeyId,
    /// The key's name.
    pub name: Name,
    /// The revoked version.
    pub version: KeyVersion,
    /// The version's public key; on P-256 and secp256k1 the x coordinate, and for RSA the SHA-256 of the modulus.
    pub public_key: [u8; 32],
    /// The reason given for the revocation.
    pub reason: String,
}
crate::wire_struct!(Revocation { index, time_ms, key, name, version, public_key, reason });

/// Adds the versions that an entry revoked to the list. Skips a version without a public key, which never signed
/// anything.
pub(crate) fn record(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    index: u64,
    record: &KeyRecord,
    versions: impl Iterator<Item = KeyVersion>,
    reason: &str,
) -> Result<(), Stop> {
    let key = &record.id;
    for number in versions {
        let row = schema::revocation(key, number);
        let version: Option<VersionRecord> = read(tables, &schema::version(key, number))?;
        let public_key = version.as_ref().and_then(VersionRecord::core).map(|core| core.public_key);
        // A repeated revocation keeps the first record and its reason.
        if let (None, Some(public_key)) = (tables.get(&row)?, public_key) {
            let name = record.name.clone();
            let reason = reason.to_owned();
            let time_ms = cluster.time_ms;
            tables.put(row, &Revocation { index, time_ms, key: *key, name, version: number, public_key, reason });
        }
    }
    Ok(())
}

/// All revocations, ordered by key and version.
pub(crate) fn all(tables: &impl Tables) -> Result<Vec<Revocation>, StoreFault> {
    rows(tables, schema::REVOCATIONS).map(|pair| Ok(decode(&pair?.1)?)).collect()
}

/// The revocations of one key.
pub(crate) fn of_key(tables: &impl Tables, key: &KeyId) -> Result<Vec<Revocation>, StoreFault> {
    rows(tables, &[schema::REVOCATIONS, key.as_bytes()].concat()).map(|pair| Ok(decode(&pair?.1)?)).collect()
}

/// The text of the list as of the first `size` entries of the history: one line per revocation, ordered by key and
/// version.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn lines(tables: &impl Tables, size: u64) -> Result<String, StoreFault> {
    let mut lines = String::new();
    for revocation in all(tables)? {
        let Revocation { index, time_ms, key, name, version, public_key, reason } = revocation;
        if index < size {
            // Keep each revocation on one line, whatever its reason contains.
            let reason = reason.replace(char::is_control, "\u{fffd}");
            let public_key = hex::encode(public_key);
            // Writing to a `String` cannot fail.
            let _ = writeln!(lines, "{public_key} {} {key} {version} {name} {reason}", time_ms / 1000);
        }
    }
    Ok(lines)
}

/// Whether the list as of the first `size` entries omits a revocation made before `before_ms`, in milliseconds since
/// 1970.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn lacks(tables: &impl Tables, size: u64, before_ms: u64) -> Result<bool, StoreFault> {
    Ok(all(tables)?.iter().any(|revocation| revocation.index >= size && revocation.time_ms < before_ms))
}
