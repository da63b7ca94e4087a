//! Finds the primary among a connection's hosts, and logs in. As in libpq, each address has a time limit of its own.

use std::error::Error as _;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustls::ClientConfig;
use symbolon_files::escape::excerpt;
use tokio::net::lookup_host;
use tokio::time::timeout;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::{Client, Config, NoTls};

use super::handshake::Handshake;
use super::postgres::{Password, Session, failed, late};
use crate::engines::error::{Error, ErrorKind, Result};

/// For one address, unless the URL has `connect_timeout`.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// For all addresses together.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);
const CERTIFICATE_HINT: &str =
    "check `tls_ca` and the name of the host, and write the connection again with `password` and `verify_connection`";
const PGBOUNCER_NEEDS_TLS: &str = "SSL required";

pub(super) struct Host {
    pub(super) name: String,
    pub(super) port: u16,
}

/// Where and how to connect. Each list is tried in order.
pub(super) struct Server {
    /// The user, the database and the URL's options.
    pub(super) config: Config,
    pub(super) hosts: Vec<Host>,
    /// `None` is plain TCP.
    pub(super) transports: Vec<Option<ClientConfig>>,
    pub(super) passwords: Vec<Password>,
}

fn unavailable(causes: &[String]) -> Error {
    Error::new(ErrorKind::Unavailable, causes.join("; "))
}

/// The library has no types for its own causes.
fn has_cause(error: &tokio_postgres::Error, text: &str) -> bool {
    error.source().is_some_and(|cause| cause.to_string() == text)
}

fn is_bad_certificate(error: &tokio_postgres::Error) -> bool {
    let of_tls = error.source().and_then(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref());
    matches!(of_tls, Some(rustls::Error::InvalidCertificate(_)))
}

/// Whether the certificate was refused, or the server does not take this user with TLS, or not without.
fn rules_out_transport(error: &tokio_postgres::Error) -> bool {
    let is_refusal = |refusal: &DbError| {
        *refusal.code() == SqlState::INVALID_AUTHORIZATION_SPECIFICATION || refusal.message() == PGBOUNCER_NEEDS_TLS
    };
    is_bad_certificate(error)
        || has_cause(error, "server does not support TLS")
        || error.as_db_error().is_some_and(is_refusal)
}

impl Server {
    pub(super) fn preferring_last(mut self) -> Self {
        self.passwords.reverse();
        self
    }

    /// How long an address may take to answer. The last host gets its turn, also if each before it has two addresses.
    pub(super) fn connect_timeout(&self) -> Duration {
        let share = SEARCH_TIMEOUT / u32::try_from(2 * self.hosts.len().max(1) - 1).unwrap_or(u32::MAX);
        self.config.get_connect_timeout().copied().unwrap_or(ADDRESS_TIMEOUT).min(share)
    }

    /// A new session with the primary, and the password that opened it.
    pub(super) async fn connect(&self) -> Result<(Session, Password)> {
        let search = async {
            let mut causes = Vec::new();
            for host in &self.hosts {
                match self.connect_to(host).await {
                    Ok(found) => return Ok(found),
                    Err(error) if self.hosts.len() == 1 => return Err(error),
                    Err(error) => causes.push(format!("{}:{}: {}", excerpt(&host.name), host.port, error.message)),
                }
            }
            Err(unavailable(&causes))
        };
        timeout(SEARCH_TIMEOUT, search).await.map_err(|_| late())?
    }

    /// Whether some address rules out these transports, and takes one of those of `other`. No password is sent.
    pub(super) async fn reaches_fewer_than(&self, other: &Self) -> bool {
        let search = async {
            for host in &self.hosts {
                for address in self.addresses(host).await.unwrap_or_default() {
                    if self.probe(host, address).await == Some(false) && other.probe(host, address).await == Some(true)
                    {
                        return true;
                    }
                }
            }
            false
        };
        timeout(SEARCH_TIMEOUT, search).await.unwrap_or(false)
    }

    /// Whether a transport leads as far as the password; `None` after a failure that says nothing about that.
    async fn probe(&self, host: &Host, address: SocketAddr) -> Option<bool> {
        for tls in &self.transports {
            match timeout(self.connect_timeout(), open(self.options(host, address), tls.as_ref())).await.ok()? {
                Err(error) if rules_out_transport(&error) => {}
                Err(error) => return has_cause(&error, "password missing").then_some(true),
                Ok(_) => return Some(true),
            }
        }
        Some(false)
    }

