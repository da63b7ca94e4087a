//! Waits for key versions that are staged until a backup service has written them.

use std::time::{Duration, Instant};

use symbolon_protocol::certainty::Certainty;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{KeyId, KeyVersion, Name};
use symbolon_protocol::internal::backup::{KeyBackups, approval_advice, staged_refusal};
use symbolon_protocol::request::{ServiceCommand, VersionSelector};
use symbolon_protocol::state::proposals::AwaitedApproval;
use tokio::time::{sleep, timeout};

use crate::base::error::{Error, waits};
use crate::transport::call::commit::Committed;
use crate::transport::call::request::Prepared;
use crate::transport::client::Client;

/// How long a node may take to say whether a version is staged.
const LOOKUP_DEADLINE: Duration = Duration::from_secs(2);
/// Most versions are generated and written before the first lookup.
const STAGING_INTERVAL: Duration = Duration::from_millis(700);
const PROMOTION_INTERVAL: Duration = Duration::from_millis(100);
const STAGED_HINT: &str = "check that the backup service runs, and that `symbolon approval list` has no request of it";

impl Client {
    /// Commits a request for a new key version.
    ///
    /// A node answers only after the promotion, and a slow backup service would make healthy nodes look hung. So the
    /// request is not repeated while the version is staged.
    pub(crate) async fn commit_version(&self, request: Prepared, key: KeyId, name: &Name) -> Result<Committed, Error> {
        let started = Instant::now();
        let left = || self.deadline().saturating_sub(started.elapsed());
        let committed = tokio::select! {
            committed = self.commit(request.clone(), Some(key), Some(name)) => committed,
            Some(version) = self.await_staging(key) => {
                match timeout(left(), self.await_promotion(key)).await {
                    Ok(Ok(())) => {}
                    Ok(Err(awaited)) => return Err(needs_approval(name, version, &awaited).of_request(request.id)),
                    Err(_) => {
                        let late = Certainty::Unknown.mark(Refusal::new(ErrorCode::DeadlineExceeded, String::new()));
                        return Err(with_cause(late.into(), name, version).of_request(request.id));
                    }
                }
                let client = self.with_deadline(left().max(LOOKUP_DEADLINE));
                client.commit(request, Some(key), Some(name)).await.map_err(Error::of_repetition)
            }
        };
        match committed {
            Err(error) => Err(self.explain_staged(name, error).await),
            committed => committed,
        }
    }

    /// Adds the cause to an error, if that may be a version of the key that waits for its backup.
    #[doc(hidden)]
    pub async fn explain_staged(&self, name: &Name, error: Error) -> Error {
        if !matches!(error.code(), ErrorCode::DeadlineExceeded | ErrorCode::OperationRunning) {
            return error;
        }
        let Ok(key) = self.with_deadline(LOOKUP_DEADLINE).peek_key(name).await else { return error };
        let Ok(Some(version)) = self.staged_version(key.view.id).await else { return error };
        match self.awaited_approval(key.view.id).await {
            Some(awaited) => {
                let cause = needs_approval(name, version, &awaited);
                error.with_message(cause.message().to_owned()).with_hint(cause.hint().to_owned())
            }
            None => with_cause(error, name, version),
        }
    }

    /// The staged version of a key. `None` if there is none, or if this client cannot tell.
    #[doc(hidden)]
    pub async fn find_staged(&self, name: &Name) -> Option<KeyVersion> {
        let key = self.with_deadline(LOOKUP_DEADLINE).peek_key(name).await.ok()?;
        self.staged_version(key.view.id).await.ok()?
    }

    /// Waits until a version of the key is staged, and its backup needs somebody's approval. `None` once that is ruled
    /// out, or if this client cannot tell.
    pub(super) async fn await_blocked_backup(&self, name: &Name, key: KeyId) -> Option<Error> {
        let version = self.await_staging(key).await?;
        Some(needs_approval(name, version, &self.await_promotion(key).await.err()?))
    }

    /// `None` if this client cannot tell, as below state version 3.
    async fn await_staging(&self, key: KeyId) -> Option<KeyVersion> {
        loop {
            sleep(STAGING_INTERVAL).await;
            match self.staged_version(key).await {
                Ok(Some(version)) => return Some(version),
                Err(error) if !error.is_retryable() && error.code() != ErrorCode::NotFound => return None,
                Ok(None) | Err(_) => {}
            }
        }
    }

    /// Waits until a staged version is promoted. Also returns if the version is revoked, and fails as soon as its
    /// backup waits for somebody's approval.
    async fn await_promotion(&self, key: KeyId) -> Result<(), AwaitedApproval> {
        while self.staged_version(key).await.map_or_else(|error| error.is_retryable(), |staged| staged.is_some()) {
            self.awaited_approval(key).await.map_or(Ok(()), Err)?;
            sleep(PROMOTION_INTERVAL).await;
        }
        Ok(())
    }

    /// The approval that a key's backup waits for. `None` also if this client cannot tell, as below state version 4.
    #[doc(hidden)]
    pub async fn awaited_approval(&self, key: KeyId) -> Option<AwaitedApproval> {
        let request = self.prepare_for(ServiceCommand::ShowApproval, key, VersionSelector::All).ok()?;
        self.with_deadline(LOOKUP_DEADLINE).query_majority("approval of a backup", request).await.ok()?
    }

    async fn staged_version(&self, key: KeyId) -> Result<Option<KeyVersion>, Error> {
        Ok(self.with_deadline(LOOKUP_DEADLINE).key_backups(key).await?.exposure.staged)
    }

    /// The backups of a key. It needs state version 3.
    pub(crate) async fn key_backups(&self, key: KeyId) -> Result<KeyBackups, Error> {
        self.query_majority("backups of a key", self.prepare_for(ServiceCommand::ShowKey, key, VersionSelector::All)?)
            .await
    }
}

fn with_cause(error: Error, name: &Name, version: KeyVersion) -> Error {
    error.with_message(staged_refusal(name, version).message).with_hint(STAGED_HINT)
}

fn needs_approval(name: &Name, version: KeyVersion, awaited: &AwaitedApproval) -> Error {
    let message = format!(
        "version {version} of key `{name}` is generated, and is staged until it is backed up; its backup waits for {awaited}"
    );
    let advice = approval_advice(awaited);
    Error::from(waits(awaited.proposal))
        .with_message(message)
        .with_hint(format!("{advice}. The version then becomes active by itself: do not repeat this command"))
}
