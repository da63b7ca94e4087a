//! Advances state time on demand, for a time lock that has opened by the nodes' clocks.

use std::sync::Arc;
use std::time::Duration;

use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::peer::{PeerCall, WorkAnswer};
use symbolon_protocol::wire::encode;

use super::{Consensus, Peers, Replica};
use crate::core::context::NodeContext;
use crate::core::types::Platform;

/// How far state time must lag before a tick is proposed on demand, so that nobody can fill the log with ticks.
const INTERVAL_MS: u64 = 1_000;
const TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Ticker<P: Platform> {
    cx: Arc<NodeContext<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    proposing: tokio::sync::Mutex<()>,
}

impl<P: Platform> Ticker<P> {
    pub(crate) fn new(consensus: &Consensus<P>) -> Self {
        let Consensus { cx, peers, replica, .. } = consensus.clone();
        Self { cx, peers, replica, proposing: tokio::sync::Mutex::default() }
    }

    /// Asks the leader for a tick, and catches up. The caller sees from state time whether it came.
    pub(crate) async fn request(&self) {
        match self.replica.leader() {
            Some(leader) if leader == self.cx.me => drop(self.propose().await),
            Some(leader) => drop(self.peers.call_encoded::<WorkAnswer>(leader, encode(&PeerCall::Tick), TIMEOUT).await),
            None => return,
        }
        self.replica.catch_up(TIMEOUT).await;
    }

    /// Proposes a tick as the leader, unless one is under way or state time is recent.
    pub(crate) async fn propose(&self) -> Result<(), Refusal> {
        let Ok(_proposing) = self.proposing.try_lock() else { return Ok(()) };
        let clocks = self.replica.clocks()?;
        if clocks.now_ms.saturating_sub(clocks.state_ms) >= INTERVAL_MS {
            self.replica.propose_as_leader(&Payload::Tick).await?;
        }
        Ok(())
    }
}
