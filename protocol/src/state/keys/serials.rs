//! Serial numbers for the signatures of a version with a use limit (`docs/spec/rules.md`). Coordinators are granted
//! them in blocks.

use super::{earlier, rotations};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Epoch, KeyId, KeyVersion, NodeId};
use crate::base::identity::Domain;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::entry::SerialsWanted;
use crate::format::schema::replicated as schema;
use crate::format::v1::genesis::Member;
use crate::format::v1::outcome::Outcome;
use crate::model::lifecycle::KeyState;
use crate::state::records::{ClusterRecord, KeyRecord, VersionRecord};
use crate::state::shares::upkeep;
use crate::state::{Stop, key_of, refuse};

/// The newest block of serials granted to a coordinator. Serials of its earlier blocks are no longer accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Serials {
    /// The first serial.
    pub first: u64,
    /// The number of serials.
    pub count: u32,
    /// The log index of the entry that granted them.
    pub index: u64,
    /// The epoch for which they are valid. Holders of a later epoch do not know which of them were used.
    pub epoch: Epoch,
}
crate::wire_struct!(Serials { first, count, index, epoch });

impl Serials {
    /// The first serial after the block.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.first.saturating_add(self.count.into())
    }

    /// The part of the block below the use limit `most`, which may have been lowered since the grant.
    #[must_use]
    pub fn below(self, most: u64) -> Self {
        let room = u32::try_from(most.saturating_sub(self.first)).unwrap_or(u32::MAX);
        Self { count: self.count.min(room), ..self }
    }
}

/// The newest block granted to a coordinator.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn serials_of(
    tables: &impl Tables,
    key: &KeyId,
    version: KeyVersion,
    node: NodeId,
) -> Result<Option<Serials>, StoreFault> {
    read(tables, &schema::serials(key, version, node))
}

/// Whether at most a tenth of a version's use limit is left.
pub(crate) fn few_uses_left(key: &KeyRecord, version: &VersionRecord) -> bool {
    key.policy.uses.is_some_and(|most| version.uses >= most - most / 10)
}

/// Grants a coordinator its next block: a 64th of the remaining uses, but no fewer than it asks for and no more than
/// [`limits::SERIALS`]. Blocks thus shrink to single serials near the limit.
pub(crate) fn grant(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    index: u64,
    wanted: &SerialsWanted,
) -> Result<Outcome, Stop> {
    let SerialsWanted { key: id, version: number, node, least, signature } = wanted;
    let key = key_of(tables, Some(*id))?;
    let mut version = upkeep::version(tables, id, *number)?;
    let end = serials_of(tables, id, *number, *node)?.map_or(0, |serials| serials.end());
    let member = read::<Member>(tables, &schema::member(*node))?;
    let payload = SerialsWanted::payload(id, *number, *node, end, *least);
    if !member.is_some_and(|m| m.key.verifies(Domain::Serials, &cluster.cluster, &payload, signature)) {
        return refuse(
            ErrorCode::BadSignature,
            "the request for serial numbers is not signed by its node, or was already granted",
        );
    }
    let Some(most) = key.policy.uses else {
        return refuse(ErrorCode::WrongState, format!("signatures of key `{}` have no serials", key.name));
    };
    let epoch = version.core().map(|core| core.epoch);
    let state = version.state_at(cluster.time_ms);
    let signs = state == KeyState::Active || earlier::is_covered(tables, id, *number, state, cluster.time_ms)?;
    let Some(epoch) = epoch.filter(|_| signs) else {
        return refuse(ErrorCode::WrongState, format!("version {number} of key `{}` does not sign", key.name));
    };
    if !(1..=limits::MESSAGES_PER_REQUEST).contains(&usize::try_from(*least).unwrap_or(usize::MAX)) {
        return refuse(
            ErrorCode::InvalidArgument,
            "the number of serials requested is zero, or more than one signing request can use",
        );
    }
    let left = most.saturating_sub(version.uses);
    if left < u64::from(*least) {
        return Err(limit_reached(&key, &version, most).into());
    }
    let count = (left / limits::SERIALS_PART).clamp((*least).into(), limits::SERIALS);
    let first = version.uses;
    let had_few_left = few_uses_left(&key, &version);
    version.uses = first.saturating_add(count);
    // Bring an automatic rotation forward, so that it happens before the uses run out.
    if !had_few_left && few_uses_left(&key, &version) {
        rotations::plan(tables, cluster, &key, &mut version);
    }
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    tables.put(schema::serials(id, *number, *node), &Serials { first, count, index, epoch });
    tables.put(schema::version(id, *number), &version);
    Ok(Outcome::Granted { key: *id, version: *number, node: *node, first, count })
}

fn limit_reached(key: &KeyRecord, version: &VersionRecord, most: u64) -> Refusal {
    let message = format!("version {} of key `{}` has reached its limit of {most} uses", version.number, key.name);
    Refusal::new(ErrorCode::UsesSpent, message)
}

/// Removes the blocks of a version that no longer signs.
pub(crate) fn forget(tables: &mut Transaction<'_>, key: &KeyId, version: KeyVersion) -> Result<(), StoreFault> {
    for (row, _) in tables.scan(&schema::serials_of(key, version), b"", limits::MEMBERS)? {
        tables.remove(row);
    }
    Ok(())
}
