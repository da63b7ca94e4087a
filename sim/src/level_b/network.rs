//! The network: every call takes a seeded time each way, some are lost, links can be cut, in one direction or in both.
//!
//! A lost call or answer is never answered: the caller's deadline decides. A call to a node that does not run fails, as a
//! refused connection does; one to a machine without power is lost. An answer is worked out in a task of its own, so that a
//! caller that gives up stops nothing at the other side. What a node says can be bent on its way out: see [`Deceit`].

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use symbolon_node::core::boots::{Arrival, PeerBoots};
use symbolon_node::core::types::{Lane, LinkError, Transport};
use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::{BootId, NodeId};
use symbolon_protocol::internal::strict::{Vouchers, unwrap, wrap};
use tokio::sync::oneshot;

use super::environment::SharedRng;
use super::ledger::Ledger;
use super::pause::Gate;
use super::store::SimStore;
use super::trace::{Kind, Trace};
use super::types::{Life, SimCore, lock, spawn};

/// How long one way takes, microseconds. Tokio's timers count whole milliseconds, rounded up.
const WAY_US: (u64, u64) = (200, 8_000);
/// Calls and answers that are lost, of a thousand each, unless a scenario wants something else.
pub(crate) const LOST_PER_MILLE: u64 = 10;

/// What the network needs of a node that runs. It hides the node's type, which names the network's.
pub(crate) trait Answering: Send + Sync {
    /// A peer says which boot it is, before its first call.
    fn greet(&self, from: NodeId, arrival: Arrival) -> BoxFuture<'static, Result<(), Refusal>>;
    /// Answers a call.
    fn answer(&self, from: NodeId, lane: Lane, call: Vec<u8>) -> BoxFuture<'static, Vec<u8>>;
}

impl Answering for SimCore {
    fn greet(&self, from: NodeId, arrival: Arrival) -> BoxFuture<'static, Result<(), Refusal>> {
        let core = self.clone();
        Box::pin(async move { core.greeted(from, arrival).await })
    }

    fn answer(&self, from: NodeId, lane: Lane, call: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
        let core = self.clone();
        Box::pin(async move { core.answer_peer(from, lane, call).await })
    }
}

/// What a Byzantine node makes of what its program says and hears. It has the program, its store and its identity.
/// It sees messages without their vouchers.
pub(crate) trait Deceit: Send + Sync {
    /// A call on its way to a peer; none when it is not sent.
    fn calls(&self, _to: NodeId, _lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        Some(call)
    }
    /// What a peer answered.
    fn hears(&self, _from: NodeId, _lane: Lane, answer: Vec<u8>) -> Vec<u8> {
        answer
    }
    /// The answer to a call of a peer.
    fn answers(&self, _to: NodeId, _lane: Lane, _call: &[u8], answer: Vec<u8>) -> Vec<u8> {
        answer
    }
    /// The vouchers that go out with a call or an answer, given those of the program.
    fn vouches(&self, _message: &[u8], vouchers: Vouchers) -> Vouchers {
        vouchers
    }
}

/// A message and its vouchers. Noise is a message without any.
fn unwrapped(bytes: &[u8]) -> (&[u8], Vouchers) {
    unwrap(bytes).unwrap_or((bytes, Vouchers::default()))
}

/// What a Byzantine node sends in place of a message. `bend` changes the message itself.
fn bent(deceit: &dyn Deceit, bytes: &[u8], bend: impl FnOnce(Vec<u8>) -> Option<Vec<u8>>) -> Option<Vec<u8>> {
    let (message, vouchers) = unwrapped(bytes);
    let message = bend(message.to_vec())?;
    let vouchers = deceit.vouches(&message, vouchers);
    Some(wrap(message, &vouchers))
}

/// A node that runs, as the network reaches it.
#[derive(Clone)]
pub(crate) struct Seat {
    /// What answers.
    pub(crate) node: Arc<dyn Answering>,
    /// Its start, as it says in answer to a greeting.
    pub(crate) arrival: Arrival,
    /// How long.
    pub(crate) life: Life,
    /// Whether it stands still.
    pub(crate) gate: Gate,
    /// Its disk.
    pub(crate) store: SimStore,
}

#[derive(Default)]
struct Wires {
    seats: BTreeMap<NodeId, Seat>,
    /// Boots that greeted a node since it started: (node, peer).
    greeted: BTreeMap<(NodeId, NodeId), BootId>,
    /// Ways on which nothing arrives: (from, to).
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Machines without power: nothing leaves them, nothing reaches them.
    dark: BTreeSet<NodeId>,
    /// Calls and answers that are lost, of a thousand each.
    lost_per_mille: u64,
    /// How long one way takes, microseconds.
    way_us: (u64, u64),
    /// Who is Byzantine, and how.
    deceits: BTreeMap<NodeId, Arc<dyn Deceit>>,
    /// Who has ever been Byzantine.
    culprits: BTreeSet<NodeId>,
}

