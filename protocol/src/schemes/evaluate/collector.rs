//! A coordinator's side of one evaluation: whom to ask next. It cannot open contributions, so the client checks their
//! proofs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::contribution::Contribution;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::NodeId;
use crate::command::operation::Operation;
use crate::format::v1::certificate::CertificateCore;
use crate::schemes::sign::coordinator::Shortfall;

/// What the driver does next.
#[derive(Debug)]
pub enum Progress<C = Contribution> {
    /// Call these holders, if any, and wait for the next answer.
    Ask(Vec<NodeId>),
    /// Reply with these contributions, which reach the threshold.
    Done(Vec<C>),
    /// Reply with this refusal.
    Failed(Refusal),
}

/// Collects contributions for one epoch of a key version.
#[derive(Debug)]
pub struct Collector(Tally<Contribution>);

impl Collector {
    /// Creates a collector that asks holders in order of preference, except those that the client has excluded.
    #[must_use]
    pub fn new(core: Arc<CertificateCore>, preference: Vec<NodeId>, excluded: BTreeSet<NodeId>) -> Self {
        Self(Tally::new(core, preference, excluded))
    }

    /// Records a holder's answer; `None` if it did not answer.
    pub fn answered(&mut self, from: NodeId, answer: Option<Result<Contribution, Refusal>>) {
        self.0.answered(from, answer, |one, core| {
            (one.node, one.version, one.epoch) == (from, core.version, core.epoch)
                && core.verifying_share(from) == Some(&one.verifying_share)
                && one.sealed.0.len() <= Contribution::SEALED_BYTES
        });
    }

    /// Asks one more holder for each that was asked so far. Call it when those are slow.
    pub const fn hedge(&mut self) {
        self.0.hedge();
    }

    /// The next step, given the answers so far.
    pub fn progress(&mut self) -> Progress {
        self.0.progress()
    }
}

/// A [`Collector`] for any form of contribution.
#[derive(Debug)]
pub struct Tally<C> {
    core: Arc<CertificateCore>,
    /// The reachable holders, the best first.
    preference: Vec<NodeId>,
    excluded: BTreeSet<NodeId>,
    /// How many contributions make a result.
    needed: usize,
    asked: usize,
    /// How many holders may be asked beyond those that are needed.
    hedges: usize,
    /// Whether every reachable holder is asked and awaited.
    asks_everyone: bool,
    received: BTreeMap<NodeId, C>,
    /// Holders that failed, each with its refusal if it answered.
    failed: BTreeMap<NodeId, Option<Refusal>>,
}

impl<C: Clone> Tally<C> {
    /// Creates a tally that asks holders in order of preference, except those that the client has excluded.
    #[must_use]
    pub fn new(core: Arc<CertificateCore>, mut preference: Vec<NodeId>, mut excluded: BTreeSet<NodeId>) -> Self {
        excluded.retain(|node| core.holders.contains(node));
        preference.retain(|node| !excluded.contains(node));
        let (received, failed) = Default::default();
        let needed = core.threshold.get();
        Self { core, preference, excluded, needed, asked: 0, hedges: 0, asks_everyone: false, received, failed }
    }

    /// Collects as many contributions as an operation needs, which for a version with seats can exceed the threshold.
    #[must_use]
    pub fn for_operation(self, operation: &Operation) -> Self {
        if operation.decrypts() { self } else { Self { needed: self.core.holders_needed().to_write, ..self } }
    }

    /// Collects the contributions of all holders that answer, for a client that has to outvote a Byzantine holder.
    pub const fn ask_everyone(&mut self) {
        self.asks_everyone = true;
    }

    /// Records a holder's answer; `None` if it did not answer. `fits` says whether a contribution is for the share that
    /// was asked for.
    pub fn answered(
        &mut self,
        from: NodeId,
        answer: Option<Result<C, Refusal>>,
        fits: impl Fn(&C, &CertificateCore) -> bool,
    ) {
        let refusal = match answer {
            Some(Ok(contribution)) if fits(&contribution, &self.core) => {
                return drop(self.received.insert(from, contribution));
            }
            Some(Ok(_)) => {
                Some(Refusal::new(ErrorCode::PeerMisbehaved, format!("node {from} answered for another share")))
            }
            Some(Err(refusal)) => Some(refusal),
            None => None,
        };
        self.failed.insert(from, refusal);
    }

    /// Asks one more holder for each that was asked so far. Call it when those are slow.
    pub const fn hedge(&mut self) {
        self.hedges = self.asked;
    }

    /// The next step, given the answers so far.
    pub fn progress(&mut self) -> Progress<C> {
        let needed = self.needed;
        let awaited = if self.asks_everyone { self.preference.len().saturating_sub(self.failed.len()) } else { needed };
        if self.received.len() >= needed.max(awaited) {
            return Progress::Done(self.received.values().take(awaited).cloned().collect());
        }
        let wanted = (awaited + self.failed.len() + self.hedges).min(self.preference.len());
        let next = self.preference.get(self.asked..wanted).unwrap_or_default().to_vec();
        self.asked += next.len();
        // Even a hopeless request waits for everyone who was asked, because their refusals may explain it.
        if self.asked > self.received.len() + self.failed.len() {
            return Progress::Ask(next);
        }
        let Self { core, preference, excluded, failed, .. } = &*self;
        let shortfall = Shortfall { core, needed, preference, excluded, failed };
        Progress::Failed(shortfall.refusal().unwrap_or_else(|| shortfall.below_threshold()))
    }
}
