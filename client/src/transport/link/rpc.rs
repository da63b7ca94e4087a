//! The methods of the client service, each as a value that can be sent over any link.

use std::time::Duration;

use symbolon_rpc::v1;
use tonic::{Code, Request, Response, Status};

use crate::transport::link::Link;
use crate::transport::link::stub::catch_panic;

/// A call of the client service with its message.
pub(crate) trait Rpc: Send + Sync {
    type Reply: Clone + Send;
    /// Whether an attempt that gets no answer may have an effect all the same.
    const CHANGES_STATE: bool = false;
    fn send(&self, link: &Link, budget: Duration) -> impl Future<Output = Result<Self::Reply, Status>> + Send;
}

macro_rules! rpcs {
    ($($(#[$doc:meta])* $name:ident($message:ident) => $method:ident -> $reply:ident $(, changes_state = $changes:literal)?;)*) => {$(
        $(#[$doc])*
        pub(crate) struct $name(pub(crate) v1::$message);

        impl Rpc for $name {
            type Reply = v1::$reply;
            $(const CHANGES_STATE: bool = $changes;)?
            async fn send(&self, link: &Link, budget: Duration) -> Result<v1::$reply, Status> {
                let mut request = Request::new(self.0.clone());
                // The node stops working for a client that has stopped waiting.
                request.set_timeout(budget);
                catch_panic(link.stub().$method(request)).await.map(Response::into_inner)
            }
        }
    )*};
}
rpcs! {
    /// Something that changes state.
    Order(Call) => order -> OrderReply, changes_state = true;
    /// Threshold signatures, in a call of their own.
    SignAlone(SignCall) => sign -> SignReply;
    /// One key.
    ShowKey(Call) => show_key -> KeyReply;
    /// A page of keys.
    ListKeys(Call) => list_keys -> ListKeysReply;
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
    /// A command that the asked node answers itself.
    Query(QueryCall) => query -> QueryReply;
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
