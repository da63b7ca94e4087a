//! Tells a caller which requests were made for it, so that its own log can be joined with the cluster's.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use symbolon_protocol::id::RequestId;

use super::lock;

tokio::task_local! {
    static CURRENT: RequestIds;
}

/// Collects the ids of the requests that the cluster records: uses of keys, changes, and reads that it denies.
///
/// Clones share what they collect. The default collects nothing, and allocates nothing.
#[derive(Debug, Clone, Default)]
pub struct RequestIds {
    /// One set for each caller. A batched request adds its id to several.
    sets: Vec<Arc<Mutex<BTreeSet<RequestId>>>>,
}

impl RequestIds {
    /// An empty collection for one caller.
    #[must_use]
    pub fn collecting() -> Self {
        Self { sets: vec![Arc::default()] }
    }

    /// The collection of the running task, for work that moves to another.
    pub(crate) fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Collects for all of these at once.
    pub(crate) fn shared_by<'a>(callers: impl Iterator<Item = &'a Self>) -> Self {
        Self { sets: callers.flat_map(|caller| &caller.sets).cloned().collect() }
    }

    /// Adds an id to the collection of the running task.
    pub(crate) fn note(id: RequestId) {
        let _ = CURRENT.try_with(|current| current.sets.iter().for_each(|set| _ = lock(set).insert(id)));
    }

    /// Runs `work`, and collects the requests that it makes.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    /// The request ids collected so far.
    #[must_use]
    pub fn collected(&self) -> BTreeSet<RequestId> {
        self.sets.iter().flat_map(|set| lock(set).clone()).collect()
    }
}
