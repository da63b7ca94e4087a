//! The built-in `forbid`s for tenants and sessions. No policy and no approval lifts them.

use super::{Asker, Dialect, Subject, is_about_secret};
use crate::command::request::Role;
use crate::model::login::{LOGIN_GROUP_PREFIX, SESSIONS_GROUP};
use crate::model::tenant::Tenant;

/// The name, in decisions and refusals, of the rule that confines a tenant.
pub const TENANT: &str = "role:tenant";
pub(super) const SESSION: &str = "role:session";

/// The built-in restriction that applies to one client, action and subject.
#[derive(Debug, Clone, Default)]
pub(super) enum Confinement {
    #[default]
    Free,
    /// The request is forbidden by the rule with this name.
    Forbidden(&'static str),
    /// The request is for a secret, which must lie in this tenant.
    PathIn(Tenant),
}

impl Confinement {
    pub(super) fn of(dialect: &Dialect, asker: &Asker, verb: &str, subject: &Subject) -> Self {
        let is_administration = match subject {
            Subject::Cluster(_) => dialect.is_in_group(verb, "changes") || verb == "read backup",
            Subject::Key(_) => matches!(verb, "share secret" | "unshare secret"),
        };
        if is_administration && is_session(asker) {
            return Self::Forbidden(SESSION);
        }
        let mut tenants = tenants_of(asker);
        match (tenants.next(), tenants.next(), subject) {
            (None, ..) => Self::Free,
            (Some(_), None, Subject::Cluster(_)) if dialect.is_in_group(verb, "anybody") => Self::Free,
            (Some(tenant), None, Subject::Key(_)) if is_about_secret(verb) => Self::PathIn(tenant),
            (Some(tenant), None, Subject::Key(key)) if tenant.contains(key.name.as_str()) => Self::Free,
            (Some(_), ..) => Self::Forbidden(TENANT),
        }
    }

    /// The rule that forbids a request with this path, if one does.
    pub(super) fn forbids(&self, path: Option<&str>) -> Option<&'static str> {
        match self {
            Self::Free => None,
            Self::Forbidden(rule) => Some(rule),
            Self::PathIn(tenant) => (!path.is_some_and(|path| tenant.contains(path))).then_some(TENANT),
        }
    }
}

/// The tenants that confine a principal. None confines an administrator: a restore can leave one in a tenant's group,
/// and must not lock it out.
pub(super) fn tenants_of(asker: &Asker) -> impl Iterator<Item = Tenant> {
    let is_administrator = asker.grants.iter().any(|grant| grant.role == Role::Admin);
    Tenant::of_groups(&asker.groups).filter(move |_| !is_administrator)
}

/// Whether a principal has logged in under a login role, and so is permitted only by roles and by policies that name
/// one of its groups.
pub(super) fn is_login(asker: &Asker) -> bool {
    asker.groups.iter().any(|group| group.as_str().starts_with(LOGIN_GROUP_PREFIX))
}

fn is_session(asker: &Asker) -> bool {
    asker.groups.iter().any(|group| group.as_str() == SESSIONS_GROUP)
}

/// For a session that a client opened for itself: that client. Policies see the client, since opening a session would
/// otherwise change its rights.
pub(super) fn owning_client(asker: &Asker) -> Option<Asker> {
    if !is_session(asker) || is_login(asker) {
        return None;
    }
    let groups = asker.groups.iter().filter(|group| group.as_str() != SESSIONS_GROUP).cloned().collect();
    Some(Asker { groups, ..asker.clone() })
}
