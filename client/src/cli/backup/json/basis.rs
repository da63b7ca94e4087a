//! Why a strict cluster would believe a backup.

use serde::Serialize;
use symbolon_protocol::id::Digest;
use symbolon_protocol::internal::strict::Assurance;

#[derive(Debug, Serialize)]
pub(crate) struct Basis {
    /// Whether it is of a strict cluster, whose voters vouch for it.
    vouched: bool,
    /// The digest by which a strict cluster restores it otherwise.
    state_digest: String,
}

impl Basis {
    pub(crate) fn new(assurance: Assurance, state_digest: &Digest) -> Self {
        Self { vouched: assurance.is_vouched(), state_digest: state_digest.to_string() }
    }

    pub(crate) fn summary(&self) -> String {
        format!("state digest {}{}", self.state_digest, if self.vouched { ", of a strict cluster" } else { "" })
    }
}
