//! What a strict cluster adds to `apply`: entries need vouchers, and links keep theirs (`docs/spec/strict.md`).

pub(crate) mod commands;
pub(crate) mod switch;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

use std::collections::BTreeSet;

use super::links::LinkRecord;
use super::members::DepartedRecord;
use crate::base::error::Refusal;
use crate::base::id::{Digest, NodeId};
use crate::base::identity::scope::VoucherScope;
use crate::base::identity::voucher::{Signed, Vouchers, unvouched};
use crate::base::identity::{PublicKey, Signature};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::entry::{Erasure, Need, Payload, SerialsWanted, Support, Witness};
use crate::command::membership::{Endorsement, Link};
use crate::command::request::{Action, AsCommand as _, SignedRequest};
use crate::command::vouched::signatures_of_request;
use crate::format::schema::replicated as schema;
use crate::format::v1::anchor::Anchor;
use crate::format::v1::certificate::Ready;
use crate::format::v1::genesis::{Genesis, Member, StartCertificate};
use crate::format::v1::outcome::Outcome;
use crate::format::v5::strictness::Strictness;
use crate::sharing::generate::Vote;
use crate::sharing::redistribute::DealingVote;
use crate::state::access::proposals::ProposalRecord;
use crate::state::records::ClusterRecord;
use crate::state::rules::Rules;
use crate::state::{Stop, split_stop};

/// Whose vouchers count, if the cluster is strict.
pub(crate) fn scope(
    tables: &impl Tables,
    genesis: &Genesis,
    cluster: &ClusterRecord,
) -> Result<Option<VoucherScope>, StoreFault> {
    if Strictness::of(genesis).is_strict() {
        return Ok(Some(cluster.cluster.into()));
    }
    if !Rules::of(cluster.state_version)?.has_strictness {
        return Ok(None);
    }
    Ok(switch::switch_record(tables)?.map(|record| record.scope))
}

/// How far a cluster is on the way to strictness. One that has not set out has no stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The link of a switch waits for the signatures of a majority.
    Switching,
    /// By its genesis or by a switch.
    Strict,
}
crate::wire_enum!(Stage { 1 => Strict, 2 => Switching });

pub(crate) fn stage(tables: &impl Tables) -> Result<Option<Stage>, StoreFault> {
    read(tables, &schema::strict())
}

pub(crate) fn is_strict(tables: &impl Tables) -> Result<bool, StoreFault> {
    Ok(stage(tables)? == Some(Stage::Strict))
}

/// The identity of a node that is or was a member.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn identity_of(tables: &impl Tables, node: NodeId) -> Result<Option<PublicKey>, StoreFault> {
    match read::<Member>(tables, &schema::member(node))? {
        Some(member) => Ok(Some(member.key)),
        None => Ok(read::<DepartedRecord>(tables, &schema::departed(node))?.map(|departed| departed.key)),
    }
}

/// Pairs nodes' signatures with the identities of those nodes.
pub(crate) fn of_nodes(
    tables: &impl Tables,
    signatures: impl IntoIterator<Item = (NodeId, Signature)>,
) -> Result<Vec<Signed>, Stop> {
    let mut signed = Vec::new();
    for (node, signature) in signatures {
        let signer = identity_of(tables, node)?
            .ok_or_else(|| unvouched(format!("node {node} is not a member, and never was")))?;
        signed.push(Signed { signer, signature });
    }
    Ok(signed)
}

pub(crate) fn of_start(tables: &impl Tables, certificate: &StartCertificate) -> Result<Vec<Signed>, Stop> {
    of_nodes(tables, certificate.answers.iter().map(|answer| (answer.node, answer.signature)))
}

/// The signatures on which `apply` acts.
pub(crate) fn of_payload(tables: &impl Tables, payload: &Payload) -> Result<Vec<Signed>, Stop> {
    match payload {
        Payload::Request(request) => Ok(signatures_of_request(request).collect()),
        Payload::Start(certificate) => of_start(tables, certificate),
        Payload::Witness(Witness { node, activated, head, .. }) => {
            of_nodes(tables, activated.iter().chain(head).map(|signature| (*node, *signature)))
        }
        Payload::Generate(Vote::Ready { node, ready: Ready { signature, .. }, .. })
        | Payload::Generate(Vote::Fault { node, signature, .. })
        | Payload::Deal(DealingVote::Dealt { node, signature, .. })
        | Payload::Deal(DealingVote::Acknowledged { node, signature, .. })
        | Payload::Erased(Erasure { node, signature, .. })
        | Payload::Need(Need { node, signature, .. })
        | Payload::Supports(Support { node, signature, .. })
        | Payload::Endorse(Endorsement { node, signature, .. })
        | Payload::Anchor(Anchor { node, signature, .. })
        | Payload::Serials(SerialsWanted { node, signature, .. }) => of_nodes(tables, [(*node, *signature)]),
        Payload::Tick
        | Payload::Expire { .. }
        | Payload::Refresh { .. }
        | Payload::Rotate { .. }
        | Payload::Scheduled { .. } => Ok(Vec::new()),
    }
}

