//! The inputs of a policy decision: the principal, the resource and the context.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::{KeyId, Name};
use crate::base::table::{StoreFault, Tables, read};
use crate::command::request::{
    Action, AsCommand, Credentials, Grant, KeyPolicy, LoginRole, RequestBody, Role, VerifiedRequest,
};
use crate::format::schema::replicated as schema;
use crate::format::v1::key::{Purpose, Suite};
use crate::format::v1::key_facts::KeyFacts;
use crate::model::lifecycle::KeyState;
use crate::model::login::{SESSIONS_GROUP, login_group};
use crate::model::payload;
use crate::model::roster::RosterPlan;
use crate::model::tenant::Tenant;
use crate::state::access::principals::Rights;
use crate::state::keys::parents;
use crate::state::records::{self, ClientRecord, KeyRecord, VersionRecord};
use crate::state::rules::Rules;

/// The principal of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asker {
    /// The client's name.
    pub name: Name,
    /// The principal's groups.
    pub groups: BTreeSet<Name>,
    /// The principal's roles.
    pub grants: BTreeSet<Grant>,
}

impl Asker {
    /// Loads a client's groups from the tables, or a session's groups and roles.
    ///
    /// # Errors
    /// [`StoreFault`] when they cannot be read.
    pub fn of(tables: &impl Tables, client: &ClientRecord) -> Result<Self, StoreFault> {
        Ok(Rights::of(tables, client)?.asker)
    }

    /// The principal that stands for every subject of a login role. Policies see the role's name and never the subject,
    /// which an outsider may have chosen.
    pub(crate) fn of_login_role(role: &LoginRole) -> Self {
        let name = login_group(&role.name);
        let mut groups = role.groups.clone();
        groups.extend(role.tenant.as_ref().map(Tenant::group));
        groups.extend([name.clone(), Name::constant(SESSIONS_GROUP)]);
        Self { name, groups, grants: role.grants.clone() }
    }

    /// The client's roles on a subject. A role on the cluster requires a grant on `*`.
    pub(super) fn roles(&self, subject: &Subject) -> BTreeSet<Role> {
        self.grants.iter().filter(|grant| applies_to(grant, subject)).map(|grant| grant.role).collect()
    }
}

/// Whether a grant gives its role on `subject`.
fn applies_to(grant: &Grant, subject: &Subject) -> bool {
    match subject {
        // An administrator could grant itself every other role anyway.
        _ if grant.role == Role::Admin => true,
        Subject::Key(key) => grant.covers(&key.name),
        Subject::Cluster(_) => grant.keys == "*",
    }
}

impl KeyFacts {
    /// The facts of an existing key, from its current version or else its latest.
    ///
    /// # Errors
    /// [`StoreFault`] when its version cannot be read.
    pub fn of(tables: &impl Tables, key: KeyRecord) -> Result<Self, StoreFault> {
        let number = key.current.unwrap_or(key.latest);
        let version: Option<VersionRecord> = read(tables, &schema::version(&key.id, number))?;
        let version =
            version.ok_or_else(|| StoreFault(format!("version {number} of key `{}` is missing", key.name)))?;
        Self::of_version(tables, key, &version)
    }

    /// The facts of a key at a given version, under the name of the key's parent if it has one.
    ///
    /// # Errors
    /// [`StoreFault`] when the parent cannot be read.
    pub fn of_version(tables: &impl Tables, key: KeyRecord, version: &VersionRecord) -> Result<Self, StoreFault> {
        let parent = key.parent;
        Self::with(key, version).under(tables, parent)
    }

    /// Replaces the key's name with that of `parent`, on which access is decided. State versions without tenants keep
    /// the key's own name.
    pub(crate) fn under(self, tables: &impl Tables, parent: Option<KeyId>) -> Result<Self, StoreFault> {
        let Some(parent) = parent else { return Ok(self) };
        if !Rules::in_force(tables)?.has_tenants {
            return Ok(self);
        }
        Ok(Self { name: parents::name(tables, &parent, &self.name)?, ..self })
    }

    /// The facts of a key, from the given version record.
    #[must_use]
    pub fn with(key: KeyRecord, version: &VersionRecord) -> Self {
        let KeyRecord { id, name, purpose, suite, tags, policy, .. } = key;
        let state = Some(version.state);
        let threshold = version.threshold.get();
        Self { name, purpose, suite, tags, state, threshold, class: policy.class, signs: policy.content.name() }
            .with_kind(id.kind())
            .with_origin(id.origin())
    }

    /// The facts of a key that does not exist.
    #[must_use]
    pub fn missing(name: Name) -> Self {
        let purpose = Purpose::Sign;
        let suite = Suite::Ed25519;
        Self {
            name,
            purpose,
            suite,
            tags: BTreeMap::new(),
            state: None,
            threshold: 0,
            class: None,
            signs: payload::RAW,
        }
    }

