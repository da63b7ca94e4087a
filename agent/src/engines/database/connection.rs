//! The settings of a connection to a database.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::json;
use symbolon_client::Name;
use symbolon_files::escape::excerpt;
use symbolon_protocol::limits::SECRET_BYTES;
use tokio_postgres::config::SslNegotiation;
use zeroize::Zeroizing;

use super::connection_string::{ConnectionString, SslMode};
use super::postgres::Password;
use super::server::{Host, Server};
use super::statements;
use super::tls::{self, Check};
use crate::base::config::EngineSettings;
use crate::engines::error::{Error, Result, bad};
use crate::engines::settings::{Settings, matches, text_within};

pub(super) const PLUGIN: &str = "postgresql-database-plugin";
pub(super) const PLAIN_TEXT: &str = "password";
const SCRAM: &str = "scram-sha-256";
const MAX_CONNECTIONS: u32 = 32;
/// What a connection may take in JSON. The rest of its secret is room for a rotation's passwords.
const CONNECTION_BYTES: usize = SECRET_BYTES - 256;

/// How a connection reads its `sslmode`.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Strictness {
    /// The server must pass every check, unless it is local or the URL disables TLS.
    Strict,
    /// Like `Strict`, until the server has been tried.
    Untried,
    /// As libpq does.
    Lenient,
}

impl Strictness {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_strict(&self) -> bool {
        *self == Self::Strict
    }
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Connection {
    plugin_name: String,
    pub(super) connection_url: String,
    pub(super) username: String,
    pub(super) password: Password,
    /// The password that an unfinished rotation may have set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) next_password: Option<Password>,
    /// The CA certificates of the server, in PEM.
    pub(super) tls_ca: String,
    #[serde(skip_serializing_if = "Strictness::is_strict")]
    pub(super) strictness: Strictness,
    pub(super) verify_connection: bool,
    pub(super) allowed_roles: Vec<String>,
    pub(super) max_open_connections: u32,
    pub(super) root_rotation_statements: Vec<String>,
    /// How statements carry new passwords. Empty means [`SCRAM`].
    pub(super) password_authentication: String,
}

impl Default for Connection {
    fn default() -> Self {
        Self {
            plugin_name: String::new(),
            connection_url: String::new(),
            username: String::new(),
            password: Password::default(),
            next_password: None,
            tls_ca: String::new(),
            strictness: Strictness::Strict,
            verify_connection: true,
            allowed_roles: Vec::new(),
            max_open_connections: 4,
            root_rotation_statements: Vec::new(),
            password_authentication: String::new(),
        }
    }
}

impl Settings for Connection {
    fn validate(&mut self) -> Result<()> {
        if self.plugin_name != PLUGIN {
            return bad(format!("`plugin_name` must be {PLUGIN}"));
        }
        if !matches!(self.password_authentication.as_str(), "" | PLAIN_TEXT | SCRAM) {
            return bad(format!("`password_authentication` must be {SCRAM} or {PLAIN_TEXT}"));
        }
        self.max_open_connections =
            if self.max_open_connections == 0 { 4 } else { self.max_open_connections.min(MAX_CONNECTIONS) };
        self.url().map(drop)
    }

    fn check_new(&self) -> Result<()> {
        text_within(&json!(self), CONNECTION_BYTES).map(Zeroizing::new)?;
        let url = self.url()?;
        if url.wants_standby {
            return bad("`target_session_attrs` must allow the primary: only that can create and drop users");
        }
        if url.config.get_ssl_negotiation() == SslNegotiation::Direct {
            return bad("`sslnegotiation=direct` is not supported: leave it out");
        }
        statements::check_rotation_stays_locked(&self.root_rotation_statements)?;
        statements::ROTATION.check(&self.root_rotation_statements)
    }
}

impl Connection {
    /// What a statement has in place of a new password.
    pub(super) fn encode(&self, password: &Password) -> Password {
        if self.password_authentication == PLAIN_TEXT { password.clone() } else { password.scram_verifier() }
    }

    pub(super) fn with(&self, strictness: Strictness) -> Self {
        Self { strictness, ..self.clone() }
    }

    pub(super) fn has_login_of(&self, other: &Self) -> bool {
        self.connection_url == other.connection_url && self.username == other.username
    }

    pub(super) fn has_tls_checks_of(&self, other: &Self) -> bool {
        self.tls_ca == other.tls_ca && self.strictness == other.strictness
    }

