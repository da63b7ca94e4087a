//! The ways to a new key or version: `generation`, `import`, a `ceremony` before witnesses, and `migration` to another suite.
//!
//! `roster` chooses its holders, and `staged` waits until it is backed up.

pub mod roster;
pub(crate) mod staged;

// In the order of their sections on the page of `Client`.
pub(crate) mod generation;
pub mod import;

pub mod ceremony;
pub mod migration;
