//! A holder's in-memory counters for rate limits (signatures per minute and client) and usage limits (serials). See
//! `docs/spec/rules.md`.

use std::collections::BTreeMap;

use crate::base::date::MINUTE_MS;
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{Digest, Epoch, KeyId, KeyVersion, NodeId};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::state::Serials;

/// One holder's counters since its last restart.
#[derive(Debug, Default)]
pub struct Meter {
    rates: BTreeMap<(PublicKey, KeyId), Bucket>,
    /// The newest block of serials for each key version and coordinator.
    blocks: BTreeMap<(KeyId, KeyVersion, NodeId), Block>,
}

/// A token bucket for one client and key. One signature costs [`MINUTE_MS`] parts. The balance is negative after a
/// request for more than a minute's worth.
#[derive(Debug, Clone, Copy)]
struct Bucket {
    parts: i64,
    at_ms: u64,
    /// The rate at the last refill, in signatures per minute.
    rate: u32,
}

impl Bucket {
    /// The bucket refilled up to `now_ms`. A clock that went backwards adds nothing.
    fn at(self, rate: u32, now_ms: u64) -> Self {
        let filled = now_ms.saturating_sub(self.at_ms).saturating_mul(rate.into());
        let parts = self.parts.saturating_add(parts(filled, 1)).min(parts(rate.into(), MINUTE_MS));
        Self { parts, at_ms: now_ms, rate }
    }

    /// Whether it is full, and so equivalent to having no bucket.
    fn is_full(self, now_ms: u64) -> bool {
        self.at(self.rate, now_ms).parts >= parts(self.rate.into(), MINUTE_MS)
    }
}

fn parts(signatures: u64, of: u64) -> i64 {
    i64::try_from(signatures.saturating_mul(of)).unwrap_or(i64::MAX)
}

/// The serials of one block that this holder has seen used.
#[derive(Debug)]
struct Block {
    first: u64,
    /// The index of the entry that granted the block.
    index: u64,
    seen: Vec<bool>,
    /// The request that used each serial, until that request expires. Further sessions of the request reuse its
    /// serials.
    requests: BTreeMap<u64, (Digest, u64)>,
}

impl Block {
    /// Whether a serial has been used, other than by an unexpired earlier session of `request`.
    fn is_used_by_another(&self, serial: u64, request: &Digest) -> bool {
        let at = usize::try_from(serial.saturating_sub(self.first)).unwrap_or(usize::MAX);
        let is_own = self.requests.get(&serial).is_some_and(|(user, _)| user == request);
        self.seen.get(at) == Some(&true) && !is_own
    }
}

/// The serials that a signing package claims: one per message, consecutive from `first`.
#[derive(Debug, Clone, Copy)]
pub struct Numbered {
    /// The key.
    pub key: KeyId,
    /// The version.
    pub version: KeyVersion,
    /// Epoch of the shares.
    pub epoch: Epoch,
    /// The coordinator.
    pub coordinator: NodeId,
    /// The first serial.
    pub first: u64,
    /// The number of messages.
    pub count: usize,
    /// The digest of the request.
    pub request: Digest,
    /// When the request expires, in milliseconds since 1970.
    pub expires_ms: u64,
}

impl Numbered {
    fn refuse(&self, why: &str) -> Result<(), Refusal> {
        let message = format!("serial {} of node {}: {why}", self.first, self.coordinator);
        Err(Refusal::new(ErrorCode::SerialsRefused, message))
    }
}

impl Meter {
    /// Checks that a client may have `count` more signatures with a key now, at `rate` signatures per minute.
    ///
    /// # Errors
    /// `rate_limited`, with the `seconds` to wait.
    pub fn admits(
        &self,
        (client, key): (PublicKey, KeyId),
        count: usize,
        rate: u32,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        let Some(bucket) = self.rates.get(&(client, key)) else { return Ok(()) };
        let count = u64::try_from(count).unwrap_or(u64::MAX);
        // A full bucket admits a request of any size; the excess becomes debt.
        let missing = parts(count.min(rate.into()), MINUTE_MS).saturating_sub(bucket.at(rate, now_ms).parts);
        if missing <= 0 {
            return Ok(());
        }
        let seconds = missing.unsigned_abs().div_ceil(u64::from(rate.max(1)) * 1_000);
        let message = format!("the key allows each client {rate} uses a minute: the next in {seconds} s");
        Err(Refusal::new(ErrorCode::RateLimited, message).with("seconds", Detail::Number(seconds)))
    }

