//! Deleting keys and versions after a waiting time, during which they can be brought back.
//!
//! From state version 3 on, a deletion is one request. Below that it is a suspension with a scheduled revocation and
//! destruction, because a revocation alone could not be undone without approvals.

use std::time::Duration;

use symbolon_client::deletion::{DeletionRules, scheduled_ms, scheduled_steps};
use symbolon_client::{Error, Planned, millis, now_ms};
use symbolon_files::escape;
use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::internal::SCHEDULED_DELETION_REASON;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::state::controls::Controls;
use symbolon_protocol::state::view::ScheduledView;

use super::cache::changing;
use super::key::Key;
use super::lifecycle::Lifecycle;

/// Only a revoked version can be destroyed.
const REVOKE_AHEAD_MS: u64 = 60_000;

impl Lifecycle {
    pub(crate) async fn deletion_rules(&self, key: &Key) -> Result<DeletionRules, Error> {
        Ok(self.client.deletion_status(key).await?.rules)
    }

    /// Sets the lock of a key and its companion, if the cluster has locks.
    pub(crate) async fn set_deletion_lock(&self, key: &Key, locked: bool) -> Result<(), Error> {
        if !self.client.supports_deletion().await? {
            return Ok(());
        }
        let mut is_set = self.deletion_rules(key).await?.locked == locked;
        if let Some(companion) = self.companion(key).await? {
            is_set &= self.deletion_rules(&companion).await?.locked == locked;
        }
        if !is_set {
            changing(self.client.set_deletion_rules(key.name(), Some(locked), None)).await?;
        }
        Ok(())
    }

    /// Deletes a key with its companion, and returns when it is destroyed.
    pub(crate) async fn delete(&self, key: &Key, wait: Duration) -> Result<u64, Error> {
        if self.client.supports_deletion().await? {
            changing(self.client.delete_key(key.name(), None, key.name(), wait)).await?;
            let shown = Key::fetch(&self.client, key.name()).await.ok().flatten();
            return Ok(shown.and_then(|key| key.deletion_ms(None)).unwrap_or_else(|| after(wait)));
        }
        let at_ms = self.schedule_deletion((key, None), wait, self.set_enabled(key, false)).await?;
        // The key is deleted now, so the call must not fail. A companion that is left behind loses nothing.
        let follow = async {
            let Some(companion) = self.companion(key).await?.filter(|companion| !companion.is_deleted()) else {
                return Ok(());
            };
            self.schedule_deletion((&companion, None), wait, self.set_enabled(&companion, false)).await.map(drop)
        };
        if let Err(error) = follow.await {
            tracing::warn!(
                "key `{}` is deleted, but its companion is not: {}",
                key.name(),
                escape::line(error.message())
            );
        }
        Ok(at_ms)
    }

    /// Deletes one version. Below state version 3, `disable` must stop its use.
    pub(crate) async fn delete_version(
        &self,
        (key, version): (&Key, KeyVersion),
        wait: Duration,
        disable: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        if self.client.supports_deletion().await? {
            return changing(self.client.delete_key(key.name(), Some(version), key.name(), wait)).await.map(drop);
        }
        self.schedule_deletion((key, Some(version)), wait, disable).await.map(drop)
    }

    /// Deletes a version that is below the key's minimum, and so out of use.
    pub(crate) async fn trim(&self, key: &Key, version: KeyVersion, wait: Duration) -> Result<(), Error> {
        let name = key.name();
        if self.client.supports_deletion().await? {
            return changing(self.client.delete_key(name, Some(version), name, wait)).await.map(drop);
        }
        self.check_unused(key, |number| number == version).await?;
        self.revoke(key, version).await?;
        changing(self.client.destroy_key(name, Some(version), name, wait)).await.map(drop)
    }

    /// A key or its current version stays disabled. A version that was deleted with its key brings the whole key back.
    pub(crate) async fn undelete(&self, key: &Key, version: Option<KeyVersion>) -> Result<(), Error> {
        let covered = self.client.deletion_status(key).await?.deleted.unwrap_or_default();
        let version = version.filter(|version| !covered.contains(version));
        changing(self.client.undelete_key(key.name(), version)).await.map(drop)
    }

    async fn companion(&self, key: &Key) -> Result<Option<Key>, Error> {
        Ok(self.client.companion_of(key.name()).await?.and_then(Key::new))
    }

