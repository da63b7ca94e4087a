//! A client's change of identity and loss of single roles, together with approvals, sessions, secrets and restores.

use super::sessions::{BROKER, SESSION, child};
use super::*;
use crate::api::backup::saved::{Provenance, SavedState};
use crate::base::wire::decode;
use crate::command::request::{ClientCommand, Grant, LoginCommand, LoginRole, Planned, Role, TimeCommand};
use crate::state::access::signing::{Clocks, Standing};
use crate::state::backup::increment::{Increment, Secrets};
use crate::state::handler::Query;
use crate::state::{KeyUsers, principals};
use ErrorCode::{AlreadyExists, InvalidArgument, NotFound, PermissionDenied, UnknownClient, Unsupported};

const NEXT: u16 = 150;
const THIRD: u16 = 151;

fn set(client: &str, number: u16, overlap_ms: u64) -> ClientCommand {
    ClientCommand::SetIdentity { name: name(client), key: identity(number).public(), overlap_ms }
}

fn grant(role: Role) -> Grant {
    Grant { role, keys: "*".to_owned() }
}

fn remove(client: &str, role: Role) -> ClientCommand {
    ClientCommand::RemoveGrants { name: name(client), grants: [grant(role)].into(), data_grants: [].into() }
}

impl Cluster {
    /// With the client `app`, which manages and signs with every key.
    pub(super) fn with_signer() -> (Self, KeyId) {
        let (mut cluster, key) = Self::with_session();
        for role in [Role::Signer, Role::KeyAdmin] {
            cluster
                .ask(Action::AddClient { name: name("app"), key: identity(APP).public(), grant: grant(role) })
                .unwrap();
        }
        (cluster, key)
    }
}

#[test]
fn both_identities_work_during_the_overlap_and_only_the_new_one_after_it() {
    let (mut cluster, key) = Cluster::with_signer();
    let change = Command::from(set("app", NEXT, HOUR_MS));
    assert!(cluster.ask(change.clone()).unwrap().1.needs_barrier(&change));
    assert_eq!([APP, NEXT].map(|by| cluster.signs(by, key)), [Ok(()); 2]);

    // A holder ends the overlap by its own clock, without an entry.
    cluster.time_ms += HOUR_MS;
    let request = cluster.signing(APP, key);
    cluster.time_ms -= HOUR_MS;
    let standing = Standing::of(&cluster.world.tables, &request).unwrap().unwrap();
    let later = Clocks { now_ms: cluster.time_ms + HOUR_MS, state_ms: cluster.time_ms };
    assert_eq!(code(standing.allows(later, &request).map(drop)), UnknownClient);

    // Repeating the command does not extend it.
    cluster.ask(set("app", NEXT, 9 * HOUR_MS)).unwrap();
    cluster.wait(HOUR_MS);
    assert_eq!([APP, NEXT].map(|by| cluster.signs(by, key)), [Err(UnknownClient), Ok(())]);
    assert_eq!(code(cluster.ask_about(APP, Some(key), Action::SuspendKey)), UnknownClient);
    assert_eq!(principals::label_of(&cluster.world.tables, &identity(APP).public()).unwrap(), "app");
}

#[test]
fn an_overlap_ends_early_with_the_client_or_when_time_is_set_back() {
    let endings: [fn(&mut Cluster) -> Command; 4] = [
        |_| set("app", NEXT, 0).into(),
        |_| set("app", THIRD, 0).into(),
        |_| Action::RemoveClient { name: name("app") }.into(),
        |cluster| {
            let time_ms = cluster.time_ms - HOUR_MS;
            Command::Time(TimeCommand::Set {
                time_ms,
                state_ms: std::mem::replace(&mut cluster.time_ms, time_ms),
                sequence: 0,
            })
        },
    ];
    for ending in endings {
        let (mut cluster, key) = Cluster::with_signer();
        cluster.ask(set("app", NEXT, 48 * HOUR_MS)).unwrap();
        cluster.wait(2 * HOUR_MS);
        let ending = ending(&mut cluster);
        cluster.ask(ending.clone()).unwrap();
        let again = Action::AddClient { name: name("app"), key: identity(THIRD).public(), grant: grant(Role::Signer) };
        let _ = cluster.ask(again);
        assert_eq!(cluster.signs(APP, key), Err(UnknownClient), "{ending:?}");
    }
}

