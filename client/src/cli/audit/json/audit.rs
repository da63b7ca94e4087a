//! `audit` and `revocations`.

use serde::Serialize;
use serde_json::{Map, Value};
use symbolon_client::Client;
use symbolon_client::audit::offline::ExportedLeaf;
use symbolon_client::audit::revocations::{Revocations, Revoked};
use symbolon_protocol::audit::Record;
use symbolon_protocol::audit::event::Event;
use symbolon_protocol::audit::question::{Finding, UsageLine};
use symbolon_protocol::id::Name;

use crate::cli::common::json::NodeError;
use crate::cli::common::parse::rfc3339;

/// An entry of the history: a line of `audit log --follow` and of `audit export`.
#[derive(Debug, Serialize)]
pub(crate) struct LogEntry {
    pub(crate) index: u64,
    /// When it was proposed; null for what is Raft's own.
    pub(crate) time: Option<String>,
    pub(crate) action: &'static str,
    /// Null for entries of nodes, and for clients that were removed below state version 5.
    pub(crate) client: Option<String>,
    pub(crate) client_key: Option<String>,
    pub(crate) request_id: Option<String>,
    pub(crate) node: Option<String>,
    /// Name of the key that it is about.
    pub(crate) key: Option<String>,
    pub(crate) key_id: Option<String>,
    /// The key, client or member that the request itself names.
    pub(crate) named: Option<String>,
    pub(crate) detail: String,
    /// `done`, `waits for approval`, or the code of the refusal.
    pub(crate) outcome: &'static str,
}

impl LogEntry {
    pub(crate) fn new(nodes: &Client, record: &Record, client: Option<&Name>, key: Option<&Name>) -> Self {
        let event = Event::of(record);
        Self {
            index: record.index,
            time: event.time_ms.map(rfc3339),
            action: event.action,
            client: client.map(Name::to_string),
            client_key: event.client.map(|client| client.to_string()),
            request_id: event.request.map(|request| request.to_string()),
            node: event.node.map(|node| nodes.node_name(node)),
            key: key.map(Name::to_string),
            key_id: event.key.map(|key| key.to_string()),
            outcome: event.outcome(),
            named: event.named.map(|name| name.to_string()),
            detail: event.detail,
        }
    }
}

/// `audit log`.
#[derive(Debug, Serialize)]
pub(crate) struct Log {
    pub(crate) entries: Vec<LogEntry>,
}

/// A record of a usage log.
#[derive(Debug, Serialize)]
pub(crate) struct UsageEntry {
    /// The node whose log has it.
    pub(crate) node: String,
    pub(crate) number: u64,
    pub(crate) time: String,
    pub(crate) request_id: String,
    pub(crate) client: String,
    pub(crate) action: String,
    pub(crate) key: Option<String>,
    pub(crate) version: Option<u32>,
    pub(crate) coordinator: String,
    /// Whether a share left.
    pub(crate) granted: bool,
    pub(crate) reason: String,
}

impl UsageEntry {
    pub(crate) fn new(nodes: &Client, line: &UsageLine) -> Self {
        let view = &line.view;
        Self {
            node: nodes.node_name(view.node),
            number: line.sequence,
            time: rfc3339(view.time_ms),
            request_id: view.request.to_string(),
            client: view.client.clone(),
            action: view.action.clone(),
            key: line.key.as_ref().map(Name::to_string),
            version: view.key.map(|(_, (version, _))| version.get()),
            coordinator: nodes.node_name(view.coordinator),
            granted: view.granted,
            reason: view.reason.clone(),
        }
    }
}

/// Something that was refused.
#[derive(Debug, Serialize)]
pub(crate) struct RefusedEntry {
    pub(crate) time: Option<String>,
    /// The node that refused it; null for the cluster, by an entry of the history.
    pub(crate) node: Option<String>,
    /// The name of the client, or its public key where it has none any more.
    pub(crate) client: Option<String>,
    pub(crate) action: String,
    /// The key, client or member that it is about.
    pub(crate) on: Option<String>,
    pub(crate) request_id: Option<String>,
    /// The code of the refusal, or why in words.
    pub(crate) reason: String,
}

