//! Who may take an action: clients, login roles and their brokers, owners, and whoever could grant the right.
//!
//! The cluster decides wherever it can be asked. `rulebook` evaluates the same policies here for the rest.

mod answer;
mod rulebook;

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Name;
use symbolon_protocol::policy::{Decision, is_about_key};
use symbolon_protocol::request::ClientCommand;
use symbolon_protocol::state::KeyUsers;

pub use self::answer::{Broker, Delegated, Entitled, Principal, WhoMay, is_open};
use self::rulebook::Rulebook;
#[doc(hidden)] // shared with the command line
pub use self::rulebook::decide_offline;
use crate::access::delegation::{Collection, Delegations, GroupSettings, Record, shown_name};
use crate::access::logins::LoginRole;
use crate::access::policies::Question;
use crate::access::registry::if_supported;
use crate::base::error::Error;
use crate::transport::client::Client;

/// Questions that are put to the cluster at the same time.
const CONCURRENT_QUESTIONS: usize = 16;
/// The actions about which the cluster answers for everybody at once.
const LISTED_USES: [&str; 5] = ["sign", "encrypt", "decrypt", "derive", "mac"];
/// Follows the name of a login role in that answer.
const ANY_SUBJECT: &str = ":*";

/// The open decisions of each client or login role, by action.
type Decisions = BTreeMap<Name, BTreeMap<String, Decision>>;

/// A [`Question`] about every principal, for [`Client::who_may`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Inquiry {
    /// The names of actions, as policies spell them. A principal is listed if it may take any of them.
    pub actions: BTreeSet<String>,
    /// The key that the actions are on. For a secret, that is the key that protects it.
    pub key: Option<Name>,
    /// The time of the request, in milliseconds since 1970; `None` for now.
    pub at_ms: Option<u64>,
    /// Attributes of the request. The path of a secret or of a derived key is the attribute `path`.
    pub context: BTreeMap<String, String>,
}

impl Inquiry {
    /// An inquiry about these actions, now and without attributes.
    #[must_use]
    pub fn new(actions: &[&str], key: Option<&Name>) -> Self {
        let actions = actions.iter().map(|action| (*action).to_owned()).collect();
        Self { actions, key: key.cloned(), ..Self::default() }
    }

    fn question(&self, client: &Name, action: &str) -> Question {
        let Self { key, at_ms, context, .. } = self.clone();
        Question { client: client.clone(), action: action.to_owned(), key, at_ms, context }
    }
}

impl From<Question> for Inquiry {
    /// Asks the question about everybody, not just its client.
    fn from(Question { action, key, at_ms, context, .. }: Question) -> Self {
        Self { actions: [action].into(), key, at_ms, context }
    }
}

/// What can keep a client or login role from using its rights.
#[derive(Default)]
struct Principals {
    suspended: BTreeSet<Name>,
    login_roles: BTreeMap<Name, LoginRole>,
}

impl Principals {
    async fn read(client: &Client) -> Result<Self, Error> {
        let (suspended, login_roles) = tokio::join!(client.suspended_clients(), client.login_roles());
        let login_roles = if_supported(login_roles)?.into_iter().map(|record| (record.role.name.clone(), record.role));
        Ok(Self {
            suspended: suspended?.into_iter().map(|one| one.client).collect(),
            login_roles: login_roles.collect(),
        })
    }

    fn client(&self, name: Name) -> Principal {
        Principal::Client { is_suspended: self.suspended.contains(&name), name, delegated: None }
    }

    fn login_role(&self, name: Name) -> Principal {
        let brokers = self.login_roles.get(&name).into_iter().flat_map(|role| &role.brokers);
        let brokers = brokers.map(|name| Broker { name: name.clone(), is_suspended: self.suspended.contains(name) });
        Principal::LoginRole { brokers: brokers.collect(), name }
    }

    /// Whom a label of [`KeyUsers`] stands for.
    fn labelled(&self, label: &str) -> Option<Principal> {
        Some(match label.strip_suffix(ANY_SUBJECT) {
            Some(role) => self.login_role(Name::new(role).ok()?),
            None => self.client(Name::new(label).ok()?),
        })
    }
}

