//! Threshold ECDSA with DKLs23, over Shamir shares that were generated elsewhere (`docs/spec/ecdsa.md`).
//!
//! Two nodes exchange an [`Offer`] each, and get a [`Setup`] that serves every key on one curve. A [`Signing`] then
//! takes three rounds. Messages are bytes, and need authenticated, confidential links. There is no I/O here, but
//! `dkls23-core` takes its randomness from the operating system.
//!
//! This is a crate of its own so that the generic curve arithmetic is optimised in every profile. It is internal to
//! Symbolon, and any release may change it.

mod abort;
mod ledger;
mod setup;
mod signing;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

use std::collections::BTreeMap;

use dkls23_core::curve::DklsCurve;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::abort::{Abort, Check};
pub use self::setup::{Offer, Setup};
pub use self::signing::{Progress, Share, Signing};

/// A node's number, which is also the abscissa of its shares.
pub type Node = u16;
/// One round's messages, by recipient or by sender.
pub type Messages = BTreeMap<Node, Vec<u8>>;

/// A supported curve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Curve {
    /// NIST P-256.
    P256,
    /// secp256k1.
    Secp256k1,
}

trait Arithmetic: DklsCurve<Scalar: Serialize + DeserializeOwned, AffinePoint: Serialize + DeserializeOwned> {}
impl Arithmetic for p256::NistP256 {}
impl Arithmetic for k256::Secp256k1 {}

/// Reseeds the thread's generator. It is called before each phase, so that a cloned virtual machine does not repeat the
/// random stream.
fn reseed() -> Result<(), Abort> {
    rand::rng().reseed().map_err(|_| Abort::Local("the operating system gave no randomness"))
}

fn encode(message: &impl Serialize) -> Result<Vec<u8>, Abort> {
    postcard::to_stdvec(message).map_err(|_| Abort::Local("a message cannot be encoded"))
}

fn decode<T: DeserializeOwned>(from: Node, message: &[u8]) -> Result<T, Abort> {
    match postcard::take_from_bytes(message) {
        Ok((value, [])) => Ok(value),
        _ => Err(Abort::Rejected(Some(from), Check::Encoding)),
    }
}
