//! Nodes that do not run, and one that takes over the history of another.

use std::io::Cursor;

use symbolon_node::core::adopt::{self, Difference};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::state::apply;
use symbolon_protocol::state::records::STATE_VERSION;

use super::{Cluster, Remains};
use crate::level_b::environment::SharedRng;
use crate::level_b::store::SimStore;
use crate::level_b::types::{Life, derive};

impl Cluster {
    fn store_of(&self, me: NodeId, remains: &Remains) -> SimStore {
        let rng = SharedRng::new(derive(self.seed, "disk at rest", &[u64::from(me.get())]));
        SimStore::open(me, remains.disk.clone(), Life::begin(), rng, (self.trace.clone(), self.attic.clone()))
    }

    /// The history of a node that does not run, as a file.
    pub(crate) fn export_history(&self, me: NodeId, remains: &Remains) -> Result<Vec<u8>, String> {
        let mut file = Vec::new();
        adopt::export(&self.store_of(me, remains), &self.genesis, me, &mut file)?;
        Ok(file)
    }

    /// Has a node that does not run take over a history, and gives what it lost by that.
    pub(crate) async fn adopt_history(
        &self,
        me: NodeId,
        remains: &mut Remains,
        file: &[u8],
    ) -> Result<Difference, String> {
        let store = self.store_of(me, remains);
        let rules = (STATE_VERSION, apply as _);
        let difference = adopt::adopt(&store, &self.genesis, (me, rules), &mut Cursor::new(file)).await?;
        remains.disk = store.image();
        self.trace.note("a history is taken over", &remains.disk.digest());
        difference.ok_or_else(|| format!("node {me} had begun that before"))
    }
}
