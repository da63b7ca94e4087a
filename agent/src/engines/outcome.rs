//! What a call of an engine returns.

use serde_json::Value;

/// The fields of a result, and what its caller should know about it.
pub(crate) struct Outcome {
    pub(crate) data: Value,
    pub(crate) warnings: Vec<String>,
}

/// An outcome that lasts as long as a lease.
pub(crate) struct Leased {
    pub(crate) id: String,
    /// What is left of the lease.
    pub(crate) seconds: u64,
    pub(crate) outcome: Outcome,
}