#[test]
fn an_identity_is_never_used_twice() {
    let (mut cluster, _) = Cluster::with_signer();
    assert_eq!(code(cluster.ask(set("app", APP, 0))), AlreadyExists);
    cluster.ask(set("app", NEXT, 0)).unwrap();
    assert_eq!(
        [APP, ROOT, BROKER, SESSION, 1].map(|taken| code(cluster.ask(set("app", taken, 0)))),
        [AlreadyExists; 5]
    );
    for client in ["app", "other"] {
        let back = Action::AddClient { name: name(client), key: identity(APP).public(), grant: grant(Role::Auditor) };
        assert_eq!(code(cluster.ask(back)), AlreadyExists);
    }
    assert_eq!(code(Command::from(set("app", THIRD, ClientCommand::MAX_OVERLAP_MS + 1)).check()), InvalidArgument);
    assert_eq!(code(cluster.ask(set("root", THIRD, 0))), PermissionDenied);
    assert_eq!(code(cluster.ask_about(NEXT, None, set("app", THIRD, 0))), PermissionDenied);
}

#[test]
fn two_identities_are_one_approver_and_one_requester() {
    let (mut cluster, key) = Cluster::with_signer();
    cluster.add_approver("app", APP);
    cluster.add_approver("lead", THIRD);
    let rule = |needed, action| {
        format!(r#"@approval("{needed} of leads") forbid (principal, action == Action::"{action}", resource);"#)
    };
    cluster.policy("two", &rule(2, "suspend key"));
    cluster.policy("one", &rule(1, "revoke key"));
    let (others, _) = cluster.ask_about(ROOT, Some(key), Action::SuspendKey).unwrap();
    let (own, _) = cluster.ask_about(APP, Some(key), revoke()).unwrap();
    cluster.ask_about(APP, None, Action::Approve { proposal: others }).unwrap();

    cluster.ask(set("app", NEXT, HOUR_MS)).unwrap();
    let (_, outcome) = cluster.ask_about(NEXT, None, Action::Approve { proposal: others }).unwrap();
    assert!(matches!(outcome, Outcome::Waiting { .. }), "{outcome:?}");
    assert_eq!(code(cluster.ask_about(APP, None, Action::Approve { proposal: others })), PermissionDenied);
    assert_eq!(code(cluster.ask_about(NEXT, None, Action::Approve { proposal: others })), AlreadyExists);
    for by in [APP, NEXT] {
        assert_eq!(code(cluster.ask_about(by, None, Action::Approve { proposal: own })), PermissionDenied);
    }
    cluster.ask_about(THIRD, None, Action::Approve { proposal: others }).unwrap();
    assert_eq!(cluster.version(&key).state, KeyState::Suspended);
}

#[test]
fn taking_over_a_client_needs_the_approvals_for_creating_it() {
    for action in ["add client", "add to group", "remove client"] {
        let (mut cluster, key) = Cluster::with_signer();
        cluster.add_approver("lead", THIRD);
        cluster.policy(
            "rule",
            &format!(r#"@approval("1 of leads") forbid (principal, action == Action::"{action}", resource);"#),
        );
        let (proposal, _) = cluster.ask(set("app", NEXT, 0)).unwrap();
        assert_eq!(cluster.signs(NEXT, key), Err(UnknownClient), "{action}");
        cluster.ask_about(THIRD, None, Action::Approve { proposal }).unwrap();
        assert_eq!(cluster.signs(NEXT, key), Ok(()));
    }
}

#[test]
fn schedules_outlive_an_identity_and_sessions_do_not() {
    let (mut cluster, key) = Cluster::with_signer();
    let schedule = Action::ScheduleKey { at_ms: cluster.time_ms + 2 * HOUR_MS, planned: Planned::Suspend };
    cluster.ask_about(APP, Some(key), schedule).unwrap();
    cluster.ask_about(APP, None, child(140)).unwrap();
    cluster.ask(set("app", NEXT, HOUR_MS)).unwrap();
    cluster.ask(set("broker", THIRD, HOUR_MS)).unwrap();
    assert_eq!([140, SESSION].map(|session| cluster.is_valid(session)), [false; 2]);

    cluster.ask_about(APP, None, child(141)).unwrap();
    cluster.ask_about(NEXT, None, child(142)).unwrap();
    cluster.log_in(THIRD, "job", 143).unwrap();
    assert_eq!([141, 142, 143].map(|session| cluster.is_valid(session)), [true; 3]);
    cluster.wait(HOUR_MS);
    assert_eq!([141, 142].map(|session| cluster.is_valid(session)), [false, true]);
    cluster.ask(set("app", NEXT, 0)).unwrap();
    assert!(!cluster.is_valid(142));
    let planner = principals::stored_requester(&cluster.world.tables, &identity(APP).public()).unwrap();
    assert_eq!(planner.map(|client| client.key), Some(identity(NEXT).public()));
}

#[test]
fn single_roles_are_removed_together_or_not_at_all() {
    let (mut cluster, key) = Cluster::with_signer();
    let grants = [Role::Signer, Role::Auditor].map(grant).into();
    assert_eq!(
        code(cluster.ask(ClientCommand::RemoveGrants { name: name("app"), grants, data_grants: [].into() })),
        NotFound
    );
    assert_eq!(cluster.signs(APP, key), Ok(()));
    let change = Command::from(remove("app", Role::Signer));
    assert!(cluster.ask(change.clone()).unwrap().1.needs_barrier(&change));
    assert_eq!(cluster.signs(APP, key), Err(PermissionDenied));
    cluster.ask_about(APP, Some(key), Action::SuspendKey).unwrap();
    assert_eq!(code(cluster.ask(remove("root", Role::Admin))), Unsupported);
}

#[test]
fn shared_secrets_move_and_a_restore_brings_back_neither_identity_nor_role() {
    let (mut cluster, _) = Cluster::with_data();
    let origin = Origin::of(&cluster.world.tables);
    let full = Increment::full(&cluster.world.tables, Secrets::All);
    let mut saved = SavedState::of_increment(origin.unwrap(), full.unwrap(), Provenance::Folder).unwrap();
    let after = cluster.history.len() as u64;
    let next = identity(NEXT).public();
    cluster.ask(set("app", NEXT, HOUR_MS)).unwrap();
    let data_grants = [DataGrant { role: DataRole::Decrypter, pattern: "data".to_owned() }].into();
    cluster.ask(ClientCommand::RemoveGrants { name: name("app"), grants: [].into(), data_grants }).unwrap();
    assert_eq!(Vec::from_iter(cluster.secret("db").unwrap().shares.into_keys()), [next]);
    assert!(cluster.rows(schema::DATA_GRANTS).is_empty());

    let mut updater = saved.updater();
    updater.replay(&cluster.history, after);
    let app = updater.snapshot.clients.iter().find(|client| client.record.name == name("app")).unwrap();
    assert_eq!((app.record.key, app.data_grants.len()), (next, 0));
    assert!(updater.snapshot.secrets.by_path.values().all(|secret| secret.record.shares.keys().eq([&next])));
}

#[test]
fn a_restore_takes_a_removal_for_a_seat_move_only_where_seats_could_move() {
    for has_moved in [false, true] {
        let mut cluster = Cluster::with_custodians();
        let mut snapshot = Snapshot::of(&cluster.world.tables, []).unwrap();
        cluster.ask(set("second", NEXT, HOUR_MS)).unwrap();
        let after = cluster.history.len() as u64;
        let mut removal = cluster.body(ROOT, None, Action::RemoveClient { name: name("second") });
        removal.context.insert(crate::command::membership::SEAT_ONLY.to_owned(), String::new());
        cluster.submit(ROOT, &removal).unwrap();
        // Without the change of identity, this is what state version 2 records for a real removal.
        let history = cluster.history.iter().filter(|record| has_moved || record.index > after);
        crate::state::backup::updates::Updater::new(&mut snapshot).replay(history, after);
        assert_eq!(snapshot.clients.iter().any(|client| client.record.name == name("second")), has_moved);
    }
}

#[test]
fn the_users_of_a_key_follow_roles_and_policies() {
    let (mut cluster, _) = Cluster::with_signer();
    cluster.add_approver("lead", THIRD);
    let users = |cluster: &mut Cluster| {
        let client = records::client_of(&cluster.world.tables, &identity(ROOT).public()).unwrap().unwrap();
        let body = cluster.body(ROOT, None, ClientCommand::ListUsers(name("release")));
        let answer = Query { client: &client, body: &body, now_ms: cluster.time_ms }.answer(&cluster.world.tables);
        let KeyUsers { users, .. } = decode(&answer.unwrap().unwrap()).unwrap();
        let mut labels = Vec::from_iter(users.into_iter().map(|user| user.label));
        labels.retain(|label| ["app", "broker", "ci:*", "lead"].contains(&label.as_str()));
        labels
    };
    assert_eq!(users(&mut cluster), ["ci:*", "app"]);
    cluster.policy("in", r#"permit (principal == Client::"lead", action == Action::"sign", resource);"#);
    cluster.policy("out", r#"forbid (principal == Client::"app", action == Action::"sign", resource);"#);
    assert_eq!(users(&mut cluster), ["ci:*", "lead"]);
}

#[test]
fn an_approval_for_a_client_does_not_pass_to_a_later_one_of_its_name() {
    let (mut cluster, _) = Cluster::with_signer();
    cluster.add_approver("alice", THIRD);
    cluster.policy(
        "dual",
        r#"@approval("1 of leads") forbid (principal == Client::"root", action == Action::"add client", resource);"#,
    );
    let (proposal, outcome) = cluster.ask(set("app", NEXT, 0)).unwrap();
    assert_eq!(outcome, Outcome::Waiting { proposal });
    cluster.wait(1);
    cluster.ask(Action::RemoveClient { name: name("app") }).unwrap();
    let again = Action::AddClient { name: name("app"), key: identity(152).public(), grant: grant(Role::Auditor) };
    cluster.ask_about(SECOND, None, again).unwrap();
    assert_eq!(code(cluster.ask_about(THIRD, None, Action::Approve { proposal })), ErrorCode::WrongState);
}

#[test]
fn the_rest_of_an_overlap_is_shown() {
    let (mut cluster, _) = Cluster::with_signer();
    cluster.ask(set("app", NEXT, HOUR_MS)).unwrap();
    cluster.wait(1_000);
    assert_eq!(cluster.answer_to(ROOT, ClientCommand::ShowOverlap(name("app"))), Ok(HOUR_MS - 1_000));
}

#[test]
fn what_a_viewer_may_do_follows_its_roles() {
    let (mut cluster, key) = Cluster::with_signer();
    cluster.add_approver("auditor", THIRD);
    let tables = &cluster.world.tables;
    let record = read(tables, &schema::key_record(&key)).unwrap().unwrap();
    let view = crate::state::view::key_view(tables, record, cluster.time_ms).unwrap();
    let rights = |number| {
        let client = records::client_of(tables, &identity(number).public()).unwrap().unwrap();
        let viewer = Viewer::of(tables, &client, &cluster.collector).unwrap();
        [viewer.sees_all(), viewer.may_sign(tables, &view), viewer.explains()].map(Result::unwrap)
    };
    assert_eq!([APP, THIRD, BROKER].map(rights), [[true, true, false], [true, false, true], [false; 3]]);
}

#[test]
fn removing_a_role_leaves_the_others_also_in_a_restore() {
    let (mut cluster, _) = Cluster::with_signer();
    let [removed, kept] = ["a", "b"].map(|key| DataGrant { role: DataRole::Decrypter, pattern: key.to_owned() });
    for grant in [removed.clone(), kept.clone()] {
        cluster.ask(GrantCommand::Add { name: name("app"), key: identity(APP).public(), grant }).unwrap();
    }
    cluster.create("included", true);
    let mut saved = cluster.whole_backup().saved(None);
    let after = cluster.history.len() as u64;
    let grants = [grant(Role::Signer)].into();
    cluster.ask(ClientCommand::RemoveGrants { name: name("app"), grants, data_grants: [removed].into() }).unwrap();
    saved.updater().replay(&cluster.history, after);
    let app = saved.snapshot.clients.iter().find(|client| client.record.name == name("app")).unwrap();
    assert_eq!(app.record.grants, [grant(Role::KeyAdmin)].into());
    assert_eq!(app.data_grants, [kept].into());
    assert_eq!(read(&cluster.world.tables, &schema::data_grants(&name("app"))).unwrap(), Some(app.data_grants.clone()));
}

#[test]
fn a_seat_goes_only_to_the_identity_of_a_client_with_that_role() {
    let (mut cluster, _) = Cluster::with_signer();
    for (client, number, role) in [("app", APP, Role::Admin), ("app", APP, Role::Signer), ("root", NEXT, Role::Admin)] {
        let take = Action::AddClient { name: name(client), key: identity(number).public(), grant: grant(role) };
        let mut body = cluster.body(ROOT, None, take);
        body.context.insert(crate::command::membership::SEAT_ONLY.to_owned(), String::new());
        let refusal = cluster.submit(ROOT, &body).unwrap_err();
        assert_eq!(refusal.message, format!("client `{client}` does not have this identity with the role `{role}`"));
    }
}

#[test]
fn at_state_version_3_an_approval_admits_no_later_client_of_the_name_either() {
    let join = Action::AddToGroup { group: name("ops"), clients: [name("app")].into() };
    let role = LoginRole { brokers: [name("app")].into(), ..super::sessions::role() };
    for proposed in [Command::from(join), LoginCommand::PutRole { role, replace: true }.into()] {
        let (mut cluster, _) = Cluster::with_signer();
        cluster.set_state_version(3);
        cluster.add_approver("alice", THIRD);
        let actions = r#"[Action::"add client", Action::"add to group"]"#;
        let rule =
            format!(r#"@approval("1 of leads") forbid (principal == Client::"root", action in {actions}, resource);"#);
        cluster.policy("dual", &rule);
        let (proposal, _) = cluster.ask(proposed).unwrap();
        cluster.wait(1);
        cluster.ask(Action::RemoveClient { name: name("app") }).unwrap();
        let again = Action::AddClient { name: name("app"), key: identity(NEXT).public(), grant: grant(Role::Auditor) };
        cluster.ask_about(SECOND, None, again).unwrap();
        let refusal = cluster.ask_about(THIRD, None, Action::Approve { proposal }).unwrap_err();
        assert!(refusal.message.starts_with("`app` is another client"), "{refusal}");
    }
}

#[test]
fn removing_an_administrator_without_a_seat_leaves_the_membership_alone() {
    let mut cluster = Cluster::new(3);
    cluster.ask(set("second", NEXT, 0)).unwrap();
    let removal = Action::RemoveClient { name: name("second") };
    let mut vacate = cluster.body(ROOT, None, removal.clone());
    vacate.context.insert(crate::command::membership::SEAT_ONLY.to_owned(), String::new());
    cluster.submit(ROOT, &vacate).unwrap();
    let before = cluster.world.membership();
    assert_eq!(cluster.ask(removal).unwrap().1, Outcome::ClientChanged { name: name("second") });
    assert_eq!(cluster.world.membership(), before);
}
