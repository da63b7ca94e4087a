//! Seats: the fixed places among which a version's *pieces* are replicated (`docs/spec/seats.md`).
//!
//! A piece is a secret of 32 bytes that no refresh changes, such as a PRF key or the seed of a part of an ML-DSA key.
//! There is one for each set of f seats,
//! and all the other seats hold it. So f seats together lack a piece, and any f+1 have them all.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{NodeId, Threshold};
use crate::base::limits;
use crate::base::party_set::PartySet;
use crate::base::wire::{Reader, Wire, WireError, Writer};
use crate::model::purpose::KeyPurpose;

/// The most pieces of one version.
pub(crate) const PIECES: usize = 64;

/// The detail of a `below_threshold` refusal that says that a threshold of holders is up, although too few to confirm
/// a value.
pub const HAS_THRESHOLD: &str = "has_threshold";
/// The detail of a `roster_unreachable` refusal that says that the version cannot be generated degraded.
pub const WHOLE_ROSTER: &str = "needs_whole_roster";

/// Gives a refusal the detail [`WHOLE_ROSTER`].
#[must_use]
pub fn needs_whole_roster(refusal: Refusal) -> Refusal {
    refusal.with(WHOLE_ROSTER, Detail::Text("seats".to_owned()))
}

/// The seat of each node. Seats are numbered from 0.
pub(crate) type Occupants = BTreeMap<NodeId, u8>;

/// How many holders of a post-quantum version an attacker who breaks the curve must need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum QuantumThreshold {
    /// The highest number with which encryption still works while one holder is down.
    Auto,
    /// Exactly this number, which is at most the threshold.
    Holders(u8),
}
crate::wire_enum!(QuantumThreshold { 1 => Auto, 2 => Holders(count) });

impl std::fmt::Display for QuantumThreshold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Holders(count) => count.fmt(f),
        }
    }
}

impl QuantumThreshold {
    /// The number of holders that this means for a threshold and a roster of `nodes`.
    ///
    /// # Errors
    /// `invalid_argument` if they cannot have it.
    pub fn resolve(self, threshold: Threshold, nodes: usize) -> Result<u8, Refusal> {
        let highest = Seats::highest_tolerance(threshold, nodes, 0) + 1;
        match self {
            Self::Auto => Ok(Seats::highest_tolerance(threshold, nodes, 1) + 1),
            Self::Holders(count) if (1..=highest).contains(&count) => Ok(count),
            Self::Holders(count) => {
                let message = format!(
                    "a version that is shared {threshold} of {nodes} cannot have a quantum threshold of {count}: \
                     change its holders or its threshold, or give a quantum threshold of at most {highest}"
                );
                Err(Refusal::new(ErrorCode::InvalidArgument, message))
            }
        }
    }
}

/// How many holders of a key version it takes to attack it, and to use it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct HoldersNeeded {
    /// The holders that an attacker needs while the curve holds: the threshold.
    pub to_attack: usize,
    /// The holders that an attacker who breaks the curve needs: the quantum threshold, or 0 for a classical version.
    pub to_attack_without_curve: usize,
    /// The holders that must be up to encrypt, to store a secret, to derive a key or to compute a MAC.
    pub to_write: usize,
    /// The holders that must be up to use existing data. Nothing checks a derived key, so for the purpose `derive`
    /// this is [`Self::to_write`].
    pub to_read: usize,
}

impl HoldersNeeded {
    /// The numbers for a version.
    #[must_use]
    pub fn new(purpose: KeyPurpose, threshold: Threshold, quantum_threshold: usize) -> Self {
        let to_attack = threshold.get();
        // A signature is verified, so no further holders have to confirm it.
        let to_write = to_attack + if purpose.protects_data() { quantum_threshold.saturating_sub(1) } else { 0 };
        let to_read = if purpose == KeyPurpose::Derive { to_write } else { to_attack };
        Self { to_attack, to_attack_without_curve: quantum_threshold, to_write, to_read }
    }
}

/// The seats of a version, which never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Seats {
    count: u8,
    tolerance: u8,
}

impl Wire for Seats {
    fn put(&self, w: &mut Writer) {
        w.raw(&[self.count, self.tolerance]);
    }

    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let [count, tolerance] = Wire::take(r)?;
        Self::new(count.into(), tolerance).ok_or(WireError::Invalid("the seats of a version"))
    }
}

impl Seats {
    /// `None` unless `tolerance` is at least 1 and below half of `count`, and there are at most [`PIECES`] pieces.
    pub(crate) fn new(count: usize, tolerance: u8) -> Option<Self> {
        let seats = Self { count: u8::try_from(count).ok()?, tolerance };
        let is_small = count <= limits::ROSTER_NODES && tolerance > 0 && 2 * usize::from(tolerance) < count;
        (is_small && seats.pieces().nth(PIECES).is_none()).then_some(seats)
    }

