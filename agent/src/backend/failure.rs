//! The cluster's errors, sorted into the kinds that other services have.

use symbolon_client::Error;
use symbolon_protocol::error::{ErrorCode, Fault};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The request was denied, or is a use that waits for approvals.
    Denied,
    NotFound,
    Exists,
    Invalid,
    /// A ciphertext or MAC that does not verify.
    Unauthentic,
    WrongState,
    Throttled,
    /// Worth a retry.
    Unavailable,
    Internal,
}

impl Failure {
    pub(crate) fn of(error: &Error) -> Self {
        use ErrorCode as E;
        match error.code() {
            E::UnknownClient | E::PermissionDenied | E::PayloadRefused | E::ApprovalNeeded | E::SecondFactorNeeded => {
                Self::Denied
            }
            E::NotFound => Self::NotFound,
            E::AlreadyExists => Self::Exists,
            E::InvalidArgument | E::Unsupported | E::TooLarge => Self::Invalid,
            E::VerificationFailed => Self::Unauthentic,
            E::WrongState | E::UsesSpent => Self::WrongState,
            E::RateLimited => Self::Throttled,
            code if matches!(code.row().fault, Fault::Environment | Fault::Peer) => Self::Unavailable,
            // Such as a wrong clock or genesis file, which the application cannot help.
            _ => Self::Internal,
        }
    }
}

/// The message, with what the caller needs to go on.
pub(crate) fn describe(error: &Error) -> String {
    match error.proposal() {
        Some(_) => format!("{error}: {}", error.hint()),
        None if error.may_take_effect() => format!("{error} (the change may take effect)"),
        None => error.to_string(),
    }
}

/// [`describe`] for a caller that may have a token. The cluster forgets a session that has ended, and then calls it unregistered.
pub(crate) fn describe_to_bearer(error: &Error) -> String {
    if error.code() != ErrorCode::UnknownClient {
        return describe(error);
    }
    "the token or a parent was revoked or has expired, or the cluster does not know the agent's own identity".to_owned()
}
