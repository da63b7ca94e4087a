//! `doctor`.

use serde::Serialize;
use symbolon_client::Examination;
use symbolon_protocol::state::view::{Check, Level};

use crate::cli::audit::report::broken_curve::BrokenCurve;
use crate::cli::common::json::NodeError;
use crate::cli::common::names::counted;

/// `doctor`.
#[derive(Debug, Serialize)]
pub(crate) struct Doctor {
    /// Whether nothing failed; then the exit code is 0, else 4.
    healthy: bool,
    /// Nodes that do not answer, and checks that failed.
    failures: usize,
    /// Of the nodes' checks; missing production steps do not count.
    warnings: usize,
    /// Every endpoint, also those that do not answer.
    nodes: Vec<NodeExamined>,
    /// Absent if something failed, unless `--production` is given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) production: Option<Production>,
    /// Only with `--production`. It names the keys that the client may see.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) broken_curve: Option<BrokenCurve>,
}

/// The steps that a production cluster needs.
#[derive(Debug, Serialize)]
pub(crate) struct Production {
    /// Whether every check is `ok`.
    pub(crate) complete: bool,
    pub(crate) checks: Vec<Finding>,
    /// What is recommended and missing. It does not count for `complete`.
    pub(crate) recommended: Vec<Finding>,
}

/// What one node says of itself.
#[derive(Debug, Serialize)]
pub(crate) struct NodeExamined {
    pub(crate) node: String,
    /// Why it does not say anything.
    pub(crate) error: Option<NodeError>,
    pub(crate) checks: Vec<Finding>,
}

/// One thing that was looked at.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Finding {
    pub(crate) name: String,
    /// `ok`, `warning` or `failure`.
    pub(crate) level: &'static str,
    pub(crate) detail: String,
    pub(crate) advice: Option<String>,
}

impl Doctor {
    pub(crate) fn new(examined: &[Examination]) -> Self {
        let checks = || examined.iter().flat_map(|node| &node.result).flat_map(|view| &view.checks);
        let count = |level: Level| checks().filter(|check| check.level == level).count();
        let silent = examined.iter().filter(|node| node.result.is_err()).count();
        let failures = count(Level::Failure) + silent;
        Self {
            healthy: failures == 0,
            failures,
            warnings: count(Level::Warning),
            nodes: examined.iter().map(NodeExamined::new).collect(),
            production: None,
            broken_curve: None,
        }
    }
    pub(crate) fn is_healthy(&self) -> bool {
        self.healthy
    }
    pub(crate) fn nodes(&self) -> &[NodeExamined] {
        &self.nodes
    }
    /// All of it in one line.
    pub(crate) fn summary(&self) -> String {
        let Self { failures, warnings, nodes, .. } = self;
        let has_open_steps = self.production.as_ref().is_some_and(Production::has_open_steps);
        let scope = if has_open_steps { ", not counting production steps" } else { "" };
        format!(
            "{} asked: {}, {}{scope}",
            counted(nodes.len(), "node"),
            counted(failures, "failure"),
            counted(warnings, "warning")
        )
    }
}

impl Production {
    pub(crate) fn new(checks: &[Check], recommended: &[Check]) -> Self {
        Self {
            complete: checks.iter().all(|check| check.level == Level::Ok),
            checks: checks.iter().map(Finding::from).collect(),
            recommended: recommended.iter().map(Finding::from).collect(),
        }
    }
    fn has_open_steps(&self) -> bool {
        self.checks.iter().chain(&self.recommended).any(|check| check.level != Level::Ok.name())
    }
    /// All of it in one line.
    pub(crate) fn summary(&self) -> String {
        let open = |findings: &[Finding]| {
            let open = findings.iter().filter(|check| check.level != Level::Ok.name());
            Vec::from_iter(open.map(|check| check.name.as_str())).join(", ")
        };
        match (open(&self.checks).as_str(), open(&self.recommended).as_str()) {
            ("", "") => "every production step is done".to_owned(),
            ("", recommended) => format!("the required production steps are done; still recommended: {recommended}"),
            (required, "") => format!("production steps still open: {required}"),
            (required, recommended) => {
                format!("production steps still open: {required}; also recommended: {recommended}")
            }
        }
    }
}

impl NodeExamined {
    fn new(examined: &Examination) -> Self {
        let error = examined.result.as_ref().err();
        Self {
            node: examined.node.clone(),
            error: error.map(|e| NodeError { code: e.code().row().name, message: e.message().to_owned() }),
            checks: examined.result.iter().flat_map(|view| &view.checks).map(Finding::from).collect(),
        }
    }
}

impl From<&Check> for Finding {
    fn from(check: &Check) -> Self {
        Self {
            name: check.name.clone(),
            level: check.level.name(),
            detail: check.detail.clone(),
            advice: (!check.advice.is_empty()).then(|| check.advice.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use symbolon_client::Error;
    use symbolon_protocol::error::ErrorCode;
    use symbolon_protocol::id::NodeId;
    use symbolon_protocol::state::view::DoctorView;

    use super::*;

    fn says(node: &str, checks: Vec<Check>) -> Option<Examination> {
        let view = DoctorView { node: NodeId::new(1)?, checks, spent: Default::default() };
        Some(Examination { node: node.to_owned(), result: Ok(view) })
    }

    #[test]
    fn a_warning_leaves_the_cluster_healthy_and_silence_does_not() {
        let warned = says("node1", vec![Check::ok("clock", "x"), Check::new("keys", Level::Warning, "y", "z")]);
        let silent = Examination { node: "node2".to_owned(), result: Err(Error::new(ErrorCode::Unreachable, "down")) };
        let well = Doctor::new(warned.as_slice());
        assert!(well.is_healthy());
        let expected = serde_json::json!({"healthy": true, "failures": 0, "warnings": 1, "nodes": [
            {"node": "node1", "error": null, "checks": [
                {"name": "clock", "level": "ok", "detail": "x", "advice": null},
                {"name": "keys", "level": "warning", "detail": "y", "advice": "z"}]}]});
        assert_eq!(serde_json::to_value(well).ok(), Some(expected));
        let both: Vec<Examination> = warned.into_iter().chain([silent]).collect();
        let unwell = Doctor::new(&both);
        assert!(!unwell.is_healthy());
        assert_eq!(unwell.summary(), "2 nodes asked: 1 failure, 1 warning");
        let failed: Vec<Examination> =
            says("node1", vec![Check::new("clock", Level::Failure, "x", "y")]).into_iter().collect();
        assert!(!Doctor::new(&failed).is_healthy());
    }
}
