//! Proof of election.
//!
//! Raft accepts any node's claim to have been elected, and steps down for any claim of a newer vote. So each voter
//! signs its vote, a leader presents these grants until the follower has accepted it, and claims of newer votes are
//! rate-limited.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use symbolon_protocol::ballot::{Ballot, Grants};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::internal::strict::{SharedScope, Signed, Voucher, Vouchers};
use symbolon_protocol::limits;

use super::validation::max_term;
use crate::core::clock::Clock;
use crate::core::lock;
use crate::core::types::Environment;

/// Voters with their public keys.
pub(super) type Voters = BTreeMap<NodeId, PublicKey>;

const TRANSFER_INTERVAL_MS: u64 = 30_000;

type Reading = Box<dyn Fn() -> u64 + Send + Sync>;

/// The grants of the latest term in which this node received any.
#[derive(Default)]
struct Received {
    term: u64,
    grants: Grants,
    vouchers: BTreeMap<NodeId, Arc<Voucher>>,
}

/// This node's proof of its own election, and its checks of the claims that peers make about theirs.
pub(super) struct Elections {
    me: NodeId,
    cluster: ClusterId,
    scope: SharedScope,
    boot_ms: Reading,
    now_ms: Reading,
    /// The last result of [`Self::term_floor`], and the boot time at which it was computed.
    term_floor: Mutex<(u64, u64)>,
    electorates: Mutex<Vec<Voters>>,
    grants: Mutex<Received>,
    /// The term in which each peer accepted this node's last append. It needs no vouchers for that term's grants.
    followers: Mutex<BTreeMap<NodeId, u64>>,
    /// Limits claims of a newer vote.
    newer_votes: ClaimLimiter,
    /// Limits claims of unknown voters.
    new_voters: ClaimLimiter,
    transfers: ClaimLimiter,
    /// Peers found to lack acknowledged entries during this boot. Their streams may still be open.
    rolled_back: Mutex<BTreeSet<NodeId>>,
}

/// Limits each peer's claims that are unprovable or expensive to check, so that false ones do bounded harm. Holds the
/// boot time of its last accepted claim.
#[derive(Default)]
struct ClaimLimiter(Mutex<BTreeMap<NodeId, u64>>);

impl ClaimLimiter {
    fn allows(&self, peer: NodeId, now: u64) -> bool {
        self.allows_every(limits::HEARSAY_MS, peer, now)
    }

    fn allows_every(&self, interval_ms: u64, peer: NodeId, now: u64) -> bool {
        let mut last = lock(&self.0);
        let due = last.get(&peer).is_none_or(|at| now.saturating_sub(*at) >= interval_ms);
        if due {
            last.insert(peer, now);
        }
        due
    }
}

impl Elections {
    pub(super) fn new(
        me: NodeId,
        (cluster, scope): (ClusterId, SharedScope),
        electorates: Vec<Voters>,
        clock: &Arc<Clock<impl Environment>>,
    ) -> Self {
        let boot = Arc::clone(clock);
        let wall = Arc::clone(clock);
        Self {
            me,
            cluster,
            scope,
            boot_ms: Box::new(move || boot.boot_ms()),
            now_ms: Box::new(move || wall.now_ms()),
            term_floor: Mutex::new((0, clock.boot_ms())),
            electorates: Mutex::new(electorates),
            grants: Mutex::default(),
            followers: Mutex::default(),
            newer_votes: ClaimLimiter::default(),
            new_voters: ClaimLimiter::default(),
            transfers: ClaimLimiter::default(),
            rolled_back: Mutex::default(),
        }
    }

    pub(super) fn set_electorates(&self, electorates: Vec<Voters>) {
        // Grants of former voters prove nothing.
        lock(&self.grants).grants.retain(|node, _| electorates.iter().any(|voters| voters.contains_key(node)));
        *lock(&self.electorates) = electorates;
    }

    pub(super) fn key_of(&self, voter: NodeId) -> Option<PublicKey> {
        lock(&self.electorates).iter().find_map(|voters| voters.get(&voter).copied())
    }

