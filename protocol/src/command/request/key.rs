//! Commands about keys that state version 1 lacks. Rotation, resharing, revocation and destruction are the same
//! [`Action`]s for every key.

use std::collections::BTreeMap;

use super::check::invalid;
use super::deletion::describe_rules;
use super::properties::{About, Access, Effect, Properties, row};
use super::{Action, Area, Command, Description, ImportCommand, KeyCeremony, KeyPolicy, Path, ROTATE, Role};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion, Name};
use crate::base::limits::CHALLENGE_BYTES;
use crate::model::deletion::{DeletionRules, check_wait};
use crate::model::event_kind::Kind;
use crate::model::kind::KeyKind;
use crate::model::origin::KeyOrigin;
use crate::model::purpose::KeyPurpose;
use crate::model::roster::RosterPlan;
use crate::model::seats::QuantumThreshold;
use crate::model::suite::{KeySuite, NO_RSA, RsaSize};

const CEREMONY_LIMITS: &str = "only signing keys are created in a ceremony, and without deletion rules";

/// Creates a key that release 0.1.0 does not have, controls a key that protects data, or attests any key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyCommand {
    /// Creates a key.
    Create {
        /// The key's purpose: any but [`KeyPurpose::Sign`].
        purpose: KeyPurpose,
        /// An [`Action::CreateKey`].
        action: Action,
    },
    /// Refuses every use of earlier versions, until the minimum is lowered again.
    SetMinVersion(KeyVersion),
    /// Lets a revoked version decrypt again.
    Reopen(KeyVersion),
    /// Asks a node for a [`crate::state::controls::ControlsView`].
    ShowControls,
    /// Asks a holder for a [`crate::attestation::HolderQuote`].
    Attest {
        /// The version whose current shares are attested.
        version: KeyVersion,
        /// The verifier's challenge.
        challenge: String,
    },
    /// Creates a signing key with a suite other than Ed25519.
    CreateWithSuite {
        /// The key's suite: any but [`KeySuite::Ed25519`].
        suite: KeySuite,
        /// An [`Action::CreateKey`].
        action: Action,
    },
    /// Creates a key of any kind that has deletion rules from the start, has a parent, is excluded from backups, or is
    /// post-quantum.
    CreateWithRules {
        /// The key's purpose.
        purpose: KeyPurpose,
        /// The key's suite, which is [`KeySuite::Ed25519`] unless it signs.
        suite: KeySuite,
        /// The key's deletion rules.
        rules: DeletionRules,
        /// Whether the key is excluded from backups, whatever the cluster settings.
        no_backup: bool,
        /// The key that the new key succeeds or accompanies. Access is then decided on the parent's name.
        parent: Option<KeyId>,
        /// Whether the key's versions are post-quantum, whatever the cluster settings.
        post_quantum: bool,
        /// An [`Action::CreateKey`].
        action: Action,
    },
    /// An [`Action::RotateKey`] whose new version is post-quantum, like every later one.
    RotatePostQuantum(Action),
    /// Asks which post-quantum versions have a PRF key that a former member may know, and which members those are.
    ShowExposed,
    /// Creates an RSA key. Its generation may wait for others, and takes seconds to minutes.
    CreateRsa {
        /// The size of the key.
        size: RsaSize,
        /// The key's deletion rules.
        rules: DeletionRules,
        /// Whether the key is excluded from backups, whatever the cluster settings.
        no_backup: bool,
        /// The key that the new key succeeds or accompanies. Access is then decided on the parent's name.
        parent: Option<KeyId>,
        /// An [`Action::CreateKey`].
        action: Action,
    },
    /// Rotates an RSA key to a version of this size. A plain rotation keeps the size.
    RotateRsa {
        /// The size of the new version.
        size: RsaSize,
        /// An [`Action::RotateKey`].
        action: Action,
    },
    /// Cancels the generation of an RSA version. Unlike a revocation, it is refused if the version is done.
    CancelGeneration(KeyVersion),
    /// Asks how far the generation of an RSA version has come.
    ShowGeneration(KeyVersion),
    /// Creates a post-quantum key for encryption or derivation, with a quantum threshold.
    CreateWithSeats {
        /// The key's purpose.
        purpose: KeyPurpose,
        /// The quantum threshold of the key's versions.
        quantum_threshold: QuantumThreshold,
        /// The key's deletion rules.
        rules: DeletionRules,
        /// Whether the key is excluded from backups, whatever the cluster settings.
        no_backup: bool,
        /// The key that the new key succeeds or accompanies. Access is then decided on the parent's name.
        parent: Option<KeyId>,
        /// An [`Action::CreateKey`].
        action: Action,
    },
    /// Rotates a key to a post-quantum version with a quantum threshold, which later versions keep.
    RotateWithSeats {
        /// The quantum threshold of the new version.
        quantum_threshold: QuantumThreshold,
        /// An [`Action::RotateKey`].
        action: Action,
    },
    /// Asks which nodes have had the seats of each version, and which seats are lost.
    ShowSeats,
}
crate::wire_enum!(KeyCommand {
    1 => Create { purpose, action },
    2 => SetMinVersion(version),
    3 => Reopen(version),
    4 => ShowControls,
    5 => Attest { version, challenge },
    6 => CreateWithSuite { suite, action },
    7 => CreateWithRules { purpose, suite, rules, no_backup, parent, post_quantum, action },
    8 => RotatePostQuantum(action),
    9 => ShowExposed,
    10 => CreateRsa { size, rules, no_backup, parent, action },
    11 => RotateRsa { size, action },
    12 => CancelGeneration(version),
    13 => ShowGeneration(version),
    14 => CreateWithSeats { purpose, quantum_threshold, rules, no_backup, parent, action },
    15 => RotateWithSeats { quantum_threshold, action },
    16 => ShowSeats,
});

