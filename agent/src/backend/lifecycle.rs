//! Changes to keys and their labels.

use std::collections::BTreeMap;

use symbolon_client::barrier::Enforcement;
use symbolon_client::catalog::EntryChange;
use symbolon_client::secrets::{Availability, PutOptions, SecretPath};
use symbolon_client::{Client, Error, Name, Planned};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::internal::SCHEDULED_DELETION_REASON;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::state::controls::Controls;

use super::cache::{changing, logging_out};
use super::key::Key;

pub(crate) struct Lifecycle {
    pub(super) client: Client,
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
        enforced(changing(self.client.set_min_version(key.name(), version)).await?.enforcement.as_ref())
    }

    /// Suspends or resumes the whole key, unless it is so already.
    pub(crate) async fn set_enabled(&self, key: &Key, enabled: bool) -> Result<(), Error> {
        if enabled {
            self.clear_deletion(key).await?;
        }
        let is_suspended = key.state(key.current) == Some(KeyState::Suspended) || self.controls(key).await?.suspended;
        match (enabled, is_suspended) {
            (true, false) if key.is_enabled() => Ok(()),
            (true, _) => changing(self.client.resume_key(key.name(), None)).await.map(drop),
            (false, true) => Ok(()),
            (false, false) => enforced(changing(self.client.suspend_key(key.name(), None)).await?.enforcement.as_ref()),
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
        let earlier = key.view.schedules.iter().filter(|one| one.planned == Planned::Rotate);
        self.cancel(key, earlier.map(|one| one.number).collect()).await
    }

    pub(crate) async fn revoke(&self, key: &Key, version: KeyVersion) -> Result<(), Error> {
        let revoked = changing(self.client.revoke_key(key.name(), Some(version), SCHEDULED_DELETION_REASON)).await?;
        enforced(revoked.enforcement.as_ref())
    }

    /// Asks for the approval that a revoked version needs to decrypt again.
    pub(crate) async fn reopen(&self, key: &Key, version: KeyVersion) -> Result<(), Error> {
        changing(self.client.reopen_key(key.name(), version)).await.map(drop)
    }

    pub(crate) async fn set_secret_availability(
        &self,
        path: &SecretPath,
        versions: &[u32],
        to: Availability,
    ) -> Result<(), Error> {
        let changed = self.client.set_secret_availability(path, versions.iter().copied().collect(), to).await?;
        enforced(changed.enforcement.as_ref())
    }

    /// Revokes this identity's session. Its children may be cached under other identities.
    pub(crate) async fn end_session(&self) -> Result<(), Error> {
        enforced(logging_out(self.client.end_session()).await?.enforcement.as_ref())
    }

    pub(crate) async fn put_secret(&self, path: &SecretPath, value: &[u8], options: &PutOptions) -> Result<u32, Error> {
        Ok(changing(self.client.put_secret(path, value, options)).await?.version.unwrap_or_default())
    }

    pub(crate) async fn delete_secret(&self, path: &SecretPath, version: Option<u32>) -> Result<(), Error> {
        enforced(self.client.delete_secret(path, version).await?.enforcement.as_ref())
    }
}

/// Fails if a holder may not know of a withdrawal yet.
pub(crate) fn enforced(enforcement: Option<&Enforcement>) -> Result<(), Error> {
    match enforcement.is_some_and(Enforcement::is_open) {
        true => {
            Err(Error::new(ErrorCode::Unreachable, "the change is committed, but some nodes may not enforce it yet"))
        }
        false => Ok(()),
    }
}
