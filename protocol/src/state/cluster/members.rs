//! The membership in the replicated state: its changes, the voter sets that Raft may use, and the index of the nodes
//! whose shares are still needed.

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "tests")]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::links;
use crate::base::collect::CollectMap as _;
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion, Name, NodeId, StoreId};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::{Reader, Wire, decode, encode};
use crate::command::membership::Membership;
use crate::command::request::{Action, Command, Role};
use crate::format::schema::replicated as schema;
use crate::format::v1::genesis::{Genesis, Member, MemberRole, StartCertificate};
use crate::format::v1::outcome::Outcome;
use crate::model::change::Change;
use crate::state::handler::Execution;
use crate::state::records::{self, ClusterRecord, KeyRecord, OperationRecord, ShareSet, VersionRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, operation_id, refuse};

/// The voter sets that Raft may use: the last one that it was seen to reach, then each set requested since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterSets {
    /// The sets, oldest first. The last is the target.
    pub sets: Vec<BTreeMap<NodeId, Member>>,
}
crate::wire_struct!(VoterSets { sets });

impl VoterSets {
    /// Whether Raft was seen to reach the target set.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.sets.len() < 2
    }
    /// The node ids of each set.
    #[must_use]
    pub fn numbers(&self) -> Vec<BTreeSet<NodeId>> {
        self.sets.iter().map(|set| set.keys().copied().collect()).collect()
    }
    /// Whether a Raft configuration is allowed in the log: one of the sets, or two of them as a joint configuration.
    #[must_use]
    pub fn allows(&self, configuration: &[BTreeSet<NodeId>]) -> bool {
        let sets = self.numbers();
        match configuration {
            [one] => sets.contains(one),
            [one, other] => one != other && sets.contains(one) && sets.contains(other),
            _ => false,
        }
    }
}

/// A node that left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DepartedRecord {
    /// The name that the node had.
    pub name: Name,
    /// The node's identity key.
    pub key: PublicKey,
    /// The first membership version without the node.
    pub version: u64,
    /// The state time of the node's removal.
    pub time_ms: u64,
    /// The number of key versions that still needed the node's shares when it left. Their erasure will never be proved.
    pub leaked: u64,
}
crate::wire_struct!(DepartedRecord { name, key, version, time_ms, leaked });

/// The initial membership rows, other than those of the members themselves.
#[must_use]
pub fn initial(genesis: &Genesis) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let first = Membership::genesis(genesis);
    let sets = VoterSets { sets: vec![voting_members(&first)] };
    let mut rows =
        BTreeMap::from([(schema::voters(0), encode(&first.voters())), (schema::voter_sets(), encode(&sets))]);
    rows.extend(first.administrators.iter().map(|(name, key)| (schema::administrator(name), encode(key))));
    rows
}

fn voting_members(membership: &Membership) -> BTreeMap<NodeId, Member> {
    let voters = membership.members.iter().filter(|(_, member)| member.role == MemberRole::Voter);
    voters.map(|(id, member)| (*id, member.clone())).collect()
}

/// Reads the current membership.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn membership(tables: &impl Tables) -> Result<Membership, StoreFault> {
    Ok(Membership {
        version: records::cluster(tables)?.membership,
        members: records::members(tables)?,
        administrators: named_identities(tables, schema::ADMINISTRATORS)?,
        operators: named_identities(tables, schema::OPERATORS)?,
        departed: departed(tables)?.into_iter().map(|(id, record)| (id, record.key)).collect_map(),
    })
}

fn named_identities(tables: &impl Tables, prefix: &[u8]) -> Result<BTreeMap<Name, PublicKey>, StoreFault> {
    let mut list = BTreeMap::new();
    for (row, key) in tables.scan(prefix, b"", limits::ADMINISTRATORS)? {
        let name = row.get(1..).and_then(|name| std::str::from_utf8(name).ok()).map(Name::new);
        let name = name.ok_or_else(|| StoreFault("the row of an administrator is damaged".to_owned()))??;
        list.insert(name, decode(&key)?);
    }
    Ok(list)
}

