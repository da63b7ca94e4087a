//! The custodians, to whom backups are dealt.

use std::time::Duration;

use symbolon_protocol::backup::custodian::{Custodian, Custody};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Threshold;
use symbolon_protocol::internal::strict::Opening;
use symbolon_protocol::request::BackupCommand;
use symbolon_protocol::state::custody::CustodyRecord;

use crate::base::clock::millis;
use crate::base::error::Error;
use crate::transport::client::Client;

/// # Custodians
impl Client {
    /// Sets the custodians, and the `delay` of later changes. If keys rely on the present custodians, this takes those keys'
    /// approvals and the present delay.
    ///
    /// # Errors
    /// `invalid_argument` for a threshold that does not fit, and the [general errors](Client#the-error-table) of a
    /// change.
    pub async fn set_custodians(
        &self,
        threshold: usize,
        custodians: &[Custodian],
        delay: Duration,
    ) -> Result<(), Error> {
        self.set_committing_custodians(threshold, custodians, &[], delay).await
    }

    /// Like [`Client::set_custodians`], and declares the openings of those whose keys commit to an ML-DSA key.
    #[doc(hidden)]
    pub async fn set_committing_custodians(
        &self,
        threshold: usize,
        custodians: &[Custodian],
        openings: &[Opening],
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
            self.commit_command(BackupCommand::Register(custodian.clone())).await?;
        }
        for opening in openings {
            self.declare(opening).await?;
        }
        self.commit_command(BackupCommand::SetCustodians(custody)).await.map(drop)
    }

    /// Cancels a change of custodians during its delay. Any administrator may do so.
    ///
    /// # Errors
    /// `wrong_state` if none is pending, and the [general errors](Client#the-error-table) of a change.
    pub async fn cancel_custodians(&self) -> Result<(), Error> {
        self.commit_command(BackupCommand::CancelCustodians).await.map(drop)
    }

    pub(super) async fn custody(&self) -> Result<Custody, Error> {
        Ok(self.custody_record().await?.current)
    }

    pub(super) async fn custody_record(&self) -> Result<CustodyRecord, Error> {
        self.backups(0).await?.custody.ok_or_else(|| {
            Error::new(ErrorCode::WrongState, "the cluster has no custodians")
                .with_hint("run `symbolon custodian set` first")
        })
    }
}