    /// The facts of a key that a request would create.
    #[must_use]
    pub fn planned(
        name: &Name,
        suite: Suite,
        plan: &RosterPlan,
        tags: &BTreeMap<String, String>,
        policy: &KeyPolicy,
    ) -> Self {
        let state = Some(KeyState::Pending);
        let threshold = plan.threshold.get();
        let class = policy.class;
        let signs = policy.content.name();
        Self { name: name.clone(), purpose: Purpose::Sign, suite, tags: tags.clone(), state, threshold, class, signs }
    }

    /// The facts of the key with this name, whether or not it exists.
    ///
    /// # Errors
    /// [`StoreFault`] when it cannot be read.
    pub fn named(tables: &impl Tables, name: &Name) -> Result<Self, StoreFault> {
        match records::key_named(tables, name)? {
            Some(key) => Self::of(tables, key),
            None => Ok(Self::missing(name.clone())),
        }
    }

    /// The facts of the key with this id, if it exists.
    ///
    /// # Errors
    /// [`StoreFault`] when it cannot be read.
    pub fn by_id(tables: &impl Tables, id: &KeyId) -> Result<Option<Self>, StoreFault> {
        read::<KeyRecord>(tables, &schema::key_record(id))?.map(|key| Self::of(tables, key)).transpose()
    }
}

/// The resource of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// A key.
    Key(KeyFacts),
    /// The cluster, by name. Used for every action that does not apply to a key.
    Cluster(Name),
}

/// The context of a request: the inputs that differ from one request to the next.
#[derive(Debug, Clone, Copy)]
pub struct Circumstances<'a> {
    /// State time, milliseconds since 1970.
    pub time_ms: u64,
    /// The payload type.
    pub payload: &'a str,
    /// The number of messages.
    pub messages: usize,
    /// Attributes of the request.
    pub attributes: &'a BTreeMap<String, String>,
    /// Whether a second credential of the client also signed the request.
    pub with_factor: bool,
}

impl<'a> Circumstances<'a> {
    /// The circumstances of a request at a state time, without a second factor.
    #[must_use]
    pub fn of(body: &'a RequestBody<impl AsCommand>, time_ms: u64) -> Self {
        let payload = &body.payload_type;
        let messages = body.messages.len();
        let attributes = &body.context;
        Self { time_ms, payload, messages, attributes, with_factor: false }
    }

    /// The circumstances of a request at a state time, with a second factor if one of `credentials` signed the request.
    #[must_use]
    pub fn of_request(request: &'a VerifiedRequest<impl AsCommand>, credentials: &Credentials, time_ms: u64) -> Self {
        Self { with_factor: request.is_confirmed_by(credentials), ..Self::of(request.body(), time_ms) }
    }
}

/// The name of an action in policies.
///
/// # Errors
/// [`StoreFault`] when the client that is to be removed cannot be read.
pub fn verb(tables: &impl Tables, action: &impl AsCommand) -> Result<&'static str, StoreFault> {
    // The one name that depends on the state: removing an administrator or operator changes the membership.
    if let Some(Action::RemoveClient { name }) = action.as_action()
        && read::<ClientRecord>(tables, &schema::client(name))?.is_some_and(|client| client.is_steward())
    {
        return Ok("dismiss");
    }
    Ok(action.as_command().properties().verb)
}

/// The date, time of day and weekday in UTC, as policies see them: 20270131, 1759, and 1 for Monday.
pub(super) fn calendar(time_ms: u64) -> (i64, i64, i64) {
    let minutes = i64::try_from(time_ms / 60_000).unwrap_or(i64::MAX / 2);
    let days = minutes / 1_440;
    let minute = minutes % 1_440;
    // Years start in March, so that a leap day ends its year, and an era has 400 years. 1 March of year 0 is 719,468
    // days before 1970.
    let days_since = days + 719_468;
    let era = days_since / 146_097;
    let day = days_since % 146_097;
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let (month, later) = if month < 10 { (month + 3, 0) } else { (month - 9, 1) };
    let year = era * 400 + year + later;
    ((year * 100 + month) * 100 + day, minute / 60 * 100 + minute % 60, (days + 3) % 7 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_those_of_the_calendar() {
        const DAY: u64 = 86_400_000;
        assert_eq!(calendar(0), (19_700_101, 0, 4), "a Thursday");
        assert_eq!(calendar(DAY - 1), (19_700_101, 2_359, 4));
        assert_eq!(calendar(951_782_400_000), (20_000_229, 0, 2));
        assert_eq!(calendar(951_782_400_000 + DAY), (20_000_301, 0, 3));
        assert_eq!(calendar(1_798_707_540_000), (20_261_231, 859, 4));
        assert_eq!(calendar(4_107_542_400_000), (21_000_301, 0, 1), "2100 is no leap year");
        assert_eq!(calendar(4_107_542_399_999), (21_000_228, 2_359, 7));
        // However large: a number, no overflow.
        assert!(calendar(u64::MAX).0 > 0);
    }
}
