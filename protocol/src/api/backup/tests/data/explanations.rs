//! What the cluster says that a client could do, without doing it.

use super::sessions::{BROKER, OTHER};
use super::*;
use crate::base::identity::{Identity, tagged_hash};
use crate::command::request::{ClientCommand, Grant, Role, SessionCommand};
use crate::format::v1::payload::{ContentRule, Dsse};
use crate::model::payload::Pattern;
use crate::state::{KeyUsers, foresee};
use ErrorCode::{InvalidArgument, NotFound, PermissionDenied};

impl Cluster {
    /// With the key `release`, and the client `app` that has a role on every key.
    fn with_role(role: Role) -> Self {
        let (mut cluster, _) = Self::with_session();
        let grant = Grant { role, keys: "*".to_owned() };
        cluster.ask(Action::AddClient { name: name("app"), key: identity(APP).public(), grant }).unwrap();
        cluster
    }

    fn foresees(&mut self, action: &str, key: Option<&str>) -> Result<bool, ErrorCode> {
        let check =
            Action::CheckPolicy { client: name("app"), action: action.to_owned(), key: key.map(name), at_ms: None };
        let body = self.body(ROOT, None, check);
        foresee(&self.world.tables, &body).unwrap().map(|decision| decision.permitted).map_err(|refusal| refusal.code)
    }

    fn forbid(&mut self, action: &str, condition: &str) {
        self.policy("rule", &format!("forbid (principal, action == Action::{action:?}, resource) {condition};"));
    }

    fn users(&mut self, key: &str) -> Vec<String> {
        let KeyUsers { users, .. } = self.answer_to(ROOT, ClientCommand::ListUsers(name(key))).unwrap();
        users.into_iter().map(|user| user.label).filter(|label| label == "app").collect()
    }
}

#[test]
fn a_check_names_a_key_that_exists_unless_the_action_creates_it() {
    let mut cluster = Cluster::with_role(Role::KeyAdmin);
    for (action, key, expected) in [
        ("suspend key", Some("release"), Ok(true)),
        ("sign", Some("release"), Ok(false)),
        ("create key", Some("new"), Ok(true)),
        ("suspend key", Some("new"), Err(NotFound)),
        ("suspend key", None, Err(InvalidArgument)),
        ("add client", Some("release"), Err(InvalidArgument)),
        ("fly", None, Err(InvalidArgument)),
    ] {
        assert_eq!(cluster.foresees(action, key), expected, "{action} {key:?}");
    }
}

#[test]
fn an_import_is_checked_as_a_creation_or_as_a_rotation_too() {
    let mut cluster = Cluster::with_role(Role::KeyAdmin);
    cluster.policy("import", r#"permit (principal == Client::"app", action == Action::"import key", resource);"#);
    for (forbidden, condition, expected) in [
        ("create key", "", [false, true, false, true]),
        ("rotate key", "", [true, false, true, true]),
        ("import key", r#"when { resource.name == "none" }"#, [true; 4]),
        ("create key", r#"when { resource.origin == "imported" }"#, [false, true, true, true]),
    ] {
        cluster.forbid(forbidden, condition);
        let checks =
            [("import key", "new"), ("import key", "release"), ("create key", "new"), ("suspend key", "release")];
        assert_eq!(
            checks.map(|(action, key)| cluster.foresees(action, Some(key)).unwrap()),
            expected,
            "{forbidden} {condition}"
        );
    }
}

#[test]
fn signing_is_foreseen_for_one_message_of_the_keys_payload_type() {
    let mut cluster = Cluster::with_role(Role::Signer);
    let all = || [Pattern::new("*").unwrap()].into();
    let any = Dsse { payload_types: all(), predicate_types: all() };
    let policy = KeyPolicy { content: ContentRule::Dsse(any), ..KeyPolicy::default() };
    let payload = policy.content.name();
    let key = cluster.create_with("typed", None, policy).unwrap();
    cluster.forbid("sign", &format!("unless {{ context.messages == 1 && context.payload == {payload:?} }}"));
    assert_eq!(["typed", "release"].map(|key| cluster.foresees("sign", Some(key))), [Ok(true), Ok(false)]);
    assert_eq!(["typed", "release"].map(|key| cluster.users(key).len()), [1, 0]);

    cluster.add_approver("lead", OTHER);
    cluster.policy("dual", r#"@approval("1 of leads") forbid (principal, action == Action::"sign", resource);"#);
    assert_eq!(cluster.users("typed"), ["app"]);
    let tables = &cluster.world.tables;
    let view =
        crate::state::view::key_view(tables, read(tables, &schema::key_record(&key)).unwrap().unwrap(), 0).unwrap();
    let client = records::client_of(tables, &identity(APP).public()).unwrap().unwrap();
    assert!(Viewer::of(tables, &client, &cluster.collector).unwrap().may_sign(tables, &view).unwrap());
}

#[test]
fn a_data_role_alone_makes_a_client_a_user() {
    let (mut cluster, _) = Cluster::with_data();
    cluster.create_for_data("other", false);
    assert_eq!(["data", "other"].map(|key| cluster.users(key).len()), [1, 0]);
}

#[test]
fn an_agent_is_authorised_as_for_one_message_now() {
    let mut cluster = Cluster::with_role(Role::Signer);
    cluster.forbid("sign", "unless { context.messages == 1 && context.clock == 100 }");
    cluster.time_ms = HOUR_MS;
    for (by, action, target, refusal) in [
        (APP, "sign", "release", None),
        (BROKER, "sign", "release", Some(PermissionDenied)),
        (ROOT, "add client", "release", Some(InvalidArgument)),
    ] {
        let question = SessionCommand::Authorise { action: action.to_owned(), target: target.to_owned() };
        let answer = cluster.answer_to::<crate::state::principals::Owner>(by, question);
        assert_eq!(answer.err().map(|refusal| refusal.code), refusal, "{by} {action}");
    }
}

#[test]
fn a_long_list_of_users_says_that_it_is_incomplete() {
    let (mut cluster, _) = Cluster::with_session();
    for number in 0..500_u16 {
        let key = Identity::from_seed(tagged_hash("test", &number.to_be_bytes()).as_bytes()).public();
        let grant = Grant { role: Role::Signer, keys: "release".to_owned() };
        cluster.ask(Action::AddClient { name: name(&format!("c{number}")), key, grant }).unwrap();
    }
    let KeyUsers { users, is_complete } = cluster.answer_to(ROOT, ClientCommand::ListUsers(name("release"))).unwrap();
    assert_eq!((users.len(), is_complete), (500, false));
}
