//! Signatures: asked for by name, verified before they are returned.

use std::time::Duration;

use prost::bytes::Bytes;
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Epoch, KeyId, KeyVersion, Name, NodeId, RequestId};
use symbolon_protocol::identity::{PublicKey, Signature, verify_batch};
use symbolon_protocol::internal::session::Verification;
use symbolon_protocol::request::{Action, MessageDigest, VersionSelector};
use symbolon_protocol::suite::{KeySuite, MlDsaContext, VerifyingKey};
use symbolon_protocol::{limits, payload};
use symbolon_rpc::v1;

use crate::base::error::Error;
use crate::transport::call::failover::Failover;
use crate::transport::client::Client;
use crate::transport::connect::config::DEADLINE;
use crate::transport::link::rpc::Sign;
use crate::trust::key_cache::Need;
use crate::trust::{AnyCertified, Basis, Trust, VerifiedKey, bad, not_ed25519, read};

/// Signatures that verify under a certified key.
#[derive(Debug, Clone)]
pub struct SignOutcome<K = PublicKey, S = Signature> {
    /// One signature per message, in order.
    pub signatures: Vec<S>,
    /// The id of the key.
    pub key_id: KeyId,
    /// The version that signed.
    pub version: KeyVersion,
    /// The public key of the version that signed.
    pub public_key: K,
    /// Epoch of the shares that signed, according to the coordinator.
    pub epoch: Epoch,
    /// The node that coordinated, according to itself.
    pub coordinator: Option<NodeId>,
    /// The holders that contributed, according to the coordinator.
    pub holders: Vec<NodeId>,
    /// The number of signing sessions that were tried.
    pub attempts: u32,
    /// The id of the request.
    pub request_id: RequestId,
}

/// [`SignOutcome`] for a key of any suite. [`VerifyingKey`] describes the signatures.
pub type Signed = SignOutcome<VerifyingKey, Vec<u8>>;

impl Signed {
    /// Converts to the outcome for a plain Ed25519 key, and fails for any other suite.
    pub(crate) fn ed25519(self, name: &Name) -> Result<SignOutcome, Error> {
        let Self { signatures, key_id, version, public_key, epoch, coordinator, holders, attempts, request_id } = self;
        let signatures =
            signatures.into_iter().map(|bytes| bytes.try_into().ok().map(Signature::from_bytes)).collect::<Option<_>>();
        let (signatures, public_key) =
            signatures.zip(public_key.ed25519()).ok_or_else(|| not_ed25519(name, key_id.suite(), "sign_any"))?;
        Ok(SignOutcome { signatures, key_id, version, public_key, epoch, coordinator, holders, attempts, request_id })
    }
}

/// The first state version with DKLs23.
const FAST_ECDSA: u32 = 3;

/// The timeouts of a call that may have to wait for the holders' set-up.
#[derive(Clone, Copy)]
struct Timeouts {
    deadline: Duration,
    /// The timeout of one attempt, at one node.
    attempt: Duration,
}

/// What a call accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Messages, signed by an Ed25519 key.
    Ed25519,
    Messages,
    Digest,
}

/// # Signing
impl Client {
    /// Signs one message with the active version of an Ed25519 key; [`Client::sign_any`] takes every suite. The key's
    /// payload rule decides which messages it signs.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table);
    /// `bad_certificate` when every node answers with something that does not verify; `approval_needed`
    /// when others have to approve it first, for whom there is [`Client::sign_approved`]; `overloaded` when this client's calls keep
    /// arriving faster than they finish, or this one waited behind the others for a tenth of its deadline.
    pub async fn sign(&self, key: &Name, message: &[u8]) -> Result<SignOutcome, Error> {
        self.sign_batch(key, vec![message.to_vec()]).await
    }

    /// Signs up to [`limits::MESSAGES_PER_REQUEST`] messages with the active version of a key, in one request. For more there is
    /// [`Client::sign_many`].
    ///
    /// # Errors
    /// As [`Client::sign`].
    pub async fn sign_batch(&self, key: &Name, messages: Vec<Vec<u8>>) -> Result<SignOutcome, Error> {
        self.sign_as(Wanted::Ed25519, key, messages).await?.ed25519(key)
    }

