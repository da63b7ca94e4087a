//! Joins the attempts of DKG and resharing that concern this node, and runs each in a task of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::alias::InstantOf;
use openraft::async_runtime::Instant as _;
use symbolon_protocol::dealing::{Attempt, EarlyMessages, Input, Message};
use symbolon_protocol::error::Refusal;
use symbolon_protocol::generate::{Ceremony, Phase};
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, NodeId, OperationId};
use symbolon_protocol::internal::rsa_generation::{self, RsaGeneration, RsaProgress, Workload};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::records::OperationRecord;
use symbolon_protocol::state::view::{KeyView, OperationPhase, OperationView};
use symbolon_protocol::state::{next_operations, operation_id, other_operations};
use symbolon_protocol::table::{StoreFault, read};
use tokio::sync::{Notify, mpsc};

use super::host::DealingHost;
use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{Environment, Platform};

/// The most inputs that may wait for an attempt's task. More are dropped, as a network might drop them: peers resend,
/// and the task polls the log.
const INBOX: usize = 256;
/// The most attempts that this node takes part in at a time.
const CAPACITY: usize = 256;
/// Every node joins this many operations in the same order, so that these always have all of their participants.
const COMMON: usize = CAPACITY / 2;

/// The attempts that this node takes part in.
pub(crate) struct Attempts<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    host: Arc<DealingHost<P>>,
    began: Notify,
    joined: Mutex<Joined>,
}

#[derive(Default)]
struct Joined {
    /// The running tasks, by the digest of their attempt. Removing a task ends it.
    tasks: BTreeMap<Digest, Task>,
    early: EarlyMessages,
    /// Operations examined since the last full scan.
    known: BTreeSet<OperationId>,
}

struct Task {
    operation: OperationId,
    inbox: mpsc::Sender<Input>,
    /// The most inputs of one source in the inbox, if that drains slowly.
    quota: Option<usize>,
    /// The number of inputs in the inbox from each source.
    queued: BTreeMap<Option<NodeId>, usize>,
    progress: Option<(Phase, BTreeSet<NodeId>)>,
    rsa_progress: Option<RsaProgress>,
}

/// The peer that an input came from; none for the log.
const fn source(input: &Input) -> Option<NodeId> {
    if let Input::Message(message) = input { Some(message.sender()) } else { None }
}

impl Task {
    const fn new(operation: OperationId, inbox: mpsc::Sender<Input>, quota: Option<usize>) -> Self {
        Self { operation, inbox, quota, queued: BTreeMap::new(), progress: None, rsa_progress: None }
    }

    fn push(&mut self, input: Input) {
        let Ok(permit) = self.inbox.try_reserve() else { return };
        let queued = self.queued.entry(source(&input)).or_default();
        if self.quota.is_none_or(|quota| *queued < quota) {
            *queued += 1;
            permit.send(input);
        }
    }

    fn note_taken(&mut self, input: &Input) {
        self.queued.entry(source(input)).and_modify(|queued| *queued = queued.saturating_sub(1));
    }
}

impl<P: Platform> Attempts<P> {
    pub(super) fn new(consensus: &Consensus<P>, host: Arc<DealingHost<P>>) -> Arc<Self> {
        let Consensus { cx, members, .. } = consensus.clone();
        Arc::new(Self { cx, members, host, began: Notify::default(), joined: Mutex::default() })
    }

