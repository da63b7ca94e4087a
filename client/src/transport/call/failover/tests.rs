//! A client and nodes that answer as they are told.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};

use prost::bytes::Bytes;
use symbolon_protocol::id::{KeyId, RequestId};
use symbolon_protocol::identity::{Identity, Signature};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, ClassRules, KeyClass, RequestBody, VersionSelector};
use symbolon_protocol::state::view::KeyView;
use symbolon_protocol::wire::{decode, encode};
use symbolon_rpc::convert::STATUS_MESSAGE_BYTES;
use symbolon_rpc::serve::{self, AcceptLimits};
use symbolon_rpc::stream::{self, Replies};
use symbolon_rpc::tls;
use symbolon_rpc::v1::symbolon_server::{Symbolon, SymbolonServer};
use symbolon_rpc::v1::{
    AuditReply, BlameReply, Call, DoctorReply, EventsReply, ExplainReply, GenesisReply, GenesisRequest, HelloReply,
    HelloRequest, KeyReply, ListClientsReply, ListKeysReply, ListMembersReply, ListOperationsReply, NumberedCall,
    OrderReply, PoliciesReply, SignCall, SignReply, StatusReply,
};
use tokio::net::{TcpListener, TcpStream};
use tonic::codegen::http::{HeaderMap, HeaderValue};
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status};

use super::*;
use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::base::lock;
use crate::signing::verify::tests::signed;
use crate::transport::connect::config::Config;
use crate::transport::link::rpc::ShowKey;
use crate::trust::tests::{first_link, genesis, name, node, verified};

/// Long enough for whatever a busy machine does.
const PATIENCE: Duration = Duration::from_secs(60);

/// What a node does.
#[derive(Default)]
struct Script {
    /// The hello has headers that cannot be read.
    bad_hello: bool,
    /// A key that is shown has.
    bad_key: bool,
    /// So many streams have, the first ones.
    bad_streams: usize,
    lacks_streams: bool,
    /// How often there is no quorum for what is to be ordered or signed.
    refusals: usize,
    /// The code of those refusals, if it is not `no_quorum`.
    refusal_code: Option<ErrorCode>,
    key: Option<KeyView>,
    outcome: Option<Outcome>,
    signature: Option<Signature>,
    classes: BTreeMap<KeyClass, ClassRules>,
    /// Its refusal to show them.
    refuses: Option<ErrorCode>,
    state_version: u32,
}

#[derive(Clone)]
struct Node {
    script: Arc<Script>,
    /// What it was to order or to sign.
    heard: Arc<Mutex<Vec<RequestBody>>>,
    /// Streams that were opened.
    streams: Arc<AtomicUsize>,
    /// Requests for the list of members.
    member_lists: Arc<AtomicUsize>,
    address: String,
}

impl Node {
    /// Starts the member with this number.
    async fn start(number: u8, script: Script) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let node = Self {
            script: Arc::new(script),
            heard: Arc::default(),
            streams: Arc::default(),
            member_lists: Arc::default(),
            address,
        };
        let config = tls::client_server_config(&Identity::from_seed(&[number; 32])).unwrap();
        let limits = AcceptLimits { max_connections: 16, max_per_ip: 16, handshake_timeout: PATIENCE };
        let connections = serve::incoming(
            listener,
            serve::Acceptor::new(config, symbolon_rpc::strict::Vouching::of_genesis(&genesis())),
            limits,
        );
        let service = SymbolonServer::new(node.clone());
        tokio::spawn(serve::server().add_service(service).serve_with_incoming(connections));
        node
    }

    fn work<T>(&self, call: Call, reply: T) -> Answer<T> {
        let mut heard = lock(&self.heard);
        heard.push(decode(&call.body).unwrap());
        if heard.len() > self.script.refusals {
            return Ok(Response::new(reply));
        }
        Err(convert::to_status(&Refusal::new(self.script.refusal_code.unwrap_or(ErrorCode::NoQuorum), "nobody leads")))
    }

    fn ids(&self) -> Vec<RequestId> {
        lock(&self.heard).iter().map(|body| body.request_id).collect()
    }
}

type Answer<T> = Result<Response<T>, Status>;

