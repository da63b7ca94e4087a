//! `blame`.

use serde::Serialize;
use symbolon_client::Client;
use symbolon_protocol::blame::Proofs;
use symbolon_protocol::wire::encode;

use crate::cli::common::parse::rfc3339;

/// `blame show` and `blame verify`: proofs that hold.
#[derive(Debug, Serialize)]
pub(crate) struct Blames {
    pub(crate) proofs: Vec<Proof>,
}

/// One thing that is proved.
#[derive(Debug, Serialize)]
pub(crate) struct Proof {
    /// Against whom.
    pub(crate) node: String,
    /// The node that has the proof, or the file.
    pub(crate) by: String,
    /// `bad_share`, `split_view`, `bad_commitment` or `two_histories`.
    pub(crate) kind: &'static str,
    /// Number of the blame, and how many there were; a proof of equivocation has none.
    pub(crate) number: Option<u64>,
    pub(crate) count: u64,
    pub(crate) time: Option<String>,
    /// What `blame verify` checks: all that the node can prove.
    pub(crate) evidence: String,
}

impl Proof {
    pub(crate) fn all(client: &Client, by: &str, proofs: &Proofs) -> Vec<Self> {
        let proof = |kind, number, time_ms: Option<u64>| Self {
            node: client.node_name(proofs.accused),
            by: by.to_owned(),
            kind,
            number,
            count: proofs.count,
            time: time_ms.map(rfc3339),
            evidence: hex::encode(encode(proofs)),
        };
        let blame = proofs
            .blame
            .iter()
            .map(|(number, record)| proof(record.blame.kind().name(), Some(*number), Some(record.time_ms)));
        let equivocation = proofs.equivocation.iter().map(|_| proof("two_histories", None, None));
        blame.chain(equivocation).collect()
    }
}