    /// The highest tolerance with which a roster of `nodes` can write while `absent` of them are down; 0 for no seats.
    pub(crate) fn highest_tolerance(threshold: Threshold, nodes: usize, absent: usize) -> u8 {
        let fits = |tolerance: &u8| {
            Self::new(nodes, *tolerance)
                .is_some_and(|seats| seats.fit(threshold) && seats.writers(threshold) + absent <= nodes)
        };
        (1..).take_while(fits).last().unwrap_or(0)
    }

    pub(crate) fn count(self) -> usize {
        self.count.into()
    }

    /// The number of seats that lack each piece, f.
    pub(crate) const fn tolerance(self) -> u8 {
        self.tolerance
    }

    /// The number of holders among which every piece has a threshold of copies: t+f.
    pub(crate) fn writers(self, threshold: Threshold) -> usize {
        threshold.get() + usize::from(self.tolerance)
    }

    /// Whether a threshold of holders has every piece, and all seats together have a threshold of copies of each.
    pub(crate) fn fit(self, threshold: Threshold) -> bool {
        usize::from(self.tolerance) < threshold.get() && self.writers(threshold) <= self.count()
    }

    /// All pieces in their order, each as the set of seats that lack it.
    pub(crate) fn pieces(self) -> impl Iterator<Item = PartySet> {
        PartySet::all(self.count, self.tolerance)
    }

    /// The indexes of the pieces that a seat holds.
    pub(crate) fn held_by(self, seat: u8) -> impl Iterator<Item = usize> {
        self.pieces().enumerate().filter(move |(_, lacking)| !lacking.contains(seat)).map(|(index, _)| index)
    }

    /// The seat that draws each piece in a key generation. Successive pieces begin the search at successive seats.
    pub(crate) fn authors(self) -> impl Iterator<Item = u8> {
        let starts = (0..self.count).cycle();
        self.pieces()
            .zip(starts)
            .filter_map(move |(lacking, start)| PartySet::first_outside(&[lacking], self.count, start))
    }

    /// The signer that answers for each piece: its first holder after the first signer that lacks it, in the cyclic
    /// order of `signers`. Nobody then has more pieces than in Mithril's balanced partition.
    pub(crate) fn partition(self, signers: &[u8]) -> impl Iterator<Item = Option<u8>> {
        self.pieces().map(move |lacking| {
            let start = signers.iter().position(|seat| lacking.contains(*seat)).unwrap_or(0);
            signers.iter().cycle().skip(start).take(signers.len()).copied().find(|seat| !lacking.contains(*seat))
        })
    }

    /// The seats of a new version's roster.
    pub(crate) fn at_generation(roster: &[NodeId]) -> Occupants {
        roster.iter().copied().zip(0..).collect()
    }

    /// The seats of a restore's roster; nodes that come too late for theirs get none. A node's seat follows from its
    /// number alone, so that invitations with different rosters cannot give it two.
    pub(crate) fn at_restore(self, roster: &[NodeId]) -> Occupants {
        let mut taken = BTreeSet::new();
        let seat_of = |node: NodeId| (0..self.count).nth(usize::from(node.get() - 1) % self.count());
        let seated = roster.iter().filter_map(|node| Some((*node, seat_of(*node)?)));
        seated.filter(|(_, seat)| taken.insert(*seat)).collect()
    }

    /// The seats of a resharing's roster. `history` has every node that was ever given a seat: each keeps its own, and
    /// the other nodes take the free ones in order.
    pub(crate) fn at_resharing(self, roster: &[NodeId], history: &Occupants) -> Result<Occupants, Unseated> {
        let mut by_seat = BTreeMap::new();
        for (node, seat) in history.iter().filter(|(node, _)| roster.contains(node)) {
            if let Some(other) = by_seat.insert(*seat, *node) {
                return Err(Unseated::SameSeat(other, *node));
            }
        }
        for node in roster.iter().filter(|node| !history.contains_key(node)) {
            let free = (0..self.count).find(|seat| !by_seat.contains_key(seat));
            by_seat.insert(free.ok_or(Unseated::NoSeatLeft)?, *node);
        }
        Ok(by_seat.into_iter().map(|(seat, node)| (node, seat)).collect())
    }

    /// Whether exactly the nodes of `roster` have seats, and no two have the same.
    pub(crate) fn are_taken_by(self, occupants: &Occupants, roster: &[NodeId]) -> bool {
        let taken = BTreeSet::from_iter(occupants.values().filter(|seat| **seat < self.count));
        taken.len() == occupants.len() && occupants.keys().eq(BTreeSet::from_iter(roster))
    }
}

/// What a restore does with a version if the new cluster fills too few of its seats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TooFewSeats {
    /// The version keeps its seats if a threshold of them is filled, and is refused otherwise.
    Refuse,
    /// Unless enough seats are filled to write, every node gets all pieces. The quantum threshold is then 1.
    Merge,
}

impl TooFewSeats {
    /// The choice that the flag `--merge-seats` makes.
    #[must_use]
    pub const fn from_flag(merges: bool) -> Self {
        if merges { Self::Merge } else { Self::Refuse }
    }
}

/// Why a roster cannot be seated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unseated {
    /// These two nodes have had the same seat, so one of them would need a second.
    SameSeat(NodeId, NodeId),
    NoSeatLeft,
}
