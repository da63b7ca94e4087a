//! Everything that a request can ask for. [`Action`] is released and gains no variant, so later operations join
//! [`Command`].

use std::borrow::Cow;

use super::approval::ApprovalCommand;
use super::config::ConfigCommand;
use super::delegation::DelegationCommand;
use super::pki::PkiCommand;
use super::properties::{About, Effect, Properties};
use super::strict::StrictCommand;
use super::{
    Action, BackupCommand, CatalogCommand, ClientCommand, DeletionCommand, Description, EvaluateCommand, GrantCommand,
    ImportCommand, KeyCommand, LeaseCommand, LoginCommand, MountCommand, Path, RestoreCommand, SecretCommand,
    ServiceCommand, SessionCommand, SettingsCommand, SigningCommand, TenantCommand,
};
use crate::base::error::Refusal;
use crate::base::id::{Digest, KeyId, Name};
use crate::base::wire::{Reader, Wire, WireError, Writer};
use crate::format::v1::outcome::Outcome;
use crate::model::event_kind::Kind;
use crate::model::kind::KeyKind;
use crate::model::mount::Engine;
use crate::model::purpose::KeyPurpose;
use crate::model::secret::SecretPath;
use crate::model::suite::KeySuite;

/// An operation, grouped by area. An [`Action`] has the same encoding here as on its own.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Command {
    /// An operation of state version 1.
    Action(Action),
    /// Archiving and trimming a usage log.
    Usage(super::UsageCommand),
    /// The cluster's time.
    Time(super::TimeCommand),
    /// Custodians and backups.
    Backup(BackupCommand),
    /// A restore into this cluster.
    Restore(RestoreCommand),
    /// Keys that protect data, signing suites other than Ed25519, and key attestation.
    Key(KeyCommand),
    /// Encryption, decryption, derivation and MACs.
    Evaluate(EvaluateCommand),
    /// Secrets.
    Secret(SecretCommand),
    /// Roles for encryption, derivation, secrets and digests.
    Grant(GrantCommand),
    /// Labels and aliases.
    Catalog(CatalogCommand),
    /// Deleting keys, and the rules for that.
    Deletion(DeletionCommand),
    /// The backup service.
    Service(ServiceCommand),
    /// Cluster settings.
    Settings(SettingsCommand),
    /// Tenants.
    Tenant(TenantCommand),
    /// Login roles.
    Login(LoginCommand),
    /// Sessions.
    Session(SessionCommand),
    /// Mounts.
    Mount(MountCommand),
    /// The identities and roles of registered clients.
    Client(ClientCommand),
    /// Earlier versions that sign, and bans from ECDSA sessions.
    Signing(SigningCommand),
    /// The import of existing keys.
    Import(ImportCommand),
    /// Credential leases.
    Lease(LeaseCommand),
    /// The configuration as a whole, and atomic changes of access. Any release may change this variant's Rust type.
    #[doc(hidden)]
    Config(ConfigCommand),
    /// The ACL policies, auth methods and delegated sessions of an owner. Any release may change this variant's Rust
    /// type.
    #[doc(hidden)]
    Delegation(DelegationCommand),
    /// The additional keys and the stored certificates of a PKI mount. Any release may change this variant's Rust type.
    #[doc(hidden)]
    Pki(PkiCommand),
    /// The justifications of proposals, and the approval of a replacement. Any release may change this variant's Rust
    /// type.
    #[doc(hidden)]
    Approval(ApprovalCommand),
    /// The switch to strictness, and what only a strict cluster needs. Any release may change this variant's Rust type.
    #[doc(hidden)]
    Strict(StrictCommand),
}

/// Classifies, validates and describes the commands of one area. `state::handler::Handler` executes them.
pub(crate) trait Area {
    /// The operation's row in the table of properties.
    fn properties(&self) -> Properties;
    /// Checks the limits that the codec cannot express.
    fn check(&self) -> Result<(), Refusal>;
    /// Describes the operation for approvers, the audit log and events. Text from the client must be quoted.
    fn describe(&self) -> Description;
    /// The event that the command raises when it succeeds. If `None`, the outcome determines the event.
    fn event(&self) -> Option<Kind>;
}

