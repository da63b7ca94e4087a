//! What the author of a policy should know: which rules can never match, and which need administration by policy.

use std::collections::BTreeSet;

use symbolon_client::delegation::ExternalGroup;
use symbolon_files::escape::excerpt;

use super::pattern::Pattern;
use super::policy::Capability::{self, Create, Delete, List, Read, Sudo, Update};
use super::policy::{Capabilities, Policy};

const ANY: &[Capability] = &[Read, List, Update, Delete];
/// The administrative paths that are served outside auth mounts, and the capabilities that some call there takes.
const ADMINISTRATION: [(&str, &[Capability]); 21] = [
    ("sys/policies/acl", &[List]),
    ("sys/policies/acl/*", ANY),
    ("sys/policy", &[Read, List]),
    ("sys/policy/*", ANY),
    ("sys/auth", &[Read]),
    ("sys/auth/*", &[Sudo]),
    ("sys/mounts/auth/*", &[Read, Update]),
    ("sys/capabilities-accessor", &[Update]),
    ("identity/group", &[Update]),
    ("identity/group/id*", ANY),
    ("identity/group/name*", ANY),
    ("identity/group-alias", &[Update]),
    ("identity/group-alias/id*", ANY),
    ("identity/lookup/group", &[Update]),
    ("auth/token/create", &[Sudo]),
    ("auth/token/create-orphan", &[Update]),
    ("auth/token/accessors", &[List]),
    ("auth/token/accessors/", &[List]),
    ("auth/token/lookup-accessor", &[Update]),
    ("auth/token/renew-accessor", &[Update]),
    ("auth/token/revoke-accessor", &[Update]),
];
/// The administrative paths within an auth mount, and the capabilities that some call there needs.
const IN_MOUNT: [(&str, &[Capability]); 3] =
    [("config", &[Read, Update]), ("role", &[List]), ("role/*", &[Read, List, Create, Update, Delete])];

/// Why a path does not match what its author is likely to mean.
pub(super) fn mistake(path: &str) -> Option<&'static str> {
    let path = path.strip_prefix('/').unwrap_or(path);
    let text = path.strip_suffix('*').unwrap_or(path);
    let is_partly_plus = |one: &str| one != "+" && (one.starts_with('+') || one.ends_with('+'));
    // A final `*` may complete the last segment.
    let mut whole = path.split_terminator('/');
    Some(if text.contains('*') {
        "`*` is a wildcard only at the end, and matches only itself elsewhere; `+` stands for one segment"
    } else if text.split('/').any(is_partly_plus) {
        "`+` is a wildcard only as a whole segment, and matches only itself elsewhere"
    } else if path.is_empty() || whole.any(|one| matches!(one, "" | "." | "..")) {
        "no request has a segment that is empty, `.` or `..`"
    } else if path.trim() != path {
        "the space at its start or end is part of it"
    } else {
        return None;
    })
}

fn grants(pattern: &Pattern, allowed: Capabilities, path: &str, needed: &[Capability]) -> bool {
    needed.iter().any(|one| allowed.allows(*one)) && pattern.overlaps(&Pattern::unchecked(path))
}

/// Whether a pattern can match a path below `auth/`, and is not confined to `auth/token/`.
fn reaches_auth_mounts(pattern: &Pattern) -> bool {
    !pattern.starts_with("auth/token/") && pattern.reaches("auth/")
}

/// Whether a rule allows an administrative call, either outside the auth mounts or in one of `mounts`.
fn is_administrative(pattern: &Pattern, allowed: Capabilities, mounts: &[&str]) -> bool {
    let future_mount = (pattern.starts_with("auth/") && !pattern.starts_with("auth/token/")).then_some("+");
    let mut mounts = mounts.iter().copied().chain(future_mount);
    ADMINISTRATION.iter().any(|(path, needed)| grants(pattern, allowed, path, needed))
        || (pattern.reaches("auth/") && mounts.any(|mount| administers_mount(pattern, allowed, mount)))
}

fn administers_mount(pattern: &Pattern, allowed: Capabilities, mount: &str) -> bool {
    IN_MOUNT.iter().any(|(path, needed)| grants(pattern, allowed, &format!("auth/{mount}/{path}"), needed))
}

impl Policy {
    /// Each rule's pattern, with a wildcard in place of each variable.
    fn widest_rules(&self) -> impl Iterator<Item = (Pattern, Capabilities)> {
        let templates = self.templates.iter().map(|(template, allowed)| (template.widest(), *allowed));
        self.rules.iter().cloned().chain(templates)
    }

    /// Whether the review depends on which auth mounts exist.
    pub(crate) fn concerns_auth_mounts(&self) -> bool {
        !self.accessors().is_empty() || self.widest_rules().any(|(pattern, _)| reaches_auth_mounts(&pattern))
    }

    /// The patterns of the rules that allow a call which takes administration by policy. `mounts` are the paths of the
    /// auth mounts. A rule that starts with `auth/` also counts for a mount of one segment that is not enabled yet.
    pub(crate) fn administrative_patterns(&self, mounts: &[&str]) -> BTreeSet<String> {
        let rules = self.widest_rules().filter(|(pattern, allowed)| is_administrative(pattern, *allowed, mounts));
        rules.map(|(pattern, _)| pattern.to_string()).collect()
    }

    /// The auth mount accessors that the policy's templates name.
    pub(crate) fn accessors(&self) -> BTreeSet<&str> {
        self.templates.iter().flat_map(|(template, _)| template.accessors()).collect()
    }

    /// The group names and ids in the policy's templates that match none of `groups`.
    pub(crate) fn unknown_groups(&self, groups: &[ExternalGroup]) -> BTreeSet<&str> {
        self.templates.iter().flat_map(|(template, _)| template.unknown_groups(groups)).collect()
    }

    /// A warning for each rule that does not match what it seems to.
    pub(crate) fn mistakes(&self) -> impl Iterator<Item = String> {
        self.mistakes.iter().map(|(path, why)| format!("path {:?} may never match: {why}", excerpt(path)))
    }
}
