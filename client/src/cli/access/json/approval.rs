//! `approval`.

use std::collections::BTreeMap;

use serde::Serialize;
use symbolon_client::describe::proposal::requester;
use symbolon_protocol::audit::event::data_detail;
use symbolon_protocol::id::Name;
use symbolon_protocol::internal::approval::ProposalDetails;
use symbolon_protocol::request::{AsCommand, MessageDigest, RequestBody};

use crate::cli::common::json::Enforcement;
use crate::cli::common::parse::rfc3339;

/// `approval list`.
#[derive(Debug, Serialize)]
pub(crate) struct Proposals {
    pub(crate) proposals: Vec<Proposal>,
}

/// `approval show` and `justify`, and each item of `approval list`.
#[derive(Debug, Serialize)]
pub(crate) struct Proposal {
    /// What an approver signs.
    digest: String,
    action: &'static str,
    /// What will happen, in words; null in a list.
    what: Option<String>,
    /// Why it was asked for, in the requester's words.
    justification: Option<String>,
    /// For encryption, derivation and secrets: the arguments and context in a few words. Otherwise empty.
    detail: String,
    /// The path of the secret that it is about.
    secret: Option<String>,
    /// The request's attributes, or its encryption context.
    context: BTreeMap<String, String>,
    /// What is to be signed, where others approve that.
    messages: Vec<Message>,
    key: Option<String>,
    key_id: Option<String>,
    asked_by: String,
    /// The identity that signed the request; the names are one node's unverified claim.
    asked_by_key: String,
    /// Whether the requester is suspended now, so that its identity may be stolen.
    asked_by_suspended: bool,
    asked: String,
    /// `waiting`, `executed`, `rejected`, `withdrawn` or `expired`.
    state: &'static str,
    expires: String,
    /// All of these are needed.
    needs: Vec<String>,
    /// Of which groups how many more have to approve it; empty when it does not wait.
    still_needs: BTreeMap<String, u8>,
    approved: Vec<String>,
    rejected: Vec<String>,
}

/// A message as requests name it.
#[derive(Debug, Serialize)]
struct Message {
    bytes: u32,
    digest: String,
}

impl Proposal {
    pub(crate) fn detail(body: &RequestBody<impl AsCommand>) -> String {
        data_detail(&body.action.as_command(), &body.context).unwrap_or_default()
    }

    pub(crate) fn new(
        proposal: &symbolon_client::Proposal<impl AsCommand>,
        what: Option<String>,
        details: ProposalDetails,
    ) -> Self {
        let body = &proposal.body;
        let view = &proposal.view;
        let names = |names: &std::collections::BTreeSet<Name>| names.iter().map(ToString::to_string).collect();
        let message = |named: &MessageDigest| Message { bytes: named.length, digest: named.digest.to_string() };
        Self {
            digest: proposal.digest.to_string(),
            action: body.action.as_command().name(),
            what,
            justification: details.justification,
            asked_by_suspended: details.is_requester_suspended,
            detail: Self::detail(body),
            secret: body.action.as_command().secret().map(ToString::to_string),
            context: body.context.clone(),
            messages: body.messages.iter().map(message).collect(),
            key: view.key.as_ref().map(ToString::to_string),
            key_id: body.key.map(|id| id.to_string()),
            asked_by: requester(proposal),
            asked_by_key: body.client.to_string(),
            asked: rfc3339(view.proposed_ms),
            state: view.state.name(),
            expires: rfc3339(view.expires_ms),
            needs: view.approvals.iter().map(ToString::to_string).collect(),
            still_needs: still_needs(&view.missing),
            approved: names(&view.approved),
            rejected: names(&view.rejected),
        }
    }
}

/// How many are missing, by the name of the group.
pub(crate) fn still_needs(groups: &BTreeMap<Name, u8>) -> BTreeMap<String, u8> {
    groups.iter().map(|(group, more)| (group.to_string(), *more)).collect()
}

/// `approval approve`, `reject` and `withdraw`.
#[derive(Debug, Serialize)]
pub(crate) struct Spoken {
    pub(crate) digest: String,
    /// The state of the proposal, as in [`Proposal`].
    pub(crate) state: &'static str,
    /// As in [`Proposal`].
    pub(crate) still_needs: BTreeMap<String, u8>,
    pub(crate) request_id: String,
    #[serde(flatten)]
    pub(crate) enforcement: Enforcement,
}
