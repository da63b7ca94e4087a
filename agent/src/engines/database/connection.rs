//! The settings of a connection to a database.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use symbolon_client::Name;
use symbolon_files::escape::excerpt;
use symbolon_rpc::http::post::{tls_config, tls_config_of};
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};

use super::postgres::{Password, Server};
use super::statements;
use crate::base::config::EngineSettings;
use crate::engines::error::{Error, Result, bad};
use crate::engines::settings::{Settings, matches};

pub(super) const PLUGIN: &str = "postgresql-database-plugin";
pub(super) const PLAIN_TEXT: &str = "password";
const SCRAM: &str = "scram-sha-256";
const MAX_CONNECTIONS: u32 = 32;
/// Stand for the templates while a URL is parsed, so that no name or password needs escaping.
const PLACEHOLDERS: [(&str, &str); 2] = [("{{username}}", "symbolon-username"), ("{{password}}", "symbolon-password")];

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
        statements::ROTATION.check(&self.root_rotation_statements)
    }
}

impl Connection {
    /// What a statement has in place of a new password.
    pub(super) fn encode(&self, password: &Password) -> Password {
        if self.password_authentication == PLAIN_TEXT { password.clone() } else { password.scram_verifier() }
    }

    pub(super) fn allows(&self, role: &Name) -> bool {
        self.allowed_roles.iter().any(|pattern| matches(pattern, role.as_str()))
    }

    /// Its URL, without a password. TLS is always verified, and required unless the host is local or the URL disables it.
    fn config(&self) -> Result<Config> {
        let modes = [
            ("sslmode=verify-full", "sslmode=require"),
            ("sslmode=verify-ca", "sslmode=require"),
            ("sslmode=allow", "sslmode=prefer"),
        ];
        let url = PLACEHOLDERS
            .iter()
            .chain(&modes)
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
        let hosts = hosts(&config)?;
        let is_local = hosts
            .iter()
            .all(|host| *host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback()));
        if config.get_ssl_mode() == SslMode::Prefer {
            config.ssl_mode(if is_local && self.tls_ca.is_empty() { SslMode::Disable } else { SslMode::Require });
        }
        // Of several hosts, only the primary can create and drop users.
        if config.get_target_session_attrs() == TargetSessionAttrs::Any {
            config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        }
        Ok(config)
    }

    /// Checks its hosts against the agent's configuration.
    pub(super) fn server(&self, settings: &EngineSettings, has_tenant: bool) -> Result<Server> {
        let config = self.config()?;
        let is_allowed = |host: &&str| match &settings.database_hosts {
            Some(patterns) => patterns.iter().any(|pattern| matches(pattern, host)),
            None => !has_tenant,
        };
        if let Some(host) = hosts(&config)?.into_iter().find(|host| !is_allowed(host)) {
            return bad(format!("host {} is not among `database_hosts` in the agent's configuration", excerpt(host)));
        }
        let tls = match self.tls_ca.as_bytes() {
            _ if config.get_ssl_mode() == SslMode::Disable => None,
            [] => Some(tls_config(None).map_err(Error::bad)?),
            pem => Some(tls_config_of(pem).map_err(|problem| Error::bad(format!("`tls_ca`: {problem}")))?),
        };
        let passwords = [&self.password].into_iter().chain(&self.next_password).cloned();
        Ok(Server { config, tls, passwords: passwords.collect() })
    }
}

/// A Unix socket would admit the agent's own user, and `hostaddr` would evade the check of names.
fn hosts(config: &Config) -> Result<Vec<&str>> {
    let names =
        config.get_hosts().iter().map(|host| if let Host::Tcp(name) = host { Some(name.as_str()) } else { None });
    let names =
        names.collect::<Option<Vec<_>>>().filter(|names| !names.is_empty() && config.get_hostaddrs().is_empty());
    names.ok_or_else(|| Error::bad("`connection_url` must name a host, and no socket or hostaddr"))
}
