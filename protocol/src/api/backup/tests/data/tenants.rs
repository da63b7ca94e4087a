//! Tenants, mounts, the rules of secrets, and keys that have a parent.

use super::sessions::{BROKER, SESSION, role};
use super::*;
use crate::api::backup::saved::{Provenance, SavedState};
use crate::command::request::pki::{PkiCommand, PkiOperation};
use crate::command::request::{
    Availability, CatalogCommand, DeletionCommand, DeletionRules, Engine, EntryChange, Grant, LoginCommand, LoginRole,
    Mount, MountCommand, Role, SecretRules, TenantCommand, VerifiedRequest,
};
use crate::model::suite::KeySuite;
use crate::model::tenant::Tenant;
use crate::state::access::policies::can_be_approved;
use crate::state::access::policy::Approval;
use crate::state::backup::increment::{Increment, Secrets};
use crate::state::backup::updates::Updater;
use crate::state::secrets::header_to_read;
use crate::state::secrets::metadata::CHECK_AND_SET;
use crate::state::{catalog, decide_right, sessions};
use ErrorCode::{AlreadyExists, InvalidArgument, PermissionDenied, WrongState};

fn acme() -> Tenant {
    Tenant::new("acme").unwrap()
}

fn mount(path: &str, engine: Engine) -> MountCommand {
    MountCommand::Put { mount: Mount::new(name(path), engine), before: None }
}

fn child_key(called: &str, parent: KeyId) -> KeyCommand {
    let action = create_key_with(called, plan(2, 3), KeyPolicy::default(), None);
    let purpose = KeyPurpose::Derive;
    let suite = KeySuite::Ed25519;
    let rules = DeletionRules::default();
    KeyCommand::CreateWithRules {
        purpose,
        suite,
        rules,
        no_backup: false,
        parent: Some(parent),
        post_quantum: false,
        action,
    }
}

impl Cluster {
    /// With the client `app` and a session in the tenant `acme`, which have every role on everything.
    fn with_tenant() -> Self {
        let mut cluster = Self::with_custodians();
        cluster.ask(TenantCommand::Add(acme())).unwrap();
        let app = name("app");
        let key = identity(APP).public();
        cluster.ask(TenantCommand::AddClient { name: app.clone(), key, tenant: acme() }).unwrap();
        let grants = [Role::KeyAdmin, Role::Signer, Role::Auditor].map(|role| Grant { role, keys: "*".to_owned() });
        let data_grants = DataRole::ALL.map(|role| DataGrant { role, pattern: "*".to_owned() });
        grants
            .iter()
            .cloned()
            .for_each(|grant| drop(cluster.ask(Action::AddClient { name: app.clone(), key, grant }).unwrap()));
        data_grants
            .iter()
            .cloned()
            .for_each(|grant| drop(cluster.ask(GrantCommand::Add { name: app.clone(), key, grant }).unwrap()));
        cluster.add_broker();
        let role = LoginRole { grants: grants.into(), data_grants: data_grants.into(), tenant: Some(acme()), ..role() };
        cluster.ask(LoginCommand::PutRole { role, replace: false }).unwrap();
        cluster.log_in(BROKER, "job", SESSION).unwrap();
        cluster
    }

    fn may(&mut self, by: u16, key: Option<KeyId>, command: impl Into<Command>) -> Result<(), ErrorCode> {
        let request = VerifiedRequest::for_test(self.body(by, key, command));
        let requester = sessions::requester(&self.world.tables, &identity(by).public(), self.time_ms).unwrap().unwrap();
        decide_right(&self.world.tables, &requester.client, &request).unwrap().map_err(|refusal| refusal.code)
    }

    /// The state, and the last entry that it has.
    fn saved_in_folder(&self) -> (SavedState, u64) {
        let origin = Origin::of(&self.world.tables);
        let full = Increment::full(&self.world.tables, Secrets::All);
        (
            SavedState::of_increment(origin.unwrap(), full.unwrap(), Provenance::Folder).unwrap(),
            self.history.len() as u64,
        )
    }

    fn set_rules(&mut self, at: &str, rules: SecretRules) {
        self.ask(SecretCommand::ChangeMetadata { path: path(at), labels: [].into(), rules: Some(rules) }).unwrap();
    }
}

fn leave_acme() -> Action {
    Action::RemoveFromGroup { group: acme().group(), clients: [name("app")].into() }
}

