//! Writes usage records and syncs them.
//!
//! A flush costs about as much CPU time as a signature share, so a busy node delays it briefly to commit records in
//! groups.

use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, Either, Shared};
use futures::{FutureExt as _, TryFutureExt as _};
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::peer::Capacity;
use symbolon_protocol::readiness::CAUSE;
use symbolon_protocol::release::Unsynced;
use symbolon_protocol::request::{AsCommand, Command, RequestBody, SignedRequest, VerifiedRequest};
use symbolon_protocol::step::Receipt;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::usage::Decision;

use super::usage::UsageLog;
use super::use_counts::{Answer, UseCounter};
use crate::core::conditions::{Condition, Problem};
use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{DISK_RESERVE_BYTES, Environment, Platform};
use crate::store::Store;

/// With this many signatures in flight, each queues for longer than a group commit delays it.
const BUSY: u64 = 8;
/// A group commit waits a millisecond per [`BUSY`] signatures in flight, up to this.
const MAX_DELAY_MS: u64 = 2;
/// Reading a thread's CPU time is a system call, so only one in this many grants is timed.
const GRANTS_PER_SAMPLE: u32 = 16;

type Flush = Shared<BoxFuture<'static, Result<(), StoreFault>>>;

/// The next flush, and whether it has begun.
#[derive(Default)]
struct GroupCommit(Mutex<Option<(Arc<AtomicBool>, Flush)>>);

impl GroupCommit {
    /// Joins the pending flush, or schedules one that calls `sync` after `wait`.
    fn join<F>(&self, wait: impl Future + Send + 'static, sync: impl FnOnce() -> F + Send + 'static) -> Flush
    where
        F: Future<Output = Result<(), StoreFault>> + Send + 'static,
    {
        let mut next = lock(&self.0);
        // A flush that has begun may have missed what was written since.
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

pub(crate) fn disk_full(node: &str) -> Problem {
    Problem::new(
        Condition::DiskFull,
        format!("the disk of {node} is nearly full, so it has stopped signing and decrypting"),
    )
}

/// Records decisions in the [`UsageLog`].
pub(crate) struct UsageRecorder<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    log: UsageLog<P::Store>,
    group: GroupCommit,
    grants: AtomicU32,
    pub(crate) counter: Arc<UseCounter<P>>,
}

impl<P: Platform> UsageRecorder<P> {
    pub(super) fn new(consensus: &Consensus<P>, log: UsageLog<P::Store>) -> Arc<Self> {
        let Consensus { cx, members, .. } = consensus.clone();
        let counter = UseCounter::new(Arc::clone(&cx));
        Arc::new(Self { counter, cx, members, log, group: GroupCommit::default(), grants: AtomicU32::new(0) })
    }

    /// Reports this node's usage log size and limit, its free disk space, and any jump of its clock.
    pub(crate) fn capacity(&self) -> Capacity {
        let mut capacity = Capacity::default();
        (capacity.usage_log_bytes, capacity.usage_log_max_bytes) = self.log.fill();
        capacity.disk_free_bytes = self.cx.env.disk_free();
        capacity.clock_jump_ms = self.cx.clock.jump().map(|jump| jump.ahead_ms());
        capacity
    }

    /// Records the refusal of a registered client's request.
    pub(crate) fn log_refusal(
        &self,
        coordinator: NodeId,
        request: &SignedRequest,
        verified: &VerifiedRequest<impl AsCommand>,
        refusal: &Refusal,
    ) -> Result<(), Refusal> {
        let decision = Decision { now_ms: self.cx.now_ms(), request, coordinator, refused: Some(refusal), used: None };
        self.append(verified.body(), &decision)
    }

    /// Durably records a granted request that this node answers itself.
    pub(crate) async fn log_grant(
        self: &Arc<Self>,
        request: &SignedRequest,
        verified: &VerifiedRequest<Command>,
    ) -> Result<(), Refusal> {
        let decision =
            Decision { now_ms: self.cx.now_ms(), request, coordinator: self.cx.me, refused: None, used: None };
        self.append(verified.body(), &decision)?;
        self.synced().await.or_stop(&self.cx)
    }

