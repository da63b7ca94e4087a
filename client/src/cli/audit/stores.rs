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
    let nodes = all_checked(&reports);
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

fn all_checked(reports: &[StoreReport]) -> Vec<json::StoreChecked> {
    let damaged = Vec::from_iter(reports.iter().filter(|one| one.may_be_damaged()).map(|one| one.node.clone()));
    reports.iter().map(|report| checked(report, &damaged)).collect()
}

fn checked(report: &StoreReport, damaged: &[String]) -> json::StoreChecked {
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
        comparison_skipped_for: damaged.to_vec(),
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
        let what =
            "not received yet: the node joined later or was offline, and is fetching it from the others".to_owned();
        rows.push(row("gap", &format!("entry {from} to {}", to - 1), what));
    }
    if rows.is_empty() {
        rows.push(row("-", "-", format!("{} records are as they were written", node.records)));
    }
    if !node.comparison_skipped_for.is_empty() {
        let damaged = node.comparison_skipped_for.join(", ");
        rows.push(row(
            "skipped",
            "its root",
            format!("not compared with a checkpoint, since {damaged} may be damaged"),
        ));
    }
    rows
}

#[cfg(test)]
mod tests {
    use symbolon_client::Error;
    use symbolon_protocol::audit::question::Finding;
    use symbolon_rpc::scrub::store_damage;

    use super::*;

    #[test]
    fn an_intact_node_says_when_its_root_was_not_compared() {
        for (other, is_skipped) in [
            (Ok((vec![store_damage("a block".to_owned())], 0)), true),
            (Err(Error::new(ErrorCode::DeadlineExceeded, "slow")), true),
            (Ok((vec![Finding::new("disk", "genesis", "is changed")], 0)), false),
        ] {
            let reports = [("node1", Ok((Vec::new(), 7))), ("node2", other)].map(|(node, result)| StoreReport {
                node: node.to_owned(),
                result,
                gaps: Vec::new(),
            });
            let shown = all_checked(&reports).iter().take(1).flat_map(rows).flatten().collect::<String>();
            assert_eq!(shown.contains("not compared with a checkpoint, since node2"), is_skipped, "{shown}");
        }
    }
}