/// The network; clones are handles to the same one.
#[derive(Clone)]
pub(crate) struct SimNetwork {
    wires: Arc<Mutex<Wires>>,
    rng: SharedRng,
    trace: Trace,
    ledger: Ledger,
}

/// What will happen to one call, drawn when it leaves.
struct Fate {
    there: Duration,
    back: Duration,
    lost_there: bool,
    lost_back: bool,
}

impl SimNetwork {
    /// A network without nodes.
    pub(crate) fn new(rng: SharedRng, trace: Trace, ledger: Ledger) -> Self {
        let wires = Wires { lost_per_mille: LOST_PER_MILLE, way_us: WAY_US, ..Wires::default() };
        Self { wires: Arc::new(Mutex::new(wires)), rng, trace, ledger }
    }

    /// The way out for a boot of a node.
    pub(crate) fn attach(&self, me: NodeId, arrival: Arrival, life: Life, store: SimStore) -> SimTransport {
        SimTransport { network: self.clone(), me, arrival, life, boots: PeerBoots::new(store) }
    }

    /// From now on calls reach a node.
    pub(crate) fn join(&self, me: NodeId, seat: Seat) {
        let mut wires = lock(&self.wires);
        wires.seats.insert(me, seat);
        // Whoever had a connection to an earlier boot opens a new one.
        wires.greeted.retain(|(to, _), _| *to != me);
    }

    /// Cuts a link in both directions.
    pub(crate) fn cut(&self, one: NodeId, other: NodeId) {
        self.cut_way(one, other);
        self.cut_way(other, one);
    }

    /// Cuts one direction of a link: what the one says does not reach the other any more.
    pub(crate) fn cut_way(&self, from: NodeId, to: NodeId) {
        lock(&self.wires).cut.insert((from, to));
    }

    /// Cuts every link between two groups.
    pub(crate) fn part(&self, some: &[NodeId], others: &[NodeId]) {
        for one in some {
            others.iter().for_each(|other| self.cut(*one, *other));
        }
    }

    /// Mends a link.
    pub(crate) fn mend(&self, one: NodeId, other: NodeId) {
        let mut wires = lock(&self.wires);
        wires.cut.remove(&(one, other));
        wires.cut.remove(&(other, one));
    }

    /// Mends every link.
    pub(crate) fn heal(&self) {
        lock(&self.wires).cut.clear();
    }

    /// Says how long one way takes from now on, microseconds.
    pub(crate) fn delay(&self, way_us: (u64, u64)) {
        lock(&self.wires).way_us = way_us;
    }

    /// Says how many calls and answers are lost from now on, of a thousand each.
    pub(crate) fn lose(&self, per_mille: u64) {
        lock(&self.wires).lost_per_mille = per_mille;
    }

    /// A node is Byzantine from now on, in this way.
    pub(crate) fn deceive(&self, me: NodeId, deceit: Arc<dyn Deceit>) {
        self.corrupt(me);
        lock(&self.wires).deceits.insert(me, deceit);
    }

    /// A node's identity is in Byzantine hands, so that it may be blamed.
    pub(crate) fn corrupt(&self, me: NodeId) {
        lock(&self.wires).culprits.insert(me);
    }

    pub(crate) fn is_honest(&self, me: NodeId) -> bool {
        !lock(&self.wires).culprits.contains(&me)
    }

    /// A node says what its program says.
    pub(crate) fn repent(&self, me: NodeId) {
        lock(&self.wires).deceits.remove(&me);
    }

    fn deceit(&self, me: NodeId) -> Option<Arc<dyn Deceit>> {
        lock(&self.wires).deceits.get(&me).cloned()
    }

    /// The power of a machine fails.
    pub(crate) fn darken(&self, me: NodeId) {
        lock(&self.wires).dark.insert(me);
    }

    /// A machine has power again.
    pub(crate) fn light(&self, me: NodeId) {
        lock(&self.wires).dark.remove(&me);
    }

    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        let wires = lock(&self.wires);
        wires.cut.contains(&(from, to)) || wires.dark.contains(&from) || wires.dark.contains(&to)
    }

    /// A node that runs.
    fn seat(&self, node: NodeId) -> Option<Seat> {
        lock(&self.wires).seats.get(&node).filter(|seat| seat.life.lasts()).cloned()
    }

    fn fate(&self) -> Fate {
        let (low, high) = lock(&self.wires).way_us;
        let lost_per_mille = lock(&self.wires).lost_per_mille;
        let way = || Duration::from_micros(self.rng.between(low, high));
        let lost = || self.rng.between(0, 999) < lost_per_mille;
        Fate { there: way(), back: way(), lost_there: lost(), lost_back: lost() }
    }
}

/// The way out for one boot of a node.
#[derive(Clone)]
pub(crate) struct SimTransport {
    network: SimNetwork,
    me: NodeId,
    arrival: Arrival,
    life: Life,
    boots: PeerBoots<SimStore>,
}

