//! Permission checks: loads the facts about a request from the tables, and asks [`crate::policy`] for the decision.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::data_grants::{DataGrants, SecretKeys};
use super::policy::{
    Approval, Asker, Case, Circumstances, Decision, EXPLAIN_ANY, KeyFacts, Policies, Subject, is_about_secret, verb,
};
use super::principals::Rights;
use super::{evaluation, login_roles, proposals, sessions};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, Name};
use crate::base::table::{StoreFault, Tables, read};
use crate::base::wire::encode;
use crate::command::query::Question;
use crate::command::request::properties::{About, Access};
use crate::command::request::{
    Action, AsCommand, Command, CreateKey, KeyPolicy, LoginCommand, LoginRole, Path, ROTATE, RequestBody, Role,
    SecretCommand, TenantCommand, VerifiedRequest,
};
use crate::format::schema::replicated as schema;
use crate::format::v1::key::Suite;
use crate::model::mount::Engine;
use crate::model::secret::SecretPath;
use crate::model::tenant::Tenant;
use crate::state::audit::log_key::LOG_KEY;
use crate::state::backup::{backups, inclusions};
use crate::state::keys::{ceremonies, deletion};
use crate::state::records::{self, ClientRecord, KeyRecord};
use crate::state::rules::Rules;
use crate::state::secrets::{self, SecretRecord};
use crate::state::view::KeyView;
use crate::state::{Stop, refuse, split_stop};

impl ClientRecord {
    /// Whether it is an administrator or operator, and so may sign membership changes.
    #[must_use]
    pub fn is_steward(&self) -> bool {
        self.grants.iter().any(|grant| grant.role.is_steward())
    }
}

/// The key that a request names.
pub(crate) fn key_of(tables: &impl Tables, id: Option<KeyId>) -> Result<KeyRecord, Stop> {
    let id = id.ok_or_else(|| Refusal::new(ErrorCode::InvalidArgument, "the request names no key"))?;
    let record = read::<KeyRecord>(tables, &schema::key_record(&id))?;
    record.ok_or_else(|| Refusal::new(ErrorCode::NotFound, format!("there is no key with id {id}")).into())
}

fn subject_of(
    tables: &impl Tables,
    body: &RequestBody<Command>,
    secret: Option<&SecretRecord>,
) -> Result<Subject, Stop> {
    let key = match (body.properties().about, &body.action) {
        (About::Cluster | About::Members, _) => return Ok(Subject::Cluster(records::cluster(tables)?.name)),
        (About::KeyId, _) => KeyFacts::of(tables, key_of(tables, body.key)?)?,
        (About::Secret, Command::Secret(SecretCommand::Prepare { key: Some(name), .. })) => {
            KeyFacts::named(tables, name)?
        }
        (About::Secret, Command::Secret(SecretCommand::Fetch { version: Some(version), .. }))
            if let Some(version) = secret.and_then(|secret| secret.versions.get(version)) =>
        {
            KeyFacts::of(tables, key_of(tables, Some(version.key))?)?
        }
        (About::Secret, command) if let Some(path) = command.secret() => secrets::key_facts(tables, path, secret)?,
        (About::Mount, Command::Mount(command)) if let Some((path, _)) = command.changes() => {
            KeyFacts::missing(Name::new(&format!("{path}/mount")).map_err(Refusal::from)?)
        }
        (About::KeyName, command)
            if let Some(CreateKey { name, kind, plan, tags, policy, parent, .. }) = command.creates_key() =>
        {
            let root = parent.map(|id| key_of(tables, Some(id)).map(|key| key.parent.unwrap_or(id))).transpose()?;
            KeyFacts::planned(name, Suite::Ed25519, plan, tags, policy).with_kind(kind).under(tables, root)?
        }
        (About::KeyName, Command::Action(Action::ShowKey { name } | Action::ShowCeremony { name })) => {
            KeyFacts::named(tables, name)?
        }
        (About::KeyName, Command::Catalog(command)) if let Some(name) = command.changes() => {
            KeyFacts::named(tables, name)?
        }
        (About::KeyName | About::Secret | About::Mount, _) => {
            return refuse(ErrorCode::Internal, format!("`{}` names no key", body.properties().name));
        }
    };
    Ok(Subject::Key(key))
}

