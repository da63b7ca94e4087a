//! Login roles and sessions: what ends a session, what it may do, and what a restore keeps.

use super::*;
use crate::api::backup::saved::{Provenance, SavedState};
use crate::base::limits;
use crate::command::request::{
    Grant, LoginCommand, LoginMethod, LoginRole, NewSession, Planned, Role, SessionCommand, SessionKey,
    SessionSelector, TenantCommand, TimeCommand, TokenRule, VerifiedRequest,
};
use crate::holder::release::{Revisions, Touched};
use crate::model::payload::Pattern;
use crate::model::tenant::Tenant;
use crate::state::access::proposals::ProposalRecord;
use crate::state::access::signing::{Clocks, Standing};
use crate::state::backup::increment::{Increment, Secrets};
use crate::state::login_roles::LoginRoleRecord;
use crate::state::{login_roles, principals, sessions};
use ErrorCode::{AlreadyExists, InvalidArgument, PermissionDenied, UnknownClient, WrongState};

pub(super) const BROKER: u16 = 120;
const ALICE: u16 = 121;
pub(super) const SESSION: u16 = 130;
const CHILD: u16 = 131;
pub(super) const OTHER: u16 = 132;

pub(super) fn role() -> LoginRole {
    let mut rule = TokenRule::new("https://issuer.test".to_owned(), "symbolon".to_owned());
    rule.claims.insert("sub".to_owned(), [Pattern::new("*").unwrap()].into());
    let grants = [Role::Signer, Role::KeyAdmin].map(|role| Grant { role, keys: "*".to_owned() }).into();
    LoginRole { brokers: [name("broker")].into(), grants, ..LoginRole::new(name("ci"), LoginMethod::Jwt(rule)) }
}

fn replace(change: impl FnOnce(&mut LoginRole)) -> Command {
    let mut role = role();
    change(&mut role);
    LoginCommand::PutRole { role, replace: true }.into()
}

pub(super) fn child(number: u16) -> SessionCommand {
    SessionCommand::OpenChild {
        identity: SessionKey::of(&identity(number)),
        ttl_ms: 48 * HOUR_MS,
        max_ttl_ms: 48 * HOUR_MS,
    }
}

impl Cluster {
    /// With the signing key `release`, and a session of the subject `job` under the role `ci`.
    pub(super) fn with_session() -> (Self, KeyId) {
        let mut cluster = Self::with_custodians();
        let key = cluster.create("release", false);
        cluster.add_broker();
        cluster.ask(replace(|_| ())).unwrap();
        cluster.log_in(BROKER, "job", SESSION).unwrap();
        (cluster, key)
    }

    pub(super) fn add_broker(&mut self) {
        self.ask(LoginCommand::AddBroker { name: name("broker"), key: identity(BROKER).public() }).unwrap();
    }

    pub(super) fn log_in(&mut self, by: u16, subject: &str, session: u16) -> Result<(), Refusal> {
        self.log_in_all(by, &[(subject, session)])
    }

    fn log_in_all(&mut self, by: u16, logins: &[(&str, u16)]) -> Result<(), Refusal> {
        let checked = login_roles::record(&self.world.tables, &name("ci")).unwrap().unwrap().requirements();
        let sessions =
            logins.iter().map(|(subject, key)| NewSession::new(subject, SessionKey::of(&identity(*key)))).collect();
        self.ask_about(by, None, SessionCommand::Open { role: name("ci"), checked, sessions }).map(drop)
    }

    pub(super) fn is_valid(&self, session: u16) -> bool {
        sessions::requester(&self.world.tables, &identity(session).public(), self.time_ms).unwrap().is_some()
    }

    pub(super) fn signing(&mut self, by: u16, key: KeyId) -> VerifiedRequest {
        let body = RequestBody::for_test(self.id(), identity(by).public(), self.time_ms, Action::Sign);
        VerifiedRequest::for_test(RequestBody { key: Some(key), ..body })
    }

    /// A holder's decision.
    pub(super) fn signs(&mut self, by: u16, key: KeyId) -> Result<(), ErrorCode> {
        let request = self.signing(by, key);
        let clocks = Clocks { now_ms: self.time_ms, state_ms: self.time_ms };
        let standing = Standing::of(&self.world.tables, &request).unwrap();
        standing.and_then(|standing| standing.allows(clocks, &request).map(drop)).map_err(|refusal| refusal.code)
    }

    pub(super) fn add_approver(&mut self, client: &str, number: u16) {
        let grant = Grant { role: Role::Auditor, keys: "*".to_owned() };
        self.ask(Action::AddClient { name: name(client), key: identity(number).public(), grant }).unwrap();
        self.ask(Action::AddToGroup { group: name("leads"), clients: [name(client)].into() }).unwrap();
    }
}

