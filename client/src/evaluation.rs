//! The exchange behind encryption, derivation, key agreement and secrets: one request, and a result that is always proved.

use std::sync::Arc;
use std::time::Duration;

use prost::bytes::Bytes;
use rand_core::OsRng;
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::evaluate::{self, Contribution, Flaw, Item, Operation, Output, Session, logged_context};
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, Name, NodeId, RequestId};
use symbolon_protocol::payload;
use symbolon_protocol::request::{EvaluateCommand, MessageDigest, VersionSelector};
use symbolon_rpc::v1;
use tonic::Status;

use crate::client::Client;
use crate::error::{Error, waits};
use crate::key_cache::Need;
use crate::keys::selector;
use crate::link::Link;
use crate::rpc::{Rpc, Sign};
use crate::trust::{Certified, Trust, bad, read};

/// The results of an evaluation.
#[derive(Clone)]
pub(crate) struct Evaluated {
    /// The version that was used.
    pub(crate) certified: Arc<Certified>,
    /// One per item.
    pub(crate) outputs: Vec<Output>,
    pub(crate) request_id: RequestId,
}

impl Evaluated {
    pub(crate) fn key_version(&self) -> (KeyId, KeyVersion) {
        (self.certified.core.key, self.certified.core.version)
    }

    /// The output of an operation with one item.
    pub(crate) fn only(&self) -> Result<&Output, Error> {
        self.outputs.first().ok_or_else(|| Error::new(ErrorCode::Internal, "an evaluation has no output"))
    }
}

impl Client {
    /// The certified id of a key that serves an operation.
    pub(crate) async fn key_for(&self, name: &Name, operation: &Operation) -> Result<KeyId, Error> {
        let id = Trust::certified_id(&*self.look_up_for(name, Need::Use).await?)?;
        operation.check_key(&id, name)?;
        Ok(id)
    }

    /// Evaluates with a version of a key, by default the active one. If that needs approvals, they are asked for, once.
    pub(crate) async fn evaluate(
        &self,
        (key, version): (KeyId, Option<KeyVersion>),
        operation: Operation,
        items: Vec<Item>,
    ) -> Result<Evaluated, Error> {
        let client =
            if operation.has_encryption_context() { self.twin_with(logged_context(&items)) } else { self.twin() };
        let session = Session::new(operation, items, &mut OsRng)?;
        let messages: Vec<Bytes> = session.messages().into_iter().map(|message| message.0.into()).collect();
        let digests: Vec<MessageDigest> = messages.iter().map(|message| MessageDigest::of(message)).collect();
        let error = match client.exchange((key, version), &session, messages, digests.clone()).await {
            Err(error) if self.proposes_after(&error) => error,
            result => return result,
        };
        let Some(version) = version.or_else(|| version_in(&error)) else { return Err(error) };
        // One approval covers both steps of a MAC.
        let operation =
            if *session.operation() == Operation::MacKey { Operation::Mac } else { session.operation().clone() };
        let (approved, target) = ((digests, operation.approves_items()), (key, VersionSelector::Number(version)));
        let proposal =
            Box::pin(client.propose_use(payload::RAW, EvaluateCommand::Allow(operation).into(), target, approved));
        Err(waits(proposal.await?).into())
    }

    async fn exchange(
        &self,
        (key, version): (KeyId, Option<KeyVersion>),
        session: &Session,
        messages: Vec<Bytes>,
        digests: Vec<MessageDigest>,
    ) -> Result<Evaluated, Error> {
        let permit = self.signing_permit().await?;
        let prepared = self.prepare_as(
            payload::RAW,
            session.command(),
            Some(key),
            selector(version, VersionSelector::Active),
            digests,
        )?;
        let (request, known) = ((prepared.id, prepared.digest()), self.key_cache().certified(key, version));
        let known_certificate =
            known.as_ref().map(|known| Bytes::copy_from_slice(known.digest.as_bytes())).unwrap_or_default();
        let call = v1::SignCall { call: Some(prepared.call), messages, known_certificate, excluded: Vec::new() };
        let exchange = Exchange { client: self, session, call, request, key, version, known: known.clone() };
        let holders = known.as_ref().map(|known| known.core.holders.as_slice());
        let evaluated = self.call_preferring(exchange, holders.unwrap_or_default(), |checked| checked).await;
        evaluated.inspect(|_| permit.succeeded()).map_err(|refusal| Error::from(refusal).of_request(request.0))
    }
}

fn version_in(error: &Error) -> Option<KeyVersion> {
    let Some(Detail::Number(number)) = error.details().get(evaluate::VERSION) else { return None };
    KeyVersion::new(u32::try_from(*number).ok()?)
}

