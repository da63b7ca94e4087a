//! The storage interface of `apply`: ordered tables, and an overlay of writes on a read-only view.
//!
//! The same code runs on RocksDB and on a `BTreeMap`. If a read fails, nothing is applied and the node stops, because
//! it cannot compute the correct outcome.

use std::collections::BTreeMap;
use std::mem::take;

use sha2::{Digest as _, Sha256};

use super::collect::CollectMap as _;
use super::id::Digest;
use super::wire::{Wire, WireError, Writer, decode, encode};

/// The underlying store failed or holds corrupt data. The node must stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreFault(pub String);

impl_fmt!(Display for StoreFault, |this| "the store failed: {}", this.0);

impl std::error::Error for StoreFault {}

impl From<WireError> for StoreFault {
    fn from(error: WireError) -> Self {
        Self(format!("a stored record is damaged: {error}"))
    }
}

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// A read-only, ordered key-value view.
pub trait Tables {
    /// The value of a key.
    ///
    /// # Errors
    /// [`StoreFault`] when the store cannot be read.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault>;

    /// At most `limit` pairs whose key starts with `prefix` and is greater than `after`, ascending.
    ///
    /// # Errors
    /// [`StoreFault`] when the store cannot be read.
    fn scan(&self, prefix: &[u8], after: &[u8], limit: usize) -> Result<Vec<Pair>, StoreFault>;
}

impl Tables for &dyn Tables {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        (**self).get(key)
    }
    fn scan(&self, prefix: &[u8], after: &[u8], limit: usize) -> Result<Vec<Pair>, StoreFault> {
        (**self).scan(prefix, after, limit)
    }
}

impl Tables for BTreeMap<Vec<u8>, Vec<u8>> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        Ok(Self::get(self, key).cloned())
    }
    fn scan(&self, prefix: &[u8], after: &[u8], limit: usize) -> Result<Vec<Pair>, StoreFault> {
        let start = if after < prefix { prefix } else { after };
        Ok(self
            .range(start.to_vec()..)
            .filter(|(key, _)| key.as_slice() > after || (after < prefix && key.as_slice() >= prefix))
            .take_while(|(key, _)| key.starts_with(prefix))
            .take(limit)
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect())
    }
}

/// Iterates over a paged scan until a page is empty or fails. `scan` returns the page after a key.
pub fn paged(
    mut scan: impl FnMut(&[u8]) -> Result<Vec<Pair>, StoreFault>,
) -> impl Iterator<Item = Result<Pair, StoreFault>> {
    let mut cursor = Some(Vec::new());
    let pages = std::iter::from_fn(move || match scan(&cursor.take()?) {
        Ok(page) => {
            cursor = page.last().map(|(key, _)| key.clone());
            Some(page.into_iter().map(Ok).collect())
        }
        Err(fault) => Some(vec![Err(fault)]),
    });
    pages.flatten()
}

/// All rows with a prefix, in key order, read a page at a time.
pub(crate) fn rows(tables: &impl Tables, prefix: &[u8]) -> impl Iterator<Item = Result<Pair, StoreFault>> {
    paged(move |after| tables.scan(prefix, after, 256))
}

/// Reads and decodes a record.
///
/// # Errors
/// [`StoreFault`] when the store fails or the record is damaged.
pub fn read<V: Wire>(tables: &impl Tables, key: &[u8]) -> Result<Option<V>, StoreFault> {
    Ok(tables.get(key)?.map(|bytes| decode(&bytes)).transpose()?)
}

/// Writes in key order. `None` deletes the key.
pub type OrderedWrites = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Buffers writes on top of a read-only view. Reads see the current log entry's writes first, then those of earlier
/// entries in the batch, then the view.
pub struct Overlay<'a, T> {
    base: &'a T,
    batch: OrderedWrites,
    entry: OrderedWrites,
}

/// The overlay on which the state machine executes commands and answers reads. It has one type for every store, so
/// the rules are compiled once, in this crate.
pub(crate) type Transaction<'a> = Overlay<'a, &'a dyn Tables>;