/// All nodes that have left the cluster.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn departed(tables: &impl Tables) -> Result<BTreeMap<NodeId, DepartedRecord>, StoreFault> {
    let mut all = BTreeMap::new();
    for (row, value) in tables.scan(schema::DEPARTED, b"", usize::from(u16::MAX))? {
        all.insert(decode_node_id(&row)?, decode(&value)?);
    }
    Ok(all)
}

/// Decodes the node id that follows the prefix of a row's key.
fn decode_node_id(row: &[u8]) -> Result<NodeId, StoreFault> {
    let number = row.get(1..3).and_then(|number| number.try_into().ok()).map(u16::from_be_bytes);
    number.and_then(NodeId::new).ok_or_else(|| StoreFault("the row of a node is damaged".to_owned()))
}

/// The voters of a membership version, with their identities; `None` if that version does not exist yet.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn voters_at(tables: &impl Tables, version: u64) -> Result<Option<BTreeMap<NodeId, PublicKey>>, StoreFault> {
    read(tables, &schema::voters(version))
}

/// The voter sets that Raft may use.
///
/// # Errors
/// [`StoreFault`] when they cannot be read or are missing: they are written before the first entry.
pub fn voter_sets(tables: &impl Tables) -> Result<VoterSets, StoreFault> {
    read(tables, &schema::voter_sets())?.ok_or_else(|| StoreFault("the sets of voters are missing".to_owned()))
}

/// The id of a node's registered store. Learners listed in the genesis file have none.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn store_of(tables: &impl Tables, node: NodeId) -> Result<Option<StoreId>, StoreFault> {
    read(tables, &schema::store(node))
}

/// How many key versions need a share of a node.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn needed_shares(tables: &impl Tables, node: NodeId) -> Result<u64, StoreFault> {
    Ok(read(tables, &schema::holding_count(node))?.unwrap_or(0))
}

/// Records the store ids of the initial voters from the start certificate.
pub(crate) fn record_initial_stores(tables: &mut Transaction<'_>, certificate: &StartCertificate) {
    for answer in &certificate.answers {
        tables.put(schema::store(answer.node), &answer.store);
    }
}

const NO_CHANGE: &str = "the request does not change the membership";

/// Executes a request that changes the membership.
pub(crate) fn change(tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
    let cluster = cx.cluster;
    let Command::Action(action) = &cx.body().action else { return refuse(ErrorCode::Internal, NO_CHANGE) };
    let before = membership(tables)?;
    let Some(after) = before.after_under(Rules::of(cluster.state_version)?.membership, action)? else {
        return refuse(ErrorCode::Internal, NO_CHANGE);
    };
    if Rules::of(cluster.state_version)?.has_movable_seats {
        // No client would accept such a link.
        if !before.accepts(&cx.body().client, action) {
            let message =
                "the membership does not list this identity: use the client's new one, once its change is complete";
            return refuse(ErrorCode::PermissionDenied, message);
        }
        crate::state::access::seats::check_some_can_sign(tables, &after, None)?;
    }
    if !links::is_proved(tables, before.version)? {
        let message =
            format!("the change that made membership {} is not signed by a majority of the voters yet", before.version);
        return refuse(ErrorCode::OperationRunning, message);
    }
    update_voter_sets(tables, &before, &after, action)?;
    match action {
        Action::RemoveMember { id, lost } => remove_member(tables, cluster, &before, *id, *lost)?,
        Action::AddMember { id, member, store } => add_member(tables, *id, member, *store),
        Action::ReplaceMember { old, id, member, store, lost } => {
            remove_member(tables, cluster, &before, *old, *lost)?;
            add_member(tables, *id, member, *store);
        }
        Action::MoveMember { id, .. } => {
            if let Some(member) = after.members.get(id) {
                tables.put(schema::member(*id), member);
            }
        }
        Action::AddClient { name, key, grant } if grant.role == Role::Admin => {
            tables.put(schema::administrator(name), key);
        }
        Action::AddClient { name, key, .. } => tables.put(schema::operator(name), key),
        Action::RemoveClient { name } => {
            tables.remove(schema::administrator(name));
            tables.remove(schema::operator(name));
        }
        _ => return refuse(ErrorCode::Internal, NO_CHANGE),
    }
    tables.put(schema::voters(after.version), &after.voters());
    Ok(Change::Membership { version: after.version, request: cx.request.digest(), membership: after.digest() })
}