/// Gives each area a tag that no action has. State versions list these tags under `Action`.
macro_rules! areas {
    ($($tag:literal => $area:ident,)*) => {
        /// Evaluates an expression with a name bound to the command inside a [`Command`], whatever its area.
        macro_rules! in_area {
            ($command:expr, $inner:ident => $expression:expr) => {
                match $command {
                    Command::Action($inner) => $expression,
                    $(Command::$area($inner) => $expression,)*
                }
            };
        }
        pub(crate) use in_area;

        impl Wire for Command {
            fn put(&self, w: &mut Writer) {
                match self {
                    Self::Action(action) => action.put(w),
                    $(Self::$area(command) => {
                        w.raw(&[$tag]);
                        command.put(w);
                    })*
                }
            }
            fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
                $(if r.starts_with($tag) {
                    r.tag("Action")?;
                    return Wire::take(r).map(Self::$area);
                })*
                Action::take(r).map(Self::Action)
            }
        }
    };
}

areas! {
    123 => Usage,
    121 => Time,
    120 => Backup,
    124 => Restore,
    125 => Key,
    126 => Evaluate,
    127 => Secret,
    128 => Grant,
    129 => Catalog,
    130 => Deletion,
    131 => Service,
    132 => Settings,
    133 => Tenant,
    134 => Login,
    135 => Session,
    136 => Mount,
    137 => Client,
    138 => Signing,
    139 => Import,
    140 => Lease,
    141 => Config,
    142 => Delegation,
    143 => Pki,
    144 => Approval,
    145 => Strict,
}

impl Command {
    pub(crate) fn properties(&self) -> Properties {
        in_area!(self, command => command.properties())
    }

    pub(crate) fn check(&self) -> Result<(), Refusal> {
        in_area!(self, command => command.check())
    }

    pub(crate) fn describe(&self) -> Description {
        in_area!(self, command => command.describe())
    }

    pub(crate) fn event(&self) -> Option<Kind> {
        in_area!(self, command => command.event())
    }

    /// The command's name in logs and errors.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.properties().name
    }

    /// A human-readable description of the command's arguments.
    #[must_use]
    pub fn arguments(&self) -> String {
        self.describe().arguments
    }

    /// Where the command is decided.
    #[must_use]
    pub fn path(&self) -> Path {
        self.properties().path
    }

    /// Whether the command's request names an existing key by id.
    #[must_use]
    pub fn names_key(&self) -> bool {
        self.properties().about == About::KeyId
    }

    /// Whether the command may withdraw a permission. The reply then waits for a barrier.
    #[must_use]
    pub fn takes_away(&self) -> bool {
        self.properties().effect == Effect::Withdraws
    }

    /// Whether the command asks for approval of a use of a key.
    #[must_use]
    pub fn plans_use(&self) -> bool {
        self.properties().effect == Effect::PlansUse
    }

    /// The secret that the command is about.
    #[must_use]
    pub fn secret(&self) -> Option<&SecretPath> {
        match self {
            Self::Secret(command) => command.path(),
            Self::Evaluate(command) => command.operation().secret().map(|secret| &secret.path),
            _ => None,
        }
    }

    /// The mount that the command is about.
    pub(crate) fn mount(&self) -> Option<(&Name, Engine)> {
        match self {
            Self::Mount(command) => command.changes(),
            Self::Lease(command) => Some((command.mount(), Engine::Database)),
            Self::Pki(command) => Some((&command.mount, Engine::Pki)),
            _ => None,
        }
    }

    /// The path that policies see as `context.path`: that of the command's secret or derived key.
    pub(crate) fn policy_path(&self) -> Option<&str> {
        match self {
            Self::Evaluate(command) => command.operation().path(),
            _ => self.secret().map(SecretPath::as_str),
        }
    }

    /// The proposal that the command approves, rejects or withdraws.
    #[must_use]
    pub fn proposal(&self) -> Option<Digest> {
        self.as_action().and_then(Action::proposal)
    }
}

macro_rules! from_areas {
    ($($area:ident($type:ty)),*) => {$(
        impl From<$type> for Command {
            fn from(command: $type) -> Self {
                Self::$area(command)
            }
        }
    )*};
}

