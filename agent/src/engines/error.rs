//! Why a call of an engine fails. The Vault API words all errors of the cluster here, those of Transit and KV too. Where clients are
//! known to match a message, it starts with Vault's words.

use crate::backend::{Failure, describe_to_bearer};
use crate::base::fields::Malformed;

pub(crate) const NO_EXPORT: &str = "no whole key exists in the cluster, so none can be exported or sent to it: see `symbolon backup` and `symbolon key import`";

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// The call is wrong, or does not fit what is stored.
    Invalid,
    Denied,
    /// What was to be read does not exist. Only a missing mount has a message.
    Absent,
    /// The call has left something that only its caller can decide about.
    Conflict,
    Throttled,
    Internal,
    /// Worth a retry.
    Unavailable,
}

impl ErrorKind {
    pub(super) const fn is_server_error(self) -> bool {
        matches!(self, Self::Internal | Self::Unavailable)
    }

    /// The kind of a step that the caller is not to blame for, whatever has made it fail.
    pub(super) const fn as_server_error(self) -> Self {
        if self.is_server_error() { self } else { Self::Internal }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Error {
    pub(crate) kind: ErrorKind,
    pub(crate) message: String,
}

pub(super) fn bad<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::bad(message))
}

impl Error {
    pub(super) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    pub(crate) fn bad(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    pub(super) fn absent() -> Self {
        Self::new(ErrorKind::Absent, "")
    }

    pub(crate) fn no_route(path: &str) -> Self {
        Self::new(ErrorKind::Absent, format!("no handler for route {path:?}"))
    }
}

impl From<Malformed> for Error {
    fn from(Malformed(message): Malformed) -> Self {
        Self::bad(message)
    }
}

impl From<symbolon_client::Error> for Error {
    fn from(error: symbolon_client::Error) -> Self {
        let message = describe_to_bearer(&error);
        match Failure::of(&error) {
            Failure::Denied => Self::new(ErrorKind::Denied, format!("permission denied: {message}")),
            Failure::Unauthentic => Self::bad(format!("cipher: message authentication failed: {message}")),
            Failure::NotFound | Failure::Exists | Failure::Invalid | Failure::WrongState => Self::bad(message),
            Failure::Throttled => Self::new(ErrorKind::Throttled, message),
            Failure::Unavailable => Self::new(ErrorKind::Unavailable, message),
            Failure::Internal => Self::new(ErrorKind::Internal, message),
        }
    }
}

/// An error of a request that the agent made with its own identity.
pub(super) fn own(error: symbolon_client::Error) -> Error {
    let is_about_rights = error.code() != symbolon_protocol::error::ErrorCode::PayloadRefused;
    match Failure::of(&error) {
        Failure::Denied if is_about_rights => {
            Error::new(ErrorKind::Denied, format!("permission denied to the agent's own identity: {error}"))
        }
        _ => error.into(),
    }
}