/// The policy case for a client, `verb` and the subject of a request. Shared secrets count as of `time_ms`.
pub(crate) fn find_case(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<Command>,
    verb: &str,
    time_ms: u64,
) -> Result<Case, Stop> {
    let command = &body.action;
    let secret = command.secret().map(|path| secrets::record(tables, path)).transpose()?.flatten();
    let subject = subject_of(tables, body, secret.as_ref())?;
    let principal = Principal::of(tables, client)?;
    if let Command::Mount(command) = command
        && let Some((path, Engine::Kv)) = command.changes()
    {
        // Only a pattern that covers every secret of the mount covers this text.
        let roles = principal.grants.roles(&format!("{}*", Engine::Kv.prefix(path.as_str())), true);
        return Ok(principal.policies.case_with((&principal.asker, &roles), verb, &subject)?);
    }
    Ok(principal.case(tables, verb, &subject, command.secret().map(|path| (path, secret.as_ref(), time_ms)))?)
}

/// Every policy case that a request involves. Each must permit it.
fn find_cases(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<Command>,
    time_ms: u64,
) -> Result<Vec<Case>, Stop> {
    let verb = verb(tables, &body.action)?;
    let mut cases = vec![find_case(tables, client, body, verb, time_ms)?];
    if changes_rotation(tables, body)? {
        cases.push(find_case(tables, client, body, ROTATE, time_ms)?);
    }
    if inclusions::requested(tables, body)?.is_some() {
        cases.push(find_case(tables, client, body, "include in backups", time_ms)?);
    }
    if adds_to_group(tables, &body.action)? {
        cases.push(find_case(tables, client, body, "add to group", time_ms)?);
    }
    if let Command::Deletion(command) = &body.action {
        let principal = Principal::of(tables, client)?;
        for id in body.key.into_iter().chain(command.companion()) {
            let key = key_of(tables, Some(id))?;
            let verbs = deletion::verbs(command, &key, body.version);
            let subject = Subject::Key(KeyFacts::of(tables, key)?);
            for verb in verbs.iter().chain((Some(id) != body.key).then_some(&verb)) {
                cases.push(principal.case_on_key(verb, &subject)?);
            }
        }
    }
    // A change to a secret must pass the rules of every key that protects a version of it, whichever key the request
    // names.
    if let Command::Secret(command) = &body.action
        && body.properties().path == Path::Ordered
        && let Some(secret) = command.path().map(|path| secrets::record(tables, path)).transpose()?.flatten()
    {
        let Principal { asker, grants, policies } = Principal::of(tables, client)?;
        for id in secret.versions.values().map(|version| version.key).collect::<BTreeSet<_>>() {
            // The key may not have been restored.
            let Some(key) = KeyFacts::by_id(tables, &id)? else { continue };
            let roles = grants.on_secret(SecretKeys::unchanged(&key.name), &secret.path, Some(&secret), time_ms);
            cases.push(policies.case_with((&asker, &roles), verb, &Subject::Key(key))?);
        }
    }
    Ok(cases)
}

/// A client's roles and groups, and the policies in force.
struct Principal {
    asker: Asker,
    grants: DataGrants,
    policies: Arc<Policies>,
}

/// The path of a secret, its record if it exists, and the time against which the expiry of its shares is checked.
type SecretAt<'a> = (&'a SecretPath, Option<&'a SecretRecord>, u64);

impl Principal {
    fn of(tables: &impl Tables, client: &ClientRecord) -> Result<Self, StoreFault> {
        let Rights { asker, data_grants, reader } = Rights::of(tables, client)?;
        Ok(Self { asker, grants: DataGrants::new(reader, data_grants), policies: Policies::of(tables)? })
    }

    fn case_on_key(&self, verb: &str, subject: &Subject) -> Result<Case, StoreFault> {
        self.policies.case_with((&self.asker, &self.grants.on(subject)), verb, subject)
    }

