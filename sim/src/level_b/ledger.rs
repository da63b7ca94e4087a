//! Checks every signature share that leaves a node: its usage record is durable, and its nonces sign nothing else. A
//! contribution to an evaluation needs the same record, and has no nonces.
//!
//! The node is observed from outside only. A holder's share leaves in an answer on the network. The coordinator's own share
//! leaves inside the signature that it returns to the client, and its nonces are named in the packages that it sends.

mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use symbolon_node::store::Column;
use symbolon_protocol::id::{BootId, NodeId, SigningSession};
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::internal::envelope::{HolderAnswer, HolderCall};
use symbolon_protocol::multiparty::Answer;
use symbolon_protocol::peer::{EvaluateAnswer, PeerCall, WorkAnswer, WorkCall};
use symbolon_protocol::request::SignedRequest;
use symbolon_protocol::sign::drawn::DrawnSigner;
use symbolon_protocol::sign::{CommitmentPair, Commitments, Round1};
use symbolon_protocol::wire::decode;

use self::sessions::Sessions;
use super::store::SimStore;
use super::types::lock;
use crate::invariants::nonce_once::Nonces;
use crate::invariants::{USAGE_FIRST, Violation, safety, usage_first};

/// A signer in a package, with a numbered commitment pair for each message.
type Signer = (NodeId, BootId, Vec<(u64, CommitmentPair)>);

/// The shares of one run. Clones are handles to the same ledger.
#[derive(Clone, Default)]
pub(crate) struct Ledger(Arc<Mutex<Seen>>);

#[derive(Default)]
struct Seen {
    /// Round 1 of each session, by holder and coordinator. Round 2 does not repeat the request.
    sessions: BTreeMap<(NodeId, NodeId, SigningSession), Arc<Round1>>,
    /// The request bodies for which each holder sent shares.
    released: BTreeSet<(NodeId, Vec<u8>)>,
    nonces: Nonces,
    multiparty: Sessions,
    one_round: u64,
    two_rounds: u64,
    contributions: u64,
    own: u64,
    /// The first violation. It is kept, because scenarios may ignore a request that fails.
    violation: Option<String>,
}

impl Ledger {
    /// Observes a holder's answer to a work call at the moment it leaves.
    pub(crate) fn answered(&self, coordinator: NodeId, holder: NodeId, disk: &SimStore, call: &[u8], answer: &[u8]) {
        let mut seen = lock(&self.0);
        if let Err(violation) = seen.answered(coordinator, holder, disk, call, answer) {
            seen.violation.get_or_insert(violation.to_string());
        }
    }

    /// Observes a work call at the moment it leaves.
    pub(crate) fn called(&self, (from, to): (NodeId, NodeId), disk: &SimStore, call: &[u8]) {
        let Ok(call) = decode(call) else { return };
        let Seen { multiparty, released, violation, .. } = &mut *lock(&self.0);
        match multiparty.sent((from, to), disk, call) {
            Ok(request) => released.extend(request.map(|request| (from, request.body.0.clone()))),
            Err(found) => drop(violation.get_or_insert(found.to_string())),
        }
    }

    /// Reads or resets what was seen of multiparty sessions.
    pub(crate) fn sessions<T>(&self, look: impl FnOnce(&mut Sessions) -> T) -> T {
        look(&mut lock(&self.0).multiparty)
    }

    /// Observes a signature or an evaluation at the moment its coordinator returns it. Every other holder's share must have been
    /// seen before.
    pub(crate) fn signed(&self, coordinator: NodeId, disk: &SimStore, request: &SignedRequest, holders: &[NodeId]) {
        let mut seen = lock(&self.0);
        for &holder in holders {
            if holder == coordinator {
                seen.own += 1;
                if let Err(violation) = usage_first::check(holder, request, &disk.durable(Column::Usage)) {
                    seen.violation.get_or_insert(format!("{violation} (the coordinator's own share)"));
                }
            } else if !seen.released.contains(&(holder, request.body.0.clone())) {
                seen.violation
                    .get_or_insert(format!("node {holder} signed, but its share was not seen on the network"));
            }
        }
    }

