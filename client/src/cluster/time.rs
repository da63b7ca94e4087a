//! Showing and setting the cluster's time.

use symbolon_protocol::id::RequestId;
use symbolon_protocol::request::{Command, TimeCommand};
use symbolon_protocol::state::clock::TimeView;

use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::transport::client::Client;

/// # Cluster time
impl Client {
    /// State time and its unconfirmed gaps, as one node reports them.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read; `invalid_argument` under state version 1.
    pub async fn time(&self) -> Result<TimeView, Error> {
        Ok(self.query_one("time", self.prepare(Command::Time(TimeCommand::Show))?).await?.for_display())
    }

    /// Declares this machine's clock to be right. That confirms a jump of the nodes' clocks and gaps in state time, and
    /// sets state time back if it is ahead. `seen` is the result of [`Client::time`] that the caller has reviewed.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a change;
    /// `request_expired` or `request_not_yet_valid` if the nodes' clocks show another time;
    /// `wrong_state` if `seen` is out of date.
    pub async fn set_time(&self, seen: &TimeView) -> Result<RequestId, Error> {
        let command = TimeCommand::Set { time_ms: now_ms(), state_ms: seen.state_ms, sequence: seen.sequence };
        let prepared = self.prepare(Command::Time(command))?;
        let request_id = prepared.id;
        self.commit(prepared, None, None).await.map(|_| request_id)
    }
}
