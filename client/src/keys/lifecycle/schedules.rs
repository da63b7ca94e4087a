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
    /// Has something happen to a key at a time, milliseconds since 1970; gives its number, and the request. Without a version it means
    /// what the action means when it is asked for directly. The client needs the right to it now and then.
    ///
    /// # Errors
    /// `invalid_argument` for a time that has passed, `not_found`, and what the table has for ordered requests.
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
        match self.order(prepared, Some(key), None).await?.outcome {
            Outcome::Scheduled { number, .. } => Ok((number, id)),
            outcome => {
                let message = format!("something was to be scheduled, the outcome is {outcome:?}");
                Err(Error::new(ErrorCode::Internal, message).of_request(id))
            }
        }
    }

    /// Calls a scheduled action off, by its number.
    ///
    /// # Errors
    /// `not_found` when there is none, or it has happened, and what the table has for ordered requests.
    pub async fn cancel_schedule(&self, name: &Name, number: u32) -> Result<RequestId, Error> {
        let key = Trust::certified_id(&self.show_key(name).await?)?;
        let prepared = self.prepare_for(Action::CancelSchedule { number }, key, VersionSelector::All)?;
        let id = prepared.id;
        self.order(prepared, Some(key), None).await.map(|_| id)
    }
}