    /// Fails with the first violation.
    pub(crate) fn check(&self) -> Result<(), String> {
        lock(&self.0).violation.clone().map_or(Ok(()), Err)
    }

    /// How many shares were checked, by the way they left.
    pub(crate) fn summary(&self) -> String {
        let Seen { one_round, two_rounds, contributions, own, .. } = &*lock(&self.0);
        let evaluated = if *contributions > 0 { format!(" evaluation={contributions}") } else { String::new() };
        format!("shares checked: one-round={one_round} two-round={two_rounds}{evaluated} coordinator={own}")
    }
}

impl Seen {
    fn answered(
        &mut self,
        coordinator: NodeId,
        holder: NodeId,
        disk: &SimStore,
        call: &[u8],
        answer: &[u8],
    ) -> Result<(), Violation> {
        if let Ok(EvaluateAnswer::Contribution(_)) = decode(answer)
            && let Ok(PeerCall::Evaluate(call)) = decode(call)
        {
            self.contributions += 1;
            self.released.insert((holder, call.request.body.0.clone()));
            return usage_first::check(holder, &call.request, &disk.durable(Column::Usage));
        }
        if let Ok(Answer::Partials(_)) = decode(answer)
            && let Ok(PeerCall::Multiparty(call)) = decode(call)
        {
            *self.multiparty.contributions.entry((holder, coordinator)).or_default() += 1;
            self.released.insert((holder, call.request.body.0.clone()));
            return usage_first::check(holder, &call.request, &disk.durable(Column::Usage));
        }
        if let Ok(HolderAnswer::Decided { reply: Some(reply), .. }) = decode(answer)
            && let Ok(PeerCall::Envelope(HolderCall { calls, .. })) = decode(call)
        {
            for request in calls.iter().map(|call| &call.request) {
                if reply.claims.iter().any(|claim| claim.request == request.digest()) {
                    self.contributions += 1;
                    self.released.insert((holder, request.body.0.clone()));
                    usage_first::check(holder, request, &disk.durable(Column::Usage))?;
                }
            }
            return Ok(());
        }
        let (round1, signers): (_, Vec<Signer>) = match (decode(call), decode(answer)) {
            (Ok(WorkCall::SignRound1(round1)), Ok(WorkAnswer::Commitments(_))) => {
                self.sessions.insert((holder, coordinator, round1.session), round1);
                return Ok(());
            }
            (Ok(WorkCall::SignRound2(round2)), Ok(WorkAnswer::Shares(_))) => {
                let round1 = self.sessions.get(&(holder, coordinator, round2.session)).cloned();
                let unknown = || safety(USAGE_FIRST, format!("node {holder} gave a share without seeing a request"));
                self.two_rounds += 1;
                (round1.ok_or_else(unknown)?, round2.signers.iter().map(committed).collect())
            }
            (Ok(WorkCall::SignOneRound(one)), Ok(WorkAnswer::Shares(_))) => {
                self.one_round += 1;
                (one.round1, one.signers.iter().map(drawn).collect())
            }
            _ => return Ok(()),
        };
        self.released.insert((holder, round1.request.body.0.clone()));
        usage_first::check(holder, &round1.request, &disk.durable(Column::Usage))?;
        // The coordinator's nonces count as used from here on: this answer may complete its signature.
        let package = tagged_hash("symbolon/sim/package", call);
        for (node, boot, nonces) in signers.iter().filter(|(node, ..)| [holder, coordinator].contains(node)) {
            self.nonces.spend(*node, *boot, nonces, &package, &round1.messages)?;
        }
        Ok(())
    }
}

fn committed(signer: &Commitments) -> Signer {
    (signer.node, signer.boot, (signer.first_sequence..).zip(signer.pairs.iter().copied()).collect())
}

fn drawn(signer: &DrawnSigner) -> Signer {
    (signer.node, signer.boot, signer.pairs.iter().map(|pair| (pair.sequence, pair.sent.0)).collect())
}
