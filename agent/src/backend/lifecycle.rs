//! Changes to keys and their labels.
//!
//! Other services delete a key after a waiting time, during which it can be brought back. Here that is a suspension with a
//! scheduled revocation and destruction, because a revocation alone could not be undone without approvals.

use std::collections::BTreeMap;
use std::time::Duration;

use symbolon_client::catalog::EntryChange;
use symbolon_client::secrets::{Availability, SecretPath};
use symbolon_client::{Client, Error, Name, Planned, now_ms};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::VersionSelector;
use symbolon_protocol::state::controls::Controls;
use symbolon_protocol::state::view::ScheduledView;

use super::Key;
use super::cache::changing;

const REASON: &str = "deleted through symbolon-agent";
/// Only a revoked version can be destroyed.
const REVOKE_AHEAD_MS: u64 = 60_000;

pub(crate) struct Lifecycle {
    client: Client,
}

impl Lifecycle {
    pub(super) const fn new(client: Client) -> Self {
        Self { client }
    }

    pub(crate) async fn labels(&self, name: &Name) -> Result<BTreeMap<String, String>, Error> {
        Ok(self.client.catalog_entry(name).await?.map(|entry| entry.labels).unwrap_or_default())
    }

    pub(crate) async fn change_entry(&self, name: &Name, change: EntryChange) -> Result<(), Error> {
        if change == EntryChange::default() {
            return Ok(());
        }
        changing(self.client.change_catalog_entry(name, change)).await.map(drop)
    }

    pub(crate) async fn remove_entry(&self, name: &Name) -> Result<(), Error> {
        changing(self.client.remove_catalog_entry(name)).await.map(drop)
    }

    /// A signing key has the default ones.
    pub(crate) async fn controls(&self, key: &Key) -> Result<Controls, Error> {
        if !key.purpose().protects_data() {
            return Ok(Controls::default());
        }
        Ok(self.client.peek_key_controls(key.name()).await?.controls)
    }

    pub(crate) async fn set_min_version(&self, key: &Key, version: KeyVersion) -> Result<(), Error> {
        self.check_unused(key, |number| number < version).await?;
        changing(self.client.set_min_version(key.name(), version)).await.map(drop)
    }

    /// Suspends or resumes the whole key, unless it is so already.
    pub(crate) async fn set_enabled(&self, key: &Key, enabled: bool) -> Result<(), Error> {
        let is_suspended = key.state(key.current) == Some(KeyState::Suspended) || self.controls(key).await?.suspended;
        match (enabled, is_suspended) {
            (true, false) if key.is_enabled() => Ok(()),
            (true, _) => changing(self.client.resume_key(key.name(), None)).await.map(drop),
            (false, true) => Ok(()),
            (false, false) => changing(self.client.suspend_key(key.name(), None)).await.map(drop),
        }
    }

    pub(crate) async fn set_rotation(&self, key: &Key, every_ms: Option<u64>) -> Result<(), Error> {
        let mut policy = key.view.policy.clone();
        if std::mem::replace(&mut policy.rotate_every_ms, every_ms) == every_ms {
            return Ok(());
        }
        changing(self.client.set_key_policy(key.name(), policy)).await.map(drop)
    }

    /// Replaces the scheduled rotations.
    pub(crate) async fn rotate_at(&self, key: &Key, at_ms: Option<u64>) -> Result<(), Error> {
        if let Some(at_ms) = at_ms {
            changing(self.client.schedule_key(key.name(), None, at_ms, Planned::Rotate)).await?;
        }
        self.cancel(key, |scheduled| scheduled.planned == Planned::Rotate).await
    }

    pub(crate) async fn revoke(&self, key: &Key, version: KeyVersion) -> Result<(), Error> {
        changing(self.client.revoke_key(key.name(), Some(version), REASON)).await.map(drop)
    }

    /// Asks for the approval that a revoked version needs to decrypt again.
    pub(crate) async fn reopen(&self, key: &Key, version: KeyVersion) -> Result<(), Error> {
        changing(self.client.reopen_key(key.name(), version)).await.map(drop)
    }

