//! Errors as AWS KMS sends them.

use serde_json::json;

use super::response::respond;
use crate::auth::login;
use crate::backend::{Failure, describe_to_bearer};
use crate::base::fields::Malformed;
use crate::base::parameters::Refusal;
use crate::http::{ApiError, Rejection, Response};

pub(super) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug)]
pub(crate) struct Error {
    pub(super) status: u16,
    pub(super) kind: &'static str,
    pub(super) message: String,
    is_logged: bool,
}

pub(super) fn invalid<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::new("ValidationException", message))
}

pub(super) fn unsupported<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::new("UnsupportedOperationException", message))
}

impl Error {
    pub(super) fn new(kind: &'static str, message: impl Into<String>) -> Self {
        Self { status: 400, kind, message: message.into(), is_logged: false }
    }

    pub(super) fn refused(refusal: Refusal) -> Self {
        let kind =
            if refusal.name == "GrantTokens" { "InvalidGrantTokenException" } else { "UnsupportedOperationException" };
        Self::new(kind, Malformed::from(refusal).0)
    }

    pub(super) fn missing(field: &str) -> Self {
        Self::new("ValidationException", format!("`{field}` is required"))
    }
}

impl ApiError for Error {
    fn log_message(&self) -> Option<&str> {
        (!self.is_logged).then_some(&self.message)
    }

    fn code(&self) -> Option<&'static str> {
        Some(self.kind)
    }

    fn status(&self) -> u16 {
        self.status
    }

    fn response(&self) -> Response {
        respond(self.status, &json!({"__type": self.kind, "message": self.message}))
    }
}

impl From<symbolon_client::Error> for Error {
    fn from(error: symbolon_client::Error) -> Self {
        let (status, kind) = match Failure::of(&error) {
            Failure::Denied => (400, "AccessDeniedException"),
            Failure::NotFound => (400, "NotFoundException"),
            Failure::Exists => (400, "AlreadyExistsException"),
            Failure::Invalid => (400, "ValidationException"),
            Failure::Unauthentic => (400, "InvalidCiphertextException"),
            Failure::WrongState => (400, "KMSInvalidStateException"),
            Failure::Throttled => (400, "ThrottlingException"),
            Failure::Unavailable => (500, "DependencyTimeoutException"),
            Failure::Internal => (500, "KMSInternalException"),
        };
        Self { status, ..Self::new(kind, describe_to_bearer(&error)) }
    }
}

impl From<login::Failure> for Error {
    fn from(failure: login::Failure) -> Self {
        let error = match failure {
            login::Failure::Refused(reason) => Self::new("InvalidIdentityTokenException", reason),
            login::Failure::Expired(reason) => Self::new("ExpiredTokenException", reason),
            login::Failure::Invalid(reason) => Self::new("ValidationException", reason),
            login::Failure::IssuerDown(error) => Self::new("IDPCommunicationErrorException", error.message()),
            login::Failure::Limited => Self::new("ThrottlingException", failure.to_string()),
            login::Failure::Unavailable(error) => error.into(),
        };
        Self { is_logged: true, ..error }
    }
}

impl From<Malformed> for Error {
    fn from(Malformed(message): Malformed) -> Self {
        Self::new("SerializationException", message)
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        let (status, kind) = match rejection {
            Rejection::Forbidden(_) => (403, "AccessDeniedException"),
            Rejection::TooLarge(_) => (413, "RequestEntityTooLargeException"),
            Rejection::Incomplete => (408, "RequestTimeoutException"),
            Rejection::Encoding(_) => (400, "SerializationException"),
            Rejection::Busy | Rejection::Unaudited(_) => (503, "ServiceUnavailable"),
        };
        Self { status, ..Self::new(kind, rejection.to_string()) }
    }
}
