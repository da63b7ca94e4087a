//! Vault's ACL policies, and its algorithm for deciding a path (`docs/spec/delegation.md`).
//!
//! Of all patterns that match a path, only the most specific counts. Rules with the same pattern add up, and `deny` among
//! them wins.

mod pattern;
mod policy;
mod syntax;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

use std::collections::{BTreeMap, HashMap};

pub(crate) use symbolon_client::delegation::DEFAULT_POLICY as DEFAULT_TEXT;

use self::pattern::Pattern;
pub(crate) use self::policy::{Capabilities, Capability, Policy};

/// The name of the policy that tokens have unless they are made without it.
pub(crate) const DEFAULT: &str = "default";
/// What Vault calls an owner's own rights. No policy has this name.
pub(crate) const ROOT: &str = "root";

/// The rules of all policies of one token.
#[derive(Debug, Default)]
pub(crate) struct Acl {
    exact: HashMap<String, Capabilities>,
    /// The most specific first.
    wildcards: Vec<(Pattern, Capabilities)>,
}

impl Acl {
    pub(crate) fn of(policies: impl IntoIterator<Item = Policy>) -> Self {
        let mut merged: BTreeMap<Pattern, Capabilities> = BTreeMap::new();
        for (pattern, capabilities) in policies.into_iter().flat_map(|policy| policy.rules) {
            merged.entry(pattern).or_default().extend(capabilities);
        }
        let mut acl = Self::default();
        for (pattern, capabilities) in merged.into_iter().rev() {
            match pattern.exact() {
                Some(path) => _ = acl.exact.insert(path.to_owned(), capabilities),
                None => acl.wildcards.push((pattern, capabilities)),
            }
        }
        acl
    }

    /// The capabilities at a path, for every operation but a list.
    pub(crate) fn at(&self, path: &str) -> Capabilities {
        self.exact.get(path).or_else(|| self.most_specific(path)).copied().unwrap_or_default()
    }

    /// The capabilities for listing a path. A rule for a folder may leave its final slash out.
    ///
    /// As in Vault, a wildcard that matches without the slash comes first: `a/*` decides the list of `a/b/`, not `a/b/*`.
    pub(crate) fn for_list(&self, path: &str) -> Capabilities {
        let bare = path.strip_suffix('/').unwrap_or(path);
        let exact = self.exact.get(path).or_else(|| self.exact.get(bare));
        exact.or_else(|| self.most_specific(bare)).or_else(|| self.most_specific(path)).copied().unwrap_or_default()
    }

    fn most_specific(&self, path: &str) -> Option<&Capabilities> {
        self.wildcards.iter().find(|(pattern, _)| pattern.matches(path)).map(|(_, capabilities)| capabilities)
    }

    /// Whether some rule allows something in a mount, whose path ends with a slash.
    pub(crate) fn reaches(&self, mount: &str) -> bool {
        self.for_list(mount).allows_any()
            || self.exact.iter().any(|(path, capabilities)| capabilities.allows_any() && path.starts_with(mount))
            || self.wildcards.iter().any(|(pattern, capabilities)| capabilities.allows_any() && pattern.reaches(mount))
    }
}
