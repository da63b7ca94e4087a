//! Calls from peers: rate limiting, and routing to the component that answers.

use std::sync::{Arc, Mutex};

use symbolon_protocol::dealing::Message;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::generate::message;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use symbolon_protocol::peer::{RaftAnswer, WorkAnswer, WorkCall};
use symbolon_protocol::redistribute::vote;
use symbolon_protocol::wire::{decode, encode};

use super::proposals::Proposals;
use super::rate_limit::RateLimiter;
use crate::core::audit::Audit;
use crate::core::audit::maintenance::AuditMaintenance;
use crate::core::audit::notary::Notary;
use crate::core::consensus::Consensus;
use crate::core::consensus::boots::{Arrival, BootRefused, PeerBoots};
use crate::core::consensus::bootstrap::Bootstrap;
use crate::core::consensus::inbound::RaftInbound;
use crate::core::consensus::lease::LeaseKeeper;
use crate::core::consensus::members::Members;
use crate::core::consensus::peers::Peers;
use crate::core::consensus::replica::Replica;
use crate::core::consensus::snapshot::transfer::SnapshotTransfer;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::dealing::Dealing;
use crate::core::dealing::attempts::Attempts;
use crate::core::holder::Holder;
use crate::core::holder::signer::Signer;
use crate::core::lock;
use crate::core::types::{Lane, Platform};

/// The largest call that carries a message of a generation, bytes.
const GENERATE_BYTES: usize = message::MESSAGE_BYTES + 8;
/// The largest call that carries a subshare of a redistribution, bytes.
const SUBSHARE_BYTES: usize = vote::MESSAGE_BYTES + 8;

/// Routes the calls of both lanes.
pub(crate) struct PeerRouter<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    bootstrap: Arc<Bootstrap<P>>,
    lease: Arc<LeaseKeeper<P>>,
    snapshots: Arc<SnapshotTransfer<P>>,
    inbound: Arc<RaftInbound<P>>,
    signer: Arc<Signer<P>>,
    attempts: Arc<Attempts<P>>,
    notary: Arc<Notary<P>>,
    maintenance: Arc<AuditMaintenance<P>>,
    proposals: Arc<Proposals<P>>,
    limiter: Arc<Mutex<RateLimiter>>,
}