    /// Whether it differs from `earlier` in its passwords, and in nothing else.
    pub(super) fn is_rotation_of(&self, earlier: &Self) -> bool {
        let rotated =
            Self { password: self.password.clone(), next_password: self.next_password.clone(), ..earlier.clone() };
        self != earlier && *self == rotated
    }

    /// Whether its servers have passed every check, and `new` names no other host, `sslmode` or CA.
    pub(super) fn vouches_for(&self, new: &Self) -> bool {
        let names = |of: &Self| Some(BTreeSet::from_iter(of.url().ok()?.hosts.into_iter().map(|host| host.name)));
        self.strictness == Strictness::Strict
            && self.transports().is_ok_and(|transports| transports == [Some(Check::IssuerAndHost)])
            && self.tls_ca == new.tls_ca
            && self.ssl_mode() == new.ssl_mode()
            && names(self).zip(names(new)).is_some_and(|(own, new)| new.is_subset(&own))
    }

    pub(super) fn allows(&self, role: &Name) -> bool {
        self.allowed_roles.iter().any(|pattern| matches(pattern, role.as_str()))
    }

    fn url(&self) -> Result<ConnectionString> {
        ConnectionString::parse(&self.connection_url, &self.username)
    }

    fn ssl_mode(&self) -> Option<SslMode> {
        self.url().ok().map(|url| url.ssl_mode)
    }

    /// The ways to connect, in order. `None` is plain TCP.
    pub(super) fn transports(&self) -> Result<Vec<Option<Check>>> {
        let url = self.url()?;
        let is_local = url.hosts.iter().all(|Host { name, .. }| {
            name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback())
        });
        let is_lenient = self.strictness == Strictness::Lenient;
        let has_ca = !self.tls_ca.is_empty();
        Ok(match url.ssl_mode {
            SslMode::Disable => vec![None],
            SslMode::Allow | SslMode::Prefer if !is_lenient && is_local && !has_ca => vec![None],
            mode if !is_lenient || mode == SslMode::VerifyFull || (mode == SslMode::VerifyCa && !has_ca) => {
                vec![Some(Check::IssuerAndHost)]
            }
            _ if has_ca => vec![Some(Check::Issuer)],
            SslMode::Allow => vec![None, Some(Check::Nothing)],
            SslMode::Prefer => vec![Some(Check::Nothing), None],
            _ => vec![Some(Check::Nothing)],
        })
    }

    /// The weakest way in which it may connect, in words.
    pub(super) fn tls_checks(&self) -> Result<&'static str> {
        let transports = self.transports()?;
        Ok(match transports.first().filter(|_| !transports.contains(&None)) {
            Some(Some(Check::IssuerAndHost)) => "issuer and host",
            Some(Some(Check::Issuer)) => "issuer",
            Some(Some(Check::Nothing)) => "none",
            Some(None) | None => "may use plain TCP",
        })
    }

    /// What leniency has cost, unless the URL asks for exactly that.
    pub(super) fn tls_warning(&self) -> Option<&'static str> {
        match self.tls_ca.as_str() {
            _ if self.strictness != Strictness::Lenient || self.ssl_mode() == Some(SslMode::VerifyCa) => None,
            "" => Some(
                "the server is not verified, so whoever intercepts the connection gets the password: \
                 give the server a certificate, and that or its CA as `tls_ca`",
            ),
            _ => Some("the server's certificate does not name its host, so any certificate from `tls_ca` is accepted"),
        }
    }

    /// Checks its hosts against the agent's configuration.
    pub(super) fn server(&self, settings: &EngineSettings, has_tenant: bool) -> Result<Server> {
        let ConnectionString { config, hosts, sends_host_name, .. } = self.url()?;
        let is_allowed = |host: &&Host| match &settings.database_hosts {
            Some(patterns) => patterns.iter().any(|pattern| matches(pattern, &host.name)),
            None => !has_tenant,
        };
        if let Some(Host { name, .. }) = hosts.iter().find(|host| !is_allowed(host)) {
            return bad(format!("host {} is not among `database_hosts` in the agent's configuration", excerpt(name)));
        }
        let client_config = |check| {
            let mut config = tls::client_config(check, &self.tls_ca)?;
            config.enable_sni = sends_host_name;
            Ok::<_, String>(config)
        };
        let transport = |check: Option<Check>| check.map(client_config).transpose();
        let transports = self.transports()?.into_iter().map(transport).collect::<std::result::Result<_, _>>();
        let passwords = [&self.password].into_iter().chain(&self.next_password).cloned();
        Ok(Server { config, hosts, transports: transports.map_err(Error::bad)?, passwords: passwords.collect() })
    }
}
