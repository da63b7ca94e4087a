//! Vault's distinction between creating something and updating it.

use symbolon_client::Error;
use symbolon_protocol::error::ErrorCode;

/// Which of the two a caller may do with what one call writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writes {
    Both,
    OnlyCreate,
    OnlyUpdate,
}

impl Writes {
    /// The write must then be made on the condition that `exists` still holds.
    pub(crate) fn check(self, exists: bool) -> Result<(), Error> {
        let why = match (self, exists) {
            (Self::OnlyCreate, true) => "it exists, and the token's policies lack `update`",
            (Self::OnlyUpdate, false) => "it does not exist, and the token's policies lack `create`",
            _ => return Ok(()),
        };
        Err(Error::new(ErrorCode::PermissionDenied, why))
    }
}