#[test]
fn a_client_leaves_its_tenant_only_without_roles_beyond_it() {
    for (pattern, is_inside) in
        [("*", false), ("acme*", false), ("*/db", false), ("globex/db", false), ("acme/*", true), ("acme/db", true)]
    {
        let key = identity(APP).public();
        let on_key = Grant { role: Role::Signer, keys: pattern.to_owned() };
        let on_secret = DataGrant { role: DataRole::SecretReader, pattern: format!("@{pattern}") };
        for grant in [
            Command::from(Action::AddClient { name: name("app"), key, grant: on_key }),
            GrantCommand::Add { name: name("app"), key, grant: on_secret }.into(),
        ] {
            let mut cluster = Cluster::new(3);
            cluster.ask(TenantCommand::Add(acme())).unwrap();
            cluster.ask(TenantCommand::AddClient { name: name("app"), key, tenant: acme() }).unwrap();
            cluster.ask(grant.clone()).unwrap();
            let left = cluster.ask(leave_acme()).map(drop).map_err(|refusal| refusal.code);
            assert_eq!(left, if is_inside { Ok(()) } else { Err(InvalidArgument) }, "{grant:?}");
            // The released rules stay.
            cluster.set_state_version(3);
            assert_eq!(cluster.ask(leave_acme()).is_ok(), !is_inside);
        }
    }
}

