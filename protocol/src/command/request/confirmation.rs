//! Who must confirm a committed change before it is answered (`docs/spec/fresh.md`).

use super::Command;
use super::properties::{Effect, Enforcers};
use crate::format::v1::outcome::Outcome;

/// What a node waits for before it reports a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirmation {
    /// A majority of the voters has applied the change.
    Majority,
    /// The barrier's quorum has applied the change, so every majority has an honest voter that knows of it.
    Voters,
    /// The barrier's quorum has applied the change, and every affected holder has applied it or lost its lease.
    Holders,
}

impl Confirmation {
    /// The confirmation of a command that had this outcome. For a vote, `proposed` is the command of its proposal.
    #[must_use]
    pub fn of(command: &Command, proposed: Option<&Command>, outcome: &Outcome) -> Self {
        if outcome.needs_barrier(command) {
            return Self::Holders;
        }
        match proposed.unwrap_or(command).properties().effect {
            _ if matches!(outcome, Outcome::Waiting { .. } | Outcome::Dropped { .. }) => Self::Majority,
            Effect::Restricts(Enforcers::Readers) => Self::Voters,
            Effect::Restricts(Enforcers::Holders) => Self::Holders,
            Effect::Uses | Effect::PlansUse | Effect::Withdraws | Effect::Neutral => Self::Majority,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::base::id::{Digest, Name};
    use crate::command::request::{Action, CatalogCommand, SessionCommand, SettingsCommand};

    #[test]
    fn a_restriction_takes_the_barrier_once_it_is_executed() {
        let proposal = Digest::from_bytes([1; 32]);
        let approval = Command::from(Action::Approve { proposal });
        let removal = Command::from(CatalogCommand::Remove(Name::constant("role")));
        let settings = Command::from(SettingsCommand::Change { enable: BTreeSet::new(), disable: BTreeSet::new() });
        let renewal = Command::from(SessionCommand::Renew(1));
        let removed = Outcome::AccessChanged { name: Name::constant("role") };
        let waiting = Outcome::Waiting { proposal };
        for (command, proposed, outcome, expected) in [
            (&removal, None, &removed, Confirmation::Voters),
            (&removal, None, &waiting, Confirmation::Majority),
            (&settings, None, &Outcome::Noted, Confirmation::Holders),
            (&approval, Some(&settings), &Outcome::Noted, Confirmation::Holders),
            (&approval, Some(&settings), &waiting, Confirmation::Majority),
            (&renewal, None, &Outcome::Noted, Confirmation::Majority),
        ] {
            assert_eq!(Confirmation::of(command, proposed, outcome), expected, "{} {outcome:?}", command.name());
        }
    }
}
