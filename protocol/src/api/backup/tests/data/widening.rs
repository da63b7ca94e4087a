//! Whatever is removed or replaced, nobody gains a right without being named.

use super::sessions::{BROKER, OTHER, SESSION, role};
use super::*;
use crate::command::request::config::{AccessState, ClientAccess, ClientEntry};
use crate::command::request::{ClientCommand, Grant, LoginCommand, LoginMethod, LoginRole, Role, TenantCommand};
use crate::model::payload::Pattern;
use crate::model::tenant::Tenant;
use crate::state::access::data_grants::DataGrants;
use crate::state::access::policy::widening::{AccessRules, Gain, Grantee, only_requires_approvals};
use crate::state::access::policy::{Asker, Circumstances, Decision, KeyFacts, Policies, Subject};
use crate::state::records::ClientRecord;
use crate::state::{login_roles, policies, principals, sessions, view};

const STEPS: usize = 40;

const CLIENTS: [&str; 4] = ["ann", "bob", "cat", "dan"];
const GROUPS: [&str; 2] = ["red", "blue"];
const TENANTS: [&str; 2] = ["acme", "globex"];
const LOGIN_ROLES: [&str; 2] = ["ci", "web"];
const POLICIES: [&str; 3] = ["one", "two", "three"];
const KEYS: [&str; 3] = ["acme/a", "globex/a", "plain"];
const PATTERNS: [&str; 4] = ["*", "acme/*", "globex/*", "plain"];
const VERBS: [&str; 4] = ["sign", "rotate key", "decrypt", "read secret"];

