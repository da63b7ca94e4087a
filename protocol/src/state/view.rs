//! Views of the replicated state and of a node's status, as returned to clients.

mod doctor;
pub(crate) mod due;
pub(crate) mod margins;
mod members;
mod operation;
mod safeguards;

use std::collections::BTreeMap;

use super::access::policy::KeyFacts;
use super::keys::staging;
use super::records::{self, AttemptRecord, ClientRecord, KeyRecord, OperationRecord, Scheduled, VersionRecord};
use super::{Viewer, operation_id};
use crate::base::id::{BootId, ClusterId, Epoch, KeyId, KeyVersion, Name, NodeId, RequestId, Threshold};
use crate::base::table::{StoreFault, Tables, read};
use crate::command::request::{KeyPolicy, Planned, VersionSelector};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::KeyCertificate;
use crate::format::v1::key::{Purpose, Suite};
use crate::format::v1::signing::BlameKind;
use crate::model::kind::{KeyKind, KeyOrigin};
use crate::model::lifecycle::KeyState;
use crate::model::payload::PayloadRule;

pub use self::doctor::{Check, DoctorView, Level, Spent};
pub use self::due::{Coming, Due, Warning, warnings};
pub use self::members::{DepartedView, MemberView, MembersView, members_view};
pub use self::operation::{OperationPhase, OperationView, SharesView, operation_page};
pub use self::safeguards::Safeguards;

/// A version of a key as clients see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionView {
    /// The version's number.
    pub number: KeyVersion,
    /// The version's state at the time of the view.
    pub state: KeyState,
    /// Why the version was revoked.
    pub reason: Option<String>,
    /// When the version was created.
    pub created_ms: u64,
    /// When the version expires.
    pub expires_ms: Option<u64>,
    /// The nodes assigned to hold the version's shares.
    pub roster: Vec<NodeId>,
    /// The number of holders required to use the version.
    pub threshold: Threshold,
    /// The results of recent attempts, oldest first.
    pub attempts: Vec<AttemptRecord>,
    /// The running or queued share operation.
    pub running: Option<OperationView>,
    /// The version's shares.
    pub shares: Option<SharesView>,
    /// When the erasure of the version's shares begins or began.
    pub destroy_ms: Option<u64>,
    /// The version's certificate, which the client verifies.
    pub certificate: Option<KeyCertificate>,
    /// When the next automatic rotation, or its retry, is due. [`KeyView::next_rotation_ms`] is the date to show.
    pub rotate_ms: Option<u64>,
    /// The number of serials granted so far, if the key has a use limit.
    pub uses: u64,
    /// Until when the version's signatures are accepted, if it was superseded and its key has a grace period.
    pub grace_ends_ms: Option<u64>,
}
crate::wire_struct!(VersionView {
    number,
    state,
    reason,
    created_ms,
    expires_ms,
    roster,
    threshold,
    attempts,
    running,
    shares,
    destroy_ms,
    certificate,
    rotate_ms,
    uses,
    grace_ends_ms,
});

/// A scheduled action as clients see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduledView {
    /// The scheduled action's number.
    pub number: u32,
    /// The requested time of execution, milliseconds since 1970.
    pub at_ms: u64,
    /// The action to execute.
    pub planned: Planned,
    /// The versions that the scheduled action applies to.
    pub version: VersionSelector,
    /// The client that scheduled the action; `None` if that client was removed, in which case the action is not
    /// executed.
    pub client: Option<Name>,
}
crate::wire_struct!(ScheduledView { number, at_ms, planned, version, client });

/// A key as clients see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyView {
    /// The key id: the hash of the signed request that created the key.
    pub id: KeyId,
    /// The key's name.
    pub name: Name,
    /// Only distinguishes the log key. All other keys have `Sign` here, whatever their purpose; use [`KeyView::kind`].
    pub purpose: Purpose,
    /// Always `Ed25519`, the one value of this released type. [`KeyView::kind`] gives the real suite.
    pub suite: Suite,
    /// The key's tags, which policies can read.
    pub tags: BTreeMap<String, String>,
    /// Name of the client that created the key.
    pub created_by: Name,
    /// When the key was created.
    pub created_ms: u64,
    /// The version that signs, or would if the key were not suspended.
    pub current: Option<KeyVersion>,
    /// The key's policy.
    pub policy: KeyPolicy,
    /// All versions, ascending.
    pub versions: Vec<VersionView>,
    /// The key's scheduled actions, in order of number.
    pub schedules: Vec<ScheduledView>,
}
crate::wire_struct!(KeyView {
    id,
    name,
    purpose,
    suite,
    tags,
    created_by,
    created_ms,
    current,
    policy,
    versions,
    schedules,
});

impl VersionView {
    /// Whether no share operation is running or queued, and the certificate covers the current epoch.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let certified = self.certificate.as_ref().map(|certificate| certificate.core.epoch);
        self.running.is_none() && self.shares.as_ref().is_none_or(|shares| Some(shares.epoch) <= certified)
    }
}

