//! The inputs for starting a node.

use std::sync::Arc;

use openraft::{Config, SnapshotPolicy};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::{BootId, NodeId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::sign::arithmetic::Backend;

use super::audit::Auditing;
use super::consensus::raft_state::Apply;
use super::types::{Timing, Vault};

/// The configuration and dependencies of a node.
pub struct Parts<T, S, E> {
    /// The node's id.
    pub me: NodeId,
    /// The node's identity key.
    pub identity: Identity,
    /// The cluster's genesis document.
    pub genesis: Arc<Genesis>,
    /// The id of this boot.
    pub boot: BootId,
    /// Durable storage.
    pub store: S,
    /// The connections to peers.
    pub transport: T,
    /// Clocks, randomness and host information.
    pub env: E,
    /// Seals and erases shares.
    pub vault: Box<dyn Vault>,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// The maximum size of the usage log, in bytes.
    pub usage_bytes: u64,
    /// The implementation of the signing arithmetic.
    pub backend: Backend,
    /// The newest state version that this program supports.
    pub state_version: u32,
    /// Audit log settings.
    pub auditing: Auditing,
    /// The state transition function: [`symbolon_protocol::state::apply`], except when simulating a later release.
    pub apply: Apply,
}

impl<T, S, E> Parts<T, S, E> {
    pub(super) fn raft_config(&self) -> Result<Config, String> {
        let ms = |d: std::time::Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            cluster_name: self.genesis.name.to_string(),
            // Raft also uses this interval as the timeout of a heartbeat, so it must exceed a round trip.
            // `Replica::send_heartbeats` sends more in between.
            heartbeat_interval: ms(self.timing.heartbeat_timeout()),
            election_timeout_min: ms(self.timing.election),
            election_timeout_max: ms(self.timing.election) * 2,
            install_snapshot_timeout: 10_000,
            // Snapshots are taken at fixed indices instead, so that all nodes sign the same ones.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: self.genesis.checkpoint_entries,
            enable_pre_vote: Some(true),
            // A restarted leader may have lost entries of its term that followers have, and would write different ones
            // at the same indices.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        config.validate().map_err(|e| e.to_string())
    }
}
