//! The methods of the client service, each as a value that can be sent over any link.

use std::time::Duration;

use symbolon_protocol::error::{ErrorCode, Fault, Refusal, STALE};
use symbolon_rpc::{convert, v1};
use tonic::{Code, Request, Response, Status};

use crate::base::clock::now_ms;
use crate::transport::link::stub::catch_panic;
use crate::transport::link::{HELLO, Link};

/// A call of the client service with its message.
pub(crate) trait Rpc: Send + Sync {
    type Reply: Clone + Send + Sync;
    /// Whether an attempt that gets no answer may still have taken effect.
    const CHANGES_STATE: bool = false;
    fn send(&self, link: &Link, budget: Duration) -> impl Future<Output = Result<Self::Reply, Status>> + Send;

    /// How far a reply's time is from this machine's, in milliseconds. Of replies that agree, the nearest one is used.
    fn clock_error(_: &Self::Reply) -> u64 {
        0
    }
}

/// Wraps a message with a gRPC timeout, so that the node stops working once the client has stopped waiting.
fn timed<T>(message: T, budget: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(budget);
    request
}

macro_rules! rpcs {
    ($($(#[$doc:meta])* $name:ident($message:ident) => $method:ident -> $reply:ident $(, changes_state = $changes:literal)? $(, time = $time:ident)?;)*) => {$(
        $(#[$doc])*
        pub(crate) struct $name(pub(crate) v1::$message);

        impl Rpc for $name {
            type Reply = v1::$reply;
            $(const CHANGES_STATE: bool = $changes;)?
            async fn send(&self, link: &Link, budget: Duration) -> Result<v1::$reply, Status> {
                catch_panic(link.stub().$method(timed(self.0.clone(), budget))).await.map(Response::into_inner)
            }
            $(fn clock_error(reply: &v1::$reply) -> u64 {
                reply.$time.abs_diff(now_ms())
            })?
        }
    )*};
}
rpcs! {
    /// Commits a change through the Raft log.
    Order(Call) => order -> OrderReply, changes_state = true;
    /// Requests threshold signatures in a unary call, outside the stream.
    SignAlone(SignCall) => sign -> SignReply;
    /// Reads one key.
    ShowKey(Call) => show_key -> KeyReply, time = time_ms;
    /// Reads a page of keys.
    ListKeys(Call) => list_keys -> ListKeysReply, time = time_ms;
    /// Reads a page of clients.
    ListClients(Call) => list_clients -> ListClientsReply;
    /// Reads a page of share operations.
    ListOperations(Call) => list_operations -> ListOperationsReply;
    /// Lists the members.
    ListMembers(Call) => list_members -> ListMembersReply;
    /// Reads the cluster's status.
    ShowStatus(Call) => status -> StatusReply;
    /// Reads the usage log of the node that is asked.
    Explain(Call) => explain -> ExplainReply;
    /// Runs the self-diagnosis of the node that is asked.
    Doctor(Call) => doctor -> DoctorReply;
    /// Reads policies and groups, or what the policies would decide.
    ReadPolicies(Call) => read_policies -> PoliciesReply;
    /// Reads the audit log.
    Audit(Call) => audit -> AuditReply;
    /// Reads the evidence that a node has against another.
    ShowBlame(Call) => show_blame -> BlameReply;
    /// Reads events.
    ReadEvents(Call) => read_events -> EventsReply;
}

/// Asks a node for its current protocol and state versions.
pub(crate) struct Hello;

impl Rpc for Hello {
    type Reply = v1::HelloReply;
    async fn send(&self, link: &Link, budget: Duration) -> Result<v1::HelloReply, Status> {
        let reply = catch_panic(link.stub().hello(timed(HELLO, budget))).await?.into_inner();
        link.set_state_version(reply.state_version);
        Ok(reply)
    }
}

/// A command that the asked node answers itself.
pub(crate) struct Query(pub(crate) v1::QueryCall);

impl Rpc for Query {
    type Reply = v1::QueryReply;
    async fn send(&self, link: &Link, budget: Duration) -> Result<v1::QueryReply, Status> {
        let reply = catch_panic(link.stub().query(timed(self.0.clone(), budget))).await.map(Response::into_inner);
        // Releases 0.3.0 and 0.4.0 answer even if they could not catch up, but mark the reply. Earlier ones do not mark
        // it.
        let is_stale = || match &reply {
            Ok(reply) => reply.index.is_none() && link.state_version() > 0,
            Err(status) => {
                let refusal = convert::from_status(status);
                refusal.details.contains_key(STALE) && refusal.code.row().fault == Fault::Caller
            }
        };
        if self.0.call.as_ref().is_some_and(|call| call.current.is_some()) && is_stale() {
            return Err(convert::to_status(&Refusal::new(
                ErrorCode::NotFresh,
                "it could not catch up with the leader",
            )));
        }
        reply
    }
}

impl Query {
    /// A query without an attachment.
    pub(crate) fn of(call: v1::Call) -> Self {
        Self(v1::QueryCall { call: Some(call), attachment: Default::default() })
    }
}

/// A request that uses shares.
pub(crate) struct Sign(pub(crate) v1::SignCall);

impl Rpc for Sign {
    type Reply = v1::SignReply;
    async fn send(&self, link: &Link, budget: Duration) -> Result<v1::SignReply, Status> {
        match link.pipeline().sign(self.0.clone(), budget).await {
            // Version 1 of the protocol does not promise streams.
            Err(status) if status.code() == Code::Unimplemented => {
                Box::pin(SignAlone(self.0.clone()).send(link, budget)).await
            }
            result => result,
        }
    }
}
