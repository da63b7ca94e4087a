//! What every component shares: the identity of the node, its store, clocks and counters, and the way to stop it.

use std::sync::Arc;

use rand_core::RngCore as _;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::{BootId, ClusterId, KeyId, KeyVersion, NodeId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::strict::{Vouchers, vouchers_of_links};
use symbolon_protocol::membership::Link;
use symbolon_protocol::release::Revisions;
use symbolon_protocol::request::{AsCommand, Command, VerifiedRequest};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::clock::settled_ms;
use symbolon_protocol::state::records::{self, ClientRecord, ClusterRecord, KeyRecord, VersionRecord};
use symbolon_protocol::state::sessions;
use symbolon_protocol::table::{StoreFault, read};
use tokio::sync::{Notify, oneshot, watch};

use super::clock::Clock;
use super::timing::RoundTrips;
use super::types::{Environment, Platform, Priority, Timing};
use super::vouchers::VoucherStore;
use crate::metrics::Counters;
use crate::store::AnyTables;

pub(crate) fn lost_worker() -> Refusal {
    Refusal::new(ErrorCode::Internal, "a worker thread ended without a result")
}

/// Hands the work to `queue` as a job, and waits for its result.
async fn result_of<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
    queue: impl FnOnce(Box<dyn FnOnce() + Send>),
) -> Result<T, Refusal> {
    let (done, result) = oneshot::channel();
    queue(Box::new(move || {
        if !done.is_closed() {
            drop(done.send(work()));
        }
    }));
    result.await.map_err(|_| lost_worker())
}

/// The parts of a node that all components use. It holds no protocol state.
pub(crate) struct NodeContext<P: Platform> {
    pub(crate) me: NodeId,
    pub(crate) identity: Identity,
    pub(crate) vouchers: VoucherStore,
    pub(crate) genesis: Arc<Genesis>,
    pub(crate) cluster: ClusterId,
    pub(crate) boot: BootId,
    /// The newest state version that this program supports.
    pub(crate) state_version: u32,
    pub(crate) store: P::Store,
    /// The live tables of `store`.
    pub(crate) tables: AnyTables,
    pub(crate) env: P::Environment,
    pub(crate) clock: Arc<Clock<P::Environment>>,
    pub(crate) timing: Timing,
    pub(crate) round_trips: Arc<RoundTrips>,
    pub(crate) counters: Counters,
    /// Tells caches when the tables have changed.
    pub(crate) revisions: Arc<Revisions>,
    /// Wakes the maintenance loop.
    pub(crate) wake: Notify,
    /// The first fatal error.
    pub(crate) fatal: watch::Sender<Option<String>>,
}

/// Handling of store faults, which are fatal.
pub(crate) trait OrStop<T> {
    /// Stops the node on a fault, and returns the refusal for the request at hand.
    fn or_stop<P: Platform>(self, cx: &NodeContext<P>) -> Result<T, Refusal>;
}

impl<T> OrStop<T> for Result<T, StoreFault> {
    fn or_stop<P: Platform>(self, cx: &NodeContext<P>) -> Result<T, Refusal> {
        self.map_err(|fault| cx.fail(&fault))
    }
}

impl<P: Platform> NodeContext<P> {
    pub(crate) fn tables(&self) -> AnyTables {
        self.tables.clone()
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// The time by which shares and records are erased. Neither this node's clock nor a gap in state time advances it.
    pub(crate) fn settled_ms(&self) -> Result<u64, Refusal> {
        Ok(settled_ms(&self.tables()).or_stop(self)?.min(self.now_ms()))
    }

    /// Checks a request's validity period. Commands about the time may use a wall clock that has jumped: they confirm it.
    pub(crate) fn check_time(&self, request: &VerifiedRequest<Command>) -> Result<(), Refusal> {
        match request.body().action {
            Command::Time(_) => request.check_time(self.env.now_ms()),
            _ => request.check_time(self.now_ms()),
        }
    }

    pub(crate) fn boot_ms(&self) -> u64 {
        self.env.boot_ms()
    }

    pub(crate) fn now_s(&self) -> u64 {
        self.now_ms() / 1_000
    }

    pub(crate) fn new_nonce(&self) -> [u8; 16] {
        let mut nonce = [0; 16];
        self.env.rng().fill_bytes(&mut nonce);
        nonce
    }

    /// Runs a computation on the pool of worker threads. It is skipped if its result is dropped while it is queued.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        priority: Priority,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        result_of(work, |job| self.env.compute(priority, job)).await
    }

    /// [`Self::compute`] on RSA's pool.
    pub(crate) async fn compute_rsa<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        result_of(work, |job| self.env.compute_rsa(job)).await
    }

    pub(crate) fn cluster_record(&self) -> Result<ClusterRecord, Refusal> {
        records::cluster(&self.tables()).or_stop(self)
    }

    /// In a strict cluster, the stored vouchers for the signatures that these links carry.
    pub(crate) fn link_vouchers(&self, links: &[Link]) -> Result<Vouchers, StoreFault> {
        if self.vouchers.is_strict() { vouchers_of_links(&self.tables, links) } else { Ok(Vouchers::default()) }
    }

    pub(crate) fn key_record(&self, id: &KeyId) -> Result<Option<KeyRecord>, StoreFault> {
        read(&self.tables(), &replicated::key_record(id))
    }

    pub(crate) fn version_record(&self, key: &KeyId, version: KeyVersion) -> Result<Option<VersionRecord>, StoreFault> {
        read(&self.tables(), &replicated::version(key, version))
    }

    /// The client that signed a request, or the principal of the session that did.
    pub(crate) fn client(&self, request: &VerifiedRequest<impl AsCommand>) -> Result<Option<ClientRecord>, Refusal> {
        let requester = sessions::requester(&self.tables(), &request.body().client, self.now_ms()).or_stop(self)?;
        Ok(requester.map(|requester| requester.client))
    }

    /// Calls `probe` now and after every applied entry that touches `key`, until it returns a value.
    pub(crate) async fn watch_key<R>(
        &self,
        key: KeyId,
        mut applied: watch::Receiver<Option<u64>>,
        probe: impl Fn() -> Result<Option<R>, Refusal> + Send,
    ) -> Result<R, Refusal> {
        loop {
            let seen = self.revisions.of(Some(key));
            if let Some(value) = probe()? {
                return Ok(value);
            }
            while self.revisions.of(Some(key)) == seen {
                applied.changed().await.map_err(|_| Refusal::new(ErrorCode::Unreachable, "the node is stopping"))?;
            }
        }
    }

    /// Stops the node, since none of its answers can be trusted after a store fault.
    pub(crate) fn fail(&self, fault: &StoreFault) -> Refusal {
        self.stop(format!("node {} stops: {fault}", self.me));
        Refusal::new(ErrorCode::StorageFailed, format!("node {} cannot use its store and stops", self.me))
    }

    pub(crate) fn stop(&self, reason: String) {
        tracing::error!(%reason, "stopping after a fatal error");
        self.fatal.send_if_modified(|fatal| {
            let first = fatal.is_none();
            fatal.get_or_insert(reason);
            first
        });
    }
}
