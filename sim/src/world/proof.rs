//! When faults are over: everything comes to an end, and then every key signs that can, and no other one.

use std::ops::RangeInclusive;

use super::{Event, PROVE_MS, SETTLE_MS, START_MS, Violation, World, honest_disks};
use crate::client::{Goal, Who};
use crate::invariants::{AT_REST, CONVERGED, converged, liveness, sign_answered, withdrawn_silent};

/// Between two looks whether everything came to an end, virtual milliseconds.
const LOOK_MS: u64 = 250;
/// In one of so many seeds the end is waited for at which nothing is open any more.
const REST: u64 = 4;
/// How long that may take after the last delayed message, virtual milliseconds: batched nonces live the longest.
const REST_MS: u64 = 30_000;

impl World {
    /// Waits until nothing is open any more.
    pub(super) fn settle(&mut self) -> Result<(), Violation> {
        let end_ms = self.now_ms + SETTLE_MS;
        loop {
            self.until(self.now_ms + LOOK_MS)?;
            match self.unsettled()? {
                None => return Ok(()),
                Some(why) if self.now_ms >= end_ms => {
                    return Err(liveness(CONVERGED, format!("{SETTLE_MS} ms after the last fault: {why}")));
                }
                Some(_) => {}
            }
        }
    }

    fn unsettled(&self) -> Result<Option<String>, Violation> {
        if let Some((ticket, op)) = self.clients.first_open() {
            return Ok(Some(format!("`{}` (ticket {ticket}) is not answered", op.wish.action.name())));
        }
        let length = self.order.length();
        for (id, slot) in self.slots.iter().filter(|(_, slot)| slot.byzantine.is_none()) {
            match slot.running.as_ref().map(crate::node::Node::next_index) {
                Some(next) if next == length => {}
                next => return Ok(Some(format!("node {id} is at {next:?} of {length} entries"))),
            }
        }
        let disks = honest_disks(&self.slots);
        let voters = (disks.len(), self.slots.len());
        let gone = self.slots.iter().filter(|(_, slot)| slot.disk().is_none()).map(|(id, _)| *id).collect();
        converged::unfinished(&self.oracle, &disks, voters, &gone)
    }

    /// Waits until honest nodes keep nothing open.
    pub(super) fn come_to_rest(&mut self) -> Result<(), Violation> {
        // A delayed copy of a request is served like any other, and opens nonces again.
        let is_message =
            |event: &Event| matches!(event, Event::Ask { .. } | Event::Deliver { .. } | Event::Propose { .. });
        let last_message = self.queue.iter().rfind(|(_, event)| is_message(event));
        let end_ms = last_message.map_or(self.now_ms, |((at_ms, _), _)| *at_ms) + REST_MS;
        while self.options.seed.is_multiple_of(REST) {
            let mut honest = self.slots.iter().filter(|(_, slot)| slot.byzantine.is_none());
            let open = honest.find_map(|(id, slot)| Some((*id, slot.running.as_ref()?.open()?)));
            match open {
                None => break,
                Some((node, what)) if self.now_ms >= end_ms => {
                    return Err(liveness(AT_REST, format!("node {node} keeps {what} open")));
                }
                Some(_) => self.until(self.now_ms + 4 * LOOK_MS)?,
            }
        }
        Ok(())
    }

    /// The range that covers the true time and all honest clocks. Holders judge expiry by their own clocks, so a version
    /// that expires within it may sign or refuse.
    pub(super) fn honest_clocks(&self) -> RangeInclusive<u64> {
        let now_ms = START_MS + self.now_ms;
        let clocks = || self.slots.values().filter(|slot| slot.byzantine.is_none()).map(|slot| slot.clock_ms(now_ms));
        clocks().fold(now_ms, u64::min)..=clocks().fold(now_ms, u64::max)
    }

    /// Asks for signatures with every key, and for a new key.
    pub(super) fn prove(&mut self) -> Result<(), Violation> {
        let clocks = self.honest_clocks();
        for (key, version) in self.oracle.reference.keys()? {
            let Some(version) = version else { continue };
            let (goal, who) = if sign_answered::must_sign(&self.oracle, &version, clocks.end() + PROVE_MS).is_some() {
                (Goal::ProveSigns, Who::Admin)
            } else if withdrawn_silent::must_be_silent(&version, *clocks.start()) {
                // By the client that used the key while it could: nodes may remember that.
                (Goal::ProveSilent, Who::Signer)
            } else {
                continue;
            };
            let wish = self.clients.signing(goal, who, key.id);
            self.ask(wish);
        }
        if let Some(wish) = self.clients.make_honest_key() {
            self.ask(wish);
        }
        let end_ms = self.now_ms + PROVE_MS;
        while let Some((ticket, op)) = self.clients.first_open() {
            if self.now_ms >= end_ms {
                let what = format!("`{}` (ticket {ticket}) is open", op.wish.action.name());
                return Err(sign_answered::unanswered(&what));
            }
            self.until(self.now_ms + LOOK_MS)?;
        }
        Ok(())
    }
}
