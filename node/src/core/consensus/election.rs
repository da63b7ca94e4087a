//! Proof of election.
//!
//! Raft accepts any node's claim to have been elected, and steps down for any claim of a newer vote. So each voter signs
//! its vote, a leader presents these grants until the follower has accepted it, and claims of newer votes are rate-limited.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use symbolon_protocol::ballot::{Ballot, Grants};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::limits;

use super::validation::latest_term;
use crate::core::lock;
use crate::core::types::Surroundings;

/// Voters with their identities.
pub(crate) type Voters = BTreeMap<NodeId, PublicKey>;

type Clock = Box<dyn Fn() -> u64 + Send + Sync>;

/// What this node knows of elections.
pub(crate) struct Elections {
    me: NodeId,
    cluster: ClusterId,
    /// Boot time, milliseconds.
    clock: Clock,
    /// Milliseconds since 1970.
    day: Clock,
    /// Sets of voters: a majority of any of them elects.
    electorates: Mutex<Vec<Voters>>,
    /// The last term for which this node was given grants, and these.
    given: Mutex<(u64, Grants)>,
    /// Peers that said they know a newer vote.
    newer_votes: Hearsay,
    /// Peers that named voters of whom this node has not heard.
    new_voters: Hearsay,
    /// Peers that were quarantined while their streams were open.
    shut_out: Mutex<BTreeSet<NodeId>>,
}

/// When each peer was last believed something that it cannot prove or that is dear to check, boot time in milliseconds.
#[derive(Default)]
struct Hearsay(Mutex<BTreeMap<NodeId, u64>>);

impl Hearsay {
    /// Whether a peer is believed now. One that lies has the effect of a lie only now and then.
    fn believes(&self, peer: NodeId, now: u64) -> bool {
        let mut last = lock(&self.0);
        let due = last.get(&peer).is_none_or(|at| now.saturating_sub(*at) >= limits::HEARSAY_MS);
        if due {
            last.insert(peer, now);
        }
        due
    }
}

impl Elections {
    pub(crate) fn new(
        me: NodeId,
        cluster: ClusterId,
        electorates: Vec<Voters>,
        surroundings: &impl Surroundings,
    ) -> Self {
        let (boot, day) = (surroundings.clone(), surroundings.clone());
        Self {
            me,
            cluster,
            clock: Box::new(move || boot.boot_ms()),
            day: Box::new(move || day.now_ms()),
            electorates: Mutex::new(electorates),
            given: Mutex::default(),
            newer_votes: Hearsay::default(),
            new_voters: Hearsay::default(),
            shut_out: Mutex::default(),
        }
    }

    pub(crate) fn set_electorates(&self, electorates: Vec<Voters>) {
        // Who votes no more convinces nobody.
        lock(&self.given).1.retain(|node, _| electorates.iter().any(|voters| voters.contains_key(node)));
        *lock(&self.electorates) = electorates;
    }

    pub(super) fn key_of(&self, voter: NodeId) -> Option<PublicKey> {
        lock(&self.electorates).iter().find_map(|voters| voters.get(&voter).copied())
    }

    /// Keeps the word of a voter that it follows this node in a term. False when it is not that.
    pub(crate) fn take(&self, from: NodeId, term: u64, grant: Signature) -> bool {
        let ballot = Ballot { term, leader: self.me };
        if !self.key_of(from).is_some_and(|key| ballot.verifies(&key, &self.cluster, &grant)) {
            return false;
        }
        let mut given = lock(&self.given);
        if given.0 < term {
            *given = (term, Grants::new());
        }
        if given.0 == term {
            given.1.insert(from, grant);
        }
        true
    }

    /// What this node shows as the leader of a term.
    pub(crate) fn given(&self, term: u64) -> Grants {
        let given = lock(&self.given);
        if given.0 == term { given.1.clone() } else { Grants::new() }
    }

    /// Whether these grants show that a node was elected.
    pub(super) fn elects(&self, ballot: Ballot, grants: &Grants) -> bool {
        lock(&self.electorates).iter().any(|voters| ballot.elects(voters, &self.cluster, grants))
    }

    /// A peer has forgotten what it acknowledged, and so it may have whom it voted for.
    pub(crate) fn shut_out(&self, peer: NodeId) {
        lock(&self.shut_out).insert(peer);
    }

    /// Whether a peer is still called and answered.
    pub(crate) fn check_admitted(&self, peer: NodeId) -> Result<(), Refusal> {
        if lock(&self.shut_out).contains(&peer) {
            return Err(Refusal::new(
                ErrorCode::Quarantined,
                format!("node {peer} lacks entries that it had acknowledged"),
            ));
        }
        Ok(())
    }

    /// Whether there can be a term by now, for a node that is in another.
    pub(crate) fn can_be(&self, term: u64, own: u64) -> bool {
        term <= latest_term(own, (self.day)())
    }

    /// Whether a peer that names unknown voters is asked for a newer membership; that is expensive, and so rate-limited.
    pub(super) fn believes_new_voters(&self, peer: NodeId) -> bool {
        self.new_voters.believes(peer, (self.clock)())
    }

    /// Whether a peer that says it knows a newer vote is believed. At once and always, it could end every leadership.
    pub(crate) fn believes_newer_vote(&self, peer: NodeId) -> bool {
        self.newer_votes.believes(peer, (self.clock)())
    }
}