impl KeyView {
    /// The key's purpose and, for a signing key, its suite.
    #[must_use]
    pub fn kind(&self) -> KeyKind {
        self.id.kind()
    }
    /// Whether the key is the log key, which signs checkpoints and nothing for clients.
    #[must_use]
    pub fn is_log_key(&self) -> bool {
        self.purpose == Purpose::Checkpoint
    }
    /// What the key may sign.
    #[must_use]
    pub fn payload_rule(&self) -> PayloadRule<'_> {
        self.policy.content.decoded()
    }
    /// Whether every version [is settled](VersionView::is_settled).
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.versions.iter().all(VersionView::is_settled)
    }
    /// The version with this number.
    #[must_use]
    pub fn version(&self, number: KeyVersion) -> Option<&VersionView> {
        self.versions.iter().find(|version| version.number == number)
    }
    /// Where a version came from, by its certificate. Without one, by [`KeyId::origin_of`].
    #[must_use]
    pub fn origin_of(&self, number: KeyVersion) -> KeyOrigin {
        let certificate = self.version(number).and_then(|version| version.certificate.as_ref());
        certificate.map_or_else(|| self.id.origin_of(number), |certificate| certificate.core.origin())
    }
    /// The newest version.
    #[must_use]
    pub fn latest(&self) -> Option<&VersionView> {
        self.versions.last()
    }
    /// When a version's automatic rotation begins. `None` also while the next version is pending, since
    /// [`VersionView::rotate_ms`] then applies only if that version fails.
    #[must_use]
    pub fn next_rotation_ms(&self, version: &VersionView) -> Option<u64> {
        let is_rotating = self.latest().is_some_and(|latest| latest.state == KeyState::Pending);
        version.rotate_ms.filter(|_| !is_rotating)
    }
}

fn version_view(
    tables: &impl Tables,
    key: &KeyId,
    version: VersionRecord,
    now_ms: u64,
) -> Result<VersionView, StoreFault> {
    let running = read::<OperationRecord>(tables, &schema::operation(&operation_id(key, version.number)))?;
    let certificate = records::shown_certificate(tables, key, &version)?;
    let shares = SharesView::of(tables, &version)?;
    let expires_ms = version.expiry_ms();
    Ok(VersionView {
        number: version.number,
        state: version.state_at(now_ms),
        reason: version.reason,
        created_ms: version.created_ms,
        expires_ms,
        roster: version.roster,
        threshold: version.threshold,
        attempts: version.attempts,
        running: running.as_ref().map(OperationView::of),
        shares,
        destroy_ms: version.destruction.as_ref().map(|d| d.at_ms),
        certificate,
        rotate_ms: version.rotate_ms,
        uses: version.uses,
        grace_ends_ms: version.grace_ends_ms,
    })
}

/// A key with all of its versions.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn key_view(tables: &impl Tables, key: KeyRecord, now_ms: u64) -> Result<KeyView, StoreFault> {
    let staged = staging::version(tables, &key.id)?;
    let mut versions = Vec::new();
    for version in records::versions(tables, &key.id)? {
        let view = version_view(tables, &key.id, version, now_ms)?;
        versions.push(match staged == Some(view.number) {
            true => VersionView { state: KeyState::Pending, certificate: None, shares: None, ..view },
            false => view,
        });
    }
    let mut schedules = Vec::new();
    for Scheduled { number, at_ms, planned, version, client, .. } in key.schedules.list {
        let client = super::principals::name_of(tables, &client)?;
        schedules.push(ScheduledView { number, at_ms, planned, version, client });
    }
    Ok(KeyView {
        id: key.id,
        name: key.name,
        purpose: key.purpose,
        suite: key.suite,
        tags: key.tags,
        created_by: records::name_behind(tables, key.created_by)?,
        created_ms: key.created_ms,
        current: key.current,
        policy: key.policy,
        versions,
        schedules,
    })
}

/// The most key names that are scanned for one page.
const MAX_SCANNED: usize = 2048;

/// A page of the keys that a client may see and that have all of `tags`, ordered by name, and the cursor for the next
/// page.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn key_page(
    tables: &impl Tables,
    viewer: &Viewer<'_>,
    after: &str,
    limit: usize,
    tags: &BTreeMap<String, String>,
    now_ms: u64,
) -> Result<(Vec<KeyView>, Option<String>), StoreFault> {
    let prefixed = |name: &str| [schema::KEY_NAMES, name.as_bytes()].concat();
    let mut from = if after.is_empty() { Vec::new() } else { prefixed(after) };
    let names = viewer.key_names();
    let mut list = Vec::new();
    let mut scanned = 0;
    loop {
        // Bound the work for a client that may see few keys. Its next request continues from here.
        if scanned >= MAX_SCANNED {
            let name = from.get(1..).map(|name| String::from_utf8_lossy(name).into_owned());
            return Ok((list, name));
        }
        scanned += 256;
        let page = tables.scan(&names, &from, 256)?;
        let Some((last, _)) = page.last() else { return Ok((list, None)) };
        from.clone_from(last);
        for (_, id) in page {
            let id: KeyId = crate::base::wire::decode(&id)?;
            let Some(key) = read::<KeyRecord>(tables, &schema::key_record(&id))? else { continue };
            let wanted = tags.iter().all(|(name, value)| key.tags.get(name) == Some(value));
            if !wanted || !viewer.sees(KeyFacts::of(tables, key.clone())?)? {
                continue;
            }
            let name = key.name.as_str().to_owned();
            list.push(key_view(tables, key, now_ms)?);
            if list.len() >= limit {
                return Ok((list, Some(name)));
            }
        }
    }
}

