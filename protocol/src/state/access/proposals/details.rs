//! The facts about a proposal that the released [`ProposalView`](super::ProposalView) lacks, such as the justification.

use std::collections::BTreeMap;

use super::votes::Voter;
use super::{ProposalState, stored, view};
use crate::base::error::ErrorCode;
use crate::base::id::Digest;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::format::schema::replicated as schema;
use crate::state::access::{identities, suspensions};
use crate::state::records::{self, ClientRecord};
use crate::state::{Stop, refuse};

/// Further facts about a proposal, as one client sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProposalDetails {
    /// Why the proposal was made, in the requester's words.
    pub justification: Option<String>,
    /// Whether the proposal is pending, this client's vote would count, and the client has not voted.
    pub awaits_vote: bool,
    /// Whether the proposal's requester is suspended now.
    pub is_requester_suspended: bool,
}
crate::wire_struct!(ProposalDetails { justification, awaits_vote, is_requester_suspended });

/// Checks that a client may add a justification to a proposal. Only one is accepted, so that all approvers read the
/// same text.
pub(crate) fn admit_justification(
    tables: &impl Tables,
    time_ms: u64,
    client: &ClientRecord,
    proposal: &Digest,
) -> Result<(), Stop> {
    let record = stored(tables, client, proposal)?;
    // Only the requester itself may justify, not even the broker of its session.
    if identities::current(tables, &record.client)? != client.key {
        return refuse(ErrorCode::PermissionDenied, format!("client `{}` did not ask for this", client.name));
    }
    record.check_waiting(time_ms)?;
    if tables.get(&schema::justification(proposal))?.is_some() {
        let message = "the proposal already has a justification: to change that, withdraw the proposal and ask again";
        return refuse(ErrorCode::AlreadyExists, message);
    }
    Ok(())
}

/// Removes the justification of an evicted proposal. Writes nothing if there is none.
pub(super) fn forget(tables: &mut Transaction<'_>, proposal: &Digest) -> Result<(), StoreFault> {
    let row = schema::justification(proposal);
    if tables.get(&row)?.is_some() {
        tables.remove(row);
    }
    Ok(())
}

/// The details of the proposals that [`view::list`] shows.
pub(super) fn list(
    tables: &impl Tables,
    client: &ClientRecord,
    all_of_them: bool,
) -> Result<BTreeMap<Digest, ProposalDetails>, StoreFault> {
    let time_ms = records::cluster(tables)?.time_ms;
    let mut all = BTreeMap::new();
    for record in view::visible(tables, time_ms, client, all_of_them)? {
        let digest = record.request.digest();
        let awaits_vote = record.state_at(time_ms) == ProposalState::Waiting
            && !record.voices.contains_key(&client.key)
            && Voter::of(tables, &client.key, &record)?.counts(&record);
        let justification = read(tables, &schema::justification(&digest))?;
        let is_requester_suspended = match records::client_of(tables, &record.client)? {
            Some(requester) => suspensions::is_suspended(tables, &requester.name)?,
            None => false,
        };
        all.insert(digest, ProposalDetails { justification, awaits_vote, is_requester_suspended });
    }
    Ok(all)
}
