//! Roles for encryption, derivation, secrets and digests. [`super::Role`] is released and gains no variant, so they are
//! kept beside it.

use std::str::FromStr;

use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, Description, Grant, Path, Role};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::wire::WireError;
use crate::model::event_kind::Kind;
use crate::model::payload;
use crate::model::secret::SecretPath;

/// What a client may do with keys that protect data, with secrets, or with digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DataRole {
    /// Encrypts, and creates data keys.
    Encrypter,
    /// Decrypts, and unwraps data keys. This role does not read secrets.
    Decrypter,
    /// Derives keys, and computes and verifies MACs.
    Deriver,
    /// Reads secrets.
    SecretReader,
    /// Writes secrets and rolls them back.
    SecretWriter,
    /// Shares, rolls back and deletes secrets, without reading them.
    SecretAdmin,
    /// Signs with ECDSA keys: messages, and also digests whose message the holders never see.
    DigestSigner,
    /// Subdivides the client's other rights with Vault's policies and auth methods. The role's pattern is always `*`.
    /// From state version 4.
    Delegator,
}
crate::wire_enum!(DataRole {
    1 => Encrypter, 2 => Decrypter, 3 => Deriver, 4 => SecretReader, 5 => SecretWriter, 6 => SecretAdmin, 7 => DigestSigner,
    8 => Delegator,
});
impl_names!(DataRole {
    Encrypter => "encrypter",
    Decrypter => "decrypter",
    Deriver => "deriver",
    SecretReader => "secret-reader",
    SecretWriter => "secret-writer",
    SecretAdmin => "secret-admin",
    DigestSigner => "digest-signer",
    Delegator => "delegator",
});

impl DataRole {
    /// Every role on keys or secrets, which is all but [`Self::Delegator`].
    pub const ALL: [Self; 7] = [
        Self::Encrypter,
        Self::Decrypter,
        Self::Deriver,
        Self::SecretReader,
        Self::SecretWriter,
        Self::SecretAdmin,
        Self::DigestSigner,
    ];

    /// Whether the role is granted on paths of secrets, not on names of keys.
    #[must_use]
    pub const fn is_for_secrets(self) -> bool {
        matches!(self, Self::SecretReader | Self::SecretWriter | Self::SecretAdmin)
    }
}

impl FromStr for DataRole {
    type Err = WireError;
    fn from_str(text: &str) -> Result<Self, WireError> {
        let mut roles = Self::ALL.into_iter().chain([Self::Delegator]);
        roles.find(|role| role.name() == text).ok_or(WireError::Invalid("a role"))
    }
}

/// A role on the keys or secrets that match a pattern.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataGrant {
    /// The role.
    pub role: DataRole,
    /// Names of keys or paths of secrets; `*` stands for any run of characters.
    pub pattern: String,
}
crate::wire_struct!(DataGrant { role, pattern });

impl DataGrant {
    /// The grant that makes a client an owner.
    #[must_use]
    pub fn delegator() -> Self {
        Self { role: DataRole::Delegator, pattern: "*".to_owned() }
    }

    /// Whether the pattern covers a name or path.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        payload::covers(&self.pattern, name)
    }

    /// Checks the pattern's characters and length.
    ///
    /// # Errors
    /// `invalid_argument` if it could match nothing.
    pub fn check(&self) -> Result<(), Refusal> {
        if self.role == DataRole::Delegator && *self != Self::delegator() {
            return Err(Refusal::new(ErrorCode::InvalidArgument, "the role `delegator` takes no pattern"));
        }
        if !self.role.is_for_secrets() {
            return Grant { role: Role::Signer, keys: self.pattern.clone() }.check();
        }
        SecretPath::new(&self.pattern.replace('*', "x")).map(drop).map_err(|_| {
            Refusal::new(
                ErrorCode::InvalidArgument,
                format!("{:?} is not a valid path or pattern of secrets", self.pattern),
            )
        })
    }
}

/// Grants or lists [`DataRole`]s.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum GrantCommand {
    /// Registers a client, or adds a grant to it.
    Add {
        /// The client's name.
        name: Name,
        /// The client's identity.
        key: PublicKey,
        /// What the client may do.
        grant: DataGrant,
    },
    /// Asks for a [`crate::state::data_grants::GrantPage`] without [`DataRole::Delegator`], which release 0.3.0 cannot
    /// decode.
    List {
        /// List the clients whose names sort after this one.
        after: String,
    },
    /// Asks for a [`crate::state::data_grants::GrantPage`] with every role, including [`DataRole::Delegator`]. From
    /// state version 4.
    ListAll {
        /// List the clients whose names sort after this one.
        after: String,
    },
}
crate::wire_enum!(GrantCommand { 1 => Add { name, key, grant }, 2 => List { after }, 3 => ListAll { after } });

impl Area for GrantCommand {
    fn properties(&self) -> Properties {
        match self {
            Self::Add { .. } => row("add client", Path::Ordered, About::Cluster, Effect::Neutral, Access::Roles(&[])),
            Self::List { .. } | Self::ListAll { .. } => {
                row("list clients", Path::Read, About::Cluster, Effect::Neutral, Access::Roles(&[Role::Auditor]))
            }
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::Add { grant, .. } => grant.check(),
            Self::List { after } | Self::ListAll { after } => super::check::check_page(limits::PAGE_ITEMS, after),
        }
    }

    fn describe(&self) -> Description {
        match self {
            Self::Add { name, key, grant: DataGrant { role, pattern } } => {
                Description::new(format!("client `{name}` with identity {key}: {role} on {pattern:?}"))
                    .naming(name)
                    .with_summary(format!("{role} on {pattern}"))
            }
            Self::List { .. } | Self::ListAll { .. } => Description::default(),
        }
    }

    fn event(&self) -> Option<Kind> {
        None
    }
}
