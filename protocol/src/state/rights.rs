//! What a request is about, and whether its client may: facts from the tables, which [`crate::policy`] decides by.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::error::{ErrorCode, Refusal};
use crate::id::{KeyId, Name};
use crate::policy::{Approval, Asker, Case, Circumstances, Decision, EXPLAIN_ANY, KeyFacts, Policies, Subject, verb};
use crate::request::properties::{About, Access};
use crate::request::{Action, AsCommand, Command, KeyPolicy, ROTATE, RequestBody, Role, VerifiedRequest};
use crate::schema::replicated as schema;
use crate::table::{StoreFault, Tables, read};
use crate::wire::encode;

use super::log_key::LOG_KEY;
use super::records::{self, ClientRecord, KeyRecord};
use super::rules::Rules;
use super::view::KeyView;
use super::{Stop, backups, ceremonies, proposals, refuse};

impl ClientRecord {
    /// Whether it is an administrator or operator: its signature changes the membership.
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

fn subject_of(tables: &impl Tables, body: &RequestBody<impl AsCommand>) -> Result<Subject, Stop> {
    let key = match (body.properties().about, body.action.as_action()) {
        (About::Cluster | About::Members, _) => return Ok(Subject::Cluster(records::cluster(tables)?.name)),
        (About::KeyId, _) => KeyFacts::of(tables, key_of(tables, body.key)?)?,
        (About::KeyName, Some(Action::CreateKey { name, suite, plan, tags, policy, .. })) => {
            KeyFacts::planned(name, *suite, plan, tags, policy)
        }
        (About::KeyName, Some(Action::ShowKey { name } | Action::ShowCeremony { name })) => {
            KeyFacts::named(tables, name)?
        }
        (About::KeyName, _) => {
            return refuse(ErrorCode::Internal, format!("`{}` names no key", body.properties().name));
        }
    };
    Ok(Subject::Key(key))
}

fn find_case(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<impl AsCommand>,
    verb: &str,
) -> Result<Case, Stop> {
    let subject = subject_of(tables, body)?;
    let asker = Asker::of(tables, client)?;
    Ok(Policies::of(tables)?.case(&asker, verb, &subject)?)
}

/// All that policies are asked about a request: each has to permit it.
fn find_cases(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<impl AsCommand>,
) -> Result<Vec<Case>, Stop> {
    let mut cases = vec![find_case(tables, client, body, verb(tables, &body.action)?)?];
    if has_rotated(tables, body)? {
        cases.push(find_case(tables, client, body, ROTATE)?);
    }
    if backups::requested(tables, body)?.is_some() {
        cases.push(find_case(tables, client, body, "include in backups")?);
    }
    Ok(cases)
}

/// Whether a request has a key rotated by itself, as it was not before. That takes the right to rotate it.
fn has_rotated(tables: &impl Tables, body: &RequestBody<impl AsCommand>) -> Result<bool, Stop> {
    let (policy, before) = match body.action.as_action() {
        Some(Action::CreateKey { policy, .. }) => (policy, None),
        Some(Action::SetKeyPolicy { policy }) => (policy, Some(key_of(tables, body.key)?.policy)),
        _ => return Ok(false),
    };
    let same = |before: KeyPolicy| (before.rotate_every_ms, before.uses) == (policy.rotate_every_ms, policy.uses);
    Ok(policy.rotate_every_ms.is_some() && !before.is_some_and(same))
}

/// Checks that a client may do what a request asks at a state time. Gives the approvals that it takes first: none for most.
///
/// # Errors
/// `permission_denied` or `second_factor_needed` naming the deciding policies, or `not_found`; [`StoreFault`] when the store fails.
pub(crate) fn check_right(
    tables: &impl Tables,
    time_ms: u64,
    client: &ClientRecord,
    request: &VerifiedRequest<impl AsCommand>,
) -> Result<BTreeSet<Approval>, Stop> {
    let body = request.body();
    match (body.properties().access, body.action.as_action()) {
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
            // A request that comes again finds its outcome, whatever has happened since.
            if tables.get(&schema::request(&body.client, &body.request_id))?.is_none() {
                proposals::admit(tables, time_ms, client, &request.narrow()?)?;
            }
            Ok(BTreeSet::new())
        }
        (Access::Ceremony, _) => ceremonies::admit(tables, client, request.narrow()?.body()).map(|()| BTreeSet::new()),
        (_, Some(Action::ShowCeremony { name })) if ceremonies::concerns(tables, client, name)? => Ok(BTreeSet::new()),
        (Access::Roles(_) | Access::Anybody, _) => {
            let circumstances = Circumstances::of_request(request, &client.credentials, time_ms);
            judge(tables, client, body, &circumstances)
        }
    }
}

/// Checks that a client may still do what it asked for before, with a second factor or without. Gives the approvals that it takes.
pub(super) fn check_again(
    tables: &impl Tables,
    time_ms: u64,
    client: &ClientRecord,
    body: &RequestBody<impl AsCommand>,
    with_factor: bool,
) -> Result<BTreeSet<Approval>, Stop> {
    judge(tables, client, body, &Circumstances { with_factor, ..Circumstances::of(body, time_ms) })
}

fn judge(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<impl AsCommand>,
    circumstances: &Circumstances<'_>,
) -> Result<BTreeSet<Approval>, Stop> {
    let mut approvals = BTreeSet::new();
    for case in find_cases(tables, client, body)? {
        approvals.append(&mut case.judge(circumstances)?);
    }
    if let Command::Backup(command) = &*body.action.as_command() {
        approvals.append(&mut backups::approvals(tables, client, (command, body.key), circumstances)?);
    }
    Ok(approvals)
}