    fn case(
        &self,
        tables: &impl Tables,
        verb: &str,
        subject: &Subject,
        secret: Option<SecretAt<'_>>,
    ) -> Result<Case, StoreFault> {
        let (Some((path, record, time_ms)), Subject::Key(key)) = (secret, subject) else {
            return self.case_on_key(verb, subject);
        };
        let (current, default) = (secrets::key_facts(tables, path, record)?.name, secrets::default_key(tables, path)?);
        let keys = SecretKeys { requested: &key.name, current: &current, default: &default };
        let case = self.policies.case_with(
            (&self.asker, &self.grants.on_secret(keys, path, record, time_ms)),
            verb,
            subject,
        )?;
        // A secret may be older than its tenant, and keeps its key until it is rewrapped.
        let is_foreign_choice = verb == "write secret"
            && key.name != current
            && self.policies.confining(&self.asker).is_some()
            && Tenant::owning(key.name.as_str()) != Tenant::owning(path.as_str());
        Ok(if is_foreign_choice { case.outside_tenant() } else { case })
    }
}

/// Whether a command that admits somebody also gives them a group.
fn adds_to_group(tables: &impl Tables, command: &Command) -> Result<bool, StoreFault> {
    let has_groups = |role: &LoginRole| !role.groups.is_empty() || role.tenant.is_some();
    Ok(match command {
        Command::Login(LoginCommand::PutRole { role, .. }) => has_groups(role),
        Command::Login(LoginCommand::SetSecretId { role, hash: Some(_), .. }) => {
            login_roles::record(tables, role)?.is_some_and(|record| has_groups(&record.role))
        }
        Command::Tenant(TenantCommand::AddClient { .. }) => true,
        _ => false,
    })
}

/// The tenant that confines a client or principal.
pub(super) fn tenant_of(tables: &impl Tables, client: &ClientRecord) -> Result<Option<Tenant>, StoreFault> {
    Ok(Policies::of(tables)?.confining(&Asker::of(tables, client)?))
}

/// Whether a request is about a secret or key of a tenant.
pub(super) fn lies_in(tables: &impl Tables, body: &RequestBody<Command>, tenant: &Tenant) -> Result<bool, StoreFault> {
    if let Some(path) = body.action.policy_path().filter(|_| is_about_secret(body.properties().verb)) {
        return Ok(tenant.contains(path));
    }
    Ok(
        matches!(split_stop(subject_of(tables, body, None))?, Ok(Subject::Key(key)) if tenant.contains(key.name.as_str())),
    )
}

/// Whether a request enables or changes a key's automatic rotation, which requires permission to rotate the key.
fn changes_rotation(tables: &impl Tables, body: &RequestBody<Command>) -> Result<bool, Stop> {
    let (policy, before) = match &body.action {
        command if let Some(create) = command.creates_key() => (create.policy, None),
        Command::Action(Action::SetKeyPolicy { policy }) => (policy, Some(key_of(tables, body.key)?.policy)),
        _ => return Ok(false),
    };
    let same = |before: KeyPolicy| (before.rotate_every_ms, before.uses) == (policy.rotate_every_ms, policy.uses);
    Ok(policy.rotate_every_ms.is_some() && !before.is_some_and(same))
}

/// Checks that a client may make a request at a state time. Returns the approvals that it needs first, usually none.
///
/// # Errors
/// `permission_denied` or `second_factor_needed` naming the deciding policies, or `not_found`; [`StoreFault`] when the
/// store fails.
pub(crate) fn check_right(
    tables: &impl Tables,
    time_ms: u64,
    client: &ClientRecord,
    request: &VerifiedRequest<Command>,
) -> Result<BTreeSet<Approval>, Stop> {
    let body = request.body();
    match (body.properties().access, &body.action) {
        (Access::Always, _) => Ok(BTreeSet::new()),
        (Access::Administrator, _) if client.grants.iter().any(|grant| grant.role == Role::Admin) => {
            Ok(BTreeSet::new())
        }
        (Access::Administrator, _) => {
            let message =
                format!("client `{}` may not {}: it has no role `admin`", client.name, body.properties().name);
            refuse(ErrorCode::PermissionDenied, message)
        }
        (Access::Proposal, _) => {
            // A repeated request gets its recorded outcome, whatever has happened since.
            if tables.get(&schema::request(&body.client, &body.request_id))?.is_none() {
                proposals::admit(tables, time_ms, client, request)?;
            }
            Ok(BTreeSet::new())
        }
        (Access::Ceremony, _) => ceremonies::admit(tables, client, body).map(|()| BTreeSet::new()),
        (Access::Session, _) => {
            let circumstances = Circumstances::of_request(request, &client.credentials, time_ms);
            sessions::admit(tables, client, body, &circumstances).map(|()| BTreeSet::new())
        }
        (_, Command::Action(Action::Audit(Question::Revocations))) if tenant_of(tables, client)?.is_some() => {
            refuse(ErrorCode::PermissionDenied, "the list of revocations names the keys of every tenant")
        }
        (_, Command::Action(Action::ShowCeremony { name })) if ceremonies::concerns(tables, client, name)? => {
            Ok(BTreeSet::new())
        }
        (Access::Roles(_) | Access::DataRoles(..) | Access::Anybody, _) => {
            let mut circumstances = Circumstances::of_request(request, &client.credentials, time_ms);
            // Reads carry no second factor. One that precedes a use or a change leaves that check to it.
            circumstances.with_factor |= body.properties().path == Path::Read;
            check_policies(tables, client, body, &circumstances)
        }
    }
}

