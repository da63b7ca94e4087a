//! `request explain`.

use serde::Serialize;
use symbolon_client::Client;
use symbolon_protocol::state::view::ExplainView;

use crate::cli::common::json::NodeError;
use crate::cli::common::parse::rfc3339;

/// `request explain`.
#[derive(Debug, Serialize)]
pub(crate) struct Explained {
    pub(crate) request_id: String,
    /// Every endpoint, also those that did not answer.
    pub(crate) nodes: Vec<NodeExplained>,
}

/// What one node says.
#[derive(Debug, Serialize)]
pub(crate) struct NodeExplained {
    pub(crate) node: String,
    /// Why it does not say anything.
    pub(crate) error: Option<NodeError>,
    pub(crate) records: Vec<Decision>,
}

/// A decision of a holder.
#[derive(Debug, Serialize)]
pub(crate) struct Decision {
    /// By name where the client is registered.
    pub(crate) client: String,
    pub(crate) action: String,
    /// By the node's clock.
    pub(crate) time: String,
    /// Whether a share left.
    pub(crate) granted: bool,
    /// Why, or why not.
    pub(crate) reason: String,
    pub(crate) key_id: Option<String>,
    pub(crate) version: Option<u32>,
    pub(crate) epoch: Option<u32>,
    pub(crate) coordinator: String,
}

impl Decision {
    pub(crate) fn new(client: &Client, record: &ExplainView) -> Self {
        Self {
            client: record.client.clone(),
            action: record.action.clone(),
            time: rfc3339(record.time_ms),
            granted: record.granted,
            reason: record.reason.clone(),
            key_id: record.key.map(|(key, _)| key.to_string()),
            version: record.key.map(|(_, (version, _))| version.get()),
            epoch: record.key.map(|(_, (_, epoch))| epoch.get()),
            coordinator: client.node_name(record.coordinator),
        }
    }
}
