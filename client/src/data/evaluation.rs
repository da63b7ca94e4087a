//! The exchange behind encryption, derivation, key agreement and secrets: one request, and a result that is always proved.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use rand_core::OsRng;
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::evaluate::{
    self, Ciphertext, Contribution, Flaw, Item, Operation, Output, Session, logged_context,
};
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, Name, NodeId, RequestId};
use symbolon_protocol::internal::envelope::{
    Decryption, Enclosed, Proved, Recipient, SenderFlaw, Senders, needs_envelope,
};
use symbolon_protocol::internal::seats::HAS_THRESHOLD;
use symbolon_protocol::internal::strict::{OwnSignature, Vouchers};
use symbolon_protocol::payload;
use symbolon_protocol::request::{EvaluateCommand, MessageDigest, SignedRequest, VersionSelector};
use symbolon_protocol::wire::Bytes;
use symbolon_rpc::convert::{from_status, to_status};
use symbolon_rpc::v1;
use tonic::Status;

use crate::base::error::{Error, waits};
use crate::base::lock;
use crate::transport::batching::outbox::{Delivered, Invalid, Letter};
use crate::transport::call::request::{selector, to_call};
use crate::transport::client::Client;
use crate::transport::link::Link;
use crate::transport::link::rpc::{Rpc, Sign};
use crate::trust::key_cache::Need;
use crate::trust::{Basis, Certified, Trust, bad, is_newer, newer, read};

/// The detail that marks the refusal of a [doubtful](Checked::Doubtful) reply.
const UNCONFIRMED: &str = "unconfirmed";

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
        self.outputs.first().ok_or_else(|| Error::new(ErrorCode::Internal, "the reply contains no result"))
    }
}

impl Client {
    /// The certified id of a key that serves an operation.
    pub(crate) async fn key_for(&self, name: &Name, operation: &Operation) -> Result<KeyId, Error> {
        // One node could hide that the key was rotated or its threshold raised, and breaking the curve gives the old shares.
        let need = if self.resists_broken_curve(operation) { Need::View } else { Need::Use };
        let id = Trust::certified_id(&*self.look_up_for(name, need).await?)?;
        operation.check_key(&id, name)?;
        Ok(id)
    }

    /// Whether an operation must hold against an attacker who breaks the curve. Key agreement never can.
    fn resists_broken_curve(&self, operation: &Operation) -> bool {
        self.trust().strictness().is_strict() && *operation != Operation::Agree
    }

    /// Evaluates with a version of a key, by default the active one. If that needs approvals, they are asked for, once.
    pub(crate) async fn evaluate(
        &self,
        target: (KeyId, Option<KeyVersion>),
        operation: Operation,
        items: Vec<Item>,
    ) -> Result<Evaluated, Error> {
        self.evaluate_for(target, operation, items, &[]).await
    }

    /// Like [`Client::evaluate`], for an operation that decrypts these ciphertexts, one for each item.
    pub(crate) async fn evaluate_for(
        &self,
        (key, version): (KeyId, Option<KeyVersion>),
        operation: Operation,
        items: Vec<Item>,
        ciphertexts: &[&Ciphertext],
    ) -> Result<Evaluated, Error> {
        let client =
            if operation.has_encryption_context() { self.twin_with(logged_context(&items)) } else { self.twin() };
        let recipient = if operation == Operation::Agree { None } else { self.recipient() };
        let session = Arc::new(match &recipient {
            Some(recipient) => recipient.session(operation, items)?,
            None => Session::new(operation, items, &mut OsRng)?,
        });
        let items = session.messages();
        let digests: Vec<MessageDigest> = items.iter().map(|item| MessageDigest::of(&item.0)).collect();
        let error =
            match client.exchange((key, version), (&session, recipient), items, digests.clone(), ciphertexts).await {
                Err(error) if self.proposes_after(&error) => error,
                result => return result,
            };
        let Some(version) = version.or_else(|| version_in(&error)) else { return Err(error) };
        // One approval covers both steps of a MAC.
        let operation =
            if *session.operation() == Operation::MacKey { Operation::Mac } else { session.operation().clone() };
        let approved = (digests, operation.approves_items());
        let target = (key, VersionSelector::Number(version));
        let proposal =
            Box::pin(client.propose_use(payload::RAW, EvaluateCommand::Allow(operation).into(), target, approved));
        Err(waits(proposal.await?).into())
    }

