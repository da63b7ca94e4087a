//! Receiving a leader's snapshot, and exchanging the voters' signatures over snapshot heads.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::history::{self, Head};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::{Domain, Signature};
use symbolon_protocol::internal::strict::{Signed, Vouchers, wrap};
use symbolon_protocol::limits;
use symbolon_protocol::peer::{RaftAnswer, WorkAnswer, WorkCall};
use symbolon_protocol::table::{StoreFault, Tables};
use symbolon_protocol::wire::{Bytes, encode};

use super::incoming::Incoming;
use super::{Snapshot, SnapshotSlot, SnapshotStore};
use crate::core::consensus::lease::LeaseKeeper;
use crate::core::consensus::members::{Members, Membership};
use crate::core::consensus::peers::Peers;
use crate::core::consensus::raft_log::pack;
use crate::core::consensus::raft_state::SnapshotHandle;
use crate::core::consensus::replica::Replica;
use crate::core::consensus::validation::{Rejection, is_authorised, voter_ids};
use crate::core::consensus::{OrRefuse as _, misbehaved, raft_id};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{Platform, RaftVote};

/// A transfer that has been idle for this long yields to another node's.
const IDLE_TIMEOUT_MS: u64 = 10_000;

/// Frees the incoming slot when dropped.
struct SlotGuard<'a>(&'a Mutex<Option<Incoming>>);

impl Drop for SlotGuard<'_> {
    fn drop(&mut self) {
        *lock(self.0) = None;
    }
}

/// Receives one snapshot at a time.
pub(crate) struct SnapshotTransfer<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    store: SnapshotStore<P::Store>,
    incoming: Mutex<Option<Incoming>>,
}

