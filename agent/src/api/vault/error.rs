//! Errors as Vault sends them. Where clients are known to match a message, it starts with Vault's words.

use serde_json::json;

use crate::auth::login;
use crate::base::fields::Malformed;
use crate::base::parameters::Refusal;
use crate::engines::error::{Error as EngineError, ErrorKind};
use crate::http::{self, ApiError, JSON, Rejection, Response};

pub(super) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, Clone)]
pub(crate) struct Error {
    pub(super) status: u16,
    /// Empty if what was to be read does not exist.
    pub(super) message: String,
    is_logged: bool,
}

pub(super) fn bad<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::bad(message))
}

impl Error {
    pub(super) fn new(status: u16, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), is_logged: false }
    }

    pub(super) fn bad(message: impl Into<String>) -> Self {
        Self::new(400, message)
    }

    pub(super) fn with_status(self, status: u16) -> Self {
        Self { status, ..self }
    }

    pub(super) fn absent() -> Self {
        Self::new(404, "")
    }

    pub(super) fn invalid_token() -> Self {
        Self::new(403, "permission denied: invalid token")
    }

    pub(super) fn no_route(path: &str) -> Self {
        EngineError::no_route(path).into()
    }

    pub(super) fn unsupported_operation() -> Self {
        Self::new(405, "unsupported operation")
    }
}

impl ApiError for Error {
    fn log_message(&self) -> Option<&str> {
        (!self.is_logged).then_some(&self.message)
    }

    fn status(&self) -> u16 {
        self.status
    }

    fn response(&self) -> Response {
        let errors = Vec::from_iter(Some(&self.message).filter(|message| !message.is_empty()));
        http::respond(self.status, JSON, json!({"errors": errors}).to_string())
    }
}

impl From<EngineError> for Error {
    fn from(EngineError { kind, message }: EngineError) -> Self {
        let status = match kind {
            ErrorKind::Invalid => 400,
            ErrorKind::Denied => 403,
            ErrorKind::Absent => 404,
            ErrorKind::Conflict => 409,
            ErrorKind::Throttled => 429,
            ErrorKind::Internal => 500,
            ErrorKind::Unavailable => 503,
        };
        Self::new(status, message)
    }
}

impl From<symbolon_client::Error> for Error {
    fn from(error: symbolon_client::Error) -> Self {
        EngineError::from(error).into()
    }
}

impl From<login::Failure> for Error {
    fn from(failure: login::Failure) -> Self {
        let error = match failure {
            login::Failure::Refused(reason) | login::Failure::Expired(reason) | login::Failure::Invalid(reason) => {
                Self::bad(reason)
            }
            login::Failure::Limited => Self::new(429, failure.to_string()),
            login::Failure::IssuerDown(error) | login::Failure::Unavailable(error) => error.into(),
        };
        Self { is_logged: true, ..error }
    }
}

impl From<Malformed> for Error {
    fn from(Malformed(message): Malformed) -> Self {
        Self::bad(message)
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Malformed::from(refusal).into()
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        let status = match rejection {
            Rejection::Forbidden(_) => 403,
            Rejection::TooLarge(_) => 413,
            Rejection::Incomplete | Rejection::Encoding(_) => 400,
            Rejection::Busy | Rejection::Unaudited(_) => 503,
        };
        Self::new(status, rejection.to_string())
    }
}

pub(super) fn unsupported_path<T>() -> Result<T> {
    Err(Error::new(404, "unsupported path"))
}
