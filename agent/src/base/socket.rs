//! Listening: on TCP, or on a Unix socket that only its owner, or also its group, can use.

use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use nix::sys::stat::{Mode, umask};
use symbolon_client::Error;
use symbolon_files::escape;
use symbolon_protocol::error::ErrorCode;
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::sync::Semaphore;

use super::error::misconfigured;

/// Connections served at once. More wait to be accepted.
const MAX_CONNECTIONS: usize = 256;
/// Pause after `accept` fails, which means that descriptors or memory ran out.
const ACCEPT_BACKOFF: Duration = Duration::from_secs(1);

/// Who may connect to a Unix socket.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Users {
    Owner,
    Group,
}

/// A listening socket, removed on drop.
pub(crate) struct Socket {
    listener: UnixListener,
    path: PathBuf,
    inode: u64,
}

impl Socket {
    /// Binds with mode 0600, or 0660 for the group. Replaces the socket of a dead agent, but never a live one or another file.
    pub(crate) fn bind(path: &Path, users: Users) -> io::Result<Self> {
        if let Ok(found) = fs::symlink_metadata(path) {
            if !found.file_type().is_socket() {
                return Err(io::Error::other("it exists and is not a socket"));
            }
            match std::os::unix::net::UnixStream::connect(path) {
                Ok(_) => return Err(io::Error::other("another program is listening there")),
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path)?,
                Err(error) => return Err(error),
            }
        }
        // A chmod after binding would leave a moment in which others can connect.
        let before = umask(Mode::from_bits_truncate(if users == Users::Group { 0o117 } else { 0o177 }));
        let listener = UnixListener::bind(path);
        umask(before);
        Ok(Self { listener: listener?, path: std::path::absolute(path)?, inode: fs::metadata(path)?.ino() })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Runs a session for each connection, forever.
    pub(crate) async fn serve<F>(&self, session: impl Fn(UnixStream) -> F)
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        accept_forever(MAX_CONNECTIONS, || self.listener.accept(), |(stream, _)| session(stream)).await;
    }
}

/// The address that a flag names, IPv4 if there is a choice.
pub(crate) async fn resolve(flag: &str, address: &str) -> Result<SocketAddr, Error> {
    let resolved =
        tokio::net::lookup_host(address.trim()).await.ok().and_then(|all| all.min_by_key(SocketAddr::is_ipv6));
    resolved.ok_or_else(|| {
        misconfigured(
            format!("--{flag} {} is not HOST:PORT", escape::excerpt(address)),
            "give one such as 127.0.0.1:8200",
        )
    })
}

pub(crate) async fn listen(address: SocketAddr) -> Result<TcpListener, Error> {
    TcpListener::bind(address).await.map_err(|error| {
        Error::new(ErrorCode::LocalFile, format!("cannot listen on {address}: {error}"))
            .with_hint("choose another address")
    })
}

/// Runs a session for each connection of any listener, at most `limit` at once.
pub(crate) async fn accept_forever<C, A, F>(limit: usize, accept: impl Fn() -> A, session: impl Fn(C) -> F)
where
    A: Future<Output = io::Result<C>>,
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let slots = Arc::new(Semaphore::new(limit));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        match accept().await {
            Ok(connection) => {
                let session = session(connection);
                tokio::spawn(async move {
                    if let Err(error) = session.await {
                        tracing::warn!("connection closed: {}", escape::line(&error.to_string()));
                    }
                    drop(slot);
                });
            }
            Err(error) => {
                tracing::warn!("cannot accept a connection: {error}");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // Another agent may have taken the path since.
        if fs::symlink_metadata(&self.path).is_ok_and(|found| found.ino() == self.inode) {
            let _ = fs::remove_file(&self.path);
        }
    }
}
