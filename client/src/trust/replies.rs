//! Decoding a node's reply, and the refusals for one that is false, incomplete, or ahead of the known membership.

use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::wire::{Wire, decode};

/// Marks a refusal over something that names a membership which is not known here yet.
pub(super) const MEMBERSHIP: &str = "membership";
/// Marks a refusal over a certificate that does not have all of its votes yet.
const INCOMPLETE: &str = "incomplete";

/// A certificate that does not have all of its votes yet, which passes by itself, or is kept back, which does not.
pub(super) fn incomplete(message: String) -> Refusal {
    Refusal::new(ErrorCode::BadCertificate, message).with(INCOMPLETE, Detail::Number(1))
}

/// Whether waiting may help against a refusal that was made here.
pub(crate) fn is_incomplete(refusal: &Refusal) -> bool {
    refusal.code == ErrorCode::BadCertificate && refusal.details.contains_key(INCOMPLETE)
}

/// A reply that does not verify or does not even decode.
pub(crate) fn bad(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::BadCertificate, message)
}

/// Reads a canonical value in a reply.
pub(crate) fn read<T: Wire>(what: &str, bytes: &[u8]) -> Result<T, Refusal> {
    decode(bytes).map_err(|error| bad(format!("answers with something that is no {what}: {error}")))
}

/// Something that was made under a membership that is not known here yet.
pub(crate) fn newer(version: u64) -> Refusal {
    let message = format!("names membership {version}, to which no node led this client yet");
    incomplete(message).with(MEMBERSHIP, Detail::Number(version))
}

/// Whether a refusal that was made here may go once the membership is followed.
pub(crate) fn is_newer(refusal: &Refusal) -> bool {
    refusal.code == ErrorCode::BadCertificate && refusal.details.contains_key(MEMBERSHIP)
}

/// Where the next page begins. A list that does not move forward would never end.
pub(crate) fn page_end(after: &str, next: String) -> Result<Option<String>, Refusal> {
    match next {
        next if next.is_empty() => Ok(None),
        next if next.as_str() > after => Ok(Some(next)),
        next => Err(bad(format!("shows a list that goes from `{after}` back to `{next}`"))),
    }
}
