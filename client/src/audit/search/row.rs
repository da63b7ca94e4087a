//! One row of a search.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use symbolon_protocol::audit::event::with_attributes;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::evaluate::Operation;
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, Name, NodeId, RequestId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::request::{Action, Command, RequestBody, SecretPath};

/// One request, from the records of all nodes that handled it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Use {
    /// The time of the request's first record, in milliseconds since 1970.
    pub time_ms: u64,
    /// The request id, which the client chose.
    pub request: RequestId,
    /// The name that the client had then. For a session, the client whose rights it had.
    pub client: Option<Name>,
    /// The `ROLE:SUBJECT` of a login or a delegated token.
    pub subject: Option<String>,
    /// The accessor, if a session made the request.
    pub token: Option<PublicKey>,
    /// The requested action, such as `sign`.
    pub action: &'static str,
    /// The id of the key.
    pub key_id: Option<KeyId>,
    /// The name of the key.
    pub key: Option<Name>,
    /// The version that was used.
    pub version: Option<KeyVersion>,
    /// What the request was about.
    pub details: UseDetails,
    /// The nodes that recorded a contribution.
    pub granted_by: BTreeSet<NodeId>,
    /// The nodes that recorded a refusal.
    pub refused_by: BTreeSet<NodeId>,
    /// The first refusal.
    pub refusal: Option<Refusal>,
}

impl Use {
    /// Whether any node contributed. The others may have refused, so it need not have succeeded.
    #[must_use]
    pub fn is_granted(&self) -> bool {
        !self.granted_by.is_empty()
    }

    /// Who made the request, for display: a subject, a client, or else the identity.
    #[must_use]
    pub fn who(&self) -> String {
        let name = self.subject.clone().or_else(|| self.client.as_ref().map(Name::to_string));
        name.unwrap_or_else(|| self.details.identity.to_string())
    }

    /// `granted`, or the refusal.
    #[must_use]
    pub fn outcome(&self) -> String {
        match self.refusal.as_ref().filter(|_| !self.is_granted()) {
            Some(refusal) => format!("{}: {}", refusal.code.row().name, refusal.message),
            None => "granted".to_owned(),
        }
    }
}

/// What a request was about. Its client signed all of this.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UseDetails {
    /// The public key that signed the request.
    pub identity: PublicKey,
    /// The path of the secret.
    pub secret: Option<SecretPath>,
    /// The version of the secret.
    pub secret_version: Option<u32>,
    /// The path of a derived key.
    pub derivation_path: Option<String>,
    /// The request's attributes. For encryption and decryption, the logged part of the encryption context.
    pub context: BTreeMap<String, String>,
    /// For each message that was to be signed, its [digest](symbolon_protocol::request::MessageDigest).
    pub digests: Vec<Digest>,
}

impl UseDetails {
    pub(crate) fn of(body: &RequestBody<Command>) -> Self {
        let operation = if let Command::Evaluate(command) = &body.action { Some(command.operation()) } else { None };
        let signed = body.messages.iter().filter(|_| body.action == Command::Action(Action::Sign));
        Self {
            identity: body.client,
            secret: body.action.secret().cloned(),
            secret_version: operation.and_then(Operation::secret).map(|secret| secret.version),
            derivation_path: if let Some(Operation::Derive { path }) = operation { Some(path.clone()) } else { None },
            context: body.context.clone(),
            digests: signed.map(|message| message.digest).collect(),
        }
    }
}

/// One line for people, with the client's own text quoted.
impl fmt::Display for UseDetails {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match (&self.secret, &self.derivation_path, self.digests.as_slice()) {
            (Some(path), ..) => {
                self.secret_version.map_or(path.to_string(), |number| format!("{path}, version {number}"))
            }
            (_, Some(path), _) => format!("path {path:?}"),
            (_, _, [digest]) => format!("digest {digest}"),
            (_, _, [digest, more @ ..]) => format!("digest {digest} and {} more", more.len()),
            (None, None, []) => String::new(),
        };
        f.write_str(&with_attributes(&what, &self.context))
    }
}
