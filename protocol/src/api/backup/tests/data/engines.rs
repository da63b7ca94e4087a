//! What the cluster decides for the agent's engines: authorities, acting for a caller, and credential leases.

use super::sessions::{BROKER, SESSION, child, role};
use super::*;
use crate::base::id::LeaseId;
use crate::base::limits;
use crate::command::request::{
    Availability, CatalogCommand, Engine, EntryChange, Grant, LeaseCommand, LeaseTerms, LoginCommand, LoginRole, Mount,
    MountCommand, Role, SecretRules, SessionCommand, SessionSelector,
};
use crate::state::handler::Query;
use crate::state::leases::{Lease, LeasePage};
use crate::state::secrets::metadata::SecretMetadata;
use crate::state::sessions;
use ErrorCode::{AlreadyExists, NotFound, PermissionDenied, TooLarge, WrongState};

pub(super) const OTHER: u16 = 140;
const CHILD: u16 = 141;

pub(super) fn id(number: u16) -> LeaseId {
    LeaseId::from_bytes(u128::from(number).to_be_bytes())
}

pub(super) fn enable(path: &str, engine: Engine, authority: Option<&str>) -> MountCommand {
    MountCommand::Put {
        mount: Mount { authority: authority.map(name), ..Mount::new(name(path), engine) },
        before: None,
    }
}

impl Cluster {
    /// With the database mount `db`, whose role `app` the client `app` and a session may use.
    pub(super) fn with_database() -> Self {
        let (mut cluster, _) = Self::with_session();
        cluster.ask(enable("db", Engine::Database, None)).unwrap();
        let key = cluster.create_for_data("secrets", true);
        cluster.put("@db/config/pg", key, 1);
        let grant = DataGrant { role: DataRole::SecretReader, pattern: "@db/creds/app".to_owned() };
        let role = LoginRole { data_grants: [grant.clone()].into(), ..role() };
        cluster.ask(LoginCommand::PutRole { role, replace: true }).unwrap();
        cluster.ask(GrantCommand::Add { name: name("app"), key: identity(APP).public(), grant }).unwrap();
        cluster
    }

    pub(super) fn grant(&mut self, role: Role, keys: &str) {
        let grant = Grant { role, keys: keys.to_owned() };
        self.ask(Action::AddClient { name: name("other"), key: identity(OTHER).public(), grant }).unwrap();
    }

    fn opening(&self, number: u16, holder: u16, role: &str) -> LeaseCommand {
        let terms = LeaseTerms::new(name(role), name("pg"), &(self.time_ms + 60_000..=self.time_ms + 120_000));
        LeaseCommand::Open { mount: name("db"), id: id(number), holder: identity(holder).public(), terms }
    }

    pub(super) fn lease(&mut self, number: u16, holder: u16, role: &str) -> Result<(), ErrorCode> {
        self.ask(self.opening(number, holder, role)).map(drop).map_err(|refusal| refusal.code)
    }

    pub(super) fn renew(&mut self, number: u16, holder: u16) -> Result<(), ErrorCode> {
        let mount = name("db");
        let holder = identity(holder).public();
        let renew = LeaseCommand::Renew { mount, id: id(number), holder, expires_ms: u64::MAX };
        self.ask(renew).map(drop).map_err(|refusal| refusal.code)
    }

    pub(super) fn close(&mut self, number: u16) {
        self.ask(LeaseCommand::Revoke { mount: name("db"), ids: [id(number)].into(), holder: None }).unwrap();
        self.ask(LeaseCommand::Close(name("db"), [id(number)].into())).unwrap();
    }

    pub(super) fn query(&mut self, by: u16, command: impl Into<Command>) -> Result<Vec<u8>, ErrorCode> {
        let body = self.body(by, None, command);
        let requester = sessions::requester(&self.world.tables, &body.client, self.time_ms).unwrap().unwrap();
        let query = Query { client: &requester.client, body: &body, now_ms: self.time_ms };
        query.answer(&self.world.tables).unwrap().map_err(|refusal| refusal.code)
    }

