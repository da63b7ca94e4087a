//! A node that lies to its clients: a proxy with a member's identity, which asks an honest node and changes what it passes on.

mod conduct;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::audit::question::LogPage;
use symbolon_protocol::fresh::Report;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::readiness::ProblemView;
use symbolon_protocol::state::view::{KeyView, MembersView, StatusView};
use symbolon_protocol::wire::{Wire, decode, encode};
use symbolon_rpc::connect::vouched_channel;
use symbolon_rpc::stream::{self, Replies};
use symbolon_rpc::strict::Vouching;
use symbolon_rpc::v1::symbolon_client::SymbolonClient;
use symbolon_rpc::v1::symbolon_server::{Symbolon, SymbolonServer};
use symbolon_rpc::v1::{
    AuditReply, BlameReply, Call, DoctorReply, EventsReply, ExplainReply, GenesisReply, GenesisRequest, HelloReply,
    HelloRequest, KeyReply, ListClientsReply, ListKeysReply, ListMembersReply, ListOperationsReply, NumberedCall,
    OrderReply, PoliciesReply, QueryCall, QueryReply, SignCall, SignReply, StatusReply,
};
use symbolon_rpc::{serve, tls};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use self::conduct::Memory;
pub use self::conduct::{Conduct, OUTCOMES};
use crate::hostile::CONNECT;

/// Longest reply that is passed on, bytes.
const REPLY_BYTES: usize = 32 << 20;

/// What is shown in place of a key.
pub type KeyLie = Box<dyn Fn(KeyView) -> KeyView + Send>;
/// What is answered to a call in place of signatures or contributions.
pub type SignLie = Box<dyn Fn(&SignCall, SignReply) -> SignReply + Send>;
/// What is given in place of the encoded answer to a query, if the lie is about such an answer.
pub type QueryLie = Box<dyn Fn(&[u8]) -> Option<Vec<u8>> + Send>;

/// A lie about every answer to a query that decodes as `T`.
pub fn about<T: Wire>(lie: impl Fn(&mut T) + Send + 'static) -> QueryLie {
    Box::new(move |answer| falsified(answer, Some(&lie)))
}

/// What a [`Liar`] changes; without any it passes everything on as it is.
#[derive(Default)]
pub struct Lies {
    /// What it does with every change and every read.
    pub conduct: Conduct,
    /// In every key that it shows: alone, in a list, or as the answer to a request that makes one.
    pub key: Option<KeyLie>,
    /// In every answer to a request for signatures or contributions.
    pub sign: Option<SignLie>,
    /// Its refusal of every such request.
    pub sign_refusal: Option<Status>,
    /// In the answer to a query.
    pub query: Option<QueryLie>,
    /// In its status, and in its list of problems.
    pub status: Option<fn(&mut StatusView, &mut Vec<ProblemView>)>,
    /// In each page of the history.
    pub history: Option<fn(&mut LogPage)>,
    /// In the list of members.
    pub members: Option<fn(&mut MembersView)>,
    /// How long it takes to list the members.
    pub members_delay: Duration,
    /// In the report of a change.
    pub report: Option<fn(&mut Report)>,
    /// In the whole reply to a change.
    pub order: Option<fn(&mut OrderReply)>,
    /// Refuses to list the members.
    pub withholds_members: bool,
    /// Its answer to whoever asks for the genesis file.
    pub genesis: Option<Result<Genesis, Status>>,
}

struct Telling {
    lies: Mutex<Lies>,
    told: AtomicUsize,
    memory: Mutex<Memory>,
}

/// The answer with the lie in it, if it is of the kind that the lie is about.
fn falsified<T: Wire>(answer: &[u8], lie: Option<impl Fn(&mut T)>) -> Option<Vec<u8>> {
    let mut value = decode(answer).ok()?;
    lie?(&mut value);
    Some(encode(&value))
}

/// A node that lies to its clients.
pub struct Liar {
    telling: Arc<Telling>,
    // Ends the server when it is dropped.
    _runtime: Runtime,
}

impl Liar {
    /// Listens where genesis says that clients reach the member with this identity, whose node must not listen there.
    ///
    /// # Panics
    /// When it cannot listen there.
    #[must_use]
    pub fn start(genesis: &Genesis, identity: &Identity, honest: &str) -> Self {
        let member = genesis.members.values().find(|member| member.key == identity.public()).expect("a member");
        Self::start_at(&member.client_address, genesis, identity, honest)
    }

