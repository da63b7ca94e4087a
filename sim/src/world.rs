//! A whole run: nodes, network, log, clients and faults on one line of virtual time, one event after the other.

mod clients;
mod event;
mod faults;
mod lead;
mod misfortune;
mod proof;
mod report;
mod script;
mod setup;
mod slot;
mod withdraw;

use std::collections::BTreeMap;

use symbolon_protocol::history::root_at;
use symbolon_protocol::id::{Epoch, NodeId};
use symbolon_protocol::limits;

use self::event::Event;
pub use self::report::{Report, run, run_with};
use self::slot::Slot;
use crate::bugs::Bug;
use crate::client::Clients;
use crate::count::{Counters, fault, situation};
use crate::disk::Column;
use crate::draw::{Draw, stream};
use crate::invariants::{Disks, NODE_RUNS, Oracle, Violation, safety};
use crate::network::Network;
use crate::node::{Env, Halt, Node, Out, Timer, Verified};
use crate::options::Options;
use crate::order::{Logged, Order};
use crate::trace::{Trace, digest};

/// Where virtual time begins, milliseconds since 1970.
const START_MS: u64 = 1_700_000_000_000;
/// How long everything may take to come to an end when faults are over, virtual milliseconds.
const SETTLE_MS: u64 = 180_000;
/// How long the last requests may take, virtual milliseconds.
const PROVE_MS: u64 = 120_000;
/// Until a node looks again at an entry that it refused, milliseconds.
const REFUSED_MS: u64 = 200;
/// Entries that a node applies at once.
const APPLY: usize = 12;

/// In one of so many seeds secrecy is looked at after every step, and not only when shares change.
const EVERY_STEP: u64 = 50;

struct World {
    options: Options,
    bug: Option<Bug>,
    /// Virtual time since the start, milliseconds.
    now_ms: u64,
    /// Since when faults are over.
    calm_since: Option<u64>,
    step: u64,
    sequence: u64,
    queue: BTreeMap<(u64, u64), Event>,
    slots: BTreeMap<NodeId, Slot>,
    network: Network,
    order: Order,
    clients: Clients,
    oracle: Oracle,
    chaos: Draw,
    /// Draws what happens beside crashes, leaders and lags.
    misfortune: Draw,
    verified: Verified,
    siege: Draw,
    siege_until_ms: u64,
    count: Counters,
    trace: Trace,
    work_left: u32,
    points: u64,
    start: Logged,
    /// The one READY of an attempt that gets no other.
    only_ready: Option<(Epoch, Vec<u8>)>,
}

fn honest_disks(slots: &BTreeMap<NodeId, Slot>) -> Disks<'_> {
    let honest = slots.iter().filter(|(_, slot)| slot.byzantine.is_none());
    honest.filter_map(|(id, slot)| Some((*id, slot.disk()?))).collect()
}

impl World {
    /// From the first start to the last check.
    fn live(&mut self) -> Result<(), Violation> {
        for node in self.options.ids() {
            self.restart(node)?;
        }
        self.order.leader = self.chaos.pick(&self.options.ids());
        self.order.append(Logged::Blank);
        self.order.append(self.start.clone());
        self.entered(0)?;
        self.entered(1)?;
        self.begin_faults();
        if self.options.scripted {
            self.play_script()?;
        } else {
            self.push(200, Event::Work);
            self.until(self.options.chaos_ms)?;
        }
        self.calm_down()?;
        self.settle()?;
        self.prove()?;
        self.come_to_rest()?;
        self.oracle.at_end(&honest_disks(&self.slots), &mut self.count)?;
        self.seal_trace();
        Ok(())
    }

    /// The end state of every node becomes part of the hash.
    fn seal_trace(&mut self) {
        for (id, slot) in &self.slots {
            let Some(node) = &slot.running else { continue };
            let next = node.next_index();
            let root = root_at(node.disk().live(Column::State), next.saturating_sub(1));
            let end = format!("{next} {root:?}");
            self.trace.record(self.step, self.now_ms, id.get(), "end", &digest(end.as_bytes()));
        }
    }

