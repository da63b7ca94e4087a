//! The nodes of the simulation: founded, enrolled, started, crashed, and started again from bytes. `watch`: what is seen of them;
//! `adopt`: one takes over the history of another.

mod adopt;
mod watch;

pub(crate) use watch::LOOK;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_node::core::Parts;
use symbolon_node::core::audit::Auditing;
use symbolon_node::core::boots::Arrival;
use symbolon_node::core::start::{name_store, open_store};
use symbolon_node::core::types::Timing;
use symbolon_protocol::genesis::{Genesis, Member, MemberRole};
use symbolon_protocol::id::{BootId, Name, NodeId, StoreId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::strict::{Strictness, reproducible_identity, reproducible_vouching_identity};
use symbolon_protocol::membership::Followed;
use symbolon_protocol::sign::arithmetic::Backend;
use symbolon_protocol::state::{self, records};

use super::attic::Attic;
use super::environment::{Clock, Day, SharedRng, SimEnvironment, clock_ms};
use super::ledger::Ledger;
use super::network::{Seat, SimNetwork, SimTransport};
use super::pause::Gate;
use super::store::{Image, SimStore};
use super::trace::Trace;
use super::types::{Life, SimCore, SimRuntime, derive, derive_number, lock, without};
use super::vault::SimVault;

/// Longest wait for one thing, virtual time.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Largest usage log, bytes.
const USAGE_BYTES: u64 = 64 << 20;

/// What a cluster is made of.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    /// Members that vote; they have the lowest numbers.
    pub(crate) voters: u16,
    /// Members that follow the log.
    pub(crate) learners: u16,
    /// Entries between two checkpoints.
    pub(crate) checkpoint_entries: u64,
}

impl Shape {
    /// Five voters, and a member that only follows the log and holds shares.
    pub(crate) const WITH_LEARNER: Self = Self { learners: 1, ..Self::of(5) };

    /// So many voters, and as few entries between two checkpoints as genesis allows: then a short run makes some.
    pub(crate) const fn of(voters: u16) -> Self {
        Self { voters, learners: 0, checkpoint_entries: 16 }
    }
}

/// What a boot of a node leaves behind; nothing for a new node.
#[derive(Clone, Default)]
pub(crate) struct Remains {
    disk: Image,
    slots: Vec<u8>,
}

/// With what a node is started.
#[derive(Clone)]
struct Machine {
    /// Seed of the node's identity.
    secret: [u8; 32],
    /// The highest state version that the program on it knows.
    state_version: u32,
    clock: Clock,
    day: Day,
    /// The id of its store as it was enrolled, until the store is made.
    store: Option<StoreId>,
    /// How the membership came to have it in it.
    ticket: Option<Followed>,
    /// Whether it belongs to the cluster, by what the scenario did.
    is_member: bool,
}

/// A node that runs; clones are handles to the same one.
#[derive(Clone)]
pub(crate) struct Node {
    core: SimCore,
    pub(crate) store: SimStore,
    pub(crate) vault: SimVault,
    pub(crate) entropy: SharedRng,
    life: Life,
    gate: Gate,
    pub(crate) transport: SimTransport,
}

/// The cluster.
pub(crate) struct Cluster {
    seed: u64,
    pub(crate) trace: Trace,
    pub(crate) network: SimNetwork,
    pub(crate) genesis: Arc<Genesis>,
    pub(crate) strictness: Strictness,
    machines: Mutex<BTreeMap<NodeId, Machine>>,
    /// Boots of each node so far.
    boots: Mutex<BTreeMap<NodeId, u64>>,
    /// Those that run.
    nodes: Mutex<BTreeMap<NodeId, Node>>,
    /// Decides what a crash leaves behind.
    chance: SharedRng,
    /// What backups of the disks keep.
    attic: Attic,
    pub(crate) ledger: Ledger,
    /// Whether every start is shown as the newest one, with everything applied: the planted bug.
    forgets_starts: AtomicBool,
}

impl Machine {
    fn new(seed: u64, id: NodeId) -> Self {
        Self {
            secret: derive(seed, "node identity", &[u64::from(id.get())]),
            state_version: records::STATE_VERSION,
            clock: Clock::TRUE,
            day: Day::default(),
            store: None,
            ticket: None,
            is_member: false,
        }
    }
}

/// Whether a cluster is strict, and since when.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Regime {
    Always(Strictness),
    /// Its clients have committing identities, and the scenario makes it strict.
    Switching,
}

