//! Human-readable descriptions of commands.

use super::{Action, Command, RequestBody};
use crate::base::id::Name;
use crate::format::v1::key::Purpose;

/// A human-readable description of a command.
#[derive(Debug, Default)]
pub(crate) struct Description {
    /// The key, client, node, policy or group that the command names.
    pub(crate) named: Option<Name>,
    /// Every argument that an approver must see.
    pub(crate) arguments: String,
    /// A shorter text for the audit log and events.
    summary: Option<String>,
}

impl Description {
    pub(crate) fn new(arguments: impl Into<String>) -> Self {
        Self { arguments: arguments.into(), ..Self::default() }
    }

    pub(crate) fn naming(self, name: &Name) -> Self {
        Self { named: Some(name.clone()), ..self }
    }

    pub(crate) fn with_summary(self, summary: String) -> Self {
        Self { summary: Some(summary), ..self }
    }

    /// Prepends an argument.
    pub(crate) fn after(self, argument: impl std::fmt::Display) -> Self {
        Self { arguments: format!("{argument}, {}", self.arguments), ..self }
    }

    /// The text that the audit log and events show next to the name.
    pub(crate) fn detail(&self) -> &str {
        self.summary.as_ref().unwrap_or(&self.arguments)
    }
}

impl RequestBody<Command> {
    /// Describes the body's command.
    pub(crate) fn describe(&self) -> Description {
        match (&self.action, self.purpose) {
            (Command::Action(Action::CreateKey { .. }), Purpose::Checkpoint) => {
                self.action.describe().after("signs checkpoints")
            }
            (Command::Action(Action::AddClient { .. } | Action::RemoveClient { .. }), _)
                if self.context.contains_key(crate::command::membership::SEAT_ONLY) =>
            {
                // The arguments stay, because below state version 3 the attribute has no effect.
                let description = self.action.describe();
                let parts =
                    [description.detail(), "only its seat in the membership, if the state version was 3 or later"];
                let summary = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join("; ");
                description.with_summary(summary)
            }
            _ => self.action.describe(),
        }
    }
}
