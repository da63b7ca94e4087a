//! Mounts: the prefixes of names that the agent's Vault API presents as secrets engines.

use std::collections::BTreeMap;

use super::secret::{SecretPath, SecretRules};
use crate::base::id::Name;
use crate::base::wire::{Reader, Wire, WireError, Writer};

/// The segments that follow a Transit mount in the paths of Vault's API.
pub const TRANSIT_WORDS: [&str; 19] = [
    "keys",
    "encrypt",
    "decrypt",
    "rewrap",
    "datakey",
    "sign",
    "verify",
    "hmac",
    "random",
    "hash",
    "export",
    "byok-export",
    "backup",
    "restore",
    "wrapping_key",
    "cache-config",
    "cmac",
    "config",
    "derivedkeys",
];
/// The segments that follow a KV mount in the paths of Vault's API, apart from `config`.
pub const KV_WORDS: [&str; 6] = ["data", "metadata", "delete", "undelete", "destroy", "subkeys"];

/// What a mount holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Engine {
    /// Secrets.
    Kv,
    /// Keys.
    Transit,
    /// An X.509 certificate authority and its roles.
    Pki,
    /// An SSH certificate authority and its roles.
    Ssh,
    /// Connections to databases, their roles, and credential leases.
    Database,
}
crate::wire_enum!(Engine { 1 => Kv, 2 => Transit, 3 => Pki, 4 => Ssh, 5 => Database });
impl_names!(Engine { Kv => "kv", Transit => "transit", Pki => "pki", Ssh => "ssh", Database => "database" });

impl Engine {
    /// The engine of the mount that exists under this name without a record, in the root and in every tenant.
    #[must_use]
    pub fn reserved(name: &str) -> Option<Self> {
        [Self::Kv, Self::Transit].into_iter().find(|engine| engine.default_path() == name)
    }

    /// Whether mounts of this engine are certificate authorities.
    #[must_use]
    pub const fn is_authority(self) -> bool {
        matches!(self, Self::Pki | Self::Ssh)
    }

    /// Whether rights in mounts of this engine are granted on the paths of secrets, and not on the names of keys.
    #[must_use]
    pub const fn holds_secrets(self) -> bool {
        matches!(self, Self::Kv | Self::Database)
    }

    /// The path at which this engine is usually mounted.
    #[must_use]
    pub const fn default_path(self) -> &'static str {
        match self {
            Self::Kv => "secret",
            Self::Transit | Self::Pki | Self::Ssh | Self::Database => self.name(),
        }
    }

    /// The prefix of the paths of a mount's secrets, or of the names of its keys. The `@` keeps `db` in the mount
    /// `prod` apart from `prod/db` in the default mount.
    #[must_use]
    pub fn prefix(self, mount: &str) -> String {
        match self.holds_secrets() {
            _ if Self::reserved(mount) == Some(self) => String::new(),
            true => format!("@{mount}/"),
            false => format!("{mount}/"),
        }
    }
}

/// A recorded mount.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mount {
    /// The mount's path, including its tenant.
    pub path: Name,
    /// The mount's engine.
    pub engine: Engine,
    /// The rules for the mount's secrets.
    pub rules: SecretRules,
    /// Labels that clients attached to the mount. The cluster acts on none.
    pub labels: BTreeMap<String, String>,
    /// For a certificate authority, the key with which agents sign for its roles.
    pub authority: Option<Name>,
}

impl Wire for Mount {
    fn put(&self, w: &mut Writer) {
        self.path.put(w);
        self.engine.put(w);
        self.rules.put(w);
        self.labels.put(w);
        if self.engine.is_authority() {
            self.authority.put(w);
        }
    }

    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let path = Name::take(r)?;
        let engine = Engine::take(r)?;
        let rules = Wire::take(r)?;
        let labels = Wire::take(r)?;
        Ok(Self { path, engine, rules, labels, authority: if engine.is_authority() { Wire::take(r)? } else { None } })
    }
}

impl Mount {
    /// Whether a secret lies in this mount.
    pub(crate) fn holds(&self, secret: &SecretPath) -> bool {
        let prefix = Engine::Kv.prefix(self.path.as_str());
        secret.as_str().starts_with(&prefix) && secret.as_str().starts_with('@') != prefix.is_empty()
    }

    /// A mount without rules or labels.
    #[must_use]
    pub fn new(path: Name, engine: Engine) -> Self {
        Self { path, engine, rules: SecretRules::default(), labels: BTreeMap::new(), authority: None }
    }

    /// The name prefix of the catalog entries in which a PKI mount keeps its revoked certificates, as labels.
    #[must_use]
    pub fn revocations_prefix(&self) -> String {
        format!("{}/revoked/", self.path)
    }

    /// The name prefix of the mount's roles. A certificate authority keeps them in the catalog.
    #[must_use]
    pub fn roles_prefix(&self) -> String {
        format!("{}roles/", self.engine.prefix(self.path.as_str()))
    }
}
