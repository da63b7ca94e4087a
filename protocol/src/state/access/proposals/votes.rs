//! Whose votes count on a proposal.

use std::collections::{BTreeMap, BTreeSet};

use super::{ProposalRecord, Voice};
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, read};
use crate::format::schema::replicated as schema;
use crate::model::tenant::Tenant;
use crate::state::access::policy::Approval;
use crate::state::access::principals::acts_for;
use crate::state::access::rights::may_vote;
use crate::state::access::suspensions;
use crate::state::keys::ceremonies;
use crate::state::records;

/// A client's eligibility to vote on one proposal. The default is not eligible.
#[derive(Default)]
pub(super) struct Voter {
    /// The groups through which the client votes.
    groups: BTreeSet<Name>,
    is_requester: bool,
    is_suspended: bool,
    /// Whether the proposal [awaits a second person](awaits_second_person), and this client can be that person.
    pub(super) may_be_second_person: bool,
}

impl Voter {
    /// The eligibility of the client with identity `key`. Removed clients and sessions cannot vote. A tenant's client
    /// can vote only on a proposal about that tenant.
    pub(super) fn of(tables: &impl Tables, key: &PublicKey, record: &ProposalRecord) -> Result<Self, StoreFault> {
        // The votes of a former identity would let one client count twice.
        let Some(client) = records::client_of(tables, key)?.filter(|now| now.key == *key) else {
            return Ok(Self::default());
        };
        let mut groups: BTreeSet<Name> = read(tables, &schema::groups(&client.name))?.unwrap_or_default();
        let is_in_tenant = Tenant::of_groups(&groups).next().is_some();
        if is_in_tenant && !may_vote(tables, &client.name, &groups, Some(&record.request.unverified_body()?))? {
            groups.clear();
        }
        let is_requester = acts_for(tables, &record.client, key)?;
        let may_be_second_person = awaits_second_person(record)?
            && !is_requester
            && (client.is_administrator() || suspensions::is_approver(tables, &groups)?);
        Ok(Self {
            groups,
            is_requester,
            is_suspended: suspensions::is_suspended(tables, &client.name)?,
            may_be_second_person,
        })
    }

    /// Whether the client's vote counts towards an approval rule.
    pub(super) fn counts_for(&self, approval: &Approval) -> bool {
        self.groups.contains(&approval.group) && (approval.requester_counts || !self.is_requester)
    }

    /// Whether the client's vote counts towards any rule of a proposal, or as the second person.
    pub(super) fn counts(&self, record: &ProposalRecord) -> bool {
        self.may_be_second_person || record.approvals.iter().any(|approval| self.counts_for(approval))
    }

    /// Whether the proposal asks for the vote of this client, or of one of its groups.
    pub(super) fn is_asked(&self, record: &ProposalRecord) -> bool {
        self.may_be_second_person || record.approvals.iter().any(|approval| self.groups.contains(&approval.group))
    }

    /// Whether a vote is counted at all. A suspended client's vote is, only if it approves a remedy.
    fn is_counted(&self, record: &ProposalRecord, vote: Voice) -> Result<bool, StoreFault> {
        Ok(!self.is_suspended || (vote != Voice::Against && record.is_remedy()?))
    }
}

/// The number of votes for, or against, that count towards each rule.
#[derive(Default)]
pub(super) struct Tally(BTreeMap<Approval, u8>);

impl Tally {
    fn add(&mut self, approval: &Approval) {
        let number = self.0.entry(approval.clone()).or_default();
        *number = number.saturating_add(1);
    }

    /// How many more votes a rule needs.
    pub(super) fn lacks(&self, approval: &Approval) -> u8 {
        approval.needed.saturating_sub(self.0.get(approval).copied().unwrap_or_default())
    }

    pub(super) fn meets(&self, approval: &Approval) -> bool {
        self.lacks(approval) == 0
    }
}

/// Whether a proposal waits only because its requester was suspended. One other administrator or approver decides it.
pub(super) fn awaits_second_person(record: &ProposalRecord) -> Result<bool, StoreFault> {
    Ok(record.approvals.is_empty() && ceremonies::of_request(&record.request)?.is_none())
}

/// Counts the votes for and against a proposal, and drops those that no longer count. The votes of ceremony
/// participants are kept without a group.
pub(super) fn count(tables: &impl Tables, record: &mut ProposalRecord) -> Result<(Tally, Tally), StoreFault> {
    let mut yes = Tally::default();
    let mut no = Tally::default();
    let ceremony = ceremonies::of_request(&record.request)?;
    for (participant, spoken) in std::mem::take(&mut record.confirmations) {
        if !suspensions::is_suspended(tables, &participant)? {
            record.confirmations.insert(participant, spoken);
        }
    }
    for (client, vote) in std::mem::take(&mut record.voices) {
        let voter = Voter::of(tables, &client, record)?;
        if !voter.is_counted(record, vote)? {
            continue;
        }
        if voter.may_be_second_person || ceremony.as_ref().is_some_and(|ceremony| ceremony.has(&client)) {
            record.voices.insert(client, vote);
        }
        for approval in record.approvals.iter().filter(|approval| voter.counts_for(approval)) {
            match vote {
                Voice::Against => no.add(approval),
                // The second-factor rule was added after this vote.
                Voice::For if approval.second_factor => continue,
                Voice::For | Voice::Confirmed => yes.add(approval),
            }
            record.voices.insert(client, vote);
        }
    }
    Ok((yes, no))
}

/// Whether somebody other than a suspended requester has approved. Call it after [`count`]. Always true for an active
/// requester, whom a rule may allow to approve alone.
pub(super) fn has_second_person(tables: &impl Tables, record: &ProposalRecord) -> Result<bool, StoreFault> {
    let Some(requester) = records::client_of(tables, &record.client)? else { return Ok(true) };
    Ok(!suspensions::is_suspended(tables, &requester.name)?
        || record.voices.iter().any(|(client, vote)| *client != requester.key && *vote != Voice::Against))
}
