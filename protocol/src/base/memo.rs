//! A fixed-size cache for the results of pure functions. It affects only speed.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, ignoring poison.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Inserts into a cache of at most `capacity` entries. Its keys must be hashes, so that evicting the next one is random
/// eviction.
pub(crate) fn insert_evicting<K: Ord + Copy, V>(cache: &mut BTreeMap<K, V>, capacity: usize, key: K, value: V) {
    if cache.len() >= capacity {
        let next = cache.range(key..).next().or_else(|| cache.first_key_value()).map(|(next, _)| *next);
        next.and_then(|next| cache.remove(&next));
    }
    cache.insert(key, value);
}

/// A cached value with its key, or `None` for an empty slot.
type Slot<V> = Option<([u8; 32], V)>;

/// A direct-mapped cache with `N` slots. The 32-byte key must determine the value. Its first two bytes select the slot,
/// and a new value evicts the slot's old one.
pub(crate) struct Memo<V, const N: usize>([Mutex<Slot<V>>; N]);

impl<V: Copy, const N: usize> Memo<V, N> {
    /// An empty cache.
    pub(crate) const fn new() -> Self {
        Self([const { Mutex::new(None) }; N])
    }

    fn slot(&self, key: &[u8; 32]) -> Option<MutexGuard<'_, Slot<V>>> {
        let [first, second, ..] = *key;
        let slot = self.0.get(usize::from(u16::from_be_bytes([first, second])) % N);
        slot.map(lock)
    }

    /// Returns the cached value, or computes and caches it. A result of `None` is not cached.
    pub(crate) fn get_or_compute(&self, key: &[u8; 32], compute: impl FnOnce() -> Option<V>) -> Option<V> {
        if let Some((_, value)) = self.slot(key).and_then(|slot| *slot).filter(|(cached, _)| cached == key) {
            return Some(value);
        }
        let value = compute()?;
        if let Some(mut slot) = self.slot(key) {
            *slot = Some((*key, value));
        }
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_found_by_its_whole_name_until_another_takes_its_place() {
        let memo = Memo::<u8, 8>::new();
        let [one, other] = [1, 2].map(|last| [[7; 31].as_slice(), &[last]].concat());
        let [one, other]: [[u8; 32]; 2] = [one, other].map(|key| key.try_into().unwrap_or_default());
        assert_eq!(memo.get_or_compute(&one, || None), None);
        assert_eq!(memo.get_or_compute(&one, || Some(1)), Some(1), "that there was none is not remembered");
        assert_eq!(memo.get_or_compute(&one, || None), Some(1));
        assert_eq!(memo.get_or_compute(&other, || Some(2)), Some(2));
        assert_eq!(memo.get_or_compute(&one, || Some(3)), Some(3));
    }
}
