//! The holders that a withdrawal affects, and for which a [`super::Barrier`] therefore waits, with their staleness
//! bounds.
//!
//! `known` returns the highest applied index that a node has signed, or 0 if none is known.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::collect::CollectMap as _;
use crate::base::id::{KeyId, KeyVersion, NodeId};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, read, rows};
use crate::base::wire::decode;
use crate::format::schema::replicated as schema;
use crate::format::v1::outcome::Outcome;
use crate::model::lifecycle::KeyState;
use crate::state::cluster::members::departed;
use crate::state::keys::earlier;
use crate::state::records::{self, KeyRecord, VersionRecord};

/// Holders, each with the largest staleness bound that it may be using, in milliseconds.
pub type Holders = BTreeMap<NodeId, u64>;

/// The holders affected by an entry with this outcome: those of one key, or those of all keys if, for example, a client
/// lost a permission.
///
/// # Errors
/// [`StoreFault`] when the state cannot be read.
pub fn holders_of_change(
    tables: &impl Tables,
    outcome: &Outcome,
    members: impl IntoIterator<Item = NodeId>,
    known: impl Fn(NodeId) -> u64,
) -> Result<Holders, StoreFault> {
    match outcome {
        // The controls and limits of a key that protects data apply to every version.
        Outcome::KeyChanged { key, .. } | Outcome::PolicyChanged { key } if key.purpose().protects_data() => {
            holders_of_versions(tables, key, |_| true, known)
        }
        // Earlier versions that sign depend on the current one, and on the key's rules.
        Outcome::KeyChanged { key, .. } | Outcome::PolicyChanged { key } if earlier::had_rule(tables, key)? => {
            holders_of_versions(tables, key, |_| true, known)
        }
        Outcome::KeyChanged { key, versions } => {
            let changed: BTreeSet<KeyVersion> = versions.iter().map(|(version, _)| *version).collect();
            holders_of_versions(tables, key, |record| changed.contains(&record.number), known)
        }
        Outcome::PolicyChanged { key } => {
            holders_of_versions(tables, key, |record| record.state == KeyState::Active, known)
        }
        // Closing a ceremony withdraws only the permission to attest, which involves no share.
        Outcome::CeremonyClosed { .. } => Ok(Holders::new()),
        _ => holders_of_any_key(tables, members, known),
    }
}

/// The holders of the versions that a rotation to version `to` replaced.
///
/// # Errors
/// [`StoreFault`] when the state cannot be read.
pub fn holders_of_rotation(
    tables: &impl Tables,
    key: &KeyId,
    to: KeyVersion,
    known: impl Fn(NodeId) -> u64,
) -> Result<Holders, StoreFault> {
    let replaced = |record: &VersionRecord| record.number < to && record.state == KeyState::Rotated;
    holders_of_versions(tables, key, replaced, known)
}

/// Current and former holders of the selected versions. Former ones may not have applied the last resharing yet.
fn holders_of_versions(
    tables: &impl Tables,
    id: &KeyId,
    is_affected: impl Fn(&VersionRecord) -> bool,
    known: impl Fn(NodeId) -> u64,
) -> Result<Holders, StoreFault> {
    let Some(key) = read::<KeyRecord>(tables, &schema::key_record(id))? else { return Ok(Holders::new()) };
    let versions = records::versions(tables, id)?;
    let nodes = versions.iter().filter(|version| is_affected(version)).flat_map(|version| {
        let shares = version.shares.iter().flat_map(|set| &set.holders);
        version.roster.iter().chain(shares).copied()
    });
    Ok(nodes.map(|node| (node, key.staleness_of(known(node)).into())).collect_map())
}

/// All members and all nodes that left with shares, each with the largest staleness bound of any key.
fn holders_of_any_key(
    tables: &impl Tables,
    members: impl IntoIterator<Item = NodeId>,
    known: impl Fn(NodeId) -> u64,
) -> Result<Holders, StoreFault> {
    let left = departed(tables)?.into_iter().filter(|(_, gone)| gone.leaked > 0).map(|(node, _)| node);
    let nodes = members.into_iter().chain(left);
    let mut holders: Holders = nodes.map(|node| (node, limits::STALENESS_MS.into())).collect_map();
    let applied: Vec<u64> = holders.keys().copied().map(known).collect();
    for pair in rows(tables, schema::KEYS) {
        let (_, value) = pair?;
        let key: KeyRecord = decode(&value)?;
        for (longest, applied) in holders.values_mut().zip(&applied) {
            *longest = (*longest).max(key.staleness_of(*applied).into());
        }
    }
    Ok(holders)
}