    /// Records a voter's grant to this node for a term; false if it does not verify, or lacks a voucher that it needs.
    pub(super) fn add_grant(&self, from: NodeId, term: u64, grant: Signature, offered: &Vouchers) -> bool {
        let ballot = Ballot { term, leader: self.me };
        let Some(signer) = self.key_of(from).filter(|key| ballot.verifies(key, &self.cluster, &grant)) else {
            return false;
        };
        let scope = self.scope.get();
        let voucher = scope.and_then(|scope| offered.find(scope, &Signed { signer, signature: grant }));
        if scope.is_some() && voucher.is_none() {
            return false;
        }
        let mut received = lock(&self.grants);
        if received.term < term {
            *received = Received { term, ..Received::default() };
        }
        if received.term == term {
            received.grants.insert(from, grant);
            received.vouchers.extend(voucher.map(|voucher| (from, Arc::clone(voucher))));
        }
        true
    }

    /// This node's proof of election for a term.
    pub(super) fn grants(&self, term: u64) -> (Grants, Vouchers) {
        let received = lock(&self.grants);
        if received.term != term {
            return Default::default();
        }
        let mut grants = received.grants.clone();
        // Grants from before a switch are left out, so that their voters give them again.
        grants.retain(|node, _| self.scope.get().is_none() || received.vouchers.contains_key(node));
        let vouchers = grants.keys().filter_map(|node| received.vouchers.get(node)).collect();
        (grants, vouchers)
    }

    /// Whether a peer accepted this node's last append in this term.
    pub(super) fn is_follower(&self, peer: NodeId, term: u64) -> bool {
        lock(&self.followers).get(&peer) == Some(&term)
    }

    /// Records the term of an append that a peer accepted, or with `None` that it did not.
    pub(super) fn set_follower(&self, peer: NodeId, term: Option<u64>) {
        let mut followers = lock(&self.followers);
        match term {
            Some(term) => followers.insert(peer, term),
            None => followers.remove(&peer),
        };
    }

    /// Whether the grants come from a majority of any electorate. In a strict cluster, only vouched ones count.
    pub(super) fn elects(&self, ballot: Ballot, grants: &Grants, offered: &Vouchers) -> bool {
        let mut counted = grants.clone();
        if let Some(scope) = self.scope.get() {
            counted.retain(|node, grant| self.key_of(*node).is_some_and(|key| offered.cover(scope, key, *grant)));
        }
        lock(&self.electorates).iter().any(|voters| ballot.elects(voters, &self.cluster, &counted))
    }

    /// Excludes a peer that lost acknowledged entries: it may have lost its vote too.
    pub(super) fn mark_rolled_back(&self, peer: NodeId) {
        lock(&self.rolled_back).insert(peer);
    }

    pub(super) fn check_not_rolled_back(&self, peer: NodeId) -> Result<(), Refusal> {
        if lock(&self.rolled_back).contains(&peer) {
            let message = format!("node {peer} lacks entries that it had acknowledged");
            return Err(Refusal::new(ErrorCode::Quarantined, message));
        }
        Ok(())
    }

    /// Whether any node can have reached `term` by now, given that this node is in term `own`.
    pub(super) fn is_plausible_term(&self, term: u64, own: u64) -> bool {
        term <= max_term(self.term_floor(own), (self.now_ms)())
    }

    /// The highest term that is plausible whatever the time: this node's own, plus one per millisecond since it had
    /// that term. Elections thus continue after terms were raised under clocks that have since been set back.
    pub(super) fn term_floor(&self, own: u64) -> u64 {
        let now = (self.boot_ms)();
        let mut floor = lock(&self.term_floor);
        *floor = (floor.0.saturating_add(now.saturating_sub(floor.1)).max(own), now);
        floor.0
    }

    /// Whether to ask a peer that names unknown voters for a newer membership, which is expensive.
    pub(super) fn accepts_new_voters(&self, peer: NodeId) -> bool {
        self.new_voters.allows(peer, (self.boot_ms)())
    }

    /// Whether to accept a leader's transfer of leadership. Each one pauses the cluster for an election.
    pub(super) fn accepts_transfer(&self, peer: NodeId) -> bool {
        self.transfers.allows_every(TRANSFER_INTERVAL_MS, peer, (self.boot_ms)())
    }

    /// Whether to accept a peer's claim of a newer vote. Unlimited, such claims could depose every leader.
    pub(super) fn accepts_newer_vote(&self, peer: NodeId) -> bool {
        self.newer_votes.allows(peer, (self.boot_ms)())
    }
}
