//! Custodians, backups and restores (`docs/operating/backup.md`). What custodians do offline is in
//! [`symbolon_protocol::backup`].

mod create;
mod evidence;
mod restore;

use std::time::Duration;

use symbolon_protocol::backup::ATTRIBUTE;
use symbolon_protocol::backup::archive::Receipt;
use symbolon_protocol::backup::custodian::{Custodian, Custody};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, Name, Threshold};
use symbolon_protocol::request::{BackupCommand, Command, VersionSelector};
pub use symbolon_protocol::state::backups::view::{Coverage, Overview};
use symbolon_protocol::state::custody::CustodyRecord;

pub use self::create::{BackupOptions, CreatedBackup};
pub use self::evidence::Evidence;
pub use self::restore::{Confirmation, Imported, Missing};
use crate::barrier::Enforcement;
use crate::client::Client;
use crate::error::Error;
use crate::millis;
use crate::trust::{Trust, bad};

/// Is told a step's name, and how many of its items are done and due.
pub type Progress<'a> = &'a (dyn Fn(&'static str, usize, usize) + Send + Sync);

impl Client {
    /// The custodians, the recent backups, and whether each key is backed up, according to one node. It lists the keys
    /// that this client may see, or all if it may collect backups.
    /// Reading stops after about `limit` keys; [`Overview::next`] then says so.
    ///
    /// # Errors
    /// `invalid_argument` before state version 2, and what the table has for reads.
    pub async fn backups(&self, limit: usize) -> Result<Overview, Error> {
        let mut all = self.show_backups(None, None).await?;
        while let Some(after) = all.next.clone().filter(|_| all.keys.len() < limit) {
            let mut page = self.show_backups(None, Some(after.clone())).await?;
            if page.next.as_ref().is_some_and(|next| *next <= after) {
                return Err(bad("shows a list of keys that does not advance").into());
            }
            all.keys.append(&mut page.keys);
            all.next = page.next;
        }
        Ok(all)
    }

    /// The same with one key, or none if this client cannot see it.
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
        let (record, mut context) = (self.custody_record().await?, self.context().clone());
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

    /// Orders a command that is about no key, and returns the digest of its request.
    async fn order_command(&self, command: impl Into<Command>) -> Result<Digest, Error> {
        let prepared = self.prepare(command)?;
        let digest = prepared.digest();
        self.order(prepared, None, None).await.map(|_| digest)
    }

    /// The name of a member, for [`Client::query_node`].
    fn member_name(&self, node: symbolon_protocol::id::NodeId) -> Result<Name, Error> {
        let name = self.trust().membership().members.get(&node).map(|member| member.name.clone());
        name.ok_or_else(|| Error::new(ErrorCode::NotFound, format!("{} is no longer a member", self.node_name(node))))
    }
}