/// Checks that a client still has permission for an earlier request, made with or without a second factor. Returns the
/// approvals that it needs.
pub(crate) fn check_again(
    tables: &impl Tables,
    time_ms: u64,
    client: &ClientRecord,
    body: &RequestBody<Command>,
    with_factor: bool,
) -> Result<BTreeSet<Approval>, Stop> {
    check_policies(tables, client, body, &Circumstances { with_factor, ..Circumstances::of(body, time_ms) })
}

fn check_policies(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<Command>,
    circumstances: &Circumstances<'_>,
) -> Result<BTreeSet<Approval>, Stop> {
    let (command, mut approvals) = (&body.action, BTreeSet::new());
    if let Command::Evaluate(_) = command {
        return evaluation::approvals_of(tables, client, body, circumstances);
    }
    for case in find_cases(tables, client, body, circumstances.time_ms)? {
        approvals.append(&mut case.judge_at(circumstances, command.policy_path())?);
    }
    approvals.append(&mut backups::approvals(tables, client, body, circumstances)?);
    Ok(approvals)
}

/// The approvals that an earlier request needs now, assuming that it had a second factor. Empty if it is denied.
pub(crate) fn approvals_of(
    tables: &impl Tables,
    time_ms: u64,
    client: &ClientRecord,
    body: &RequestBody<Command>,
) -> Result<BTreeSet<Approval>, StoreFault> {
    match check_again(tables, time_ms, client, body, true) {
        Ok(approvals) => Ok(approvals),
        Err(Stop::Refused(_)) => Ok(BTreeSet::new()),
        Err(Stop::Fault(fault)) => Err(fault),
    }
}

/// Refuses a request that needs a later state version. Outside of `apply` this comes before the policies, which would
/// deny it without naming the reason.
pub(crate) fn check_version(tables: &impl Tables, body: &RequestBody<Command>) -> Result<(), Stop> {
    let rules = Rules::in_force(tables)?;
    rules.decode::<RequestBody<Command>>(&encode(body))?;
    Ok(rules.admit(&body.action)?)
}

/// The policy case for a client and any request with the same action and subject as `body`.
///
/// # Errors
/// Inner: the refusal. Outer: [`StoreFault`] when the store fails.
pub(crate) fn case_of(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<Command>,
) -> Result<Result<Case, Refusal>, StoreFault> {
    let verb = verb(tables, &body.action)?;
    split_stop(check_version(tables, body).and_then(|()| find_case(tables, client, body, verb, 0)))
}

/// Checks that a client may make a request at the current state time, possibly subject to approvals.
///
/// # Errors
/// Inner: the refusal. Outer: [`StoreFault`] when the store fails.
pub fn decide_right(
    tables: &impl Tables,
    client: &ClientRecord,
    request: &VerifiedRequest<impl AsCommand>,
) -> Result<Result<(), Refusal>, StoreFault> {
    Ok(judge_right(tables, client, &request.widen())?.map(drop))
}

/// Like [`decide_right`], but returns the approvals that the request needs first.
///
/// # Errors
/// Inner: the refusal. Outer: [`StoreFault`] when the store fails.
pub(crate) fn judge_right(
    tables: &impl Tables,
    client: &ClientRecord,
    request: &VerifiedRequest<Command>,
) -> Result<Result<BTreeSet<Approval>, Refusal>, StoreFault> {
    let time_ms = records::cluster(tables)?.time_ms;
    split_stop(check_version(tables, request.body()).and_then(|()| check_right(tables, time_ms, client, request)))
}

