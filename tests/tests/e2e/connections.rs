//! Connections: their limits, hung nodes, slow name servers, IPv6, and another gRPC library.

use std::io;
use std::net::{Ipv6Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use nix::sys::signal::Signal;
use symbolon_client::{Client, Config, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_rpc::anonymous::{CONNECTIONS, SHARED_BYTES};
use symbolon_rpc::serve::MAX_STREAMS;
use symbolon_rpc::tls;
use symbolon_tests::{Cluster, PATIENCE, Shell, Slot, say, skip, wait_until};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::guides::blocks;

fn client(runtime: &Runtime, cluster: &Cluster, nodes: &[usize]) -> Client {
    let mut config = Config::new(cluster.genesis().clone(), cluster.administrator());
    config.endpoints = nodes.iter().map(|node| cluster.endpoint(*node)).collect();
    config.deadline = PATIENCE;
    runtime.block_on(Client::connect(config)).unwrap()
}

/// An HTTP/2 connection to node 1 that sends no signed request.
struct Anonymous(TlsStream<TcpStream>);

impl Anonymous {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const ACK: u8 = 1;
    const END_HEADERS: u8 = 4;

    async fn connect(cluster: &Cluster) -> Self {
        let config = tls::client_config(tls::only(cluster.genesis().members.values().map(|member| member.key)));
        let tcp = TcpStream::connect(cluster.endpoint(1)).await.unwrap();
        tcp.set_nodelay(true).unwrap();
        let name = tls::SERVER_NAME.try_into().unwrap();
        let mut this = Self(TlsConnector::from(config.unwrap()).connect(name, tcp).await.unwrap());
        this.0.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        this.send(Self::SETTINGS, 0, 0, &[]).await.unwrap();
        this
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> io::Result<()> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        self.0.write_all(&[&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()).await?;
        self.0.flush().await
    }

    /// Opens calls whose message of 1 MiB never arrives.
    async fn start_uploads(&mut self, path: &str, calls: u32) -> io::Result<()> {
        // HPACK: POST, http, and the path as a literal.
        let headers = [&[0x83, 0x86, 0x04, u8::try_from(path.len()).unwrap()], path.as_bytes()].concat();
        for stream in (0..calls).map(|call| 2 * call + 1) {
            self.send(Self::HEADERS, Self::END_HEADERS, stream, &headers).await?;
            self.send(Self::DATA, 0, stream, &[0, 0, 0x10, 0, 0]).await?;
        }
        Ok(())
    }

    /// Succeeds while the connection is open. Answers the node's pings, so that keepalive does not close it.
    async fn ping(&mut self) -> io::Result<()> {
        self.send(Self::PING, 0, 0, &[0; 8]).await?;
        loop {
            let mut head = [0; 9];
            self.0.read_exact(&mut head).await?;
            let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
            self.0.read_exact(&mut payload).await?;
            match (head[3], head[4]) {
                (Self::PING, Self::ACK) => return Ok(()),
                (Self::PING, _) => self.send(Self::PING, Self::ACK, 0, &payload).await?,
                _ => {}
            }
        }
    }
}

fn count_open(runtime: &Runtime, connections: &mut Vec<Anonymous>) -> usize {
    connections.retain_mut(|connection| runtime.block_on(connection.ping()).is_ok());
    connections.len()
}

#[test]
fn unauthenticated_connections_share_one_budget_and_clients_are_still_served() {
    let cluster = Cluster::start(3);
    let runtime = Runtime::new().unwrap();
    cluster.release_key(2);
    let key = Name::new("release").unwrap();
    let early = client(&runtime, &cluster, &[1]);
    let signs = |client: &Client| runtime.block_on(client.sign(&key, &vec![7; 1 << 20])).map(drop).unwrap();
    signs(&early);

    let calls = MAX_STREAMS / 4;
    let paths = ["/symbolon.v1.Symbolon/Sign", "/symbolon.v1.Symbolon/SignStream", "/grpc.health.v1.Health/Check"];
    let mut connections = Vec::new();
    for path in paths.repeat(4) {
        let mut connection = runtime.block_on(Anonymous::connect(&cluster));
        runtime.block_on(connection.start_uploads(path, calls)).unwrap();
        connections.push(connection);
    }
    let fits = SHARED_BYTES / (usize::try_from(calls).unwrap() << 20);
    wait_until("the uploads to fit the budget", PATIENCE, || count_open(&runtime, &mut connections) <= fits);
    assert!(!connections.is_empty(), "only the excess is closed");
    signs(&early);
    signs(&client(&runtime, &cluster, &[1]));

    connections.extend((0..CONNECTIONS + 8).map(|_| runtime.block_on(Anonymous::connect(&cluster))));
    wait_until("the idle connections to fit", PATIENCE, || count_open(&runtime, &mut connections) <= CONNECTIONS);
    signs(&early);
    signs(&client(&runtime, &cluster, &[1]));
    assert!(cluster.log(1).contains("closing unauthenticated connections"));
}

#[test]
fn a_busy_client_keeps_signing_while_one_node_is_stopped() {
    // More than the client has slots.
    const CALLERS: usize = 270;
    let mut cluster = Cluster::start(3);
    let runtime = Runtime::new().unwrap();
    cluster.release_key(2);
    let follower = cluster.leader() % 3 + 1;
    let nodes = [0, 1, 2].map(|step| (follower - 1 + step) % 3 + 1);
    let client = client(&runtime, &cluster, &nodes);
    let key = Name::new("release").unwrap();
    runtime.block_on(client.sign(&key, b"before")).unwrap();

    cluster.signal(follower, Signal::SIGSTOP);
    let signed = Arc::new(AtomicUsize::new(0));
    let shed = Arc::new(Mutex::new(Vec::new()));
    for _ in 0..CALLERS {
        let client = client.starting_at(0);
        let key = key.clone();
        let signed = Arc::clone(&signed);
        let shed = Arc::clone(&shed);
        runtime.spawn(async move {
            match client.sign(&key, b"during").await {
                Ok(_) => drop(signed.fetch_add(1, Ordering::Relaxed)),
                Err(error) if error.code() == ErrorCode::Overloaded => shed.lock().unwrap().push(error),
                Err(_) => {}
            }
        });
    }
    wait_until("half of the callers to get their signature", PATIENCE, || {
        assert_eq!(shed.lock().unwrap().first(), None);
        signed.load(Ordering::Relaxed) >= CALLERS / 2
    });
}

#[test]
fn the_python_example_of_the_manual_connects_across_a_restart() {
    let home = |name| std::env::var_os(name).map(PathBuf::from);
    let cargo = home("CARGO_HOME").or_else(|| Some(home("HOME")?.join(".cargo"))).unwrap();
    let python =
        format!("PYTHONPATH='{}' no_proxy='*' /usr/bin/python3", cargo.join("symbolon-tools/python").display());
    if Shell::offline().run(&format!("{python} -c 'import grpc'")).code != 0 {
        return skip("interop", "connecting with grpcio", "it is not installed");
    }
    let mut cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    std::fs::write(sh.path("example.py"), blocks(Path::new("docs/connecting.md"), "python")).unwrap();
    sh.ok("symbolon cluster ca >symbolon-ca.pem");
    cluster.restart(3);
    let example = |node| format!("{python} example.py {}", cluster.endpoint(node));
    for node in 1..=3 {
        assert_eq!(sh.ok(&example(node)).text(), format!("serving: True\ncluster: {}", cluster.genesis().cluster_id()));
    }

    // A client that pins the identity still gets it, even if it offers P-256 too.
    let pinning =
        format!("openssl s_client -connect {} -servername {} -alpn h2", cluster.endpoint(1), tls::SERVER_NAME);
    assert!(sh.run(&pinning).text().contains("Peer signature type: ed25519"));

    // With only the first member's certificate, the others are strangers.
    sh.ok("sed -i '/END CERTIFICATE/q' symbolon-ca.pem");
    sh.ok(&example(1));
    sh.fails(1, "CERTIFICATE_VERIFY_FAILED", &example(2));
}

/// Delays every lookup of the process, as a silent first name server does.
const SLOW_RESOLVER: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <unistd.h>
int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    sleep(5);
    return real("127.0.0.1", service, hints, found);
}
"#;

#[test]
fn nodes_and_clients_connect_through_a_slow_resolver_and_over_ipv6() {
    let slot = Slot::take();
    let sh = Shell::offline();
    let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    if !has_ipv6 {
        say("this machine has no IPv6 loopback: the first node uses IPv4");
    }
    let literal = if has_ipv6 { "[::1]" } else { "127.0.0.1" };
    std::fs::write(sh.path("slow.c"), SLOW_RESOLVER).unwrap();
    sh.ok("cc -shared -fPIC -o slow.so slow.c -ldl; symbolon identity new --file admin >/dev/null");
    let port = slot.ports(6);
    for (node, host, bind) in [(0, literal, literal), (1, "localhost", "127.0.0.1"), (2, "localhost", "127.0.0.1")] {
        let peer = port + 2 * node;
        let client = port + 2 * node + 1;
        sh.ok(&format!(
            "symbolond init --dir n{node} --name n{node} --peer '{host}:{peer}' --client '{host}:{client}' \
             --peer-bind '{bind}:{peer}' --client-bind '{bind}:{client}'"
        ));
    }
    let admin = sh.ok("symbolon identity show --file admin -o json").json()["public_key"].as_str().unwrap().to_owned();
    sh.ok(&format!(
        "symbolond genesis --name slow --admin admin={admin} --out genesis \
         --enrolment n0/enrolment --enrolment n1/enrolment --enrolment n2/enrolment; tee n{{0,1,2}}/genesis <genesis"
    ));
    let slow = "LD_PRELOAD=$PWD/slow.so";
    let _nodes =
        [0, 1, 2].map(|node| sh.spawn(&format!("{slow} symbolond run --config n{node}/symbolond.toml 2>log{node}")));

    let status = "symbolon --genesis genesis --identity admin --timeout 15 status -o json --endpoints";
    wait_until("the nodes to reach each other", PATIENCE, || {
        let output = sh.run(&format!("{status} '{literal}:{}'", port + 1));
        output.code == 0 && output.json()["nodes"].as_array().unwrap().iter().all(|node| node["reachable"] == true)
    });
    sh.ok(&format!("{slow} {status} localhost:{},localhost:{}", port + 3, port + 5));
}
