//! Permission checks: loads the facts about a request from the tables, and asks [`crate::policy`] for the decision.

mod users;
mod viewer;
mod what_if;

use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) use self::users::users_of;
pub use self::users::{KeyUser, KeyUsers};
pub use self::viewer::Viewer;
pub use self::what_if::foresee;
use super::data_grants::{DataGrants, SecretKeys};
use super::policy::{Approval, Asker, Case, Circumstances, KeyFacts, Policies, Subject, is_about_secret, verb};
use super::principals::Rights;
use super::{changes, delegation, evaluation, login_roles, proposals, sessions, signing, suspensions};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, Name};
use crate::base::table::{StoreFault, Tables, read};
use crate::base::wire::encode;
use crate::command::query::Question;
use crate::command::request::approval::ApprovalCommand;
use crate::command::request::config::ConfigCommand;
use crate::command::request::properties::{About, Access};
use crate::command::request::{
    Action, AsCommand, ClientCommand, Command, CreateKey, DeletionCommand, ImportCommand, KeyPolicy, LoginCommand,
    LoginRole, Path, ROTATE, RequestBody, Role, SecretCommand, TenantCommand, VerifiedRequest,
};
use crate::format::schema::replicated as schema;
use crate::format::v1::key::Suite;
use crate::model::secret::SecretPath;
use crate::model::tenant::Tenant;
use crate::state::backup::{backups, inclusions};
use crate::state::keys::{ceremonies, deletion};
use crate::state::records::{self, ClientRecord, KeyRecord};
use crate::state::rules::Rules;
use crate::state::secrets::{self, SecretRecord};
use crate::state::{Stop, catalog, refuse, split_stop};

/// The only action that has a payload type.
const SIGN: &str = "sign";

impl ClientRecord {
    /// Whether the client is an administrator or operator, and so a membership signer.
    #[must_use]
    pub fn is_steward(&self) -> bool {
        self.grants.iter().any(|grant| grant.role.is_steward())
    }

    pub(crate) fn is_administrator(&self) -> bool {
        self.grants.iter().any(|grant| grant.role == Role::Admin)
    }
}

/// The key that a request names.
pub(crate) fn key_of(tables: &impl Tables, id: Option<KeyId>) -> Result<KeyRecord, Stop> {
    let id = id.ok_or_else(|| Refusal::new(ErrorCode::InvalidArgument, "the request names no key"))?;
    let record = read::<KeyRecord>(tables, &schema::key_record(&id))?;
    record.ok_or_else(|| Refusal::new(ErrorCode::NotFound, format!("there is no key with id {id}")).into())
}

/// The resource on which policies decide a request: a key, or the cluster.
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
        (About::Mount, command) if let Some((path, _)) = command.mount() => {
            let resource = if let Command::Pki(command) = command { command.resource() } else { "mount" };
            KeyFacts::missing(Name::new(&format!("{path}/{resource}")).map_err(Refusal::from)?)
        }
        (About::KeyName, command)
            if let Some(CreateKey { name, kind, origin, plan, tags, policy, parent, .. }) = command.creates_key() =>
        {
            let root = parent.map(|id| key_of(tables, Some(id)).map(|key| key.parent.unwrap_or(id))).transpose()?;
            let planned = KeyFacts::planned(name, Suite::Ed25519, plan, tags, policy);
            planned.with_kind(kind).with_origin(origin).under(tables, root)?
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
    if let Some((path, engine)) = command.mount().filter(|(_, engine)| engine.holds_secrets()) {
        // A request about the mount needs a role on all of its secrets. Only a pattern that covers them all matches
        // `PREFIX*`.
        let roles = principal.grants.roles_on_path(&format!("{}*", engine.prefix(path.as_str())));
        return Ok(principal.policies.case_with((&principal.asker, &roles), verb, &subject)?);
    }
    Ok(principal.case(
        tables,
        verb,
        &subject,
        command.secret().map(|path| SecretAt { path, record: secret.as_ref(), time_ms }),
    )?)
}

