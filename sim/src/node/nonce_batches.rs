//! Nonce batches: those that this node makes for coordinators, and its own commitment pool.

use symbolon_protocol::id::NodeId;
use symbolon_protocol::peer::WorkAnswer;
use symbolon_protocol::sign::frost::LoadedKey;
use symbolon_protocol::sign::lot::{Drawn, Label, Lot};
use symbolon_protocol::sign::stock::Demand;
use symbolon_protocol::wire::encode;

use super::{Env, Halt, Node, Seen, settled};
use crate::count::situation;

/// Nonce batches that are waited for at once; the oldest are given up first.
const REFILLS: usize = 64;

impl Node {
    /// A coordinator wants nonces for requests to come.
    pub(super) fn hear_batch_request(
        &mut self,
        env: &mut Env<'_>,
        (from, call): (NodeId, u64),
        label: Label,
        pairs: u16,
    ) -> Result<(), Halt> {
        let mut rng = self.nonce_rng(env);
        let now_ms = env.now_ms;
        let batch = self.hosting(env, |host| {
            let Node { frost, identity, cluster, .. } = host.node;
            let mut making = frost.begin_batch(from, pairs.into(), now_ms)?;
            frost.fill_batch(identity, &mut making, pairs.into(), &mut rng)?;
            Ok(frost.finish_batch(&host, making, label, cluster))
        });
        env.answer(from, call, &settled(batch)?.map_or_else(WorkAnswer::Refused, WorkAnswer::Lot));
        Ok(())
    }

    /// Takes commitments of t holders out of the pool for a request, this node first where it is one, and has the pool
    /// refilled.
    pub(super) fn draw(
        &mut self,
        env: &mut Env<'_>,
        key: &LoadedKey,
        others: &[NodeId],
        demand: Demand,
    ) -> Option<Vec<Drawn>> {
        let core = key.core();
        let needed = core.threshold.get() - usize::from(key.share.is_ok());
        let (drawn, refills) = self.pool.draw(others, needed, demand);
        for (node, pairs) in refills {
            let number = self.next_number();
            self.refills.insert(number, node);
            if self.refills.len() > REFILLS {
                self.refills.pop_first();
            }
            env.send(node, number, encode(&Lot::call(pairs)));
        }
        let mut drawn = drawn?;
        if key.share.is_ok() {
            let mut rng = self.nonce_rng(env);
            drawn.push(self.frost.draw_own(&self.identity, demand.pairs, env.now_ms, &mut rng).ok()?);
        }
        env.count.situation(situation::DRAWN);
        Some(drawn)
    }

    /// Handles the answer to a request for a nonce batch.
    pub(super) fn refilled(&mut self, env: &mut Env<'_>, from: NodeId, number: u64, answer: &WorkAnswer) {
        if self.refills.get(&number) != Some(&from) {
            return;
        }
        let (Some(_), WorkAnswer::Lot(batch)) = (self.refills.remove(&number), answer) else { return };
        let Some(member) = self.genesis.members.get(&from) else { return };
        match batch.check(from, self.me, &self.cluster, &member.key).and_then(|()| batch.decode(&batch.pairs)) {
            Ok(commitments) => self.pool.put(batch, commitments, env.now_ms),
            Err(refusal) => env.saw(Seen::Blamed { culprits: vec![from], what: refusal.to_string() }),
        }
    }
}
