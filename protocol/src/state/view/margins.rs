//! The margins that a released [`KeyStatus`](super::KeyStatus) has no field for.

use std::collections::BTreeMap;

use crate::base::id::Name;

/// The margin for encrypting with a key whose current version needs more holders for that than to decrypt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteMargin {
    /// The holders that encryption needs.
    pub needed: u8,
    /// The holders that can serve.
    pub usable: u8,
}
crate::wire_struct!(WriteMargin { needed, usable });

impl WriteMargin {
    /// The margin with so many holders.
    #[must_use]
    pub fn new(needed: usize, usable: usize) -> Self {
        let [needed, usable] = [needed, usable].map(|count| u8::try_from(count).unwrap_or(u8::MAX));
        Self { needed, usable }
    }

    /// How many more holders the key can lose and still encrypt; negative if it cannot encrypt.
    #[must_use]
    pub fn margin(self) -> i64 {
        i64::from(self.usable) - i64::from(self.needed)
    }
}

/// The write margins of the keys in a status that have one.
pub type WriteMargins = BTreeMap<Name, WriteMargin>;
