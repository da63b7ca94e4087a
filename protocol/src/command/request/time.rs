//! Commands about the cluster's time.

use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, Description, Path};
use crate::base::date::rfc3339;
use crate::base::error::Refusal;
use crate::model::event_kind::Kind;

/// Shows or sets the cluster's time.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TimeCommand {
    /// Asks a node for a [`crate::state::clock::TimeView`].
    Show,
    /// States the true time. This confirms forward jumps of state time up to it, and sets state time back if it is
    /// ahead.
    Set {
        /// The true time, milliseconds since the Unix epoch. It must lie in the request's validity period.
        time_ms: u64,
        /// The state time that the client saw. The request is valid only while state time is near it.
        state_ms: u64,
        /// How often the time was set before, so that the request runs at most once.
        sequence: u64,
    },
}
crate::wire_enum!(TimeCommand { 1 => Show, 2 => Set { time_ms, state_ms, sequence } });

impl Area for TimeCommand {
    fn properties(&self) -> Properties {
        match self {
            Self::Show => {
                row("show time", Path::Read, About::Cluster, Effect::Neutral, Access::Anybody).decided_as("status")
            }
            Self::Set { .. } => row("set time", Path::Ordered, About::Cluster, Effect::Neutral, Access::Roles(&[])),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        Ok(())
    }

    fn describe(&self) -> Description {
        Description::new(match self {
            Self::Show => String::new(),
            Self::Set { time_ms, state_ms, .. } => format!("from {} to {}", rfc3339(*state_ms), rfc3339(*time_ms)),
        })
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::Set { .. } => Some(Kind::ClusterChanged),
            Self::Show => None,
        }
    }
}