    /// Appends a record. A refusal goes to the store at once, and a grant with the next [`UsageRecorder::sync`].
    pub(super) fn append(&self, body: &RequestBody<impl AsCommand>, decision: &Decision<'_>) -> Result<(), Refusal> {
        let size_before = decision.refused.map(|_| self.log.fill().0);
        self.record(body, decision)?;
        match (decision.used, body.key) {
            (Some((key, _)), _) => self.counter.count(key, body.client, decision.now_ms, Answer::Granted),
            // Only the coordinator counts a refusal, as every holder may refuse the same request. Its key may not
            // exist.
            (None, Some(key)) if decision.refused.is_some() && decision.coordinator == self.cx.me => {
                // The log ignores a refused request that is replayed.
                if size_before != Some(self.log.fill().0) && self.cx.key_record(&key).or_stop(&self.cx)?.is_some() {
                    self.counter.count(key, body.client, decision.now_ms, Answer::Refused);
                }
            }
            (None, _) => {}
        }
        Ok(())
    }

    fn record(&self, body: &RequestBody<impl AsCommand>, decision: &Decision<'_>) -> Result<(), Refusal> {
        match (decision.refused, self.cx.env.disk_free() >= DISK_RESERVE_BYTES) {
            (None, true) => self.sampled(|| self.log.add(body, decision)),
            (Some(_), true) => self.log.append(body, decision).or_stop(&self.cx)?,
            (Some(_), false) => Ok(()),
            (None, false) => {
                let me = self.members.name_of(self.cx.me);
                let cause = disk_full(&me).on(self.cx.me, &me).to_cause();
                Err(Refusal::new(ErrorCode::StorageFailed, cause.to_string()).with(CAUSE, Detail::Text(cause.code)))
            }
        }
    }

    /// Runs `work`, and estimates the CPU time spent on the usage log from one call in [`GRANTS_PER_SAMPLE`].
    fn sampled<R>(&self, work: impl FnOnce() -> R) -> R {
        let count = self.grants.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        if count.is_multiple_of(GRANTS_PER_SAMPLE) { self.timed(GRANTS_PER_SAMPLE, work) } else { work() }
    }

    /// Counts the CPU time spent on the usage log, `weight` times.
    fn timed<R>(&self, weight: u32, work: impl FnOnce() -> R) -> R {
        let begun = self.cx.env.thread_time();
        let done = work();
        let took = self.cx.env.thread_time().saturating_sub(begun).saturating_mul(weight);
        self.cx.counters.usage_ns.fetch_add(u64::try_from(took.as_nanos()).unwrap_or(0), Ordering::Relaxed);
        done
    }

    pub(super) fn is_busy(&self) -> bool {
        self.cx.counters.signing_open.get() >= BUSY
    }

    /// Starts to sync records, and yields their receipts once they are durable.
    pub(super) fn sync(
        self: &Arc<Self>,
        records: Vec<Unsynced>,
    ) -> impl Future<Output = Result<Vec<Receipt>, StoreFault>> + Send {
        self.synced().map_ok(|()| records.into_iter().map(Unsynced::durable).collect())
    }

    /// Completes once every usage record from before the call is durable.
    fn synced(self: &Arc<Self>) -> impl Future<Output = Result<(), StoreFault>> + Send {
        if !self.is_busy() {
            return Either::Left(self.flush());
        }
        let delay = Duration::from_millis(MAX_DELAY_MS.min(self.cx.counters.signing_open.get() / BUSY));
        // The recorder holds the flush, so a strong reference would be a cycle.
        let recorder = Arc::downgrade(self);
        let flush = move || async move {
            let flush = recorder.upgrade().ok_or_else(|| StoreFault("the node has stopped".to_owned()))?.flush();
            flush.await
        };
        Either::Right(self.group.join(async move { P::sleep(delay).await }, flush))
    }

    fn flush(&self) -> BoxFuture<'static, Result<(), StoreFault>> {
        match self.timed(1, || self.log.write()) {
            Ok(()) => self.cx.store.sync().boxed(),
            Err(fault) => std::future::ready(Err(fault)).boxed(),
        }
    }

    pub(crate) fn log(&self) -> &UsageLog<P::Store> {
        &self.log
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_flush_is_shared_only_until_it_begins() {
        let group = GroupCommit::default();
        let flushes = Arc::new(AtomicU32::new(0));
        let join = || {
            let flushes = Arc::clone(&flushes);
            group.join(tokio::task::yield_now(), move || {
                flushes.fetch_add(1, Ordering::SeqCst);
                // While it is under way.
                tokio::task::yield_now().map(Ok)
            })
        };
        let first = join();
        let second = join();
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
