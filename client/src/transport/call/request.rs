//! Building and signing requests.

use prost::bytes::Bytes;
use rand_core::{OsRng, RngCore as _};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, RequestId};
use symbolon_protocol::internal::config::ConfigCommand;
use symbolon_protocol::internal::strict::{OwnSignature, StrictCommand};
use symbolon_protocol::request::{
    Action, AsCommand as _, BackupCommand, Command, MessageDigest, Path, Purpose, RequestBody, SignedRequest,
    VersionSelector,
};
use symbolon_protocol::state::log_key::LOG_KEY;
use symbolon_protocol::state::records::STATE_VERSION;
use symbolon_protocol::{limits, payload};
use symbolon_rpc::v1;

use crate::base::clock::{millis, now_ms};
use crate::base::error::Error;
use crate::base::request_ids::RequestIds;
use crate::transport::barrier::SignedChange;
use crate::transport::client::Client;

/// How far the start of a request's validity is backdated, because the node's clock may be behind.
const BACKDATE_MS: u64 = 30_000;
/// The minimum validity of a request, because the node's clock may be ahead.
const VALID_MS: u64 = 60_000;
/// How long a request stays valid after the deadline of its call.
const AFTER_DEADLINE_MS: u64 = 30_000;

/// Which proposal a reply may name as waiting for approval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proposed {
    /// The request itself.
    Itself(Digest),
    /// The proposal that the request approves or rejects.
    Other(Digest),
}

/// A request that is ready to be sent.
#[derive(Clone)]
pub(crate) struct Prepared {
    pub(crate) call: v1::Call,
    /// For a use of a key in a strict cluster, the signatures whose vouchers the call still lacks.
    pub(crate) unvouched: Vec<OwnSignature>,
    pub(crate) id: RequestId,
    /// The name of the request's command.
    pub(crate) name: &'static str,
    /// The id that the key gets when this is a create request.
    pub(crate) new_key: Option<KeyId>,
    /// The only proposal that the reply may name.
    pub(crate) proposal: Option<Proposed>,
    /// Verifies the report in the reply, if the request changes state.
    pub(crate) change: Option<SignedChange>,
    /// Whether the request only supports another one, so that its commit is not worth reporting.
    pub(crate) is_auxiliary: bool,
}

impl Prepared {
    /// The digest of the request's body.
    pub(crate) fn digest(&self) -> Digest {
        SignedRequest { body: self.call.body.to_vec().into(), signatures: Vec::new() }.digest()
    }
}

/// The wire form of a signed request.
pub(crate) fn to_call(request: SignedRequest) -> v1::Call {
    let signatures = request.signatures.iter().map(|signature| {
        let (role, touch) = signature.role.to_parts();
        v1::RoleSignature {
            role: role.into(),
            signer: Bytes::copy_from_slice(signature.signer.as_bytes()),
            signature: Bytes::copy_from_slice(signature.signature.as_bytes()),
            touch: touch.into(),
        }
    });
    let signatures = signatures.collect();
    let body = request.body.0.into();
    v1::Call { signatures, body, all_suites: true, state_version: STATE_VERSION, ..v1::Call::default() }
}

impl Client {
    /// Signs a request that names no key by its id.
    pub(crate) fn prepare(&self, action: impl Into<Command>) -> Result<Prepared, Error> {
        self.prepare_as(payload::RAW, action, None, VersionSelector::All, Vec::new())
    }

    /// Signs a request about a key.
    pub(crate) fn prepare_for(
        &self,
        action: impl Into<Command>,
        key: KeyId,
        version: VersionSelector,
    ) -> Result<Prepared, Error> {
        self.prepare_as(payload::RAW, action, Some(key), version, Vec::new())
    }

