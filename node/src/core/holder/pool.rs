//! The commitment pool of a coordinator: nonce batches fetched ahead of requests, which save a signing round.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::peer::WorkAnswer;
use symbolon_protocol::sign::arithmetic::Commitment;
use symbolon_protocol::sign::frost::LoadedKey;
use symbolon_protocol::sign::lot::{Drawn, Lot};
use symbolon_protocol::sign::stock::{Demand, Stock};

use super::signer::Signer;
use crate::core::consensus::{Consensus, Members, Peers};
use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::{Environment as _, Platform, REST};

/// The interval at which expired nonces are wiped.
const SWEEP: Duration = Duration::from_secs(5);
/// The timeout for fetching a nonce batch.
const REFILL: Duration = Duration::from_secs(1);

/// Commitments by holder, for all keys.
pub(crate) struct CommitmentPool<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    signer: Arc<Signer<P>>,
    commitments: Mutex<Stock>,
}

impl<P: Platform> CommitmentPool<P> {
    pub(super) fn new(consensus: &Consensus<P>, signer: Arc<Signer<P>>) -> Arc<Self> {
        let Consensus { cx, members, peers, .. } = consensus.clone();
        Arc::new(Self { cx, members, peers, signer, commitments: Mutex::default() })
    }

    /// Takes commitments of t holders, including this node if it is one, and starts refills.
    pub(super) fn draw(self: &Arc<Self>, key: &LoadedKey, others: &[NodeId], demand: Demand) -> Option<Vec<Drawn>> {
        let needed = key.core().threshold.get() - usize::from(key.share.is_ok());
        let from_pool = |holders: &[NodeId], needed| {
            let (drawn, refills) = lock(&self.commitments).draw(holders, needed, demand);
            for (node, pairs) in refills {
                P::spawn(Arc::clone(self).refill(node, pairs));
            }
            drawn
        };
        let mut drawn = from_pool(others, needed)?;
        if key.share.is_ok() {
            match from_pool(&[self.cx.me], 1) {
                Some(own) => drawn.extend(own),
                None => {
                    let frost = &self.signer.frost;
                    let mut rng = self.cx.env.rng();
                    drawn.push(frost.draw_own(&self.cx.identity, demand.pairs, demand.now_ms, &mut rng).ok()?);
                }
            }
        }
        Some(drawn)
    }

    /// Fetches a nonce batch. A failure is not reported: later requests just take two rounds.
    async fn refill(self: Arc<Self>, node: NodeId, pairs: usize) {
        let got =
            if node == self.cx.me { self.signer.own_batch(pairs).await } else { self.fetch_batch(node, pairs).await };
        match got {
            Some((batch, commitments)) => lock(&self.commitments).put(&batch, commitments, self.cx.now_ms()),
            None => lock(&self.commitments).refused(node),
        }
    }

    async fn fetch_batch(&self, node: NodeId, pairs: usize) -> Option<(Lot, Vec<Commitment>)> {
        let Ok(WorkAnswer::Lot(batch)) = self.peers.call(node, &Lot::call(pairs), REFILL).await else { return None };
        let discard = |refusal: Refusal| {
            tracing::error!(peer = %node, %refusal, "discarded nonce batch");
            self.cx.counters.blame.count(node);
        };
        batch.check(node, self.cx.me, &self.cx.cluster, &self.members.key_of(node)?).map_err(discard).ok()?;
        let mut commitments = Vec::with_capacity(batch.pairs.len());
        // Checking a pair takes a quarter of the time of making one.
        for some in batch.pairs.chunks(self.signer.step(batch.pairs.len()).saturating_mul(4)) {
            commitments.extend(batch.decode(some).map_err(discard).ok()?);
            P::sleep(REST).await;
        }
        Some((batch, commitments))
    }

    /// Wipes expired nonces and reply keys, and drops expired commitments.
    pub(crate) async fn sweep_nonces(self: Arc<Self>) {
        loop {
            P::sleep(SWEEP).await;
            self.signer.frost.expire(self.cx.now_ms());
            self.signer.reply_keys.expire(self.cx.boot_ms());
            lock(&self.commitments).expire(self.cx.now_ms());
        }
    }

    /// Drops a holder's commitments, whose nonces it no longer has.
    pub(super) fn forget(&self, holder: NodeId) {
        lock(&self.commitments).forget(holder);
    }
}
