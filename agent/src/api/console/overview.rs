//! The first page: the verdict, margins, nodes, and whatever waits or runs.

use symbolon_client::backup::STATUS_KEYS;
use symbolon_client::{Client, Error, Health};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::state::view::{KeyStatus, NodeView, OperationView, StatusView};

use super::cell::{Cell, Tone, key_link, margin, moment, nodes, optional, text};
use super::page::{Page, Section};
use super::{approvals, backups};

const KEYS_SHOWN: usize = 12;
const OPERATIONS_SHOWN: u32 = 50;

pub(super) async fn page(client: &Client, first: impl Future<Output = Result<Health, Error>>) -> Page {
    let (health, operations, proposals, details, backup_status) = tokio::join!(
        health(client, first),
        client.list_operations(&[], OPERATIONS_SHOWN),
        client.all_proposals(),
        client.proposal_details(),
        client.backup_status(STATUS_KEYS)
    );
    let backup_status = backup_status.ok();
    let (headline, mut reasons) = match &health {
        Ok(health) => verdict(health),
        Err(error) => (
            text(if error.is_retryable() { "No node answers" } else { "The status cannot be read" }).toned(Tone::Bad),
            vec![text(error.message())],
        ),
    };
    reasons.extend(backup_status.as_ref().and_then(backups::summary));
    let staged = backup_status.and_then(|status| backups::staged(&status, proposals.as_deref().unwrap_or_default()));
    // Without the details, the proposal of a suspended client would look like any other.
    let pending = proposals.and_then(|proposals| Ok((proposals, details?)));
    let status = health.map(|health| health.status);
    let mut sections = vec![Section::of("Margins", status.as_ref().map_err(Error::clone), margins)];
    sections.extend(staged);
    sections.extend([
        Section::of("Nodes", status, |heading, status| members(heading, client, &status)),
        Section::of("Pending approvals", pending, |heading, (proposals, details)| {
            approvals::pending(heading, client, &proposals, &details)
        }),
        Section::of("Running operations", operations, |heading, page| {
            let more = page.next.map(|_| text("More are running."));
            self::operations(heading, client, &page.operations).with(more)
        }),
    ]);
    let mut page = Page::new(client, "Overview", sections);
    page.verdict = Some((headline, reasons));
    page
}

/// The view of a ready node if there is one, since the first that answers may be cut off from the rest.
async fn health(client: &Client, first: impl Future<Output = Result<Health, Error>>) -> Result<Health, Error> {
    let first = first.await?;
    let is_ready = |health: &Health| health.causes().is_empty();
    if is_ready(&first) {
        return Ok(first);
    }
    let handles: Vec<Client> = (0..client.members().members.len())
        .map(|node| client.starting_at(node).with_deadline(client.deadline() / 3))
        .collect();
    let views = futures::future::join_all(handles.iter().map(Client::health)).await;
    Ok(views.into_iter().flatten().find(is_ready).unwrap_or(first))
}

/// Whether a key's margin says anything: it has shares, and they are needed.
fn is_watched(key: &KeyStatus) -> bool {
    matches!(key.state, KeyState::Active | KeyState::Suspended | KeyState::Rotated)
}

fn verdict(health: &Health) -> (Cell, Vec<Cell>) {
    let Health { status, problems, .. } = health;
    let worst = status
        .keys
        .iter()
        .filter(|key| is_watched(key))
        .map(|key| margin(key.usable.len(), key.threshold.get()).tone)
        .max();
    let down: Vec<&str> = status.nodes.iter().filter(|node| !node.reachable).map(|node| node.name.as_str()).collect();
    let (headline, tone) = match worst {
        _ if !health.causes().is_empty() => ("The cluster cannot serve requests", Tone::Bad),
        Some(Tone::Bad) => ("Some keys cannot be used", Tone::Bad),
        Some(Tone::Warning) => ("Working, but some keys have no holder to spare", Tone::Warning),
        _ if !down.is_empty() || !problems.is_empty() => ("Working, with warnings", Tone::Warning),
        _ => ("Healthy", Tone::Good),
    };
    let all = status.nodes.len();
    let more = if status.all_counted { "" } else { "more than " };
    let plural = if status.key_count == 1 { "" } else { "s" };
    let summary = format!("{} of {all} nodes reachable, {more}{} key{plural}", all - down.len(), status.key_count);
    let unreachable = (!down.is_empty()).then(|| format!("Unreachable: {}", down.join(", ")));
    let reasons = [summary].into_iter().chain(unreachable).chain(problems.iter().map(ToString::to_string));
    (text(headline).toned(tone), reasons.map(text).collect())
}

fn margins(heading: &'static str, status: &StatusView) -> Section {
    let row = |key: &KeyStatus| {
        [
            key_link(&key.name),
            margin(key.usable.len(), key.threshold.get()),
            text(format!("{} of {}", key.usable.len(), key.holders.len())),
            text(key.threshold.get()),
            text(key.state),
            text(key.version),
            moment(key.epoch.map(|(_, made_ms)| made_ms)),
        ]
    };
    let columns = &["Key", "Margin", "Usable holders", "Needed", "State", "Version", "Shares made"];
    let more = (status.key_count > KEYS_SHOWN as u64)
        .then(|| text(format!("These are the {KEYS_SHOWN} lowest. All keys")).linked("/keys", []));
    Section::table(
        heading,
        columns,
        status.keys.iter().filter(|key| is_watched(key)).take(KEYS_SHOWN).map(row),
        "No key is in use.",
    )
    .with(more)
}

fn members(heading: &'static str, client: &Client, status: &StatusView) -> Section {
    let membership = client.members();
    let newest = status.nodes.iter().filter_map(|node| node.applied_index).max();
    let row = |node: &NodeView| {
        let state =
            if node.reachable { text("reachable").toned(Tone::Good) } else { text("unreachable").toned(Tone::Bad) };
        let blamed =
            node.blamed.map(|blamed| text(format!("{} ({} in all)", blamed.kind, blamed.count)).toned(Tone::Bad));
        [
            text(&node.name),
            state,
            text(&node.role),
            optional(membership.members.get(&node.id).map(|member| &member.zone)),
            optional(
                newest.zip(node.applied_index.filter(|_| node.reachable)).map(|(newest, applied)| newest - applied),
            ),
            text(&node.release),
            blamed.unwrap_or_else(|| text("never")),
        ]
    };
    let columns = &["Node", "State", "Role", "Zone", "Entries behind", "Release", "Blamed"];
    Section::table(heading, columns, status.nodes.iter().map(row), "")
        .with([text(format!("As {} sees them.", client.node_name(status.asked)))])
}

fn operations(heading: &'static str, client: &Client, operations: &[OperationView]) -> Section {
    let row = |operation: &OperationView| {
        let OperationView { key, version, phase, attempt, begun_ms, waiting, .. } = operation;
        [key_link(key), text(version), text(phase.name()), text(attempt), moment(*begun_ms), nodes(client, waiting)]
    };
    let columns = &["Key", "Version", "Phase", "Attempt", "Begun", "Waiting for"];
    Section::table(heading, columns, operations.iter().map(row), "No key is being generated, refreshed or reshared.")
}