    /// Like [`Client::sign_batch`], for a key of any suite. [`Client::in_requests_for`] says how many messages one call takes.
    ///
    /// The first ECDSA signature may wait for the holders' set-up, whose progress goes to [`crate::Config::report`]. So if this
    /// client has the default deadline, ECDSA gets 2 minutes instead, and 15 below state version 3.
    ///
    /// # Errors
    /// As [`Client::sign`].
    pub async fn sign_any(&self, key: &Name, messages: Vec<Vec<u8>>) -> Result<Signed, Error> {
        self.sign_as(Wanted::Messages, key, messages).await
    }

    /// Signs a SHA-256 digest with an ECDSA or RSA key that has no payload rule. This takes the role `digest-signer`.
    ///
    /// # Errors
    /// As [`Client::sign`]; `invalid_argument` for another suite.
    pub async fn sign_digest(&self, key: &Name, digest: &[u8; 32]) -> Result<Signed, Error> {
        self.sign_digests(key, vec![digest.to_vec()]).await
    }

    /// Like [`Client::sign_digest`], for as many digests as a request takes. For RSA, their hash is that of
    /// [the scheme](Client::with_rsa_scheme). For ML-DSA, each is [μ](MlDsaContext::digest).
    ///
    /// # Errors
    /// As [`Client::sign_digest`].
    pub async fn sign_digests(&self, key: &Name, digests: Vec<Vec<u8>>) -> Result<Signed, Error> {
        self.sign_as(Wanted::Digest, key, digests).await.map_err(|error| match error.code() {
            ErrorCode::ApprovalNeeded => error.with_hint(
                "a digest cannot be approved: sign the message itself, or if that is too large, a list of checksums",
            ),
            _ => error,
        })
    }

    pub(crate) async fn sign_as(&self, wanted: Wanted, key: &Name, messages: Vec<Vec<u8>>) -> Result<Signed, Error> {
        check_sizes(&messages)?;
        let _permit = self.signing_permit().await?;
        let messages: Vec<Bytes> = messages.into_iter().map(Bytes::from).collect();
        let view = self.look_up_for(key, Need::Use).await?;
        match self.sign_with(wanted, &view, &messages).await {
            Err(error) if may_be_another_key(&error) => {
                self.key_cache().remove(key);
                let now = Box::pin(self.look_up(key)).await?;
                // Only another key of the same name (the first one was never made) gives another answer, or one that signs
                // payloads of another type since.
                let asked = |key: &VerifiedKey| (key.view.id, key.view.policy.content.name());
                if asked(&now) == asked(&view) {
                    return Err(error);
                }
                self.sign_with(wanted, &now, &messages).await
            }
            result => result,
        }
    }

    /// A handle for signing with a suite. For ECDSA it has the deadline of [`Client::sign_any`], whatever this one has.
    #[must_use]
    pub fn with_deadline_for(&self, suite: KeySuite) -> Self {
        if suite.is_ecdsa() { self.with_deadline(DEADLINE) } else { self.twin() }
    }

    /// The suite of a key. The answer is cached for the next signature.
    ///
    /// # Errors
    /// As [`Client::show_key`].
    pub async fn suite_of(&self, key: &Name) -> Result<KeySuite, Error> {
        Ok(self.look_up_for(key, Need::Use).await?.suite())
    }