impl<P: Platform> PeerRouter<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        holder: &Holder<P>,
        dealing: &Dealing<P>,
        audit: &Audit<P>,
        proposals: &Arc<Proposals<P>>,
        limiter: Arc<Mutex<RateLimiter>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            replica: Arc::clone(&consensus.replica),
            bootstrap: Arc::clone(&consensus.bootstrap),
            lease: Arc::clone(&consensus.lease),
            snapshots: Arc::clone(&consensus.snapshots),
            inbound: Arc::clone(&consensus.inbound),
            signer: Arc::clone(&holder.signer),
            attempts: Arc::clone(&dealing.attempts),
            notary: Arc::clone(&audit.notary),
            maintenance: Arc::clone(&audit.maintenance),
            proposals: Arc::clone(proposals),
            limiter,
        })
    }

    /// A peer opened a stream and says which boot it is, and with what that began.
    ///
    /// # Errors
    /// `quarantined` when its store went back in time.
    pub(crate) async fn greeted(&self, from: NodeId, arrival: Arrival) -> Result<(), Refusal> {
        match PeerBoots::new(self.cx.store.clone()).dialled_us(from, arrival).await {
            Ok(()) => Ok(()),
            Err(BootRefused::Refused(refusal)) => Err(refusal),
            Err(BootRefused::Fault(fault)) => Err(self.cx.fail(&fault)),
        }
    }

    /// Answers a call of a peer; `from` is who the channel says.
    pub(crate) async fn answer_peer(&self, from: NodeId, lane: Lane, call: Vec<u8>) -> Vec<u8> {
        // Whoever passes on what a client did not sign has not looked at it, and no honest leader goes without votes. Checking that costs
        // more than sending it. Other work is refused also to honest coordinators, whom anybody can send a request again.
        let proves_fault = if lane == Lane::Raft { ErrorCode::PeerMisbehaved } else { ErrorCode::BadSignature };
        let fault = |refusal: &Refusal| {
            if refusal.code == proves_fault {
                let _ = lock(&self.limiter).charge((from, lane), self.cx.boot_ms(), limits::PEER_FAULTS);
            }
        };
        match lane {
            Lane::Raft => {
                let answer = self.route_raft(from, &call).await;
                encode(&answer.inspect_err(fault).unwrap_or_else(RaftAnswer::Refused))
            }
            Lane::Work => {
                let answer = self.answer_work(from, &call).await;
                let answer = encode(&answer.inspect_err(fault).unwrap_or_else(WorkAnswer::Refused));
                lock(&self.limiter).spend_answer(from, self.cx.boot_ms(), answer.len());
                answer
            }
        }
    }

    async fn answer_work(&self, from: NodeId, call: &[u8]) -> Result<WorkAnswer, Refusal> {
        let _open = self.cx.counters.answers_open.enter();
        self.peers.check_not_quarantined(from)?;
        let size = call.len();
        let call = decode::<WorkCall>(call)?;
        lock(&self.limiter).spend(from, self.cx.boot_ms(), &call)?;
        match call {
            WorkCall::Status => Ok(WorkAnswer::Status(self.replica.status())),
            WorkCall::NewStore => Ok(WorkAnswer::NewStore(self.bootstrap.new_store()?)),
            WorkCall::Start(certificate) => {
                self.bootstrap.accept_certificate(&certificate).await?;
                Ok(WorkAnswer::Taken)
            }
            WorkCall::StartCertificate => match self.members.start_certificate().or_stop(&self.cx)? {
                Some(certificate) => Ok(WorkAnswer::Start(certificate)),
                None => Err(Refusal::new(ErrorCode::NotFound, "no certificate is known here")),
            },
            WorkCall::Propose(payload) => {
                self.proposals.check(from, &payload).await?;
                let (index, outcome) = self.replica.propose_as_leader(&payload).await?;
                Ok(WorkAnswer::Proposed { index, outcome })
            }
            WorkCall::ReadIndex => Ok(WorkAnswer::ReadIndex(self.replica.read_index().await?)),
            WorkCall::Generate(_) if size > GENERATE_BYTES => {
                Err(Refusal::new(ErrorCode::TooLarge, "a message of a generation is larger than any can be"))
            }
            WorkCall::Generate(message) => {
                self.attempts.deliver(Message::generate(from, message));
                Ok(WorkAnswer::Taken)
            }
            WorkCall::Subshare(_) if size > SUBSHARE_BYTES => {
                Err(Refusal::new(ErrorCode::TooLarge, "a subshare is larger than any can be"))
            }
            WorkCall::Subshare(message) => {
                self.attempts.deliver(Message::subshare(from, message));
                Ok(WorkAnswer::Taken)
            }
            WorkCall::SignRound1(round1) => Ok(WorkAnswer::Commitments(self.signer.sign_round1(from, round1).await?)),
            WorkCall::SignRound2(round2) => Ok(WorkAnswer::Shares(self.signer.sign_round2(from, round2).await?)),
            WorkCall::SignOneRound(one) => Ok(WorkAnswer::Shares(self.signer.sign_one_round(from, one).await?)),
            WorkCall::Lot { key, version, epoch, pairs } => {
                Ok(WorkAnswer::Lot(self.signer.nonce_batch(from, (key, version, epoch), pairs).await?))
            }
            WorkCall::Checkpoint { head, signature } => {
                Ok(WorkAnswer::Checkpoint(self.snapshots.accept_signature(from, &head, signature)?))
            }
            WorkCall::Chain { after } => Ok(WorkAnswer::Chain(self.members.links_after(after)?)),
            // Whoever left, or lost its store, counts for nobody's lease.
            WorkCall::Position(_) if !self.members.is_admitted() => {
                Err(Refusal::new(ErrorCode::Quarantined, "this node takes no part in the cluster"))
            }
            WorkCall::Position(question) => Ok(WorkAnswer::Position(self.lease.answer_position(from, question).await?)),
            WorkCall::Withdrawn(request) => {
                self.lease.withhold(&request)?;
                Ok(WorkAnswer::Taken)
            }
            WorkCall::Cosign(note) => Ok(WorkAnswer::Cosigned(self.notary.cosign(&note).await?.to_string())),
            WorkCall::Records(begin, end) => Ok(WorkAnswer::Records(self.maintenance.records_for(begin, end)?)),
        }
    }

    async fn route_raft(&self, from: NodeId, call: &[u8]) -> Result<RaftAnswer, Refusal> {
        if !self.members.is_admitted() {
            return Err(Refusal::new(ErrorCode::Quarantined, "this store has no start certificate: it takes no part"));
        }
        self.peers.check_not_quarantined(from)?;
        lock(&self.limiter).charge((from, Lane::Raft), self.cx.boot_ms(), limits::PEER_CALLS)?;
        self.inbound.handle(from, call).await
    }
}