/// Every policy case that a request involves. Each must permit it.
fn find_cases(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<Command>,
    time_ms: u64,
) -> Result<Vec<Case>, Stop> {
    if let Some(parts) = changes::parts_of(tables, &body.action)? {
        let verbs = verbs_of_parts(tables, &parts)?;
        return verbs.into_iter().map(|verb| find_case(tables, client, body, verb, time_ms)).collect();
    }
    let verb = verb(tables, &body.action)?;
    let mut cases = vec![find_case(tables, client, body, verb, time_ms)?];
    if matches!(body.action, Command::Import(ImportCommand::Begin { .. })) {
        cases.push(find_case(tables, client, body, "create key", time_ms)?);
    }
    if matches!(body.action, Command::Import(ImportCommand::Rotate { .. })) || changes_rotation(tables, body)? {
        cases.push(find_case(tables, client, body, ROTATE, time_ms)?);
    }
    // The consent will record the approvals of this action too, so the proposal must wait for them.
    if matches!(body.action, Command::Action(Action::AllowSignatures))
        && let Some(action) = signing::additional_action(body)
        && Rules::in_force(tables)?.approves_migrations
    {
        cases.push(find_case(tables, client, body, action, time_ms)?);
    }
    if inclusions::requested(tables, body)?.is_some() {
        cases.push(find_case(tables, client, body, "include in backups", time_ms)?);
    }
    if matches!(body.action, Command::Secret(SecretCommand::FetchWithDetails(_))) {
        cases.push(find_case(tables, client, body, "show secret", time_ms)?);
    }
    for verb in implied_verbs(tables, &body.action)? {
        cases.push(find_case(tables, client, body, verb, time_ms)?);
    }
    cases.extend(match &body.action {
        Command::Deletion(command) => deletion_cases(tables, client, body, command, verb)?,
        Command::Mount(command) => mount_key_cases(tables, client, command.new_authority())?,
        Command::Pki(command) => mount_key_cases(tables, client, crate::state::pki::new_key(tables, command)?)?,
        Command::Secret(command) if body.properties().path == Path::Ordered => {
            secret_change_cases(tables, client, command, verb, time_ms)?
        }
        _ => Vec::new(),
    });
    Ok(cases)
}

/// The policy actions that an atomic change needs: those of each command that it consists of.
fn verbs_of_parts(tables: &impl Tables, parts: &[Command]) -> Result<BTreeSet<&'static str>, Stop> {
    let mut verbs = BTreeSet::new();
    for part in parts {
        verbs.insert(verb(tables, part)?);
        verbs.extend(implied_verbs(tables, part)?);
    }
    if verbs.is_empty() {
        return refuse(ErrorCode::InvalidArgument, "the edits change nothing");
    }
    Ok(verbs)
}

/// The further cases of a deletion command: the actions that it implies on the key and on its companion, and `verb`
/// itself on the companion.
fn deletion_cases(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<Command>,
    command: &DeletionCommand,
    verb: &'static str,
) -> Result<Vec<Case>, Stop> {
    let principal = Principal::of(tables, client)?;
    let mut cases = Vec::new();
    for id in body.key.into_iter().chain(command.companion()) {
        let key = key_of(tables, Some(id))?;
        let verbs = deletion::verbs(command, &key, body.version);
        let subject = Subject::Key(KeyFacts::of(tables, key)?);
        for verb in verbs.iter().chain((Some(id) != body.key).then_some(&verb)) {
            cases.push(principal.case_on_key(verb, &subject)?);
        }
    }
    Ok(cases)
}

/// The further cases of a command that gives a mount a new key. Agents sign with that key for whoever has a role of the
/// mount, so the requester must control the key and be a signer.
fn mount_key_cases(tables: &impl Tables, client: &ClientRecord, new_key: Option<&Name>) -> Result<Vec<Case>, Stop> {
    let Some(key) = new_key else { return Ok(Vec::new()) };
    let principal = Principal::of(tables, client)?;
    let key = Subject::Key(KeyFacts::named(tables, key)?);
    Ok(vec![principal.case_on_key("set key policy", &key)?, principal.case_on_key(SIGN, &key)?])
}

/// The further cases of a change to an existing secret. It must pass the rules of every key that protects a version of
/// the secret, whichever key the request names.
fn secret_change_cases(
    tables: &impl Tables,
    client: &ClientRecord,
    command: &SecretCommand,
    verb: &str,
    time_ms: u64,
) -> Result<Vec<Case>, Stop> {
    let Some(path) = command.path() else { return Ok(Vec::new()) };
    let Some(secret) = secrets::record(tables, path)? else { return Ok(Vec::new()) };
    let Principal { asker, grants, policies } = Principal::of(tables, client)?;
    let mut cases = Vec::new();
    for id in secret.versions.values().map(|version| version.key).collect::<BTreeSet<_>>() {
        // The key may not have been restored.
        let Some(key) = KeyFacts::by_id(tables, &id)? else { continue };
        let roles = grants.on_secret(SecretKeys::unchanged(&key.name), &secret.path, Some(&secret), time_ms);
        cases.push(policies.case_with((&asker, &roles), verb, &Subject::Key(key))?);
    }
    Ok(cases)
}

/// A client's roles and groups, and the policies in force.
struct Principal {
    asker: Asker,
    grants: DataGrants,
    policies: Arc<Policies>,
}