#[test]
fn a_session_has_its_roles_rights_and_a_broker_has_none() {
    let (mut cluster, key) = Cluster::with_session();
    assert_eq!(
        [SESSION, BROKER, OTHER].map(|by| cluster.signs(by, key)),
        [Ok(()), Err(PermissionDenied), Err(UnknownClient)]
    );
    assert_eq!([ROOT, SESSION].map(|by| code(cluster.log_in(by, "job", OTHER))), [PermissionDenied; 2]);
    cluster.ask_about(BROKER, None, child(CHILD)).unwrap();
    assert_eq!(code(cluster.log_in(CHILD, "job", OTHER)), PermissionDenied);
    assert_eq!([SESSION, ROOT].map(|taken| code(cluster.log_in(BROKER, "job", taken))), [AlreadyExists; 2]);

    let checked = Digest::from_bytes([1; 32]);
    let identity = SessionKey::of(&identity(OTHER));
    let misled = SessionCommand::Open { role: name("ci"), checked, sessions: vec![NewSession::new("job", identity)] };
    assert_eq!(code(cluster.ask_about(BROKER, None, misled)), WrongState);

    cluster.ask(replace(|role| role.grants.clear())).unwrap();
    assert_eq!(cluster.signs(SESSION, key), Err(PermissionDenied));
    let steward = replace(|role| role.grants.extend([Grant { role: Role::Operator, keys: "*".to_owned() }]));
    assert_eq!(code(cluster.ask(steward)), InvalidArgument);
}

#[test]
fn every_withdrawal_ends_a_session_and_its_children_for_good() {
    let revoke = |selector| Command::from(SessionCommand::Revoke(selector));
    let narrower = |role: &mut LoginRole| {
        let LoginMethod::Jwt(rule) = &mut role.method else { panic!() };
        rule.claims.insert("ref".to_owned(), [Pattern::new("main").unwrap()].into());
    };
    for (by, withdrawal) in [
        (SESSION, SessionCommand::End.into()),
        (ROOT, revoke(SessionSelector::One(identity(SESSION).public()))),
        (ROOT, revoke(SessionSelector::Subject(name("ci"), "job".to_owned()))),
        (ROOT, revoke(SessionSelector::Role(name("ci")))),
        (ROOT, LoginCommand::RemoveRole(name("ci")).into()),
        (ROOT, Action::RemoveClient { name: name("broker") }.into()),
        (ROOT, replace(|role| role.brokers = [name("root")].into())),
        (ROOT, replace(narrower)),
    ] {
        let (mut cluster, key) = Cluster::with_session();
        cluster.ask_about(SESSION, None, child(CHILD)).unwrap();
        let revisions = Revisions::default();
        let before = cluster.world.tables.clone();
        let (_, outcome) = cluster.ask_about(by, None, withdrawal.clone()).unwrap();
        assert!(outcome.needs_barrier(&withdrawal), "{withdrawal:?}");
        revisions.change(&cluster.touched_since(&before, &outcome), || ());
        assert!(revisions.of(Some(key)) + revisions.of_sessions() > 0, "holders keep what they cached: {withdrawal:?}");

        let _ = cluster.ask(LoginCommand::AddBroker { name: name("broker"), key: identity(BROKER).public() });
        cluster.ask(replace(|_| ())).unwrap();
        assert_eq!([SESSION, CHILD].map(|by| cluster.signs(by, key)), [Err(UnknownClient); 2], "{withdrawal:?}");
        cluster.log_in(BROKER, "job", OTHER).unwrap();
        assert_eq!(cluster.signs(OTHER, key), Ok(()), "{withdrawal:?}");
    }
}

#[test]
fn a_session_that_a_shorter_lifetime_has_ended_stays_ended() {
    // Also when the lifetime was shortened before the upgrade.
    for (shortened_at, lengthened_at, revives) in [(4, 4, false), (3, 4, false), (3, 3, true)] {
        let (mut cluster, key) = Cluster::with_session();
        cluster.ask_about(SESSION, None, child(CHILD)).unwrap();
        cluster.wait(HOUR_MS / 2);
        cluster.log_in(BROKER, "later", OTHER).unwrap();
        cluster.set_state_version(shortened_at);
        cluster
            .ask(replace(|role| {
                role.ttl_ms = HOUR_MS / 4;
                role.max_ttl_ms = HOUR_MS / 4;
            }))
            .unwrap();
        assert_eq!([SESSION, CHILD, OTHER].map(|session| cluster.is_valid(session)), [false, false, true]);

        cluster.set_state_version(lengthened_at);
        cluster.ask(replace(|_| ())).unwrap();
        assert_eq!([SESSION, CHILD].map(|by| cluster.signs(by, key).is_ok()), [revives; 2]);
        cluster.ask_about(OTHER, None, SessionCommand::Renew(HOUR_MS)).unwrap();
        cluster.wait(HOUR_MS / 4);
        assert_eq!(cluster.is_valid(OTHER), revives);
    }
}

#[test]
fn a_role_without_a_broker_is_counted_until_it_is_assigned_one() {
    let (mut cluster, key) = Cluster::with_session();
    let without_broker = |cluster: &Cluster| login_roles::count_without_broker(&cluster.world.tables).unwrap();
    let assign = LoginCommand::AssignBroker { role: name("ci"), client: name("broker") };
    assert_eq!((without_broker(&cluster), code(cluster.ask(assign.clone()))), (0, AlreadyExists));
    cluster.ask(Action::RemoveClient { name: name("broker") }).unwrap();
    assert_eq!(code(cluster.ask(assign.clone())), ErrorCode::NotFound);
    cluster.add_broker();
    assert_eq!(without_broker(&cluster), 1);

    assert_eq!([BROKER, SESSION].map(|by| cluster.ask_about(by, None, assign.clone()).is_ok()), [false; 2]);
    cluster.ask(assign).unwrap();
    assert_eq!(login_roles::record(&cluster.world.tables, &name("ci")).unwrap().unwrap().role, role());
    cluster.log_in(BROKER, "job", OTHER).unwrap();
    assert_eq!([SESSION, OTHER].map(|by| cluster.signs(by, key)), [Err(UnknownClient), Ok(())]);
    assert_eq!(without_broker(&cluster), 0);
}

