//! `symbolon sign` and `verify`, and their options for RSA and ML-DSA.

mod digests;
mod json;
mod ml_dsa;
pub(super) mod rsa;
pub(super) mod sign;
pub(super) mod verify;
