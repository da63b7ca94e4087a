//! What messages call nodes and key versions.

use symbolon_client::{Client, Name};
use symbolon_protocol::id::NodeId;

/// Names of nodes.
pub(crate) fn node_names(client: &Client, nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(|node| client.node_name(*node)).collect()
}

/// What keys are called in messages.
pub(crate) fn versioned(key: &Name, version: impl std::fmt::Display) -> String {
    format!("version {version} of key `{key}`")
}
