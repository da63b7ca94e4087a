//! Custodians, backups and restores (`docs/operating/backup.md`). What custodians do offline is in
//! [`symbolon_protocol::backup`].

mod attest;
mod collect;
mod create;
mod evidence;
#[doc(hidden)] // shared with the command line
pub mod folder;
mod handovers;
mod import;
mod reach;
mod restore;
#[doc(hidden)] // shared with the command line
pub mod service;

use std::time::Duration;

use symbolon_protocol::backup::archive::Receipt;
use symbolon_protocol::backup::custodian::{Custodian, Custody};
use symbolon_protocol::backup::snapshot::Lineage;
use symbolon_protocol::backup::{ATTRIBUTE, BATCH};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, Name, Threshold};
use symbolon_protocol::internal::backup::DealingsReceipt;
pub use symbolon_protocol::internal::backup::{Backlog, BackupStatus, Exposure};
use symbolon_protocol::request::{BackupCommand, ServiceCommand, VersionSelector};
pub use symbolon_protocol::state::backups::view::{Coverage, Overview};
use symbolon_protocol::state::custody::CustodyRecord;
use symbolon_protocol::suite::KeySuite;

pub use self::create::{BackupOptions, CreatedBackup};
pub use self::evidence::Evidence;
pub use self::handovers::HandoverFile;
pub use self::import::{Imported, Missing};
pub use self::reach::BackupReach;
pub use self::restore::Confirmation;
use crate::base::clock::millis;
use crate::base::error::Error;
use crate::transport::barrier::Enforcement;
use crate::transport::client::Client;
use crate::trust::{Trust, bad};

