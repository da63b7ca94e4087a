//! Login roles, and the commands that change them.

use std::collections::BTreeSet;

use super::check::invalid;
use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, DataGrant, Description, Grant, Path, Role};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Name};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::model::event_kind::Kind;
use crate::model::login::{LoginMethod, check_subject};
use crate::model::tenant::Tenant;

const HOUR_MS: u64 = 3_600_000;
/// The name prefix of the cluster's built-in groups.
const OWN_GROUPS: &str = "symbolon/";

/// Who may log in, and what their sessions may do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoginRole {
    /// The login role's name.
    pub name: Name,
    /// The credential that a broker must see.
    pub method: LoginMethod,
    /// The clients that may open sessions. Each can act as any subject of this role.
    pub brokers: BTreeSet<Name>,
    /// The sessions' roles on keys; never `admin` or `operator`.
    pub grants: BTreeSet<Grant>,
    /// The sessions' roles for encryption, derivation and secrets.
    pub data_grants: BTreeSet<DataGrant>,
    /// The sessions' groups in policies. A session never approves.
    pub groups: BTreeSet<Name>,
    /// The tenant that confines the sessions.
    pub tenant: Option<Tenant>,
    /// How long a session lasts unless it is renewed, in milliseconds.
    pub ttl_ms: u64,
    /// How long a session lasts with renewals, in milliseconds.
    pub max_ttl_ms: u64,
}
crate::wire_struct!(LoginRole { name, method, brokers, grants, data_grants, groups, tenant, ttl_ms, max_ttl_ms });

impl LoginRole {
    /// A role without brokers or rights, whose sessions last an hour, and a day with renewals.
    #[must_use]
    pub const fn new(name: Name, method: LoginMethod) -> Self {
        Self {
            name,
            method,
            brokers: BTreeSet::new(),
            grants: BTreeSet::new(),
            data_grants: BTreeSet::new(),
            groups: BTreeSet::new(),
            tenant: None,
            ttl_ms: HOUR_MS,
            max_ttl_ms: 24 * HOUR_MS,
        }
    }

    /// Checks the login role's limits.
    ///
    /// # Errors
    /// `invalid_argument`, naming the first one that is broken.
    pub fn check(&self) -> Result<(), Refusal> {
        self.method.check()?;
        self.grants.iter().try_for_each(Grant::check)?;
        self.data_grants.iter().try_for_each(DataGrant::check)?;
        let problem = if self.name.as_str().len() > limits::LOGIN_ROLE_BYTES || self.name.as_str().contains('/') {
            format!("the name of a login role has at most {} bytes, and no slash", limits::LOGIN_ROLE_BYTES)
        } else if self.grants.iter().any(|grant| grant.role.is_steward()) {
            "a session is never an administrator or operator".to_owned()
        } else if self.data_grants.contains(&DataGrant::delegator()) {
            "a login role cannot give the role `delegator`".to_owned()
        } else if let Some(group) = self.groups.iter().find(|group| group.as_str().starts_with(OWN_GROUPS)) {
            format!("a login role cannot give the built-in group `{group}`")
        } else if self.grants.len().max(self.data_grants.len()) > limits::GRANTS || self.groups.len() > limits::GROUPS {
            format!("a login role gives at most {} roles and {} groups", limits::GRANTS, limits::GROUPS)
        } else if self.ttl_ms > self.max_ttl_ms {
            "the lifetime of a session exceeds its maximum lifetime".to_owned()
        } else {
            return [self.ttl_ms, self.max_ttl_ms].into_iter().try_for_each(check_lifetime);
        };
        Err(Refusal::new(ErrorCode::InvalidArgument, problem))
    }

    /// The roles that the login role gives, each as `ROLE on PATTERN`.
    #[must_use]
    pub fn roles(&self) -> Vec<String> {
        let on_keys = self.grants.iter().map(|grant| format!("{} on {}", grant.role, grant.keys));
        on_keys.chain(self.data_grants.iter().map(|grant| format!("{} on {}", grant.role, grant.pattern))).collect()
    }

    fn describe(&self) -> String {
        self.facts().join(", ")
    }

    /// Everything that defines the login role, as short phrases for descriptions and diffs.
    pub(super) fn facts(&self) -> Vec<String> {
        let mut parts = vec![format!("login role `{}` for {}", self.name, self.method.name())];
        if let Some(rule) = self.method.token_rule() {
            let issuer = &rule.issuer;
            let audience = &rule.audience;
            let subject = &rule.subject_claim;
            parts.push(format!("issuer {issuer:?}, audience {audience:?}, subject from {subject:?}"));
            parts.extend(rule.claims.iter().map(|(claim, patterns)| format!("claim {claim:?} in {patterns:?}")));
        }
        parts.extend(self.brokers.iter().map(|broker| format!("broker `{broker}`")));
        parts.extend(self.roles());
        parts.extend(self.groups.iter().map(|group| format!("group `{group}`")));
        parts.extend(self.tenant.iter().map(|tenant| format!("tenant `{tenant}`")));
        parts.push(format!("for {} s, at most {} s", self.ttl_ms / 1_000, self.max_ttl_ms / 1_000));
        parts
    }
}

pub(super) fn check_lifetime(ms: u64) -> Result<(), Refusal> {
    if (1_000..=limits::SESSION_MS).contains(&ms) {
        return Ok(());
    }
    Err(Refusal::new(ErrorCode::InvalidArgument, "a session lasts from a second to 32 days"))
}

