//! Approved replacements (`docs/spec/approval.md`).
//!
//! Replacing a node takes a resharing of each of its key versions. The votes for the replacement count as votes for
//! each of these steps, so no rule is waived: a step whose rule asks for other approvers still becomes a proposal.

use std::collections::{BTreeMap, BTreeSet};

use super::ProposalRecord;
use super::votes::count;
use crate::base::error::ErrorCode;
use crate::base::id::NodeId;
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, rows};
use crate::base::wire::decode;
use crate::command::request::approval::{ApprovalCommand, Replacement};
use crate::command::request::{Action, Command};
use crate::format::schema::replicated as schema;
use crate::format::v1::genesis::Member;
use crate::model::roster::RosterPlan;
use crate::state::access::policy::Approval;
use crate::state::handler::Execution;
use crate::state::keys::degraded::{self, Placement};
use crate::state::records::{self, VersionRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, key_of, members, refuse, select_versions};

/// An approved replacement of a node.
pub(crate) struct Approved {
    replacement: Replacement,
    /// When the votes stop counting: state time, milliseconds since 1970.
    pub(crate) until_ms: u64,
    /// The executed proposal, with the requester and the votes.
    proposal: ProposalRecord,
}
crate::wire_struct!(Approved { replacement, until_ms, proposal });

fn all(tables: &impl Tables) -> Result<Vec<Approved>, StoreFault> {
    rows(tables, schema::APPROVED_REPLACEMENTS).map(|row| Ok(decode(&row?.1)?)).collect()
}

/// Refuses a replacement that can neither begin nor continue, or that misdescribes an existing member to the approvers.
pub(super) fn check(tables: &impl Tables, replacement: &Replacement) -> Result<(), Stop> {
    let Replacement { old, id, member, store, .. } = replacement;
    let membership = members::membership(tables)?;
    if !membership.members.contains_key(old) && !membership.departed.contains_key(old) {
        return refuse(ErrorCode::NotFound, format!("node {old} is not a current or former member"));
    }
    if membership.members.get(id) != Some(member) || members::store_of(tables, *id)? != Some(*store) {
        membership.after_under(Rules::in_force(tables)?.membership, &replacement.first_step())?;
    }
    Ok(())
}

/// Stores the votes of an executed proposal, if it plans a replacement. They supersede earlier votes on replacing the
/// same node.
pub(super) fn remember(
    tables: &mut Transaction<'_>,
    time_ms: u64,
    proposal: &ProposalRecord,
) -> Result<(), StoreFault> {
    let Command::Approval(ApprovalCommand::PlanReplacement(replacement)) = proposal.request.unverified_body()?.action
    else {
        return Ok(());
    };
    for expired in all(tables)?.into_iter().filter(|approved| approved.until_ms <= time_ms) {
        tables.remove(schema::approved_replacement(expired.replacement.old));
    }
    let row = schema::approved_replacement(replacement.old);
    let until_ms = time_ms.saturating_add(limits::CONSENT_MS);
    tables.put(row, &Approved { replacement, until_ms, proposal: proposal.clone() });
    Ok(())
}

/// Ends the replacements that a client has asked for or voted on, when it is suspended or removed.
pub(super) fn forget(tables: &mut Transaction<'_>, client: &PublicKey) -> Result<(), StoreFault> {
    for Approved { replacement, proposal, .. } in all(tables)? {
        if proposal.client == *client || proposal.voices.contains_key(client) {
            tables.remove(schema::approved_replacement(replacement.old));
        }
    }
    Ok(())
}

