//! How busy and how responsive an endpoint is, so that calls do not pile up at a node that hangs.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use symbolon_rpc::serve::STREAMED;
use tokio::time::{sleep, timeout};

use crate::base::lock;

/// An attempt that ends without an answer after this long means that the node hangs.
pub(crate) const SLOW: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Load {
    open: AtomicUsize,
    hangs: AtomicBool,
    probing: AtomicBool,
    failed_at: Mutex<Option<Instant>>,
}

/// The order in which endpoints are tried: lowest first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Ready,
    /// The endpoint has this many open calls, and a further one would only queue.
    Full(usize),
    Hangs,
}

impl Load {
    pub(crate) fn rank(&self) -> Rank {
        match self.open.load(Ordering::Relaxed) {
            _ if self.hangs.load(Ordering::Relaxed) => Rank::Hangs,
            open if open >= STREAMED => Rank::Full(open),
            _ => Rank::Ready,
        }
    }

    /// When an attempt last failed or hung, unless the endpoint has answered since.
    pub(crate) fn failed_at(&self) -> Option<Instant> {
        *lock(&self.failed_at)
    }

    fn record_answer(&self) {
        self.hangs.store(false, Ordering::Relaxed);
        *lock(&self.failed_at) = None;
    }

    /// Counts an attempt until the result is dropped.
    pub(crate) fn begin(&self) -> OpenAttempt<'_> {
        self.open.fetch_add(1, Ordering::Relaxed);
        OpenAttempt { load: self, started: Instant::now(), outcome: Outcome::Cancelled }
    }

    /// Checks in the background whether the node answers again, so that no call has to wait to find out.
    pub(crate) fn probe(self: &Arc<Self>, answers: impl Future<Output = bool> + Send + 'static) {
        if self.probing.swap(true, Ordering::Relaxed) {
            return;
        }
        let load = Arc::clone(self);
        tokio::spawn(async move {
            if timeout(PROBE_TIMEOUT, answers).await == Ok(true) {
                load.record_answer();
            }
            sleep(PROBE_INTERVAL).await;
            load.probing.store(false, Ordering::Relaxed);
        });
    }
}

/// An attempt in flight. Its outcome is recorded on drop, which also covers callers that cancel.
pub(crate) struct OpenAttempt<'a> {
    load: &'a Load,
    started: Instant,
    outcome: Outcome,
}

enum Outcome {
    Answered,
    Failed,
    Hung,
    Cancelled,
}

impl OpenAttempt<'_> {
    pub(crate) fn answered(mut self) {
        self.outcome = Outcome::Answered;
    }

    /// Records that the endpoint was unreachable, or that the attempt timed out.
    pub(crate) fn failed(mut self) {
        self.outcome = Outcome::Failed;
    }

    /// Counts the endpoint as hanging, however short the wait was.
    pub(crate) fn hung(mut self) {
        self.outcome = Outcome::Hung;
    }
}

impl Drop for OpenAttempt<'_> {
    fn drop(&mut self) {
        self.load.open.fetch_sub(1, Ordering::Relaxed);
        let hangs = matches!(self.outcome, Outcome::Hung) || self.started.elapsed() >= SLOW;
        match self.outcome {
            Outcome::Answered => self.load.record_answer(),
            Outcome::Cancelled if !hangs => {}
            Outcome::Failed | Outcome::Hung | Outcome::Cancelled => {
                self.load.hangs.fetch_or(hangs, Ordering::Relaxed);
                *lock(&self.load.failed_at) = Some(Instant::now());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_that_hangs_comes_last_until_a_probe_is_answered() {
        let load = Arc::new(Load::default());
        let mut open: Vec<_> = (0..STREAMED).map(|_| load.begin()).collect();
        assert_eq!(load.rank(), Rank::Full(STREAMED));
        open.iter_mut().for_each(|attempt| attempt.started -= SLOW);
        drop(open);
        assert_eq!(load.rank(), Rank::Hangs);
        assert!(load.failed_at().is_some());
        load.probe(async { true });
        tokio::task::yield_now().await;
        assert_eq!((load.rank(), load.failed_at()), (Rank::Ready, None));
    }

    #[test]
    fn a_failure_is_remembered_until_the_next_answer() {
        let load = Load::default();
        drop(load.begin());
        assert_eq!(load.failed_at(), None, "a call that is cancelled early says nothing about the endpoint");
        load.begin().failed();
        drop(load.begin());
        assert!(load.failed_at().is_some());
        load.begin().answered();
        assert_eq!(load.failed_at(), None);
    }
}
