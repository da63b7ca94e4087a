//! A program that stands where peers expect a node, with its identity, and answers them as it likes.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::BootId;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::wire::{decode, encode};
use symbolon_rpc::strict::Vouching;
use symbolon_rpc::v1::peer_server::{Peer, PeerServer};
use symbolon_rpc::v1::{Frame, Item, PeerHello};
use symbolon_rpc::{serve, tls};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use crate::hostile::Hostile;

/// The number of its start: later than any of the node that it stands for.
const BOOT: u64 = 100;

/// It listens until it is dropped.
pub struct Impostor {
    _runtime: Runtime,
}

impl Impostor {
    /// Listens in the place of the member with this identity, whose node must not run. `answer` is told which start the impostor says it
    /// is; what it has no answer to is refused, and so is all of Raft.
    ///
    /// # Panics
    /// When it cannot listen there.
    pub fn start(
        genesis: &Genesis,
        identity: &Identity,
        answer: impl Fn(BootId, WorkCall) -> Option<WorkAnswer> + Send + Sync + 'static,
    ) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let member = genesis.members.values().find(|member| member.key == identity.public()).expect("a member");
        let members = tls::only(genesis.members.values().map(|member| member.key));
        let config = tls::peer_server_config(identity, members).expect("a TLS configuration");
        let acceptor = serve::Acceptor::new(config, Vouching::of_node(genesis, identity));
        let service = Service { hello: Hostile::new(genesis, identity, BOOT).hello(), answer: Arc::new(answer) };
        let listener = runtime.block_on(TcpListener::bind(&member.peer_address)).expect("the port of a stopped node");
        let limits =
            serve::AcceptLimits { max_connections: 64, max_per_ip: 64, handshake_timeout: Duration::from_secs(5) };
        drop(runtime.spawn(async move {
            let connections = serve::incoming(listener, acceptor, limits);
            serve::server().add_service(PeerServer::new(service)).serve_with_incoming(connections).await
        }));
        Self { _runtime: runtime }
    }
}

struct Service {
    hello: PeerHello,
    answer: Arc<dyn Fn(BootId, WorkCall) -> Option<WorkAnswer> + Send + Sync>,
}

type Frames = Pin<Box<dyn Stream<Item = Result<Frame, Status>> + Send>>;

#[tonic::async_trait]
impl Peer for Service {
    type RaftStream = Frames;
    type WorkStream = Frames;

    async fn raft(&self, _: Request<Streaming<Frame>>) -> Result<Response<Frames>, Status> {
        Err(Status::unavailable("it has no log"))
    }

    async fn work(&self, calls: Request<Streaming<Frame>>) -> Result<Response<Frames>, Status> {
        let hello = self.hello.clone();
        let answer = Arc::clone(&self.answer);
        let boot = decode(&hello.boot).expect("its own start");
        let answered = move |Item { call, payload }| {
            let answer = answer(boot, decode(&payload).expect("a call of an honest node"));
            let answer = answer.unwrap_or_else(|| WorkAnswer::Refused(Refusal::new(ErrorCode::Overloaded, "not now")));
            Item { call, payload: encode(&answer).into() }
        };
        let answers = calls.into_inner().map(move |frame| {
            let frame = frame?;
            Ok(Frame {
                hello: frame.hello.map(|_| hello.clone()),
                items: frame.items.into_iter().map(&answered).collect(),
            })
        });
        Ok(Response::new(Box::pin(answers)))
    }
}
