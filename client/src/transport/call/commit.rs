//! Committing a change through the Raft log, and verifying that a majority has applied it (`docs/spec/answers.md`).

use std::time::{Duration, Instant};

use symbolon_protocol::certainty::Certainty;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::fresh::Enforced;
use symbolon_protocol::id::{Digest, KeyId, Name};
use symbolon_protocol::internal::approval::ApprovalCommand;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::Command;
use symbolon_rpc::v1;

use crate::base::error::{Error, UNCONFIRMED, waits};
use crate::transport::barrier::{Enforcement, Shown, unproved};
use crate::transport::call::request::{Prepared, Proposed};
use crate::transport::client::Client;
use crate::transport::link::rpc::Order;
use crate::trust::{PROVES_CHANGES, VerifiedKey, bad, check_reply, read, read_vouchers};

/// The pause before a request is sent again because its withdrawal is not enforced yet.
const ENFORCE_AGAIN: Duration = Duration::from_secs(2);

/// The result of a committed request.
pub(crate) struct Committed {
    pub(crate) index: u64,
    pub(crate) outcome: Outcome,
    pub(crate) key: Option<VerifiedKey>,
    /// The result of the barrier, for a request that withdraws a permission.
    pub(crate) enforcement: Option<Enforcement>,
    /// The result of the barrier, for a request that restricts access. [`Client::commit`] turns it into an error or a
    /// warning.
    pub(crate) restriction: Option<Enforcement>,
    /// Whether a majority of the voters has proved the commit. Below state version 5, a node need not supply that
    /// proof.
    pub(crate) is_proved: bool,
}

/// Whether a reply is accepted only with a proof of its commit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Proof {
    Required,
    /// The cluster may still have nodes that prove only withdrawals.
    Optional,
}

/// # Justifying proposals
impl Client {
    /// Commits a request through the Raft log. `key` is the key that it concerns, and `name` is given if it creates a
    /// version.
    ///
    /// A refused request is repeated at other nodes, which find the same outcome in the log, so only a majority can
    /// refuse. A withdrawal is repeated until it is enforced or the deadline is near.
    ///
    /// # Errors
    /// `approval_needed` if the cluster holds the request until others have approved it: see [`Error::proposal`].
    pub(crate) async fn commit(
        &self,
        prepared: Prepared,
        key: Option<KeyId>,
        name: Option<&Name>,
    ) -> Result<Committed, Error> {
        let proposed = prepared.proposal;
        let committing = Box::pin(self.commit_until_enforced(prepared, key, name));
        // Generating a version is slow even if all voters answer, so that wait is not reported.
        let committed = if name.is_some() { committing.await } else { self.await_voters(committing).await };
        if let Err(waits) = &committed
            && let Some(Proposed::Itself(proposal)) = proposed
            && waits.proposal() == Some(proposal)
            && let Some(text) = self.justification()
            && let Err(failure) = Box::pin(self.justify(proposal, text)).await
        {
            let message = format!("{}; its justification may be missing: {}", waits.message(), failure.message());
            return Err(waits.clone().with_message(message));
        }
        committed
    }

    /// Tells the approvers why this client has made a proposal. A handle from [`Client::with_justification`] does this
    /// automatically.
    ///
    /// # Errors
    /// `permission_denied` if another client made the proposal, `already_exists` if it has a justification,
    /// `wrong_state` if it is too late to add one, `invalid_argument` below state version 5, and the [general
    /// errors](Client#the-error-table) of a change.
    pub async fn justify(&self, proposal: Digest, text: &str) -> Result<(), Error> {
        let prepared = self.prepare(ApprovalCommand::Justify { proposal, text: text.to_owned() })?;
        self.await_voters(Box::pin(self.commit_until_enforced(prepared, None, None))).await.map(drop)
    }

    async fn commit_until_enforced(
        &self,
        prepared: Prepared,
        key: Option<KeyId>,
        name: Option<&Name>,
    ) -> Result<Committed, Error> {
        let started = Instant::now();
        let send = async |client: &Self, proof| {
            let check = |reply| self.check_committed(&prepared, (key, name), proof, reply);
            client
                .call(Order(prepared.call.clone()), check)
                .await
                .map_err(|refusal| Error::from(refusal).of_request(prepared.id))
        };
        let mut proof = if self.trust().demands_proofs() { Proof::Required } else { Proof::Optional };
        let mut committed = send(self, proof).await?;
        if !committed.is_proved {
            let in_doubt = |error: Error| error.of_repetition().of_request(prepared.id);
            if self.state_version_at_least_2().await.map_err(in_doubt)? >= PROVES_CHANGES {
                proof = Proof::Required;
                committed = send(self, proof).await.map_err(in_doubt)?;
            }
        }
        if let Some(waits) = own_proposal(&committed.outcome, prepared.proposal) {
            return Err(Error::from(waits).of_request(prepared.id));
        }
        if !prepared.is_auxiliary {
            self.note_committed(prepared.id);
        }
        // Repeat at a different node each time, in case one falsely claims that the withdrawal is not enforced.
        for next in self.link_order().into_iter().cycle().skip(1) {
            let left = self.deadline().saturating_sub(started.elapsed() + ENFORCE_AGAIN);
            let barrier = committed.enforcement.as_ref().or(committed.restriction.as_ref());
            if left < ENFORCE_AGAIN || !barrier.is_some_and(Enforcement::is_open) {
                break;
            }
            tokio::time::sleep(ENFORCE_AGAIN).await;
            match send(&self.starting_at(next).with_deadline(left), proof).await {
                Ok(again) if again.is_proved || !committed.is_proved => committed = again,
                Ok(_) => {}
                // Reports the commit even if the later wait fails.
                Err(_) => break,
            }
        }
        if let Some(restriction) = &committed.restriction {
            self.check_restriction(restriction).map_err(|refusal| Error::from(refusal).of_request(prepared.id))?;
        }
        Ok(committed)
    }