/// The approvals that a request takes that was asked before, whatever second factor it had; none where it is denied.
pub(super) fn approvals_of(
    tables: &impl Tables,
    time_ms: u64,
    client: &ClientRecord,
    body: &RequestBody<impl AsCommand>,
) -> Result<BTreeSet<Approval>, StoreFault> {
    match check_again(tables, time_ms, client, body, true) {
        Ok(approvals) => Ok(approvals),
        Err(Stop::Refused(_)) => Ok(BTreeSet::new()),
        Err(Stop::Fault(fault)) => Err(fault),
    }
}

/// What is told of a result outside of `apply`.
pub(super) fn told<T>(result: Result<T, Stop>) -> Result<Result<T, Refusal>, StoreFault> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Stop::Refused(refusal)) => Ok(Err(refusal)),
        Err(Stop::Fault(fault)) => Err(fault),
    }
}

/// Refuses a request that needs a later state version. Outside of `apply` this comes before the policies, which would deny it
/// without naming the reason.
fn check_version(tables: &impl Tables, body: &RequestBody<impl AsCommand>) -> Result<(), Stop> {
    Rules::in_force(tables)?.decode::<RequestBody<Command>>(&encode(body))?;
    Ok(())
}

/// What policies say of a client and requests like this one.
///
/// # Errors
/// The refusal inside, or [`StoreFault`] when the store fails.
pub(crate) fn case_of(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<impl AsCommand>,
) -> Result<Result<Case, Refusal>, StoreFault> {
    let verb = verb(tables, &body.action)?;
    told(check_version(tables, body).and_then(|()| find_case(tables, client, body, verb)))
}

/// Whether a client may do what a request asks, perhaps only once it is approved, at the time that the state has.
///
/// # Errors
/// The refusal inside, or [`StoreFault`] when the store fails.
pub fn decide_right(
    tables: &impl Tables,
    client: &ClientRecord,
    request: &VerifiedRequest<impl AsCommand>,
) -> Result<Result<(), Refusal>, StoreFault> {
    Ok(judge_right(tables, client, request)?.map(drop))
}

/// The same, with the approvals that it takes first.
///
/// # Errors
/// The refusal inside, or [`StoreFault`] when the store fails.
pub(crate) fn judge_right(
    tables: &impl Tables,
    client: &ClientRecord,
    request: &VerifiedRequest<impl AsCommand>,
) -> Result<Result<BTreeSet<Approval>, Refusal>, StoreFault> {
    let time_ms = records::cluster(tables)?.time_ms;
    told(check_version(tables, request.body()).and_then(|()| check_right(tables, time_ms, client, request)))
}

/// Answers what would be decided: for any client, action and key, at any time, for a request with the attributes of this one.
///
/// # Errors
/// Inside: `not_found` and `invalid_argument` naming what there is not. Outside: [`StoreFault`] when the store fails.
pub fn foresee(
    tables: &impl Tables,
    body: &RequestBody<impl AsCommand>,
) -> Result<Result<Decision, Refusal>, StoreFault> {
    told(find_decision(tables, body))
}

fn find_decision(tables: &impl Tables, body: &RequestBody<impl AsCommand>) -> Result<Decision, Stop> {
    let Some(Action::CheckPolicy { client, action, key, at_ms }) = body.action.as_action() else {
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
    // Messages come as what the key signs.
    let signs = match key {
        Some(name) if action == SIGN => records::key_named(tables, name)?,
        _ => None,
    };
    if let Some(key) = &signs {
        circumstances.payload = key.policy.content.name();
    }
    let case = Policies::of(tables)?.case(&Asker::of(tables, &client)?, action, &subject)?;
    Ok(case.decide(&circumstances))
}

/// The one action about a key that there need not be.
const CREATE: &str = "create key";
/// The one action that has messages.
const SIGN: &str = "sign";

/// A client that looks around: what it may see.
pub struct Viewer<'a> {
    cluster: Name,
    policies: Arc<Policies>,
    asker: Asker,
    circumstances: Circumstances<'a>,
}

impl<'a> Viewer<'a> {
    /// The client of a request.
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
        let (policies, asker) = (Policies::of(tables)?, Asker::of(tables, client)?);
        Ok(Self { cluster: cluster.name, policies, asker, circumstances })
    }

    /// Whether it may see a key.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn sees(&self, key: KeyFacts) -> Result<bool, StoreFault> {
        self.may("show key", &Subject::Key(key))
    }

    /// Whether it may sign with a key, at once or with approvals or a second factor. Advisory: the holders decide.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn may_sign(&self, tables: &impl Tables, key: &KeyView) -> Result<bool, StoreFault> {
        let subject = Subject::Key(KeyFacts::named(tables, &key.name)?);
        let circumstances = Circumstances { messages: 1, payload: key.policy.content.name(), ..self.circumstances };
        let decision = self.policies.case(&self.asker, SIGN, &subject)?.decide(&circumstances);
        let is_possible = decision.permitted || decision.lacks_factor || !decision.approvals.is_empty();
        Ok(is_possible && key.name.as_str() != LOG_KEY)
    }

    /// Whether it may read what nodes say about requests of others.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn explains(&self) -> Result<bool, StoreFault> {
        self.may(EXPLAIN_ANY, &Subject::Cluster(self.cluster.clone()))
    }

    /// Whether it may ask how the nodes are.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn examines(&self) -> Result<bool, StoreFault> {
        self.may("examine nodes", &Subject::Cluster(self.cluster.clone()))
    }

    /// Whether it may read the audit log.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn audits(&self) -> Result<bool, StoreFault> {
        self.may("audit", &Subject::Cluster(self.cluster.clone()))
    }

    fn may(&self, verb: &str, subject: &Subject) -> Result<bool, StoreFault> {
        Ok(self.policies.case(&self.asker, verb, subject)?.decide(&self.circumstances).permitted)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
