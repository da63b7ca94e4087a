//! The clients' view of proposals.

use std::collections::{BTreeMap, BTreeSet};

use super::votes::{Voter, count};
use super::{ProposalRecord, ProposalState, Voice, all, current_approvals};
use crate::base::id::{Digest, Name};
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, read};
use crate::command::request::{Command, ServiceCommand, SignedRequest};
use crate::format::schema::replicated as schema;
use crate::state::access::policy::Approval;
use crate::state::access::{principals, suspensions};
use crate::state::keys::ceremonies;
use crate::state::records::{self, ClientRecord, KeyRecord};

/// A proposal as it is shown to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProposalView {
    /// The signed request.
    pub request: SignedRequest,
    /// The requester, or `None` if that client was removed.
    pub client: Option<Name>,
    /// Name of the key that the proposal is about.
    pub key: Option<Name>,
    /// When the proposal was made, milliseconds since 1970.
    pub proposed_ms: u64,
    /// Until when the proposal can be approved, milliseconds since 1970.
    pub expires_ms: u64,
    /// The proposal's state.
    pub state: ProposalState,
    /// The approvals that the proposal requires, all of which must be given.
    pub approvals: BTreeSet<Approval>,
    /// The number of approvals still needed from each group. Empty unless the proposal is pending.
    pub missing: BTreeMap<Name, u8>,
    /// Who approved the proposal.
    pub approved: BTreeSet<Name>,
    /// Who rejected the proposal.
    pub rejected: BTreeSet<Name>,
}
crate::wire_struct!(ProposalView {
    request,
    client,
    key,
    proposed_ms,
    expires_ms,
    state,
    approvals,
    missing,
    approved,
    rejected,
});

/// A pending proposal that blocks another operation, such as a key's backup.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AwaitedApproval {
    /// The proposal's digest.
    pub proposal: Digest,
    /// The number of approvals still needed from each group.
    pub missing: BTreeMap<Name, u8>,
}
crate::wire_struct!(AwaitedApproval { proposal, missing });

impl_fmt!(Display for AwaitedApproval, |this| "proposal {}, which needs {}", this.proposal, this.needs());

impl AwaitedApproval {
    fn needs(&self) -> String {
        let groups = self.missing.iter().map(|(group, count)| format!("{count} of the clients in group `{group}`"));
        if self.missing.is_empty() { "one more approval".to_owned() } else { Vec::from_iter(groups).join(" and ") }
    }
}

/// The pending proposals whose requesters still exist, keyed by what `about` returns for their commands. A proposal for
/// which it returns `None` is left out.
pub(crate) fn awaited<K: Ord>(
    tables: &impl Tables,
    about: impl Fn(Command) -> Option<K>,
) -> Result<BTreeMap<K, AwaitedApproval>, StoreFault> {
    let time_ms = records::cluster(tables)?.time_ms;
    let mut awaited = BTreeMap::new();
    for (_, mut record) in all(tables)? {
        if record.state_at(time_ms) == ProposalState::Waiting
            && let Some(subject) = about(record.request.unverified_body()?.action)
            && principals::stored_requester(tables, &record.client)?.is_some()
        {
            record.approvals = current_approvals(tables, time_ms, &record)?;
            let missing = missing(tables, &record)?;
            awaited.insert(subject, AwaitedApproval { proposal: record.request.digest(), missing });
        }
    }
    Ok(awaited)
}

/// The proposals that a client may see, oldest first: its own, and those that involve one of its groups or a ceremony
/// that it takes part in. `all_of_them`, meant for readers of the audit log, selects every proposal. A suspended client
/// sees only removals and the ends of suspensions.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn list(tables: &impl Tables, client: &ClientRecord, all_of_them: bool) -> Result<Vec<ProposalView>, StoreFault> {
    let time_ms = records::cluster(tables)?.time_ms;
    visible(tables, time_ms, client, all_of_them)?.into_iter().map(|record| view(tables, time_ms, record)).collect()
}

/// The records behind [`list`], with the approvals that each needs now.
pub(super) fn visible(
    tables: &impl Tables,
    time_ms: u64,
    client: &ClientRecord,
    all_of_them: bool,
) -> Result<Vec<ProposalRecord>, StoreFault> {
    let is_suspended = suspensions::is_suspended(tables, &client.name)?;
    let mut visible = Vec::new();
    for (_, mut record) in all(tables)? {
        if is_suspended && !record.is_remedy()? {
            continue;
        }
        if record.state_at(time_ms) == ProposalState::Waiting {
            record.approvals = current_approvals(tables, time_ms, &record)?;
        }
        let takes_part = ceremonies::of_request(&record.request)?.is_some_and(|ceremony| ceremony.has(&client.key));
        let concerns = takes_part || Voter::of(tables, &client.key, &record)?.is_asked(&record);
        if all_of_them || concerns || record.client == client.key {
            visible.push(record);
        }
    }
    visible.sort_by_key(|record| record.proposed_ms);
    Ok(visible)
}

/// The proposals that expired within the last `span_ms` of state time, with their digests. No log entry records an
/// expiry; it follows from state time.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn expired(tables: &impl Tables, span_ms: u64) -> Result<Vec<(Digest, ProposalView)>, StoreFault> {
    let time_ms = records::cluster(tables)?.time_ms;
    let mut views = Vec::new();
    for (row, record) in all(tables)? {
        let is_recent = time_ms < record.expires_ms.saturating_add(span_ms);
        let digest = row.last_chunk().filter(|_| is_recent && record.state_at(time_ms) == ProposalState::Expired);
        if let Some(digest) = digest {
            views.push((Digest::from_bytes(*digest), view(tables, time_ms, record)?));
        }
    }
    Ok(views)
}

fn view(tables: &impl Tables, time_ms: u64, record: ProposalRecord) -> Result<ProposalView, StoreFault> {
    let name_of = |client: &PublicKey| principals::name_of(tables, client);
    let mut approved = BTreeSet::new();
    let mut rejected = BTreeSet::new();
    for (client, vote) in &record.voices {
        if let Some(name) = name_of(client)? {
            if *vote != Voice::Against {
                approved.insert(name)
            } else {
                rejected.insert(name)
            };
        }
    }
    let body = record.request.unverified_body()?;
    let key = match (body.key, body.action) {
        (Some(id), _) => read::<KeyRecord>(tables, &schema::key_record(&id))?.map(|key| key.name),
        (None, Command::Service(ServiceCommand::BeginFor(name))) => Some(name),
        (None, _) => None,
    };
    let state = record.state_at(time_ms);
    Ok(ProposalView {
        client: name_of(&record.client)?,
        key,
        proposed_ms: record.proposed_ms,
        expires_ms: record.expires_ms,
        state,
        missing: if state == ProposalState::Waiting { missing(tables, &record)? } else { BTreeMap::new() },
        approvals: record.approvals,
        approved,
        rejected,
        request: record.request,
    })
}

/// The number of approvals still needed from each group. One vote counts towards every rule on its group, so this is
/// the largest shortfall among those rules.
fn missing(tables: &impl Tables, record: &ProposalRecord) -> Result<BTreeMap<Name, u8>, StoreFault> {
    let (yes, _) = count(tables, &mut record.clone())?;
    let mut missing = BTreeMap::new();
    for approval in &record.approvals {
        let lacks = yes.lacks(approval);
        if lacks > 0 {
            let most = missing.entry(approval.group.clone()).or_default();
            *most = lacks.max(*most);
        }
    }
    Ok(missing)
}