impl From<LogEntry> for RefusedEntry {
    fn from(entry: LogEntry) -> Self {
        Self {
            time: entry.time,
            node: None,
            client: entry.client.or(entry.client_key),
            action: entry.action.to_owned(),
            on: entry.key.or(entry.named),
            request_id: entry.request_id,
            reason: entry.outcome.to_owned(),
        }
    }
}

impl RefusedEntry {
    /// From the usage log of a node.
    pub(crate) fn by(node: &Name, entry: UsageEntry) -> Self {
        Self {
            time: Some(entry.time),
            node: Some(node.to_string()),
            client: Some(entry.client),
            action: entry.action,
            on: entry.key,
            request_id: Some(entry.request_id),
            reason: entry.reason,
        }
    }
    /// Time, by whom, client, action, on what, request, why.
    pub(crate) fn row(self) -> Vec<String> {
        let dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let by = self.node.unwrap_or_else(|| "the cluster".to_owned());
        let client = dash(self.client).chars().take(32).collect();
        vec![dash(self.time), by, client, self.action, dash(self.on), dash(self.request_id), self.reason]
    }
}

/// `audit log --refused`.
#[derive(Debug, Serialize)]
pub(crate) struct Refusals {
    pub(crate) entries: Vec<RefusedEntry>,
}

/// `audit log --node`.
#[derive(Debug, Serialize)]
pub(crate) struct Usage {
    pub(crate) node: String,
    pub(crate) entries: Vec<UsageEntry>,
}

/// A line of `audit export`.
#[derive(Debug, Serialize)]
pub(crate) struct ExportLine {
    /// Null when the record was removed because of its age.
    #[serde(flatten)]
    pub(crate) entry: Option<LogEntry>,
    #[serde(flatten)]
    pub(crate) leaf: ExportedLeaf,
}

/// `audit key`.
#[derive(Debug, Serialize)]
pub(crate) struct LogKeys {
    /// In the form `NAME+ID+KEY` of signed notes.
    pub(crate) log: String,
    /// The keys with which the members cosign, in the form `NAME+ID+KEY`.
    pub(crate) members: Vec<String>,
}

/// `audit verify` of files.
#[derive(Debug, Serialize)]
pub(crate) struct FilesVerified {
    /// Always true: everything else is an error.
    pub(crate) valid: bool,
    /// Entries that are proved to be in the history.
    pub(crate) entries: Vec<ProvedEntry>,
    /// Sizes of the checkpoints.
    pub(crate) checkpoints: Vec<u64>,
    /// Pairs of checkpoints of which the second is proved to continue the first.
    pub(crate) continued: Vec<(u64, u64)>,
    /// Neighbours of which no file says so.
    pub(crate) unproved: Vec<(u64, u64)>,
}

/// An entry that is proved.
#[derive(Debug, Serialize)]
pub(crate) struct ProvedEntry {
    pub(crate) index: u64,
    /// False when only its hash is left.
    pub(crate) has_record: bool,
    pub(crate) time: Option<String>,
    pub(crate) action: Option<&'static str>,
    pub(crate) client_key: Option<String>,
    pub(crate) request_id: Option<String>,
    pub(crate) key_id: Option<String>,
    /// The key, client or member that the request itself names.
    pub(crate) named: Option<String>,
    pub(crate) detail: Option<String>,
    pub(crate) outcome: Option<&'static str>,
}

