//! Commits the requests that change the replicated state. Clients send them through the gRPC call `Order`.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::certainty::Certainty;
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::fresh::{Placed, Report};
use symbolon_protocol::generate::FaultKind;
use symbolon_protocol::id::{KeyId, KeyVersion, NodeId};
use symbolon_protocol::internal::seats::{gives_seats, needs_whole_roster};
use symbolon_protocol::internal::strict::Vouchers;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{
    Action, AsCommand as _, Command, KeyCommand, Path, RequestBody, SignedRequest, VerifiedRequest,
};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::degraded;
use symbolon_protocol::state::view::{self, KeyView, VersionView};
use symbolon_protocol::table::read;

use super::admission::{Admission, CATCH_UP_TIMEOUT, Freshness, Repeat};
use super::refusals::RefusalMessages;
use crate::core::consensus::barrier::CommitReply;
use crate::core::consensus::raft_state::RequestName;
use crate::core::consensus::records::Records;
use crate::core::consensus::{Barriers, Consensus, Members, Peers, Reconfiguration, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::Store as _;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a client waits for a DKG, retries included, before it is told that the DKG is still running.
const DKG_TIMEOUT: Duration = Duration::from_secs(50);

/// Whether the reply to a command that began a version waits for it. An approver did not request the key, an importer
/// has yet to deal its shares, and an RSA generation takes longer than a request is valid.
fn waits_for_version(command: &Command) -> bool {
    let is_job = matches!(command, Command::Key(KeyCommand::CreateRsa { .. } | KeyCommand::RotateRsa { .. }));
    command.proposal().is_none() && !is_job && !matches!(command, Command::Import(_))
}

/// Proposes requests, and waits until their effects are complete.
pub(crate) struct Committer<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    reconfiguration: Arc<Reconfiguration<P>>,
    barriers: Arc<Barriers<P>>,
    usage: Arc<UsageRecorder<P>>,
    admission: Arc<Admission<P>>,
    messages: Mutex<RefusalMessages>,
}

