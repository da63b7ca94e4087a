//! One attempt at an RSA signature. The coordinator combines the partial signatures itself, and keeps them across
//! attempts.

use std::collections::BTreeSet;

use futures::StreamExt as _;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::session::{Combined, Partials};
use symbolon_protocol::multiparty::{Answer, Selection, Signers};

use super::{Job, MultipartyCoordinator};
use crate::core::conditions::listed;
use crate::core::holder::multiparty::recent::FAILURE_MS;
use crate::core::holder::multiparty::sessions::WATCH;
use crate::core::holder::serials::Claim;
use crate::core::types::Platform;

impl<P: Platform> MultipartyCoordinator<P> {
    /// The holders whose partial signatures have recently contradicted a valid signature.
    pub(crate) fn rsa_suspects(&self) -> BTreeSet<NodeId> {
        self.suspects.at(self.cx.boot_ms()).into_iter().flatten().collect()
    }

    /// Asks a set of signers for the partial signatures that are missing, until any t of all those received combine.
    pub(super) async fn collect(
        &self,
        job: &Job<'_>,
        signers: &[NodeId],
        claim: &Claim,
        selection: &mut Selection,
        partials: &mut Partials,
    ) -> Result<Option<Combined>, Refusal> {
        // Under a use limit the signers confirm their serials to each other, so all of them take part again.
        let has_session = claim.has_serials();
        let mut awaited = Vec::from_iter(signers.iter().copied().filter(|node| has_session || !partials.has(*node)));
        let timeout = self.cx.round_trips.extend(job.protocol.session_timeout(signers.len()), 1);
        let mut answers = self.ask(job, &awaited, (selection.task(signers, job.messages), claim), timeout);
        let mut is_refused = false;
        while !awaited.is_empty() {
            let lost = || awaited.iter().find(|node| !self.peers.is_reachable(**node)).map(|node| (*node, None));
            let Some((node, answer)) = P::timeout(WATCH, answers.next()).await.unwrap_or_else(|_| lost()) else {
                continue;
            };
            awaited.retain(|other| *other != node);
            match answer {
                Some(Answer::Partials(contribution)) => {
                    selection.contributed(node);
                    let sets = partials.add(node, contribution);
                    if let Some(combined) = self.first_valid(partials, sets).await? {
                        self.note_result(job, &combined);
                        return Ok(Some(combined));
                    }
                }
                // This signer timed out waiting for another, and is not excluded for that.
                Some(Answer::Refused(refusal)) if has_session && refusal.code == ErrorCode::PeerMisbehaved => {}
                Some(Answer::Refused(refusal)) => {
                    selection.exclude(node, Some(refusal));
                    is_refused = true;
                }
                _ => selection.exclude(node, None),
            }
        }
        if signers.iter().all(|node| partials.has(*node)) {
            tracing::warn!(key = %job.core.name, signers = %self.names(signers), "a partial signature is invalid");
        }
        if !is_refused {
            self.failures.insert(signers, self.cx.boot_ms() + FAILURE_MS);
        }
        Ok(None)
    }

    /// Returns the first set of partial signatures that combines to a valid one. Each set is a job of its own, so that
    /// the search ends with the request and other requests get their turns.
    async fn first_valid(&self, partials: &Partials, sets: Vec<Signers>) -> Result<Option<Combined>, Refusal> {
        for set in sets {
            let partials = partials.clone();
            if let Ok(combined) = self.cx.compute_rsa(move || partials.combine(set)).await? {
                return Ok(Some(combined));
            }
        }
        Ok(None)
    }

    fn note_result(&self, job: &Job<'_>, Combined { signers, inconsistent, .. }: &Combined) {
        self.failures.remove(signers);
        for node in inconsistent {
            tracing::warn!(
                key = %job.core.name,
                holder = %self.members.name_of(*node),
                signers = %self.names(signers),
                "a holder's partial signature contradicts those of the signers"
            );
            self.suspects.insert(&[*node], self.cx.boot_ms() + FAILURE_MS);
        }
    }

    fn names(&self, nodes: &[NodeId]) -> String {
        listed(nodes.iter().map(|node| self.members.name_of(*node)))
    }
}
