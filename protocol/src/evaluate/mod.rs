//! Threshold evaluation: each holder multiplies a point by its share and proves that it did (`docs/spec/encryption.md`).
//!
//! Encryption, key derivation, MACs and key agreement differ only in where the point comes from. It takes one round and no nonces.
//!
//! ```text
//! client       Session::new       the operation, its items and a one-time reply key, in a signed request
//! coordinator  Collector          asks t holders, and others in place of those that fail
//! holder       Evaluator          authorises through `release`, computes the points itself, seals its proved partials
//! client       Session::finish    opens them, checks each proof against its own points, and interpolates
//! ```

mod authority;
mod ciphertext;
mod collector;
mod contribution;
pub mod derive;
mod hash;
mod holder;
mod operation;
mod proof;
mod session;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
pub(crate) mod tests;

pub(crate) use self::authority::approvals_of;
pub use self::authority::{NOT_BEFORE, Request, Standing, VERSION};
pub use self::ciphertext::{Ciphertext, Header, Seed, Unwrapped};
pub use self::collector::{Collector, Progress};
pub use self::contribution::{Contribution, ReplyKey};
pub use self::holder::{Call, Evaluator, contribute};
pub use self::operation::{EncryptionContext, Item, Label, Operation, logged_context};
pub use self::session::{Flaw, Output, Session, x25519_public_key};