/// The arguments of a key creation, in the form common to all commands that create a key.
#[derive(Clone, Copy)]
pub(crate) struct CreateKey<'a> {
    pub(crate) name: &'a Name,
    pub(crate) kind: KeyKind,
    pub(crate) origin: KeyOrigin,
    pub(crate) plan: &'a RosterPlan,
    pub(crate) tags: &'a BTreeMap<String, String>,
    pub(crate) expires_ms: Option<u64>,
    pub(crate) policy: &'a KeyPolicy,
    pub(crate) ceremony: Option<&'a KeyCeremony>,
    pub(crate) deletion: DeletionRules,
    pub(crate) no_backup: bool,
    pub(crate) parent: Option<KeyId>,
    pub(crate) post_quantum: bool,
    /// The size of an RSA key that is to be generated.
    pub(crate) rsa_size: Option<RsaSize>,
}

/// Refuses a purpose whose keys cannot be post-quantum.
pub(crate) fn check_post_quantum(purpose: KeyPurpose) -> Result<(), Refusal> {
    if purpose.can_be_post_quantum() {
        return Ok(());
    }
    let message = format!("only a key with purpose `encrypt` or `derive` can be post-quantum, and not `{purpose}`");
    Err(Refusal::new(ErrorCode::InvalidArgument, message))
}

impl Command {
    /// The quantum threshold that the command asks for a new version.
    #[doc(hidden)]
    #[must_use]
    pub const fn quantum_threshold(&self) -> Option<QuantumThreshold> {
        match *self {
            Self::Key(
                KeyCommand::CreateWithSeats { quantum_threshold, .. }
                | KeyCommand::RotateWithSeats { quantum_threshold, .. },
            ) => Some(quantum_threshold),
            _ => None,
        }
    }

