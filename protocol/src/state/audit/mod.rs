//! The history tree, the log key, usage anchors, the actors in usage records, and revocations.

pub(crate) mod actors;
pub mod anchors;
pub mod history;
pub mod log_key;
pub mod revocations;