    /// Revokes a version now, and destroys it after a waiting time.
    pub(crate) async fn destroy(&self, key: &Key, version: KeyVersion, wait: Duration) -> Result<(), Error> {
        self.check_unused(key, |number| number == version).await?;
        self.revoke(key, version).await?;
        changing(self.client.destroy_key(key.name(), Some(version), key.name(), wait)).await.map(drop)
    }

    /// Schedules the end of a key or one version, and runs `disable` to stop its use. If a step is denied, the earlier ones are
    /// undone. If one waits for approvals or has an unknown outcome, a repeated call completes the rest.
    pub(crate) async fn schedule_deletion(
        &self,
        (key, version): (&Key, Option<KeyVersion>),
        wait: Duration,
        disable: impl Future<Output = Result<(), Error>>,
    ) -> Result<u64, Error> {
        self.check_unused(key, |number| version.is_none_or(|version| number == version)).await?;
        let (name, selector) = (key.name(), version.map_or(VersionSelector::All, VersionSelector::Number));
        let (destroy, revoke) =
            (Planned::Destroy { confirm: name.clone() }, Planned::Revoke { reason: REASON.to_owned() });
        let due_ms = |planned: &Planned| {
            key.view
                .schedules
                .iter()
                .find(|one| one.version == selector && one.planned == *planned)
                .map(|one| one.at_ms)
        };
        let at_ms = due_ms(&destroy).unwrap_or_else(|| now_ms().saturating_add(wait.as_secs().saturating_mul(1000)));
        let mut missing = vec![(at_ms, destroy), (at_ms.saturating_sub(REVOKE_AHEAD_MS), revoke)];
        missing.retain(|(_, planned)| due_ms(planned).is_none());
        let mut scheduled = Vec::new();
        let steps = async {
            for (at_ms, planned) in missing {
                scheduled.push(changing(self.client.schedule_key(name, version, at_ms, planned)).await?.0);
            }
            disable.await
        };
        let Err(error) = steps.await else { return Ok(at_ms) };
        if !error.may_take_effect() && error.proposal().is_none() {
            while let Some(number) = scheduled.pop() {
                changing(self.client.cancel_schedule(name, number)).await?;
            }
        }
        Err(error)
    }

    /// The key or version stays disabled.
    pub(crate) async fn cancel_deletion(&self, key: &Key, version: Option<KeyVersion>) -> Result<(), Error> {
        let selector = version.map_or(VersionSelector::All, VersionSelector::Number);
        let ends = |planned: &Planned| matches!(planned, Planned::Destroy { .. } | Planned::Revoke { .. });
        if key.view.schedules.iter().any(|one| one.version == selector && ends(&one.planned)) {
            return self.cancel(key, |one| one.version == selector && ends(&one.planned)).await;
        }
        changing(self.client.cancel_destroy_key(key.name(), version)).await.map(drop)
    }

    /// The last one first, so that no revocation is left behind a key that no longer shows as deleted.
    async fn cancel(&self, key: &Key, is_meant: impl Fn(&ScheduledView) -> bool + Sync) -> Result<(), Error> {
        let numbers: Vec<u32> =
            key.view.schedules.iter().rev().filter(|one| is_meant(one)).map(|one| one.number).collect();
        for number in numbers {
            changing(self.client.cancel_schedule(key.name(), number)).await?;
        }
        Ok(())
    }

    /// Refuses to close versions that protect secrets. The cluster would refuse only their destruction.
    async fn check_unused(&self, key: &Key, is_closed: impl Fn(KeyVersion) -> bool) -> Result<(), Error> {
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

    pub(crate) async fn set_secret_availability(
        &self,
        path: &SecretPath,
        versions: &[u32],
        to: Availability,
    ) -> Result<(), Error> {
        self.client.set_secret_availability(path, versions.iter().copied().collect(), to).await.map(drop)
    }

    pub(crate) async fn delete_secret(&self, path: &SecretPath, version: Option<u32>) -> Result<(), Error> {
        self.client.delete_secret(path, version).await.map(drop)
    }
}