/// Whether a request is a step of a replacement whose votes meet the approvals that the request needs.
pub(crate) fn is_approved_step(
    tables: &impl Tables,
    cx: &Execution<'_>,
    needed: &BTreeSet<Approval>,
) -> Result<bool, Stop> {
    let approved = approved_for(tables, cx, needed)?;
    if approved.is_empty() {
        return Ok(false);
    }
    let members = records::members(tables)?;
    let mut begun = approved.iter().filter(|replacement| has_joined(replacement, &members));
    Ok(match &cx.body().action {
        Command::Approval(ApprovalCommand::PlanReplacement(again)) => approved.iter().any(|one| is_same(one, again)),
        Command::Action(Action::RemoveMember { id, lost }) => begun.any(|one| one.old == *id && (one.lost || !lost)),
        Command::Action(Action::ReshareKey { plan, .. }) => only_replaces(tables, cx, plan, begun, &members)?,
        Command::Action(action) => approved.iter().any(|one| one.first_step() == *action),
        _ => false,
    })
}

/// The requester's own approved replacements whose votes, counted under the current groups, meet the approvals
/// `needed`.
fn approved_for(
    tables: &impl Tables,
    cx: &Execution<'_>,
    needed: &BTreeSet<Approval>,
) -> Result<Vec<Replacement>, StoreFault> {
    let mut replacements = Vec::new();
    for Approved { replacement, until_ms, proposal } in all(tables)? {
        // A rule's `within` counts from the replacement's proposal, as it would from a step's own proposal.
        let deadlines = needed.iter().filter_map(|approval| approval.within_ms);
        let until_ms =
            deadlines.map(|within_ms| proposal.proposed_ms.saturating_add(within_ms)).fold(until_ms, u64::min);
        if proposal.client == cx.client.key && cx.cluster.time_ms < until_ms {
            let (yes, _) = count(tables, &mut ProposalRecord { approvals: needed.clone(), ..proposal })?;
            replacements.extend(needed.iter().all(|approval| yes.meets(approval)).then_some(replacement));
        }
    }
    Ok(replacements)
}

/// Whether two replacements have the same old and new node. The new node's addresses may have changed since it joined.
fn is_same(one: &Replacement, other: &Replacement) -> bool {
    (one.old, one.id, one.member.key) == (other.old, other.id, other.member.key)
}

fn has_joined(replacement: &Replacement, members: &BTreeMap<NodeId, Member>) -> bool {
    members.get(&replacement.id).is_some_and(|member| member.key == replacement.member.key)
}

/// Whether a resharing does nothing but put new nodes in the places of those that they replace. Former members may drop
/// out.
fn only_replaces<'a>(
    tables: &impl Tables,
    cx: &Execution<'_>,
    plan: &RosterPlan,
    replacements: impl Iterator<Item = &'a Replacement>,
    members: &BTreeMap<NodeId, Member>,
) -> Result<bool, Stop> {
    let selected = select_versions(tables, &key_of(tables, cx.body().key)?, cx.body().version)?;
    let Ok([version]) = <[VersionRecord; 1]>::try_from(selected) else { return Ok(false) };
    let asked = Placement::reshared(plan, degraded::absent(cx.cluster.state_version, cx.body())?, &version)?;
    let mut roster = BTreeSet::from_iter(version.roster.iter().copied());
    let mut awaited = BTreeSet::from_iter(version.awaited());
    let mut replaces_any = false;
    for Replacement { old, id, .. } in replacements {
        let is_new = !roster.contains(id) && asked.plan.roster.contains(id);
        if is_new && !version.roster.contains(id) && (roster.remove(old) || awaited.remove(old)) {
            roster.insert(*id);
            replaces_any = true;
        }
    }
    Ok(replaces_any
        && asked.plan.threshold == version.threshold
        && omits_only_former_members(&roster, &BTreeSet::from_iter(asked.plan.roster.iter().copied()), members)
        && omits_only_former_members(&awaited, &asked.awaited, members))
}

/// Whether `asked` equals `expected`, except that it may leave out nodes that are no longer members.
fn omits_only_former_members(
    expected: &BTreeSet<NodeId>,
    asked: &BTreeSet<NodeId>,
    members: &BTreeMap<NodeId, Member>,
) -> bool {
    asked.is_subset(expected) && expected.difference(asked).all(|node| !members.contains_key(node))
}