    /// As [`Liar::start`], at any address.
    ///
    /// # Panics
    /// When it cannot listen there.
    #[must_use]
    pub fn start_at(address: &str, genesis: &Genesis, identity: &Identity, honest: &str) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let members = tls::only(genesis.members.values().map(|member| member.key));
        let outward = tls::client_config(members).expect("a TLS configuration");
        let inward = tls::client_server_config(identity).expect("a TLS configuration");
        let telling = Arc::new(Telling { lies: Mutex::default(), told: AtomicUsize::new(0), memory: Mutex::default() });

        let inside = runtime.enter();
        let honest = SymbolonClient::new(vouched_channel(
            honest.to_owned(),
            outward,
            Some(Vouching::of_genesis(genesis)),
            CONNECT,
            drop,
        ));
        let proxy = Proxy { honest: honest.max_decoding_message_size(REPLY_BYTES), telling: Arc::clone(&telling) };
        let listener = runtime.block_on(TcpListener::bind(address)).expect("a free port");
        let limits = serve::AcceptLimits { max_connections: 64, max_per_ip: 64, handshake_timeout: CONNECT };
        let connections =
            serve::incoming(listener, serve::Acceptor::new(inward, Vouching::of_node(genesis, identity)), limits);
        let server = serve::server().add_service(SymbolonServer::new(proxy)).serve_with_incoming(connections);
        drop(runtime.spawn(server));
        drop(inside);
        Self { telling, _runtime: runtime }
    }

    /// Changes what it lies about.
    ///
    /// # Panics
    /// When a lie failed before.
    pub fn tell(&self, lies: Lies) {
        *self.telling.lies.lock().expect("a sound lie") = lies;
    }
    /// How many lies it has told so far.
    #[must_use]
    pub fn told(&self) -> usize {
        self.telling.told.load(Ordering::SeqCst)
    }
    /// The names of the commands about which its [`Conduct`] has lied.
    #[must_use]
    pub fn lied_about(&self) -> BTreeSet<&'static str> {
        self.telling.memory.lock().unwrap().lied_about.clone()
    }
}

#[derive(Clone)]
struct Proxy {
    honest: SymbolonClient<Channel>,
    telling: Arc<Telling>,
}

