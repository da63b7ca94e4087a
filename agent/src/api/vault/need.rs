//! How each kind of mount tells `sys/capabilities-self` what a call needs.

/// What a call needs.
pub(super) enum Need {
    Nothing,
    /// An action in policies, on a key or a secret. All calls at one path have the same target.
    Action(&'static str, String),
    Impossible,
}
