//! Routes the reads about backups and restores that need this node's own data.

use std::sync::Arc;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::internal::backup::Format;
use symbolon_protocol::internal::strict::StrictCommand;
use symbolon_protocol::request::{BackupCommand, RestoreCommand, ServiceCommand, SignedRequest};

use super::admission::Admitted;
use super::reads::{run_to_end, wrong_call};
use crate::core::backup::{Backup, Escrow, Intake};
use crate::core::types::Platform;

pub(super) struct BackupQueries<P: Platform> {
    escrow: Arc<Escrow<P>>,
    intake: Arc<Intake<P>>,
}

impl<P: Platform> BackupQueries<P> {
    pub(super) fn new(backup: &Backup<P>) -> Self {
        Self { escrow: Arc::clone(&backup.escrow), intake: Arc::clone(&backup.intake) }
    }

    pub(super) async fn backup(
        &self,
        signed: &SignedRequest,
        Admitted { request, .. }: &Admitted,
        command: &BackupCommand,
    ) -> Result<Vec<u8>, Refusal> {
        match command {
            BackupCommand::Certificates { backup, after } => self.escrow.certificates(request, *backup, *after).await,
            BackupCommand::Deal { backup, versions } => self.escrow.deal((signed, request), backup, versions).await,
            BackupCommand::Hold { backup, at_least } => self.escrow.hold(request, *backup, *at_least).await,
            &BackupCommand::Snapshot { backup, page } => {
                self.escrow.held_page(request, backup, move |open| open.snapshot_page(page)).await
            }
            BackupCommand::Attest(manifest) => self.escrow.attest(request, manifest).await,
            _ => Err(wrong_call()),
        }
    }

    pub(super) async fn service(
        &self,
        Admitted { request, .. }: &Admitted,
        command: &ServiceCommand,
    ) -> Result<Vec<u8>, Refusal> {
        match command {
            &ServiceCommand::Increment { session, since, page } => {
                self.escrow.held_page(request, session, move |open| open.increment_page(since, page)).await
            }
            &ServiceCommand::ExtendedIncrement { session, since, page } => {
                self.escrow.held_page(request, session, move |open| open.extended_page(since, page)).await
            }
            &ServiceCommand::ThirdFormatIncrement { session, since, page } => {
                self.escrow.held_page(request, session, move |open| open.page_in(Format::Third, since, page)).await
            }
            ServiceCommand::Attest { session, manifest } => {
                self.escrow.attest_increment(request, *session, manifest).await
            }
            _ => Err(wrong_call()),
        }
    }

    pub(super) async fn strict(
        &self,
        Admitted { request, .. }: &Admitted,
        command: &StrictCommand,
    ) -> Result<Vec<u8>, Refusal> {
        match command {
            StrictCommand::AttestDealings { backup, sets } => self.escrow.attest_dealings(request, *backup, sets).await,
            &StrictCommand::AttestHistory { size, root } => self.escrow.attest_history(size, root).await,
            _ => Err(wrong_call()),
        }
    }

    pub(super) async fn restore(&self, command: &RestoreCommand, attachment: &[u8]) -> Result<Vec<u8>, Refusal> {
        let intake = Arc::clone(&self.intake);
        let command = command.clone();
        let bytes = attachment.to_vec();
        let answer = async move {
            match command {
                RestoreCommand::Show => intake.show().await,
                RestoreCommand::OneTimeKey { restore } => intake.one_time_key(&restore).await,
                RestoreCommand::Stage { epoch, membership, attachment } => {
                    intake.stage((epoch, membership), (&attachment, &bytes)).await
                }
                _ => Err(wrong_call()),
            }
        };
        run_to_end::<P>(answer).await
    }
}
