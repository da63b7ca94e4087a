//! The error for a mistake of the operator.

use symbolon_client::Error;
use symbolon_protocol::error::ErrorCode;

/// A mistake in the flags or the configuration.
pub(crate) fn misconfigured(message: impl Into<String>, hint: impl Into<String>) -> Error {
    Error::new(ErrorCode::InvalidArgument, message).with_hint(hint)
}
