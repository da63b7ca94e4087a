//! The vouchers of the positions that nodes relay to each other in a strict cluster (`docs/spec/strict.md`, Relayed
//! statements).
//!
//! A relayed position can exclude its voter for good, so it counts only with its voucher. Every poll has those
//! vouchers, because its receiver may see a conflict that its sender cannot.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use symbolon_protocol::fresh::{Equivocation, SignedPosition};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::strict::{Signed, Vouchers};
use symbolon_protocol::limits;
use symbolon_protocol::schema::private;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::decode;

use super::members::Members;
use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::{Column, Store as _};

pub(super) struct Gossip<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    /// The vouchers of the positions that the lease remembers of each voter, with their indices, oldest first.
    recent: Mutex<BTreeMap<NodeId, VecDeque<(u64, Vouchers)>>>,
    /// The vouchers of all proofs of equivocation.
    of_proofs: Mutex<Vouchers>,
}

impl<P: Platform> Gossip<P> {
    pub(super) fn open(cx: &Arc<NodeContext<P>>, members: &Arc<Members<P>>) -> Result<Self, StoreFault> {
        let mut of_proofs = Vouchers::default();
        for (_, bytes) in cx.store.scan(Column::Private, private::EQUIVOCATION_VOUCHERS, b"", limits::MEMBERS)? {
            of_proofs.merge(&decode(&bytes)?);
        }
        let members = Arc::clone(members);
        Ok(Self { cx: Arc::clone(cx), members, recent: Mutex::default(), of_proofs: Mutex::new(of_proofs) })
    }

    fn signatures(&self, positions: &[SignedPosition]) -> Vec<Signed> {
        let signed = |one: &SignedPosition| {
            Some(Signed { signer: self.members.key_of(one.position.node)?, signature: one.signature })
        };
        positions.iter().filter_map(signed).collect()
    }

    /// Checks the voucher of a position. `None` if it needs one and has none.
    pub(super) fn accept(&self, position: &SignedPosition, offered: &Vouchers) -> Option<Vouchers> {
        if !self.cx.vouchers.is_strict() {
            return Some(Vouchers::default());
        }
        let vouchers = self.cx.vouchers.accept(&self.signatures(&[*position]), offered).ok();
        vouchers.filter(|vouchers| !vouchers.is_empty())
    }

    /// Keeps the voucher of a position that `voter` has sent, for as long as the lease keeps the position. That
    /// is one for each index, and the one before it, which the lease has until it has compared the two.
    pub(super) fn keep(&self, voter: NodeId, signed: &SignedPosition, vouchers: Vouchers) {
        let position = signed.position;
        let is_valid = || self.members.key_of(voter).is_some_and(|key| signed.verifies(&key, &self.cx.cluster));
        if vouchers.is_empty() || position.node != voter || !is_valid() {
            return;
        }
        let mut recent = lock(&self.recent);
        recent.retain(|node, _| self.members.key_of(*node).is_some());
        let of_voter = recent.entry(voter).or_default();
        let outdated = of_voter.iter().enumerate().rev().filter(|(_, (index, _))| *index == position.applied).nth(1);
        if let Some((place, _)) = outdated {
            of_voter.remove(place);
        } else if of_voter.len() > 2 * limits::POSITIONS_KEPT {
            of_voter.pop_front();
        }
        of_voter.push_back((position.applied, vouchers));
    }

    /// Stores the vouchers of a proof, with which other nodes believe it too.
    pub(super) fn keep_proof(&self, proof: &Equivocation) -> Result<(), StoreFault> {
        let vouchers = self.cx.vouchers.held(&self.signatures(&[proof.first, proof.second]));
        if vouchers.is_empty() {
            return Ok(());
        }
        lock(&self.of_proofs).merge(&vouchers);
        self.cx.store.put(Column::Private, &private::equivocation_vouchers(proof.node()), &vouchers)
    }

    /// The vouchers of all proofs of equivocation, and of these positions.
    pub(super) fn vouchers(&self, positions: &[SignedPosition]) -> Vouchers {
        let mut vouchers = lock(&self.of_proofs).clone();
        vouchers.merge(&self.cx.vouchers.held(&self.signatures(positions)));
        vouchers
    }
}
