//! Owners: what their records and delegated sessions may do, what ends them, and what a restore keeps.

mod administration;

use super::sessions::{child, role};
use super::*;
use crate::command::request::RestoreCommand::{BeginStrict, ConfirmClients};
use crate::command::request::delegation::{Delegation, DelegationCommand, NewToken};
use crate::command::request::strict::StrictCommand;
use crate::command::request::{
    ClientCommand, Grant, LoginCommand, LoginRole, Planned, Role, SessionCommand, SessionKey, TenantCommand,
};
use crate::holder::release::Revisions;
use crate::model::delegation::{
    AclPolicy, AuthMethod, AuthMount, AuthRole, Collection, Record, RecordId, SecretId, TokenDetails,
};
use crate::model::tenant::Tenant;
use crate::state::access::data_grants::GrantPage;
use crate::state::access::delegation::Shown;
use crate::state::access::delegation::records::{self as stored, Stored};
use crate::state::access::delegation::restore::waiting_owners;
use crate::state::backup::snapshot::Snapshot;
use crate::state::cluster::strict::switch::{Blocker, Readiness};
use crate::state::handler::Query;
use crate::state::principals::{self, Owner};
use crate::state::sessions::{self, Session};
use ErrorCode::{AlreadyExists, InvalidArgument, NotFound, PermissionDenied, UnknownClient, WrongState};

const OWNER: u16 = 160;
const RIVAL: u16 = 161;
const LEAD: u16 = 162;
const TOKEN: u16 = 170;
const NEXT: u16 = 171;
const THIRD: u16 = 172;

fn of(owner: &str, operation: Delegation) -> DelegationCommand {
    DelegationCommand { owner: name(owner), operation }
}

fn policy(called: &str, text: &str) -> Record {
    Record::Policy(AclPolicy { name: name(called), text: text.to_owned() })
}

fn mount(path: &str) -> Record {
    Record::Mount(AuthMount { path: name(path), method: AuthMethod::AppRole, settings: String::new() })
}

fn app_role(called: &str, role_id: &str) -> Record {
    Record::Role(AuthRole {
        mount: name("approle"),
        name: name(called),
        role_id: Some(role_id.to_owned()),
        policies: [name("app"), name("deny")].into(),
        settings: String::new(),
    })
}

fn hash(number: u8) -> Digest {
    Digest::from_bytes([number; 32])
}

fn secret_id(number: u8, expires_ms: Option<u64>, uses_left: Option<u32>) -> Record {
    let settings = String::new();
    Record::SecretId(SecretId {
        mount: name("approle"),
        role: name("web"),
        hash: hash(number),
        expires_ms,
        uses_left,
        settings,
    })
}

fn token(number: u16) -> NewToken {
    NewToken {
        identity: SessionKey::of(&identity(number)),
        subject: "job".to_owned(),
        ttl_ms: 48 * HOUR_MS,
        max_ttl_ms: 48 * HOUR_MS,
        details: TokenDetails::default(),
    }
}

fn create(number: u16, policies: &[&str], is_orphan: bool) -> DelegationCommand {
    let policies = policies.iter().map(|policy| name(policy)).collect();
    of("platform", Delegation::CreateToken { policies, is_orphan, token: token(number) })
}

fn delegator(client: &str, number: u16) -> GrantCommand {
    GrantCommand::Add { name: name(client), key: identity(number).public(), grant: DataGrant::delegator() }
}

fn dismissal() -> ClientCommand {
    ClientCommand::RemoveGrants {
        name: name("platform"),
        grants: [].into(),
        data_grants: [DataGrant::delegator()].into(),
    }
}

impl Cluster {
    /// The owner `platform`, with a policy, a mount, the role `web` and a secret id.
    pub(super) fn add_owner(&mut self) {
        self.ask(delegator("platform", OWNER)).unwrap();
        for role in [Role::Signer, Role::KeyAdmin] {
            let grant = Grant { role, keys: "release".to_owned() };
            self.ask(Action::AddClient { name: name("platform"), key: identity(OWNER).public(), grant }).unwrap();
        }
        for record in [policy("app", "wide"), mount("approle"), app_role("web", "web-id"), secret_id(1, None, None)] {
            self.store(OWNER, record).unwrap();
        }
    }

    /// Also with the key `release`, and a session that has logged in.
    fn with_owner() -> (Self, KeyId) {
        let mut cluster = Self::with_custodians();
        let key = cluster.create("release", true);
        cluster.add_owner();
        cluster.use_secret_id(1, TOKEN).unwrap();
        (cluster, key)
    }

