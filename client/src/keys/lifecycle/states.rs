//! Suspends, resumes, revokes and destroys keys.

use std::time::Duration;

use symbolon_protocol::id::{KeyId, KeyVersion, Name, RequestId};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, Command, VersionSelector};

use crate::base::clock::millis;
use crate::base::error::Error;
use crate::transport::barrier::Enforcement;
use crate::transport::call::request::selector;
use crate::transport::client::Client;
use crate::trust::Trust;

/// The result of a change to a key's lifecycle state.
#[derive(Debug, Clone)]
pub struct KeyChange {
    /// The id of the key.
    pub key_id: KeyId,
    /// Each version that changed, with its state now.
    pub versions: Vec<(KeyVersion, KeyState)>,
    /// Index of the entry in the log.
    pub index: u64,
    /// The id of the request.
    pub request_id: RequestId,
    /// If the change withdraws a permission: whether every holder enforces that.
    pub enforcement: Option<Enforcement>,
}

/// # Suspending, revoking and destroying
impl Client {
    /// Suspends a version until it is resumed; by default the active one.
    ///
    /// # Errors
    /// `not_found`, `wrong_state`, and the [general errors](Client#the-error-table) of a change.
    pub async fn suspend_key(&self, name: &Name, version: Option<KeyVersion>) -> Result<KeyChange, Error> {
        self.change(name, Action::SuspendKey, selector(version, VersionSelector::Active)).await
    }

    /// Resumes a suspended version; by default the current one.
    ///
    /// # Errors
    /// As [`Client::suspend_key`].
    pub async fn resume_key(&self, name: &Name, version: Option<KeyVersion>) -> Result<KeyChange, Error> {
        self.change(name, Action::ResumeKey, selector(version, VersionSelector::Active)).await
    }

    /// Revokes a version permanently; by default all of them.
    ///
    /// # Errors
    /// As [`Client::suspend_key`].
    pub async fn revoke_key(&self, name: &Name, version: Option<KeyVersion>, reason: &str) -> Result<KeyChange, Error> {
        let action = Action::RevokeKey { reason: reason.to_owned() };
        self.change(name, action, selector(version, VersionSelector::All)).await
    }

    /// Erases the shares of a version after a waiting time; by default those of all versions. `confirm` repeats the key's
    /// name.
    ///
    /// # Errors
    /// As [`Client::suspend_key`]; `invalid_argument` when the confirmation is another name.
    pub async fn destroy_key(
        &self,
        name: &Name,
        version: Option<KeyVersion>,
        confirm: &Name,
        wait: Duration,
    ) -> Result<KeyChange, Error> {
        let action = Action::DestroyKey { confirm: confirm.clone(), wait_ms: millis(wait) };
        self.change(name, action, selector(version, VersionSelector::All)).await
    }

    /// Cancels the destruction of a version during its waiting time; by default that of all versions.
    ///
    /// # Errors
    /// As [`Client::suspend_key`].
    pub async fn cancel_destroy_key(&self, name: &Name, version: Option<KeyVersion>) -> Result<KeyChange, Error> {
        self.change(name, Action::CancelDestroyKey, selector(version, VersionSelector::All)).await
    }

    pub(crate) async fn change(
        &self,
        name: &Name,
        action: impl Into<Command>,
        version: VersionSelector,
    ) -> Result<KeyChange, Error> {
        let key_id = Trust::certified_id(&self.show_key(name).await?)?;
        let prepared = self.prepare_for(action, key_id, version)?;
        let request_id = prepared.id;
        let committed = self.commit(prepared, Some(key_id), None).await?;
        self.key_cache().remove(name);
        let versions = match committed.outcome {
            Outcome::KeyChanged { versions, .. } => versions,
            _ => Vec::new(),
        };
        Ok(KeyChange { key_id, versions, index: committed.index, request_id, enforcement: committed.enforcement })
    }
}