impl ProvedEntry {
    pub(crate) fn new(index: u64, record: Option<&Record>) -> Self {
        let event = record.map(Event::of);
        let event = event.as_ref();
        Self {
            index,
            has_record: record.is_some(),
            time: event.and_then(|event| event.time_ms).map(rfc3339),
            action: event.map(|event| event.action),
            client_key: event.and_then(|event| event.client).map(|client| client.to_string()),
            request_id: event.and_then(|event| event.request).map(|request| request.to_string()),
            key_id: event.and_then(|event| event.key).map(|key| key.to_string()),
            named: event.and_then(|event| event.named.as_ref()).map(ToString::to_string),
            detail: event.map(|event| event.detail.clone()),
            outcome: event.map(Event::outcome),
        }
    }

    /// Whether a line of an export says the same. Names of clients, nodes and keys stand in no record.
    pub(crate) fn is_told_by(&self, words: &Map<String, Value>) -> bool {
        let Ok(Value::Object(own)) = serde_json::to_value(self) else { return false };
        let is_told = |(field, value): (&String, &Value)| field == "has_record" || words.get(field) == Some(value);
        if self.has_record { own.iter().all(is_told) } else { words.is_empty() }
    }
}

/// `audit verify --cluster`.
#[derive(Debug, Serialize)]
pub(crate) struct Stores {
    /// Whether every node answered and nothing was found.
    pub(crate) valid: bool,
    pub(crate) nodes: Vec<StoreChecked>,
}

/// The store of one node.
#[derive(Debug, Serialize)]
pub(crate) struct StoreChecked {
    pub(crate) node: String,
    /// Why it does not say anything.
    pub(crate) error: Option<NodeError>,
    /// Records that were read.
    pub(crate) records: u64,
    pub(crate) findings: Vec<Found>,
    /// Records of the history that the node lacks and knows of: from an index up to before another.
    pub(crate) gaps: Vec<(u64, u64)>,
    /// The node's root was not compared with a checkpoint, because these nodes may be damaged.
    pub(crate) comparison_skipped_for: Vec<String>,
}

/// Something that is not as it was written.
#[derive(Debug, Serialize)]
pub(crate) struct Found {
    pub(crate) kind: String,
    pub(crate) record: String,
    pub(crate) what: String,
}

impl From<&Finding> for Found {
    fn from(finding: &Finding) -> Self {
        let Finding { kind, record, what } = finding.clone();
        Self { kind, record, what }
    }
}

/// `audit witness`.
#[derive(Debug, Serialize)]
pub(crate) struct Witnessed {
    pub(crate) size: u64,
    pub(crate) root: String,
    /// Size of the checkpoint that was seen before; null for the first.
    pub(crate) before: Option<u64>,
    /// The line to be put below the checkpoint.
    pub(crate) cosignature: String,
    /// The key that made it, in the form `NAME+ID+KEY`.
    pub(crate) key: String,
}

/// `revocations`.
#[derive(Debug, Serialize)]
pub(crate) struct RevocationList {
    pub(crate) signed_at: String,
    /// Entries of the history that are in it.
    pub(crate) size: u64,
    pub(crate) revoked: Vec<RevokedVersion>,
}

/// A revoked version.
#[derive(Debug, Serialize)]
pub(crate) struct RevokedVersion {
    pub(crate) key: String,
    pub(crate) key_id: String,
    pub(crate) version: u32,
    pub(crate) public_key: String,
    pub(crate) revoked_at: String,
    pub(crate) reason: String,
}

impl From<&Revocations> for RevocationList {
    fn from(list: &Revocations) -> Self {
        let revoked = list.revoked.iter().map(|revoked: &Revoked| RevokedVersion {
            key: revoked.name.to_string(),
            key_id: revoked.key_id.clone(),
            version: revoked.version.get(),
            public_key: revoked.public_key.clone(),
            revoked_at: rfc3339(revoked.time_s.saturating_mul(1000)),
            reason: revoked.reason.clone(),
        });
        let signed_at = rfc3339(list.time_s.saturating_mul(1000));
        Self { signed_at, size: list.size, revoked: revoked.collect() }
    }
}
