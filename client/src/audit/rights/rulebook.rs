//! Evaluates the cluster's policies locally. That is needed for login roles, which the cluster decides only in its list
//! of a key's users, and for rule changes, which would take several queries for each client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::Name;
use symbolon_protocol::internal::{LOGIN_GROUP_PREFIX, SESSIONS_GROUP};
use symbolon_protocol::payload;
use symbolon_protocol::policy::{Asker, Circumstances, Decision, KeyFacts, Policies, Subject, is_about_secret};
use symbolon_protocol::request::{DataGrant, Tenant};
use symbolon_protocol::state::view::KeyView;
use symbolon_protocol::table::StoreFault;
use tokio::sync::Semaphore;

use super::{Decisions, Inquiry, Principals, open_decisions};
use crate::access::logins::LoginRole;
use crate::access::policies::Question;
use crate::access::registry::Registered;
use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::base::names::may_have_parent;
use crate::transport::client::Client;

/// The attribute with the path of a secret or of a derived key.
pub(super) const PATH: &str = "path";
/// Each can give somebody a role or a `permit`, or lift a `forbid`.
const RULE_CHANGES: [&str; 6] =
    ["add client", "appoint", "put policy", "remove policy", "add to group", "remove from group"];

/// One whom policies decide about, with its roles for data and secrets.
type Candidate = (Asker, BTreeSet<DataGrant>);

/// The policies and clients, as a majority of the voters has them.
pub(super) struct Rulebook {
    cluster: Name,
    policies: Arc<Policies>,
    clients: Vec<Registered>,
}

impl Rulebook {
    pub(super) async fn read(client: &Client) -> Result<Self, Error> {
        let (records, clients) = tokio::try_join!(client.policies(), client.registered_clients())?;
        let policies = in_background(move || Policies::read(&records).map_err(unreadable)).await?;
        Ok(Self { cluster: client.trust().genesis().name.clone(), policies: Arc::new(policies), clients })
    }

    pub(super) fn is_owner(&self, client: &Name) -> bool {
        self.clients
            .iter()
            .any(|one| one.record.name == *client && one.access.data_grants.contains(&DataGrant::delegator()))
    }

    pub(super) fn members_of(&self, groups: &BTreeSet<Name>) -> BTreeMap<Name, BTreeSet<Name>> {
        groups.iter().map(|group| (group.clone(), self.members(group))).collect()
    }

    fn members(&self, group: &Name) -> BTreeSet<Name> {
        let members = self.clients.iter().filter(|one| one.access.groups.contains(group));
        members.map(|one| one.record.name.clone()).collect()
    }

    /// The clients that may change roles, groups or policies, at the time of the inquiry.
    pub(super) async fn rule_changers(&self, inquiry: &Inquiry) -> Result<Decisions, Error> {
        let clients = self.clients.iter().map(|one| (one.record.name.clone(), without_data_grants(one))).collect();
        let changes = Inquiry { at_ms: inquiry.at_ms, ..Inquiry::new(&RULE_CHANGES, None) };
        self.decide(clients, changes, Subject::Cluster(self.cluster.clone())).await
    }

    pub(super) async fn decide_for_login_roles(
        &self,
        client: &Client,
        inquiry: &Inquiry,
        principals: &Principals,
        gaps: &mut Vec<String>,
    ) -> Result<Decisions, Error> {
        let subject = match &inquiry.key {
            None => Subject::Cluster(self.cluster.clone()),
            Some(name) => Subject::Key(match client.peek_key(name).await {
                Ok(key) => facts(key.view),
                Err(error) if error.code() == ErrorCode::NotFound => KeyFacts::missing(name.clone()),
                Err(error) if error.code() == ErrorCode::PermissionDenied => {
                    gaps.push(format!("login roles are missing: {error}"));
                    return Ok(Decisions::new());
                }
                Err(error) => return Err(error),
            }),
        };
        if let Some(key) = inquiry.key.as_ref().filter(|key| may_have_parent(key)) {
            gaps.push(format!(
                "if an agent made key `{key}` for another key, login roles have that one's rights on it"
            ));
        }
        let roles = principals.login_roles.values().map(|role| Ok((role.name.clone(), any_subject(role)?)));
        let roles = roles.collect::<Result<_, Refusal>>()?;
        self.decide(roles, inquiry.clone(), subject).await
    }