    fn stored(&self, owner: &str, id: &RecordId) -> Option<Stored> {
        stored::get(&self.world.tables, &name(owner), id).unwrap()
    }

    fn put_as(&mut self, by: u16, owner: &str, record: Record) -> Result<(Digest, Outcome), Refusal> {
        let digest = |id: Option<RecordId>| self.stored(owner, &id?).map(|stored| stored.digest());
        let replaces = digest(Some(record.id()));
        let parent = digest(record.id().parent());
        self.ask_about(by, None, of(owner, Delegation::Put { record, replaces, parent }))
    }

    fn store(&mut self, by: u16, record: Record) -> Result<(Digest, Outcome), Refusal> {
        self.put_as(by, "platform", record)
    }

    fn remove_record(&mut self, record: &Record) {
        self.ask_about(OWNER, None, of("platform", Delegation::Remove(record.id()))).unwrap();
    }

    fn login(&self, secret_id: Option<Digest>, session: u16) -> DelegationCommand {
        let [mount, role] =
            [mount("approle"), app_role("web", "")].map(|one| self.stored("platform", &one.id()).unwrap());
        let checked = mount.requirements(&role);
        of(
            "platform",
            Delegation::LogIn { mount: name("approle"), role: name("web"), checked, secret_id, token: token(session) },
        )
    }

    fn use_secret_id(&mut self, number: u8, session: u16) -> Result<(Digest, Outcome), Refusal> {
        self.ask_about(OWNER, None, self.login(Some(hash(number)), session))
    }

    pub(super) fn answer_to<A: crate::base::wire::Wire>(
        &mut self,
        by: u16,
        command: impl Into<Command>,
    ) -> Result<A, Refusal> {
        let body = self.body(by, None, command);
        let client = sessions::requester(&self.world.tables, &body.client, self.time_ms).unwrap().unwrap().client;
        let answer =
            Query { client: &client, body: &body, now_ms: self.time_ms }.answer(&self.world.tables).unwrap()?;
        Ok(decode(&answer).unwrap())
    }

    fn delegated(&self) -> Vec<Record> {
        let all = stored::all(&self.world.tables).unwrap().into_iter().map(|stored| stored.record);
        all.filter(|record| !record.id().is_annotation()).collect()
    }
}