/// The secret that a request is about, at the time of the decision.
#[derive(Clone, Copy)]
struct SecretAt<'a> {
    path: &'a SecretPath,
    /// The secret's record. `None` if the secret does not exist.
    record: Option<&'a SecretRecord>,
    /// The time against which temporary access to the secret is checked for expiry.
    time_ms: u64,
}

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
        let (Some(SecretAt { path, record, time_ms }), Subject::Key(key)) = (secret, subject) else {
            return self.case_on_key(verb, subject);
        };
        let current = secrets::key_facts(tables, path, record)?.name;
        let default = secrets::default_key(tables, path)?;
        let keys = SecretKeys { requested: &key.name, current: &current, default: &default };
        let case = self.policies.case_with(
            (&self.asker, &self.grants.on_secret(keys, path, record, time_ms)),
            verb,
            subject,
        )?;
        // A tenant's client may not move a secret to a key outside the secret's tenant. The current key is exempt: a
        // secret may be older than its tenant, and keeps its key until it is rewrapped.
        let is_foreign_choice = verb == "write secret"
            && key.name != current
            && self.policies.confining(&self.asker).is_some()
            && Tenant::owning(key.name.as_str()) != Tenant::owning(path.as_str());
        Ok(if is_foreign_choice { case.outside_tenant() } else { case })
    }
}

/// The policy actions on the cluster that a command needs in addition to its own.
fn implied_verbs(tables: &impl Tables, command: &Command) -> Result<Vec<&'static str>, StoreFault> {
    let mut verbs = match command {
        // Whoever chooses a client's identity can become that client, with its roles and groups.
        Command::Client(ClientCommand::SetIdentity { name, .. }) => {
            let target: Option<ClientRecord> = read(tables, &schema::client(name))?;
            let mut verbs = vec!["add client", "add to group"];
            if target.is_some_and(|target| target.is_steward()) {
                verbs.extend(["appoint", "dismiss"]);
            }
            verbs
        }
        Command::Approval(ApprovalCommand::PlanReplacement(replacement)) if !replacement.lost => vec!["remove member"],
        Command::Config(ConfigCommand::Show | ConfigCommand::ShowKeys { .. }) => {
            vec!["list groups", "list policies", "list keys", "list classes", "show backups", "status"]
        }
        _ => Vec::from_iter(adds_to_group(tables, command)?.then_some("add to group")),
    };
    verbs.extend(suspensions::weakens_approver(tables, command)?.then_some("remove from group"));
    Ok(verbs)
}

/// Whether a command that admits somebody also gives them a group.
fn adds_to_group(tables: &impl Tables, command: &Command) -> Result<bool, StoreFault> {
    Ok(match command {
        Command::Login(LoginCommand::PutRole { role, .. }) => has_groups(role),
        Command::Login(
            LoginCommand::SetSecretId { role, hash: Some(_), .. } | LoginCommand::AssignBroker { role, .. },
        ) => login_roles::record(tables, role)?.is_some_and(|record| has_groups(&record.role)),
        Command::Tenant(TenantCommand::AddClient { .. }) => true,
        _ => false,
    })
}

/// Whether a login role puts its sessions in any group. A tenant is a group too.
fn has_groups(role: &LoginRole) -> bool {
    !role.groups.is_empty() || role.tenant.is_some()
}

/// Whether a client's vote counts for the request `body`, or for a change to the cluster if `body` is `None`. A
/// tenant's client votes only on its tenant's keys and secrets.
pub(super) fn may_vote(
    tables: &impl Tables,
    name: &Name,
    groups: &BTreeSet<Name>,
    body: Option<&RequestBody<Command>>,
) -> Result<bool, StoreFault> {
    if Tenant::of_groups(groups).next().is_none() {
        return Ok(true);
    }
    let Some(client) = read::<ClientRecord>(tables, &schema::client(name))? else { return Ok(false) };
    match (tenant_of(tables, &client)?, body) {
        (None, _) => Ok(true),
        (Some(tenant), Some(body)) => is_within_tenant(tables, body, &tenant),
        (Some(_), None) => Ok(false),
    }
}

/// The tenant that confines a client or principal.
fn tenant_of(tables: &impl Tables, client: &ClientRecord) -> Result<Option<Tenant>, StoreFault> {
    Ok(Policies::of(tables)?.confining(&Asker::of(tables, client)?))
}

/// Whether a request is about a secret or key of a tenant.
fn is_within_tenant(tables: &impl Tables, body: &RequestBody<Command>, tenant: &Tenant) -> Result<bool, StoreFault> {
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
    Ok(policy.rotate_every_ms.is_some() && !before.is_some_and(|before| rotates_alike(&before, policy)))
}

