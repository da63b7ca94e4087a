//! What a Byzantine voter says of where it is.

use symbolon_protocol::fresh::{Position, SignedPosition};
use symbolon_protocol::history::root_at;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::peer::WorkAnswer;
use symbolon_protocol::wire::{decode, encode};

use super::{Byzantine, KEPT, Part};
use crate::count::{Counters, situation};
use crate::disk::Column;
use crate::node::{Frame, Node};

impl Byzantine {
    /// From now on this node shows its victims the history as it was up to an index; with none, the true one.
    pub(crate) fn withhold(&mut self, victims: impl IntoIterator<Item = (NodeId, u64)>) {
        self.shown = victims.into_iter().collect();
    }

    /// What goes out in the place of an answer where this node is; none for any other frame.
    pub(super) fn lie_of_position(
        &mut self,
        node: &Node,
        count: &mut Counters,
        to: NodeId,
        frame: &Frame,
    ) -> Option<Vec<Frame>> {
        if !frame.answer {
            return None;
        }
        let Ok(WorkAnswer::Position(truth)) = decode::<WorkAnswer>(&frame.bytes) else { return None };
        let shown = self.shown.get(&to).copied();
        if shown.is_none() && !self.lies(Part::Voter, count) {
            self.keep_position(truth);
            return Some(vec![frame.clone()]);
        }
        let lie = match shown {
            Some(index) => {
                count.situation(situation::OLD_SHOWN);
                old(node, &truth.position, index)
            }
            None => self.lie(node, truth),
        };
        self.keep_position(truth);
        let told = lie.unwrap_or(truth);
        Some(vec![Frame { bytes: encode(&WorkAnswer::Position(told)), ..frame.clone() }])
    }

    fn keep_position(&mut self, truth: SignedPosition) {
        if self.positions.len() < KEPT {
            self.positions.push(truth);
        }
    }

    fn lie(&mut self, node: &Node, truth: SignedPosition) -> Option<SignedPosition> {
        let sign = |position: Position| Some(position.sign(node.identity(), &node.cluster()));
        let SignedPosition { position, .. } = truth;
        match self.draw.below(6) {
            0 => sign(Position { applied: u64::MAX, ..position }),
            1 => old(node, &position, position.applied.saturating_sub(self.draw.between(1, 30))),
            // Two heads for one index, some of them right after a withdrawal.
            2 => sign(Position { head: Digest::from_bytes(self.draw.bytes()), ..position }),
            3 => self.draw.pick(&self.positions),
            4 => Some(SignedPosition { position: Position { applied: position.applied + 1, ..position }, ..truth }),
            _ => {
                let others: Vec<NodeId> = node.genesis().members.keys().copied().collect();
                sign(Position { node: self.draw.pick(&others)?, ..position })
            }
        }
    }
}

/// The true position at an earlier index, newly signed.
fn old(node: &Node, truth: &Position, index: u64) -> Option<SignedPosition> {
    let applied = index.min(truth.applied);
    let head = root_at(node.disk().live(Column::State), applied).ok().flatten()?;
    Some(Position { applied, head, ..*truth }.sign(node.identity(), &node.cluster()))
}
