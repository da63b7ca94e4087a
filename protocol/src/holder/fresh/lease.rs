//! The lease: polls all voters for their positions, and tracks which answers count and for how long.
//!
//! Times are milliseconds on a monotonic clock that keeps running while the machine is suspended.

mod gossip;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Fresh;
use super::position::{Equivocation, Position, Question, SignedPosition};
use crate::base::collect::CollectMap as _;
use crate::base::id::{ClusterId, Digest, NodeId};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables};
use crate::model::electorate::Quorums;
use crate::state::audit::history;

/// One node's lease, as a state machine without I/O.
#[derive(Debug)]
pub struct Lease {
    me: NodeId,
    cluster: ClusterId,
    voters: BTreeMap<NodeId, PublicKey>,
    /// Whether this node is ready to sign positions. Only then does its own count.
    ready: bool,
    /// The most recent rounds, oldest first.
    asked: VecDeque<Round>,
    evidence: Option<Evidence>,
    heard: BTreeMap<NodeId, VoterState>,
    equivocators: BTreeMap<NodeId, Equivocation>,
    /// Peers that relayed a position with an invalid signature, and when. Their gossip is ignored for a while.
    muted: BTreeMap<NodeId, u64>,
}

/// One round of polling the voters.
#[derive(Debug)]
struct Round {
    nonce: [u8; 16],
    sent_ms: u64,
    answers: BTreeMap<NodeId, Answer>,
}

/// The status of one voter's answer in one round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    /// This node has not applied up to the voter's index yet.
    Pending { applied: u64, head: Digest },
    /// This node has the same history root at the voter's index.
    Counts { applied: u64 },
    /// This node has a different root at the voter's index, or no longer stores that root.
    Rejected,
}

/// What this node knows about a voter.
#[derive(Debug, Default)]
struct VoterState {
    /// The voter's recent positions, one per index, in order of arrival.
    positions: VecDeque<SignedPosition>,
    alarmed_ms: Option<u64>,
    /// The lowest index at which the voter signed, for any node, a root that differs from this node's.
    diverged_at: Option<u64>,
}

/// Evidence that this node's state was current when a question was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Evidence {
    asked_ms: u64,
}

impl Evidence {
    #[cfg(test)]
    pub(crate) const fn for_test(asked_ms: u64) -> Self {
        Self { asked_ms }
    }
    /// The age of the evidence, or `None` if the clock went backwards.
    #[must_use]
    pub const fn age_ms(&self, now_ms: u64) -> Option<u64> {
        now_ms.checked_sub(self.asked_ms)
    }
    /// Returns [`Fresh`] if the evidence is younger than `staleness_ms`. The state that the caller acts on must have
    /// been read after this evidence was obtained.
    #[must_use]
    pub fn fresh(&self, now_ms: u64, staleness_ms: u64) -> Option<Fresh> {
        self.age_ms(now_ms).filter(|age| *age < staleness_ms).map(|_| Fresh(()))
    }
}

/// A voter's behaviour that operators should be alerted to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The voter equivocated: it signed two different histories for one index. The caller must store the proof. None of
    /// the voter's answers count any more.
    Equivocates(Box<Equivocation>),
    /// The voter's history differs from this node's.
    Differs {
        /// The voter.
        node: NodeId,
        /// The index at which the histories differ.
        index: u64,
        /// The root that the voter signed.
        theirs: Digest,
        /// This node's root.
        ours: Digest,
    },
    /// The voter claims an index that this node has not reached, although the other voters confirm that this node is
    /// current.
    Ahead {
        /// The voter.
        node: NodeId,
        /// The claimed index.
        index: u64,
    },
    /// The node sent or relayed a position with an invalid signature, or answered with another node's position.
    Forged {
        /// The sender.
        node: NodeId,
    },
}

/// The voters that answered recently.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tally {
    /// Voters whose answers count, this node included.
    pub counted: BTreeSet<NodeId>,
    /// Voters whose answers are ahead of this node.
    pub ahead: BTreeSet<NodeId>,
}