    async fn exchange(
        &self,
        (key, version): (KeyId, Option<KeyVersion>),
        (session, recipient): (&Arc<Session>, Option<Arc<Recipient>>),
        items: Vec<Bytes>,
        digests: Vec<MessageDigest>,
        ciphertexts: &[&Ciphertext],
    ) -> Result<Evaluated, Error> {
        let _permit = self.signing_permit().await?;
        let target = (Some(key), selector(version, VersionSelector::Active));
        let (body, signed) = self.sign_request(payload::RAW, session.command().into(), target, digests)?;
        let request = (body.request_id, signed.digest());
        let known = self.key_cache().certified(key, version);
        let unvouched = self.unvouched(&signed)?;
        let doubtful = Mutex::default();
        let exchange = Exchange {
            client: self,
            ciphertexts,
            doubtful: &doubtful,
            session,
            recipient: recipient.map(OnceLock::from).unwrap_or_default(),
            signed,
            unvouched,
            items,
            request,
            key,
            version,
            known: known.clone(),
        };
        let holders = known.as_ref().map(|known| known.core.holders.as_slice());
        let evaluated = self.call_preferring(exchange, holders.unwrap_or_default(), |checked| checked).await;
        match (evaluated, lock(&doubtful).take()) {
            // No coordinator did better, so the ciphertexts that stay shut are taken to be false.
            (Err(refusal), Some((fallback, _))) if refusal.details.contains_key(UNCONFIRMED) => Ok(fallback),
            (evaluated, _) => evaluated.map_err(|refusal| explain_shortfall(refusal.into()).of_request(request.0)),
        }
    }
}

/// Says that a key with seats is not lost, if it lacks only the holders that confirm a result.
fn explain_shortfall(error: Error) -> Error {
    if !error.details().contains_key(HAS_THRESHOLD) {
        return error;
    }
    error.with_hint("the key is not lost: bring a holder back, or replace it with `symbolon member replace --lost`")
}

/// Right after a resharing, the new holders answer before their certificate is complete.
fn uncertified_holders(version: KeyVersion) -> Refusal {
    Refusal::new(
        ErrorCode::EpochChanged,
        format!("version {version} answered with holders that no certificate names yet"),
    )
}

fn version_in(error: &Error) -> Option<KeyVersion> {
    let Some(Detail::Number(number)) = error.details().get(evaluate::VERSION) else { return None };
    KeyVersion::new(u32::try_from(*number).ok()?)
}

/// A request as it goes to each coordinator in turn.
struct Exchange<'a> {
    client: &'a Client,
    session: &'a Arc<Session>,
    /// The keys for the request's replies in envelopes: the client's shared ones, or its own once it needs them.
    recipient: OnceLock<Arc<Recipient>>,
    signed: SignedRequest,
    /// In a strict cluster, the signatures of the request.
    unvouched: Vec<OwnSignature>,
    items: Vec<Bytes>,
    request: (RequestId, Digest),
    key: KeyId,
    version: Option<KeyVersion>,
    known: Option<Arc<Certified>>,
    /// The ciphertexts of a request to decrypt.
    ciphertexts: &'a [&'a Ciphertext],
    /// The [doubtful](Checked::Doubtful) result that leaves the fewest of them shut.
    doubtful: &'a Mutex<Option<(Evaluated, usize)>>,
}

/// How a request is put to one coordinator.
struct Terms {
    /// The keys for the reply; `None` if the request is sent without an envelope.
    recipient: Option<Arc<Recipient>>,
    excluded: BTreeSet<NodeId>,
    asks_everyone: bool,
}

/// A coordinator's reply, before it is checked.
enum Received {
    Single(v1::SignReply),
    Enclosed(Delivered),
}

/// A reply that is well formed.
enum Checked {
    Proved(Evaluated),
    Invalid(Invalid),
    /// Holders disagree on the PRF values of a post-quantum version.
    Disputed,
    /// This many ciphertexts of a version with seats stay shut, and too few holders confirm that they are false.
    Doubtful(Evaluated, usize),
}

