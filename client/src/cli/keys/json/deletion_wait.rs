//! `key policy --all`.

use serde::Serialize;

#[derive(Debug, Serialize)]
pub(crate) struct DeletionWaits {
    pub(crate) keys: Vec<DeletionWait>,
}

/// What became of one key.
#[derive(Debug, Serialize)]
pub(crate) struct DeletionWait {
    pub(crate) key: String,
    /// `changed`, `skipped`, `pending`, `waiting` for approvals, or `failed`.
    pub(crate) state: &'static str,
    /// Why it was skipped, waits or failed.
    pub(crate) reason: Option<String>,
    /// What approvers approve, while it waits.
    pub(crate) proposal: Option<String>,
}
