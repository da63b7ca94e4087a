//! Outgoing connections: resolving a name, racing its addresses (RFC 8305), and the TLS channel on top.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use symbolon_protocol::identity::PublicKey;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::transport::{Channel, Endpoint, Uri};

use crate::serve::{CONNECTION_WINDOW_BYTES, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, STREAM_WINDOW_BYTES};
use crate::strict::{ALPN_STRICT, Guard, Guarded, Vouching};
use crate::tls::{self, SERVER_NAME};

/// The wait for a name that has never resolved. glibc waits 5 s for each silent name server.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);
/// The wait for a name whose last addresses are known.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);
/// The minimum interval between lookups of one name.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);
/// The head start of each address over the next (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// The most addresses that are tried for one name.
const ADDRESSES: usize = 16;

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

static SYSTEM: LazyLock<Resolver> =
    LazyLock::new(|| Resolver::new(|address| address.to_socket_addrs().map(Iterator::collect)));

/// Runs one lookup per name at a time, and remembers the last good result.
struct Resolver {
    lookup: Arc<Lookup>,
    names: Mutex<HashMap<String, watch::Sender<Resolved>>>,
}

#[derive(Default)]
struct Resolved {
    /// The addresses from the last lookup that succeeded.
    addresses: Vec<SocketAddr>,
    error: Option<String>,
    running: bool,
    finished: Option<Instant>,
}

impl Resolved {
    /// Marks a lookup as running if one is due. Returns whether the caller must start it.
    fn start(&mut self) -> bool {
        let is_due = !self.running && self.finished.is_none_or(|at| at.elapsed() >= LOOKUP_INTERVAL);
        self.running |= is_due;
        is_due
    }

    fn finish(&mut self, result: io::Result<Vec<SocketAddr>>) {
        self.running = false;
        self.finished = Some(Instant::now());
        match result {
            Ok(addresses) if addresses.is_empty() => self.error = Some("the name has no address".to_owned()),
            Ok(addresses) => self.addresses = addresses,
            Err(error) => self.error = Some(error.to_string()),
        }
    }

    fn result(&self) -> io::Result<Vec<SocketAddr>> {
        match &self.error {
            _ if !self.addresses.is_empty() => Ok(self.addresses.clone()),
            Some(error) if !self.running => Err(io::Error::other(error.clone())),
            _ => Err(io::Error::new(io::ErrorKind::TimedOut, "resolving the name timed out")),
        }
    }
}

impl Resolver {
    fn new(lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self { lookup: Arc::new(lookup), names: Mutex::default() }
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let mut state = self.refresh(address);
        let wait = if state.borrow().addresses.is_empty() { RESOLVE_TIMEOUT } else { REFRESH_TIMEOUT };
        let _ = timeout(wait, state.wait_for(|state| !state.running)).await;
        state.borrow().result()
    }

    fn refresh(&self, address: &str) -> watch::Receiver<Resolved> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let state = names.entry(address.to_owned()).or_default();
        if state.send_if_modified(Resolved::start) {
            let lookup = Arc::clone(&self.lookup);
            let address = address.to_owned();
            let shared = state.clone();
            // Not on the runtime's blocking pool: a lookup cannot be cancelled, and would delay the program's exit.
            let thread = std::thread::Builder::new().name("resolver".to_owned()).spawn(move || {
                let result = lookup(&address);
                shared.send_modify(|state| state.finish(result));
            });
            if let Err(error) = thread {
                state.send_modify(|state| state.finish(Err(error)));
            }
        }
        state.subscribe()
    }
}

/// Resolves a node's `host:port`. If the resolver is slow or fails, returns the last good addresses: TLS authenticates
/// the node, so an outdated address can only fail.
///
/// # Errors
/// When the name has never resolved in this process.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    SYSTEM.resolve(address).await
}

/// Connects to the first address that accepts. The caller sets the timeout.
///
/// # Errors
/// The error of the last attempt, when all fail.
pub async fn race(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    race_with(addresses, TcpStream::connect).await
}

