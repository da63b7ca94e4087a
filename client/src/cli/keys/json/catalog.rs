//! `catalog`.

use std::collections::BTreeMap;

use serde::Serialize;
use symbolon_client::catalog;

use crate::cli::common::parse::rfc3339;

/// `catalog list`.
#[derive(Debug, Serialize)]
pub(crate) struct Listing {
    pub(crate) entries: Vec<Entry>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Entry {
    pub(crate) name: String,
    /// The key that it is an alias of.
    pub(crate) target: Option<String>,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) created: String,
    pub(crate) updated: String,
}

impl From<catalog::Entry> for Entry {
    fn from(entry: catalog::Entry) -> Self {
        Self {
            name: entry.name.to_string(),
            target: entry.target.map(|key| key.to_string()),
            labels: entry.labels,
            created: rfc3339(entry.created_ms),
            updated: rfc3339(entry.updated_ms),
        }
    }
}

/// `catalog remove`.
#[derive(Debug, Serialize)]
pub(crate) struct Removed {
    pub(crate) name: String,
    pub(crate) request_id: String,
}
