//! The core of a node, generic over runtime, transport, store and clock.
//!
//! `symbolond` runs it on tokio, gRPC and RocksDB, and the simulator on deterministic stand-ins. Decisions are made in
//! `symbolon-protocol`; the components here supply time, storage and the network. Each layer uses only earlier ones:
//!
//! | Layer | Responsibility |
//! |---|---|
//! | `context` | Identity, vouchers, store, clocks, counters |
//! | [`conditions`] | The table of health conditions |
//! | `consensus` | Raft, membership, leases, barriers, snapshots |
//! | `holder` | Sealed shares, the usage log, signing, evaluation |
//! | `dealing` | DKG, resharing, healing, erasure |
//! | `backup` | Dealing to custodians, receiving restored shares |
//! | [`audit`] | Signed checkpoints, auditors' queries |
//! | `health` | Status, `doctor`, metrics, events |
//! | `api` | Admission and routing of client and peer calls |
//!
//! Signing with FROST and evaluation may run on any number of threads. Everything else runs on one (`docs/spec/node.md`).
//!
//! `components` wires them together, and [`Core`] is their public face.

mod api;
pub mod audit;
mod backup;
mod clock;
mod components;
pub mod conditions;
pub(crate) mod consensus;
mod context;
mod dealing;
pub mod disk;
pub(crate) mod health;
pub(crate) mod holder;
mod parts;
mod paths;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
pub(crate) mod testing;
mod timing;
pub mod types;
mod vouchers;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::select;
use symbolon_protocol::blame::Proofs;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::events::Place;
use symbolon_protocol::events::question::{EventPage, Filter};
use symbolon_protocol::events::webhook::{self, Secret};
use symbolon_protocol::fresh::LeaseView;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::history::Leaf;
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::internal::envelope::{Enclosed, Envelope};
use symbolon_protocol::internal::strict::{Signed as SignedBy, Vouchers};
use symbolon_protocol::membership::{Followed, Link};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::readiness::Cause;
use symbolon_protocol::request::SignedRequest;
use symbolon_protocol::state::records::ClientRecord;
use symbolon_protocol::state::view::{DoctorView, ExplainView, KeyView, MembersView, StatusView};
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{Bytes, encode};

pub use self::api::admission::{Freshness, Read};
use self::api::reads::{OperationPage, Page};
use self::components::Components;
use self::consensus::barrier::CommitReply;
use self::consensus::boots::Arrival;
use self::context::OrStop as _;
pub(crate) use self::health::StatusReport;
use self::holder::coordinator::{Signed, SigningCoordinator};
pub use self::holder::evaluation::Evaluated;
use self::holder::evaluation::Evaluations;
pub use self::holder::evaluation::envelopes::{Collected, Served};
pub use self::holder::multiparty::Signatures;
pub use self::parts::Parts;
pub use self::paths::*;
use self::types::{Environment, Lane, NodeTypes, Transport};
use crate::metrics::Counters;
use crate::store::{AnyTables, Store};

/// Why a node cannot start.
type StartError = Box<dyn std::error::Error + Send + Sync>;

/// Locks a mutex, ignoring poisoning: no critical section here leaves its data half updated.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A running node. Clones are handles to the same one.
///
/// Methods that take a [`SignedRequest`] verify and authorise it first. After a store fault, any method may return
/// `storage_failed`, and [`Core::failed`] completes.
pub struct Core<C: NodeTypes, T: Transport, S: Store, E: Environment>(Arc<Components<(C, T, S, E)>>);

impl<C: NodeTypes, T: Transport, S: Store, E: Environment> Clone for Core<C, T, S, E> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<C: NodeTypes, T: Transport, S: Store, E: Environment> Core<C, T, S, E> {
    /// Starts Raft and the background tasks. Peers are answered once [`Core::answer_peer`] is served.
    ///
    /// # Errors
    /// A message for the operator: the store fails, or belongs to another node.
    pub async fn start(parts: Parts<T, S, E>) -> Result<Self, String> {
        Components::start(parts).await.map(Self).map_err(|error| error.to_string())
    }