impl Proxy {
    fn honest(&self) -> SymbolonClient<Channel> {
        self.honest.clone()
    }
    /// A key as it is to be shown.
    fn show(&self, canonical: &[u8]) -> Vec<u8> {
        let lies = self.telling.lies.lock().expect("a sound lie");
        let Some(lie) = &lies.key else { return canonical.to_vec() };
        self.telling.told.fetch_add(1, Ordering::SeqCst);
        encode(&lie(decode(canonical).expect("a key of an honest node")))
    }
    fn sign(&self, call: &SignCall, reply: SignReply) -> SignReply {
        let lies = self.telling.lies.lock().expect("a sound lie");
        let Some(lie) = &lies.sign else { return reply };
        self.telling.told.fetch_add(1, Ordering::SeqCst);
        lie(call, reply)
    }
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Symbolon for Proxy {
    async fn hello(&self, request: Request<HelloRequest>) -> Answer<HelloReply> {
        Ok(Response::new(self.honest().hello(request.into_inner()).await?.into_inner()))
    }
    async fn show_genesis(&self, request: Request<GenesisRequest>) -> Answer<GenesisReply> {
        let lie = self.telling.lies.lock().expect("a sound lie").genesis.clone();
        match lie {
            Some(genesis) => {
                Ok(Response::new(GenesisReply { genesis: encode(&genesis?).into(), ..Default::default() }))
            }
            None => Ok(Response::new(self.honest().show_genesis(request.into_inner()).await?.into_inner())),
        }
    }
    async fn order(&self, request: Request<Call>) -> Answer<OrderReply> {
        let call = request.into_inner();
        let mut reply = self.conduct(&call, self.honest().order(call.clone())).await?;
        if let Some(shown) = &mut reply.key {
            shown.key = self.show(&shown.key).into();
        }
        if let Some(report) = falsified(&reply.barrier, self.telling.lies.lock().expect("a sound lie").report) {
            reply.barrier = report.into();
        }
        self.telling.lies.lock().expect("a sound lie").order.inspect(|lie| lie(&mut reply));
        Ok(Response::new(reply))
    }
    async fn sign(&self, request: Request<SignCall>) -> Answer<SignReply> {
        let call = request.into_inner();
        self.refuse().await?;
        if let Some(refusal) = &self.telling.lies.lock().expect("a sound lie").sign_refusal {
            self.telling.told.fetch_add(1, Ordering::SeqCst);
            return Err(refusal.clone());
        }
        let reply = self.honest().sign(call.clone()).await?.into_inner();
        Ok(Response::new(Self::sign(self, &call, reply)))
    }
    type SignStreamStream = Replies;
    async fn sign_stream(&self, request: Request<tonic::Streaming<NumberedCall>>) -> Answer<Replies> {
        let node = self.clone();
        stream::answer(request, move |call| {
            let node = node.clone();
            async move { Symbolon::sign(&node, Request::new(call)).await.map(Response::into_inner) }
        })
    }
    async fn show_key(&self, request: Request<Call>) -> Answer<KeyReply> {
        let call = request.into_inner();
        let mut reply = self.conduct(&call, self.honest().show_key(call.clone())).await?;
        reply.key = self.show(&reply.key).into();
        Ok(Response::new(reply))
    }
    async fn list_keys(&self, request: Request<Call>) -> Answer<ListKeysReply> {
        let call = request.into_inner();
        let mut reply = self.conduct(&call, self.honest().list_keys(call.clone())).await?;
        for key in &mut reply.keys {
            *key = self.show(key).into();
        }
        Ok(Response::new(reply))
    }
    async fn list_clients(&self, request: Request<Call>) -> Answer<ListClientsReply> {
        let call = request.into_inner();
        self.conduct(&call, self.honest().list_clients(call.clone())).await.map(Response::new)
    }
    async fn list_members(&self, request: Request<Call>) -> Answer<ListMembersReply> {
        if self.telling.lies.lock().expect("a sound lie").withholds_members {
            return Err(Status::unavailable("the members are withheld"));
        }
        let delay = self.telling.lies.lock().expect("a sound lie").members_delay;
        tokio::time::sleep(delay).await;
        let reply = self.honest().list_members(request.into_inner()).await?.into_inner();
        let view = falsified(&reply.view, self.telling.lies.lock().expect("a sound lie").members);
        Ok(Response::new(ListMembersReply { view: view.map_or(reply.view, Into::into), ..reply }))
    }
    async fn list_operations(&self, request: Request<Call>) -> Answer<ListOperationsReply> {
        Ok(Response::new(self.honest().list_operations(request.into_inner()).await?.into_inner()))
    }
    async fn status(&self, request: Request<Call>) -> Answer<StatusReply> {
        let mut reply = self.honest().status(request.into_inner()).await?.into_inner();
        if let Some(lie) = self.telling.lies.lock().expect("a sound lie").status {
            let mut status = decode(&reply.status).expect("the status of an honest node");
            let mut problems = decode(&reply.problems).expect("the problems of an honest node");
            lie(&mut status, &mut problems);
            reply.problems = encode(&problems).into();
            reply.status = encode(&status).into();
        }
        Ok(Response::new(reply))
    }
    async fn explain(&self, request: Request<Call>) -> Answer<ExplainReply> {
        Ok(Response::new(self.honest().explain(request.into_inner()).await?.into_inner()))
    }
    async fn doctor(&self, request: Request<Call>) -> Answer<DoctorReply> {
        Ok(Response::new(self.honest().doctor(request.into_inner()).await?.into_inner()))
    }
    async fn read_policies(&self, request: Request<Call>) -> Answer<PoliciesReply> {
        let call = request.into_inner();
        self.conduct(&call, self.honest().read_policies(call.clone())).await.map(Response::new)
    }
    async fn audit(&self, request: Request<Call>) -> Answer<AuditReply> {
        let mut reply = self.honest().audit(request.into_inner()).await?.into_inner();
        if let Some(answer) = falsified(&reply.answer, self.telling.lies.lock().expect("a sound lie").history) {
            reply.answer = answer.into();
            self.telling.told.fetch_add(1, Ordering::SeqCst);
        }
        Ok(Response::new(reply))
    }
    async fn show_blame(&self, request: Request<Call>) -> Answer<BlameReply> {
        Ok(Response::new(self.honest().show_blame(request.into_inner()).await?.into_inner()))
    }
    async fn query(&self, request: Request<QueryCall>) -> Answer<QueryReply> {
        let query = request.into_inner();
        let mut reply = self.conduct(&query.call.clone().unwrap_or_default(), self.honest().query(query)).await?;
        let lies = self.telling.lies.lock().expect("a sound lie");
        if let Some(answer) = lies.query.as_ref().and_then(|lie| lie(&reply.answer)) {
            reply.answer = answer.into();
            self.telling.told.fetch_add(1, Ordering::SeqCst);
        }
        Ok(Response::new(reply))
    }
    async fn read_events(&self, request: Request<Call>) -> Answer<EventsReply> {
        Ok(Response::new(self.honest().read_events(request.into_inner()).await?.into_inner()))
    }
}