    /// Charges `count` signatures to a client's bucket.
    ///
    /// # Errors
    /// As [`Meter::admits`], or `overloaded` if there is no room for another bucket. Nothing is counted on error.
    pub fn count(
        &mut self,
        (client, key): (PublicKey, KeyId),
        count: usize,
        rate: u32,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        self.admits((client, key), count, rate, now_ms)?;
        let full = Bucket { parts: parts(rate.into(), MINUTE_MS), at_ms: now_ms, rate };
        if !self.rates.contains_key(&(client, key)) && self.rates.len() >= limits::METERED {
            self.rates.retain(|_, bucket| !bucket.is_full(now_ms));
            if self.rates.len() >= limits::METERED {
                return Err(Refusal::new(
                    ErrorCode::Overloaded,
                    "this node cannot track the rate limits of any more clients",
                ));
            }
        }
        let bucket = self.rates.entry((client, key)).or_insert(full);
        *bucket = bucket.at(rate, now_ms);
        bucket.parts = bucket.parts.saturating_sub(parts(u64::try_from(count).unwrap_or(u64::MAX), MINUTE_MS));
        Ok(())
    }

    /// Checks that a package's serials lie in the coordinator's block `given`, that the block was granted after entry
    /// `since`, and that this holder has seen none of them with another request.
    ///
    /// # Errors
    /// `serials_refused`.
    pub fn takes(&self, used: &Numbered, given: Option<&Serials>, since: u64) -> Result<(), Refusal> {
        let end = used.first.saturating_add(u64::try_from(used.count).unwrap_or(u64::MAX));
        let Some(given) = given.filter(|given| given.epoch == used.epoch && given.first <= used.first) else {
            return used.refuse("it was not granted to that node");
        };
        if end > given.end() {
            return used.refuse("it was not granted to that node");
        }
        if given.index <= since {
            return used.refuse("it was granted before this holder started, so it may have been used already");
        }
        let block = self.blocks.get(&(used.key, used.version, used.coordinator));
        // Another thread may have seen a later block since `given` was read. Going back to the older block would forget
        // which serials of both were used.
        if block.is_some_and(|block| block.index > given.index) {
            return used.refuse("its block of serials was replaced by a later one");
        }
        let Some(block) = block.filter(|block| block.first == given.first) else { return Ok(()) };
        if (used.first..end).any(|serial| block.is_used_by_another(serial, &used.request)) {
            return used.refuse("it was used for another request");
        }
        Ok(())
    }

