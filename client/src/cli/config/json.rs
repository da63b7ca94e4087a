//! The JSON view of `config plan` and `config apply`.

use std::collections::BTreeSet;

use serde::Serialize;
use symbolon_client::Name;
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
    /// The client for which approvals and obstacles are foreseen. Null without changes.
    requester: Option<&'a str>,
    /// Why steps would fail, or wait for ever.
    obstacles: BTreeSet<&'a str>,
}

#[derive(Debug, Serialize)]
struct Change<'a> {
    #[serde(flatten)]
    difference: Difference<'a>,
    /// The ways in which it widens access.
    widens: &'a [String],
    /// Whether it takes `--loosen`.
    loosens: bool,
    /// Changes with the same number are made together, after the same approvals.
    step: usize,
    /// The approvals that its step needs, such as `1 of approvers`.
    approvals: Vec<String>,
    /// The approvals that the backup of the step's key needs afterwards.
    backup_approvals: Vec<String>,
    second_factor: bool,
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
        let steps = plan.steps.iter().filter(|step| !step.changes.is_empty()).zip(1..);
        let changes = steps.flat_map(|(step, number)| {
            step.changes.iter().map(move |change| Change {
                difference: Difference::new(&change.difference),
                widens: &change.widens,
                loosens: change.loosens(),
                step: number,
                approvals: step.outlook.approvals.iter().map(ToString::to_string).collect(),
                backup_approvals: step.outlook.backup_approvals.iter().map(ToString::to_string).collect(),
                second_factor: step.outlook.needs_second_factor,
            })
        });
        Self {
            digest: digest.to_string(),
            applied,
            changes: changes.collect(),
            drift: plan.drift.iter().map(Difference::new).collect(),
            conflicts: &plan.conflicts,
            requester: plan.requester.as_ref().map(Name::as_str),
            obstacles: plan.steps.iter().flat_map(|step| &step.outlook.obstacles).map(String::as_str).collect(),
        }
    }
}

impl<'a> Difference<'a> {
    fn new(protocol::Difference { mark, kind, name, lines }: &'a protocol::Difference) -> Self {
        let lines = lines.iter().map(|line| Line { change: line.mark.name(), text: &line.text }).collect();
        Self { kind, name, change: mark.name(), lines }
    }
}
