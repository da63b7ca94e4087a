//! `--tls`: terminates TLS 1.3 with a key of the cluster, and relays each connection to an upstream server.

mod leaf;

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::Acceptor;
use symbolon_client::tls::{Authority, MAX_HANDSHAKES, ServerKey};
use symbolon_client::{Client, Error, Name};
use symbolon_files::config::address;
use symbolon_files::escape;
use symbolon_protocol::error::Fault;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use self::leaf::Leaf;
use crate::base::audit::{self, Peer};
use crate::base::error::misconfigured;
use crate::base::files::read_chain;
use crate::base::metrics::{METRICS, Outcome, Service, Validity};
use crate::base::{calls, socket};

/// More wait to be accepted.
const MAX_CONNECTIONS: usize = 4096;
/// For the client's part of a handshake, and for connecting upstream.
const TIMEOUT: Duration = Duration::from_secs(10);
/// For a side that reads nothing, or that sends nothing after the other has finished.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
const BUFFER_BYTES: usize = 16 * 1024;

/// Where the proxy's certificate comes from.
pub(crate) struct Source {
    pub(crate) key: Name,
    pub(crate) certificate: PathBuf,
    /// The host names and lifetime of a leaf certificate, if the key is that of a CA.
    pub(crate) leaf: Option<(Vec<String>, Duration)>,
}

/// What signs handshakes.
enum Credential {
    Cluster(Arc<ServerConfig>),
    Leaf(Arc<Leaf>),
}

/// A reading of the certificate.
struct Loaded {
    credential: Credential,
    validity: Option<Validity>,
    /// The result of checking it against the cluster's key.
    checked: Result<(), Error>,
}

impl Source {
    async fn load(&self, client: &Client) -> Result<Loaded, Error> {
        let chain = read_chain(&self.certificate)?;
        let validity = Validity::of_chain(&chain);
        let Some((hosts, lifetime)) = self.leaf.clone() else {
            let key = ServerKey::new(client, &self.key, chain)?;
            let credential = Credential::Cluster(Arc::new(key.server_config()?));
            return Ok(Loaded { credential, validity, checked: key.check().await });
        };
        // Whatever --timeout says, an ECDSA key gets time for its set-up, and any other the library's default deadline.
        let client = client.with_deadline_for(symbolon_client::KeySuite::EcdsaP256);
        let leaf = Arc::new(Leaf::new(Authority::new(&client, &self.key, chain)?, hosts, lifetime));
        let checked = leaf.renew().await;
        leaf.keep_renewed();
        Ok(Loaded { credential: Credential::Leaf(leaf), validity, checked })
    }
}

pub(crate) struct Proxy {
    source: Source,
    credential: watch::Sender<Credential>,
    upstream: String,
    handshake_timeout: Duration,
    /// Makes a burst of handshakes wait, where the key would refuse them.
    signing: Semaphore,
}

impl Proxy {
    pub(crate) async fn new(client: &Client, source: Source, upstream: &str) -> Result<Arc<Self>, Error> {
        let upstream = address(upstream)
            .map_err(|_| misconfigured("--upstream is not HOST:PORT", "give one such as 127.0.0.1:8080"))?;
        let Loaded { credential, validity, checked } = source.load(client).await?;
        match checked {
            Err(error) if error.code().row().fault == Fault::Caller => return Err(error),
            Err(error) => tracing::warn!("cannot check the certificate yet: {}", escape::line(error.message())),
            Ok(()) => {}
        }
        METRICS.set_certificate("tls", validity);
        let credential = watch::Sender::new(credential);
        let signing = Semaphore::new(MAX_HANDSHAKES / 2);
        Ok(Arc::new(Self { source, credential, upstream, handshake_timeout: TIMEOUT + client.deadline(), signing }))
    }

    /// Replaces the certificate, but only with one that the cluster has confirmed.
    pub(crate) async fn reload(&self, client: &Client) -> Result<(), Error> {
        let Loaded { credential, validity, checked } = self.source.load(client).await?;
        checked?;
        METRICS.set_certificate("tls", validity);
        self.credential.send_replace(credential);
        Ok(())
    }

    pub(crate) async fn serve(self: Arc<Self>, listener: TcpListener) {
        let address = listener.local_addr().map(|address| address.to_string()).unwrap_or_default();
        METRICS.register(Service::Tls);
        tracing::info!("listening: --tls on {address}");
        socket::accept_forever(
            MAX_CONNECTIONS,
            || listener.accept(),
            |(stream, peer)| Arc::clone(&self).relay(stream, peer.ip()),
        )
        .await;
    }

