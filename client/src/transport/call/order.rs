//! Sending a change through the log, and checking that the reply is its outcome.

use std::time::{Duration, Instant};

use symbolon_protocol::certainty::Certainty;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, KeyId, Name};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::Command;
use symbolon_rpc::v1;

use crate::base::error::{Error, waits};
use crate::transport::barrier::{Enforcement, Withdrawal};
use crate::transport::call::request::{Prepared, Proposed};
use crate::transport::client::Client;
use crate::transport::link::rpc::Order;
use crate::trust::{VerifiedKey, bad, check_reply, read};

/// Pause before a request is sent again because a right is not gone yet.
const ENFORCE_AGAIN: Duration = Duration::from_secs(2);

/// What became of an ordered request.
pub(crate) struct Ordered {
    pub(crate) index: u64,
    pub(crate) outcome: Outcome,
    pub(crate) key: Option<VerifiedKey>,
    /// For a request that takes a right away.
    pub(crate) enforcement: Option<Enforcement>,
}

impl Client {
    /// Sends an ordered request. `key` is the one that it is about; `name` is given when it makes a version.
    ///
    /// What the cluster refused is asked for again at another node, which finds the same outcome in the log: one node alone
    /// cannot refuse. What takes a right away is sent again, as long as there is time, while the right is not gone yet.
    ///
    /// # Errors
    /// `approval_needed` when the cluster keeps the request until others have approved it: [`Error::proposal`].
    pub(crate) async fn order(
        &self,
        prepared: Prepared,
        key: Option<KeyId>,
        name: Option<&Name>,
    ) -> Result<Ordered, Error> {
        let started = Instant::now();
        let check = |reply: v1::OrderReply| {
            let outcome = check_outcome(read("outcome", &reply.outcome)?, key, prepared.proposal).map_err(recorded)?;
            let key = match (name, reply.key) {
                (Some(name), Some(key)) => Some(check_reply(self.trust(), name, key)?),
                _ => None,
            };
            let report: (u64, &[u8]) = (reply.index, &reply.barrier);
            let check = |withdrawal: &Withdrawal| withdrawal.check(self.trust(), report, &outcome, key.as_ref());
            let withdrawal = prepared.withdrawal.as_ref().filter(|withdrawal| withdrawal.is_due(&outcome));
            let enforcement = withdrawal.map(check).transpose()?;
            Ok(Ordered { index: reply.index, outcome, key, enforcement })
        };
        let first = self.call(Order(prepared.call.clone()), check).await;
        let mut ordered = first.map_err(|refusal| Error::from(refusal).of_request(prepared.id))?;
        if !prepared.is_upload {
            self.note_committed(prepared.id);
        }
        while ordered.enforcement.as_ref().is_some_and(Enforcement::is_open) {
            let left = self.deadline().saturating_sub(started.elapsed() + ENFORCE_AGAIN);
            if left < ENFORCE_AGAIN {
                break;
            }
            tokio::time::sleep(ENFORCE_AGAIN).await;
            match self.with_deadline(left).call(Order(prepared.call.clone()), check).await {
                Ok(again) => ordered = again,
                // That it is ordered is not hidden by what goes wrong afterwards.
                Err(_) => break,
            }
        }
        Ok(ordered)
    }

    /// Orders a command that is about no key, and returns the digest of its request.
    pub(crate) async fn order_command(&self, command: impl Into<Command>) -> Result<Digest, Error> {
        let prepared = self.prepare(command)?;
        let digest = prepared.digest();
        self.order(prepared, None, None).await.map(|_| digest)
    }
}

/// Marks a refusal that a reply gave as the outcome of the request.
fn recorded(refusal: Refusal) -> Refusal {
    if refusal.code == ErrorCode::BadCertificate { refusal } else { Certainty::Recorded.mark(refusal) }
}

/// An outcome of the request that was sent, and not a refusal. That it waits for approvals is one: a second node must say so too, for
/// nothing proves it.
pub(crate) fn check_outcome(
    outcome: Outcome,
    key: Option<KeyId>,
    proposal: Option<Proposed>,
) -> Result<Outcome, Refusal> {
    let found = match &outcome {
        Outcome::Refused(refusal) => return Err(refusal.clone()),
        Outcome::Waiting { proposal: one } if proposal == Some(Proposed::Itself(*one)) => return Err(waits(*one)),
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