/// Updates the voter sets. A new set is accepted only once Raft has reached the previous one. The exception is the
/// removal of a voter that Raft does not have yet: a node that never starts would otherwise block every change.
fn update_voter_sets(
    tables: &mut Transaction<'_>,
    before: &Membership,
    after: &Membership,
    action: &Action,
) -> Result<(), Stop> {
    let old = voting_members(before);
    let new = voting_members(after);
    let mut transition = voter_sets(tables)?;
    if old.keys().eq(new.keys()) {
        // Address changes apply at once, because a wrong address may be why a voter is unreachable.
        if let Some(last) = transition.sets.last_mut().filter(|_| old != new) {
            *last = new;
            tables.put(schema::voter_sets(), &transition);
        }
        return Ok(());
    }
    let reached = transition.sets.first();
    let undoes_addition =
        matches!(action, Action::RemoveMember { id, .. } if reached.is_some_and(|reached| !reached.contains_key(id)));
    if !transition.is_settled() && !undoes_addition {
        let joining: Vec<String> = old
            .iter()
            .filter(|(id, _)| reached.is_some_and(|reached| !reached.contains_key(id)))
            .map(|(_, member)| member.name.to_string())
            .collect();
        let waits = if joining.is_empty() { "a majority of the voters".to_owned() } else { joining.join(", ") };
        let message = format!("the last change of the voters has not completed: it waits for {waits}");
        return refuse(ErrorCode::OperationRunning, message);
    }
    transition.sets.push(new);
    tables.put(schema::voter_sets(), &transition);
    Ok(())
}

fn add_member(tables: &mut Transaction<'_>, id: NodeId, member: &Member, store: StoreId) {
    tables.put(schema::member(id), member);
    tables.put(schema::store(id), &store);
}

/// Removes a member. Refuses if keys still need its shares, unless `lost` is set.
fn remove_member(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    before: &Membership,
    id: NodeId,
    lost: bool,
) -> Result<(), Stop> {
    let Some(member) = before.members.get(&id) else {
        return refuse(ErrorCode::NotFound, format!("node {id} is not a member"));
    };
    let needed = needed_shares(tables, id)?;
    if needed > 0 && !lost {
        return Err(still_needed(tables, id, member, needed)?.into());
    }
    let record = DepartedRecord {
        name: member.name.clone(),
        key: member.key,
        version: before.version.saturating_add(1),
        time_ms: cluster.time_ms,
        leaked: needed,
    };
    tables.put(schema::departed(id), &record);
    if lost && Rules::of(cluster.state_version)?.tracks_prf_holders {
        tables.put(schema::lost_member(id), &true);
    }
    tables.remove(schema::member(id));
    tables.remove(schema::store(id));
    Ok(())
}

/// The most key versions that a `still_needed` refusal lists.
pub const KEYS_NAMED: usize = 5;

/// The first key versions for which the shares of a node are needed.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn needed_versions(tables: &impl Tables, id: NodeId, limit: usize) -> Result<Vec<(Name, KeyVersion)>, StoreFault> {
    let mut versions = Vec::new();
    for (row, _) in tables.scan(&schema::holdings_of(id), b"", limit)? {
        let mut reader = Reader::new(row.get(3..).unwrap_or_default());
        let (key, version): (KeyId, KeyVersion) = Wire::take(&mut reader)?;
        versions.extend(read::<KeyRecord>(tables, &schema::key_record(&key))?.map(|key| (key.name, version)));
    }
    Ok(versions)
}

