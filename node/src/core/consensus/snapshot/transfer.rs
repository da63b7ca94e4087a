//! Receiving a leader's snapshot, and exchanging the voters' signatures over snapshot heads.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use openraft::alias::{SnapshotOf, VoteOf};
use openraft::raft::SnapshotResponse;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::history;
use symbolon_protocol::history::Head;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::{Domain, Signature};
use symbolon_protocol::peer::{RaftAnswer, WorkAnswer, WorkCall};
use symbolon_protocol::table::Tables;
use symbolon_protocol::wire::{Bytes, encode};

use super::incoming::Incoming;
use super::{Snapshot, SnapshotSlot, SnapshotStore};
use crate::core::consensus::lease::LeaseKeeper;
use crate::core::consensus::members::{Members, Membership};
use crate::core::consensus::peers::Peers;
use crate::core::consensus::raft_log::pack;
use crate::core::consensus::raft_state::SnapshotHandle;
use crate::core::consensus::replica::Replica;
use crate::core::consensus::validation::{Rejection, may_stand, numbers};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{Platform, RaftVote};

/// A checkpoint that is coming in and has not gone on for so long gives way to another node's, milliseconds.
const INCOMING_MS: u64 = 10_000;

/// Frees the place of an incoming checkpoint when it is dropped.
struct Vacated<'a>(&'a Mutex<Option<Incoming>>);

