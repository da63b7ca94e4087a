//! The coordinator's choice of signers. An aborted session names no culprit, so the choice avoids the nodes that the
//! failed sets have in common.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::cggmp24::paillier::PRIMES;
use super::{SetStatus, Signers, Status, Task};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, NodeId};
use crate::base::limits;
use crate::base::wire::Bytes;
use crate::format::v1::certificate::CertificateCore;
use crate::model::suite::KeySuite;
use crate::model::suite::spec::Multiparty;
use crate::schemes::sign::coordinator::Shortfall;

/// How many signer sets one request tries.
const ATTEMPTS: usize = 8;
/// How many signer sets one RSA request tries. Its attempts are cheap, and this is enough to ask every holder of any
/// roster.
const RSA_ATTEMPTS: usize = limits::ROSTER_NODES;

/// What the coordinator does next.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Choice {
    /// Ask these holders to sign.
    Sign(Signers),
    /// Ask these holders for a Paillier set-up, which may be running already, and tell the client to wait.
    SetUp(Signers),
    /// Tell the client to wait for these holders, each with the number of primes that it has.
    AwaitPrimes(BTreeMap<NodeId, u8>),
    /// Give up.
    Fail(Refusal),
    /// Tell the client to wait for the set-ups of these pairs.
    AwaitPairs(Vec<[NodeId; 2]>),
    /// Give up, because every remaining set contains one of these pairs, whose first node has banned the second.
    Banned(Vec<[NodeId; 2]>),
}

/// The other nodes with which a holder can sign in DKLs23, on one curve.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pairs {
    /// The id of the holder's set-up with each node.
    pub setups: BTreeMap<NodeId, Digest>,
    /// The nodes that the holder has banned.
    pub banned: BTreeSet<NodeId>,
}
crate::wire_struct!(Pairs { setups, banned });

/// What a set of signers needs before it can sign.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Preparation {
    None,
    Paillier,
    Pairwise,
}

/// What the coordinator of one request knows about the holders.
pub struct Selection {
    core: Arc<CertificateCore>,
    preparation: Preparation,
    most_attempts: usize,
    /// The holders in order of preference, which decides among equally good sets.
    preference: Vec<NodeId>,
    available: BTreeMap<NodeId, Status>,
    pairs: BTreeMap<NodeId, Pairs>,
    /// Holders that failed, each with its refusal if it answered.
    failed: BTreeMap<NodeId, Option<Refusal>>,
    /// Holders that are asked last.
    demoted: BTreeSet<NodeId>,
    /// The holders whose RSA partial signatures the coordinator has.
    contributors: BTreeSet<NodeId>,
    tried: BTreeSet<Signers>,
    /// The sets that failed this coordinator's recent requests.
    failed_before: BTreeSet<Signers>,
}

impl Selection {
    /// Starts a selection in which no holder has answered yet. ECDSA uses CGGMP24.
    #[must_use]
    pub fn new(core: Arc<CertificateCore>, failed_before: BTreeSet<Signers>) -> Self {
        Self {
            most_attempts: if core.key.suite() == KeySuite::Rsa { RSA_ATTEMPTS } else { ATTEMPTS },
            preparation: if core.key.suite().is_ecdsa() { Preparation::Paillier } else { Preparation::None },
            core,
            preference: Vec::new(),
            available: BTreeMap::new(),
            pairs: BTreeMap::new(),
            failed: BTreeMap::new(),
            demoted: BTreeSet::new(),
            contributors: BTreeSet::new(),
            tried: BTreeSet::new(),
            failed_before,
        }
    }

