//! The report of a barrier, which a client verifies without trusting the serving node.

use std::collections::{BTreeMap, BTreeSet};

use super::position::SignedPosition;
use super::vouched::check_began;
use crate::base::collect::CollectMap as _;
use crate::base::id::{ClusterId, Digest, KeyId, KeyVersion, NodeId};
use crate::base::table::{OrderedWrites, StoreFault, Tables, read};
use crate::base::wire::{Bytes, decode, encode};
use crate::command::entry::{Entry, LogEntry, Payload};
use crate::command::membership::{Endorsement, Followed, endorsers};
use crate::command::request::{Action, AsCommand as _, Command, SignedRequest, VerifiedRequest};
use crate::command::vouched::VouchedEntry;
use crate::crypto::merkle::Leaf;
use crate::format::schema::replicated as schema;
use crate::format::v1::outcome::Outcome;
use crate::model::electorate::{self, Electorate, Enforced};
use crate::model::lifecycle::{Event, KeyState, Verdict, decide};
use crate::state::audit::history;
use crate::state::cluster::links::LinkRecord;
use crate::state::keys::controls::Controls;
use crate::state::keys::earlier;
use crate::state::records::{self, ClientRecord, KeyRecord, VersionRecord};

/// The level at which a withdrawal is enforced, with the evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The index of the entry that withdrew the permission.
    pub index: u64,
    /// The result of the barrier, as claimed by the serving node.
    pub enforced: Enforced,
    /// Positions at or above the index, ascending by node.
    pub positions: Vec<SignedPosition>,
    /// The affected holders. The client cannot verify this.
    pub holders: BTreeSet<NodeId>,
    /// The staleness bound that was waited out for missing holders, in milliseconds. The client cannot verify this.
    pub staleness_ms: u64,
    /// Proves that the entry is in the history of every node in `positions`. `None` if there are no positions.
    pub place: Option<Place>,
    /// For a rotation, whose activation entry withdrew the permission: the inclusion proofs of the request's own,
    /// earlier entry.
    pub began: Option<Place>,
    /// Signed heads of membership links, for former voter sets of which too few are in `positions`.
    pub endorsements: Vec<Endorsement>,
}
crate::wire_struct!(Report { index, enforced, positions, holders, staleness_ms, place, began, endorsements });

/// Inclusion proofs of an entry in the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// Time of the entry; 0 for the activation of a version, whose certificate has the rest.
    pub time_ms: u64,
    /// The hash of the entry's writes, in key order.
    pub writes: Digest,
    /// For each applied index among the positions, the inclusion path (leaf first) in the tree that ends at that index.
    pub paths: BTreeMap<u64, Vec<Digest>>,
}
crate::wire_struct!(Place { time_ms, writes, paths });

impl Place {
    /// Whether the history of a position has this leaf at `index`.
    pub(super) fn proves(&self, leaf: &Digest, index: u64, signed: &SignedPosition) -> bool {
        let applied = signed.position.applied;
        let path = self.paths.get(&applied).zip(applied.checked_add(1));
        path.is_some_and(|(path, size)| history::includes(leaf, index, size, path, &signed.position.head))
    }
}

/// The data of an applied entry that is needed to build its [`Place`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placed {
    /// Digest of the body of the request.
    pub request: Digest,
    /// Index of the entry.
    pub index: u64,
    /// Time of the entry.
    pub time_ms: u64,
    /// The hash of the entry's writes, in key order.
    pub writes: Digest,
}