impl Drop for Vacated<'_> {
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
            incoming: Mutex::default(),
        })
    }

    /// Whether this node's own history has a head.
    pub(crate) fn has_applied(&self, head: &Head) -> Result<bool, Refusal> {
        let root = history::root_at(&self.cx.tables(), head.index).or_stop(&self.cx)?;
        Ok(self.replica.applied_index() >= Some(head.index) && root == Some(head.root))
    }

    /// A leader offers a checkpoint: only under heads that a majority of the voters of today signed, whatever its own age.
    pub(crate) fn begin(
        &self,
        (from, vote, checkpoint): (NodeId, RaftVote, Snapshot),
        head: Head,
        signatures: &[(NodeId, Signature)],
    ) -> Result<RaftAnswer, Refusal> {
        if head.membership > self.members.current().version {
            return Err(Refusal::new(
                ErrorCode::NotFresh,
                "a checkpoint under a membership that this node does not know",
            ));
        }
        let (voters, liars) = (self.members.snapshot_voters().or_stop(&self.cx)?, self.lease.equivocators());
        let signatures: Vec<_> = signatures.iter().filter(|(node, _)| !liars.contains(node)).copied().collect();
        let (offer, now_ms) = ((from, vote, checkpoint), self.cx.now_ms());
        let incoming = Incoming::begin((&self.cx.cluster, &voters), offer, head, &signatures, now_ms)?;
        let is_recent = |other: &Incoming| now_ms.saturating_sub(other.touched_ms) < INCOMING_MS;
        let holds_place = |other: &Incoming| {
            other.is_installing || (other.from != from && other.vote >= incoming.vote && is_recent(other))
        };
        // Held until the shelf is empty: nobody may begin to install in between.
        let mut place = lock(&self.incoming);
        if place.as_ref().is_some_and(holds_place) {
            return Err(Refusal::new(ErrorCode::Overloaded, "another checkpoint is coming in"));
        }
        let checkpoints = SnapshotStore::new(self.cx.store.clone());
        checkpoints.clear_incoming().or_stop(&self.cx)?;
        *place = Some(incoming);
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
        let expected = incoming.as_mut();
        let expected = expected.ok_or_else(|| Refusal::new(ErrorCode::PeerMisbehaved, "a chunk of no checkpoint"))?;
        expected.chunk(from, (index, number), pairs, self.cx.now_ms())?;
        let checkpoints = SnapshotStore::new(self.cx.store.clone());
        checkpoints.put_chunk(SnapshotSlot::Incoming, index, number, pairs).or_stop(&self.cx)?;
        Ok(RaftAnswer::Taken)
    }

    pub(crate) async fn end(&self, from: NodeId, index: u64, chunks: u64) -> Result<RaftAnswer, Refusal> {
        let (head, checkpoint, vote) = {
            let mut incoming = lock(&self.incoming);
            let whole = |incoming: &&mut Incoming| !incoming.is_installing && incoming.is_whole(from, index, chunks);
            let Some(incoming) = incoming.as_mut().filter(whole) else {
                return Err(Refusal::new(ErrorCode::PeerMisbehaved, "the checkpoint is not complete"));
            };
            incoming.is_installing = true;
            (incoming.head, incoming.checkpoint.clone(), incoming.vote)
        };
        // Also when nobody waits for the answer any more.
        let _place = Vacated(&self.incoming);
        self.install(from, head, checkpoint, vote).await
    }

    async fn install(
        &self,
        from: NodeId,
        head: Head,
        checkpoint: Snapshot,
        vote: VoteOf<P::Raft>,
    ) -> Result<RaftAnswer, Refusal> {
        let (checkpoints, index) = (SnapshotStore::new(self.cx.store.clone()), head.index);
        // With many keys that takes seconds, in which this node is to answer others.
        let chunks = checkpoint.chunks;
        let checked = P::spawn_blocking(move || checkpoints.check_incoming(&head, chunks)).await;
        let checked = checked.map_err(|error| Refusal::new(ErrorCode::Internal, error.to_string()))?;
        let Some(rows) = checked.or_stop(&self.cx)? else {
            tracing::error!(peer = %from, index, "peer sent a snapshot that differs from the one the voters signed");
            return Err(Refusal::new(
                ErrorCode::PeerMisbehaved,
                "the checkpoint is not the one that the voters signed",
            ));
        };
        check_checkpoint_membership(&rows, &checkpoint)
            .map_err(|rejection| rejection.report(from, &self.cx.counters))?;
        let snapshot = SnapshotOf::<P::Raft, SnapshotHandle> {
            meta: checkpoint.meta::<P::Raft>(),
            snapshot: SnapshotHandle { shelf: SnapshotSlot::Incoming, checkpoint },
        };
        let installed = self.replica.raft().install_full_snapshot(vote, snapshot).await;
        let answer: SnapshotResponse<P::Raft> =
            installed.map_err(|e| Refusal::new(ErrorCode::StorageFailed, e.to_string()))?;
        let bytes = pack(&answer).map_err(|e| Refusal::new(ErrorCode::Internal, e.to_string()))?;
        Ok(RaftAnswer::Raft(Bytes(bytes)))
    }

    /// Signs the head of a checkpoint that this node made or took over, and tells it to everybody.
    pub(crate) fn sign_head(&self, head: &Head) -> Result<(), symbolon_protocol::table::StoreFault> {
        if self.members.is_voter(self.cx.me) {
            let signature = self.cx.identity.sign(Domain::Head, &self.cx.cluster, &encode(head));
            SnapshotStore::new(self.cx.store.clone()).add_signature(head.index, self.cx.me, signature)?;
            self.cx.wake.notify_one();
        }
        Ok(())
    }

    /// Takes a peer's signature over a checkpoint that this node has too; gives this node's own.
    pub(crate) fn accept_signature(
        &self,
        from: NodeId,
        head: &Head,
        signature: Signature,
    ) -> Result<Option<Signature>, Refusal> {
        let checkpoints = SnapshotStore::new(self.cx.store.clone());
        let current = checkpoints.current().map_err(|e| Refusal::new(ErrorCode::StorageFailed, e.to_string()))?;
        let own = current.and_then(|c| c.head().ok()).filter(|own| own.index == head.index);
        let Some(own) = own else { return Ok(None) };
        let key = self
            .members
            .key_of(from)
            .filter(|_| self.members.is_voter(from) && !self.lease.equivocators().contains(&from));
        if !key.is_some_and(|key| key.verifies(Domain::Head, &self.cx.cluster, &encode(head), &signature)) {
            return Err(Refusal::new(ErrorCode::PeerMisbehaved, "a head that its sender did not sign"));
        }
        if own != *head {
            tracing::error!(peer = %from, index = head.index, "fork detected: peer is on another history at the same index");
            return Ok(None);
        }
        checkpoints.add_signature(head.index, from, signature).or_stop(&self.cx)?;
        let all = checkpoints.signatures(head.index).or_stop(&self.cx)?;
        Ok(all.get(&self.cx.me).copied())
    }

    /// Gathers the voters' signatures over the last checkpoint until all are there.
    pub(crate) async fn exchange_signatures(&self) -> Result<(), Refusal> {
        let checkpoints = SnapshotStore::new(self.cx.store.clone());
        let Ok(Some(checkpoint)) = checkpoints.current() else { return Ok(()) };
        let head = checkpoint.head().or_stop(&self.cx)?;
        let known = checkpoints.signatures(head.index).or_stop(&self.cx)?;
        let Some(own) = known.get(&self.cx.me).copied() else {
            // A crash came between the checkpoint and its signature.
            return self.sign_head(&head).or_stop(&self.cx);
        };
        let (others, liars) = (self.members.others().into_iter(), self.lease.equivocators());
        for node in
            others.filter(|node| self.members.is_voter(*node) && !known.contains_key(node) && !liars.contains(node))
        {
            let call = WorkCall::Checkpoint { head, signature: own };
            let answer = self.peers.call(node, &call, self.cx.timing.call).await;
            if let Ok(WorkAnswer::Checkpoint(Some(signature))) = answer
                && let Err(refusal) = self.accept_signature(node, &head, signature)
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
}

/// Whether Raft's membership in a checkpoint is one that the state in it allows. The state was checked, what comes beside it not.
fn check_checkpoint_membership(rows: &impl Tables, checkpoint: &Snapshot) -> Result<(), Rejection> {
    let refused = |what: String| Rejection::Refused(Refusal::new(ErrorCode::PeerMisbehaved, what));
    let membership =
        Membership::read(rows).map_err(|fault| refused(format!("a checkpoint without members: {fault}")))?;
    let members: BTreeSet<u64> = membership.peers().keys().map(|id| u64::from(id.get())).collect();
    if may_stand(checkpoint.membership.membership(), &numbers(&membership.sets), &members) {
        Ok(())
    } else {
        Err(refused("a checkpoint with voters for whom no administrator signed".to_owned()))
    }
}
