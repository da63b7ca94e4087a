//! Client requests: a canonical body and the signatures over it.
//!
//! Every client call is a request, including reads. The signature covers the whole body, and nothing outside the body
//! can change what is done. Messages are sent alongside the body, which binds them by length and digest.

mod action;
pub(crate) mod approval;
mod backup;
mod catalog;
mod ceremony;
mod check;
mod class;
mod client;
mod command;
pub(crate) mod config;
pub(crate) mod confirmation;
mod data_grant;
pub(crate) mod delegation;
mod deletion;
mod description;
mod evaluate;
mod factor;
mod grant;
mod import;
mod key;
mod key_policy;
mod lease;
mod login;
mod mount;
pub(crate) mod pki;
mod planned;
mod restore;
pub(crate) mod restore_step;
mod secret;
mod service;
mod session;
mod settings;
mod signing;
pub(crate) mod strict;
mod tenant;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;
mod time;
mod usage;
mod validation;

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

pub(crate) use self::action::properties::{self, CREATING_ACTIONS, IMPORT, ROTATE};
pub use self::action::{Action, Path};
pub use self::backup::BackupCommand;
pub(crate) use self::catalog::check_labels;
pub use self::catalog::{CatalogCommand, EntryChange};
pub use self::ceremony::{KeyCeremony, Participant, check_value, check_value_of};
pub use self::class::{ClassRules, Quorum};
pub use self::client::ClientCommand;
pub(crate) use self::command::{Area, in_area};
pub use self::command::{AsCommand, Command};
pub use self::data_grant::{DataGrant, DataRole, GrantCommand};
pub use self::deletion::DeletionCommand;
pub(crate) use self::description::Description;
pub use self::evaluate::EvaluateCommand;
pub use self::factor::{CredentialKind, Credentials, NAMESPACE, Touch, application_digest};
pub use self::grant::{Grant, Role};
pub use self::import::ImportCommand;
pub use self::key::KeyCommand;
pub(crate) use self::key::{CreateKey, check_post_quantum};
pub use self::key_policy::KeyPolicy;
pub use self::lease::{LeaseCommand, LeaseTerms};
pub use self::login::{LoginCommand, LoginRole};
pub use self::mount::MountCommand;
pub use self::planned::Planned;
pub use self::restore::RestoreCommand;
pub use self::restore_step::{LostSchedule, RestoreStep, RevertedFor};
pub use self::secret::{Availability, SecretCommand};
pub use self::service::ServiceCommand;
pub use self::session::{SessionCommand, SessionSelector};
pub use self::settings::SettingsCommand;
pub use self::signing::SigningCommand;
pub use self::tenant::TenantCommand;
pub use self::time::TimeCommand;
pub use self::usage::{ClientUses, UsageCommand, UsageRecords, UsageSummary, UseCounts};
pub(crate) use self::validation::LargeRequests;
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, KeyId, KeyVersion, RequestId};
use crate::base::identity::{Domain, Identity, PublicKey, Signature, tagged_hash};
use crate::base::limits;
use crate::base::wire::{Bytes, Wire, encode};
pub use crate::format::v1::key::{Purpose, Suite};
pub use crate::model::class::KeyClass;
pub use crate::model::client_status::{RemovedClient, Suspension};
pub use crate::model::deletion::DeletionRules;
pub use crate::model::earlier::{EarlierSigning, EarlierVersions};
pub use crate::model::login::{LoginMethod, NewSession, SessionKey, TokenRule};
pub use crate::model::mount::{Engine, Mount};
pub use crate::model::roster::RosterPlan;
pub use crate::model::seats::{HoldersNeeded, QuantumThreshold};
pub use crate::model::secret::{SecretId, SecretPath, SecretRules};
pub use crate::model::settings::Setting;
pub use crate::model::tenant::Tenant;

/// Selects the key versions that a request applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionSelector {
    /// The active version.
    Active,
    /// Every version.
    All,
    /// The version with this number.
    Number(KeyVersion),
}
crate::wire_enum!(VersionSelector { 1 => Active, 2 => All, 3 => Number(number) });

/// The length and digest by which a request body binds a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MessageDigest {
    /// The message's length in bytes.
    pub length: u32,
    /// `SHA-256(length("symbolon/message/v1") || "symbolon/message/v1" || message)`.
    pub digest: Digest,
}
crate::wire_struct!(MessageDigest { length, digest });

impl MessageDigest {
    /// Hashes a message.
    #[must_use]
    pub fn of(message: &[u8]) -> Self {
        Self {
            length: u32::try_from(message.len()).unwrap_or(u32::MAX),
            digest: tagged_hash("symbolon/message/v1", message),
        }
    }
}

