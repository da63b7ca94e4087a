//! Nonce batches: those that this node makes for coordinators, and its own commitment pool.

use std::sync::Arc;

use symbolon_protocol::id::{Epoch, KeyId, KeyVersion, NodeId};
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::sign::frost::LoadedKey;
use symbolon_protocol::sign::lot::Drawn;
use symbolon_protocol::wire::encode;

use super::{Env, Halt, Node, Seen, settled};
use crate::count::situation;

/// Lots that are waited for at once; the oldest are given up first.
const REFILLS: usize = 64;

/// A lot that was asked for.
pub(super) struct Refill {
    node: NodeId,
    key: Arc<LoadedKey>,
}

impl Node {
    /// A coordinator wants nonces for requests to come.
    pub(super) fn hear_lot(
        &mut self,
        env: &mut Env<'_>,
        (from, call): (NodeId, u64),
        shares: (KeyId, KeyVersion, Epoch),
        pairs: u16,
    ) -> Result<(), Halt> {
        let (mut rng, now_ms) = (self.nonce_rng(env), env.now_ms);
        let lot = self.hosting(env, |host| {
            let frost = &host.node.frost;
            let key = frost.batch_key(&host, shares)?;
            let mut making = frost.begin_batch(from, pairs.into(), now_ms)?;
            making.go_on(key.share()?, pairs.into(), &mut rng)?;
            Ok(frost.finish_batch(&host, making, key.share()?))
        });
        env.answer(from, call, &settled(lot)?.map_or_else(WorkAnswer::Refused, WorkAnswer::Lot));
        Ok(())
    }

    /// Takes commitments of t holders out of the stock for a request, this node first where it is one, and has the stock refilled.
    pub(super) fn draw(
        &mut self,
        env: &mut Env<'_>,
        key: &Arc<LoadedKey>,
        others: &[NodeId],
        messages: usize,
    ) -> Option<Vec<Drawn>> {
        let core = key.core();
        let needed = core.threshold.get() - usize::from(key.share.is_ok());
        let (drawn, refills) = self.stock.draw(core, others, needed, messages, env.now_ms);
        for (node, pairs) in refills {
            let number = self.next_number();
            self.refills.insert(number, Refill { node, key: Arc::clone(key) });
            if self.refills.len() > REFILLS {
                self.refills.pop_first();
            }
            let pairs = u16::try_from(pairs).unwrap_or(u16::MAX);
            let call = WorkCall::Lot { key: core.key, version: core.version, epoch: core.epoch, pairs };
            env.send(node, number, encode(&call));
        }
        let mut drawn = drawn?;
        if let Ok(share) = &key.share {
            let mut rng = self.nonce_rng(env);
            drawn.push(self.frost.draw_own(share, messages, env.now_ms, &mut rng).ok()?);
        }
        env.count.situation(situation::DRAWN);
        Some(drawn)
    }

    /// A lot came, or something else in its place.
    pub(super) fn refilled(&mut self, env: &mut Env<'_>, from: NodeId, number: u64, answer: &WorkAnswer) {
        if self.refills.get(&number).is_none_or(|refill| refill.node != from) {
            return;
        }
        let (Some(Refill { key, .. }), WorkAnswer::Lot(lot)) = (self.refills.remove(&number), answer) else { return };
        let Some(member) = key.members.get(&from) else { return };
        match lot.check(from, self.me, key.core(), member).and_then(|()| lot.decode(&lot.pairs)) {
            Ok(commitments) => self.stock.put(lot, commitments, env.now_ms),
            Err(refusal) => env.saw(Seen::Blamed { culprits: vec![from], what: refusal.to_string() }),
        }
    }
}
