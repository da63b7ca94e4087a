//! The right that a call takes, for `sys/capabilities-self`.

/// What a call needs.
pub(super) enum Need {
    Nothing,
    /// An action in policies, on a key or a secret. All calls at one path have the same target.
    Action(&'static str, String),
    Impossible,
}