    /// Sets the protocol, and the order in which holders are preferred. Not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn using(self, protocol: Multiparty, preference: Vec<NodeId>) -> Self {
        let preparation = match protocol {
            Multiparty::FrostEd25519 | Multiparty::FrostBip340 | Multiparty::Rsa | Multiparty::Mithril(_) => {
                Preparation::None
            }
            Multiparty::Cggmp24(_) => Preparation::Paillier,
            Multiparty::Dkls23(_) => Preparation::Pairwise,
        };
        Self { preparation, preference, ..self }
    }

    /// Records a holder's answer to the probe for DKLs23. Not part of the public API.
    #[doc(hidden)]
    pub fn probed_pairs(&mut self, node: NodeId, status: Status, pairs: Pairs) {
        if self.preparation != Preparation::Pairwise {
            let message = format!("node {node} has applied a later state version");
            return self.exclude(node, Some(Refusal::new(ErrorCode::EpochChanged, message)));
        }
        self.probed(node, status);
        self.pairs.insert(node, pairs);
    }

    /// The task for signers that were chosen.
    #[must_use]
    pub fn task(&self, signers: &[NodeId], messages: &[Bytes]) -> Task {
        let set = signers.to_vec();
        let messages = messages.to_vec();
        match self.preparation {
            Preparation::None | Preparation::Paillier => Task::Sign(set, messages),
            Preparation::Pairwise => {
                Task::SignPaired(set, messages, pairs(signers).filter_map(|pair| self.setup_of(pair)).collect())
            }
        }
    }

    /// Records a holder's answer to the probe.
    pub fn probed(&mut self, node: NodeId, mut status: Status) {
        status.sets.retain(|set, _| set.contains(&node));
        self.available.insert(node, status);
    }

    /// Excludes a holder that refused, or did not answer.
    pub fn exclude(&mut self, node: NodeId, refusal: Option<Refusal>) {
        self.available.remove(&node);
        self.failed.insert(node, refusal);
    }

    /// Demotes a signer that was silent when its session failed, or is suspected of cheating. Another signer may be at
    /// fault, so it stays a candidate.
    pub fn demote(&mut self, node: NodeId) {
        self.demoted.insert(node);
    }

    /// Records that a holder gave its RSA partial signatures. Every later set includes a holder that has not. Not part
    /// of the public API.
    #[doc(hidden)]
    pub fn contributed(&mut self, node: NodeId) {
        self.contributors.insert(node);
    }

    /// Whether a threshold of holders has answered.
    #[must_use]
    pub fn has_threshold(&self) -> bool {
        self.available.len() >= self.core.threshold.get()
    }

    /// How many sets have been asked to sign.
    #[must_use]
    pub fn attempts(&self) -> usize {
        self.tried.len()
    }

    /// The next step. A set is asked to sign only once.
    pub fn choose(&mut self) -> Choice {
        let is_searching = |status: &Status| self.preparation == Preparation::Paillier && status.primes < PRIMES;
        let (searching, prepared): (Vec<_>, Vec<_>) =
            self.available.iter().partition(|(_, status)| is_searching(status));
        let nodes: Vec<NodeId> = prepared.into_iter().map(|(node, _)| *node).collect();
        let sets = subsets(&nodes, self.core.threshold.get());
        match self.best(&sets).filter(|_| self.tried.len() < self.most_attempts).cloned() {
            Some(set) if self.is_ready(&set) => {
                self.tried.insert(set.clone());
                Choice::Sign(set)
            }
            Some(set) if self.preparation == Preparation::Paillier => Choice::SetUp(set),
            Some(set) => Choice::AwaitPairs(pairs(&set).filter(|pair| self.setup_of(*pair).is_none()).collect()),
            None if self.has_threshold() && !searching.is_empty() => {
                Choice::AwaitPrimes(searching.into_iter().map(|(node, status)| (*node, status.primes)).collect_map())
            }
            None => match Vec::from_iter(self.bans(&nodes)) {
                bans if bans.is_empty() || sets.is_empty() || !self.tried.is_empty() => Choice::Fail(self.failure()),
                bans => Choice::Banned(bans),
            },
        }
    }

    fn best<'a>(&self, sets: &'a [Signers]) -> Option<&'a Signers> {
        // An unrelated earlier failure could clear a cheater of suspicion, so RSA uses only this request's own sets
        // once it has any.
        let is_own_enough = self.core.key.suite() == KeySuite::Rsa && !self.tried.is_empty();
        let is_evidence = |set: &&Signers| if is_own_enough { self.tried.contains(*set) } else { self.has_failed(set) };
        let failed: Vec<&Signers> = sets.iter().filter(is_evidence).collect();
        let is_suspect = |node: &NodeId| !failed.is_empty() && failed.iter().all(|set| set.contains(node));
        let suspects = Vec::from_iter(self.available.keys().copied().filter(is_suspect));
        let rank = |set: &&Signers| {
            let is_ready = self.is_ready(set);
            // Pairwise set-ups run without waiting for a request, so one that is missing may stay missing.
            let is_stuck = !is_ready && self.preparation == Preparation::Pairwise;
            let suspects = set.iter().filter(|node| suspects.contains(node)).count();
            let is_running = self.reports(set).all(|report| report.is_setting_up);
            // A member that denies having any set-up must not cause endless set-ups of its sets.
            let was_set_up = self.reports(set).any(|report| report.setup.is_some());
            let places: usize = set.iter().filter_map(|node| self.preference.iter().position(|at| at == node)).sum();
            let demoted = set.iter().filter(|node| self.demoted.contains(node)).count();
            // A Paillier set-up takes far longer than a timeout, so ignore demotions rather than cause one.
            let demoted = if self.preparation == Preparation::Paillier { 0 } else { demoted };
            let contributors = set.iter().filter(|node| self.contributors.contains(node)).count();
            (
                is_stuck,
                demoted,
                self.has_failed(set),
                !is_ready,
                suspects,
                contributors,
                !is_running,
                was_set_up,
                places,
            )
        };
        let is_new =
            |set: &Signers| !self.tried.contains(set) && !set.iter().all(|node| self.contributors.contains(node));
        sets.iter().filter(|set| is_new(set) && self.bans(set).next().is_none()).min_by_key(rank)
    }

    fn is_ready(&self, set: &Signers) -> bool {
        match self.preparation {
            Preparation::None => true,
            Preparation::Paillier => self.is_set_up(set),
            Preparation::Pairwise => pairs(set).all(|pair| self.setup_of(pair).is_some()),
        }
    }

    /// The id of a pair's set-up, if both nodes report the same one.
    fn setup_of(&self, [a, b]: [NodeId; 2]) -> Option<Digest> {
        let reported = |by, with| self.pairs.get(&by)?.setups.get(&with).copied();
        reported(a, b).filter(|id| reported(b, a) == Some(*id))
    }

    /// The bans among these nodes.
    fn bans(&self, nodes: &[NodeId]) -> impl Iterator<Item = [NodeId; 2]> {
        let banned = nodes.iter().filter_map(|by| Some((*by, &self.pairs.get(by)?.banned)));
        banned.flat_map(move |(by, banned)| {
            nodes.iter().filter(move |node| **node != by && banned.contains(node)).map(move |node| [by, *node])
        })
    }

    fn reports(&self, set: &Signers) -> impl Iterator<Item = SetStatus> {
        let report = move |node| self.available.get(node).and_then(|status| status.sets.get(set)).copied();
        set.iter().map(move |node| report(node).unwrap_or_default())
    }

    fn has_failed(&self, set: &Signers) -> bool {
        self.tried.contains(set)
            || self.failed_before.contains(set)
            || self.reports(set).any(|report| report.has_failed)
    }

    fn is_set_up(&self, set: &Signers) -> bool {
        let digests: BTreeSet<_> = self.reports(set).map(|report| report.setup).collect();
        digests.len() == 1 && !digests.contains(&None)
    }

    fn failure(&self) -> Refusal {
        let preference: Vec<NodeId> = self.available.keys().copied().collect();
        let shortfall = Shortfall {
            core: &self.core,
            needed: self.core.threshold.get(),
            preference: &preference,
            excluded: &BTreeSet::new(),
            failed: &self.failed,
        };
        let busy = || self.failed.values().flatten().find(|refusal| refusal.code == ErrorCode::Overloaded).cloned();
        shortfall.refusal().or_else(busy).unwrap_or_else(|| {
            if !self.has_threshold() {
                return shortfall.below_threshold();
            }
            let message = format!("{} sets of holders failed to sign with key `{}`", self.tried.len(), self.core.name);
            Refusal::new(ErrorCode::PeerMisbehaved, message)
        })
    }
}

fn pairs(nodes: &[NodeId]) -> impl Iterator<Item = [NodeId; 2]> {
    nodes.iter().flat_map(move |a| nodes.iter().filter(move |b| a < *b).map(move |b| [*a, *b]))
}

/// Every subset of a size, in lexicographic order. A roster has at most 6,435.
pub(super) fn subsets(nodes: &[NodeId], size: usize) -> Vec<Signers> {
    match nodes.split_first() {
        _ if size == 0 => vec![Vec::new()],
        Some((first, rest)) if nodes.len() >= size => {
            let with_first = subsets(rest, size - 1).into_iter().map(|others| [vec![*first], others].concat());
            with_first.chain(subsets(rest, size)).collect()
        }
        _ => Vec::new(),
    }
}
