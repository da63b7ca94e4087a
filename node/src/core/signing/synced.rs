//! When a usage record is on the disk. A node that is asked for many signatures or shares has its records wait for company: then one flush,
//! which costs about as much processor time as a signature share, stands for several.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Either, Shared};
use openraft::type_config::TypeConfigExt as _;
use symbolon_protocol::table::StoreFault;

use crate::core::types::{NodeTypes, Surroundings, Transport};
use crate::core::{Core, lock};
use crate::store::Store;

/// So many signatures and shares under way are many: each waits for the others anyway, and longer than a record for company.
const MANY: u64 = 8;
/// A record waits for a millisecond for each time that many are under way, and for so many at most.
const COMPANY_MS: u64 = 4;

type Flush = Shared<BoxFuture<'static, Result<(), StoreFault>>>;

/// The flush that the next records share, and whether it has begun.
#[derive(Default)]
pub(crate) struct Gathering(Mutex<Option<(Arc<AtomicBool>, Flush)>>);

impl Gathering {
    /// The flush that others wait for already, or a new one, which `sync` begins after `wait`.
    fn join<F>(&self, wait: impl Future + Send + 'static, sync: impl FnOnce() -> F + Send + 'static) -> Flush
    where
        F: Future<Output = Result<(), StoreFault>> + Send + 'static,
    {
        let mut next = lock(&self.0);
        // One that has begun may have missed what was written since.
        if let Some((_, flush)) = next.as_ref().filter(|(begun, _)| !begun.load(Ordering::SeqCst)) {
            return flush.clone();
        }
        let begun = Arc::new(AtomicBool::new(false));
        let begins = Arc::clone(&begun);
        let flush = async move {
            wait.await;
            begins.store(true, Ordering::SeqCst);
            sync().await
        };
        let flush = flush.boxed().shared();
        *next = Some((begun, flush.clone()));
        flush
    }
}

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// Whether many signatures and shares are under way.
    pub(super) fn is_busy(&self) -> bool {
        self.0.counters.signing_open.get() >= MANY
    }

    /// Completes once every usage record from before the call is durable.
    pub(super) fn synced(&self) -> impl Future<Output = Result<(), StoreFault>> + Send {
        if !self.is_busy() {
            return Either::Left(self.flush());
        }
        let company = Duration::from_millis(COMPANY_MS.min(self.0.counters.signing_open.get() / MANY));
        // The node keeps the flush, which must not keep the node.
        let core = Arc::downgrade(&self.0);
        let flush = move || async move {
            let flush = Self(core.upgrade().ok_or_else(|| StoreFault("the node has stopped".to_owned()))?).flush();
            flush.await
        };
        Either::Right(self.0.gathering.join(async move { C::sleep(company).await }, flush))
    }

    /// Begins at once.
    fn flush(&self) -> BoxFuture<'static, Result<(), StoreFault>> {
        match self.timed(|| self.0.usage.write()) {
            Ok(()) => self.0.store.sync().boxed(),
            Err(fault) => std::future::ready(Err(fault)).boxed(),
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::sync::atomic::AtomicU32;

    use super::*;

    #[tokio::test]
    async fn who_comes_before_a_flush_begins_shares_it_and_nobody_else() {
        let (gathering, flushes) = (Gathering::default(), Arc::new(AtomicU32::new(0)));
        let join = || {
            let flushes = Arc::clone(&flushes);
            gathering.join(tokio::task::yield_now(), move || {
                flushes.fetch_add(1, Ordering::SeqCst);
                // While it is under way.
                tokio::task::yield_now().map(Ok)
            })
        };
        let (first, second) = (join(), join());
        drop(first);
        let under_way = tokio::spawn(second);
        while flushes.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        join().await.unwrap();
        under_way.await.unwrap().unwrap();
        assert_eq!(flushes.load(Ordering::SeqCst), 2);
    }
}
