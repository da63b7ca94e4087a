//! The policy of a key: how its shares are kept, and what it signs.

use symbolon_protocol::id::{Name, RequestId};
use symbolon_protocol::request::{Action, KeyPolicy, VersionSelector};

use crate::base::error::Error;
use crate::transport::barrier::Enforcement;
use crate::transport::client::Client;
use crate::trust::Trust;

/// The result of a change to a key's rules.
#[derive(Debug, Clone)]
pub struct PolicyChange {
    /// The id of the request.
    pub request_id: RequestId,
    /// If the payload rule changed: how far the new rule is enforced.
    pub enforcement: Option<Enforcement>,
}

/// # Key policies
impl Client {
    /// Changes a key's rules, including what it may sign.
    ///
    /// # Errors
    /// `invalid_argument` naming the limit, `not_found`, and the [general errors](Client#the-error-table) of a change.
    pub async fn set_key_policy(&self, name: &Name, policy: KeyPolicy) -> Result<PolicyChange, Error> {
        policy.check()?;
        let key = Trust::certified_id(&self.show_key(name).await?)?;
        let prepared = self.prepare_for(Action::SetKeyPolicy { policy }, key, VersionSelector::All)?;
        let request_id = prepared.id;
        let committed = self.commit(prepared, Some(key), None).await?;
        self.key_cache().remove(name);
        Ok(PolicyChange { request_id, enforcement: committed.enforcement })
    }
}
