//! Sending a change through the log, and checking that a majority has applied it (`docs/spec/answers.md`).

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
use crate::trust::{PROVES_CHANGES, VerifiedKey, bad, check_reply, read};

/// Pause before a request is sent again because a right is not gone yet.
const ENFORCE_AGAIN: Duration = Duration::from_secs(2);

/// What became of an ordered request.
pub(crate) struct Ordered {
    pub(crate) index: u64,
    pub(crate) outcome: Outcome,
    pub(crate) key: Option<VerifiedKey>,
    /// For a request that takes a right away.
    pub(crate) enforcement: Option<Enforcement>,
    /// For a request that restricts. [`Client::order`] acts on it.
    pub(crate) restriction: Option<Enforcement>,
    /// Whether a majority has proved it. Below state version 5 a node need not show that.
    pub(crate) is_proved: bool,
}

/// What a reply must show to be accepted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Proof {
    Required,
    /// The cluster may still have nodes that prove only withdrawals.
    Optional,
}

/// # Justifying proposals
impl Client {
    /// Sends an ordered request. `key` is the one that it is about; `name` is given when it makes a version.
    ///
    /// What the cluster refused is asked for again at other nodes, which find the same outcome in the log: only a majority can
    /// refuse. What takes a right away is sent again, as long as there is time, while the right is not gone yet.
    ///
    /// # Errors
    /// `approval_needed` when the cluster keeps the request until others have approved it: [`Error::proposal`].
    pub(crate) async fn order(
        &self,
        prepared: Prepared,
        key: Option<KeyId>,
        name: Option<&Name>,
    ) -> Result<Ordered, Error> {
        let proposed = prepared.proposal;
        let ordering = Box::pin(self.order_until_enforced(prepared, key, name));
        // Generating a version takes long with all voters too.
        let ordered = if name.is_some() { ordering.await } else { self.await_voters(ordering).await };
        if let Err(waits) = &ordered
            && let Some(Proposed::Itself(proposal)) = proposed
            && waits.proposal() == Some(proposal)
            && let Some(text) = self.justification()
            && let Err(failure) = Box::pin(self.justify(proposal, text)).await
        {
            let message = format!("{}; its justification may be missing: {}", waits.message(), failure.message());
            return Err(waits.clone().with_message(message));
        }
        ordered
    }

    /// Tells the approvers why this client has made a proposal. [`Client::with_justification`] does that unasked.
    ///
    /// # Errors
    /// `permission_denied` when another client asked, `already_exists` if the proposal has a justification, `wrong_state` when it is
    /// too late, `invalid_argument` below state version 5, and what the table has for ordered requests.
    pub async fn justify(&self, proposal: Digest, text: &str) -> Result<(), Error> {
        let prepared = self.prepare(ApprovalCommand::Justify { proposal, text: text.to_owned() })?;
        self.await_voters(Box::pin(self.order_until_enforced(prepared, None, None))).await.map(drop)
    }

    async fn order_until_enforced(
        &self,
        prepared: Prepared,
        key: Option<KeyId>,
        name: Option<&Name>,
    ) -> Result<Ordered, Error> {
        let started = Instant::now();
        let send = async |client: &Self, proof| {
            let check = |reply| self.check_ordered(&prepared, (key, name), proof, reply);
            client
                .call(Order(prepared.call.clone()), check)
                .await
                .map_err(|refusal| Error::from(refusal).of_request(prepared.id))
        };
        let mut proof = if self.trust().demands_proofs() { Proof::Required } else { Proof::Optional };
        let mut ordered = send(self, proof).await?;
        if !ordered.is_proved {
            let in_doubt = |error: Error| error.of_repetition().of_request(prepared.id);
            if self.state_version_at_least_2().await.map_err(in_doubt)? >= PROVES_CHANGES {
                proof = Proof::Required;
                ordered = send(self, proof).await.map_err(in_doubt)?;
            }
        }
        if let Some(waits) = own_proposal(&ordered.outcome, prepared.proposal) {
            return Err(Error::from(waits).of_request(prepared.id));
        }
        if !prepared.is_auxiliary {
            self.note_committed(prepared.id);
        }
        // Each time at the next node, in case one only claims that.
        for next in self.link_order().into_iter().cycle().skip(1) {
            let left = self.deadline().saturating_sub(started.elapsed() + ENFORCE_AGAIN);
            let barrier = ordered.enforcement.as_ref().or(ordered.restriction.as_ref());
            if left < ENFORCE_AGAIN || !barrier.is_some_and(Enforcement::is_open) {
                break;
            }
            tokio::time::sleep(ENFORCE_AGAIN).await;
            match send(&self.starting_at(next).with_deadline(left), proof).await {
                Ok(again) if again.is_proved || !ordered.is_proved => ordered = again,
                Ok(_) => {}
                // Reports the commit even if the later wait fails.
                Err(_) => break,
            }
        }
        if let Some(restriction) = &ordered.restriction {
            self.judge_restriction(restriction).map_err(|refusal| Error::from(refusal).of_request(prepared.id))?;
        }
        Ok(ordered)
    }

    /// Fails if a restriction has not passed its barrier, and warns if one node could still hide it.
    fn judge_restriction(&self, Enforcement { enforced, missing, .. }: &Enforcement) -> Result<(), Refusal> {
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

    fn check_ordered(
        &self,
        prepared: &Prepared,
        (key, name): (Option<KeyId>, Option<&Name>),
        proof: Proof,
        reply: v1::OrderReply,
    ) -> Result<Ordered, Refusal> {
        let change = prepared.change.as_ref().ok_or_else(|| bad("answers a read as if it were a change"))?;
        let outcome = check_outcome(read("outcome", &reply.outcome)?, key, prepared.proposal)?;
        // Links that do not continue the known chain are no lie: the client then asks for the rest, as it does without any.
        if !reply.links.is_empty()
            && self.trust().follow(read("list of links", &reply.links)?).is_ok_and(|taken| taken > 0)
        {
            self.update_links();
        }
        let key = match (name, reply.key) {
            (Some(name), Some(key)) => Some(check_reply(self.trust(), name, key)?),
            _ => None,
        };
        let Shown { is_proved, enforcement, restriction } =
            change.check(self.trust(), (reply.index, &reply.barrier), &outcome, key.as_ref())?;
        match proof {
            _ if is_proved => {}
            Proof::Required if reply.barrier.is_empty() => return Err(bad("reports a change without its proof")),
            Proof::Required => return Err(unproved()),
            // Unproved, it is a refusal like any other.
            Proof::Optional => own_proposal(&outcome, prepared.proposal).map_or(Ok(()), Err)?,
        }
        Ok(Ordered { index: reply.index, outcome, key, enforcement, restriction, is_proved })
    }

    /// Orders a command that is about no key, and returns the digest of its request.
    pub(crate) async fn order_command(&self, command: impl Into<Command>) -> Result<Digest, Error> {
        let prepared = self.prepare(command)?;
        let digest = prepared.digest();
        self.order(prepared, None, None).await.map(|_| digest)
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

/// An outcome that the request which was sent can have, and not a refusal.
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