    /// Joins attempts as soon as they begin. A full scan is expensive with many operations, so it runs only
    /// periodically.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut scanned = None;
        let mut cursor = None;
        loop {
            if self.members.is_admitted() {
                let is_due = scanned.is_none_or(|at: InstantOf<P::Raft>| at.elapsed() >= self.cx.timing.reconcile);
                let joined = if is_due { self.scan(&mut cursor) } else { self.join_new() };
                if let Err(refusal) = joined.or_stop(&self.cx) {
                    tracing::warn!(%refusal, "failed to join running share operations");
                }
                if is_due {
                    scanned = Some(P::now());
                }
            }
            let _ = P::timeout(self.cx.timing.reconcile, self.began.notified()).await;
        }
    }

    /// Makes the background task look for attempts that have begun or ended.
    pub(crate) fn wake(&self) {
        self.began.notify_one();
    }

    /// Leaves attempts that are over. Joins the common ones, and then others in rotation from `cursor` while there is
    /// room.
    fn scan(self: &Arc<Self>, cursor: &mut Option<OperationId>) -> Result<(), StoreFault> {
        lock(&self.joined).known.clear();
        lock(&self.joined).early.expire(self.cx.boot_ms());
        self.host.expire_votes();
        self.leave_ended(|_| true)?;
        for operation in next_operations(&self.cx.tables(), None, COMMON)? {
            self.join(operation.ceremony);
        }
        let others = next_operations(&self.cx.tables(), cursor.as_ref(), CAPACITY)?;
        for operation in others.into_iter().take_while(|_| self.has_room()) {
            *cursor = Some(operation.ceremony.operation);
            self.join(operation.ceremony);
        }
        Ok(())
    }

    /// Joins the attempts that began since the last full scan.
    fn join_new(self: &Arc<Self>) -> Result<(), StoreFault> {
        let known = lock(&self.joined).known.clone();
        let new = other_operations(&self.cx.tables(), &known, COMMON)?;
        new.into_iter().take_while(|_| self.has_room()).for_each(|operation| self.join(operation.ceremony));
        Ok(())
    }

    fn has_room(&self) -> bool {
        lock(&self.joined).tasks.len() < CAPACITY
    }

    /// Starts a task for an attempt, unless it has one or does not concern this node.
    fn join(self: &Arc<Self>, ceremony: Ceremony) {
        let operation = ceremony.operation;
        let digest = ceremony.digest();
        let mut joined = lock(&self.joined);
        joined.known.insert(operation);
        let attempt = Attempt::join(ceremony, self.cx.me).filter(|_| !joined.tasks.contains_key(&digest));
        let Some(attempt) = attempt else { return };
        let (inbox, inputs) = mpsc::channel(INBOX);
        let mut task = Task::new(operation, inbox, attempt.inbox_quota());
        joined.early.take(digest).into_iter().for_each(|message| task.push(Input::Message(message)));
        joined.tasks.insert(digest, task);
        let this = Arc::clone(self);
        P::spawn(async move {
            if let Err(refusal) = this.drive(attempt, inputs).await {
                tracing::warn!(%refusal, "share operation aborted on this node");
            }
        });
    }

    /// Ends the task of an operation's finished attempt. The next attempt may have been joined already.
    pub(crate) fn leave_operation(&self, operation: &OperationId) -> Result<(), StoreFault> {
        lock(&self.joined).known.remove(operation);
        self.leave_ended(|of| of == operation)
    }

    fn leave_ended(&self, is_affected: impl Fn(&OperationId) -> bool) -> Result<(), StoreFault> {
        let tasks: Vec<_> = lock(&self.joined).tasks.iter().map(|(digest, task)| (*digest, task.operation)).collect();
        for (digest, operation) in tasks.into_iter().filter(|(_, operation)| is_affected(operation)) {
            if self.current_attempt(&operation)? != Some(digest) {
                lock(&self.joined).tasks.remove(&digest);
            }
        }
        Ok(())
    }

    fn current_attempt(&self, operation: &OperationId) -> Result<Option<Digest>, StoreFault> {
        let record: Option<OperationRecord> = read(&self.cx.tables(), &replicated::operation(operation))?;
        Ok(record.map(|record| record.ceremony.digest()))
    }

    /// Passes a peer's message to its attempt, or keeps it until that is joined.
    pub(crate) fn deliver(&self, message: Option<Message>) {
        let Some(message) = message else { return };
        let mut joined = lock(&self.joined);
        match joined.tasks.get_mut(&message.attempt()) {
            Some(task) => task.push(Input::Message(message)),
            None => joined.early.push(message, self.cx.boot_ms()),
        }
    }

    /// Tells an operation's tasks that the log has recorded a vote in it.
    pub(crate) fn note_advanced(&self, operation: &OperationId) {
        for task in lock(&self.joined).tasks.values_mut().filter(|task| task.operation == *operation) {
            task.push(Input::Log);
        }
    }

    /// Runs an attempt to its end. It alternates between ticks and the inbox, so that neither can starve the other.
    async fn drive(&self, mut attempt: Attempt, mut inputs: mpsc::Receiver<Input>) -> Result<(), Refusal> {
        let digest = attempt.ceremony().digest();
        let started = P::now();
        let now_ms = || u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        loop {
            if attempt.next_tick_ms().is_some_and(|tick_ms| tick_ms <= now_ms()) {
                attempt = self.feed(attempt, Input::Tick, &now_ms).await?;
            }
            let Some(tick_ms) = attempt.next_tick_ms() else { return Ok(()) };
            lock(&self.joined).tasks.entry(digest).and_modify(|task| {
                task.progress = attempt.progress();
                task.rsa_progress = attempt.rsa_progress(now_ms());
            });
            match P::timeout(Duration::from_millis(tick_ms.saturating_sub(now_ms())), inputs.recv()).await {
                Ok(Some(input)) => {
                    lock(&self.joined).tasks.entry(digest).and_modify(|task| task.note_taken(&input));
                    attempt = self.feed(attempt, input, &now_ms).await?;
                }
                Ok(None) => return Ok(()),
                Err(_) => {}
            }
        }
    }

    /// Gives an attempt an input, and then the share that it stages in response, if any.
    async fn feed(
        &self,
        mut attempt: Attempt,
        input: Input,
        now_ms: &(impl Fn() -> u64 + Sync),
    ) -> Result<Attempt, Refusal> {
        let mut next = Some(input);
        while let Some(input) = next {
            let step;
            match attempt.workload(&input) {
                Workload::Light => step = attempt.handle(input, &*self.host, now_ms(), &mut self.cx.env.rng()),
                Workload::Heavy => {
                    step = self
                        .host
                        .in_turn(|| attempt.handle(input, &*self.host, now_ms(), &mut self.cx.env.rng()))
                        .await;
                }
                workload @ (Workload::Worker | Workload::Background) => {
                    let signs_of_life = attempt.signs_of_life();
                    let now_ms = now_ms();
                    let mut rng = self.cx.env.rng();
                    let handle = move |host: &DealingHost<P>| (attempt.handle(input, host, now_ms, &mut rng), attempt);
                    (step, attempt) = match workload {
                        Workload::Background => self.host.in_background(handle, &signs_of_life).await?,
                        _ => self.host.on_worker(handle).await?,
                    };
                }
            }
            next = self.host.perform(step.or_stop(&self.cx)?).await?.staged.map(Input::Staged);
        }
        Ok(attempt)
    }

    /// The generation of an RSA version, with its progress if this node takes part.
    pub(crate) fn rsa_generation(&self, key: &KeyId, version: KeyVersion) -> Result<Option<RsaGeneration>, StoreFault> {
        let Some(mut generation) = rsa_generation::generation(&self.cx.tables(), key, version)? else {
            return Ok(None);
        };
        let attempt = self.current_attempt(&operation_id(key, version))?;
        generation.progress = attempt.and_then(|digest| lock(&self.joined).tasks.get(&digest)?.rsa_progress);
        Ok(Some(generation))
    }

    /// Adds the progress of running key generations to the view of a key.
    pub(crate) fn refine_key(&self, mut key: KeyView) -> Result<KeyView, Refusal> {
        for operation in key.versions.iter_mut().filter_map(|version| version.running.as_mut()) {
            self.refine(operation)?;
        }
        Ok(key)
    }

    /// Adds the phase of a key generation, which only its participants know until they vote.
    pub(crate) fn refine(&self, operation: &mut OperationView) -> Result<(), Refusal> {
        if operation.phase != OperationPhase::Committing {
            return Ok(());
        }
        let attempt = self.current_attempt(&operation.id).or_stop(&self.cx)?;
        let progress = attempt.and_then(|digest| lock(&self.joined).tasks.get(&digest)?.progress.clone());
        let Some((phase, waiting)) = progress else { return Ok(()) };
        operation.phase = match phase {
            Phase::Round1 => OperationPhase::Committing,
            Phase::Echo => OperationPhase::Echoing,
            Phase::Round2 => OperationPhase::Sharing,
            Phase::Staging => OperationPhase::Staging,
            Phase::Voted | Phase::Ended => return Ok(()),
        };
        operation.waiting = waiting.into_iter().collect();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_inbox_has_a_quota_for_each_source() {
        for (quota, expected) in [(None, 3), (Some(1), 1), (Some(2), 2)] {
            let (inbox, inputs) = mpsc::channel(INBOX);
            let mut task = Task::new(OperationId::from_bytes([1; _]), inbox, quota);
            (0..3).for_each(|_| task.push(Input::Log));
            assert_eq!(inputs.len(), expected);
        }
    }
}
