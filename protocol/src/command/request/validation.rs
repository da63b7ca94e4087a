//! Request validation, which every request passes: encoding, limits, cluster id, supported features and signatures.

use super::check::Checked;
use super::config::ConfigCommand;
use super::{
    AsCommand, CatalogCommand, Command, RequestBody, RequestSignature, RestoreCommand, SecretCommand, SignatureRole,
    SignedRequest, VerifiedRequest, check,
};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::ClusterId;
use crate::base::identity::{Domain, Signature, preimage, verify_batch};
use crate::base::limits;
use crate::base::wire::{WireError, decode};
use crate::model::suite::KeySuite;

/// The requests that may exceed the usual size limit, under some state version.
#[derive(Clone, Copy)]
pub(crate) struct LargeRequests {
    /// The size limit of these requests, in bytes.
    pub(crate) bytes: usize,
    /// Whether the restore of an RSA version may be large.
    pub(crate) has_rsa: bool,
    /// Whether the restore of a version with seats may be large.
    pub(crate) has_seats: bool,
    /// Whether an atomic change of access may be large.
    pub(crate) has_atomic_changes: bool,
    /// Whether delegation commands may be large.
    pub(crate) has_delegation: bool,
    /// Whether a request that stores certificates may be large.
    pub(crate) has_stored_certificates: bool,
    /// Whether a change of a secret's labels may be large.
    pub(crate) has_large_labels: bool,
    /// Whether a switch, or a receipt with its voucher, may be large.
    pub(crate) has_strictness: bool,
}

impl LargeRequests {
    /// Whether a request with this command may exceed the usual size limit.
    fn includes(&self, command: &Command) -> bool {
        match command {
            Command::Secret(SecretCommand::Put { .. }) | Command::Catalog(CatalogCommand::Change(..)) => true,
            Command::Restore(RestoreCommand::Activate { core, .. }) => {
                (self.has_rsa && core.key.suite() == KeySuite::Rsa) || (self.has_seats && core.has_seating())
            }
            Command::Config(ConfigCommand::Upload(_) | ConfigCommand::Apply(_)) => self.has_atomic_changes,
            Command::Delegation(_) => self.has_delegation,
            Command::Pki(_) => self.has_stored_certificates,
            Command::Strict(_) => self.has_strictness,
            Command::Secret(SecretCommand::ChangeMetadata { .. } | SecretCommand::ChangeMetadataIf { .. }) => {
                self.has_large_labels
            }
            _ => false,
        }
    }
}

/// A decoded request whose signatures are not yet verified.
struct Unverified<'a, A> {
    request: &'a SignedRequest,
    body: RequestBody<A>,
    /// The requester's signature, which claims to be from the client in the body.
    signature: &'a Signature,
    factor: Option<RequestSignature>,
    checked: Checked,
}

pub(super) fn bad_signature<T>(message: &str) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::BadSignature, message))
}

impl SignedRequest {
    /// Decodes and validates a request, and verifies its signatures.
    ///
    /// # Errors
    /// [`Refusal`] with the first rule that is broken.
    pub fn verify(&self, cluster: &ClusterId) -> Result<VerifiedRequest, Refusal> {
        self.verify_as(cluster)
    }

    /// Decodes and validates a request that holds any command, and verifies its signatures.
    ///
    /// # Errors
    /// [`Refusal`] with the first rule that is broken.
    pub fn verify_command(&self, cluster: &ClusterId) -> Result<VerifiedRequest<Command>, Refusal> {
        self.verify_as(cluster)
    }

    /// The body, without any check of its signatures.
    ///
    /// # Errors
    /// [`WireError`] if it is malformed.
    pub fn unverified_body(&self) -> Result<RequestBody<Command>, WireError> {
        decode(&self.body.0)
    }

    fn verify_as<A: AsCommand>(&self, cluster: &ClusterId) -> Result<VerifiedRequest<A>, Refusal> {
        self.parse(cluster)?.verify()
    }

    /// Verifies a request from a log entry, for `apply`. Payload types that never enter the log are refused.
    pub(crate) fn verify_committed(
        &self,
        cluster: &ClusterId,
        has_ml_dsa: bool,
    ) -> Result<VerifiedRequest<Command>, Refusal> {
        Unverified { checked: Checked::InLog { has_ml_dsa }, ..self.parse(cluster)? }.verify()
    }

    /// Verifies each request as [`SignedRequest::verify`] does, in order, but faster through batch verification. Not
    /// for use in `apply` or for blame.
    #[must_use]
    pub fn verify_batch(requests: &[Self], cluster: &ClusterId) -> Vec<Result<VerifiedRequest, Refusal>> {
        Self::verify_all(requests, cluster)
    }

