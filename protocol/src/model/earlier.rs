//! The rule that lets earlier versions of a key keep signing (`docs/spec/lifecycle.md`).

use std::collections::BTreeMap;

use crate::base::date::DAY_MS;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::KeyVersion;

/// For how long, and what, a version signs after a rotation has replaced it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct EarlierSigning {
    /// How long a version keeps signing after its rotation, in milliseconds.
    pub duration_ms: u64,
    /// Whether an earlier version signs nothing but X.509 revocation lists.
    pub only_crls: bool,
}
crate::wire_struct!(EarlierSigning { duration_ms, only_crls });

impl EarlierSigning {
    /// The longest duration, 50 years.
    pub const MAX_DURATION_MS: u64 = 18_263 * DAY_MS;

    /// A rule under which earlier versions sign whatever the key does.
    #[must_use]
    pub const fn anything(duration_ms: u64) -> Self {
        Self { duration_ms, only_crls: false }
    }

    /// A rule under which earlier versions sign only revocation lists.
    #[must_use]
    pub const fn crls(duration_ms: u64) -> Self {
        Self { duration_ms, only_crls: true }
    }

    pub(crate) fn check(self) -> Result<(), Refusal> {
        if (1..=Self::MAX_DURATION_MS).contains(&self.duration_ms) {
            return Ok(());
        }
        Err(Refusal::new(
            ErrorCode::InvalidArgument,
            "earlier versions sign for more than 0 seconds, and at most 50 years",
        ))
    }
}

/// A key's rule, and the versions that were rotated under it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EarlierVersions {
    /// The rule, if the key has one.
    pub rule: Option<EarlierSigning>,
    /// When each covered version was rotated, in milliseconds since 1970.
    pub rotated_ms: BTreeMap<KeyVersion, u64>,
}
crate::wire_struct!(EarlierVersions { rule, rotated_ms });

impl EarlierVersions {
    /// When the rule stops covering a version, if it ever did. The version also has to be in the state `rotated`.
    #[must_use]
    pub fn until_ms(&self, version: KeyVersion) -> Option<u64> {
        Some(self.rotated_ms.get(&version)?.saturating_add(self.rule?.duration_ms))
    }

    /// Whether the rule covers a version at a time.
    #[must_use]
    pub fn covers(&self, version: KeyVersion, time_ms: u64) -> bool {
        self.until_ms(version).is_some_and(|until_ms| time_ms < until_ms)
    }

    /// Forgets the versions whose time is over. Their shares are no longer refreshed, so no later rule revives them.
    pub(crate) fn forget_lapsed(&mut self, time_ms: u64) {
        let duration_ms = self.rule.map(|rule| rule.duration_ms);
        self.rotated_ms
            .retain(|_, at_ms| duration_ms.is_some_and(|duration_ms| time_ms < at_ms.saturating_add(duration_ms)));
    }
}
