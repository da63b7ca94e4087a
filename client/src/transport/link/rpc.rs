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
    /// Whether an attempt that gets no answer may have an effect all the same.
    const CHANGES_STATE: bool = false;
    fn send(&self, link: &Link, budget: Duration) -> impl Future<Output = Result<Self::Reply, Status>> + Send;

    /// How far a reply's time is from this machine's, in milliseconds. Of replies that agree, the nearest one is taken.
    fn clock_error(_: &Self::Reply) -> u64 {
        0
    }
}

/// The node stops working for a client that has stopped waiting.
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
    /// Something that changes state.
    Order(Call) => order -> OrderReply, changes_state = true;
    /// Threshold signatures, in a call of their own.
    SignAlone(SignCall) => sign -> SignReply;
    /// One key.
    ShowKey(Call) => show_key -> KeyReply, time = time_ms;
    /// A page of keys.
    ListKeys(Call) => list_keys -> ListKeysReply, time = time_ms;
    /// A page of clients.
    ListClients(Call) => list_clients -> ListClientsReply;
    /// A page of share operations.
    ListOperations(Call) => list_operations -> ListOperationsReply;
    /// The members.
    ListMembers(Call) => list_members -> ListMembersReply;
    /// The cluster.
    ShowStatus(Call) => status -> StatusReply;
    /// The usage log of the asked node.
    Explain(Call) => explain -> ExplainReply;
    /// What the asked node finds when it examines itself.
    Doctor(Call) => doctor -> DoctorReply;
    /// Policies, groups, and what would be decided.
    ReadPolicies(Call) => read_policies -> PoliciesReply;
    /// The audit log.
    Audit(Call) => audit -> AuditReply;
    /// What the asked node can prove against another.
    ShowBlame(Call) => show_blame -> BlameReply;
    /// Events.
    ReadEvents(Call) => read_events -> EventsReply;
}

/// The versions that the node has now.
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
        // Releases 0.3.0 and 0.4.0 answer even if they could not catch up, but say so. Earlier ones do not say.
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
    /// Without an attachment.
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
