//! Calls from peers: rate limiting, and routing to the component that answers.

use std::sync::{Arc, Mutex};

use symbolon_protocol::dealing::Message;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::generate::message;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::envelope::HolderAnswer;
use symbolon_protocol::internal::strict::{Vouchers, signatures_of_call, wrap};
use symbolon_protocol::limits;
use symbolon_protocol::peer::{CapacityAnswer, EvaluateAnswer, PeerCall, RaftAnswer, WorkAnswer, WorkCall};
use symbolon_protocol::redistribute::vote;
use symbolon_protocol::wire::{decode, encode};

use super::admission::{Admission, CATCH_UP_TIMEOUT};
use super::proposals::Proposals;
use super::rate_limit::RateLimiter;
use crate::core::audit::{Audit, AuditMaintenance, Notary};
use crate::core::consensus::boots::{Arrival, BootRefused, PeerBoots};
use crate::core::consensus::{
    Bootstrap, Consensus, LeaseKeeper, Members, Peers, RaftInbound, Replica, SnapshotTransfer,
};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::dealing::Dealing;
use crate::core::dealing::attempts::Attempts;
use crate::core::holder::Holder;
use crate::core::holder::evaluation::Evaluations;
use crate::core::holder::multiparty::MultipartySigner;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::holder::signer::Signer;
use crate::core::lock;
use crate::core::types::{Lane, Platform};

const MAX_DKG_CALL_BYTES: usize = message::MESSAGE_BYTES + 8;
const MAX_SUBSHARE_CALL_BYTES: usize = vote::LARGEST_MESSAGE_BYTES + 8;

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
    usage: Arc<UsageRecorder<P>>,
    evaluations: Arc<Evaluations<P>>,
    multiparty: Arc<MultipartySigner<P>>,
    attempts: Arc<Attempts<P>>,
    notary: Arc<Notary<P>>,
    maintenance: Arc<AuditMaintenance<P>>,
    proposals: Proposals<P>,
    limiter: Arc<Mutex<RateLimiter>>,
}