    /// Builds and signs a request whose messages are payloads of a type.
    pub(crate) fn sign_request(
        &self,
        payload_type: &str,
        action: Command,
        (key, version): (Option<KeyId>, VersionSelector),
        messages: Vec<MessageDigest>,
    ) -> Result<(RequestBody<Command>, SignedRequest), Error> {
        let (identity, second_factor) = self.credentials();
        let mut id = [0; 16];
        OsRng.fill_bytes(&mut id);
        let id = RequestId::from_bytes(id);
        // The log key's name is accepted only together with the checkpoint purpose.
        let purpose = match action.as_action() {
            Some(Action::CreateKey { name, .. }) if name.as_str() == LOG_KEY => Purpose::Checkpoint,
            _ => Purpose::Sign,
        };
        let now = now_ms();
        let deadline_ms = millis(self.deadline());
        let factor = second_factor.filter(|_| action.path() != Path::Read);
        let valid_ms = match factor {
            // A person may take any amount of time to touch the security key.
            Some(factor) if factor.is_interactive() => limits::REQUEST_LIFETIME_MS,
            _ => deadline_ms.saturating_add(AFTER_DEADLINE_MS).max(VALID_MS),
        };
        let body = RequestBody {
            cluster: self.trust().cluster(),
            client: self.identity(),
            request_id: id,
            not_before_ms: now.saturating_sub(BACKDATE_MS),
            expires_ms: now.saturating_add(valid_ms.min(limits::REQUEST_LIFETIME_MS - BACKDATE_MS)),
            action,
            key,
            version,
            purpose,
            payload_type: payload_type.to_owned(),
            context: self.context().clone(),
            messages,
        };
        let mut signed = SignedRequest::sign_command(&body, identity);
        if let Some(factor) = factor {
            let signature = factor.sign(&body.cluster, &signed)?;
            signed = signed.with_factor(signature);
        }
        if body.action.path() != Path::Read {
            RequestIds::note(id);
        }
        Ok((body, signed))
    }

    /// Like [`Client::sign_request`], and adds what is needed to send the request and to check its reply.
    pub(crate) fn prepare_as(
        &self,
        payload_type: &str,
        action: impl Into<Command>,
        key: Option<KeyId>,
        version: VersionSelector,
        messages: Vec<MessageDigest>,
    ) -> Result<Prepared, Error> {
        let (body, signed) = self.sign_request(payload_type, action.into(), (key, version), messages)?;
        let id = body.request_id;
        let name = body.action.name();
        let unvouched = self.unvouched(&signed)?;
        if body.action.path() == Path::Direct {
            return Ok(Prepared {
                call: to_call(signed),
                unvouched,
                id,
                name,
                new_key: None,
                proposal: None,
                change: None,
                is_auxiliary: false,
            });
        }
        // Refuse locally what every node would refuse. Uses of keys skip this work: their callers have checked the
        // sizes.
        let verified = signed.verify_command(&body.cluster)?;
        let new_key = matches!(body.action.as_action(), Some(Action::CreateKey { .. })).then(|| verified.key_id());
        let vouchers = self.vouch(&unvouched)?;
        let change = (body.action.path() == Path::Ordered)
            .then(|| SignedChange::new(&body.action, &signed, self.trust()).with_vouchers(vouchers.clone()));
        let proposal = body.action.proposal().map_or_else(|| Proposed::Itself(verified.digest()), Proposed::Other);
        let is_auxiliary = matches!(
            body.action,
            Command::Backup(BackupCommand::Register(_))
                | Command::Config(ConfigCommand::Upload(_))
                | Command::Approval(_)
                | Command::Strict(StrictCommand::Declare(_))
        );
        let call = v1::Call { vouchers: vouchers.to_field().into(), ..to_call(signed) };
        Ok(Prepared { call, unvouched: Vec::new(), id, name, new_key, proposal: Some(proposal), change, is_auxiliary })
    }
}

/// Converts the refusal of a read into an error. Nodes log a read only if they deny it, so only then is its request id
/// noted.
pub(super) fn failed_read(refusal: Refusal, id: RequestId) -> Error {
    if refusal.code == ErrorCode::PermissionDenied {
        RequestIds::note(id);
    }
    Error::from(refusal).of_request(id)
}

pub(crate) fn selector(version: Option<KeyVersion>, default: VersionSelector) -> VersionSelector {
    version.map_or(default, VersionSelector::Number)
}