impl Placed {
    /// Returns `None` unless the entry is a request that withdraws a permission. A repeat of an earlier request
    /// withdraws nothing itself: it qualifies only if `tables`, to which it is applied, show that the permission has
    /// not been restored since.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn of(
        cluster: &ClusterId,
        tables: &impl Tables,
        index: u64,
        entry: &[u8],
        outcome: &Outcome,
        writes: &OrderedWrites,
    ) -> Result<Option<Self>, StoreFault> {
        let found = Self::from_entry(cluster, index, entry, outcome, writes);
        let Some((placed, request)) = found else { return Ok(None) };
        let body = request.body();
        // The write may also be a deletion of that row, when an expired request is submitted again.
        let is_first = writes.get(&schema::request(&body.client, &body.request_id)).is_some_and(Option::is_some);
        Ok((is_first || is_still_withdrawn(tables, body.action.as_action(), outcome)?).then_some(placed))
    }

    /// Decodes an entry that needs a barrier, and checks the result against the leaf that it wrote.
    fn from_entry(
        cluster: &ClusterId,
        index: u64,
        entry: &[u8],
        outcome: &Outcome,
        writes: &OrderedWrites,
    ) -> Option<(Self, VerifiedRequest<Command>)> {
        let hash = match outcome {
            Outcome::KeyChanged { .. }
            | Outcome::PolicyChanged { .. }
            | Outcome::ClientChanged { .. }
            | Outcome::AccessChanged { .. }
            | Outcome::CeremonyClosed { .. }
            // A rotation, whose activation comes later.
            | Outcome::Generating { .. } => hash_of(writes),
            Outcome::MembershipChanged { version, .. } => hash_of_change(writes, *version)?,
            _ => return None,
        };
        let decoded = decode::<VouchedEntry>(entry).ok()?.entry;
        let Entry { time_ms, payload: Payload::Request(request) } = decoded else { return None };
        let verified = request.verify_command(cluster).ok()?;
        if !outcome.needs_barrier(&verified.body().action) {
            return None;
        }
        let placed = Self { request: verified.digest(), index, time_ms, writes: hash };
        let leaf = encode(&placed.leaf(LogEntry::Normal(entry).digest(), outcome).hash());
        let same = writes.get(&schema::tree(0, index)).is_some_and(|written| written.as_ref() == Some(&leaf));
        same.then_some((placed, verified))
    }

    fn leaf(&self, entry: Digest, outcome: &Outcome) -> Leaf {
        Leaf { index: self.index, entry, outcome: outcome.digest(), writes: self.writes }
    }

    /// Builds the inclusion proofs for these applied indices, or `None` if the tables do not reach that far.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn place(
        &self,
        tables: &impl Tables,
        applied: impl IntoIterator<Item = u64>,
    ) -> Result<Option<Place>, StoreFault> {
        let mut paths = BTreeMap::new();
        for index in applied {
            let Some(size) = index.checked_add(1) else { return Ok(None) };
            let Some(path) = history::path(tables, self.index, size)? else { return Ok(None) };
            paths.insert(index, path);
        }
        Ok(Some(Place { time_ms: self.time_ms, writes: self.writes, paths }))
    }
}

/// Whether the permission that a request withdrew with this outcome has not been restored.
fn is_still_withdrawn(tables: &impl Tables, action: Option<&Action>, outcome: &Outcome) -> Result<bool, StoreFault> {
    match outcome {
        Outcome::PolicyChanged { key } => {
            let key: Option<KeyRecord> = read(tables, &schema::key_record(key))?;
            Ok(key.is_some_and(
                |key| matches!(action, Some(Action::SetKeyPolicy { policy }) if policy.content == key.policy.content),
            ))
        }
        Outcome::KeyChanged { key, versions } => {
            let changed = Vec::from_iter(versions.iter().map(|(number, _)| *number));
            if key.purpose().protects_data() {
                is_still_closed(tables, action, key, &changed)
            } else {
                is_still_unable_to_sign(tables, key, &changed)
            }
        }
        Outcome::ClientChanged { name } => {
            let client: Option<ClientRecord> = read(tables, &schema::client(name))?;
            Ok(client.is_none_or(|client| lacks_removed_credential(&client, action)))
        }
        // Any later policy may have restored it.
        Outcome::AccessChanged { .. } => Ok(false),
        _ => Ok(true),
    }
}

/// Whether none of the affected versions of a key that protects data opens ciphertexts again.
fn is_still_closed(
    tables: &impl Tables,
    action: Option<&Action>,
    key: &KeyId,
    changed: &[KeyVersion],
) -> Result<bool, StoreFault> {
    let records = records::versions(tables, key)?;
    let controls = Controls::of(tables, key)?;
    // A suspension covers the whole key, and a revoked version may have been reopened.
    let is_suspension = matches!(action, Some(Action::SuspendKey));
    let mut affected = records.iter().filter(|record| is_suspension || changed.contains(&record.number));
    Ok(!affected.any(|record| controls.opens(record)))
}

