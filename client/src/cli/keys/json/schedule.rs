//! `key schedule`.

use serde::Serialize;
use symbolon_client::{Name, Planned};
use symbolon_protocol::request::VersionSelector;
use symbolon_protocol::state::view::ScheduledView;

use crate::cli::common::parse::rfc3339;

/// Something that is to happen to a key.
#[derive(Debug, Serialize)]
pub(crate) struct ScheduledAction {
    key: String,
    number: u32,
    /// `rotate`, `refresh`, `suspend`, `revoke` or `destroy`.
    action: &'static str,
    /// Null for the active version, or for all of them where the action means all.
    version: Option<u32>,
    /// Why, for `revoke`.
    reason: Option<String>,
    at: String,
    /// Null for a client that was removed: then nothing will happen.
    by: Option<String>,
}

impl ScheduledAction {
    pub(crate) fn new(key: &Name, action: &ScheduledView) -> Self {
        let version = match action.version {
            VersionSelector::Number(number) => Some(number.get()),
            VersionSelector::Active | VersionSelector::All => None,
        };
        let reason = match &action.planned {
            Planned::Revoke { reason } => Some(reason.clone()),
            _ => None,
        };
        Self {
            key: key.to_string(),
            number: action.number,
            action: action.planned.name(),
            version,
            reason,
            at: rfc3339(action.at_ms),
            by: action.client.as_ref().map(Name::to_string),
        }
    }
}

/// `key schedule` without an action.
#[derive(Debug, Serialize)]
pub(crate) struct ScheduledActions {
    pub(crate) actions: Vec<ScheduledAction>,
}

/// `key schedule KEY ACTION`.
#[derive(Debug, Serialize)]
pub(crate) struct ScheduledNow {
    pub(crate) key: String,
    pub(crate) number: u32,
    pub(crate) action: &'static str,
    pub(crate) at: String,
    pub(crate) request_id: String,
}

/// `key schedule KEY --cancel NUMBER`.
#[derive(Debug, Serialize)]
pub(crate) struct Unscheduled {
    pub(crate) key: String,
    pub(crate) number: u32,
    pub(crate) request_id: String,
}
