//! The boots that a store has been through, which distinguish it from older copies of itself.

use symbolon_protocol::id::BootId;
use symbolon_protocol::wire::{Reader, Wire, WireError, Writer};

/// The number of boots that a lineage keeps.
const DEPTH: usize = 16;

/// A store's latest finished boots, newest first, each with the number of entries that it left applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Lineage([Option<(BootId, u64)>; DEPTH]);

impl Lineage {
    /// Adds a boot that has ended, and forgets the oldest if there is no room.
    #[must_use]
    pub(super) fn after(self, boot: BootId, entries: u64) -> Self {
        Self::of(std::iter::once((boot, entries)).chain(self.boots()))
    }

    /// The number of entries that a boot left in this store; none if it is not one of the store's.
    pub(super) fn entries_after(&self, boot: BootId) -> Option<u64> {
        self.boots().find(|(own, _)| *own == boot).map(|(_, entries)| entries)
    }

    /// Whether this store had another boot under the same counter, which shows that `boot` ran on a copy of the store.
    pub(super) fn contradicts(&self, boot: BootId) -> bool {
        self.boots().any(|(own, _)| own.counter == boot.counter && own != boot)
    }

    fn of(boots: impl IntoIterator<Item = (BootId, u64)>) -> Self {
        let mut boots = boots.into_iter();
        Self(std::array::from_fn(|_| boots.next()))
    }

    fn boots(&self) -> impl Iterator<Item = (BootId, u64)> {
        self.0.iter().flatten().copied()
    }
}

impl Wire for Lineage {
    fn put(&self, w: &mut Writer) {
        self.boots().collect::<Vec<_>>().put(w);
    }

    /// Takes the newest boots of a longer list, so that a later release can keep more.
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Vec::<(BootId, u64)>::take(r).map(Self::of)
    }
}

#[cfg(test)]
mod tests {
    use symbolon_protocol::wire::{decode, encode};

    use super::*;

    #[test]
    fn keeps_the_newest_boots() {
        let boot = |counter| BootId { counter, random: [1; 16] };
        let lineage = (1..=20).fold(Lineage::default(), |lineage, counter| lineage.after(boot(counter), counter * 10));
        assert_eq!([4, 5, 20].map(|counter| lineage.entries_after(boot(counter))), [None, Some(50), Some(200)]);
        assert!(lineage.contradicts(BootId { counter: 5, random: [2; 16] }) && !lineage.contradicts(boot(5)));
        assert_eq!(decode(&encode(&lineage)), Ok(lineage));
    }
}
