//! Threshold evaluation: each holder multiplies a point by its share and proves that it did
//! (`docs/spec/encryption.md`).
//!
//! Encryption, key derivation, MACs and key agreement differ only in where the point comes from. It takes one round and
//! no nonces.
//!
//! ```text
//! client       Session::new       the operation, its items and a one-time reply key, in a signed request
//! coordinator  Collector          asks t holders, and others in place of those that fail
//! holder       Evaluator          authorises through `release`, computes the points itself, seals its proved partials
//! client       Session::finish    opens them, checks each proof against its own points, and interpolates
//! ```

mod ciphertext;
mod collector;
mod contribution;
pub mod derive;
pub(crate) mod envelope;
mod holder;
mod interpolation;
mod proof;
mod session;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
pub(crate) mod tests;

pub use self::ciphertext::{Seed, Unwrapped};
pub use self::collector::{Collector, Progress};
pub use self::contribution::Contribution;
pub use self::holder::{Call, Evaluator, contribute};
pub use self::session::{Flaw, Output, Session, x25519_public_key};
pub use crate::command::operation::{EncryptionContext, Item, Label, Operation, ReplyKey, logged_context};
pub use crate::format::v2::ciphertext::{Ciphertext, Header};
pub use crate::state::access::evaluation::{NOT_BEFORE, Request, Standing, VERSION};
