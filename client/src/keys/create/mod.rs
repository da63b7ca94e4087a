//! The ways to a new key or version: `generation`, `import`, a `ceremony` before witnesses, and `migration` to another suite.
//!
//! `rsa` follows a generation that runs as a job. `roster` chooses the holders, and `staged` waits for a backup.

pub mod roster;
pub(crate) mod staged;

// In the order of their sections on the page of `Client`.
pub(crate) mod generation;
pub(crate) mod rsa;

pub mod import;

pub mod ceremony;
pub mod migration;
