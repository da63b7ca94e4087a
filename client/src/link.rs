//! One endpoint: its connection, the identity behind it, and the version handshake.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::{Member, valid_address};
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_protocol::identity::PublicKey;
use symbolon_rpc::v1::HelloRequest;
use symbolon_rpc::{PROTOCOL_VERSION_NEWEST, PROTOCOL_VERSION_OLDEST, connect, convert, negotiate, tls};

use crate::error::Error;
use crate::load::{Load, OpenAttempt, Rank};
use crate::pipeline::Pipeline;
use crate::stub::{Stub, catch_panic};
use crate::trust::Trust;
use crate::{lock, now_ms};

/// For TCP and TLS: two round trips, and time for a lost packet. Resolving the name has its own timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest reply, bytes: a page of keys with many versions, each with its certificate.
const REPLY_BYTES: usize = 32 << 20;
const HELLO: HelloRequest = HelloRequest { oldest: PROTOCOL_VERSION_OLDEST, newest: PROTOCOL_VERSION_NEWEST };

/// An endpoint of the cluster.
#[derive(Debug)]
pub(crate) struct Link {
    address: String,
    stub: Stub,
    pipeline: Mutex<Option<Arc<Pipeline>>>,
    /// The identity that was shown in the last handshake.
    identity: Arc<Mutex<Option<PublicKey>>>,
    /// How far this machine's clock is ahead of the node's, milliseconds. None until the handshake is done.
    ahead_ms: Mutex<Option<i64>>,
    /// The state version that the node reported in the handshake; 0 if none.
    state_version: AtomicU32,
    /// Lets concurrent calls share one handshake.
    greeting: tokio::sync::Mutex<()>,
    load: Arc<Load>,
}

impl Link {
    /// A link that connects when it is first used. Only members of the cluster may answer: those of today, in every handshake.
    pub(crate) fn new(address: String, trust: &Trust) -> Result<Self, Error> {
        let followed = trust.following();
        let is_member = move |key: &PublicKey| {
            let newest = Arc::clone(lock(&followed).newest());
            newest.members.values().any(|member| member.key == *key)
        };
        Self::to(address, is_member)
    }

    /// A link on which anybody may answer; for what proves itself, whoever shows it.
    pub(crate) fn to_anybody(address: String) -> Result<Self, Error> {
        Self::to(address, |_| true)
    }

    /// A link on which one identity answers, or nobody.
    pub(crate) fn to_only(address: String, only: PublicKey) -> Result<Self, Error> {
        Self::to(address, move |key| *key == only)
    }

    fn to(address: String, may_answer: impl Fn(&PublicKey) -> bool + Send + Sync + 'static) -> Result<Self, Error> {
        if !valid_address(&address) {
            let message = format!("`{address}` is not an endpoint: host:port is expected");
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        let identity = Arc::new(Mutex::new(None));
        let seen = Arc::clone(&identity);
        let allowed: tls::Allowed = Arc::new(move |key: &PublicKey| {
            let allowed = may_answer(key);
            if allowed {
                *lock(&seen) = Some(*key);
            }
            allowed
        });
        let config = tls::client_config(allowed).map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
        let channel = connect::channel(address.clone(), config, CONNECT_TIMEOUT);
        let stub = Stub::new(channel).max_decoding_message_size(REPLY_BYTES);
        Ok(Self {
            address,
            stub,
            pipeline: Mutex::new(None),
            identity,
            ahead_ms: Mutex::new(None),
            state_version: AtomicU32::new(0),
            greeting: tokio::sync::Mutex::default(),
            load: Arc::default(),
        })
    }

    /// Where it leads.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// A handle for one call.
    pub(crate) fn stub(&self) -> Stub {
        self.stub.clone()
    }

    /// The stream for signatures: opened when it is first used, and again after it ended.
    pub(crate) fn pipeline(&self) -> Arc<Pipeline> {
        let mut open = lock(&self.pipeline);
        open.take_if(|pipeline| pipeline.broken().is_some());
        Arc::clone(open.get_or_insert_with(|| Arc::new(Pipeline::open(self.stub()))))
    }

    /// Counts an attempt towards this endpoint's load.
    pub(crate) fn begin(&self) -> OpenAttempt<'_> {
        self.load.begin()
    }

    /// How well suited the endpoint is for another call. Probes a node that hangs.
    pub(crate) fn rank(&self) -> Rank {
        let rank = self.load.rank();
        if rank == Rank::Hangs {
            let mut stub = self.stub();
            self.load.probe(async move { catch_panic(stub.hello(HELLO)).await.is_ok() });
        }
        rank
    }

    /// The member that answers here, as far as that is known.
    fn member(&self, trust: &Trust) -> Option<Member> {
        self.node(trust).and_then(|node| trust.membership().members.get(&node).cloned())
    }

    /// The number of the member that answers here, as far as that is known.
    pub(crate) fn node(&self, trust: &Trust) -> Option<NodeId> {
        let shown = *lock(&self.identity);
        let is_here = |member: &Member| match shown {
            Some(key) => member.key == key,
            None => member.client_address == self.address,
        };
        trust.membership().members.iter().find(|(_, member)| is_here(member)).map(|(node, _)| *node)
    }

    /// Its name, or its address while nobody has answered there.
    pub(crate) fn name(&self, trust: &Trust) -> String {
        self.member(trust).map_or_else(|| self.address.clone(), |member| member.name.to_string())
    }

    /// How people are told about it.
    pub(crate) fn label(&self, trust: &Trust) -> String {
        match self.member(trust) {
            Some(member) => format!("{} ({})", member.name, self.address),
            None => self.address.clone(),
        }
    }

    /// Exchanges versions before the first use. Again after the connection broke: the node may be another release by then.
    pub(crate) async fn handshake(&self, cluster: &ClusterId) -> Result<(), Refusal> {
        if lock(&self.ahead_ms).is_some() {
            return Ok(());
        }
        let _greeting = self.greeting.lock().await;
        if lock(&self.ahead_ms).is_some() {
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
        self.state_version.store(reply.state_version, Ordering::Relaxed);
        *lock(&self.ahead_ms) = Some(ahead_ms);
        Ok(())
    }

    /// The node's unverified word on the state version, or 0.
    pub(crate) fn state_version(&self) -> u32 {
        self.state_version.load(Ordering::Relaxed)
    }

    /// Requires a new handshake, after the connection broke.
    pub(crate) fn reset(&self) {
        *lock(&self.ahead_ms) = None;
    }

    /// By how much this machine's clock is ahead of the node's, milliseconds.
    pub(crate) fn ahead_ms(&self) -> Option<i64> {
        *lock(&self.ahead_ms)
    }
}
