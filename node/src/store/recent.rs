//! Rows of the state that were read or written lately. Each entry reads dozens, nearly all of which the entries before it wrote.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Mutex;

use super::{Change, Column};
use crate::core::lock;

/// Rows that are kept. Each has one place, and gives way to the next one that has the same.
const PLACES: usize = 4_096;
/// Larger values are not kept, bytes.
const VALUE_BYTES: usize = 4_096;

/// A value, or that there is none.
type Found = Option<Vec<u8>>;

/// The rows. They are locked while the disk is asked, so that nothing older takes the place of what is written meanwhile.
pub(super) struct Recent(Mutex<Places>);

struct Places {
    hasher: RandomState,
    rows: Vec<Option<(Vec<u8>, Found)>>,
}

impl Places {
    fn of(&mut self, key: &[u8]) -> Option<&mut Option<(Vec<u8>, Found)>> {
        self.rows.get_mut(self.hasher.hash_one(key) as usize % PLACES)
    }

    fn keep(&mut self, key: &[u8], value: Option<&Vec<u8>>) {
        if let Some(place) = self.of(key) {
            *place = value.is_none_or(|value| value.len() <= VALUE_BYTES).then(|| (key.to_vec(), value.cloned()));
        }
    }
}

impl Default for Recent {
    fn default() -> Self {
        Self(Mutex::new(Places { hasher: RandomState::new(), rows: vec![None; PLACES] }))
    }
}

impl Recent {
    /// The value of a key, by `read` where it is not here.
    pub(super) fn get<E>(
        &self,
        column: Column,
        key: &[u8],
        read: impl FnOnce() -> Result<Found, E>,
    ) -> Result<Found, E> {
        if column != Column::State {
            return read();
        }
        let mut places = lock(&self.0);
        match places.of(key) {
            Some(Some((known, value))) if known == key => Ok(value.clone()),
            _ => read().inspect(|value| places.keep(key, value.as_ref())),
        }
    }

    /// Makes changes with `write`, and those of the state here too.
    pub(super) fn change<E>(&self, changes: &[Change], write: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let mut ours = changes.iter().filter(|change| change.column() == Column::State).peekable();
        if ours.peek().is_none() {
            return write();
        }
        let mut places = lock(&self.0);
        write()?;
        for change in ours {
            match change {
                Change::Put(_, key, value) => places.keep(key, Some(value)),
                Change::Remove(_, key) => places.keep(key, None),
                Change::RemoveRange(..) => places.rows.fill(None),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::testing::MemoryStore;
    use crate::store::{Batch, Store as _};

    proptest! {
        #[test]
        fn what_is_read_is_what_the_store_has(steps in prop::collection::vec((0..5_u8, 0..4_u8, any::<[bool; 2]>()), 0..60)) {
            let recent = Recent::default();
            let store = MemoryStore::default();
            for (kind, key, [is_state, fails]) in steps {
                let column = if is_state { Column::State } else { Column::Usage };
                let changes = [match kind {
                    0 => Change::Remove(column, vec![key]),
                    1 => Change::RemoveRange(column, vec![key], vec![key + 2]),
                    2 => Change::Put(column, vec![key], vec![0; VALUE_BYTES + 1]),
                    _ => Change::Put(column, vec![key], vec![kind]),
                }];
                let write = || if fails { Err(()) } else { store.write(Batch(changes.to_vec())).map_err(drop) };
                prop_assert_eq!(recent.change(&changes, write).is_err(), fails);
                for key in 0..4 {
                    let read = || store.get(column, &[key]);
                    prop_assert_eq!(recent.get(column, &[key], read).unwrap(), read().unwrap());
                }
            }
        }
    }
}
