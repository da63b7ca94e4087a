//! `status`.

use serde::Serialize;
use symbolon_client::{Client, Health, now_ms};
use symbolon_protocol::fresh::LeaseView;
use symbolon_protocol::internal::seats::WriteMargin;
use symbolon_protocol::readiness::ProblemView;
use symbolon_protocol::state::view::{self, NodeView};
use symbolon_protocol::wire::encode;

use crate::cli::common::names::node_names;
use crate::cli::common::parse::rfc3339;
use crate::cli::keys::json::Operation;

/// `status`.
#[derive(Debug, Serialize)]
pub(crate) struct Status {
    pub(crate) cluster_id: String,
    /// Name of the cluster.
    pub(crate) cluster: String,
    pub(crate) leader: Option<String>,
    pub(crate) state_version: u32,
    /// Whether every signature needs an ML-DSA voucher. It follows from the genesis file.
    pub(crate) strict: bool,
    pub(crate) membership: u64,
    /// The node that answered; everything here is its word.
    pub(crate) asked: String,
    pub(crate) applied_index: u64,
    /// State time.
    pub(crate) time: String,
    pub(crate) nodes: Vec<NodeStatus>,
    /// The keys with the smallest margin first, at most 100; `key list` shows them all.
    pub(crate) keys: Vec<KeyStatus>,
    /// How many there are.
    pub(crate) key_count: u64,
    /// Whether all were counted; else there are more.
    pub(crate) all_counted: bool,
    pub(crate) lease: Lease,
    pub(crate) warnings: Vec<String>,
    /// The codes of the causes for which the asked node is not ready; `warnings` describes them.
    pub(crate) not_ready: Vec<String>,
    /// The health conditions that hold, root causes first.
    problems: Vec<Problem>,
}

/// A health condition that holds.
#[derive(Debug, Serialize)]
struct Problem {
    condition: String,
    impact: &'static str,
    /// The node that it concerns.
    node: Option<String>,
    /// The first few keys that it concerns.
    keys: Vec<String>,
    detail: String,
    advice: String,
}

impl Problem {
    fn new(client: &Client, problem: &ProblemView) -> Self {
        Self {
            condition: problem.code.clone(),
            impact: problem.impact.name(),
            node: problem.node.map(|node| client.node_name(node)),
            keys: problem.keys.iter().map(ToString::to_string).collect(),
            detail: problem.detail.clone(),
            advice: problem.advice.clone(),
        }
    }
}

/// Whether the asked node knows its state to be current, by its word.
#[derive(Debug, Serialize)]
pub(crate) struct Lease {
    /// Whether it gives shares; null for a node that holds none.
    pub(crate) fresh: Option<bool>,
    /// Age of its evidence.
    pub(crate) age_milliseconds: Option<u64>,
    /// Voters whose answers it counts.
    pub(crate) counted: Vec<String>,
    /// How many are needed.
    pub(crate) needed: u32,
    /// The voters that equivocated, by signing two different history roots for one index.
    equivocations: Vec<Equivocation>,
}

/// A voter that equivocated, by signing two different history roots for one index.
#[derive(Debug, Serialize)]
struct Equivocation {
    node: String,
    /// Index for which it signed two heads.
    index: u64,
    /// The two signed positions, hexadecimal; anybody can check them.
    proof: String,
}

impl Lease {
    fn new(client: &Client, lease: &LeaseView) -> Self {
        let equivocations = lease.equivocations.iter().map(|proof| Equivocation {
            node: client.node_name(proof.node()),
            index: proof.index(),
            proof: hex::encode(encode(proof)),
        });
        Self {
            fresh: lease.staleness_ms.map(|_| lease.fresh),
            age_milliseconds: lease.age_ms,
            counted: lease.counted.iter().map(|node| client.node_name(*node)).collect(),
            needed: lease.needed,
            equivocations: equivocations.collect(),
        }
    }
}

/// A node in the status.
#[derive(Debug, Serialize)]
pub(crate) struct NodeStatus {
    pub(crate) name: String,
    pub(crate) reachable: bool,
    /// `leader`, `follower`, `candidate`, `learner` or `unknown`.
    pub(crate) role: String,
    pub(crate) applied_index: Option<u64>,
    /// The node's release.
    pub(crate) version: String,
    /// What the asked node can prove against it.
    pub(crate) blamed: Option<Blamed>,
}

