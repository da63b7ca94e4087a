//! Commands that import an existing private key (`docs/spec/import.md`).

use super::check::invalid;
use super::deletion::describe_rules;
use super::properties::{About, Access, Effect, Properties, row};
use super::{Action, Area, Description, IMPORT, Path, Role};
use crate::base::error::Refusal;
use crate::base::id::{Digest, KeyVersion};
use crate::model::deletion::{DeletionRules, check_wait};
use crate::model::event_kind::Kind;
use crate::model::suite::{KeySuite, VerifyingKey};

/// A step of an import.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ImportCommand {
    /// Creates a key whose first version waits for its shares.
    Begin {
        /// The public key. Its suite becomes the key's.
        public_key: VerifyingKey,
        /// A value of the client's choice, by which it recognises an import that it began earlier.
        token: Digest,
        /// The key's deletion rules.
        rules: DeletionRules,
        /// Whether the key is excluded from backups.
        no_backup: bool,
        /// An [`Action::CreateKey`] without a ceremony.
        action: Action,
    },
    /// Asks for the token of a version's import, if the requester began it.
    Show(KeyVersion),
    /// Asks a holder for the one-time key to which its share is sealed.
    Offer(KeyVersion),
    /// Asks a holder to verify and store its share, and to vote for it. The share is sent as an attachment.
    Deliver {
        /// The version.
        version: KeyVersion,
        /// The digest of the attachment, computed like that of a message.
        attachment: Digest,
    },
    /// Cancels an import that waits for its shares.
    Cancel(KeyVersion),
    /// Adds a version to an RSA key. The new version replaces the current one once its shares are delivered.
    Rotate {
        /// The new version's public key.
        public_key: VerifyingKey,
        /// A value of the client's choice, by which it recognises an import that it began earlier.
        token: Digest,
        /// An [`Action::RotateKey`].
        action: Action,
    },
}
crate::wire_enum!(ImportCommand {
    1 => Begin { public_key, token, rules, no_backup, action },
    2 => Show(version),
    3 => Offer(version),
    4 => Deliver { version, attachment },
    5 => Cancel(version),
    6 => Rotate { public_key, token, action },
});

impl Area for ImportCommand {
    fn properties(&self) -> Properties {
        const ADMIN: Access = Access::Roles(&[]);
        // In addition to `show key`, a read must come from the client that began the import.
        let read = |name| {
            row(name, Path::Read, About::KeyId, Effect::Neutral, Access::Roles(&Role::ALL)).decided_as("show key")
        };
        match self {
            Self::Begin { .. } => row(IMPORT, Path::Ordered, About::KeyName, Effect::Neutral, ADMIN),
            Self::Rotate { .. } => {
                row("import key version", Path::Ordered, About::KeyId, Effect::Neutral, ADMIN).decided_as(IMPORT)
            }
            Self::Show(_) => read("show import"),
            Self::Offer(_) => read("read import key"),
            Self::Deliver { .. } => read("deliver imported share"),
            Self::Cancel(_) => {
                row("cancel import", Path::Ordered, About::KeyId, Effect::Neutral, ADMIN).decided_as(IMPORT)
            }
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::Begin { public_key, .. }
                if public_key.suite().spec().has_holder_keys || public_key.suite().is_ml_dsa() =>
            {
                invalid(format!("a key of suite {} cannot be imported", public_key.suite()))
            }
            Self::Begin {
                public_key,
                rules,
                action: action @ Action::CreateKey { policy, ceremony: None, .. },
                ..
            } => {
                check_wait(rules.min_wait_ms)?;
                policy.check_for(public_key.suite().into())?;
                // State versions 3 and 4 refuse this before anything else, and the history records that.
                if public_key.suite() == KeySuite::Rsa && policy.rotate_every_ms.is_some() {
                    return invalid(
                        "an RSA key gets its rotation interval after the import: give --rotate-every never, and \
                         then set it with `symbolon key policy`",
                    );
                }
                action.check()
            }
            Self::Begin { .. } => invalid("an import creates a key, without a ceremony"),
            Self::Rotate { public_key, .. } if public_key.suite() != KeySuite::Rsa => {
                invalid(format!("a new version of suite {} is generated, not imported", public_key.suite()))
            }
            Self::Rotate { action: action @ Action::RotateKey { .. }, .. } => action.check(),
            Self::Rotate { .. } => invalid("the import of a new version must contain a key rotation"),
            Self::Show(_) | Self::Offer(_) | Self::Deliver { .. } | Self::Cancel(_) => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        match self {
            Self::Begin { public_key, rules, no_backup, action, .. } => {
                let mut rules = describe_rules(Some(rules.locked), Some(rules.min_wait_ms));
                rules.extend(no_backup.then(|| "excluded from backups".to_owned()));
                action.describe().after(rules.join(", ")).after(describe_key(public_key))
            }
            Self::Rotate { public_key, action, .. } => action.describe().after(describe_key(public_key)),
            Self::Show(version) | Self::Offer(version) | Self::Deliver { version, .. } | Self::Cancel(version) => {
                Description::new(format!("version {version}"))
            }
        }
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::Cancel(_) => Some(Kind::KeyFailed),
            Self::Begin { .. } | Self::Rotate { .. } | Self::Show(_) | Self::Offer(_) | Self::Deliver { .. } => None,
        }
    }
}

fn describe_key(key: &VerifyingKey) -> String {
    match key.rsa_bits() {
        Some(bits) => format!("RSA of {bits} bits, SHA-256 of the modulus {}", hex::encode(key.short())),
        None => format!("suite {}, public key {key}", key.suite()),
    }
}
