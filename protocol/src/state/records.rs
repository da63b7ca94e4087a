//! Records of the replicated tables.

use std::collections::{BTreeMap, BTreeSet};

pub use super::keys::schedules::{Appointment, Scheduled, Schedules};
pub use super::shares::share_records::{AttemptRecord, Moved, OperationRecord, ReadyRecord, ShareSet, Trigger};
use crate::base::id::{ClusterId, Digest, Epoch, KeyId, KeyVersion, Name, NodeId, Threshold};
use crate::base::identity::{PublicKey, Signature};
use crate::base::table::{StoreFault, Tables, read, rows};
use crate::base::wire::encode;
use crate::command::request::{Credentials, Grant, KeyPolicy};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::{Activation, CertificateCore, KeyCertificate, Ready};
use crate::format::v1::genesis::{Genesis, Member};
use crate::format::v1::key::{Purpose, Suite};
use crate::format::v1::outcome::Outcome;
use crate::format::v5::strictness::Strictness;
pub use crate::format::{FIRST_STATE_VERSION, STATE_VERSION};
use crate::model::lifecycle::{Event, KeyState, Verdict, decide};

/// The cluster's identity, versions and state time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterRecord {
    /// The cluster id: the hash of the genesis file.
    pub cluster: ClusterId,
    /// The cluster's name.
    pub name: Name,
    /// The version of the rules that `apply` follows.
    pub state_version: u32,
    /// The membership version, which counts signed membership changes; genesis is 0.
    pub membership: u64,
    /// State time, milliseconds since 1970: the highest time of any entry so far, unless it was set back.
    pub time_ms: u64,
    /// Whether the start certificate was committed.
    pub started: bool,
    /// The Raft snapshot interval, in entries.
    pub checkpoint_entries: u64,
}
crate::wire_struct!(ClusterRecord { cluster, name, state_version, membership, time_ms, started, checkpoint_entries });

/// A registered client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientRecord {
    /// The client's name.
    pub name: Name,
    /// The client's identity.
    pub key: PublicKey,
    /// The client's role grants.
    pub grants: BTreeSet<Grant>,
    /// When the client was registered, state time.
    pub added_ms: u64,
    /// The client's second-factor credentials.
    pub credentials: Credentials,
}
crate::wire_struct!(ClientRecord { name, key, grants, added_ms, credentials });

/// A named key, apart from its versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRecord {
    /// The key id: the hash of the signed request that created the key.
    pub id: KeyId,
    /// The key's name.
    pub name: Name,
    /// Only distinguishes the log key. All other keys have `Sign` here, whatever their purpose; use [`KeyId::kind`].
    pub purpose: Purpose,
    /// Always `Ed25519`, the one value of this released type. [`KeyId::suite`] gives the real suite.
    pub suite: Suite,
    /// The key's tags, which policies can read.
    pub tags: BTreeMap<String, String>,
    /// The key that this key succeeds or accompanies. Access is decided on the parent's name.
    pub parent: Option<KeyId>,
    /// Pseudonym of the client that created the key.
    pub created_by: Name,
    /// State time of the key's creation.
    pub created_ms: u64,
    /// The version that signs, or would if the key were not suspended.
    pub current: Option<KeyVersion>,
    /// The newest version.
    pub latest: KeyVersion,
    /// The key's policy.
    pub policy: KeyPolicy,
    /// If the maximum staleness was lowered: its highest earlier value in milliseconds, and the index of the entry that
    /// lowered it.
    pub lowered: Option<(u32, u64)>,
    /// The key's scheduled actions.
    pub schedules: Schedules,
}
crate::wire_struct!(KeyRecord {
    id,
    name,
    purpose,
    suite,
    tags,
    parent,
    created_by,
    created_ms,
    current,
    latest,
    policy,
    lowered,
    schedules,
});

impl KeyRecord {
    /// The maximum staleness, in milliseconds, of a holder that is known to have applied the log up to `position`. A
    /// holder that has not applied a lowering still uses the earlier value.
    #[must_use]
    pub fn staleness_of(&self, position: u64) -> u32 {
        match self.lowered {
            Some((before, index)) if position < index => before.max(self.policy.max_staleness_ms),
            _ => self.policy.max_staleness_ms,
        }
    }
}

