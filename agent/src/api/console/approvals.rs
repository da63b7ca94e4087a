//! The list of proposals, and the page of one.

use std::collections::BTreeMap;

use symbolon_client::describe::proposal::{
    difference, headline, justification, marked_requester, requester, side_effects, status_lines, what,
};
use symbolon_client::{Client, Error, Proposal};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Digest;
use symbolon_protocol::internal::approval::ProposalDetails;
use symbolon_protocol::request::Command;
use symbolon_protocol::state::proposals::ProposalState;

use super::cell::{self, Cell, Tone, code, key_link, moment, text};
use super::page::{Page, ROWS, Section};
use super::query::Query;

/// Characters of a proposal's first line that a list shows.
const HEADLINE_CHARS: usize = 90;

pub(super) fn link(label: &str, digest: Digest) -> Cell {
    text(label).linked("/approval", [("digest", digest.to_string().as_str())])
}

pub(super) fn is_waiting(proposal: &Proposal<Command>) -> bool {
    proposal.view.state == ProposalState::Waiting
}

fn change(client: &Client, proposal: &Proposal<Command>) -> Cell {
    let whole = headline(client, proposal);
    let start: String = whole.chars().take(HEADLINE_CHARS).collect();
    text(if start.len() < whole.len() { start + "…" } else { start })
}

pub(super) async fn list(client: &Client) -> Page {
    let (proposals, details) = match tokio::try_join!(client.all_proposals(), client.proposal_details()) {
        Ok(both) => both,
        Err(error) => return Page::failed(client, "Approvals", &error),
    };
    let scope =
        text("Readers of the audit log see every proposal. Others see their own, and those that they may approve.");
    let sections = vec![pending("Pending", client, &proposals, &details).with([scope]), closed(client, &proposals)];
    Page::new(client, "Approvals", sections)
}

/// The cluster limits their number, so all are shown.
pub(super) fn pending(
    heading: &'static str,
    client: &Client,
    proposals: &[Proposal<Command>],
    details: &BTreeMap<Digest, ProposalDetails>,
) -> Section {
    let row = |proposal: &Proposal<Command>| {
        let Proposal { digest, body, view } = proposal;
        [
            link(body.action.name(), *digest),
            change(client, proposal),
            key_link(view.key.as_ref()),
            text(marked_requester(proposal, details.get(digest))),
            cell::list(view.missing.iter().map(|(group, count)| format!("{count} of {group}"))),
            moment(view.expires_ms),
        ]
    };
    let columns = &["Action", "Summary", "Key", "Asked by", "Still needs", "Until"];
    let waiting = proposals.iter().filter(|proposal| is_waiting(proposal));
    Section::table(heading, columns, waiting.map(row), "Nothing waits for approval.")
}

fn closed(client: &Client, proposals: &[Proposal<Command>]) -> Section {
    let row = |proposal: &Proposal<Command>| {
        let Proposal { digest, body, view } = proposal;
        [
            link(body.action.name(), *digest),
            change(client, proposal),
            text(requester(proposal)),
            text(view.state.name()),
            cell::list(&view.approved),
            moment(view.proposed_ms),
        ]
    };
    let closed = Vec::from_iter(proposals.iter().rev().filter(|proposal| !is_waiting(proposal)));
    let columns = &["Action", "Summary", "Asked by", "State", "Approved by", "Asked"];
    Section::table("Recently closed", columns, closed.iter().copied().take(ROWS).map(row), "None.")
        .limited(closed.len(), "symbolon approval list --all")
}

pub(super) async fn one(client: &Client, query: &Query) -> Page {
    read(client, query).await.unwrap_or_else(|error| Page::failed(client, "Proposal", &error))
}

async fn read(client: &Client, query: &Query) -> Result<Page, Error> {
    // Only a whole digest: whoever asks can make two that begin alike.
    let digest = query.parsed("digest", "a digest of 64 hexadecimal digits", |text| text.parse::<Digest>().ok())?;
    let digest = digest.ok_or_else(|| Error::new(ErrorCode::InvalidArgument, "no proposal is named"))?;
    let proposal = client.any_proposal(&digest.to_string()).await?;
    let details = client.details_of(&digest).await?;
    let (what, difference, warnings) =
        tokio::join!(what(client, &proposal), difference(client, &proposal), side_effects(client, &proposal, &details));
    let mut lines = vec![what?];
    lines.extend(difference.as_ref().map(ToString::to_string));
    lines.extend(details.justification.as_deref().map(justification));
    lines.extend(status_lines(&proposal));
    let whole = lines.join("\n");
    let warnings = warnings.into_iter().map(|warning| text(format!("Warning: {warning}")).toned(Tone::Warning));
    let mut sections = vec![Section::listing("What is asked", &whole).with(warnings)];
    sections.extend(is_waiting(&proposal).then(|| commands(&proposal)));
    Ok(Page::new(client, &format!("Proposal to {}", proposal.body.action.name()), sections))
}

fn commands(Proposal { digest, body, .. }: &Proposal<Command>) -> Section {
    let signs = !body.messages.is_empty() && !body.key.is_some_and(|key| key.purpose().protects_data());
    let compare = signs.then(|| ("Compare files", code(format!("symbolon approval show {digest} --file FILE"))));
    let votes = [
        ("Review all that waits", code("symbolon approval review")),
        ("Approve", code(format!("symbolon approval approve {digest}"))),
        ("Reject", code(format!("symbolon approval reject {digest}"))),
    ];
    Section::facts("Decide", compare.into_iter().chain(votes)).with([text(
        "The console changes nothing: run the command with your own identity. To read the proposal without trusting this \
         agent, give the digest to `symbolon approval show`.",
    )])
}