    async fn relay(self: Arc<Self>, stream: TcpStream, address: IpAddr) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut connect = Box::pin(self.connect(stream));
        let connected = calls::serve(Service::Tls, Peer::Network { address }, connect.as_mut(), judge).await;
        let (client, mut upstream) = match connected {
            Err(error) if is_hang_up(&error) => return Ok(()),
            connected => connected.map_err(explain)?,
        };
        let (from_client, mut to_client) = tokio::io::split(client);
        let (from_upstream, mut to_upstream) = upstream.split();
        let is_half_closed = AtomicBool::new(false);
        // The response may still come when the request has failed. A failed response ends without `close_notify`.
        let requests = async {
            let _ = pipe(from_client, &mut to_upstream, &is_half_closed).await;
            let _ = to_upstream.shutdown().await;
            Ok(())
        };
        let responses = async {
            pipe(from_upstream, &mut to_client, &is_half_closed).await?;
            timeout(STALL_TIMEOUT, to_client.shutdown()).await?
        };
        let ended = tokio::try_join!(requests, responses).map(drop);
        ended.or_else(|error| if is_hang_up(&error) { Ok(()) } else { Err(error) })
    }

    /// The connections with the client and with the upstream server.
    async fn connect(&self, stream: TcpStream) -> io::Result<(TlsStream<TcpStream>, TcpStream)> {
        audit::note(|entry| {
            entry.set_operation("handshake");
            entry.add_key(&self.source.key);
        });
        let client = timeout(self.handshake_timeout, self.handshake(stream)).await??;
        let connected =
            timeout(TIMEOUT, TcpStream::connect(&self.upstream)).await.unwrap_or_else(|late| Err(late.into()));
        let upstream = connected.map_err(|error| io::Error::other(format!("--upstream {}: {error}", self.upstream)))?;
        upstream.set_nodelay(true)?;
        Ok((client, upstream))
    }

    async fn handshake(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let hello = timeout(TIMEOUT, LazyConfigAcceptor::new(Acceptor::default(), stream)).await??;
        let config = match &*self.credential.borrow() {
            Credential::Cluster(config) => Arc::clone(config),
            Credential::Leaf(leaf) => leaf.config().ok_or_else(|| io::Error::other("there is no valid certificate"))?,
        };
        let permit = self.signing.acquire().await;
        // This signs, unless the client must first retry with another key share.
        let finishing = hello.into_stream(config);
        drop(permit);
        finishing.await
    }
}

/// Copies one direction of a connection to its end.
async fn pipe(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    is_half_closed: &AtomicBool,
) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    let copy = async {
        loop {
            buffer.clear();
            let was_half_closed = is_half_closed.load(Ordering::Relaxed);
            match timeout(STALL_TIMEOUT, from.read_buf(&mut buffer)).await {
                Err(_) if !was_half_closed => {}
                Ok(Ok(0)) => return Ok(()),
                read => {
                    read??;
                    timeout(STALL_TIMEOUT, async { to.write_all(&buffer).await.and(to.flush().await) }).await??;
                }
            }
        }
    };
    let result = copy.await;
    is_half_closed.store(true, Ordering::Relaxed);
    result
}

/// Health checks and impatient clients, which are not worth a line in the log.
fn is_hang_up(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, NotConnected, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionReset | NotConnected | UnexpectedEof)
}

fn judge<T>(connected: &io::Result<T>) -> Option<Outcome> {
    match connected {
        Ok(_) => Some(Outcome::Ok),
        Err(error) => (!is_hang_up(error)).then(|| outcome(error)),
    }
}

/// A handshake fails through no fault of the client if it is not signed, or if there is no certificate or upstream server.
fn outcome(error: &io::Error) -> Outcome {
    let is_unsigned = matches!(error.get_ref().and_then(|inner| inner.downcast_ref()), Some(rustls::Error::Other(_)));
    if is_unsigned || error.kind() == io::ErrorKind::Other { Outcome::Failed } else { Outcome::Refused }
}

fn explain(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::Other(refusal)) => io::Error::other(format!("handshake not signed: {refusal}")),
        Some(rustls::Error::PeerIncompatible(_)) => {
            io::Error::other(format!("clients need TLS 1.3 and Ed25519, or P-256 for such a certificate: {error}"))
        }
        _ if error.kind() == io::ErrorKind::Other => error,
        _ => io::Error::other(format!("handshake failed: {error}")),
    }
}
