//! Whether the policies let the others remove any one administrator or approver.

use std::collections::BTreeSet;

use symbolon_client::tenants::Tenant;
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::policy::{Approval, Asker, Decision, Policies, Subject};
use symbolon_protocol::request::Role;
use symbolon_protocol::table::StoreFault;

/// The actions with which one administrator could gain accomplices, or be rid of the others.
const TAKEOVER: [&str; 8] = [
    "put policy",
    "remove policy",
    "add to group",
    "remove from group",
    "add client",
    "appoint",
    "dismiss",
    "change settings",
];
/// What the others need to remove an administrator, to end their own suspensions, and to go on afterwards.
const RECOVERY: [&str; 6] =
    ["dismiss", "remove client", "remove from group", "add client", "put policy", "remove policy"];

/// Why a stolen identity could stay.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Gap {
    /// This administrator needs nobody for an action of [`TAKEOVER`].
    Alone { administrator: Name, action: &'static str },
    /// Without this client, no administrator gets the approvals for [`RECOVERY`].
    Needed(Name),
}

struct Person {
    asker: Asker,
    has_factor: bool,
}

impl Person {
    fn is_administrator(&self) -> bool {
        self.asker.grants.iter().any(|grant| grant.role == Role::Admin)
    }

    fn can_approve(&self, rule: &Approval) -> bool {
        self.asker.groups.contains(&rule.group) && (self.has_factor || !rule.second_factor)
    }
}

/// A cluster's administrators and approvers, and its policies.
pub(super) struct People {
    all: Vec<Person>,
    policies: Policies,
    cluster: Subject,
}

impl People {
    pub(super) async fn read(client: &Client) -> Result<Self, Error> {
        let policies = Policies::read(&client.policies().await?).map_err(|fault| unreadable(&fault))?;
        let members = client.groups().await?;
        let approving = BTreeSet::from_iter(policies.approving_groups());
        let mut all = Vec::new();
        for record in client.all_clients().await? {
            let groups = members.iter().filter(|(_, members)| members.contains(&record.name));
            let groups = BTreeSet::from_iter(groups.map(|(group, _)| group.clone()));
            // A tenant's client does not vote on changes to the cluster.
            let approves =
                groups.iter().any(|group| approving.contains(group)) && Tenant::of_groups(&groups).next().is_none();
            let asker = Asker { name: record.name, groups, grants: record.grants };
            let person = Person { asker, has_factor: !record.credentials.is_empty() };
            all.extend((approves || person.is_administrator()).then_some(person));
        }
        Ok(Self { all, policies, cluster: Subject::Cluster(client.trust().genesis().name.clone()) })
    }

    fn administrators(&self) -> impl Iterator<Item = &Person> {
        self.all.iter().filter(|person| person.is_administrator())
    }

    /// `None` if it depends on the time or on request attributes.
    fn decide(&self, person: &Person, action: &str) -> Result<Option<Decision>, Error> {
        let case = self.policies.case(&person.asker, action, &self.cluster).map_err(|fault| unreadable(&fault))?;
        Ok(case.always(person.has_factor))
    }

    /// Whether some administrator needs an approval to change the policies.
    pub(super) fn has_dual_control(&self) -> Result<bool, Error> {
        for administrator in self.administrators() {
            if self.decide(administrator, "put policy")?.is_some_and(|decision| !decision.approvals.is_empty()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn gap(&self) -> Result<Option<Gap>, Error> {
        for administrator in self.administrators() {
            for action in TAKEOVER {
                if self.may_act_alone(administrator, action)? {
                    return Ok(Some(Gap::Alone { administrator: administrator.asker.name.clone(), action }));
                }
            }
        }
        for thief in &self.all {
            if !self.can_recover_from(thief)? {
                return Ok(Some(Gap::Needed(thief.asker.name.clone())));
            }
        }
        Ok(None)
    }

    fn may_act_alone(&self, person: &Person, action: &str) -> Result<bool, Error> {
        let suffices = |rule: &Approval| rule.needed == 1 && rule.requester_counts && person.can_approve(rule);
        Ok(self.decide(person, action)?.is_none_or(|Decision { permitted, approvals, .. }| {
            permitted || (!approvals.is_empty() && approvals.iter().all(suffices))
        }))
    }

    fn can_recover_from(&self, thief: &Person) -> Result<bool, Error> {
        let honest = Vec::from_iter(self.all.iter().filter(|person| person.asker.name != thief.asker.name));
        // The thief may have suspended the requester, which then needs somebody's consent.
        if honest.len() < 2 {
            return Ok(false);
        }
        for requester in honest.iter().filter(|person| person.is_administrator()) {
            let decisions = RECOVERY.map(|action| self.decide(requester, action));
            let decisions = decisions.into_iter().collect::<Result<Vec<_>, _>>()?;
            if decisions
                .iter()
                .all(|decision| decision.as_ref().is_some_and(|one| is_within_reach(one, requester, &honest)))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether a request is permitted, or would be with the approvals of these voters.
fn is_within_reach(decision: &Decision, requester: &Person, voters: &[&Person]) -> bool {
    let is_met = |rule: &Approval| {
        let counts = |voter: &&&Person| rule.requester_counts || voter.asker.name != requester.asker.name;
        voters.iter().filter(counts).filter(|voter| voter.can_approve(rule)).count() >= usize::from(rule.needed)
    };
    let needs_only_approvals = !decision.lacks_factor && !decision.approvals.is_empty();
    decision.permitted || (needs_only_approvals && decision.approvals.iter().all(is_met))
}

fn unreadable(fault: &StoreFault) -> Error {
    Error::new(ErrorCode::Unsupported, format!("the policies cannot be read: {fault}"))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::request::Grant;
    use symbolon_protocol::state::policies::PolicyRecord;

    use super::*;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    /// The gap among two administrators and a third approver, if `add client` has a rule of its own.
    fn gap(add_client: &str) -> Option<Gap> {
        let others = TAKEOVER.iter().filter(|action| **action != "add client");
        let others = Vec::from_iter(others.map(|action| format!("Action::\"{action}\""))).join(", ");
        let text = format!(r#"@approval("1 of all") forbid (principal, action in [{others}], resource); {add_client}"#);
        let policies = Policies::read(&[PolicyRecord { name: name("p"), text, put_by: name("ann"), put_ms: 0 }]);
        let person = |(called, role)| {
            let grants = [Grant { role, keys: "*".to_owned() }].into();
            Person { asker: Asker { name: name(called), groups: [name("all")].into(), grants }, has_factor: false }
        };
        let all = [("ann", Role::Admin), ("bob", Role::Admin), ("dana", Role::Auditor)].map(person).into();
        People { all, policies: policies.unwrap(), cluster: Subject::Cluster(name("test")) }.gap().unwrap()
    }

    #[test]
    fn an_administrator_who_can_ever_add_an_accomplice_alone_is_a_gap() {
        let rule = |approval: &str, condition: &str| {
            format!(
                r#"@approval("{approval}") forbid (principal, action == Action::"add client", resource){condition};"#
            )
        };
        assert_eq!(gap(&rule("1 of all", "")), None);
        assert_eq!(gap(&rule("2 of all, requester counts", "")), None);
        for (policy, administrator) in [
            (String::new(), "ann"),
            (rule("1 of all, requester counts", ""), "ann"),
            (rule("1 of all", r#" unless { principal == Client::"bob" }"#), "bob"),
            (rule("1 of all", " when { context.weekday > 5 }"), "ann"),
        ] {
            assert_eq!(gap(&policy), Some(Gap::Alone { administrator: name(administrator), action: "add client" }));
        }
    }
}
