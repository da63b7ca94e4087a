//! Vault's ACL policies, and its algorithm for deciding a path (`docs/spec/delegation.md`).
//!
//! Of all patterns that match a path, only the most specific counts. Rules with the same pattern add up, and `deny` among
//! them wins.

mod compiler;
mod pattern;
mod policy;
mod review;
mod rules;
mod syntax;
mod template;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

use std::sync::Arc;

pub(crate) use symbolon_client::delegation::DEFAULT_POLICY as DEFAULT_TEXT;

pub(crate) use self::compiler::Compiler;
use self::pattern::Pattern;
pub(crate) use self::policy::{Capabilities, Capability, Policy};
use self::rules::Rules;
use self::template::Filled;
pub(crate) use self::template::{Alias, Facts};

/// The name of the policy that every token gets unless its creator opts out.
pub(crate) const DEFAULT: &str = "default";
/// What Vault calls an owner's own rights. No policy has this name.
pub(crate) const ROOT: &str = "root";

/// The rules of all policies of one token. The policies are shared, and not merged, so an `Acl` is cheap to build.
#[derive(Debug)]
pub(crate) struct Acl {
    policies: Arc<[Arc<Policy>]>,
    /// The rules whose templates are filled.
    filled: Rules,
    /// An upper bound on the capabilities wherever an unfilled template would apply, whatever its priority.
    ceilings: Vec<(Pattern, Capabilities)>,
}

impl Acl {
    pub(crate) fn new(policies: Arc<[Arc<Policy>]>, facts: &Facts<'_>) -> Self {
        let mut filled = Vec::new();
        let mut ceilings = Vec::new();
        for (template, capabilities) in policies.iter().flat_map(|policy| &policy.templates) {
            match template.fill(facts) {
                Filled::Literally(pattern) => filled.push((pattern, *capabilities)),
                _ if capabilities.is_denial() => ceilings.push((template.all_it_might_cover(), *capabilities)),
                // In Vault, this rule could override a wider one that allows more.
                Filled::OnlyInVault(pattern) => ceilings.push((pattern, *capabilities)),
                Filled::Not => {}
            }
        }
        Self { policies, filled: Rules::of(filled), ceilings }
    }

    /// The ACL of a token that has not logged in, so that no template is filled.
    #[cfg(test)]
    pub(crate) fn of(policies: impl IntoIterator<Item = Policy>) -> Self {
        Self::new(policies.into_iter().map(Arc::new).collect(), &Facts::default())
    }

    fn tables(&self) -> impl Iterator<Item = &Rules> {
        self.policies.iter().map(|policy| &policy.rules).chain([&self.filled])
    }

    /// The capabilities at a path, for every operation but a list.
    pub(crate) fn at(&self, path: &str) -> Capabilities {
        self.below_ceilings(self.exact(path).or_else(|| self.most_specific(path)), &[path])
    }

    /// The capabilities for listing a path. A rule for a folder may leave its final slash out.
    ///
    /// As in Vault, a wildcard that matches without the slash comes first: `a/*` decides the list of `a/b/`, not `a/b/*`.
    pub(crate) fn for_list(&self, path: &str) -> Capabilities {
        let bare = path.strip_suffix('/').unwrap_or(path);
        let exact = self.exact(path).or_else(|| self.exact(bare));
        let found = exact.or_else(|| self.most_specific(bare)).or_else(|| self.most_specific(path));
        self.below_ceilings(found, &[path, bare])
    }

    /// Whether some rule decides a path, even one that allows nothing.
    pub(crate) fn has_rule_for(&self, path: &str) -> bool {
        self.exact(path).or_else(|| self.most_specific(path)).is_some() || self.has_unfilled_rule_for(path)
    }

    /// Whether a template that could not be filled bounds what is allowed at a path.
    pub(crate) fn has_unfilled_rule_for(&self, path: &str) -> bool {
        self.ceilings.iter().any(|(pattern, _)| pattern.matches(path))
    }

    /// The capabilities that the rules without a wildcard give at a path.
    pub(crate) fn exact(&self, path: &str) -> Option<Capabilities> {
        self.tables().filter_map(|rules| rules.exact(path)).reduce(Capabilities::union)
    }

    fn most_specific(&self, path: &str) -> Option<Capabilities> {
        let found = Vec::from_iter(self.tables().filter_map(|rules| rules.most_specific(path)));
        let best = found.iter().map(|(pattern, _)| pattern).max()?;
        found.iter().filter(|(pattern, _)| pattern == best).map(|(_, some)| *some).reduce(Capabilities::union)
    }

    fn below_ceilings(&self, found: Option<Capabilities>, spellings: &[&str]) -> Capabilities {
        let ceilings = self.ceilings.iter().filter(|(pattern, _)| spellings.iter().any(|path| pattern.matches(path)));
        ceilings.map(|(_, ceiling)| *ceiling).fold(found.unwrap_or_default(), Capabilities::within)
    }

    /// Whether some rule allows something in a mount, whose path ends with a slash.
    pub(crate) fn reaches(&self, mount: &str) -> bool {
        self.for_list(mount).allows_any()
            || self.tables().flat_map(Rules::iter).any(|(pattern, allowed)| {
                allowed.allows_any() && pattern.reaches(mount) && !self.tables().any(|rules| rules.denies(pattern))
            })
    }
}
