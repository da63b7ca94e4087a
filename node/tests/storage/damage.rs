//! The RocksDB store on a disk that loses the end of a file or changes a bit: that is noticed, or what is read is what was written.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use symbolon_node::store::rocks::RocksStore;
use symbolon_node::store::{Batch, COLUMNS, Store as _};

/// Writes, each synced before the next.
const WRITES: u8 = 60;
/// Between two bits that are flipped, bytes.
const STEP: usize = 17;

/// By column, key and value.
type Content = BTreeMap<(&'static str, Vec<u8>), Vec<u8>>;

/// Everything in a store that does not run, or why it is refused.
fn read(directory: &Path) -> Result<Content, String> {
    let store = RocksStore::open_read_only(directory).map_err(|fault| fault.to_string())?;
    let mut content = Content::new();
    for (column, name) in COLUMNS {
        let pairs = store.scan(column, b"", b"", usize::MAX).map_err(|fault| fault.to_string())?;
        content.extend(pairs.into_iter().map(|(key, value)| ((name, key), value)));
    }
    Ok(content)
}

/// Writes and syncs; the length of the newest log after each write.
async fn write(store: &RocksStore, directory: &Path, writes: std::ops::Range<u8>) -> Vec<u64> {
    let mut lengths = Vec::new();
    for number in writes {
        let mut batch = Batch::default();
        let (column, _) = COLUMNS[usize::from(number) % COLUMNS.len()];
        batch.put(column, vec![b'k', number], vec![number; 40]);
        store.write(batch).unwrap();
        store.sync().await.unwrap();
        lengths.push(fs::metadata(files(directory, "log").pop().unwrap()).unwrap().len());
    }
    lengths
}

/// Files of a store by the beginning or the end of their names, the newest last.
fn files(directory: &Path, kind: &str) -> Vec<PathBuf> {
    let of_kind = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        name.starts_with(kind) || name.ends_with(&format!(".{kind}"))
    };
    let mut found: Vec<PathBuf> = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path()).collect();
    found.retain(of_kind);
    found.sort();
    found
}

/// Closes a store and waits for that.
fn close(store: RocksStore) {
    let closing = store.closing();
    drop(store);
    closing.wait();
}

#[tokio::test]
async fn a_log_that_is_cut_anywhere_is_refused_or_has_every_synced_write() {
    cut_the_log(10).await;
}

#[tokio::test]
async fn a_log_that_is_cut_anywhere_is_refused_at_full_size() {
    cut_the_log(1).await;
}

/// Within every `stride`th record.
async fn cut_the_log(stride: usize) {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path().join("store");
    let store = RocksStore::open(&at).unwrap();
    let lengths = write(&store, &at, 0..WRITES).await;
    close(store);
    let log = files(&at, "log").pop().unwrap();
    let whole = read(&at).unwrap();
    assert_eq!(whole.len(), usize::from(WRITES));
    let marked = fs::read(at.with_extension("synced")).unwrap();

    // From the end on, each at its end, in its middle and right after its beginning.
    let begins = std::iter::once(0).chain(lengths.iter().copied());
    let records: Vec<(u64, u64)> = begins.zip(lengths.iter().copied()).collect();
    for (left, (begin, end)) in records.into_iter().enumerate().rev().step_by(stride) {
        for cut in [end - 1, (begin + end) / 2, begin + 1, begin] {
            File::options().write(true).open(&log).unwrap().set_len(cut).unwrap();
            fs::write(at.with_extension("synced"), &marked).unwrap();
            let refused = read(&at).unwrap_err();
            assert!(refused.contains("lost its latest writes"), "cut at {cut}: {refused}");
            // Without the mark the writes before are there, and nothing of the torn one.
            fs::remove_file(at.with_extension("synced")).unwrap();
            let expected = whole.iter().filter(|((_, key), _)| usize::from(key[1]) < left);
            assert!(read(&at).unwrap().iter().eq(expected), "cut at {cut}");
        }
    }
}

#[tokio::test]
async fn a_bit_that_is_flipped_is_noticed_or_changes_nothing() {
    flip_bits(7).await;
}

#[tokio::test]
async fn a_bit_that_is_flipped_is_noticed_at_full_size() {
    flip_bits(1).await;
}

/// In every `stride`th of the bytes that the full test takes.
async fn flip_bits(stride: usize) {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path().join("store");
    // What an earlier start wrote lies in tables.
    for writes in [0..WRITES / 2, WRITES / 2..WRITES] {
        let store = RocksStore::open(&at).unwrap();
        write(&store, &at, writes).await;
        close(store);
    }
    let whole = read(&at).unwrap();
    assert_eq!(whole.len(), usize::from(WRITES));
    for (kind, step) in [("sst", STEP), ("log", STEP), ("MANIFEST", 1), ("CURRENT", 1)] {
        let mut flipped = 0;
        let mut noticed = 0;
        let found = files(&at, kind);
        assert!(!found.is_empty(), "no {kind}");
        for path in found {
            let good = fs::read(&path).unwrap();
            for byte in (0..good.len()).step_by(step * stride) {
                let mut hurt = good.clone();
                hurt[byte] ^= 1 << (byte % 8);
                fs::write(&path, hurt).unwrap();
                flipped += 1;
                match read(&at) {
                    Ok(content) => {
                        assert!(content == whole, "a bit of byte {byte} of {}: nobody notices", path.display())
                    }
                    Err(_) => noticed += 1,
                }
            }
            fs::write(&path, good).unwrap();
        }
        assert!(noticed > 0, "{kind}: {noticed} of {flipped}");
    }
}
