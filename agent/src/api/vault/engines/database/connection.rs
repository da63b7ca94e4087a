//! Connections to databases: their settings, and the rotation of the administrator's password.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use serde_json::json;
use symbolon_client::Name;
use symbolon_client::secrets::{Secret, SecretPath};
use symbolon_client::tenants::Tenant;
use symbolon_files::escape::excerpt;
use symbolon_rpc::http::post::{tls_config, tls_config_of};
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};

use super::postgres::{Password, Pool, Server};
use super::{Folder, statements};
use crate::api::vault::call::Verb;
use crate::api::vault::engines::settings::{Settings, matches};
use crate::api::vault::engines::{Engines, Mounted};
use crate::api::vault::error::{Error, Result, bad};
use crate::api::vault::reply::{Reply, data, no_content, warned};
use crate::backend::Age;
use crate::base::fields::extend;

const PLUGIN: &str = "postgresql-database-plugin";
const PLAIN_TEXT: &str = "password";
const SCRAM: &str = "scram-sha-256";
const PLAIN_TEXT_WARNING: &str = "new passwords go to the server as plain text, and may appear in its log: prefer password_authentication=scram-sha-256";
const MAX_CONNECTIONS: u32 = 32;
/// Stand for the templates while a URL is parsed, so that no name or password needs escaping.
const PLACEHOLDERS: [(&str, &str); 2] = [("{{username}}", "symbolon-username"), ("{{password}}", "symbolon-password")];

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Connection {
    plugin_name: String,
    connection_url: String,
    username: String,
    password: Password,
    /// The password that an unfinished rotation may have set.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_password: Option<Password>,
    /// The CA certificates of the server, in PEM.
    tls_ca: String,
    verify_connection: bool,
    allowed_roles: Vec<String>,
    max_open_connections: u32,
    root_rotation_statements: Vec<String>,
    /// How statements carry new passwords. Empty means [`SCRAM`].
    password_authentication: String,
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
    fn server(&self, engines: &Engines, has_tenant: bool) -> Result<Server> {
        let config = self.config()?;
        let is_allowed = |host: &&str| match &engines.settings.database_hosts {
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

fn unknown(name: &Name) -> Error {
    Error::bad(format!("failed to find entry for connection with name: \"{name}\""))
}

/// An open connection.
pub(super) struct Database {
    pub(super) settings: Connection,
    pub(super) pool: Pool,
}

/// By the path of the connection's secret.
#[derive(Default)]
pub(super) struct Pools(Mutex<HashMap<SecretPath, Arc<Database>>>);

impl Pools {
    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<SecretPath, Arc<Database>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Engines {
    async fn server(&self, mount: &Name, settings: &Connection) -> Result<Server> {
        let has_tenant = match Tenant::owning(mount.as_str()) {
            Some(tenant) => self.backend.client().by_majority().mounts(tenant.name().as_str()).await?.is_tenant,
            None => false,
        };
        settings.server(self, has_tenant)
    }

    pub(super) async fn open_database(&self, mount: &Name, name: &Name) -> Result<Arc<Database>> {
        let path = Folder::Connections.path(mount, name)?;
        let Some(secret) = self.secret(&path, Age::Recent).await? else {
            self.database.pools.lock().remove(&path);
            return Err(unknown(name));
        };
        let settings = Connection::parse(&secret.value)?;
        let is_current = |open: &Arc<Database>| open.settings == settings;
        if let Some(open) = self.database.pools.lock().get(&path).cloned().filter(is_current) {
            return Ok(open);
        }
        let pool = Pool::new(self.server(mount, &settings).await?, settings.max_open_connections);
        let mut pools = self.database.pools.lock();
        let open = pools.remove(&path).filter(is_current);
        let open = open.unwrap_or_else(|| Arc::new(Database { settings, pool }));
        pools.insert(path, Arc::clone(&open));
        Ok(open)
    }
}

async fn existing(
    mounted: &Mounted<'_>,
    action: &'static str,
    name: &Name,
) -> Result<(SecretPath, Arc<Secret>, Connection)> {
    let path = Folder::Connections.path(&mounted.mount.path, name)?;
    let missing = || if mounted.call.verb == Verb::Read { Error::absent() } else { unknown(name) };
    let secret = mounted.record(action, &path).await?.ok_or_else(missing)?;
    let settings = Connection::parse(&secret.value)?;
    Ok((path, secret, settings))
}

pub(super) async fn show(mounted: &Mounted<'_>, name: &Name) -> Result<Reply> {
    let (.., settings) = existing(mounted, "show secret", name).await?;
    let mut details = json!({
        "connection_url": settings.connection_url, "username": settings.username,
        "max_open_connections": settings.max_open_connections,
    });
    if !settings.password_authentication.is_empty() {
        extend(&mut details, json!({"password_authentication": settings.password_authentication}));
    }
    data(json!({
        "connection_details": details, "plugin_name": PLUGIN, "plugin_version": "", "password_policy": "", "verify_connection": settings.verify_connection,
        "allowed_roles": settings.allowed_roles, "root_credentials_rotate_statements": settings.root_rotation_statements,
    }))
}

pub(super) async fn configure(mounted: &Mounted<'_>, name: &Name) -> Result<Reply> {
    let fields = &mounted.call.fields;
    let path = Folder::Connections.path(&mounted.mount.path, name)?;
    let stored = mounted.record("write secret", &path).await?;
    let before = stored.as_ref().and_then(|secret| Connection::parse(&secret.value).ok()).unwrap_or_default();
    let mut settings = before.updated(fields)?;
    let destination = |of: &Connection| [of.connection_url.clone(), of.username.clone(), of.tls_ca.clone()];
    let is_moved = destination(&before) != destination(&settings);
    if fields.get("password").is_some() {
        // The same password says nothing about a rotation that is under way.
        settings.next_password.take_if(|_| is_moved || before.password != settings.password);
    } else if !before.password.is_empty() && is_moved {
        // A writer may not read the password, and so must not send it elsewhere.
        return bad("changing `connection_url`, `username` or `tls_ca` takes `password` too");
    }
    let server = mounted.engines.server(&mounted.mount.path, &settings).await?;
    if settings.verify_connection {
        server.connect().await.map_err(|error| Error::bad(format!("error verifying connection: {}", error.message)))?;
    }
    mounted.store(&path, &settings, stored.map(|secret| secret.version)).await?;
    if settings.password_authentication == PLAIN_TEXT && before.password_authentication != PLAIN_TEXT {
        // Terraform does not show the warnings of an answer.
        tracing::warn!("database connection `{path}`: {PLAIN_TEXT_WARNING}");
        return warned(PLAIN_TEXT_WARNING.to_owned());
    }
    no_content()
}

/// The cluster refuses this while the connection has leases.
pub(super) async fn remove(mounted: &Mounted<'_>, name: &Name) -> Result<Reply> {
    let path = Folder::Connections.path(&mounted.mount.path, name)?;
    let reply = mounted.delete(&path).await?;
    mounted.engines.database.pools.lock().remove(&path);
    Ok(reply)
}

pub(super) async fn reset(mounted: &Mounted<'_>, name: &Name) -> Result<Reply> {
    let (path, ..) = existing(mounted, "write secret", name).await?;
    mounted.engines.database.pools.lock().remove(&path);
    no_content()
}

/// The secret has both passwords before the database gets the new one, so one of them works wherever this is cut off.
pub(super) async fn rotate(mounted: &Mounted<'_>, name: &Name) -> Result<Reply> {
    let mount = &mounted.mount.path;
    let (.., first) = existing(mounted, "write secret", name).await?;
    let (session, _) = mounted.engines.server(mount, &first).await?.connect().await?;
    session.begin_rotation().await?;
    // Only under the lock can no other rotation change which password works.
    let (path, secret, mut settings) = existing(mounted, "write secret", name).await?;
    if (&settings.connection_url, &settings.username) != (&first.connection_url, &first.username) {
        return bad("the connection was changed meanwhile");
    }
    statements::ROTATION.check_password(&settings.root_rotation_statements)?;
    let server = mounted.engines.server(mount, &settings).await?;
    let next = Password::random();
    settings.password = server.connect().await?.1;
    settings.next_password = Some(next.clone());
    let version = mounted.store(&path, &settings, Some(secret.version)).await?;
    let username = server.config.get_user().unwrap_or_default();
    session.finish_rotation(username, &settings.encode(&next), &settings.root_rotation_statements).await?;
    // Custom statements may have set no password.
    let working = mounted.engines.server(mount, &settings).await?.preferring_last().connect().await?.1;
    if working != next {
        return bad("`root_rotation_statements` did not set the new password");
    }
    settings.password = next.clone();
    settings.next_password = None;
    let Err(error) = mounted.store(&path, &settings, Some(version)).await else { return no_content() };
    let (.., now) = existing(mounted, "write secret", name).await?;
    if now.password != next && now.next_password != Some(next) {
        let message = format!(
            "the connection was changed during the rotation; the new password is in version {version} of `{path}`"
        );
        return Err(Error::new(500, message));
    }
    warned(format!("the password is rotated, and the secret still has the old one too: {}", error.message))
}
