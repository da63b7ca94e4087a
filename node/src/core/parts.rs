//! What the core of a node is made of.

use std::sync::Arc;

use openraft::{Config, SnapshotPolicy};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::{BootId, NodeId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::sign::arithmetic::Backend;

use super::audit::Auditing;
use super::consensus::raft_state::Apply;
use super::types::{Timing, Vault};

/// What a node is made of.
pub struct Parts<T, S, E> {
    /// Its number.
    pub me: NodeId,
    /// Its identity.
    pub identity: Identity,
    /// The founding document.
    pub genesis: Arc<Genesis>,
    /// This start.
    pub boot: BootId,
    /// Where it keeps things.
    pub store: S,
    /// The way to its peers.
    pub transport: T,
    /// Clock, entropy, and the machine.
    pub surroundings: E,
    /// Where its shares rest.
    pub vault: Box<dyn Vault>,
    /// Time limits.
    pub timing: Timing,
    /// Largest usage log, bytes.
    pub usage_bytes: u64,
    /// What computes signature shares and signatures.
    pub backend: Backend,
    /// The highest state version by whose rules this program can apply.
    pub state_version: u32,
    /// How the audit log is kept.
    pub auditing: Auditing,
    /// How it applies an entry: [`symbolon_protocol::state::apply`]; something else only where a later release is tried out.
    pub apply: Apply<S>,
}

impl<T, S, E> Parts<T, S, E> {
    /// Raft's configuration.
    pub(super) fn raft_config(&self) -> Result<Config, String> {
        let ms = |d: std::time::Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            cluster_name: self.genesis.name.to_string(),
            heartbeat_interval: ms(self.timing.heartbeat),
            election_timeout_min: ms(self.timing.election),
            election_timeout_max: ms(self.timing.election) * 2,
            install_snapshot_timeout: 10_000,
            // Checkpoints lie at fixed indices, so that all nodes sign the same ones.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: self.genesis.checkpoint_entries,
            enable_pre_vote: Some(true),
            // Others may have entries of this term that a crash took from this node: it would put different ones in their places.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        config.validate().map_err(|e| e.to_string())
    }
}
