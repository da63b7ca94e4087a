//! The rules that protect a key from deletion.

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::limits;

/// The suffix that a companion's name adds to the name of its key.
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

/// Whether a name is one that the agent gives to the successor or companion of a key: the key's name with a slash and
/// eight hexadecimal digits or with the companion's suffix, shortened with a hash where that is too long.
pub(crate) fn is_child_name(name: &Name, parent: &Name) -> bool {
    let is_whole = name.as_str().strip_prefix(parent.as_str()).is_some_and(is_child_suffix);
    let is_shortened = name.as_str().rsplit_once('.').is_some_and(|(kept, hash)| {
        name.as_str().len() == limits::NAME_BYTES && is_hex(hash, 24) && format!("{parent}/").starts_with(kept)
    });
    is_whole || is_shortened
}

fn is_child_suffix(suffix: &str) -> bool {
    suffix == COMPANION_SUFFIX || suffix.strip_prefix('/').is_some_and(|id| is_hex(id, 8))
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
