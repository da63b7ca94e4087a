//! Bounds the sessions of one kind that a node runs at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::core::lock;

/// A limit on concurrent sessions. Another node's coordinator gets at most half, so that a faulty one cannot fill the
/// node with sessions that never start.
pub(super) struct Slots {
    me: NodeId,
    total: usize,
    all: Arc<Semaphore>,
    by_coordinator: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
}

/// Slots that are free again when this is dropped.
pub(super) type Taken = [OwnedSemaphorePermit; 2];

impl Slots {
    pub(super) fn new(me: NodeId, total: usize) -> Self {
        Self { me, total, all: Arc::new(Semaphore::new(total)), by_coordinator: Mutex::default() }
    }

    /// Takes `count` slots for a coordinator, or its whole allowance if that is smaller.
    pub(super) fn take(&self, coordinator: NodeId, count: usize) -> Result<Taken, Refusal> {
        let part = if coordinator == self.me { self.total } else { self.total.div_ceil(2) };
        let own =
            Arc::clone(lock(&self.by_coordinator).entry(coordinator).or_insert_with(|| Arc::new(Semaphore::new(part))));
        let take = |slots: Arc<Semaphore>| slots.try_acquire_many_owned(count.min(part).try_into().ok()?).ok();
        let taken = take(own).zip(take(Arc::clone(&self.all))).map(Taken::from);
        taken.ok_or_else(|| {
            Refusal::new(ErrorCode::Overloaded, "a holder is busy with as many signatures as it can take")
        })
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn one_peer_cannot_take_all() {
        let [me, greedy, other] = [1, 2, 3].map(|number| NodeId::new(number).unwrap());
        let slots = Slots::new(me, 8);
        let held = slots.take(greedy, 100).unwrap();
        assert!(slots.take(greedy, 1).is_err() && slots.take(other, 4).is_ok() && slots.take(me, 5).is_err());
        drop(held);
        assert!(slots.take(me, 8).is_ok());
    }
}
