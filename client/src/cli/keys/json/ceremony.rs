//! `ceremony`. The record itself is written by the library.

use serde::Serialize;

/// `ceremony plan`.
#[derive(Debug, Serialize)]
pub(crate) struct CeremonyPlanned {
    pub(crate) key: String,
    /// What each participant confirms.
    pub(crate) digest: String,
}

/// `ceremony run`.
#[derive(Debug, Serialize)]
pub(crate) struct CeremonyRun {
    pub(crate) key: String,
    pub(crate) key_id: String,
    pub(crate) public_key: String,
    pub(crate) check_value: String,
    pub(crate) request_id: String,
}

/// `ceremony show`.
#[derive(Debug, Serialize)]
pub(crate) struct CeremonyShown {
    pub(crate) key: String,
    pub(crate) key_id: String,
    /// Null while there is no certificate.
    pub(crate) check_value: Option<String>,
    pub(crate) confirmed: Vec<String>,
    pub(crate) attested: Vec<String>,
    pub(crate) not_attested: Vec<String>,
    /// Digest of the record; null until it is in the history.
    pub(crate) record: Option<String>,
}

/// `ceremony show --node` and `ceremony attest`.
#[derive(Debug, Serialize)]
pub(crate) struct NodeShows {
    pub(crate) key: String,
    pub(crate) node: String,
    pub(crate) check_value: String,
    pub(crate) release: String,
    /// Null where nothing was signed.
    pub(crate) request_id: Option<String>,
}

/// `ceremony record` and `ceremony verify`.
#[derive(Debug, Serialize)]
pub(crate) struct CeremonyProved {
    pub(crate) key: String,
    pub(crate) key_id: String,
    pub(crate) public_key: String,
    pub(crate) check_value: String,
    pub(crate) participants: Vec<String>,
    /// Digest of the record.
    pub(crate) record: String,
    /// Index of the entry that has it.
    pub(crate) entry: Option<u64>,
}
