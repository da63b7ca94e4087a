//! One attempt to deliver a webhook, as Standard Webhooks describes it. Each sender has its own schedule of retries.

use std::time::Duration;

use symbolon_protocol::events::webhook::{ID, TIMESTAMP};
use tokio::time::timeout;

use super::post::{Receiver, Reply};

/// How long one attempt may take.
pub const TIMEOUT: Duration = Duration::from_secs(15);

/// Why an attempt got no reply.
#[derive(Debug)]
pub enum Failure {
    /// No reply came within [`TIMEOUT`].
    TimedOut,
    /// The connection or the exchange failed.
    Transport(String),
}

/// Posts a body with its id, the time of this attempt, and the headers that sign those.
///
/// # Errors
/// When the attempt times out, or the connection or the HTTP exchange fails.
pub async fn attempt(
    receiver: &Receiver,
    id: &str,
    time_s: u64,
    body: &str,
    signatures: Vec<(&'static str, String)>,
) -> Result<Reply, Failure> {
    let headers = [(ID, id.to_owned()), (TIMESTAMP, time_s.to_string())].into_iter().chain(signatures);
    let posted = timeout(TIMEOUT, receiver.post(headers, body.to_owned())).await;
    posted.map_err(|_| Failure::TimedOut)?.map_err(Failure::Transport)
}
