//! The JSON views of `login`, `login-role`, `session`, `tenant` and `owner`.

use std::collections::BTreeMap;

use serde::Serialize;
use symbolon_client::Name;
use symbolon_client::delegation::{self, ExternalGroup, GroupSettings, MountWithRoles, shown_name};
use symbolon_client::logins::{self, LoginRoleRecord, Owner};

use crate::cli::common::clients::held;
use crate::cli::common::parse::rfc3339;

/// `tenant list`.
#[derive(Debug, Serialize)]
pub(crate) struct Tenants {
    pub(crate) tenants: Vec<TenantEntry>,
}

#[derive(Debug, Serialize)]
pub(crate) struct TenantEntry {
    pub(crate) name: String,
    pub(crate) added: String,
    pub(crate) clients: Vec<String>,
    pub(crate) login_roles: Vec<String>,
}

/// `login-role list`.
#[derive(Debug, Serialize)]
pub(crate) struct LoginRoles {
    pub(crate) login_roles: Vec<LoginRole>,
}

/// `login-role show`.
#[derive(Debug, Serialize)]
pub(crate) struct LoginRole {
    pub(crate) name: String,
    pub(crate) method: &'static str,
    pub(crate) issuer: Option<String>,
    pub(crate) audience: Option<String>,
    pub(crate) subject_claim: Option<String>,
    pub(crate) claims: BTreeMap<String, Vec<String>>,
    /// The subjects that have one.
    pub(crate) secret_ids: Vec<String>,
    pub(crate) brokers: Vec<String>,
    pub(crate) grants: Vec<Grant>,
    pub(crate) groups: Vec<String>,
    pub(crate) tenant: Option<String>,
    pub(crate) ttl_seconds: u64,
    pub(crate) max_ttl_seconds: u64,
}

#[derive(Debug, Serialize)]
pub(crate) struct Grant {
    pub(crate) role: String,
    pub(crate) pattern: String,
}

impl std::fmt::Display for Grant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&held(&self.role, &self.pattern))
    }
}