    /// Completes when the node must stop, with the reason.
    pub async fn failed(&self) -> String {
        let mut fatal = self.0.cx.fatal.subscribe();
        let own =
            pin!(async { fatal.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()).unwrap_or_default() });
        select(own, pin!(self.0.consensus.replica.stopped())).await.factor_first().0
    }

    /// If this node leads, lets another voter take over before it stops. Returns within about a second.
    pub async fn transfer_leadership(&self) {
        self.0.consensus.replica.transfer_leadership().await;
    }

    /// Stops Raft. The other tasks end with the runtime.
    pub async fn shutdown(&self) {
        if let Err(fault) = self.0.holder.usage.counter.flush().await {
            tracing::warn!(%fault, "failed to store the latest counts of key uses");
        }
        self.0.consensus.replica.shutdown().await;
    }

    /// Changes the size at which the usage log stops this node from using its shares.
    pub(crate) fn set_usage_log_limit(&self, bytes: u64) {
        self.0.holder.usage.log().set_limit(bytes);
    }

    /// The node's number.
    pub fn me(&self) -> NodeId {
        self.0.cx.me
    }

    /// The node's name.
    pub fn own_name(&self) -> String {
        self.0.consensus.members.name_of(self.me())
    }

    /// The node's identity.
    pub(crate) fn public_key(&self) -> PublicKey {
        self.0.cx.identity.public()
    }

    /// The cluster's founding document.
    pub(crate) fn genesis(&self) -> &Genesis {
        &self.0.cx.genesis
    }

    /// The cluster's id.
    pub fn cluster(&self) -> ClusterId {
        self.0.cx.cluster
    }

    /// The cluster's name.
    pub fn cluster_name(&self) -> String {
        self.0.cx.genesis.name.to_string()
    }

    /// The node's metrics.
    pub fn counters(&self) -> &Counters {
        &self.0.cx.counters
    }

    /// The node's clock, milliseconds since 1970.
    pub fn clock_ms(&self) -> u64 {
        self.0.cx.now_ms()
    }

    /// A source of random bytes.
    pub fn random(&self) -> E::Rng {
        self.0.cx.env.rng()
    }

    /// The replicated tables.
    pub fn state_tables(&self) -> AnyTables {
        self.0.cx.tables()
    }

    /// The index of the last applied entry.
    pub fn applied_index(&self) -> Option<u64> {
        self.0.consensus.replica.applied_index()
    }

    /// The leader, if one is known.
    pub fn leader(&self) -> Option<NodeId> {
        self.0.consensus.replica.leader()
    }

    /// The leader, if it and a majority of the voters are reachable.
    pub fn believable_leader(&self) -> Option<NodeId> {
        self.0.consensus.replica.live_leader()
    }

    /// Whether this node is the leader.
    pub fn leads(&self) -> bool {
        self.0.consensus.replica.is_leader()
    }

    /// Whether a node is connected and has answered recently.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.0.consensus.peers.is_reachable(node)
    }

    /// The state of the lease.
    pub fn lease_view(&self) -> LeaseView {
        self.0.consensus.lease.view()
    }

    /// Adopts a verified membership chain, such as that of a join ticket, if it leads further than the known one.
    pub fn join(&self, followed: Followed) -> Result<(), StoreFault> {
        self.0.consensus.reconfiguration.join(followed)
    }

    /// Commits a payload through the leader, possibly more than once, and waits until this node has applied it.
    pub async fn propose(&self, payload: &Payload, timeout: Duration) -> Result<(u64, Outcome), Refusal> {
        self.0.consensus.replica.propose(payload, timeout).await
    }

    /// Checks the boot that a peer presents on a new stream: `quarantined` if its store was rolled back.
    pub async fn greeted(&self, from: NodeId, arrival: Arrival) -> Result<(), Refusal> {
        self.0.api.router.greeted(from, arrival).await
    }

    /// Answers a call from an authenticated peer.
    pub async fn answer_peer(&self, from: NodeId, lane: Lane, call: Vec<u8>) -> Vec<u8> {
        self.0.api.router.answer_peer(from, lane, call).await
    }

    /// Whether signatures need vouchers.
    pub fn is_strict(&self) -> bool {
        self.0.cx.vouchers.is_strict()
    }

    /// In a strict cluster, refuses a client's signatures unless all have vouchers. Every client's request must pass
    /// this before any other method gets it, and the result must be kept until the request is answered.
    pub fn accept_vouchers(&self, signatures: &[SignedBy], offered: &Vouchers) -> Result<Vouchers, Refusal> {
        self.0.cx.vouchers.check_tables_have_switch()?;
        self.0.cx.vouchers.accept(signatures, offered)
    }

    /// In a strict cluster, the vouchers of links.
    pub fn vouchers_of_links(&self, links: &[Link]) -> Result<Vouchers, Refusal> {
        self.0.cx.link_vouchers(links).or_stop(&self.0.cx)
    }

    /// The encoded proof that a majority has applied these activations. `no_quorum` if the voters do not answer.
    pub async fn prove_activations(&self, leaves: &[Leaf]) -> Result<Vec<u8>, Refusal> {
        let proof = self.0.consensus.barriers.prove_activations(leaves).await.or_stop(&self.0.cx)?;
        proof.as_ref().map(encode).ok_or_else(|| self.0.consensus.replica.no_quorum())
    }

    /// Commits a client's request, and waits for the key or the barrier that it brings about.
    pub async fn commit_request(&self, request: SignedRequest) -> Result<CommitReply, Refusal> {
        self.0.api.committer.submit(request).await.map_err(|refusal| self.0.consensus.replica.explain(refusal))
    }

    /// Coordinates a client's signing request.
    pub async fn coordinate(&self, request: SignedRequest, messages: Vec<Bytes>) -> Result<Signed, Refusal> {
        self.coordinator().coordinate(request, messages).await
    }

    /// Coordinates a client's signing request for a key of another suite than Ed25519.
    pub async fn coordinate_multiparty(
        &self,
        request: SignedRequest,
        messages: &[Bytes],
    ) -> Result<Signatures, Refusal> {
        let verified = request.verify(&self.cluster())?;
        self.multiparty().coordinate(&request, verified, messages).await
    }
    /// Coordinates a client's request to evaluate, without the holders that the client has excluded.
    pub async fn evaluate(
        &self,
        request: SignedRequest,
        items: Vec<Bytes>,
        excluded: BTreeSet<NodeId>,
    ) -> Result<Evaluated, Refusal> {
        let verified = self.coordinator().verify_arrival(&request).await?;
        self.evaluations().coordinate((request, verified), items, excluded).await
    }

    /// Coordinates a client's envelope. Unlike the client service, it refuses all requests if one is malformed.
    pub async fn evaluate_envelope(&self, envelope: Envelope) -> Result<Collected, Refusal> {
        envelope.check(&self.cluster())?;
        let mut jobs = Vec::new();
        for Enclosed { request, items, excluded, asks_everyone, .. } in envelope.requests {
            let verified = request.verify_command(&self.cluster())?;
            let excluded = excluded.into_iter().collect();
            let delivery = holder::evaluation::Delivery::enclosed(asks_everyone);
            jobs.push(self.evaluations().job((request, verified), items, excluded, delivery)?);
        }
        Ok(self.evaluations().coordinate_envelope(&envelope.offer, jobs).await)
    }

    /// Refuses with `not_fresh` while this node is too far behind the log to coordinate.
    pub(crate) fn check_not_far_behind(&self) -> Result<(), Refusal> {
        self.0.consensus.replica.check_not_far_behind()
    }

    /// The coordinator of signatures with other suites than Ed25519.
    pub(crate) fn multiparty(&self) -> &holder::multiparty::MultipartyCoordinator<(C, T, S, E)> {
        &self.0.holder.multiparty_coordinator
    }

    /// The coordinator of evaluations, for callers that have verified the request.
    pub(crate) fn evaluations(&self) -> &Evaluations<(C, T, S, E)> {
        &self.0.holder.evaluations
    }

    /// The coordinator, for callers that verify a request before they reserve capacity for it.
    pub(crate) fn coordinator(&self) -> &Arc<SigningCoordinator<(C, T, S, E)>> {
        &self.0.holder.coordinator
    }

    /// The encoded certificate of a key version, if the tables have it.
    pub fn certificate_bytes(&self, core: &CertificateCore) -> Option<Vec<u8>> {
        self.0.api.reads.certificate(core)
    }

    /// The applied index and a key. Waits up to `timeout` for a running DKG or resharing.
    pub async fn show_key(&self, read: impl Into<Read<'_>>, timeout: Duration) -> Result<(u64, KeyView), Refusal> {
        self.0.api.reads.show_key(read.into(), timeout).await
    }

    /// A page of keys.
    pub async fn list_keys(&self, request: &SignedRequest) -> Result<Page<KeyView>, Refusal> {
        self.key_page(request, false).await
    }

    /// A page of keys, optionally only those that the client may sign with.
    pub(crate) async fn key_page(
        &self,
        read: impl Into<Read<'_>>,
        signing_only: bool,
    ) -> Result<Page<KeyView>, Refusal> {
        self.0.api.reads.key_page(read.into(), signing_only).await
    }

    /// A page of clients.
    pub async fn list_clients(&self, read: impl Into<Read<'_>>) -> Result<Page<ClientRecord>, Refusal> {
        self.0.api.reads.list_clients(read.into()).await
    }

    /// The members, and the complete links after a membership version.
    pub async fn list_members(&self, request: &SignedRequest) -> Result<MembersView, Refusal> {
        self.0.api.reads.list_members(request).await
    }

    /// A page of running share operations.
    pub async fn list_operations(&self, read: impl Into<Read<'_>>) -> Result<OperationPage, Refusal> {
        self.0.api.reads.list_operations(read.into()).await
    }

    /// The applied index, and the encoded answer to a query about policies, groups, classes, approvals or ceremonies.
    pub async fn read_policies(&self, request: &SignedRequest) -> Result<(u64, Vec<u8>), Refusal> {
        self.policies_answer(request, 1).await
    }

    /// Answers a read of policies, groups or proposals. Lists only the proposals that a client of the given state
    /// version can decode.
    pub(crate) async fn policies_answer(
        &self,
        read: impl Into<Read<'_>>,
        known_version: u32,
    ) -> Result<(u64, Vec<u8>), Refusal> {
        self.0.api.reads.read_policies(read.into(), known_version).await
    }

    /// The encoded answer to a command that this node answers itself and that has no method of its own.
    pub async fn query(&self, request: &SignedRequest, attachment: &[u8]) -> Result<Vec<u8>, Refusal> {
        Ok(self.indexed_query(request, attachment).await?.1)
    }

    /// Like [`Core::query`], and also returns the index to which this node caught up, if it could.
    pub async fn indexed_query(
        &self,
        read: impl Into<Read<'_>>,
        attachment: &[u8],
    ) -> Result<(Option<u64>, Vec<u8>), Refusal> {
        self.0.api.reads.query(read.into(), attachment).await
    }

    /// This node's usage records for a request. Auditors see every client's, others their own.
    pub async fn explain(&self, request: &SignedRequest) -> Result<Vec<ExplainView>, Refusal> {
        self.0.api.reads.explain(request).await
    }

    /// This node's evidence against another node.
    pub async fn show_blame(&self, request: &SignedRequest) -> Result<Proofs, Refusal> {
        self.0.api.reads.show_blame(request).await
    }

    /// The encoded answer to an audit query.
    pub async fn audit(&self, read: impl Into<Read<'_>>) -> Result<Vec<u8>, Refusal> {
        self.0.api.reads.query_audit(read.into()).await
    }

    /// The cluster as this node sees it; answered even without a quorum.
    pub async fn status(&self, request: &SignedRequest, with_keys: bool) -> Result<StatusView, Refusal> {
        Ok(self.health(request, with_keys).await?.status)
    }

    /// The node's status, and the health conditions that hold.
    pub(crate) async fn health(&self, request: &SignedRequest, with_keys: bool) -> Result<StatusReport, Refusal> {
        self.0.api.reads.cluster_status(request, with_keys).await
    }

    /// Why this node cannot serve requests; empty if it is ready.
    pub async fn readiness(&self) -> Result<Vec<Cause>, Refusal> {
        Ok(self.0.health.readiness.causes().await?.iter().map(conditions::Problem::to_cause).collect())
    }

    /// The results of this node's self-examination.
    pub async fn doctor(&self, request: &SignedRequest) -> Result<DoctorView, Refusal> {
        self.0.api.reads.run_doctor(request).await
    }

    /// The events that a client may see.
    pub async fn read_events(&self, request: &SignedRequest) -> Result<EventPage, Refusal> {
        self.0.api.reads.read_events(request).await
    }

    /// The Prometheus exposition, with per-key series for at most `key_series` keys.
    pub async fn series(&self, key_series: usize) -> Result<String, Refusal> {
        Ok(health::series::text(self.counters(), &self.0.health.vitals.read().await?, key_series))
    }

    /// All events that match a filter, for this node's webhooks.
    pub async fn own_events(&self, after: Option<Place>, limit: usize, filter: &Filter) -> Result<EventPage, Refusal> {
        self.0.health.events.for_webhook(after, limit, filter).await
    }

    /// A webhook's cursor; none for a new webhook.
    pub fn webhook_place(&self, name: &str) -> Result<Option<Place>, Refusal> {
        self.0.health.events.webhook_place(name)
    }

    /// Stores a webhook's cursor.
    pub fn set_webhook_place(&self, name: &str, place: Place) -> Result<(), Refusal> {
        self.0.health.events.set_webhook_place(name, place)
    }

    /// The signature header of a webhook delivery, over its time in seconds and its body.
    pub fn sign_webhook(&self, place: Place, delivery: (u64, &[u8]), secrets: &[Secret]) -> String {
        webhook::sign((place, &self.0.cx.cluster), delivery, secrets, &self.0.cx.identity)
    }

    /// The log key's signature over an event of the history, if it can be had quickly.
    pub async fn signature_of_cluster(&self, place: Place, document: &str) -> Option<Signature> {
        self.0.audit.notary.event_signature(place, document).await
    }
}
