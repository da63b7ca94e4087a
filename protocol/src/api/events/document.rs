//! An event as one JSON object: what `symbolon events -o json` prints, and the body of a webhook.

use std::collections::BTreeMap;

use serde::Serialize;

use super::Event;
use crate::base::collect::CollectMap as _;
use crate::base::date::rfc3339_ms;
use crate::base::error::Detail;
use crate::base::id::{ClusterId, Name};

/// The cluster and node that report an event.
#[derive(Debug, Clone)]
pub struct Teller<'a> {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's name.
    pub name: &'a str,
    /// The node's name. History events omit it, so that every node produces the same document.
    pub node: Option<String>,
}

/// The JSON object for an event. Fields may be added, never renamed or removed.
#[derive(Debug, Serialize)]
pub struct Document<'a> {
    #[serde(rename = "type")]
    kind: &'static str,
    timestamp: String,
    id: String,
    severity: &'static str,
    cluster: &'a str,
    cluster_id: String,
    /// Null for an event of the history.
    node: Option<String>,
    /// A human-readable line. Chat services display a `text` field as it is.
    text: String,
    keys: Vec<&'a str>,
    /// The name of the alarm. Like `over`, it is set only for findings.
    alarm: Option<&'a str>,
    over: Option<bool>,
    details: BTreeMap<&'a str, Value<'a>>,
    advice: &'static str,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Value<'a> {
    Text(&'a str),
    Number(u64),
    List(&'a [String]),
}

impl<'a> Document<'a> {
    /// Builds the document of an event.
    #[must_use]
    pub fn new(event: &'a Event, teller: &Teller<'a>) -> Self {
        let value = |detail: &'a Detail| match detail {
            Detail::Text(text) => Value::Text(text),
            Detail::Number(number) => Value::Number(*number),
            Detail::List(list) => Value::List(list),
        };
        let is_finding = event.place.node.is_some();
        Self {
            kind: event.kind.name(),
            timestamp: rfc3339_ms(event.time_ms),
            id: event.place.id(&teller.cluster),
            severity: event.severity().name(),
            cluster: teller.name,
            cluster_id: teller.cluster.to_string(),
            node: teller.node.clone().filter(|_| is_finding),
            text: format!("{}: {}", teller.name, event.text()),
            keys: event.keys.iter().map(Name::as_str).collect(),
            alarm: is_finding.then_some(&event.alarm),
            over: is_finding.then_some(event.over),
            details: event.details.iter().map(|(name, detail)| (name.as_str(), value(detail))).collect_map(),
            advice: event.advice(),
        }
    }

    /// Serialises the document as one line of JSON.
    #[must_use]
    pub fn to_json(&self) -> String {
        // Texts, numbers and lists: serialisation cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }
}
