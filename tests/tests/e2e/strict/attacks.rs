//! An attacker who has the scalar of every identity. Each attack must work on a cluster that is not strict.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Name, NodeId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::strict::{Strictness, forging_identity, is_unvouched};
use symbolon_protocol::peer::WorkCall;
use symbolon_protocol::request::{Action, Grant, Role, SignedRequest};
use symbolon_protocol::wire::encode;
use symbolon_rpc::strict::ALPN_STRICT;
use symbolon_rpc::tls;
use symbolon_rpc::v1::SignReply;
use symbolon_tests::hostile::{Hostile, certify, sign_raw};
use symbolon_tests::liar::{Liar, Lies};
use symbolon_tests::{Cluster, Raw, body, signature_of};
use tokio::io::{AsyncBufReadExt as _, BufReader, copy, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::strict_cluster;

/// Whether an attack works, on a cluster that is not strict and on one that is.
type Attack = fn(&Cluster) -> bool;

#[test]
fn no_attack_that_works_on_another_cluster_works_on_a_strict_one() {
    for cluster in [Cluster::start(3), strict_cluster()] {
        cluster.release_key(2);
        check_attacks(&cluster, Strictness::of(cluster.genesis()));
    }
}

/// Every attack on the key `release` and its cluster works unless that is strict.
pub(super) fn check_attacks(cluster: &Cluster, strictness: Strictness) {
    let attacks: [(&str, Attack); 4] = [
        ("a forged request", forges_a_request),
        ("a relay", relays_a_client),
        ("a forged certificate", forges_a_certificate),
        ("a forged peer", speaks_as_a_peer),
    ];
    for (name, attack) in attacks {
        assert_eq!(attack(cluster), !strictness.is_strict(), "{name}; strictness: {strictness:?}");
    }
}

fn new_administrator(cluster: &Cluster, signer: &Identity) -> SignedRequest {
    let grant = Grant { role: Role::Admin, keys: "*".to_owned() };
    let key = Identity::from_seed(&[66; 32]).public();
    let action = Action::AddClient { name: Name::new("intruder").unwrap(), key, grant };
    SignedRequest::sign(&body(cluster.genesis(), signer, action), signer)
}

fn forges_a_request(cluster: &Cluster) -> bool {
    let forger = forging_identity(&cluster.administrator());
    let mut raw = Raw::connect(cluster.genesis(), &cluster.endpoint(1));
    let request = new_administrator(cluster, &forger);
    let Err(refusal) = raw.order(&request) else { return true };
    assert!(is_unvouched(&refusal), "{refusal}");
    raw.vouch(cluster.genesis(), &forger, &request);
    // A read does not enter the log, so only the node's door can refuse it.
    let show = Action::ShowKey { name: Name::new("release").unwrap() };
    let read = SignedRequest::sign(&body(cluster.genesis(), &forger, show), &forger);
    raw.order(&request).is_ok() || raw.show_key(&read).is_ok()
}

/// Ends TLS in a node's name, and passes on every byte, also the node's voucher for its own connection.
async fn relay(listener: TcpListener, identity: Identity, node: String, has_read_client: Arc<AtomicBool>) {
    let mut server = tls::client_server_config(&identity).unwrap();
    Arc::make_mut(&mut server).alpn_protocols.push(ALPN_STRICT.to_vec());
    while let Ok((near, _)) = listener.accept().await {
        let near = TlsAcceptor::from(Arc::clone(&server)).accept(near).await.unwrap();
        let mut client = tls::client_config(tls::only([identity.public()])).unwrap();
        Arc::make_mut(&mut client).alpn_protocols = vec![near.get_ref().1.alpn_protocol().unwrap().to_vec()];
        let name = ServerName::try_from(tls::SERVER_NAME).unwrap();
        let far = TlsConnector::from(client).connect(name, TcpStream::connect(&node).await.unwrap()).await.unwrap();
        let (from_client, mut to_client) = split(near);
        let (mut from_node, mut to_node) = split(far);
        tokio::spawn(async move { copy(&mut from_node, &mut to_client).await });
        let has_read_client = Arc::clone(&has_read_client);
        tokio::spawn(async move {
            let mut from_client = BufReader::new(from_client);
            has_read_client.fetch_or(!from_client.fill_buf().await?.is_empty(), Ordering::SeqCst);
            copy(&mut from_client, &mut to_node).await
        });
    }
}

fn relays_a_client(cluster: &Cluster) -> bool {
    let runtime = Runtime::new().unwrap();
    let address = cluster.free_address();
    let listener = runtime.block_on(TcpListener::bind(&address)).unwrap();
    let has_read_client = Arc::default();
    let forger = forging_identity(&cluster.identity(1));
    runtime.spawn(relay(listener, forger, cluster.endpoint(1), Arc::clone(&has_read_client)));
    let status = cluster.cli().endpoints(&[address]).call(&["status", "--timeout", "3"]);
    // A client that has followed a link goes on to the members' own addresses.
    if status.code != 0 {
        status.says("does not vouch for this connection");
    }
    has_read_client.load(Ordering::SeqCst)
}

/// A node certifies a key of its own in the names of all nodes, and signs with it.
fn forges_a_certificate(cluster: &Cluster) -> bool {
    const MESSAGE: &[u8] = b"for the attacker's key";
    let forgers = [1, 2, 3].map(|node| forging_identity(&cluster.identity(node)));
    let own = Identity::from_seed(&[67; 32]);
    let public_key = *own.public().as_bytes();
    let forge = Arc::new(move |core| {
        certify(CertificateCore { public_key, ..core }, |node: NodeId| &forgers[usize::from(node.get()) - 1])
    });
    let address = cluster.free_address();
    let liar = Liar::start_at(&address, cluster.genesis(), &cluster.identity(3), &cluster.endpoint(3));
    let shown = Arc::new(std::sync::OnceLock::new());
    let certificate = Arc::clone(&shown);
    let signatures = vec![sign_raw(&own, MESSAGE).to_vec().into()];
    liar.tell(Lies {
        key: Some(Box::new(move |mut view| {
            let genuine = view.versions[0].certificate.take().unwrap();
            view.versions[0].certificate = Some(shown.get_or_init(|| forge(genuine.core)).clone());
            view
        })),
        sign: Some(Box::new(move |_, reply| SignReply {
            certificate: encode(certificate.get().unwrap()).into(),
            signatures: signatures.clone(),
            ..reply
        })),
        ..Lies::default()
    });
    let cli = cluster.cli().endpoints(&[address]);
    let signed = cli.feed(MESSAGE, &["sign", "release", "-", "--timeout", "3", "-o", "json"]);
    assert!(liar.told() > 0, "{signed}");
    signed.code == 0 && own.public().verifies_raw(MESSAGE, &signature_of(&signed.json()))
}

fn speaks_as_a_peer(cluster: &Cluster) -> bool {
    let hostile = Hostile::new(cluster.genesis(), &forging_identity(&cluster.identity(2)), 1_000_000);
    hostile.work(NodeId::new(1).unwrap(), &WorkCall::Status).is_ok()
}

#[test]
fn a_strict_cluster_needs_a_vouched_connection_and_its_client_a_vouched_report() {
    let cluster = strict_cluster();
    let administrator = cluster.administrator();
    let request = new_administrator(&cluster, &administrator);
    let mut earlier = Raw::connect_as_released(cluster.genesis(), &cluster.endpoint(1));
    let mut current = Raw::connect(cluster.genesis(), &cluster.endpoint(1));
    [&mut earlier, &mut current].into_iter().for_each(|raw| raw.vouch(cluster.genesis(), &administrator, &request));
    let refusal = earlier.order(&request).unwrap_err();
    assert!(refusal.code == ErrorCode::Unsupported && refusal.message.contains("too old"), "{refusal}");
    current.order(&request).unwrap();

    let address = cluster.free_address();
    let liar = Liar::start_at(&address, cluster.genesis(), &cluster.identity(3), &cluster.endpoint(3));
    let cli = cluster.cli().endpoints(&[address]);
    cli.ok(&["group", "add", "honest", "admin"]);
    liar.tell(Lies { order: Some(|reply| reply.vouchers.clear()), ..Lies::default() });
    cli.ok(&["group", "add", "doubted", "admin"]).says("does not vouch; trying another node");
}
