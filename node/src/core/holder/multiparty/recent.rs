//! Signer sets that are remembered for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::multiparty::Signers;

use super::sessions::Ended;
use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::Platform;

/// How long a failed set is avoided, in milliseconds.
pub(super) const FAILURE_MS: u64 = 600_000;
const CAPACITY: usize = 256;

/// Signer sets, each with the boot time at which it is forgotten.
#[derive(Default)]
pub(super) struct RecentSets(Mutex<BTreeMap<Signers, u64>>);

impl RecentSets {
    pub(super) fn insert(&self, signers: &[NodeId], until_ms: u64) {
        let mut sets = lock(&self.0);
        if sets.len() >= CAPACITY {
            sets.pop_first();
        }
        sets.insert(signers.to_vec(), until_ms);
    }

    pub(super) fn remove(&self, signers: &[NodeId]) {
        lock(&self.0).remove(signers);
    }

    pub(super) fn at(&self, now_ms: u64) -> BTreeSet<Signers> {
        let mut sets = lock(&self.0);
        sets.retain(|_, until_ms| *until_ms > now_ms);
        sets.keys().cloned().collect()
    }
}

/// The sets whose last session on this node failed because of another signer.
pub(super) struct Failures<P: Platform> {
    cx: Arc<NodeContext<P>>,
    sets: RecentSets,
}

impl<P: Platform> Failures<P> {
    pub(super) fn new(cx: Arc<NodeContext<P>>) -> Arc<Self> {
        Arc::new(Self { cx, sets: RecentSets::default() })
    }

    /// Remembers or forgets a set by how its session ended.
    pub(super) fn note<T>(&self, signers: &Signers, Ended { result, was_opened }: Ended<T>) -> Result<T, Refusal> {
        match &result {
            Ok(_) => self.sets.remove(signers),
            Err(refusal) if was_opened && matches!(refusal.code, ErrorCode::PeerMisbehaved | ErrorCode::Internal) => {
                tracing::warn!(?signers, %refusal, "multiparty session failed");
                self.sets.insert(signers, self.cx.boot_ms() + FAILURE_MS);
            }
            Err(_) => {}
        }
        result
    }

    pub(super) fn sets(&self) -> BTreeSet<Signers> {
        self.sets.at(self.cx.boot_ms())
    }
}
