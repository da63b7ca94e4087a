//! Collecting into ordered maps with less machine code.
//!
//! `collect` sorts the entries first, and so compiles a sort for each place that calls it. Insertion is compiled once
//! for each type of map, and is as fast for the few entries that most maps have.

use std::collections::BTreeMap;

/// Builds a [`BTreeMap`] by insertion. As with `collect`, the last value of a key counts.
pub trait CollectMap: Iterator + Sized {
    /// The map of these entries.
    fn collect_map<K: Ord, V>(self) -> BTreeMap<K, V>
    where
        Self: Iterator<Item = (K, V)>,
    {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }

    /// The map of entries that may each fail.
    ///
    /// # Errors
    /// The first failure.
    fn try_collect_map<K: Ord, V, E>(self) -> Result<BTreeMap<K, V>, E>
    where
        Self: Iterator<Item = Result<(K, V), E>>,
    {
        let mut map = BTreeMap::new();
        for entry in self {
            let (key, value) = entry?;
            map.insert(key, value);
        }
        Ok(map)
    }
}

impl<I: Iterator> CollectMap for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_and_the_first_failure_count() {
        let entries = [(2, 'a'), (1, 'b'), (2, 'c')];
        assert_eq!(entries.into_iter().collect_map(), BTreeMap::from_iter(entries));
        assert_eq!(entries.into_iter().map(Ok::<_, u8>).try_collect_map(), Ok(BTreeMap::from_iter(entries)));
        assert_eq!([Ok((1, 'a')), Err(7), Err(8)].into_iter().try_collect_map(), Err(7));
    }
}
