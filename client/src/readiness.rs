//! Whether any node can serve requests.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::request::Action;
use symbolon_protocol::state::view::StatusView;

use crate::client::Client;
use crate::error::Error;
use crate::rpc::ShowStatus;
use crate::trust::read;

/// How long a node may take to answer, including a new connection over a slow network.
const TIMEOUT: Duration = Duration::from_secs(4);

impl Client {
    /// Asks all endpoints for their status at once, and returns the first node that claims to be ready.
    /// [`StatusView::causes`] says why a node is not.
    ///
    /// # Errors
    /// If the request cannot be signed. A node that refuses it or does not answer counts as not ready.
    pub async fn ready_node(&self) -> Result<Option<NodeId>, Error> {
        let mut prepared = self.prepare(Action::Status)?;
        prepared.call.without_keys = true;
        let (rpc, links) = (ShowStatus(prepared.call), self.links());
        let budget = TIMEOUT.min(self.deadline());
        let mut replies: FuturesUnordered<_> = links.iter().map(|link| self.attempt(link, &rpc, budget)).collect();
        while let Some(reply) = replies.next().await {
            let status = reply.and_then(|reply| read::<StatusView>("status", &reply.status));
            // A node of release 0.1.0 reports no causes, but it does report a lost leader.
            if let Some(status) = status.ok().filter(|status| status.leader.is_some() && status.causes().is_empty()) {
                return Ok(Some(status.asked));
            }
        }
        Ok(None)
    }
}
