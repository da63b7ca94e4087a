//! Tenants: the keys and secrets below a short name, and the clients that are confined to them.

use std::collections::BTreeSet;

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::limits::TENANT_BYTES;

/// The prefix of a tenant's group. A client belongs to a tenant through a group, so that every backup that restores the
/// client also confines it.
const GROUP_PREFIX: &str = "symbolon/tenant/";
/// First segments of the agent's paths and names outside all tenants.
const RESERVED: [&str; 11] =
    ["alias", "auth", "aws", "cubbyhole", "identity", "root", "secret", "symbolon", "sys", "transit", "ui"];

/// The name of a tenant: 1 to 24 of `a-z 0-9 -`, starting with a letter or digit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tenant(Name);

impl Tenant {
    /// Validates a name.
    ///
    /// # Errors
    /// `invalid_argument` if it is malformed or reserved.
    pub fn new(text: &str) -> Result<Self, Refusal> {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let name = Name::new(text).ok().filter(|_| text.len() <= TENANT_BYTES && text.chars().all(is_allowed));
        let problem = match name {
            Some(_) if RESERVED.contains(&text) => format!("`{text}` is reserved, and cannot be a tenant's name"),
            Some(name) => return Ok(Self(name)),
            None => format!("a tenant's name is 1 to {TENANT_BYTES} of a-z 0-9 -, starting with a letter or digit"),
        };
        Err(Refusal::new(ErrorCode::InvalidArgument, problem))
    }

    /// The tenant that would own a key's name or a secret's path. It need not exist.
    #[must_use]
    pub fn owning(name: &str) -> Option<Self> {
        Self::new(name.strip_prefix('@').unwrap_or(name).split_once('/')?.0).ok()
    }

    /// Whether a key's name or a secret's path lies inside this tenant.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        Self::owning(name).as_ref() == Some(self)
    }

    /// The tenant whose clients are in this group.
    #[must_use]
    pub fn of_group(group: &Name) -> Option<Self> {
        Self::new(group.as_str().strip_prefix(GROUP_PREFIX)?).ok()
    }

    /// The tenants of a client with these groups. The cluster allows at most one.
    pub fn of_groups(groups: &BTreeSet<Name>) -> impl Iterator<Item = Self> {
        groups.iter().filter_map(Self::of_group)
    }

    /// The group of the tenant's clients and sessions.
    #[must_use]
    pub fn group(&self) -> Name {
        Name::sanitised(&format!("{GROUP_PREFIX}{self}"))
    }

    /// The tenant's name.
    #[must_use]
    pub const fn name(&self) -> &Name {
        &self.0
    }
}

impl_fmt!(Display for Tenant, |this| "{}", this.0);
wire_newtype!(Tenant, |name: Name| Self::new(name.as_str())
    .map_err(|_| crate::base::wire::WireError::Invalid("a tenant")));

impl std::str::FromStr for Tenant {
    type Err = Refusal;
    fn from_str(text: &str) -> Result<Self, Refusal> {
        Self::new(text)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_contains_only_what_is_below_its_name() {
        let acme = Tenant::new("acme").unwrap();
        assert!(["acme/orders", "acme/transit/orders", "@acme/secret/db"].iter().all(|name| acme.contains(name)));
        for name in ["acme", "acme2/orders", "Acme/orders", "shop/acme/orders", "@@acme/db", "@acme", "acme.x/db"] {
            assert!(!acme.contains(name), "{name}");
        }
        assert_eq!(Tenant::of_group(&acme.group()), Some(acme));
        assert!(["", "-a", "a/b", "aws", "A", &"a".repeat(25)].iter().all(|name| Tenant::new(name).is_err()));
    }
}