    async fn sign_with(&self, wanted: Wanted, key: &VerifiedKey, messages: &[Bytes]) -> Result<Signed, Error> {
        let suite = key.suite();
        if wanted == Wanted::Ed25519 && suite != KeySuite::Ed25519 {
            return Err(not_ed25519(&key.view.name, suite, "sign_any").into());
        }
        let digests: Vec<MessageDigest> = messages.iter().map(|message| MessageDigest::of(message)).collect();
        let id = Trust::certified_id(key)?;
        let known = key.any_current();
        // If the node lied about it, the holders refuse.
        let signs = if wanted == Wanted::Digest { payload::DIGEST } else { key.view.policy.content.name() };
        suite.check_signs(signs)?;
        // Nodes of earlier releases would ignore a context.
        MlDsaContext::of_request(self.context())?.check_for(suite, signs)?;
        let signers = known.map_or(1, |known| known.core.threshold.get());
        let slow = suite.is_ecdsa().then(|| self.ecdsa_timeouts(signers));
        // A deadline that the caller chose stays.
        let extended = slow.filter(|_| self.deadline() == DEADLINE).map(|slow| self.with_deadline(slow.deadline));
        let client = extended.as_ref().unwrap_or(self);
        let known_certificate = known.map(|k| Bytes::copy_from_slice(k.digest.as_bytes())).unwrap_or_default();
        let mut failover =
            Failover::preferring(client, known.map(|known| known.core.holders.as_slice()).unwrap_or_default());
        if let Some(slow) = slow {
            failover.limit_attempts(slow.attempt);
        }
        let (outcome, certified) = loop {
            // A node may need every session that holders give it for one request. So it gets each request once: when
            // everybody is asked again, it is with another one.
            let prepared = client.prepare_as(signs, Action::Sign, Some(id), self.signing_version(), digests.clone())?;
            let vouchers = client.vouch_together(&prepared.unvouched).await?;
            let rpc = Sign(v1::SignCall {
                call: Some(v1::Call { vouchers, ..prepared.call }),
                messages: messages.to_vec(),
                known_certificate: known_certificate.clone(),
                ..v1::SignCall::default()
            });
            let request = prepared.id;
            let check = |reply| self.check_signatures(key, (signs, messages), request, reply);
            if let Some(result) = failover.round(&rpc, check).await {
                let signed = result.map_err(|refusal| Error::from(refusal).of_request(request))?;
                if !self.is_replaced(key, signed.0.version).await? {
                    break signed;
                }
            }
        };
        match known {
            // Other shares sign now, and their certificate came along: the next call is to know it.
            Some(known) if known.core.version == outcome.version => {
                if known.core.epoch < certified.core.epoch {
                    self.key_cache().renew(certified);
                }
            }
            Some(known) if known.core.version > outcome.version => {}
            _ => self.key_cache().remove(&key.view.name),
        }
        Ok(outcome)
    }

    /// Whether a version has signed in place of the current one. `key` may come from a single node, so a majority
    /// decides.
    async fn is_replaced(&self, key: &VerifiedKey, version: KeyVersion) -> Result<bool, Error> {
        if matches!(self.signing_version(), VersionSelector::Number(_)) || key.view.current <= Some(version) {
            return Ok(false);
        }
        Box::pin(self.peek_key(&key.view.name)).await?;
        Ok(self.trust().newest_version(&key.view.id) > Some(version))
    }

    /// Whether a node has reported a state version with DKLs23.
    pub(crate) fn has_dkls23(&self) -> bool {
        self.links().iter().any(|link| link.state_version() >= FAST_ECDSA)
    }

    fn ecdsa_timeouts(&self, signers: usize) -> Timeouts {
        if self.has_dkls23() {
            return Timeouts { deadline: Duration::from_mins(2), attempt: DEADLINE / 2 };
        }
        Timeouts {
            deadline: Duration::from_mins(15),
            attempt: Duration::from_secs(30) * u32::try_from(signers).unwrap_or(1),
        }
    }

