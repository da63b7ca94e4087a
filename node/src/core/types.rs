//! Raft's type configuration, and the traits through which the core reaches the outside world.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::alias::{InstantOf, SleepOf, TimeoutOf};
use openraft::impls::leader_id_std;
use openraft::type_config::TypeConfigExt as _;
use openraft::vote::RaftLeaderId;
use openraft::{EmptyNode, Entry, EntryPayload, LogId, RaftTypeConfig, StoredMembership, Vote};
use rand_core::{CryptoRng, RngCore};
use serde::{Deserialize, Serialize};
use symbolon_protocol::attestation::Quote;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::Digest;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::strict::VoucherScope;
use symbolon_protocol::limits;
use symbolon_protocol::state::view::Check;
use zeroize::Zeroizing;

use super::disk::DiskHealth;
pub use super::timing::Timing;
use crate::store::Store;

/// A canonical [`symbolon_protocol::entry::Entry`], as Raft carries it.
#[derive(Clone, Serialize, Deserialize)]
pub struct EntryBytes(pub Vec<u8>);

impl fmt::Debug for EntryBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for EntryBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// A canonical [`symbolon_protocol::outcome::Outcome`], as Raft returns it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct OutcomeBytes(pub Vec<u8>);

/// Leader id: standard Raft, one leader per term.
pub type LeaderId = leader_id_std::LeaderId<u64, u64>;
/// The part of a leader id that a log id carries: the term.
pub type Committed = <LeaderId as RaftLeaderId>::Committed;
/// Payload of a Raft entry.
pub type RaftPayload = EntryPayload<EntryBytes, u64, EmptyNode>;
/// A Raft entry.
pub type RaftEntry = Entry<Committed, RaftPayload>;
/// A log id.
pub type RaftLogId = LogId<Committed>;
/// A vote.
pub type RaftVote = Vote<LeaderId>;
/// A membership with its log id. Addresses come from the admin-signed membership instead.
pub type RaftMembership = StoredMembership<Committed, u64, EmptyNode>;

/// The Raft types of a node, on any runtime.
pub trait NodeTypes:
    RaftTypeConfig<
        D = EntryBytes,
        R = OutcomeBytes,
        NodeId = u64,
        Node = EmptyNode,
        Term = u64,
        LeaderId = LeaderId,
        Vote = RaftVote,
        Payload = RaftPayload,
        Entry = RaftEntry,
    >
{
}

impl<C> NodeTypes for C where
    C: RaftTypeConfig<
            D = EntryBytes,
            R = OutcomeBytes,
            NodeId = u64,
            Node = EmptyNode,
            Term = u64,
            LeaderId = LeaderId,
            Vote = RaftVote,
            Payload = RaftPayload,
            Entry = RaftEntry,
        >
{
}

/// The stream that carries a call. Each lane has its own, so neither starves the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Raft messages.
    Raft,
    /// Share operations, signing and everything else.
    Work,
}

/// Why a call to a peer got no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkError(pub String);

impl fmt::Display for LinkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for LinkError {}

/// The connections to peers. Clones share them.
pub trait Transport: Clone + Send + Sync + 'static {
    /// Calls a peer and waits for its answer; the caller sets the deadline.
    fn call(
        &self,
        to: NodeId,
        lane: Lane,
        call: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>, LinkError>> + Send + 'static;

    /// Whether a peer is believed to be reachable.
    fn reachable(&self, node: NodeId) -> bool;

    /// Whether the last attempt to connect to a peer failed because one side has quarantined the other.
    fn is_quarantined(&self, _node: NodeId) -> bool {
        false
    }

    /// Restricts calls, in both directions, to these peers. The default suits a transport that knows every node.
    fn follow(&self, _peers: &BTreeMap<NodeId, Member>) {}

    /// Ends every connection that is not vouched for, and makes no more. The default suits a transport without TLS.
    fn become_strict(&self, _scope: &VoucherScope) {}
}

/// A holder stops releasing shares below this much free disk space. The reserve is for the Raft log, so that
/// permissions can still be revoked; `doctor` reports a failure well before.
pub const DISK_RESERVE_BYTES: u64 = limits::DISK_FAIL_BYTES / 2;

/// The pause between steps of long background work. Urgent work only yields.
pub(crate) const REST: Duration = Duration::from_millis(1);

pub(crate) fn no_tpm() -> Refusal {
    Refusal::new(ErrorCode::Unsupported, "it is not sealed with a TPM")
}

/// How a worker thread competes for a core.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// Like the node's other threads.
    Normal,
    /// Half of a normal thread's share. Nothing that a caller may wait for runs lower, or it would starve on a busy host.
    Low,
    /// A tenth of a normal thread's share.
    Background,
    /// Only the time that other threads leave.
    Idle,
}

