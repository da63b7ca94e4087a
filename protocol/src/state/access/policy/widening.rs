//! Determines whose access a removal or a replacement widens (`docs/spec/policy.md`).
//!
//! The analysis compares rules, not decisions, so it holds for every key, secret and time. It names everybody who gains
//! something, and may also name some who do not.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::cedar::{Membership, StatementEffect};
use super::{Asker, Policies, compile_stored, confinement};
use crate::base::collect::CollectMap as _;
use crate::base::id::Name;
use crate::base::table::{StoreFault, Tables};
use crate::command::request::config::{AccessState, ClientAccess};
use crate::command::request::{Action, ClientCommand, Command, DataGrant, DataRole, LoginCommand, LoginRole};
use crate::model::login::LoginMethod;
use crate::model::tenant::Tenant;
use crate::state::access::principals::Rights;
use crate::state::rules::NEWEST;

/// The rules that say who may do what.
#[derive(Debug, Clone, Default)]
pub struct AccessRules {
    /// The clients, by name.
    pub clients: BTreeMap<Name, ClientAccess>,
    /// The login roles, by name.
    pub login_roles: BTreeMap<Name, LoginRole>,
    /// The texts of the stored policies, by name.
    pub policies: BTreeMap<Name, String>,
}

impl From<&AccessState> for AccessRules {
    fn from(state: &AccessState) -> Self {
        let clients = state.clients.iter().map(|(name, client)| (name.clone(), client.access.clone())).collect_map();
        Self { clients, login_roles: state.login_roles.clone(), policies: state.policies.clone() }
    }
}

/// A client or login role that has rights.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grantee {
    /// A client, with the sessions that it opens for itself.
    Client(Name),
    /// The subjects of a login role.
    LoginRole(Name),
}

impl fmt::Display for Grantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(name) => write!(f, "client `{name}`"),
            Self::LoginRole(name) => write!(f, "login role `{name}`"),
        }
    }
}

/// A way in which access widens.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gain {
    /// This tenant no longer confines the grantee.
    LeavesTenant(Tenant),
    /// A `forbid` of this policy may no longer apply.
    LessForbidden(Name),
    /// A `permit` of this policy may newly apply.
    MorePermitted(Name),
    /// The grantee gets a role on a pattern.
    Role {
        /// The name of the role.
        role: &'static str,
        /// The keys or secrets that the role covers.
        pattern: String,
    },
    /// A login role may accept credentials that it refused.
    MoreLogins,
    /// The sessions of a login role last longer.
    LongerSessions,
    /// A client can approve the requests of a subject that it logs in as.
    ApprovesSubject(String),
    /// A client can approve the requests that were made under a login role while it was a broker.
    ApprovesRole(Name),
}

impl fmt::Display for Gain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeavesTenant(tenant) => write!(f, "tenant `{tenant}` no longer confines it"),
            Self::LessForbidden(policy) => write!(f, "policy `{policy}` may forbid less"),
            Self::MorePermitted(policy) => write!(f, "policy `{policy}` may permit more"),
            Self::Role { role, pattern } => write!(f, "it gets the role `{role}` on {pattern:?}"),
            Self::MoreLogins => write!(f, "it may accept logins that it refused"),
            Self::LongerSessions => write!(f, "its sessions last longer"),
            Self::ApprovesSubject(subject) => write!(f, "it can approve the requests of the subject {subject:?}"),
            Self::ApprovesRole(role) => write!(
                f,
                "as it no longer brokers login role `{role}`, its groups may let it approve that role's requests"
            ),
        }
    }
}

/// Each way in which access widens, with the grantees that gain by it.
pub type Widened = BTreeMap<Gain, BTreeSet<Grantee>>;

/// Whom a policy may apply to.
#[derive(Debug, Clone, Default)]
pub struct Reach {
    /// The grantees within the scope of one of the policy's `permit`s.
    pub permits: BTreeSet<Grantee>,
    /// The grantees within the scope of one of the policy's `forbid`s.
    pub forbids: BTreeSet<Grantee>,
}

