//! What the leader accepts from peers. Entries are permanent, so whatever `apply` would refuse is kept out of the log.

use std::sync::{Arc, Mutex};

use symbolon_protocol::entry::{Erasure, Need, Payload, Support, Witness};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::generate::Vote;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::membership::Endorsement;
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::records::OperationRecord;
use symbolon_protocol::state::{SupportRecord, links, operation_id};
use symbolon_protocol::table::read;
use symbolon_protocol::{limits, state};

use super::admission::Admission;
use super::rate_limit::RateLimiter;
use crate::core::consensus::Consensus;
use crate::core::consensus::boots::PeerBoots;
use crate::core::consensus::lease::LeaseKeeper;
use crate::core::consensus::members::Members;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{Lane, Platform};

/// Validates and orders the proposals of peers.
pub(crate) struct Proposals<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    admission: Arc<Admission<P>>,
    limiter: Arc<Mutex<RateLimiter>>,
}

impl<P: Platform> Proposals<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        admission: &Arc<Admission<P>>,
        limiter: &Arc<Mutex<RateLimiter>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            replica: Arc::clone(&consensus.replica),
            lease: Arc::clone(&consensus.lease),
            admission: Arc::clone(admission),
            limiter: Arc::clone(limiter),
        })
    }

    /// What a peer may have ordered through this leader: nothing that `apply` would refuse at first sight, so that nobody fills the log.
    pub(super) async fn check(&self, from: NodeId, payload: &Payload) -> Result<(), Refusal> {
        match payload {
            Payload::Request(request) => {
                let verified = request.verify(&self.cx.cluster)?;
                verified.check_time(self.cx.now_ms())?;
                // Every one gets a place in the log. A barrier needs another entry now and then, and nobody needs many.
                if self.admission.recorded(&verified)?.is_some() {
                    lock(&self.limiter).charge((from, Lane::Work), self.cx.boot_ms(), limits::PEER_REPEATS)?;
                }
                self.admission.check_orderable(from, request, &verified).await
            }
            Payload::Start(certificate) => Ok(certificate.check(&self.cx.genesis)?),
            Payload::Tick => Err(Refusal::new(ErrorCode::PermissionDenied, "only a leader orders a tick")),
            Payload::Generate(vote) => self.check_vote(vote),
            Payload::Endorse(endorsement) => self.check_endorsement(endorsement),
            // Old words of others must not come again as if they were new.
            Payload::Witness(Witness { node, .. })
            | Payload::Erased(Erasure { node, .. })
            | Payload::Need(Need { node, .. })
                if *node != from =>
            {
                Err(Refusal::new(
                    ErrorCode::PermissionDenied,
                    "a node says for itself what it activated, erased and lacks",
                ))
            }
            Payload::Deal(_)
            | Payload::Refresh { .. }
            | Payload::Rotate { .. }
            | Payload::Scheduled { .. }
            | Payload::Serials(_)
            | Payload::Witness(_)
            | Payload::Expire { .. }
            | Payload::Erased(_)
            | Payload::Need(_)
            | Payload::Anchor(_) => self.replica.dry_run(payload),
            Payload::Supports(support) => {
                self.check_support(support)?;
                self.replica.dry_run(payload)
            }
        }
    }

    /// A member says once in each of its boots which rules it knows. This node has met that boot: else a liar could have any number.
    fn check_support(&self, support: &Support) -> Result<(), Refusal> {
        let said = state::support_of(&self.cx.tables(), support.node).or_stop(&self.cx)?;
        let met = PeerBoots::new(self.cx.store.clone()).highest(support.node).or_stop(&self.cx)?;
        let is_new = said != Some(SupportRecord { boot: support.boot, highest: support.highest });
        if is_new && met == Some(support.boot) {
            return Ok(());
        }
        Err(Refusal::new(
            ErrorCode::WrongState,
            "a word on known rules that was said before, or of a boot that nobody met",
        ))
    }

    fn check_vote(&self, vote: &Vote) -> Result<(), Refusal> {
        let operation = match vote {
            Vote::Ready { core, .. } => operation_id(&core.key, core.version),
            Vote::Fault { operation, .. } => *operation,
        };
        let running: Option<OperationRecord> =
            read(&self.cx.tables(), &replicated::operation(&operation)).or_stop(&self.cx)?;
        match running {
            Some(running) if running.ready.get(&vote.node()).is_some_and(|said| said.is_of(vote)) => {
                Err(Refusal::new(ErrorCode::WrongState, "a vote that the log has"))
            }
            Some(running) => vote.verify(&running.ceremony, |node| self.members.key_of(node)),
            None => Err(Refusal::new(ErrorCode::WrongState, "a vote for an attempt that does not run")),
        }
    }

    /// Whether an endorsement is one that a node owes, before it fills the log.
    fn check_endorsement(&self, endorsement: &Endorsement) -> Result<(), Refusal> {
        if self.lease.equivocators().contains(&endorsement.node) {
            let message = format!("node {} signed two histories: its word proves no change", endorsement.node);
            return Err(Refusal::new(ErrorCode::PeerMisbehaved, message));
        }
        let owed = links::owed_endorsements(&self.cx.tables(), endorsement.node).or_stop(&self.cx)?;
        if owed.iter().any(|(version, _)| *version == endorsement.version) {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::WrongState, "an endorsement that nobody waits for"))
    }
}
