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
    /// The commands that register the client, for a cluster without a configuration file.
    pub(crate) commands: Vec<String>,
}