/// Random rules and changes over a few names, so that they often meet.
struct Dice(ChaCha20Rng);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0.next_u32() as usize % bound
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    fn tenant(&mut self) -> Tenant {
        Tenant::new(self.pick(&TENANTS)).unwrap()
    }

    fn grant(&mut self) -> Grant {
        Grant { role: self.pick(&[Role::Signer, Role::KeyAdmin]), keys: self.pick(&PATTERNS).to_owned() }
    }

    fn data_grant(&mut self) -> DataGrant {
        let role = self.pick(&[DataRole::Decrypter, DataRole::SecretReader]);
        DataGrant { role, pattern: self.pick(&PATTERNS).to_owned() }
    }

    fn entity(&mut self) -> String {
        match self.below(5) {
            0 => format!("Role::{:?}", self.pick(&["signer", "key-admin", "decrypter", "secret-reader"])),
            1 => format!("Group::{:?}", self.tenant().group().as_str()),
            _ => format!("Group::{:?}", self.pick(&GROUPS)),
        }
    }

    fn condition(&mut self, depth: u8) -> String {
        match self.below(if depth == 0 { 3 } else { 8 }) {
            0 | 1 => format!("principal in {}", self.entity()),
            2 => format!("resource.name like {:?}", self.pick(&PATTERNS)),
            3 => format!("!({})", self.condition(depth - 1)),
            4 => format!("({} && {})", self.condition(depth - 1), self.condition(depth - 1)),
            5 => format!("({} || {})", self.condition(depth - 1), self.condition(depth - 1)),
            6 => format!("(({}) == ({}))", self.condition(depth - 1), self.condition(depth - 1)),
            _ => r#"principal in [Group::"red", Group::"blue"]"#.to_owned(),
        }
    }

    fn statement(&mut self) -> String {
        let effect = self.pick(&["permit", "forbid", "forbid", r#"@approval("1 of red") forbid"#]);
        let principal = match self.below(4) {
            0 => "principal".to_owned(),
            1 => format!("principal == Client::{:?}", self.pick(&CLIENTS)),
            _ => format!("principal in {}", self.entity()),
        };
        let verb = self.pick(&VERBS);
        let condition = match self.pick(&["", "when", "unless"]) {
            "" => String::new(),
            kind => format!("{kind} {{ {} }}", self.condition(2)),
        };
        format!("{effect} ({principal}, action == Action::{verb:?}, resource) {condition};\n")
    }

    /// It may keep the first statement of an earlier text.
    fn policy(&mut self, earlier: Option<&String>) -> String {
        let kept = earlier.and_then(|text| text.split_inclusive('\n').next()).filter(|_| self.below(2) == 0);
        kept.map_or_else(|| self.statement(), str::to_owned) + &self.statement()
    }

    fn login_role(&mut self, called: &str) -> LoginRole {
        LoginRole {
            name: name(called),
            grants: [self.grant()].into(),
            data_grants: [self.data_grant()].into(),
            groups: GROUPS.into_iter().filter(|_| self.below(2) == 0).map(name).collect(),
            tenant: Some(self.tenant()).filter(|_| self.below(2) == 0),
            ..role()
        }
    }

    /// A command that only adds, unless the cluster refuses it.
    fn addition(&mut self, rules: &AccessRules) -> Command {
        let number = self.below(CLIENTS.len());
        let client = name(CLIENTS[number]);
        let key = identity(160 + u16::try_from(number).unwrap()).public();
        match self.below(8) {
            0 | 1 => Action::AddClient { name: client, key, grant: self.grant() }.into(),
            2 => GrantCommand::Add { name: client, key, grant: self.data_grant() }.into(),
            3 | 4 => Action::AddToGroup { group: name(self.pick(&GROUPS)), clients: [client].into() }.into(),
            5 => TenantCommand::AddClient { name: client, key, tenant: self.tenant() }.into(),
            6 if let Some(free) = POLICIES.into_iter().map(name).find(|name| !rules.policies.contains_key(name)) => {
                Action::PutPolicy { name: free, text: self.policy(None) }.into()
            }
            _ => {
                let called = self.pick(&LOGIN_ROLES);
                LoginCommand::PutRole { role: self.login_role(called), replace: false }.into()
            }
        }
    }

    /// One of every command that removes or replaces a part of the rules.
    fn removal(&mut self, rules: &AccessRules) -> Option<Command> {
        let client = name(self.pick(&CLIENTS));
        let access = rules.clients.get(&client)?;
        let policy = name(self.pick(&POLICIES));
        let login_role = self.pick(&LOGIN_ROLES);
        let some = |dice: &mut Self, count: usize| dice.below(count.max(1));
        Some(match self.below(14) {
            0..=3 => {
                let group = access.groups.iter().nth(some(self, access.groups.len()))?.clone();
                Action::RemoveFromGroup { group, clients: [client].into() }.into()
            }
            4 | 5 => ClientCommand::RemoveGrants {
                name: client,
                grants: access.grants.iter().skip(some(self, access.grants.len())).cloned().collect(),
                data_grants: access.data_grants.iter().skip(self.below(2)).cloned().collect(),
            }
            .into(),
            6 => Action::RemovePolicy { name: policy }.into(),
            7 | 8 => Action::PutPolicy { text: self.policy(Some(rules.policies.get(&policy)?)), name: policy }.into(),
            9 | 10 => {
                // With the same roles, only its groups and tenant can make a difference.
                let LoginRole { grants, data_grants, .. } = rules.login_roles.get(&name(login_role))?.clone();
                let role = self.login_role(login_role);
                let role = if self.below(2) == 0 { role } else { LoginRole { grants, data_grants, ..role } };
                LoginCommand::PutRole { role, replace: true }.into()
            }
            11 => self.pick(&[
                Command::from(Action::RemoveClient { name: client }),
                LoginCommand::RemoveRole(name(login_role)).into(),
            ]),
            12 => TenantCommand::Remove(self.tenant()).into(),
            _ => {
                let key = identity(170 + u16::try_from(self.below(80)).unwrap()).public();
                ClientCommand::SetIdentity { name: client, key, overlap_ms: 0 }.into()
            }
        })
    }
}

impl Cluster {
    fn clients(&self) -> Vec<ClientRecord> {
        view::client_page(&self.world.tables, "", 100).unwrap().0
    }

    fn access_rules(&self) -> AccessRules {
        let tables = &self.world.tables;
        let access = |client: ClientRecord| {
            let principals::Rights { asker, data_grants, .. } = principals::Rights::of(tables, &client).unwrap();
            let subjects = login_roles::subjects(tables, &client.name).unwrap();
            (client.name, ClientAccess { groups: asker.groups, grants: asker.grants, data_grants, subjects })
        };
        let roles = login_roles::all(tables).unwrap().into_iter();
        AccessRules {
            clients: self.clients().into_iter().map(access).collect(),
            login_roles: roles.map(|record| (record.role.name.clone(), record.role)).collect(),
            policies: policies::all(tables).unwrap().into_iter().map(|policy| (policy.name, policy.text)).collect(),
        }
    }

    /// What the policies in force decide for everybody but the administrators.
    fn decisions(&self) -> BTreeMap<(Grantee, &'static str, &'static str), Decision> {
        let AccessRules { mut clients, login_roles, .. } = self.access_rules();
        clients.retain(|client, _| CLIENTS.contains(&client.as_str()));
        let clients = clients.into_iter().map(|(name, ClientAccess { groups, grants, data_grants, .. })| {
            (Grantee::Client(name.clone()), Asker { name, groups, grants }, data_grants)
        });
        let roles = (login_roles.into_iter())
            .map(|(name, role)| (Grantee::LoginRole(name), Asker::of_login_role(&role), role.data_grants));
        let policies = Policies::of(&self.world.tables).unwrap();
        let circumstances = Circumstances::of(&self.collector, self.time_ms);
        let mut decisions = BTreeMap::new();
        for (grantee, asker, data_grants) in clients.chain(roles) {
            let data_grants = DataGrants::new(identity(ROOT).public(), data_grants);
            for (verb, key) in VERBS.into_iter().flat_map(|verb| KEYS.map(|key| (verb, key))) {
                let is_secret = verb == "read secret";
                let subject = Subject::Key(KeyFacts::missing(name(key)));
                let case = policies.case_with((&asker, &data_grants.roles(key, is_secret)), verb, &subject).unwrap();
                decisions
                    .insert((grantee.clone(), verb, key), case.decide_at(&circumstances, is_secret.then_some(key)));
            }
        }
        decisions
    }
}

/// Denied, permitted after approvals, or permitted.
fn openness(decision: &Decision) -> u8 {
    if decision.permitted { 2 } else { u8::from(!decision.approvals.is_empty()) }
}

#[test]
fn whoever_gains_a_right_by_a_removal_or_replacement_is_named() {
    let met = remove_at_random(3);
    assert!(!met.widening_commands.is_empty() && met.silent_commands > 0);
}

#[test]
fn whoever_gains_a_right_is_named_at_full_size() {
    let Met { widening_commands, silent_commands } = remove_at_random(16);
    let expected = ["put login role", "put policy", "remove from group", "remove policy", "remove roles"];
    assert_eq!(widening_commands, expected.into(), "each of these has widened something");
    assert!(silent_commands > 50, "only {silent_commands} commands named nobody");
}

/// The cases that a sweep has met.
struct Met {
    /// The kinds of command that gave somebody a right.
    widening_commands: BTreeSet<&'static str>,
    /// How many commands named nobody.
    silent_commands: usize,
}

/// Checks that each removal or replacement names all clients that gain by it.
fn remove_at_random(seeds: u64) -> Met {
    let mut widening_commands = BTreeSet::new();
    let mut silent_commands = 0;
    for seed in 0..seeds {
        let mut dice = Dice(ChaCha20Rng::seed_from_u64(seed));
        let mut cluster = Cluster::new(3);
        cluster.add_broker();
        TENANTS.into_iter().for_each(|tenant| drop(cluster.ask(TenantCommand::Add(Tenant::new(tenant).unwrap()))));
        for step in 0..STEPS {
            for _ in 0..if step == 0 { 30 } else { 2 } {
                let _ = cluster.ask(dice.addition(&cluster.access_rules()));
            }
            let rules = cluster.access_rules();
            let Some(command) = dice.removal(&rules) else { continue };
            let before = cluster.decisions();
            if cluster.ask(command.clone()).is_err() {
                continue;
            }
            let named = BTreeSet::from_iter(rules.widened_by(&command).unwrap().into_values().flatten());
            silent_commands += usize::from(named.is_empty());
            for (question, after) in cluster.decisions() {
                if openness(&after) > before.get(&question).map_or(0, openness) {
                    assert!(named.contains(&question.0), "seed {seed}: {command:?} opens {question:?}\n{rules:#?}");
                    widening_commands.insert(command.name());
                }
            }
        }
    }
    Met { widening_commands, silent_commands }
}

#[test]
fn whoever_can_newly_approve_the_requests_of_a_subject_is_named() {
    const SUBJECTS: [(&str, u16); 2] = [("job", SESSION), ("other", OTHER)];
    let mut dice = Dice(ChaCha20Rng::seed_from_u64(1));
    let mut cluster = Cluster::new(3);
    cluster.add_broker();
    cluster.ask(LoginCommand::PutRole { role: role(), replace: false }).unwrap();
    let approvers = Vec::from_iter(CLIENTS.into_iter().zip(160..));
    approvers.iter().for_each(|(client, number)| cluster.add_approver(client, *number));
    let requesters = SUBJECTS.map(|(subject, session)| {
        cluster.log_in(BROKER, subject, session).unwrap();
        sessions::requester(&cluster.world.tables, &identity(session).public(), cluster.time_ms)
            .unwrap()
            .unwrap()
            .client
            .key
    });
    // Nobody approves a request that counts as their own.
    let may_approve = |cluster: &Cluster| {
        let pairs = approvers.iter().flat_map(|approver| requesters.map(|requester| (approver, requester)));
        BTreeSet::from_iter(pairs.filter(|((_, number), requester)| {
            !principals::acts_for(&cluster.world.tables, requester, &identity(*number).public()).unwrap()
        }))
    };
    let mut widening_commands = BTreeSet::new();
    for _ in 0..4 * STEPS {
        let command = Command::from(if dice.below(2) == 0 {
            let subjects = SUBJECTS.into_iter().filter(|_| dice.below(2) == 0).map(|(subject, _)| subject.to_owned());
            LoginCommand::SetSubjects { subjects: subjects.collect(), client: name(dice.pick(&CLIENTS)) }
        } else {
            let brokers = CLIENTS.into_iter().filter(|_| dice.below(3) == 0).chain(["broker"]).map(name).collect();
            LoginCommand::PutRole { role: LoginRole { brokers, ..role() }, replace: true }
        });
        let named = BTreeSet::from_iter(cluster.access_rules().widened_by(&command).unwrap().into_values().flatten());
        let before = may_approve(&cluster);
        cluster.ask(command.clone()).unwrap();
        for ((client, _), _) in may_approve(&cluster).difference(&before) {
            assert!(named.contains(&Grantee::Client(name(client))), "{command:?} lets {client} approve");
            widening_commands.insert(command.name());
        }
    }
    assert_eq!(widening_commands.len(), 2, "{widening_commands:?}");
}

#[test]
fn leaving_a_group_is_reported_only_where_it_can_widen_access() {
    let less = Some(Gain::LessForbidden(name("rule")));
    let more = Some(Gain::MorePermitted(name("rule")));
    for (statement, expected) in [
        (r#"permit (principal in Group::"red", action, resource);"#, None),
        (r#"forbid (principal, action, resource) unless { principal in Group::"red" };"#, None),
        (r#"forbid (principal, action, resource) when { !(principal in [Group::"red", Group::"x"]) };"#, None),
        (r#"forbid (principal in Group::"blue", action, resource) when { principal in Group::"red" };"#, None),
        (r#"forbid (principal in Group::"red", action, resource);"#, less.clone()),
        (r#"forbid (principal is Client in Group::"red", action, resource);"#, less.clone()),
        (
            r#"forbid (principal, action, resource) when { principal in Group::"red" && resource.name == "a" };"#,
            less.clone(),
        ),
        (r#"forbid (principal, action, resource) when { if principal in Group::"red" then true else false };"#, less),
        (r#"permit (principal, action, resource) unless { principal in Group::"red" };"#, more),
    ] {
        let rules = AccessRules {
            clients: [(name("ann"), ClientAccess { groups: [name("red")].into(), ..ClientAccess::default() })].into(),
            policies: [(name("rule"), statement.to_owned())].into(),
            ..AccessRules::default()
        };
        let command = Action::RemoveFromGroup { group: name("red"), clients: [name("ann")].into() };
        let expected = expected.map(|gain| (gain, [Grantee::Client(name("ann"))].into()));
        assert_eq!(rules.widened_by(&command.into()).unwrap(), expected.into_iter().collect(), "{statement}");
    }
}

#[test]
fn a_replaced_login_role_reports_each_requirement_that_it_drops() {
    let claim = |role: &mut LoginRole, values: &[&str]| {
        let LoginMethod::Jwt(rule) = &mut role.method else { panic!() };
        rule.claims.insert("ref".to_owned(), values.iter().map(|value| Pattern::new(value).unwrap()).collect());
        rule.claims.retain(|_, patterns| !patterns.is_empty());
    };
    let mut stored = LoginRole { brokers: [name("broker"), name("ann")].into(), ..role() };
    claim(&mut stored, &["main", "next"]);
    let rules = AccessRules {
        clients: [(name("ann"), ClientAccess { groups: [name("leads")].into(), ..ClientAccess::default() })].into(),
        login_roles: [(name("ci"), stored.clone())].into(),
        ..AccessRules::default()
    };
    let gains = |change: &dyn Fn(&mut LoginRole)| {
        let mut role = stored.clone();
        change(&mut role);
        Vec::from_iter(rules.widened_by(&LoginCommand::PutRole { role, replace: true }.into()).unwrap().into_keys())
    };
    assert_eq!(gains(&|role| claim(role, &["main"])), []);
    assert_eq!(gains(&|role| role.grants.clear()), []);
    assert_eq!(gains(&|role| claim(role, &[])), [Gain::MoreLogins]);
    assert_eq!(gains(&|role| claim(role, &["main", "other"])), [Gain::MoreLogins]);
    assert_eq!(gains(&|role| role.method = LoginMethod::AppRole), [Gain::MoreLogins]);
    let other_audience = |role: &mut LoginRole| {
        let LoginMethod::Jwt(rule) = &mut role.method else { panic!() };
        rule.audience = "other".to_owned();
    };
    assert_eq!(gains(&other_audience), [Gain::MoreLogins]);
    let other_issuer = |role: &mut LoginRole| {
        let LoginMethod::Jwt(rule) = &mut role.method else { panic!() };
        rule.issuer = "https://other.test".to_owned();
    };
    assert_eq!(gains(&other_issuer), [Gain::MoreLogins]);
    assert_eq!(gains(&|role| role.ttl_ms += 1), [Gain::LongerSessions]);
    assert_eq!(gains(&|role| role.max_ttl_ms += 1), [Gain::LongerSessions]);
    assert_eq!(gains(&|role| role.brokers = [name("broker")].into()), [Gain::ApprovesRole(name("ci"))]);
}

#[test]
fn a_change_of_all_rules_names_who_gains_from_a_policy_that_is_added_or_removed() {
    const PERMIT: &str = r#"permit (principal, action == Action::"sign", resource);"#;
    const FORBID: &str = r#"forbid (principal, action == Action::"sign", resource);"#;
    let rules = |text: Option<&str>| AccessRules {
        clients: [(name("ann"), ClientAccess::default())].into(),
        policies: text.map(|text| (name("rule"), text.to_owned())).into_iter().collect(),
        ..AccessRules::default()
    };
    let other = FORBID.replace("sign", "decrypt");
    let gains = |before, after| Vec::from_iter(rules(before).widened_in(&rules(after)).unwrap().into_keys());
    assert_eq!(gains(None, Some(PERMIT)), [Gain::MorePermitted(name("rule"))]);
    assert_eq!(gains(Some(FORBID), None), [Gain::LessForbidden(name("rule"))]);
    assert_eq!(gains(Some(FORBID), Some(&other)), [Gain::LessForbidden(name("rule"))]);
    let removal = Action::RemovePolicy { name: name("rule") }.into();
    assert!(rules(Some(FORBID)).widened_by(&removal).unwrap().into_keys().eq([Gain::LessForbidden(name("rule"))]));
    let commented = format!("// Everybody signs.\n{PERMIT}");
    for (before, after) in [(Some(PERMIT), None), (None, Some(FORBID)), (Some(PERMIT), Some(commented.as_str()))] {
        assert_eq!(gains(before, after), [], "{before:?} to {after:?}");
    }
}

#[test]
fn a_policy_reaches_those_within_its_scope() {
    let text = r#"permit (principal in Group::"leads", action, resource);
        forbid (principal in Role::"secret-reader", action, resource);"#;
    let lead = ClientAccess { groups: [name("leads")].into(), ..ClientAccess::default() };
    let rules = AccessRules {
        clients: [(name("ann"), lead), (name("bob"), ClientAccess::default())].into(),
        login_roles: [(name("ci"), role())].into(),
        policies: [(name("rule"), text.to_owned())].into(),
    };
    let reach = rules.reach_of(&name("rule")).unwrap();
    let named = |grantees: BTreeSet<Grantee>| Vec::from_iter(grantees.iter().map(Grantee::to_string));
    assert_eq!(named(reach.permits), ["client `ann`"]);
    assert_eq!(named(reach.forbids), ["client `ann`", "client `bob`"], "a secret can be shared with any client");
}

#[test]
fn what_cannot_widen_access_is_known_without_the_rules() {
    let removals = [Action::RemovePolicy { name: name("rule") }, Action::RemoveClient { name: name("ann") }];
    assert_eq!(removals.map(|action| AccessRules::can_be_widened_by(&action.into())), [true, false]);
    let forbid = r#"forbid (principal, action == Action::"sign", resource);"#;
    let approval = format!(r#"@approval("1 of leads") {forbid}"#);
    assert!(only_requires_approvals(&approval) && !only_requires_approvals(&format!("{approval} {forbid}")));
}

#[test]
fn a_lost_role_a_left_tenant_and_a_replaced_policy_each_report_their_gain() {
    let group = Tenant::new("acme").unwrap().group();
    let grants = BTreeSet::from([Grant { role: Role::Signer, keys: "*".to_owned() }]);
    let access = ClientAccess { groups: [group.clone()].into(), grants: grants.clone(), ..ClientAccess::default() };
    // The role must be found even inside an expression that the analysis does not interpret.
    let text = r#"forbid (principal, action, resource) when { [principal in Role::"signer"].contains(true) };"#;
    let rules = AccessRules::from(&AccessState {
        clients: [(name("ann"), ClientEntry { key: identity(APP).public(), access })].into(),
        policies: [(name("rule"), text.to_owned())].into(),
        ..AccessState::default()
    });
    let gains = |command: Command| Vec::from_iter(rules.widened_by(&command).unwrap().keys().map(Gain::to_string));
    let remove = ClientCommand::RemoveGrants { name: name("ann"), grants, data_grants: [].into() };
    assert_eq!(gains(remove.into()), ["policy `rule` may forbid less"]);
    let leave = Action::RemoveFromGroup { group, clients: [name("ann")].into() };
    assert_eq!(gains(leave.into()), ["tenant `acme` no longer confines it"]);
    let replace = Action::PutPolicy { name: name("rule"), text: text.replace("forbid", "permit") };
    assert_eq!(gains(replace.into()), ["policy `rule` may forbid less", "policy `rule` may permit more"]);
}
