//! Errors as Google's REST APIs send them.

use serde_json::json;

use super::{Result, respond};
use crate::backend::{Failure, describe};
use crate::fields::Malformed;
use crate::http::{ApiError, Rejection, Response};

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
}

impl ApiError for Error {
    fn message(&self) -> &str {
        &self.message
    }

    fn response(&self) -> Response {
        let (code, status) = match self.code {
            Code::InvalidArgument => (400, "INVALID_ARGUMENT"),
            Code::FailedPrecondition => (400, "FAILED_PRECONDITION"),
            Code::Unauthenticated => (401, "UNAUTHENTICATED"),
            Code::PermissionDenied => (403, "PERMISSION_DENIED"),
            Code::NotFound => (404, "NOT_FOUND"),
            Code::AlreadyExists => (409, "ALREADY_EXISTS"),
            Code::ResourceExhausted => (429, "RESOURCE_EXHAUSTED"),
            Code::Internal => (500, "INTERNAL"),
            Code::Unimplemented => (501, "UNIMPLEMENTED"),
            Code::Unavailable => (503, "UNAVAILABLE"),
        };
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
        Self::new(code, describe(&error))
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
            Rejection::TooLarge(_) | Rejection::Incomplete => Code::InvalidArgument,
            Rejection::Busy => Code::Unavailable,
        };
        Self::new(code, rejection.to_string())
    }
}
