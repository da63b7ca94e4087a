//! `events`. Each event is a [`Document`], which webhooks have too.

use serde::Serialize;
use symbolon_protocol::events::KINDS;
use symbolon_protocol::events::document::Document;

/// `events` without `--follow`.
#[derive(Debug, Serialize)]
pub(crate) struct Events<'a> {
    /// The oldest first.
    pub(crate) events: Vec<Event<'a>>,
    /// What to give as `--after` for what comes later.
    pub(crate) next: String,
}

/// An event. Without its last field it is what the cluster signed.
#[derive(Debug, Serialize)]
pub(crate) struct Event<'a> {
    #[serde(flatten)]
    pub(crate) document: Document<'a>,
    /// Only with `--signed`, of the history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) signature: Option<String>,
}

/// `events kinds`.
#[derive(Debug, Serialize)]
pub(crate) struct EventKinds {
    kinds: Vec<EventKind>,
}

#[derive(Debug, Serialize)]
struct EventKind {
    name: &'static str,
    severity: &'static str,
    advice: &'static str,
}

impl EventKinds {
    pub(crate) fn new() -> Self {
        let kind = |kind: &symbolon_protocol::events::Kind| EventKind {
            name: kind.name(),
            severity: kind.severity().name(),
            advice: kind.advice(),
        };
        Self { kinds: KINDS.iter().map(kind).collect() }
    }
}

/// `events verify`.
#[derive(Debug, Serialize)]
pub(crate) struct EventVerified {
    pub(crate) id: String,
    /// Whether the cluster says so.
    pub(crate) cluster: bool,
    /// The member that sent it, and when.
    pub(crate) node: Option<String>,
    pub(crate) sent: Option<String>,
}
