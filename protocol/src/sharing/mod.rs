//! The protocols that create shares: key generation, import, resharing, and resharing to offline recipients.

pub(crate) mod escrow;
pub mod generate;
pub(crate) mod import;
pub(crate) mod ml_dsa_generation;
pub mod redistribute;
pub(crate) mod replicated;
pub(crate) mod rsa;
pub(crate) mod rsa_generation;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;
pub(crate) mod vss;