/// Whether none of the changed versions of a signing key signs again, by its state or as an earlier version.
fn is_still_unable_to_sign(tables: &impl Tables, key: &KeyId, changed: &[KeyVersion]) -> Result<bool, StoreFault> {
    for version in changed {
        let record: Option<VersionRecord> = read(tables, &schema::version(key, *version))?;
        if record.is_none_or(|record| decide(record.state, Event::Sign) != Verdict::No) {
            return Ok(false);
        }
    }
    let covered = earlier::covered(tables, key)?;
    Ok(!covered.iter().any(|record| record.state == KeyState::Rotated && changed.contains(&record.number)))
}

/// Whether the action removed a credential that the client has not been given again.
fn lacks_removed_credential(client: &ClientRecord, action: Option<&Action>) -> bool {
    matches!(action, Some(Action::RemoveCredential { key, .. }) if !client.credentials.contains_key(key))
}

/// The hash of an entry's writes as its leaf has it: in key order, and without the writes to the history itself.
fn hash_of(writes: &OrderedWrites) -> Digest {
    use sha2::{Digest as _, Sha256};
    let list: BTreeMap<Bytes, Option<Bytes>> = writes
        .iter()
        .filter(|(key, _)| !is_history_row(key))
        .map(|(key, value)| (Bytes(key.clone()), value.clone().map(Bytes)))
        .collect();
    Digest::from_bytes(Sha256::digest(encode(&list)).into())
}

/// Whether a row belongs to the tables that store the history.
fn is_history_row(key: &[u8]) -> bool {
    [schema::TREE, schema::ROOTS, schema::PLACES].iter().any(|table| key.starts_with(table))
}

/// The hash of a membership change's writes, read from its link record. It cannot be recomputed from `writes`, because
/// that record is completed only after the leaf.
fn hash_of_change(writes: &OrderedWrites, version: u64) -> Option<Digest> {
    let link: LinkRecord = decode(writes.get(&schema::link(version))?.as_ref()?).ok()?;
    link.place.map(|place| place.writes)
}

/// Which entry a report must be about.
#[derive(Debug, Clone, Copy)]
pub enum Claim<'a> {
    /// This request, with this outcome, at the index that the reply names.
    Request(&'a SignedRequest, &'a Outcome, u64),
    /// An entry that a certificate proves.
    Leaf(Leaf),
}

impl Claim<'_> {
    /// The leaf that the history must hold for the claimed entry. Not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn leaf(&self, place: &Place) -> Leaf {
        match self {
            Self::Request(request, outcome, index) => {
                let payload = Payload::Request(SignedRequest::clone(request));
                let entry = encode(&Entry { time_ms: place.time_ms, payload });
                let entry = LogEntry::Normal(&entry).digest();
                Leaf { index: *index, entry, outcome: outcome.digest(), writes: place.writes }
            }
            Self::Leaf(leaf) => *leaf,
        }
    }
    const fn index(&self) -> u64 {
        match self {
            Self::Request(_, _, index) => *index,
            Self::Leaf(leaf) => leaf.index,
        }
    }
}

/// What a report is verified against.
#[derive(Debug, Clone, Copy)]
pub struct Expected<'a> {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's chain of memberships, as far as it has been verified.
    pub followed: &'a Followed,
    /// The entry that withdrew the permission.
    pub claim: Claim<'a>,
}

/// A verified report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checked {
    /// The level at which the withdrawal is enforced.
    pub enforced: Enforced,
    /// Voters and holders that did not confirm.
    pub missing: BTreeSet<NodeId>,
    /// Index of the entry.
    pub index: u64,
}