    /// The key that the command creates. The inverse of [`KeyKind::create_command`].
    pub(crate) fn creates_key(&self) -> Option<CreateKey<'_>> {
        let (kind, action) = match self {
            Self::Action(action) => (KeyKind::ED25519, action),
            Self::Key(command) => command.wrapped()?,
            Self::Import(ImportCommand::Begin { public_key, action, .. }) => (public_key.suite().into(), action),
            _ => return None,
        };
        let Action::CreateKey { name, suite: _, plan, tags, expires_ms, policy, ceremony } = action else {
            return None;
        };
        let plain = CreateKey {
            name,
            kind,
            origin: KeyOrigin::Generated,
            plan,
            tags,
            expires_ms: *expires_ms,
            policy,
            ceremony: ceremony.as_ref(),
            deletion: DeletionRules::default(),
            no_backup: false,
            parent: None,
            post_quantum: false,
            rsa_size: None,
        };
        Some(match *self {
            Self::Key(KeyCommand::CreateWithRules { rules, no_backup, parent, post_quantum, .. }) => {
                CreateKey { deletion: rules, no_backup, parent, post_quantum, ..plain }
            }
            Self::Key(KeyCommand::CreateWithSeats { rules, no_backup, parent, .. }) => {
                CreateKey { deletion: rules, no_backup, parent, post_quantum: true, ..plain }
            }
            Self::Key(KeyCommand::CreateRsa { size, rules, no_backup, parent, .. }) => {
                CreateKey { deletion: rules, no_backup, parent, rsa_size: Some(size), ..plain }
            }
            Self::Import(ImportCommand::Begin { rules, no_backup, .. }) => {
                CreateKey { origin: KeyOrigin::Imported, deletion: rules, no_backup, ..plain }
            }
            _ => plain,
        })
    }
}

impl KeyCommand {
    /// The kind of key that the command creates, and the action that has the other arguments.
    pub(super) fn wrapped(&self) -> Option<(KeyKind, &Action)> {
        match self {
            Self::Create { purpose, action } | Self::CreateWithSeats { purpose, action, .. } => {
                Some(((*purpose).into(), action))
            }
            Self::CreateWithSuite { suite, action } => Some(((*suite).into(), action)),
            Self::CreateWithRules { purpose: KeyPurpose::Sign, suite, action, .. } => Some(((*suite).into(), action)),
            Self::CreateWithRules { purpose, action, .. } => Some(((*purpose).into(), action)),
            Self::CreateRsa { action, .. } => Some((KeySuite::Rsa.into(), action)),
            Self::SetMinVersion(_) | Self::Reopen(_) | Self::RotatePostQuantum(_) => None,
            Self::RotateRsa { .. } | Self::CancelGeneration(_) | Self::ShowGeneration(_) => None,
            Self::ShowControls | Self::ShowExposed | Self::Attest { .. } => None,
            Self::RotateWithSeats { .. } | Self::ShowSeats => None,
        }
    }
}

impl KeyKind {
    /// The command that creates a key of this kind, with the arguments of an [`Action::CreateKey`].
    #[doc(hidden)]
    #[must_use]
    pub fn create_command(self, action: Action) -> Command {
        match self {
            Self::ED25519 => action.into(),
            Self::Sign(KeySuite::Rsa) => {
                let rules = DeletionRules::default();
                KeyCommand::CreateRsa { size: RsaSize::default(), rules, no_backup: false, parent: None, action }.into()
            }
            Self::Sign(suite) => KeyCommand::CreateWithSuite { suite, action }.into(),
            Self::Encrypt | Self::Derive | Self::Agree => KeyCommand::Create { purpose: self.purpose(), action }.into(),
        }
    }
}