impl<P: Platform> PeerRouter<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        holder: &Holder<P>,
        dealing: &Dealing<P>,
        audit: &Audit<P>,
        admission: &Arc<Admission<P>>,
    ) -> Self {
        let limiter = Arc::default();
        Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            replica: Arc::clone(&consensus.replica),
            bootstrap: Arc::clone(&consensus.bootstrap),
            lease: Arc::clone(&consensus.lease),
            snapshots: Arc::clone(&consensus.snapshots),
            inbound: Arc::clone(&consensus.inbound),
            signer: Arc::clone(&holder.signer),
            usage: Arc::clone(&holder.usage),
            evaluations: Arc::clone(&holder.evaluations),
            multiparty: Arc::clone(&holder.multiparty),
            attempts: Arc::clone(&dealing.attempts),
            notary: Arc::clone(&audit.notary),
            maintenance: Arc::clone(&audit.maintenance),
            proposals: Proposals::new(consensus, Arc::clone(admission), Arc::clone(&limiter)),
            limiter,
        }
    }

    pub(crate) async fn greeted(&self, from: NodeId, arrival: Arrival) -> Result<(), Refusal> {
        let boots = PeerBoots::new(self.cx.store.clone());
        boots.readmit(from, arrival, self.replica.catch_up(CATCH_UP_TIMEOUT)).await.or_stop(&self.cx)?;
        match boots.dialled_us(from, arrival).await {
            Ok(()) => {
                self.peers.sightings.accepted(from, arrival.boot.counter, self.cx.boot_ms());
                Ok(())
            }
            Err(BootRefused::Refused(refusal)) => {
                // A quarantined peer's refused boots are not noted: it would look duplicated even after its
                // readmission.
                if boots.quarantined(&[from]).or_stop(&self.cx)?.is_empty() {
                    self.peers.sightings.refused(from, self.cx.boot_ms());
                }
                Err(refusal)
            }
            Err(BootRefused::Fault(fault)) => Err(self.cx.fail(&fault)),
        }
    }

    /// Answers a peer's call on either lane. `from` was authenticated by the transport.
    pub(crate) async fn answer_peer(&self, from: NodeId, lane: Lane, call: Vec<u8>) -> Vec<u8> {
        // Calls that prove the peer faulty are charged extra, as they cost more to check than to send: an honest
        // peer forwards no badly signed request, and an honest leader has its votes. Other refusals prove nothing,
        // since anyone can replay a request to an honest coordinator.
        let proves_fault = if lane == Lane::Raft { ErrorCode::PeerMisbehaved } else { ErrorCode::BadSignature };
        let penalise = |refusal: &Refusal| {
            if refusal.code == proves_fault {
                let _ = lock(&self.limiter).charge((from, lane), self.cx.boot_ms(), limits::PEER_FAULTS);
            }
        };
        match lane {
            Lane::Raft => {
                let answer = self.answer_raft(from, &call).await.inspect_err(penalise);
                answer.unwrap_or_else(|refusal| encode(&RaftAnswer::Refused(refusal)))
            }
            Lane::Work => {
                let answer = self.answer_call(from, &call).await.inspect_err(penalise);
                let answer = answer.unwrap_or_else(|refusal| encode(&WorkAnswer::Refused(refusal)));
                lock(&self.limiter).charge_answer(from, self.cx.boot_ms(), answer.len());
                answer
            }
        }
    }

    /// The encoded answer to a call on the Raft stream.
    async fn answer_raft(&self, from: NodeId, call: &[u8]) -> Result<Vec<u8>, Refusal> {
        if !self.members.is_admitted() {
            return Err(Refusal::new(
                ErrorCode::Quarantined,
                "this store has no start certificate: it does not take part in Raft",
            ));
        }
        self.peers.check_not_rolled_back(from)?;
        lock(&self.limiter).charge((from, Lane::Raft), self.cx.boot_ms(), limits::PEER_CALLS)?;
        let answer = self.inbound.handle(from, call).await?;
        let vouchers = match &answer {
            RaftAnswer::Granted(_, grant) => self.cx.vouchers.vouch_for_ballot(grant)?,
            RaftAnswer::Raft(_) | RaftAnswer::Taken | RaftAnswer::Refused(_) => Vouchers::default(),
        };
        Ok(wrap(encode(&answer), &vouchers))
    }

    /// The encoded answer to a call on the work stream.
    async fn answer_call(&self, from: NodeId, call: &[u8]) -> Result<Vec<u8>, Refusal> {
        let _open = self.cx.counters.answers_open.enter();
        self.peers.check_not_rolled_back(from)?;
        if PeerCall::is_holder_call(call) {
            self.replica.check_not_far_behind()?;
        }
        let charge = |per_second| lock(&self.limiter).charge((from, Lane::Work), self.cx.boot_ms(), per_second);
        let (bytes, offered) = self.cx.vouchers.unwrap(call)?;
        let call = decode::<PeerCall>(bytes)?;
        let _vouchers = self.accept_vouchers(from, &call, &offered)?;
        match call {
            PeerCall::Work(work) => {
                let answer = self.answer_work(from, work, bytes.len(), &offered).await?;
                Ok(wrap(encode(&answer), &self.vouchers_for(&answer)?))
            }
            PeerCall::Evaluate(call) => {
                charge(limits::PEER_CALLS)?;
                Ok(encode(&EvaluateAnswer::Contribution(Box::pin(self.evaluations.answer(from, call)).await?)))
            }
            PeerCall::Envelope(call) => {
                let requests = u32::try_from(call.calls.len()).unwrap_or(u32::MAX).max(1);
                charge(limits::PEER_CALLS / requests)?;
                let answer = self.evaluations.answer_envelope(from, call).await?;
                Ok(match &answer {
                    HolderAnswer::Decided { reply: Some(reply), .. } => wrap(encode(&answer), &reply.vouchers),
                    HolderAnswer::Decided { .. } | HolderAnswer::Refused(_) => encode(&answer),
                })
            }
            PeerCall::Multiparty(call) => {
                charge(limits::PEER_CALLS)?;
                Ok(encode(&Box::pin(self.multiparty.answer(from, call)).await?))
            }
            PeerCall::Session(message) => {
                charge(limits::PEER_CALLS)?;
                Ok(encode(&self.multiparty.deliver(from, message)?))
            }
            PeerCall::SetUpPair(suite) => {
                charge(limits::PEER_CALLS)?;
                Ok(encode(&self.multiparty.set_up_pair(from, suite)?))
            }
            PeerCall::Capacity => {
                charge(limits::PEER_CALLS)?;
                Ok(encode(&CapacityAnswer::Capacity(self.usage.capacity())))
            }
            PeerCall::TransferLeadership(request) => {
                charge(limits::PEER_CALLS)?;
                Box::pin(self.inbound.transfer_leadership(from, &request.0)).await.map(|()| encode(&WorkAnswer::Taken))
            }
            PeerCall::GenerationRound(message) => {
                charge(limits::PEER_CALLS)?;
                self.attempts.deliver(Message::round(from, message));
                Ok(encode(&WorkAnswer::Taken))
            }
            PeerCall::Tick => {
                charge(limits::PEER_CALLS)?;
                Box::pin(self.evaluations.ticker.propose()).await.map(|()| encode(&WorkAnswer::Taken))
            }
            _ => Err(Refusal::new(ErrorCode::Unsupported, "this node does not answer such a call")),
        }
    }

    /// In a strict cluster, refuses a call unless the signatures that this node would act on have vouchers.
    fn accept_vouchers(&self, from: NodeId, call: &PeerCall, offered: &Vouchers) -> Result<Vouchers, Refusal> {
        if !self.cx.vouchers.is_strict() {
            return Ok(Vouchers::default());
        }
        lock(&self.limiter).charge_vouchers(from, self.cx.boot_ms(), offered.len())?;
        self.cx.vouchers.accept(&signatures_of_call(&self.cx.tables, from, call).or_stop(&self.cx)??, offered)
    }

    /// In a strict cluster, the vouchers for the signatures that the caller will act on or pass on.
    fn vouchers_for(&self, answer: &WorkAnswer) -> Result<Vouchers, Refusal> {
        match answer {
            WorkAnswer::NewStore(own) => self.cx.vouchers.vouch(&own.signature),
            WorkAnswer::Position(own) => self.cx.vouchers.vouch(&own.signature),
            WorkAnswer::Checkpoint(Some(_)) => self.snapshots.own_vouchers(),
            WorkAnswer::Start(_) => self.bootstrap.stored_vouchers(),
            WorkAnswer::Chain(links) => self.cx.link_vouchers(links).or_stop(&self.cx),
            WorkAnswer::Taken
            | WorkAnswer::Refused(_)
            | WorkAnswer::Status(_)
            | WorkAnswer::Proposed { .. }
            | WorkAnswer::ReadIndex(_)
            | WorkAnswer::Commitments(_)
            | WorkAnswer::Shares(_)
            | WorkAnswer::Lot(_)
            | WorkAnswer::Checkpoint(None)
            | WorkAnswer::Cosigned(_)
            | WorkAnswer::Records(_) => Ok(Vouchers::default()),
        }
    }

    async fn answer_work(
        &self,
        from: NodeId,
        call: WorkCall,
        size: usize,
        offered: &Vouchers,
    ) -> Result<WorkAnswer, Refusal> {
        lock(&self.limiter).charge_call(from, self.cx.boot_ms(), &call)?;
        match call {
            WorkCall::Status => self.peers.check_may_poll(from).map(|()| WorkAnswer::Status(self.replica.status())),
            WorkCall::NewStore => Ok(WorkAnswer::NewStore(self.bootstrap.new_store()?)),
            WorkCall::Start(start) => {
                self.bootstrap.accept_certificate(&start, offered).await.map(|_| WorkAnswer::Taken)
            }
            WorkCall::StartCertificate => match self.members.start_certificate().or_stop(&self.cx)? {
                Some(certificate) => Ok(WorkAnswer::Start(certificate)),
                None => Err(Refusal::new(ErrorCode::NotFound, "this node has no start certificate")),
            },
            WorkCall::Propose(payload) => {
                Box::pin(self.proposals.check(from, &payload)).await?;
                let (index, outcome) = Box::pin(self.replica.propose_as_leader(&payload)).await?;
                Ok(WorkAnswer::Proposed { index, outcome })
            }
            WorkCall::ReadIndex => Ok(WorkAnswer::ReadIndex(self.replica.read_index().await?)),
            WorkCall::Generate(_) if size > MAX_DKG_CALL_BYTES => {
                Err(Refusal::new(ErrorCode::TooLarge, "a key generation message exceeds the size limit"))
            }
            WorkCall::Generate(message) => {
                self.attempts.deliver(Message::generate(from, message));
                Ok(WorkAnswer::Taken)
            }
            WorkCall::Subshare(_) if size > MAX_SUBSHARE_CALL_BYTES => {
                Err(Refusal::new(ErrorCode::TooLarge, "a subshare exceeds the size limit"))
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
                Ok(WorkAnswer::Checkpoint(self.snapshots.accept_signature(from, &head, signature, offered)?))
            }
            WorkCall::Chain { after } => Ok(WorkAnswer::Chain(self.members.links_after(after)?)),
            // A node that has left or lost its store must not count towards a lease.
            WorkCall::Position(_) if !self.members.is_admitted() => {
                Err(Refusal::new(ErrorCode::Quarantined, "this node takes no part in the cluster"))
            }
            WorkCall::Position(question) => {
                Ok(WorkAnswer::Position(self.lease.answer_position(from, question, offered).await?))
            }
            WorkCall::Withdrawn(request) => self.lease.withdraw_early(&request).map(|_| WorkAnswer::Taken),
            WorkCall::Cosign(note) => Ok(WorkAnswer::Cosigned(self.notary.cosign(&note).await?.to_string())),
            WorkCall::Records(begin, end) => Ok(WorkAnswer::Records(self.maintenance.records_for(begin, end)?)),
        }
    }
}
