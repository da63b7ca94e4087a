//! Bounds the memory that a listener spends on connections that have not authenticated.
//!
//! Clients show no certificate, so a connection is anonymous until it carries a valid request of a registered client.
//! Until then it is charged for its open calls and for every byte that it sends, announces or is sent. Bytes are never
//! refunded, because the HTTP/2 library does not tell when it frees them.
//!
//! Each connection has an allowance, and draws the rest from one shared budget. A listener that is out of connections
//! or budget closes a connection of the address that uses the most, so that newcomers always get in.

mod meter;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tonic::Status;

pub use self::meter::{Meter, Metered};

/// The most anonymous connections on one listener.
pub const CONNECTIONS: usize = 512;
/// The bytes that each anonymous connection may use: enough for a greeting and a few small requests.
pub const ALLOWANCE_BYTES: usize = 128 << 10;
/// The bytes that a listener's anonymous connections may use together beyond their allowances.
pub const SHARED_BYTES: usize = 64 << 20;
/// The charge for an open call: its headers, task and codec buffers.
const CALL_BYTES: usize = 32 << 10;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The accounts of a listener's anonymous connections.
#[derive(Debug)]
pub(crate) struct Budget(Mutex<Ledger>);

#[derive(Debug, Default)]
struct Ledger {
    max_connections: usize,
    /// The connections' accounts, in the order of arrival.
    entries: BTreeMap<u64, Entry>,
    next: u64,
    /// The sum of all entries' excess.
    shared: usize,
    warned: Option<Instant>,
}

#[derive(Debug)]
struct Entry {
    source: IpAddr,
    bytes: usize,
    /// Sent on authentication; dropping it closes the connection.
    verdict: oneshot::Sender<()>,
}

impl Entry {
    const fn excess(&self) -> usize {
        self.bytes.saturating_sub(ALLOWANCE_BYTES)
    }
}

impl Ledger {
    fn update(&mut self, id: u64, change: impl FnOnce(usize) -> usize) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        self.shared -= entry.excess();
        entry.bytes = change(entry.bytes);
        self.shared += entry.excess();
    }

    fn remove(&mut self, id: u64) -> Option<Entry> {
        self.entries.remove(&id).inspect(|entry| self.shared -= entry.excess())
    }

    /// Closes the heaviest connection of the heaviest source, and among equals the oldest.
    fn evict(&mut self, weight: impl Fn(&Entry) -> usize) {
        let mut sources = HashMap::<IpAddr, usize>::new();
        for entry in self.entries.values() {
            *sources.entry(entry.source).or_default() += weight(entry);
        }
        let ranks = self.entries.iter().map(|(id, entry)| (sources.get(&entry.source), weight(entry), Reverse(*id)));
        let Some((_, _, Reverse(id))) = ranks.max() else { return };
        if let Some(Entry { source, .. }) = self.remove(id)
            && self.warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            self.warned = Some(Instant::now());
            tracing::warn!(%source, "closing unauthenticated connections: they are too many or use too much memory");
        }
    }
}

impl Budget {
    pub(crate) fn new(max_connections: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Ledger { max_connections, ..Ledger::default() })))
    }

    /// Opens the account of a new connection.
    pub(crate) fn open(self: &Arc<Self>, source: IpAddr) -> (Account, Admission) {
        let (verdict, pending) = oneshot::channel();
        let mut ledger = self.lock();
        if ledger.entries.len() >= ledger.max_connections {
            ledger.evict(|_| 1);
        }
        let id = ledger.next;
        ledger.next += 1;
        ledger.entries.insert(id, Entry { source, bytes: 0, verdict });
        let open = Open { budget: Arc::clone(self), id, authenticated: AtomicBool::new(false) };
        (Account(Some(Arc::new(open))), Admission::Anonymous(pending))
    }

    fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A handle on a connection's account. The default is that of a connection that is not metered.
#[derive(Debug, Clone, Default)]
pub struct Account(Option<Arc<Open>>);

#[derive(Debug)]
struct Open {
    budget: Arc<Budget>,
    id: u64,
    authenticated: AtomicBool,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.budget.lock().remove(self.id);
    }
}

impl Account {
    fn anonymous(&self) -> Option<&Open> {
        self.0.as_deref().filter(|open| !open.authenticated.load(Ordering::Relaxed))
    }

