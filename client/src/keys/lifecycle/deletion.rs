//! Deleting keys with a waiting time, cancelling that, and the rules that protect a key from it.
//!
//! The agent computes the MACs of a Transit key with a second key, its companion. Changes to a whole key include its
//! companion, if this client may see it.

use std::time::Duration;

use symbolon_protocol::date::rfc3339;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, KeyVersion, Name};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::purpose::KeyPurpose;
pub use symbolon_protocol::request::DeletionRules;
use symbolon_protocol::request::{Action, DeletionCommand, VersionSelector};
pub use symbolon_protocol::state::deletion::DeletionStatus;
use symbolon_protocol::state::view::{KeyView, ScheduledView, VersionView};

use crate::base::clock::millis;
use crate::base::error::Error;
use crate::base::names::{COMPANION_TAG, companion_name};
use crate::keys::lifecycle::states::KeyChange;
use crate::transport::call::request::selector;
use crate::transport::client::Client;
use crate::trust::{Trust, VerifiedKey};

/// The first state version with pending deletions.
const STATE_VERSION: u32 = 3;

/// Whether a version is being deleted and its shares are not being erased yet.
#[must_use]
pub fn is_pending(version: &VersionView, now_ms: u64) -> bool {
    version.state == KeyState::Destroying && version.destroy_ms.is_none_or(|at_ms| at_ms > now_ms)
}

/// The scheduled actions that undeleting a version, or else the whole key, cancels. Below state version 3 the agent
/// deletes by scheduling a revocation and a destruction.
pub fn scheduled_steps(key: &KeyView, version: Option<KeyVersion>) -> impl Iterator<Item = &ScheduledView> {
    let selector = selector(version, VersionSelector::All);
    key.schedules.iter().filter(move |action| action.version == selector && action.planned.is_deletion_step())
}

/// When the whole key is destroyed, if the agent has scheduled both steps.
#[must_use]
pub fn scheduled_ms(key: &KeyView) -> Option<u64> {
    let (revocations, destructions): (Vec<_>, Vec<_>) =
        scheduled_steps(key, None).partition(|step| step.planned.reason().is_some());
    destructions.into_iter().map(|step| step.at_ms).min().filter(|_| !revocations.is_empty())
}

/// Refuses to rotate a key whose deletion is scheduled. Below state version 3 the cluster would let it sign again, and
/// then destroy it.
pub(crate) fn check_rotatable(key: &KeyView) -> Result<(), Error> {
    scheduled_ms(key).map_or(Ok(()), |at_ms| Err(is_scheduled(key, None, at_ms)))
}

/// Refuses to resume a key whose deletion is scheduled. An unfinished deletion has only its revocation, and Google's
/// API deletes the current version by its number.
#[doc(hidden)] // shared with the command line
pub fn check_resumable(key: &KeyView) -> Result<(), Error> {
    [None, key.current].into_iter().try_for_each(|version| {
        let revocation = scheduled_steps(key, version).find(|step| step.planned.reason().is_some());
        revocation.map_or(Ok(()), |step| Err(is_scheduled(key, version, step.at_ms)))
    })
}

fn is_scheduled(key: &KeyView, version: Option<KeyVersion>, at_ms: u64) -> Error {
    let only = version.map(|version| format!(" --version {version}")).unwrap_or_default();
    let message = format!("a deletion of key `{}` is scheduled for {}", key.name, rfc3339(at_ms));
    let hint = format!("cancel that first with `symbolon key undelete {}{only}`", key.name);
    Error::new(ErrorCode::WrongState, message).with_hint(hint)
}

