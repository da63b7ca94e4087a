//! Errors as Google's APIs send them.

use serde_json::json;

use super::response::respond;
use crate::backend::{Failure, describe_to_bearer};
use crate::base::fields::Malformed;
use crate::http::{ApiError, Rejection, Response};

pub(super) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Code {
    InvalidArgument,
    FailedPrecondition,
    Unauthenticated,
    PermissionDenied,
    NotFound,
    AlreadyExists,
    ResourceExhausted,
    Internal,
    Unimplemented,
    Unavailable,
}

impl Code {
    /// The gRPC code, the HTTP status, and the name in JSON.
    const fn forms(self) -> (tonic::Code, u16, &'static str) {
        match self {
            Self::InvalidArgument => (tonic::Code::InvalidArgument, 400, "INVALID_ARGUMENT"),
            Self::FailedPrecondition => (tonic::Code::FailedPrecondition, 400, "FAILED_PRECONDITION"),
            Self::Unauthenticated => (tonic::Code::Unauthenticated, 401, "UNAUTHENTICATED"),
            Self::PermissionDenied => (tonic::Code::PermissionDenied, 403, "PERMISSION_DENIED"),
            Self::NotFound => (tonic::Code::NotFound, 404, "NOT_FOUND"),
            Self::AlreadyExists => (tonic::Code::AlreadyExists, 409, "ALREADY_EXISTS"),
            Self::ResourceExhausted => (tonic::Code::ResourceExhausted, 429, "RESOURCE_EXHAUSTED"),
            Self::Internal => (tonic::Code::Internal, 500, "INTERNAL"),
            Self::Unimplemented => (tonic::Code::Unimplemented, 501, "UNIMPLEMENTED"),
            Self::Unavailable => (tonic::Code::Unavailable, 503, "UNAVAILABLE"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Error {
    code: Code,
    message: String,
}

pub(super) fn invalid<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::new(Code::InvalidArgument, message))
}

pub(super) fn precondition<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::new(Code::FailedPrecondition, message))
}

impl Error {
    pub(super) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub(super) fn grpc_status(&self) -> tonic::Status {
        tonic::Status::new(self.code.forms().0, &self.message)
    }
}

impl ApiError for Error {
    fn log_message(&self) -> Option<&str> {
        Some(&self.message)
    }

    fn code(&self) -> Option<&'static str> {
        Some(self.code.forms().2)
    }

    fn status(&self) -> u16 {
        self.code.forms().1
    }

    fn response(&self) -> Response {
        let (_, code, status) = self.code.forms();
        respond(code, &json!({"error": {"code": code, "message": self.message, "status": status}}))
    }
}

impl From<symbolon_client::Error> for Error {
    fn from(error: symbolon_client::Error) -> Self {
        let code = match Failure::of(&error) {
            Failure::Denied => Code::PermissionDenied,
            Failure::NotFound => Code::NotFound,
            Failure::Exists => Code::AlreadyExists,
            Failure::Invalid => Code::InvalidArgument,
            Failure::Unauthentic => {
                return Self::new(Code::InvalidArgument, "Decryption failed: the ciphertext is invalid.");
            }
            Failure::WrongState => Code::FailedPrecondition,
            Failure::Throttled => Code::ResourceExhausted,
            Failure::Unavailable => Code::Unavailable,
            Failure::Internal => Code::Internal,
        };
        Self::new(code, describe_to_bearer(&error))
    }
}

impl From<Malformed> for Error {
    fn from(Malformed(message): Malformed) -> Self {
        Self::new(Code::InvalidArgument, message)
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        let code = match rejection {
            Rejection::Forbidden(_) => Code::PermissionDenied,
            Rejection::TooLarge(_) | Rejection::Incomplete | Rejection::Encoding(_) => Code::InvalidArgument,
            Rejection::Busy | Rejection::Unaudited(_) => Code::Unavailable,
        };
        Self::new(code, rejection.to_string())
    }
}

pub(super) fn no_route() -> Error {
    Error::new(Code::Unimplemented, "this method is not supported")
}
