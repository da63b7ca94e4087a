//! Enrolment lines, which may show that the node's identity is committing (`docs/spec/strict.md`).

use super::strictness::Strictness;
use crate::base::identity::committing::Opening;
use crate::base::identity::{Domain, PublicKey};
use crate::base::wire::{WireError, decode, encode};
use crate::format::v1::genesis::{ENROLMENT_PREFIX, Enrolment, NO_CLUSTER};

/// Parses an enrolment line as [`Enrolment::parse`] does, and says whether the node can join a strict cluster.
///
/// # Errors
/// [`WireError`] when the line is damaged or was not signed by the key in it.
pub fn parse_enrolment(line: &str) -> Result<(Enrolment, Strictness), WireError> {
    let digits =
        line.trim().strip_prefix(ENROLMENT_PREFIX).ok_or(WireError::Invalid("the start of an enrolment line"))?;
    let (digits, opening) = digits.split_once('.').map_or((digits, None), |(digits, rest)| (digits, Some(rest)));
    let enrolment: Enrolment = decode(&hex::decode(digits).map_err(|_| WireError::Invalid("an enrolment line"))?)?;
    let payload = Enrolment::payload(&enrolment.member, enrolment.store);
    if !enrolment.member.key.verifies(Domain::Enrolment, &NO_CLUSTER, &payload, &enrolment.signature) {
        return Err(WireError::Invalid("the self-signature of an enrolment line"));
    }
    if opening.is_some_and(|opening| opening_of(opening, &enrolment.member.key).is_none()) {
        return Err(WireError::Invalid("the ML-DSA key of an enrolment line"));
    }
    Ok((enrolment, Strictness::from_flag(opening.is_some())))
}

/// The enrolment line of a node, with the opening of its identity if that is committing.
#[must_use]
pub fn enrolment_line(enrolment: &Enrolment, opening: Option<&Opening>) -> String {
    let suffix = opening.map(|opening| format!(".{}", opening_text(opening))).unwrap_or_default();
    enrolment.to_line() + &suffix
}

/// An opening as enrolment lines and public key files have it.
#[must_use]
pub fn opening_text(opening: &Opening) -> String {
    hex::encode(encode(opening))
}

/// Parses a text from [`opening_text`]. `None` unless it shows that this public key commits to an ML-DSA key.
#[must_use]
pub fn opening_of(text: &str, key: &PublicKey) -> Option<Opening> {
    decode(&hex::decode(text).ok()?).ok().filter(|opening: &Opening| opening.opens(key))
}
