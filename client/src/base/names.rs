//! Names of the keys that the agent creates. Any release may change this module, but never the names that it returns.

use sha2::{Digest as _, Sha256};
use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::Name;
use symbolon_protocol::internal::COMPANION_SUFFIX;
use symbolon_protocol::limits::NAME_BYTES;

use crate::base::error::Error;

const HASH_DIGITS: usize = 24;

/// The tag that marks a companion.
pub const COMPANION_TAG: &str = "vault.companion";

/// The name of a key's companion.
///
/// # Errors
/// As [`fit_name`].
pub fn companion_name(key: &Name) -> Result<Name, Error> {
    fit_name(&format!("{key}{COMPANION_SUFFIX}"))
}

/// The text itself if it is a valid name; otherwise its [`name_prefix`] and a hash of all of it. Stored keys are found
/// by these names, so they never change.
///
/// # Errors
/// `invalid_argument` if the result is not a valid name.
pub fn fit_name(text: &str) -> Result<Name, Error> {
    let shortened = |_| {
        let hash: String = hex::encode(Sha256::digest(text)).chars().take(HASH_DIGITS).collect();
        Name::new(&format!("{}.{hash}", name_prefix(text)))
    };
    Ok(Name::new(text).or_else(shortened).map_err(Refusal::from)?)
}

/// Whether a text ends as the names do that [`fit_name`] has shortened.
#[must_use]
pub fn looks_shortened(text: &str) -> bool {
    text.rsplit_once('.')
        .is_some_and(|(_, hash)| hash.len() == HASH_DIGITS && hash.bytes().all(|c| c.is_ascii_hexdigit()))
}

/// What [`fit_name`] keeps of a text that it shortens.
#[must_use]
pub fn name_prefix(text: &str) -> String {
    let is_kept = |at: usize, c: char| c.is_ascii_alphanumeric() || (at > 0 && "._-/".contains(c));
    let kept = text.chars().take(NAME_BYTES - HASH_DIGITS - 1);
    kept.enumerate().map(|(at, c)| if is_kept(at, c) { c } else { 'x' }).collect()
}

/// Whether a key has the name of a companion or a successor, which roles and policies see under its parent's.
pub(crate) fn may_have_parent(key: &Name) -> bool {
    let is_successor = |last: &str| last.len() == 8 && last.bytes().all(|byte| byte.is_ascii_hexdigit());
    let key = key.as_str();
    key.ends_with(COMPANION_SUFFIX)
        || looks_shortened(key)
        || key.rsplit_once('/').is_some_and(|(_, last)| is_successor(last))
}