/// A grantee as policies see it.
struct Principal {
    asker: Asker,
    /// The grantee's roles, each with its pattern.
    roles: BTreeSet<(&'static str, String)>,
}

impl Principal {
    fn new(asker: Asker, data_grants: &BTreeSet<DataGrant>) -> Self {
        let on_keys = asker.grants.iter().map(|grant| (grant.role.name(), grant.keys.clone()));
        let on_data = data_grants.iter().map(|grant| (grant.role.name(), grant.pattern.clone()));
        Self { roles: on_keys.chain(on_data).collect(), asker }
    }

    /// The groups and roles that this principal has and `other` lacks. A role on a different pattern counts as lacking.
    fn memberships_beyond(&self, other: Option<&Self>) -> BTreeSet<Membership> {
        let groups =
            self.asker.groups.iter().filter(|group| other.is_none_or(|other| !other.asker.groups.contains(*group)));
        let roles = self.roles.iter().filter(|role| other.is_none_or(|other| !other.roles.contains(*role)));
        (groups.map(|group| Membership::Group(group.to_string())))
            .chain(roles.map(|(role, _)| Membership::Role((*role).to_owned())))
            .collect()
    }

    /// The statements whose scope includes this principal.
    fn within<'a>(&self, statements: &'a [StatementEffect]) -> Vec<&'a StatementEffect> {
        let is_login = confinement::is_login(&self.asker);
        let mut memberships = self.memberships_beyond(None);
        // A secret that is shared with a client makes it a reader.
        memberships.extend((!is_login).then(|| Membership::Role(DataRole::SecretReader.name().to_owned())));
        statements.iter().filter(|statement| statement.may_concern(&self.asker.name, &memberships, is_login)).collect()
    }
}

/// The statements of one policy, before and after a change.
struct PolicyChange<'a> {
    name: &'a Name,
    before: Vec<StatementEffect>,
    after: Vec<StatementEffect>,
    /// Whether the policy's text differs.
    is_changed: bool,
}

impl PolicyChange<'_> {
    fn gains(&self, before: &Principal, after: &Principal) -> impl Iterator<Item = Gain> {
        let joined = after.memberships_beyond(Some(before));
        let left = before.memberships_beyond(Some(after));
        // A statement stops applying exactly where it would start to, were the change undone.
        let forbids_less = (before.within(&self.before).into_iter())
            .any(|old| old.is_forbid() && (old.may_start_to_apply(&left, &joined) || !is_among(old, &self.after)));
        let permits_more = (after.within(&self.after).into_iter())
            .any(|new| !new.is_forbid() && (new.may_start_to_apply(&joined, &left) || !is_among(new, &self.before)));
        let less_forbidden = forbids_less.then(|| Gain::LessForbidden(self.name.clone()));
        less_forbidden.into_iter().chain(permits_more.then(|| Gain::MorePermitted(self.name.clone())))
    }
}

fn is_among(statement: &StatementEffect, others: &[StatementEffect]) -> bool {
    others.iter().any(|other| other.is_same_as(statement))
}

fn record_gain(widened: &mut Widened, grantee: Grantee, gain: Gain) {
    widened.entry(gain).or_default().insert(grantee);
}

impl AccessRules {
    /// Whether a command is of a kind that can widen access by removing or replacing something.
    #[must_use]
    pub fn can_be_widened_by(command: &Command) -> bool {
        Self::default().after(command).is_some()
    }

    /// Whose access a command widens by removing or replacing something. Rights that the command adds explicitly are
    /// not listed.
    ///
    /// # Errors
    /// [`StoreFault`] when a policy is invalid.
    pub fn widened_by(&self, command: &Command) -> Result<Widened, StoreFault> {
        self.after(command).map_or(Ok(Widened::new()), |after| self.compare(&after, self.policies.keys().collect()))
    }