impl Rpc for Exchange<'_> {
    type Reply = Result<Evaluated, Refusal>;

    /// A holder whose contribution is invalid is excluded, and the coordinator asked again. The next coordinator starts without
    /// exclusions, because this one may have spoiled the contributions itself.
    async fn send(&self, link: &Link, budget: Duration) -> Result<Self::Reply, Status> {
        // Only replies to an envelope are vouched. Whoever breaks the curve could forge any other under a replaced,
        // classical version, and then read the new data.
        let recipient = match self.client.resists_broken_curve(self.session.operation()) {
            true => Some(self.recipient_for_envelope()),
            false => self.recipient.get().filter(|_| link.takes_envelopes()).cloned(),
        };
        let mut terms = Terms { recipient, excluded: BTreeSet::new(), asks_everyone: false };
        loop {
            let received = match self.ask(link, budget, &terms).await {
                Err(status) if terms.recipient.is_none() && self.is_sent_back_for_envelope(&status) => {
                    terms.recipient = Some(self.recipient_for_envelope());
                    continue;
                }
                received => received?,
            };
            let mut checked = self.check(&received);
            if checked.as_ref().is_err_and(is_newer) && Box::pin(self.client.follow_at(link, budget)).await.is_ok() {
                checked = self.check(&received);
            }
            match checked {
                Ok(Checked::Proved(evaluated)) => return Ok(Ok(evaluated)),
                Ok(Checked::Invalid(invalid)) => {
                    let excluded = &mut terms.excluded;
                    if excluded.len() >= symbolon_protocol::limits::ROSTER_NODES || !excluded.insert(invalid.node) {
                        return Ok(Err(bad("keeps returning invalid contributions")));
                    }
                    self.report(link, invalid);
                }
                Ok(Checked::Doubtful(evaluated, shut)) => {
                    self.keep_doubtful(evaluated, shut);
                    if std::mem::replace(&mut terms.asks_everyone, true) {
                        let message = "a ciphertext does not open, and too few holders answered to confirm that";
                        return Ok(Err(
                            Refusal::new(ErrorCode::VerificationFailed, message).with(UNCONFIRMED, Detail::Number(1))
                        ));
                    }
                }
                Ok(Checked::Disputed) if !terms.asks_everyone => terms.asks_everyone = true,
                Ok(Checked::Disputed) => return Ok(Err(bad("returned PRF values on which too few holders agree"))),
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
    }
}

impl Exchange<'_> {
    /// Whether a refusal asks for an envelope, and the request can go in one. Holders refuse key agreement there.
    fn is_sent_back_for_envelope(&self, status: &Status) -> bool {
        needs_envelope(&from_status(status)) && *self.session.operation() != Operation::Agree
    }

    fn recipient_for_envelope(&self) -> Arc<Recipient> {
        Arc::clone(self.recipient.get_or_init(|| self.client.recipient_for(self.session)))
    }

    async fn ask(&self, link: &Link, budget: Duration, terms: &Terms) -> Result<Received, Status> {
        let &Terms { ref recipient, ref excluded, asks_everyone } = terms;
        let request = self.signed.clone();
        let items = self.items.clone();
        let known = self.known.as_ref();
        let known_certificate = known.map(|known| known.digest);
        if let Some(recipient) = recipient.clone() {
            let excluded = excluded.iter().copied().collect();
            let enclosed = Enclosed { request, items, known_certificate, excluded, asks_everyone };
            let letter = Letter {
                enclosed,
                unvouched: self.unvouched.clone(),
                digest: self.request.1,
                session: Arc::clone(self.session),
                recipient,
            };
            return self.client.post(link, letter, budget).await.map(Received::Enclosed);
        }
        let vouchers = self.client.vouch_together(&self.unvouched).await.map_err(|refusal| to_status(&refusal))?;
        let call = v1::SignCall {
            call: Some(v1::Call { vouchers, ..to_call(request) }),
            messages: items.into_iter().map(|item| item.0.into()).collect(),
            known_certificate: known_certificate.map(|digest| digest.as_bytes().to_vec().into()).unwrap_or_default(),
            excluded: excluded.iter().map(|node| node.get().into()).collect(),
            ..v1::SignCall::default()
        };
        Box::pin(Sign(call).send(link, budget)).await.map(Received::Single)
    }

    fn check(&self, received: &Received) -> Result<Checked, Refusal> {
        let (certified, outputs) = match received {
            Received::Single(reply) => {
                let certified =
                    self.certified(KeyVersion::new(reply.version), &reply.certificate, &reply.activations)?;
                let contributions = reply.contributions.iter().map(|bytes| read("contribution", bytes));
                let contributions: Vec<Contribution> = contributions.collect::<Result<_, _>>()?;
                let outputs = self.session.finish(&certified.core, &self.request.1, &contributions);
                let is_invalid = |one: &&Contribution| outputs.as_ref().err() == Some(&Flaw::Invalid(one.node));
                if let Some(invalid) = contributions.iter().find(is_invalid) {
                    return Ok(Checked::Invalid(Invalid { node: invalid.node, is_signed: self.is_signed(invalid) }));
                }
                (certified, outputs)
            }
            Received::Enclosed(Delivered { version, certificate, partials, beside }) => {
                let certified = self.certified(Some(*version), &certificate.0, &beside.activations)?;
                let partials = match partials {
                    Ok(partials) => partials,
                    Err(invalid) => return Ok(Checked::Invalid(*invalid)),
                };
                match self.check_senders(&certified, partials, &beside.vouchers) {
                    Ok(()) => {}
                    Err(SenderFlaw::Unknown) => return Err(newer(self.client.members().version + 1)),
                    Err(SenderFlaw::Impostor(node)) => return Ok(Checked::Invalid(Invalid { node, is_signed: false })),
                    Err(SenderFlaw::Uncertified) => return Err(uncertified_holders(*version)),
                }
                let outputs = match self.combine(&certified, partials) {
                    Ok(Decryption::Certain(outputs)) => Ok(outputs),
                    Ok(Decryption::Doubtful(outputs, shut)) => {
                        return Ok(Checked::Doubtful(
                            Evaluated { certified, outputs, request_id: self.request.0 },
                            shut,
                        ));
                    }
                    Err(flaw) => Err(flaw),
                };
                match outputs {
                    Err(Flaw::Disputed) => return Ok(Checked::Disputed),
                    Ok(_) if partials.len() > certified.core.threshold.get() => {
                        self.report_outvoted(&certified, partials)
                    }
                    Ok(_) | Err(_) => {}
                }
                (certified, outputs)
            }
        };
        let outputs = outputs.map_err(|_| bad("returned contributions that do not combine to the key"))?;
        self.client.trust().note_served(&self.key, certified.core.version);
        Ok(Checked::Proved(Evaluated { certified, outputs, request_id: self.request.0 }))
    }

    fn combine(&self, Certified { core, .. }: &Certified, partials: &[Proved]) -> Result<Decryption, Flaw> {
        match self.ciphertexts {
            [] => Proved::combine(core, &self.request.1, partials).map(Decryption::Certain),
            ciphertexts => Proved::decrypt(core, &self.request.1, partials, ciphertexts),
        }
    }

    fn keep_doubtful(&self, evaluated: Evaluated, shut: usize) {
        let mut best = lock(self.doubtful);
        if best.as_ref().is_none_or(|(_, fewest)| shut < *fewest) {
            *best = Some((evaluated, shut));
        }
    }

    /// The certificate under which a reply is judged: the one in it, or the one that was known.
    fn certified(&self, used: Option<KeyVersion>, certificate: &[u8], proof: &[u8]) -> Result<Arc<Certified>, Refusal> {
        let version = used.filter(|used| self.version.is_none_or(|asked| asked == *used));
        let version = version.ok_or_else(|| bad("answered for another version of the key"))?;
        let trust = self.client.trust();
        // New data must not go under a version that is known to be replaced: it may have been replaced for a reason.
        if let Some(newest) =
            trust.newest_version(&self.key).filter(|newest| self.version.is_none() && *newest > version)
        {
            let message = format!("version {version} answered, and version {newest} has taken its place");
            return Err(Refusal::new(ErrorCode::EpochChanged, message));
        }
        let certified = if certificate.is_empty() {
            let known = self.known.clone().filter(|known| known.core.version == version);
            known.ok_or_else(|| bad(format!("shows no certificate for version {version}")))?
        } else {
            let certificate: KeyCertificate = read("key certificate", certificate)?;
            trust.take_activations(proof)?;
            let certified = trust.check_on(Basis::Proof, &certificate, &self.key, &certificate.core.name, version)?;
            Arc::new(certified.ed25519().ok_or_else(|| bad("shows the certificate of another suite"))?)
        };
        // An earlier epoch may have had a lower threshold, and whoever breaks the curve can compute its shares.
        if trust.is_strict() && trust.knows_later_epoch(&certified.core) {
            let message = format!("version {version} answered with the certificate of an earlier epoch");
            return Err(Refusal::new(ErrorCode::EpochChanged, message));
        }
        if !certificate.is_empty() {
            self.client.key_cache().insert_certified(&certified);
        }
        Ok(certified)
    }

    fn check_senders(&self, certified: &Certified, partials: &[Proved], vouchers: &Vouchers) -> Result<(), SenderFlaw> {
        let trust = self.client.trust();
        let membership = trust.membership();
        let senders = Senders {
            scope: trust.scope(),
            is_member: &|node| membership.members.contains_key(&node),
            identity_of: &|node| trust.member_key(node),
        };
        senders.check(&certified.core, partials, vouchers)
    }

    fn report_outvoted(&self, certified: &Certified, partials: &[Proved]) {
        for holder in Proved::outvoted(&certified.core, partials) {
            self.client.report(&bad(format!("node {} gave a false PRF value", self.client.node_name(holder))));
        }
    }

    fn is_signed(&self, contribution: &Contribution) -> bool {
        let trust = self.client.trust();
        let signer = trust.member_key(contribution.node);
        signer.is_some_and(|key| contribution.is_signed_by(&key, &trust.cluster(), &self.request.1))
    }

    /// Names the holder if it signed its invalid contribution, and otherwise the coordinator too.
    fn report(&self, coordinator: &Link, invalid: Invalid) {
        let trust = self.client.trust();
        let holder = trust.node_name(invalid.node);
        let message = match invalid.is_signed {
            true => format!("node {holder} signed a contribution whose proof fails"),
            false => {
                format!("node {} passed on an invalid contribution in the name of {holder}", coordinator.name(trust))
            }
        };
        self.client.report(&bad(message));
    }
}
