//! Small sets of numbered parties, which name the pieces of a replicated sharing.

/// A set of at most 15 parties, which are numbered from 0. Sets are ordered by their bit masks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartySet(u16);

impl PartySet {
    /// All sets of `size` among `parties`, ascending.
    pub(crate) fn all(parties: u8, size: u8) -> impl Iterator<Item = Self> {
        let first = (size <= parties).then(|| Self::first(size));
        std::iter::successors(first, Self::successor).take_while(move |set| *set <= Self::first(parties))
    }

    /// The set of the first `count` parties.
    fn first(count: u8) -> Self {
        Self((1 << count.min(15)) - 1)
    }

    /// The next set of the same size (Gosper's hack).
    fn successor(&self) -> Option<Self> {
        let lowest = self.0 & self.0.wrapping_neg();
        let carried = self.0.checked_add(lowest)?;
        Some(Self(carried | ((self.0 ^ carried) >> 2).checked_div(lowest)?))
    }

    /// The others among `parties`.
    pub(crate) fn complement(self, parties: u8) -> Self {
        Self(Self::first(parties).0 & !self.0)
    }

    pub(crate) const fn contains(self, party: u8) -> bool {
        party < 16 && (self.0 >> party) & 1 == 1
    }

    /// The members, ascending.
    pub(crate) fn iter(self) -> impl Iterator<Item = u8> {
        (0..16).filter(move |party| self.contains(*party))
    }

    /// The first of `parties` that is in none of `sets`, counting from `start` and wrapping around.
    pub(crate) fn first_outside(sets: &[Self], parties: u8, start: u8) -> Option<u8> {
        (start..parties).chain(0..start).find(|party| sets.iter().all(|set| !set.contains(*party)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_sets_of_a_size_come_in_the_order_of_their_masks() {
        for parties in 0..=15 {
            for size in 0..=16 {
                let masks = (0..1 << parties).filter(|mask: &u16| mask.count_ones() == u32::from(size));
                assert!(PartySet::all(parties, size).eq(masks.map(PartySet)), "{size} of {parties}");
            }
        }
    }
}
