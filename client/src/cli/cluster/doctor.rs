//! `symbolon doctor`.

mod hosts;
mod production;
mod shutting_out;

use std::collections::BTreeSet;

use symbolon_client::describe::compliance::inventory;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::state::view::Level;

use super::json;
use crate::cli::audit::report::broken_curve::BrokenCurve;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::names::counted;
use crate::cli::common::out::{Done, Stop};
use crate::cli::common::post_quantum::broken_curve_summary;

/// The keys that are examined without `--production`, so that a health check stays quick.
const QUICK_KEYS: usize = 256;
const NOT_CHECKED: &str = "zones, dual control, alerts and the verification of backups are not checked: \
                           see `symbolon report compliance --standard pci-dss`";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Include passing checks
    #[arg(long)]
    all: bool,
    /// Also exit with 4 if a production step is missing, or if you lack the permission to check it
    #[arg(long)]
    production: bool,
}

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    let client = context.client(DEADLINE).await?;
    let examined = client.doctor().await?;
    // When every node that answers refuses the question, the first reason is the answer.
    let refused = examined.iter().filter(|node| !node.is_silent()).find_map(|node| node.result.as_ref().err());
    if let Some(error) = refused.filter(|_| examined.iter().all(|node| node.result.is_err())) {
        return Err(error.clone().into());
    }
    let mut document = json::Doctor::new(&examined);
    // In an outage these questions would only delay and bury its cause.
    if args.production || document.is_healthy() {
        let key_limit = if args.production { usize::MAX } else { QUICK_KEYS };
        let required = production::checks(&client, key_limit).await;
        document.production = Some(json::Production::new(&required, &hosts::recommendations(&examined)));
    }
    let strictness = client.trust().strictness();
    if args.production {
        document.broken_curve = inventory::read(&client).await.ok().map(|keys| BrokenCurve::new(&keys, strictness));
    }
    let out = &context.out;
    if out.is_json() {
        out.json(&document)?;
    } else {
        out.table(&["NODE", "CHECK", "LEVEL", "FOUND"], rows(&document, args.all))?;
        out.line(&document.summary())?;
        document.production.iter().try_for_each(|production| out.line(&production.summary()))?;
    }
    match &document.broken_curve {
        Some(broken_curve) => broken_curve.lines().iter().for_each(|line| out.note(line)),
        None if document.production.is_some() => out.note(broken_curve_summary(strictness)),
        None => {}
    }
    if args.production {
        out.note(NOT_CHECKED);
    }
    let is_complete = document.production.as_ref().is_some_and(|production| production.complete);
    if document.is_healthy() && (is_complete || !args.production) {
        Ok(())
    } else {
        Err(Stop::Told(ErrorCode::Unreachable.row().exit))
    }
}

/// What is worst first: a row for each check, and one more where something is to be done. What is well has one row for
/// each node, unless all of it is wanted. The production steps stand as one more node, `(cluster)`.
fn rows(document: &json::Doctor, all: bool) -> Vec<Vec<String>> {
    let cluster = document.production.as_ref().map(|production| json::NodeExamined {
        node: "(cluster)".to_owned(),
        error: None,
        checks: [&production.checks[..], &production.recommended].concat(),
    });
    let mut rows = Vec::new();
    let mut advised = BTreeSet::new();
    // What a node says must not look like another row.
    let mut add = |cells: [&str; 4]| rows.push(cells.map(|cell| cell.replace('\n', " ")).to_vec());
    for level in [Level::Failure, Level::Warning, Level::Ok] {
        for node in document.nodes().iter().chain(&cluster) {
            if let Some(error) = node.error.as_ref().filter(|_| level == Level::Failure) {
                add([&node.node, "answer", level.name(), &format!("{}: {}", error.code, error.message)]);
                add([
                    "",
                    "",
                    "",
                    "-> check that it runs, can be reached and is still a member; its log says why it stopped",
                ]);
            }
            let checks: Vec<_> = node.checks.iter().filter(|check| check.level == level.name()).collect();
            if level == Level::Ok && !all && !checks.is_empty() {
                add([&node.node, &counted(checks.len(), "check"), level.name(), "--all shows them"]);
                continue;
            }
            for check in checks {
                add([&node.node, &check.name, check.level, &check.detail]);
                // Several nodes often report one cause.
                if let Some(advice) = check.advice.as_ref().filter(|advice| advised.insert((&check.detail, *advice))) {
                    add(["", "", "", &format!("-> {advice}")]);
                }
            }
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use symbolon_client::Examination;
    use symbolon_protocol::id::NodeId;
    use symbolon_protocol::state::view::{Check, DoctorView};

    use super::*;

    #[test]
    fn what_is_wrong_comes_first_and_a_node_cannot_forge_a_row() {
        let warning = Check::new("clock", Level::Warning, "late\nkeys  ok  well", "do\nthis");
        let view = NodeId::new(1).map(|node| DoctorView {
            node,
            checks: vec![Check::ok("peers", "two"), warning],
            spent: Default::default(),
        });
        let examined = view.map(|view| Examination { node: "node1".to_owned(), result: Ok(view) });
        let document = json::Doctor::new(examined.as_slice());
        let [short, long] = [false, true].map(|all| rows(&document, all));
        let wrong = [["node1", "clock", "warning", "late keys  ok  well"], ["", "", "", "-> do this"]];
        assert_eq!(short, [&wrong[..], &[["node1", "1 check", "ok", "--all shows them"]]].concat());
        assert_eq!(long, [&wrong[..], &[["node1", "peers", "ok", "two"]]].concat());
    }

    #[test]
    fn the_same_advice_is_given_once() {
        let examine = |node: NodeId| {
            let checks = vec![Check::new("peers", Level::Warning, "node3 is unreachable", "restart node3")];
            Examination {
                node: format!("node{node}"),
                result: Ok(DoctorView { node, checks, spent: Default::default() }),
            }
        };
        let examined = Vec::from_iter((1..=2).filter_map(NodeId::new).map(examine));
        let found = rows(&json::Doctor::new(&examined), false).into_iter().filter_map(|mut row| row.pop());
        assert_eq!(Vec::from_iter(found), ["node3 is unreachable", "-> restart node3", "node3 is unreachable"]);
    }
}
