//! Connections of a strict cluster. Whoever breaks the curve can pass any TLS handshake, so each node also vouches for
//! the connection, after the handshake and before HTTP/2 (`docs/spec/strict.md`, Connections).

use std::io;
use std::sync::Arc;

use rustls::{ConnectionCommon, NamedGroup};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::ClusterId;
use symbolon_protocol::identity::{Identity, PublicKey};
use symbolon_protocol::internal::strict::{Binding, CommittingKey, End, PREAMBLE_BYTES, Strictness};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::{client, server};

use crate::tls::peer_key;

/// The ALPN name of HTTP/2 behind the preambles.
pub const ALPN_STRICT: &[u8] = b"symbolon-strict/1";
const EXPORTER_LABEL: &[u8] = b"EXPORTER-Symbolon-connection";

/// One program's part in the connections of a strict cluster.
#[derive(Debug, Clone)]
pub struct Vouching {
    cluster: ClusterId,
    /// The key of a node. A client vouches for its requests, and not for its connections.
    node: Option<Arc<CommittingKey>>,
}

impl Vouching {
    /// A client's part. `None` unless the cluster is strict.
    #[must_use]
    pub fn of_client(genesis: &Genesis) -> Option<Self> {
        Strictness::of(genesis).is_strict().then(|| Self { cluster: genesis.cluster_id(), node: None })
    }

    /// A node's part. `None` unless the cluster is strict.
    #[must_use]
    pub fn of_node(genesis: &Genesis, identity: &Identity) -> Option<Self> {
        Some(Self { node: CommittingKey::of(identity).cloned(), ..Self::of_client(genesis)? })
    }

    /// Exchanges the preambles of a connection that this program has dialled.
    ///
    /// # Errors
    /// If the connection fails, or the node does not vouch for it.
    pub async fn dial(&self, stream: &mut client::TlsStream<TcpStream>) -> io::Result<()> {
        let exporter = exporter_of(stream.get_ref().1)?;
        let node = peer_key(stream.get_ref().1.peer_certificates().unwrap_or_default()).map_err(io::Error::other)?;
        if self.node.is_none() {
            return self.read(stream, &node, End::ListeningForClients, exporter).await;
        }
        self.write(stream, End::DiallingPeer, exporter).await?;
        self.read(stream, &node, End::ListeningPeer, exporter).await
    }

    /// Exchanges the preambles of a connection that this node has accepted, from a peer or else from a client.
    ///
    /// # Errors
    /// If the connection fails, or the peer does not vouch for it.
    pub async fn accept(&self, stream: &mut server::TlsStream<TcpStream>, peer: Option<PublicKey>) -> io::Result<()> {
        let exporter = exporter_of(stream.get_ref().1)?;
        let Some(peer) = peer else { return self.write(stream, End::ListeningForClients, exporter).await };
        self.write(stream, End::ListeningPeer, exporter).await?;
        self.read(stream, &peer, End::DiallingPeer, exporter).await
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
        node: &PublicKey,
        end: End,
        exporter: [u8; 32],
    ) -> io::Result<()> {
        let mut preamble = vec![0; PREAMBLE_BYTES];
        stream.read_exact(&mut preamble).await?;
        if (Binding { cluster: self.cluster, end, exporter }).is_vouched(node, &preamble) {
            return Ok(());
        }
        Err(refused("the node does not vouch for this connection: something may be relaying it"))
    }
}

/// The value that only the two ends of this handshake know, provided that its key exchange is post-quantum.
fn exporter_of<Side>(connection: &ConnectionCommon<Side>) -> io::Result<[u8; 32]> {
    if connection.alpn_protocol() != Some(ALPN_STRICT) {
        return Err(refused("the other side does not speak the protocol of a strict cluster"));
    }
    if connection.negotiated_key_exchange_group().is_none_or(|group| group.name() != NamedGroup::X25519MLKEM768) {
        return Err(refused("a strict cluster takes no other key exchange than X25519MLKEM768"));
    }
    connection.export_keying_material([0; 32], EXPORTER_LABEL, None).map_err(io::Error::other)
}

fn refused(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
