//! Connections of a strict cluster. Whoever breaks the curve can pass any TLS handshake, so each node also vouches for
//! the connection, after the handshake and before HTTP/2 (`docs/spec/strict.md`, Connections).

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use rustls::{ConnectionCommon, NamedGroup};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::ClusterId;
use symbolon_protocol::identity::{Identity, PublicKey};
use symbolon_protocol::internal::strict::{
    Binding, CommittingKey, End, PREAMBLE_BYTES, SharedScope, Strictness, VoucherScope, vouching_identity,
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{client, server};

use crate::tls::peer_key;

/// The ALPN name of HTTP/2 behind the preambles.
pub const ALPN_STRICT: &[u8] = b"symbolon-strict/1";
const EXPORTER_LABEL: &[u8] = b"EXPORTER-Symbolon-connection";

/// One program's part in the connections of a cluster that is strict, or may become so.
#[derive(Debug, Clone)]
pub struct Vouching {
    cluster: ClusterId,
    scope: SharedScope,
    /// The key of a node. A client vouches for its requests, and not for its connections.
    node: Option<Arc<CommittingKey>>,
    has_met_strict_node: Arc<AtomicBool>,
}

impl Vouching {
    /// A client's part, in a cluster that is strict once `scope` is set.
    #[must_use]
    pub fn of_client(cluster: ClusterId, scope: SharedScope) -> Self {
        Self { cluster, scope, node: None, has_met_strict_node: Arc::default() }
    }

    /// The part of a client that knows only the genesis.
    #[must_use]
    pub fn of_genesis(genesis: &Genesis) -> Self {
        let vouching = Self::of_client(genesis.cluster_id(), SharedScope::default());
        if Strictness::of(genesis).is_strict() {
            vouching.become_strict(&vouching.cluster.into());
        }
        vouching
    }

    /// A node's part.
    #[must_use]
    pub fn of_node(genesis: &Genesis, identity: &Identity) -> Self {
        Self { node: CommittingKey::of(&vouching_identity(identity)).cloned(), ..Self::of_genesis(genesis) }
    }

    /// From now on, here and in every clone, only vouched connections work.
    pub fn become_strict(&self, scope: &VoucherScope) {
        self.scope.get_or_init(|| scope.clone());
    }

    /// The cluster.
    #[must_use]
    pub const fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Whether a node that this or a clone has dialled has chosen the preambles, and so claims to be strict.
    #[must_use]
    pub fn has_met_strict_node(&self) -> bool {
        self.has_met_strict_node.load(Ordering::Relaxed)
    }

    pub(crate) fn is_strict(&self) -> bool {
        self.scope.get().is_some()
    }

    /// Exchanges the preambles of a connection that this program has dialled, if the handshake has chosen them.
    ///
    /// # Errors
    /// If the connection fails, or the cluster is strict and the node does not vouch for it.
    pub async fn dial(&self, stream: &mut client::TlsStream<TcpStream>) -> io::Result<Guard> {
        if stream.get_ref().1.alpn_protocol() != Some(ALPN_STRICT) {
            return self.guard(None);
        }
        let exporter = exporter_of(stream.get_ref().1)?;
        self.has_met_strict_node.store(true, Ordering::Relaxed);
        let node = peer_key(stream.get_ref().1.peer_certificates().unwrap_or_default()).map_err(io::Error::other)?;
        if self.node.is_none() {
            return self.read(stream, node, End::ListeningForClients, exporter).await;
        }
        self.write(stream, End::DiallingPeer, exporter).await?;
        self.read(stream, node, End::ListeningPeer, exporter).await
    }

    /// Exchanges the preambles of a connection that this node has accepted, from a peer or else from a client.
    ///
    /// # Errors
    /// If the connection fails, or the cluster is strict and the peer does not vouch for it.
    pub async fn accept(
        &self,
        stream: &mut server::TlsStream<TcpStream>,
        peer: Option<PublicKey>,
    ) -> io::Result<Guard> {
        if stream.get_ref().1.alpn_protocol() != Some(ALPN_STRICT) {
            // A client may fetch the genesis file this way, or learn that it is too old.
            return if peer.is_none() && self.is_strict() { Ok(Guard::default()) } else { self.guard(None) };
        }
        let exporter = exporter_of(stream.get_ref().1)?;
        let Some(peer) = peer else {
            return self.write(stream, End::ListeningForClients, exporter).await.map(|()| Guard::default());
        };
        self.write(stream, End::ListeningPeer, exporter).await?;
        self.read(stream, peer, End::DiallingPeer, exporter).await
    }

    async fn write(&self, stream: &mut (impl AsyncWrite + Unpin), end: End, exporter: [u8; 32]) -> io::Result<()> {
        let key = self.node.as_ref().ok_or_else(|| io::Error::other("this node's identity has no ML-DSA key"))?;
        let preamble = Binding { cluster: self.cluster, end, exporter }.preamble(key).map_err(io::Error::other)?;
        stream.write_all(&preamble).await?;
        stream.flush().await
    }

    async fn read(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
        node: PublicKey,
        end: End,
        exporter: [u8; 32],
    ) -> io::Result<Guard> {
        let mut bytes = vec![0; PREAMBLE_BYTES];
        stream.read_exact(&mut bytes).await?;
        self.guard(Some(Preamble { node, binding: Binding { cluster: self.cluster, end, exporter }, bytes }))
    }

    fn guard(&self, preamble: Option<Preamble>) -> io::Result<Guard> {
        let mut guard = Guard(Some(Box::new((Arc::clone(&self.scope), preamble))));
        guard.check().map(|()| guard)
    }
}

/// A node's preamble that is not checked yet.
#[derive(Debug)]
struct Preamble {
    node: PublicKey,
    binding: Binding,
    bytes: Vec<u8>,
}

/// Ends a connection as soon as its cluster is known to be strict, unless the other side has vouched for it. The default
/// has nothing left to check.
#[derive(Debug, Default)]
pub struct Guard(Option<Box<(SharedScope, Option<Preamble>)>>);

impl Guard {
    /// Call it before every read and write.
    pub(crate) fn check(&mut self) -> io::Result<()> {
        let Some((shared, preamble)) = self.0.as_deref() else { return Ok(()) };
        let Some(scope) = shared.get() else { return Ok(()) };
        let Some(Preamble { node, binding, bytes }) = preamble else {
            return Err(refused("the other side does not speak the protocol of a strict cluster"));
        };
        if !binding.is_vouched(node, scope, bytes) {
            return Err(refused("the node does not vouch for this connection: something may be relaying it"));
        }
        self.0 = None;
        Ok(())
    }
}

/// A stream that works for as long as its guard allows.
#[derive(Debug)]
pub(crate) struct Guarded<S> {
    pub(crate) stream: S,
    pub(crate) guard: Guard,
}

impl<S: AsyncRead + Unpin> AsyncRead for Guarded<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.guard.check()?;
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Guarded<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.guard.check()?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.guard.check()?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// The value that only the two ends of this handshake know, provided that its key exchange is post-quantum.
fn exporter_of<Side>(connection: &ConnectionCommon<Side>) -> io::Result<[u8; 32]> {
    if connection.negotiated_key_exchange_group().is_none_or(|group| group.name() != NamedGroup::X25519MLKEM768) {
        return Err(refused("a strict cluster takes no other key exchange than X25519MLKEM768"));
    }
    connection.export_keying_material([0; 32], EXPORTER_LABEL, None).map_err(io::Error::other)
}

fn refused(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