async fn race_with<T, F>(addresses: Vec<SocketAddr>, connect: impl Fn(SocketAddr) -> F) -> io::Result<T>
where
    T: Send + 'static,
    F: Future<Output = io::Result<T>> + Send + 'static,
{
    let mut waiting = interleave(addresses).into_iter();
    let mut attempts = JoinSet::new();
    let mut last = io::Error::other("the name has no address");
    loop {
        if let Some(address) = waiting.next() {
            attempts.spawn(connect(address));
        }
        tokio::select! {
            ended = attempts.join_next() => match ended {
                Some(Ok(Ok(connection))) => return Ok(connection),
                Some(Ok(Err(error))) => last = error,
                Some(Err(error)) => last = error.into(),
                None => return Err(last),
            },
            () = sleep(ATTEMPT_DELAY), if !waiting.as_slice().is_empty() => {}
        }
    }
}

/// Alternates between the address families, starting with the resolver's first choice.
fn interleave(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let prefers_v6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, others): (Vec<_>, Vec<_>) = addresses.into_iter().partition(|one| one.is_ipv6() == prefers_v6);
    let pairs = (0..ADDRESSES).flat_map(|at| [preferred.get(at), others.get(at)]);
    pairs.flatten().copied().take(ADDRESSES).collect()
}

/// A channel to `address` (`host:port`) that connects when it is first used, and again after it broke.
///
/// The timeout covers TCP and TLS; [`resolve`] has its own. Call it inside a tokio runtime.
pub fn channel(address: String, config: Arc<ClientConfig>, connect_timeout: Duration) -> Channel {
    observed_channel(address, config, connect_timeout, |_| ())
}

/// A [`channel`] that reports the server's identity for each new connection: after the server has proved it, and before
/// any request is sent.
pub fn observed_channel(
    address: String,
    config: Arc<ClientConfig>,
    connect_timeout: Duration,
    on_connect: impl Fn(PublicKey) + Clone + Send + 'static,
) -> Channel {
    vouched_channel(address, config, None, connect_timeout, on_connect)
}

/// An [`observed_channel`] to a node that must vouch for each connection, if its cluster is strict.
pub fn vouched_channel(
    address: String,
    mut config: Arc<ClientConfig>,
    vouching: Option<Vouching>,
    connect_timeout: Duration,
    on_connect: impl Fn(PublicKey) + Clone + Send + 'static,
) -> Channel {
    if let Some(vouching) = &vouching {
        // The node chooses. A strict one chooses the preambles even if this program has not heard of its switch.
        let offered = &mut Arc::make_mut(&mut config).alpn_protocols;
        offered.retain(|_| !vouching.is_strict());
        offered.push(ALPN_STRICT.to_vec());
    }
    let connector = TlsConnector::from(config);
    let address: Arc<str> = address.into();
    // The address is the connector's business. The scheme is "http" because tonic would want its own TLS for "https".
    Endpoint::from_static("http://symbolon-node")
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let address = Arc::clone(&address);
            let connector = connector.clone();
            let on_connect = on_connect.clone();
            let vouching = vouching.clone();
            async move {
                let mut stream = connect(&address, &connector, connect_timeout).await?;
                let guard = match vouching {
                    Some(vouching) => timeout(connect_timeout, vouching.dial(&mut stream)).await??,
                    None => Guard::default(),
                };
                let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
                on_connect(tls::peer_key(certificates).map_err(io::Error::other)?);
                io::Result::Ok(TokioIo::new(Guarded { stream, guard }))
            }
        }))
}

/// Checks that the node with this identity listens at `address` (`host:port`), for peers or for clients. The connection
/// is closed once the node has proved its key.
///
/// # Errors
/// The connection's error: `TimedOut` after `time_limit`, `InvalidData` or `UnexpectedEof` when something else answers.
pub async fn listens(address: &str, key: PublicKey, time_limit: Duration) -> io::Result<()> {
    let config = tls::client_config(tls::only([key])).map_err(io::Error::other)?;
    timeout(time_limit, connect(address, &TlsConnector::from(config), time_limit)).await?.map(drop)
}

pub(crate) async fn connect(
    address: &str,
    connector: &TlsConnector,
    connect_timeout: Duration,
) -> io::Result<TlsStream<TcpStream>> {
    let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
    let addresses = resolve(address).await?;
    let handshake = async {
        let tcp = race(addresses).await?;
        tcp.set_nodelay(true)?;
        connector.connect(name, tcp).await.map_err(|error| explain(error, address))
    };
    timeout(connect_timeout, handshake).await?
}