/// The signatures of a payload that need vouchers.
///
/// # Errors
/// Inner: `bad_signature` if a signer is unknown. Outer: [`StoreFault`] when the tables cannot be read.
pub fn signatures_of_payload(
    tables: &impl Tables,
    payload: &Payload,
) -> Result<Result<Vec<Signed>, Refusal>, StoreFault> {
    split_stop(of_payload(tables, payload))
}

/// Checks that an entry has vouchers for exactly its signatures, in their order. Nobody can then make a second form of
/// it, or fill the log with vouchers.
///
/// # Errors
/// `bad_signature`.
pub fn check_entry_vouchers(scope: &VoucherScope, signatures: &[Signed], vouchers: &Vouchers) -> Result<(), Refusal> {
    let listed = BTreeSet::from_iter(vouchers.iter().flat_map(|voucher| voucher.signatures()));
    if vouchers.select(scope, signatures)? == *vouchers
        && listed == BTreeSet::from_iter(signatures.iter().map(|signed| &signed.signature))
    {
        return Ok(());
    }
    Err(unvouched("the vouchers of a change must list its own signatures, and no others"))
}

/// The vouchers of the link that created a membership version: the requester's, and those of all its endorsements.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn link_vouchers(tables: &impl Tables, version: u64) -> Result<Vouchers, StoreFault> {
    Ok(read(tables, &schema::link_vouchers(version))?.unwrap_or_default())
}

/// The stored vouchers for the signatures that these links carry.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn vouchers_of_links(tables: &impl Tables, links: &[Link]) -> Result<Vouchers, StoreFault> {
    let mut all = Vouchers::default();
    for link in links {
        let signatures = link.request.signatures.iter().map(|by| &by.signature).chain(link.heads.values());
        all.merge(&link_vouchers(tables, link.place.head.membership)?.listing(signatures));
    }
    Ok(all)
}

/// Stores the vouchers of an applied entry, if a link needs them now or may later.
pub(crate) fn keep_vouchers(
    tables: &mut Transaction<'_>,
    payload: &Payload,
    vouchers: &Vouchers,
    outcome: &Outcome,
) -> Result<(), StoreFault> {
    match (payload, outcome) {
        (Payload::Request(request), Outcome::Waiting { proposal }) if may_change_membership(request) => {
            // The same body may come again with another signature. The proposal keeps the first.
            let Some(stored) = read::<ProposalRecord>(tables, &schema::proposal(proposal))? else { return Ok(()) };
            let needed = of_requester(&stored.request, vouchers);
            if !needed.is_empty() {
                tables.put(schema::proposal_vouchers(proposal), &needed);
            }
            forget_ended_proposals(tables)
        }
        (Payload::Request(_), Outcome::MembershipChanged { version, request: changing, .. })
            if tables.get(&schema::link_vouchers(*version))?.is_none() =>
        {
            let Some(link) = read::<LinkRecord>(tables, &schema::link(*version))? else { return Ok(()) };
            let mut known: Vouchers = read(tables, &schema::proposal_vouchers(changing))?.unwrap_or_default();
            known.merge(vouchers);
            tables.put(schema::link_vouchers(*version), &of_requester(&link.request, &known));
            tables.remove(schema::proposal_vouchers(changing));
            Ok(())
        }
        (Payload::Endorse(endorsement), Outcome::Noted) => keep_endorsement(tables, endorsement, vouchers),
        _ => Ok(()),
    }
}

/// The voucher for the requester's signature, among checked ones. A link needs none for a second factor.
fn of_requester(request: &SignedRequest, vouchers: &Vouchers) -> Vouchers {
    vouchers.listing(request.signatures.iter().take(1).map(|by| &by.signature))
}

fn may_change_membership(request: &SignedRequest) -> bool {
    request.unverified_body().is_ok_and(|body| {
        matches!(
            body.action.as_action(),
            Some(
                Action::AddMember { .. }
                    | Action::RemoveMember { .. }
                    | Action::ReplaceMember { .. }
                    | Action::MoveMember { .. }
                    | Action::AddClient { .. }
                    | Action::RemoveClient { .. }
            )
        )
    })
}

fn forget_ended_proposals(tables: &mut Transaction<'_>) -> Result<(), StoreFault> {
    for (row, _) in tables.scan(schema::PROPOSAL_VOUCHERS, b"", 2 * limits::PROPOSALS)? {
        let Some(digest) = row.last_chunk().copied().map(Digest::from_bytes) else { continue };
        if tables.get(&schema::proposal(&digest))?.is_none() {
            tables.remove(row);
        }
    }
    Ok(())
}

/// Keeps one voucher for each signature that the link has, however often its signer vouches for it.
fn keep_endorsement(
    tables: &mut Transaction<'_>,
    Endorsement { version, node, signature }: &Endorsement,
    vouchers: &Vouchers,
) -> Result<(), StoreFault> {
    let Some(link) = read::<LinkRecord>(tables, &schema::link(*version))? else { return Ok(()) };
    let stored = link_vouchers(tables, *version)?;
    if link.heads.get(node) != Some(signature) || stored.iter().any(|one| one.signatures().contains(signature)) {
        return Ok(());
    }
    let mut needed = of_requester(&link.request, &stored);
    needed.merge(&stored.listing(link.heads.values()));
    needed.merge(vouchers);
    tables.put(schema::link_vouchers(*version), &needed);
    Ok(())
}