    fn push(&mut self, at_ms: u64, event: Event) {
        self.sequence += 1;
        self.queue.insert((at_ms.max(self.now_ms), self.sequence), event);
    }

    /// Lets everything happen up to a time.
    fn until(&mut self, end_ms: u64) -> Result<(), Violation> {
        while self.queue.first_key_value().is_some_and(|((at_ms, _), _)| *at_ms <= end_ms) {
            let Some(((at_ms, _), event)) = self.queue.pop_first() else { break };
            self.now_ms = at_ms;
            self.step += 1;
            let (node, kind, payload) = event.describe();
            self.trace.record(self.step, at_ms, node, kind, &payload);
            self.happen(event)?;
            if self.options.seed.is_multiple_of(EVERY_STEP) {
                self.oracle.keep_secrets(&mut self.count)?;
            }
        }
        self.now_ms = self.now_ms.max(end_ms);
        Ok(())
    }

    fn happen(&mut self, event: Event) -> Result<(), Violation> {
        let target = event.target().and_then(|node| self.slots.get(&node));
        if let Some(until_ms) = target.map(|slot| slot.paused_until_ms).filter(|until| *until > self.now_ms) {
            self.push(until_ms, event);
            return Ok(());
        }
        match event {
            Event::Deliver { from, to, frame } => {
                if let Some(slot) = self.slots.get_mut(&to).filter(|slot| slot.twin.is_some())
                    && self.misfortune.chance(500)
                {
                    slot.swap();
                }
                if let Some(Slot { running: Some(node), byzantine: Some(byzantine), .. }) = self.slots.get_mut(&to) {
                    byzantine.overhear(node, &frame);
                }
                if self.bug == Some(Bug::OpenLines) {
                    self.options.ids().into_iter().for_each(|all| self.oracle.received(from, all, &frame));
                }
                if self.slots.get(&to).is_some_and(|slot| slot.running.is_some()) {
                    self.oracle.received(from, to, &frame);
                }
                self.with_node(to, |node, env| node.hear(env, from, &frame))
            }
            Event::Propose { from, bytes } => self.propose(from, bytes),
            Event::Wake { node: id, boot, timer } => {
                if !self.slots.get_mut(&id).is_some_and(|slot| slot.front(boot)) {
                    return Ok(());
                }
                self.with_node(id, |node, env| node.wake(env, timer))
            }
            Event::Apply { node } => self.apply(node),
            Event::Restart { node } => self.restart(node),
            Event::CrashSomewhere => self.crash_somewhere(),
            Event::LeaderGoes => self.leader_goes(),
            Event::LeaderComes => self.leader_comes(),
            Event::CutSomewhere => {
                self.cut_somewhere();
                Ok(())
            }
            Event::LinksFail => {
                self.links_fail();
                Ok(())
            }
            Event::PauseSomewhere => {
                self.pause_somewhere();
                Ok(())
            }
            Event::DiskFull => {
                self.disk_full();
                Ok(())
            }
            Event::ClockJumps => {
                self.clock_jumps();
                Ok(())
            }
            Event::ClockReturns { node } => {
                self.slots.get_mut(&node).into_iter().for_each(|slot| slot.jump_ms = 0);
                Ok(())
            }
            Event::Gone { node } => self.gone(node),
            Event::Image { node } => {
                self.take_image(node);
                Ok(())
            }
            Event::Back { node } => self.put_back(node),
            Event::Twice { node } => self.run_twice(node),
            Event::Work => {
                self.work();
                Ok(())
            }
            Event::Ask { node: id, ticket, question } => {
                let (request, messages) = *question;
                self.with_node(id, |node, env| node.ask(env, ticket, &request, &messages))
            }
            Event::Told { from, ticket, reply } => self.told(from, ticket, *reply),
            Event::Again { ticket, tries } => self.again(ticket, tries),
        }
    }