    /// Whose access is wider in `after`, of the grantees that exist in both.
    ///
    /// # Errors
    /// [`StoreFault`] when a policy is invalid.
    pub fn widened_in(&self, after: &Self) -> Result<Widened, StoreFault> {
        self.compare(after, self.policies.keys().chain(after.policies.keys()).collect())
    }

    /// The grantees that are within the scope of a stored policy. Its conditions are not evaluated.
    ///
    /// # Errors
    /// [`StoreFault`] when the policy is invalid.
    pub fn reach_of(&self, policy: &Name) -> Result<Reach, StoreFault> {
        let statements = self.statements(policy)?;
        let mut reach = Reach::default();
        for (grantee, principal) in self.principals() {
            for statement in principal.within(&statements) {
                let grantees = if statement.is_forbid() { &mut reach.forbids } else { &mut reach.permits };
                grantees.insert(grantee.clone());
            }
        }
        Ok(reach)
    }

    fn change_client(&mut self, name: &Name, change: impl FnOnce(&mut ClientAccess)) {
        if let Some(client) = self.clients.get_mut(name) {
            change(client);
        }
    }

    /// The rules after a command that removes or replaces something. `None` for any other command.
    fn after(&self, command: &Command) -> Option<Self> {
        let mut after = self.clone();
        match command {
            Command::Action(Action::RemoveFromGroup { group, clients }) => {
                for name in clients {
                    after.change_client(name, |client| client.groups.retain(|own| own != group));
                }
            }
            Command::Client(ClientCommand::RemoveGrants { name, grants, data_grants }) => {
                after.change_client(name, |client| {
                    client.grants = &client.grants - grants;
                    client.data_grants = &client.data_grants - data_grants;
                });
            }
            Command::Login(LoginCommand::SetSubjects { client, subjects }) => {
                after.change_client(client, |client| client.subjects.clone_from(subjects));
            }
            Command::Login(LoginCommand::PutRole { role, replace: true }) => {
                after.login_roles.insert(role.name.clone(), role.clone());
            }
            Command::Action(Action::PutPolicy { name, text }) => {
                after.policies.insert(name.clone(), text.clone());
            }
            Command::Action(Action::RemovePolicy { name }) => {
                after.policies.remove(name);
            }
            _ => return None,
        }
        Some(after)
    }

    /// Compares each grantee's access before and in `after`, under the policies in `named`.
    fn compare(&self, after: &Self, named: BTreeSet<&Name>) -> Result<Widened, StoreFault> {
        let mut policies = Vec::new();
        for name in named {
            let before = self.statements(name)?;
            let is_changed = self.policies.get(name) != after.policies.get(name);
            let after = if is_changed { after.statements(name)? } else { before.clone() };
            policies.push(PolicyChange { name, before, after, is_changed });
        }
        let mut widened = Widened::new();
        self.compare_permissions(after, &policies, &mut widened);
        self.compare_subjects(after, &mut widened);
        self.compare_login_roles(after, &mut widened);
        Ok(widened)
    }