impl Regime {
    const fn initial(self) -> Strictness {
        match self {
            Self::Always(strictness) => strictness,
            Self::Switching => Strictness::Off,
        }
    }

    const fn eventual(self) -> Strictness {
        match self {
            Self::Always(strictness) => strictness,
            Self::Switching => Strictness::Strict,
        }
    }
}

/// The identity of a secret. Its vouchers depend on nothing else, so that a run can be replayed.
pub(crate) fn identity_from(strictness: Strictness, secret: &[u8; 32]) -> Identity {
    match strictness {
        Strictness::Off => Identity::from_seed(secret),
        Strictness::Strict => reproducible_identity(secret),
    }
}

/// The only administrator in genesis.
pub(crate) fn administrator(seed: u64, strictness: Strictness) -> Identity {
    identity_from(strictness, &derive(seed, "administrator", &[]))
}

pub(crate) fn name(text: &str) -> Result<Name, String> {
    Name::new(text).map_err(|e| e.to_string())
}

fn member(id: NodeId, identity: &Identity, role: MemberRole) -> Result<Member, String> {
    Ok(Member {
        name: name(&format!("node{id}"))?,
        key: identity.public(),
        peer_address: format!("node{id}:7000"),
        client_address: format!("node{id}:7001"),
        zone: String::new(),
        role,
    })
}

impl Cluster {
    /// Writes genesis, with one administrator. Nothing runs yet.
    pub(crate) fn found(seed: u64, shape: Shape, regime: Regime) -> Result<Self, String> {
        let strictness = regime.eventual();
        let trace = Trace::begin();
        let ledger = Ledger::default();
        let mut members = BTreeMap::new();
        let mut machines = BTreeMap::new();
        for number in 1..=shape.voters.saturating_add(shape.learners) {
            let Some(id) = NodeId::new(number) else { continue };
            let machine = Machine::new(seed, id);
            let role = if number <= shape.voters { MemberRole::Voter } else { MemberRole::Learner };
            members.insert(id, member(id, &identity_from(regime.initial(), &machine.secret), role)?);
            machines.insert(id, Machine { is_member: true, ..machine });
        }
        let genesis = Genesis {
            name: name("simulated")?,
            members,
            administrators: BTreeMap::from([(name("administrator")?, administrator(seed, strictness).public())]),
            checkpoint_entries: shape.checkpoint_entries,
            salt: regime.initial().salt(SharedRng::new(derive(seed, "salt", &[])).bytes()),
        };
        genesis.check().map_err(|e| e.to_string())?;
        Ok(Self {
            seed,
            network: SimNetwork::new(SharedRng::new(derive(seed, "network", &[])), trace.clone(), ledger.clone()),
            chance: SharedRng::new(derive(seed, "crash", &[])),
            trace,
            genesis: Arc::new(genesis),
            strictness,
            machines: Mutex::new(machines),
            boots: Mutex::default(),
            nodes: Mutex::default(),
            attic: Attic::default(),
            ledger,
            forgets_starts: AtomicBool::new(false),
        })
    }

    /// From now on nobody can tell an old store from a new one.
    pub(crate) fn forget_starts(&self) {
        self.forgets_starts.store(true, Ordering::Relaxed);
    }

