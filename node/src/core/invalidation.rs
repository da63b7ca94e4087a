//! What an entry changed of that on which the right to sign rests: so long as nothing did, what was looked up stays true.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use symbolon_protocol::id::KeyId;
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::table::OrderedWrites;

/// Keys share a counter when their ids begin with the same byte. Behind those stands the one of clients, members, groups and policies.
const KEYS: usize = 256;

/// Counters that are raised before and after every change of the tables: what was looked up under another number is not current.
pub struct Generation([AtomicU64; KEYS + 1]);

impl Default for Generation {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl Generation {
    /// That of everything on which a request with this key rests. Counters only grow, so a sum is the same only if each is.
    pub(crate) fn of(&self, key: Option<KeyId>) -> u64 {
        let key = key.and_then(|key| self.0.get(usize::from(*key.as_bytes().first()?)));
        let both = self.0.last().into_iter().chain(key);
        both.map(|counter| counter.load(Ordering::Acquire)).sum()
    }

    /// That of the keys whose ids begin with a byte, and of nothing else.
    pub(crate) fn of_keys(&self, first: u8) -> u64 {
        self.0.get(usize::from(first)).map_or(0, |counter| counter.load(Ordering::Acquire))
    }

    /// That of all keys and whoever may use them.
    pub(crate) fn of_all(&self) -> u64 {
        self.0.iter().map(|counter| counter.load(Ordering::Acquire)).sum()
    }

    /// Replaces the tables.
    pub(crate) fn replace<R>(&self, write: impl FnOnce() -> R) -> R {
        self.change(&Touched((0..=KEYS).collect()), write)
    }

    /// Changes what is touched in the tables.
    pub(crate) fn change<R>(&self, touched: &Touched, write: impl FnOnce() -> R) -> R {
        let raise = || {
            for counter in touched.0.iter().filter_map(|at| self.0.get(*at)) {
                counter.fetch_add(1, Ordering::AcqRel);
            }
        };
        raise();
        let written = write();
        raise();
        written
    }
}

/// Which counters some writes raise.
pub(crate) struct Touched(BTreeSet<usize>);

impl Touched {
    pub(crate) fn by(writes: &OrderedWrites) -> Self {
        let of_key = [schema::KEYS, schema::VERSIONS, schema::CONSENTS];
        let of_rights = [schema::CLIENTS, schema::CLIENT_NAMES, schema::MEMBERS, schema::GROUPS, schema::POLICIES];
        let is_one = |row: &[u8], prefixes: &[&[u8]]| prefixes.iter().any(|prefix| row.starts_with(prefix));
        let changed = |row: &Vec<u8>| match row.get(1) {
            Some(first) if is_one(row, &of_key) => Some(usize::from(*first)),
            _ => is_one(row, &of_rights).then_some(KEYS),
        };
        Self(writes.keys().filter_map(changed).collect())
    }
}

#[cfg(test)]
mod tests {
    use symbolon_protocol::id::{Digest, KeyVersion};
    use symbolon_protocol::identity::Identity;

    use super::*;

    #[test]
    fn only_what_an_entry_touched_is_looked_up_again() {
        let generation = Generation::default();
        let [one, other] = [1, 2].map(|first| KeyId::from_bytes([first; 32]));
        let now = || [Some(one), Some(other), None].map(|key| generation.of(key));
        let after = |row: Vec<u8>| {
            let before = now();
            generation.change(&Touched::by(&OrderedWrites::from([(row, None)])), || ());
            let after = now();
            [0, 1, 2].map(|at| before.get(at) != after.get(at))
        };
        assert_eq!(after(schema::cluster()), [false; 3]);
        assert_eq!(after(schema::root(7)), [false; 3]);
        assert_eq!(after(schema::key_record(&one)), [true, false, false]);
        assert_eq!(after(schema::version(&other, KeyVersion::FIRST)), [false, true, false]);
        let (client, wanted) = (Identity::from_seed(&[2; 32]).public(), Digest::from_bytes([2; 32]));
        assert_eq!(after(schema::consent(&one, &client, &wanted)), [true, false, false], "approved, or over");
        assert_eq!(after([schema::POLICIES, b"x"].concat()), [true; 3]);
        assert_eq!(after([schema::GROUPS, b"x"].concat()), [true; 3]);
        assert_eq!(after([schema::CLIENTS, b"x"].concat()), [true; 3]);
        assert_eq!(after([schema::MEMBERS, b"x"].concat()), [true; 3], "members ask for signatures of the history");
        let before = now();
        let meanwhile = generation.replace(now);
        let differ = |a: [u64; 3], b: [u64; 3]| a.iter().zip(b).all(|(a, b)| *a != b);
        assert!(differ(before, meanwhile) && differ(meanwhile, now()), "before and after");
    }
}
