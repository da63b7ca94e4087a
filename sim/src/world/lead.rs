//! Whoever leads, and what becomes of payloads that reach it.

use symbolon_protocol::entry::Payload;
use symbolon_protocol::generate::Vote;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use symbolon_protocol::wire::decode;

use super::{Event, START_MS, Violation, World};
use crate::byzantine::Part;
use crate::count::situation;

/// How far a Byzantine leader sets its entries back, at most, milliseconds.
const BACK_MS: u64 = 20_000;

impl World {
    /// A payload reached whoever leads.
    pub(super) fn propose(&mut self, from: NodeId, bytes: Vec<u8>) -> Result<(), Violation> {
        let Some(leader) = self.order.leader else { return Ok(()) };
        let cut = self.network.severed(from, leader, self.now_ms);
        let Some(slot) = self.slots.get_mut(&leader).filter(|slot| slot.running.is_some() && !cut) else {
            return Ok(());
        };
        if slot.paused_until_ms > self.now_ms {
            let until_ms = slot.paused_until_ms;
            self.push(until_ms, Event::Propose { from, bytes });
            return Ok(());
        }
        let mut time_ms = slot.clock_ms(START_MS + self.now_ms);
        let mut payloads = vec![bytes];
        if let (Some(byzantine), Some(node)) = (&mut slot.byzantine, &slot.running)
            && self.calm_since.is_none()
            && byzantine.lies(Part::Leader, &mut self.count)
        {
            payloads = payloads.iter().flat_map(|bytes| byzantine.twist_proposal(node, bytes)).collect();
            // As far from the true time as honest nodes let pass, and any time back.
            let ahead_ms = limits::ENTRY_AHEAD_MS - 2 * self.options.skew_ms;
            time_ms = time_ms.saturating_sub(BACK_MS) + self.chaos.below(BACK_MS + ahead_ms);
        }
        if !self.is_accepted(time_ms) {
            return Ok(());
        }
        for bytes in payloads {
            if self.options.one_ready && self.is_second_ready(&bytes) {
                self.count.situation(situation::READY_LOST);
                continue;
            }
            if let Some(index) = self.order.commit(time_ms, &bytes) {
                self.entered(index)?;
            }
        }
        Ok(())
    }

    /// Whether it is a READY of the first attempt to move shares, beside the one that the log has of it.
    fn is_second_ready(&mut self, bytes: &[u8]) -> bool {
        match decode(bytes) {
            Ok(Payload::Generate(Vote::Ready { core, .. })) if core.previous.is_some() => {
                let (epoch, only) = self.only_ready.get_or_insert_with(|| (core.epoch, bytes.to_vec()));
                *epoch == core.epoch && only != bytes
            }
            _ => false,
        }
    }

    /// Whether a majority lets an entry with this time pass: what is far ahead of its own clock a node refuses.
    fn is_accepted(&self, time_ms: u64) -> bool {
        let latest_ms = |slot: &super::Slot| slot.clock_ms(START_MS + self.now_ms) + limits::ENTRY_AHEAD_MS;
        2 * self.slots.values().filter(|slot| time_ms <= latest_ms(slot)).count() > self.slots.len()
    }
}
