//! A cache whose values are valid until a revision advances. Concurrent callers share one fetch.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, PoisonError};

use symbolon_client::Error;

const CAPACITY: usize = 4096;

type Slot<R, V> = Arc<tokio::sync::Mutex<Option<(R, V)>>>;

/// Maps each key `K` to a value `V` and the revision `R` at which it was read.
pub(super) struct Revised<K, R, V>(Mutex<HashMap<K, Slot<R, V>>>);

impl<K, R, V> Default for Revised<K, R, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Hash + Eq + Clone, R: Ord, V: Clone> Revised<K, R, V> {
    /// The value at this revision or a later one. The old value is kept alive until `fetch` returns the new one.
    pub(super) async fn get<F: Future<Output = Result<(R, V), Error>>>(
        &self,
        key: &K,
        revision: R,
        fetch: impl FnOnce() -> F,
    ) -> Result<V, Error> {
        let slot = self.slot(key);
        let mut known = slot.lock().await;
        if let Some((_, value)) = known.as_ref().filter(|(at, _)| revision <= *at) {
            return Ok(value.clone());
        }
        let fetched = Box::pin(fetch()).await?;
        Ok(known.insert(fetched).1.clone())
    }

    fn slot(&self, key: &K) -> Slot<R, V> {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(slot) = slots.get(key) {
            return Arc::clone(slot);
        }
        if slots.len() >= CAPACITY {
            slots.clear();
        }
        Arc::clone(slots.entry(key.clone()).or_default())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;

    use super::*;
    use crate::auth::acl::Compiler;

    /// Sixteen callers have two sets of policies, which share ten large ones.
    #[tokio::test]
    async fn a_policy_write_costs_one_compilation_and_one_fetch_for_each_set() {
        let sets = Revised::default();
        let compiler = Compiler::default();
        let fetches = Cell::new(0);
        let text = |number: usize| format!("path \"kv/{number}/*\" {{ policy = \"read\" }}");
        let mut texts = Vec::from_iter((0..10).map(text));
        let mut costs = Vec::new();
        for revision in 1..=3 {
            let fetch = || async {
                fetches.set(fetches.get() + 1);
                tokio::task::yield_now().await;
                Ok((revision, Vec::from_iter(texts.iter().map(|text| compiler.compile(text).unwrap()))))
            };
            join_all([0, 1].iter().cycle().take(16).map(|set| sets.get(set, revision, fetch))).await;
            costs.push((fetches.get(), compiler.count()));
            // The third revision is that of a policy which no caller has.
            *texts.first_mut().unwrap() = text(10);
        }
        assert_eq!(costs, [(2, 10), (4, 11), (6, 11)]);
    }
}
