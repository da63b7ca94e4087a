//! Whether a key's new rule is stricter or laxer than its old one.

use symbolon_client::deletion::DeletionRules;
use symbolon_client::{ClassRules, EarlierSigning, KeyPolicy, Quorum};
use symbolon_protocol::payload::ContentRule;

use crate::cli::config::payload::Payload;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Stricter,
    Laxer,
    /// Stricter in one way and laxer in another, or not comparable.
    Mixed,
}

impl Direction {
    pub(super) fn of<T>(old: &T, new: &T, is_as_strict: impl Fn(&T, &T) -> bool) -> Self {
        match (is_as_strict(old, new), is_as_strict(new, old)) {
            (true, _) => Self::Stricter,
            (false, true) => Self::Laxer,
            (false, false) => Self::Mixed,
        }
    }
}

/// Whether the key's `new` rules are at least as strict as the `old`. Policies can depend on a key's class, so another
/// class is neither stricter nor laxer.
pub(super) fn of_policy(old: &KeyPolicy, new: &KeyPolicy) -> bool {
    let as_class = ClassRules { policy: old.clone(), quorum: Quorum::Majority };
    as_class.admit(new).is_ok()
        && old.class == new.class
        && (old.content == ContentRule::Raw || Payload::of(&new.content).is_within(&Payload::of(&old.content)))
}

/// Whether the cluster may rotate the key, or let a version expire, as soon as it has the new policy.
pub(super) fn may_end_version(old: &KeyPolicy, new: &KeyPolicy) -> bool {
    old.rotate_every_ms != new.rotate_every_ms
        || old.max_age_ms != new.max_age_ms
        || old.grace_ms != new.grace_ms
        || old.uses != new.uses
}

/// Whether the `new` deletion rules protect a key at least as well as the `old`.
pub(super) const fn of_deletion(old: &DeletionRules, new: &DeletionRules) -> bool {
    (new.locked || !old.locked) && new.min_wait_ms >= old.min_wait_ms
}

/// Whether earlier versions sign at most as much under the `new` rule as under the `old`.
pub(super) fn of_earlier(old: &Option<EarlierSigning>, new: &Option<EarlierSigning>) -> bool {
    new.is_none_or(|new| old.is_some_and(|old| new.duration_ms <= old.duration_ms && (new.only_crls || !old.only_crls)))
}