/// The status of a lease, as shown to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseView {
    /// The age of the evidence in milliseconds, if there is any.
    pub age_ms: Option<u64>,
    /// Whether the evidence is within the smallest staleness bound.
    pub fresh: bool,
    /// The smallest staleness bound among the keys that this node holds shares of, in milliseconds. `None` if it holds
    /// no shares, in which case it does not poll.
    pub staleness_ms: Option<u64>,
    /// Voters whose answers count within that time.
    pub counted: BTreeSet<NodeId>,
    /// The number of voters that a lease needs.
    pub needed: u32,
    /// The proofs against voters that equivocated.
    pub equivocations: Vec<Equivocation>,
}
crate::wire_struct!(LeaseView { age_ms, fresh, staleness_ms, counted, needed, equivocations });

impl Lease {
    /// A lease without evidence. `proofs` are the equivocations that this node has kept.
    #[must_use]
    pub fn new(me: NodeId, cluster: ClusterId, proofs: impl IntoIterator<Item = Equivocation>) -> Self {
        Self {
            me,
            cluster,
            voters: BTreeMap::new(),
            ready: false,
            asked: VecDeque::new(),
            evidence: None,
            heard: BTreeMap::new(),
            equivocators: proofs.into_iter().map(|proof| (proof.node(), proof)).collect_map(),
            muted: BTreeMap::new(),
        }
    }

    /// Sets the voters from the replicated state. A change discards all answers and the evidence.
    pub fn set_voters(&mut self, voters: BTreeMap<NodeId, PublicKey>) {
        if self.voters != voters {
            self.heard.retain(|node, _| voters.get(node) == self.voters.get(node));
            self.voters = voters;
            self.asked.clear();
            self.evidence = None;
        }
    }

    /// Marks this node as ready to sign positions, so that its own counts.
    pub fn set_ready(&mut self) {
        self.ready = true;
        self.update_evidence();
    }

    /// Begins a round of questions; the nonce must be new and random.
    pub fn ask(&mut self, now_ms: u64, nonce: [u8; 16]) -> (Question, Vec<Notice>) {
        let question = Question { nonce, at_least: 0, seen: self.seen() };
        self.asked.push_back(Round { nonce, sent_ms: now_ms, answers: BTreeMap::new() });
        let mut notices = Vec::new();
        while self.asked.len() > limits::LEASE_QUESTIONS {
            let Some(dropped) = self.asked.pop_front() else { break };
            notices.extend(self.report_ahead(now_ms, &dropped));
        }
        self.update_evidence();
        (question, notices)
    }

    /// Reports voters that are still ahead when a round is dropped, provided that the evidence dates from that round or
    /// a later one.
    fn report_ahead(&mut self, now_ms: u64, dropped: &Round) -> Vec<Notice> {
        if self.evidence.is_none_or(|evidence| evidence.asked_ms < dropped.sent_ms) {
            return Vec::new();
        }
        let ahead = dropped.answers.iter().filter_map(|(node, answer)| match answer {
            Answer::Pending { applied, .. } => Some(Notice::Ahead { node: *node, index: *applied }),
            Answer::Counts { .. } | Answer::Rejected => None,
        });
        ahead.collect::<Vec<_>>().into_iter().filter_map(|notice| self.alarm(now_ms, notice)).collect()
    }

    /// The positions to gossip: all equivocation proofs, and the newest position of each other voter.
    fn seen(&self) -> Vec<SignedPosition> {
        let newest = self.heard.iter().filter(|(node, _)| self.is_trusted_voter(**node));
        let newest = newest.filter_map(|(_, heard)| heard.positions.back().copied());
        let proofs = self.equivocators.values().flat_map(|proof| [proof.first, proof.second]);
        proofs.chain(newest).take(limits::POSITIONS_TOLD).collect()
    }