/// Whether two key policies have the same rotation period and use limit.
fn rotates_alike(one: &KeyPolicy, other: &KeyPolicy) -> bool {
    one.rotate_every_ms == other.rotate_every_ms && one.uses == other.uses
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
    suspensions::admit(tables, client, &body.action)?;
    match (body.properties().access, &body.action) {
        (Access::Always, _) => Ok(BTreeSet::new()),
        (Access::Administrator, _) if client.is_administrator() => Ok(BTreeSet::new()),
        // A policy can forbid a suspension or require a second factor, but cannot make it wait for approvals.
        (_, Command::Client(ClientCommand::Suspend(_))) if client.is_administrator() => {
            let circumstances = Circumstances::of_request(request, &client.credentials, time_ms);
            check_policies(tables, client, body, &circumstances).map(|_| BTreeSet::new())
        }
        (Access::Administrator, _) | (_, Command::Client(ClientCommand::Suspend(_))) => {
            let message =
                format!("client `{}` may not {}: it has no role `admin`", client.name, body.properties().name);
            refuse(ErrorCode::PermissionDenied, message)
        }
        // A repeated request gets its recorded outcome, whatever has happened since.
        (Access::Proposal, _) if tables.get(&schema::request(&body.client, &body.request_id))?.is_some() => {
            Ok(BTreeSet::new())
        }
        (Access::Proposal, Command::Approval(ApprovalCommand::Justify { proposal, .. })) => {
            proposals::details::admit_justification(tables, time_ms, client, proposal).map(|()| BTreeSet::new())
        }
        (Access::Proposal, _) => proposals::admit(tables, time_ms, client, request).map(|_| BTreeSet::new()),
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
        (Access::Roles(_) | Access::DataRoles(..) | Access::Anybody | Access::Owner, _) => {
            let mut circumstances = Circumstances::of_request(request, &client.credentials, time_ms);
            // Reads carry no second factor. If a read precedes a use or a change, that request is checked for one.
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

/// Evaluates every policy case of a request, and returns the approvals that it needs.
pub(crate) fn check_policies(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<Command>,
    circumstances: &Circumstances<'_>,
) -> Result<BTreeSet<Approval>, Stop> {
    let command = &body.action;
    let mut approvals = BTreeSet::new();
    if let Command::Evaluate(_) = command {
        return evaluation::approvals_of(tables, client, body, circumstances);
    }
    if let Command::Delegation(_) = command {
        return delegation::approvals(tables, client, body, circumstances);
    }
    for case in find_cases(tables, client, body, circumstances.time_ms)? {
        approvals.append(&mut case.judge_at(circumstances, command.policy_path())?);
    }
    // An upload changes no right. The change that uses it waits for the approvals.
    if let Command::Config(ConfigCommand::Upload(_)) = command {
        return Ok(BTreeSet::new());
    }
    approvals.append(&mut backups::approvals(tables, client, body, circumstances)?);
    approvals.append(&mut alias_approvals(tables, client, command, circumstances)?);
    Ok(approvals)
}

/// The approvals needed to replace a key's implied alias. To a client without that right, the alias is already taken.
fn alias_approvals(
    tables: &impl Tables,
    client: &ClientRecord,
    command: &Command,
    circumstances: &Circumstances<'_>,
) -> Result<BTreeSet<Approval>, Stop> {
    let Command::Catalog(command) = command else { return Ok(BTreeSet::new()) };
    let (Some(alias), Some((key, verb))) = (command.changes(), catalog::shadowed_key(tables, command)?) else {
        return Ok(BTreeSet::new());
    };
    let case = Principal::of(tables, client)?.case_on_key(verb, &Subject::Key(KeyFacts::of(tables, key)?))?;
    match case.judge(circumstances) {
        Err(refusal) if refusal.code == ErrorCode::PermissionDenied => {
            refuse(ErrorCode::AlreadyExists, format!("`{alias}` stands for the key of that name"))
        }
        judged => Ok(judged?),
    }
}

/// The approvals that an earlier request needs now, assuming that it had a second factor. Empty if it is denied.
pub(crate) fn approvals_of(
    tables: &impl Tables,
    time_ms: u64,
    client: &ClientRecord,
    body: &RequestBody<Command>,
) -> Result<BTreeSet<Approval>, StoreFault> {
    match check_policies(tables, client, body, &Circumstances { with_factor: true, ..Circumstances::of(body, time_ms) })
    {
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
    Ok(rules.admit(body)?)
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

/// Checks that a client may make a request at the current state time, and returns the approvals that it needs first.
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

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
pub(crate) mod tests;
