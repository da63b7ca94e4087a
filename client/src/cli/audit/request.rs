//! `symbolon request explain`.

use clap::Subcommand;
use symbolon_client::{Client, Error, NodeExplanation};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::RequestId;

use super::json;
use super::log::requester;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, fail};
use crate::cli::common::{self, parse};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show how each node handled a request and why, from the usage logs
    Explain {
        /// Request id from a receipt or an error
        #[arg(value_name = "ID", value_parser = parse::request_id)]
        id: RequestId,
    },
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    let Command::Explain { id } = command;
    let client = context.client(DEADLINE).await?;
    let explained = client.explain(id).await?;
    if explained.iter().all(NodeExplanation::is_silent) {
        return fail(ErrorCode::Unreachable, "no node answers");
    }
    // When nobody that answers gives an account, the first reason is the answer.
    if explained.iter().all(|node| node.result.is_err())
        && let Some(error) =
            explained.iter().filter(|node| !node.is_silent()).find_map(|node| node.result.as_ref().err())
    {
        return Err(error.clone().into());
    }
    let found = explained.iter().filter_map(|node| node.result.as_ref().ok()).any(|records| !records.is_empty());
    if !found {
        let error = Error::new(ErrorCode::NotFound, format!("no reachable node has a record of request {id}"));
        let hint =
            "usage logs record uses of keys and refusals; only auditors of all keys can see other clients' requests";
        return Err(error.with_hint(hint).into());
    }
    let nodes: Vec<json::NodeExplained> = explained
        .iter()
        .map(|node| json::NodeExplained {
            node: node.node.clone(),
            error: node.result.as_ref().err().map(|error| common::json::NodeError {
                code: error.code().row().name,
                message: error.message().to_owned(),
            }),
            records: node.result.iter().flatten().map(|record| json::Decision::new(&client, record)).collect(),
        })
        .collect();
    if context.out.is_json() {
        return context.out.json(&json::Explained { request_id: id.to_string(), nodes });
    }
    context.out.table(&["NODE", "TIME", "ACTION", "CLIENT", "COORDINATOR", "DECISION", "WHY"], rows(&client, &nodes))
}

fn rows(client: &Client, nodes: &[json::NodeExplained]) -> Vec<Vec<String>> {
    let dash = || "-".to_owned();
    let mut rows = Vec::new();
    for node in nodes {
        for record in &node.records {
            rows.push(vec![
                node.node.clone(),
                record.time.clone(),
                record.action.clone(),
                requester(client, &record.client),
                record.coordinator.clone(),
                String::from(if record.granted { "granted" } else { "refused" }),
                record.reason.clone(),
            ]);
        }
        if node.records.is_empty() {
            let why = match &node.error {
                Some(error) => format!("{}: {}", error.code, error.message),
                None => "no record".to_owned(),
            };
            rows.push(vec![node.node.clone(), dash(), dash(), dash(), dash(), dash(), why]);
        }
    }
    rows
}
