//! `class`.

use serde::Serialize;
use symbolon_client::{ClassRules, KeyClass};
use symbolon_protocol::id::RequestId;

use super::policy::Policy;

/// `class list`.
#[derive(Debug, Serialize)]
pub(crate) struct Classes {
    pub(crate) classes: Vec<Class>,
}

/// `class show`, `class set` and `class reset`, and each item of `class list`.
#[derive(Debug, Serialize)]
pub(crate) struct Class {
    class: &'static str,
    /// Whether keys get the class only with these rules or stricter ones; else they are its built-in values.
    binding: bool,
    /// What a key of the class begins with; `payload` is up to the key.
    policy: Policy,
    /// How many of the holders sign together, at least: `majority`, `two-thirds` or `all`.
    quorum: &'static str,
    /// Null when nothing was changed.
    request_id: Option<String>,
}

impl Class {
    /// `rules` are those of the cluster, where it has some.
    pub(crate) fn new(class: KeyClass, rules: Option<&ClassRules>, request: Option<RequestId>) -> Self {
        let binding = rules.is_some();
        let rules = rules.cloned().unwrap_or_else(|| ClassRules::built_in(class));
        Self {
            class: class.name(),
            binding,
            policy: (&rules.policy).into(),
            quorum: rules.quorum.name(),
            request_id: request.map(|id| id.to_string()),
        }
    }
}