type Reply = oneshot::Sender<Result<Vec<u8>, LinkError>>;

impl SimTransport {
    fn hop(&self, kind: Kind, to: NodeId, lane: Lane, payload: &[u8]) {
        tracing::debug!(from = %self.me, %to, ?kind, ?lane, bytes = payload.len(), tag = payload.get(1));
        self.network.trace.hop(kind, (self.me, to), lane, payload);
    }

    /// Carries a call to a peer and its answer back. Where the reply is dropped, nobody ever answers.
    async fn carry(self, to: NodeId, lane: Lane, call: Vec<u8>, reply: Reply) {
        let fate = self.network.fate();
        if let Some(own) = self.network.seat(self.me).filter(|_| lane == Lane::Work && self.life.lasts()) {
            self.network.ledger.called((self.me, to), &own.store, unwrapped(&call).0);
        }
        let call = match self.network.deceit(self.me) {
            Some(deceit) => match bent(&*deceit, &call, |call| deceit.calls(to, lane, call)) {
                Some(bent) => bent,
                None => return,
            },
            None => call,
        };
        self.hop(Kind::Sent, to, lane, &call);
        tokio::time::sleep(fate.there).await;
        if fate.lost_there || self.network.is_cut(self.me, to) {
            return self.hop(Kind::Lost, to, lane, &call);
        }
        let seat = match self.knock(to).await {
            Ok(seat) => seat,
            Err(why) => {
                self.hop(Kind::Rejected, to, lane, &call);
                tokio::time::sleep(fate.back).await;
                let _ = reply.send(Err(LinkError(why)));
                return;
            }
        };
        self.hop(Kind::Arrived, to, lane, &call);
        let answered = seat.gate.within(seat.node.answer(self.me, lane, call.clone())).await;
        let (call, _) = unwrapped(&call);
        if lane == Lane::Work && seat.life.lasts() {
            self.network.ledger.answered(self.me, to, &seat.store, call, unwrapped(&answered).0);
        }
        let answer = match self.network.deceit(to) {
            Some(deceit) => bent(&*deceit, &answered, |answer| Some(deceit.answers(self.me, lane, call, answer)))
                .unwrap_or(answered),
            None => answered,
        };
        if !seat.life.lasts() {
            return self.hop(Kind::Lost, to, lane, &answer);
        }
        self.hop(Kind::Answered, to, lane, &answer);
        tokio::time::sleep(fate.back).await;
        if fate.lost_back || self.network.is_cut(to, self.me) || !self.life.lasts() {
            return self.hop(Kind::Lost, to, lane, &answer);
        }
        self.hop(Kind::Returned, to, lane, &answer);
        let answer = match self.network.deceit(self.me) {
            Some(deceit) => {
                let (message, vouchers) = unwrapped(&answer);
                wrap(deceit.hears(to, lane, message.to_vec()), &vouchers)
            }
            None => answer,
        };
        // The caller may have given up.
        let _ = reply.send(Ok(answer));
    }

    /// Whether this boot has an open connection to a node.
    fn has_greeted(&self, node: NodeId) -> bool {
        lock(&self.network.wires).greeted.get(&(node, self.me)) == Some(&self.arrival.boot)
    }

    /// Finds a node that runs, and greets it when this boot has not done so yet.
    async fn knock(&self, to: NodeId) -> Result<Seat, String> {
        let seat = self.network.seat(to).ok_or_else(|| format!("node {to} does not run"))?;
        if self.has_greeted(to) {
            return Ok(seat);
        }
        let before = self.boots.highest(to).map_err(|fault| fault.to_string())?;
        seat.gate.within(seat.node.greet(self.me, self.arrival)).await.map_err(|refusal| refusal.to_string())?;
        if !seat.life.lasts() {
            return Err(format!("node {to} stopped"));
        }
        self.boots.was_dialled(to, seat.arrival, before).await.map_err(|refused| refused.to_string())?;
        if self.life.lasts() {
            lock(&self.network.wires).greeted.insert((to, self.me), self.arrival.boot);
        }
        Ok(seat)
    }
}

impl Transport for SimTransport {
    fn call(
        &self,
        to: NodeId,
        lane: Lane,
        call: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>, LinkError>> + Send + 'static {
        let way = self.clone();
        async move {
            if way.life.lasts() {
                let (reply, answered) = oneshot::channel();
                Gate::outside(|| spawn(way.carry(to, lane, call, reply)));
                if let Ok(answer) = answered.await {
                    return answer;
                }
            }
            std::future::pending().await
        }
    }

    /// A connection that is dead in one direction only looks well for a while.
    fn reachable(&self, node: NodeId) -> bool {
        let dead = self.network.is_cut(self.me, node) && self.network.is_cut(node, self.me);
        let is_refused =
            !self.has_greeted(node) && self.boots.quarantined(&[node]).is_ok_and(|peers| !peers.is_empty());
        !dead && !is_refused && self.network.seat(node).is_some()
    }
}