    /// Virtual time, milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        clock_ms(self.trace.origin())
    }

    /// All members, running or not.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        lock(&self.machines).iter().filter(|(_, machine)| machine.is_member).map(|(id, _)| *id).collect()
    }

    /// All members but these.
    pub(crate) fn others(&self, these: &[NodeId]) -> Vec<NodeId> {
        without(&self.members(), these)
    }

    pub(crate) fn running(&self) -> Vec<NodeId> {
        self.cores().into_iter().map(|(id, _)| id).collect()
    }

    /// The members that run.
    pub(crate) fn cores(&self) -> Vec<(NodeId, SimCore)> {
        let members = self.members();
        let nodes = lock(&self.nodes);
        nodes.iter().filter(|(id, _)| members.contains(id)).map(|(id, node)| (*id, node.core.clone())).collect()
    }

    /// A node that runs.
    pub(crate) fn node(&self, id: NodeId) -> Result<Node, String> {
        lock(&self.nodes).get(&id).cloned().ok_or_else(|| format!("node {id} does not run"))
    }

    pub(crate) fn core(&self, id: NodeId) -> Result<SimCore, String> {
        Ok(self.node(id)?.core)
    }

    /// Puts a program on a machine that supports no state version above this one; it runs from the next boot on.
    pub(crate) fn install(&self, me: NodeId, state_version: u32) {
        lock(&self.machines).entry(me).and_modify(|machine| machine.state_version = state_version);
    }

    /// Sets up a machine for a new member: its number, what it says of itself, and the id of its store.
    pub(crate) fn enrol(&self, role: MemberRole) -> Result<(NodeId, Member, StoreId), String> {
        let mut machines = lock(&self.machines);
        let number = machines.last_key_value().map_or(1, |(last, _)| last.get().saturating_add(1));
        let id = NodeId::new(number).ok_or("there are no more numbers")?;
        let machine = Machine::new(self.seed, id);
        let member = member(id, &identity_from(self.strictness, &machine.secret), role)?;
        let store = StoreId::from_bytes(SharedRng::new(derive(self.seed, "store", &[u64::from(number)])).bytes());
        machines.insert(id, Machine { store: Some(store), ..machine });
        Ok((id, member, store))
    }

    /// Starts an enrolled node as a member, with the links that say so.
    pub(crate) async fn admit(&self, me: NodeId, ticket: Followed) -> Result<(), String> {
        lock(&self.machines).entry(me).and_modify(|machine| {
            machine.is_member = true;
            machine.ticket = Some(ticket);
        });
        self.boot(me, Remains::default()).await
    }

    /// A node does not belong to the cluster any more. It may run on.
    pub(crate) fn dismiss(&self, me: NodeId) {
        lock(&self.machines).entry(me).and_modify(|machine| machine.is_member = false);
    }

    /// A founder of a cluster that is to switch has a plain identity, which can vouch all the same.
    fn identity_of(&self, node: NodeId, secret: &[u8; 32]) -> Identity {
        if self.strictness != Strictness::of(&self.genesis) && self.genesis.members.contains_key(&node) {
            return reproducible_vouching_identity(&Identity::from_seed(secret));
        }
        identity_from(self.strictness, secret)
    }

    /// The identity of a node: also who is Byzantine has it.
    pub(crate) fn identity(&self, me: NodeId) -> Result<Identity, String> {
        let machine = lock(&self.machines).get(&me).cloned().ok_or_else(|| format!("there is no machine {me}"))?;
        Ok(self.identity_of(me, &machine.secret))
    }

    /// Sets the time of day of a machine, so many milliseconds off.
    pub(crate) fn set_day(&self, me: NodeId, off_ms: i64) {
        self.trace.note("the time of day is set", &[&me.get().to_be_bytes()[..], &off_ms.to_be_bytes()].concat());
        if let Some(machine) = lock(&self.machines).get(&me) {
            machine.day.set(off_ms);
        }
    }

    /// A node stands still.
    pub(crate) fn pause(&self, me: NodeId) -> Result<(), String> {
        self.trace.note("a node stands still", &me.get().to_be_bytes());
        self.node(me)?.gate.close();
        Ok(())
    }

    /// It goes on.
    pub(crate) fn resume(&self, me: NodeId) -> Result<(), String> {
        self.trace.note("a node goes on", &me.get().to_be_bytes());
        self.node(me)?.gate.open();
        Ok(())
    }

    /// Gives a machine a clock, from the next boot on.
    pub(crate) fn set_clock(&self, me: NodeId, clock: Clock) {
        lock(&self.machines).entry(me).and_modify(|machine| machine.clock = clock);
    }

    /// Starts a node from what an earlier boot left behind, and from nothing else.
    pub(crate) async fn boot(&self, me: NodeId, remains: Remains) -> Result<(), String> {
        let number = {
            let mut boots = lock(&self.boots);
            let boots = boots.entry(me).or_insert(0);
            *boots += 1;
            *boots
        };
        self.trace.note("boot", &me.get().to_be_bytes());
        let seed = derive_number(self.seed, "node runtime", &[u64::from(me.get()), number]);
        let gate = Gate::default();
        let opened = gate.within(SimRuntime::scope(seed, self.open(me, number, remains, gate.clone()))).await;
        let node = opened.map_err(|why| format!("node {me}, boot {number}: {why}"))?;
        lock(&self.nodes).insert(me, node);
        Ok(())
    }

    /// Starts all members as new nodes, in this order, and waits until they are a cluster.
    pub(crate) async fn start(&self, order: &[NodeId]) -> Result<(), String> {
        for me in order {
            self.boot(*me, Remains::default()).await?;
        }
        self.until("the cluster to start", Self::is_well).await
    }

    async fn open(&self, me: NodeId, boots: u64, remains: Remains, gate: Gate) -> Result<Node, String> {
        let rng = |label: &str| SharedRng::new(derive(self.seed, label, &[u64::from(me.get()), boots]));
        let machine = lock(&self.machines).get(&me).cloned().ok_or("there is no such machine")?;
        let life = Life::begin();
        let kept = (self.trace.clone(), self.attic.clone());
        let store = SimStore::open(me, remains.disk, life.clone(), rng("disk"), kept);
        let vault = SimVault::from_bytes(&remains.slots, life.clone(), rng("vault"))?;
        // Only one store ever gets the id that was enrolled.
        let enrolled = lock(&self.machines).get_mut(&me).and_then(|machine| machine.store.take());
        if let Some(id) = enrolled {
            name_store(&store, self.genesis.cluster_id(), me, id).await?;
        }
        let boot = open_store(&store, self.genesis.cluster_id(), me, rng("boot").bytes()).await?;
        let mut arrival = Arrival::new(&store, boot).map_err(|e| e.to_string())?;
        if self.forgets_starts.load(Ordering::Relaxed) {
            arrival = Arrival { boot: BootId { counter: boots << 32, ..boot }, entries: u64::MAX, ..arrival };
        }
        let transport = self.network.attach(me, arrival, life.clone(), store.clone());
        let entropy = rng("node");
        let origin = self.trace.origin();
        let clock = machine.clock;
        let day = machine.day;
        let parts = Parts {
            me,
            identity: self.identity_of(me, &machine.secret),
            genesis: Arc::clone(&self.genesis),
            boot,
            store: store.clone(),
            transport: transport.clone(),
            env: SimEnvironment { origin, clock, day, rng: entropy.clone() },
            vault: Box::new(vault.clone()),
            timing: Timing::default(),
            usage_bytes: USAGE_BYTES,
            backend: Backend::default(),
            state_version: machine.state_version,
            auditing: Auditing::default(),
            apply: state::apply,
        };
        let core = SimCore::start(parts).await?;
        if let Some(ticket) = machine.ticket {
            core.join(ticket).map_err(|e| e.to_string())?;
        }
        let seat = Seat {
            node: Arc::new(core.clone()),
            arrival,
            life: life.clone(),
            gate: gate.clone(),
            store: store.clone(),
        };
        self.network.join(me, seat);
        Ok(Node { core, store, vault, entropy, life, gate, transport })
    }

    /// Ends boots at one instant: nothing that still runs for them can write, send or be asked any more.
    pub(crate) async fn crash_all(&self, victims: &[NodeId]) -> Result<BTreeMap<NodeId, Remains>, String> {
        let mut left = BTreeMap::new();
        let mut ended = Vec::new();
        for me in victims {
            let node = self.node(*me)?;
            lock(&self.nodes).remove(me);
            node.life.end();
            node.gate.open();
            let remains = Remains { disk: node.store.crash(&self.chance), slots: node.vault.to_bytes() };
            self.trace.note("crash", &[&me.get().to_be_bytes()[..], &remains.disk.digest()].concat());
            self.network.darken(*me);
            left.insert(*me, remains);
            ended.push(node.core);
        }
        for core in ended {
            self.within("the end of a crashed node's Raft", core.shutdown()).await?;
        }
        Ok(left)
    }

    /// Ends one boot.
    pub(crate) async fn crash(&self, me: NodeId) -> Result<Remains, String> {
        let left = self.crash_all(&[me]).await?.remove(&me);
        left.ok_or_else(|| format!("node {me} left nothing behind"))
    }

    /// Crashes a node, and waits until the others agree on a leader.
    pub(crate) async fn take_down(&self, me: NodeId) -> Result<Remains, String> {
        let remains = self.crash(me).await?;
        self.until("the others to agree on a leader", Self::is_well).await?;
        Ok(remains)
    }

    /// What a copy of the machine has that is taken while the node runs.
    pub(crate) fn image(&self, me: NodeId) -> Result<Remains, String> {
        let node = self.node(me)?;
        Ok(Remains { disk: node.store.image(), slots: node.vault.to_bytes() })
    }

    /// Starts a crashed node again.
    pub(crate) async fn restart(&self, me: NodeId, remains: Remains) -> Result<(), String> {
        self.network.light(me);
        self.boot(me, remains).await
    }
}
