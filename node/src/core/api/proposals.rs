//! Validation of peers' proposals. Entries are permanent, so whatever `apply` would refuse is kept out of the log.

use std::sync::{Arc, Mutex};

use symbolon_protocol::entry::{Erasure, Need, Payload, Support, Witness};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::generate::Vote;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use symbolon_protocol::membership::Endorsement;
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::records::OperationRecord;
use symbolon_protocol::state::{SupportRecord, links, operation_id, support_of};
use symbolon_protocol::table::read;

use super::admission::Admission;
use super::rate_limit::RateLimiter;
use crate::core::consensus::boots::PeerBoots;
use crate::core::consensus::{Consensus, LeaseKeeper, Members, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{Lane, Platform};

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
        admission: Arc<Admission<P>>,
        limiter: Arc<Mutex<RateLimiter>>,
    ) -> Self {
        let Consensus { cx, members, replica, lease, .. } = consensus.clone();
        Self { cx, members, replica, lease, admission, limiter }
    }

    pub(super) async fn check(&self, from: NodeId, payload: &Payload) -> Result<(), Refusal> {
        match payload {
            Payload::Request(request) => {
                let verified = request.verify_command(&self.cx.cluster)?;
                self.cx.check_time(&verified)?;
                // A repeated request still takes a log entry. A barrier needs one occasionally; nobody needs many.
                if self.admission.recorded_outcome(&verified)?.is_some() {
                    lock(&self.limiter).charge((from, Lane::Work), self.cx.boot_ms(), limits::PEER_REPEATS)?;
                }
                self.admission.admit_proposal(from, request, &verified).await
            }
            Payload::Start(certificate) => Ok(certificate.check(&self.cx.genesis)?),
            Payload::Tick => Err(Refusal::new(ErrorCode::PermissionDenied, "only the leader may propose a tick")),
            Payload::Generate(vote) => self.check_vote(vote),
            Payload::Endorse(endorsement) => self.check_endorsement(endorsement),
            // Otherwise a peer could replay another node's old reports.
            Payload::Witness(Witness { node, .. })
            | Payload::Erased(Erasure { node, .. })
            | Payload::Need(Need { node, .. })
                if *node != from =>
            {
                let message = "a node may report only its own activations, erasures and missing shares";
                Err(Refusal::new(ErrorCode::PermissionDenied, message))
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
            Payload::Supports(support) => self.check_support(support).and_then(|()| self.replica.dry_run(payload)),
        }
    }

    /// Checks a member's announcement of its supported state version, which it makes once per boot. The boot must be
    /// one that this node has seen, or a faulty member could invent any number of them.
    fn check_support(&self, support: &Support) -> Result<(), Refusal> {
        let stored = support_of(&self.cx.tables(), support.node).or_stop(&self.cx)?;
        let seen = PeerBoots::new(self.cx.store.clone()).highest(support.node).or_stop(&self.cx)?;
        let is_new = stored != Some(SupportRecord { boot: support.boot, highest: support.highest });
        if is_new && seen == Some(support.boot) {
            return Ok(());
        }
        let message = "the announced state version is already recorded, or is not from the member's latest boot";
        Err(Refusal::new(ErrorCode::WrongState, message))
    }

    fn check_vote(&self, vote: &Vote) -> Result<(), Refusal> {
        let operation = match vote {
            Vote::Ready { core, .. } => operation_id(&core.key, core.version),
            Vote::Fault { operation, .. } => *operation,
        };
        match read::<OperationRecord>(&self.cx.tables(), &replicated::operation(&operation)).or_stop(&self.cx)? {
            Some(running) if running.ready.get(&vote.node()).is_some_and(|stored| stored.is_of(vote)) => {
                Err(Refusal::new(ErrorCode::WrongState, "this vote is already in the log"))
            }
            Some(running) => vote.verify(&running.ceremony, |node| self.members.key_of(node)),
            None => Err(Refusal::new(ErrorCode::WrongState, "the vote is for an attempt that is not running")),
        }
    }

    /// Accepts only an outstanding endorsement from a node that has not equivocated.
    fn check_endorsement(&self, endorsement: &Endorsement) -> Result<(), Refusal> {
        if self.lease.equivocators().contains(&endorsement.node) {
            let message = format!(
                "node {} equivocated (it signed two histories that conflict), so it cannot endorse a membership change",
                endorsement.node
            );
            return Err(Refusal::new(ErrorCode::PeerMisbehaved, message));
        }
        let owed = links::owed_endorsements(&self.cx.tables(), endorsement.node).or_stop(&self.cx)?;
        if owed.iter().any(|(version, _)| *version == endorsement.version) {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::WrongState, "no membership change is waiting for this endorsement"))
    }
}