#[test]
fn a_delegated_session_is_decided_as_its_owner_and_administers_nothing() {
    let (mut cluster, key) = Cluster::with_owner();
    let other = cluster.create("other", false);
    assert_eq!([key, other].map(|key| cluster.signs(TOKEN, key)), [Ok(()), Err(PermissionDenied)]);
    let requester = sessions::requester(&cluster.world.tables, &identity(TOKEN).public(), cluster.time_ms).unwrap();
    assert_eq!(requester.unwrap().term.unwrap().payer, identity(OWNER).public());
    assert_eq!(
        principals::label_of(&cluster.world.tables, &identity(TOKEN).public()).unwrap(),
        "platform/approle/web:job"
    );

    assert_eq!(code(cluster.store(TOKEN, policy("app", "wider"))), PermissionDenied);
    assert_eq!(code(cluster.ask_about(TOKEN, None, cluster.login(Some(hash(1)), NEXT))), PermissionDenied);
    assert_eq!(
        code(cluster.answer_to::<Vec<Session>>(TOKEN, of("platform", Delegation::ListTokens(None)))),
        PermissionDenied
    );
    let schedule = Action::ScheduleKey { at_ms: cluster.time_ms + HOUR_MS, planned: Planned::Suspend };
    assert_eq!(code(cluster.ask_about(TOKEN, Some(key), schedule.clone())), PermissionDenied);
    cluster.ask_about(OWNER, Some(key), schedule).unwrap();

    cluster.policy("stop", r#"forbid (principal == Client::"platform", action == Action::"sign", resource);"#);
    assert_eq!(cluster.signs(TOKEN, key), Err(PermissionDenied));
}

#[test]
fn only_the_owner_and_its_own_children_change_its_records() {
    let (mut cluster, _) = Cluster::with_owner();
    cluster.ask(delegator("rival", RIVAL)).unwrap();
    cluster.add_approver("lead", LEAD);
    cluster.policy("all", "permit (principal, action, resource);");
    cluster.ask_about(RIVAL, None, child(THIRD)).unwrap();
    for by in [ROOT, RIVAL, THIRD] {
        assert_eq!(code(cluster.store(by, policy("app", "wider"))), PermissionDenied);
    }
    assert_eq!(code(cluster.put_as(LEAD, "lead", policy("app", "wide"))), PermissionDenied);
    let revoke = Delegation::RevokeToken(identity(TOKEN).public());
    assert_eq!(code(cluster.ask_about(RIVAL, None, of("rival", revoke.clone()))), NotFound);

    cluster.ask_about(OWNER, None, child(NEXT)).unwrap();
    cluster.store(NEXT, policy("app", "narrow")).unwrap();
    cluster.ask_about(NEXT, None, of("platform", revoke)).unwrap();
    assert!(!cluster.is_valid(TOKEN));
}

#[test]
fn an_owner_is_no_steward_and_no_login_role_makes_one() {
    let (mut cluster, _) = Cluster::with_owner();
    assert_eq!(code(cluster.ask(delegator("root", ROOT))), InvalidArgument);
    let grant = Grant { role: Role::Operator, keys: "*".to_owned() };
    let appoint = Action::AddClient { name: name("platform"), key: identity(OWNER).public(), grant };
    assert!(cluster.ask(appoint).unwrap_err().message.contains("delegator"));
    assert!(LoginRole { data_grants: [DataGrant::delegator()].into(), ..role() }.check().is_err());
}

#[test]
fn a_forbid_on_adding_clients_binds_an_owner_in_a_tenant_too() {
    let mut cluster = Cluster::with_custodians();
    let tenant = Tenant::new("acme").unwrap();
    cluster.ask(TenantCommand::Add(tenant.clone())).unwrap();
    cluster.ask(TenantCommand::AddClient { name: name("platform"), key: identity(OWNER).public(), tenant }).unwrap();
    cluster.add_owner();
    cluster.add_approver("lead", LEAD);
    cluster.ask_about(OWNER, None, child(NEXT)).unwrap();
    cluster.policy("dual", r#"@approval("1 of leads") forbid (principal, action == Action::"add client", resource);"#);
    let (proposal, outcome) = cluster.store(NEXT, policy("new", "text")).unwrap();
    assert!(matches!(outcome, Outcome::Waiting { .. }) && !cluster.delegated().contains(&policy("new", "text")));
    cluster.ask_about(LEAD, None, Action::Approve { proposal }).unwrap();
    assert!(cluster.delegated().contains(&policy("new", "text")));

    cluster.policy("dual", r#"forbid (principal, action == Action::"add client", resource);"#);
    for record in [policy("app", "wider"), mount("other"), app_role("db", "db-id"), secret_id(2, None, None)] {
        assert_eq!(code(cluster.store(OWNER, record)), PermissionDenied);
    }
    let lift = of("platform", Delegation::Remove(policy("app", "").id()));
    assert_eq!(code(cluster.ask_about(OWNER, None, lift)), PermissionDenied);
}

#[test]
fn a_child_has_a_subset_of_the_policies_and_ends_with_its_parent() {
    let (mut cluster, _) = Cluster::with_owner();
    let mut bound = token(NEXT);
    bound.details.networks.insert("10.0.0.0/8".to_owned());
    let inherited = bound.details.clone();
    bound.details.display_name = "parent".to_owned();
    let policies = [name("app"), name("other")].into();
    cluster
        .ask_about(OWNER, None, of("platform", Delegation::CreateToken { policies, is_orphan: true, token: bound }))
        .unwrap();
    assert_eq!(code(cluster.ask_about(NEXT, None, create(THIRD, &["app", "deny"], false))), InvalidArgument);
    assert_eq!(code(cluster.ask_about(NEXT, None, create(THIRD, &["app"], true))), PermissionDenied);
    cluster.ask_about(NEXT, None, create(THIRD, &["app"], false)).unwrap();
    let session: Session =
        cluster.answer_to(OWNER, of("platform", Delegation::ShowToken(identity(THIRD).public()))).unwrap();
    assert!(matches!(session.owner, Owner::Delegate(delegate) if delegate.details == inherited));
    cluster.ask_about(NEXT, None, SessionCommand::End).unwrap();
    assert!(!cluster.is_valid(THIRD));
}

#[test]
fn a_secret_id_logs_in_only_while_it_has_time_and_uses_left() {
    let (mut cluster, _) = Cluster::with_owner();
    cluster.store(OWNER, secret_id(2, None, Some(2))).unwrap();
    assert_eq!(code(cluster.store(OWNER, secret_id(2, None, None))), ErrorCode::AlreadyExists);
    cluster.store(OWNER, secret_id(3, Some(cluster.time_ms + HOUR_MS), None)).unwrap();
    let results =
        [180, 181, 182].map(|session| cluster.use_secret_id(2, session).map(drop).map_err(|refusal| refusal.code));
    assert_eq!(results, [Ok(()), Ok(()), Err(NotFound)]);
    cluster.use_secret_id(3, 183).unwrap();
    cluster.wait(HOUR_MS);
    assert_eq!([3, 4].map(|number| code(cluster.use_secret_id(number, 184))), [NotFound; 2]);
    assert_eq!(code(cluster.ask_about(OWNER, None, cluster.login(None, 184))), NotFound);
    cluster.store(OWNER, secret_id(5, None, None)).unwrap();
    assert!(cluster.stored("platform", &secret_id(3, None, None).id()).is_none(), "an expired one is swept");

    let outdated = cluster.login(Some(hash(1)), 184);
    cluster.store(OWNER, app_role("web", "another-id")).unwrap();
    assert_eq!(code(cluster.ask_about(OWNER, None, outdated)), WrongState);
}

#[test]
fn what_ends_a_session_ends_it_for_good_and_reaches_the_holders() {
    let new_identity =
        ClientCommand::SetIdentity { name: name("platform"), key: identity(RIVAL).public(), overlap_ms: HOUR_MS };
    let withdrawals: [(u16, Command, usize); 5] = [
        (OWNER, of("platform", Delegation::Remove(app_role("web", "").id())).into(), 2),
        (OWNER, of("platform", Delegation::Remove(mount("approle").id())).into(), 1),
        (ROOT, dismissal().into(), 0),
        (ROOT, Action::RemoveClient { name: name("platform") }.into(), 0),
        (ROOT, new_identity.into(), 4),
    ];
    for (by, withdrawal, left) in withdrawals {
        let (mut cluster, key) = Cluster::with_owner();
        let before = cluster.world.tables.clone();
        assert!(withdrawal.takes_away());
        let (_, outcome) = cluster.ask_about(by, None, withdrawal.clone()).unwrap();
        let revisions = Revisions::default();
        revisions.change(&cluster.touched_since(&before, &outcome), || ());
        assert_eq!(
            (cluster.signs(TOKEN, key), cluster.delegated().len()),
            (Err(UnknownClient), left),
            "{withdrawal:?}"
        );
        assert_ne!(revisions.of_sessions() + revisions.of(Some(key)), 0, "{withdrawal:?}");
        match left {
            0 => {
                assert!(
                    cluster.rows(schema::DELEGATION_SIZES).is_empty()
                        && cluster.rows(schema::AUTH_ROLE_NAMES).is_empty()
                );
                cluster.ask(delegator("platform", OWNER)).unwrap();
            }
            4 => continue,
            _ => {}
        }
        for record in [mount("approle"), app_role("web", "web-id")] {
            cluster.store(OWNER, record).unwrap();
        }
        assert!(!cluster.is_valid(TOKEN), "{withdrawal:?}");
    }
}

#[test]
fn the_tokens_of_a_suspended_owner_end_for_good() {
    let (mut cluster, key) = Cluster::with_owner();
    cluster.ask_about(OWNER, None, create(NEXT, &["app"], true)).unwrap();
    cluster.allow_suspension();
    assert_eq!([TOKEN, NEXT].map(|by| cluster.signs(by, key)), [Ok(()); 2]);
    for command in [suspensions::suspend("platform"), suspensions::resume(&["platform"])] {
        cluster.ask(command).unwrap();
        assert_eq!([TOKEN, NEXT].map(|by| cluster.signs(by, key)), [Err(UnknownClient); 2]);
    }
    cluster.use_secret_id(1, THIRD).unwrap();
}

#[test]
fn a_created_token_does_not_return_with_the_role() {
    let (mut cluster, _) = Cluster::with_owner();
    cluster.ask_about(OWNER, None, create(NEXT, &["app"], false)).unwrap();
    cluster.ask(dismissal()).unwrap();
    cluster.ask(delegator("platform", OWNER)).unwrap();
    assert!(!cluster.is_valid(NEXT));
}

#[test]
fn a_long_name_keeps_the_owner_and_the_end_of_the_subject() {
    let (mut cluster, _) = Cluster::with_owner();
    let token =
        NewToken { subject: "system:serviceaccount:a-rather-long-namespace:payments-api".to_owned(), ..token(NEXT) };
    let create = Delegation::CreateToken { policies: [name("app")].into(), is_orphan: true, token };
    cluster.ask_about(OWNER, None, of("platform", create)).unwrap();
    let named = |session| principals::name_of(&cluster.world.tables, &identity(session).public()).unwrap().unwrap();
    assert_eq!(named(TOKEN).as_str(), "login/platform/approle/web/job");
    assert_eq!(named(NEXT).as_str(), "login/platform/rviceaccount-a-rather-long-namespace-payments-api");
}

#[test]
fn a_token_ends_when_its_owner_joins_a_tenant() {
    let (mut cluster, _) = Cluster::with_owner();
    cluster.remove_record(&mount("approle"));
    cluster.ask_about(OWNER, None, create(NEXT, &["app"], false)).unwrap();
    let tenant = Tenant::new("acme").unwrap();
    cluster.ask(TenantCommand::Add(tenant.clone())).unwrap();
    assert!(cluster.is_valid(NEXT));
    cluster.ask(Action::AddToGroup { group: tenant.group(), clients: [name("platform")].into() }).unwrap();
    assert!(!cluster.is_valid(NEXT));
}

#[test]
fn a_former_identity_leaves_nothing_that_outlives_its_overlap() {
    let (mut cluster, _) = Cluster::with_owner();
    let key = identity(RIVAL).public();
    cluster.ask(ClientCommand::SetIdentity { name: name("platform"), key, overlap_ms: HOUR_MS }).unwrap();
    assert_eq!(code(cluster.store(OWNER, secret_id(2, None, None))), PermissionDenied);
    assert_eq!(code(cluster.ask_about(OWNER, None, child(THIRD))), PermissionDenied);
    cluster.use_secret_id(1, NEXT).unwrap();
    cluster.ask_about(RIVAL, None, child(THIRD)).unwrap();
    cluster.store(THIRD, secret_id(2, None, None)).unwrap();
    assert!(cluster.is_valid(NEXT));
    cluster.wait(HOUR_MS);
    assert!(!cluster.is_valid(NEXT));
}

#[test]
fn the_tokens_of_an_owner_share_one_quota_of_proposals() {
    let (mut cluster, key) = Cluster::with_owner();
    cluster.add_approver("lead", LEAD);
    cluster.policy("dual", r#"@approval("1 of leads") forbid (principal, action == Action::"suspend key", resource);"#);
    cluster.ask_about(TOKEN, None, create(NEXT, &["app"], false)).unwrap();
    while cluster.ask_about(TOKEN, Some(key), Action::SuspendKey).is_ok() {}
    assert!(cluster.ask_about(NEXT, Some(key), Action::SuspendKey).unwrap_err().message.contains("withdraw one"));
    cluster.ask_about(OWNER, Some(key), Action::SuspendKey).unwrap();
}

#[test]
fn an_owner_that_has_filled_its_quota_can_still_narrow_a_policy() {
    let (mut cluster, _) = Cluster::with_owner();
    cluster
        .world
        .tables
        .insert(schema::delegation_size("platform"), encode(&crate::base::limits::DELEGATION_BYTES_OF_OWNER));
    for record in [policy("new", ""), policy("app", "wider")] {
        assert_eq!(code(cluster.store(OWNER, record)), ErrorCode::TooLarge);
    }
    cluster.store(OWNER, policy("app", "less")).unwrap();
}

#[test]
fn its_proposals_are_the_owners_own_and_lapse_with_a_policy() {
    let (mut cluster, key) = Cluster::with_owner();
    cluster.add_approver("lead", LEAD);
    cluster.add_approver("linked", RIVAL);
    cluster.ask(Action::AddToGroup { group: name("leads"), clients: [name("platform")].into() }).unwrap();
    cluster.ask(LoginCommand::SetSubjects { client: name("linked"), subjects: ["job".to_owned()].into() }).unwrap();
    cluster.policy("dual", r#"@approval("1 of leads") forbid (principal, action == Action::"suspend key", resource);"#);
    let (proposal, _) = cluster.ask_about(TOKEN, Some(key), Action::SuspendKey).unwrap();
    for by in [OWNER, RIVAL, TOKEN] {
        assert_eq!(code(cluster.ask_about(by, None, Action::Approve { proposal })), PermissionDenied);
    }
    cluster.store(OWNER, policy("deny", "everything")).unwrap();
    assert_eq!(code(cluster.ask_about(LEAD, None, Action::Approve { proposal })), WrongState);

    let (proposal, _) = cluster.ask_about(TOKEN, Some(key), Action::SuspendKey).unwrap();
    cluster.store(OWNER, policy("unrelated", "text")).unwrap();
    cluster.ask_about(LEAD, None, Action::Approve { proposal }).unwrap();
}

#[test]
fn a_path_and_a_name_mean_one_thing() {
    let (mut cluster, _) = Cluster::with_owner();
    cluster.ask(delegator("rival", RIVAL)).unwrap();
    for path in ["approle", "approle/inner"] {
        assert_eq!(code(cluster.put_as(RIVAL, "rival", mount(path))), AlreadyExists);
    }
    let tenant = Tenant::new("acme").unwrap();
    cluster.ask(TenantCommand::Add(tenant.clone())).unwrap();
    let join = |client: &str| Action::AddToGroup { group: tenant.group(), clients: [name(client)].into() };
    assert_eq!(code(cluster.ask(join("platform"))), WrongState);
    cluster.ask(join("rival")).unwrap();
    cluster.put_as(RIVAL, "rival", mount("approle")).unwrap();

    cluster.add_broker();
    let login_role =
        |called: &str| LoginCommand::PutRole { role: LoginRole { name: name(called), ..role() }, replace: false };
    cluster.store(OWNER, app_role("db", "DB-id")).unwrap();
    assert_eq!(
        ["web", "Web", "web-id", "db-id"].map(|called| code(cluster.ask(login_role(called)))),
        [AlreadyExists; 4]
    );
    cluster.ask(login_role("CI")).unwrap();
    for role in [app_role("ci", "ci-id"), app_role("job", "CI"), app_role("job", "ci"), app_role("job", "web-id")] {
        assert_eq!(code(cluster.store(OWNER, role)), AlreadyExists);
    }
    let blind = Delegation::Put { record: policy("app", "other"), replaces: None, parent: None };
    assert_eq!(code(cluster.ask_about(OWNER, None, of("platform", blind))), WrongState);
}

#[test]
fn released_routes_and_formats_never_show_an_owner() {
    let (mut cluster, _) = Cluster::with_owner();
    let [released, all] = [GrantCommand::List { after: String::new() }, GrantCommand::ListAll { after: String::new() }]
        .map(|list| cluster.answer_to::<GrantPage>(ROOT, list).unwrap().iter().any(|(_, grants)| !grants.is_empty()));
    assert_eq!((released, all), (false, true));
    let [released, all] = [SessionCommand::List { role: None, after: None }, SessionCommand::ListAll(None)]
        .map(|list| cluster.answer_to::<Vec<Session>>(ROOT, list).unwrap().remove(0).owner);
    assert!(matches!((released, all), (Owner::Client { .. }, Owner::Delegate(_))));
    assert!(Snapshot::whole(&cluster.world.tables).unwrap().clients.iter().all(|client| client.data_grants.is_empty()));

    cluster.set_state_version(3);
    assert!(cluster.ask(delegator("rival", RIVAL)).unwrap_err().message.contains("upgrade --to 4"));
}

#[test]
fn records_come_back_when_their_owner_is_confirmed_but_no_counted_secret_id() {
    let (mut old, _) = Cluster::with_owner();
    let kept = old.delegated();
    old.store(OWNER, secret_id(2, None, Some(5))).unwrap();
    let backup = old.whole_backup();
    let mut new = backup.restore(None, BeginStrict);
    assert_eq!(new.delegated(), []);
    assert_eq!(waiting_owners(&new.world.tables).unwrap(), [name("platform")].into());
    new.ask(ConfirmClients([name("platform")].into())).unwrap();
    assert_eq!(new.delegated(), kept);
    assert!(!new.is_valid(TOKEN));
    new.use_secret_id(1, NEXT).unwrap();

    let mut other = backup.restore(None, BeginStrict);
    other.ask(RestoreCommand::Finish).unwrap();
    other.ask(delegator("platform", OWNER)).unwrap();
    assert!(other.delegated().is_empty() && other.rows(schema::RESTORED_OWNERS).is_empty());
}

#[test]
fn a_removed_owner_leaves_no_records_in_a_restore() {
    let (mut old, _) = Cluster::with_owner();
    let mut saved = old.whole_backup().saved(None);
    let after = old.history.len() as u64;
    old.ask(Action::RemoveClient { name: name("platform") }).unwrap();
    assert_eq!(saved.supplement.additions.owners.len(), 1);
    saved.updater().replay(&old.history, after);
    assert!(saved.supplement.additions.owners.is_empty());
}

#[test]
fn later_restrictions_are_carried_over_or_keep_the_owner_out() {
    let changes: [fn(&mut Cluster); 4] = [
        |old| drop(old.store(OWNER, policy("app", "narrow")).unwrap()),
        |old| drop(old.store(OWNER, policy("deny", "everything")).unwrap()),
        |old| old.remove_record(&app_role("web", "")),
        |old| drop(old.ask(dismissal()).unwrap()),
    ];
    for change in changes {
        let (mut old, _) = Cluster::with_owner();
        let backup = old.whole_backup();
        let after = old.history.len() as u64;
        old.store(OWNER, secret_id(2, None, Some(1))).unwrap();
        old.use_secret_id(2, NEXT).unwrap();
        assert!(backup.until(&old).unwrap().changed_owners.is_empty());
        change(&mut old);

        let mut saved = backup.saved(None);
        saved.updater().replay(&old.history, after);
        let followed = saved.supplement.additions.owners.into_values().flat_map(BTreeMap::into_values);
        assert_eq!(Vec::from_iter(followed.filter(|record| !record.id().is_annotation())), old.delegated());

        let mut new = backup.restore(backup.until(&old), BeginStrict);
        assert!(new.step("ACL policies").is_some());
        assert_eq!(code(new.ask(ConfirmClients([name("platform")].into()))), WrongState);
    }
}

#[test]
fn a_forbid_stops_an_owners_logins_and_tokens() {
    let (mut cluster, _) = Cluster::with_owner();
    cluster.policy("closed", r#"forbid (principal == Client::"platform", action, resource);"#);
    assert_eq!(code(cluster.use_secret_id(1, NEXT)), PermissionDenied);
    assert_eq!(code(cluster.ask_about(OWNER, None, create(NEXT, &["app"], false))), PermissionDenied);
}

#[test]
fn a_child_of_a_token_has_its_own_policies() {
    let (mut cluster, _) = Cluster::with_owner();
    cluster.ask_about(TOKEN, None, create(NEXT, &["deny"], false)).unwrap();
    let session: Session =
        cluster.answer_to(OWNER, of("platform", Delegation::ShowToken(identity(NEXT).public()))).unwrap();
    assert!(matches!(session.owner, Owner::Delegate(delegate) if delegate.policies == [name("deny")].into()));
}

#[test]
fn an_owner_lists_only_its_own_tokens() {
    let (mut cluster, _) = Cluster::with_owner();
    cluster.ask(child(NEXT)).unwrap();
    let listed: Vec<Session> = cluster.answer_to(OWNER, of("platform", Delegation::ListTokens(None))).unwrap();
    assert!(listed.iter().map(|session| session.identity).eq([identity(TOKEN).public()]));
}

#[test]
fn agents_learn_of_every_change_of_a_policy_by_its_revision() {
    let (mut cluster, _) = Cluster::with_owner();
    let revision = |cluster: &mut Cluster| {
        cluster.answer_to::<Shown>(OWNER, of("platform", Delegation::Show([].into()))).unwrap().revision
    };
    let first = revision(&mut cluster);
    cluster.store(OWNER, policy("app", "narrow")).unwrap();
    let second = revision(&mut cluster);
    cluster.remove_record(&policy("app", ""));
    assert!(first < second && second < revision(&mut cluster));
}

#[test]
fn a_mount_keeps_its_method_and_its_roles_fit_that() {
    let (mut cluster, _) = Cluster::with_owner();
    let jwt = AuthMount { path: name("approle"), method: AuthMethod::Jwt, settings: String::new() };
    let Record::Role(role) = app_role("other", "") else { panic!() };
    for record in [Record::Mount(jwt), Record::Role(AuthRole { role_id: None, ..role })] {
        assert_eq!(code(cluster.store(OWNER, record)), InvalidArgument);
    }
}

#[test]
fn only_a_mount_that_takes_an_issuers_tokens_blocks_the_switch_to_strictness() {
    let (mut cluster, _) = Cluster::with_owner();
    let jwt = AuthMount { path: name("ci"), method: AuthMethod::Jwt, settings: String::new() };
    cluster.store(OWNER, Record::Mount(jwt)).unwrap();
    let Readiness { mut blockers, .. } = cluster.answer_to(ROOT, StrictCommand::Show).unwrap();
    blockers.retain(|blocker| matches!(blocker, Blocker::AuthMount { .. }));
    assert_eq!(blockers, [Blocker::AuthMount { owner: name("platform"), path: name("ci") }]);
}

#[test]
fn each_owner_has_its_own_quota_of_mounts() {
    let (mut cluster, _) = Cluster::with_owner();
    cluster.ask(delegator("rival", RIVAL)).unwrap();
    cluster.fill(RIVAL, crate::base::limits::AUTH_MOUNTS_OF_OWNER, |number| {
        of("rival", Delegation::Put { record: mount(&format!("m{number}")), replaces: None, parent: None })
    });
}

#[test]
fn records_are_counted_by_their_size_and_listed_in_pages() {
    let (mut cluster, _) = Cluster::with_owner();
    let sizes = |cluster: &Cluster| {
        ["platform", ""].map(|of| read::<u64>(&cluster.world.tables, &schema::delegation_size(of)).unwrap().unwrap())
    };
    let before = sizes(&cluster);
    let large = Vec::from_iter((10..30).map(|number| policy(&format!("p{number}"), &"#".repeat(20_000))));
    large.iter().for_each(|record| drop(cluster.store(OWNER, record.clone()).unwrap()));
    let [own, all] = sizes(&cluster);
    assert!(own == all && (400_000..404_000).contains(&(own - before[0])), "{own}");

    let mut after = None;
    let pages = [(); 3].map(|()| {
        let list = of("platform", Delegation::List { collection: Collection::Policies, after: after.take() });
        let page: Vec<Stored> = cluster.answer_to(OWNER, list).unwrap();
        after = page.last().map(|stored| stored.record.id());
        page.len()
    });
    // The first page has `app`, and 14 large policies to reach 256 KiB.
    assert_eq!(pages, [15, 6, 0]);
    large.iter().for_each(|record| cluster.remove_record(record));
    assert_eq!(sizes(&cluster), before);
}

#[test]
fn a_restore_reports_the_removal_of_a_record_that_it_had() {
    let (mut old, _) = Cluster::with_owner();
    let mut saved = old.whole_backup().saved(None);
    let after = old.history.len() as u64;
    old.store(OWNER, mount("later")).unwrap();
    [mount("later"), policy("app", "")].iter().for_each(|record| old.remove_record(record));
    let mut updater = saved.updater();
    updater.replay(&old.history, after);
    let removals = Vec::from_iter(updater.finish().into_iter().filter(|change| change.ends_with("was removed")));
    assert_eq!(removals, [format!("{} of `platform` was removed", policy("app", "").id())]);
}

#[test]
fn a_proposed_record_expires_only_with_its_own_owner() {
    let (mut cluster, _) = Cluster::with_owner();
    cluster.ask(delegator("rival", RIVAL)).unwrap();
    cluster.add_approver("lead", LEAD);
    let scope = r#"principal == Client::"platform", action in Action::"changes", resource"#;
    cluster.policy("dual", &format!(r#"@approval("1 of leads") forbid ({scope});"#));
    for (removed, expected) in [("rival", None), ("platform", Some(WrongState))] {
        let (proposal, _) = cluster.store(OWNER, policy(removed, "wide")).unwrap();
        cluster.ask(Action::RemoveClient { name: name(removed) }).unwrap();
        let approved = cluster.ask_about(LEAD, None, Action::Approve { proposal });
        assert_eq!(approved.err().map(|refusal| refusal.code), expected, "{removed}");
    }
}

#[test]
fn a_restore_gives_no_records_to_an_administrator_of_the_new_cluster() {
    let (mut old, _) = Cluster::with_owner();
    let mut new = old.whole_backup().restore(None, BeginStrict);
    let saved = new.world.tables.remove(&schema::restored_owner(&name("platform"))).unwrap();
    new.world.tables.insert(schema::restored_owner(&name("root")), saved);
    new.ask(ConfirmClients([name("root")].into())).unwrap();
    assert_eq!(new.delegated(), []);
    assert!(new.step("what `root` had delegated is not restored").is_some());
}
