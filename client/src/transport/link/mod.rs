//! One endpoint: its connection, the identity behind it, and the version handshake.
//!
//! `rpc` has the methods that can be sent over it, `stub` the gRPC client, `pipeline` the stream for signatures, and
//! `load` how busy it is.

pub(crate) mod load;
pub(crate) mod pipeline;
pub(crate) mod rpc;
pub(crate) mod stub;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::{Member, valid_address};
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_protocol::identity::PublicKey;
use symbolon_rpc::strict::Vouching;
use symbolon_rpc::v1::HelloRequest;
use symbolon_rpc::{PROTOCOL_VERSION_NEWEST, PROTOCOL_VERSION_OLDEST, connect, convert, negotiate, tls};

use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::base::lock;
use crate::transport::link::load::{Load, OpenAttempt, Rank};
use crate::transport::link::pipeline::Pipeline;
use crate::transport::link::stub::{Stub, catch_panic};
use crate::trust::Trust;

/// The timeout for TCP and TLS: two round trips, and time for a lost packet. Name resolution has its own timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a search for a member skips an endpoint that hung.
const HUNG_BACKOFF: Duration = Duration::from_secs(10);
/// The maximum size of a reply. The largest is a page of keys with many versions, each with its certificate.
const REPLY_BYTES: usize = 32 << 20;
pub(crate) const HELLO: HelloRequest =
    HelloRequest { oldest: PROTOCOL_VERSION_OLDEST, newest: PROTOCOL_VERSION_NEWEST };

/// An endpoint of the cluster.
#[derive(Debug)]
pub(crate) struct Link {
    connection: Arc<Connection>,
    /// The only identity whose replies count, if the link is meant for one member.
    pinned: Option<PublicKey>,
}

/// The identity that has been proved at an endpoint. A reconnect may reach another member.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Responder {
    /// The identity in the last TLS handshake.
    key: Option<PublicKey>,
    /// How often the identity at the endpoint has changed.
    changes: u64,
}

impl Responder {
    fn record(&mut self, key: PublicKey) {
        if self.key.replace(key).is_some_and(|previous| previous != key) {
            self.changes = self.changes.wrapping_add(1);
        }
    }

    /// Whether an identity other than `expected` may have answered since `earlier`.
    fn may_differ(self, expected: PublicKey, earlier: Self) -> bool {
        self.changes != earlier.changes || self.key.is_some_and(|key| key != expected)
    }
}

#[derive(Debug)]
struct Connection {
    address: String,
    stub: Stub,
    pipeline: Mutex<Option<Arc<Pipeline>>>,
    responder: Arc<Mutex<Responder>>,
    /// When the endpoint presented its last certificate, if that was rejected for its identity.
    rejected_at: Arc<Mutex<Option<Instant>>>,
    /// How far this machine's clock is ahead of the node's, in milliseconds. `None` until the version handshake is
    /// done.
    ahead_ms: Mutex<Option<i64>>,
    /// The state version that the node reported in the handshake; 0 if none.
    state_version: AtomicU32,
    /// Lets concurrent calls share one handshake.
    greeting: tokio::sync::Mutex<()>,
    load: Arc<Load>,
    /// Whether the node failed or dissented in its last poll, so that the next poll does not count on it.
    is_sidelined: AtomicBool,
    vouching: Option<Vouching>,
}

impl Link {
    /// A link that connects on first use. Every TLS handshake accepts only the current members of the cluster.
    pub(crate) fn new(address: String, trust: &Trust) -> Result<Self, Error> {
        let followed = trust.following();
        let is_member = move |key: &PublicKey| {
            let newest = Arc::clone(lock(&followed).newest());
            newest.members.values().any(|member| member.key == *key)
        };
        Self::to(address, Some(trust), is_member)
    }

    /// A link that accepts any identity. Use it only for data that is verified independently of its sender. Without
    /// `trust`, a strict cluster shows only its genesis file there.
    pub(crate) fn to_anybody(address: String, trust: Option<&Trust>) -> Result<Self, Error> {
        Self::to(address, trust, |_| true)
    }

