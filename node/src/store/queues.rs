//! Tables of the state that are queues: their rows come and go with every request and share operation, and are looked at with every entry. In
//! RocksDB such a look walks over each row that was removed since it last tidied up, thousands after a while. So these tables are kept in
//! memory too, and read there. They hold what waits or runs, never what lasts.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::table::{Pair, StoreFault, Tables as _};

use super::{Change, Column};

const QUEUES: [&[u8]; 3] = [schema::TURNS, schema::REQUEST_EXPIRIES, schema::ERASURES];

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The rows of all queues.
#[derive(Default)]
pub(super) struct Queues(Mutex<Rows>);

/// Whether all rows with a prefix are rows of queues.
fn are_queued(column: Column, prefix: &[u8]) -> bool {
    column == Column::State && QUEUES.iter().any(|queue| prefix.starts_with(queue))
}

impl Queues {
    /// Reads the queues from a store.
    pub(super) fn read(scan: impl Fn(&[u8]) -> Result<Vec<Pair>, StoreFault>) -> Result<Self, StoreFault> {
        let mut rows = Rows::new();
        for queue in QUEUES {
            rows.extend(scan(queue)?);
        }
        Ok(Self(Mutex::new(rows)))
    }

    fn rows(&self) -> MutexGuard<'_, Rows> {
        // Nothing panics while it holds them.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The answer to a scan, where it is about a queue.
    pub(super) fn scan(
        &self,
        column: Column,
        prefix: &[u8],
        after: &[u8],
        limit: usize,
    ) -> Option<Result<Vec<Pair>, StoreFault>> {
        are_queued(column, prefix).then(|| self.rows().scan(prefix, after, limit))
    }

    /// Makes changes with `write`, and those of queues here too: nobody sees one without the other.
    pub(super) fn change<E>(&self, changes: &[Change], write: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let is_ours = |change: &&Change| match change {
            Change::Put(column, key, _) | Change::Remove(column, key) => are_queued(*column, key),
            Change::RemoveRange(column, ..) => *column == Column::State,
        };
        let mut ours = changes.iter().filter(is_ours).peekable();
        if ours.peek().is_none() {
            return write();
        }
        let mut rows = self.rows();
        write()?;
        for change in ours {
            match change {
                Change::Put(_, key, value) => drop(rows.insert(key.clone(), value.clone())),
                Change::Remove(_, key) => drop(rows.remove(key)),
                Change::RemoveRange(_, from, to) => rows.retain(|key, _| key < from || key >= to),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use proptest::prelude::*;
    use symbolon_protocol::table::StoreFault;

    use super::super::rocks::{RocksStore, scan_of};
    use super::super::{Batch, Store as _};
    use super::*;

    /// Rows of a queue, and of the tables on both sides of it.
    fn row(table: u8, at: u8) -> Vec<u8> {
        let [queue] = *schema::TURNS else { unreachable!("prefixes have one byte") };
        vec![queue - 1 + table % 3, at]
    }

    fn change(kind: u8, table: u8, at: u8) -> Change {
        let column = Column::State;
        let key = row(table, at);
        match kind % 8 {
            0 => Change::RemoveRange(column, key, row(table, at.saturating_add(9))),
            1..4 => Change::Remove(column, key),
            _ => Change::Put(column, key, vec![kind]),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        /// What is read from memory is what lies on the disk, before and after a start.
        #[test]
        fn queues_are_what_the_store_has(batches: Vec<Vec<(u8, u8, u8)>>, after: u8, limit in 0usize..9) {
            let directory = tempfile::tempdir().unwrap();
            let mut store = RocksStore::open(directory.path()).unwrap();
            for batch in batches {
                let changes = batch.into_iter().map(|(kind, table, at)| change(kind, table, at)).collect();
                store.write(Batch(changes)).unwrap();
            }
            for _ in 0..2 {
                for (after, limit) in [(Vec::new(), usize::MAX), (row(1, after), limit)] {
                    let read = store.scan(Column::State, schema::TURNS, &after, limit);
                    prop_assert_eq!(read, scan_of(&store, schema::TURNS, &after, limit));
                }
                let closing = store.closing();
                drop(store);
                closing.wait();
                store = RocksStore::open(directory.path()).unwrap();
            }
        }
    }

    #[test]
    fn what_the_disk_refused_is_not_there() {
        let queues = Queues::default();
        let put = [Change::Put(Column::State, row(1, 1), vec![1])];
        let rows = || queues.scan(Column::State, schema::TURNS, b"", 9).unwrap().unwrap();
        assert!(queues.change(&put, || Err(StoreFault("full".to_owned()))).is_err());
        assert!(rows().is_empty());
        queues.change(&put, || Ok::<(), StoreFault>(())).unwrap();
        assert_eq!(rows().len(), 1);
        assert!(queues.scan(Column::State, b"", b"", 9).is_none() && queues.scan(Column::Raft, b"Q", b"", 9).is_none());
    }
}