/// # Deleting keys
impl Client {
    /// Whether the cluster's state version has pending deletions and deletion rules.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn supports_deletion(&self) -> Result<bool, Error> {
        Ok(self.state_version().await? >= STATE_VERSION)
    }

    /// Stops every use of a key, or of one version, and erases its shares after a waiting time. The key's minimum
    /// applies if it is longer. `confirm` repeats the key's name.
    ///
    /// # Errors
    /// `wrong_state` under a deletion lock, while a version protects secrets, or if the deletion is pending already;
    /// `invalid_argument` below state version 3; and the [general errors](Client#the-error-table) of a change.
    pub async fn delete_key(
        &self,
        name: &Name,
        version: Option<KeyVersion>,
        confirm: &Name,
        wait: Duration,
    ) -> Result<KeyChange, Error> {
        let confirm = confirm.clone();
        let wait_ms = millis(wait);
        self.change_with_companion(name, version, |companion| DeletionCommand::Delete { confirm, wait_ms, companion })
            .await
    }

    /// Cancels the pending or scheduled deletion of a key, or of one version. A key or current version that was in use
    /// is then suspended until [`Client::resume_key`]. Below state version 3 this takes several requests, and a repeated
    /// call completes an interrupted one.
    ///
    /// # Errors
    /// `wrong_state` if no such deletion is pending, and the [general errors](Client#the-error-table) of a change.
    pub async fn undelete_key(&self, name: &Name, version: Option<KeyVersion>) -> Result<KeyChange, Error> {
        if self.supports_deletion().await? {
            return self
                .change_with_companion(name, version, |companion| DeletionCommand::Undelete { companion })
                .await;
        }
        // The companion and the revocation go first, so that the key shows as deleted until nothing is left.
        let mut last = None;
        for key in self.companion_for(name, version).await?.into_iter().chain([self.show_key(name).await?]) {
            let mut steps: Vec<_> = scheduled_steps(&key.view, version).collect();
            steps.sort_by_key(|step| step.planned.reason().is_none());
            for number in steps.into_iter().map(|step| step.number).collect::<Vec<_>>() {
                last =
                    Some(self.change(&key.view.name, Action::CancelSchedule { number }, VersionSelector::All).await?);
            }
        }
        match last {
            Some(change) => Ok(change),
            None => self.cancel_destroy_key(name, version).await,
        }
    }

    /// Sets the deletion lock, the minimum waiting time, or both. A lower minimum takes full effect only after the old
    /// one has passed. A higher one postpones the deletions that are pending.
    ///
    /// # Errors
    /// `wrong_state` for a lock on a key that is pending deletion; `invalid_argument` below state version 3; and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn set_deletion_rules(
        &self,
        name: &Name,
        locked: Option<bool>,
        min_wait: Option<Duration>,
    ) -> Result<KeyChange, Error> {
        let min_wait_ms = min_wait.map(millis);
        self.change_with_companion(name, None, |companion| DeletionCommand::SetRules { locked, min_wait_ms, companion })
            .await
    }

    /// A key's deletion rules. Below state version 3 there are none.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn deletion_status(&self, key: &VerifiedKey) -> Result<DeletionStatus, Error> {
        if !self.supports_deletion().await? {
            return Ok(DeletionStatus::default());
        }
        let request = self.prepare_for(DeletionCommand::Show, key.view.id, VersionSelector::All)?;
        self.query_majority("deletion status", request).await
    }

    /// The companion of a key, if it has one that this client may see and that is not destroyed.
    ///
    /// # Errors
    /// As [`Client::show_key`].
    pub async fn companion_of(&self, name: &Name) -> Result<Option<VerifiedKey>, Error> {
        let key = match self.show_key(&companion_name(name)?).await {
            Err(error) if matches!(error.code(), ErrorCode::NotFound | ErrorCode::PermissionDenied) => return Ok(None),
            shown => shown?,
        };
        let is_left = |version: &VersionView| !matches!(version.state, KeyState::Destroyed | KeyState::Failed);
        let is_companion = key.purpose() == KeyPurpose::Derive && key.view.tags.contains_key(COMPANION_TAG);
        Ok((is_companion && key.view.current.is_some() && key.view.versions.iter().any(is_left)).then_some(key))
    }

    /// Adds a hint to the refusal of a name, if the key that has it can be undeleted.
    pub(crate) async fn suggest_undelete(&self, name: &Name, refused: Error) -> Error {
        let is_deleted = |VerifiedKey { view, time_ms, .. }| {
            let current = view.current.and_then(|number| view.version(number));
            scheduled_ms(&view).is_some() || current.is_some_and(|version| is_pending(version, time_ms))
        };
        if self.peek_key(name).await.is_ok_and(is_deleted) {
            return refused.with_hint(format!(
                "that key is pending deletion: `symbolon key undelete {name}` brings it back; a new key needs another name"
            ));
        }
        refused
    }

    async fn companion_for(&self, name: &Name, version: Option<KeyVersion>) -> Result<Option<VerifiedKey>, Error> {
        if version.is_some() { Ok(None) } else { self.companion_of(name).await }
    }

    async fn change_with_companion(
        &self,
        name: &Name,
        version: Option<KeyVersion>,
        command: impl FnOnce(Option<KeyId>) -> DeletionCommand,
    ) -> Result<KeyChange, Error> {
        let companion = self.companion_for(name, version).await?;
        let command = command(companion.as_ref().map(Trust::certified_id).transpose()?);
        let change = self.change(name, command, selector(version, VersionSelector::All)).await?;
        if let Some(companion) = companion {
            self.key_cache().remove(&companion.view.name);
        }
        Ok(change)
    }
}
