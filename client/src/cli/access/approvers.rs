//! Warnings about approvals that nobody can give, and the errors of commands that wait for approvals.

use std::collections::BTreeSet;

use symbolon_client::{Client, Error, Name, Proposal};
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::Digest;
use symbolon_protocol::policy::{self, Approval};
use symbolon_protocol::request::Command;
use symbolon_protocol::state::proposals::ProposalState;

use crate::cli::common::context::Context;

/// What the built-in policies require for master keys, and to reopen a version.
const BUILT_IN: &str = "1 of custodians";

/// Warns of each group that has fewer members than `what` needs. Not every client may list groups.
pub(crate) async fn warn_of_small_groups(
    context: &Context,
    client: &Client,
    approvals: &BTreeSet<Approval>,
    what: &str,
) {
    if approvals.is_empty() {
        return;
    }
    let Ok(groups) = client.groups().await else { return };
    for Approval { group, needed, .. } in approvals {
        let found = groups.get(group).map_or(0, BTreeSet::len);
        if found < usize::from(*needed) {
            context.out.warn(&format!(
                "group `{group}` has {found} of the {needed} clients whose approval {what} requires: add more \
                 with `symbolon group add {group} CLIENT`"
            ));
        }
    }
}

/// Warns of each policy that needs more approvers than these groups have left.
pub(super) async fn warn_after_removal(context: &Context, client: &Client, groups: &BTreeSet<Name>) {
    if groups.is_empty() {
        return;
    }
    let stored = client.policies().await.unwrap_or_default().into_iter();
    let stored = stored
        .filter_map(|stored| Some((format!("policy `{}`", stored.name), policy::check(&stored.text).ok()?.ok()?)));
    for (what, mut approvals) in
        stored.chain([("a master key".to_owned(), Approval::parse(BUILT_IN).into_iter().collect())])
    {
        approvals.retain(|approval| groups.contains(&approval.group));
        warn_of_small_groups(context, client, &approvals, &what).await;
    }
}

/// The custodians of backups are easily taken for the group of the same name.
pub(crate) async fn note_if_no_approvers(context: &Context, client: &Client) {
    let (Some(Approval { group, .. }), Ok(groups)) = (Approval::parse(BUILT_IN), client.groups().await) else { return };
    if groups.get(&group).is_none_or(BTreeSet::is_empty) {
        context.out.note(&format!(
            "these custodians only hold backups. If you create master keys, their uses need an approval from the client \
             group `{group}`, which is empty: see `symbolon group add`"
        ));
    }
}

/// The error of a change that an earlier run has proposed. That proposal gets this run's justification, if it has none.
pub(crate) async fn still_waiting(client: &Client, proposal: Digest) -> Error {
    client.justify_earlier(proposal).await;
    waiting_as(proposal).into()
}

/// The refusal of a change that waits as this proposal.
pub(crate) fn waiting_as(proposal: Digest) -> Refusal {
    let message = format!("this waits for approvals, as proposal {proposal}");
    with_proposals(Refusal::new(ErrorCode::ApprovalNeeded, message), &[proposal])
}

/// The refusal of a command that has left a proposal for each of several roles.
pub(crate) fn all_waiting(proposals: &[Digest]) -> Refusal {
    let listed = Vec::from_iter(proposals.iter().map(Digest::to_string)).join(", ");
    let message = format!("these roles wait for approvals, as proposals {listed}");
    with_proposals(Refusal::new(ErrorCode::ApprovalNeeded, message), proposals)
}

/// Adds the details `proposals`, and `proposal` with the first.
pub(crate) fn with_proposals(refusal: Refusal, proposals: &[Digest]) -> Refusal {
    let Some(first) = proposals.first() else { return refusal };
    let all = Detail::List(proposals.iter().map(Digest::to_string).collect());
    refusal.with("proposal", Detail::Text(first.to_string())).with("proposals", all)
}

/// This client's proposals that wait, so that a second run need not propose them again. Those of others may never run,
/// because their client may be gone.
pub(crate) async fn own_waiting(client: &Client) -> Vec<Proposal<Command>> {
    let mut proposals = client.all_proposals().await.unwrap_or_default();
    proposals
        .retain(|Proposal { body, view, .. }| view.state == ProposalState::Waiting && body.client == client.identity());
    proposals
}

/// For a use of a key that waits for approvals. Unlike a change, it is not carried out by the last approval.
pub(crate) fn repeat_when_approved(error: Error) -> Error {
    if error.proposal().is_none() {
        return error;
    }
    let hint = format!("{}; then run this command again", error.hint());
    error.with_hint(hint)
}
