//! Actions that can be scheduled for a key.

use super::Action;
use crate::base::id::Name;
use crate::model::deletion::SCHEDULED_DELETION_REASON;

/// A scheduled action on a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Planned {
    /// Creates the next version.
    Rotate,
    /// Gives the holders new shares.
    Refresh,
    /// Stops signing until resumed.
    Suspend,
    /// Revokes permanently.
    Revoke {
        /// The reason.
        reason: String,
    },
    /// Erases every share of the versions that are revoked or expired by then.
    Destroy {
        /// The key's name, typed by a person as confirmation.
        confirm: Name,
    },
}
crate::wire_enum!(Planned {
    1 => Rotate,
    2 => Refresh,
    3 => Suspend,
    4 => Revoke { reason },
    5 => Destroy { confirm },
});

impl Planned {
    /// The action's name on the command line.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Rotate => "rotate",
            Self::Refresh => "refresh",
            Self::Suspend => "suspend",
            Self::Revoke { .. } => "revoke",
            Self::Destroy { .. } => "destroy",
        }
    }

    /// The action's name in policies. Scheduling an action requires permission to perform it.
    #[must_use]
    pub const fn verb(&self) -> &'static str {
        match self {
            Self::Rotate => super::ROTATE,
            Self::Refresh => "refresh key",
            Self::Suspend => "suspend key",
            Self::Revoke { .. } => "revoke key",
            Self::Destroy { .. } => "destroy key",
        }
    }

    /// The reason for a revocation.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Revoke { reason } => Some(reason),
            Self::Rotate | Self::Refresh | Self::Suspend | Self::Destroy { .. } => None,
        }
    }

    /// Whether undeleting a key cancels this action: a destruction, or the revocation that the agent schedules before
    /// one.
    #[must_use]
    pub fn is_deletion_step(&self) -> bool {
        matches!(self, Self::Destroy { .. }) || self.reason() == Some(SCHEDULED_DELETION_REASON)
    }

    /// The equivalent [`Action`]. `None` for a rotation, whose holders are known only when it is due.
    #[must_use]
    pub fn action(&self) -> Option<Action> {
        match self {
            Self::Rotate => None,
            Self::Refresh => Some(Action::RefreshKey { absent: Vec::new() }),
            Self::Suspend => Some(Action::SuspendKey),
            Self::Revoke { reason } => Some(Action::RevokeKey { reason: reason.clone() }),
            Self::Destroy { confirm } => Some(Action::DestroyKey { confirm: confirm.clone(), wait_ms: 0 }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_know_a_plan_by_what_it_will_be() {
        let confirm = Name::new("release");
        let all = [Planned::Refresh, Planned::Suspend, Planned::Revoke { reason: "old".to_owned() }];
        let all = all.into_iter().chain(confirm.ok().map(|confirm| Planned::Destroy { confirm }));
        for planned in all {
            assert_eq!(planned.action().map(|action| action.name()), Some(planned.verb()));
        }
    }
}
