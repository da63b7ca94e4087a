//! Symbolon's names for keys that other services name differently.

pub(crate) use symbolon_client::names::fit_name as fit;
use symbolon_client::names::name_prefix;
use symbolon_client::{Error, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits::TAG_BYTES;

use super::generation::Template;
use super::key::Key;

const SCOPE_TAG: &str = "agent.scope";
const ID_TAG: &str = "agent.id";

/// A Vault mount or a Google key ring: the part of a key's name up to its last slash. The default one has no such part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Scope(String);

impl Scope {
    pub(crate) fn new(scope: &str, default: &str) -> Self {
        Self(if scope == default { String::new() } else { format!("{scope}/") })
    }

    /// This scope inside a tenant: prefixed with the tenant's name and a slash.
    pub(crate) fn below(self, root: &str) -> Self {
        Self(format!("{root}{}", self.0))
    }

    /// The scope and id that a key has in other services.
    pub(crate) fn of(key: &Key) -> (Self, &str) {
        if let Some(id) = key.tag(ID_TAG) {
            return (Self(key.tag(SCOPE_TAG).unwrap_or_default().to_owned()), id);
        }
        let name = key.name().as_str();
        let (scope, id) = name.split_at(name.rfind('/').map_or(0, |slash| slash + 1));
        (Self(scope.to_owned()), id)
    }

    /// Empty, or ending in a slash.
    pub(crate) fn prefix(&self) -> &str {
        &self.0
    }

    /// What the names of all its keys start with, shortened ones too.
    pub(crate) fn listed_prefix(&self) -> String {
        name_prefix(&self.0)
    }

    pub(crate) fn name(&self, id: &str) -> Result<Name, Error> {
        if self.0.len().max(id.len()) > TAG_BYTES {
            let message = format!("a key's name has at most {TAG_BYTES} bytes, and so has the path before it");
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        fit(&format!("{}{id}", self.0))
    }

    /// Records scope and id, where the name does not show them.
    pub(crate) fn mark(&self, id: &str, name: &Name, template: &mut Template) {
        if name.as_str().strip_prefix(&self.0) != Some(id) {
            template.tag(SCOPE_TAG, &self.0);
            template.tag(ID_TAG, id);
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    /// Keys are found by these names, so they never change.
    #[test]
    fn names_that_do_not_fit_get_a_hash() {
        assert_eq!(Scope::new("transit", "transit").name("orders").unwrap().as_str(), "orders");
        assert_eq!(Scope::new("team", "transit").name("orders").unwrap().as_str(), "team/orders");
        assert_eq!(fit("_a:b").unwrap().as_str(), "xaxb.73bd1db8309f6d5baf3e49f7");
        let scope = Scope::new(&"r".repeat(63), "default");
        let [one, other] = ["a", "b"].map(|id| scope.name(id).unwrap());
        assert!(one != other && one.as_str().starts_with(&scope.listed_prefix()));
        assert!(scope.name(&"k".repeat(65)).is_err());
    }
}