    async fn decide(
        &self,
        all: Vec<(Name, Candidate)>,
        inquiry: Inquiry,
        subject: Subject,
    ) -> Result<Decisions, Error> {
        let policies = Arc::clone(&self.policies);
        in_background(move || {
            let mut decided = Vec::new();
            for (name, candidate) in &all {
                for question in inquiry.actions.iter().map(|action| inquiry.question(name, action)) {
                    let decision = decide_offline(&policies, candidate, &question, &subject)?;
                    decided.push((question, decision));
                }
            }
            Ok(open_decisions(decided))
        })
        .await
    }
}

/// Hundreds of policies or clients must not hold up the caller's other tasks, so all inquiries together keep one thread busy.
async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    static TURN: Semaphore = Semaphore::const_new(1);
    // The work cannot be cancelled, so the permit goes with it.
    let turn = TURN.acquire().await;
    let work = move || {
        let _turn = turn;
        work()
    };
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?
}

fn unreadable(fault: StoreFault) -> Error {
    Error::new(ErrorCode::Unsupported, format!("the policies cannot be read: {fault}"))
}

/// What policies see of a client that changes the rules, for which roles on data and secrets do not matter.
fn without_data_grants(Registered { record, access }: &Registered) -> Candidate {
    let asker = Asker { name: record.name.clone(), groups: access.groups.clone(), grants: record.grants.clone() };
    (asker, BTreeSet::new())
}

/// What policies see of a session of this role.
fn any_subject(role: &LoginRole) -> Result<Candidate, Refusal> {
    let name = Name::new(&format!("{LOGIN_GROUP_PREFIX}{}", role.name))?;
    let mut groups = role.groups.clone();
    groups.extend(role.tenant.as_ref().map(Tenant::group));
    groups.extend([name.clone(), Name::new(SESSIONS_GROUP)?]);
    Ok((Asker { name, groups, grants: role.grants.clone() }, role.data_grants.clone()))
}

/// What policies see of a key.
fn facts(view: KeyView) -> KeyFacts {
    let version = view.current.and_then(|current| view.version(current)).or(view.latest());
    let facts = KeyFacts {
        state: version.map(|version| version.state),
        threshold: version.map_or(0, |version| version.threshold.get()),
        class: view.policy.class,
        signs: view.policy.content.name(),
        purpose: view.purpose,
        tags: view.tags,
        ..KeyFacts::missing(view.name)
    };
    facts.for_purpose(view.id.purpose()).with_suite(view.id.suite()).with_origin(view.id.origin())
}

/// Decides a question locally, as a cluster with these policies would if no secret is shared with the asker.
///
/// # Errors
/// `unsupported` if the policies cannot be evaluated.
pub fn decide_offline(
    policies: &Policies,
    (asker, data_grants): &Candidate,
    question: &Question,
    subject: &Subject,
) -> Result<Decision, Error> {
    let Question { action, key, at_ms, context, .. } = question;
    let payload = match subject {
        Subject::Key(key) if action == "sign" => key.signs,
        Subject::Key(_) | Subject::Cluster(_) => payload::RAW,
    };
    let time_ms = at_ms.unwrap_or_else(now_ms);
    let circumstances = Circumstances { time_ms, payload, messages: 1, attributes: context, with_factor: false };
    let path = context.get(PATH).map(String::as_str);
    let target = if is_about_secret(action) { path } else { key.as_ref().map(Name::as_str) };
    let roles = data_grants.iter().filter(|grant| applies(grant, action, target)).map(|grant| grant.role).collect();
    Ok(policies.case_with((asker, &roles), action, subject).map_err(unreadable)?.decide_at(&circumstances, path))
}

/// Whether a grant applies to `action` on `target`, which is the path of a secret or the name of a key.
fn applies(grant: &DataGrant, action: &str, target: Option<&str>) -> bool {
    grant.role.is_for_secrets() == is_about_secret(action) && target.is_some_and(|target| grant.covers(target))
}