/// A certificate without its position in the history, which is stored in a separate row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredCertificate {
    /// The result that the holders voted for.
    pub core: CertificateCore,
    /// The READY vote of each holder.
    pub ready: BTreeMap<NodeId, Ready>,
    /// The holders' ACTIVATED signatures so far.
    pub activated: BTreeMap<NodeId, Signature>,
    /// The voters' signatures on the head so far.
    pub heads: BTreeMap<NodeId, Signature>,
}
crate::wire_struct!(StoredCertificate { core, ready, activated, heads });

/// A destruction under way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DestructionRecord {
    /// When erasing begins, state time.
    pub at_ms: u64,
    /// The previous state, which a cancellation restores.
    pub before: KeyState,
}
crate::wire_struct!(DestructionRecord { at_ms, before });

/// A version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionRecord {
    /// The version's number.
    pub number: KeyVersion,
    /// The version's state as it was last written; see [`VersionRecord::state_at`].
    pub state: KeyState,
    /// State time of the version's creation.
    pub created_ms: u64,
    /// When the version expires.
    pub expires_ms: Option<u64>,
    /// Why the version was revoked.
    pub reason: Option<String>,
    /// The nodes assigned to hold the version's shares.
    pub roster: Vec<NodeId>,
    /// The number of holders required to use the version.
    pub threshold: Threshold,
    /// The results of recent attempts, oldest first; at most [`crate::limits::ATTEMPTS_KEPT`]. See
    /// [`VersionRecord::remember`].
    pub attempts: Vec<AttemptRecord>,
    /// The highest epoch that any attempt has used.
    pub epoch: Epoch,
    /// The certificate of the current epoch.
    pub certificate: Option<StoredCertificate>,
    /// The certificate of an earlier epoch, kept until the current one is complete.
    pub retiring: Option<StoredCertificate>,
    /// The distributed shares that may still exist, by epoch, including the current one.
    pub shares: Vec<ShareSet>,
    /// Members of the roster that reported having no share of the current epoch, and the [awaited](Self::awaited)
    /// nodes.
    pub stale: BTreeSet<NodeId>,
    /// The state time at which the current epoch was committed.
    pub committed_ms: u64,
    /// When the next automatic refresh is due, state time.
    pub refresh_ms: Option<u64>,
    /// When healing last began for each node, state time.
    pub healed: BTreeMap<NodeId, u64>,
    /// When each node last withdrew a report that its share was missing, state time.
    pub found: BTreeMap<NodeId, u64>,
    /// A destruction under way or done.
    pub destruction: Option<DestructionRecord>,
    /// When the next automatic rotation is due, state time.
    pub rotate_ms: Option<u64>,
    /// When the version reaches the maximum age in its key's policy.
    pub ends_ms: Option<u64>,
    /// Until when clients accept the version's signatures. Set when it is superseded, if its key has a grace period.
    pub grace_ends_ms: Option<u64>,
    /// The number of serial numbers granted so far, if the key has a use limit.
    pub uses: u64,
}
crate::wire_struct!(VersionRecord {
    number,
    state,
    created_ms,
    expires_ms,
    reason,
    roster,
    threshold,
    attempts,
    epoch,
    certificate,
    retiring,
    shares,
    stale,
    committed_ms,
    refresh_ms,
    healed,
    found,
    destruction,
    rotate_ms,
    ends_ms,
    grace_ends_ms,
    uses,
});