    /// A link to a member's own address, which connects to no other identity.
    pub(crate) fn to_member(member: &Member, trust: &Trust) -> Result<Self, Error> {
        let expected = member.key;
        Ok(Self::to(member.client_address.clone(), Some(trust), move |key| *key == expected)?.pinned_to(member))
    }

    /// A link on the same connection that accepts replies from one member only.
    pub(crate) fn pinned_to(&self, member: &Member) -> Self {
        Self { connection: Arc::clone(&self.connection), pinned: Some(member.key) }
    }

    fn to(
        address: String,
        trust: Option<&Trust>,
        may_answer: impl Fn(&PublicKey) -> bool + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        if !valid_address(&address) {
            let message = format!("`{address}` is not an endpoint: host:port is expected");
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        let responder = Arc::new(Mutex::new(Responder::default()));
        let seen = Arc::clone(&responder);
        let rejected_at = Arc::new(Mutex::new(None));
        let rejected = Arc::clone(&rejected_at);
        let verify = move |key: &PublicKey| {
            let is_allowed = may_answer(key);
            *lock(&rejected) = (!is_allowed).then(Instant::now);
            is_allowed
        };
        let config =
            tls::client_config(Arc::new(verify)).map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
        let vouching = trust.map(|trust| Vouching::of_client(trust.cluster(), trust.shared_scope()));
        let channel =
            connect::vouched_channel(address.clone(), config, vouching.clone(), CONNECT_TIMEOUT, move |key| {
                lock(&seen).record(key)
            });
        let stub = Stub::new(channel).max_decoding_message_size(REPLY_BYTES);
        let connection = Connection {
            address,
            stub,
            pipeline: Mutex::new(None),
            responder,
            rejected_at,
            ahead_ms: Mutex::new(None),
            state_version: AtomicU32::new(0),
            greeting: tokio::sync::Mutex::default(),
            load: Arc::default(),
            is_sidelined: AtomicBool::new(false),
            vouching,
        };
        Ok(Self { connection: Arc::new(connection), pinned: None })
    }

    /// The endpoint's address.
    pub(crate) fn address(&self) -> &str {
        &self.connection.address
    }

    /// A gRPC client for one call.
    pub(crate) fn stub(&self) -> Stub {
        self.connection.stub.clone()
    }

    /// The stream for signatures: opened when it is first used, and again after it ended.
    pub(crate) fn pipeline(&self) -> Arc<Pipeline> {
        let mut open = lock(&self.connection.pipeline);
        open.take_if(|pipeline| pipeline.broken().is_some());
        Arc::clone(open.get_or_insert_with(|| Arc::new(Pipeline::open(self.stub()))))
    }

    /// Counts an attempt towards this endpoint's load.
    pub(crate) fn begin(&self) -> OpenAttempt<'_> {
        self.connection.load.begin()
    }

    /// How well suited the endpoint is for another call. Probes a node that hangs.
    pub(crate) fn rank(&self) -> Rank {
        let rank = self.connection.load.rank();
        if rank == Rank::Hangs {
            self.probe();
        }
        rank
    }

    /// Whether the endpoint hung too recently to be waited for again. If so, it is probed in the background.
    pub(crate) fn hung_recently(&self) -> bool {
        self.failed_at().is_some_and(|at| at.elapsed() < HUNG_BACKOFF) && self.rank() == Rank::Hangs
    }

    /// Whether the last attempt to connect has just timed out.
    pub(crate) fn is_silent(&self) -> bool {
        !self.is_greeted() && self.hung_recently()
    }

    /// Whether the version handshake is done, and the connection has not broken since.
    pub(crate) fn is_greeted(&self) -> bool {
        self.ahead_ms().is_some()
    }

