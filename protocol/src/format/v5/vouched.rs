//! Released values with what a strict cluster adds to them (`docs/spec/strict.md`).

use crate::base::identity::voucher::Vouchers;
use crate::base::wire::{Reader, Wire, WireError, Writer};

/// The byte that precedes the proof.
const MARKER: u8 = 0x3c;

/// The byte that precedes the vouchers at the start of a backup file or state file, which no other such file begins with.
const LEADING_MARKER: u8 = 0xfd;

/// Writes the vouchers at the start of a file's value, unless there are none.
pub(crate) fn put_leading(vouchers: &Vouchers, w: &mut Writer) {
    if !vouchers.is_empty() {
        LEADING_MARKER.put(w);
        vouchers.put(w);
    }
}

/// The inverse of [`put_leading`].
pub(crate) fn take_leading(r: &mut Reader<'_>) -> Result<Vouchers, WireError> {
    if !r.starts_with(LEADING_MARKER) {
        return Ok(Vouchers::default());
    }
    let (_, vouchers) = <(u8, Vouchers)>::take(r)?;
    if vouchers.is_empty() { Err(WireError::Invalid("an empty list of vouchers")) } else { Ok(vouchers) }
}

/// A value, followed by its proof if it has one. Without one, it is encoded like the value. So it must be the last
/// thing in its file or message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vouched<T, P = Vouchers> {
    /// The value.
    pub value: T,
    /// What makes it count in a strict cluster. It is not checked yet.
    pub proof: Option<P>,
}

impl<T> Vouched<T> {
    /// A value with its vouchers, which may be none.
    #[must_use]
    pub fn new(value: T, vouchers: Vouchers) -> Self {
        Self { value, proof: Some(vouchers).filter(|vouchers| !vouchers.is_empty()) }
    }

    /// The value and its vouchers, which may be none.
    #[must_use]
    pub fn into_parts(self) -> (T, Vouchers) {
        (self.value, self.proof.unwrap_or_default())
    }
}

impl<T: Wire, P: Wire> Wire for Vouched<T, P> {
    fn put(&self, w: &mut Writer) {
        self.value.put(w);
        if let Some(proof) = &self.proof {
            MARKER.put(w);
            proof.put(w);
        }
    }

    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let value = T::take(r)?;
        let marked = r.starts_with(MARKER).then(|| <(u8, P)>::take(r)).transpose()?;
        Ok(Self { value, proof: marked.map(|(_, proof)| proof) })
    }
}
