//! Roles as `symbolon client add` and `client remove-role` take them.

use std::fmt;

use symbolon_client::{DataGrant, DataRole, Name};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::request::{Action, Command, Grant, GrantCommand};

use crate::cli::common::out::{Done, usage};
use crate::cli::common::parse::{self, AnyRole};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Roles, separated by commas: admin (everything), key-admin (create and manage keys), signer (sign), digest-signer
    /// (also sign digests, with ECDSA and RSA keys only), auditor (read), operator (manage nodes and shares), backup (read,
    /// and run backups), broker (nothing, until a login role names it), delegator (subdivide its other rights with Vault's
    /// policies and auth methods), encrypter, decrypter, deriver (derived keys and
    /// MACs), secret-reader, secret-writer or secret-admin (share, roll back and delete secrets)
    #[arg(long = "role", value_name = "ROLE", required = true, value_delimiter = ',', value_parser = parse::any_role)]
    roles: Vec<AnyRole>,
    /// Keys that the roles cover: a name or a pattern with * wildcards; admin, operator and backup cover all keys;
    /// repeatable
    #[arg(long = "key", value_name = "PATTERN")]
    keys: Vec<String>,
    /// Secrets that the secret-* roles cover: a path or a pattern with * wildcards; repeatable
    #[arg(long = "secret", value_name = "PATTERN")]
    secrets: Vec<String>,
}

/// One role on one pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Assignment {
    Plain(Grant),
    Data(DataGrant),
    Backup,
    Broker,
}

impl Args {
    /// Every role on every pattern of its kind.
    pub(super) fn assignments(&self) -> Done<Vec<Assignment>> {
        let mut all = Vec::new();
        for role in &self.roles {
            for assignment in self.of_role(*role)? {
                if !all.contains(&assignment) {
                    all.push(assignment);
                }
            }
        }
        let is_for_secrets = |role: &AnyRole| matches!(role, AnyRole::Data(role) if role.is_for_secrets());
        let is_for_keys = |role: &AnyRole| {
            !is_for_secrets(role) && !matches!(role, AnyRole::Broker | AnyRole::Data(DataRole::Delegator))
        };
        for (flag, patterns, is_used) in [
            ("--key", &self.keys, self.roles.iter().any(is_for_keys)),
            ("--secret", &self.secrets, self.roles.iter().any(is_for_secrets)),
        ] {
            if !patterns.is_empty() && !is_used {
                return usage(format!("{flag} applies to none of these roles"), &format!("leave {flag} out"));
            }
        }
        Ok(all)
    }

    fn of_role(&self, role: AnyRole) -> Done<Vec<Assignment>> {
        Ok(match role {
            AnyRole::Broker => vec![Assignment::Broker],
            AnyRole::Data(DataRole::Delegator) => vec![Assignment::Data(DataGrant::delegator())],
            AnyRole::Backup if self.keys.iter().all(|pattern| pattern == "*") => vec![Assignment::Backup],
            AnyRole::Backup => return usage("role `backup` is for the whole cluster", "leave --key and --secret out"),
            AnyRole::Plain(role) if role.is_steward() => match self.keys.iter().all(|pattern| pattern == "*") {
                true => vec![Assignment::Plain(Grant { role, keys: "*".to_owned() })],
                false => {
                    return usage(format!("role `{role}` is for the whole cluster"), "give it alone, without --key");
                }
            },
            AnyRole::Plain(role) => {
                self.patterns(role.name(), false)?.map(|keys| Assignment::Plain(Grant { role, keys })).collect()
            }
            AnyRole::Data(role) => {
                let patterns = self.patterns(role.name(), role.is_for_secrets())?;
                let stored = |pattern: String| match role.is_for_secrets() {
                    true => symbolon_client::secret_names::encode_typed_pattern(&pattern),
                    false => pattern,
                };
                patterns.map(stored).map(|pattern| Assignment::Data(DataGrant { role, pattern })).collect()
            }
        })
    }

    /// There is no default, so that a role on everything is always deliberate.
    fn patterns(&self, role: &str, is_for_secrets: bool) -> Done<impl Iterator<Item = String>> {
        let (patterns, what, hint) = match is_for_secrets {
            true => (&self.secrets, "secrets", "name them with --secret PATH or --secret 'PATTERN*'"),
            false => (&self.keys, "keys", "name them with --key NAME or --key 'PATTERN*'"),
        };
        if patterns.is_empty() {
            return usage(format!("role `{role}` requires the {what} that it applies to"), hint);
        }
        Ok(patterns.iter().cloned())
    }
}

impl Assignment {
    pub(super) const fn role(&self) -> &'static str {
        match self {
            Self::Plain(grant) => grant.role.name(),
            Self::Data(grant) => grant.role.name(),
            Self::Backup => "backup",
            Self::Broker => "broker",
        }
    }

    pub(super) fn pattern(&self) -> Option<&str> {
        match self {
            Self::Data(grant) if grant.role == DataRole::Delegator => None,
            Self::Plain(Grant { keys: pattern, .. }) | Self::Data(DataGrant { pattern, .. }) => Some(pattern),
            Self::Backup => Some("*"),
            Self::Broker => None,
        }
    }

    /// Whether a command gives exactly this to a client.
    pub(super) fn is_granted_by(&self, command: &Command, name: &Name, key: PublicKey) -> bool {
        let name = name.clone();
        match self.clone() {
            Self::Plain(grant) => *command == Action::AddClient { name, key, grant }.into(),
            Self::Data(grant) => *command == Command::Grant(GrantCommand::Add { name, key, grant }),
            Self::Backup | Self::Broker => false,
        }
    }

    pub(super) const fn is_cluster_wide(&self) -> bool {
        match self {
            Self::Plain(grant) => grant.role.is_steward(),
            Self::Backup => true,
            Self::Data(_) | Self::Broker => false,
        }
    }
}

impl fmt::Display for Assignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.role())?;
        self.pattern().map_or(Ok(()), |pattern| write!(f, " on {pattern}"))
    }
}
