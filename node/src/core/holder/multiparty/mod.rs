//! Signing with suites other than Ed25519, as coordinator and as signer. The arithmetic runs on worker threads.

mod bans;
mod cggmp24;
mod coordinator;
mod in_use;
mod pair;
mod pairs;
mod recent;
mod sessions;
mod signer;
mod slots;
mod wear;

pub(super) use self::cggmp24::PAILLIER_SLOT;
pub(crate) use self::coordinator::MultipartyCoordinator;
pub use self::coordinator::Signatures;
pub(crate) use self::signer::{EcdsaHealth, MultipartySigner};
