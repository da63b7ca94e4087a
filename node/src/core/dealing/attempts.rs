//! The attempts of DKG and resharing that this node takes part in.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::alias::InstantOf;
use openraft::async_runtime::Instant as _;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::generate::{
    Ceremony, Effect, FaultKind, FaultReport, Generate, Input, OwnVotes, Participation, Phase, ShareSecret,
    SignedMessage, Start, StartRefused, Vote, VoteRefused, ready_vote,
};
use symbolon_protocol::id::{Digest, NodeId, OperationId};
use symbolon_protocol::identity::{PublicKey, tagged_hash};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::redistribute::{Redistribute, SubshareMessage};
use symbolon_protocol::schema::{private, replicated};
use symbolon_protocol::state::records::{Moved, OperationRecord, VersionRecord};
use symbolon_protocol::state::view::{KeyView, OperationPhase, OperationView};
use symbolon_protocol::state::{next_operations, other_operations};
use symbolon_protocol::step::Step;
use symbolon_protocol::table::{StoreFault, read};
use symbolon_protocol::wire::{decode, encode};
use symbolon_protocol::{limits, redistribute};
use tokio::sync::{Notify, mpsc};

use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::consensus::peers::Peers;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::shares::ShareStore;
use crate::core::lock;
use crate::core::types::{Platform, Surroundings};
use crate::store::{Column, Store, commit};

/// Between two repetitions of everything that was said.
pub(crate) const RESEND: Duration = Duration::from_millis(300);
/// The pause doubles up to this.
pub(crate) const LONGEST_RESEND: Duration = Duration::from_millis(1_200);
/// Messages that may wait for the task.
pub(crate) const INBOX: usize = 256;
/// Messages of one peer for attempts that this node has not heard of yet; the oldest go first.
pub(crate) const EARLY: usize = 64;
/// A vote that was taken is not ordered again for so long, milliseconds.
const VOTE_MS: u64 = 10_000;
/// Tag of [`WorkCall::Generate`].
const WORK_CALL_GENERATE: u8 = 7;
/// Operations, destructions and witnesses that are looked at in one round, and attempts in which this node takes part at a time.
const BATCH: usize = 256;
/// Of these so many, the first ones by id, are those that everybody joins.
const COMMON: usize = BATCH / 2;
/// Tag of `WorkCall::Subshare`.
const WORK_CALL_SUBSHARE: u8 = 20;

/// Something heard from a peer for an attempt.
pub(crate) struct Said {
    from: NodeId,
    message: SignedMessage,
}

/// A call without a copy of the message's secret body in our own types: its encoding is a tag before the message.
pub(crate) fn work_bytes(tag: u8, stand_alone: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(stand_alone.len() + 1);
    let (version, body) = stand_alone.split_at(stand_alone.len().min(1));
    bytes.extend_from_slice(version);
    bytes.push(tag);
    bytes.extend_from_slice(body);
    bytes
}

/// Something that concerns an attempt.
pub(crate) enum Heard {
    /// A peer sent a subshare.
    Said {
        /// Who, as the channel says.
        from: NodeId,
        /// The subshare.
        message: SubshareMessage,
    },
    /// The log says more than before.
    Log,
}

/// A subshare of an attempt that this node has not heard of yet.
pub(crate) struct Early {
    /// When it came, milliseconds since 1970.
    at_ms: u64,
    from: NodeId,
    message: SubshareMessage,
}

/// Attempts that run here, by operation: the attempt, and the way to its task.
pub(crate) type Moves = BTreeMap<OperationId, (Digest, mpsc::Sender<Heard>)>;

/// Runs a task for each attempt.
pub(crate) struct Attempts<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    shares: Arc<ShareStore<P>>,
    began: Notify,
    ceremonies: Mutex<BTreeMap<Digest, (OperationId, mpsc::Sender<Said>)>>,
    early: Mutex<VecDeque<Said>>,
    moves: Mutex<Moves>,
    early_subshares: Mutex<VecDeque<Early>>,
    progress: Mutex<BTreeMap<Digest, (OperationPhase, BTreeSet<NodeId>)>>,
    /// Votes being proposed or committed, and since when, boot time in milliseconds.
    votes: Mutex<BTreeMap<Digest, u64>>,
    /// Operations examined since the last full scan.
    known: Mutex<BTreeSet<OperationId>>,
    /// Where the next scan continues.
    joined: Mutex<Option<OperationId>>,
    /// Held while computing for a share operation.
    turn: tokio::sync::Mutex<()>,
}

