//! Log entries and peers' messages with their vouchers (`docs/spec/strict.md`).

use super::entry::{Entry, Payload};
use super::request::{SignatureRole, SignedRequest};
use crate::base::identity::voucher::{Signed, Vouchers};
use crate::base::wire::{FORMAT_VERSION, Reader, Wire, WireError, Writer, joined};

/// The tag that precedes vouchers. No payload and no message between peers has it.
const WRAPPED: u8 = 0x3c;
/// The largest entry with vouchers, in bytes.
pub const VOUCHED_ENTRY_BYTES: usize = 64 * 1_024;
/// The largest join ticket with vouchers, in bytes.
pub const VOUCHED_TICKET_BYTES: usize = 256 << 20;

/// An entry with the vouchers for its signatures. Without any, it is encoded like the entry.
#[derive(Debug, Clone)]
pub struct VouchedEntry {
    /// The entry.
    pub entry: Entry,
    /// One voucher for each signer.
    pub vouchers: Vouchers,
}

impl Wire for VouchedEntry {
    fn put(&self, w: &mut Writer) {
        self.entry.time_ms.put(w);
        if !self.vouchers.is_empty() {
            WRAPPED.put(w);
            self.vouchers.put(w);
        }
        self.entry.payload.put(w);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let time_ms = u64::take(r)?;
        let mut vouchers = Vouchers::default();
        if r.starts_with(WRAPPED) {
            (_, vouchers) = <(u8, Vouchers)>::take(r)?;
            if vouchers.is_empty() {
                return Err(WireError::Invalid("an empty list of vouchers"));
            }
        }
        Ok(Self { entry: Entry { time_ms, payload: Payload::take(r)? }, vouchers })
    }
}

/// Puts vouchers in front of an encoded call or answer. Without any, the message stays as it is.
#[must_use]
pub fn wrap(message: Vec<u8>, vouchers: &Vouchers) -> Vec<u8> {
    if vouchers.is_empty() {
        return message;
    }
    let mut w = Writer::default();
    w.raw(&[FORMAT_VERSION, WRAPPED]);
    w.bytes(&joined!(vouchers));
    w.raw(&message);
    w.finish()
}

/// The inverse of [`wrap`].
///
/// # Errors
/// [`WireError`] if the vouchers are malformed.
pub fn unwrap(wrapped: &[u8]) -> Result<(&[u8], Vouchers), WireError> {
    let Some((list, message)) = split(wrapped) else { return Ok((wrapped, Vouchers::default())) };
    let mut r = Reader::new(list);
    let vouchers = Vouchers::take(&mut r)?;
    r.finish().map(|()| (message, vouchers))
}

/// The encoded vouchers and the message behind them, if the message is wrapped.
pub(crate) fn split(wrapped: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = wrapped.strip_prefix(&[FORMAT_VERSION, WRAPPED])?.split_first_chunk()?;
    rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
}

/// The signatures of a request that need a voucher. A security key can make none.
pub fn signatures_of_request(request: &SignedRequest) -> impl Iterator<Item = Signed> {
    let vouched = request.signatures.iter().filter(|one| !matches!(one.role, SignatureRole::SecurityKey(_)));
    vouched.map(|one| Signed { signer: one.signer, signature: one.signature })
}