impl<P: Platform> SnapshotTransfer<P> {
    pub(crate) fn new(replica: &Arc<Replica<P>>, lease: &Arc<LeaseKeeper<P>>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&replica.cx),
            members: Arc::clone(&replica.members),
            peers: Arc::clone(&replica.peers),
            replica: Arc::clone(replica),
            lease: Arc::clone(lease),
            store: SnapshotStore::new(replica.cx.store.clone()),
            incoming: Mutex::default(),
        })
    }

    /// Whether the local history contains a head.
    pub(crate) fn has_applied(&self, head: &Head) -> Result<bool, Refusal> {
        let root = history::root_at(&self.cx.tables(), head.index).or_stop(&self.cx)?;
        Ok(self.replica.applied_index() >= Some(head.index) && root == Some(head.root))
    }

    /// Accepts a leader's offer if a majority of the current voters signed its head, however old the snapshot is.
    pub(crate) fn begin(
        &self,
        (from, vote, snapshot): (NodeId, RaftVote, Snapshot),
        head: Head,
        signatures: &[(NodeId, Signature)],
        vouchers: &Vouchers,
    ) -> Result<RaftAnswer, Refusal> {
        if head.membership > self.members.current().version {
            let message = "the snapshot is of a membership that this node does not know";
            return Err(Refusal::new(ErrorCode::NotFresh, message));
        }
        let voters = self.members.snapshot_voters().or_stop(&self.cx)?;
        let equivocators = self.lease.equivocators();
        let mut signatures =
            Vec::from_iter(signatures.iter().filter(|(node, _)| !equivocators.contains(node)).copied());
        if let Some(scope) = self.cx.vouchers.scope() {
            signatures.truncate(limits::MEMBERS);
            signatures.retain(|(node, signature)| {
                voters.get(node).is_some_and(|key| vouchers.cover(scope, *key, *signature))
            });
        }
        let offer = (from, vote, snapshot);
        let now_ms = self.cx.now_ms();
        let incoming = Incoming::begin((&self.cx.cluster, &voters), offer, head, &signatures, now_ms)?;
        // Held until the slot is cleared, so that no installation starts in between.
        let mut slot = lock(&self.incoming);
        if slot.as_ref().is_some_and(|running| keeps_slot(running, &incoming, now_ms)) {
            return Err(Refusal::new(ErrorCode::Overloaded, "another snapshot is being received"));
        }
        self.store.clear_incoming().or_stop(&self.cx)?;
        *slot = Some(incoming);
        Ok(RaftAnswer::Taken)
    }

    pub(crate) fn chunk(
        &self,
        from: NodeId,
        index: u64,
        number: u64,
        pairs: &Vec<(Bytes, Bytes)>,
    ) -> Result<RaftAnswer, Refusal> {
        let mut incoming = lock(&self.incoming);
        let expected = incoming.as_mut().ok_or_else(|| misbehaved("a chunk arrived outside a snapshot transfer"))?;
        expected.chunk(from, (index, number), pairs, self.cx.now_ms())?;
        self.store.put_chunk(SnapshotSlot::Incoming, index, number, pairs).or_stop(&self.cx)?;
        Ok(RaftAnswer::Taken)
    }

    /// Verifies a complete snapshot and has Raft install it.
    pub(crate) async fn end(&self, from: NodeId, index: u64, chunks: u64) -> Result<RaftAnswer, Refusal> {
        let (head, snapshot, vote) = {
            let mut incoming = lock(&self.incoming);
            let whole = |incoming: &&mut Incoming| !incoming.is_installing && incoming.is_complete(from, index, chunks);
            let incoming = incoming.as_mut().filter(whole).ok_or_else(|| misbehaved("the snapshot is incomplete"))?;
            incoming.is_installing = true;
            (incoming.head, incoming.snapshot.clone(), incoming.vote)
        };
        // Frees the slot even if this future is cancelled.
        let _guard = SlotGuard(&self.incoming);
        let store = self.store.clone();
        // With many keys this takes seconds, during which the node must stay responsive.
        let checked = P::spawn_blocking(move || store.check_incoming(&head, chunks)).await;
        let Some(rows) = checked.or_refuse(ErrorCode::Internal)?.or_stop(&self.cx)? else {
            tracing::error!(peer = %from, index, "peer sent a snapshot that differs from the one the voters signed");
            return Err(misbehaved("the snapshot is not the one that the voters signed"));
        };
        check_membership(&rows, &snapshot).map_err(|rejection| rejection.report(from, &self.cx.counters))?;
        let snapshot = SnapshotHandle { slot: SnapshotSlot::Incoming, snapshot }.into_raft::<P::Raft>();
        let installed = self.replica.raft().install_full_snapshot(vote, snapshot).await;
        let answer = installed.or_refuse(ErrorCode::StorageFailed)?;
        Ok(RaftAnswer::Raft(Bytes(pack(&answer).or_refuse(ErrorCode::Internal)?)))
    }

    /// As a voter, signs the head of a snapshot that this node built or installed, and triggers the exchange.
    pub(crate) fn sign_head(&self, head: &Head) -> Result<(), StoreFault> {
        if self.members.is_voter(self.cx.me) {
            let signature = self.cx.identity.sign(Domain::Head, &self.cx.cluster, &encode(head));
            // Without its voucher the signature is left out, and made again in the next round of maintenance.
            let Ok(vouchers) = self.cx.vouchers.vouch(&signature) else { return Ok(()) };
            self.store.set_vouchers(self.cx.me, &vouchers)?;
            self.store.add_signature(head.index, self.cx.me, signature)?;
            self.cx.wake.notify_one();
        }
        Ok(())
    }

    /// Stores a peer's signature over this node's current snapshot, and returns this node's own.
    pub(crate) fn accept_signature(
        &self,
        from: NodeId,
        head: &Head,
        signature: Signature,
        offered: &Vouchers,
    ) -> Result<Option<Signature>, Refusal> {
        let current = self.store.current().or_refuse(ErrorCode::StorageFailed)?;
        let own = current.and_then(|c| c.head().ok()).filter(|own| own.index == head.index);
        let Some(own) = own else { return Ok(None) };
        let key = self.members.key_of(from).filter(|_| self.is_trusted_voter(from));
        let Some(signer) = key.filter(|key| key.verifies(Domain::Head, &self.cx.cluster, &encode(head), &signature))
        else {
            return Err(misbehaved("the snapshot head lacks a valid signature from a trusted voter"));
        };
        let vouchers = self.cx.vouchers.accept(&[Signed { signer, signature }], offered)?;
        if own != *head {
            tracing::error!(peer = %from, index = head.index, "fork detected: peer is on another history at the same index");
            return Ok(None);
        }
        self.store.set_vouchers(from, &vouchers).or_stop(&self.cx)?;
        self.store.add_signature(head.index, from, signature).or_stop(&self.cx)?;
        Ok(self.store.signatures(head.index).or_stop(&self.cx)?.get(&self.cx.me).copied())
    }

    /// In a strict cluster, the voucher for this node's signature on the head of its snapshot.
    pub(crate) fn own_vouchers(&self) -> Result<Vouchers, Refusal> {
        self.store.vouchers(std::iter::once(self.cx.me)).or_stop(&self.cx)
    }

    /// Collects the missing voters' signatures over the current snapshot.
    pub(crate) async fn exchange_signatures(&self) -> Result<(), Refusal> {
        let Ok(Some(snapshot)) = self.store.current() else { return Ok(()) };
        let head = snapshot.head().or_stop(&self.cx)?;
        let mut known = self.store.signatures(head.index).or_stop(&self.cx)?;
        if self.cx.vouchers.is_strict() {
            // Signatures from before a switch are exchanged again.
            let vouchers = self.store.vouchers(known.keys().copied()).or_stop(&self.cx)?;
            known.retain(|_, signature| !vouchers.listing([&*signature]).is_empty());
        }
        let Some(own) = known.get(&self.cx.me).copied() else {
            // The node crashed between building the snapshot and signing it.
            return self.sign_head(&head).or_stop(&self.cx);
        };
        let vouchers = self.own_vouchers()?;
        let missing = |node: &NodeId| !known.contains_key(node) && self.is_trusted_voter(*node);
        for node in self.members.others().into_iter().filter(missing) {
            let call = wrap(encode(&WorkCall::Checkpoint { head, signature: own }), &vouchers);
            let answer = self.peers.exchange(node, call, self.cx.timing.call).await;
            if let Ok((WorkAnswer::Checkpoint(Some(signature)), offered)) = answer
                && let Err(refusal) = self.accept_signature(node, &head, signature, &offered)
            {
                tracing::warn!(peer = %node, %refusal, "rejected snapshot signature from peer");
            }
        }
        Ok(())
    }

    /// Asks Raft to build the snapshot that is due. It refuses only when it is stopping, which is reported elsewhere.
    pub(crate) async fn build_due(&self) {
        let _ = self.replica.raft().trigger().snapshot().await;
    }

    fn is_trusted_voter(&self, node: NodeId) -> bool {
        self.members.is_voter(node) && !self.lease.equivocators().contains(&node)
    }
}

/// Whether a running transfer keeps the incoming slot against a new offer. It does while it is being installed, or
/// while it makes progress and the offer comes from another node without a newer vote.
fn keeps_slot(running: &Incoming, offer: &Incoming, now_ms: u64) -> bool {
    let is_active = now_ms.saturating_sub(running.progress_ms) < IDLE_TIMEOUT_MS;
    running.is_installing || (running.from != offer.from && running.vote >= offer.vote && is_active)
}

/// Checks that a snapshot's Raft membership, which is unsigned, is allowed by its signed state.
fn check_membership(rows: &impl Tables, snapshot: &Snapshot) -> Result<(), Rejection> {
    let refused = |what: String| Rejection::Refused(misbehaved(what));
    let membership =
        Membership::read(rows).map_err(|fault| refused(format!("the snapshot has no readable membership: {fault}")))?;
    let members: BTreeSet<u64> = membership.peers().into_keys().map(raft_id).collect();
    if !is_authorised(snapshot.membership.membership(), &voter_ids(&membership.sets), &members) {
        return Err(refused("the snapshot has voters for whom no administrator signed".to_owned()));
    }
    Ok(())
}
