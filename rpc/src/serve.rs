//! The server's end of a connection.
//!
//! tonic's accept loop has no handshake timeout and no connection limit, so this one replaces it. It limits connections
//! in total, per address and per identity, and unfinished handshakes.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use rustls::ServerConfig;
use symbolon_protocol::identity::PublicKey;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Sleep, sleep, timeout};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::transport::Server;
use tonic::transport::server::Connected;

use crate::anonymous::{self, Account, Admission, Budget};
pub use crate::connect::{channel, listens};
use crate::strict::{ALPN_STRICT, Guard, Guarded, Vouching};
use crate::tls::{self, ALPN_H2};

/// How long a connection may be idle before an HTTP/2 keepalive ping is sent.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a keepalive ping may go unanswered before the connection is closed.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The HTTP/2 flow-control window of one stream, in bytes.
pub const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// The HTTP/2 flow-control window of one connection, in bytes. It exceeds that of a stream, so that no stream blocks
/// the others.
pub const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

/// The most concurrent connections of one identity on a listener that requires certificates: enough for a peer's two
/// streams, those left from its previous run, and a margin.
const MAX_PER_IDENTITY: usize = 16;

/// The most unfinished TLS handshakes on one listener. Each can buffer a message of 64 KiB.
const MAX_HANDSHAKES: usize = 512;
/// The largest header list of one call, in bytes: gRPC's default.
const HEADER_BYTES: u32 = 8 << 10;

/// Pause after a failed `accept`: out of file descriptors, it would fail again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The length of the HTTP/2 client connection preface, in bytes.
const PREFACE_BYTES: usize = 24;

/// A listener's limits on connections and handshakes.
#[derive(Debug, Clone, Copy)]
pub struct AcceptLimits {
    /// The most concurrent connections, handshakes included. More wait in the kernel's queue.
    pub max_connections: usize,
    /// The most concurrent connections from one IPv4 address or one IPv6 /64, handshakes included. More are closed.
    pub max_per_ip: usize,
    /// The timeout for the TLS handshake, and again for the HTTP/2 connection preface.
    pub handshake_timeout: Duration,
}

/// The remote end of a connection. Handlers find it in `request.extensions()`.
#[derive(Debug, Clone)]
pub struct PeerInfo {
    /// Where the connection comes from.
    pub remote: SocketAddr,
    /// The identity key that the other side proved; none on the listener for clients.
    pub peer: Option<PublicKey>,
    /// Whether this node has vouched for the connection, as in a strict cluster.
    pub is_vouched: bool,
    /// What the connection is charged to until it authenticates.
    pub account: Account,
    /// The permits for streamed requests. All of a connection's streams share them, so opening more streams gains none.
    pub(crate) permits: Arc<Semaphore>,
}

/// How a listener takes a connection: by a TLS handshake and, if either side is strict, by preambles.
#[derive(Clone)]
pub struct Acceptor {
    tls: TlsAcceptor,
    /// With the handshake that prefers the preambles, for when the cluster is strict.
    vouching: Option<(Vouching, TlsAcceptor)>,
}

impl Acceptor {
    /// Until its cluster is strict, a node exchanges preambles only with those who insist, because they know of a switch
    /// that it has missed.
    #[must_use]
    pub fn new(config: Arc<ServerConfig>, vouching: Vouching) -> Self {
        let offering = |protocols: [&[u8]; 2]| {
            let mut config = ServerConfig::clone(&config);
            config.alpn_protocols = protocols.map(<[u8]>::to_vec).into();
            TlsAcceptor::from(Arc::new(config))
        };
        Self { tls: offering([ALPN_H2, ALPN_STRICT]), vouching: Some((vouching, offering([ALPN_STRICT, ALPN_H2]))) }
    }

    async fn accept(&self, tcp: TcpStream) -> io::Result<(Guarded<TlsStream<TcpStream>>, Option<PublicKey>)> {
        tcp.set_nodelay(true)?;
        let strict = self.vouching.as_ref().filter(|(vouching, _)| vouching.is_strict());
        let mut stream = strict.map_or(&self.tls, |(_, tls)| tls).accept(tcp).await?;
        let (_, session) = stream.get_ref();
        let peer = session.peer_certificates().map(tls::peer_key).transpose().map_err(io::Error::other)?;
        let guard = match (session.alpn_protocol(), &self.vouching) {
            (Some(ALPN_H2 | ALPN_STRICT), Some((vouching, _))) => vouching.accept(&mut stream, peer).await?,
            (Some(ALPN_H2), None) => Guard::default(),
            _ => return Err(io::Error::other("the client did not negotiate HTTP/2 (h2)")),
        };
        Ok((Guarded { stream, guard }, peer))
    }
}