impl<P: Platform> Committer<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>, admission: &Arc<Admission<P>>) -> Self {
        Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            replica: Arc::clone(&consensus.replica),
            reconfiguration: Arc::clone(&consensus.reconfiguration),
            barriers: Arc::clone(&consensus.barriers),
            usage: Arc::clone(&holder.usage),
            admission: Arc::clone(admission),
            messages: Mutex::default(),
        }
    }

    /// Commits a request. For a new key version, also waits until it is certified or has failed.
    ///
    /// An error carries a [`Certainty`] unless this attempt provably changed nothing.
    pub(crate) async fn submit(&self, request: SignedRequest) -> Result<CommitReply, Refusal> {
        let verified = request.verify_command(&self.cx.cluster)?;
        // What admission checks may have changed since the first attempt, even through the request itself.
        let outcome = match self.admission.recorded_outcome(&verified)? {
            Some(outcome) => self.repeat(&request, &verified, &outcome).await.map(|()| outcome)?,
            None => match self.admit(&request, &verified).await {
                Ok(()) => self.commit(&request, &verified).await.map_err(|refusal| Certainty::Unknown.mark(refusal))?,
                // Catching up may have applied an earlier attempt.
                Err(refusal) => self.admission.recorded_outcome(&verified)?.ok_or(refusal)?,
            },
        };
        if let Outcome::Refused(refusal) = &outcome {
            let refusal = lock(&self.messages).restore(&(verified.body().client, verified.body().request_id), refusal);
            let is_recorded = self.admission.recorded_outcome(&verified)?.is_some();
            return Err(if is_recorded { Certainty::Recorded.mark(refusal) } else { refusal });
        }
        self.complete(&request, verified.body(), outcome).await.map_err(|refusal| match refusal.code {
            ErrorCode::GenerationFailed => Certainty::Recorded.mark(refusal),
            _ => Certainty::Committed.mark(refusal),
        })
    }

    async fn admit(&self, request: &SignedRequest, verified: &VerifiedRequest<Command>) -> Result<(), Refusal> {
        self.admission.admit(request, Path::Ordered, Freshness::Any).await?;
        self.admission.admit_proposal(self.cx.me, request, verified).await?;
        if let Err(refusal) = self.check_roster_reachable(verified.body()) {
            // The node that just went down may have proposed this request.
            self.replica.catch_up(CATCH_UP_TIMEOUT).await;
            if self.admission.recorded_outcome(verified)?.is_none() {
                self.usage.log_refusal(self.cx.me, request, verified, &refusal)?;
            }
            return Err(refusal);
        }
        Ok(())
    }

    async fn commit(&self, request: &SignedRequest, verified: &VerifiedRequest<Command>) -> Result<Outcome, Refusal> {
        if verified.body().action.takes_away() {
            self.barriers.announce(request);
        }
        let (_, reported) = self.replica.propose(&Payload::Request(request.clone()), COMMIT_TIMEOUT).await?;
        self.local_outcome(request, verified, reported).await
    }

    /// Handles a repeated request whose outcome is already recorded.
    ///
    /// Proving the outcome needs the request's log entry. If a snapshot made this node skip that entry, and the client
    /// is still authorised, the request is proposed again.
    async fn repeat(
        &self,
        request: &SignedRequest,
        verified: &VerifiedRequest<Command>,
        outcome: &Outcome,
    ) -> Result<(), Refusal> {
        let repeat =
            self.admission.admit_repeat(request, verified).map_err(|refusal| Certainty::Unknown.mark(refusal))?;
        if repeat == Repeat::MayPropose
            && !matches!(outcome, Outcome::Refused(_))
            && self.placed(request, outcome)?.is_none()
        {
            let _ = self.replica.propose(&Payload::Request(request.clone()), COMMIT_TIMEOUT).await;
        }
        Ok(())
    }

    /// Finds the entry of this node's own log at which a request had this outcome.
    fn placed(&self, request: &SignedRequest, outcome: &Outcome) -> Result<Option<Placed>, Refusal> {
        Records::of(self.cx.store.clone()).placed(request, outcome).or_stop(&self.cx)
    }

    /// Waits for what follows a commit: the certificate, the membership proof and the voters' confirmations.
    async fn complete(
        &self,
        request: &SignedRequest,
        body: &RequestBody<Command>,
        outcome: Outcome,
    ) -> Result<CommitReply, Refusal> {
        let action = &body.action;
        let key = match &outcome {
            Outcome::Generating { key, version } if waits_for_version(action) => {
                Some(self.await_certificate(*key, *version).await?)
            }
            _ => None,
        };
        self.reconfiguration.await_proof(&outcome).await?;
        let entry = self.placed(request, &outcome)?;
        let index = entry.map(|entry| entry.index).or(self.replica.applied_index()).unwrap_or(0);
        let committed = CommitReply { index, outcome, key, barrier: None, vouchers: Vouchers::default() };
        let (report, vouchers) = match entry {
            Some(entry) => self.barriers.confirm(action, entry, &committed).await.or_stop(&self.cx)?,
            None => (Report::unenforced(index), Vouchers::default()),
        };
        if committed.outcome.needs_barrier(action) {
            let enforced = report.enforced.name();
            tracing::info!(request = %body.request_id, index = report.index, enforced, "permission withdrawn");
        }
        Ok(CommitReply { barrier: Some(report), vouchers, ..committed })
    }

    /// Keeps the message of a refusal that was just applied, for its client.
    pub(crate) fn on_refused(&self, request: RequestName, refusal: &Refusal) {
        lock(&self.messages).remember(request, refusal);
    }

    /// Returns a request's outcome according to this node's own state or log, since the leader's report is not trusted.
    /// Otherwise a leader could have every voter give the same false refusal.
    pub(super) async fn local_outcome(
        &self,
        request: &SignedRequest,
        verified: &VerifiedRequest<Command>,
        reported: Outcome,
    ) -> Result<Outcome, Refusal> {
        let wait = async {
            let mut applied = self.replica.watch_applied();
            loop {
                if let Some(outcome) = self.admission.recorded_outcome(verified)? {
                    return Ok(outcome);
                }
                // The state does not record every refusal.
                if matches!(reported, Outcome::Refused(_)) && self.placed(request, &reported)?.is_some() {
                    return Ok(reported.clone());
                }
                applied.changed().await.map_err(|_| self.replica.no_quorum())?;
            }
        };
        P::timeout(COMMIT_TIMEOUT, wait).await.unwrap_or_else(|_| Err(self.replica.no_quorum()))
    }

    /// Refuses a key generation whose roster is not all reachable. A DKG needs every node, and would only time out.
    fn check_roster_reachable(&self, body: &RequestBody<Command>) -> Result<(), Refusal> {
        let Some(Action::CreateKey { plan, .. } | Action::RotateKey { plan, .. }) = body.action.as_action() else {
            return Ok(());
        };
        let absent = degraded::absent(self.cx.cluster_record()?.state_version, body)?.unwrap_or_default();
        let is_down = |node: &NodeId| self.members.key_of(*node).is_some() && !self.peers.is_reachable(*node);
        let down: BTreeSet<NodeId> =
            plan.roster.iter().copied().filter(|node| is_down(node) && !absent.contains(node)).collect();
        if down.is_empty() {
            return Ok(());
        }
        let names: Vec<String> = down.into_iter().map(|node| self.members.name_of(node)).collect();
        let message = format!("nodes of the roster cannot be reached: {}", names.join(", "));
        let refusal = Refusal::new(ErrorCode::RosterUnreachable, message).with("unreachable", Detail::List(names));
        let has_seats = gives_seats(&self.cx.tables(), body, plan).or_stop(&self.cx)?;
        Err(if has_seats { needs_whole_roster(refusal) } else { refusal })
    }

    async fn await_certificate(&self, key: KeyId, version: KeyVersion) -> Result<KeyView, Refusal> {
        let certified = self.cx.watch_key(key, self.replica.watch_applied(), || self.certified(key, version));
        P::timeout(DKG_TIMEOUT, certified).await.map_err(|_| {
            let message = "key generation is still running; `symbolon key show KEY` shows its progress";
            Refusal::new(ErrorCode::DeadlineExceeded, message)
        })?
    }

    fn certified(&self, key: KeyId, version: KeyVersion) -> Result<Option<KeyView>, Refusal> {
        let tables = self.cx.store.view();
        let Some(record) = read(&tables, &schema::key_record(&key)).or_stop(&self.cx)? else { return Ok(None) };
        let view = view::key_view(&tables, record, self.cx.now_ms()).or_stop(&self.cx)?;
        let Some(created) = view.version(version) else { return Ok(None) };
        if created.state == KeyState::Failed {
            return Err(self.dkg_failure(&view, created));
        }
        let Some(certificate) = &created.certificate else { return Ok(None) };
        if view.current < Some(version) {
            let message = format!("version {version} of key `{}` was revoked before it became active", view.name);
            return Err(Refusal::new(ErrorCode::GenerationFailed, message));
        }
        let voters = self.members.voters_of(certificate.activation.head.membership).or_stop(&self.cx)?;
        Ok(voters.is_some_and(|voters| certificate.is_complete(voters.len())).then_some(view))
    }

    fn dkg_failure(&self, key: &KeyView, version: &VersionView) -> Refusal {
        let mut attempts = Vec::new();
        let mut culprits = BTreeSet::new();
        for attempt in &version.attempts {
            let names: Vec<String> = attempt.culprits.iter().map(|node| self.members.name_of(*node)).collect();
            let blamed = if names.is_empty() { "nobody named".to_owned() } else { names.join(", ") };
            attempts.push(format!("{} ({blamed})", attempt.fault.map_or("committed", FaultKind::name)));
            culprits.extend(names);
        }
        let message = format!("generation of key `{}` failed; its attempts: {}", key.name, attempts.join("; "));
        Refusal::new(ErrorCode::GenerationFailed, message).with("culprits", Detail::List(Vec::from_iter(culprits)))
    }
}
