//! The headers of every response, and the console's errors.

use hyper::header::HeaderValue;
use symbolon_client::Error;
use symbolon_protocol::error::ErrorCode;

use crate::auth::login;
use crate::http::{ApiError, Rejection, Response, respond};

const HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src 'self'; form-action 'self'; \
         base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
];

pub(super) fn secure(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

pub(crate) struct Failure {
    status: u16,
    message: String,
}

impl Failure {
    pub(super) fn new(status: u16, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::new(if error.code() == ErrorCode::PermissionDenied { 403 } else { 503 }, error.message())
    }
}

impl From<login::Failure> for Failure {
    fn from(failure: login::Failure) -> Self {
        match failure {
            login::Failure::Refused(reason) | login::Failure::Expired(reason) | login::Failure::Invalid(reason) => {
                Self::new(403, reason)
            }
            login::Failure::Limited => Self::new(429, failure.to_string()),
            login::Failure::IssuerDown(error) | login::Failure::Unavailable(error) => error.into(),
        }
    }
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Self {
        Self::new(if matches!(rejection, Rejection::Unaudited(_)) { 503 } else { 403 }, rejection.to_string())
    }
}

impl ApiError for Failure {
    fn log_message(&self) -> Option<&str> {
        (self.status != 429).then_some(&self.message)
    }

    fn status(&self) -> u16 {
        self.status
    }

    fn response(&self) -> Response {
        let mut response = secure(respond(self.status, "text/plain; charset=utf-8", format!("{}\n", self.message)));
        match self.status {
            401 => {
                response.headers_mut().insert("www-authenticate", HeaderValue::from_static("Basic realm=\"Symbolon\""))
            }
            405 => response.headers_mut().insert("allow", HeaderValue::from_static("GET, HEAD")),
            _ => None,
        };
        response
    }
}