    pub(super) fn leases(&mut self, only_ended: bool) -> Vec<Lease> {
        let mut leases = Vec::new();
        let mut after = None;
        loop {
            let list = LeaseCommand::List { mount: name("db"), after, only_ended };
            let page: LeasePage = decode(&self.query(ROOT, list).unwrap()).unwrap();
            leases.extend(page.leases);
            let Some(next) = page.next else { return leases };
            after = Some(next);
        }
    }

    pub(super) fn ended(&mut self) -> Vec<LeaseId> {
        self.leases(true).iter().map(|lease| lease.id).collect()
    }
}

#[test]
fn an_authority_takes_both_rights_on_its_key() {
    for (roles, is_permitted) in
        [(&[Role::KeyAdmin][..], false), (&[Role::Signer], false), (&[Role::KeyAdmin, Role::Signer], true)]
    {
        let (mut cluster, _) = Cluster::with_session();
        cluster.grant(Role::KeyAdmin, "pki/*");
        roles.iter().for_each(|role| cluster.grant(*role, "release"));
        let bound = cluster.ask_about(OTHER, None, enable("pki", Engine::Pki, Some("release")));
        assert_eq!(bound.is_ok(), is_permitted, "{roles:?}");
    }
    let (mut cluster, _) = Cluster::with_session();
    assert_eq!(code(cluster.ask(enable("pki", Engine::Pki, Some("later")))), NotFound);
}

#[test]
fn a_mount_with_roles_or_leases_stays() {
    let mut cluster = Cluster::with_database();
    cluster.ask(enable("ssh", Engine::Ssh, Some("release"))).unwrap();
    cluster.ask(CatalogCommand::Change(name("ssh/roles/people"), EntryChange::default())).unwrap();
    cluster.lease(1, APP, "app").unwrap();
    let removals =
        [("ssh", Engine::Ssh), ("db", Engine::Database)].map(|(at, engine)| MountCommand::Remove(name(at), engine));
    let [ssh, db] = removals.clone().map(|remove| cluster.ask(remove).unwrap_err().message);
    assert!(ssh.contains("holds roles") && db.contains("holds leases"), "{ssh}; {db}");
    cluster.ask(CatalogCommand::Remove(name("ssh/roles/people"))).unwrap();
    cluster.close(1);
    assert_eq!(code(cluster.ask(removals[1].clone())), WrongState);
    cluster.delete("@db/config/pg", None);
    assert!(removals.into_iter().all(|remove| cluster.ask(remove).is_ok()));
    assert_eq!(cluster.lease(2, APP, "app"), Err(NotFound));
    assert!(cluster.rows(schema::CREDENTIAL_LEASE_COUNTS).is_empty());
}

#[test]
fn a_connection_stays_readable_until_its_last_lease_is_closed() {
    let mut cluster = Cluster::with_database();
    let key = cluster.create_for_data("other", false);
    cluster.put("@db/config/pg", key, 1);
    cluster.put("@db/config/idle", key, 1);
    cluster.lease(1, APP, "app").unwrap();

    let close =
        |version, to| SecretCommand::SetAvailability { path: path("@db/config/pg"), versions: [version].into(), to };
    let delete = SecretCommand::Delete { path: path("@db/config/pg"), version: None };
    let removals = [close(2, Availability::Disabled), close(2, Availability::Destroyed), delete];
    assert_eq!(removals.clone().map(|removal| code(cluster.ask(removal))), [WrongState; 3]);
    cluster.ask(close(1, Availability::Destroyed)).unwrap();
    cluster.delete("@db/config/idle", None);
    cluster.close(1);
    for removal in removals {
        cluster.ask(removal).unwrap();
        assert_eq!(cluster.lease(2, APP, "app"), Err(NotFound));
    }
}

