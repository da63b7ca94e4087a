//! What the listeners take from files: credentials with their identities, the certificate, and host names. The engines are built
//! with them, so a reload discards their caches and pools.

use std::sync::Arc;

use rustls::ServerConfig;

use crate::auth::credentials::Credentials;
use crate::engines::state::Engines;

/// One reading of the files. A request keeps the one that it began with.
pub(crate) struct Access {
    pub(crate) credentials: Credentials,
    /// None if the agent has no identity of its own.
    pub(crate) engines: Option<Arc<Engines>>,
    pub(crate) tls: Option<ServerConfig>,
    pub(crate) hosts: Vec<String>,
}
