//! Groups, hashes and proofs. Nothing here knows about keys or the cluster.

pub mod group;
pub(crate) mod hash;
pub(crate) mod merkle;
pub mod pop;
pub(crate) mod prf;
pub(crate) mod rng;
pub(crate) mod rsa;
pub(crate) mod secrecy;