#[test]
fn a_connection_has_leases_or_a_lifetime_but_not_both() {
    const CONNECTION: &str = "@db/config/pg";
    let mut cluster = Cluster::with_database();
    let key = cluster.create_for_data("other", false);
    cluster.lease(1, APP, "app").unwrap();
    let rules = SecretRules { lifetime_ms: Some(HOUR_MS), ..SecretRules::default() };
    let limit = |at| SecretCommand::ChangeMetadata { path: path(at), labels: [].into(), rules: Some(rules) };
    assert_eq!(code(cluster.ask(limit("@db/config/unused"))), ErrorCode::InvalidArgument);
    cluster.ask(limit("@db/roles/app")).unwrap();

    // The rule may be older than the mount. It applies when a version is written or enabled.
    let metadata = SecretMetadata { rules, ..SecretMetadata::default() };
    cluster.world.tables.insert(schema::secret_metadata(&path(CONNECTION)), encode(&metadata));
    let secret = cluster.next_id(CONNECTION);
    let ciphertext = Ciphertext { header: header(key, 1), body: vec![7; 40].into() };
    let put = SecretCommand::Put { secret, ciphertext, grace_ms: 0, chose_key: true };
    assert_eq!(code(cluster.ask_about(ROOT, Some(key), put)), WrongState);
    let enable =
        SecretCommand::SetAvailability { path: path(CONNECTION), versions: [1].into(), to: Availability::Enabled };
    assert_eq!(code(cluster.ask(enable)), WrongState);

    cluster.close(1);
    cluster.put(CONNECTION, key, 1);
    assert_eq!(cluster.lease(2, APP, "app"), Err(NotFound));
    let roll_back = |version| SecretCommand::Rollback { path: path(CONNECTION), version, grace_ms: 0 };
    cluster.ask(roll_back(1)).unwrap();
    cluster.lease(2, APP, "app").unwrap();
    assert_eq!(code(cluster.ask(roll_back(2))), WrongState);
}