/// Everything that a client's signature covers. `RequestBody<Command>` can hold every operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestBody<A = Action> {
    /// The target cluster.
    pub cluster: ClusterId,
    /// The client's identity.
    pub client: PublicKey,
    /// A random id, unique to the request.
    pub request_id: RequestId,
    /// The start of validity, milliseconds since 1970.
    pub not_before_ms: u64,
    /// The exclusive end of validity, at most five minutes after `not_before_ms`.
    pub expires_ms: u64,
    /// The operation.
    pub action: A,
    /// The key, if the operation applies to an existing one.
    pub key: Option<KeyId>,
    /// The key version.
    pub version: VersionSelector,
    /// What the key is to be used for.
    pub purpose: Purpose,
    /// How holders parse the messages: the key's payload type ([`crate::payload::TYPES`]), or `raw` if nothing is
    /// signed.
    pub payload_type: String,
    /// The request's attributes, sorted. Policies can read them.
    pub context: BTreeMap<String, String>,
    /// The length and digest of each message.
    pub messages: Vec<MessageDigest>,
}
crate::wire_struct!(RequestBody<A: Wire> {
    cluster,
    client,
    request_id,
    not_before_ms,
    expires_ms,
    action,
    key,
    version,
    purpose,
    payload_type,
    context,
    messages,
});

impl<A> RequestBody<A> {
    fn replace_action<B>(self, action: B) -> (RequestBody<B>, A) {
        let Self { cluster, client, request_id, not_before_ms, expires_ms, key, version, purpose, .. } = self;
        let Self { payload_type, context, messages, action: before, .. } = self;
        let body = RequestBody {
            cluster,
            client,
            request_id,
            not_before_ms,
            expires_ms,
            action,
            key,
            version,
            purpose,
            payload_type,
            context,
            messages,
        };
        (body, before)
    }
}

impl<A: AsCommand> RequestBody<A> {
    /// Converts the body to a `RequestBody<Action>`. `None` if its command is not an [`Action`].
    #[must_use]
    pub fn narrow(&self) -> Option<RequestBody> {
        let action = self.action.as_action()?.clone();
        Some(self.clone().replace_action(action).0)
    }

    /// Converts the body to a `RequestBody<Command>`, the type that the replicated state works on.
    pub(crate) fn widen(&self) -> RequestBody<Command> {
        self.clone().replace_action(self.action.as_command().into_owned()).0
    }

    pub(crate) fn properties(&self) -> properties::Properties {
        self.action.as_command().properties()
    }
}

/// The role in which a request was signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignatureRole {
    /// The requesting client.
    Requester,
    /// An approver. This version refuses such signatures.
    Approver,
    /// A second credential of the client, kept in a file.
    SecondFactor,
    /// A second credential of the client, on an OpenSSH security key.
    SecurityKey(Touch),
}
crate::wire_enum!(SignatureRole { 1 => Requester, 2 => Approver, 3 => SecondFactor, 4 => SecurityKey(touch) });

/// A signature over a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestSignature {
    /// The signer's role.
    pub role: SignatureRole,
    /// The signer's public key.
    pub signer: PublicKey,
    /// The signature over the body: in [`Domain::Request`] for the requester, otherwise as the role defines.
    pub signature: Signature,
}
crate::wire_struct!(RequestSignature { role, signer, signature });

/// A request as it is transmitted, not yet verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedRequest {
    /// The canonical body.
    pub body: Bytes,
    /// The signatures over the body.
    pub signatures: Vec<RequestSignature>,
}
crate::wire_struct!(SignedRequest { body, signatures });

/// A request whose encoding, cluster and signatures are verified. Validity time, replay and permissions are not yet
/// checked.
#[derive(Debug, Clone)]
pub struct VerifiedRequest<A = Action> {
    body: RequestBody<A>,
    digest: Digest,
    /// The id that a create request gives its key.
    new_key: KeyId,
    /// A valid second-factor signature. Whether its key belongs to the client is not yet checked.
    factor: Option<RequestSignature>,
}

#[cfg(test)]
impl<A> RequestBody<A> {
    /// A request without key or messages that is valid for a minute.
    pub(crate) fn for_test(cluster: ClusterId, client: PublicKey, not_before_ms: u64, action: A) -> Self {
        Self {
            cluster,
            client,
            request_id: RequestId::from_bytes([1; 16]),
            not_before_ms,
            expires_ms: not_before_ms + 60_000,
            action,
            key: None,
            version: VersionSelector::All,
            purpose: Purpose::Sign,
            payload_type: "raw".to_owned(),
            context: BTreeMap::new(),
            messages: Vec::new(),
        }
    }
}

impl VerifiedRequest<Command> {
    /// Converts the request as [`VerifiedRequest::narrow`] does, without a copy. Returns it unchanged as the error if
    /// its command is not an [`Action`].
    #[expect(clippy::result_large_err, reason = "both results are the request")]
    pub fn into_action(self) -> Result<VerifiedRequest, Self> {
        let Self { body, digest, new_key, factor } = self;
        match body.replace_action(()) {
            (body, Command::Action(action)) => {
                Ok(VerifiedRequest { body: body.replace_action(action).0, digest, new_key, factor })
            }
            (body, command) => Err(Self { body: body.replace_action(command).0, digest, new_key, factor }),
        }
    }
}