impl Area for KeyCommand {
    fn properties(&self) -> Properties {
        use Effect::{Neutral, Withdraws};
        use Path::{Ordered, Read};
        const KEY_ADMIN: Access = Access::Roles(&[Role::KeyAdmin]);
        match self {
            Self::Create { .. }
            | Self::CreateWithSuite { .. }
            | Self::CreateWithRules { .. }
            | Self::CreateWithSeats { .. }
            | Self::CreateRsa { .. } => row("create key", Ordered, About::KeyName, Neutral, KEY_ADMIN),
            Self::RotatePostQuantum(_) | Self::RotateWithSeats { .. } => {
                row(ROTATE, Ordered, About::KeyId, Withdraws, KEY_ADMIN)
            }
            // It only queues a job. `ShowGeneration` takes the barrier of the activation.
            Self::RotateRsa { .. } => row(ROTATE, Ordered, About::KeyId, Neutral, KEY_ADMIN),
            Self::CancelGeneration(_) => {
                row("cancel key generation", Ordered, About::KeyId, Neutral, KEY_ADMIN).decided_as("revoke key")
            }
            Self::ShowGeneration(_) => {
                row("show key generation", Read, About::KeyId, Neutral, Access::Roles(&Role::ALL))
                    .decided_as("show key")
            }
            Self::SetMinVersion(_) => {
                row("set minimum version", Ordered, About::KeyId, Withdraws, KEY_ADMIN).decided_as("set key policy")
            }
            Self::Reopen(_) => row("reopen key", Ordered, About::KeyId, Neutral, KEY_ADMIN),
            Self::Attest { .. } => {
                row("attest key", Read, About::KeyId, Neutral, Access::Roles(&Role::ALL)).decided_as("show key")
            }
            Self::ShowExposed => row("show exposed versions", Read, About::KeyId, Neutral, Access::Roles(&Role::ALL))
                .decided_as("show key"),
            Self::ShowSeats => {
                row("show seats", Read, About::KeyId, Neutral, Access::Roles(&Role::ALL)).decided_as("show key")
            }
            Self::ShowControls => {
                row("show key controls", Read, About::KeyId, Neutral, Access::Roles(&Role::ALL)).decided_as("show key")
            }
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        if matches!(self, Self::Attest { challenge, .. } if !(1..=CHALLENGE_BYTES).contains(&challenge.len())) {
            return invalid(format!("a challenge has 1 to {CHALLENGE_BYTES} bytes"));
        }
        match self {
            Self::RotatePostQuantum(action @ Action::RotateKey { .. })
            | Self::RotateWithSeats { action: action @ Action::RotateKey { .. }, .. } => return action.check(),
            Self::RotatePostQuantum(_) | Self::RotateWithSeats { .. } => {
                return invalid("a post-quantum rotation must contain a key rotation");
            }
            Self::RotateRsa { action: action @ Action::RotateKey { .. }, .. } => return action.check(),
            Self::RotateRsa { .. } => return invalid("the rotation of an RSA key must contain a key rotation"),
            Self::CreateRsa { rules, no_backup, parent, action, .. } => {
                let Action::CreateKey { policy, ceremony, .. } = action else {
                    return invalid("the creation of an RSA key must contain a key creation");
                };
                if ceremony.is_some() && (*rules != DeletionRules::default() || *no_backup || parent.is_some()) {
                    return invalid(CEREMONY_LIMITS);
                }
                check_wait(rules.min_wait_ms)?;
                policy.check_for(KeySuite::Rsa.into())?;
                return action.check();
            }
            Self::CreateWithRules { purpose, post_quantum: true, .. } => check_post_quantum(*purpose)?,
            Self::CreateWithSeats { purpose, rules, .. } => {
                check_post_quantum(*purpose)?;
                check_wait(rules.min_wait_ms)?;
            }
            _ => {}
        }
        let Some((kind, action)) = self.wrapped() else { return Ok(()) };
        if kind.suite() == KeySuite::Rsa {
            return Err(Refusal::new(ErrorCode::Unsupported, NO_RSA));
        }
        match action {
            Action::CreateKey { ceremony: Some(_), policy, .. }
                if matches!(self, Self::CreateWithSuite { .. }) && kind != KeyKind::ED25519 =>
            {
                // State version 2 refuses every such request with this code, and the history records it.
                let checked = policy.check_for(kind).and_then(|()| action.check());
                checked.map_err(|refusal| Refusal { code: ErrorCode::InvalidArgument, ..refusal })
            }
            Action::CreateKey { ceremony: Some(_), .. } => invalid(CEREMONY_LIMITS),
            Action::CreateKey { policy, .. } if let Self::CreateWithRules { suite, rules, .. } = self => {
                if kind.suite() != *suite {
                    return invalid("only a signing key has a suite");
                }
                check_wait(rules.min_wait_ms)?;
                policy.check_for(kind)?;
                action.check()
            }
            Action::CreateKey { policy, .. } if kind != KeyKind::ED25519 => {
                policy.check_for(kind)?;
                action.check()
            }
            _ => invalid("this command creates a key with another purpose than signing, or another suite than ed25519"),
        }
    }

    fn describe(&self) -> Description {
        match self {
            Self::Create { purpose, action } => action.describe().after(format_args!("purpose {purpose}")),
            Self::CreateWithSuite { suite, action } => action.describe().after(format_args!("suite {suite}")),
            Self::CreateWithRules { purpose, suite, rules, no_backup, parent, post_quantum, action } => {
                let kind =
                    if purpose.protects_data() { format!("purpose {purpose}") } else { format!("suite {suite}") };
                let mut rules = describe_options(*rules, *no_backup, *parent);
                rules.extend(post_quantum.then(|| "post-quantum".to_owned()));
                action.describe().after(rules.join(", ")).after(kind)
            }
            Self::CreateRsa { size, rules, no_backup, parent, action } => {
                let rules = describe_options(*rules, *no_backup, *parent).join(", ");
                action.describe().after(rules).after(format_args!("suite rsa, {size} bits"))
            }
            Self::CreateWithSeats { purpose, quantum_threshold, rules, no_backup, parent, action } => {
                let rules = describe_options(*rules, *no_backup, *parent).join(", ");
                action
                    .describe()
                    .after(rules)
                    .after(format_args!("purpose {purpose}, quantum threshold {quantum_threshold}"))
            }
            Self::RotateWithSeats { quantum_threshold, action } => {
                action.describe().after(format_args!("quantum threshold {quantum_threshold}"))
            }
            Self::RotatePostQuantum(action) => action.describe().after("post-quantum"),
            Self::RotateRsa { size, action } => action.describe().after(format_args!("{size} bits")),
            Self::SetMinVersion(version)
            | Self::Reopen(version)
            | Self::Attest { version, .. }
            | Self::CancelGeneration(version)
            | Self::ShowGeneration(version) => Description::new(format!("version {version}")),
            Self::ShowControls | Self::ShowExposed | Self::ShowSeats => Description::default(),
        }
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::SetMinVersion(_) | Self::Reopen(_) => Some(Kind::KeyChanged),
            Self::CancelGeneration(_) => Some(Kind::KeyFailed),
            Self::CreateRsa { .. } | Self::RotateRsa { .. } | Self::ShowGeneration(_) => None,
            Self::Create { .. } | Self::CreateWithSuite { .. } | Self::CreateWithRules { .. } => None,
            Self::CreateWithSeats { .. } | Self::RotateWithSeats { .. } | Self::ShowSeats => None,
            Self::RotatePostQuantum(_) | Self::ShowControls | Self::ShowExposed | Self::Attest { .. } => None,
        }
    }
}

/// The options of a new key, as an approver reads them.
fn describe_options(rules: DeletionRules, no_backup: bool, parent: Option<KeyId>) -> Vec<String> {
    let mut options = describe_rules(Some(rules.locked), Some(rules.min_wait_ms));
    options.extend(no_backup.then(|| "excluded from backups".to_owned()));
    options.extend(parent.map(|parent| format!("with the access of key {parent}")));
    options
}