impl VersionRecord {
    /// A version whose key generation has not begun.
    #[must_use]
    pub fn pending(number: KeyVersion, roster: Vec<NodeId>, threshold: Threshold, time_ms: u64) -> Self {
        Self {
            number,
            state: KeyState::Pending,
            created_ms: time_ms,
            expires_ms: None,
            reason: None,
            roster,
            threshold,
            attempts: Vec::new(),
            epoch: Epoch::FIRST,
            certificate: None,
            retiring: None,
            shares: Vec::new(),
            stale: BTreeSet::new(),
            committed_ms: time_ms,
            refresh_ms: None,
            healed: BTreeMap::new(),
            found: BTreeMap::new(),
            destruction: None,
            rotate_ms: None,
            ends_ms: None,
            grace_ends_ms: None,
            uses: 0,
        }
    }
    /// The certified description of the current epoch.
    #[must_use]
    pub fn core(&self) -> Option<&CertificateCore> {
        self.certificate.as_ref().map(|certificate| &certificate.core)
    }
    /// Whether every holder has activated the current epoch, so that earlier shares are no longer needed.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.certificate.as_ref().is_some_and(|c| c.core.holders.iter().all(|node| c.activated.contains_key(node)))
    }
    /// Whether a node may still have a share of an epoch before `below`.
    #[must_use]
    pub fn owes_erasure(&self, node: NodeId, below: Epoch) -> bool {
        self.shares.iter().any(|set| set.epoch < below && set.owing().contains(&node))
    }
    /// Records the result of an attempt. When the list is full, drops the oldest record that a later one repeats, or
    /// else the oldest, so that a daily event does not displace a rare one.
    pub fn remember(&mut self, attempt: AttemptRecord) {
        self.attempts.push(attempt);
        if self.attempts.len() > crate::base::limits::ATTEMPTS_KEPT {
            let is_repeated = |(at, known): (usize, &AttemptRecord)| {
                self.attempts.iter().skip(at + 1).any(|later| later.repeats(known))
            };
            let oldest = self.attempts.iter().enumerate().position(is_repeated).unwrap_or(0);
            self.attempts.remove(oldest);
        }
    }
    /// When the version expires: the earliest of its expiry date, its maximum age and the end of its grace period.
    #[must_use]
    pub fn expiry_ms(&self) -> Option<u64> {
        self.expires_ms.into_iter().chain(self.ends_ms).chain(self.grace_ends_ms).min()
    }
    /// The version's state at `now_ms`. Expiry takes effect without a log entry.
    #[must_use]
    pub fn state_at(&self, now_ms: u64) -> KeyState {
        let due = self.expiry_ms().is_some_and(|at| now_ms >= at);
        match decide(self.state, Event::Expire) {
            Verdict::To(state) if due => state,
            _ => self.state,
        }
    }
}

/// The stored outcome of a committed request, which makes a replay idempotent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestRecord {
    /// Digest of the request's body.
    pub digest: Digest,
    /// When the record may be removed.
    pub expires_ms: u64,
    /// The request's outcome.
    pub outcome: Outcome,
}
crate::wire_struct!(RequestRecord { digest, expires_ms, outcome });

/// The tables before the first entry.
#[must_use]
pub fn initial(genesis: &Genesis) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let strictness = Strictness::of(genesis);
    let record = ClusterRecord {
        cluster: genesis.cluster_id(),
        name: genesis.name.clone(),
        state_version: strictness.first_state_version(),
        membership: 0,
        time_ms: 0,
        started: false,
        checkpoint_entries: genesis.checkpoint_entries,
    };
    let mut tables = BTreeMap::from([(schema::cluster(), encode(&record))]);
    for (id, member) in &genesis.members {
        tables.insert(schema::member(*id), encode(member));
    }
    tables.extend(super::cluster::members::initial(genesis));
    if strictness.is_strict() {
        tables.insert(schema::strict(), encode(&super::cluster::strict::Stage::Strict));
        tables.insert(schema::settings(), encode(&BTreeSet::from([crate::model::settings::Setting::PostQuantum])));
    }
    for (name, key) in &genesis.administrators {
        let grant = Grant { role: crate::command::request::Role::Admin, keys: "*".to_owned() };
        let grants = BTreeSet::from([grant]);
        let credentials = Credentials::new();
        let client = ClientRecord { name: name.clone(), key: *key, grants, added_ms: 0, credentials };
        tables.insert(schema::client(name), encode(&client));
        tables.insert(schema::client_name(key), encode(name));
    }
    tables
}