impl From<TlsAcceptor> for Acceptor {
    fn from(tls: TlsAcceptor) -> Self {
        Self { tls, vouching: None }
    }
}

/// Accepts connections on `listener`, and yields those whose TLS handshake has finished. The stream yields no errors,
/// and ends only with the runtime; the listener is closed when the stream is dropped.
///
/// Call it inside a tokio runtime.
pub fn incoming(
    listener: TcpListener,
    acceptor: impl Into<Acceptor>,
    limits: AcceptLimits,
) -> impl Stream<Item = io::Result<Conn>> + Send + Unpin {
    let (ready, connections) = mpsc::channel(1);
    tokio::spawn(accept_loop(listener, acceptor.into(), limits, ready));
    ReceiverStream::new(connections)
}

/// Accepts connections as [`incoming`] does, for a listener that asks for no certificate. Each connection is
/// [`anonymous`] until a handler authenticates its [`PeerInfo::account`]. The server needs the [`anonymous::Meter`]
/// layer.
pub fn incoming_anonymous(
    listener: TcpListener,
    acceptor: impl Into<Acceptor>,
    limits: AcceptLimits,
) -> impl Stream<Item = io::Result<Conn>> + Send + Unpin {
    // Handshakes take up to half of the connections, which leaves a quarter to authenticated clients.
    let budget = Budget::new(limits.max_connections.div_ceil(4).min(anonymous::CONNECTIONS));
    incoming(listener, acceptor, limits).map(move |connection| {
        let mut connection = connection?;
        (connection.info.account, connection.admission) = budget.open(source_of(connection.info.remote.ip()));
        Ok(connection)
    })
}

async fn accept_loop(
    listener: TcpListener,
    acceptor: Acceptor,
    limits: AcceptLimits,
    ready: mpsc::Sender<io::Result<Conn>>,
) {
    let slots = Arc::new(Semaphore::new(limits.max_connections.min(Semaphore::MAX_PERMITS)));
    let sources = Sources::new(limits.max_per_ip);
    let mut handshakes = Handshakes::new(limits.max_connections.div_ceil(2).min(MAX_HANDSHAKES));
    let identities = Sources::new(MAX_PER_IDENTITY);
    let handshaker = Handshaker { acceptor, identities, deadline: limits.handshake_timeout, ready: ready.clone() };
    let mut failing = false;
    loop {
        // The slot comes first, so that nothing is accepted that cannot be served.
        let slot = tokio::select! {
            () = ready.closed() => return,
            slot = Arc::clone(&slots).acquire_owned() => slot,
        };
        let Ok(slot) = slot else { return };
        let accepted = tokio::select! {
            () = ready.closed() => return,
            accepted = listener.accept() => accepted,
        };
        let (tcp, remote) = match accepted {
            Ok(accepted) => {
                failing = false;
                accepted
            }
            Err(error) => {
                // Logged once, not twenty times a second.
                if !std::mem::replace(&mut failing, true) {
                    tracing::warn!(%error, "cannot accept connections");
                }
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(source) = sources.enter(source_of(remote.ip())) else {
            tracing::debug!(%remote, "too many connections from this address");
            continue;
        };
        handshakes.begin(handshaker.clone().admit(tcp, remote, slot, source));
    }
}

/// The unfinished handshakes. Beyond `limit` the oldest is aborted, so that silent connections displace each other and
/// not the clients that complete a handshake.
struct Handshakes {
    limit: usize,
    tasks: JoinSet<()>,
    /// The oldest first.
    unfinished: VecDeque<AbortHandle>,
}

impl Handshakes {
    fn new(limit: usize) -> Self {
        Self { limit, tasks: JoinSet::new(), unfinished: VecDeque::new() }
    }

    fn begin(&mut self, handshake: impl Future<Output = ()> + Send + 'static) {
        while self.tasks.try_join_next().is_some() {}
        self.unfinished.retain(|task| !task.is_finished());
        if self.unfinished.len() >= self.limit
            && let Some(oldest) = self.unfinished.pop_front()
        {
            oldest.abort();
        }
        self.unfinished.push_back(self.tasks.spawn(handshake));
    }
}

/// Turns an accepted TCP connection into a TLS connection for the server.
#[derive(Clone)]
struct Handshaker {
    acceptor: Acceptor,
    identities: Arc<Sources<[u8; 32]>>,
    deadline: Duration,
    ready: mpsc::Sender<io::Result<Conn>>,
}

impl Handshaker {
    /// Performs the TLS handshake, applies the limit per identity, and passes the connection to the server.
    async fn admit(self, tcp: TcpStream, remote: SocketAddr, slot: OwnedSemaphorePermit, source: Source<IpAddr>) {
        let (tls, peer) =
            match timeout(self.deadline, self.acceptor.accept(tcp)).await.map_err(io::Error::from).flatten() {
                Ok(done) => done,
                Err(error) => {
                    tracing::debug!(%remote, %error, "connection handshake failed");
                    return;
                }
            };
        // One member must not use up the connections that the others need.
        let identity = peer.map(|peer| self.identities.enter(*peer.as_bytes()));
        if identity.as_ref().is_some_and(Option::is_none) {
            tracing::debug!(%remote, "too many connections from this identity");
            return;
        }
        let preface = Preface { missing: PREFACE_BYTES, deadline: Box::pin(sleep(self.deadline)) };
        let is_vouched = tls.stream.get_ref().1.alpn_protocol() == Some(ALPN_STRICT);
        let permits = Arc::new(Semaphore::new(STREAMED));
        let connection = Conn {
            tls,
            info: PeerInfo { remote, peer, is_vouched, account: Account::default(), permits },
            admission: Admission::Admitted,
            preface: Some(preface),
            _slot: slot,
            _source: source,
            _identity: identity.flatten(),
        };
        // Fails only when the server has stopped.
        let _ = self.ready.send(Ok(connection)).await;
    }
}

/// Counts and limits the open connections of each source address, or of each identity.
#[derive(Debug)]
struct Sources<K> {
    limit: usize,
    open: Mutex<HashMap<K, usize>>,
}

impl<K: Eq + Hash + Copy> Sources<K> {
    fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, open: Mutex::default() })
    }
    fn enter(self: &Arc<Self>, name: K) -> Option<Source<K>> {
        let mut open = self.lock();
        let count = open.get(&name).copied().unwrap_or(0);
        if count >= self.limit {
            return None;
        }
        open.insert(name, count + 1);
        Some(Source { name, sources: Arc::clone(self) })
    }
    fn lock(&self) -> MutexGuard<'_, HashMap<K, usize>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The source that an address counts towards. Whoever has one IPv6 address has the whole /64.
fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() & !u128::from(u64::MAX))),
        v4 @ IpAddr::V4(_) => v4,
    }
}

/// One connection counted for its source, until it is dropped.
#[derive(Debug)]
struct Source<K: Eq + Hash + Copy> {
    name: K,
    sources: Arc<Sources<K>>,
}

impl<K: Eq + Hash + Copy> Drop for Source<K> {
    fn drop(&mut self) {
        let mut open = self.sources.lock();
        match open.get_mut(&self.name) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(open.remove(&self.name)),
        }
    }
}

/// The deadline for the HTTP/2 connection preface. Keepalive pings begin only after the preface.
#[derive(Debug)]
struct Preface {
    missing: usize,
    deadline: Pin<Box<Sleep>>,
}

/// A connection with its handshake done; it holds its slots until it is dropped.
#[derive(Debug)]
pub struct Conn {
    tls: Guarded<TlsStream<TcpStream>>,
    info: PeerInfo,
    admission: Admission,
    preface: Option<Preface>,
    _slot: OwnedSemaphorePermit,
    _source: Source<IpAddr>,
    _identity: Option<Source<[u8; 32]>>,
}

impl Connected for Conn {
    type ConnectInfo = PeerInfo;
    fn connect_info(&self) -> PeerInfo {
        self.info.clone()
    }
}

impl AsyncRead for Conn {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.admission.check(cx)?;
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.tls).poll_read(cx, buf);
        let read = buf.filled().len().saturating_sub(before);
        if let Err(evicted) = self.info.account.charge(read) {
            buf.set_filled(before);
            return Poll::Ready(Err(evicted.into()));
        }
        if let Some(preface) = &mut self.preface {
            preface.missing = preface.missing.saturating_sub(read);
            if preface.missing == 0 {
                self.preface = None;
            } else if polled.is_pending() && preface.deadline.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        polled
    }
}

impl AsyncWrite for Conn {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.admission.check(cx)?;
        Pin::new(&mut self.tls).poll_write(cx, buf)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.admission.check(cx)?;
        Pin::new(&mut self.tls).poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.tls.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.admission.check(cx)?;
        Pin::new(&mut self.tls).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.admission.check(cx)?;
        Pin::new(&mut self.tls).poll_shutdown(cx)
    }
}

/// The most concurrent calls on one connection; further ones wait at the client.
pub const MAX_STREAMS: u32 = 64;
/// The most streamed requests that are in progress at once on one connection.
pub const STREAMED: usize = MAX_STREAMS as usize;

/// A server with the settings of these connections, for [`incoming`]. Without its keepalive a client that vanished
/// would hold its slot for ever.
#[must_use]
pub fn server() -> Server {
    Server::builder()
        .max_concurrent_streams(MAX_STREAMS)
        .http2_max_header_list_size(HEADER_BYTES)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
