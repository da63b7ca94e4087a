//! Envelopes at the client service. Each request takes its own permit, and is counted and logged by itself.

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::Digest;
use symbolon_protocol::internal::envelope::{Enclosed, Envelope, EnvelopeAnswer, Offer, Outcome};
use symbolon_protocol::internal::strict::{Vouchers, signatures_of_envelope};
use symbolon_protocol::request::{Command, SignedRequest, VerifiedRequest};
use symbolon_protocol::wire::{Bytes, decode};
use symbolon_rpc::anonymous::Account;
use symbolon_rpc::convert::{from_status, to_status};
use symbolon_rpc::v1::SignReply;
use tonic::Status;

use super::{ClientService, InFlight, bytes_of};
use crate::core::holder::evaluation::envelopes::{Collected, Served};
use crate::core::holder::evaluation::{Delivery, Job};
use crate::core::types::{Environment, NodeTypes, Transport};
use crate::serve::room::ClientPermits;
use crate::store::Store;

/// A request that is being worked on.
struct Admitted<'a> {
    in_flight: InFlight<'a>,
    _share: Option<ClientPermits<'a>>,
    what: &'static str,
    request: SignedRequest,
    known_certificate: Option<Digest>,
}

fn certificate_in(outcome: &Outcome) -> Option<&[u8]> {
    match outcome {
        Outcome::Served { certificate: Bytes(certificate), .. } if !certificate.is_empty() => Some(certificate),
        Outcome::Served { .. } | Outcome::Refused(_) | Outcome::Deferred => None,
    }
}

impl<C: NodeTypes, T: Transport, S: Store, E: Environment> ClientService<C, T, S, E> {
    pub(super) async fn reply_to_envelope(
        &self,
        account: &Account,
        bytes: &[u8],
        offered: &[u8],
    ) -> Result<SignReply, Status> {
        let envelope: Envelope = decode(bytes).map_err(|error| to_status(&error.into()))?;
        envelope.check(&self.core.cluster()).map_err(|refusal| to_status(&refusal))?;
        let signatures = || signatures_of_envelope(&envelope.offer, envelope.requests.iter().map(|one| &one.request));
        let _vouchers = self.accept_vouchers(signatures, offered)?;
        let answer = self.answer_envelope(account, envelope).await?;
        let certificates = Vec::from_iter(answer.outcomes.iter().filter_map(certificate_in));
        let vouchers: Vouchers = answer.replies.iter().flat_map(|reply| reply.vouchers.iter()).collect();
        Ok(SignReply {
            envelope: bytes_of(&answer),
            vouchers: vouchers.to_field().into(),
            activations: self.prove_encoded(certificates).await,
            ..SignReply::default()
        })
    }

    async fn answer_envelope(&self, account: &Account, envelope: Envelope) -> Result<EnvelopeAnswer, Status> {
        let cluster = self.core.cluster();
        let Envelope { offer, requests } = envelope;
        requests.iter().take(1).for_each(|first| self.authenticate(account, &first.request));
        // An anonymous connection pays for one request in each call.
        if account.is_anonymous() && requests.len() > 1 {
            return Ok(EnvelopeAnswer { outcomes: vec![Outcome::Deferred; requests.len()], replies: Vec::new() });
        }
        let _signing = self.core.counters().signing_open.enter();
        let signed = Vec::from_iter(requests.iter().map(|one| one.request.clone()));
        let mut admitted = Vec::new();
        let mut jobs = Vec::new();
        for (enclosed, verified) in requests.into_iter().zip(SignedRequest::verify_all(&signed, &cluster)) {
            admitted.push(self.admit(&offer, enclosed, verified).map(|(admitted, job)| {
                jobs.push(job);
                admitted
            }));
        }
        let Collected { results, replies } = self.core.evaluations().coordinate_envelope(&offer, jobs).await;
        let mut results = results.into_iter();
        let outcomes = admitted.into_iter().map(|admitted| {
            let outcome = admitted.and_then(|admitted| self.outcome(&admitted, results.next().flatten()));
            outcome.unwrap_or_else(|status| Outcome::Refused(from_status(&status)))
        });
        Ok(EnvelopeAnswer { outcomes: outcomes.collect(), replies })
    }

    fn admit(
        &self,
        offer: &Offer,
        Enclosed { request, items, known_certificate, excluded, asks_everyone }: Enclosed,
        verified: Result<VerifiedRequest<Command>, Refusal>,
    ) -> Result<(Admitted<'_>, Job), Status> {
        let in_flight = self.enter()?;
        // So all permits that an envelope takes count as one client's.
        let verified = verified.and_then(|verified| offer.check_request(verified.body()).map(|()| verified));
        let verified = verified.or_else(|refusal| self.note(&in_flight, "sign", &request, Err(refusal)))?;
        let share = self.share(verified.body(), items.len())?;
        let what = verified.body().action.name();
        let excluded = excluded.into_iter().collect();
        let delivery = Delivery::enclosed(asks_everyone);
        let job = self.core.evaluations().job((request.clone(), verified), items, excluded, delivery);
        let job = job.or_else(|refusal| self.note(&in_flight, what, &request, Err(refusal)))?;
        Ok((Admitted { in_flight, _share: share, what, request, known_certificate }, job))
    }

    fn outcome(&self, admitted: &Admitted<'_>, result: Option<Result<Served, Refusal>>) -> Result<Outcome, Status> {
        let Some(result) = result else { return Ok(Outcome::Deferred) };
        let Served { replies, core } = self.note(&admitted.in_flight, admitted.what, &admitted.request, result)?;
        let is_new = |core: &&CertificateCore| admitted.known_certificate != Some(core.digest());
        let certificate = Some(&*core).filter(is_new).and_then(|core| self.core.certificate_bytes(core));
        Ok(Outcome::Served { version: core.version, certificate: Bytes(certificate.unwrap_or_default()), replies })
    }
}
