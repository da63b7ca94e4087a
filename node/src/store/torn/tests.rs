use tempfile::TempDir;

use super::*;
use crate::store::rocks::RocksStore;
use crate::store::{Batch, Column, Store as _};

/// The sizes of the values written. The large ones span several blocks of the log.
const VALUES: [usize; 5] = [100, 70_000, 100, 100, 70_000];

/// A closed store, with the length of its log and its mark after each write.
struct Written {
    directory: TempDir,
    log: Vec<u8>,
    ends: Vec<usize>,
    marks: Vec<Vec<u8>>,
}

impl Written {
    async fn new() -> Self {
        let mut this =
            Self { directory: tempfile::tempdir().unwrap(), log: Vec::new(), ends: Vec::new(), marks: Vec::new() };
        let store = RocksStore::open(&this.store()).unwrap();
        for (key, bytes) in (0..).zip(VALUES) {
            let mut batch = Batch::default();
            batch.put(Column::Private, vec![key], vec![7; bytes]);
            store.write(batch).unwrap();
            store.sync().await.unwrap();
            this.log = this.read_log();
            this.ends.push(this.log.len());
            this.marks.push(fs::read(this.store().with_extension("synced")).unwrap());
        }
        this
    }

    fn store(&self) -> PathBuf {
        self.directory.path().join("store")
    }

    fn read_log(&self) -> Vec<u8> {
        fs::read(logs(&self.store()).unwrap().pop().unwrap()).unwrap()
    }

    /// Leaves the store with this log, and the mark after so many writes.
    fn crash(&self, log: &[u8], marked: usize) {
        fs::write(logs(&self.store()).unwrap().pop().unwrap(), log).unwrap();
        let mark = marked.checked_sub(1).map_or(&[][..], |last| &self.marks[last]);
        fs::write(self.store().with_extension("synced"), mark).unwrap();
    }

    /// The number of writes that the store has.
    fn open(&self) -> Result<usize, String> {
        let store = RocksStore::open_read_only(&self.store()).map_err(|fault| fault.to_string())?;
        Ok(store.scan(Column::Private, b"", b"", usize::MAX).unwrap().len())
    }

    /// The log up to the end of a write, with that write damaged in various ways.
    fn tears(&self, write: usize) -> Vec<Vec<u8>> {
        let begin = self.ends[write - 1];
        let end = self.ends[write];
        let middle = begin.midpoint(end);
        let fills = [(begin + 40..end, 0), (begin + 7..end, 0xff), (middle..middle + 8, 0), (end - 1..end, 6)];
        let tear = |(range, byte): (std::ops::Range<usize>, u8)| {
            let mut log = self.log[..end].to_vec();
            log[range].fill(byte);
            log
        };
        let mut tears: Vec<Vec<u8>> = fills.map(tear).into();
        // The file had grown further than it was written.
        tears.push([tears[0].as_slice(), &[0; 4096]].concat());
        tears
    }
}

#[tokio::test]
async fn an_unsynced_last_write_is_cut_off_and_kept() {
    let written = Written::new().await;
    assert!(TornTail::find(&written.store()).unwrap().is_none());
    // The mark is current, or lags.
    for (write, marked) in [(3, 3), (4, 4), (4, 1)] {
        for log in written.tears(write) {
            written.crash(&log, marked);
            assert!(written.open().unwrap_err().contains("symbolond repair"));
            let tail = TornTail::find(&written.store()).unwrap().unwrap();
            assert!(tail.cut(|| Err("no".to_owned())).is_err() && written.read_log() == log, "undone");
            let kept = tail.cut(|| written.open().map(drop)).unwrap();
            assert!([written.read_log(), fs::read(&kept[0]).unwrap()].concat() == log);
            assert_eq!(written.open(), Ok(write));
            assert!(TornTail::find(&written.store()).unwrap().is_none());
        }
    }
}

#[tokio::test]
async fn damage_to_what_may_have_been_acknowledged_is_refused() {
    let written = Written::new().await;
    for (write, marked, why) in [
        (4, 5, "would be lost"),
        (1, 5, "would be lost"),
        (1, 1, "followed by the intact write"),
        (3, 2, "followed by the intact write"),
        (4, 0, "store.synced is missing"),
    ] {
        for mut log in written.tears(write).into_iter().take(4) {
            log.extend(&written.log[written.ends[write]..]);
            written.crash(&log, marked);
            let refused = written.open().unwrap_err();
            assert!(refused.contains(why) && !refused.contains("symbolond repair"), "{write}, {marked}: {refused}");
        }
    }
}
