//! Waits, for a limited time, until the cluster can take the next change of members.

use std::time::{Duration, Instant};

use symbolon_client::{Client, Error, MembershipChange};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::NodeId;

use crate::cli::common::out::Done;

/// How long a change of members waits for nodes, unless `--wait` says otherwise.
const WAIT: Duration = Duration::from_secs(600);
/// Pause between two looks.
const LOOK: Duration = Duration::from_millis(500);

/// How long a command goes on.
pub(crate) struct Limit {
    begun: Instant,
    pub(crate) wait: Duration,
}

impl Limit {
    pub(super) fn of(wait: Option<Duration>) -> Self {
        Self::new(wait.unwrap_or(WAIT))
    }
    /// From here on for so long.
    pub(crate) fn new(wait: Duration) -> Self {
        Self { begun: Instant::now(), wait }
    }
    /// Waits a moment; `what` says why.
    pub(crate) async fn pause(&self, what: &str) -> Done {
        if self.begun.elapsed() >= self.wait {
            let error = Error::new(ErrorCode::DeadlineExceeded, format!("timed out: {what}"));
            return Err(error.with_hint("run the same command again to resume").into());
        }
        tokio::time::sleep(LOOK).await;
        Ok(())
    }
}

/// Removes a member, as soon as the change before is through.
pub(super) async fn leave(client: &Client, id: NodeId, lost: bool, limit: &Limit) -> Done<MembershipChange> {
    loop {
        match client.remove_member(id, lost).await {
            Ok(change) => return Ok(change),
            Err(error) if error.code() == ErrorCode::OperationRunning => limit.pause(error.message()).await?,
            Err(error) => return Err(error.into()),
        }
    }
}
