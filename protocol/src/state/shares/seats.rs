//! Seats in the replicated state: who may take one, and which are lost (`docs/spec/seats.md`).
//!
//! No refresh changes the pieces of a seat, so a node that was ever given one counts as having it for good.

use std::collections::{BTreeMap, BTreeSet};

use super::share_records::leaked_holders;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Epoch, KeyId, KeyVersion, NodeId};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::genesis::Member;
use crate::model::pieces::{Pieces, Placement};
use crate::model::seats::{Occupants, Seats, Unseated, needs_whole_roster};
use crate::sharing::generate::Ceremony;
use crate::state::records::{self, KeyRecord, VersionRecord};
use crate::state::{Stop, refuse};

/// The seats of a version that this cluster has generated or reshared.
#[derive(Debug, Clone, PartialEq, Eq)]
struct SeatRecord {
    seats: Seats,
    /// The seat of each node in the roster of any resharing or of its base, whether the resharing committed or not.
    history: Occupants,
    /// The last epoch in which a resharing may have sent each node pieces, until it proves that it has erased them.
    /// Share sets do not tell, since an attempt that ends early leaves none.
    unerased: BTreeMap<NodeId, Epoch>,
}
crate::wire_struct!(SeatRecord { seats, history, unerased });

impl SeatRecord {
    const fn new(seats: Seats) -> Self {
        Self { seats, history: Occupants::new(), unerased: BTreeMap::new() }
    }
}

/// Records that a pending version is to be generated with these seats.
pub(crate) fn reserve(tables: &mut Transaction<'_>, key: &KeyId, version: KeyVersion, seats: Seats) {
    tables.put(schema::seats(key, version), &SeatRecord::new(seats));
}

/// Refuses to generate a version with seats while nodes of its roster are awaited.
pub(crate) fn check_whole_roster(
    tables: &impl Tables,
    key: &KeyRecord,
    awaited: &BTreeSet<NodeId>,
) -> Result<(), Stop> {
    if awaited.is_empty() {
        return Ok(());
    }
    let members = records::members(tables)?;
    let absent = Vec::from_iter(awaited.iter().map(|node| name_of(&members, *node))).join(", ");
    let message = format!("a version of key `{}` with seats needs its whole roster, and lacks {absent}", key.name);
    Err(needs_whole_roster(Refusal::new(ErrorCode::RosterUnreachable, message)).into())
}

/// The seats that a key generation is to produce.
pub(crate) fn reserved(tables: &impl Tables, key: &KeyId, version: KeyVersion) -> Result<Option<Seats>, StoreFault> {
    Ok(read::<SeatRecord>(tables, &schema::seats(key, version))?.map(|record| record.seats))
}

/// Every node that was ever given a seat of a version, with that seat. `None` for a version without seats.
fn record(tables: &impl Tables, core: &CertificateCore) -> Result<Option<SeatRecord>, StoreFault> {
    let pieces = core.pieces();
    let Some((seats, occupants)) = pieces.seated() else { return Ok(None) };
    let stored = read::<SeatRecord>(tables, &schema::seats(&core.key, core.version))?;
    let mut record = stored.unwrap_or(SeatRecord::new(seats));
    record.history.extend(occupants);
    Ok(Some(record))
}

/// Takes a node's proof that it has erased its shares of the epochs before `below`, and the pieces in them.
pub(super) fn note_erasure(
    tables: &mut Transaction<'_>,
    version: &VersionRecord,
    node: NodeId,
    below: Epoch,
) -> Result<(), StoreFault> {
    let Some(core) = version.core() else { return Ok(()) };
    if let Some(mut record) = record(tables, core)? {
        record.unerased.retain(|holder, epoch| *holder != node || *epoch >= below);
        tables.put(schema::seats(&core.key, core.version), &record);
    }
    Ok(())
}

/// The seats of a resharing that is about to begin.
pub(super) struct Assignment {
    version: (KeyId, KeyVersion),
    record: SeatRecord,
}

impl Assignment {
    /// Seats the roster of a resharing of `base`, or refuses a shape that takes a rotation. `None` without seats.
    pub(super) fn plan(
        tables: &impl Tables,
        base: &CertificateCore,
        ceremony: &Ceremony,
    ) -> Result<Option<Self>, Stop> {
        let Some(SeatRecord { seats, mut history, mut unerased }) = record(tables, base)? else { return Ok(None) };
        let name = &base.name;
        let then = if base.key.purpose().protects_data() { " and move the data to it" } else { "" };
        let refusal = |what: String, remedy: &str| {
            let message = format!(
                "version {} of key `{name}` has seats, {what}: {remedy}, or make a version of another shape with \
                 `symbolon key rotate {name} --roster NAMES`{then}",
                base.version
            );
            refuse(ErrorCode::InvalidArgument, message)
        };
        if ceremony.threshold != base.threshold {
            return refusal("which fix its threshold".to_owned(), &format!("keep {}", base.threshold));
        }
        // A roster that is too small to write must still be able to grow, one replacement at a time.
        let members = records::members(tables)?;
        let remaining = base.roster.iter().filter(|node| members.contains_key(node)).count();
        let least = seats.writers(base.threshold).min(base.roster.len()).min(remaining + 1);
        if ceremony.roster.len() < least {
            return refusal(format!("and needs at least {least} holders"), "name more");
        }
        unerased.extend(ceremony.holders.iter().map(|node| (*node, ceremony.epoch)));
        match seats.at_resharing(&ceremony.roster, &history) {
            Ok(occupants) => history.extend(occupants),
            Err(Unseated::NoSeatLeft) => {
                return refusal(format!("and at most {} holders", seats.count()), "name fewer");
            }
            Err(Unseated::SameSeat(one, other)) => {
                let [one, other] = [one, other].map(|node| name_of(&members, node));
                let what = format!("and {one} and {other} have had the same one, while no node may ever have two");
                return refusal(what, "name a node that never held this version in place of either");
            }
        }
        Ok(Some(Self { version: (base.key, base.version), record: SeatRecord { seats, history, unerased } }))
    }