/// A status whose details are no base64: the library below panics when it reads it.
fn unreadable() -> Status {
    let mut headers = HeaderMap::new();
    headers.insert("grpc-status-details-bin", HeaderValue::from_static("!"));
    Status::with_metadata(Code::Internal, "why", MetadataMap::from_headers(headers))
}

#[tonic::async_trait]
impl Symbolon for Node {
    async fn hello(&self, _: Request<HelloRequest>) -> Answer<HelloReply> {
        if self.script.bad_hello {
            return Err(unreadable());
        }
        let cluster_id = Bytes::copy_from_slice(genesis().cluster_id().as_bytes());
        Ok(Response::new(HelloReply {
            oldest: 1,
            newest: 1,
            cluster_id,
            time_ms: now_ms(),
            release: String::new(),
            state_version: self.script.state_version,
        }))
    }
    async fn show_genesis(&self, _: Request<GenesisRequest>) -> Answer<GenesisReply> {
        Err(Status::unimplemented(""))
    }
    async fn query(&self, _: Request<symbolon_rpc::v1::QueryCall>) -> Answer<symbolon_rpc::v1::QueryReply> {
        Err(Status::unimplemented(""))
    }
    async fn order(&self, request: Request<Call>) -> Answer<OrderReply> {
        let outcome = self.script.outcome.as_ref().map(encode).unwrap_or_default();
        self.work(request.into_inner(), OrderReply { index: 7, outcome: outcome.into(), ..Default::default() })
    }
    async fn sign(&self, request: Request<SignCall>) -> Answer<SignReply> {
        let signatures = self.script.signature.iter().map(|one| Bytes::copy_from_slice(one.as_bytes()));
        let reply = SignReply {
            signatures: signatures.collect(),
            version: 1,
            epoch: 1,
            coordinator: 1,
            holders: vec![1, 2],
            attempts: 1,
            ..SignReply::default()
        };
        self.work(request.into_inner().call.unwrap(), reply)
    }
    type SignStreamStream = Replies;
    async fn sign_stream(&self, request: Request<tonic::Streaming<NumberedCall>>) -> Answer<Replies> {
        if self.script.lacks_streams {
            return Err(Status::unimplemented(""));
        }
        if self.streams.fetch_add(1, Ordering::SeqCst) < self.script.bad_streams {
            return Err(unreadable());
        }
        let node = self.clone();
        stream::answer(request, move |call| {
            let node = node.clone();
            async move { Symbolon::sign(&node, Request::new(call)).await.map(Response::into_inner) }
        })
    }
    async fn show_key(&self, _: Request<Call>) -> Answer<KeyReply> {
        if self.script.bad_key {
            return Err(unreadable());
        }
        let key = self.script.key.as_ref().map(encode).unwrap_or_default();
        Ok(Response::new(KeyReply { index: 3, key: key.into(), time_ms: 4, ..Default::default() }))
    }
    async fn list_keys(&self, _: Request<Call>) -> Answer<ListKeysReply> {
        Err(Status::unimplemented(""))
    }
    async fn read_events(&self, _: Request<Call>) -> Answer<EventsReply> {
        Err(Status::unimplemented(""))
    }
    async fn list_clients(&self, _: Request<Call>) -> Answer<ListClientsReply> {
        Err(Status::unimplemented(""))
    }
    async fn list_members(&self, _: Request<Call>) -> Answer<ListMembersReply> {
        self.member_lists.fetch_add(1, Ordering::SeqCst);
        Err(Status::unimplemented(""))
    }
    async fn list_operations(&self, _: Request<Call>) -> Answer<ListOperationsReply> {
        Err(Status::unimplemented(""))
    }
    async fn status(&self, _: Request<Call>) -> Answer<StatusReply> {
        Err(Status::unimplemented(""))
    }
    async fn explain(&self, _: Request<Call>) -> Answer<ExplainReply> {
        Err(Status::unimplemented(""))
    }
    async fn doctor(&self, _: Request<Call>) -> Answer<DoctorReply> {
        Err(Status::unimplemented(""))
    }
    async fn read_policies(&self, _: Request<Call>) -> Answer<PoliciesReply> {
        self.script.refuses.map_or(Ok(()), |code| Err(convert::to_status(&Refusal::new(code, "why"))))?;
        Ok(Response::new(PoliciesReply { index: 3, answer: encode(&self.script.classes).into() }))
    }
    async fn audit(&self, _: Request<Call>) -> Answer<AuditReply> {
        Err(Status::unimplemented(""))
    }
    async fn show_blame(&self, _: Request<Call>) -> Answer<BlameReply> {
        Err(Status::unimplemented(""))
    }
}

