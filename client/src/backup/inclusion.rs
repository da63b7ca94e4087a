//! Which keys are in backups.

use symbolon_protocol::backup::ATTRIBUTE;
use symbolon_protocol::backup::custodian::Custody;
use symbolon_protocol::id::Name;
use symbolon_protocol::request::{BackupCommand, ServiceCommand, VersionSelector};
use symbolon_protocol::state::custody::CustodyRecord;

use crate::base::error::Error;
use crate::transport::barrier::Enforcement;
use crate::transport::client::Client;
use crate::trust::Trust;

/// # Including keys in backups
impl Client {
    /// A handle whose new keys are included in backups from the start, and the custodians who will hold them. If a change of
    /// the custodians is pending, the keys go to the new ones too; below state version 3 no key can be included then.
    ///
    /// # Errors
    /// `wrong_state` without custodians, and as [`Client::backups`].
    pub async fn with_backup(&self) -> Result<(Self, Custody), Error> {
        self.with_backup_recipients().await.map(|(client, record)| (client, record.current))
    }

    /// Like [`Client::with_backup`], but also returns the custodians of a pending change.
    ///
    /// # Errors
    /// As [`Client::with_backup`].
    pub async fn with_backup_recipients(&self) -> Result<(Self, CustodyRecord), Error> {
        let record = self.custody_record().await?;
        let mut context = self.context().clone();
        context.insert(ATTRIBUTE.to_owned(), record.recipients_digest().to_string());
        Ok((self.with_context(context), record))
    }

    /// Includes an existing key in backups, with its approvals and after a delay.
    ///
    /// # Errors
    /// `wrong_state` without custodians, `already_exists`, and the [general errors](Client#the-error-table) of a
    /// change.
    pub async fn include_in_backups(&self, key: &Name) -> Result<(), Error> {
        self.change_inclusion(key, BackupCommand::Include { custody: self.custody().await?.digest() }).await.map(drop)
    }

    /// Cancels the inclusion of a key during its delay. Any administrator may do so.
    ///
    /// # Errors
    /// `wrong_state` if none is pending, and the [general errors](Client#the-error-table) of a change.
    pub async fn cancel_inclusion(&self, key: &Name) -> Result<(), Error> {
        self.change_inclusion(key, BackupCommand::CancelInclusion).await.map(drop)
    }

    /// Leaves a key out of later backups. Earlier ones still hold it.
    ///
    /// # Errors
    /// `wrong_state` if it is not included, and the [general errors](Client#the-error-table) of a change.
    pub async fn exclude_from_backups(&self, key: &Name) -> Result<Option<Enforcement>, Error> {
        self.change_inclusion(key, BackupCommand::Exclude).await
    }

    /// Lets a key use its staged version although that has no backup.
    ///
    /// # Errors
    /// `wrong_state` if it has none, and the [general errors](Client#the-error-table) of a change.
    pub async fn promote_staged(&self, key: &Name) -> Result<(), Error> {
        let id = self.peek_key(key).await?.view.id;
        self.commit(self.prepare(ServiceCommand::Promote(key.clone()))?, Some(id), None).await?;
        self.key_cache().remove(key);
        Ok(())
    }

    async fn change_inclusion(&self, name: &Name, command: BackupCommand) -> Result<Option<Enforcement>, Error> {
        let key = Trust::certified_id(&self.show_key(name).await?)?;
        self.commit(self.prepare_for(command, key, VersionSelector::All)?, Some(key), None)
            .await
            .map(|committed| committed.enforcement)
    }
}