/// Clocks, randomness and host information.
pub trait Environment: Clone + Send + Sync + 'static {
    /// The random number generator.
    type Rng: RngCore + CryptoRng + Send + 'static;

    /// Milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;

    /// Milliseconds on a monotonic clock that keeps running while the machine is suspended.
    fn boot_ms(&self) -> u64;

    /// A source of random bytes.
    fn rng(&self) -> Self::Rng;

    /// Host checks for `doctor`, including whether the node is reachable at its membership addresses.
    fn examine(&self, _me: Option<&Member>) -> impl Future<Output = Vec<Check>> + Send {
        std::future::ready(Vec::new())
    }

    /// A quote of this machine's TPM over the qualifying data.
    fn quote(&self, _data: Digest) -> impl Future<Output = Result<Quote, Refusal>> + Send {
        std::future::ready(Err(no_tpm()))
    }

    /// Replaces peers' addresses with any that this node is configured to dial instead.
    fn override_addresses(&self, _peers: &mut BTreeMap<NodeId, Member>) {}

    /// Runs blocking work on a thread of its own. Where there are no threads, as in a simulation, the work is dropped.
    fn spawn_worker(&self, _priority: Priority, _work: Box<dyn FnOnce() + Send>) {}

    /// Queues a computation for a bounded pool of threads. Where there are none, as in a simulation, it runs at once.
    fn compute(&self, _priority: Priority, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    /// Queues RSA's arithmetic, at low priority. With a pool of its own it does not wait behind the set-ups of ECDSA.
    fn compute_rsa(&self, work: Box<dyn FnOnce() + Send>) {
        self.compute(Priority::Low, work);
    }

    /// How many threads can run at once.
    fn cores(&self) -> usize {
        1
    }

    /// CPU time of the calling thread; zero if unknown.
    fn thread_time(&self) -> Duration {
        Duration::ZERO
    }

    /// CPU time of the store's own threads; zero if unknown.
    fn storage_time(&self) -> Duration {
        Duration::ZERO
    }

    /// CPU time of the process; zero if unknown.
    fn process_time(&self) -> Duration {
        Duration::ZERO
    }

    /// How many files the process has open, and its limit; none if unknown.
    fn open_files(&self) -> Option<(u64, u64)> {
        None
    }

    /// Free bytes on the store's file system; unbounded if there is no disk.
    fn disk_free(&self) -> u64 {
        u64::MAX
    }

    /// What scrubbing has found.
    fn disk_health(&self) -> DiskHealth {
        DiskHealth::default()
    }

    /// Asks for a scrub that begins after this call. Returns its number, or 0 if there is no disk.
    fn request_scrub(&self) -> u64 {
        0
    }
}

/// Seals each share under its own key slot; erasing the slot destroys the share. Errors are messages for the operator.
pub trait Vault: Send + Sync + 'static {
    /// Creates a key slot for a record and seals a share under it. Durable after the next [`Vault::synced`].
    fn seal(&self, record: [u8; 32], secret: &[u8]) -> Result<Vec<u8>, String>;

    /// Opens a sealed share. Fails if the slot is missing or the record is damaged.
    fn open(&self, record: [u8; 32], sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, String>;

    /// Erases a record's key slot, if it has one. The slot is overwritten on disk by the next [`Vault::synced`].
    fn erase(&self, record: [u8; 32]) -> Result<(), String>;

    /// Completes when all earlier slot changes are durable. Concurrent callers share one sync. After an error, no
    /// further change becomes durable.
    fn synced(&self) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Records that have a slot.
    fn records(&self) -> Vec<[u8; 32]>;
}

/// The four type parameters of a node as one, with the runtime's task and timer functions.
pub(crate) trait Platform: Clone + Send + Sync + 'static {
    type Raft: NodeTypes;
    type Transport: Transport;
    type Store: Store;
    type Environment: Environment;

    fn now() -> InstantOf<Self::Raft> {
        Self::Raft::now()
    }

    fn sleep(duration: Duration) -> SleepOf<Self::Raft> {
        Self::Raft::sleep(duration)
    }

    fn timeout<F: Future + Send>(duration: Duration, future: F) -> TimeoutOf<Self::Raft, F::Output, F> {
        Self::Raft::timeout(duration, future)
    }

    /// Starts a detached task, which ends with the runtime at the latest.
    fn spawn(task: impl Future<Output = ()> + Send + 'static) {
        // Boxed, so that the runtime's code for tasks is compiled once.
        drop(Self::Raft::spawn(task.boxed()));
    }

    fn spawn_blocking<R: Send + 'static>(
        work: impl FnOnce() -> R + Send + 'static,
    ) -> impl Future<Output = std::io::Result<R>> + Send {
        Self::Raft::spawn_blocking(work)
    }
}

impl<C: NodeTypes, T: Transport, S: Store, E: Environment> Platform for (C, T, S, E) {
    type Raft = C;
    type Transport = T;
    type Store = S;
    type Environment = E;
}