from_areas!(
    Action(Action),
    Backup(BackupCommand),
    Restore(RestoreCommand),
    Key(KeyCommand),
    Evaluate(EvaluateCommand),
    Secret(SecretCommand),
    Grant(GrantCommand),
    Catalog(CatalogCommand),
    Deletion(DeletionCommand),
    Service(ServiceCommand),
    Settings(SettingsCommand),
    Tenant(TenantCommand),
    Login(LoginCommand),
    Session(SessionCommand),
    Mount(MountCommand),
    Client(ClientCommand),
    Signing(SigningCommand),
    Import(ImportCommand),
    Lease(LeaseCommand),
    Config(ConfigCommand),
    Delegation(DelegationCommand),
    Pki(PkiCommand),
    Approval(ApprovalCommand),
    Strict(StrictCommand)
);

mod sealed {
    /// Keeps [`super::AsCommand`] from being implemented elsewhere.
    pub trait Sealed {}
    impl Sealed for super::Action {}
    impl Sealed for super::Command {}
}

/// What a request body can hold: an [`Action`], or any [`Command`].
pub trait AsCommand: Wire + Clone + sealed::Sealed {
    /// Converts the value to a [`Command`].
    fn as_command(&self) -> Cow<'_, Command>;
    /// The [`Action`] that the command is or wraps, if any.
    fn as_action(&self) -> Option<&Action>;
    /// The kind of the key that the command creates. Ed25519 if it creates none.
    fn new_kind(&self) -> KeyKind;
    /// The purpose of the key that the command creates.
    fn new_purpose(&self) -> KeyPurpose {
        self.new_kind().purpose()
    }
    /// The suite of the key that the command creates.
    fn new_suite(&self) -> KeySuite {
        self.new_kind().suite()
    }
    /// The id of the key that the command creates, if its request has this digest.
    fn new_key_id(&self, request: &Digest) -> KeyId {
        self.new_kind().key_id(request)
    }
}

impl AsCommand for Action {
    fn as_command(&self) -> Cow<'_, Command> {
        Cow::Owned(Command::Action(self.clone()))
    }
    fn as_action(&self) -> Option<&Action> {
        Some(self)
    }
    fn new_kind(&self) -> KeyKind {
        KeyKind::ED25519
    }
}

impl AsCommand for Command {
    fn as_command(&self) -> Cow<'_, Command> {
        Cow::Borrowed(self)
    }
    fn as_action(&self) -> Option<&Action> {
        match self {
            Self::Action(action) => Some(action),
            Self::Key(
                KeyCommand::RotatePostQuantum(action)
                | KeyCommand::RotateRsa { action, .. }
                | KeyCommand::RotateWithSeats { action, .. },
            ) => Some(action),
            Self::Key(command) => command.wrapped().map(|(_, action)| action),
            Self::Import(ImportCommand::Begin { action, .. } | ImportCommand::Rotate { action, .. }) => Some(action),
            _ => None,
        }
    }
    fn new_kind(&self) -> KeyKind {
        self.creates_key().map_or(KeyKind::ED25519, |create| create.kind)
    }
    fn new_key_id(&self, request: &Digest) -> KeyId {
        let origin = self.creates_key().map(|create| create.origin).unwrap_or_default();
        self.new_kind().key_id(request).with_origin(origin)
    }
}

impl Outcome {
    /// Whether the reply to `action` waits for a barrier, given this outcome. The last approval of a proposal is
    /// treated like the proposed change, unless that only starts a key generation or redistribution, upgrades the
    /// cluster, or is merely noted.
    #[must_use]
    pub const fn takes_away(&self, action: &Action) -> bool {
        match self {
            Self::Waiting { .. } | Self::Dropped { .. } | Self::Allowed { .. } | Self::Scheduled { .. } => false,
            Self::Generating { .. } | Self::Redistributing { .. } | Self::Upgraded { .. } | Self::Noted => {
                action.takes_away() && !matches!(action, Action::Approve { .. })
            }
            _ => action.takes_away(),
        }
    }
    /// Whether the reply to `command` waits for a barrier, given this outcome. Extends [`Outcome::takes_away`] to any
    /// command.
    #[must_use]
    pub fn needs_barrier(&self, command: &Command) -> bool {
        let is_deferred = matches!(self, Self::Waiting { .. } | Self::Dropped { .. });
        // An imported or queued version replaces the current one only later, when it has its shares.
        let is_later = matches!(command, Command::Import(_) | Command::Key(KeyCommand::RotateRsa { .. }));
        let action = command.as_action().filter(|_| !is_later);
        action.map_or_else(|| command.takes_away() && !is_deferred, |action| self.takes_away(action))
    }
}
