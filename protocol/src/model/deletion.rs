//! The rules that protect a key from deletion.

use crate::base::error::{ErrorCode, Refusal};
use crate::base::limits;

/// What the name of a companion adds to that of its key.
pub const COMPANION_SUFFIX: &str = "/hmac";

/// The reason of the revocation that `symbolon-agent` schedules when it deletes a key below state version 3.
pub const SCHEDULED_DELETION_REASON: &str = "deleted through symbolon-agent";

/// The rules that every deletion and destruction of a key must follow. By default there are none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeletionRules {
    /// Whether deleting the whole key or its current version is refused.
    pub locked: bool,
    /// The minimum time from the request until shares are erased, in milliseconds.
    pub min_wait_ms: u64,
}
crate::wire_struct!(DeletionRules { locked, min_wait_ms });

impl DeletionRules {
    /// Sets or clears the deletion lock.
    #[must_use]
    pub const fn with_lock(self, locked: bool) -> Self {
        Self { locked, ..self }
    }

    /// Sets the minimum waiting time.
    #[must_use]
    pub const fn with_min_wait_ms(self, min_wait_ms: u64) -> Self {
        Self { min_wait_ms, ..self }
    }
}

/// Checks the limit on the waiting time of a deletion.
pub(crate) fn check_wait(wait_ms: u64) -> Result<(), Refusal> {
    if wait_ms <= limits::DESTROY_WAIT_MS {
        return Ok(());
    }
    Err(Refusal::new(ErrorCode::InvalidArgument, "a destruction waits at most 365 days"))
}