    /// The steps go from the most harmless to the destruction, so an interrupted or refused deletion loses nothing. If
    /// a step waits for approvals or has an unknown outcome, a repeated call completes the rest.
    async fn schedule_deletion(
        &self,
        (key, version): (&Key, Option<KeyVersion>),
        wait: Duration,
        disable: impl Future<Output = Result<(), Error>>,
    ) -> Result<u64, Error> {
        self.check_unused(key, |number| version.is_none_or(|version| number == version)).await?;
        let name = key.name();
        let at_ms = after(wait);
        // An earlier attempt's destruction could leave no time to react. Its revocation may have been approved
        // since, and is kept if it is at most a day early.
        let is_kept = |step: &ScheduledView| {
            step.planned.reason().is_some() && (at_ms.saturating_sub(DAY_MS)..at_ms).contains(&step.at_ms)
        };
        self.cancel(
            key,
            scheduled_steps(&key.view, version).filter(|step| !is_kept(step)).map(|step| step.number).collect(),
        )
        .await?;
        let controls = self.controls(key).await?;
        disable.await?;
        let has_revocation = scheduled_steps(&key.view, version).any(is_kept);
        let mut revocation = None;
        let steps = async {
            if !has_revocation {
                let revoke = Planned::Revoke { reason: SCHEDULED_DELETION_REASON.to_owned() };
                let revoke_ms = at_ms.saturating_sub(REVOKE_AHEAD_MS);
                revocation = Some(changing(self.client.schedule_key(name, version, revoke_ms, revoke)).await?.0);
            }
            changing(self.client.schedule_key(name, version, at_ms, Planned::Destroy { confirm: name.clone() })).await
        };
        let Err(error) = steps.await else { return Ok(at_ms) };
        if !error.may_take_effect() && error.proposal().is_none() {
            self.cancel(key, Vec::from_iter(revocation)).await?;
            self.reenable(key, controls).await?;
        }
        Err(error)
    }

    /// Takes back a suspension or a raised minimum. `key` and `before` are from before it. A revocation stays.
    async fn reenable(&self, key: &Key, before: Controls) -> Result<(), Error> {
        let Some(now) = Key::fetch(&self.client, key.name()).await? else { return Ok(()) };
        let controls = self.controls(&now).await?;
        if controls.min_version > before.min_version {
            self.set_min_version(&now, before.min_version).await?;
        }
        if (controls.suspended && !before.suspended)
            || (key.is_enabled() && now.state(now.current) == Some(KeyState::Suspended))
        {
            changing(self.client.resume_key(key.name(), None)).await?;
        }
        Ok(())
    }

    /// Before a key or version is enabled: refuses if the key's deletion is scheduled, and cancels each revocation that an
    /// unfinished deletion left behind.
    pub(crate) async fn clear_deletion(&self, key: &Key) -> Result<(), Error> {
        let name = key.name();
        if scheduled_ms(&key.view).is_some() {
            let message = format!("key `{name}` is deleted: `symbolon key undelete {name}` cancels that");
            return Err(Error::new(ErrorCode::WrongState, message));
        }
        let steps = || key.view.schedules.iter().filter(|step| step.planned.is_deletion_step());
        let is_alone = |step: &&ScheduledView| {
            steps().all(|other| other.version != step.version || other.planned.reason().is_some())
        };
        self.cancel(key, steps().filter(is_alone).map(|step| step.number).collect()).await
    }

    pub(super) async fn cancel(&self, key: &Key, numbers: Vec<u32>) -> Result<(), Error> {
        for number in numbers {
            changing(self.client.cancel_schedule(key.name(), number)).await?;
        }
        Ok(())
    }

    /// Refuses to close versions that protect secrets. The cluster would refuse only their destruction.
    pub(super) async fn check_unused(&self, key: &Key, is_closed: impl Fn(KeyVersion) -> bool) -> Result<(), Error> {
        if !key.purpose().protects_data() {
            return Ok(());
        }
        let secrets = self.client.peek_key_controls(key.name()).await?.secrets;
        if secrets.into_keys().any(is_closed) {
            return Err(Error::new(
                ErrorCode::WrongState,
                format!("key `{}` protects secrets: see `symbolon secret rewrap`", key.name()),
            ));
        }
        Ok(())
    }
}

fn after(wait: Duration) -> u64 {
    now_ms().saturating_add(millis(wait))
}
