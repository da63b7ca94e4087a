//! The exports of a search of all uses.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use symbolon_files::escape;
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::id::NodeId;

use super::csv;
use crate::audit::search::{Coverage, Gap, Period, Use, UseDetails};
use crate::transport::client::Client;

/// A file that is written as the uses are found.
#[derive(Debug, Clone, Copy)]
pub enum Export {
    /// With a line of headings.
    Csv,
    /// One document with `uses` and `coverage`.
    Json,
}

impl Export {
    /// What comes before the uses.
    #[must_use]
    pub fn start(self) -> String {
        match self {
            Self::Csv => csv::line(FoundUse::COLUMNS),
            Self::Json => r#"{"uses":["#.to_owned(),
        }
    }

    /// A use, after `index` others.
    #[must_use]
    pub fn row(self, client: &Client, index: usize, found: &Use) -> String {
        let row = FoundUse::new(client, found);
        match self {
            Self::Csv => csv::line(row.cells()),
            Self::Json if index == 0 => to_json(&row),
            Self::Json => format!(",{}", to_json(&row)),
        }
    }

    /// What comes after the uses.
    #[must_use]
    pub fn end(self, coverage: &Coverage) -> String {
        match self {
            Self::Csv => String::new(),
            Self::Json => format!("],\"coverage\":{}}}\n", to_json(&SearchCoverage::new(coverage))),
        }
    }
}

fn to_json(value: &impl Serialize) -> String {
    escape::json(&serde_json::to_string(value).unwrap_or_default())
}

/// What a request was about: part of a row of `audit search`, and of a line of `audit follow`.
#[derive(Debug, Default, Serialize)]
pub struct Details {
    /// The public key that signed the request.
    identity: Option<String>,
    secret: Option<String>,
    secret_version: Option<u32>,
    derivation_path: Option<String>,
    context: BTreeMap<String, String>,
    digests: Vec<String>,
}

impl From<&UseDetails> for Details {
    fn from(details: &UseDetails) -> Self {
        Self {
            identity: Some(details.identity.to_string()),
            secret: details.secret.as_ref().map(ToString::to_string),
            secret_version: details.secret_version,
            derivation_path: details.derivation_path.clone(),
            context: details.context.clone(),
            digests: details.digests.iter().map(ToString::to_string).collect(),
        }
    }
}

/// One request.
#[derive(Debug, Serialize)]
struct FoundUse {
    time: String,
    request_id: String,
    client: Option<String>,
    subject: Option<String>,
    /// The accessor, if a session made the request.
    token: Option<String>,
    action: &'static str,
    key: Option<String>,
    key_id: Option<String>,
    version: Option<u32>,
    #[serde(flatten)]
    details: Details,
    granted: bool,
    granted_by: Vec<String>,
    refused_by: Vec<String>,
    /// The code of the first refusal.
    refusal: Option<&'static str>,
    /// The message of the refusal.
    reason: Option<String>,
}

impl FoundUse {
    /// The fields, in the order of [`FoundUse::cells`].
    const COLUMNS: [&str; 20] = [
        "time",
        "request_id",
        "client",
        "subject",
        "token",
        "action",
        "key",
        "key_id",
        "version",
        "identity",
        "secret",
        "secret_version",
        "derivation_path",
        "context",
        "digests",
        "granted",
        "granted_by",
        "refused_by",
        "refusal",
        "reason",
    ];

    fn new(client: &Client, found: &Use) -> Self {
        let names = |nodes: &BTreeSet<NodeId>| nodes.iter().map(|node| client.node_name(*node)).collect();
        Self {
            time: rfc3339_ms(found.time_ms),
            request_id: found.request.to_string(),
            client: found.client.as_ref().map(ToString::to_string),
            subject: found.subject.clone(),
            token: found.token.map(|token| token.to_string()),
            action: found.action,
            key: found.key.as_ref().map(ToString::to_string),
            key_id: found.key_id.map(|id| id.to_string()),
            version: found.version.map(|version| version.get()),
            details: Details::from(&found.details),
            granted: found.is_granted(),
            granted_by: names(&found.granted_by),
            refused_by: names(&found.refused_by),
            refusal: found.refusal.as_ref().map(|refusal| refusal.code.row().name),
            reason: found.refusal.as_ref().map(|refusal| refusal.message.clone()),
        }
    }

    /// The row's fields as text. Lists are separated by spaces, and the context is a JSON object.
    fn cells(self) -> [String; 20] {
        let number = |number: Option<u32>| number.map(|number| number.to_string()).unwrap_or_default();
        let Details { identity, secret, secret_version, derivation_path, context, digests } = self.details;
        let context = if context.is_empty() { None } else { serde_json::to_string(&context).ok() };
        // JSON's own escape keeps the text exact, where a cell would get a `'` after the semicolon.
        let context = context.map(|json| json.replace(';', r"\u003b"));
        [
            self.time,
            self.request_id,
            self.client.unwrap_or_default(),
            self.subject.unwrap_or_default(),
            self.token.unwrap_or_default(),
            self.action.to_owned(),
            self.key.unwrap_or_default(),
            self.key_id.unwrap_or_default(),
            number(self.version),
            identity.unwrap_or_default(),
            secret.unwrap_or_default(),
            number(secret_version),
            derivation_path.unwrap_or_default(),
            context.unwrap_or_default(),
            digests.join(" "),
            self.granted.to_string(),
            self.granted_by.join(" "),
            self.refused_by.join(" "),
            self.refusal.unwrap_or_default().to_owned(),
            self.reason.unwrap_or_default(),
        ]
    }
}

/// What a search could not see.
#[derive(Debug, Serialize)]
struct SearchCoverage {
    complete: bool,
    gaps: Vec<SearchGap>,
    blind_periods: Vec<Times>,
    unnamed_records: u64,
    doubts: Vec<&'static str>,
}

impl SearchCoverage {
    fn new(coverage: &Coverage) -> Self {
        Self {
            complete: coverage.is_complete(),
            gaps: coverage.gaps.iter().map(SearchGap::from).collect(),
            blind_periods: coverage.blind_periods.iter().map(Times::from).collect(),
            unnamed_records: coverage.unnamed_records,
            doubts: coverage.doubts.iter().map(|doubt| doubt.name()).collect(),
        }
    }
}

#[derive(Debug, Serialize)]
struct SearchGap {
    node: String,
    node_id: u16,
    #[serde(flatten)]
    period: Times,
    cause: &'static str,
    message: String,
}

impl From<&Gap> for SearchGap {
    fn from(gap: &Gap) -> Self {
        Self {
            node: gap.node_name.to_string(),
            node_id: gap.node.get(),
            period: Times::from(&gap.period),
            cause: gap.cause.name(),
            message: gap.cause.to_string(),
        }
    }
}

/// Null stands for an open end.
#[derive(Debug, Serialize)]
struct Times {
    from: Option<String>,
    until: Option<String>,
}

impl From<&Period> for Times {
    fn from(period: &Period) -> Self {
        Self {
            from: (period.from_ms > 0).then(|| rfc3339_ms(period.from_ms)),
            until: (period.until_ms < u64::MAX).then(|| rfc3339_ms(period.until_ms)),
        }
    }
}
