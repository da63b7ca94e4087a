//! The HTTP server that the Vault, AWS and Google APIs and the console share.
//!
//! A [`Listener`] hands each [`Request`] that it admits to an [`Api`].

mod access;
mod api;
mod listener;
mod redaction;
mod rejection;
mod request;
mod response;
pub(crate) mod tls;

pub(crate) use self::access::Access;
pub(crate) use self::api::{Api, ApiError};
pub(crate) use self::listener::{Listener, finish_open_requests};
pub(crate) use self::rejection::Rejection;
pub(crate) use self::request::Request;
pub(crate) use self::response::{JSON, Response, respond};