/// Answers [`Action::CheckPolicy`]: the decision for a given client, action, key and time, with the attributes of
/// `body`.
///
/// # Errors
/// Inner: `not_found` or `invalid_argument` for an unknown client, key or action, or a key argument that does not fit
/// the action. Outer: [`StoreFault`] when the store fails.
pub fn foresee(
    tables: &impl Tables,
    body: &RequestBody<impl AsCommand>,
) -> Result<Result<Decision, Refusal>, StoreFault> {
    split_stop(find_decision(tables, &body.widen()))
}

fn find_decision(tables: &impl Tables, body: &RequestBody<Command>) -> Result<Decision, Stop> {
    let Command::Action(Action::CheckPolicy { client, action, key, at_ms }) = &body.action else {
        return refuse(ErrorCode::InvalidArgument, "the request asks for something else than the call");
    };
    let Some(client) = read::<ClientRecord>(tables, &schema::client(client))? else {
        return refuse(ErrorCode::NotFound, format!("there is no client `{client}`"));
    };
    let cluster = records::cluster(tables)?;
    let subject = match (Rules::of(cluster.state_version)?.policies.is_about_key(action), key) {
        (None, _) => return refuse(ErrorCode::InvalidArgument, format!("policies know no action `{action}`")),
        (Some(true), None) => return refuse(ErrorCode::InvalidArgument, format!("to {action}, a key is named")),
        (Some(false), Some(_)) => return refuse(ErrorCode::InvalidArgument, format!("`{action}` is about no key")),
        (Some(false), None) => Subject::Cluster(cluster.name),
        (Some(true), Some(name)) => match KeyFacts::named(tables, name)? {
            KeyFacts { state: None, .. } if action != CREATE => {
                return refuse(ErrorCode::NotFound, format!("there is no key named `{name}`"));
            }
            key => Subject::Key(key),
        },
    };
    let mut circumstances = Circumstances { messages: 1, ..Circumstances::of(body, at_ms.unwrap_or(cluster.time_ms)) };
    // Assume that the messages have the key's payload type.
    let signs = match key {
        Some(name) if action == SIGN => records::key_named(tables, name)?,
        _ => None,
    };
    if let Some(key) = &signs {
        circumstances.payload = key.policy.content.name();
    }
    let path = body.context.get(PATH).map(String::as_str);
    let secret = path.filter(|_| is_about_secret(action)).map(SecretPath::new).transpose().map_err(Refusal::from)?;
    let record = secret.as_ref().map(|path| secrets::record(tables, path)).transpose()?.flatten();
    let secret = secret.as_ref().map(|path| (path, record.as_ref(), circumstances.time_ms));
    let case = Principal::of(tables, &client)?.case(tables, action, &subject, secret)?;
    Ok(case.decide_at(&circumstances, path))
}

/// The only key action for which the key need not exist.
const CREATE: &str = "create key";
/// The attribute of a policy check that holds the path of a secret or of a derived key.
const PATH: &str = "path";
/// The only action that has a payload type.
const SIGN: &str = "sign";

/// Decides what the client of a read may see.
pub struct Viewer<'a> {
    cluster: Name,
    principal: Principal,
    circumstances: Circumstances<'a>,
}