/// The cluster's record.
///
/// # Errors
/// [`StoreFault`] when it cannot be read or is missing: it is written before the first entry.
pub fn cluster(tables: &impl Tables) -> Result<ClusterRecord, StoreFault> {
    read(tables, &schema::cluster())?.ok_or_else(|| StoreFault("the cluster's record is missing".to_owned()))
}

/// All members.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn members(tables: &impl Tables) -> Result<BTreeMap<NodeId, Member>, StoreFault> {
    let mut members = BTreeMap::new();
    for (key, value) in tables.scan(schema::MEMBERS, b"", crate::base::limits::MEMBERS)? {
        let id = match key.get(1..) {
            Some([high, low]) => NodeId::new(u16::from_be_bytes([*high, *low])),
            _ => None,
        };
        let id = id.ok_or_else(|| StoreFault("a member's key is damaged".to_owned()))?;
        members.insert(id, crate::base::wire::decode(&value)?);
    }
    Ok(members)
}

/// The holders in a version's share sets that are no longer members.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn left(tables: &impl Tables, version: &VersionRecord) -> Result<BTreeSet<NodeId>, StoreFault> {
    let mut left = BTreeSet::new();
    for node in version.shares.iter().flat_map(|set| &set.holders) {
        if tables.get(&schema::member(*node))?.is_none() {
            left.insert(*node);
        }
    }
    Ok(left)
}

/// The client with an identity.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn client_of(tables: &impl Tables, identity: &PublicKey) -> Result<Option<ClientRecord>, StoreFault> {
    match read::<Name>(tables, &schema::client_name(identity))? {
        Some(name) => read(tables, &schema::client(&name)),
        None => Ok(None),
    }
}

/// The name of the client with a [pseudonym](Name::pseudonym); the pseudonym itself once that client is removed.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn name_behind(tables: &impl Tables, pseudonym: Name) -> Result<Name, StoreFault> {
    let Ok(identity) = pseudonym.as_str().parse() else { return Ok(pseudonym) };
    Ok(super::principals::name_of(tables, &identity)?.unwrap_or(pseudonym))
}

/// The key with a name.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn key_named(tables: &impl Tables, name: &Name) -> Result<Option<KeyRecord>, StoreFault> {
    match read::<KeyId>(tables, &schema::key_name(name))? {
        Some(id) => read(tables, &schema::key_record(&id)),
        None => Ok(None),
    }
}

/// All versions of a key, ascending.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn versions(tables: &impl Tables, key: &KeyId) -> Result<Vec<VersionRecord>, StoreFault> {
    rows(tables, &schema::versions_of(key)).map(|pair| Ok(crate::base::wire::decode(&pair?.1)?)).collect()
}

/// The certificate of a version's current epoch, with its position in the history.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn certificate(
    tables: &impl Tables,
    key: &KeyId,
    version: &VersionRecord,
) -> Result<Option<KeyCertificate>, StoreFault> {
    version.certificate.as_ref().map_or(Ok(None), |stored| with_position(tables, key, version.number, stored))
}

/// The certificate that is shown to clients. After a redistribution this is the previous one, which certifies the same
/// public key, until the new one is complete.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn shown_certificate(
    tables: &impl Tables,
    key: &KeyId,
    version: &VersionRecord,
) -> Result<Option<KeyCertificate>, StoreFault> {
    match &version.retiring {
        Some(stored) => with_position(tables, key, version.number, stored),
        None => certificate(tables, key, version),
    }
}

fn with_position(
    tables: &impl Tables,
    key: &KeyId,
    version: KeyVersion,
    stored: &StoredCertificate,
) -> Result<Option<KeyCertificate>, StoreFault> {
    let place: Option<Activation> = read(tables, &schema::place(key, version, stored.core.epoch))?;
    Ok(place.map(|activation| KeyCertificate {
        core: stored.core.clone(),
        ready: stored.ready.clone(),
        activated: stored.activated.clone(),
        activation,
        heads: stored.heads.clone(),
    }))
}