#[test]
fn a_client_leaves_its_tenant_only_if_no_policy_or_login_role_then_gives_it_more() {
    let permit = |scope: &str| {
        let text = format!(r#"permit ({scope}, action == Action::"sign", resource);"#);
        Command::from(Action::PutPolicy { name: name("rule"), text })
    };
    let broker_of = |tenant| {
        let role = LoginRole { brokers: [name("app")].into(), tenant, ..role() };
        Command::from(LoginCommand::PutRole { role, replace: false })
    };
    for (right, may_leave) in [
        (permit("principal"), false),
        (permit(r#"principal == Client::"app""#), false),
        (permit(r#"principal in Group::"signers""#), false),
        (permit(r#"principal in Group::"others""#), true),
        (permit(r#"principal in Group::"symbolon/tenant/acme""#), true),
        (broker_of(None), false),
        (broker_of(Some(acme())), true),
    ] {
        let mut cluster = Cluster::new(3);
        let key = identity(APP).public();
        cluster.ask(TenantCommand::Add(acme())).unwrap();
        cluster.ask(LoginCommand::AddBroker { name: name("app"), key }).unwrap();
        cluster.ask(Action::AddToGroup { group: name("signers"), clients: [name("app")].into() }).unwrap();
        cluster.ask(right.clone()).unwrap();
        cluster.ask(TenantCommand::AddClient { name: name("app"), key, tenant: acme() }).unwrap();
        let left = cluster.ask(leave_acme()).map(drop).map_err(|refusal| refusal.code);
        assert_eq!(left, if may_leave { Ok(()) } else { Err(InvalidArgument) }, "{right:?}");
    }
}

#[test]
fn a_tenants_client_becomes_a_broker_only_of_that_tenants_roles() {
    let mut cluster = Cluster::new(3);
    cluster.add_broker();
    cluster.ask(TenantCommand::Add(acme())).unwrap();
    cluster.ask(TenantCommand::AddClient { name: name("app"), key: identity(APP).public(), tenant: acme() }).unwrap();
    let put = |role| LoginCommand::PutRole { role, replace: true };
    let assign = LoginCommand::AssignBroker { role: name("ci"), client: name("app") };
    cluster.ask(put(role())).unwrap();
    assert_eq!(code(cluster.ask(assign.clone())), InvalidArgument);
    assert_eq!(code(cluster.ask(put(LoginRole { brokers: [name("app")].into(), ..role() }))), InvalidArgument);
    cluster.ask(put(LoginRole { tenant: Some(acme()), ..role() })).unwrap();
    cluster.ask(assign).unwrap();
}

#[test]
fn a_role_that_was_proposed_for_a_tenants_client_is_never_granted_outside() {
    const LEAD: u16 = 150;
    for exit in [leave_acme(), Action::RemoveClient { name: name("app") }] {
        let mut cluster = Cluster::new(3);
        let key = identity(APP).public();
        cluster.ask(TenantCommand::Add(acme())).unwrap();
        cluster.ask(TenantCommand::AddClient { name: name("app"), key, tenant: acme() }).unwrap();
        cluster.add_approver("lead", LEAD);
        cluster
            .policy("dual", r#"@approval("1 of leads") forbid (principal, action == Action::"add client", resource);"#);
        let on_keys = Grant { role: Role::Signer, keys: "*".to_owned() };
        let on_secrets = DataGrant { role: DataRole::SecretReader, pattern: "*".to_owned() };
        let for_other = Action::AddClient { name: name("other"), key: identity(151).public(), grant: on_keys.clone() };
        let proposals = [
            Command::from(Action::AddClient { name: name("app"), key, grant: on_keys }),
            GrantCommand::Add { name: name("app"), key, grant: on_secrets }.into(),
            for_other.into(),
        ]
        .map(|command| cluster.ask(command).unwrap().0);

        cluster.ask(exit).unwrap();
        let approve =
            |proposal| cluster.ask_about(LEAD, None, Action::Approve { proposal }).map_err(|error| error.code).err();
        assert_eq!(proposals.map(approve), [Some(WrongState), Some(WrongState), None]);
    }
}

#[test]
fn a_tenant_reaches_nothing_outside_whatever_roles_and_policies_say() {
    let mut cluster = Cluster::with_tenant();
    cluster.policy("all", r#"permit (principal in Group::"symbolon/tenant/acme", action, resource);"#);
    for (prefix, expected) in [
        ("acme/", Ok(())),
        ("", Err(PermissionDenied)),
        ("acme2/", Err(PermissionDenied)),
        ("shop/acme/", Err(PermissionDenied)),
    ] {
        let called = format!("{prefix}data");
        let at = format!("@{prefix}kv/db");
        let key = cluster.create_for_data(&called, false);
        cluster.put(&at, key, 1);
        let commands: [(Option<KeyId>, Command); 11] = [
            (Some(key), Action::SuspendKey.into()),
            (Some(key), Action::Sign.into()),
            (None, Action::ShowKey { name: name(&called) }.into()),
            (None, create_key_with(&format!("{prefix}new"), plan(2, 3), KeyPolicy::default(), None).into()),
            (None, child_key(&format!("{called}/hmac"), key).into()),
            (None, CatalogCommand::Remove(name(&called)).into()),
            (None, SecretCommand::Fetch { path: path(&at), version: None }.into()),
            (None, SecretCommand::Delete { path: path(&at), version: None }.into()),
            (None, SecretCommand::ShowDetails(path(&format!("{prefix}absent"))).into()),
            (None, SecretCommand::Prepare { path: path("acme/new"), key: Some(name(&called)) }.into()),
            (None, mount(&format!("{prefix}kv"), Engine::Kv).into()),
        ];
        for (by, (key, command)) in [APP, SESSION].into_iter().flat_map(|by| commands.iter().map(move |one| (by, one)))
        {
            assert_eq!(cluster.may(by, *key, command.clone()), expected, "{command:?}");
        }
    }
    for by in [APP, SESSION] {
        assert_eq!(cluster.may(by, None, Action::Status), Ok(()));
        for command in [Action::ListPolicies, Action::Doctor, Action::RemovePolicy { name: name("all") }] {
            assert_eq!(cluster.may(by, None, command), Err(PermissionDenied));
        }
    }
    let client = records::client_of(&cluster.world.tables, &identity(APP).public());
    let body = cluster.body(APP, None, Action::Status);
    assert!(!Viewer::of(&cluster.world.tables, &client.unwrap().unwrap(), &body).unwrap().sees_all().unwrap());
}

#[test]
fn a_client_has_one_tenant_and_does_not_manage_the_cluster() {
    let mut cluster = Cluster::with_tenant();
    let other = Tenant::new("shop").unwrap();
    let join = |group, client: &str| Action::AddToGroup { group, clients: [name(client)].into() };
    assert_eq!(code(cluster.ask(join(other.group(), "broker"))), ErrorCode::NotFound);
    cluster.ask(TenantCommand::Add(other.clone())).unwrap();
    let grant = Grant { role: Role::Operator, keys: "*".to_owned() };
    let appoint = Action::AddClient { name: name("app"), key: identity(APP).public(), grant };
    for refused in
        [join(other.group(), "app"), join(acme().group(), "root"), join(name("symbolon/login/ci"), "app"), appoint]
    {
        assert_eq!(code(cluster.ask(refused)), InvalidArgument);
    }
    assert_eq!(code(cluster.ask(TenantCommand::Remove(acme()))), WrongState);
    // It could act as any subject of the other tenant.
    cluster.ask(join(other.group(), "broker")).unwrap();
    assert_eq!(code(cluster.log_in(BROKER, "job", 140)), PermissionDenied);
}

#[test]
fn a_backup_file_restores_a_client_into_its_tenant() {
    let mut old = Cluster::with_tenant();
    let key = old.create_for_data("data", true);
    let mut new = old.restored();
    new.ask(RestoreCommand::ConfirmClients([name("app")].into())).unwrap();
    assert_eq!(new.may(APP, Some(key), Action::SuspendKey), Err(PermissionDenied));
}

#[test]
fn a_tenant_has_its_own_default_key_and_keeps_older_secrets() {
    let mut cluster = Cluster::with_tenant();
    let default_key = |at| secrets_default(&cluster, at);
    assert_eq!(
        ["acme/db", "@acme/secret/db", "shop/db", "acme"].map(default_key),
        ["acme/secrets", "acme/secrets", "secrets", "secrets"]
    );
    let shared = cluster.create_for_data("secrets", false);
    cluster.put("@acme/secret/old", shared, 1);
    let write = |at, key: Option<&str>| SecretCommand::Prepare { path: path(at), key: key.map(name) };
    assert_eq!(cluster.may(APP, None, write("@acme/secret/old", None)), Ok(()));
    assert_eq!(cluster.may(APP, None, write("@acme/secret/new", Some("secrets"))), Err(PermissionDenied));
}

fn secrets_default(cluster: &Cluster, at: &str) -> String {
    crate::state::secrets::default_key(&cluster.world.tables, &path(at)).unwrap().to_string()
}

#[test]
fn mounts_do_not_overlap_and_are_removed_only_when_empty() {
    let mut cluster = Cluster::with_tenant();
    for (at, engine) in [
        ("apps/prod", Engine::Kv),
        ("apps/production", Engine::Transit),
        ("acme/secret", Engine::Kv),
        ("secret", Engine::Kv),
    ] {
        cluster.ask(mount(at, engine)).unwrap();
    }
    for at in ["apps", "apps/prod/eu", "acme", "secret/team", "transit", "acme/transit", "apps/production"] {
        assert_eq!(code(cluster.ask(mount(at, Engine::Kv))), AlreadyExists, "{at}");
    }
    assert_eq!(code(cluster.ask(mount("apps/prod", Engine::Kv))), WrongState);

    let key = cluster.create_for_data("apps/production/data", false);
    cluster.put("@apps/prod/db", key, 1);
    let remove = [("apps/prod", Engine::Kv), ("apps/production", Engine::Transit)]
        .map(|(at, engine)| MountCommand::Remove(name(at), engine));
    assert_eq!(remove.clone().map(|remove| code(cluster.ask(remove))), [WrongState; 2]);
    cluster.delete("@apps/prod/db", None);
    let delete = DeletionCommand::Delete { confirm: name("apps/production/data"), wait_ms: 0, companion: None };
    cluster.change(key, VersionSelector::All, delete);
    remove.into_iter().for_each(|remove| drop(cluster.ask(remove).unwrap()));
}

#[test]
fn a_mount_nests_in_a_default_one_unless_it_would_take_its_paths() {
    let mut cluster = Cluster::with_tenant();
    for at in ["secret/data", "secret/config", "secret/metadata/a", "transit/keys", "acme/secret/data"] {
        assert_eq!(code(cluster.ask(mount(at, Engine::Kv))), AlreadyExists, "{at}");
    }
    for at in ["secret/team-a", "acme/secret/team-a"] {
        cluster.ask(mount(at, Engine::Kv)).unwrap();
    }
    cluster.set_state_version(4);
    assert_eq!(code(cluster.ask(mount("secret/team-b", Engine::Kv))), AlreadyExists);
}

#[test]
fn a_mount_stays_while_any_version_of_a_secret_can_be_recovered() {
    use crate::command::request::Availability::{Destroyed, Disabled};
    let (mut cluster, key) = Cluster::with_data();
    cluster.ask(mount("team", Engine::Kv)).unwrap();
    let [first, second] = [(); 2].map(|()| cluster.put("@team/db", key, 1).version);
    let removals =
        [(second, Disabled), (first, Disabled), (second, Destroyed), (first, Destroyed)].map(|(version, to)| {
            cluster
                .ask(SecretCommand::SetAvailability { path: path("@team/db"), versions: [version].into(), to })
                .unwrap();
            cluster.ask(MountCommand::Remove(name("team"), Engine::Kv)).map(drop).map_err(|refusal| refusal.code)
        });
    assert_eq!(removals, [Err(WrongState), Err(WrongState), Err(WrongState), Ok(())]);
}

#[test]
fn a_secret_has_room_for_as_many_labels_as_in_vault() {
    let (mut cluster, _) = Cluster::with_data();
    let labels = |numbers: std::ops::Range<u8>| {
        let labels = numbers.map(|number| (format!("{number:0128}"), Some("v".repeat(512)))).collect();
        SecretCommand::ChangeMetadata { path: path("labelled"), labels, rules: None }
    };
    [0..32, 32..64].into_iter().for_each(|numbers| drop(cluster.ask(labels(numbers)).unwrap()));
    assert_eq!(code(cluster.ask(labels(64..65))), ErrorCode::TooLarge);
}

#[test]
fn a_folder_lists_each_entry_that_a_client_may_see_once() {
    let (mut cluster, key) = Cluster::with_data();
    let many = (0..20).map(|number| format!("top/a/{number}"));
    for at in many.chain(["top/a", "top/a-b", "top/a0", "top/b/c/d", "top/z/y", "topmost"].map(str::to_owned)) {
        cluster.put(&at, key, 1);
    }
    let grant = DataGrant { role: DataRole::SecretReader, pattern: "top/a/9".to_owned() };
    cluster.ask(GrantCommand::Add { name: name("guest"), key: identity(199).public(), grant }).unwrap();
    let mut list = |by, after: &str| {
        let list = SecretCommand::ListFolder { prefix: "top/".to_owned(), after: after.to_owned() };
        cluster.answer_to::<crate::state::secrets::folder::FolderPage>(by, list).unwrap().entries
    };
    assert_eq!(list(ROOT, ""), ["top/a", "top/a-b", "top/a/", "top/a0", "top/b/", "top/z/"]);
    assert_eq!(list(ROOT, "top/a/"), ["top/a0", "top/b/", "top/z/"]);
    assert_eq!(list(199, ""), ["top/a/"]);
}

#[test]
fn changing_a_kv_mount_takes_a_right_on_all_its_secrets() {
    let mut cluster = Cluster::with_custodians();
    for (pattern, expected) in [("@apps/prod/db*", Err(PermissionDenied)), ("@apps/prod/*", Ok(()))] {
        let grant = DataGrant { role: DataRole::SecretAdmin, pattern: pattern.to_owned() };
        cluster.ask(GrantCommand::Add { name: name("app"), key: identity(APP).public(), grant }).unwrap();
        assert_eq!(cluster.may(APP, None, mount("apps/prod", Engine::Kv)), expected);
    }
    for other in [mount("apps/prod", Engine::Transit), mount("apps", Engine::Kv), mount("secret", Engine::Kv)] {
        assert_eq!(cluster.may(APP, None, other), Err(PermissionDenied));
    }
}

#[test]
fn the_rules_of_a_secret_and_its_mount_bind_every_write_and_read() {
    let (mut cluster, key) = Cluster::with_data();
    let rules = SecretRules { max_versions: Some(2), lifetime_ms: Some(HOUR_MS), ..SecretRules::default() };
    cluster
        .ask(MountCommand::Put { mount: Mount { rules, ..Mount::new(name("kv"), Engine::Kv) }, before: None })
        .unwrap();
    let ids = [(); 3].map(|()| cluster.put("@kv/db", key, 1));
    assert!(cluster.secret("@kv/db").unwrap().versions.keys().eq(&[2, 3]));
    let reads = |after_ms| header_to_read(&cluster.world.tables, &ids[2], true, cluster.time_ms + after_ms).is_ok();
    assert!(reads(HOUR_MS - 1) && !reads(HOUR_MS));

    cluster.set_rules("@kv/db", SecretRules { requires_check_and_set: true, ..SecretRules::default() });
    let secret = cluster.next_id("@kv/db");
    let ciphertext = Ciphertext { header: header(key, 1), body: vec![7; 40].into() };
    let put = SecretCommand::Put { secret, ciphertext, grace_ms: 0, chose_key: true };
    assert_eq!(code(cluster.ask_about(ROOT, Some(key), put.clone())), InvalidArgument);
    let mut checked = cluster.body(ROOT, Some(key), put);
    checked.context.insert(CHECK_AND_SET.to_owned(), String::new());
    cluster.submit(ROOT, &checked).unwrap();

    let grant = DataGrant { role: DataRole::SecretWriter, pattern: "*".to_owned() };
    cluster.ask(GrantCommand::Add { name: name("app"), key: identity(APP).public(), grant }).unwrap();
    let change = |rules| SecretCommand::ChangeMetadata { path: path("db"), labels: [].into(), rules };
    assert_eq!([None, Some(rules)].map(|rules| cluster.may(APP, None, change(rules))), [Ok(()), Err(PermissionDenied)]);

    cluster.set_rules("unwritten", rules);
    ["@kv/db", "unwritten", "db"].into_iter().for_each(|at| cluster.delete(at, None));
    assert_eq!((cluster.rows(schema::SECRET_METADATA).len(), store::size(&cluster.world.tables).unwrap()), (0, 0));
}

#[test]
fn a_conditional_change_of_metadata_either_creates_or_updates() {
    let (mut cluster, key) = Cluster::with_data();
    cluster.put("written", key, 1);
    let rules = SecretRules { max_versions: Some(2), ..SecretRules::default() };
    let change =
        |at, exists, rules| SecretCommand::ChangeMetadataIf { exists, path: path(at), labels: [].into(), rules };
    for (at, exists) in [("written", false), ("new", true)] {
        assert_eq!(code(cluster.ask(change(at, exists, Some(rules)))), ErrorCode::WrongState, "{at}");
    }
    assert!(cluster.rows(schema::SECRET_METADATA).is_empty());
    for (at, exists) in [("written", true), ("new", false), ("new", true)] {
        cluster.ask(change(at, exists, Some(rules))).unwrap();
    }
    assert_eq!(code(cluster.ask(change("new", false, None))), ErrorCode::WrongState);
    assert_eq!(cluster.rows(schema::SECRET_METADATA).len(), 2);

    let grant = DataGrant { role: DataRole::SecretWriter, pattern: "*".to_owned() };
    cluster.ask(GrantCommand::Add { name: name("app"), key: identity(APP).public(), grant }).unwrap();
    let allowed = [None, Some(rules)].map(|rules| cluster.may(APP, None, change("new", true, rules)));
    assert_eq!(allowed, [Ok(()), Err(PermissionDenied)]);
}

#[test]
fn a_child_key_is_decided_on_its_parents_name_alone() {
    let mut cluster = Cluster::with_custodians();
    let orders = cluster.create_for_data("orders", false);
    for (client, number, keys) in [("own", APP, "orders"), ("neighbour", BROKER, "orders/*")] {
        let grant = Grant { role: Role::KeyAdmin, keys: keys.to_owned() };
        cluster.ask(Action::AddClient { name: name(client), key: identity(number).public(), grant }).unwrap();
    }
    assert_eq!(code(cluster.ask_about(BROKER, None, child_key("orders/hmac", orders))), PermissionDenied);
    for taken in ["orders/cards", "other/hmac", "orders/0123abcd/x"] {
        assert_eq!(code(cluster.ask_about(APP, None, child_key(taken, orders))), InvalidArgument, "{taken}");
    }
    let successor =
        KeyPurpose::Derive.key_id(&cluster.ask_about(APP, None, child_key("orders/0123abcd", orders)).unwrap().0);
    let companion = KeyPurpose::Derive
        .key_id(&cluster.ask_about(APP, None, child_key("orders/0123abcd/hmac", successor)).unwrap().0);
    let suspends =
        |cluster: &mut Cluster, by| [successor, companion].map(|key| cluster.may(by, Some(key), Action::SuspendKey));
    assert_eq!([APP, BROKER].map(|by| suspends(&mut cluster, by)), [[Ok(()); 2], [Err(PermissionDenied); 2]]);
    cluster.policy("keep", r#"forbid (principal, action == Action::"suspend key", resource == Key::"orders");"#);
    assert_eq!(suspends(&mut cluster, APP), [Err(PermissionDenied); 2]);
}

#[test]
fn a_tenants_client_votes_only_inside_its_tenant() {
    let mut cluster = Cluster::with_tenant();
    let keys = ["acme/data", "shop/data"].map(|called| cluster.create_for_data(called, false));
    cluster.ask(Action::AddToGroup { group: name("leads"), clients: [name("app")].into() }).unwrap();
    cluster.policy("two", r#"@approval("1 of leads") forbid (principal, action == Action::"suspend key", resource);"#);
    let [own, foreign] = keys.map(|key| cluster.ask_about(ROOT, Some(key), Action::SuspendKey).unwrap().0);
    let app = records::client_of(&cluster.world.tables, &identity(APP).public()).unwrap().unwrap();
    assert_eq!(crate::state::proposals::list(&cluster.world.tables, &app, false).unwrap().len(), 1);
    assert_eq!(code(cluster.ask_about(APP, None, Action::Approve { proposal: foreign })), PermissionDenied);
    cluster.ask_about(APP, None, Action::Approve { proposal: own }).unwrap();
}

#[test]
fn no_cursor_or_public_list_names_another_tenants_key() {
    let mut cluster = Cluster::with_tenant();
    let key = cluster.create_for_data("shop/data", false);
    for number in 0..3_000 {
        let row = schema::key_name(&name(&format!("shop/{number}")));
        cluster.world.tables.insert(row, crate::base::wire::encode(&key));
    }
    let body = cluster.body(APP, None, Action::Status);
    let tables = &cluster.world.tables;
    let viewer =
        Viewer::of(tables, &records::client_of(tables, &identity(APP).public()).unwrap().unwrap(), &body).unwrap();
    assert_eq!(crate::state::view::key_page(tables, &viewer, "", 10, &[].into(), 0).unwrap(), (vec![], None));
    assert_eq!(crate::state::backup::backups::view::overview(tables, &viewer, None, None).unwrap().next, None);
    let revocations = Action::Audit(crate::command::query::Question::Revocations);
    assert_eq!([APP, ROOT].map(|by| cluster.may(by, None, revocations.clone())), [Err(PermissionDenied), Ok(())]);
}

#[test]
fn a_child_keeps_the_name_of_a_parent_that_a_restore_has_left_out() {
    let mut cluster = Cluster::with_custodians();
    let orders = cluster.create_for_data("orders", false);
    let mut create = |called, parent| KeyPurpose::Derive.key_id(&cluster.ask(child_key(called, parent)).unwrap().0);
    let successor = create("orders/0123abcd", orders);
    let companion = create("orders/0123abcd/hmac", successor);
    cluster.world.tables.remove(&schema::key_record(&orders));
    cluster.world.tables.remove(&schema::key_name(&name("orders")));
    let next = KeyPurpose::Derive.key_id(&cluster.ask(child_key("orders/89abcdef", successor)).unwrap().0);
    cluster.policy("keep", r#"forbid (principal, action == Action::"suspend key", resource == Key::"orders");"#);
    for key in [successor, companion, next] {
        assert_eq!(cluster.may(ROOT, Some(key), Action::SuspendKey), Err(PermissionDenied));
    }
}

#[test]
fn no_restore_brings_back_a_version_that_expired_or_was_one_too_many() {
    let (mut cluster, key) = Cluster::with_data();
    cluster.set_rules(
        "brief",
        SecretRules { max_versions: Some(2), lifetime_ms: Some(HOUR_MS), ..SecretRules::default() },
    );
    cluster.put("brief", key, 1);
    let (mut saved, after) = cluster.saved_in_folder();
    (0..2).for_each(|_| drop(cluster.put("brief", key, 1)));
    cluster.set_rules("brief", SecretRules::default());
    cluster.put("brief", key, 1);
    saved.updater().replay(&cluster.history, after);
    assert!(saved.snapshot.secrets.by_path[&path("brief")].values.keys().eq(&[2, 3, 4]));
    assert!(saved.supplement.secret_metadata[&path("brief")].expiries.keys().eq(&[2, 3]));

    cluster.wait(HOUR_MS);
    let file = Snapshot::of(&cluster.world.tables, [key]).unwrap();
    assert!(file.secrets.by_path[&path("brief")].record.closed.keys().eq(&[2, 3]));
}

#[test]
fn an_approver_that_policy_changes_need_cannot_join_a_tenant() {
    let mut cluster = Cluster::with_tenant();
    cluster.ask(Action::AddToGroup { group: name("leads"), clients: ["app", "broker"].map(name).into() }).unwrap();
    cluster
        .policy("two", r#"@approval("1 of leads") forbid (principal, action == Action::"remove policy", resource);"#);
    let join = TenantCommand::AddClient { name: name("broker"), key: identity(BROKER).public(), tenant: acme() };
    assert_eq!(code(cluster.ask(join)), ErrorCode::LastAdministrator);
}

#[test]
fn a_restore_that_lacks_some_rules_prunes_no_version() {
    let (mut cluster, key) = Cluster::with_data();
    let keep = |kept| SecretRules { max_versions: Some(kept), ..SecretRules::default() };
    cluster.set_rules("@kv/own", keep(10));
    ["@kv/own", "@kv/later"].into_iter().for_each(|at| drop(cluster.put(at, key, 1)));
    let mut file = Snapshot::of(&cluster.world.tables, [key]).unwrap();
    let after = cluster.history.len() as u64;
    let mount = Mount { rules: keep(1), ..Mount::new(name("kv"), Engine::Kv) };
    cluster.ask(MountCommand::Put { mount, before: None }).unwrap();
    cluster.set_rules("@kv/later", SecretRules { lifetime_ms: Some(HOUR_MS), ..keep(2) });
    ["@kv/own", "@kv/later"].into_iter().for_each(|at| drop(cluster.put(at, key, 1)));

    let mut supplement = Default::default();
    Updater::new(&mut file).with_supplement(&mut supplement).replay(&cluster.history, after);
    assert!(["@kv/own", "@kv/later"].into_iter().all(|at| file.secrets.by_path[&path(at)].values.keys().eq(&[1, 2])));
    assert_eq!(supplement.tenancy.mounts[&name("kv")].rules, SecretRules::default());
    assert!(supplement.secret_metadata[&path("@kv/later")].expiries.keys().eq(&[2]));
}

#[test]
fn a_restore_restarts_the_lifetime_of_a_version_that_was_enabled_again() {
    let (mut cluster, key) = Cluster::with_data();
    let brief = SecretRules { lifetime_ms: Some(HOUR_MS), ..SecretRules::default() };
    cluster.set_rules("lifted", brief);
    ["lifted", "limited"].into_iter().for_each(|at| drop(cluster.put(at, key, 1)));
    let (mut saved, after) = cluster.saved_in_folder();
    for (at, rules) in [("lifted", SecretRules::default()), ("limited", brief)] {
        cluster.set_rules(at, rules);
        let versions = [1].into();
        let to = Availability::Enabled;
        cluster.ask(SecretCommand::SetAvailability { path: path(at), versions, to }).unwrap();
    }
    saved.updater().replay(&cluster.history, after);
    assert_eq!(["lifted", "limited"].map(|at| saved.supplement.secret_metadata[&path(at)].expiries.len()), [0, 1]);
}

#[test]
fn another_tenants_client_is_no_possible_approver() {
    let mut cluster = Cluster::with_tenant();
    let keys = ["acme/release", "shop/release"].map(|called| cluster.create(called, false));
    cluster.ask(Action::AddToGroup { group: name("leads"), clients: [name("app")].into() }).unwrap();
    let [own, foreign] = keys.map(|key| {
        let body = RequestBody::for_test(cluster.id(), identity(ROOT).public(), cluster.time_ms, Action::Sign);
        let body = RequestBody { key: Some(key), ..body }.widen();
        let approvals = [Approval {
            needed: 1,
            group: name("leads"),
            requester_counts: false,
            second_factor: false,
            within_ms: None,
        }];
        can_be_approved(&cluster.world.tables, &name("root"), &approvals.into(), Some(&body)).unwrap()
    });
    assert!(own && !foreign);
}

#[test]
fn an_alias_is_not_put_over_a_key_that_its_creator_does_not_administer() {
    let mut cluster = Cluster::with_custodians();
    let grant = Grant { role: Role::KeyAdmin, keys: "aws/*".to_owned() };
    cluster.ask(Action::AddClient { name: name("app"), key: identity(APP).public(), grant }).unwrap();
    cluster.create_for_data("orders", false);
    let alias = |own: &str| {
        CatalogCommand::Change(name(&format!("aws/alias/{own}")), EntryChange::default().with_target(name("aws/mine")))
    };
    assert_eq!(code(cluster.ask_about(APP, None, alias("orders"))), AlreadyExists);
    let pin = CatalogCommand::Change(name("aws/alias/orders"), EntryChange::default().with_target(name("orders")));
    assert_eq!(code(cluster.ask_about(APP, None, pin.clone())), AlreadyExists);
    let grant = Grant { role: Role::Signer, keys: "orders".to_owned() };
    cluster.ask(Action::AddClient { name: name("app"), key: identity(APP).public(), grant }).unwrap();
    cluster.ask_about(APP, None, pin).unwrap();
    assert_eq!(code(cluster.ask_about(APP, None, alias("orders"))), AlreadyExists);
    cluster.ask_about(APP, None, alias("cards")).unwrap();
    cluster.set_state_version(2);
    cluster.ask_about(APP, None, alias("orders")).unwrap();
}

#[test]
fn an_alias_over_a_key_needs_the_approvals_of_that_key() {
    let mut cluster = Cluster::with_custodians();
    cluster.create_for_data("orders", false);
    cluster.add_approver("app", APP);
    let on_orders = r#"action == Action::"set key policy", resource) when { resource.name == "orders" };"#;
    cluster.policy("two", &format!(r#"@approval("1 of leads") forbid (principal, {on_orders}"#));
    let alias = name("aws/alias/orders");
    let target = |cluster: &Cluster| Some(catalog::all(&cluster.world.tables).unwrap().remove(&alias)?.target);

    let redirect = CatalogCommand::Change(alias.clone(), EntryChange::default().with_target(name("aws/mine")));
    let (proposal, _) = cluster.ask_about(ROOT, None, redirect).unwrap();
    assert_eq!(target(&cluster), None);
    cluster.ask_about(APP, None, Action::Approve { proposal }).unwrap();
    assert_eq!(target(&cluster), Some(Some(name("aws/mine"))));

    let again = CatalogCommand::Change(alias.clone(), EntryChange::default().with_target(name("aws/other")));
    assert!(matches!(cluster.ask(again).unwrap().1, Outcome::Waiting { .. }));
}

#[test]
fn a_tenant_sees_the_further_keys_of_its_own_mounts_only() {
    let mut cluster = Cluster::with_tenant();
    cluster.create("release", false);
    for (path, expected) in [("acme/pki", vec![name("release")]), ("acme2/pki", Vec::new()), ("pki", Vec::new())] {
        let at = |operation| PkiCommand { mount: name(path), operation };
        cluster.ask(mount(path, Engine::Pki)).unwrap();
        cluster.ask(at(PkiOperation::AddKey(name("release")))).unwrap();
        for member in [APP, SESSION] {
            let shown = cluster.query(member, at(PkiOperation::ShowKeys)).unwrap();
            assert_eq!(decode(&shown), Ok(BTreeSet::from_iter(expected.clone())), "{path}");
        }
    }
}

#[test]
fn a_client_that_joined_a_tenant_after_the_backup_is_restored_into_it() {
    let (mut cluster, _) = Cluster::with_data();
    let (mut saved, after) = cluster.saved_in_folder();
    cluster.ask(TenantCommand::Add(acme())).unwrap();
    cluster.ask(TenantCommand::AddClient { name: name("app"), key: identity(APP).public(), tenant: acme() }).unwrap();
    let mut updater = saved.updater();
    updater.replay(&cluster.history, after);
    let report = updater.finish().join("\n");
    assert!(report.contains("tenant `acme` was added") && report.contains("`app` joined tenant `acme`"), "{report}");
    let confined = saved.snapshot.clients.iter().filter(|client| client.groups.contains(&acme().group()));
    assert!(confined.map(|client| client.record.name.as_str()).eq(["app"]));
}

#[test]
fn tenants_are_listed_and_limited() {
    let mut cluster = Cluster::new(3);
    cluster.ask(TenantCommand::Add(acme())).unwrap();
    assert_eq!(cluster.answer_to(ROOT, TenantCommand::List), Ok(vec![(acme(), 1_000_u64)]));
    let tenant = |number| Tenant::new(&format!("t{number}")).unwrap();
    for tenant in (2..crate::base::limits::TENANTS).map(tenant) {
        cluster.world.tables.insert(schema::tenant(tenant.name()), encode(&(tenant.clone(), 0_u64)));
    }
    cluster.ask(TenantCommand::Add(tenant(0))).unwrap();
    assert_eq!(code(cluster.ask(TenantCommand::Add(tenant(1)))), InvalidArgument);
}