impl<P: Platform> Attempts<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            replica: Arc::clone(&consensus.replica),
            shares: Arc::clone(&holder.shares),
            began: Notify::default(),
            ceremonies: Mutex::default(),
            early: Mutex::default(),
            moves: Mutex::default(),
            early_subshares: Mutex::default(),
            progress: Mutex::default(),
            votes: Mutex::default(),
            known: Mutex::default(),
            joined: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        })
    }

    /// Joins attempts as soon as they begin; the reconciler's other work may take long. All that run are looked at now and then only:
    /// with many of them that is much.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut whole = None;
        loop {
            if self.members.is_admitted() {
                let is_due = whole.is_none_or(|at: InstantOf<P::Raft>| at.elapsed() >= self.cx.timing.reconcile);
                let joined = if is_due { self.join_operations() } else { self.join_new() };
                if let Err(refusal) = joined {
                    tracing::warn!(%refusal, "failed to join running share operations");
                }
                if is_due {
                    whole = Some(P::now());
                }
            }
            let woken = self.began.notified();
            let _ = P::timeout(self.cx.timing.reconcile, woken).await;
        }
    }

    /// Takes part in attempts that run, and ends its part in those that are over.
    fn join_operations(self: &Arc<Self>) -> Result<(), Refusal> {
        lock(&self.known).clear();
        self.leave_operations().or_stop(&self.cx)?;
        // The first ones are the same for everybody, so all who are needed for these are there; whatever more there is gets its
        // turn in a circle.
        for operation in next_operations(&self.cx.tables(), None, COMMON).or_stop(&self.cx)? {
            self.join_operation(operation);
        }
        for operation in self.next_operations(&self.joined)? {
            // The one that finds no place is the first to be looked at when there is one.
            if self.parts() >= BATCH {
                break;
            }
            *lock(&self.joined) = Some(operation.ceremony.operation);
            self.join_operation(operation);
        }
        Ok(())
    }

    /// Takes part in what began since all were looked at.
    fn join_new(self: &Arc<Self>) -> Result<(), Refusal> {
        let known = lock(&self.known).clone();
        for operation in other_operations(&self.cx.tables(), &known, COMMON).or_stop(&self.cx)? {
            if self.parts() >= BATCH {
                break;
            }
            self.join_operation(operation);
        }
        Ok(())
    }

    /// An attempt is over: this node's part in it ends. The next attempt of the operation may have begun, and be joined, since.
    pub(crate) fn leave_operation(&self, operation: &OperationId) -> Result<(), StoreFault> {
        lock(&self.known).remove(operation);
        let record: Option<OperationRecord> = read(&self.cx.tables(), &replicated::operation(operation))?;
        let runs = record.map(|record| record.ceremony.digest());
        let mut moves = lock(&self.moves);
        if moves.get(operation).is_some_and(|(attempt, _)| Some(*attempt) != runs) {
            moves.remove(operation);
        }
        drop(moves);
        let is_over = |attempt: &Digest, of: &OperationId| of == operation && Some(*attempt) != runs;
        let mut ceremonies = lock(&self.ceremonies);
        let over: Vec<Digest> = ceremonies.iter().filter(|(d, (o, _))| is_over(d, o)).map(|(d, _)| *d).collect();
        for attempt in over {
            ceremonies.remove(&attempt);
            lock(&self.progress).remove(&attempt);
        }
        Ok(())
    }

    fn join_operation(self: &Arc<Self>, operation: OperationRecord) {
        let ceremony = operation.ceremony;
        lock(&self.known).insert(ceremony.operation);
        match operation.moved {
            Some(_) if self.has_part_in_move(&ceremony) => self.join_move(&ceremony),
            None if ceremony.roster.contains(&self.cx.me) => self.join_ceremony(ceremony),
            Some(_) | None => {}
        }
    }

    /// In how many attempts this node takes part now.
    fn parts(&self) -> usize {
        let generations = lock(&self.ceremonies).len();
        generations + lock(&self.moves).len()
    }

    /// What runs, behind what was looked at before.
    fn next_operations(&self, after: &Mutex<Option<OperationId>>) -> Result<Vec<OperationRecord>, Refusal> {
        let after = *lock(after);
        next_operations(&self.cx.tables(), after.as_ref(), BATCH).or_stop(&self.cx)
    }

    /// Ends this node's part in attempts that are over.
    fn leave_operations(&self) -> Result<(), StoreFault> {
        let tables = self.cx.tables();
        let runs = |operation: &OperationId, attempt: &Digest| -> Result<bool, StoreFault> {
            let record: Option<OperationRecord> = read(&tables, &replicated::operation(operation))?;
            Ok(record.is_some_and(|record| record.ceremony.digest() == *attempt))
        };
        let generations: Vec<_> = lock(&self.ceremonies).iter().map(|(d, (o, _))| (*o, *d)).collect();
        for (operation, attempt) in generations {
            if !runs(&operation, &attempt)? {
                lock(&self.ceremonies).remove(&attempt);
                lock(&self.progress).remove(&attempt);
            }
        }
        let moves: Vec<_> = lock(&self.moves).iter().map(|(o, (d, _))| (*o, *d)).collect();
        for (operation, attempt) in moves {
            if !runs(&operation, &attempt)? {
                lock(&self.moves).remove(&operation);
            }
        }
        self.forget_early_subshares();
        self.forget_votes();
        Ok(())
    }

    /// Gives a message to the attempt it belongs to. An attempt that this node has not heard of yet is repeated to it later.
    pub(crate) async fn hear_ceremony(&self, from: NodeId, message: SignedMessage) {
        if message.from != from {
            return;
        }
        let inbox = lock(&self.ceremonies).get(&message.ceremony).map(|(_, inbox)| inbox.clone());
        match inbox {
            // A full inbox loses messages, as a network does.
            Some(inbox) => drop(inbox.try_send(Said { from, message })),
            None => {
                // The peer applied the entry that begins the attempt before this node did.
                let mut early = lock(&self.early);
                if early.iter().filter(|said| said.from == from).count() >= EARLY {
                    // The oldest of this peer; it cannot push out those of others.
                    let oldest = early.iter().position(|said| said.from == from);
                    oldest.map(|at| early.remove(at));
                }
                early.push_back(Said { from, message });
            }
        }
    }

    /// Starts this node's part in an attempt, unless it runs.
    fn join_ceremony(self: &Arc<Self>, ceremony: Ceremony) {
        let digest = ceremony.digest();
        let mut running = lock(&self.ceremonies);
        if running.contains_key(&digest) {
            return;
        }
        let (inbox, heard) = mpsc::channel(INBOX);
        let mut early = lock(&self.early);
        let (mine, others) = early.drain(..).partition(|said| said.message.ceremony == digest);
        *early = others;
        let mine: VecDeque<Said> = mine;
        for said in mine {
            let _ = inbox.try_send(said);
        }
        running.insert(digest, (ceremony.operation, inbox));
        let this = Arc::clone(self);
        P::spawn(async move {
            if let Err(refusal) = this.run_ceremony(ceremony, heard).await {
                tracing::warn!(%refusal, "key generation aborted on this node");
            }
        });
    }

    fn own_votes(&self, ceremony: &Ceremony) -> Result<OwnVotes, Refusal> {
        let read = |key: &[u8]| self.cx.store.get(Column::Private, key).or_stop(&self.cx);
        let participation = read(&ceremony.record_key())?.map(|bytes| decode(&bytes)).transpose()?;
        // ACTIVATED votes of any epoch of the version share their first bytes.
        let mut prefix = private::activated_vote(&ceremony.key, ceremony.version, ceremony.epoch);
        prefix.truncate(prefix.len() - 4);
        let activated = self.cx.store.last(Column::Private, &prefix).or_stop(&self.cx)?.is_some();
        Ok(OwnVotes { participation, activated })
    }

    async fn run_ceremony(
        self: &Arc<Self>,
        ceremony: Ceremony,
        mut heard: mpsc::Receiver<Said>,
    ) -> Result<(), Refusal> {
        let keys: BTreeMap<NodeId, PublicKey> =
            ceremony.roster.iter().filter_map(|node| Some((*node, self.members.key_of(*node)?))).collect();
        let own = self.own_votes(&ceremony)?;
        let start = Start { ceremony: ceremony.clone(), me: self.cx.me, keys, own };
        let started = Generate::start(start, &self.cx.identity, &mut self.cx.surroundings.rng());
        let (mut machine, step) = match started {
            Ok(started) => started,
            Err(StartRefused::Own(VoteRefused::Begun)) if self.shares.has_staged(&ceremony)? => {
                return self.stand_by_vote(&ceremony, own, heard).await;
            }
            // What this node knew before it restarted is gone: the attempt cannot succeed.
            Err(StartRefused::Own(VoteRefused::Begun)) => {
                let report = FaultReport::new(FaultKind::Restarted, []);
                let vote = Vote::fault(&ceremony, self.cx.me, report, &self.cx.identity);
                self.order_in_background(Payload::Generate(vote));
                return Ok(());
            }
            Err(refused) => {
                tracing::error!(%refused, key = %ceremony.name, "refusing to take part in key generation");
                return Ok(());
            }
        };
        tracing::info!(key = %ceremony.name, version = %ceremony.version, epoch = %ceremony.epoch, "key generation started");
        machine = self.perform(machine, step).await?;
        let begun = P::now();
        let (mut said, mut pause) = (P::now(), RESEND);
        loop {
            let before = machine.waiting_for().0;
            if before == Phase::Ended {
                return Ok(());
            }
            self.note_progress(&ceremony, &machine);
            match P::timeout(RESEND, heard.recv()).await {
                // The sender is dropped when the log has decided.
                Ok(None) => {
                    machine.abort();
                    return Ok(());
                }
                Ok(Some(Said { from, message })) => {
                    machine = self.turn(machine, Input::Message { from, message }).await?;
                }
                Err(_) => {}
            }
            let phase = machine.waiting_for().0;
            if phase != Phase::Voted && begun.elapsed() >= patience(phase) {
                machine = self.turn(machine, Input::Deadline).await?;
            } else if phase != before {
                // Nothing is repeated while it goes on: a busy cluster would only become busier.
                said = P::now();
            } else if said.elapsed() >= pause {
                (said, pause) = (P::now(), LONGEST_RESEND.min(pause * 2));
                let step = machine.resend();
                machine = self.perform(machine, step).await?;
            }
        }
    }

    /// Computes something for a share operation: one thing at a time, and before the next one everything else that is ready has its turn. So
    /// signatures do not queue behind share operations, however many there are. Not for messages of peers, who could send any number.
    pub(super) async fn in_turn<R>(&self, compute: impl FnOnce() -> R + Send) -> R
    where
        R: Send,
    {
        let _turn = self.turn.lock().await;
        let done = compute();
        tokio::task::yield_now().await;
        done
    }

    async fn turn(self: &Arc<Self>, machine: Generate, input: Input) -> Result<Generate, Refusal> {
        let advance = machine.handle(input, &self.cx.identity, &mut self.cx.surroundings.rng());
        if let Some(ignored) = advance.ignored {
            tracing::trace!(%ignored, "ignored a key generation message");
        }
        self.perform(advance.next, advance.step).await
    }

    /// Makes a step durable, then does what it asks for; staging a share leads to the next turn.
    async fn perform(self: &Arc<Self>, mut machine: Generate, step: Step<Effect>) -> Result<Generate, Refusal> {
        let mut steps = VecDeque::from([step]);
        while let Some(step) = steps.pop_front() {
            let (writes, sealed) = step.split();
            let receipt = commit(&self.cx.store, writes).await.or_stop(&self.cx)?;
            for effect in sealed.release(&receipt) {
                match effect {
                    Effect::Send { to, message } => {
                        let bytes = work_bytes(WORK_CALL_GENERATE, &message.to_bytes());
                        self.peers.send(to, bytes);
                    }
                    Effect::Stage { core, secret } => {
                        let staged = self.shares.stage(&core, &secret).await?;
                        let (input, mut rng) = (Input::Staged(staged), self.cx.surroundings.rng());
                        let advance = self.in_turn(|| machine.handle(input, &self.cx.identity, &mut rng)).await;
                        machine = advance.next;
                        steps.push_back(advance.step);
                    }
                    Effect::Propose(vote) => self.order_in_background(Payload::Generate(vote)),
                }
            }
        }
        Ok(machine)
    }

    /// Lets votes be ordered again that were taken long ago.
    fn forget_votes(&self) {
        let now = self.cx.boot_ms();
        lock(&self.votes).retain(|_, at| now.saturating_sub(*at) < VOTE_MS);
    }

    /// Has a vote ordered; whoever waits for it repeats it. A repeat of one that is being ordered, or that was taken, costs
    /// nothing: an entry for each would be what a busy cluster can bear least.
    fn order_in_background(self: &Arc<Self>, payload: Payload) {
        let (vote, now) = (tagged_hash("symbolon/vote/v1", &encode(&payload)), self.cx.boot_ms());
        let mut votes = lock(&self.votes);
        if votes.contains_key(&vote) {
            return;
        }
        votes.insert(vote, now);
        drop(votes);
        let this = Arc::clone(self);
        P::spawn(async move {
            match this.replica.propose(&payload, Duration::from_secs(5)).await {
                Ok((index, outcome)) if !matches!(outcome, Outcome::Refused(_)) => {
                    tracing::debug!(index, ?outcome, "vote committed");
                    return;
                }
                Ok((index, outcome)) => tracing::debug!(index, ?outcome, "vote rejected"),
                Err(refusal) => tracing::debug!(%refusal, "failed to commit vote"),
            }
            lock(&this.votes).remove(&vote);
        });
    }

    /// Gives a subshare to the attempt it belongs to; one of an attempt that this node has not heard of yet waits.
    pub(crate) fn hear_subshare(&self, from: NodeId, message: SubshareMessage) {
        if message.from != from {
            return;
        }
        let inbox = lock(&self.moves).values().find(|(digest, _)| *digest == message.ceremony).map(|(_, i)| i.clone());
        if let Some(inbox) = inbox {
            // A full inbox loses messages, as a network does: everything is sent again.
            drop(inbox.try_send(Heard::Said { from, message }));
            return;
        }
        let mut early = lock(&self.early_subshares);
        if early.iter().filter(|known| known.from == from).count() >= EARLY {
            let oldest = early.iter().position(|known| known.from == from);
            oldest.map(|at| early.remove(at));
        }
        early.push_back(Early { at_ms: self.cx.now_ms(), from, message });
    }

    /// Tells an attempt that the log says more of its operation.
    pub(crate) fn note_advanced(&self, operation: &OperationId) {
        if let Some((_, inbox)) = lock(&self.moves).get(operation) {
            drop(inbox.try_send(Heard::Log));
        }
    }

    /// Whether this node deals or holds in an attempt.
    fn has_part_in_move(&self, ceremony: &Ceremony) -> bool {
        let deals = ceremony.base.as_ref().is_some_and(|base| base.dealers.contains(&self.cx.me));
        deals || ceremony.holders.contains(&self.cx.me)
    }

    /// A subshare must not outlive its attempt: with others of its polynomial it would give an old share away.
    fn forget_early_subshares(&self) {
        let oldest = self.cx.now_ms().saturating_sub(limits::REDISTRIBUTE_ATTEMPT_MS);
        lock(&self.early_subshares).retain(|early| early.at_ms >= oldest);
    }

    /// Starts this node's part in an attempt, unless it runs.
    fn join_move(self: &Arc<Self>, ceremony: &Ceremony) {
        let digest = ceremony.digest();
        let mut moves = lock(&self.moves);
        if moves.contains_key(&ceremony.operation) {
            return;
        }
        let (inbox, heard) = mpsc::channel(INBOX);
        let mut early = lock(&self.early_subshares);
        let (mine, others): (VecDeque<_>, VecDeque<_>) =
            early.drain(..).partition(|early| early.message.ceremony == digest);
        *early = others;
        for Early { from, message, .. } in mine {
            drop(inbox.try_send(Heard::Said { from, message }));
        }
        moves.insert(ceremony.operation, (digest, inbox));
        let (this, ceremony) = (Arc::clone(self), ceremony.clone());
        P::spawn(async move {
            if let Err(refusal) = this.run_move(ceremony, heard).await {
                tracing::warn!(%refusal, "share redistribution aborted on this node");
            }
        });
    }

    /// What the log says of an attempt; none when it is over.
    fn attempt(&self, ceremony: &Ceremony) -> Result<Option<OperationRecord>, Refusal> {
        let record: Option<OperationRecord> =
            read(&self.cx.tables(), &replicated::operation(&ceremony.operation)).or_stop(&self.cx)?;
        Ok(record.filter(|record| record.ceremony == *ceremony))
    }

    fn moved(&self, ceremony: &Ceremony) -> Result<Option<Moved>, Refusal> {
        Ok(self.attempt(ceremony)?.and_then(|record| record.moved))
    }

    async fn run_move(self: &Arc<Self>, ceremony: Ceremony, mut heard: mpsc::Receiver<Heard>) -> Result<(), Refusal> {
        let Some(Moved { base, dealings }) = self.moved(&ceremony)? else { return Ok(()) };
        let own = self.own_part(&ceremony)?;
        if let Some(Participation::Ready(_)) = own.participation {
            return self.stand_by_vote(&ceremony, own, heard).await;
        }
        let deals = ceremony.base.as_ref().is_some_and(|b| b.dealers.contains(&self.cx.me));
        let share = if deals { self.share_to_deal(&base) } else { None };
        let keys: BTreeMap<NodeId, PublicKey> = base
            .roster
            .iter()
            .chain(&ceremony.roster)
            .filter_map(|node| Some((*node, self.members.key_of(*node)?)))
            .collect();
        let start = redistribute::Start { ceremony: ceremony.clone(), base, me: self.cx.me, keys, own, share };
        let mut rng = self.cx.surroundings.rng();
        let started = self.in_turn(|| Redistribute::start(start, &self.cx.identity, &mut rng)).await;
        let (mut machine, step) = match started {
            Ok(started) => started,
            Err(refused) => {
                tracing::error!(%refused, key = %ceremony.name, "refusing to take part in share redistribution");
                return Ok(());
            }
        };
        tracing::info!(key = %ceremony.name, version = %ceremony.version, epoch = %ceremony.epoch, "share redistribution started");
        machine = self.perform_move(machine, step).await?;
        machine = self.turn_move(machine, redistribute::Input::Log(dealings)).await?;
        let (mut said, mut pause, mut looked) = (P::now(), RESEND, P::now());
        loop {
            let is_told = match P::timeout(RESEND, heard.recv()).await {
                // The sender is dropped when the log has decided.
                Ok(None) => {
                    machine.abort();
                    return Ok(());
                }
                Ok(Some(Heard::Said { from, message })) => {
                    machine = self.turn_move(machine, redistribute::Input::Message { from, message }).await?;
                    false
                }
                Ok(Some(Heard::Log)) | Err(_) => true,
            };
            // A peer that fills the inbox does not keep this node from the log.
            if (is_told || looked.elapsed() >= RESEND)
                && let Some(moved) = self.moved(&ceremony)?
            {
                looked = P::now();
                machine = self.turn_move(machine, redistribute::Input::Log(moved.dealings)).await?;
            }
            if said.elapsed() >= pause {
                // What is late on a busy cluster does not come sooner for being said again.
                (said, pause) = (P::now(), LONGEST_RESEND.min(pause * 2));
                let step = machine.resend();
                machine = self.perform_move(machine, step).await?;
            }
        }
    }

    /// This node restarted, and its share lies on its disk: the vote for it is repeated until the log has decided. What it is a
    /// share of, the log says: the result of the dealings, or of a generation the votes of others.
    async fn stand_by_vote<M>(
        self: &Arc<Self>,
        ceremony: &Ceremony,
        own: OwnVotes,
        mut heard: mpsc::Receiver<M>,
    ) -> Result<(), Refusal> {
        while let Some(record) = self.attempt(ceremony)? {
            let chosen = record.moved.and_then(|moved| moved.dealings.result).map(|chosen| chosen.core);
            let mut results = chosen.into_iter().chain(record.ready.into_values().map(|vote| vote.core));
            if let Some((core, share)) =
                results.find_map(|core| self.shares.read(&core).ok().map(|share| (core, share)))
                && !self.vote_again(&core, &ShareSecret::new(&share), own).await?
            {
                return Ok(());
            }
            P::sleep(RESEND * 4).await;
            // Dropped by the reconciler when the attempt is over.
            if heard.is_closed() {
                return Ok(());
            }
            while heard.try_recv().is_ok() {}
        }
        Ok(())
    }

    /// READY for a share that was staged before this node restarted. False when an earlier vote forbids it.
    async fn vote_again(
        self: &Arc<Self>,
        core: &CertificateCore,
        share: &ShareSecret,
        own: OwnVotes,
    ) -> Result<bool, Refusal> {
        let vote = ready_vote(self.cx.me, core, share, own, &self.cx.identity, &mut self.cx.surroundings.rng());
        let step = match vote {
            Ok(step) => step,
            Err(refused) => {
                tracing::error!(%refused, key = %core.name, "refusing to repeat vote");
                return Ok(false);
            }
        };
        let (writes, sealed) = step.split();
        let receipt = commit(&self.cx.store, writes).await.or_stop(&self.cx)?;
        for effect in sealed.release(&receipt) {
            if let symbolon_protocol::generate::Effect::Propose(vote) = effect {
                self.order_in_background(Payload::Generate(vote));
            }
        }
        Ok(true)
    }

    fn own_part(&self, ceremony: &Ceremony) -> Result<OwnVotes, Refusal> {
        let read = |key: &[u8]| self.cx.store.get(Column::Private, key).or_stop(&self.cx);
        let participation = read(&ceremony.record_key())?.map(|bytes| decode(&bytes)).transpose()?;
        // Epochs ascend in the store: the last ACTIVATED vote is the highest.
        let own = private::activated_vote(&ceremony.key, ceremony.version, ceremony.epoch);
        let prefix = own.get(..own.len().saturating_sub(4)).unwrap_or_default();
        let last = self.cx.store.last(Column::Private, prefix).or_stop(&self.cx)?;
        let activated = last.is_some_and(|(key, _)| key >= own);
        Ok(OwnVotes { participation, activated })
    }

    /// This node's share of the epoch that is moved. Without one it is only a receiver, and says so.
    fn share_to_deal(&self, base: &CertificateCore) -> Option<ShareSecret> {
        match self.shares.read(base) {
            Ok(share) => Some(ShareSecret::new(&share)),
            Err(refusal) => {
                tracing::error!(key = %base.name, %refusal, "failed to deal subshares");
                None
            }
        }
    }

    async fn turn_move(
        self: &Arc<Self>,
        machine: Redistribute,
        input: redistribute::Input,
    ) -> Result<Redistribute, Refusal> {
        let mut rng = self.cx.surroundings.rng();
        let advance = match input {
            redistribute::Input::Message { .. } => machine.handle(input, &self.cx.identity, &mut rng),
            redistribute::Input::Log(_) | redistribute::Input::Staged(_) => {
                self.in_turn(|| machine.handle(input, &self.cx.identity, &mut rng)).await
            }
        };
        if let Some(ignored) = advance.ignored {
            tracing::trace!(%ignored, "ignored a share redistribution message");
        }
        self.perform_move(advance.next, advance.step).await
    }

    /// Makes a step durable, then does what it asks for; staging a share leads to the next turn.
    async fn perform_move(
        self: &Arc<Self>,
        mut machine: Redistribute,
        step: Step<redistribute::Effect>,
    ) -> Result<Redistribute, Refusal> {
        let mut steps = VecDeque::from([step]);
        while let Some(step) = steps.pop_front() {
            let (writes, sealed) = step.split();
            let receipt = commit(&self.cx.store, writes).await.or_stop(&self.cx)?;
            for effect in sealed.release(&receipt) {
                match effect {
                    redistribute::Effect::Send { to, message } => {
                        let bytes = work_bytes(WORK_CALL_SUBSHARE, &message.to_bytes());
                        self.peers.send(to, bytes);
                    }
                    redistribute::Effect::Stage { core, secret } => {
                        let staged = self.shares.stage(&core, &secret).await?;
                        self.drop_if_over(machine.ceremony()).await?;
                        let mut rng = self.cx.surroundings.rng();
                        let input = redistribute::Input::Staged(staged);
                        let advance = self.in_turn(|| machine.handle(input, &self.cx.identity, &mut rng)).await;
                        machine = advance.next;
                        steps.push_back(advance.step);
                    }
                    redistribute::Effect::Deal(vote) => self.order_in_background(Payload::Deal(vote)),
                    redistribute::Effect::Propose(vote) => self.order_in_background(Payload::Generate(vote)),
                }
            }
        }
        Ok(machine)
    }

    /// A share that was staged while its attempt ended and everything below a later epoch was erased is erased too: nobody
    /// would come back for it.
    async fn drop_if_over(&self, ceremony: &Ceremony) -> Result<(), Refusal> {
        if self.moved(ceremony)?.is_some() {
            return Ok(());
        }
        let place = replicated::version(&ceremony.key, ceremony.version);
        let record: Option<VersionRecord> = read(&self.cx.tables(), &place).or_stop(&self.cx)?;
        let me = self.cx.me;
        let is_out = |record: VersionRecord| {
            record.shares.iter().any(|set| set.epoch == ceremony.epoch && !set.erased.contains(&me))
        };
        if record.is_some_and(is_out) {
            return Ok(());
        }
        self.shares.erase(&ceremony.key, ceremony.version, ceremony.epoch).await
    }

    /// Puts this node's own knowledge into what is shown of a key.
    pub(crate) fn refine_key(&self, mut key: KeyView) -> Result<KeyView, Refusal> {
        for operation in key.versions.iter_mut().filter_map(|version| version.running.as_mut()) {
            self.refine(operation)?;
        }
        Ok(key)
    }

    pub(crate) fn refine(&self, operation: &mut OperationView) -> Result<(), Refusal> {
        if operation.phase != OperationPhase::Committing {
            return Ok(());
        }
        let record: Option<OperationRecord> =
            read(&self.cx.tables(), &replicated::operation(&operation.id)).or_stop(&self.cx)?;
        let known = record.and_then(|record| lock(&self.progress).get(&record.ceremony.digest()).cloned());
        if let Some((phase, waiting)) = known {
            operation.phase = phase;
            operation.waiting = waiting.into_iter().collect();
        }
        Ok(())
    }

    /// Notes how far a generation is on this node.
    fn note_progress(&self, ceremony: &Ceremony, machine: &Generate) {
        let (phase, waiting) = machine.waiting_for();
        let phase = match phase {
            Phase::Round1 => OperationPhase::Committing,
            Phase::Echo => OperationPhase::Echoing,
            Phase::Round2 => OperationPhase::Sharing,
            Phase::Staging | Phase::Voted | Phase::Ended => OperationPhase::Staging,
        };
        let mut progress = lock(&self.progress);
        // A machine waits for nobody but the log once it has voted; the log knows better for whom.
        if phase == OperationPhase::Staging && waiting.is_empty() {
            progress.remove(&ceremony.digest());
        } else {
            progress.insert(ceremony.digest(), (phase, waiting));
        }
    }

    /// Looks for new attempts.
    pub(crate) fn wake(&self) {
        self.began.notify_one();
    }
}