/// What one node can prove against another.
#[derive(Debug, Serialize)]
pub(crate) struct Blamed {
    /// How often it broke the signing protocol.
    pub(crate) count: u64,
    /// How, the last time: `bad_share`, `split_view` or `bad_commitment`.
    pub(crate) kind: &'static str,
    /// When that was found.
    pub(crate) time: String,
}

/// A key in the status.
#[derive(Debug, Serialize)]
pub(crate) struct KeyStatus {
    pub(crate) name: String,
    pub(crate) version: u32,
    pub(crate) state: &'static str,
    pub(crate) threshold: usize,
    /// How many hold a share; elsewhere `holders` are names.
    pub(crate) holders: usize,
    /// How many of them can be reached.
    pub(crate) usable: usize,
    /// How many more of them may be lost before the key does not sign; negative when it does not.
    pub(crate) margin: i64,
    /// How many holders the current version needs to encrypt. Absent unless that is more than it needs to decrypt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) needed_to_write: Option<u8>,
    /// The margin for that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) write_margin: Option<i64>,
    /// Who they are.
    pub(crate) holder_names: Vec<String>,
    /// Who of them can be reached.
    pub(crate) usable_names: Vec<String>,
    /// Of the shares; null before there are any, as is what follows from it.
    pub(crate) epoch: Option<u32>,
    /// When they were made.
    pub(crate) shares_made: Option<String>,
    /// How old they are, by the later of state time and this machine's clock.
    pub(crate) shares_age_seconds: Option<u64>,
    /// Members of the roster that have none.
    pub(crate) stale_names: Vec<String>,
    /// Earlier epochs of which so many shares may be left that they are the key.
    pub(crate) open_epochs: Vec<u32>,
    /// The share operation that runs.
    pub(crate) running: Option<Operation>,
}

impl Status {
    pub(crate) fn new(client: &Client, health: &Health) -> Self {
        let Health { status, lease, problems, .. } = health;
        let now = status.time_ms.max(now_ms());
        Self {
            cluster_id: status.cluster.to_string(),
            strict: client.trust().strictness().is_strict(),
            cluster: status.name.to_string(),
            leader: status.leader.map(|node| client.node_name(node)),
            state_version: status.state_version,
            membership: status.membership,
            asked: client.node_name(status.asked),
            applied_index: status.applied_index,
            time: rfc3339(status.time_ms),
            nodes: status.nodes.iter().map(NodeStatus::from).collect(),
            keys: status
                .keys
                .iter()
                .map(|key| KeyStatus::new(client, key, health.write_margins.get(&key.name).copied(), now))
                .collect(),
            key_count: status.key_count,
            all_counted: status.all_counted,
            lease: Lease::new(client, lease),
            warnings: status.warnings.clone(),
            not_ready: health.causes().into_iter().map(|cause| cause.code).collect(),
            problems: problems.iter().map(|problem| Problem::new(client, problem)).collect(),
        }
    }
}

impl From<&NodeView> for NodeStatus {
    fn from(node: &NodeView) -> Self {
        Self {
            name: node.name.to_string(),
            reachable: node.reachable,
            role: node.role.clone(),
            applied_index: node.applied_index,
            version: node.release.clone(),
            blamed: node.blamed.map(|blamed| Blamed {
                count: blamed.count,
                kind: blamed.kind.name(),
                time: rfc3339(blamed.time_ms),
            }),
        }
    }
}

impl KeyStatus {
    fn new(client: &Client, key: &view::KeyStatus, write: Option<WriteMargin>, now_ms: u64) -> Self {
        let made_ms = key.epoch.map(|(_, made_ms)| made_ms);
        let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        Self {
            name: key.name.to_string(),
            version: key.version.get(),
            state: key.state.name(),
            threshold: key.threshold.get(),
            holders: key.holders.len(),
            usable: key.usable.len(),
            margin: count(key.usable.len()) - count(key.threshold.get()),
            needed_to_write: write.map(|write| write.needed),
            write_margin: write.map(WriteMargin::margin),
            holder_names: node_names(client, &key.holders),
            usable_names: node_names(client, &key.usable),
            epoch: key.epoch.map(|(epoch, _)| epoch.get()),
            shares_made: made_ms.map(rfc3339),
            shares_age_seconds: made_ms.map(|made_ms| now_ms.saturating_sub(made_ms) / 1000),
            stale_names: node_names(client, &key.stale),
            open_epochs: key.open.iter().map(|epoch| epoch.get()).collect(),
            running: key.running.as_ref().map(|running| Operation::new(client, running)),
        }
    }
}