    /// Handles a voter's answer. `from` is the peer authenticated by the channel, and `applied` is the last index
    /// applied to `tables`.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn answer(
        &mut self,
        now_ms: u64,
        from: NodeId,
        answer: &SignedPosition,
        applied: Option<u64>,
        tables: &impl Tables,
    ) -> Result<Vec<Notice>, StoreFault> {
        let position = &answer.position;
        let Some(key) = self.voters.get(&from) else { return Ok(Vec::new()) };
        if position.node != from || !answer.verifies(key, &self.cluster) {
            return Ok(self.alarm(now_ms, Notice::Forged { node: from }).into_iter().collect());
        }
        let mut notices: Vec<Notice> = self.compare_verified(answer).into_iter().collect();
        if self.equivocators.contains_key(&from) {
            return Ok(notices);
        }
        if let Some(asked) = self.asked.iter_mut().find(|asked| asked.nonce == position.nonce) {
            asked.answers.entry(from).or_insert(Answer::Pending { applied: position.applied, head: position.head });
            notices.extend(self.applied(now_ms, applied, tables)?);
        }
        Ok(notices)
    }

    /// Checks a verified position from outside this lease's rounds for equivocation. Returns whether its signer is
    /// still trusted, and any notices.
    pub fn compare_one(&mut self, signed: &SignedPosition) -> (bool, Vec<Notice>) {
        let notices = self.compare_verified(signed).into_iter().collect();
        (!self.equivocators.contains_key(&signed.position.node), notices)
    }

    /// Resolves pending answers after this node has applied more entries.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn applied(
        &mut self,
        now_ms: u64,
        applied: Option<u64>,
        tables: &impl Tables,
    ) -> Result<Vec<Notice>, StoreFault> {
        let mut differing = Vec::new();
        let answers = self.asked.iter_mut().flat_map(|asked| asked.answers.iter_mut());
        for (node, answer) in answers {
            let Answer::Pending { applied: index, head: theirs } = *answer else { continue };
            if applied.is_none_or(|applied| applied < index) {
                continue;
            }
            *answer = match history::root_at(tables, index)? {
                Some(ours) if ours == theirs => Answer::Counts { applied: index },
                Some(ours) => {
                    differing.push(Notice::Differs { node: *node, index, theirs, ours });
                    Answer::Rejected
                }
                None => Answer::Rejected,
            };
        }
        let notices = differing.into_iter().filter_map(|notice| self.record_divergence(now_ms, notice)).collect();
        self.update_evidence();
        Ok(notices)
    }

    /// Records that a voter's history diverges. Its answers stop counting, and so do other voters' answers below the
    /// divergence, since those are consistent with both histories.
    fn record_divergence(&mut self, now_ms: u64, notice: Notice) -> Option<Notice> {
        if let Notice::Differs { node, index, .. } = &notice {
            let heard = self.heard.entry(*node).or_default();
            heard.diverged_at = Some(heard.diverged_at.map_or(*index, |before| before.min(*index)));
        }
        self.alarm(now_ms, notice)
    }

    /// Advances the evidence to the newest round that a majority confirms. An answer also confirms all earlier rounds.
    fn update_evidence(&mut self) {
        let own = (self.ready && self.is_trusted_voter(self.me)).then_some(self.me);
        let mut backing: BTreeSet<NodeId> = own.into_iter().collect();
        for asked in self.asked.iter().rev() {
            backing.extend(self.counted(asked));
            if backing.len() >= Quorums::of(self.voters.len()).lease {
                self.evidence = self.evidence.max(Some(Evidence { asked_ms: asked.sent_ms }));
                return;
            }
        }
    }

    /// The voters whose answers in a round count.
    fn counted<'a>(&'a self, asked: &'a Round) -> impl Iterator<Item = NodeId> + 'a {
        let diverged_at = |node: &NodeId| self.heard.get(node).and_then(|heard| heard.diverged_at);
        let first = self.heard.values().filter_map(|heard| heard.diverged_at).min();
        asked.answers.iter().filter_map(move |(node, answer)| match answer {
            Answer::Counts { applied } if diverged_at(node).is_none() && first <= Some(*applied) => Some(*node),
            _ => None,
        })
    }

    fn is_trusted_voter(&self, node: NodeId) -> bool {
        self.voters.contains_key(&node) && !self.equivocators.contains_key(&node)
    }

    /// Checks a verified position against its signer's earlier ones for equivocation, and stores it.
    fn compare_verified(&mut self, answer: &SignedPosition) -> Option<Notice> {
        let node = answer.position.node;
        if self.equivocators.contains_key(&node) {
            return None;
        }
        let positions = &mut self.heard.entry(node).or_default().positions;
        let same = positions.iter().position(|earlier| earlier.position.applied == answer.position.applied);
        let earlier = same.and_then(|place| positions.remove(place));
        positions.push_back(*answer);
        if positions.len() > limits::POSITIONS_KEPT {
            positions.pop_front();
        }
        let first = earlier.filter(|earlier| earlier.position.contradicts(&answer.position))?;
        Some(self.record_equivocation(Equivocation { first, second: *answer }))
    }

    /// Records an equivocation, and discards all of that node's answers, including earlier ones.
    fn record_equivocation(&mut self, proof: Equivocation) -> Notice {
        let node = proof.node();
        for asked in &mut self.asked {
            asked.answers.remove(&node);
        }
        self.heard.remove(&node);
        self.equivocators.insert(node, proof);
        self.evidence = None;
        self.update_evidence();
        Notice::Equivocates(Box::new(proof))
    }

    /// Limits notices to one per voter in [`limits::ALARM_MS`]. Equivocations always pass.
    fn alarm(&mut self, now_ms: u64, notice: Notice) -> Option<Notice> {
        let (Notice::Differs { node, .. } | Notice::Ahead { node, .. } | Notice::Forged { node }) = &notice else {
            return Some(notice);
        };
        let heard = self.heard.entry(*node).or_default();
        let recent = heard.alarmed_ms.is_some_and(|at| now_ms.saturating_sub(at) < limits::ALARM_MS);
        if recent {
            return None;
        }
        heard.alarmed_ms = Some(now_ms);
        Some(notice)
    }

    /// The current evidence. Obtain it before reading the state that is to be acted on.
    #[must_use]
    pub fn evidence(&self) -> Option<Evidence> {
        self.evidence
    }

    /// Returns [`Fresh`] if the lease is valid now for a key with this staleness bound.
    #[must_use]
    pub fn fresh(&self, now_ms: u64, staleness_ms: u64) -> Option<Fresh> {
        self.evidence?.fresh(now_ms, staleness_ms)
    }

    /// The voters that answered in rounds younger than `staleness_ms`.
    #[must_use]
    pub fn tally(&self, now_ms: u64, staleness_ms: u64) -> Tally {
        let mut tally = Tally::default();
        tally.counted.extend((self.ready && self.is_trusted_voter(self.me)).then_some(self.me));
        for asked in self.asked.iter().filter(|asked| now_ms.saturating_sub(asked.sent_ms) < staleness_ms) {
            tally.counted.extend(self.counted(asked));
            let waits = asked.answers.iter().filter(|(_, answer)| matches!(answer, Answer::Pending { .. }));
            tally.ahead.extend(waits.map(|(node, _)| *node));
        }
        tally.ahead.retain(|node| !tally.counted.contains(node));
        tally
    }

    /// The status of the lease, as shown to clients.
    #[must_use]
    pub fn view(&self, now_ms: u64, staleness_ms: Option<u64>) -> LeaseView {
        let window = staleness_ms.unwrap_or(limits::STALENESS_MS.into());
        LeaseView {
            age_ms: self.evidence.and_then(|evidence| evidence.age_ms(now_ms)),
            fresh: self.fresh(now_ms, window).is_some(),
            staleness_ms,
            counted: self.tally(now_ms, window).counted,
            needed: u32::try_from(self.needed()).unwrap_or(u32::MAX),
            equivocations: self.equivocators.values().copied().collect(),
        }
    }

    /// The nodes that are known to have equivocated.
    #[must_use]
    pub fn liars(&self) -> BTreeSet<NodeId> {
        self.equivocators.keys().copied().collect()
    }

    /// How many voters a lease needs.
    #[must_use]
    pub fn needed(&self) -> usize {
        Quorums::of(self.voters.len()).lease
    }

    /// Voters that signed a history which differs from this node's, each with the lowest index at which that was seen.
    #[must_use]
    pub fn parted(&self) -> BTreeMap<NodeId, u64> {
        self.heard.iter().filter_map(|(node, heard)| Some((*node, heard.diverged_at?))).collect_map()
    }

    /// The highest of a node's positions that this node has stored.
    #[must_use]
    pub fn highest(&self, node: NodeId) -> Option<Position> {
        self.heard.get(&node)?.positions.iter().map(|signed| signed.position).max_by_key(|position| position.applied)
    }
}
