//! The policy of a key: how its shares are kept, and what it signs.

use symbolon_protocol::id::{Name, RequestId};
use symbolon_protocol::request::{Action, KeyPolicy, VersionSelector};

use crate::base::error::Error;
use crate::transport::barrier::Enforcement;
use crate::transport::client::Client;
use crate::trust::Trust;

/// What a change of a policy did.
#[derive(Debug, Clone)]
pub struct PolicyChange {
    /// The request.
    pub request_id: RequestId,
    /// For a rule of what the key signs: how far signatures by the rule before are gone.
    pub enforcement: Option<Enforcement>,
}

/// # Key policies
impl Client {
    /// Changes how a key is kept and what it signs.
    ///
    /// # Errors
    /// `invalid_argument` naming the limit, `not_found`, and what the table has for ordered requests.
    pub async fn set_key_policy(&self, name: &Name, policy: KeyPolicy) -> Result<PolicyChange, Error> {
        policy.check()?;
        let key = Trust::certified_id(&self.show_key(name).await?)?;
        let prepared = self.prepare_for(Action::SetKeyPolicy { policy }, key, VersionSelector::All)?;
        let request_id = prepared.id;
        let ordered = self.order(prepared, Some(key), None).await?;
        self.key_cache().remove(name);
        Ok(PolicyChange { request_id, enforcement: ordered.enforcement })
    }
}