fn texts<T: ToString>(items: impl IntoIterator<Item = T>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

impl LoginRole {
    pub(crate) fn new(LoginRoleRecord { role, secret_ids, .. }: &LoginRoleRecord) -> Self {
        let rule = role.method.token_rule();
        let on_keys = role.grants.iter().map(|grant| (grant.role.name(), &grant.keys));
        let grants = on_keys.chain(role.data_grants.iter().map(|grant| (grant.role.name(), &grant.pattern)));
        Self {
            name: role.name.to_string(),
            method: role.method.name(),
            issuer: rule.map(|rule| rule.issuer.clone()),
            audience: rule.map(|rule| rule.audience.clone()),
            subject_claim: rule.map(|rule| rule.subject_claim.clone()),
            claims: rule
                .iter()
                .flat_map(|rule| &rule.claims)
                .map(|(name, values)| (name.clone(), texts(values)))
                .collect(),
            secret_ids: texts(secret_ids.keys()),
            brokers: texts(&role.brokers),
            grants: grants.map(|(role, pattern)| Grant { role: role.to_owned(), pattern: pattern.clone() }).collect(),
            groups: texts(&role.groups),
            tenant: role.tenant.as_ref().map(ToString::to_string),
            ttl_seconds: role.ttl_ms / 1_000,
            max_ttl_seconds: role.max_ttl_ms / 1_000,
        }
    }
}

/// `session list`.
#[derive(Debug, Serialize)]
pub(crate) struct Sessions {
    pub(crate) sessions: Vec<Session>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Session {
    /// The session's public key, which Vault calls a token's accessor.
    pub(crate) id: String,
    /// Null for a delegated session, and for one that a client opened for itself.
    pub(crate) login_role: Option<String>,
    /// The subject, or else that client. For a delegated session, `OWNER/MOUNT/ROLE:SUBJECT` or `OWNER/token:SUBJECT`.
    pub(crate) subject: String,
    pub(crate) opened: String,
    pub(crate) ends: String,
    /// [`NO_END`] for a token that lives for as long as it is renewed.
    pub(crate) renewable_until: String,
    /// Null unless an owner's ACL policies bound it.
    pub(crate) delegated: Option<Delegated>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Delegated {
    owner: String,
    /// Null for a token that was created, as is the next.
    auth_mount: Option<String>,
    role: Option<String>,
    subject: String,
    pub(crate) policies: Vec<String>,
}

/// The last time that RFC 3339 can spell, so that programs still read a time.
pub(crate) const NO_END: &str = "9999-12-31T23:59:59Z";

impl Session {
    pub(crate) fn new(session: &logins::Session) -> Self {
        Self {
            id: session.identity.to_string(),
            login_role: session.owner.role().map(Name::to_string),
            subject: match &session.owner {
                Owner::Subject { subject, .. } => subject.clone(),
                other => other.label(),
            },
            opened: rfc3339(session.opened_ms),
            ends: rfc3339(session.ends_ms),
            renewable_until: session.limit().map_or_else(|| NO_END.to_owned(), rfc3339),
            delegated: match &session.owner {
                Owner::Delegate(delegate) => Some(Delegated {
                    owner: delegate.owner.to_string(),
                    auth_mount: delegate.login.as_ref().map(|login| login.mount.to_string()),
                    role: delegate.login.as_ref().map(|login| shown_name(&login.role)),
                    subject: delegate.subject.clone(),
                    policies: texts(delegate.policies.iter().map(shown_name)),
                }),
                _ => None,
            },
        }
    }
}

/// `login`, `session show` and `session renew`.
#[derive(Debug, Serialize)]
pub(crate) struct Caller {
    /// A client's name, or `ROLE:SUBJECT`.
    pub(crate) name: String,
    pub(crate) tenant: Option<String>,
    pub(crate) groups: Vec<String>,
    pub(crate) grants: Vec<Grant>,
    /// Null for a client.
    pub(crate) session: Option<Session>,
}

impl Caller {
    pub(crate) fn new(caller: logins::Caller) -> Self {
        Self {
            name: caller.label,
            tenant: caller.tenant.as_ref().map(ToString::to_string),
            groups: texts(caller.groups),
            grants: caller.roles.into_iter().map(|(role, pattern)| Grant { role, pattern }).collect(),
            session: caller.session.as_ref().map(Session::new),
        }
    }
}

/// `login-role assign-broker`.
#[derive(Debug, Serialize)]
pub(crate) struct BrokerAssigned {
    pub(crate) client: String,
    pub(crate) login_roles: Vec<String>,
}

/// `owner list`.
#[derive(Debug, Serialize)]
pub(crate) struct Owners {
    pub(crate) owners: Vec<OwnerEntry>,
}

#[derive(Debug, Serialize)]
pub(crate) struct OwnerEntry {
    pub(crate) name: String,
    pub(crate) tenant: Option<String>,
    pub(crate) policies: usize,
    pub(crate) auth_mounts: usize,
    pub(crate) sessions: usize,
}

/// `owner show`.
#[derive(Debug, Serialize)]
pub(crate) struct OwnerDetails {
    pub(crate) name: String,
    pub(crate) policies: Vec<String>,
    pub(crate) auth_mounts: Vec<AuthMount>,
    pub(crate) sessions: Vec<Session>,
    pub(crate) administration_by_policy: bool,
    pub(crate) groups: Vec<Group>,
    pub(crate) authors: Vec<Authors>,
}

/// An external group.
#[derive(Debug, Serialize)]
pub(crate) struct Group {
    pub(crate) id: String,
    pub(crate) name: String,
    /// Null for a group without an alias, as is the next.
    pub(crate) auth_mount: Option<String>,
    pub(crate) alias: Option<String>,
    pub(crate) policies: Vec<String>,
}

impl Group {
    pub(crate) fn new(group: &ExternalGroup) -> Self {
        Self {
            id: group.id.to_string(),
            name: GroupSettings::name_of(group),
            auth_mount: group.mount().map(Name::to_string),
            alias: group.alias.as_ref().map(|alias| alias.name.clone()),
            policies: texts(group.policies.iter().map(shown_name)),
        }
    }
}

/// The subjects whose tokens wrote an auth mount, a role or a secret id.
#[derive(Debug, Serialize)]
pub(crate) struct Authors {
    /// The record's path in Vault's API.
    pub(crate) record: String,
    pub(crate) subjects: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct AuthMount {
    pub(crate) path: String,
    pub(crate) method: &'static str,
    pub(crate) roles: Vec<AuthRole>,
}

#[derive(Debug, Serialize)]
pub(crate) struct AuthRole {
    pub(crate) name: String,
    pub(crate) policies: Vec<String>,
}

impl AuthMount {
    pub(crate) fn new(MountWithRoles { mount, roles }: &MountWithRoles) -> Self {
        let role = |role: &delegation::AuthRole| AuthRole {
            name: shown_name(&role.name),
            policies: texts(role.policies.iter().map(shown_name)),
        };
        Self { path: mount.path.to_string(), method: mount.method.name(), roles: roles.iter().map(role).collect() }
    }
}

/// `owner policy`.
#[derive(Debug, Serialize)]
pub(crate) struct AclPolicy {
    pub(crate) owner: String,
    pub(crate) name: String,
    pub(crate) text: String,
}
