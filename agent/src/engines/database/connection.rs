//! The settings of a connection to a database.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use symbolon_client::Name;
use symbolon_files::escape::excerpt;
use tokio_postgres::Config;
use tokio_postgres::config::{self, SslMode, SslNegotiation, TargetSessionAttrs};

use super::postgres::Password;
use super::server::{Host, Server};
use super::statements;
use super::tls::{self, Check};
use crate::base::config::EngineSettings;
use crate::engines::error::{Error, Result, bad};
use crate::engines::settings::{Settings, matches};

pub(super) const PLUGIN: &str = "postgresql-database-plugin";
pub(super) const PLAIN_TEXT: &str = "password";
const SCRAM: &str = "scram-sha-256";
const MAX_CONNECTIONS: u32 = 32;
const DEFAULT_PORT: u16 = 5432;
const VERIFY_FULL: &str = "sslmode=verify-full";
const VERIFY_CA: &str = "sslmode=verify-ca";
const ALLOW: &str = "sslmode=allow";
/// libpq's options that the parser lacks, and what it gets instead. The agent always looks for the primary.
const SUBSTITUTES: [(&str, &str); 6] = [
    (VERIFY_FULL, "sslmode=require"),
    (VERIFY_CA, "sslmode=require"),
    (ALLOW, "sslmode=prefer"),
    ("target_session_attrs=primary", "target_session_attrs=any"),
    ("target_session_attrs=prefer-standby", "target_session_attrs=any"),
    ("target_session_attrs=standby", "target_session_attrs=read-only"),
];
/// Stand for the templates while a URL is parsed, so that no name or password needs escaping.
const PLACEHOLDERS: [(&str, &str); 2] = [("{{username}}", "symbolon-username"), ("{{password}}", "symbolon-password")];

/// How a connection reads its `sslmode`.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Strictness {
    /// The server must pass every check, unless it is local or the URL disables TLS.
    Strict,
    /// The same, until the server has been tried.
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
        self.config().map(drop)
    }

    fn check_new(&self) -> Result<()> {
        if self.config()?.get_target_session_attrs() == TargetSessionAttrs::ReadOnly {
            return bad("`target_session_attrs` must allow the primary: only that can create and drop users");
        }
        if self.config()?.get_ssl_negotiation() == SslNegotiation::Direct {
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
        let names =
            |of: &Self| Some(BTreeSet::from_iter(hosts(&of.config().ok()?).ok()?.into_iter().map(|host| host.name)));
        let mode = |of: &Self| {
            let options = [VERIFY_FULL, VERIFY_CA, ALLOW].map(|mode| of.connection_url.contains(mode));
            Some((of.config().ok()?.get_ssl_mode(), options))
        };
        self.strictness == Strictness::Strict
            && self.transports().is_ok_and(|transports| transports == [Some(Check::IssuerAndHost)])
            && self.tls_ca == new.tls_ca
            && mode(self) == mode(new)
            && names(self).zip(names(new)).is_some_and(|(own, new)| new.is_subset(&own))
    }

    pub(super) fn allows(&self, role: &Name) -> bool {
        self.allowed_roles.iter().any(|pattern| matches(pattern, role.as_str()))
    }

    /// Its URL, without a password.
    fn config(&self) -> Result<Config> {
        let url = PLACEHOLDERS
            .iter()
            .chain(&SUBSTITUTES)
            .fold(self.connection_url.clone(), |url, (from, to)| url.replace(from, to));
        // The parser's error may quote a password.
        let mut config: Config = url.parse().or_else(|_| {
            bad("`connection_url` is invalid, or has an unsupported option; CA certificates go into `tls_ca`")
        })?;
        let [(_, username), (_, password)] = PLACEHOLDERS;
        if config.get_password().is_some_and(|given| given != password.as_bytes()) {
            return bad("`connection_url` must not have a password: write {{password}} there, and give `password`");
        }
        match config.get_user().filter(|given| *given != username) {
            Some(given) if self.username.is_empty() || self.username == given => {}
            None if !self.username.is_empty() => drop(config.user(&self.username)),
            _ => return bad("give `username`, and write {{username}} in `connection_url`"),
        }
        hosts(&config)?;
        Ok(config)
    }

    /// The ways to connect, in order. `None` is plain TCP.
    pub(super) fn transports(&self) -> Result<Vec<Option<Check>>> {
        let config = self.config()?;
        let has = |option| self.connection_url.contains(option);
        let is_local = hosts(&config)?.iter().all(|Host { name, .. }| {
            name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback())
        });
        let is_lenient = self.strictness == Strictness::Lenient;
        let has_ca = !self.tls_ca.is_empty();
        Ok(match config.get_ssl_mode() {
            SslMode::Disable => vec![None],
            SslMode::Prefer if !is_lenient && is_local && !has_ca => vec![None],
            _ if !is_lenient || has(VERIFY_FULL) || (has(VERIFY_CA) && !has_ca) => {
                vec![Some(Check::IssuerAndHost)]
            }
            _ if has_ca => vec![Some(Check::Issuer)],
            SslMode::Prefer if has(ALLOW) => vec![None, Some(Check::Nothing)],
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
            _ if self.strictness != Strictness::Lenient || self.connection_url.contains(VERIFY_CA) => None,
            "" => Some(
                "the server is not verified, so whoever intercepts the connection gets the password: \
                 give the server a certificate, and that or its CA as `tls_ca`",
            ),
            _ => Some("the server's certificate does not name its host, so any certificate from `tls_ca` is accepted"),
        }
    }

    /// Checks its hosts against the agent's configuration.
    pub(super) fn server(&self, settings: &EngineSettings, has_tenant: bool) -> Result<Server> {
        let config = self.config()?;
        let hosts = hosts(&config)?;
        let is_allowed = |host: &&Host| match &settings.database_hosts {
            Some(patterns) => patterns.iter().any(|pattern| matches(pattern, &host.name)),
            None => !has_tenant,
        };
        if let Some(Host { name, .. }) = hosts.iter().find(|host| !is_allowed(host)) {
            return bad(format!("host {} is not among `database_hosts` in the agent's configuration", excerpt(name)));
        }
        let transport = |check: Option<Check>| check.map(|check| tls::client_config(check, &self.tls_ca)).transpose();
        let transports = self.transports()?.into_iter().map(transport).collect::<std::result::Result<_, _>>();
        let passwords = [&self.password].into_iter().chain(&self.next_password).cloned();
        Ok(Server { config, hosts, transports: transports.map_err(Error::bad)?, passwords: passwords.collect() })
    }
}

/// A Unix socket would admit the agent's own user, and `hostaddr` would evade the check of names.
fn hosts(url: &Config) -> Result<Vec<Host>> {
    let ports = url.get_ports();
    let host = |(index, host): (usize, &config::Host)| {
        let config::Host::Tcp(name) = host else { return None };
        let port = ports.get(index).or(ports.first()).copied().unwrap_or(DEFAULT_PORT);
        Some(Host { name: name.clone(), port })
    };
    match url.get_hosts().iter().enumerate().map(host).collect::<Option<Vec<_>>>() {
        Some(hosts) if ports.len() > 1 && ports.len() != hosts.len() => {
            bad("`connection_url` must have one port, or one for each host")
        }
        Some(hosts) if !hosts.is_empty() && url.get_hostaddrs().is_empty() => Ok(hosts),
        _ => bad("`connection_url` must name a host, and no socket or hostaddr"),
    }
}
