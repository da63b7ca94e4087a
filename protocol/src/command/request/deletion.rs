//! Commands that delete a key, cancel a deletion, and set the rules for deletions (`docs/spec/lifecycle.md`).

use super::properties::{About, Access, Effect, Enforcers, Properties, row};
use super::{Area, Description, Path, Role};
use crate::base::error::Refusal;
use crate::base::id::{KeyId, Name};
use crate::model::deletion::check_wait;
use crate::model::event_kind::Kind;

/// A command about the deletion of the request's key. A companion is a key with purpose `derive` that computes the MACs
/// of that key. The command changes both or neither, and must be permitted on both.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DeletionCommand {
    /// Stops every use of the selected versions, and destroys them after a waiting time.
    Delete {
        /// The key's name, repeated as confirmation.
        confirm: Name,
        /// The waiting time in milliseconds. The key's minimum applies if it is longer.
        wait_ms: u64,
        /// The companion. Allowed only if all versions are selected.
        companion: Option<KeyId>,
    },
    /// Cancels the pending or scheduled deletion of the selected versions.
    Undelete {
        /// The companion. Allowed only if all versions are selected.
        companion: Option<KeyId>,
    },
    /// Changes the [`DeletionRules`](super::DeletionRules). `None` keeps a rule as it is.
    SetRules {
        /// The deletion lock.
        locked: Option<bool>,
        /// The minimum waiting time in milliseconds.
        min_wait_ms: Option<u64>,
        /// The companion. Allowed only if all versions are selected.
        companion: Option<KeyId>,
    },
    /// Asks for a [`crate::state::deletion::DeletionStatus`].
    Show,
}
crate::wire_enum!(DeletionCommand {
    1 => Delete { confirm, wait_ms, companion },
    2 => Undelete { companion },
    3 => SetRules { locked, min_wait_ms, companion },
    4 => Show,
});

impl DeletionCommand {
    /// The companion key, which the command changes together with the request's key.
    #[must_use]
    pub const fn companion(&self) -> Option<KeyId> {
        match *self {
            Self::Delete { companion, .. } | Self::Undelete { companion } | Self::SetRules { companion, .. } => {
                companion
            }
            Self::Show => None,
        }
    }
}

impl Area for DeletionCommand {
    fn properties(&self) -> Properties {
        let change = |name, effect| row(name, Path::Ordered, About::KeyId, effect, Access::Roles(&[Role::KeyAdmin]));
        match self {
            Self::Delete { .. } => change("delete key", Effect::Withdraws).decided_as("destroy key"),
            Self::Undelete { .. } => change("undelete key", Effect::Neutral).decided_as("cancel destruction"),
            Self::SetRules { .. } => {
                change("set deletion rules", Effect::Restricts(Enforcers::Readers)).decided_as("set key policy")
            }
            Self::Show => row("show deletion", Path::Read, About::KeyId, Effect::Neutral, Access::Roles(&Role::ALL))
                .decided_as("show key"),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match *self {
            Self::Delete { wait_ms, .. } => check_wait(wait_ms),
            Self::SetRules { min_wait_ms, .. } => min_wait_ms.map_or(Ok(()), check_wait),
            Self::Undelete { .. } | Self::Show => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        let mut arguments = match *self {
            Self::Delete { wait_ms, .. } => vec![format!("after {} s", wait_ms / 1000)],
            Self::SetRules { locked, min_wait_ms, .. } => describe_rules(locked, min_wait_ms),
            Self::Undelete { .. } | Self::Show => Vec::new(),
        };
        arguments.extend(self.companion().map(|id| format!("with its companion, key id {id}")));
        Description::new(arguments.join(", "))
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::Delete { .. } => Some(Kind::KeyDestroying),
            Self::Undelete { .. } => Some(Kind::KeyDestructionCancelled),
            Self::SetRules { .. } => Some(Kind::KeyChanged),
            Self::Show => None,
        }
    }
}

pub(super) fn describe_rules(locked: Option<bool>, min_wait_ms: Option<u64>) -> Vec<String> {
    let lock = locked.map(|locked| format!("deletion lock {}", if locked { "on" } else { "off" }));
    let wait = min_wait_ms.map(|ms| format!("minimum deletion wait {} s", ms / 1000));
    lock.into_iter().chain(wait).collect()
}
