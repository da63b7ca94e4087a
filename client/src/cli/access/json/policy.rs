//! `policy` and `group`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use symbolon_client::Name;
use symbolon_client::audit::rights::{self, Delegated, Entitled, Principal};
use symbolon_client::delegation::shown_name;
use symbolon_protocol::policy::Decision;
use symbolon_protocol::state::policies::PolicyRecord;

use crate::cli::common::json::Enforcement;
use crate::cli::common::parse::rfc3339;

/// `policy put`, `policy remove`, `group add` and `group remove`.
#[derive(Debug, Serialize)]
pub(crate) struct AccessChanged {
    /// The policy or group.
    pub(crate) name: String,
    pub(crate) request_id: String,
    #[serde(flatten)]
    pub(crate) enforcement: Enforcement,
}

/// `policy list`.
#[derive(Debug, Serialize)]
pub(crate) struct Policies {
    pub(crate) policies: Vec<Policy>,
}

/// `policy show role:NAME`.
#[derive(Debug, Serialize)]
pub(crate) struct BuiltInPolicy {
    pub(crate) name: &'static str,
    pub(crate) text: &'static str,
}

/// `policy show`, and each item of `policy list`.
#[derive(Debug, Serialize)]
pub(crate) struct Policy {
    name: String,
    text: String,
    put: String,
    put_by: String,
}

impl From<&PolicyRecord> for Policy {
    fn from(policy: &PolicyRecord) -> Self {
        Self {
            name: policy.name.to_string(),
            text: policy.text.clone(),
            put: rfc3339(policy.put_ms),
            put_by: policy.put_by.to_string(),
        }
    }
}

/// `group list`.
#[derive(Debug, Serialize)]
pub(crate) struct Groups {
    /// The clients in each group.
    pub(crate) groups: BTreeMap<String, Vec<String>>,
}

/// `policy check`.
#[derive(Debug, Serialize)]
pub(crate) struct Decided {
    permitted: bool,
    /// The policies that decided it; none when no policy permits it.
    policies: BTreeSet<String>,
    /// The approvals that it takes first, all of them.
    approvals: Vec<String>,
    /// Whether it takes a second factor.
    second_factor: bool,
    /// Present if the client is suspended. The other fields, but for `permitted`, say what holds once it is resumed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    suspended: bool,
}

impl Decided {
    /// Adjusts the decision for a client that may be suspended.
    pub(crate) fn of_client(self, is_suspended: bool) -> Self {
        Self { permitted: self.permitted && !is_suspended, suspended: is_suspended, ..self }
    }
}

impl From<Decision> for Decided {
    fn from(decision: Decision) -> Self {
        let approvals = decision.approvals.iter().map(ToString::to_string).collect();
        let permitted = decision.permitted;
        let second_factor = decision.lacks_factor;
        Self { permitted, policies: decision.policies, approvals, second_factor, suspended: false }
    }
}

/// `policy check` without a client. Everybody is listed by name.
#[derive(Debug, Default, Serialize)]
pub(crate) struct WhoMay {
    clients: BTreeMap<String, Decided>,
    login_roles: BTreeMap<String, LoginRole>,
    /// The owners whose tokens have this right, within their ACL policies.
    owners: BTreeMap<String, Owner>,
    /// The clients that could grant the right, each with the actions that might do so.
    grantors: BTreeMap<String, BTreeMap<String, Decided>>,
    /// The members of each group that an approval names.
    approvers: BTreeMap<String, Vec<String>>,
    /// Why the answer may be incomplete.
    gaps: Vec<String>,
}

#[derive(Debug, Serialize)]
struct LoginRole {
    /// `permitted` is false if no broker can open a session.
    #[serde(flatten)]
    decided: Decided,
    brokers: Vec<String>,
    suspended_brokers: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Owner {
    policies: Vec<String>,
    /// The policies of each, by `MOUNT/ROLE`.
    auth_roles: BTreeMap<String, Vec<String>>,
    /// The policies of each external group.
    groups: BTreeMap<String, Vec<String>>,
    administration_by_policy: bool,
    /// The subjects whose tokens wrote its auth mounts, roles and secret ids.
    authors: BTreeSet<String>,
}

fn texts(names: &BTreeSet<Name>) -> Vec<String> {
    names.iter().map(Name::to_string).collect()
}

fn acl_policies(names: &BTreeSet<Name>) -> Vec<String> {
    names.iter().map(shown_name).collect()
}

fn acl_policies_of(holders: &BTreeMap<String, BTreeSet<Name>>) -> BTreeMap<String, Vec<String>> {
    holders.iter().map(|(holder, policies)| (holder.clone(), acl_policies(policies))).collect()
}

impl From<&Delegated> for Owner {
    fn from(delegated: &Delegated) -> Self {
        Self {
            policies: acl_policies(&delegated.policies),
            auth_roles: acl_policies_of(&delegated.auth_roles),
            groups: acl_policies_of(&delegated.groups),
            administration_by_policy: delegated.is_administered_by_policy,
            authors: delegated.authors.clone(),
        }
    }
}

impl WhoMay {
    fn add(&mut self, principal: &Principal, mut decided: Decided) {
        let name = principal.name().to_string();
        match principal {
            Principal::LoginRole { brokers, .. } => {
                decided.permitted &= principal.can_act();
                let suspended = brokers.iter().filter(|broker| broker.is_suspended);
                let suspended_brokers = suspended.map(|broker| broker.name.to_string()).collect();
                let brokers = brokers.iter().map(|broker| broker.name.to_string()).collect();
                self.login_roles.insert(name, LoginRole { decided, brokers, suspended_brokers });
            }
            client => {
                if let Principal::Client { delegated: Some(delegated), .. } = client {
                    self.owners.insert(name.clone(), delegated.into());
                }
                self.clients.insert(name, decided.of_client(!client.can_act()));
            }
        }
    }
}

impl From<&rights::WhoMay> for WhoMay {
    /// For an inquiry about one action.
    fn from(found: &rights::WhoMay) -> Self {
        let approvers = found.approvers.iter().map(|(group, members)| (group.to_string(), texts(members))).collect();
        let mut json = Self { approvers, gaps: found.gaps.clone(), ..Self::default() };
        for Entitled { principal, actions, .. } in &found.permitted {
            actions.values().for_each(|decision| json.add(principal, decision.clone().into()));
        }
        for Entitled { principal, actions, .. } in &found.grantors {
            let decided = |decision: &Decision| Decided::from(decision.clone()).of_client(!principal.can_act());
            let actions = actions.iter().map(|(action, decision)| (action.clone(), decided(decision)));
            json.grantors.insert(principal.name().to_string(), actions.collect());
        }
        json
    }
}

/// `policy test`.
#[derive(Debug, Serialize)]
pub(crate) struct Expectations {
    pub(crate) passed: usize,
    pub(crate) failed: Vec<Missed>,
}

/// An expectation that was not met.
#[derive(Debug, Serialize)]
pub(crate) struct Missed {
    /// The expectation's position in the file, from 1.
    pub(crate) number: usize,
    pub(crate) question: String,
    pub(crate) expected: String,
    #[serde(flatten)]
    pub(crate) found: Decided,
}