    /// Whether the connection has yet to authenticate.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.anonymous().is_some()
    }

    /// Ends the metering: the connection has carried a valid request of a registered client.
    pub fn authenticate(&self) {
        let Some(open) = self.anonymous() else { return };
        let mut ledger = open.budget.lock();
        if let Some(entry) = ledger.remove(open.id) {
            open.authenticated.store(true, Ordering::Relaxed);
            // The connection may have ended.
            let _ = entry.verdict.send(());
        }
    }

    /// Charges bytes for as long as the connection is anonymous.
    pub(crate) fn charge(&self, bytes: usize) -> Result<(), Evicted> {
        let Some(open) = self.anonymous() else { return Ok(()) };
        let mut ledger = open.budget.lock();
        ledger.update(open.id, |charged| charged.saturating_add(bytes));
        while ledger.shared > SHARED_BYTES {
            ledger.evict(Entry::excess);
        }
        // Another thread may have authenticated it meanwhile.
        if ledger.entries.contains_key(&open.id) || !self.is_anonymous() { Ok(()) } else { Err(Evicted) }
    }

    /// Charges for a call until the result is dropped.
    pub(crate) fn open_call(&self) -> Result<OpenCall, Evicted> {
        self.charge(CALL_BYTES).map(|()| OpenCall(self.clone()))
    }
}

#[derive(Debug)]
pub(crate) struct OpenCall(Account);

impl Drop for OpenCall {
    fn drop(&mut self) {
        if let Some(open) = self.0.anonymous() {
            open.budget.lock().update(open.id, |charged| charged.saturating_sub(CALL_BYTES));
        }
    }
}

/// The connection was closed to make room for others.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Evicted;

impl From<Evicted> for io::Error {
    fn from(_: Evicted) -> Self {
        io::ErrorKind::ConnectionAborted.into()
    }
}

impl From<Evicted> for Status {
    fn from(_: Evicted) -> Self {
        Self::resource_exhausted("unauthenticated connections use too much memory")
    }
}

/// Whether a connection is anonymous, admitted or evicted. Its socket polls this to learn that it must close.
#[derive(Debug)]
pub(crate) enum Admission {
    Anonymous(oneshot::Receiver<()>),
    Admitted,
    Evicted,
}

impl Admission {
    /// Fails if the connection was evicted. The task is woken on eviction, even if the socket is idle or blocked.
    pub(crate) fn check(&mut self, cx: &mut Context<'_>) -> Result<(), Evicted> {
        if let Self::Anonymous(pending) = self
            && let Poll::Ready(verdict) = Pin::new(pending).poll(cx)
        {
            *self = if verdict.is_ok() { Self::Admitted } else { Self::Evicted };
        }
        if matches!(self, Self::Evicted) { Err(Evicted) } else { Ok(()) }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::task::Waker;

    use super::*;

    fn open(budget: &Arc<Budget>, source: u8) -> (Account, Admission) {
        budget.open(IpAddr::from([192, 0, 2, source]))
    }

    fn still_open(connections: &mut [(Account, Admission)]) -> Vec<bool> {
        let mut cx = Context::from_waker(Waker::noop());
        connections.iter_mut().map(|(_, admission)| admission.check(&mut cx).is_ok()).collect()
    }

    #[test]
    fn a_newcomer_replaces_the_oldest_connection_of_the_busiest_source() {
        let budget = Budget::new(3);
        let mut connections = [1, 2, 2, 3].map(|source| open(&budget, source));
        assert_eq!(still_open(&mut connections), [true, false, true, true]);
    }

    #[test]
    fn the_source_that_uses_the_most_pays_for_an_overdraft() {
        let budget = Budget::new(8);
        let mut connections = [1, 1, 1, 2].map(|source| open(&budget, source));
        let sizes = [ALLOWANCE_BYTES, SHARED_BYTES / 4, SHARED_BYTES / 3, SHARED_BYTES / 2];
        for ((account, _), bytes) in connections.iter().zip(sizes) {
            account.charge(bytes).unwrap();
        }
        assert_eq!(still_open(&mut connections), [true, true, false, true]);
        assert_eq!(connections[2].0.charge(1), Err(Evicted));
        assert_eq!(connections[3].0.charge(SHARED_BYTES), Err(Evicted));
        drop(connections);
        let ledger = budget.lock();
        assert_eq!((ledger.entries.len(), ledger.shared), (0, 0));
    }

    #[test]
    fn calls_are_refunded_and_authenticated_connections_are_free() {
        let budget = Budget::new(1);
        let (account, admission) = open(&budget, 1);
        for _ in 0..2 * SHARED_BYTES / CALL_BYTES {
            account.open_call().unwrap();
        }
        account.authenticate();
        account.charge(2 * SHARED_BYTES).unwrap();
        assert_eq!(still_open(&mut [(account, admission), open(&budget, 1)]), [true, true]);
    }
}