/// A client that asks these nodes in this order, and what it reports.
async fn client(nodes: &[&Node]) -> (Client, Arc<Mutex<Vec<Refusal>>>) {
    let reports = Arc::new(Mutex::new(Vec::new()));
    let told = Arc::clone(&reports);
    let mut config = Config::new(genesis(), Identity::from_seed(&[99; 32]));
    config.endpoints = nodes.iter().map(|node| node.address.clone()).collect();
    config.report = Some(Arc::new(move |refusal: &Refusal| lock(&told).push(refusal.clone())));
    (Client::connect(config).await.unwrap(), reports)
}

/// The key `release`, whose id is [50; 32]. Its certificate has random parts, which all nodes must share.
fn release() -> KeyView {
    static VIEW: LazyLock<KeyView> = LazyLock::new(|| verified(50, KeyState::Active).view);
    VIEW.clone()
}

#[tokio::test]
async fn headers_that_cannot_be_read_end_the_call_and_nothing_else() {
    let good = Node::start(2, Script { key: Some(release()), ..Script::default() }).await;
    let third = Node::start(3, Script { key: Some(release()), ..Script::default() }).await;
    for (bad_hello, bad_key) in [(true, false), (false, true)] {
        let bad = Node::start(1, Script { bad_hello, bad_key, ..Script::default() }).await;
        let (both, reports) = client(&[&bad, &good, &third]).await;
        assert!(both.show_key(&name("release")).await.unwrap().current().is_some());
        let told = Vec::from_iter(lock(&reports).drain(..).filter(|one| one.code == ErrorCode::BadCertificate));
        assert!(told.len() == 1 && told.iter().all(|one| one.message.starts_with("node node1 (")), "{told:?}");
        let (alone, _) = client(&[&bad]).await;
        let error = alone.show_key(&name("release")).await.unwrap_err();
        assert_eq!(error.code(), ErrorCode::BadCertificate, "{error}");
    }
}

#[tokio::test]
async fn an_unknown_node_is_asked_for_members_after_each_round_without_an_answer() {
    let unknown = Node::start(9, Script::default()).await;
    // This endpoint closes every connection, and records how often the unknown node had been asked by then.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closing = Node { address: listener.local_addr().unwrap().to_string(), ..unknown.clone() };
    let asked_by_round = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&asked_by_round);
    let member_lists = Arc::clone(&unknown.member_lists);
    tokio::spawn(async move {
        while let Ok(_connection) = listener.accept().await {
            lock(&record).push(member_lists.load(Ordering::SeqCst));
        }
    });

    let (client, _) = client(&[&closing, &unknown]).await;
    let error = client.show_key(&name("release")).await.unwrap_err();
    assert_eq!(error.code(), ErrorCode::Unreachable, "{error}");
    let lists = unknown.member_lists.load(Ordering::SeqCst);
    assert_eq!(*lock(&asked_by_round), Vec::from_iter(0..lists));
    assert_ne!(lists, 0);
}

#[tokio::test]
async fn an_unknown_node_is_not_asked_while_a_member_answers() {
    let unknown = Node::start(9, Script::default()).await;
    let outcome = Some(Outcome::Refused(Refusal::new(ErrorCode::WrongState, "why")));
    let script = || Script { key: Some(release()), outcome: outcome.clone(), refusals: 2, ..Script::default() };
    let member = Node::start(1, script()).await;
    let (client, _) = client(&[&unknown, &member, &Node::start(2, script()).await]).await;
    assert_eq!(client.suspend_key(&name("release"), None).await.unwrap_err().code(), ErrorCode::WrongState);
    assert_eq!((member.ids().len(), unknown.member_lists.load(Ordering::SeqCst)), (3, 0));
}

