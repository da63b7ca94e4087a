//! What is backed up, and what is not yet.

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Name;
use symbolon_protocol::internal::backup::{Backlog, BackupStatus};
use symbolon_protocol::request::{BackupCommand, ServiceCommand};
use symbolon_protocol::state::backups::view::Overview;

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::trust::bad;

/// # Backup status
impl Client {
    /// The custodians, the recent backups, and whether each key is backed up. It lists the keys
    /// that this client may see, or all if it may collect backups.
    /// Reading stops after about `limit` keys; [`Overview::next`] then says so.
    ///
    /// # Errors
    /// `invalid_argument` before state version 2, and the [general errors](Client#the-error-table) of a read.
    pub async fn backups(&self, limit: usize) -> Result<Overview, Error> {
        let page = |after| async { self.show_backups(None, after).await.map(BackupStatus::from) };
        Ok(pages(limit, page).await?.overview)
    }

    /// [`Client::backups`] with one key, or none if this client cannot see it.
    ///
    /// # Errors
    /// As [`Client::backups`].
    pub async fn backups_of(&self, key: &Name) -> Result<Overview, Error> {
        self.show_backups(Some(key.clone()), None).await
    }

    /// Like [`Client::backups`], with what the backup service has written.
    ///
    /// # Errors
    /// As [`Client::backups`].
    pub async fn backup_status(&self, limit: usize) -> Result<BackupStatus, Error> {
        pages(limit, |after| self.show_backup_status(None, after)).await
    }

    /// [`Client::backup_status`] with one key, or none if this client cannot see it.
    ///
    /// # Errors
    /// As [`Client::backups`].
    pub async fn backup_status_of(&self, key: &Name) -> Result<BackupStatus, Error> {
        self.show_backup_status(Some(key.clone()), None).await
    }

    async fn show_backups(&self, key: Option<Name>, after: Option<Name>) -> Result<Overview, Error> {
        self.query_majority("overview of backups", self.prepare(BackupCommand::Show { key, after })?).await
    }

    async fn show_backup_status(&self, key: Option<Name>, after: Option<Name>) -> Result<BackupStatus, Error> {
        let request = self.prepare(ServiceCommand::Show { key: key.clone(), after: after.clone() })?;
        match self.query_majority("status of backups", request).await {
            // The cluster is below state version 3.
            Err(error) if error.code() == ErrorCode::InvalidArgument => Ok(self.show_backups(key, after).await?.into()),
            status => status,
        }
    }

    /// What no backup service has written yet; `None` if none has ever run.
    pub(super) async fn backlog(&self) -> Result<Option<Backlog>, Error> {
        Ok(self.show_backup_status(None, None).await?.backlog)
    }
}

/// The most keys that `symbolon status` and the console examine.
#[doc(hidden)]
pub const STATUS_KEYS: usize = 1_024;

/// The keys with a version that is neither written by the backup service nor in a good backup file, unless they are excluded.
#[doc(hidden)]
pub fn keys_without_backup(status: &BackupStatus) -> Vec<&Name> {
    status
        .exposures
        .iter()
        .filter(|(_, key)| !key.is_excluded && !key.unwritten.is_empty())
        .map(|(name, _)| name)
        .collect()
}

/// Joins pages until they have about `limit` keys.
async fn pages<F: Future<Output = Result<BackupStatus, Error>>>(
    limit: usize,
    page: impl Fn(Option<Name>) -> F,
) -> Result<BackupStatus, Error> {
    let mut all = page(None).await?;
    while let Some(after) = all.overview.next.clone().filter(|_| all.overview.keys.len() < limit) {
        let BackupStatus { mut overview, mut exposures, .. } = page(Some(after.clone())).await?;
        if overview.next.as_ref().is_some_and(|next| *next <= after) {
            return Err(bad("returned a page of keys that does not advance the list").into());
        }
        all.overview.keys.append(&mut overview.keys);
        all.exposures.append(&mut exposures);
        all.overview.next = overview.next;
    }
    Ok(all)
}
