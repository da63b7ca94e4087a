//! Rules without templates, in the order in which a path is decided.

use std::collections::{BTreeMap, HashMap};

use super::pattern::Pattern;
use super::policy::Capabilities;

type Rule = (Pattern, Capabilities);

/// A set of rules, no two of which have the same pattern.
#[derive(Debug)]
pub(super) struct Rules {
    exact: HashMap<String, Rule>,
    /// The rules with wildcards, the most specific last.
    wildcards: Vec<Rule>,
}

impl Rules {
    pub(super) fn of(rules: Vec<Rule>) -> Self {
        let mut merged: BTreeMap<Pattern, Capabilities> = BTreeMap::new();
        for (pattern, capabilities) in rules {
            let all = merged.entry(pattern).or_default();
            *all = all.union(capabilities);
        }
        let mut rules = Self { exact: HashMap::new(), wildcards: Vec::new() };
        for rule in merged {
            match rule.0.exact().map(str::to_owned) {
                Some(path) => _ = rules.exact.insert(path, rule),
                None => rules.wildcards.push(rule),
            }
        }
        rules
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.exact.values().chain(&self.wildcards)
    }

    pub(super) fn exact(&self, path: &str) -> Option<Capabilities> {
        self.exact.get(path).map(|(_, capabilities)| *capabilities)
    }

    /// The rule with a wildcard that decides a path.
    pub(super) fn most_specific(&self, path: &str) -> Option<&Rule> {
        self.wildcards.iter().rfind(|(pattern, _)| pattern.matches(path))
    }

    /// Whether the rule with exactly this pattern says `deny`.
    pub(super) fn denies(&self, pattern: &Pattern) -> bool {
        let rule = match pattern.exact() {
            Some(path) => self.exact.get(path),
            None => {
                self.wildcards.binary_search_by(|rule| rule.0.cmp(pattern)).ok().and_then(|at| self.wildcards.get(at))
            }
        };
        rule.is_some_and(|(_, capabilities)| capabilities.is_denial())
    }
}