    /// Marks a node that failed or dissented in a poll. Returns whether it was marked already.
    pub(crate) fn sideline(&self) -> bool {
        self.connection.is_sidelined.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn is_sidelined(&self) -> bool {
        self.connection.is_sidelined.load(Ordering::Relaxed)
    }

    /// Whether the node has said that its cluster is strict. Only the link of a switch proves that.
    pub(crate) fn claims_strictness(&self) -> bool {
        self.connection.vouching.as_ref().is_some_and(Vouching::has_met_strict_node)
    }

    /// Removes the mark of [`Link::sideline`].
    pub(crate) fn reinstate(&self) {
        self.connection.is_sidelined.store(false, Ordering::Relaxed);
    }

    fn probe(&self) {
        let mut stub = self.stub();
        self.connection.load.probe(async move { catch_panic(stub.hello(HELLO)).await.is_ok() });
    }

    /// The identity proved so far, to pass to [`Link::check_responder`] after an attempt.
    pub(crate) fn responder(&self) -> Responder {
        *lock(&self.connection.responder)
    }

    /// Whether the endpoint last presented an identity that this link does not accept.
    pub(crate) fn has_unknown_identity(&self) -> bool {
        lock(&self.connection.rejected_at).is_some()
    }

    /// Forgets an identity that was rejected before this time. A concurrent call may still need a later one.
    pub(crate) fn forget_unknown_identity(&self, before: Instant) {
        lock(&self.connection.rejected_at).take_if(|at| *at < before);
    }

    /// Fails if the link is pinned and another member may have answered since `earlier` was taken.
    pub(crate) fn check_responder(&self, earlier: Responder, trust: &Trust) -> Result<(), Refusal> {
        if self.pinned.is_some_and(|expected| self.responder().may_differ(expected, earlier)) {
            let message = format!("another node answers at {} in place of {}", self.address(), self.name(trust));
            return Err(Refusal::new(ErrorCode::Unreachable, message));
        }
        Ok(())
    }

    /// The only member that can have answered here since `earlier` was taken.
    pub(crate) fn member_since(&self, earlier: Responder, trust: &Trust) -> Option<NodeId> {
        let now = self.responder();
        let key = now.key.filter(|key| !now.may_differ(*key, earlier))?;
        trust.membership().members.iter().find(|(_, member)| member.key == key).map(|(node, _)| *node)
    }

    /// The member that answers here, as far as that is known.
    fn member(&self, trust: &Trust) -> Option<Member> {
        self.node(trust).and_then(|node| trust.membership().members.get(&node).cloned())
    }

    /// The member that the link is pinned to, or else the last to answer, or else the one with this address.
    pub(crate) fn node(&self, trust: &Trust) -> Option<NodeId> {
        let shown = self.pinned.or(self.responder().key);
        let is_here = |member: &Member| match shown {
            Some(key) => member.key == key,
            None => member.client_address == self.connection.address,
        };
        trust.membership().members.iter().find(|(_, member)| is_here(member)).map(|(node, _)| *node)
    }

    /// The member's name, or the endpoint's address if the member is not known.
    pub(crate) fn name(&self, trust: &Trust) -> String {
        self.member(trust).map_or_else(|| self.connection.address.clone(), |member| member.name.to_string())
    }

    /// The member's name and the endpoint's address, for messages.
    pub(crate) fn label(&self, trust: &Trust) -> String {
        match self.member(trust) {
            Some(member) => format!("{} ({})", member.name, self.connection.address),
            None => self.connection.address.clone(),
        }
    }

    /// Exchanges versions before the first use, and again after the connection broke, since the node may have been
    /// upgraded.
    pub(crate) async fn handshake(&self, cluster: &ClusterId) -> Result<(), Refusal> {
        if lock(&self.connection.ahead_ms).is_some() {
            return Ok(());
        }
        let _greeting = self.connection.greeting.lock().await;
        if lock(&self.connection.ahead_ms).is_some() {
            return Ok(());
        }
        let before = now_ms();
        let reply = Box::pin(catch_panic(self.stub().hello(HELLO)))
            .await
            .map_err(|status| convert::from_status(&status))?
            .into_inner();
        let here = before.midpoint(now_ms());
        if negotiate(reply.oldest, reply.newest).is_none() {
            let theirs =
                format!("release {} speaks protocol versions {} to {}", reply.release, reply.oldest, reply.newest);
            let ours = format!("this program {PROTOCOL_VERSION_OLDEST} to {PROTOCOL_VERSION_NEWEST}");
            return Err(Refusal::new(ErrorCode::VersionUnknown, format!("{theirs}, {ours}")));
        }
        if reply.cluster_id != cluster.as_bytes().as_slice() {
            let theirs = hex::encode(&reply.cluster_id);
            return Err(Refusal::new(
                ErrorCode::WrongCluster,
                format!("belongs to cluster {theirs}, not to {cluster}"),
            ));
        }
        let ahead_ms = i64::try_from(here).unwrap_or(i64::MAX).saturating_sub_unsigned(reply.time_ms);
        self.set_state_version(reply.state_version);
        *lock(&self.connection.ahead_ms) = Some(ahead_ms);
        Ok(())
    }

    /// Learns which member is behind this endpoint, if no handshake has shown that yet.
    pub(crate) async fn identify(&self, cluster: &ClusterId, budget: Duration) {
        if self.ahead_ms().is_some() {
            return;
        }
        let open = self.begin();
        match tokio::time::timeout(budget, self.handshake(cluster)).await {
            Ok(Ok(())) => open.answered(),
            Ok(Err(_)) => open.failed(),
            Err(_) => {
                open.hung();
                self.probe();
            }
        }
    }

    /// The identity in the last TLS handshake.
    pub(crate) fn proved_identity(&self) -> Option<PublicKey> {
        self.responder().key
    }

    /// Whether an accepted identity has ever completed a TLS handshake here.
    pub(crate) fn has_connected(&self) -> bool {
        self.responder().key.is_some()
    }

    /// Whether a member has proved its identity here, and no attempt has failed since the last answer.
    pub(crate) fn is_working(&self) -> bool {
        self.has_connected() && self.failed_at().is_none()
    }

    /// The state version that the node claims, which is not verified; 0 if it has reported none.
    pub(crate) fn state_version(&self) -> u32 {
        self.connection.state_version.load(Ordering::Relaxed)
    }

    fn set_state_version(&self, version: u32) {
        self.connection.state_version.store(version, Ordering::Relaxed);
    }

    /// Requires a new handshake, after the connection broke.
    pub(crate) fn reset(&self) {
        *lock(&self.connection.ahead_ms) = None;
    }

    /// When an attempt last failed or hung, unless the endpoint has answered since.
    pub(crate) fn failed_at(&self) -> Option<Instant> {
        self.connection.load.failed_at()
    }

    /// How far this machine's clock is ahead of the node's, in milliseconds.
    pub(crate) fn ahead_ms(&self) -> Option<i64> {
        *lock(&self.connection.ahead_ms)
    }
}

#[cfg(test)]
mod tests {
    use symbolon_protocol::identity::Identity;

    use super::*;

    #[test]
    fn a_reply_counts_only_if_no_other_identity_appeared_during_the_call() {
        let [asked, other] = [1, 2].map(|seed| Identity::from_seed(&[seed; 32]).public());
        let may_differ = |before: &[PublicKey], during: &[PublicKey]| {
            let mut responder = Responder::default();
            before.iter().for_each(|key| responder.record(*key));
            let earlier = responder;
            during.iter().for_each(|key| responder.record(*key));
            responder.may_differ(asked, earlier)
        };
        assert!(!may_differ(&[], &[]), "the connection error is reported as it is");
        assert!(!may_differ(&[], &[asked]));
        assert!(!may_differ(&[other, asked], &[asked]));
        assert!(may_differ(&[], &[other]));
        assert!(may_differ(&[other], &[]));
        assert!(may_differ(&[other], &[asked]));
        assert!(may_differ(&[asked], &[other, asked]), "a later connection must not vouch for an earlier one");
    }
}
