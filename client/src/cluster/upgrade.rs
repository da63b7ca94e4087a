//! Raising the state version.

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::RequestId;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::Action;

use crate::base::error::Error;
use crate::transport::client::Client;

/// An upgrade of the rules by which the cluster goes.
#[derive(Debug, Clone)]
pub struct Upgrade {
    /// The state version that the cluster has.
    pub state_version: u32,
    /// Whether it had another one before this request.
    pub changed: bool,
    /// The request.
    pub request_id: RequestId,
}

/// # Upgrading
impl Client {
    /// Raises the state version by one, for good, once every member has said that it knows the next one. A version that the
    /// cluster has reached changes nothing.
    ///
    /// # Errors
    /// `version_unknown` whose detail `lacking` names the members that do not know it, `wrong_state` for a version beyond
    /// the next, and what the table has for ordered requests.
    pub async fn upgrade_cluster(&self, to: u32) -> Result<Upgrade, Error> {
        let prepared = self.prepare(Action::UpgradeCluster { to })?;
        let request_id = prepared.id;
        match self.order(prepared, None, None).await?.outcome {
            Outcome::Upgraded { to } => Ok(Upgrade { state_version: to, changed: true, request_id }),
            Outcome::Noted => {
                // The cluster may be beyond `to`.
                let state_version = self.state_version().await.map_or(to, |version| version.max(to));
                Ok(Upgrade { state_version, changed: false, request_id })
            }
            other => {
                let message = format!("an upgrade was asked for, the outcome is {other:?}");
                Err(Error::new(ErrorCode::Internal, message).of_request(request_id))
            }
        }
    }
}
