//! The rights that a request needs beside its own, and what a refusal or a read reveals.

use super::sessions::{BROKER, OTHER, SESSION};
use super::*;
use crate::base::wire::Bytes;
use crate::command::operation::{Item, Label, Operation};
use crate::command::request::{
    CatalogCommand, EntryChange, EvaluateCommand, MessageDigest, SessionCommand, TenantCommand, VerifiedRequest,
};
use crate::format::v1::payload::ContentRule;
use crate::model::settings::Setting;
use crate::model::suite::RsaScheme;
use crate::model::tenant::Tenant;
use crate::schemes::evaluate::tests::evaluations;
use crate::state::access::evaluation;
use crate::state::access::rights::foresee;
use crate::state::access::signing::{self, Clocks};
use crate::state::keys::staging;
use crate::state::{decide_right, split_stop, view};
use ErrorCode::{InvalidArgument, PermissionDenied, SecondFactorNeeded, WrongState};

fn forbid(verb: &str) -> String {
    format!(r#"forbid (principal, action == Action::"{verb}", resource);"#)
}

fn require_factor(verb: &str) -> String {
    format!(r#"@second_factor("required") {}"#, forbid(verb))
}

fn client(cluster: &Cluster, number: u16) -> records::ClientRecord {
    records::client_of(&cluster.world.tables, &identity(number).public()).unwrap().unwrap()
}

fn clocks(cluster: &Cluster) -> Clocks {
    Clocks { now_ms: cluster.time_ms, state_ms: cluster.time_ms }
}

/// The decision on a request of `root`, before it is ordered or answered.
fn admit(cluster: &mut Cluster, command: impl Into<Command>) -> Result<(), ErrorCode> {
    let request = VerifiedRequest::for_test(cluster.body(ROOT, None, command));
    decide_right(&cluster.world.tables, &client(cluster, ROOT), &request).unwrap().map_err(|refusal| refusal.code)
}

/// Whether the authorisation context of an operation by `root` can be loaded.
fn look_up(cluster: &mut Cluster, key: KeyId, version: VersionSelector, operation: Operation) -> Result<(), Refusal> {
    let body = RequestBody { version, ..cluster.body(ROOT, Some(key), EvaluateCommand::Allow(operation)) };
    let standing = evaluation::Standing::of(&cluster.world.tables, &client(cluster, ROOT), &body, cluster.time_ms);
    split_stop(standing).unwrap().map(drop)
}

#[test]
fn the_reads_before_the_use_of_a_secret_need_no_second_factor_but_a_change_does() {
    let (mut cluster, key) = Cluster::with_data();
    cluster.policy("touch", &["read secret", "remove client"].map(require_factor).concat());
    assert_eq!(admit(&mut cluster, SecretCommand::Fetch { path: path("db"), version: None }), Ok(()));
    let read = Operation::ReadSecret { secret: cluster.secret("db").unwrap().id(1), as_current: true };
    assert_eq!(look_up(&mut cluster, key, VersionSelector::Number(v(1)), read), Ok(()));
    assert_eq!(admit(&mut cluster, Action::RemoveClient { name: name("app") }), Err(SecondFactorNeeded));
}

#[test]
fn a_denied_client_does_not_learn_that_a_version_is_missing() {
    let (mut cluster, key) = Cluster::with_data();
    let read = Operation::ReadSecret { secret: cluster.next_id("db"), as_current: true };
    let at_night = forbid("read secret").replace(';', " when { context.clock < 800 };");
    let missing = VersionSelector::Number(v(9));
    for (operation, rule) in [(Operation::Decrypt, forbid("decrypt")), (read, at_night)] {
        assert_eq!(code(look_up(&mut cluster, key, missing, operation.clone())), ErrorCode::NotFound, "{rule}");
        cluster.policy("closed", &rule);
        assert_eq!(code(look_up(&mut cluster, key, missing, operation)), PermissionDenied, "{rule}");
    }
}

#[test]
fn only_encryption_with_the_active_version_waits_for_a_staged_successor() {
    let (mut cluster, key) = Cluster::with_data();
    cluster.rotate(key, Some(cluster.time_ms + 1_000));
    cluster.ask(SettingsCommand::Change { enable: [Setting::BackupRequire].into(), disable: [].into() }).unwrap();
    cluster.rotate(key, None);
    cluster.wait(2_000);
    let staged = staging::refusal(&name("data"), v(3));
    assert_eq!(look_up(&mut cluster, key, VersionSelector::Active, Operation::Encrypt), Err(staged));
    assert_eq!(look_up(&mut cluster, key, VersionSelector::Active, Operation::Decrypt), Ok(()));
}

#[test]
fn a_suspended_key_that_was_not_restored_asks_to_be_resumed() {
    let (mut cluster, key) = Cluster::with_data();
    cluster.on_key(key, Action::SuspendKey);
    let is_encryption = |command: &Command| {
        matches!(command, Command::Evaluate(EvaluateCommand::Run { operation: Operation::Encrypt, .. }))
    };
    let item = encode(&Item::New(Label { context: [].into(), not_before_ms: 0, commitment: [1; 32] }));
    let mut body = cluster.body(ROOT, Some(key), evaluations().into_iter().find(is_encryption).unwrap());
    body.version = VersionSelector::Active;
    body.messages = vec![MessageDigest::of(&item)];
    let request = evaluation::Request::new(VerifiedRequest::for_test(body), &[Bytes::from(item)]).unwrap();
    let standing = request.look_up(&cluster.world.tables, cluster.time_ms).unwrap().unwrap();
    let expected = Refusal::new(WrongState, "key `data` is suspended: `symbolon key resume data` lifts that");
    assert_eq!(standing.allows(clocks(&cluster), &request).unwrap_err(), expected);
}

#[test]
fn an_evaluation_is_not_answered_as_a_read() {
    let answer = Cluster::new(3).answer_to::<u64>(ROOT, EvaluateCommand::Allow(Operation::Decrypt));
    assert_eq!(code(answer), InvalidArgument);
}

#[test]
fn a_client_is_not_admitted_to_end_or_renew_a_session() {
    for command in [SessionCommand::End, SessionCommand::Renew(HOUR_MS)] {
        assert_eq!(admit(&mut Cluster::new(3), command), Err(InvalidArgument));
    }
}

#[test]
fn adding_a_client_to_a_tenant_needs_the_right_to_add_to_a_group() {
    let mut cluster = Cluster::new(3);
    let tenant = Tenant::new("acme").unwrap();
    let add = TenantCommand::AddClient { name: name("app"), key: identity(APP).public(), tenant };
    assert_eq!(admit(&mut cluster, add.clone()), Ok(()));
    cluster.policy("closed", &forbid("add to group"));
    assert_eq!(admit(&mut cluster, add), Err(PermissionDenied));
}

#[test]
fn only_a_key_with_automatic_rotation_needs_the_right_to_rotate() {
    let mut cluster = Cluster::new(3);
    cluster.policy("closed", &forbid("rotate key"));
    for (rotate_every_ms, expected) in [(None, Ok(())), (Some(HOUR_MS), Err(PermissionDenied))] {
        let policy = KeyPolicy { rotate_every_ms, ..KeyPolicy::default() };
        assert_eq!(admit(&mut cluster, create_key_with("new", plan(2, 3), policy, None)), expected);
    }
}

#[test]
fn a_change_to_a_secret_passes_the_rules_of_the_keys_of_all_its_versions() {
    let (mut cluster, _) = Cluster::with_data();
    let other = cluster.create_for_data("other", false);
    cluster.put("db", other, 1);
    cluster.policy("closed", r#"forbid (principal, action, resource == Key::"data");"#);
    assert_eq!(admit(&mut cluster, SecretCommand::Fetch { path: path("db"), version: None }), Ok(()));
    assert_eq!(admit(&mut cluster, SecretCommand::Delete { path: path("db"), version: None }), Err(PermissionDenied));
}

#[test]
fn replacing_an_implied_alias_asks_for_the_second_factor_of_its_key() {
    let (mut cluster, _) = Cluster::with_data();
    cluster.policy("touch", &require_factor("set key policy").replace("resource", r#"resource == Key::"data""#));
    let change = EntryChange { target: Some(name("other")), ..EntryChange::default() };
    assert_eq!(admit(&mut cluster, CatalogCommand::Change(name("aws/alias/data"), change)), Err(SecondFactorNeeded));
}

#[test]
fn a_session_is_told_which_actions_it_may_take() {
    let (mut cluster, _) = Cluster::with_session();
    let actions = ["sign", "decrypt"].map(str::to_owned).into();
    let check = SessionCommand::CheckOwn { actions, target: "release".to_owned() };
    assert_eq!(cluster.answer_to(SESSION, check), Ok(BTreeSet::from(["sign".to_owned()])));
}

#[test]
fn keys_and_backups_are_visible_only_with_a_role() {
    let (mut cluster, _) = Cluster::with_session();
    cluster.add_approver("auditor", OTHER);
    let tables = &cluster.world.tables;
    let viewer = |by| Viewer::of(tables, &client(&cluster, by), &cluster.collector).unwrap();
    assert_eq!([ROOT, BROKER].map(|by| viewer(by).reads_backups().unwrap()), [true, false]);
    for (by, expected) in [(OTHER, vec!["release"]), (BROKER, vec![])] {
        let (keys, _) = view::key_page(tables, &viewer(by), "", 10, &BTreeMap::new(), cluster.time_ms).unwrap();
        assert_eq!(Vec::from_iter(keys.iter().map(|key| key.name.as_str())), expected);
    }
}

#[test]
fn a_policy_check_assumes_the_payload_type_of_the_key_only_for_signing() {
    let mut cluster = Cluster::new(3);
    cluster
        .create_with("tls", None, KeyPolicy { content: ContentRule::tls13_server(), ..KeyPolicy::default() })
        .unwrap();
    let rule = ["sign", "suspend key"].map(forbid).concat().replace(';', r#" unless { context.payload == "raw" };"#);
    cluster.policy("raw", &rule);
    for (verb, is_permitted) in [("sign", false), ("suspend key", true)] {
        let check =
            Action::CheckPolicy { client: name("root"), action: verb.to_owned(), key: Some(name("tls")), at_ms: None };
        let body = cluster.body(ROOT, None, check);
        assert_eq!(foresee(&cluster.world.tables, &body).unwrap().unwrap().permitted, is_permitted, "{verb}");
    }
}

#[test]
fn a_taproot_tweak_asks_for_an_upgrade_before_state_version_3() {
    let mut cluster = Cluster::new(3);
    let key = cluster.create("release", false);
    let mut body = cluster.signing(ROOT, key).body().clone();
    body.version = VersionSelector::Active;
    body.context.insert("symbolon.taproot".to_owned(), "bip86".to_owned());
    let request = VerifiedRequest::for_test(body);
    let needs = |needed| Refusal::new(InvalidArgument, format!("a Taproot tweak needs {needed}"));
    let upgrade = crate::base::required_version::RequiredVersion(3).mark(needs("`symbolon cluster upgrade --to 3`"));
    for (state_version, expected) in [(2, upgrade), (3, needs("a key of suite bip340"))] {
        cluster.set_state_version(state_version);
        let standing = signing::Standing::of(&cluster.world.tables, &request).unwrap().unwrap();
        assert_eq!(standing.allows(clocks(&cluster), &request).unwrap_err(), expected);
    }
}

/// A client sets the scheme once, for all keys that it signs with.
#[test]
fn a_key_of_another_suite_ignores_the_rsa_scheme() {
    let mut cluster = Cluster::new(3);
    let key = cluster.create("release", false);
    let request = cluster.signing(ROOT, key);
    let standing = signing::Standing::of(&cluster.world.tables, &request).unwrap().unwrap();
    let mut body = request.body().clone();
    body.context.insert(RsaScheme::ATTRIBUTE.to_owned(), "unknown".to_owned());
    assert_eq!(standing.signs(cluster.time_ms, &body).map(|core| core.key), Ok(key));
}