/// A request as it goes to each coordinator in turn.
struct Exchange<'a> {
    client: &'a Client,
    session: &'a Session,
    call: v1::SignCall,
    request: (RequestId, Digest),
    key: KeyId,
    version: Option<KeyVersion>,
    known: Option<Arc<Certified>>,
}

/// A reply that is well formed.
enum Checked {
    Proved(Evaluated),
    /// This holder's contribution is invalid.
    Invalid(Contribution),
}

impl Rpc for Exchange<'_> {
    type Reply = Result<Evaluated, Refusal>;

    /// A holder whose contribution is invalid is excluded, and the coordinator asked again. The next coordinator starts without
    /// exclusions, because this one may have spoiled the contributions itself.
    async fn send(&self, link: &Link, budget: Duration) -> Result<Self::Reply, Status> {
        let mut call = Sign(self.call.clone());
        loop {
            let mut checked = self.check(call.send(link, budget).await?, &call.0.excluded);
            if let Err((refusal, reply)) = &checked
                && crate::trust::is_newer(refusal)
                && Box::pin(self.client.follow_at(link, budget)).await.is_ok()
            {
                checked = self.check(reply.as_ref().clone(), &call.0.excluded);
            }
            match checked {
                Ok(Checked::Proved(evaluated)) => return Ok(Ok(evaluated)),
                Ok(Checked::Invalid(contribution)) => {
                    self.report(link, &contribution);
                    call.0.excluded.push(contribution.node.get().into());
                }
                Err((refusal, _)) => return Ok(Err(refusal)),
            }
        }
    }
}

impl Exchange<'_> {
    fn check(&self, reply: v1::SignReply, excluded: &[u32]) -> Result<Checked, (Refusal, Box<v1::SignReply>)> {
        self.verify(&reply, excluded).map_err(|refusal| (refusal, Box::new(reply)))
    }

    fn verify(&self, reply: &v1::SignReply, excluded: &[u32]) -> Result<Checked, Refusal> {
        let certified = self.certified(reply)?;
        let contributions = reply.contributions.iter().map(|bytes| read("contribution", bytes));
        let contributions: Vec<Contribution> = contributions.collect::<Result<_, _>>()?;
        let is_excluded = |node: NodeId| excluded.contains(&node.get().into());
        if contributions.iter().any(|one| is_excluded(one.node))
            || excluded.len() >= symbolon_protocol::limits::ROSTER_NODES
        {
            return Err(bad("keeps giving contributions that are invalid"));
        }
        match self.session.finish(&certified.core, &self.request.1, &contributions) {
            Ok(outputs) => Ok(Checked::Proved(Evaluated { certified, outputs, request_id: self.request.0 })),
            Err(flaw) => {
                let invalid = contributions.into_iter().find(|one| flaw == Flaw::Invalid(one.node));
                invalid.map(Checked::Invalid).ok_or_else(|| bad("gives contributions that do not make up the key"))
            }
        }
    }

    /// The certificate under which a reply is judged: the one in it, or the one that was known.
    fn certified(&self, reply: &v1::SignReply) -> Result<Arc<Certified>, Refusal> {
        let version = KeyVersion::new(reply.version).filter(|used| self.version.is_none_or(|asked| asked == *used));
        let version = version.ok_or_else(|| bad("answers for another version of the key"))?;
        let trust = self.client.trust();
        // New data must not go under a version that is known to be replaced: it may have been replaced for a reason.
        if let Some(newest) =
            trust.newest_version(&self.key).filter(|newest| self.version.is_none() && *newest > version)
        {
            let message = format!("version {version} answered, and version {newest} has taken its place");
            return Err(Refusal::new(ErrorCode::EpochChanged, message));
        }
        if reply.certificate.is_empty() {
            let known = self.known.clone().filter(|known| known.core.version == version);
            return known.ok_or_else(|| bad(format!("shows no certificate for version {version}")));
        }
        let certificate: KeyCertificate = read("key certificate", &reply.certificate)?;
        let certified = Arc::new(trust.check_certificate(&certificate, &self.key, &certificate.core.name, version)?);
        self.client.key_cache().insert_certified(&certified);
        Ok(certified)
    }

    /// Names the holder if it signed its invalid contribution, and otherwise the coordinator too.
    fn report(&self, coordinator: &Link, contribution: &Contribution) {
        let trust = self.client.trust();
        let (followed, holder) = (trust.followed(), trust.node_name(contribution.node));
        let signer = followed.member(contribution.node).map(|member| member.key);
        let message = match signer.is_some_and(|key| contribution.is_signed_by(&key, &trust.cluster(), &self.request.1))
        {
            true => format!("node {holder} signed a contribution whose proof fails"),
            false => {
                format!("node {} passed on an invalid contribution in the name of {holder}", coordinator.name(trust))
            }
        };
        self.client.report(&bad(message));
    }
}