/// # Who may
impl Client {
    /// Lists everybody who may take one of the inquiry's actions, and who could grant that right. Needs the role
    /// `auditor` on `*`.
    ///
    /// # Errors
    /// `not_found` and `invalid_argument` naming what does not exist, and the [general errors](Client#the-error-table)
    /// of a read.
    pub async fn who_may(&self, inquiry: &Inquiry) -> Result<WhoMay, Error> {
        let (principals, listed) = tokio::join!(Principals::read(self), self.listed_users(inquiry));
        let listed = listed?;
        let mut answer = WhoMay::default();
        let principals = match principals {
            Err(error) if error.code() == ErrorCode::PermissionDenied => {
                answer.gaps.push(format!("brokers and suspensions are not shown: {error}"));
                Principals::default()
            }
            read => read?,
        };
        let rulebook = match Rulebook::read(self).await {
            // A policy can permit checking policies without reading them.
            Err(error) if error.code() == ErrorCode::PermissionDenied => {
                answer.gaps.push(format!("login roles, owners and who could grant it may be missing: {error}"));
                None
            }
            read => Some(read?),
        };
        match listed {
            Some(listed) => answer.add_listed(listed, inquiry, &principals),
            None => {
                let clients = self.decide_for_clients(inquiry).await?;
                answer.permitted.extend(entitled(clients, |name| principals.client(name)));
                if let Some(rulebook) = rulebook.as_ref().filter(|_| !principals.login_roles.is_empty()) {
                    let roles = rulebook.decide_for_login_roles(self, inquiry, &principals, &mut answer.gaps).await?;
                    answer.permitted.extend(entitled(roles, |name| principals.login_role(name)));
                }
            }
        }
        if let Some(rulebook) = rulebook {
            self.add_delegations(inquiry, &rulebook, &mut answer).await?;
            let mut grantors = self.grantors(inquiry, &rulebook).await?;
            grantors.retain(|name, _| !answer.is_unconditional(name, inquiry));
            answer.grantors.extend(entitled(grantors, |name| principals.client(name)));
            answer.approvers = rulebook.members_of(&answer.approving_groups());
        }
        Ok(answer)
    }

    /// The clients and login roles that can use a key now: without suspended clients, and without roles that have no broker who is
    /// not suspended. [`Client::who_may`] lists those too, and more. Needs state version 3.
    ///
    /// # Errors
    /// `not_found`, and the [general errors](Client#the-error-table) of a read.
    pub async fn key_users(&self, key: &Name) -> Result<KeyUsers, Error> {
        let (found, principals) = tokio::join!(self.list_users(key), Principals::read(self));
        let mut found = found?;
        match principals {
            Ok(principals) => {
                found.users.retain(|user| principals.labelled(&user.label).is_some_and(|one| one.can_act()))
            }
            Err(error) if error.code() == ErrorCode::PermissionDenied => found.is_complete = false,
            Err(error) => return Err(error),
        }
        Ok(found)
    }

    async fn list_users(&self, key: &Name) -> Result<KeyUsers, Error> {
        self.query_majority("list of users", self.prepare(ClientCommand::ListUsers(key.clone()))?).await
    }

    /// The cluster's own list, if that answers the inquiry. It saves a question for each client.
    async fn listed_users(&self, inquiry: &Inquiry) -> Result<Option<KeyUsers>, Error> {
        let is_plain_use = inquiry.at_ms.is_none()
            && !inquiry.context.contains_key(rulebook::PATH)
            && inquiry.actions.iter().all(|action| LISTED_USES.contains(&action.as_str()));
        let Some(key) = inquiry.key.as_ref().filter(|_| is_plain_use) else { return Ok(None) };
        let found = if_supported(self.with_context(inquiry.context.clone()).list_users(key).await.map(Some))?;
        // It has only the uses that fit the key's purpose.
        Ok(found.filter(|found| found.is_complete && inquiry.actions.iter().any(|action| lists_action(found, action))))
    }

    async fn decide_for_clients(&self, inquiry: &Inquiry) -> Result<Decisions, Error> {
        let mut questions = Vec::new();
        for client in self.all_clients().await? {
            questions.extend(inquiry.actions.iter().map(|action| self.decided(inquiry.question(&client.name, action))));
        }
        let decided: Vec<_> = stream::iter(questions).buffered(CONCURRENT_QUESTIONS).try_collect().await?;
        Ok(open_decisions(decided))
    }

    async fn decided(&self, question: Question) -> Result<(Question, Decision), Error> {
        self.check_policy(question.clone()).await.map(|decision| (question, decision))
    }

