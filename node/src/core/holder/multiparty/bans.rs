//! The peers with which this node signs no ECDSA, because a message of theirs failed a check that burns a set-up.
//!
//! A ban proves nothing to others, so it is a private record. Only its lifting goes through the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::session::bans_lifted_at;
use symbolon_protocol::schema::private;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{Reader, Wire, decode, encode};

use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::{Batch, Column, Store as _};

pub(super) struct Bans<P: Platform> {
    cx: Arc<NodeContext<P>>,
    /// The banned nodes, each with the index of the last entry applied when it was banned.
    nodes: Mutex<BTreeMap<NodeId, u64>>,
}

impl<P: Platform> Bans<P> {
    pub(super) fn open(cx: Arc<NodeContext<P>>) -> Result<Self, StoreFault> {
        let mut nodes = BTreeMap::new();
        for (row, index) in cx.store.scan(Column::Private, private::BANS, b"", usize::MAX)? {
            let node = NodeId::take(&mut Reader::new(row.get(private::BANS.len()..).unwrap_or_default()))?;
            nodes.insert(node, decode(&index)?);
        }
        Ok(Self { cx, nodes: Mutex::new(nodes) })
    }

    pub(super) fn contains(&self, node: NodeId) -> bool {
        lock(&self.nodes).contains_key(&node)
    }

    pub(super) fn all(&self) -> BTreeSet<NodeId> {
        lock(&self.nodes).keys().copied().collect()
    }

    /// Bans a node at once, and durably soon after.
    pub(super) fn add(&self, node: NodeId, applied: u64) {
        tracing::error!(peer = %node, "a peer failed a check of ECDSA signing, and is banned from it");
        let mut nodes = lock(&self.nodes);
        let mut batch = Batch::default();
        nodes.insert(node, applied);
        batch.put(Column::Private, private::ban(node), encode(&applied));
        if self.cx.store.write(batch).or_stop(&self.cx).is_ok() {
            let cx = Arc::clone(&self.cx);
            P::spawn(async move { drop(cx.store.sync().await.or_stop(&cx)) });
        }
    }

    /// Removes the bans that a later entry has lifted.
    pub(super) fn follow_lifts(&self) -> Result<(), StoreFault> {
        let mut nodes = lock(&self.nodes);
        for (node, banned_at) in nodes.clone() {
            if bans_lifted_at(&self.cx.tables(), node)? > Some(banned_at) {
                tracing::warn!(peer = %node, "an operator lifted the ban from ECDSA signing");
                let mut batch = Batch::default();
                batch.remove(Column::Private, private::ban(node));
                self.cx.store.write(batch)?;
                nodes.remove(&node);
            }
        }
        Ok(())
    }
}
