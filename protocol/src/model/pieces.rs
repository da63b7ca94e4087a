//! The pieces that a key version has beside its shares, and who holds which (`docs/spec/seats.md`).

use zeroize::Zeroizing;

use super::seats::{Occupants, Seats};
use crate::base::id::NodeId;
use crate::crypto::prf::{PrfCommitment, PrfKey};

/// Pieces, or Shamir shares of pieces. They are wiped when dropped.
pub(crate) type PieceList = Zeroizing<Vec<[u8; 32]>>;

/// What a certificate core says about the pieces of its version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Pieces {
    None,
    /// One PRF key, which every holder has.
    One(PrfCommitment),
    /// The pieces of a version that was generated with seats.
    Many(Seating),
}

/// The pieces of a version that was generated with seats.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seating {
    pub(crate) placement: Placement,
    /// The hash of each piece, in order.
    pub(crate) hashes: Vec<[u8; 32]>,
}

/// Who holds which piece.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Placement {
    /// Each node of the roster holds the pieces of its seat.
    Seated(Seats, Occupants),
    /// Each custodian holds Shamir shares of every piece. The seats are kept for the restore.
    InCustody(Seats),
    /// A restore has merged the seats, and each holder has every piece.
    Merged,
}

impl Pieces {
    fn count(&self) -> usize {
        match self {
            Self::None => 0,
            Self::One(_) => 1,
            Self::Many(seating) => seating.hashes.len(),
        }
    }

    /// The seats and their occupants, if the holders have different pieces.
    pub(crate) const fn seated(&self) -> Option<(Seats, &Occupants)> {
        match self {
            Self::Many(Seating { placement: Placement::Seated(seats, occupants), .. }) => Some((*seats, occupants)),
            _ => None,
        }
    }

    /// The version's seats, also while custodians hold it.
    pub(crate) const fn seats(&self) -> Option<Seats> {
        match self {
            Self::Many(Seating { placement: Placement::Seated(seats, _) | Placement::InCustody(seats), .. }) => {
                Some(*seats)
            }
            _ => None,
        }
    }

    /// The same pieces in other places. Without seats there is nothing to change.
    pub(crate) fn placed(self, placement: impl FnOnce(Seats) -> Placement) -> Self {
        match (self.seats(), self) {
            (Some(seats), Self::Many(seating)) => Self::Many(Seating { placement: placement(seats), ..seating }),
            (_, other) => other,
        }
    }

    /// The places of the pieces after a restore to `roster`.
    pub(crate) fn restored(self, roster: &[NodeId]) -> Self {
        self.placed(|seats| Placement::Seated(seats, seats.at_restore(roster)))
    }

    /// Whether a node can be a holder: it has a seat, or needs none.
    pub(crate) fn admits(&self, node: NodeId) -> bool {
        self.seated().is_none_or(|(_, occupants)| occupants.contains_key(&node))
    }

    /// The indexes of the pieces that a node holds.
    pub(crate) fn held_by(&self, node: NodeId) -> Vec<usize> {
        match self.seated() {
            Some((seats, occupants)) => {
                occupants.get(&node).into_iter().flat_map(|seat| seats.held_by(*seat)).collect()
            }
            None => (0..self.count()).collect(),
        }
    }

    /// The indexes of the pieces that a dealer passes on to a recipient, whose places are those of `next`.
    pub(crate) fn passed_on(&self, dealer: NodeId, next: &Self, recipient: NodeId) -> Vec<usize> {
        let wanted = next.held_by(recipient);
        self.held_by(dealer).into_iter().filter(|index| wanted.contains(index)).collect()
    }

    /// Whether `hash` is that of the piece with an index.
    fn has_hash(&self, index: usize, hash: &[u8; 32]) -> bool {
        match self {
            Self::None => false,
            Self::One(PrfCommitment(prefix)) => hash.starts_with(prefix),
            Self::Many(seating) => seating.hashes.get(index) == Some(hash),
        }
    }

    /// Whether `pieces` are exactly those with these indexes.
    pub(crate) fn are(&self, indexes: &[usize], pieces: &[[u8; 32]]) -> bool {
        let is_piece = |(index, piece): (&usize, &[u8; 32])| self.has_hash(*index, &PrfKey::new(piece).hash());
        indexes.len() == pieces.len() && indexes.iter().zip(pieces).all(is_piece)
    }

    /// Picks all pieces of a node out of candidates, by their hashes. `None` if one is missing.
    pub(crate) fn find(&self, node: NodeId, mut candidates: impl Iterator<Item = PrfKey>) -> Option<PieceList> {
        let wanted = self.held_by(node);
        let mut found = Zeroizing::new(vec![[0; 32]; wanted.len()]);
        let mut missing = Vec::from_iter(wanted.into_iter().zip(found.iter_mut()));
        while !missing.is_empty() {
            let candidate = candidates.next()?;
            let hash = candidate.hash();
            for (_, place) in missing.extract_if(.., |(index, _)| self.has_hash(*index, &hash)) {
                place.copy_from_slice(candidate.expose());
            }
        }
        Some(found)
    }
}

/// Selects from a list that has equally many entries for each piece of `held`, those for the pieces of `wanted`.
pub(crate) fn select(list: &[[u8; 32]], held: &[usize], wanted: &[usize]) -> PieceList {
    let copies = list.len().checked_div(held.len()).unwrap_or(0).max(1);
    let mut selected = Zeroizing::new(Vec::with_capacity(list.len()));
    for (_, entries) in held.iter().zip(list.chunks(copies)).filter(|(index, _)| wanted.contains(index)) {
        selected.extend_from_slice(entries);
    }
    selected
}
