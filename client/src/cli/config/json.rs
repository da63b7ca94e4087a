//! The JSON view of `config plan` and `config apply`.

use serde::Serialize;
use symbolon_protocol::id::Digest;
use symbolon_protocol::internal::config as protocol;

use super::plan;

#[derive(Debug, Serialize)]
pub(super) struct Plan<'a> {
    /// What `apply --plan` takes.
    digest: String,
    /// Whether the changes have been made.
    applied: bool,
    /// In the order in which they are made.
    changes: Vec<Change<'a>>,
    /// What the cluster has and the file lacks, and `--prune` would remove.
    drift: Vec<Difference<'a>>,
    /// Why the changes cannot be made without `--prune`.
    conflicts: &'a [String],
}

#[derive(Debug, Serialize)]
struct Change<'a> {
    #[serde(flatten)]
    difference: Difference<'a>,
    /// The ways in which it widens access.
    widens: &'a [String],
    /// Whether it takes `--loosen`.
    loosens: bool,
}

#[derive(Debug, Serialize)]
struct Difference<'a> {
    kind: &'static str,
    name: &'a str,
    /// `added`, `removed` or `changed`.
    change: &'static str,
    lines: Vec<Line<'a>>,
}

#[derive(Debug, Serialize)]
struct Line<'a> {
    /// `added`, `removed` or `kept`.
    change: &'static str,
    text: &'a str,
}

impl<'a> Plan<'a> {
    pub(super) fn new(plan: &'a plan::Plan, digest: Digest, applied: bool) -> Self {
        let changes = plan.changes().map(|plan::Change { difference, widens, loosens }| Change {
            difference: Difference::new(difference),
            widens,
            loosens: *loosens,
        });
        Self {
            digest: digest.to_string(),
            applied,
            changes: changes.collect(),
            drift: plan.drift.iter().map(Difference::new).collect(),
            conflicts: &plan.conflicts,
        }
    }
}

impl<'a> Difference<'a> {
    fn new(protocol::Difference { mark, kind, name, lines }: &'a protocol::Difference) -> Self {
        let lines = lines.iter().map(|line| Line { change: line.mark.name(), text: &line.text }).collect();
        Self { kind, name, change: mark.name(), lines }
    }
}