impl<A: AsCommand> VerifiedRequest<A> {
    fn new(body: RequestBody<A>, digest: Digest, factor: Option<RequestSignature>) -> Self {
        Self { new_key: body.action.new_key_id(&digest), body, digest, factor }
    }
    /// Skips verification, for tests of the code that follows it.
    #[cfg(test)]
    pub(crate) fn for_test(body: RequestBody<A>) -> Self {
        Self::new(body, Digest::from_bytes([0; 32]), None)
    }
    /// The verified body.
    #[must_use]
    pub fn body(&self) -> &RequestBody<A> {
        &self.body
    }
    /// Converts the request for code that handles only an [`Action`].
    ///
    /// # Errors
    /// `invalid_argument` if it asks for another command.
    pub fn narrow(&self) -> Result<VerifiedRequest, Refusal> {
        let misrouted = || format!("`{}` cannot be sent through this call", self.body.properties().name);
        let body = self.body.narrow().ok_or_else(|| Refusal::new(ErrorCode::InvalidArgument, misrouted()))?;
        Ok(VerifiedRequest { body, digest: self.digest, new_key: self.new_key, factor: self.factor })
    }
    /// Converts the request to a `VerifiedRequest<Command>`, the type that the replicated state works on.
    pub(crate) fn widen(&self) -> VerifiedRequest<Command> {
        VerifiedRequest { body: self.body.widen(), digest: self.digest, new_key: self.new_key, factor: self.factor }
    }
    /// The tagged SHA-256 of the canonical body.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.digest
    }
    /// The key id that a create request gives its key.
    #[must_use]
    pub fn key_id(&self) -> KeyId {
        self.new_key
    }
    /// The credential, among the client's second `credentials`, that also signed the request, if any.
    #[must_use]
    pub fn confirmed_with(&self, credentials: &Credentials) -> Option<PublicKey> {
        self.factor.filter(|factor| factor.is_by(credentials)).map(|factor| factor.signer)
    }
    /// Whether one of the client's second `credentials` also signed the request.
    #[must_use]
    pub fn is_confirmed_by(&self, credentials: &Credentials) -> bool {
        self.confirmed_with(credentials).is_some()
    }
    /// Checks the validity time against a clock.
    ///
    /// # Errors
    /// `request_expired` or `request_not_yet_valid`; the message says by how many seconds the clocks differ at least.
    pub fn check_time(&self, now_ms: u64) -> Result<(), Refusal> {
        let seconds = |ms: u64| ms.div_ceil(1000);
        if now_ms >= self.body.expires_ms {
            let late = seconds(now_ms - self.body.expires_ms);
            let message = format!("the request expired {late} s ago by the clock of this node");
            return Err(Refusal::new(ErrorCode::RequestExpired, message).with("seconds", Detail::Number(late)));
        }
        if now_ms < self.body.not_before_ms {
            let early = seconds(self.body.not_before_ms - now_ms);
            let message = format!("the request becomes valid in {early} s by the clock of this node");
            return Err(Refusal::new(ErrorCode::RequestNotYetValid, message).with("seconds", Detail::Number(early)));
        }
        Ok(())
    }
    /// Checks that the messages are the ones that the body names.
    ///
    /// # Errors
    /// `bad_signature` or `too_large`.
    pub fn check_messages(&self, messages: &[Bytes]) -> Result<(), Refusal> {
        let total: usize = messages.iter().map(|m| m.0.len()).sum();
        if total > limits::MESSAGES_BYTES || messages.iter().any(|m| m.0.len() > limits::MESSAGE_BYTES) {
            let message = format!("messages of one request have at most {} bytes together", limits::MESSAGES_BYTES);
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        let same = messages.len() == self.body.messages.len()
            && messages.iter().zip(&self.body.messages).all(|(m, named)| MessageDigest::of(&m.0) == *named);
        if same {
            Ok(())
        } else {
            Err(Refusal::new(ErrorCode::BadSignature, "the messages are not the ones that the client signed for"))
        }
    }
}

impl SignedRequest {
    /// Signs a body as its requester.
    #[must_use]
    pub fn sign(body: &RequestBody, identity: &Identity) -> Self {
        Self::sign_command(body, identity)
    }

    /// Signs a body that holds any command, as its requester.
    #[must_use]
    pub fn sign_command(body: &RequestBody<impl AsCommand>, identity: &Identity) -> Self {
        let bytes = encode(body);
        let signature = identity.sign(Domain::Request, &body.cluster, &bytes);
        Self {
            body: Bytes(bytes),
            signatures: vec![RequestSignature { role: SignatureRole::Requester, signer: identity.public(), signature }],
        }
    }

    /// The tagged SHA-256 of the body. Does not verify the request.
    #[must_use]
    pub fn digest(&self) -> Digest {
        let tagged = Sha256::new().chain_update(b"symbolon/request-digest/v1").chain_update(&self.body.0);
        Digest::from_bytes(tagged.finalize().into())
    }
}
