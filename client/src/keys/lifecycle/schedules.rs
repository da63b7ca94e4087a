//! Actions that are to happen to a key at a time.

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyVersion, Name, RequestId};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, Planned, VersionSelector};

use crate::base::error::Error;
use crate::transport::call::request::selector;
use crate::transport::client::Client;
use crate::trust::Trust;

/// # Scheduled actions
impl Client {
    /// Schedules an action on a key at a time in milliseconds since 1970, and returns the action's number and the
    /// request id. Without a version, the action has its usual default. The client needs the right to the action both
    /// now and when it runs.
    ///
    /// # Errors
    /// `invalid_argument` for a time that has passed, `not_found`, and the [general errors](Client#the-error-table) of
    /// a change.
    pub async fn schedule_key(
        &self,
        name: &Name,
        version: Option<KeyVersion>,
        at_ms: u64,
        planned: Planned,
    ) -> Result<(u32, RequestId), Error> {
        let key = Trust::certified_id(&self.show_key(name).await?)?;
        let meant = match planned {
            Planned::Revoke { .. } | Planned::Destroy { .. } => VersionSelector::All,
            Planned::Rotate | Planned::Refresh | Planned::Suspend => VersionSelector::Active,
        };
        let action = Action::ScheduleKey { at_ms, planned };
        let prepared = self.prepare_for(action, key, selector(version, meant))?;
        let id = prepared.id;
        match self.commit(prepared, Some(key), None).await?.outcome {
            Outcome::Scheduled { number, .. } => Ok((number, id)),
            outcome => {
                let message = format!("unexpected outcome of scheduling an action: {outcome:?}");
                Err(Error::new(ErrorCode::Internal, message).of_request(id))
            }
        }
    }

    /// Cancels a scheduled action, by its number.
    ///
    /// # Errors
    /// `not_found` when there is none, or it has happened, and the [general errors](Client#the-error-table) of a
    /// change.
    pub async fn cancel_schedule(&self, name: &Name, number: u32) -> Result<RequestId, Error> {
        let key = Trust::certified_id(&self.show_key(name).await?)?;
        let prepared = self.prepare_for(Action::CancelSchedule { number }, key, VersionSelector::All)?;
        let id = prepared.id;
        self.commit(prepared, Some(key), None).await.map(|_| id)
    }
}