/// A page of clients, ordered by name, and the cursor for the next page.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn client_page(
    tables: &impl Tables,
    after: &str,
    limit: usize,
) -> Result<(Vec<ClientRecord>, Option<String>), StoreFault> {
    let from = if after.is_empty() { Vec::new() } else { [schema::CLIENTS, after.as_bytes()].concat() };
    let page = tables.scan(schema::CLIENTS, &from, limit)?;
    let full = page.len() >= limit;
    let mut list: Vec<ClientRecord> = Vec::new();
    for (_, value) in page {
        list.push(crate::base::wire::decode(&value)?);
    }
    let next = list.last().filter(|_| full).map(|client| client.name.as_str().to_owned());
    Ok((list, next))
}

/// A node as the queried node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeView {
    /// The node's id.
    pub id: NodeId,
    /// The node's name.
    pub name: Name,
    /// Whether the queried node can reach this node.
    pub reachable: bool,
    /// The node's Raft role: `leader`, `follower`, `candidate`, `learner` or `unknown`.
    pub role: String,
    /// The index of the last entry that the node applied.
    pub applied_index: Option<u64>,
    /// The node's release.
    pub release: String,
    /// The id of the node's current boot.
    pub boot: Option<BootId>,
    /// The blame evidence that the queried node has against this node.
    pub blamed: Option<BlamedView>,
}
crate::wire_struct!(NodeView { id, name, reachable, role, applied_index, release, boot, blamed });

/// A summary of one node's blame evidence against another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlamedView {
    /// The number of protocol violations.
    pub count: u64,
    /// The kind of the latest violation.
    pub kind: BlameKind,
    /// When the latest violation was detected, by the queried node's clock, milliseconds since 1970.
    pub time_ms: u64,
}
crate::wire_struct!(BlamedView { count, kind, time_ms });

/// A summary of one key, in the cluster's status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyStatus {
    /// The key's name.
    pub name: Name,
    /// The current version, or the latest if there is no current one.
    pub version: KeyVersion,
    /// The version's state.
    pub state: KeyState,
    /// The number of holders required to use the version. For a `derive` version with seats that exceeds its threshold.
    pub threshold: Threshold,
    /// The nodes that hold a share.
    pub holders: Vec<NodeId>,
    /// Holders that can be reached.
    pub usable: Vec<NodeId>,
    /// Members of the roster without a share of the current epoch.
    pub stale: Vec<NodeId>,
    /// The current epoch, and the state time of its commit.
    pub epoch: Option<(Epoch, u64)>,
    /// Other epochs of which enough shares may remain to recover the key.
    pub open: Vec<Epoch>,
    /// The running or queued share operation.
    pub running: Option<OperationView>,
}
crate::wire_struct!(KeyStatus { name, version, state, threshold, holders, usable, stale, epoch, open, running });

/// The cluster as the queried node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusView {
    /// The cluster id.
    pub cluster: ClusterId,
    /// The cluster's name.
    pub name: Name,
    /// The queried node.
    pub asked: NodeId,
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// The version of the rules that `apply` follows.
    pub state_version: u32,
    /// Version of the membership.
    pub membership: u64,
    /// State time.
    pub time_ms: u64,
    /// The index of the last entry that the queried node applied.
    pub applied_index: u64,
    /// All members.
    pub nodes: Vec<NodeView>,
    /// Keys that the client may see, those with the smallest margin first; at most [`crate::limits::STATUS_KEYS`].
    pub keys: Vec<KeyStatus>,
    /// The number of keys that were counted.
    pub key_count: u64,
    /// Whether `key_count` is complete. If not, there are more keys.
    pub all_counted: bool,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
}
crate::wire_struct!(StatusView {
    cluster,
    name,
    asked,
    leader,
    state_version,
    membership,
    time_ms,
    applied_index,
    nodes,
    keys,
    key_count,
    all_counted,
    warnings,
});

/// One node's decision on a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainView {
    /// The node.
    pub node: NodeId,
    /// The request.
    pub request: RequestId,
    /// The request's client, by name if it is registered.
    pub client: String,
    /// The requested action.
    pub action: String,
    /// When the request was decided, by the node's clock.
    pub time_ms: u64,
    /// Whether the node contributed.
    pub granted: bool,
    /// The reason for the decision.
    pub reason: String,
    /// The key, version and epoch that the request concerned.
    pub key: Option<(KeyId, (KeyVersion, Epoch))>,
    /// The coordinator of the request.
    pub coordinator: NodeId,
}
crate::wire_struct!(ExplainView { node, request, client, action, time_ms, granted, reason, key, coordinator });