    /// The clients that may change the rules, or share the secret.
    async fn grantors(&self, inquiry: &Inquiry, rulebook: &Rulebook) -> Result<Decisions, Error> {
        let mut grantors = rulebook.rule_changers(inquiry).await?;
        if inquiry.actions.contains("read secret") {
            let sharing = Inquiry { actions: ["share secret".to_owned()].into(), ..inquiry.clone() };
            for (name, decisions) in self.decide_for_clients(&sharing).await? {
                grantors.entry(name).or_default().extend(decisions);
            }
        }
        Ok(grantors)
    }

    /// Adds what each owner among the permitted has delegated.
    async fn add_delegations(&self, inquiry: &Inquiry, rulebook: &Rulebook, answer: &mut WhoMay) -> Result<(), Error> {
        // No call of Vault's API changes the cluster itself.
        if !inquiry.actions.iter().any(|action| is_about_key(action) == Some(true)) {
            return Ok(());
        }
        for entitled in &mut answer.permitted {
            if let Principal::Client { name, delegated, .. } = &mut entitled.principal
                && rulebook.is_owner(name)
            {
                *delegated = Some(self.delegated_by(name).await?);
            }
        }
        Ok(())
    }

    async fn delegated_by(&self, owner: &Name) -> Result<Delegated, Error> {
        let records = Delegations::new(self.twin(), owner.clone());
        let (policies, mounts) = tokio::join!(records.list(&Collection::Policies), records.mounts_with_roles());
        let policies = policies?.into_iter().filter_map(|stored| match stored.record {
            Record::Policy(policy) => Some(policy.name),
            _ => None,
        });
        let roles = mounts?.into_iter().flat_map(|mount| mount.roles);
        let auth_roles = roles.map(|role| (format!("{}/{}", role.mount, shown_name(&role.name)), role.policies));
        let (all_groups, consent, authors) =
            tokio::try_join!(records.groups(), records.administration(), records.authors())?;
        let mut groups = BTreeMap::<_, BTreeSet<Name>>::new();
        for group in all_groups {
            groups.entry(GroupSettings::name_of(&group)).or_default().extend(group.policies);
        }
        Ok(Delegated {
            policies: policies.collect(),
            auth_roles: auth_roles.collect(),
            groups,
            is_administered_by_policy: consent.is_some(),
            authors: authors.into_values().flatten().collect(),
        })
    }
}

impl WhoMay {
    fn add_listed(&mut self, listed: KeyUsers, inquiry: &Inquiry, principals: &Principals) {
        for mut user in listed.users {
            user.uses.retain(|action, _| inquiry.actions.contains(action));
            let principal = principals.labelled(&user.label).filter(|_| !user.uses.is_empty());
            self.permitted.extend(principal.map(|principal| Entitled { principal, actions: user.uses }));
        }
        self.permitted.sort_by_key(|one| matches!(one.principal, Principal::LoginRole { .. }));
    }

    /// Whether a client may take every action without anybody's approval.
    fn is_unconditional(&self, client: &Name, inquiry: &Inquiry) -> bool {
        self.permitted.iter().any(|one| {
            matches!(&one.principal, Principal::Client { name, .. } if name == client) && permits_all(one, inquiry)
        })
    }

    fn approving_groups(&self) -> BTreeSet<Name> {
        let decisions = self.permitted.iter().chain(&self.grantors).flat_map(|one| one.actions.values());
        decisions.flat_map(|decision| &decision.approvals).map(|approval| approval.group.clone()).collect()
    }
}

fn lists_action(listed: &KeyUsers, action: &str) -> bool {
    listed.users.iter().any(|user| user.uses.contains_key(action))
}

fn permits_all(entitled: &Entitled, inquiry: &Inquiry) -> bool {
    inquiry.actions.iter().all(|action| entitled.actions.get(action).is_some_and(|decision| decision.permitted))
}

fn open_decisions(decided: Vec<(Question, Decision)>) -> Decisions {
    let mut open = Decisions::new();
    for (question, decision) in decided.into_iter().filter(|(_, decision)| is_open(decision)) {
        open.entry(question.client).or_default().insert(question.action, decision);
    }
    open
}

fn entitled(decisions: Decisions, principal: impl Fn(Name) -> Principal) -> impl Iterator<Item = Entitled> {
    decisions.into_iter().map(move |(name, actions)| Entitled { principal: principal(name), actions })
}
