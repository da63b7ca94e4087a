//! Policies and groups through `apply`: what is taken, what is refused, and what comes of it.

mod consents;
mod holders;

use std::collections::BTreeMap;

use super::*;
use crate::command::entry::Payload;
use crate::command::request::{Action, Grant, Role};
use crate::format::v1::genesis::MemberRole;
use crate::format::v1::outcome::Outcome;
use crate::state::cluster::members::tests::{World, add, appoint, dismiss, remove as remove_member};
use crate::state::decide_right;
use crate::testing::{identity, name};

fn put(policy: &str, text: &str) -> Action {
    Action::PutPolicy { name: name(policy), text: text.to_owned() }
}

fn join(group: &str, client: &str) -> Action {
    Action::AddToGroup { group: name(group), clients: BTreeSet::from([name(client)]) }
}

fn leave(group: &str, client: &str) -> Action {
    Action::RemoveFromGroup { group: name(group), clients: BTreeSet::from([name(client)]) }
}

fn register(client: &str, number: u16, role: Role) -> Action {
    let grant = Grant { role, keys: "*".to_owned() };
    Action::AddClient { name: name(client), key: identity(number).public(), grant }
}

fn is_changed(outcome: &Outcome, changed: &str) -> bool {
    *outcome == Outcome::AccessChanged { name: name(changed) }
}

/// What a client is told that asks for something.
fn by(world: &mut World, number: u16, action: Action) -> Result<(), ErrorCode> {
    let request = world.signed(number, action);
    world.submit(request).map(drop).map_err(|refusal| refusal.code)
}

/// Nobody may remove a client, not even an administrator, but for those in the group.
const ONLY_STAFF: &str =
    r#"forbid (principal, action == Action::"remove client", resource) unless { principal in Group::"staff" };"#;

#[test]
fn a_policy_holds_from_its_entry_on_until_it_is_removed() {
    let mut world = World::new(3);
    world.ask(register("guest", 110, Role::Auditor));
    assert!(is_changed(&world.ask(put("staff", ONLY_STAFF)), "staff"));
    let refusal = world.refusal(dismiss("guest"));
    assert_eq!(refusal.code, ErrorCode::PermissionDenied);
    let by: Vec<String> = vec!["staff".to_owned()];
    assert_eq!(refusal.details.get("policies"), Some(&crate::base::error::Detail::List(by)));
    assert!(is_changed(&world.ask(join("staff", "root")), "staff"));
    assert!(matches!(world.ask(dismiss("guest")), Outcome::ClientChanged { .. }));
    world.ask(register("guest", 110, Role::Auditor));
    world.ask(leave("staff", "root"));
    assert_eq!(world.code(dismiss("guest")), ErrorCode::PermissionDenied);
    assert!(is_changed(&world.ask(Action::RemovePolicy { name: name("staff") }), "staff"));
    assert!(matches!(world.ask(dismiss("guest")), Outcome::ClientChanged { .. }));
    assert_eq!(all(&world.tables).unwrap(), []);
    assert_eq!(world.tables.get(&schema::policy_set()), None);
}

#[test]
fn what_is_no_policy_changes_nothing() {
    let mut world = World::new(3);
    let before = Policies::of(&world.tables).unwrap();
    let refusal = world.refusal(put("broken", "permit (principal, action, resource)\nwhen { principal.size == 1 };"));
    assert_eq!(refusal.code, ErrorCode::InvalidArgument);
    assert!(refusal.message.contains("line 2, column 8"), "{refusal}");
    assert!(refusal.details.is_empty(), "where and why is in words: no part of the history");
    assert_eq!(world.code(Action::RemovePolicy { name: name("broken") }), ErrorCode::NotFound);
    assert_eq!(world.code(join("staff", "nobody")), ErrorCode::NotFound);
    assert_eq!(world.code(leave("staff", "root")), ErrorCode::NotFound);
    world.ask(join("staff", "root"));
    assert_eq!(world.code(join("staff", "root")), ErrorCode::AlreadyExists);
    assert_eq!(all(&world.tables).unwrap(), []);
    assert!(std::sync::Arc::ptr_eq(&before, &Policies::of(&world.tables).unwrap()));
}

#[test]
fn no_change_of_any_kind_locks_every_administrator_out() {
    let mut world = World::new(3);
    let rule = r#"forbid (principal in Group::"former", action in Action::"rules", resource);"#;
    for text in [
        r#"forbid (principal, action == Action::"remove policy", resource);"#,
        r#"forbid (principal, action, resource);"#,
        // At some time of the day, or without a ticket, is locked out too.
        r#"forbid (principal, action == Action::"put policy", resource) when { context.clock < 800 };"#,
        r#"forbid (principal, action in Action::"rules", resource) unless { context.request.hasTag("ticket") };"#,
        r#"forbid (principal, action in Action::"rules", resource) when { principal.name != "nobody" };"#,
    ] {
        assert_eq!(world.code(put("closed", text)), ErrorCode::LastAdministrator, "{text}");
    }
    world.ask(put("former", rule));
    world.ask(join("former", "second"));
    assert_eq!(world.code(join("former", "root")), ErrorCode::LastAdministrator);
    assert_eq!(world.code(dismiss("root")), ErrorCode::LastAdministrator, "who is left may not change policies");
    world.change(appoint("third", 102));
    world.change(dismiss("root"));
    assert_eq!(by(&mut world, 101, leave("former", "second")), Err(ErrorCode::PermissionDenied));
    assert_eq!(by(&mut world, 102, Action::RemovePolicy { name: name("former") }), Ok(()));
}