impl<'a, T: Tables> Overlay<'a, T> {
    /// An overlay without writes.
    pub fn new(base: &'a T) -> Self {
        Self { base, batch: OrderedWrites::new(), entry: OrderedWrites::new() }
    }
    /// An overlay that starts with writes that have not reached the base yet.
    pub fn above(base: &'a T, batch: OrderedWrites) -> Self {
        Self { base, batch, entry: OrderedWrites::new() }
    }
    /// Lends this overlay to `work`, with the type of its base erased.
    pub(crate) fn transact<R>(&mut self, work: impl FnOnce(&mut Transaction<'_>) -> R) -> R {
        let base: &dyn Tables = self.base;
        let mut transaction = Overlay { base: &base, batch: take(&mut self.batch), entry: take(&mut self.entry) };
        let result = work(&mut transaction);
        self.batch = transaction.batch;
        self.entry = transaction.entry;
        result
    }

    /// Writes a record.
    pub fn put<V: Wire>(&mut self, key: Vec<u8>, value: &V) {
        self.entry.insert(key, Some(encode(value)));
    }
    /// Removes a record.
    pub fn remove(&mut self, key: Vec<u8>) {
        self.entry.insert(key, None);
    }
    /// Discards the writes of the current entry, so that a refused request changes nothing.
    pub fn discard_entry(&mut self) {
        self.entry.clear();
    }
    /// The keys with a prefix that the current entry wrote.
    #[must_use]
    pub fn written(&self, prefix: &[u8]) -> Vec<Vec<u8>> {
        let from = self.entry.range(prefix.to_vec()..);
        from.map(|(key, _)| key).take_while(|key| key.starts_with(prefix)).cloned().collect()
    }
    /// The value that a key had before the current entry.
    pub(crate) fn before_entry(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.batch.get(key).map_or_else(|| self.base.get(key), |written| Ok(written.clone()))
    }
    /// SHA-256 over the writes of the current entry, encoded as a map.
    #[must_use]
    pub fn entry_digest(&self) -> Digest {
        // Row by row, because one entry of a restore writes every key.
        let mut hash = Sha256::new_with_prefix(encode(&u32::try_from(self.entry.len()).unwrap_or(u32::MAX)));
        for (key, value) in &self.entry {
            let mut row = Writer::default();
            row.bytes(key);
            value.is_some().put(&mut row);
            value.iter().for_each(|value| row.bytes(value));
            hash.update(row.finish());
        }
        Digest::from_bytes(hash.finalize().into())
    }
    /// Ends the current entry: its writes join the batch.
    pub fn seal_entry(&mut self) {
        // Not `append`, which would rebuild the whole map.
        self.batch.extend(take(&mut self.entry));
    }
    /// The writes of the batch, in order.
    #[must_use]
    pub fn into_writes(mut self) -> OrderedWrites {
        self.seal_entry();
        self.batch
    }
}

impl<T: Tables> Tables for Overlay<'_, T> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        match self.entry.get(key).or_else(|| self.batch.get(key)) {
            Some(written) => Ok(written.clone()),
            None => self.base.get(key),
        }
    }

    fn scan(&self, prefix: &[u8], after: &[u8], limit: usize) -> Result<Vec<Pair>, StoreFault> {
        let mut over: OrderedWrites = BTreeMap::new();
        for layer in [&self.batch, &self.entry] {
            for (key, value) in layer.range(prefix.to_vec()..).take_while(|(key, _)| key.starts_with(prefix)) {
                if key.as_slice() > after {
                    over.insert(key.clone(), value.clone());
                }
            }
        }
        // Read enough extra rows that deletions in the overlay cannot leave the page short.
        let below = self.base.scan(prefix, after, limit.saturating_add(over.len()))?;
        if over.is_empty() {
            return Ok(below);
        }
        let mut merged: BTreeMap<Vec<u8>, Option<Vec<u8>>> = below.into_iter().map(|(k, v)| (k, Some(v))).collect_map();
        merged.append(&mut over);
        Ok(merged.into_iter().filter_map(|(key, value)| value.map(|v| (key, v))).take(limit).collect())
    }
}

/// Applies ordered writes to a map, as a store does.
pub fn write_to(map: &mut BTreeMap<Vec<u8>, Vec<u8>>, writes: OrderedWrites) {
    for (key, value) in writes {
        match value {
            Some(value) => {
                map.insert(key, value);
            }
            None => {
                map.remove(&key);
            }
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::base::wire::Bytes;
    use proptest::prelude::*;

    #[test]
    fn the_overlay_reads_what_the_map_would_hold() {
        let base = BTreeMap::from([(b"a1".to_vec(), vec![1]), (b"a2".to_vec(), vec![2]), (b"b1".to_vec(), vec![3])]);
        let mut overlay = Overlay::new(&base);
        overlay.remove(b"a1".to_vec());
        overlay.seal_entry();
        overlay.put(b"a3".to_vec(), &9u8);
        let keys: Vec<_> = overlay.scan(b"a", b"", 10).unwrap().into_iter().map(|(k, _)| k).collect();
        assert_eq!(keys, [b"a2".to_vec(), b"a3".to_vec()]);
        assert_eq!(overlay.scan(b"a", b"a2", 10).unwrap().len(), 1);
        assert_eq!(overlay.get(b"a1").unwrap(), None);
        overlay.discard_entry();
        assert_eq!(overlay.get(b"a3").unwrap(), None);
    }

    type Script = Vec<(u8, Option<u8>, bool)>;

    proptest! {
        #[test]
        fn the_digest_of_an_entry_is_that_of_its_encoded_writes(entry: OrderedWrites) {
            let map: BTreeMap<_, _> = entry.iter().map(|(k, v)| (Bytes(k.clone()), v.clone().map(Bytes))).collect();
            let base = BTreeMap::new();
            let overlay = Overlay { entry, ..Overlay::new(&base) };
            prop_assert_eq!(overlay.entry_digest(), Digest::from_bytes(Sha256::digest(encode(&map)).into()));
        }

        #[test]
        fn overlay_equals_map(below: BTreeMap<u8, u8>, script: Script, after: u8, limit in 0usize..6) {
            let base: BTreeMap<Vec<u8>, Vec<u8>> = below.into_iter().map(|(k, v)| (vec![b'p', k], encode(&v))).collect();
            let mut overlay = Overlay::new(&base);
            for (key, value, seal) in script {
                match value {
                    Some(value) => overlay.put(vec![b'p', key], &value),
                    None => overlay.remove(vec![b'p', key]),
                }
                if seal {
                    overlay.seal_entry();
                }
            }
            let page = overlay.scan(b"p", &[b'p', after], limit).unwrap();
            let all = overlay.scan(b"p", b"", 1000).unwrap();
            let mut map = base.clone();
            write_to(&mut map, overlay.into_writes());
            prop_assert_eq!(all, map.scan(b"p", b"", 1000).unwrap());
            prop_assert_eq!(page, map.scan(b"p", &[b'p', after], limit).unwrap());
        }
    }
}