    /// Takes a reply only when each signature verifies under the certified key of the version that it names; with that.
    fn check_signatures(
        &self,
        key: &VerifiedKey,
        (payload_type, messages): (&str, &[Bytes]),
        request_id: RequestId,
        reply: v1::SignReply,
    ) -> Result<(Signed, AnyCertified), Refusal> {
        let named = (KeyVersion::new(reply.version), Epoch::new(reply.epoch));
        let (Some(version), Some(epoch)) = named else { return Err(bad("did not say which version and epoch signed")) };
        // The certificate may be of another epoch, right before or after the shares changed: it certifies the same public key.
        self.trust().take_activations(&reply.activations)?;
        let certified = self.certified_signer(key, version, &reply.certificate)?;
        // What an earlier version signed of these messages is still there, and may have been revoked with it.
        if let VersionSelector::Number(asked) = self.signing_version() {
            if asked != version {
                return Err(bad(format!("signs with version {version} instead of {asked}")));
            }
        } else if let Some(newest) = self.trust().newest_version(&key.view.id).filter(|newest| *newest > version) {
            // No lie, if the answer was on its way meanwhile.
            let message = format!("version {version} signed, and version {newest} has taken its place");
            return Err(Refusal::new(ErrorCode::EpochChanged, message));
        }
        if reply.signatures.len() != messages.len() {
            let given = reply.signatures.len();
            let asked = messages.len();
            return Err(bad(format!("returned {given} signatures for {asked} messages")));
        }
        let verification = Verification::of_request(self.context(), certified.public_key.clone())?;
        if !are_valid(&verification, payload_type, messages, &reply.signatures) {
            return Err(bad(format!("gives a signature that does not verify under version {version}")));
        }
        self.trust().note_served(&key.view.id, version);
        let outcome = SignOutcome {
            signatures: reply.signatures.iter().map(|signature| signature.to_vec()).collect(),
            key_id: key.view.id,
            version,
            public_key: verification.key,
            epoch,
            coordinator: node_id(reply.coordinator),
            holders: reply.holders.into_iter().filter_map(node_id).collect(),
            attempts: reply.attempts,
            request_id,
        };
        Ok((outcome, certified))
    }

    /// The certificate under which a reply is judged: the one in it, or the one that was known.
    fn certified_signer(&self, key: &VerifiedKey, version: KeyVersion, bytes: &[u8]) -> Result<AnyCertified, Refusal> {
        if !bytes.is_empty() {
            let certificate: KeyCertificate = read("key certificate", bytes)?;
            return self.trust().check_on(Basis::Proof, &certificate, &key.view.id, &key.view.name, version);
        }
        let known = key.any_current().filter(|known| known.core.version == version);
        known
            .cloned()
            .ok_or_else(|| bad(format!("shows no certificate for version {version} of key `{}`", key.view.name)))
    }
}

/// Ed25519 signatures are verified together, which is faster.
fn are_valid(verification: &Verification, payload_type: &str, messages: &[Bytes], signatures: &[Bytes]) -> bool {
    let Some(key) = verification.key.ed25519() else {
        let mut signed = messages.iter().zip(signatures);
        return signed.all(|(message, signature)| verification.accepts(payload_type, message, signature));
    };
    let read = |bytes: &Bytes| bytes.as_ref().try_into().ok().map(Signature::from_bytes);
    signatures.iter().map(read).collect::<Option<Vec<_>>>().is_some_and(|signatures| {
        !verify_batch(messages.iter().zip(&signatures).map(|(message, signature)| (&key, message, signature)))
            .contains(&false)
    })
}

/// Whether an error may be due to an outdated or false view of the key.
fn may_be_another_key(error: &Error) -> bool {
    use ErrorCode::{InvalidArgument, NotFound, PayloadRefused, Unsupported, WrongState};
    matches!(error.code(), NotFound | WrongState | PayloadRefused | InvalidArgument | Unsupported)
}

pub(crate) fn node_id(number: u32) -> Option<NodeId> {
    u16::try_from(number).ok().and_then(NodeId::new)
}

