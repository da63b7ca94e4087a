//! Voters that left, run on, and vouch for the state from before.

use std::collections::BTreeMap;

use symbolon_node::core::types::Lane;
use symbolon_node::store::{Column, Store as _};
use symbolon_protocol::entry::{Entry, LogEntry, Payload};
use symbolon_protocol::fresh::{Enforced, Placed, Position, Report, SignedPosition};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::{BootId, Digest, NodeId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::request::SignedRequest;
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state;
use symbolon_protocol::table::{Overlay, write_to};
use symbolon_protocol::wire::{decode, encode};

use crate::level_b::network::Deceit;
use crate::level_b::store::SimStore;

/// The replicated tables as they were at some time.
#[derive(Clone)]
pub(crate) struct OldState {
    tables: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Index of the last entry in them.
    index: u64,
    head: Digest,
}

impl OldState {
    /// As a node has them now.
    pub(crate) fn of(store: &SimStore) -> Result<Self, String> {
        let pairs = store.scan(Column::State, b"", b"", usize::MAX).map_err(|e| e.to_string())?;
        let (key, root) = store.last(Column::State, replicated::ROOTS).map_err(|e| e.to_string())?.unwrap_or_default();
        let index = key.get(replicated::ROOTS.len()..).and_then(|index| index.try_into().ok()).map(u64::from_be_bytes);
        let head = decode(&root).map_err(|e| e.to_string())?;
        Ok(Self { tables: pairs.into_iter().collect(), index: index.ok_or("it has applied nothing")?, head })
    }

    fn place(&self, node: NodeId, nonce: [u8; 16], (applied, head): (u64, Digest)) -> Position {
        Position { node, boot: BootId { counter: u64::MAX, random: [1; 16] }, nonce, applied, head, membership: 0 }
    }

    /// A request as if it had been committed right after this state, and these, who do not know it, had confirmed that.
    pub(crate) fn make_up(
        &self,
        genesis: &Genesis,
        voters: &BTreeMap<NodeId, Identity>,
        (request, time_ms): (&SignedRequest, u64),
    ) -> Result<(u64, Outcome, Report), String> {
        let mut tables = self.tables.clone();
        let index = self.index + 1;
        let cluster = genesis.cluster_id();
        let entry = encode(&Entry { time_ms, payload: Payload::Request(request.clone()) });
        let mut overlay = Overlay::new(&tables);
        let applied =
            state::apply(&mut overlay, genesis, index, LogEntry::Normal(&entry)).map_err(|e| e.to_string())?;
        let writes = overlay.into_writes();
        let placed = Placed::of(&cluster, &tables, index, &entry, &applied.outcome, &writes);
        let placed = placed.map_err(|e| e.to_string())?.ok_or("the request withdraws no permission")?;
        write_to(&mut tables, writes);
        let sign = |(node, identity): (&NodeId, &Identity)| -> SignedPosition {
            self.place(*node, [0; 16], (index, applied.root)).sign(identity, &cluster)
        };
        let report = Report {
            index,
            enforced: Enforced::Crash,
            positions: voters.iter().map(sign).collect(),
            holders: voters.keys().copied().collect(),
            staleness_ms: 0,
            place: placed.place(&tables, [index]).map_err(|e| e.to_string())?,
            began: None,
            endorsements: Vec::new(),
        };
        Ok((index, applied.outcome, report))
    }
}

/// A voter that left. Whoever asks it is told that nothing came after what it knows.
pub(crate) struct Vouches {
    /// It.
    pub(crate) me: NodeId,
    /// Its identity.
    pub(crate) identity: Identity,
    /// The founding document.
    pub(crate) genesis: Genesis,
    /// For what it vouches.
    pub(crate) state: OldState,
}

impl Deceit for Vouches {
    fn answers(&self, _to: NodeId, lane: Lane, call: &[u8], answer: Vec<u8>) -> Vec<u8> {
        match decode(call) {
            Ok(WorkCall::Position(question)) if lane == Lane::Work => {
                let place = (self.state.index, self.state.head);
                let position = self.state.place(self.me, question.nonce, place);
                encode(&WorkAnswer::Position(position.sign(&self.identity, &self.genesis.cluster_id())))
            }
            Ok(WorkCall::Chain { .. }) if lane == Lane::Work => encode(&WorkAnswer::Chain(Vec::new())),
            _ => answer,
        }
    }
}
