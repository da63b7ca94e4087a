//! The queue in which calls wait for a batch. Its owner decides when one is due.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

struct Entry<T> {
    call: T,
    size: usize,
    arrived: Instant,
}

/// Calls in the order of their arrival. Each has a size, and all counts are sums of sizes.
pub(super) struct Queue<T> {
    entries: VecDeque<Entry<T>>,
    /// The total size of the queued calls.
    pub(super) waiting: usize,
    /// The total size of the calls that were taken and are not answered yet. The owner subtracts answered calls.
    pub(super) under_way: usize,
}

impl<T> Queue<T> {
    pub(super) const fn new() -> Self {
        Self { entries: VecDeque::new(), waiting: 0, under_way: 0 }
    }

    pub(super) fn push(&mut self, call: T, size: usize, arrived: Instant) {
        self.waiting += size;
        self.entries.push_back(Entry { call, size, arrived });
    }

    /// Drops the calls whose callers have given up.
    pub(super) fn drop_abandoned(&mut self, is_abandoned: impl Fn(&T) -> bool) {
        self.entries.retain(|entry| {
            let is_abandoned = is_abandoned(&entry.call);
            if is_abandoned {
                self.waiting -= entry.size;
            }
            !is_abandoned
        });
    }

    /// When the oldest call will have waited for `linger`.
    pub(super) fn due(&self, linger: Duration) -> Option<Instant> {
        self.entries.front().map(|oldest| oldest.arrived + linger)
    }

    /// Takes the oldest call, and those after it while the batch stays within `limit` and `may_join` accepts each
    /// beside the one before it. Returns the batch and its size.
    pub(super) fn take(&mut self, limit: usize, mut may_join: impl FnMut(&T, &T) -> bool) -> Option<(Vec<T>, usize)> {
        let mut size = self.entries.front()?.size;
        let mut count = 1;
        for (last, next) in self.entries.iter().zip(self.entries.iter().skip(1)) {
            if size + next.size > limit || !may_join(&last.call, &next.call) {
                break;
            }
            size += next.size;
            count += 1;
        }
        self.waiting -= size;
        self.under_way += size;
        Some((self.entries.drain(..count).map(|entry| entry.call).collect(), size))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abandoned_call_does_not_count_and_a_large_one_goes_alone() {
        let mut queue = Queue::new();
        for size in [9, 1, 3, 2, 2] {
            queue.push(size, size, Instant::now());
        }
        queue.drop_abandoned(|call| *call == 3);
        assert_eq!(queue.waiting, 14);
        assert_eq!(queue.take(4, |_, _| true), Some((vec![9], 9)));
        assert_eq!(queue.take(4, |_, _| true), Some((vec![1, 2], 3)));
        assert_eq!((queue.waiting, queue.under_way), (2, 12));
    }
}