    /// Lets a node that runs handle something, and carries out what it wants.
    fn with_node(
        &mut self,
        id: NodeId,
        act: impl FnOnce(&mut Node, &mut Env<'_>) -> Result<(), Halt>,
    ) -> Result<(), Violation> {
        let leads = self.order.leader == Some(id);
        let calm = self.calm_since.is_some();
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        let now_ms = slot.clock_ms(START_MS + self.now_ms);
        let Some(node) = &mut slot.running else { return Ok(()) };
        let honest = slot.byzantine.is_none();
        let trouble = |per_mille: u32| if honest && !calm { per_mille } else { 0 };
        let crash = trouble(self.options.crash_persist);
        let sync_fails = trouble(self.options.sync_fails);
        let crash_at = self.options.crash_at;
        let mut env = Env {
            now_ms,
            boot_ms: slot.begun_ms + self.now_ms * slot.rate / 1000,
            slow_ms: if calm { 0 } else { self.options.slow_ms },
            full: slot.full_until_ms > self.now_ms,
            sync_fails,
            treason: !honest && self.options.lies() && self.siege_until_ms > self.now_ms,
            leads,
            bug: self.bug.filter(|_| honest),
            crash,
            points: &mut self.points,
            crash_at,
            chaos: &mut self.chaos,
            verified: &mut self.verified,
            count: &mut self.count,
            persisted: false,
            out: Vec::new(),
        };
        let result = act(node, &mut env);
        let Env { persisted, out, .. } = env;
        self.oracle.wants(id, &out)?;
        let out = match &mut slot.byzantine {
            Some(byzantine) => byzantine.twist(node, &mut self.count, out),
            None => out,
        };
        self.carry(id, honest, out)?;
        match result {
            Ok(()) if persisted && self.after_send(crash) => {
                self.count.situation(situation::AFTER_SEND);
                self.crash(id, fault::CRASH_PERSIST)
            }
            Ok(()) => self.check_disk(id),
            Err(Halt::Crash) => self.crash(id, fault::CRASH_PERSIST),
            Err(Halt::Sync) => self.crash(id, fault::SYNC_FAILED),
            Err(Halt::Fault(what)) if honest => Err(safety(NODE_RUNS, format!("node {id} stopped: {what}"))),
            Err(Halt::Fault(_)) => Ok(()),
        }
    }

    /// Whether power is lost after the effects left: a persist point like the others.
    fn after_send(&mut self, crash: u32) -> bool {
        self.points += 1;
        self.points == self.options.crash_at || self.chaos.chance(crash)
    }

    /// Looks at what is durable on an honest node.
    fn check_disk(&mut self, id: NodeId) -> Result<(), Violation> {
        match self.slots.get(&id).filter(|slot| slot.byzantine.is_none()).and_then(Slot::disk) {
            Some(disk) => self.oracle.disk(id, disk),
            None => Ok(()),
        }
    }

    fn carry(&mut self, id: NodeId, honest: bool, out: Vec<Out>) -> Result<(), Violation> {
        let boot = self.slots.get(&id).map_or(0, |slot| slot.boot);
        for one in out {
            match one {
                Out::Send { to, frame } => {
                    let route = (id, to);
                    let another = self.bug == Some(Bug::AnySender) && !honest;
                    let from = self.options.honest().into_iter().find(|node| another && *node != to).unwrap_or(id);
                    for at_ms in self.network.route(&self.options, &mut self.count, self.now_ms, route) {
                        self.push(at_ms, Event::Deliver { from, to, frame: frame.clone() });
                    }
                }
                Out::Propose(bytes) => {
                    let route = (id, self.order.leader.unwrap_or(id));
                    for at_ms in self.network.route(&self.options, &mut self.count, self.now_ms, route) {
                        self.push(at_ms, Event::Propose { from: id, bytes: bytes.clone() });
                    }
                }
                Out::Wake { after_ms, timer } => {
                    self.push(self.now_ms + after_ms, Event::Wake { node: id, boot, timer });
                }
                Out::Reply { ticket, reply } => {
                    for at_ms in self.network.arrivals(&self.options, &mut self.count, self.now_ms) {
                        self.push(at_ms, Event::Told { from: id, ticket, reply: reply.clone() });
                    }
                }
                Out::Saw(seen) => {
                    let disk = self.slots.get(&id).and_then(Slot::disk);
                    match disk {
                        Some(disk) if honest => self.oracle.saw(id, &seen, disk)?,
                        // One that was put back or runs twice is not Byzantine: some promises hold for it too.
                        Some(_) if !self.options.lies() => self.oracle.saw_of_fallen(id, &seen)?,
                        _ => {}
                    }
                }
            }
        }
        Ok(())
    }

    /// An entry got its place: the oracle knows at once, nodes learn of it sooner or later.
    fn entered(&mut self, index: u64) -> Result<(), Violation> {
        let Some(logged) = self.order.get(index) else { return Ok(()) };
        let disks = honest_disks(&self.slots);
        self.oracle.on_commit(index, logged, &disks, &mut self.count)?;
        let all: Vec<NodeId> = self.slots.keys().copied().collect();
        for id in all {
            self.apply_soon(id);
        }
        Ok(())
    }

    fn apply_soon(&mut self, id: NodeId) {
        let Some(slot) = self.slots.get_mut(&id).filter(|slot| slot.running.is_some() && !slot.apply_due) else {
            return;
        };
        slot.apply_due = true;
        let most_ms = if self.calm_since.is_some() { 4 } else { self.options.lag_ms };
        let lag_ms = self.chaos.between(1, most_ms);
        if lag_ms > 200 {
            self.count.fault(fault::LAG);
        }
        let from_ms = self.network.behind_until(id, self.order.leader, self.now_ms);
        self.push(from_ms + lag_ms, Event::Apply { node: id });
    }

    /// A node applies what it has not applied yet.
    fn apply(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        slot.apply_due = false;
        let honest = slot.byzantine.is_none();
        let Some(next) = slot.running.as_ref().map(Node::next_index) else { return Ok(()) };
        slot.logged = self.order.length();
        // What is far ahead of its own clock it refuses in validation.
        let latest_ms = slot.clock_ms(START_MS + self.now_ms) + limits::ENTRY_AHEAD_MS;
        let mut entries = self.order.page(next, APPLY);
        let refused = entries.iter().position(|(_, logged)| logged.time_ms() > latest_ms);
        entries.truncate(refused.unwrap_or(entries.len()));
        let known: Vec<_> = entries.iter().map(|(index, _)| self.oracle.reference.known(*index)).collect();
        let mut roots = Vec::new();
        let result = self.with_node(id, |node, env| {
            for ((index, logged), known) in entries.iter().zip(&known) {
                let applied = node.apply(env, *index, logged.entry(), known.as_deref())?;
                roots.push((*index, applied.root));
            }
            node.lease_applied(env)?;
            node.barriers_applied(env)?;
            node.reconcile(env)
        });
        // A wrong root explains what comes after it.
        for (index, root) in roots.into_iter().filter(|_| honest) {
            self.oracle.applied(id, index, root)?;
        }
        result?;
        let behind = |slot: &Slot| slot.running.as_ref().is_some_and(|node| node.next_index() < self.order.length());
        if refused.is_some() {
            self.slots.get_mut(&id).into_iter().for_each(|slot| slot.apply_due = true);
            self.push(self.now_ms + REFUSED_MS, Event::Apply { node: id });
        } else if self.slots.get(&id).is_some_and(behind) {
            self.apply_soon(id);
        }
        Ok(())
    }

    /// Starts a node from its disk.
    fn restart(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        let Some(disk) = slot.down.take() else { return Ok(()) };
        slot.boots += 1;
        slot.boot = slot.boots;
        let boot = slot.boot;
        let rng = stream(self.options.seed, &format!("node {id} start {boot}"));
        let started = Node::start(disk, rng, slot.logged);
        slot.running = Some(started.map_err(|halt| safety(NODE_RUNS, format!("node {id} does not start: {halt:?}")))?);
        self.push(self.now_ms + 1, Event::Wake { node: id, boot, timer: Timer::Reconcile });
        self.apply_soon(id);
        self.check_disk(id)
    }
}
