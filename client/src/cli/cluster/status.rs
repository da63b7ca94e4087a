//! `symbolon status`.

use std::time::{Duration, Instant};

use symbolon_client::{Client, Health};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::readiness::Impact;
use symbolon_protocol::state::records::Trigger;
use symbolon_protocol::state::view::OperationView;

use super::json;
use crate::cli::backup::coverage;
use crate::cli::backup::json::{Summary, With};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, Out, Stop};
use crate::cli::common::{holders, parse};
use crate::cli::keys::operation;

const KEY_HEADINGS: [&str; 10] =
    ["KEY", "VERSION", "STATE", "NEEDED", "HOLDERS", "USABLE", "MARGIN", "SHARE AGE", "WITHOUT A SHARE", "OLD SHARES"];

/// How long the cluster may be unready before `status` fails: long enough for an election.
const GRACE: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// How long the output waits for the list of rotations, which it can do without.
const ROTATIONS_LOOKUP: Duration = Duration::from_secs(1);

/// Shows one node's view, and fails only if no endpoint is ready or holders that are up stop a key: a degraded cluster still works.
pub(crate) async fn run(context: &Context) -> Done {
    let client = context.client(DEADLINE).await?;
    let started = Instant::now();
    loop {
        let health = client.health().await?;
        let status = &health.status;
        let works = health.causes().is_empty() || client.ready_node().await?.is_some_and(|node| node != status.asked);
        if works || started.elapsed() >= GRACE.min(client.deadline()) {
            // That read takes a majority, which a node that is not ready may lack.
            let backup = if works && status.state_version > 1 { coverage::summary(&client).await } else { None };
            let rotations =
                if works && !context.out.is_json() { rotations(&client, &health).await } else { Vec::new() };
            show(&context.out, &client, &health, backup, &rotations).await?;
            return if works && !health.has_stopped_keys {
                Ok(())
            } else {
                Err(Stop::Told(ErrorCode::Unreachable.row().exit))
            };
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// The generations of next versions, which a node's status leaves out because it describes the current ones.
async fn rotations(client: &Client, health: &Health) -> Vec<OperationView> {
    let is_shown = |operation: &OperationView| {
        health.status.keys.iter().any(|key| key.running.as_ref().is_some_and(|shown| shown.id == operation.id))
    };
    let listed = tokio::time::timeout(ROTATIONS_LOOKUP, operation::all(client)).await;
    let mut operations = listed.ok().and_then(Result::ok).unwrap_or_default();
    operations.retain(|one| one.trigger == Trigger::Generate && one.version > KeyVersion::FIRST && !is_shown(one));
    operations
}

async fn show(
    out: &Out,
    client: &Client,
    health: &Health,
    backup: Option<Summary>,
    rotations: &[OperationView],
) -> Done {
    let Health { status, problems, .. } = health;
    let document = json::Status::new(client, health);
    if out.is_json() {
        return out.json(&With { document: &document, backup });
    }
    let json::Status { cluster, cluster_id, state_version, asked, applied_index, lease, .. } = &document;
    let leader = match &document.leader {
        Some(node) => format!("leader {node}"),
        None if document.nodes.iter().any(|node| node.role == "leader") => "no leader with a majority".to_owned(),
        None => "no leader".to_owned(),
    };
    out.line(&format!("cluster {cluster} {cluster_id}"))?;
    let strict = if document.strict { ", strict" } else { "" };
    out.line(&format!("{leader}, state version {state_version}{strict}, asked {asked}, index {applied_index}"))?;
    if let Some(is_fresh) = lease.fresh {
        let state = if is_fresh { "is up to date" } else { "may be out of date" };
        let majority = lease.age_milliseconds.map_or_else(
            || "no majority has confirmed its state".to_owned(),
            |age| format!("a majority confirmed its state {age} ms ago"),
        );
        out.line(&format!("{asked} {state}: {majority} ({}; {} needed)", list(&lease.counted), lease.needed))?;
    }
    out.line("")?;
    let dash = || "-".to_owned();
    let yes_no = |yes: bool| String::from(if yes { "yes" } else { "no" });
    let nodes = document.nodes.iter().map(|node| {
        let index = node.applied_index.map_or_else(dash, |index| index.to_string());
        vec![node.name.clone(), yes_no(node.reachable), node.role.clone(), index, node.version.clone()]
    });
    out.table(&["NODE", "REACHABLE", "ROLE", "APPLIED", "VERSION"], nodes.collect())?;
    for node in &document.nodes {
        if let Some(blamed) = &node.blamed {
            let last = format!("{} at {}", blamed.kind, blamed.time);
            let times = format!("{} broke the signing protocol {} times", node.name, blamed.count);
            out.line(&format!("{times}, as {asked} can prove; last: {last}"))?;
        }
    }
    if !document.keys.is_empty() {
        out.line("")?;
        let keys = document.keys.iter().map(|key| {
            let of = |count: usize| count.to_string();
            vec![
                key.name.clone(),
                key.version.to_string(),
                key.state.to_owned(),
                with_writing(of(key.threshold), key.needed_to_write.map(|needed| needed.to_string())),
                of(key.holders),
                of(key.usable),
                if key.state == KeyState::Pending.name() {
                    dash()
                } else {
                    with_writing(format!("{:+}", key.margin), key.write_margin.map(|margin| format!("{margin:+}")))
                },
                key.shares_age_seconds.map_or_else(dash, |seconds| parse::format_age(seconds.saturating_mul(1000))),
                list(&key.stale_names),
                if key.open_epochs.is_empty() { dash() } else { "not yet erased".to_owned() },
            ]
        });
        out.table(&KEY_HEADINGS, keys.collect())?;
        if let Some(more) = not_shown(document.keys.len(), status.key_count, status.all_counted) {
            out.line(&more)?;
        }
    }
    let running = status.keys.iter().filter_map(|key| key.running.as_ref()).chain(rotations);
    for (number, (running, why)) in running.clone().zip(operation::causes(client, running).await).enumerate() {
        if number == 0 {
            out.line("")?;
        }
        out.line(&format!(
            "key {} version {}, {why}: {}",
            running.key,
            running.version,
            operation::describe(client, running)
        ))?;
    }
    for key in &status.keys {
        let awaited: Vec<_> = key.stale.iter().copied().filter(|node| !key.holders.contains(node)).collect();
        let spare = key.holders.len().saturating_sub(key.threshold.get());
        holders::warn(out, client, (&key.name, key.state), spare, &awaited);
    }
    backup.iter().flat_map(coverage::lines).try_for_each(|line| out.line(&line))?;
    for problem in problems {
        out.warn(&match problem.node.filter(|node| *node != status.asked) {
            _ if problem.impact < Impact::NotReady => problem.to_string(),
            Some(node) => format!("{} is not ready ({}): {problem}", client.node_name(node), problem.code),
            None => format!("not ready ({}): {problem}", problem.code),
        });
    }
    Ok(())
}

/// A cell of the table of keys, with the value for encryption if that has its own.
fn with_writing(reading: String, writing: Option<String>) -> String {
    match writing {
        Some(writing) => format!("{reading} ({writing} to write)"),
        None => reading,
    }
}

/// What the table leaves out, in words.
fn not_shown(shown: usize, count: u64, all_counted: bool) -> Option<String> {
    let of = if all_counted { "of" } else { "of more than" };
    let is_all = all_counted && u64::try_from(shown).is_ok_and(|shown| shown >= count);
    (!is_all)
        .then(|| format!("the {shown} with the smallest margin {of} {count} keys; `symbolon key list` shows them all"))
}

fn list(items: &[String]) -> String {
    if items.is_empty() { "-".to_owned() } else { items.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_is_said() {
        assert_eq!(not_shown(3, 3, true), None);
        let said = |shown, count, all| not_shown(shown, count, all).unwrap_or_default();
        assert!(said(100, 101, true).starts_with("the 100 with the smallest margin of 101 keys;"));
        assert!(said(100, 10_000, false).contains("of more than 10000 keys"));
        assert!(said(1, 1, false).contains("of more than 1 keys"), "the others may not be seen by this client");
    }
}
