//! A leader that hands out forged checkpoints.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use symbolon_node::core::raft_log::{pack, unpack};
use symbolon_node::core::types::{Lane, RaftLogId, RaftMembership, RaftVote};
use symbolon_node::store::{Column, Store as _};
use symbolon_protocol::ballot::Grants;
use symbolon_protocol::history::Head;
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_protocol::identity::{Domain, Identity, Signature};
use symbolon_protocol::peer::RaftCall;
use symbolon_protocol::request::{Grant, Role};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::StreamDigest;
use symbolon_protocol::state::records::ClientRecord;
use symbolon_protocol::wire::{Bytes, decode, encode};

use super::refused;
use crate::level_b::network::Deceit;
use crate::level_b::store::SimStore;
use std::sync::Arc;

/// What the keys of a node's own checkpoint begin with, in their column; its index and the number of a chunk follow.
const CHUNKS: &[u8] = b"ca";
/// What the keys of signatures over a checkpoint begin with; its index follows.
const SIGNATURES: &[u8] = b"h";
/// Where a node has its last checkpoint.
const LAST: &[u8] = b"m";

/// A checkpoint as it is stored: its last log id, its membership, its head and the number of its chunks.
type Stored = (RaftLogId, RaftMembership, Vec<u8>, u64);

type Pairs = Vec<(Bytes, Bytes)>;

/// The last checkpoint of a node at some time, with the signatures over it.
#[derive(Clone)]
pub(crate) struct Offer {
    checkpoint: Stored,
    head: Head,
    signatures: BTreeMap<NodeId, Signature>,
}

impl Offer {
    /// As a node has it now.
    pub(crate) fn of(store: &SimStore) -> Result<Self, String> {
        let get = |key: &[u8]| store.get(Column::Snapshot, key).map_err(|e| e.to_string());
        let checkpoint: Stored = unpack(&get(LAST)?.ok_or("there is no checkpoint")?).map_err(|e| e.to_string())?;
        let head: Head = decode(&checkpoint.2).map_err(|e| e.to_string())?;
        let signatures =
            get(&[SIGNATURES, &head.index.to_be_bytes()].concat())?.ok_or("nobody signed the checkpoint")?;
        Ok(Self { checkpoint, head, signatures: decode(&signatures).map_err(|e| e.to_string())? })
    }

    /// How somebody with this vote begins to hand it out.
    pub(crate) fn by(&self, vote: RaftVote, grants: Grants) -> Result<RaftCall, String> {
        let meta = Bytes(pack(&(vote, &self.checkpoint)).map_err(|e| e.to_string())?);
        let signatures = self.signatures.iter().map(|(node, signature)| (*node, *signature)).collect();
        Ok(RaftCall::SnapshotBegin { meta, head: self.head, signatures, grants })
    }

    /// Who signed it.
    pub(crate) fn signers(&self) -> usize {
        self.signatures.len()
    }
}

/// What is wrong with a checkpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Forgery {
    /// The leader alone signed its head.
    Alone,
    /// Rows with this prefix have another bit, under the head that the voters signed.
    Flipped(&'static [u8]),
    /// A client is an administrator, under a head that fits; the voters signed another one.
    Role,
    /// The same of an administrator with the leader's own key.
    Key,
}

/// A leader that hands out checkpoints with something else in them.
pub(crate) struct Corrupts {
    /// It.
    pub(crate) me: NodeId,
    /// For whom it signs; for itself at least.
    pub(crate) keys: BTreeMap<NodeId, Arc<Identity>>,
    /// The cluster.
    pub(crate) cluster: ClusterId,
    /// Where its checkpoints are.
    pub(crate) store: SimStore,
    /// What it does to them.
    pub(crate) forgery: Forgery,
    /// How often it did.
    pub(crate) done: AtomicUsize,
    /// How often it was refused.
    pub(crate) refused: AtomicUsize,
}

/// The first client in a chunk for whom something holds, and where its record is.
fn client(pairs: &mut Pairs, is_it: impl Fn(&ClientRecord) -> bool) -> Option<(ClientRecord, &mut Bytes)> {
    let mut rows = pairs.iter_mut().filter(|(key, _)| key.0.starts_with(replicated::CLIENTS));
    rows.find_map(|(_, value)| Some((decode(&value.0).ok().filter(&is_it)?, value)))
}

fn is_admin(client: &ClientRecord) -> bool {
    client.grants.iter().any(|grant| grant.role == Role::Admin)
}

