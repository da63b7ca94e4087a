//! What nodes exchange with each other, and with auditors, custodians and operators.

pub mod attestation;
pub mod audit;
pub mod backup;
pub mod ballot;
pub mod ceremony;
pub mod events;
pub(crate) mod generation;
pub mod peer;
pub mod readiness;
pub(crate) mod strict;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
pub(crate) mod voters;