/// How long after its beginning an attempt may be in a phase before this node names whom it waits for. Later phases have more:
/// a node that is stuck behind a silent one must not be blamed before it.
fn patience(phase: Phase) -> Duration {
    Duration::from_millis(match phase {
        Phase::Round1 => 4_000,
        Phase::Echo => 5_500,
        Phase::Round2 => 7_000,
        Phase::Staging | Phase::Voted | Phase::Ended => 8_500,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_protocol::id::ClusterId;
    use symbolon_protocol::identity::Identity;
    use symbolon_protocol::peer::WorkCall;

    #[test]
    fn the_tag_is_the_one_of_the_codec() {
        // A status call and a propose call frame the tag: the list is in order and `Generate` is the seventh.
        assert_eq!(encode(&WorkCall::ReadIndex), [1, WORK_CALL_GENERATE - 1]);
    }

    #[test]
    fn the_subshare_tag_is_the_one_of_the_codec() {
        let identity = Identity::from_seed(&[7; 32]);
        let cluster = ClusterId::from_bytes([1; 32]);
        let (Some(from), Some(to)) = (NodeId::new(1), NodeId::new(2)) else { return };
        let zero = Digest::from_bytes([0; 32]);
        let message = || SubshareMessage::sign(&cluster, zero, from, to, zero, &ShareSecret::new(&[3; 32]), &identity);
        assert_eq!(work_bytes(WORK_CALL_SUBSHARE, &message().to_bytes()), encode(&WorkCall::Subshare(message())));
    }
}