impl Report {
    /// The report of a node that cannot tell what the entry at `index` withdrew. Not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub const fn unenforced(index: u64) -> Self {
        Self {
            index,
            enforced: Enforced::No,
            positions: Vec::new(),
            holders: BTreeSet::new(),
            staleness_ms: 0,
            place: None,
            began: None,
            endorsements: Vec::new(),
        }
    }

    /// Verifies everything except the wait and the list of holders, for which the serving node is trusted.
    ///
    /// # Errors
    /// A description of the failure, phrased to follow "a report of a barrier".
    pub fn check(&self, expected: &Expected<'_>) -> Result<Checked, String> {
        if self.index != expected.claim.index() {
            return Err(format!("for index {} instead of {}", self.index, expected.claim.index()));
        }
        let confirmed = self.check_positions(expected)?;
        if !self.positions.is_empty() {
            self.check_leaf(&expected.claim, self.place.as_ref())?;
        }
        let electorates = self.electorates(expected);
        let has_confirmed = |node: NodeId| confirmed.contains(&node);
        if self.enforced > electorate::level(&electorates, has_confirmed) {
            let missing = electorate::missing(&electorates, has_confirmed).len();
            return Err(format!("that says `{}` where {missing} voters are missing", self.enforced.name()));
        }
        let mut missing: BTreeSet<NodeId> = self.holders.iter().copied().filter(|node| !has_confirmed(*node)).collect();
        if let Some((newest, former)) = electorates.split_last() {
            missing.extend(newest.missing(has_confirmed));
            for short in former.iter().filter(|electorate| electorate.level(has_confirmed) < Enforced::Byzantine) {
                missing.extend(short.missing(has_confirmed).chain(short.lessees_missing(has_confirmed)));
            }
        }
        Ok(Checked { enforced: self.enforced, missing, index: self.index })
    }

    /// Checks that every position is signed by a distinct member that has applied the entry. Returns those members.
    fn check_positions(&self, expected: &Expected<'_>) -> Result<BTreeSet<NodeId>, String> {
        let mut confirmed = BTreeSet::new();
        for signed in &self.positions {
            let node = signed.position.node;
            // Former members count too, for the voter sets that they belonged to.
            let member = expected
                .followed
                .member(node)
                .ok_or_else(|| format!("with a position of node {node}, which is not a member"))?;
            if !signed.verifies(&member.key, &expected.cluster) {
                return Err(format!("with a position that {} did not sign", member.name));
            }
            if signed.position.applied < self.index || !confirmed.insert(node) {
                return Err(format!("with a position of {} that confirms nothing", member.name));
            }
        }
        Ok(confirmed)
    }

    /// The voter sets that could grant a lease on state without the entry: those of every membership version that began
    /// before it.
    fn electorates(&self, expected: &Expected<'_>) -> Vec<Electorate> {
        let followed = expected.followed;
        let before = |end: u64| followed.links().iter().take_while(|link| link.place.head.index < end).count();
        let versions = (0..).zip(1..).take(before(self.index).saturating_add(1));
        let stayed = followed.at(before(self.index.saturating_add(1)) as u64);
        let electorate = |(version, next): (u64, u64)| {
            let then = followed.at(version)?;
            let stayed = stayed?;
            let members = then.members.iter().map(|(node, member)| (*node, member.key)).collect_map();
            let lessees = members.keys().copied().filter(|node| stayed.members.contains_key(node)).collect();
            let voters = then.voters().into_keys().collect();
            let mut electorate = Electorate { voters, lessees, passed: BTreeSet::new() };
            if let Some(link) = followed.links().get(usize::try_from(version).ok()?) {
                let endorsed = self.endorsements.iter().filter(|endorsement| endorsement.version == next);
                let endorsed = endorsed.map(|endorsement| (endorsement.node, endorsement.signature)).collect_map();
                electorate.passed = endorsers(&expected.cluster, &members, &link.place.head, &endorsed);
                electorate.passed.extend(link.heads.keys());
            }
            Some(electorate)
        };
        versions.filter_map(electorate).collect()
    }

    /// Checks that this request began the rotation, with this outcome, at the index in the reply. Otherwise an earlier
    /// version could be passed off as its result. Call it in addition to [`Self::check`].
    ///
    /// # Errors
    /// A description of the failure, phrased to follow "a report of a barrier".
    pub fn check_began(&self, request: &SignedRequest, outcome: &Outcome, index: u64) -> Result<(), String> {
        check_began(self, &Claim::Request(request, outcome, index))
    }

    /// Checks that the entry is in the history of every signer. A position in another history confirms nothing.
    pub(super) fn check_leaf(&self, claim: &Claim<'_>, place: Option<&Place>) -> Result<(), String> {
        let place = place.ok_or("without an inclusion proof")?;
        let leaf = claim.leaf(place).hash();
        if self.positions.iter().all(|signed| place.proves(&leaf, claim.index(), signed)) {
            return Ok(());
        }
        Err("whose voters do not have this change, with this outcome, in their history".to_owned())
    }
}
