//! What messages call nodes and key versions.

use symbolon_client::Name;
pub(crate) use symbolon_client::describe::names::node_names;

/// What keys are called in messages.
pub(crate) fn versioned(key: &Name, version: impl std::fmt::Display) -> String {
    format!("version {version} of key `{key}`")
}
