//! The states of a key version and their transitions (`docs/spec/lifecycle.md`).

/// State of a key version (NIST SP 800-57 part 1, section 7, in brackets).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyState {
    /// Key generation is running (pre-activation).
    Pending,
    /// Signs and verifies (active).
    Active,
    /// Does not sign for now (suspended).
    Suspended,
    /// A newer version signs; this one verifies (deactivated).
    Rotated,
    /// Past its expiry date; only verifies (deactivated).
    Expired,
    /// Withdrawn with a reason (compromised).
    Revoked,
    /// Shares are about to be erased, or are being erased.
    Destroying,
    /// Enough shares are proved erased that fewer than the threshold can remain (destroyed).
    Destroyed,
    /// Generation ended without a key.
    Failed,
}
crate::wire_enum!(KeyState {
    1 => Pending, 2 => Active, 3 => Suspended, 4 => Rotated, 5 => Expired, 6 => Revoked, 7 => Destroying, 8 => Destroyed, 9 => Failed,
});
impl_names!(KeyState {
    Pending => "pending",
    Active => "active",
    Suspended => "suspended",
    Rotated => "rotated",
    Expired => "expired",
    Revoked => "revoked",
    Destroying => "destroying",
    Destroyed => "destroyed",
    Failed => "failed",
});

/// Every state, in the order of the table.
pub const STATES: [KeyState; 9] = [
    KeyState::Pending,
    KeyState::Active,
    KeyState::Suspended,
    KeyState::Rotated,
    KeyState::Expired,
    KeyState::Revoked,
    KeyState::Destroying,
    KeyState::Destroyed,
    KeyState::Failed,
];

/// A transition of a key version, or an operation on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The version's generation succeeded.
    Generated,
    /// The version's generation failed permanently.
    GenerationFailed,
    /// A newer version became active.
    Superseded,
    /// Suspend the version.
    Suspend,
    /// Resume the suspended version.
    Resume,
    /// The version's expiry date passed.
    Expire,
    /// Revoke the version.
    Revoke,
    /// Begin the destruction of the version.
    Destroy,
    /// Cancel the destruction, and restore the previous state.
    CancelDestroy,
    /// Enough shares are erased.
    Erased,
    /// Sign with the version.
    Sign,
    /// Verify a signature made with the version.
    Verify,
    /// Refresh or reshare the version.
    Redistribute,
}

/// Every event, in the order of the table.
pub const EVENTS: [Event; 13] = [
    Event::Generated,
    Event::GenerationFailed,
    Event::Superseded,
    Event::Suspend,
    Event::Resume,
    Event::Expire,
    Event::Revoke,
    Event::Destroy,
    Event::CancelDestroy,
    Event::Erased,
    Event::Sign,
    Event::Verify,
    Event::Redistribute,
];

/// Whether an event is allowed in a state, and the state that results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Allowed; the version is in this state afterwards.
    To(KeyState),
    /// Allowed; the version returns to the state that it had before its destruction was requested.
    Back,
    /// Refused.
    No,
}

/// The transition table.
#[must_use]
pub const fn decide(state: KeyState, event: Event) -> Verdict {
    use KeyState as S;
    match (state, event) {
        (S::Pending, Event::Generated) => Verdict::To(S::Active),
        (S::Pending, Event::GenerationFailed) => Verdict::To(S::Failed),
        // Revoked before its generation finished.
        (S::Pending, Event::Revoke) => Verdict::To(S::Failed),
        (S::Active | S::Suspended, Event::Superseded) => Verdict::To(S::Rotated),
        (S::Active, Event::Suspend) => Verdict::To(S::Suspended),
        (S::Suspended, Event::Resume) => Verdict::To(S::Active),
        (S::Active | S::Suspended | S::Rotated, Event::Expire) => Verdict::To(S::Expired),
        // Revoking again changes nothing, but lets the caller wait for the barrier again.
        (S::Active | S::Suspended | S::Rotated | S::Expired | S::Revoked, Event::Revoke) => Verdict::To(S::Revoked),
        (S::Revoked | S::Expired, Event::Destroy) => Verdict::To(S::Destroying),
        (S::Destroying, Event::CancelDestroy) => Verdict::Back,
        (S::Destroying, Event::Erased) => Verdict::To(S::Destroyed),
        (S::Active, Event::Sign) => Verdict::To(S::Active),
        // A suspended key's old signatures stay valid. A revoked key's are accepted only if the verifier opts in.
        (S::Active | S::Suspended | S::Rotated | S::Expired, Event::Verify) => Verdict::To(state),
        // This includes versions that only verify, because a node that holds their shares may have to be removed.
        (S::Active | S::Suspended | S::Rotated | S::Expired, Event::Redistribute) => Verdict::To(state),
        _ => Verdict::No,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table as `docs/spec/lifecycle.md` prints it: one row per state, one letter per event in the order of
    /// [`EVENTS`]. Letters: `.` no, `=` stays, `<` back, otherwise the first letters of the next state.
    const TABLE: [(&str, &str); 9] = [
        ("pending", "active failed . . . . failed . . . . . ."),
        ("active", ". . rotated suspended . expired revoked . . . = = ="),
        ("suspended", ". . rotated . active expired revoked . . . . = ="),
        ("rotated", ". . . . . expired revoked . . . . = ="),
        ("expired", ". . . . . . revoked destroying . . . = ="),
        ("revoked", ". . . . . . = destroying . . . . ."),
        ("destroying", ". . . . . . . . < destroyed . . ."),
        ("destroyed", ". . . . . . . . . . . . ."),
        ("failed", ". . . . . . . . . . . . ."),
    ];

    #[test]
    fn every_cell() {
        for (state, (name, row)) in STATES.iter().zip(TABLE) {
            assert_eq!(state.name(), name);
            let cells: Vec<&str> = row.split(' ').collect();
            assert_eq!(cells.len(), EVENTS.len(), "{name}");
            for (event, cell) in EVENTS.iter().zip(cells) {
                let found = match decide(*state, *event) {
                    Verdict::No => ".",
                    Verdict::Back => "<",
                    Verdict::To(next) if next == *state => "=",
                    Verdict::To(next) => next.name(),
                };
                assert_eq!(found, cell, "{name} {event:?}");
            }
        }
    }

    #[test]
    fn the_specification_prints_this_table() {
        let page = include_str!("../../../docs/spec/lifecycle.md");
        for (name, row) in TABLE {
            let cells: Vec<String> = row.split(' ').map(|cell| format!(" {cell} ")).collect();
            let line = format!("| {name} |{}|", cells.join("|"));
            assert!(page.contains(&line), "docs/spec/lifecycle.md lacks: {line}");
        }
    }
}
