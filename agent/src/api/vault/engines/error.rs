//! Why a call of an engine fails.

use crate::api::vault::error::Error;
use crate::backend::Failure;

/// An error of a request that the agent made with its own identity.
pub(super) fn own(error: symbolon_client::Error) -> Error {
    let is_about_rights = error.code() != symbolon_protocol::error::ErrorCode::PayloadRefused;
    match Failure::of(&error) {
        Failure::Denied if is_about_rights => {
            Error::new(403, format!("permission denied to the agent's own identity: {error}"))
        }
        _ => error.into(),
    }
}
