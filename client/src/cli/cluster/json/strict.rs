//! The JSON views of `cluster strict`.

use serde::Serialize;

/// `cluster strict status` and `cluster strict switch`.
#[derive(Debug, Serialize)]
pub(crate) struct Strictness {
    pub(crate) strict: bool,
    /// The pin of a cluster that has switched.
    pub(crate) pin: Option<String>,
    /// The members of a strict cluster that have not confirmed that.
    pub(crate) waiting_for: Vec<String>,
    pub(crate) blockers: Vec<Blocker>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Blocker {
    pub(crate) what: String,
    /// The way to remove it.
    pub(crate) step: String,
}

/// `cluster strict declare`.
#[derive(Debug, Serialize)]
pub(crate) struct Declared {
    /// The public keys.
    pub(crate) declared: Vec<String>,
}
