//! `symbolon audit verify --cluster`.

use std::time::Duration;

use symbolon_client::audit::stores::StoreReport;
use symbolon_protocol::error::ErrorCode;

use super::json;
use crate::cli::common;
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, Stop};

/// Deadline of one question: a node reads thousands of records for it.
const DEADLINE: Duration = Duration::from_secs(60);

pub(super) async fn run(context: &Context) -> Done {
    let client = context.client(DEADLINE).await?;
    let reports = client.examine_stores().await?;
    let nodes: Vec<json::StoreChecked> = reports.iter().map(checked).collect();
    let found = nodes.iter().any(|node| !node.findings.is_empty());
    let silent = nodes.iter().any(|node| node.error.is_some());
    if context.out.is_json() {
        context.out.json(&json::Stores { valid: !found && !silent, nodes })?;
    } else {
        context.out.table(&["NODE", "KIND", "RECORD", "WHAT"], nodes.iter().flat_map(rows).collect())?;
    }
    match (found, silent) {
        (true, _) => Err(Stop::Told(ErrorCode::VerificationFailed.row().exit)),
        (false, true) => Err(Stop::Told(ErrorCode::Unreachable.row().exit)),
        (false, false) => Ok(()),
    }
}

fn checked(report: &StoreReport) -> json::StoreChecked {
    let error = report.result.as_ref().err();
    json::StoreChecked {
        node: report.node.clone(),
        error: error.map(|error| common::json::NodeError {
            code: error.code().row().name,
            message: error.message().to_owned(),
        }),
        records: report.result.as_ref().map_or(0, |(_, read)| *read),
        findings: report.result.iter().flat_map(|(findings, _)| findings).map(Into::into).collect(),
        gaps: report.gaps.clone(),
    }
}

fn rows(node: &json::StoreChecked) -> Vec<Vec<String>> {
    let row =
        |kind: &str, record: &str, what: String| vec![node.node.clone(), kind.to_owned(), record.to_owned(), what];
    let mut rows: Vec<_> =
        node.findings.iter().map(|found| row(&found.kind, &found.record, found.what.clone())).collect();
    if let Some(error) = &node.error {
        rows.push(row("-", "-", format!("does not answer: {}: {}", error.code, error.message)));
    }
    for (from, to) in &node.gaps {
        let what = "not here yet: the node came later, or was away, and asks the others for it".to_owned();
        rows.push(row("gap", &format!("entry {from} to {}", to - 1), what));
    }
    if rows.is_empty() {
        rows.push(row("-", "-", format!("{} records are as they were written", node.records)));
    }
    rows
}
