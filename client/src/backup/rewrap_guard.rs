//! Keeps data from being moved to a key version that no backup holds.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyVersion, Name};
use symbolon_protocol::internal::backup::KeyBackups;
use tokio::sync::{Mutex, OnceCell};

use super::BackupStatus;
use crate::base::error::Error;
use crate::transport::client::Client;

/// Checks moves of data against the backups of their keys. Each source and target is looked up once.
pub struct BackupReach<'a> {
    client: &'a Client,
    known: Mutex<BTreeMap<Name, KeyBackups>>,
    /// Whether each target has a backup.
    checked: Mutex<BTreeMap<(Name, KeyVersion), bool>>,
    may_have_service: OnceCell<bool>,
}

impl<'a> BackupReach<'a> {
    /// Creates a checker with an empty cache.
    #[must_use]
    pub fn new(client: &'a Client) -> Self {
        Self { client, known: Mutex::default(), checked: Mutex::default(), may_have_service: OnceCell::new() }
    }

    /// Refuses a move from a key that was ever backed up or restored, unless the new version is written or in a good
    /// backup file, or the key stays the same and was excluded on purpose.
    ///
    /// # Errors
    /// `wrong_state` for such a move, `permission_denied` if this client cannot tell, and the
    /// [general errors](Client#the-error-table) of a read.
    pub async fn check(&self, from: &Name, to: &Name, version: KeyVersion) -> Result<(), Error> {
        let source = self.backups(from).await?;
        if !source.was_backed_up || (from == to && source.exposure.is_excluded) {
            return Ok(());
        }
        let mut checked = self.checked.lock().await;
        let is_written = match checked.entry((to.clone(), version)) {
            Entry::Occupied(known) => *known.get(),
            // The version may be newer than an earlier lookup of its key.
            Entry::Vacant(new) => *new.insert(self.look_up(to).await?.exposure.written.contains(&version)),
        };
        if is_written {
            return Ok(());
        }
        let message =
            format!("version {version} of key `{to}` has no good backup, so a restore could no longer open the data");
        Err(Error::new(ErrorCode::WrongState, message).with_hint("back it up first: `symbolon backup status` says how"))
    }

    /// Like [`Self::check`], for a secret. Backup files keep its old ciphertext, but a backup service replaces that.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub async fn check_secret(&self, from: &Name, to: &Name, version: KeyVersion) -> Result<(), Error> {
        let has_service = match self.backups(from).await {
            // A role for secrets does not show their keys, which matters only where a service runs.
            Err(error) if error.code() == ErrorCode::PermissionDenied && !self.may_have_service().await? => false,
            backups => backups?.has_service,
        };
        if has_service { self.check(from, to, version).await } else { Ok(()) }
    }

    async fn may_have_service(&self) -> Result<bool, Error> {
        let ask = async || match self.client.backlog().await {
            // Services came with the same state version.
            Err(error) if error.code() == ErrorCode::PermissionDenied => self.client.supports_deletion().await,
            backlog => Ok(backlog?.is_some()),
        };
        self.may_have_service.get_or_try_init(ask).await.copied()
    }

    async fn backups(&self, key: &Name) -> Result<KeyBackups, Error> {
        Ok(match self.known.lock().await.entry(key.clone()) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(new) => new.insert(self.look_up(key).await?).clone(),
        })
    }

    async fn look_up(&self, key: &Name) -> Result<KeyBackups, Error> {
        match self.client.key_backups(self.client.look_up(key).await?.view.id).await {
            // The cluster is below state version 3.
            Err(error) if error.code() == ErrorCode::InvalidArgument => {}
            backups => return backups,
        }
        let mut status = BackupStatus::from(self.client.backups_of(key).await?);
        let Some((coverage, exposure)) = status.overview.keys.pop().zip(status.exposures.remove(key)) else {
            let error = Error::new(ErrorCode::PermissionDenied, format!("the backups of key `{key}` are not shown"));
            return Err(error.with_hint("permit `show backups` and `show key`"));
        };
        Ok(KeyBackups { was_backed_up: coverage.inclusion.exported, exposure, has_service: false })
    }
}