#[test]
fn an_agent_acts_only_for_what_needs_no_approval() {
    let (mut cluster, _) = Cluster::with_session();
    let sign = || SessionCommand::Authorise { action: "sign".to_owned(), target: "pki/roles/web".to_owned() };
    let owner = cluster.query(SESSION, sign()).map(|owner| decode::<crate::state::principals::Owner>(&owner).unwrap());
    assert_eq!(owner.unwrap().label(), "ci:job");
    assert_eq!(cluster.query(BROKER, sign()), Err(PermissionDenied));
    cluster.add_approver("lead", OTHER);
    cluster.policy("p", r#"@approval("1 of leads") forbid (principal, action == Action::"sign", resource);"#);
    assert_eq!(cluster.query(SESSION, sign()), Err(PermissionDenied));
}

/// Its details are hashed into the history, and release 0.3.0 has none.
#[test]
fn a_lease_that_would_need_approvals_is_refused_without_details() {
    let mut cluster = Cluster::with_database();
    cluster.add_approver("lead", OTHER);
    let rule =
        r#"@approval("1 of leads") forbid (principal == Client::"app", action == Action::"read secret", resource);"#;
    cluster.policy("p", rule);
    let refusal = cluster.ask(cluster.opening(1, APP, "app")).map(drop).unwrap_err();
    assert_eq!((refusal.code, refusal.details.len()), (PermissionDenied, 0));
}

#[test]
fn a_lease_takes_the_rights_of_its_agent_and_of_its_holder() {
    let mut cluster = Cluster::with_database();
    assert_eq!(code(cluster.ask_about(APP, None, cluster.opening(1, APP, "app"))), PermissionDenied);
    assert_eq!([cluster.lease(1, APP, "dba"), cluster.lease(1, OTHER, "app")], [Err(PermissionDenied); 2]);
    assert_eq!([cluster.lease(1, APP, "app"), cluster.lease(1, SESSION, "app")], [Ok(()), Err(AlreadyExists)]);
    assert_eq!([cluster.renew(1, SESSION), cluster.renew(1, APP)], [Err(PermissionDenied), Ok(())]);
    assert_eq!(cluster.leases(false)[0].terms.expires_ms, cluster.time_ms + 120_000);
    let revoke =
        |by| LeaseCommand::Revoke { mount: name("db"), ids: [id(1)].into(), holder: Some(identity(by).public()) };
    assert_eq!(code(cluster.ask(revoke(SESSION))), PermissionDenied);
    cluster.ask(revoke(APP)).unwrap();
    assert_eq!(cluster.renew(1, APP), Err(NotFound));

    cluster.lease(2, SESSION, "app").unwrap();
    cluster.ask(LoginCommand::PutRole { role: role(), replace: true }).unwrap();
    assert_eq!(cluster.renew(2, SESSION), Err(PermissionDenied));
}

#[test]
fn a_lease_ends_with_its_time_its_session_or_its_client() {
    let mut cluster = Cluster::with_database();
    cluster.ask_about(SESSION, None, child(CHILD)).unwrap();
    for (number, holder) in [(1, SESSION), (2, CHILD), (3, APP), (4, ROOT)] {
        cluster.lease(number, holder, "app").unwrap();
    }
    let all = BTreeSet::from([1, 2, 3, 4].map(id));
    cluster.ask(LeaseCommand::Expire(name("db"), all.clone())).unwrap();
    cluster.ask(LeaseCommand::Close(name("db"), all.clone())).unwrap();
    assert_eq!((cluster.ended(), cluster.leases(false).len()), (vec![], 4));

    cluster.ask(SessionCommand::Revoke(SessionSelector::Role(name("ci")))).unwrap();
    assert_eq!(cluster.ended(), [1, 2].map(id));
    cluster.ask(Action::RemoveClient { name: name("app") }).unwrap();
    cluster.time_ms += 1;
    let grant = Grant { role: Role::Auditor, keys: "*".to_owned() };
    cluster.ask(Action::AddClient { name: name("app"), key: identity(APP).public(), grant }).unwrap();
    assert_eq!(cluster.ended(), [1, 2, 3].map(id));
    cluster.time_ms += 60_000;
    assert_eq!(cluster.renew(4, ROOT), Err(NotFound));
    cluster.ask(LeaseCommand::Expire(name("db"), all.clone())).unwrap();
    cluster.ask(LeaseCommand::Close(name("db"), all)).unwrap();
    assert!(cluster.rows(schema::CREDENTIAL_LEASES).is_empty());
}

#[test]
fn leases_are_paged_and_limited() {
    let mut cluster = Cluster::with_database();
    cluster.lease(0, APP, "app").unwrap();
    let first = cluster.leases(false).remove(0);
    for number in 1..5_000 {
        let lease = Lease { id: id(number), is_revoked: number < 300 || number == 4_999, ..first.clone() };
        cluster.world.tables.insert(schema::credential_lease(&name("db"), &lease.id), encode(&lease));
    }
    assert_eq!([cluster.leases(false).len(), cluster.ended().len()], [5_000, 300]);
    cluster.world.tables.insert(schema::credential_lease_count("db"), encode(&limits::CREDENTIAL_LEASES_OF_MOUNT));
    assert_eq!(cluster.lease(5_000, APP, "app"), Err(TooLarge));
}

#[test]
fn the_key_of_a_mount_needs_a_backup_until_it_is_excluded() {
    use crate::state::backup::coverage::KeyBackups;

    for engine in [Engine::Pki, Engine::Ssh] {
        let mut cluster = Cluster::with_custodians();
        let id = cluster.create("ca", false);
        let needs_backup = |cluster: &Cluster| {
            let key = records::key_named(&cluster.world.tables, &name("ca")).unwrap().unwrap();
            KeyBackups::of(&cluster.world.tables, &key).unwrap().exposure.needs_backup
        };
        assert!(!needs_backup(&cluster));
        cluster.ask(enable("authority", engine, Some("ca"))).unwrap();
        assert!(needs_backup(&cluster));
        cluster.ask_about(ROOT, Some(id), BackupCommand::Exclude).unwrap();
        assert!(!needs_backup(&cluster));
    }
}
