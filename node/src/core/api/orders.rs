//! Requests that change the replicated state.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::generate::FaultKind;
use symbolon_protocol::id::{KeyId, KeyVersion, NodeId};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, Path, SignedRequest, VerifiedRequest};
use symbolon_protocol::state::view;
use symbolon_protocol::state::view::KeyView;

use super::admission::Admission;
use super::refusals::RefusalMessages;
use crate::core::consensus::Consensus;
use crate::core::consensus::barrier::{Barriers, Ordered};
use crate::core::consensus::members::Members;
use crate::core::consensus::peers::Peers;
use crate::core::consensus::raft_state::RequestName;
use crate::core::consensus::reconfiguration::Reconfiguration;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::lock;
use crate::core::types::Platform;

/// How long an ordered request may take to be ordered.
const ORDER: Duration = Duration::from_secs(4);
/// How long a generation may take, all attempts together, before the client is told that it still runs.
const GENERATION: Duration = Duration::from_secs(50);

/// Proposes requests, and waits until their effects are complete.
pub(crate) struct Orders<P: Platform> {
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

impl<P: Platform> Orders<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>, admission: &Arc<Admission<P>>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            replica: Arc::clone(&consensus.replica),
            reconfiguration: Arc::clone(&consensus.reconfiguration),
            barriers: Arc::clone(&consensus.barriers),
            usage: Arc::clone(&holder.usage),
            admission: Arc::clone(admission),
            messages: Mutex::default(),
        })
    }

    /// Has a request ordered; for a new key version waits until it is certified or failed.
    ///
    /// # Errors
    /// The refusal of this node or, in the outcome, of the cluster.
    pub(crate) async fn submit(&self, request: SignedRequest) -> Result<Ordered, Refusal> {
        let (verified, _) = self.admission.admit(&request, Path::Ordered).await?;
        self.admission.check_orderable(self.cx.me, &request, &verified).await?;
        if let Err(refusal) = self.check_roster_reachable(&verified.body().action) {
            self.usage.log_refusal(self.cx.me, &request, &verified, &refusal)?;
            return Err(refusal);
        }
        if verified.body().action.takes_away() {
            self.barriers.announce(&request);
        }
        let payload = Payload::Request(request);
        let (index, told) = self.replica.propose(&payload, ORDER).await?;
        let outcome = self.own_outcome(&verified, told).await?;
        let key = match &outcome {
            Outcome::Refused(refusal) => return Err(lock(&self.messages).of(&name_of(&verified), refusal)),
            // Who approved it did not ask for it, and does not wait for it.
            Outcome::Generating { key, version } if verified.body().action.proposal().is_none() => {
                Some(self.await_certificate(*key, *version).await?)
            }
            _ => None,
        };
        self.reconfiguration.await_proof(&outcome).await?;
        let takes_away = outcome.takes_away(&verified.body().action);
        let ordered = Ordered { index, outcome, key, barrier: None };
        if takes_away { self.barriers.enforce(&verified, ordered).await } else { Ok(ordered) }
    }

    /// What became of a request by this node's own state: a leader's word is not passed on as its own. A refusal that was not
    /// recorded withholds, and that a leader can do anyway.
    async fn own_outcome(&self, request: &VerifiedRequest, told: Outcome) -> Result<Outcome, Refusal> {
        let wait = async {
            let mut applied = self.replica.watch_applied();
            loop {
                if let Some(outcome) = self.admission.recorded(request)? {
                    return Ok(outcome);
                }
                if matches!(told, Outcome::Refused(_)) {
                    return Ok(told.clone());
                }
                if applied.changed().await.is_err() {
                    return Err(self.replica.no_quorum());
                }
            }
        };
        P::timeout(ORDER, wait).await.unwrap_or_else(|_| Err(self.replica.no_quorum()))
    }

    /// Looks at a key, and again whenever the tables say something else of it, until that is what was waited for.
    pub(super) async fn watch_key<R>(
        &self,
        key: KeyId,
        look: impl Fn() -> Result<Option<R>, Refusal> + Send,
    ) -> Result<R, Refusal> {
        let mut applied = self.replica.watch_applied();
        loop {
            let seen = self.cx.generation.of(Some(key));
            if let Some(found) = look()? {
                return Ok(found);
            }
            while self.cx.generation.of(Some(key)) == seen {
                if applied.changed().await.is_err() {
                    return Err(Refusal::new(ErrorCode::Unreachable, "the node stops"));
                }
            }
        }
    }

    /// A generation needs all of its roster: better refused now than failed in a minute.
    fn check_roster_reachable(&self, action: &Action) -> Result<(), Refusal> {
        let (Action::CreateKey { plan, .. } | Action::RotateKey { plan, .. }) = action else { return Ok(()) };
        let down: BTreeSet<NodeId> = plan
            .roster
            .iter()
            .copied()
            .filter(|node| self.members.key_of(*node).is_some() && !self.peers.is_reachable(*node))
            .collect();
        if down.is_empty() {
            return Ok(());
        }
        let names: Vec<String> = down.into_iter().map(|node| self.members.name_of(node)).collect();
        let message = format!("nodes of the roster cannot be reached: {}", names.join(", "));
        Err(Refusal::new(ErrorCode::RosterUnreachable, message).with("unreachable", Detail::List(names)))
    }

    /// Waits for a version to be certified.
    async fn await_certificate(&self, key: KeyId, version: KeyVersion) -> Result<KeyView, Refusal> {
        match P::timeout(GENERATION, self.watch_key(key, || self.certified(key, version))).await {
            Ok(result) => result,
            Err(_) => {
                let message = "the generation still runs; `symbolon key show KEY` tells how far it is";
                Err(Refusal::new(ErrorCode::DeadlineExceeded, message))
            }
        }
    }

    fn certified(&self, key: KeyId, version: KeyVersion) -> Result<Option<KeyView>, Refusal> {
        let tables = self.cx.tables();
        let record = self.cx.key_record(&key).or_stop(&self.cx)?;
        let Some(record) = record else { return Ok(None) };
        let view = view::key_view(&tables, record, self.cx.now_ms()).or_stop(&self.cx)?;
        let Some(made) = view.version(version) else { return Ok(None) };
        if made.state == KeyState::Failed {
            return Err(self.generation_failed(&view, made));
        }
        let complete = match &made.certificate {
            Some(certificate) => {
                let voters = self.members.voters_of(certificate.activation.head.membership).or_stop(&self.cx)?;
                voters.is_some_and(|voters| certificate.is_complete(voters.len()))
            }
            None => false,
        };
        Ok(complete.then_some(view))
    }

    fn generation_failed(&self, key: &KeyView, version: &view::VersionView) -> Refusal {
        let attempts: Vec<String> = version
            .attempts
            .iter()
            .map(|attempt| {
                let who: Vec<String> = attempt.culprits.iter().map(|node| self.members.name_of(*node)).collect();
                let who = if who.is_empty() { "nobody named".to_owned() } else { who.join(", ") };
                format!("{} ({who})", attempt.fault.map_or("committed", FaultKind::name))
            })
            .collect();
        let message = format!(
            "generation of key `{}` failed after {} attempts: {}",
            key.name,
            attempts.len(),
            attempts.join("; ")
        );
        let culprits: BTreeSet<String> =
            version.attempts.iter().flat_map(|a| &a.culprits).map(|node| self.members.name_of(*node)).collect();
        Refusal::new(ErrorCode::GenerationFailed, message)
            .with("culprits", Detail::List(culprits.into_iter().collect()))
    }

    /// Keeps the message of a refusal that was just applied, for its client.
    pub(crate) fn on_refused(&self, request: RequestName, refusal: &Refusal) {
        lock(&self.messages).note(request, refusal);
    }
}

fn name_of(request: &VerifiedRequest) -> RequestName {
    (request.body().client, request.body().request_id)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
