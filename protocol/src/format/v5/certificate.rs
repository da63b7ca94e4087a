//! The extensions of a certificate core, which follow the words of its sharing (`docs/spec/rsa.md`).
//!
//! Every extension is critical: a release that does not know one finds the core malformed.

use crate::base::id::Threshold;
use crate::base::wire::{Bytes, Reader, Wire, WireError, Writer, joined};

const GENERATED_AT: u8 = 1;

/// A count, and then each extension's tag and length-prefixed value. Without extensions nothing is written, and the
/// zeros that pad the last word read as a count of 0.
#[derive(Default)]
pub(crate) struct Extensions {
    /// The threshold at which an RSA key was generated.
    pub(crate) generated_at: Option<Threshold>,
}

impl Wire for Extensions {
    fn put(&self, w: &mut Writer) {
        if let Some(threshold) = self.generated_at {
            w.raw(&joined!(1u8, GENERATED_AT, Bytes(joined!(threshold))));
        }
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut extensions = Self::default();
        let count = if r.is_empty() { 0 } else { u8::take(r)? };
        for _ in 0..count {
            let (tag, Bytes(value)) = Wire::take(r)?;
            match tag {
                GENERATED_AT => extensions.generated_at = Some(Wire::take(&mut Reader::new(&value))?),
                _ => return Err(WireError::Invalid("an extension of a certificate")),
            }
        }
        Ok(extensions)
    }
}