    async fn addresses(&self, host: &Host) -> Result<Vec<SocketAddr>> {
        let found =
            timeout(self.connect_timeout(), lookup_host((host.name.as_str(), host.port))).await.map_err(|_| late())?;
        Ok(found.map_err(|error| unavailable(&[format!("the database is unavailable: {error}")]))?.collect())
    }

    async fn connect_to(&self, host: &Host) -> Result<(Session, Password)> {
        self.connect_among(host, self.addresses(host).await?).await
    }

    async fn connect_among(&self, host: &Host, addresses: Vec<SocketAddr>) -> Result<(Session, Password)> {
        let mut causes = Vec::new();
        let turns = u32::try_from(self.hosts.len() * addresses.len()).unwrap_or(u32::MAX);
        let attempt_timeout = self.connect_timeout().min(SEARCH_TIMEOUT / turns.max(1));
        for address in addresses {
            let attempt = async {
                let (session, password) = self.log_in(host, address).await?;
                session.check_writable().await.map(|()| (session, password))
            };
            match timeout(attempt_timeout, attempt).await.unwrap_or_else(|_| Err(late())) {
                Ok(found) => return Ok(found),
                Err(error) => causes.push(error.message),
            }
        }
        causes.dedup();
        Err(unavailable(&causes))
    }

    async fn log_in(&self, host: &Host, address: SocketAddr) -> Result<(Session, Password)> {
        let mut causes = Vec::new();
        for tls in &self.transports {
            let mut is_ruled_out = true;
            // Poolers have their own codes for a wrong password, so any failure leads to the next one.
            for password in &self.passwords {
                let mut config = self.options(host, address);
                config.password(&**password);
                let error = match open(config, tls.as_ref()).await {
                    Ok(client) => return Ok((Session::new(client), password.clone())),
                    Err(error) => error,
                };
                is_ruled_out &= rules_out_transport(&error);
                causes.push(failed(&error).message);
                causes.extend(is_bad_certificate(&error).then(|| CERTIFICATE_HINT.to_owned()));
            }
            // A server gives the same code if LDAP or PAM fails, after it has taken the password.
            if !is_ruled_out
                || !open(self.options(host, address), tls.as_ref())
                    .await
                    .is_err_and(|error| rules_out_transport(&error))
            {
                break;
            }
        }
        causes.dedup();
        Err(unavailable(&causes))
    }

    /// The URL's options for one address. A [`Config`] cannot drop its other hosts.
    fn options(&self, host: &Host, address: SocketAddr) -> Config {
        let url = &self.config;
        let mut config = Config::new();
        config
            .host(&host.name)
            .hostaddr(address.ip())
            .port(address.port())
            .application_name("symbolon-agent")
            .channel_binding(url.get_channel_binding())
            .ssl_negotiation(url.get_ssl_negotiation())
            .keepalives(url.get_keepalives())
            .keepalives_idle(url.get_keepalives_idle());
        _ = url.get_user().map(|user| config.user(user));
        _ = url.get_dbname().map(|name| config.dbname(name));
        _ = url.get_options().map(|options| config.options(options));
        _ = url.get_tcp_user_timeout().map(|limit| config.tcp_user_timeout(*limit));
        _ = url.get_keepalives_interval().map(|interval| config.keepalives_interval(interval));
        _ = url.get_keepalives_retries().map(|retries| config.keepalives_retries(retries));
        config
    }
}

async fn open(mut config: Config, tls: Option<&ClientConfig>) -> std::result::Result<Client, tokio_postgres::Error> {
    if let Some(tls) = tls {
        let (client, io) = config.ssl_mode(SslMode::Require).connect(Handshake::new(tls.clone())).await?;
        tokio::spawn(io);
        return Ok(client);
    }
    let (client, io) = config.ssl_mode(SslMode::Disable).connect(NoTls).await?;
    tokio::spawn(io);
    Ok(client)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::net::TcpListener;

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_host_with_many_silent_addresses_leaves_time_for_the_next() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap();
        let host = || Host { name: "127.0.0.1".to_owned(), port: address.port() };
        let server = Server {
            config: "user=agent".parse().unwrap(),
            hosts: vec![host(), host()],
            transports: vec![None],
            passwords: vec![Password::default()],
        };
        let started = Instant::now();
        assert!(server.connect_among(&host(), vec![address; 10]).await.is_err());
        assert_eq!(started.elapsed().as_secs(), SEARCH_TIMEOUT.as_secs() / 2);
    }
}