    /// Records who leaves a tenant, gains a role, or gains through one of `policies`.
    fn compare_permissions(&self, after: &Self, policies: &[PolicyChange<'_>], widened: &mut Widened) {
        let principals_after = after.principals();
        for (grantee, old) in &self.principals() {
            let Some(new) = principals_after.get(grantee) else { continue };
            let tenants = BTreeSet::from_iter(confinement::tenants_of(&new.asker));
            let left = confinement::tenants_of(&old.asker).filter(|tenant| !tenants.contains(tenant));
            let roles = new.roles.difference(&old.roles).cloned().map(|(role, pattern)| Gain::Role { role, pattern });
            let is_changed = old.roles != new.roles || old.asker.groups != new.asker.groups;
            let relevant = policies.iter().filter(|policy| is_changed || policy.is_changed);
            let by_policy = relevant.flat_map(|policy| policy.gains(old, new));
            for gain in left.map(Gain::LeavesTenant).chain(roles).chain(by_policy) {
                record_gain(widened, grantee.clone(), gain);
            }
        }
    }

    /// Records the clients that are unlinked from a subject, and so can approve its requests.
    fn compare_subjects(&self, after: &Self, widened: &mut Widened) {
        for (name, old) in &self.clients {
            let Some(new) = after.clients.get(name) else { continue };
            for subject in &old.subjects - &new.subjects {
                record_gain(widened, Grantee::Client(name.clone()), Gain::ApprovesSubject(subject));
            }
        }
    }

    /// Records the login roles that accept more logins or longer sessions, and former brokers that can now approve.
    fn compare_login_roles(&self, after: &Self, widened: &mut Widened) {
        for (name, old) in &self.login_roles {
            let Some(new) = after.login_roles.get(name) else { continue };
            if accepts_more(&old.method, &new.method) {
                record_gain(widened, Grantee::LoginRole(name.clone()), Gain::MoreLogins);
            }
            if new.ttl_ms > old.ttl_ms || new.max_ttl_ms > old.max_ttl_ms {
                record_gain(widened, Grantee::LoginRole(name.clone()), Gain::LongerSessions);
            }
            for broker in old.brokers.difference(&new.brokers) {
                // Only a member of a group approves anything.
                if after.clients.get(broker).is_some_and(|client| !client.groups.is_empty()) {
                    record_gain(widened, Grantee::Client(broker.clone()), Gain::ApprovesRole(name.clone()));
                }
            }
        }
    }

    fn principals(&self) -> BTreeMap<Grantee, Principal> {
        let clients = self.clients.iter().map(|(name, client)| {
            let asker = Asker { name: name.clone(), groups: client.groups.clone(), grants: client.grants.clone() };
            (Grantee::Client(name.clone()), Principal::new(asker, &client.data_grants))
        });
        let roles = self.login_roles.iter().map(|(name, role)| {
            (Grantee::LoginRole(name.clone()), Principal::new(Asker::of_login_role(role), &role.data_grants))
        });
        clients.chain(roles).collect()
    }

    fn statements(&self, policy: &Name) -> Result<Vec<StatementEffect>, StoreFault> {
        let Some(text) = self.policies.get(policy) else { return Ok(Vec::new()) };
        let statements = compile_stored(NEWEST, policy.as_str(), text)?;
        let statements = statements.map_err(|fault| StoreFault(format!("policy `{policy}` is invalid: {fault}")))?;
        statements.into_iter().map(StatementEffect::of).collect()
    }
}

/// Whether every statement of a policy is a `forbid` that an approval lifts.
#[must_use]
pub fn only_requires_approvals(text: &str) -> bool {
    let compiled = compile_stored(NEWEST, "policy", text);
    matches!(compiled, Ok(Ok(statements)) if statements.iter().all(|statement| statement.approval().is_some()))
}

/// The first stored policy with a `permit` whose scope includes a principal. `apply` depends on the answer, so it must
/// not change within a state version.
pub(crate) fn permitting_policy(tables: &impl Tables, rights: &Rights) -> Result<Option<String>, StoreFault> {
    let principal = Principal::new(rights.asker.clone(), &rights.data_grants);
    // The compiled set is cached, which matters when many clients leave a tenant in one change.
    for statement in &Policies::of(tables)?.statements {
        if let Some(policy) = statement.permitting_policy()
            && !principal.within(&[StatementEffect::of(statement.clone())?]).is_empty()
        {
            return Ok(Some(policy));
        }
    }
    Ok(None)
}

/// Whether `new` may accept a credential that `old` refuses.
fn accepts_more(old: &LoginMethod, new: &LoginMethod) -> bool {
    let (Some(old_rule), Some(new_rule)) = (old.token_rule(), new.token_rule()) else { return old != new };
    let keeps_claims = (old_rule.claims.iter())
        .all(|(claim, allowed)| new_rule.claims.get(claim).is_some_and(|patterns| patterns.is_subset(allowed)));
    old.name() != new.name() || !old.has_same_subjects(new) || old_rule.audience != new_rule.audience || !keeps_claims
}
