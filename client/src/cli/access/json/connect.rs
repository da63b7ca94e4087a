//! `connect`.

use serde::Serialize;

/// What `connect` saved, and what an administrator needs.
#[derive(Debug, Serialize)]
pub(crate) struct Connected {
    pub(crate) cluster_id: String,
    /// Null with `--dir`.
    pub(crate) profile: Option<String>,
    pub(crate) genesis: String,
    pub(crate) identity: String,
    pub(crate) client: String,
    pub(crate) public_key: String,
    pub(crate) roles: Vec<String>,
    /// The lines for the cluster's configuration file.
    pub(crate) config: String,
    /// The same as commands.
    pub(crate) commands: Vec<String>,
}
