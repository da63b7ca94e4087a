//! Commands that show and change cluster settings.

use std::collections::BTreeSet;

use super::properties::{About, Access, Effect, Enforcers, Properties, row};
use super::{Area, Description, Path};
use crate::base::error::{ErrorCode, Refusal};
use crate::model::event_kind::Kind;
use crate::model::settings::Setting;

/// A command about cluster settings.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SettingsCommand {
    /// Enables and disables settings. The others stay as they are.
    Change {
        /// The settings to enable.
        enable: BTreeSet<Setting>,
        /// The settings to disable.
        disable: BTreeSet<Setting>,
    },
    /// Asks for the names of the enabled settings. A client can decode those of a later release too.
    Show,
}
crate::wire_enum!(SettingsCommand { 1 => Change { enable, disable }, 2 => Show });

impl Area for SettingsCommand {
    fn properties(&self) -> Properties {
        let row = |name, path, effect, access| row(name, path, About::Cluster, effect, access);
        match self {
            Self::Change { .. } => {
                row("change settings", Path::Ordered, Effect::Restricts(Enforcers::Holders), Access::Roles(&[]))
            }
            Self::Show => row("show settings", Path::Read, Effect::Neutral, Access::Anybody).decided_as("status"),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        let Self::Change { enable, disable } = self else { return Ok(()) };
        match enable.intersection(disable).next() {
            Some(both) => {
                Err(Refusal::new(ErrorCode::InvalidArgument, format!("`{both}` is both enabled and disabled")))
            }
            None => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        let Self::Change { enable, disable } = self else { return Description::default() };
        let on = enable.iter().map(|setting| format!("{setting} on"));
        let each: Vec<_> = on.chain(disable.iter().map(|setting| format!("{setting} off"))).collect();
        Description::new(each.join(", "))
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::Change { .. } => Some(Kind::PolicyChanged),
            Self::Show => None,
        }
    }
}
