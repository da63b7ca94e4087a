//! Queries to a node's audit log, and their answers.

use super::proof::Proven;
use crate::base::id::{Digest, Name, NodeId};
use crate::base::identity::Signature;
use crate::base::wire::Bytes;
pub use crate::command::query::{Page, Question, Target};
use crate::command::record::Record;
use crate::format::v1::certificate::KeyCertificate;
use crate::state::audit::anchors::AnchorRecord;
use crate::state::view::ExplainView;

/// A record, with names as the answering node knows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// The record.
    pub record: Record,
    /// Name of the client that asked, unless it was removed below state version 5.
    pub client: Option<Name>,
    /// Name of the key that the record is about.
    pub key: Option<Name>,
}
crate::wire_struct!(LogLine { record, client, key });

/// A page of history records, without proofs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogPage {
    /// The records, in the order that the query asked for.
    pub lines: Vec<LogLine>,
    /// Where the next page starts; `None` if nothing follows yet.
    pub next: Option<u64>,
    /// The number of leaves in the tree.
    pub size: u64,
}
crate::wire_struct!(LogPage { lines, next, size });

/// A record of a usage log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageLine {
    /// The record's sequence number.
    pub sequence: u64,
    /// The record's content.
    pub view: ExplainView,
    /// Name of the key.
    pub key: Option<Name>,
}
crate::wire_struct!(UsageLine { sequence, view, key });

/// A page of a node's usage log, without proofs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsagePage {
    /// The records, in the order that the query asked for.
    pub lines: Vec<UsageLine>,
    /// Where the next page starts; `None` if nothing follows yet.
    pub next: Option<u64>,
    /// Number of the last record.
    pub last: u64,
}
crate::wire_struct!(UsagePage { lines, next, last });

/// A signed note, with the certificate of the key that signed it.
#[derive(Debug, Clone)]
pub struct Signed {
    /// The note.
    pub note: String,
    /// The log key's certificate.
    pub certificate: KeyCertificate,
}
crate::wire_struct!(Signed { note, certificate });

/// A leaf with its inclusion proof and checkpoint.
#[derive(Debug, Clone)]
pub struct ProofAnswer {
    /// The leaf.
    pub proven: Proven,
    /// The checkpoint.
    pub signed: Signed,
}
crate::wire_struct!(ProofAnswer { proven, signed });

/// Consecutive leaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportPage {
    /// The leaves, each with its inclusion path.
    pub leaves: Vec<Proven>,
    /// The client name and key name for each leaf.
    pub names: Vec<(Option<Name>, Option<Name>)>,
}
crate::wire_struct!(ExportPage { leaves, names });

/// The newest checkpoint.
#[derive(Debug, Clone)]
pub struct CheckpointAnswer {
    /// The checkpoint.
    pub signed: Signed,
    /// The consistency proof from the checkpoint that the query named.
    pub path: Vec<Digest>,
}
crate::wire_struct!(CheckpointAnswer { signed, path });

/// The status of a node's audit and usage logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlaceAnswer {
    /// The node.
    pub node: NodeId,
    /// The number of leaves in the node's tree.
    pub size: u64,
    /// The node's root at the requested size; `None` if its tree is smaller.
    pub root: Option<Digest>,
    /// The last checkpoint that the node accepted, with cosignatures.
    pub checkpoint: Option<String>,
    /// Number of the last record in the node's usage log.
    pub usage: u64,
    /// The anchors of all nodes, as this node's tables have them.
    pub anchors: Vec<(NodeId, AnchorRecord)>,
    /// The half-open index ranges of records that the node lacks, because no peer has them or none was asked yet.
    pub gaps: Vec<(u64, u64)>,
    /// Records below this index were removed because of their age.
    pub kept_from: u64,
}
crate::wire_struct!(PlaceAnswer { node, size, root, checkpoint, usage, anchors, gaps, kept_from });

/// A damaged or inconsistent record in a node's store.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// The kind of record: a stable name for scripts.
    pub kind: String,
    /// Identifies the record among those of its kind.
    pub record: String,
    /// What is wrong with the record.
    pub what: String,
}
crate::wire_struct!(Finding { kind, record, what });

impl Finding {
    /// Creates a finding.
    #[must_use]
    pub fn new(kind: &str, record: impl Into<String>, what: impl Into<String>) -> Self {
        Self { kind: kind.to_owned(), record: record.into(), what: what.into() }
    }
}

/// The result of checking one part of a node's store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Examined {
    /// The damaged or inconsistent records in this part.
    pub findings: Vec<Finding>,
    /// How many records were read.
    pub read: u64,
    /// Where the next part begins; none at the end.
    pub next: Option<Bytes>,
}
crate::wire_struct!(Examined { findings, read, next });

/// The cluster's signature for an event, to be verified against the event's JSON document.
#[derive(Debug, Clone)]
pub struct EventAnswer {
    /// The log key's signature over the document.
    pub signature: Signature,
    /// The log key's certificate.
    pub certificate: KeyCertificate,
}
crate::wire_struct!(EventAnswer { signature, certificate });

/// The revocation list.
#[derive(Debug, Clone)]
pub struct RevocationsAnswer {
    /// The head of the list, signed by the log key.
    pub signed: Signed,
    /// The text of the list, one line per revocation.
    pub lines: String,
}
crate::wire_struct!(RevocationsAnswer { signed, lines });
