//! What an administrator needs to register a new client.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use symbolon_files::escape::shell;
use symbolon_protocol::id::Name;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::request::{DataGrant, DataRole, Grant, Role};

use super::Saved;

/// The roles of `client add` that do not correspond to a single grant.
const COMPOSITE_ROLES: [&str; 2] = ["backup", "broker"];

/// A role in the notation of the cluster's configuration file: `operator`, or `signer=release/*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestedRole {
    name: String,
    /// The pattern of names that the role covers; `None` for a role on the whole cluster.
    pattern: Option<String>,
}

impl RequestedRole {
    /// The name of the role.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The pattern of the keys or secrets that the role covers.
    #[must_use]
    pub fn pattern(&self) -> &str {
        self.pattern.as_deref().unwrap_or("*")
    }

    /// The option of `client add` for the role's pattern, with a leading space; empty if there is no pattern.
    fn pattern_option(&self) -> String {
        let flag = if self.name.parse().is_ok_and(DataRole::is_for_secrets) { "--secret" } else { "--key" };
        self.pattern.as_ref().map(|pattern| format!(" {flag} {}", shell(pattern))).unwrap_or_default()
    }
}

impl FromStr for RequestedRole {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.trim().splitn(2, '=');
        let name = parts.next().unwrap_or_default();
        let pattern = parts.next().map(str::to_owned);
        let plain = Role::ALL.into_iter().find(|role| role.name() == name);
        let needed = || pattern.clone().ok_or_else(|| format!("say what this role covers, as in '{name}=app-*'"));
        if COMPOSITE_ROLES.contains(&name) || name == DataRole::Delegator.name() || plain.is_some_and(Role::is_steward)
        {
            if pattern.is_some() {
                return Err(format!("role `{name}` is for the whole cluster, and takes no pattern"));
            }
        } else if let Some(role) = plain {
            Grant { role, keys: needed()? }.check().map_err(|refusal| refusal.message)?;
        } else if let Ok(role) = name.parse::<DataRole>() {
            DataGrant { role, pattern: needed()? }.check().map_err(|refusal| refusal.message)?;
        } else {
            let plain = Role::ALL.map(|role| role.name()).join(", ");
            let data = DataRole::ALL.map(DataRole::name).join(", ");
            return Err(format!("the roles are {plain}, {}, delegator, {data}", COMPOSITE_ROLES.join(", ")));
        }
        Ok(Self { name: name.to_owned(), pattern })
    }
}

impl fmt::Display for RequestedRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.pattern.as_ref().map_or(Ok(()), |pattern| write!(f, "={pattern}"))
    }
}

/// A new client's request to be registered. It grants nothing by itself.
#[derive(Debug, Clone)]
pub struct Registration {
    name: Name,
    public_key: PublicKey,
    roles: Vec<RequestedRole>,
    /// The public key with its opening, where a strict cluster needs that.
    proved_key: Option<String>,
}

impl Registration {
    /// Creates a registration. If `roles` is empty, the administrator chooses them.
    #[must_use]
    pub const fn new(name: Name, public_key: PublicKey, roles: Vec<RequestedRole>) -> Self {
        Self { name, public_key, roles, proved_key: None }
    }

    /// The registration of a saved identity. A strict cluster gives a role for the whole cluster only to a key that comes
    /// with its opening.
    #[doc(hidden)]
    #[must_use]
    pub fn of_saved(name: Name, saved: &Saved, roles: Vec<RequestedRole>) -> Self {
        let is_cluster_wide = |role: &RequestedRole| matches!(role.name.as_str(), "admin" | "operator" | "backup");
        let needs_opening = roles.is_empty() || roles.iter().any(is_cluster_wide);
        let proved_key = needs_opening.then(|| saved.public_lines.join(" "));
        Self { proved_key, ..Self::new(name, saved.public_key, roles) }
    }

    fn key(&self) -> String {
        self.proved_key.clone().unwrap_or_else(|| self.public_key.to_string())
    }

    /// The roles, in the notation of the cluster's configuration file.
    #[must_use]
    pub fn roles(&self) -> Vec<String> {
        self.roles.iter().map(ToString::to_string).collect()
    }

    /// The client's table in the cluster's configuration file, without a final line break.
    #[must_use]
    pub fn config(&self) -> String {
        let name = self.name.as_str();
        // These are the only characters of a name that a bare key of TOML cannot have.
        let key = if name.contains(['.', '/']) { format!("\"{name}\"") } else { name.to_owned() };
        format!("[clients.{key}]\npublic_key = \"{}\"\nroles = {}", self.key(), toml::Value::from(self.roles()))
    }

    /// The `symbolon client add` commands that register the client. There is one for each pattern, because the command
    /// grants every role on every pattern.
    #[must_use]
    pub fn commands(&self) -> Vec<String> {
        let mut by_pattern = BTreeMap::<String, Vec<&str>>::new();
        for role in &self.roles {
            by_pattern.entry(role.pattern_option()).or_default().push(&role.name);
        }
        if by_pattern.is_empty() {
            by_pattern.insert(String::new(), vec!["ROLE"]);
        }
        let add = format!("symbolon client add {} --public-key {}", self.name, shell(self.key()));
        by_pattern.iter().map(|(option, roles)| format!("{add} --role {}{option}", roles.join(","))).collect()
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::identity::Identity;

    use super::*;

    #[test]
    fn roles_keep_their_own_patterns() {
        let key = Identity::from_seed(&[1; 32]).public();
        let roles = ["encrypter=app-*", "operator", "secret-reader=app/db", "decrypter=app-*"];
        let registration =
            Registration::new(Name::new("app.prod").unwrap(), key, roles.map(|role| role.parse().unwrap()).into());
        assert_eq!(registration.config(), format!("[clients.\"app.prod\"]\npublic_key = \"{key}\"\nroles = {roles:?}"));
        let options = ["operator", "encrypter,decrypter --key 'app-*'", "secret-reader --secret app/db"];
        let commands =
            options.map(|options| format!("symbolon client add app.prod --public-key {key} --role {options}"));
        assert_eq!(registration.commands(), commands);
    }

    #[test]
    fn a_role_that_cannot_be_granted_is_refused() {
        for (text, cause) in [
            ("boss", "the roles are admin, "),
            ("signer", "'signer=app-*'"),
            ("secret-reader", "what this role covers"),
            ("signer=", "not a valid key name or pattern"),
            ("encrypter=a b", "not a valid key name or pattern"),
            ("backup=app-*", "whole cluster"),
            ("admin=app-*", "whole cluster"),
        ] {
            let error = text.parse::<RequestedRole>().unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
