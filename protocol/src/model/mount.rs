//! Mounts: the prefixes of names that the agent's Vault API presents as secrets engines.

use std::collections::BTreeMap;

use super::secret::{SecretPath, SecretRules};
use crate::base::id::Name;

/// What a mount holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Engine {
    /// Secrets.
    Kv,
    /// Keys.
    Transit,
}
crate::wire_enum!(Engine { 1 => Kv, 2 => Transit });
impl_names!(Engine { Kv => "kv", Transit => "transit" });

impl Engine {
    /// The engine of the mount that exists under this name without a record, in the root and in every tenant.
    #[must_use]
    pub fn reserved(name: &str) -> Option<Self> {
        [Self::Kv, Self::Transit].into_iter().find(|engine| engine.default_path() == name)
    }

    /// The name of that mount.
    #[must_use]
    pub const fn default_path(self) -> &'static str {
        match self {
            Self::Kv => "secret",
            Self::Transit => "transit",
        }
    }

    /// What the paths of a mount's secrets, or the names of its keys, start with. The `@` keeps `db` in the mount `prod`
    /// apart from `prod/db` in the default mount.
    #[must_use]
    pub fn prefix(self, mount: &str) -> String {
        match self {
            _ if mount == self.default_path() => String::new(),
            Self::Kv => format!("@{mount}/"),
            Self::Transit => format!("{mount}/"),
        }
    }
}

/// A recorded mount.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mount {
    /// Its path, including its tenant.
    pub path: Name,
    /// Its engine.
    pub engine: Engine,
    /// The rules for its secrets.
    pub rules: SecretRules,
    /// What clients say about it. The cluster acts on none.
    pub labels: BTreeMap<String, String>,
}
crate::wire_struct!(Mount { path, engine, rules, labels });

impl Mount {
    /// Whether a secret lies in it.
    pub(crate) fn holds(&self, secret: &SecretPath) -> bool {
        let prefix = Engine::Kv.prefix(self.path.as_str());
        secret.as_str().starts_with(&prefix) && secret.as_str().starts_with('@') != prefix.is_empty()
    }

    /// A mount without rules or labels.
    #[must_use]
    pub fn new(path: Name, engine: Engine) -> Self {
        Self { path, engine, rules: SecretRules::default(), labels: BTreeMap::new() }
    }
}
