//! The shares of a key version.
//!
//! `reshare` refreshes or moves them, and `versions` does so for all of a key. `failures` puts failed attempts into words, and
//! `attestation` proves where the shares are.

pub(crate) mod failures;
pub(crate) mod versions;

// In the order of their sections on the page of `Client`.
pub(crate) mod reshare;

pub mod attestation;