#[test]
fn a_proposal_to_admit_somebody_ends_with_its_login_role_or_its_client() {
    let remove_app = Command::from(Action::RemoveClient { name: name("app") });
    let remove_role = Command::from(LoginCommand::RemoveRole(name("ci")));
    let assign = Command::from(LoginCommand::AssignBroker { role: name("ci"), client: name("app") });
    let key = identity(OTHER).public();
    let tenant = Tenant::new("acme").unwrap();
    let join = TenantCommand::AddClient { name: name("app"), key, tenant: tenant.clone() };
    for (proposed, change, expires) in [
        (&assign, &remove_role, true),
        (&assign, &remove_app, true),
        (&join.into(), &remove_app, true),
        (&Action::AddToGroup { group: name("ops"), clients: [name("app")].into() }.into(), &remove_app, true),
        (&replace(|role| role.brokers.extend([name("app")])), &remove_app, true),
        (&assign, &Action::RemoveClient { name: name("broker") }.into(), false),
    ] {
        let (mut cluster, _) = Cluster::with_session();
        cluster.ask(TenantCommand::Add(tenant.clone())).unwrap();
        cluster.ask(LoginCommand::AddBroker { name: name("app"), key }).unwrap();
        cluster.add_approver("alice", ALICE);
        let actions = r#"[Action::"add client", Action::"add to group"]"#;
        cluster
            .policy("dual", &format!(r#"@approval("1 of leads") forbid (principal, action in {actions}, resource);"#));
        let (proposal, _) = cluster.ask(proposed.clone()).unwrap();
        cluster.ask(change.clone()).unwrap();
        let record: ProposalRecord = read(&cluster.world.tables, &schema::proposal(&proposal)).unwrap().unwrap();
        assert_eq!(record.expires_ms <= cluster.time_ms, expires);
        let approved = cluster.ask_about(ALICE, None, Action::Approve { proposal });
        let expected = expires.then_some(WrongState);
        assert_eq!(approved.err().map(|refusal| refusal.code), expected, "{proposed:?} after {change:?}");
    }
}

#[test]
fn revoking_a_session_ends_its_proposals_and_those_of_its_children() {
    let one = |number| SessionSelector::One(identity(number).public());
    let subject = |subject: &str| SessionSelector::Subject(name("ci"), subject.to_owned());
    for (proposer, revoked, expires) in [
        (SESSION, one(SESSION), true),
        (CHILD, one(SESSION), true),
        (CHILD, subject("job"), true),
        (CHILD, SessionSelector::Role(name("ci")), true),
        (SESSION, one(CHILD), false),
        (SESSION, one(OTHER), false),
        (SESSION, subject("other"), false),
    ] {
        let (mut cluster, key) = Cluster::with_session();
        cluster.log_in(BROKER, "other", OTHER).unwrap();
        cluster.ask_about(SESSION, None, child(CHILD)).unwrap();
        cluster.add_approver("alice", ALICE);
        cluster
            .policy("two", r#"@approval("1 of leads") forbid (principal, action == Action::"suspend key", resource);"#);
        let (proposal, _) = cluster.ask_about(proposer, Some(key), Action::SuspendKey).unwrap();
        cluster.ask(SessionCommand::Revoke(revoked.clone())).unwrap();
        let approved = cluster.ask_about(ALICE, None, Action::Approve { proposal });
        assert_eq!(approved.err().map(|refusal| refusal.code), expires.then_some(WrongState), "{revoked:?}");
    }
}

#[test]
fn a_session_justifies_and_withdraws_its_own_proposal_and_nobody_justifies_it_in_its_name() {
    let (mut cluster, key) = Cluster::with_session();
    cluster.log_in(BROKER, "other", OTHER).unwrap();
    cluster.add_approver("alice", ALICE);
    cluster.policy("two", r#"@approval("1 of leads") forbid (principal, action == Action::"suspend key", resource);"#);
    let (proposal, _) = cluster.ask_about(SESSION, Some(key), Action::SuspendKey).unwrap();
    let justify = crate::command::request::approval::ApprovalCommand::Justify { proposal, text: "mine".to_owned() };
    for other in [BROKER, OTHER] {
        assert_eq!(cluster.ask_about(other, None, justify.clone()).unwrap_err().code, PermissionDenied);
    }
    assert_eq!(cluster.ask_about(OTHER, None, Action::Withdraw { proposal }).unwrap_err().code, PermissionDenied);
    cluster.ask_about(SESSION, None, justify).unwrap();
    assert_eq!(
        cluster.ask_about(SESSION, None, Action::Withdraw { proposal }).unwrap().1,
        Outcome::Dropped { proposal }
    );
}

#[test]
fn a_removed_clients_identity_becomes_no_session() {
    let (mut cluster, _) = Cluster::with_session();
    cluster.add_approver("alice", ALICE);
    cluster.ask(Action::RemoveClient { name: name("alice") }).unwrap();
    assert_eq!(cluster.ask_about(SESSION, None, child(ALICE)).unwrap_err().code, AlreadyExists);
}

#[test]
fn assigning_a_broker_needs_the_approvals_of_the_roles_groups() {
    let (mut cluster, _) = Cluster::with_session();
    cluster.ask(replace(|role| role.groups = [name("deployers")].into())).unwrap();
    cluster.add_approver("alice", ALICE);
    cluster
        .policy("groups", r#"@approval("1 of leads") forbid (principal, action == Action::"add to group", resource);"#);
    let (_, outcome) = cluster.ask(LoginCommand::AssignBroker { role: name("ci"), client: name("alice") }).unwrap();
    assert!(matches!(outcome, Outcome::Waiting { .. }), "{outcome:?}");
}

#[test]
fn a_role_that_joins_a_tenant_ends_its_sessions_and_stays_confined() {
    let (mut cluster, _) = Cluster::with_session();
    cluster.ask(TenantCommand::Add(Tenant::new("acme").unwrap())).unwrap();
    let join = replace(|role| role.tenant = Tenant::new("acme").ok());
    assert!(cluster.ask(join.clone()).unwrap().1.needs_barrier(&join));
    assert!(!cluster.is_valid(SESSION));
    assert_eq!(code(cluster.ask(replace(|_| ()))), InvalidArgument);
}

impl Cluster {
    pub(super) fn touched_since(&self, before: &BTreeMap<Vec<u8>, Vec<u8>>, outcome: &Outcome) -> Touched {
        let rows =
            before.keys().chain(self.world.tables.keys()).filter(|row| before.get(*row) != self.world.tables.get(*row));
        Touched::by(outcome, &rows.map(|row| (row.clone(), None)).collect())
    }
}

#[test]
fn logins_and_logouts_leave_the_cached_permissions_of_clients_alone() {
    let (mut cluster, key) = Cluster::with_session();
    let revisions = Revisions::default();
    let before = cluster.world.tables.clone();
    cluster.log_in(BROKER, "other", OTHER).unwrap();
    cluster.ask_about(OTHER, None, SessionCommand::Renew(2 * HOUR_MS)).unwrap();
    cluster.ask_about(SESSION, None, SessionCommand::End).unwrap();
    let (_, outcome) = cluster.ask(SessionCommand::Revoke(SessionSelector::Role(name("ci")))).unwrap();
    revisions.change(&cluster.touched_since(&before, &outcome), || ());
    assert_eq!(revisions.of(Some(key)), 0);
}

#[test]
fn a_session_expires_at_the_holder_and_then_leaves_the_tables() {
    let (mut cluster, key) = Cluster::with_session();
    cluster.ask_about(SESSION, None, child(CHILD)).unwrap();
    // State time lags, and a holder keeps what it has looked up.
    for by in [SESSION, CHILD] {
        let state_ms = cluster.time_ms;
        let standing = cluster.signing(by, key);
        let standing = Standing::of(&cluster.world.tables, &standing).unwrap().unwrap();
        for (now_ms, is_allowed) in [(state_ms + HOUR_MS - 1, true), (state_ms + HOUR_MS, false)] {
            cluster.time_ms = now_ms;
            assert_eq!(standing.allows(Clocks { now_ms, state_ms }, &cluster.signing(by, key)).is_ok(), is_allowed);
        }
        cluster.time_ms = state_ms;
    }

    cluster.ask_about(SESSION, None, SessionCommand::Renew(limits::SESSION_MS)).unwrap();
    cluster.wait(24 * HOUR_MS - 1);
    assert!(cluster.is_valid(SESSION) && cluster.is_valid(CHILD));
    cluster.wait(1);
    assert!(!cluster.is_valid(SESSION) && !cluster.is_valid(CHILD));
    assert_eq!(code(cluster.ask_about(SESSION, None, SessionCommand::Renew(HOUR_MS))), UnknownClient);

    cluster.wait(24 * HOUR_MS);
    assert_eq!([schema::SESSIONS, schema::PRINCIPALS].map(|table| cluster.rows(table).len()), [0, 0]);
    assert_eq!(principals::label_of(&cluster.world.tables, &identity(SESSION).public()).unwrap(), "ci:job");
    cluster.wait(limits::ENDED_SESSION_MS);
    let tables = [schema::ENDED_SESSIONS, schema::SESSION_EXPIRIES, schema::SESSION_COUNTS];
    assert_eq!(tables.map(|table| cluster.rows(table).len()), [0; 3]);
}

#[test]
fn a_shorter_longest_lifetime_and_a_corrected_clock_end_sessions() {
    let (mut cluster, _) = Cluster::with_session();
    cluster.wait(HOUR_MS / 2);
    cluster
        .ask(replace(|role| {
            role.ttl_ms = 60_000;
            role.max_ttl_ms = 60_000;
        }))
        .unwrap();
    assert!(!cluster.is_valid(SESSION));

    cluster.log_in(BROKER, "job", OTHER).unwrap();
    let state_ms = std::mem::replace(&mut cluster.time_ms, 2_000);
    cluster.ask(Command::Time(TimeCommand::Set { time_ms: 2_000, state_ms, sequence: 0 })).unwrap();
    assert!(!cluster.is_valid(OTHER));
}

#[test]
fn only_policies_that_name_its_groups_permit_a_login_and_every_forbid_binds_it() {
    let (mut cluster, key) = Cluster::with_session();
    let with_groups = |role: &mut LoginRole| role.groups = [name("builders")].into();
    cluster.ask(replace(|role| (role.grants.clear(), with_groups(role)).1)).unwrap();
    for (principal, is_permitted) in [
        ("principal", false),
        ("principal is Client", false),
        (r#"principal == Client::"symbolon/login/ci""#, false),
        (r#"principal in Group::"builders""#, true),
        (r#"principal in Group::"symbolon/login/ci""#, true),
    ] {
        cluster.policy("open", &format!(r#"permit ({principal}, action == Action::"sign", resource);"#));
        assert_eq!(cluster.signs(SESSION, key).is_ok(), is_permitted, "{principal}");
    }
    cluster.policy(
        "closed",
        r#"forbid (principal is Client, action == Action::"sign", resource) unless { principal.name == "job" };"#,
    );
    assert_eq!(cluster.signs(SESSION, key), Err(PermissionDenied));
}

#[test]
fn no_session_changes_access_whatever_policies_and_its_parent_may_do() {
    let (mut cluster, key) = Cluster::with_session();
    let data = cluster.create_for_data("data", false);
    cluster.put("db", data, 1);
    cluster.policy("all", r#"permit (principal in Group::"symbolon/sessions", action, resource);"#);
    cluster.ask(child(CHILD)).unwrap();
    let grant = DataGrant { role: DataRole::Decrypter, pattern: "*".to_owned() };
    let changes: [Command; 7] = [
        GrantCommand::Add { name: name("new"), key: identity(OTHER).public(), grant }.into(),
        Action::RemovePolicy { name: name("all") }.into(),
        replace(|_| ()),
        SessionCommand::Revoke(SessionSelector::Role(name("ci"))).into(),
        SecretCommand::Share { path: path("db"), client: name("broker"), until_ms: HOUR_MS }.into(),
        BackupCommand::CancelCustodians.into(),
        RestoreCommand::Finish.into(),
    ];
    for by in [SESSION, CHILD] {
        assert_eq!(cluster.signs(by, key), Ok(()));
        for change in &changes {
            assert_eq!(code(cluster.ask_about(by, None, change.clone())), PermissionDenied, "{change:?}");
        }
    }
}

#[test]
fn the_child_of_a_client_follows_that_clients_rights() {
    let (mut cluster, key) = Cluster::with_session();
    let grant = Grant { role: Role::Signer, keys: "release".to_owned() };
    let add = Action::AddClient { name: name("alice"), key: identity(ALICE).public(), grant };
    cluster.ask(add.clone()).unwrap();
    cluster.ask_about(ALICE, None, child(CHILD)).unwrap();
    assert_eq!(cluster.signs(CHILD, key), Ok(()));
    assert_eq!(code(cluster.ask_about(CHILD, Some(key), Action::SuspendKey)), PermissionDenied);
    cluster.policy("not-alice", r#"forbid (principal == Client::"alice", action == Action::"sign", resource);"#);
    assert_eq!(cluster.signs(CHILD, key), Err(PermissionDenied));

    cluster.ask(Action::RemoveClient { name: name("alice") }).unwrap();
    cluster.wait(1);
    cluster.ask(add).unwrap();
    assert!(!cluster.is_valid(CHILD));
}

#[test]
fn sessions_of_one_principal_share_a_rate_and_have_a_bounded_depth() {
    let (mut cluster, key) = Cluster::with_session();
    (SESSION..SESSION + 4).for_each(|parent| drop(cluster.ask_about(parent, None, child(parent + 1)).unwrap()));
    assert_eq!(code(cluster.ask_about(SESSION + 4, None, child(140))), InvalidArgument);
    cluster.log_in(BROKER, "job", 141).unwrap();
    cluster.log_in(BROKER, "other", 142).unwrap();
    cluster.ask(child(143)).unwrap();
    let [first, nested, second, other, roots] = [SESSION, SESSION + 4, 141, 142, 143].map(|by| {
        let request = cluster.signing(by, key);
        Standing::of(&cluster.world.tables, &request).unwrap().unwrap().payer().unwrap()
    });
    assert!(first == nested && first == second && first != other && roots == identity(ROOT).public());
}

#[test]
fn a_request_outlives_its_session_and_nobody_behind_it_can_approve() {
    let (mut cluster, key) = Cluster::with_session();
    cluster.ask(replace(|role| role.groups = [name("leads")].into())).unwrap();
    [("alice", ALICE), ("bob", APP), ("broker", BROKER)]
        .into_iter()
        .for_each(|(client, number)| cluster.add_approver(client, number));
    cluster.ask(LoginCommand::SetSubjects { client: name("alice"), subjects: ["job".to_owned()].into() }).unwrap();
    cluster.policy("two", r#"@approval("1 of leads") forbid (principal, action == Action::"suspend key", resource);"#);
    let (proposal, _) = cluster.ask_about(SESSION, Some(key), Action::SuspendKey).unwrap();
    cluster.log_in(BROKER, "other", OTHER).unwrap();
    cluster.ask_about(APP, None, child(CHILD)).unwrap();
    for by in [SESSION, OTHER, CHILD, ALICE, BROKER] {
        assert_eq!(code(cluster.ask_about(by, None, Action::Approve { proposal })), PermissionDenied, "{by}");
    }
    cluster.wait(2 * HOUR_MS);
    assert!(!cluster.is_valid(SESSION));

    // It is authorised again, against the role.
    cluster.ask(replace(|role| role.grants.clear())).unwrap();
    assert_eq!(code(cluster.ask_about(APP, None, Action::Approve { proposal })), PermissionDenied);
    cluster.ask(replace(|_| ())).unwrap();
    cluster.ask_about(APP, None, Action::Approve { proposal }).unwrap();
    assert_eq!(cluster.version(&key).state, KeyState::Suspended);
}

#[test]
fn a_client_does_not_approve_what_its_child_asked_for() {
    let (mut cluster, key) = Cluster::with_session();
    cluster.ask(Action::AddToGroup { group: name("leads"), clients: [name("root")].into() }).unwrap();
    cluster.add_approver("alice", ALICE);
    cluster.policy("two", r#"@approval("1 of leads") forbid (principal, action == Action::"suspend key", resource);"#);
    cluster.ask(child(CHILD)).unwrap();
    let (proposal, _) = cluster.ask_about(CHILD, Some(key), Action::SuspendKey).unwrap();
    assert_eq!(code(cluster.ask(Action::Approve { proposal })), PermissionDenied);
    cluster.ask_about(ALICE, None, Action::Approve { proposal }).unwrap();
}

#[test]
fn one_request_opens_all_its_sessions_or_none() {
    let (mut cluster, _) = Cluster::with_session();
    assert_eq!(code(cluster.log_in_all(BROKER, &[("a", OTHER), ("b", OTHER)])), AlreadyExists);
    assert!(!cluster.is_valid(OTHER));
    assert_eq!(code(cluster.log_in_all(BROKER, &[])), InvalidArgument);
    cluster.log_in_all(BROKER, &[("a", OTHER), ("b", CHILD)]).unwrap();
    cluster.ask(SessionCommand::Revoke(SessionSelector::Subject(name("ci"), "a".to_owned()))).unwrap();
    assert_eq!([OTHER, CHILD].map(|session| cluster.is_valid(session)), [false, true]);
}

#[test]
fn an_entry_removes_more_expired_sessions_than_it_can_open() {
    let (mut cluster, _) = Cluster::with_session();
    let logins: Vec<_> = (140..).take(limits::LOGINS_PER_REQUEST).map(|session| ("job", session)).collect();
    cluster.log_in_all(BROKER, &logins).unwrap();
    cluster.wait(HOUR_MS);
    assert_eq!(cluster.rows(schema::SESSIONS), []);
}

#[test]
fn a_schedule_outlives_its_session_but_not_its_role() {
    for (keeps_role, expected) in [(true, KeyState::Suspended), (false, KeyState::Active)] {
        let (mut cluster, key) = Cluster::with_session();
        let at_ms = cluster.time_ms + 3 * HOUR_MS;
        cluster.ask_about(SESSION, Some(key), Action::ScheduleKey { at_ms, planned: Planned::Suspend }).unwrap();
        if !keeps_role {
            cluster.ask(LoginCommand::RemoveRole(name("ci"))).unwrap();
            cluster.ask(replace(|_| ())).unwrap();
        }
        cluster.wait(3 * HOUR_MS);
        let _ = cluster.order(Payload::Scheduled { key, number: 1 });
        assert_eq!(cluster.version(&key).state, expected);
    }
}

#[test]
fn a_later_history_keeps_a_changed_role_out_of_a_restore() {
    let (mut cluster, _) = Cluster::with_session();
    let origin = Origin::of(&cluster.world.tables).unwrap();
    let full = Increment::full(&cluster.world.tables, Secrets::All).unwrap();
    let mut saved = SavedState::of_increment(origin, full, Provenance::Folder).unwrap();
    assert_eq!(saved.supplement.tenancy.login_roles.len(), 1);
    let after = cluster.history.len() as u64;
    cluster.ask(LoginCommand::RemoveRole(name("ci"))).unwrap();
    saved.updater().replay(&cluster.history, after);
    assert!(saved.supplement.tenancy.login_roles.is_empty());
}

#[test]
fn a_child_gains_nothing_from_policies_about_sessions() {
    let (mut cluster, key) = Cluster::with_session();
    cluster.policy("all", r#"permit (principal in Group::"symbolon/sessions", action, resource);"#);
    cluster.ask_about(BROKER, None, child(CHILD)).unwrap();
    assert_eq!(cluster.signs(CHILD, key), Err(PermissionDenied));
}

#[test]
fn a_forbid_stops_a_broker_and_the_opening_of_children() {
    let (mut cluster, _) = Cluster::with_session();
    cluster.policy("quarantine", r#"forbid (principal == Client::"broker", action, resource);"#);
    assert_eq!(code(cluster.log_in(BROKER, "job", OTHER)), PermissionDenied);
    cluster.policy("no-children", r#"forbid (principal, action == Action::"open session", resource);"#);
    assert_eq!(code(cluster.ask_about(SESSION, None, child(CHILD))), PermissionDenied);
    cluster.ask_about(SESSION, None, SessionCommand::End).unwrap();
}

#[test]
fn a_session_cannot_claim_the_identity_of_another() {
    let (mut cluster, _) = Cluster::with_session();
    let identity = SessionKey { public: identity(ALICE).public(), ..SessionKey::of(&identity(OTHER)) };
    let open = SessionCommand::OpenChild { identity, ttl_ms: HOUR_MS, max_ttl_ms: HOUR_MS };
    assert_eq!(code(cluster.ask_about(SESSION, None, open)), InvalidArgument);
}

#[test]
fn revoked_sessions_make_room_for_new_ones() {
    let (mut cluster, _) = Cluster::with_session();
    cluster.ask_about(SESSION, None, child(CHILD)).unwrap();
    let count = schema::session_count(schema::SESSIONS, "ci");
    cluster.world.tables.insert(count, crate::base::wire::encode(&limits::SESSIONS_OF_ROLE));
    assert_eq!(code(cluster.log_in(BROKER, "other", OTHER)), ErrorCode::TooLarge);
    cluster.ask(SessionCommand::Revoke(SessionSelector::Subject(name("ci"), "job".to_owned()))).unwrap();
    cluster.log_in(BROKER, "other", OTHER).unwrap();
    assert_eq!(cluster.rows(schema::SESSIONS).len(), 1);
}

#[test]
fn a_secret_id_needs_the_right_to_add_to_its_roles_groups() {
    let (mut cluster, _) = Cluster::with_session();
    cluster
        .ask(replace(|role| {
            role.method = LoginMethod::AppRole;
            role.groups = [name("leads")].into();
        }))
        .unwrap();
    cluster.policy("closed", r#"forbid (principal, action == Action::"add to group", resource);"#);
    let hash = Some(Digest::from_bytes([1; 32]));
    let add = LoginCommand::SetSecretId { role: name("ci"), subject: "host".to_owned(), hash };
    assert_eq!(code(cluster.ask(add)), PermissionDenied);
}

#[test]
fn a_shorter_lifetime_ends_no_session_of_another_role_or_of_a_client() {
    let (mut cluster, _) = Cluster::with_session();
    cluster.ask(child(CHILD)).unwrap();
    for lifetime_ms in [HOUR_MS, 60_000, HOUR_MS] {
        let other = LoginRole { name: name("other"), ttl_ms: lifetime_ms, max_ttl_ms: lifetime_ms, ..role() };
        cluster.ask(LoginCommand::PutRole { role: other, replace: true }).unwrap();
    }
    cluster.wait(HOUR_MS / 2);
    assert!(cluster.is_valid(SESSION) && cluster.is_valid(CHILD));
}

#[test]
fn open_sessions_are_counted() {
    let (mut cluster, _) = Cluster::with_session();
    cluster.log_in(BROKER, "job", OTHER).unwrap();
    assert_eq!(read(&cluster.world.tables, &schema::session_count(schema::SESSIONS, "")).unwrap(), Some(2_u64));
}

#[test]
fn a_secret_id_is_unique_in_its_role_and_is_removed_once() {
    let (mut cluster, _) = Cluster::with_session();
    let set = |subject: &str, number: Option<u8>| LoginCommand::SetSecretId {
        role: name("ci"),
        subject: subject.to_owned(),
        hash: number.map(|number| Digest::from_bytes([number; 32])),
    };
    assert_eq!(code(cluster.ask(set("host", Some(1)))), WrongState);
    cluster.ask(replace(|role| role.method = LoginMethod::AppRole)).unwrap();
    cluster.ask(set("host", Some(1))).unwrap();
    assert_eq!(code(cluster.ask(set("other", Some(1)))), AlreadyExists);
    cluster.ask(set("other", Some(2))).unwrap();
    cluster.ask(set("host", None)).unwrap();
    assert_eq!(code(cluster.ask(set("host", None))), ErrorCode::NotFound);
    let record = login_roles::record(&cluster.world.tables, &name("ci")).unwrap().unwrap();
    assert!(record.secret_ids.keys().eq(["other"]));
}

#[test]
fn a_login_role_is_shown_to_its_brokers_and_to_those_who_list_clients() {
    let (mut cluster, _) = Cluster::with_session();
    cluster.ask(LoginCommand::AddBroker { name: name("stranger"), key: identity(OTHER).public() }).unwrap();
    for (by, is_shown) in [(ROOT, true), (BROKER, true), (OTHER, false)] {
        let shown = cluster.answer_to::<LoginRoleRecord>(by, LoginCommand::ShowRole(name("ci")));
        assert_eq!(shown.map(|record| record.role).ok(), is_shown.then(role), "{by}");
        let listed: Vec<LoginRoleRecord> =
            cluster.answer_to(by, LoginCommand::ListRoles { after: String::new() }).unwrap();
        assert_eq!(listed.len(), usize::from(is_shown), "{by}");
    }
}

#[test]
fn sessions_are_listed_by_their_role() {
    let (mut cluster, _) = Cluster::with_session();
    cluster.log_in(BROKER, "other", OTHER).unwrap();
    cluster.ask(child(CHILD)).unwrap();
    let mut count = |role: Option<&str>| {
        let list = SessionCommand::List { role: role.map(name), after: None };
        cluster.answer_to::<Vec<sessions::Session>>(ROOT, list).unwrap().len()
    };
    assert_eq!([None, Some("ci"), Some("none")].map(&mut count), [3, 2, 0]);
}

#[test]
fn the_principal_of_a_proposal_is_kept_until_that_has_expired() {
    let (mut cluster, key) = Cluster::with_session();
    cluster.add_approver("alice", ALICE);
    cluster.policy("two", r#"@approval("1 of leads") forbid (principal, action == Action::"suspend key", resource);"#);
    cluster.ask_about(SESSION, Some(key), Action::SuspendKey).unwrap();
    cluster.wait(limits::PROPOSAL_MS - 1);
    assert_eq!(cluster.rows(schema::PRINCIPALS).len(), 1);
    cluster.wait(1);
    assert_eq!(cluster.rows(schema::PRINCIPALS), []);
}

#[test]
fn a_corrected_clock_ends_no_session_that_was_opened_by_then() {
    let (mut cluster, _) = Cluster::with_session();
    let time_ms = cluster.time_ms;
    cluster.wait(HOUR_MS / 2);
    let state_ms = std::mem::replace(&mut cluster.time_ms, time_ms);
    cluster.ask(Command::Time(TimeCommand::Set { time_ms, state_ms, sequence: 0 })).unwrap();
    assert!(cluster.is_valid(SESSION));
}

#[test]
fn a_removed_client_passes_no_subjects_or_data_roles_to_a_later_one_of_its_name() {
    let (mut cluster, _) = Cluster::with_data();
    cluster.ask(LoginCommand::SetSubjects { client: name("app"), subjects: ["job".to_owned()].into() }).unwrap();
    let rows = [schema::subjects(&name("app")), schema::data_grants(&name("app"))];
    assert!(rows.iter().all(|row| cluster.world.tables.contains_key(row)));
    cluster.ask(Action::RemoveClient { name: name("app") }).unwrap();
    assert!(!rows.iter().any(|row| cluster.world.tables.contains_key(row)));
}

#[test]
fn a_holder_signs_on_the_terms_of_the_key() {
    let (mut cluster, _) = Cluster::with_session();
    for (called, two_rounds, max_staleness_ms) in [("quick", false, 2_000), ("careful", true, 500)] {
        cluster.wait(1);
        let policy = KeyPolicy { max_staleness_ms, two_rounds, ..KeyPolicy::default() };
        let key = cluster.create_with(called, None, policy).unwrap();
        let request = cluster.signing(SESSION, key);
        let standing = Standing::of(&cluster.world.tables, &request).unwrap().unwrap();
        assert_eq!(standing.two_rounds(), two_rounds);
        assert_eq!([standing.staleness_ms(), standing.committed_ms()], [max_staleness_ms.into(), cluster.time_ms]);
    }
}

#[test]
fn a_subject_that_has_only_a_proposal_left_has_no_session_to_revoke() {
    let (mut cluster, key) = Cluster::with_session();
    cluster.add_approver("alice", ALICE);
    cluster.policy("two", r#"@approval("1 of leads") forbid (principal, action == Action::"suspend key", resource);"#);
    cluster.ask_about(SESSION, Some(key), Action::SuspendKey).unwrap();
    cluster.ask_about(SESSION, None, SessionCommand::End).unwrap();
    let revoke = SessionCommand::Revoke(SessionSelector::Subject(name("ci"), "job".to_owned()));
    assert_eq!(code(cluster.ask(revoke)), ErrorCode::NotFound);
}

#[test]
fn a_login_is_listed_with_its_subject_and_the_child_of_a_client_with_none() {
    let (mut cluster, _) = Cluster::with_session();
    cluster.ask(child(CHILD)).unwrap();
    let listed: Vec<sessions::Session> = cluster.answer_to(ROOT, SessionCommand::ListAll(None)).unwrap();
    let subjects = BTreeMap::from_iter(listed.iter().map(|session| (session.identity, session.owner.subject_name())));
    assert_eq!(subjects, [(identity(SESSION).public(), Some("job")), (identity(CHILD).public(), None)].into());
}

#[test]
fn assigning_a_broker_grows_a_role_to_the_size_of_a_request_at_most() {
    for (excess, expected) in [(0, None), (1, Some(ErrorCode::TooLarge))] {
        let (mut cluster, _) = Cluster::with_session();
        let mut record = login_roles::record(&cluster.world.tables, &name("ci")).unwrap().unwrap();
        let padding = limits::REQUEST_BODY_BYTES + excess - encode(&record.role).len();
        let LoginMethod::Jwt(rule) = &mut record.role.method else { panic!() };
        rule.audience.push_str(&"x".repeat(padding));
        record.role.brokers.clear();
        cluster.world.tables.insert(schema::login_role(&name("ci")), encode(&record));
        let assigned = cluster.ask(LoginCommand::AssignBroker { role: name("ci"), client: name("broker") });
        assert_eq!(assigned.err().map(|refusal| refusal.code), expected);
    }
}

#[test]
fn an_entry_removes_a_bounded_number_of_expired_sessions() {
    let (mut cluster, _) = Cluster::with_session();
    for session in (140..).take(limits::LOGINS_PER_REQUEST + limits::FORGET_PER_ENTRY) {
        cluster.log_in(BROKER, "job", session).unwrap();
    }
    cluster.wait(HOUR_MS);
    assert_eq!(cluster.rows(schema::SESSIONS).len(), 1);
}