fn still_needed(tables: &impl Tables, id: NodeId, member: &Member, needed: u64) -> Result<Refusal, StoreFault> {
    let versions = needed_versions(tables, id, KEYS_NAMED)?;
    let names = Vec::from_iter(versions.iter().map(|(key, version)| format!("{key} version {version}")));
    let message = format!("{needed} key versions need the shares of `{}`, such as {}", member.name, names.join(", "));
    Ok(Refusal::new(ErrorCode::StillNeeded, message)
        .with("needed", Detail::Number(needed))
        .with("keys", Detail::List(names)))
}

/// Applies a Raft membership entry; `voters` is its voter set unless the configuration is joint. If that is the target
/// set, the earlier sets are dropped.
pub(crate) fn apply_raft_membership(
    tables: &mut Transaction<'_>,
    voters: Option<&BTreeSet<NodeId>>,
) -> Result<Outcome, StoreFault> {
    let mut transition = voter_sets(tables)?;
    let wanted = transition.sets.pop();
    match (wanted, voters) {
        (Some(wanted), Some(voters)) if !transition.sets.is_empty() && wanted.keys().eq(voters.iter()) => {
            tables.put(schema::voter_sets(), &VoterSets { sets: vec![wanted] });
            Ok(Outcome::VotersMoved { version: records::cluster(tables)?.membership })
        }
        _ => Ok(Outcome::Noted),
    }
}

/// The nodes whose shares of a version are needed: those that have not erased a share of an open epoch, and the holders
/// of the running operation.
fn needed_holders(
    tables: &impl Tables,
    version: &VersionRecord,
    running: Option<&OperationRecord>,
) -> Result<BTreeSet<NodeId>, StoreFault> {
    let left = records::left(tables, version)?;
    let open = version.shares.iter().filter(|set| !set.is_closed(|node| left.contains(&node)));
    let mut nodes: BTreeSet<NodeId> = open.flat_map(ShareSet::owing).collect();
    nodes.extend(running.iter().flat_map(|running| &running.ceremony.holders));
    Ok(nodes)
}

/// Updates the index of holders for the versions that this entry wrote.
pub(crate) fn index_holders(tables: &mut Transaction<'_>) -> Result<(), StoreFault> {
    for row in tables.written(schema::VERSIONS) {
        let mut reader = Reader::new(row.get(1..).unwrap_or_default());
        let (key, number): (KeyId, KeyVersion) = Wire::take(&mut reader)?;
        let Some(version) = read::<VersionRecord>(tables, &row)? else { continue };
        let running = read::<OperationRecord>(tables, &schema::operation(&operation_id(&key, number)))?;
        let place = schema::holders(&key, number);
        let before = read::<BTreeSet<NodeId>>(tables, &place)?.unwrap_or_default();
        let after = needed_holders(tables, &version, running.as_ref())?;
        for node in before.difference(&after) {
            tables.remove(schema::holding(*node, &key, number));
            count(tables, *node, |count| count.saturating_sub(1))?;
        }
        for node in after.difference(&before) {
            tables.put(schema::holding(*node, &key, number), &true);
            count(tables, *node, |count| count.saturating_add(1))?;
        }
        if before != after {
            tables.put(place, &after);
        }
    }
    Ok(())
}

fn count(tables: &mut Transaction<'_>, node: NodeId, change: impl FnOnce(u64) -> u64) -> Result<(), StoreFault> {
    match change(needed_shares(tables, node)?) {
        0 => tables.remove(schema::holding_count(node)),
        count => tables.put(schema::holding_count(node), &count),
    }
    Ok(())
}
