//! Requests for an evaluation with a key's shares, or for its approval.

use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, DataRole, Description, Path};
use crate::base::error::Refusal;
use crate::command::operation::{Operation, ReplyKey};
use crate::model::event_kind::Kind;

/// Uses a key that protects data. The request's messages are its encoded [`crate::evaluate::Item`]s.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum EvaluateCommand {
    /// Asks the holders for their contributions.
    Run {
        /// The operation.
        operation: Operation,
        /// The client's key, to which holders seal their contributions.
        reply_key: ReplyKey,
    },
    /// Requests approval to run the operation.
    Allow(Operation),
}
crate::wire_enum!(EvaluateCommand { 1 => Run { operation, reply_key }, 2 => Allow(operation) });

impl EvaluateCommand {
    /// What the key is used for.
    #[must_use]
    pub const fn operation(&self) -> &Operation {
        let (Self::Run { operation, .. } | Self::Allow(operation)) = self;
        operation
    }
}

impl Area for EvaluateCommand {
    fn properties(&self) -> Properties {
        let (name, request, verb, roles): (_, _, _, &[DataRole]) = match self.operation() {
            Operation::Encrypt => ("encrypt", "allow encryption", "encrypt", &[DataRole::Encrypter]),
            Operation::Decrypt => ("decrypt", "allow decryption", "decrypt", &[DataRole::Decrypter]),
            Operation::Agree => ("agree", "allow key agreement", "decrypt", &[DataRole::Decrypter]),
            Operation::Derive { .. } => ("derive", "allow derivation", "derive", &[DataRole::Deriver]),
            Operation::MacKey => ("prepare mac", "allow MACs", "mac", &[DataRole::Deriver]),
            Operation::Mac => ("mac", "allow MACs", "mac", &[DataRole::Deriver]),
            Operation::SealSecret(_) => ("seal secret", "allow sealing", "write secret", &[DataRole::SecretWriter]),
            Operation::ReadSecret { .. } => {
                ("read secret", "allow reading a secret", "read secret", &[DataRole::SecretReader])
            }
        };
        let (name, path, effect) = match self {
            Self::Run { .. } => (name, Path::Direct, Effect::Uses),
            Self::Allow(_) => (request, Path::Ordered, Effect::PlansUse),
        };
        row(name, path, About::KeyId, effect, Access::DataRoles(&[], roles)).decided_as(verb)
    }

    fn check(&self) -> Result<(), Refusal> {
        self.operation().check()
    }

    fn describe(&self) -> Description {
        Description::new(match self.operation() {
            Operation::Derive { path } => format!("path {path:?}"),
            operation => operation.secret().map(ToString::to_string).unwrap_or_default(),
        })
    }

    fn event(&self) -> Option<Kind> {
        None
    }
}
