//! The detail that marks a refusal which a later state version would not give.

use super::error::{Detail, Refusal};

/// The detail of a refusal that holds its [`RequiredVersion`].
const DETAIL: &str = "needs_state_version";

/// The state version to which the cluster must at least be raised before the request can succeed.
///
/// Like a refusal's message, the mark is neither stored nor hashed, so releases that lack it compute the same history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequiredVersion(pub u32);

impl RequiredVersion {
    /// The version that a refusal is marked with.
    #[must_use]
    pub fn of(refusal: &Refusal) -> Option<Self> {
        let Detail::Number(version) = refusal.details.get(DETAIL)? else { return None };
        u32::try_from(*version).ok().map(Self)
    }

    /// Marks a refusal.
    #[must_use]
    pub fn mark(self, refusal: Refusal) -> Refusal {
        refusal.with(DETAIL, Detail::Number(self.0.into()))
    }

    /// Removes the required version from a refusal.
    pub(crate) fn unmark(mut refusal: Refusal) -> Refusal {
        refusal.details.remove(DETAIL);
        refusal
    }
}