#[test]
fn a_group_forgets_who_is_removed() {
    let mut world = World::new(3);
    world.ask(register("guest", 110, Role::Auditor));
    world.ask(join("staff", "guest"));
    world.ask(join("staff", "root"));
    let page = |world: &World| group_page(&world.tables, "", 10).unwrap().0;
    assert_eq!(page(&world).len(), 2);
    world.ask(dismiss("guest"));
    assert_eq!(page(&world), [(name("root"), BTreeSet::from([name("staff")]))]);
    assert_eq!(group_page(&world.tables, "", 1).unwrap().1.as_deref(), Some("root"));
    assert_eq!(group_page(&world.tables, "root", 1).unwrap(), (Vec::new(), None));
}

#[test]
fn operators_change_members_and_whoever_follows_them_believes_it() {
    let mut world = World::new(3);
    world.change(register("olga", 110, Role::Operator));
    let request = world.signed(110, add(4, MemberRole::Learner));
    assert!(matches!(world.order(Payload::Request(request)), Outcome::MembershipChanged { version: 2, .. }));
    (1..=3).for_each(|number| while world.endorse(number) {});
    assert_eq!(world.followed().newest().as_ref(), &world.membership());
    assert!(world.membership().operators.contains_key(&name("olga")));
    // And nothing else that makes a link.
    assert_eq!(by(&mut world, 110, appoint("olga", 110)), Err(ErrorCode::PermissionDenied));
    let accepts = |action: &Action| world.membership().accepts(&identity(110).public(), action);
    assert!(accepts(&remove_member(4)) && !accepts(&appoint("olga", 110)) && !accepts(&dismiss("second")));
    world.change(dismiss("olga"));
    assert!(world.membership().operators.is_empty());
}

/// Another way to the same rights is none: neither membership nor administrators are in the gift of policies.
#[test]
fn what_changes_the_membership_cannot_be_permitted() {
    let mut world = World::new(3);
    world.ask(register("guest", 110, Role::Auditor));
    world.ask(put("all", r#"permit (principal == Client::"guest", action, resource);"#));
    assert_eq!(by(&mut world, 110, add(4, MemberRole::Learner)), Err(ErrorCode::PermissionDenied));
    assert_eq!(by(&mut world, 110, remove_member(3)), Err(ErrorCode::PermissionDenied));
    assert_eq!(by(&mut world, 110, appoint("guest", 110)), Err(ErrorCode::PermissionDenied));
    assert_eq!(by(&mut world, 110, register("friend", 112, Role::Operator)), Err(ErrorCode::PermissionDenied));
    assert_eq!(by(&mut world, 110, dismiss("second")), Err(ErrorCode::PermissionDenied));
    assert_eq!(by(&mut world, 110, register("friend", 112, Role::Signer)), Ok(()));
    assert_eq!(by(&mut world, 110, dismiss("friend")), Ok(()));
}

#[test]
fn a_change_of_policies_has_a_place_that_a_barrier_can_show() {
    let mut world = World::new(3);
    let request = world.signed(100, put("staff", ONLY_STAFF));
    let (index, outcome, placed) = world.place(&request);
    assert!(is_changed(&outcome, "staff"));
    assert_eq!(placed.index, index);
}

/// The digest by which a set of policies is known: as in `docs/spec/policy.md`.
#[test]
fn the_digest_of_policies_is_that_of_the_specification() {
    let mut world = World::new(3);
    world.ask(put("b", "permit (principal, action, resource);"));
    world.ask(put("a", "permit (principal, action, resource);"));
    let digest: crate::base::id::Digest = read(&world.tables, &schema::policy_set()).unwrap().unwrap();
    let spec = include_str!("../../../../../docs/spec/policy.md");
    assert!(spec.contains(&digest.to_string()), "{digest}");
    let tables: &BTreeMap<Vec<u8>, Vec<u8>> = &world.tables;
    let row = tables.get(&schema::policy(&name("a"))).map(hex::encode).unwrap();
    assert!(spec.contains(&row), "{row}");
    let client = crate::state::records::client_of(tables, &identity(100).public()).unwrap().unwrap();
    let request = world.signed(100, dismiss("x")).verify(&world.genesis.cluster_id()).unwrap();
    assert_eq!(decide_right(&world.tables, &client, &request).unwrap(), Ok(()));
}

#[test]
fn a_policy_is_shown_with_the_name_of_its_author() {
    let mut world = World::new(3);
    world.ask(put("staff", ONLY_STAFF));
    let expected =
        PolicyRecord { name: name("staff"), text: ONLY_STAFF.to_owned(), put_by: name("root"), put_ms: 1_000 };
    assert_eq!(shown(&world.tables).unwrap(), [expected]);
}