/// Says in plain words that a server's identity was rejected. Other errors pass unchanged.
fn explain(error: io::Error, address: &str) -> io::Error {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)) => {
            io::Error::new(error.kind(), format!("the server at {address} has an unexpected identity"))
        }
        _ => error,
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::sync::mpsc;

    use rustls::ServerConfig;
    use rustls::crypto::aws_lc_rs::default_provider;
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use symbolon_protocol::identity::Identity;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::v1::HelloRequest;
    use crate::v1::symbolon_client::SymbolonClient;

    /// The identities that a channel reports of a server that shows one node's certificate and signs with `signer`'s
    /// key.
    async fn observed(shown: &Identity, signer: &Identity) -> Vec<PublicKey> {
        let provider = Arc::new(default_provider());
        let key = provider.key_provider.load_private_key(tls::certificate(signer).unwrap().1).unwrap();
        let pair = SingleCertAndKey::from(CertifiedKey::new(vec![tls::certificate(shown).unwrap().0], key));
        let server = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(server.with_no_client_auth().with_cert_resolver(Arc::new(pair))));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (report, reports) = mpsc::channel();
        let config = tls::client_config(tls::only([shown.public()])).unwrap();
        let channel = observed_channel(address, config, Duration::from_secs(60), move |key| report.send(key).unwrap());
        tokio::spawn(async move { acceptor.accept(listener.accept().await.unwrap().0).await.map(drop) });
        // The server closes the connection after the TLS handshake.
        SymbolonClient::new(channel).hello(HelloRequest::default()).await.unwrap_err();
        reports.try_iter().collect()
    }

    #[tokio::test]
    async fn an_identity_is_reported_only_once_it_is_proved() {
        let [node, other] = [1, 2].map(|seed| Identity::from_seed(&[seed; 32]));
        assert_eq!(observed(&node, &node).await, [node.public()]);
        assert_eq!(observed(&node, &other).await, []);
    }

    fn addresses(list: &str) -> Vec<SocketAddr> {
        list.split(' ').map(|address| address.parse().unwrap()).collect()
    }

    /// A resolver whose lookups block until the test answers them.
    fn scripted() -> (Resolver, mpsc::Sender<io::Result<Vec<SocketAddr>>>) {
        let (answer, answers) = mpsc::channel();
        let answers = Mutex::new(answers);
        (Resolver::new(move |_| answers.lock().unwrap().recv().unwrap_or(Ok(Vec::new()))), answer)
    }

    /// Waits for the running lookup, and makes the next one due.
    async fn expire(resolver: &Resolver) {
        let state = resolver.names.lock().unwrap().get("node:1").cloned().unwrap();
        state.subscribe().wait_for(|state| !state.running).await.unwrap();
        state.send_modify(|state| state.finished = None);
    }

    #[tokio::test]
    async fn the_last_addresses_outlive_a_silent_or_failing_resolver() {
        let (resolver, answer) = scripted();
        let old = addresses("127.0.0.1:1");
        let new = addresses("127.0.0.2:1");
        answer.send(Err(io::Error::other("no such name"))).unwrap();
        assert_eq!(resolver.resolve("node:1").await.unwrap_err().to_string(), "no such name");
        expire(&resolver).await;
        answer.send(Ok(old.clone())).unwrap();
        let (first, second) = tokio::join!(resolver.resolve("node:1"), resolver.resolve("node:1"));
        assert_eq!((first.unwrap(), second.unwrap()), (old.clone(), old.clone()), "both share one lookup");

        expire(&resolver).await;
        assert_eq!(resolver.resolve("node:1").await.unwrap(), old, "the lookup has not returned");
        answer.send(Ok(new.clone())).unwrap();
        expire(&resolver).await;
        answer.send(Err(io::Error::other("server failure"))).unwrap();
        assert_eq!(resolver.resolve("node:1").await.unwrap(), new, "the late answer was kept");
    }

    #[tokio::test]
    async fn an_address_that_drops_packets_hides_no_other() {
        let connect = |address: SocketAddr| async move {
            match address.port() {
                1 => std::future::pending().await,
                2 => Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
                port => Ok(port),
            }
        };
        assert_eq!(race_with(addresses("127.0.0.1:1 127.0.0.1:2 127.0.0.1:3"), connect).await.unwrap(), 3);
        let refused = race_with(addresses("127.0.0.1:2 [::1]:2"), connect).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn address_families_alternate() {
        let resolved = addresses("[::1]:1 [::1]:2 [::1]:3 127.0.0.1:4");
        assert_eq!(interleave(resolved), addresses("[::1]:1 127.0.0.1:4 [::1]:2 [::1]:3"));
    }
}
