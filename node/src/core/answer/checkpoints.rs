//! What this node answers peers about checkpoints: those that a leader sends, and signatures over their heads.

use std::collections::BTreeSet;
use std::sync::Mutex;

use openraft::alias::{SnapshotOf, VoteOf};
use openraft::raft::SnapshotResponse;
use openraft::type_config::TypeConfigExt as _;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::history::{self, Head};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::{Domain, Signature};
use symbolon_protocol::peer::RaftAnswer;
use symbolon_protocol::table::Tables;
use symbolon_protocol::wire::{Bytes, encode};

use super::{numbers, refusal};
use crate::core::checkpoint::{Checkpoint, Checkpoints, Shelf};
use crate::core::door::{Barred, may_stand};
use crate::core::incoming::Incoming;
use crate::core::members::Membership;
use crate::core::raft_log::pack;
use crate::core::raft_state::SnapshotHandle;
use crate::core::types::{NodeTypes, RaftVote, Surroundings, Transport};
use crate::core::{Core, lock};
use crate::store::Store;

/// A checkpoint that is coming in and has not gone on for so long gives way to another node's, milliseconds.
const INCOMING_MS: u64 = 10_000;

/// Frees the place of an incoming checkpoint when it is dropped.
struct Vacated<'a>(&'a Mutex<Option<Incoming>>);