    /// Batch-verifies requests that hold any command. See [`SignedRequest::verify_batch`].
    #[must_use]
    pub fn verify_all<A: AsCommand>(
        requests: &[Self],
        cluster: &ClusterId,
    ) -> Vec<Result<VerifiedRequest<A>, Refusal>> {
        let parsed: Vec<_> = requests.iter().map(|request| request.parse(cluster)).collect();
        let batch = parsed.iter().flatten().map(|parsed| {
            (&parsed.body.client, preimage(Domain::Request, cluster, &parsed.request.body.0), parsed.signature)
        });
        let mut verdicts = verify_batch(batch).into_iter();
        let verified = parsed.into_iter().map(|parsed| {
            // A request that did not parse has no verdict.
            let parsed = parsed?;
            let is_signed = verdicts.next() == Some(true);
            parsed.finish(is_signed)
        });
        verified.collect()
    }

    /// Checks the size of the body. Only a request that stores a secret, labels or certificates, restores an RSA
    /// version or one with seats, edits access or is a delegation command may exceed the usual limit, up to
    /// `secret_bytes`.
    ///
    /// # Errors
    /// `too_large`.
    pub fn check_size(&self, secret_bytes: usize) -> Result<(), Refusal> {
        self.check_size_with(LargeRequests {
            bytes: secret_bytes,
            has_rsa: true,
            has_seats: true,
            has_atomic_changes: true,
            has_delegation: true,
            has_stored_certificates: true,
            has_large_labels: true,
            has_strictness: true,
        })
    }

    /// Checks the size of the body, with the exceptions that a given state version allows.
    pub(crate) fn check_size_with(&self, large: LargeRequests) -> Result<(), Refusal> {
        let size = self.body.0.len();
        if size <= limits::REQUEST_BODY_BYTES
            || (size <= large.bytes && self.unverified_body().is_ok_and(|body| large.includes(&body.action)))
        {
            return Ok(());
        }
        let message = format!("a request body has at most {} bytes", limits::REQUEST_BODY_BYTES);
        Err(Refusal::new(ErrorCode::TooLarge, message))
    }

    fn parse<A: AsCommand>(&self, cluster: &ClusterId) -> Result<Unverified<'_, A>, Refusal> {
        self.check_size(limits::SECRET_REQUEST_BYTES)?;
        let body: RequestBody<A> = decode(&self.body.0)?;
        if body.cluster != *cluster {
            let message = format!("the request is for cluster {}, this is {cluster}", body.cluster);
            return Err(Refusal::new(ErrorCode::WrongCluster, message));
        }
        if self.signatures.iter().any(|signature| signature.role == SignatureRole::Approver) {
            let message =
                "signatures in the role Approver are not supported by this version: approve with a request of your own";
            return Err(Refusal::new(ErrorCode::Unsupported, message));
        }
        let (signature, factor) = match self.signatures.as_slice() {
            [signature] => (signature, None),
            [signature, factor] if factor.role != SignatureRole::Requester => (signature, Some(*factor)),
            _ => {
                return bad_signature(
                    "a request carries one signature of its requester, and at most one second factor after it",
                );
            }
        };
        if signature.role != SignatureRole::Requester || signature.signer != body.client {
            return bad_signature("the request was not signed by the client that it names");
        }
        Ok(Unverified { request: self, body, signature: &signature.signature, factor, checked: Checked::OnArrival })
    }
}

impl<A: AsCommand> Unverified<'_, A> {
    fn verify(self) -> Result<VerifiedRequest<A>, Refusal> {
        let is_signed =
            self.body.client.verifies(Domain::Request, &self.body.cluster, &self.request.body.0, self.signature);
        self.finish(is_signed)
    }

    /// Completes validation, given whether the requester's signature is valid.
    fn finish(self, is_signed: bool) -> Result<VerifiedRequest<A>, Refusal> {
        let Self { request, body, factor, checked, .. } = self;
        if !is_signed {
            return bad_signature("the signature over the request does not verify");
        }
        let digest = request.digest();
        if let Some(factor) = &factor {
            if factor.signer == body.client {
                return bad_signature("the second factor must be another key than the client's identity");
            }
            factor.check_factor(&body.cluster, &request.body.0, &digest)?;
        }
        check::check_body(&body, checked)?;
        Ok(VerifiedRequest::new(body, digest, factor))
    }
}
