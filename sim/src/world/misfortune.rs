//! Faults beside crashes: links, pauses, full disks and clocks of honest nodes; and what befalls nodes that are counted
//! as Byzantine.

use symbolon_protocol::id::NodeId;

use super::{Event, NODE_RUNS, Node, Violation, World, safety, stream};
use crate::count::fault;

/// How long a node stands still, milliseconds.
const PAUSE_MS: (u64, u64) = (100, 9_000);
/// How long a disk is full, milliseconds.
const FULL_MS: (u64, u64) = (1_000, 8_000);
/// How long a clock is wrong, milliseconds.
const WRONG_MS: (u64, u64) = (300, 6_000);
/// By how much, milliseconds: seconds, minutes, a year.
const JUMPS_MS: [i64; 4] = [15_000, 100_000, 600_000, 365 * 24 * 3_600_000];
/// Between an image and the moment at which a node is put back to it, milliseconds.
const BACK_MS: (u64, u64) = (500, 9_000);

impl World {
    /// Draws when these begin, and what becomes of Byzantine nodes.
    pub(super) fn begin_misfortunes(&mut self) {
        self.some_misfortune(self.options.links_ms, Event::LinksFail);
        self.some_misfortune(self.options.pause_ms, Event::PauseSomewhere);
        self.some_misfortune(self.options.full_ms, Event::DiskFull);
        self.some_misfortune(self.options.jump_ms, Event::ClockJumps);
        for node in self.options.byzantine.clone() {
            self.some_misfortune(self.options.twice_ms, Event::Twice { node });
            self.some_misfortune(self.options.back_ms, Event::Image { node });
            self.some_misfortune(self.options.gone_ms, Event::Gone { node });
        }
    }

    fn some_misfortune(&mut self, average_ms: u64, event: Event) {
        if average_ms > 0 && self.calm_since.is_none() {
            let wait_ms = self.misfortune.between(1, 2 * average_ms);
            self.push(self.now_ms + wait_ms, event);
        }
    }

    pub(super) fn links_fail(&mut self) {
        if self.calm_since.is_none() {
            let class = self.network.fail_links(self.options.ids(), self.order.leader, self.now_ms);
            self.count.fault(class);
            self.some_misfortune(self.options.links_ms, Event::LinksFail);
        }
    }

    /// Somebody for a misfortune; none when faults are over.
    fn victim(&mut self) -> Option<NodeId> {
        let nodes = self.options.honest();
        self.misfortune.pick(&nodes).filter(|_| self.calm_since.is_none())
    }

    pub(super) fn pause_somewhere(&mut self) {
        let Some(victim) = self.victim() else { return };
        let until_ms = self.now_ms + self.misfortune.between(PAUSE_MS.0, PAUSE_MS.1);
        self.slots.get_mut(&victim).into_iter().for_each(|slot| slot.paused_until_ms = until_ms);
        self.count.fault(fault::PAUSED);
        self.some_misfortune(self.options.pause_ms, Event::PauseSomewhere);
    }

    pub(super) fn disk_full(&mut self) {
        let Some(victim) = self.victim() else { return };
        let until_ms = self.now_ms + self.misfortune.between(FULL_MS.0, FULL_MS.1);
        self.slots.get_mut(&victim).into_iter().for_each(|slot| slot.full_until_ms = until_ms);
        self.count.fault(fault::FULL);
        self.some_misfortune(self.options.full_ms, Event::DiskFull);
    }

    /// One clock at a time: the replicated time is what a majority lets pass.
    pub(super) fn clock_jumps(&mut self) {
        let Some(victim) = self.victim() else { return };
        let jump_ms = self.misfortune.pick(&JUMPS_MS).unwrap_or(0);
        let back = self.misfortune.chance(500);
        if self.slots.values().all(|slot| slot.jump_ms == 0) {
            self.slots
                .get_mut(&victim)
                .into_iter()
                .for_each(|slot| slot.jump_ms = if back { -jump_ms } else { jump_ms });
            self.count.fault(fault::CLOCK);
            let wrong_ms = self.misfortune.between(WRONG_MS.0, WRONG_MS.1);
            self.push(self.now_ms + wrong_ms, Event::ClockReturns { node: victim });
        }
        self.some_misfortune(self.options.jump_ms, Event::ClockJumps);
    }

    /// Everything works again, but for Byzantine nodes.
    pub(super) fn end_misfortunes(&mut self) {
        for slot in self.slots.values_mut() {
            slot.paused_until_ms = 0;
            slot.full_until_ms = 0;
            slot.jump_ms = 0;
        }
    }

    pub(super) fn gone(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(slot) = self.slots.get_mut(&id).filter(|_| self.calm_since.is_none()) else { return Ok(()) };
        slot.running = None;
        slot.down = None;
        slot.twin = None;
        slot.image = None;
        self.count.fault(fault::GONE);
        if self.order.leader == Some(id) { self.leader_goes() } else { Ok(()) }
    }

    pub(super) fn take_image(&mut self, id: NodeId) {
        let Some(slot) = self.slots.get_mut(&id).filter(|_| self.calm_since.is_none()) else { return };
        slot.image = slot.disk().cloned().map(|mut disk| {
            disk.crash(0);
            (disk, slot.logged)
        });
        let wait_ms = self.misfortune.between(BACK_MS.0, BACK_MS.1);
        self.push(self.now_ms + wait_ms, Event::Back { node: id });
    }

    /// A node starts from the image, log and all, and nobody is told.
    pub(super) fn put_back(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(slot) = self.slots.get_mut(&id).filter(|_| self.calm_since.is_none()) else { return Ok(()) };
        let Some((disk, logged)) = slot.image.take() else { return Ok(()) };
        slot.running = None;
        slot.twin = None;
        slot.down = Some(disk);
        slot.logged = logged;
        self.count.fault(fault::PUT_BACK);
        self.some_misfortune(self.options.back_ms, Event::Image { node: id });
        self.restart(id)
    }

    /// A second node starts from a copy of the disk of one that runs, under the same name; each gets a part of what is sent to them.
    pub(super) fn run_twice(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(slot) = self.slots.get_mut(&id).filter(|_| self.calm_since.is_none()) else { return Ok(()) };
        let Some(mut disk) = slot.running.as_ref().map(|node| node.disk().clone()) else { return Ok(()) };
        disk.crash(0);
        slot.boots += 1;
        let boot = slot.boots;
        let rng = stream(self.options.seed, &format!("node {id} start {boot}"));
        let started = Node::start(disk, rng, slot.logged);
        let started =
            started.map_err(|halt| safety(NODE_RUNS, format!("a copy of node {id} does not start: {halt:?}")))?;
        slot.twin = Some((boot, started));
        self.count.fault(fault::TWICE);
        self.push(self.now_ms + 1, Event::Wake { node: id, boot, timer: crate::node::Timer::Reconcile });
        Ok(())
    }
}
