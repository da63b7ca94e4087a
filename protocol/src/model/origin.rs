//! Where the private key of a key version came from.

/// Where a private key came from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyOrigin {
    /// Distributed key generation. No machine has ever held the whole key.
    #[default]
    Generated,
    /// A client split an existing key. It was once whole, and copies may remain.
    Imported,
}
impl_names!(KeyOrigin { Generated => "generated", Imported => "imported" });
