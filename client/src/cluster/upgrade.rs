//! Raising the state version.

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::RequestId;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::Action;

use crate::base::error::Error;
use crate::transport::client::Client;

/// The result of a state version upgrade.
#[derive(Debug, Clone)]
pub struct Upgrade {
    /// The state version that the cluster has.
    pub state_version: u32,
    /// Whether this request changed the state version.
    pub changed: bool,
    /// The id of the request.
    pub request_id: RequestId,
}

/// # Upgrading
impl Client {
    /// Raises the state version by one, irreversibly, once every member has reported that it supports the next one.
    /// Asking for a version that the cluster has reached changes nothing.
    ///
    /// # Errors
    /// `version_unknown` whose detail `lacking` names the members that do not know it, `wrong_state` for a version
    /// beyond the next, and the [general errors](Client#the-error-table) of a change.
    pub async fn upgrade_cluster(&self, to: u32) -> Result<Upgrade, Error> {
        let prepared = self.prepare(Action::UpgradeCluster { to })?;
        let request_id = prepared.id;
        match self.commit(prepared, None, None).await?.outcome {
            Outcome::Upgraded { to } => Ok(Upgrade { state_version: to, changed: true, request_id }),
            Outcome::Noted => {
                // The cluster may be beyond `to`.
                let state_version = self.state_version().await.map_or(to, |version| version.max(to));
                Ok(Upgrade { state_version, changed: false, request_id })
            }
            other => {
                let message = format!("unexpected outcome of an upgrade: {other:?}");
                Err(Error::new(ErrorCode::Internal, message).of_request(request_id))
            }
        }
    }
}