/// Refuses here what no node would take.
fn check_sizes(messages: &[Vec<u8>]) -> Result<(), Error> {
    if messages.is_empty() {
        return Err(Error::new(ErrorCode::InvalidArgument, "there is no message to sign"));
    }
    if messages.len() > limits::MESSAGES_PER_REQUEST {
        let message = format!("a request has at most {} messages", limits::MESSAGES_PER_REQUEST);
        return Err(Error::new(ErrorCode::TooLarge, message).with_hint("sign them in several requests"));
    }
    let total: usize = messages.iter().map(Vec::len).sum();
    if total > limits::MESSAGES_BYTES || messages.iter().any(|message| message.len() > limits::MESSAGE_BYTES) {
        let message = format!("messages of one request have at most {} bytes together", limits::MESSAGES_BYTES);
        return Err(Error::new(ErrorCode::TooLarge, message));
    }
    Ok(())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::identity::Identity;
    use symbolon_protocol::lifecycle::KeyState;

    use super::*;
    use crate::signing::verify::tests::signed;
    use crate::transport::connect::config::Config;
    use crate::trust::tests::{genesis, next, verified};

    async fn client() -> Client {
        Client::connect(Config::new(genesis(), Identity::from_seed(&[99; 32]))).await.unwrap()
    }

    fn reply(signature: &Signature) -> v1::SignReply {
        v1::SignReply {
            signatures: vec![Bytes::copy_from_slice(signature.as_bytes())],
            version: 1,
            epoch: 1,
            coordinator: 2,
            holders: vec![1, 2],
            attempts: 1,
            ..v1::SignReply::default()
        }
    }

    #[tokio::test]
    async fn only_signatures_under_the_certified_key_are_taken() {
        let client = client().await;
        let key = verified(50, KeyState::Active);
        let id = RequestId::from_bytes([1; 16]);
        let (message, signature) = signed(50, b"payload");
        let messages = [Bytes::from(message)];
        let check = |reply| client.check_signatures(&key, (payload::RAW, &messages), id, reply);
        let (outcome, _) = check(reply(&signature)).unwrap();
        assert_eq!((outcome.version.get(), outcome.holders.len()), (1, 2));
        assert_eq!(outcome.coordinator, NodeId::new(2));
        // The shares changed, the public key did not.
        let (renewed, _) = check(v1::SignReply { epoch: 2, ..reply(&signature) }).unwrap();
        assert_eq!((renewed.epoch.get(), renewed.public_key), (2, outcome.public_key));

        let (_, own) = signed(51, b"payload");
        let (_, other) = signed(50, b"other");
        for bad in [
            // By a key of the node's own, and over another message.
            reply(&own),
            reply(&other),
            v1::SignReply { version: 2, ..reply(&signature) },
            v1::SignReply { version: 0, ..reply(&signature) },
            v1::SignReply { epoch: 0, ..reply(&signature) },
            v1::SignReply { signatures: Vec::new(), ..reply(&signature) },
            v1::SignReply { certificate: Bytes::from_static(b"\x01garbage"), ..reply(&signature) },
        ] {
            assert_eq!(check(bad).unwrap_err().code, ErrorCode::BadCertificate);
        }

        // A signature from before the next version took over is no answer to a request of today.
        let next = next(&key);
        // A staged version has a certificate too, so one node cannot retire the current version by showing it.
        let certificate = symbolon_protocol::wire::encode(&next).into();
        assert!(check(v1::SignReply { version: 2, certificate, signatures: Vec::new(), ..reply(&signature) }).is_err());
        assert!(check(reply(&signature)).is_ok());
        client.trust().check_certificate(&next, &key.view.id, &key.view.name, next.core.version).unwrap();
        assert!(check(reply(&signature)).unwrap_err().message.contains("has taken its place"));
    }

    #[test]
    fn sizes() {
        assert!(check_sizes(&[vec![0; limits::MESSAGE_BYTES]]).is_ok());
        assert!(check_sizes(&[Vec::new()]).is_ok(), "an empty message is a message");
        let code = |messages: &[Vec<u8>]| check_sizes(messages).unwrap_err().code();
        assert_eq!(code(&[]), ErrorCode::InvalidArgument);
        assert_eq!(code(&[vec![0; limits::MESSAGE_BYTES + 1]]), ErrorCode::TooLarge);
        assert_eq!(code(&vec![Vec::new(); limits::MESSAGES_PER_REQUEST + 1]), ErrorCode::TooLarge);
    }
}