    /// Records the seats. That must precede the dealing, since even an attempt that fails hands out pieces.
    pub(super) fn store(self, tables: &mut Transaction<'_>) {
        let (key, version) = self.version;
        tables.put(schema::seats(&key, version), &self.record);
    }
}

fn name_of(members: &BTreeMap<NodeId, Member>, node: NodeId) -> String {
    members.get(&node).map_or_else(|| format!("node {node}"), |member| member.name.to_string())
}

/// The places that a running resharing of `base` gives the version's pieces.
pub(crate) fn pieces_after(
    tables: &impl Tables,
    base: &CertificateCore,
    ceremony: &Ceremony,
) -> Result<Pieces, StoreFault> {
    let mut occupants = record(tables, base)?.map(|record| record.history).unwrap_or_default();
    occupants.retain(|node, _| ceremony.roster.contains(node));
    Ok(base.pieces().placed(|seats| Placement::Seated(seats, occupants)))
}

/// Who has had the seats of a version, and who of them may have kept theirs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeatHistory {
    /// The number of seats that give every piece.
    pub quantum_threshold: u8,
    /// The seat of every node that was ever given one.
    pub seats: BTreeMap<NodeId, u8>,
    /// The former members that left without proving the erasure of their pieces, or were removed as lost.
    pub lost: BTreeSet<NodeId>,
    /// Whether the version was restored. The nodes of its earlier cluster never proved an erasure.
    pub is_restored: bool,
}
crate::wire_struct!(SeatHistory { quantum_threshold, seats, lost, is_restored });

impl SeatHistory {
    /// The history of a version's seats; `None` if it has none.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn of(tables: &impl Tables, version: &VersionRecord) -> Result<Option<Self>, StoreFault> {
        let Some(core) = version.core() else { return Ok(None) };
        let Some(SeatRecord { seats, history, unerased }) = record(tables, core)? else { return Ok(None) };
        let mut lost = leaked_holders(&version.shares, &records::left(tables, version)?);

        for node in history.keys() {
            let has_left = tables.get(&schema::member(*node))?.is_none();
            if has_left && (unerased.contains_key(node) || tables.get(&schema::lost_member(*node))?.is_some()) {
                lost.insert(*node);
            }
        }
        let is_restored = tables.get(&schema::restored_exposure(&core.key, core.version))?.is_some();
        Ok(Some(Self { quantum_threshold: seats.tolerance() + 1, seats: history, lost, is_restored }))
    }

    /// The number of holders that an attacker who has every lost seat still needs for all pieces.
    #[must_use]
    pub fn margin(&self) -> usize {
        let lost = BTreeSet::from_iter(self.lost.iter().map(|node| self.seats.get(node)));
        if self.is_restored { 0 } else { usize::from(self.quantum_threshold).saturating_sub(lost.len()) }
    }

    /// Whether any seat counts as lost.
    #[must_use]
    pub fn has_lost_seats(&self) -> bool {
        self.margin() < usize::from(self.quantum_threshold)
    }

    /// Whether `node` can join a roster in which `others` stay.
    #[must_use]
    pub fn admits(&self, node: NodeId, others: &[NodeId]) -> bool {
        self.seats.get(&node).is_none_or(|seat| others.iter().all(|other| self.seats.get(other) != Some(seat)))
    }
}

/// The history of each version of a key that has seats.
pub(crate) fn histories(tables: &impl Tables, key: &KeyId) -> Result<BTreeMap<KeyVersion, SeatHistory>, StoreFault> {
    let mut histories = BTreeMap::new();
    for version in records::versions(tables, key)? {
        histories.extend(SeatHistory::of(tables, &version)?.map(|history| (version.number, history)));
    }
    Ok(histories)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::crypto::group::Ed25519;
    use crate::crypto::group::testing::{generation, nodes};
    use crate::model::pieces::Seating;
    use crate::model::purpose::KeyPurpose;
    use crate::schemes::evaluate::tests::Cluster;
    use crate::testing::node;

    #[test]
    fn only_a_proof_beyond_the_last_attempt_clears_a_node_that_has_left() {
        let mut cluster = Cluster::new();
        let key = cluster.create("data", KeyPurpose::Encrypt);
        let stored: &dyn Tables = &cluster.world.tables;
        let mut tables = Transaction::new(&stored);
        let mut version = records::versions(&tables, &key).unwrap().remove(0);
        let core = &mut version.certificate.as_mut().unwrap().core;
        let placement = Placement::Seated(Seats::new(3, 1).unwrap(), Seats::at_generation(&core.roster));
        *core = core.clone().with_pieces(Pieces::Many(Seating { placement, hashes: vec![[0; 32]; 3] }));

        // Node 9 is no member any more, and the attempt has left no share set.
        let attempt = Ceremony { epoch: Epoch::new(5).unwrap(), ..generation::<Ed25519>(nodes(&[9, 2, 3]), 2) };
        Assignment::plan(&tables, core, &attempt).ok().flatten().unwrap().store(&mut tables);
        let margins = [5, 6].map(|below| {
            note_erasure(&mut tables, &version, node(9), Epoch::new(below).unwrap()).unwrap();
            SeatHistory::of(&tables, &version).unwrap().unwrap().margin()
        });
        assert_eq!(margins, [1, 2]);
    }
}