impl<'a> Viewer<'a> {
    /// The viewer for the client of a request.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn of(
        tables: &impl Tables,
        client: &ClientRecord,
        body: &'a RequestBody<impl AsCommand>,
    ) -> Result<Self, StoreFault> {
        let cluster = records::cluster(tables)?;
        let circumstances = Circumstances::of(body, cluster.time_ms);
        Ok(Self { cluster: cluster.name, principal: Principal::of(tables, client)?, circumstances })
    }

    /// Whether it may see a key.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn sees(&self, key: KeyFacts) -> Result<bool, StoreFault> {
        self.may("show key", &Subject::Key(key))
    }

    /// Whether it certainly sees every key.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn sees_all(&self) -> Result<bool, StoreFault> {
        Ok(!self.principal.policies.may_hide_keys(&self.principal.asker)?)
    }

    /// Whether it may sign with a key, at once or with approvals or a second factor. Advisory: the holders decide.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn may_sign(&self, tables: &impl Tables, key: &KeyView) -> Result<bool, StoreFault> {
        let subject = Subject::Key(KeyFacts::named(tables, &key.name)?);
        let circumstances = Circumstances { messages: 1, payload: key.policy.content.name(), ..self.circumstances };
        let decision = self.principal.case_on_key(SIGN, &subject)?.decide(&circumstances);
        let is_possible = decision.permitted || decision.lacks_factor || !decision.approvals.is_empty();
        Ok(is_possible && key.name.as_str() != LOG_KEY && !key.id.purpose().protects_data())
    }

    /// Returns a predicate for whether it may see a secret's existence and history. Policies are prepared once for each
    /// key and set of roles.
    pub(crate) fn sees_secrets(&self, tables: &impl Tables) -> impl FnMut(&SecretRecord) -> Result<bool, StoreFault> {
        let Principal { asker, grants, policies } = &self.principal;
        let (mut keys, mut cases) = (BTreeMap::new(), BTreeMap::new());
        move |secret| {
            let key = match keys.entry(secret.key()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(secrets::key_facts(tables, &secret.path, Some(secret))?),
            };
            let roles = grants.on_secret(
                SecretKeys::unchanged(&key.name),
                &secret.path,
                Some(secret),
                self.circumstances.time_ms,
            );
            let case = match cases.entry((secret.key(), roles.clone())) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(policies.case_with((asker, &roles), "show secret", &Subject::Key(key.clone()))?)
                }
            };
            Ok(case.decide_at(&self.circumstances, Some(secret.path.as_str())).permitted)
        }
    }

    /// Whether it may read the nodes' records of other clients' requests.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn explains(&self) -> Result<bool, StoreFault> {
        self.may(EXPLAIN_ANY, &Subject::Cluster(self.cluster.clone()))
    }

    /// Whether it may read the nodes' self-checks.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn examines(&self) -> Result<bool, StoreFault> {
        self.may("examine nodes", &Subject::Cluster(self.cluster.clone()))
    }

    /// Whether it may take an action on a key or a secret that need not exist, at once or with approvals. Advisory.
    pub(crate) fn is_permitted(&self, tables: &impl Tables, verb: &str, target: &str) -> Result<bool, StoreFault> {
        let path = SecretPath::new(target).ok().filter(|_| is_about_secret(verb));
        let record = path.as_ref().map(|path| secrets::record(tables, path)).transpose()?.flatten();
        let key = match (&path, Name::new(target)) {
            (Some(path), _) => secrets::key_facts(tables, path, record.as_ref())?,
            (None, Ok(name)) if super::policy::is_about_key(verb) == Some(true) && !is_about_secret(verb) => {
                KeyFacts::named(tables, &name)?
            }
            (None, _) => return Ok(false),
        };
        let secret = path.as_ref().map(|path| (path, record.as_ref(), self.circumstances.time_ms));
        let case = self.principal.case(tables, verb, &Subject::Key(key), secret)?;
        Ok(case.judge_at(&self.circumstances, path.as_ref().map(SecretPath::as_str)).is_ok())
    }

    /// What the rows of the keys that it can see start with, in the index of names. A page's cursor reveals a name.
    pub(crate) fn key_names(&self) -> Vec<u8> {
        let tenant = self.principal.policies.confining(&self.principal.asker);
        [schema::KEY_NAMES, tenant.map(|tenant| format!("{tenant}/")).unwrap_or_default().as_bytes()].concat()
    }

    /// Whether it may list clients, and so login roles and sessions.
    pub(crate) fn lists_clients(&self) -> Result<bool, StoreFault> {
        self.may("list clients", &Subject::Cluster(self.cluster.clone()))
    }

    /// Whether it may collect backups.
    pub(crate) fn reads_backups(&self) -> Result<bool, StoreFault> {
        self.may("read backup", &Subject::Cluster(self.cluster.clone()))
    }

    /// Whether it may read the audit log.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn audits(&self) -> Result<bool, StoreFault> {
        self.may("audit", &Subject::Cluster(self.cluster.clone()))
    }

    fn may(&self, verb: &str, subject: &Subject) -> Result<bool, StoreFault> {
        Ok(self.principal.case_on_key(verb, subject)?.decide(&self.circumstances).permitted)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
