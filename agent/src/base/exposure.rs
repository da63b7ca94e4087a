//! Names the connections that a strict cluster does not protect: those to applications and issuers on other machines,
//! whose TLS may rest on a curve.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};

use hyper::Uri;
use symbolon_files::escape::excerpt;

/// The most connections that are named. Owners choose their own issuers.
const NAMED: usize = 256;

static EXPOSURE: Mutex<Exposure> = Mutex::new(Exposure::new());

struct Exposure {
    is_strict: bool,
    connections: BTreeSet<String>,
}

/// Each method returns the connections to name now.
impl Exposure {
    const fn new() -> Self {
        Self { is_strict: false, connections: BTreeSet::new() }
    }

    fn add(&mut self, connection: Option<String>) -> Option<String> {
        let connection = connection.filter(|_| self.connections.len() < NAMED)?;
        (self.connections.insert(connection.clone()) && self.is_strict).then_some(connection)
    }

    fn become_strict(&mut self) -> Vec<String> {
        if std::mem::replace(&mut self.is_strict, true) { Vec::new() } else { Vec::from_iter(self.connections.clone()) }
    }
}

fn exposure() -> MutexGuard<'static, Exposure> {
    EXPOSURE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn warn(connections: impl IntoIterator<Item = String>) {
    for connection in connections {
        tracing::warn!("the cluster is strict, but whoever breaks the curve may be able to intercept {connection}");
    }
}

fn of_listener(flag: &str, address: SocketAddr) -> Option<String> {
    (!address.ip().is_loopback()).then(|| format!("applications that connect to --{flag} {address}"))
}

fn of_issuer(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    let host = uri.host()?;
    let is_local =
        host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|address: IpAddr| address.is_loopback());
    (!is_local).then(|| format!("the connection to the issuer {}", excerpt(host)))
}

/// Notes that the agent listens for applications.
pub(crate) fn note_listener(flag: &str, address: SocketAddr) {
    warn(exposure().add(of_listener(flag, address)));
}

/// Notes that the agent believes what this URL says about a login.
pub(crate) fn note_issuer(url: &str) {
    warn(exposure().add(of_issuer(url)));
}

/// Notes that the cluster is strict.
pub(crate) fn note_strict() {
    warn(exposure().become_strict());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_strict_cluster_has_each_remote_connection_named_once() {
        let listener = |address: [u8; 4]| of_listener("vault", (address, 8200).into());
        let mut exposure = Exposure::new();
        assert_eq!(exposure.add(listener([0, 0, 0, 0])), None);
        assert_eq!(exposure.add(listener([127, 0, 0, 1])), None);
        assert_eq!(exposure.become_strict(), ["applications that connect to --vault 0.0.0.0:8200"]);
        assert!(exposure.become_strict().is_empty());

        let named = exposure.add(of_issuer("https://login.example.com/keys?secret"));
        assert_eq!(named.as_deref(), Some("the connection to the issuer login.example.com"));
        for url in ["https://login.example.com/other", "http://localhost:1", "http://[::1]/", "https://127.0.0.2"] {
            assert_eq!(exposure.add(of_issuer(url)), None, "{url}");
        }
    }
}