    /// Fails if a restriction has not passed its barrier, and warns if one Byzantine node could still hide it.
    fn check_restriction(&self, Enforcement { enforced, missing, .. }: &Enforcement) -> Result<(), Refusal> {
        let names = Vec::from_iter(missing.iter().map(|node| self.trust().node_name(*node)));
        let listed = names.join(", ");
        match enforced {
            Enforced::No => {
                let unconfirmed = if names.is_empty() { String::new() } else { format!("; not confirmed by {listed}") };
                let message =
                    format!("the change is committed, but nodes that lack it may still act without it{unconfirmed}");
                return Err(Certainty::Unknown.mark(Refusal::new(ErrorCode::NoQuorum, message)));
            }
            Enforced::Crash if !missing.is_empty() => {
                let message = format!("the change is not confirmed by {listed}, so a malicious node could hide it");
                self.report(&Refusal::new(ErrorCode::NoQuorum, message).with(UNCONFIRMED, Detail::List(names)));
            }
            Enforced::Crash | Enforced::Byzantine => {}
        }
        Ok(())
    }

    fn check_committed(
        &self,
        prepared: &Prepared,
        (key, name): (Option<KeyId>, Option<&Name>),
        proof: Proof,
        reply: v1::OrderReply,
    ) -> Result<Committed, Refusal> {
        let change = prepared.change.as_ref().ok_or_else(|| bad("answers a read as if it were a change"))?;
        let outcome = check_outcome(read("outcome", &reply.outcome)?, key, prepared.proposal)?;
        let vouchers = read_vouchers(&reply.vouchers)?;
        // Links that do not continue the known chain are no sign of misbehaviour. The client then fetches the missing
        // ones, as it does for a reply without links.
        if !reply.links.is_empty() {
            let _ = self.follow_links(read("list of links", &reply.links)?, &vouchers);
        }
        let key = match (name, reply.key) {
            (Some(name), Some(key)) => Some(check_reply(self.trust(), name, key)?),
            _ => None,
        };
        let Shown { is_proved, enforcement, restriction } =
            change.check(self.trust(), (reply.index, &reply.barrier, &vouchers), &outcome, key.as_ref())?;
        match proof {
            _ if is_proved => {}
            Proof::Required if reply.barrier.is_empty() => return Err(bad("reports a change without its proof")),
            Proof::Required => return Err(unproved()),
            // Without a proof, "waiting for approval" is treated as a refusal, which a majority must confirm.
            Proof::Optional => own_proposal(&outcome, prepared.proposal).map_or(Ok(()), Err)?,
        }
        Ok(Committed { index: reply.index, outcome, key, enforcement, restriction, is_proved })
    }

    /// Commits a command that concerns no key, and returns the digest of its request.
    pub(crate) async fn commit_command(&self, command: impl Into<Command>) -> Result<Digest, Error> {
        let prepared = self.prepare(command)?;
        let digest = prepared.digest();
        self.commit(prepared, None, None).await.map(|_| digest)
    }
}

/// The refusal that tells a caller that its request has become a proposal.
pub(crate) fn own_proposal(outcome: &Outcome, proposed: Option<Proposed>) -> Option<Refusal> {
    match outcome {
        Outcome::Waiting { proposal } if proposed == Some(Proposed::Itself(*proposal)) => {
            Some(Certainty::Recorded.mark(waits(*proposal)))
        }
        _ => None,
    }
}

/// Returns the outcome if the request that was sent can have it. A refused outcome becomes the error.
pub(crate) fn check_outcome(
    outcome: Outcome,
    key: Option<KeyId>,
    proposal: Option<Proposed>,
) -> Result<Outcome, Refusal> {
    let found = match &outcome {
        Outcome::Refused(refusal) => return Err(Certainty::Recorded.mark(refusal.clone())),
        Outcome::Waiting { proposal: one } if proposal == Some(Proposed::Itself(*one)) => key,
        Outcome::Waiting { proposal: one } | Outcome::Dropped { proposal: one }
            if proposal == Some(Proposed::Other(*one)) =>
        {
            key
        }
        Outcome::Waiting { .. } | Outcome::Dropped { .. } => {
            return Err(bad("answers with the outcome of another proposal"));
        }
        Outcome::Generating { key, .. }
        | Outcome::Activated { key, .. }
        | Outcome::KeyChanged { key, .. }
        | Outcome::Redistributing { key, .. }
        | Outcome::Attested { key, .. }
        | Outcome::CeremonyClosed { key, .. }
        | Outcome::Scheduled { key, .. }
        | Outcome::Allowed { key, .. }
        | Outcome::PolicyChanged { key } => Some(*key),
        _ => None,
    };
    if found == key { Ok(outcome) } else { Err(bad("answers with the outcome of another request")) }
}