/// A command about login roles.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LoginCommand {
    /// Stores a role. Its sessions get the new rights at once, and end if the method, the tenant or their broker
    /// changes.
    PutRole {
        /// The role.
        role: LoginRole,
        /// Whether an existing role with the same name may be replaced.
        replace: bool,
    },
    /// Removes a role, and ends its sessions.
    RemoveRole(Name),
    /// Adds, replaces or removes the secret id of a subject. Removing it ends the subject's sessions.
    SetSecretId {
        /// A role with the method `AppRole`.
        role: Name,
        /// The subject that logs in with the secret id.
        subject: String,
        /// The secret id's hash; `None` removes the secret id.
        hash: Option<Digest>,
    },
    /// Asks for a role's record, if the client is one of its brokers or may list clients.
    ShowRole(Name),
    /// Asks for a page of the login roles that the client brokers, or of all if it may list clients.
    ListRoles {
        /// List the roles whose names sort after this one.
        after: String,
    },
    /// Registers a client without roles.
    AddBroker {
        /// The client's name.
        name: Name,
        /// The client's identity.
        key: PublicKey,
    },
    /// Links a client to the subjects that it logs in as. The client cannot approve their requests.
    SetSubjects {
        /// The client.
        client: Name,
        /// All the client's subjects.
        subjects: BTreeSet<String>,
    },
    /// Asks for the subjects of a client.
    ShowSubjects(Name),
    /// Adds a client to the brokers of a role, and changes nothing else.
    AssignBroker {
        /// The role.
        role: Name,
        /// The client.
        client: Name,
    },
}
crate::wire_enum!(LoginCommand {
    1 => PutRole { role, replace },
    2 => RemoveRole(name),
    3 => SetSecretId { role, subject, hash },
    4 => ShowRole(name),
    5 => ListRoles { after },
    6 => AddBroker { name, key },
    7 => SetSubjects { client, subjects },
    8 => ShowSubjects(client),
    9 => AssignBroker { role, client },
});

impl Area for LoginCommand {
    fn properties(&self) -> Properties {
        let change = |name, effect| row(name, Path::Ordered, About::Cluster, effect, Access::Roles(&[]));
        let read = |name, access| row(name, Path::Read, About::Cluster, Effect::Neutral, access);
        match self {
            // These admit others, so every policy on adding a client applies to them too.
            Self::PutRole { .. } => change("put login role", Effect::Withdraws).decided_as("add client"),
            Self::SetSecretId { hash: Some(_), .. } => {
                change("add secret id", Effect::Neutral).decided_as("add client")
            }
            Self::AddBroker { .. } => change("add broker", Effect::Neutral).decided_as("add client"),
            Self::AssignBroker { .. } => change("assign broker", Effect::Neutral).decided_as("add client"),
            Self::RemoveRole(_) => change("remove login role", Effect::Withdraws).decided_as("remove client"),
            Self::SetSecretId { hash: None, .. } => {
                change("remove secret id", Effect::Withdraws).decided_as("remove client")
            }
            // Removing a subject lets the client approve more, as joining a group does.
            Self::SetSubjects { .. } => change("set subjects", Effect::Neutral).decided_as("add to group"),
            Self::ShowRole(_) => read("show login role", Access::Always),
            Self::ListRoles { .. } => read("list login roles", Access::Always),
            Self::ShowSubjects(_) => read("show subjects", Access::Roles(&[Role::Auditor])).decided_as("list clients"),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::PutRole { role, .. } if role.brokers.is_empty() => invalid("a login role needs a broker"),
            Self::PutRole { role, .. } => role.check(),
            Self::SetSecretId { subject, .. } => check_subject(subject),
            Self::SetSubjects { subjects, .. } if subjects.len() > limits::SUBJECTS_OF_CLIENT => {
                invalid(format!("a client has at most {} subjects", limits::SUBJECTS_OF_CLIENT))
            }
            Self::SetSubjects { subjects, .. } => subjects.iter().try_for_each(|subject| check_subject(subject)),
            Self::ListRoles { after } => super::check::check_page(1, after),
            Self::RemoveRole(_) | Self::ShowRole(_) | Self::AddBroker { .. } | Self::ShowSubjects(_) => Ok(()),
            Self::AssignBroker { .. } => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        match self {
            Self::PutRole { role, .. } => Description::new(role.describe()).naming(&role.name),
            Self::RemoveRole(name) | Self::ShowRole(name) => {
                Description::new(format!("login role `{name}`")).naming(name)
            }
            Self::SetSecretId { role, subject, .. } => {
                Description::new(format!("subject {subject:?} of login role `{role}`")).naming(role)
            }
            Self::AddBroker { name, key } => {
                Description::new(format!("client `{name}` with identity {key}")).naming(name)
            }
            Self::AssignBroker { role, client } => {
                Description::new(format!("client `{client}` can act as any subject of login role `{role}`"))
                    .naming(role)
            }
            Self::SetSubjects { client, subjects } => {
                Description::new(format!("client `{client}` logs in as {subjects:?}")).naming(client)
            }
            Self::ListRoles { .. } | Self::ShowSubjects(_) => Description::default(),
        }
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::PutRole { .. } | Self::RemoveRole(_) | Self::AssignBroker { .. } => Some(Kind::PolicyChanged),
            Self::SetSecretId { .. } | Self::AddBroker { .. } | Self::SetSubjects { .. } => Some(Kind::ClientChanged),
            Self::ShowRole(_) | Self::ListRoles { .. } | Self::ShowSubjects(_) => None,
        }
    }
}
