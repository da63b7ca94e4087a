//! The shares of a key version.
//!
//! `reshare` refreshes or moves them, and `versions` does so for all of a key. `failures` puts failed attempts into words, and
//! `attestation` proves where the shares are.

pub mod attestation;
pub(crate) mod failures;
pub(crate) mod reshare;
pub(crate) mod versions;