#[tokio::test]
async fn an_unknown_node_is_asked_only_while_it_accepts_connections() {
    let unknown = Node::start(9, Script::default()).await;
    // This endpoint forwards two connections to the unknown node, and closes the later ones.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = Node { address: listener.local_addr().unwrap().to_string(), ..unknown.clone() };
    tokio::spawn(async move {
        for _ in 0..2 {
            let (mut front, _) = listener.accept().await.unwrap();
            let mut back = TcpStream::connect(&unknown.address).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut front, &mut back).await });
        }
        while listener.accept().await.is_ok() {}
    });

    let (client, _) = client(&[&proxy]).await;
    let link = client.links().first().cloned().unwrap();
    let earlier = Instant::now();
    link.identify(&genesis().cluster_id(), PATIENCE).await;
    link.forget_unknown_identity(earlier);
    assert!(link.has_unknown_identity(), "a probe that began earlier must not erase the rejection");
    client.follow_at_unknown_nodes().await;
    assert_eq!((proxy.member_lists.load(Ordering::SeqCst), link.has_unknown_identity()), (1, true));
    client.follow_at_unknown_nodes().await;
    assert_eq!((proxy.member_lists.load(Ordering::SeqCst), link.has_unknown_identity()), (1, false));
}

#[tokio::test]
async fn a_call_uses_the_membership_that_a_concurrent_call_found() {
    let moved = Node::start(1, Script::default()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closing = Node { address: listener.local_addr().unwrap().to_string(), ..moved.clone() };
    let (client, _) = client(&[&closing]).await;
    let action = Action::MoveMember { id: node(1), peer_address: "node1:1".to_owned(), client_address: moved.address };
    let (_, request) = client.sign_request("raw", action.into(), (None, VersionSelector::All), Vec::new()).unwrap();

    // The new address becomes known while the call waits at the old one.
    let concurrent = client.starting_at(0);
    tokio::spawn(async move {
        while let Ok(_connection) = listener.accept().await {
            concurrent.trust().follow(vec![first_link(request.clone())]).unwrap();
            concurrent.update_links();
        }
    });
    assert_eq!(client.call(ShowKey(Call::default()), |reply| Ok(reply.index)).await, Ok(3));
}

#[tokio::test]
async fn the_words_of_a_node_are_cut() {
    let refused = |bytes| Some(Outcome::Refused(Refusal::new(ErrorCode::WrongState, "w".repeat(bytes))));
    for (bytes, expected) in
        [(STATUS_MESSAGE_BYTES, STATUS_MESSAGE_BYTES), (STATUS_MESSAGE_BYTES + 1, STATUS_MESSAGE_BYTES)]
    {
        let script = Script { key: Some(release()), outcome: refused(bytes), ..Script::default() };
        let (client, _) = client(&[&Node::start(1, script).await]).await;
        let error = client.suspend_key(&name("release"), None).await.unwrap_err();
        assert_eq!((error.code(), error.message().len()), (ErrorCode::WrongState, expected));
    }
}

#[tokio::test]
async fn a_key_that_is_not_certified_is_neither_used_nor_changed() {
    let changed = Some(Outcome::KeyChanged { key: KeyId::from_bytes([50; 32]), versions: Vec::new() });
    let good = Node::start(1, Script { key: Some(release()), outcome: changed, ..Script::default() }).await;
    // Nothing is taken away by it, so nobody has to prove how far that is known.
    assert!(client(&[&good]).await.0.resume_key(&name("release"), None).await.is_ok());
    assert_eq!(good.ids().len(), 1);

    // The id of another key under this one's name, without the certificate that would give the lie away.
    let mut key = KeyView { id: KeyId::from_bytes([51; 32]), current: None, ..release() };
    key.versions.iter_mut().for_each(|version| version.certificate = None);
    let liar = Node::start(1, Script { key: Some(key), ..Script::default() }).await;
    let (client, _) = client(&[&liar]).await;
    let release = name("release");
    for error in [
        client.sign(&release, b"a message").await.map(drop).unwrap_err(),
        client.suspend_key(&release, None).await.map(drop).unwrap_err(),
        client.revoke_key(&release, None, "why").await.map(drop).unwrap_err(),
        client.destroy_key(&release, None, &release, Duration::ZERO).await.map(drop).unwrap_err(),
    ] {
        assert_eq!(error.code(), ErrorCode::WrongState, "{error}");
    }
    assert!(liar.ids().is_empty());
}

#[tokio::test]
async fn each_round_has_another_request_for_signatures() {
    let (message, signature) = signed(50, b"payload");
    let script = |refusals| Script { refusals, key: Some(release()), signature: Some(signature), ..Script::default() };
    let first = Node::start(1, script(9)).await;
    let second = Node::start(2, Script { lacks_streams: true, ..script(2) }).await;
    let (client, _) = client(&[&first, &second]).await;
    let outcome = client.sign(&name("release"), &message).await.unwrap();
    let asked = second.ids();
    assert_eq!(asked.iter().collect::<BTreeSet<_>>().len(), 3, "{asked:?}");
    assert_eq!(first.ids(), asked, "in one round everybody gets the same");
    assert_eq!(asked.last(), Some(&outcome.request_id));
}

#[tokio::test]
async fn after_a_lone_refusal_the_next_call_begins_at_another_node() {
    let (message, signature) = signed(50, b"payload");
    let script = |refusals| Script { refusals, key: Some(release()), signature: Some(signature), ..Script::default() };
    let refuser = Node::start(1, Script { refusal_code: Some(ErrorCode::BelowThreshold), ..script(9) }).await;
    let busy = Node::start(2, script(1)).await;
    let (client, _) = client(&[&refuser, &busy]).await;
    assert_eq!(client.sign(&name("release"), &message).await.unwrap_err().code(), ErrorCode::BelowThreshold);
    client.sign(&name("release"), &message).await.unwrap();
    assert_eq!((refuser.ids().len(), busy.ids().len()), (1, 2));
}

#[tokio::test]
async fn requests_share_a_stream_and_another_follows_one_that_broke() {
    let (message, signature) = signed(50, b"payload");
    let script = Script { bad_streams: 1, key: Some(release()), signature: Some(signature), ..Script::default() };
    let node = Node::start(1, script).await;
    let (client, reports) = client(&[&node]).await;
    let client = client.with_deadline(PATIENCE);
    let key = name("release");
    client.sign(&key, &message).await.unwrap();
    assert!(lock(&reports).iter().any(|report| report.code == ErrorCode::BadCertificate));
    futures::future::try_join_all((0..300).map(|_| client.sign(&key, &message))).await.unwrap();
    assert_eq!((node.ids().len(), node.streams.load(Ordering::SeqCst)), (301, 2));
}

#[tokio::test]
async fn an_ordered_request_stays_the_same() {
    let changed = Some(Outcome::KeyChanged { key: KeyId::from_bytes([50; 32]), versions: Vec::new() });
    let script = Script { refusals: 2, key: Some(release()), outcome: changed, ..Script::default() };
    let node = Node::start(1, script).await;
    let change = client(&[&node]).await.0.resume_key(&name("release"), None).await.unwrap();
    assert_eq!(node.ids(), [change.request_id; 3]);
}

fn made_up_classes() -> BTreeMap<KeyClass, ClassRules> {
    BTreeMap::from([(KeyClass::Master, ClassRules::built_in(KeyClass::Dek))])
}

#[tokio::test]
async fn a_read_is_what_a_majority_says_and_the_liar_is_named() {
    let answering = |classes| Script { classes, ..Script::default() };
    let refusing = |code| Script { refuses: Some(code), ..Script::default() };
    let denied = ErrorCode::PermissionDenied;
    for (lie, truth, expected) in [
        (answering(made_up_classes()), None, Ok(BTreeMap::new())),
        (answering(made_up_classes()), Some(denied), Err(denied)),
        (refusing(denied), None, Ok(BTreeMap::new())),
        (refusing(ErrorCode::NotFound), Some(denied), Err(denied)),
    ] {
        let honest = |number| Node::start(number, Script { refuses: truth, ..Script::default() });
        let (client, reports) = client(&[&Node::start(1, lie).await, &honest(2).await, &honest(3).await]).await;
        assert_eq!(client.classes().await.map_err(|error| error.code()), expected);
        let named = Vec::from_iter(lock(&reports).iter().map(|report| report.details.get("node").cloned()));
        assert_eq!(named, [Some(Detail::Text("node1".to_owned()))]);
    }
}

#[tokio::test]
async fn only_a_majority_can_say_that_a_read_is_unknown() {
    let older = |number| Node::start(number, Script { refuses: Some(ErrorCode::VersionUnknown), ..Script::default() });
    let newer = |number| Node::start(number, Script::default());
    let (mostly_older, reports) = client(&[&newer(1).await, &older(2).await, &older(3).await]).await;
    assert_eq!(mostly_older.classes().await.unwrap_err().code(), ErrorCode::VersionUnknown);
    assert!(lock(&reports).is_empty(), "the upgraded node is no liar");
    let (mostly_newer, _) = client(&[&older(1).await, &newer(2).await, &newer(3).await]).await;
    assert!(mostly_newer.classes().await.is_ok());
    let (split, _) = client(&[&older(1).await, &newer(2).await]).await;
    assert_eq!(split.with_deadline(SLOW).classes().await.unwrap_err().code(), ErrorCode::NoQuorum);
}

#[tokio::test]
async fn one_node_is_believed_only_if_no_other_can_be_connected_to() {
    let liar = Node::start(1, Script { classes: made_up_classes(), ..Script::default() }).await;
    let (alone, reports) = client(&[&liar, &liar]).await;
    assert_eq!(alone.classes().await.unwrap(), made_up_classes());
    assert!(lock(&reports).iter().any(|report| report.details.contains_key(crate::UNCONFIRMED)));

    let behind = Node::start(2, Script { refuses: Some(ErrorCode::NotFresh), ..Script::default() }).await;
    let honest = Node::start(2, Script::default()).await;
    for client in [alone.without_fallback(), client(&[&liar, &behind]).await.0, client(&[&liar, &honest]).await.0] {
        let answer = client.with_deadline(SLOW).classes().await;
        assert!(answer.as_ref().is_err_and(Error::is_retryable), "{answer:?}");
    }
}

#[tokio::test]
async fn a_client_that_has_seen_state_version_5_takes_no_change_without_proof() {
    let outcome = Some(Outcome::KeyChanged { key: KeyId::from_bytes([50; 32]), versions: Vec::new() });
    let start = |number, state_version| {
        Node::start(
            number,
            Script { key: Some(release()), outcome: outcome.clone(), state_version, ..Script::default() },
        )
    };
    let resume = async |client: &Client| client.with_deadline(SLOW).resume_key(&name("release"), None).await;
    let (old, _) = client(&[&start(1, 4).await, &start(2, 4).await]).await;
    assert!(resume(&old).await.is_ok());
    let (new, _) = client(&[&start(1, 4).await, &start(2, 5).await, &start(3, 5).await]).await;
    assert!(resume(&new).await.unwrap_err().may_take_effect());

    let state = tempfile::tempdir().unwrap();
    let remembering = async |nodes: &[Node]| {
        let mut config = Config::new(genesis(), Identity::from_seed(&[99; 32]));
        config.endpoints = nodes.iter().map(|node| node.address.clone()).collect();
        config.state = Some(state.path().to_owned());
        Client::connect(config).await.unwrap()
    };
    remembering(&[start(2, 5).await, start(3, 5).await]).await.classes().await.unwrap();
    assert!(resume(&remembering(&[start(1, 4).await]).await).await.unwrap_err().may_take_effect());
}

#[test]
fn an_expired_request_says_how_far_the_clocks_differ() {
    let expired = Refusal::new(ErrorCode::RequestExpired, "the request expired 30 s ago by the clock of this node");
    let behind = with_clocks(expired.clone(), "node1", -90_400);
    assert!(behind.message.ends_with("this machine's clock is 90 s behind that of node1"), "{}", behind.message);
    assert_eq!(behind.details.get("clock_difference_seconds"), Some(&Detail::Number(90)));
    assert!(with_clocks(expired, "node1", 61_000).message.contains("61 s ahead of"));
}