impl Corrupts {
    /// Changes something in a chunk, if it is there.
    fn bend(&self, pairs: &mut Pairs) -> Option<()> {
        match self.forgery {
            Forgery::Alone => return None,
            Forgery::Flipped(rows) => {
                let (_, value) = pairs.iter_mut().find(|(key, _)| key.0.starts_with(rows))?;
                *value.0.last_mut()? ^= 1;
            }
            Forgery::Role => {
                let (mut record, value) = client(pairs, |client| !is_admin(client))?;
                record.grants.insert(Grant { role: Role::Admin, keys: "*".to_owned() });
                value.0 = encode(&record);
            }
            Forgery::Key => {
                let (mut record, value) = client(pairs, is_admin)?;
                record.key = self.keys.get(&self.me)?.public();
                value.0 = encode(&record);
            }
        }
        Some(())
    }

    /// A head for the forged content, in the head's own place too.
    fn fit(&self, meta: &Bytes, mut head: Head) -> Option<(Bytes, Head)> {
        let (vote, (last, membership, _, chunks)): (RaftVote, Stored) = unpack(&meta.0).ok()?;
        let prefix = [CHUNKS, &head.index.to_be_bytes()].concat();
        let mut digest = StreamDigest::default();
        for (_, chunk) in self.store.scan(Column::Snapshot, &prefix, b"", usize::MAX).ok()? {
            let mut pairs: Pairs = decode(&chunk).ok()?;
            let _ = self.bend(&mut pairs);
            pairs.iter().for_each(|(key, value)| digest.add(&key.0, &value.0));
        }
        head.state = Some(digest.finish());
        let meta = pack(&(vote, (last, membership, encode(&head), chunks))).ok()?;
        Some((Bytes(meta), head))
    }

    fn begin(
        &self,
        (meta, head): (Bytes, Head),
        mut signatures: Vec<(NodeId, Signature)>,
        grants: Grants,
    ) -> Option<RaftCall> {
        match self.forgery {
            Forgery::Flipped(_) => None,
            Forgery::Alone => {
                signatures.retain(|(node, _)| *node == self.me);
                Some(RaftCall::SnapshotBegin { meta, head, signatures, grants })
            }
            Forgery::Role | Forgery::Key => {
                let (meta, head) = self.fit(&meta, head)?;
                for (node, signature) in &mut signatures {
                    if let Some(identity) = self.keys.get(node) {
                        *signature = identity.sign(Domain::Head, &self.cluster, &encode(&head));
                    }
                }
                Some(RaftCall::SnapshotBegin { meta, head, signatures, grants })
            }
        }
    }
}

impl Deceit for Corrupts {
    fn calls(&self, _to: NodeId, lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        let bent = match (lane, decode(&call)) {
            (Lane::Raft, Ok(RaftCall::SnapshotBegin { meta, head, signatures, grants })) => {
                self.begin((meta, head), signatures, grants)
            }
            (Lane::Raft, Ok(RaftCall::SnapshotChunk { index, number, mut pairs })) => {
                self.bend(&mut pairs).map(|()| RaftCall::SnapshotChunk { index, number, pairs })
            }
            _ => None,
        };
        let Some(bent) = bent else { return Some(call) };
        self.done.fetch_add(1, Ordering::Relaxed);
        Some(encode(&bent))
    }

    fn hears(&self, _from: NodeId, lane: Lane, answer: Vec<u8>) -> Vec<u8> {
        self.refused.fetch_add(refused(lane, &answer), Ordering::Relaxed);
        answer
    }
}

/// A leader that gives one node an old checkpoint in the place of the last one.
pub(crate) struct HandsOut {
    /// The old one.
    pub(crate) offer: Offer,
    /// To whom.
    pub(crate) to: NodeId,
    /// How often: again after a refusal.
    pub(crate) handed: AtomicUsize,
}

impl Deceit for HandsOut {
    fn calls(&self, to: NodeId, lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        match decode(&call) {
            Ok(RaftCall::SnapshotBegin { meta, grants, .. }) if lane == Lane::Raft && to == self.to => {
                let (vote, _): (RaftVote, Stored) = unpack(&meta.0).ok()?;
                self.handed.fetch_add(1, Ordering::Relaxed);
                Some(encode(&self.offer.by(vote, grants).ok()?))
            }
            _ => Some(call),
        }
    }
}
