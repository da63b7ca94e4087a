//! Membership links in the replicated state. A link consists of the signed request for a change, its position in the
//! history, and signatures on the head at that position.
//!
//! Signatures from a majority of the previous voters prove the change. Signatures from a barrier quorum of them, or
//! from all remaining members, also show that no lease under the previous voters is left.

use std::collections::{BTreeMap, BTreeSet};

use super::members::{departed, voters_at};
use crate::base::error::ErrorCode;
use crate::base::id::NodeId;
use crate::base::identity::{Domain, PublicKey, Signature};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::encode;
use crate::command::membership::{Endorsement, Link, is_majority};
use crate::command::request::SignedRequest;
use crate::crypto::merkle::Head;
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::Activation;
use crate::format::v1::genesis::Member;
use crate::format::v1::outcome::Outcome;
use crate::model::electorate::{Electorate, Enforced, Quorums};
use crate::state::records::{self, ClusterRecord};
use crate::state::{Stop, refuse};

/// A membership change and the part of its proof that has been collected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkRecord {
    /// The signed request for the change.
    pub request: SignedRequest,
    /// The position of the change in the history; written right after its leaf.
    pub place: Option<Activation>,
    /// Signatures on that head by previous voters and by other members. Collection stops at a barrier quorum of the
    /// previous voters.
    pub heads: BTreeMap<NodeId, Signature>,
}
crate::wire_struct!(LinkRecord { request, place, heads });

/// The membership version right after the entry at `index`.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn version_at(tables: &impl Tables, index: u64) -> Result<u64, StoreFault> {
    let mut version = records::cluster(tables)?.membership;
    while version > 0 {
        let link = read::<LinkRecord>(tables, &schema::link(version))?;
        if link.and_then(|link| link.place).is_none_or(|place| place.head.index <= index) {
            break;
        }
        version -= 1;
    }
    Ok(version)
}

/// The voters before the change that created `version`; `None` for genesis, or if the preceding version does not exist
/// yet.
fn voters_before(tables: &impl Tables, version: u64) -> Result<Option<BTreeMap<NodeId, PublicKey>>, StoreFault> {
    Ok(version.checked_sub(1).map(|before| voters_at(tables, before)).transpose()?.flatten())
}

/// How many of these voters signed the head of a link.
fn signed(voters: &BTreeMap<NodeId, PublicKey>, heads: &BTreeMap<NodeId, Signature>) -> usize {
    heads.keys().filter(|node| voters.contains_key(node)).count()
}

/// Whether a majority of the previous voters signed the head of a link, so that third parties can verify it.
fn is_complete(tables: &impl Tables, version: u64, link: &LinkRecord) -> Result<bool, StoreFault> {
    let before = voters_before(tables, version)?;
    Ok(link.place.is_some() && before.is_some_and(|voters| is_majority(signed(&voters, &link.heads), voters.len())))
}

/// Whether the change that created a version has a complete link. Genesis needs none.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn is_proved(tables: &impl Tables, version: u64) -> Result<bool, StoreFault> {
    match read::<LinkRecord>(tables, &schema::link(version))? {
        Some(link) => is_complete(tables, version, &link),
        None => Ok(version == 0),
    }
}

/// Complete links after a version, at most `limit`.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn links_after(tables: &impl Tables, version: u64, limit: usize) -> Result<Vec<Link>, StoreFault> {
    let mut links = Vec::new();
    let mut next = version;
    while links.len() < limit {
        next = next.saturating_add(1);
        let Some(record) = read::<LinkRecord>(tables, &schema::link(next))? else { break };
        if !is_complete(tables, next, &record)? {
            break;
        }
        let LinkRecord { request, place: Some(place), mut heads } = record else { break };
        // A verifier of the chain needs only the signatures of the previous voters.
        let voters = voters_before(tables, next)?.unwrap_or_default();
        heads.retain(|node, _| voters.contains_key(node));
        links.push(Link { request, place, heads });
    }
    Ok(links)
}

/// The versions whose link lacks a barrier quorum of signatures. A node that has not seen such a change may still hold
/// a lease under the previous voters.
fn open_links(tables: &impl Tables) -> Result<BTreeSet<u64>, StoreFault> {
    Ok(read(tables, &schema::open_links())?.unwrap_or_default())
}

/// The electorates that could grant a lease on state that lacks the entry at `index`.
///
/// The last is that of the voters right before the entry. It is preceded by the previous voters of each earlier open
/// link, unless all remaining members have signed that link.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn electorates(tables: &impl Tables, index: u64) -> Result<Vec<Electorate>, StoreFault> {
    let last = version_at(tables, index.saturating_sub(1))?;
    let former = open_links(tables)?.into_iter().filter_map(|version| version.checked_sub(1));
    let lessees = lessees(tables, index)?;
    let mut list = Vec::new();
    for version in former.filter(|version| *version < last) {
        let electorate = electorate(tables, version, &lessees)?;
        if electorate.level(|_| false) < Enforced::Byzantine {
            list.push(electorate);
        }
    }
    list.push(electorate(tables, last, &lessees)?);
    Ok(list)
}

