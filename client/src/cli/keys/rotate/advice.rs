//! What a new version does not inherit, and what to do after a rotation.

use symbolon_client::{Created, KeyPurpose, Name, VerifiedKey};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;

use crate::cli::common::context::Context;
use crate::cli::common::names::versioned;
use crate::cli::common::parse;

/// What follows the rotation of a key that protects data. `key` was looked at before the rotation.
pub(crate) fn next_step(key: &VerifiedKey, created: &Created) -> Option<String> {
    let name = &key.view.name;
    let was_post_quantum = key.view.current.is_some_and(|before| key.is_post_quantum(before));
    match key.purpose() {
        KeyPurpose::Encrypt if created.key.is_post_quantum(created.version) && !was_post_quantum => Some(format!(
            "data under earlier versions of `{name}` does not resist a quantum computer: back up the new version, then run \
             `symbolon rewrap --reencrypt` on files, and `symbolon secret rewrap`"
        )),
        KeyPurpose::Encrypt => Some(format!(
            "earlier versions of `{name}` still decrypt: back up the new one, then move files to it with `symbolon rewrap`, \
             and secrets with `symbolon secret rewrap`"
        )),
        KeyPurpose::Agree => Some(format!(
            "earlier versions of `{name}` still decrypt: give senders `symbolon key export-public {name} --format age`"
        )),
        _ => None,
    }
}

/// Warns of what the version before had and the new one has not. `key` was looked at before the rotation.
pub(crate) fn warn_left_behind(context: &Context, key: &VerifiedKey, (rotated, made): (&VerifiedKey, KeyVersion)) {
    let Some(before) = key.view.current.and_then(|current| key.view.version(current)) else { return };
    let before = (before.number, before.state, before.expires_ms);
    let expires_ms = rotated.view.version(made).and_then(|version| version.expires_ms);
    for warning in left_behind(&key.view.name, before, made, expires_ms) {
        context.out.warn(&warning);
    }
    if key.purpose() == KeyPurpose::Derive {
        let name = &key.view.name;
        let (before, ..) = before;
        context.out.warn(&format!(
            "key `{name}` derives different keys now: pass --version {before} for the previous ones; MACs still verify"
        ));
    }
}

/// What the version before had (number, state, expiry) and the new one has not, in words.
fn left_behind(
    key: &Name,
    (before, state, expired_ms): (KeyVersion, KeyState, Option<u64>),
    made: KeyVersion,
    expires_ms: Option<u64>,
) -> Vec<String> {
    let mut said = Vec::new();
    if state == KeyState::Suspended {
        said.push(format!("key `{key}` was suspended and signs again: {} is active", versioned(key, made)));
    }
    if let (Some(ms), None) = (expired_ms, expires_ms) {
        let old = versioned(key, before);
        let at = parse::rfc3339(ms);
        said.push(format!("the expiry of {old} ({at}) is not inherited: version {made} does not expire"));
    }
    said
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_rotation_says_what_it_leaves_behind() {
        let key = Name::new("release").unwrap();
        let first = KeyVersion::FIRST;
        let second = KeyVersion::new(2).unwrap();
        let said = |state, before, now| left_behind(&key, (first, state, before), second, now);
        assert!(said(KeyState::Active, None, None).is_empty());
        assert!(said(KeyState::Active, Some(5), Some(9)).is_empty());
        let expiry = "the expiry of version 1 of key `release` (1970-01-01T00:00:05Z) is not inherited: version 2 does not \
         expire";
        assert_eq!(said(KeyState::Active, Some(5_000), None), [expiry]);
        let resumed = "key `release` was suspended and signs again: version 2 of key `release` is active";
        assert_eq!(said(KeyState::Suspended, None, None), [resumed]);
        assert_eq!(said(KeyState::Suspended, Some(5_000), None), [resumed, expiry]);
    }
}