/// Is told a step's name, and how many of its items are done and due.
pub type Progress<'a> = &'a (dyn Fn(&'static str, usize, usize) + Send + Sync);

const SPOILED: &str = "its shares cannot be reshared: import a new version";

/// Splits versions into the requests that deal or restore them. An RSA version takes up to seconds, so it goes alone.
fn batches<T>(versions: &[T], key_of: impl Fn(&T) -> KeyId) -> Vec<&[T]> {
    let is_quick = |version: &T| key_of(version).suite() != KeySuite::Rsa;
    versions.chunk_by(|one, next| is_quick(one) && is_quick(next)).flat_map(|run| run.chunks(BATCH)).collect()
}

impl Client {
    /// The custodians, the recent backups, and whether each key is backed up, according to one node. It lists the keys
    /// that this client may see, or all if it may collect backups.
    /// Reading stops after about `limit` keys; [`Overview::next`] then says so.
    ///
    /// # Errors
    /// `invalid_argument` before state version 2, and what the table has for reads.
    pub async fn backups(&self, limit: usize) -> Result<Overview, Error> {
        let page = |after| async { self.show_backups(None, after).await.map(BackupStatus::from) };
        Ok(pages(limit, page).await?.overview)
    }

    /// Like [`Client::backups`], with what the backup service has written.
    ///
    /// # Errors
    /// As [`Client::backups`].
    pub async fn backup_status(&self, limit: usize) -> Result<BackupStatus, Error> {
        pages(limit, |after| self.show_backup_status(None, after)).await
    }

    /// The same with one key, or none if this client cannot see it.
    ///
    /// # Errors
    /// As [`Client::backups`].
    pub async fn backup_status_of(&self, key: &Name) -> Result<BackupStatus, Error> {
        self.show_backup_status(Some(key.clone()), None).await
    }

    /// Lets a key use its staged version although that has no backup.
    ///
    /// # Errors
    /// `wrong_state` if it has none, and what the table has for ordered requests.
    pub async fn promote_staged(&self, key: &Name) -> Result<(), Error> {
        let id = self.peek_key(key).await?.view.id;
        self.order(self.prepare(ServiceCommand::Promote(key.clone()))?, Some(id), None).await?;
        self.key_cache().remove(key);
        Ok(())
    }

    /// Records a batch of a custodian's receipt for a backup folder.
    #[doc(hidden)]
    pub async fn confirm_dealings(&self, receipt: DealingsReceipt) -> Result<(), Error> {
        self.order_command(ServiceCommand::Confirm(receipt)).await.map(drop)
    }

    /// [`Client::backups`] with one key, or none if this client cannot see it.
    ///
    /// # Errors
    /// As [`Client::backups`].
    pub async fn backups_of(&self, key: &Name) -> Result<Overview, Error> {
        self.show_backups(Some(key.clone()), None).await
    }

    /// Sets the custodians, and the `delay` of later changes. If keys rely on the present custodians, this takes those keys'
    /// approvals and the present delay.
    ///
    /// # Errors
    /// `invalid_argument` for a threshold that does not fit, and what the table has for ordered requests.
    pub async fn set_custodians(
        &self,
        threshold: usize,
        custodians: &[Custodian],
        delay: Duration,
    ) -> Result<(), Error> {
        let count = custodians.len();
        let Some(threshold) = Threshold::new(threshold, count) else {
            let message = format!("the threshold must be at least 2, and at most the number of custodians ({count})");
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        };
        let named = custodians.iter().map(|custodian| (custodian.name.clone(), custodian.fingerprint()));
        let mut custody = Custody { threshold, custodians: named.collect(), delay_ms: millis(delay) };
        custody.custodians.sort();
        custody.check()?;
        for custodian in custodians {
            self.order_command(BackupCommand::Register(custodian.clone())).await?;
        }
        self.order_command(BackupCommand::SetCustodians(custody)).await.map(drop)
    }

    /// Cancels a change of custodians during its delay. Every administrator may.
    ///
    /// # Errors
    /// `wrong_state` if none is pending, and what the table has for ordered requests.
    pub async fn cancel_custodians(&self) -> Result<(), Error> {
        self.order_command(BackupCommand::CancelCustodians).await.map(drop)
    }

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
    /// `wrong_state` without custodians, `already_exists`, and what the table has for ordered requests.
    pub async fn include_in_backups(&self, key: &Name) -> Result<(), Error> {
        self.change_inclusion(key, BackupCommand::Include { custody: self.custody().await?.digest() }).await.map(drop)
    }

    /// Cancels the inclusion of a key during its delay. Every administrator may.
    ///
    /// # Errors
    /// `wrong_state` if none is pending, and what the table has for ordered requests.
    pub async fn cancel_inclusion(&self, key: &Name) -> Result<(), Error> {
        self.change_inclusion(key, BackupCommand::CancelInclusion).await.map(drop)
    }

    /// Leaves a key out of later backups. Earlier ones still hold it.
    ///
    /// # Errors
    /// `wrong_state` if it is not included, and what the table has for ordered requests.
    pub async fn exclude_from_backups(&self, key: &Name) -> Result<Option<Enforcement>, Error> {
        self.change_inclusion(key, BackupCommand::Exclude).await
    }

    /// Records a custodian's receipt. A backup is good once it has those of all its custodians.
    ///
    /// # Errors
    /// `bad_signature`, `not_found` for a forgotten backup, and what the table has for ordered requests.
    pub async fn confirm_backup(&self, receipt: Receipt) -> Result<(), Error> {
        self.order_command(BackupCommand::Confirm(receipt)).await.map(drop)
    }

    async fn show_backups(&self, key: Option<Name>, after: Option<Name>) -> Result<Overview, Error> {
        self.query_any("overview of backups", self.prepare(BackupCommand::Show { key, after })?).await
    }

    async fn show_backup_status(&self, key: Option<Name>, after: Option<Name>) -> Result<BackupStatus, Error> {
        let request = self.prepare(ServiceCommand::Show { key: key.clone(), after: after.clone() })?;
        match self.query_any("status of backups", request).await {
            // The cluster is below state version 3.
            Err(error) if error.code() == ErrorCode::InvalidArgument => Ok(self.show_backups(key, after).await?.into()),
            status => status,
        }
    }

    /// What no backup service has written yet, according to one node; `None` if none has ever run.
    async fn backlog(&self) -> Result<Option<Backlog>, Error> {
        Ok(self.show_backup_status(None, None).await?.backlog)
    }

    /// The cluster's genesis, and the changes of membership that this client has verified.
    fn lineage(&self) -> Lineage {
        let links = self.trust().followed().links().iter().map(|link| (**link).clone()).collect();
        Lineage { genesis: self.trust().genesis().clone(), links }
    }

    async fn custody(&self) -> Result<Custody, Error> {
        Ok(self.custody_record().await?.current)
    }

    async fn custody_record(&self) -> Result<CustodyRecord, Error> {
        self.backups(0).await?.custody.ok_or_else(|| {
            Error::new(ErrorCode::WrongState, "the cluster has no custodians")
                .with_hint("run `symbolon custodian set` first")
        })
    }

    async fn change_inclusion(&self, name: &Name, command: BackupCommand) -> Result<Option<Enforcement>, Error> {
        let key = Trust::certified_id(&self.show_key(name).await?)?;
        self.order(self.prepare_for(command, key, VersionSelector::All)?, Some(key), None)
            .await
            .map(|ordered| ordered.enforcement)
    }

    /// The name of a member, for [`Client::query_node`].
    fn member_name(&self, node: symbolon_protocol::id::NodeId) -> Result<Name, Error> {
        let name = self.trust().membership().members.get(&node).map(|member| member.name.clone());
        name.ok_or_else(|| Error::new(ErrorCode::NotFound, format!("{} is no longer a member", self.node_name(node))))
    }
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
            return Err(bad("shows a list of keys that does not advance").into());
        }
        all.overview.keys.append(&mut overview.keys);
        all.exposures.append(&mut exposures);
        all.overview.next = overview.next;
    }
    Ok(all)
}
