//! No nonce is ever used for two messages: tracked by the commitments behind the shares that leave, and by their numbers, over all
//! nodes and starts.

use std::collections::BTreeMap;

use symbolon_protocol::id::{BootId, Digest, NodeId};
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::sign::CommitmentPair;
use symbolon_protocol::wire::Bytes;

use super::{NONCE_ONCE, Violation, safety};
use crate::node::Released;

/// The package and message that a nonce was used for.
#[derive(Default)]
pub(crate) struct Nonces {
    /// By commitment, hiding or binding. Batched commitments have another form than those of sessions.
    values: BTreeMap<[u8; 32], Digest>,
    /// By number in the start of a holder, whatever the form.
    numbers: BTreeMap<(NodeId, BootId, u64), Digest>,
}

impl Nonces {
    pub(super) fn check(&mut self, node: NodeId, released: &Released) -> Result<(), Violation> {
        self.spend(node, released.boot, &released.nonces, &released.package, &released.messages)
    }

    /// Records that a holder used one numbered nonce pair for each message of a package.
    pub(crate) fn spend(
        &mut self,
        node: NodeId,
        boot: BootId,
        nonces: &[(u64, CommitmentPair)],
        package: &Digest,
        messages: &[Bytes],
    ) -> Result<(), Violation> {
        if nonces.len() != messages.len() || messages.is_empty() {
            return Err(safety(NONCE_ONCE, format!("node {node} released shares without one nonce for each message")));
        }
        for ((number, pair), message) in nonces.iter().zip(messages) {
            let used = tagged_hash("symbolon/sim/nonce", &[&package.as_bytes()[..], &message.0[..]].concat());
            let mut same = *self.numbers.entry((node, boot, *number)).or_insert(used) == used;
            for commitment in [pair.hiding, pair.binding] {
                same &= *self.values.entry(commitment).or_insert(used) == used;
            }
            if !same {
                let what = format!("node {node} used nonce {number}, {}, for two packages", hex::encode(pair.hiding));
                return Err(safety(NONCE_ONCE, what));
            }
        }
        Ok(())
    }
}