impl Drop for Vacated<'_> {
    fn drop(&mut self) {
        *lock(self.0) = None;
    }
}

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// Whether this node's own history has a head.
    pub(super) fn has_applied(&self, head: &Head) -> Result<bool, Refusal> {
        let root = history::root_at(&self.tables(), head.index).map_err(|e| self.fail(&e))?;
        Ok(self.applied_index() >= Some(head.index) && root == Some(head.root))
    }

    /// A leader offers a checkpoint: only under heads that a majority of the voters of today signed, whatever its own age.
    pub(super) fn snapshot_begin(
        &self,
        (from, vote, checkpoint): (NodeId, RaftVote, Checkpoint),
        head: Head,
        signatures: &[(NodeId, Signature)],
    ) -> Result<RaftAnswer, Refusal> {
        if head.membership > self.membership().version {
            return Err(refusal(ErrorCode::NotFresh, "a checkpoint under a membership that this node does not know"));
        }
        let (voters, liars) = (self.checkpoint_voters().map_err(|e| self.fail(&e))?, self.liars());
        let signatures: Vec<_> = signatures.iter().filter(|(node, _)| !liars.contains(node)).copied().collect();
        let (offer, now_ms) = ((from, vote, checkpoint), self.now_ms());
        let incoming = Incoming::begin((&self.0.cluster, &voters), offer, head, &signatures, now_ms)?;
        let is_recent = |other: &Incoming| now_ms.saturating_sub(other.touched_ms) < INCOMING_MS;
        let holds_place = |other: &Incoming| {
            other.is_installing || (other.from != from && other.vote >= incoming.vote && is_recent(other))
        };
        // Held until the shelf is empty: nobody may begin to install in between.
        let mut place = lock(&self.0.incoming);
        if place.as_ref().is_some_and(holds_place) {
            return Err(refusal(ErrorCode::Overloaded, "another checkpoint is coming in"));
        }
        let checkpoints = Checkpoints::new(self.0.store.clone());
        checkpoints.clear_incoming().map_err(|e| self.fail(&e))?;
        *place = Some(incoming);
        Ok(RaftAnswer::Taken)
    }

    pub(super) fn snapshot_chunk(
        &self,
        from: NodeId,
        index: u64,
        number: u64,
        pairs: &Vec<(Bytes, Bytes)>,
    ) -> Result<RaftAnswer, Refusal> {
        let mut incoming = lock(&self.0.incoming);
        let expected = incoming.as_mut();
        let expected = expected.ok_or_else(|| refusal(ErrorCode::PeerMisbehaved, "a chunk of no checkpoint"))?;
        expected.chunk(from, (index, number), pairs, self.now_ms())?;
        let checkpoints = Checkpoints::new(self.0.store.clone());
        checkpoints.put_chunk(Shelf::Incoming, index, number, pairs).map_err(|e| self.fail(&e))?;
        Ok(RaftAnswer::Taken)
    }

    pub(super) async fn snapshot_end(&self, from: NodeId, index: u64, chunks: u64) -> Result<RaftAnswer, Refusal> {
        let (head, checkpoint, vote) = {
            let mut incoming = lock(&self.0.incoming);
            let whole = |incoming: &&mut Incoming| !incoming.is_installing && incoming.is_whole(from, index, chunks);
            let Some(incoming) = incoming.as_mut().filter(whole) else {
                return Err(refusal(ErrorCode::PeerMisbehaved, "the checkpoint is not complete"));
            };
            incoming.is_installing = true;
            (incoming.head, incoming.checkpoint.clone(), incoming.vote)
        };
        // Also when nobody waits for the answer any more.
        let _place = Vacated(&self.0.incoming);
        self.install(from, head, checkpoint, vote).await
    }

    async fn install(
        &self,
        from: NodeId,
        head: Head,
        checkpoint: Checkpoint,
        vote: VoteOf<C>,
    ) -> Result<RaftAnswer, Refusal> {
        let (checkpoints, index) = (Checkpoints::new(self.0.store.clone()), head.index);
        // With many keys that takes seconds, in which this node is to answer others.
        let chunks = checkpoint.chunks;
        let checked = C::spawn_blocking(move || checkpoints.check_incoming(&head, chunks)).await;
        let checked = checked.map_err(|error| refusal(ErrorCode::Internal, error.to_string()))?;
        let Some(rows) = checked.map_err(|e| self.fail(&e))? else {
            tracing::error!(peer = %from, index, "peer sent a snapshot that differs from the one the voters signed");
            return Err(refusal(ErrorCode::PeerMisbehaved, "the checkpoint is not the one that the voters signed"));
        };
        self.pass(from, check_checkpoint_membership(&rows, &checkpoint))?;
        let snapshot = SnapshotOf::<C, SnapshotHandle> {
            meta: checkpoint.meta::<C>(),
            snapshot: SnapshotHandle { shelf: Shelf::Incoming, checkpoint },
        };
        let installed = self.0.raft.install_full_snapshot(vote, snapshot).await;
        let answer: SnapshotResponse<C> = installed.map_err(|e| refusal(ErrorCode::StorageFailed, e.to_string()))?;
        let bytes = pack(&answer).map_err(|e| refusal(ErrorCode::Internal, e.to_string()))?;
        Ok(RaftAnswer::Raft(Bytes(bytes)))
    }

    /// Signs the head of a checkpoint that this node made or took over, and tells it to everybody.
    pub(crate) fn sign_checkpoint(&self, head: &Head) -> Result<(), symbolon_protocol::table::StoreFault> {
        if self.is_voter(self.0.me) {
            let signature = self.0.identity.sign(Domain::Head, &self.0.cluster, &encode(head));
            Checkpoints::new(self.0.store.clone()).add_signature(head.index, self.0.me, signature)?;
            self.0.wake.notify_one();
        }
        Ok(())
    }

    /// Takes a peer's signature over a checkpoint that this node has too; gives this node's own.
    pub(crate) fn take_checkpoint_signature(
        &self,
        from: NodeId,
        head: &Head,
        signature: Signature,
    ) -> Result<Option<Signature>, Refusal> {
        let checkpoints = Checkpoints::new(self.0.store.clone());
        let current = checkpoints.current().map_err(|e| refusal(ErrorCode::StorageFailed, e.to_string()))?;
        let own = current.and_then(|c| c.head().ok()).filter(|own| own.index == head.index);
        let Some(own) = own else { return Ok(None) };
        let key = self.member_key(from).filter(|_| self.is_voter(from) && !self.liars().contains(&from));
        if !key.is_some_and(|key| key.verifies(Domain::Head, &self.0.cluster, &encode(head), &signature)) {
            return Err(refusal(ErrorCode::PeerMisbehaved, "a head that its sender did not sign"));
        }
        if own != *head {
            tracing::error!(peer = %from, index = head.index, "fork detected: peer is on another history at the same index");
            return Ok(None);
        }
        checkpoints.add_signature(head.index, from, signature).map_err(|e| self.fail(&e))?;
        let all = checkpoints.signatures(head.index).map_err(|e| self.fail(&e))?;
        Ok(all.get(&self.0.me).copied())
    }
}

/// Whether Raft's membership in a checkpoint is one that the state in it allows. The state was checked, what comes beside it not.
fn check_checkpoint_membership(rows: &impl Tables, checkpoint: &Checkpoint) -> Result<(), Barred> {
    let refused = |what: String| Barred::Refused(refusal(ErrorCode::PeerMisbehaved, what));
    let membership =
        Membership::read(rows).map_err(|fault| refused(format!("a checkpoint without members: {fault}")))?;
    let members: BTreeSet<u64> = membership.peers().keys().map(|id| u64::from(id.get())).collect();
    if may_stand(checkpoint.membership.membership(), &numbers(&membership.sets), &members) {
        Ok(())
    } else {
        Err(refused("a checkpoint with voters for whom no administrator signed".to_owned()))
    }
}