    /// Marks serials as used.
    ///
    /// # Errors
    /// As [`Meter::takes`]. Nothing is marked on error.
    pub fn spend(&mut self, used: &Numbered, given: Option<&Serials>, since: u64, now_ms: u64) -> Result<(), Refusal> {
        self.takes(used, given, since)?;
        let Some(given) = given else { return Ok(()) };
        let new = || Block {
            first: given.first,
            index: given.index,
            seen: vec![false; usize::try_from(limits::SERIALS).unwrap_or(0)],
            requests: BTreeMap::new(),
        };
        let block = self.blocks.entry((used.key, used.version, used.coordinator)).or_insert_with(new);
        if block.first != given.first {
            *block = new();
        }
        block.requests.retain(|_, (_, expires_ms)| *expires_ms > now_ms);
        for at in 0..used.count {
            let serial = used.first.saturating_add(u64::try_from(at).unwrap_or(u64::MAX));
            let place = usize::try_from(serial.saturating_sub(block.first)).unwrap_or(usize::MAX);
            block.seen.get_mut(place).into_iter().for_each(|seen| *seen = true);
            block.requests.insert(serial, (used.request, used.expires_ms));
        }
        Ok(())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::base::identity::Identity;

    fn client() -> (PublicKey, KeyId) {
        (Identity::from_seed(&[1; 32]).public(), KeyId::from_bytes([2; 32]))
    }

    #[test]
    fn a_minute_has_so_many_signatures_evenly() {
        let mut meter = Meter::default();
        let now_ms = 1_000_000;
        for _ in 0..60 {
            meter.count(client(), 1, 60, now_ms).unwrap();
        }
        let refusal = meter.count(client(), 1, 60, now_ms).unwrap_err();
        assert_eq!((refusal.code, refusal.details.get("seconds")), (ErrorCode::RateLimited, Some(&Detail::Number(1))));
        let other = (Identity::from_seed(&[3; 32]).public(), client().1);
        assert!(meter.admits(other, 60, 60, now_ms).is_ok(), "each client by itself");
        assert!(meter.count(client(), 1, 60, now_ms + 999).is_err());
        meter.count(client(), 1, 60, now_ms + 1_000).unwrap();
        assert!(meter.count(client(), 1, 60, now_ms + 1_000).is_err());
    }

    #[test]
    fn a_large_request_owes_what_the_bucket_lacks() {
        let mut meter = Meter::default();
        let now_ms = 1_000_000;
        meter.count(client(), 4, 2, now_ms).unwrap();
        assert!(meter.admits(client(), 1, 2, now_ms + MINUTE_MS).is_err(), "it owes two");
        assert!(meter.admits(client(), 1, 2, now_ms + 2 * MINUTE_MS).is_ok());
        meter.count(client(), 64, 2, now_ms + 10 * MINUTE_MS).unwrap();
        assert!(meter.admits(client(), 1, 2, now_ms + 41 * MINUTE_MS).is_err());
        assert!(meter.admits(client(), 1, 2, now_ms + 42 * MINUTE_MS).is_ok(), "however much it owed");
    }

    #[test]
    fn a_clock_that_goes_back_fills_nothing() {
        let mut meter = Meter::default();
        let now_ms = 1_000_000;
        meter.count(client(), 2, 2, now_ms).unwrap();
        assert!(meter.count(client(), 1, 2, now_ms - 500_000).is_err());
        assert!(meter.count(client(), 1, 2, now_ms).is_err());
    }

    fn numbered(first: u64, request: u8) -> Numbered {
        let coordinator = NodeId::new(4).unwrap();
        let request = Digest::from_bytes([request; 32]);
        let key = client().1;
        let version = KeyVersion::FIRST;
        let epoch = Epoch::FIRST;
        Numbered { key, version, epoch, coordinator, first, count: 2, request, expires_ms: 100 }
    }

    #[test]
    fn a_serial_is_for_one_request() {
        let given = Serials { first: 10, count: 6, index: 8, epoch: Epoch::FIRST };
        let mut meter = Meter::default();
        let mut spend =
            |first, request, now_ms| meter.spend(&numbered(first, request), Some(&given), 7, now_ms).is_ok();
        assert!(spend(10, 1, 0));
        assert!(spend(10, 1, 0), "in another session");
        assert!(!spend(10, 2, 0) && !spend(11, 2, 0), "one of them is enough");
        assert!(spend(12, 2, 99) && spend(10, 1, 99));
        assert!(spend(14, 3, 100) && !spend(10, 1, 100), "the request has expired");
        assert!(!spend(9, 4, 0) && !spend(15, 4, 0), "not all of them were given");
    }

    #[test]
    fn a_block_of_another_version_leaves_used_serials_used() {
        let given = |first, index| Serials { first, count: 6, index, epoch: Epoch::FIRST };
        let of_second = |first, request| Numbered { version: KeyVersion::new(2).unwrap(), ..numbered(first, request) };
        let mut meter = Meter::default();
        meter.spend(&numbered(10, 1), Some(&given(10, 8)), 7, 0).unwrap();
        meter.spend(&of_second(0, 2), Some(&given(0, 9)), 7, 0).unwrap();
        assert!(meter.takes(&numbered(10, 3), Some(&given(10, 8)), 7).is_err());
        meter.spend(&numbered(12, 3), Some(&given(10, 8)), 7, 0).unwrap();
        assert!(meter.takes(&of_second(0, 4), Some(&given(0, 9)), 7).is_err());
    }

    #[test]
    fn only_the_newest_block_counts_and_none_of_before() {
        let given = |first, index| Serials { first, count: 6, index, epoch: Epoch::FIRST };
        let mut meter = Meter::default();
        assert!(meter.takes(&numbered(10, 1), None, 7).is_err());
        assert!(meter.takes(&numbered(10, 1), Some(&given(10, 7)), 7).is_err(), "before this start");
        let renewed = Serials { epoch: Epoch::new(2).unwrap(), ..given(10, 8) };
        assert!(meter.takes(&numbered(10, 1), Some(&renewed), 7).is_err(), "for other shares");
        meter.spend(&numbered(10, 1), Some(&given(10, 8)), 7, 0).unwrap();
        meter.spend(&numbered(20, 1), Some(&given(20, 9)), 7, 0).unwrap();
        assert!(meter.takes(&numbered(10, 2), Some(&given(20, 9)), 7).is_err());
        assert!(meter.spend(&numbered(10, 2), Some(&given(10, 8)), 7, 0).is_err(), "read before the next was granted");
    }

    #[test]
    fn a_full_meter_serves_the_clients_that_it_knows_and_makes_room_as_buckets_refill() {
        let mut meter = Meter::default();
        let (client, _) = client();
        let mut count = |number: usize, now_ms| {
            let key = KeyId::from_bytes([number.to_le_bytes(); 4].concat().try_into().unwrap());
            meter.count((client, key), 1, 60, now_ms).map_err(|refusal| refusal.code)
        };
        assert!((0..limits::METERED).all(|number| count(number, 0).is_ok()));
        assert_eq!([count(0, 0), count(limits::METERED, 0)], [Ok(()), Err(ErrorCode::Overloaded)]);
        assert_eq!(count(limits::METERED, MINUTE_MS), Ok(()));
    }
}
