//! Decoding a node's reply, and the refusals for one that is invalid, incomplete, or ahead of the known membership.

use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::internal::strict::Vouchers;
use symbolon_protocol::wire::{Wire, decode};

/// The detail of a refusal that names a membership version which this client does not know yet.
pub(super) const MEMBERSHIP: &str = "membership";
/// The detail that marks a refusal of a certificate which does not have all its votes yet.
const INCOMPLETE: &str = "incomplete";

/// The refusal of a certificate that lacks votes. They may still arrive, unless the node is withholding them.
pub(super) fn incomplete(message: String) -> Refusal {
    Refusal::new(ErrorCode::BadCertificate, message).with(INCOMPLETE, Detail::Number(1))
}

/// Whether the client refused a reply for missing votes, so that waiting may help.
pub(crate) fn is_incomplete(refusal: &Refusal) -> bool {
    refusal.code == ErrorCode::BadCertificate && refusal.details.contains_key(INCOMPLETE)
}

/// The refusal of a reply that does not decode or verify. `message` is a predicate with the node as its subject.
pub(crate) fn bad(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::BadCertificate, message)
}

/// Decodes a canonical value in a reply. `what` names the value in the error.
pub(crate) fn read<T: Wire>(what: &str, bytes: &[u8]) -> Result<T, Refusal> {
    decode(bytes).map_err(|error| bad(format!("answers with a malformed {what}: {error}")))
}

/// Decodes the vouchers beside a reply, of which there may be none.
pub(crate) fn read_vouchers(bytes: &[u8]) -> Result<Vouchers, Refusal> {
    Vouchers::from_field(bytes).map_err(|error| bad(format!("answers with malformed vouchers: {error}")))
}

/// The refusal of a reply that depends on a membership version which this client does not know yet.
pub(crate) fn newer(version: u64) -> Refusal {
    let message = format!("names membership version {version}, which this client has not verified yet");
    incomplete(message).with(MEMBERSHIP, Detail::Number(version))
}

/// Whether the client refused a reply for an unknown membership, so that following the chain may help.
pub(crate) fn is_newer(refusal: &Refusal) -> bool {
    refusal.code == ErrorCode::BadCertificate && refusal.details.contains_key(MEMBERSHIP)
}

/// Checks the cursor of the next page, which is `None` at the end. It must advance, or a node could make a list
/// endless.
pub(crate) fn page_end(after: &str, next: String) -> Result<Option<String>, Refusal> {
    match next {
        next if next.is_empty() => Ok(None),
        next if next.as_str() > after => Ok(Some(next)),
        next => Err(bad(format!("shows a list that goes from `{after}` back to `{next}`"))),
    }
}