/// The nodes that may hold a lease, and that a barrier for the entry at `index` may therefore have to wait for: the
/// members right after that entry, including those that left later, and all that joined since. This covers every member
/// known to a client that has followed the links up to that entry or beyond.
fn lessees(tables: &impl Tables, index: u64) -> Result<BTreeSet<NodeId>, StoreFault> {
    let version = version_at(tables, index)?;
    let left = departed(tables)?.into_iter().filter(|(_, gone)| gone.version > version).map(|(node, _)| node);
    Ok(records::members(tables)?.into_keys().chain(left).collect())
}

fn electorate(tables: &impl Tables, version: u64, lessees: &BTreeSet<NodeId>) -> Result<Electorate, StoreFault> {
    let voters = voters_at(tables, version)?.unwrap_or_default().into_keys().collect();
    let ended = read::<LinkRecord>(tables, &schema::link(version.saturating_add(1)))?;
    let passed = ended.into_iter().flat_map(|link| link.heads.into_keys()).collect();
    Ok(Electorate { voters, lessees: lessees.clone(), passed })
}

/// The endorsements that a barrier for the entry at `index` needs in addition to the positions of the `confirmed`
/// nodes. They show that no node that lacks the entry still holds a lease under an earlier voter set.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn endorsements_beside(
    tables: &impl Tables,
    index: u64,
    confirmed: &BTreeSet<NodeId>,
) -> Result<Vec<Endorsement>, StoreFault> {
    let mut list = Vec::new();
    let lessees = lessees(tables, index)?;
    for version in 0..=version_at(tables, index.saturating_sub(1))? {
        let electorate = electorate(tables, version, &lessees)?;
        let alone = Electorate { passed: BTreeSet::new(), ..electorate };
        if alone.level(|node| confirmed.contains(&node)) == Enforced::Byzantine {
            continue;
        }
        let version = version.saturating_add(1);
        let link = read::<LinkRecord>(tables, &schema::link(version))?;
        let heads = link.into_iter().flat_map(|link| link.heads);
        list.extend(heads.map(|(node, signature)| Endorsement { version, node, signature }));
    }
    Ok(list)
}

/// Opens the link of a membership change with its request. This write is covered by the entry's leaf.
pub(crate) fn begin_link(
    tables: &mut Transaction<'_>,
    version: u64,
    request: &SignedRequest,
) -> Result<(), StoreFault> {
    let link = LinkRecord { request: request.clone(), place: None, heads: BTreeMap::new() };
    tables.put(schema::link(version), &link);
    let mut open = open_links(tables)?;
    open.insert(version);
    tables.put(schema::open_links(), &open);
    Ok(())
}

/// Records the position of a change, right after its leaf. A replayed request keeps the original position.
pub(crate) fn place_link(tables: &mut Transaction<'_>, version: u64, place: Activation) -> Result<(), StoreFault> {
    let key = schema::link(version);
    if let Some(link) = read::<LinkRecord>(tables, &key)?.filter(|link| link.place.is_none()) {
        tables.put(key, &LinkRecord { place: Some(place), ..link });
    }
    Ok(())
}

/// The identity key of a node that may endorse a link: one of the previous `voters`, or a current member.
fn endorser(
    tables: &impl Tables,
    voters: &BTreeMap<NodeId, PublicKey>,
    node: NodeId,
) -> Result<Option<PublicKey>, StoreFault> {
    match voters.get(&node) {
        Some(key) => Ok(Some(*key)),
        None => Ok(read::<Member>(tables, &schema::member(node))?.map(|member| member.key)),
    }
}

/// Verifies and records a signature on the head of a link.
pub(crate) fn endorse(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    endorsement: &Endorsement,
) -> Result<Outcome, Stop> {
    let Endorsement { version, node, signature } = endorsement;
    let link = read::<LinkRecord>(tables, &schema::link(*version))?;
    let (Some(LinkRecord { request, place: Some(place), mut heads }), Some(voters)) =
        (link, voters_before(tables, *version)?)
    else {
        return refuse(ErrorCode::NotFound, "the endorsement is for an unknown membership change");
    };
    // A link that has a barrier quorum needs no more signatures.
    let mut open = open_links(tables)?;
    if !open.contains(version) {
        return Ok(Outcome::Noted);
    }
    let payload = encode(&place.head);
    let key = endorser(tables, &voters, *node)?;
    if !key.is_some_and(|key| key.verifies(Domain::Head, &cluster.cluster, &payload, signature)) {
        return refuse(ErrorCode::BadSignature, format!("the endorsement of node {node} does not verify"));
    }
    heads.insert(*node, *signature);
    if signed(&voters, &heads) >= Quorums::of(voters.len()).barrier {
        open.remove(version);
        tables.put(schema::open_links(), &open);
    }
    tables.put(schema::link(*version), &LinkRecord { request, place: Some(place), heads });
    Ok(Outcome::Noted)
}

/// The heads of open links that a node has yet to sign, as a previous voter or as a member. Each comes with the
/// membership version that its change created, in ascending order.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn owed_endorsements(tables: &impl Tables, node: NodeId) -> Result<Vec<(u64, Head)>, StoreFault> {
    let mut owed = Vec::new();
    for version in open_links(tables)? {
        let Some(link) = read::<LinkRecord>(tables, &schema::link(version))? else { continue };
        let voters = voters_before(tables, version)?.unwrap_or_default();
        if !link.heads.contains_key(&node) && endorser(tables, &voters, node)?.is_some() {
            owed.extend(link.place.map(|place| (version, place.head)));
        }
    }
    Ok(owed)
}
