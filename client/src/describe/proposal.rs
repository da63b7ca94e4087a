//! A proposal as approvers read it, in `symbolon approval show` and in the console.

use std::collections::BTreeSet;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::approval::ProposalDetails;
use symbolon_protocol::internal::config::{ConfigCommand, Difference};
use symbolon_protocol::policy::Approval;
use symbolon_protocol::request::{Action, AsCommand, Command, KeyPolicy};
use symbolon_protocol::state::proposals::ProposalState;

use super::names::names;
use super::request::describe_request;
use super::rules;
use super::time::rfc3339;
use crate::access::approvals::Proposal;
use crate::base::error::Error;
use crate::transport::client::Client;

/// What exactly will happen, in one or more lines.
pub async fn what(client: &Client, proposal: &Proposal<Command>) -> Result<String, Error> {
    if matches!(proposal.body.action, Command::Approval(_)) {
        // The description says whether the new node has joined.
        client.confirmed_members().await?;
    }
    let id = proposal.body.key.map(|id| id.to_string()).unwrap_or_default();
    let key = match client.key_of(proposal).await {
        Ok(Some(name)) => format!("key `{name}`"),
        // Also where the node keeps the name to itself.
        Ok(None) => format!("key {id}"),
        // Who approves need not have a role on the key.
        Err(error) if matches!(error.code(), ErrorCode::PermissionDenied | ErrorCode::WrongState) => {
            format!("key {id} (`{}` by the word of one node)", key_told(proposal))
        }
        Err(error) => return Err(error),
    };
    Ok(describe_request(client, &proposal.body, &key))
}

/// How a waiting proposal differs from what it replaces, where [`what`] has only the new value. `None` also if this client may
/// not read the old one.
pub async fn difference(client: &Client, proposal: &Proposal<Command>) -> Option<Difference> {
    let action = proposal.body.action.as_action().filter(|_| proposal.view.state == ProposalState::Waiting)?;
    let (name, after) = match action {
        Action::PutPolicy { name, text } => (name, Some(text.as_str())),
        Action::RemovePolicy { name } => (name, None),
        Action::SetKeyPolicy { policy } => {
            let key = client.show_key(&client.key_of(proposal).await.ok()??).await.ok()?;
            let facts =
                |policy: &KeyPolicy| vec![rules::serves(policy, key.purpose()), rules::kept(policy, key.purpose())];
            return Some(Difference::of_facts(
                "key",
                &key.view.name,
                Some(facts(&key.view.policy)),
                Some(facts(policy)),
            ));
        }
        _ => return None,
    };
    let before = client.policies().await.ok()?.into_iter().find(|policy| policy.name == *name)?;
    Some(Difference::of_text("policy", name, Some(&before.text), after))
}

/// A justification in one line. It is quoted, so that it cannot pass for the description.
pub fn justification(text: &str) -> String {
    format!("the requester says: {text:?}")
}

/// The start of [`what`] in one line, for lists. It asks no node, so the key's name is not checked.
pub fn headline(client: &Client, proposal: &Proposal<Command>) -> String {
    if let Command::Config(ConfigCommand::Apply(change)) = &proposal.body.action {
        return change.outline();
    }
    let text = describe_request(client, &proposal.body, &format!("key `{}`", key_told(proposal)));
    text.lines().next().unwrap_or_default().trim_end_matches(':').to_owned()
}

/// The lines that follow [`what`]: who asked, what it takes, who has voted, and its digest.
pub fn status_lines(proposal: &Proposal<Command>) -> [String; 4] {
    let Proposal { digest, body, view } = proposal;
    let takes = match body.action.as_action() {
        _ if !view.approvals.is_empty() => format!("; takes {}", needed(&view.approvals)),
        // A ceremony has participants, and may need no approvals.
        Some(Action::CreateKey { .. }) => String::new(),
        _ => "; takes another administrator or an approver, because a suspended client asked".to_owned(),
    };
    [
        format!("asked by {} ({}) at {}", requester(proposal), body.client, rfc3339(view.proposed_ms)),
        format!("{} until {}{takes}", view.state.name(), rfc3339(view.expires_ms)),
        format!("approved by {}, rejected by {}", names(&view.approved), names(&view.rejected)),
        format!("digest {digest}"),
    ]
}

/// Warnings about its requester, and about what it would do beyond what it names. There are none once it is closed.
pub async fn side_effects(client: &Client, proposal: &Proposal<Command>, details: &ProposalDetails) -> Vec<String> {
    if proposal.view.state != ProposalState::Waiting {
        return Vec::new();
    }
    let mut warnings = super::side_effects::of(client, &proposal.body.action).await;
    if details.is_requester_suspended {
        warnings.push(format!(
            "`{}` asked for this, and is suspended: its identity may be stolen, so ask that person another way first",
            requester(proposal)
        ));
    }
    warnings
}

/// The client that asked: its name, or its public key after it was removed.
pub fn requester(proposal: &Proposal<impl AsCommand>) -> String {
    proposal.view.client.as_ref().map_or_else(|| proposal.body.client.to_string(), ToString::to_string)
}

/// [`requester`] for a list, where no warning says that it is suspended.
pub fn marked_requester(proposal: &Proposal<Command>, details: Option<&ProposalDetails>) -> String {
    let is_suspended = details.is_some_and(|details| details.is_requester_suspended);
    requester(proposal) + if is_suspended { " (suspended)" } else { "" }
}

/// The key of a proposal according to the node that answered; [`what`] checks it.
pub fn key_told(proposal: &Proposal<Command>) -> String {
    proposal.view.key.as_ref().map(ToString::to_string).unwrap_or_default()
}

/// What it takes, without the rules that another one covers.
pub fn needed(approvals: &BTreeSet<Approval>) -> String {
    let mut most: Vec<&Approval> = Vec::new();
    for approval in approvals {
        if !most.iter().any(|other| other.covers(approval)) {
            most.retain(|other| !approval.covers(other));
            most.push(approval);
        }
    }
    most.iter().map(ToString::to_string).collect::<Vec<_>>().join("; and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_needed_is_told_once() {
        let needed = |rules: &[&str]| needed(&rules.iter().filter_map(|rule| Approval::parse(rule)).collect());
        assert_eq!(needed(&["1 of custodians", "2 of custodians"]), "2 of custodians");
        assert_eq!(needed(&["2 of custodians", "2 of custodians, within 1h"]), "2 of custodians");
        assert_eq!(needed(&["2 of custodians", "1 of others"]), "2 of custodians; and 1 of others");
    }
}
