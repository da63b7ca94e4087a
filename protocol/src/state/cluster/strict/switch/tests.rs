use super::*;
use crate::base::id::{KeyId, KeyVersion, RequestId};
use crate::base::identity::voucher::is_unvouched;
use crate::base::wire::encode;
use crate::command::request::{Action, ClientCommand, Grant, RequestBody, Role, SignedRequest};
use crate::format::v1::outcome::Outcome;
use crate::format::v5::switch::NodeKey;
use crate::state::cluster::members::tests::{World, appoint, remove};
use crate::state::handler::Query;
use crate::testing::{identity, name, node};

const ROOT: u16 = 100;

/// Three voters whose administrators count as declared. The identities of a [`World`] are plain.
fn ready() -> World {
    let mut world = World::at(5, 3);
    for administrator in [ROOT, ROOT + 1] {
        declare(&mut world, administrator);
    }
    world
}

fn declare(world: &mut World, number: u16) {
    world.tables.insert(schema::committing(&identity(number).public()), encode(&true));
}

fn complete_request(world: &World) -> Switch {
    let cluster = world.genesis.cluster_id();
    let nodes = (1..=3).map(|number| (node(number), NodeKey::of(&identity(number), &cluster)));
    Switch { nodes: nodes.collect(), ..Switch::default() }
}

fn submit(world: &mut World, switch: Switch) -> Result<Outcome, Refusal> {
    submit_as(ROOT, world, switch)
}

fn submit_as(client: u16, world: &mut World, switch: Switch) -> Result<Outcome, Refusal> {
    send(client, world, StrictCommand::Switch(switch).into())
}

fn send(client: u16, world: &mut World, command: Command) -> Result<Outcome, Refusal> {
    let mut body = RequestBody::for_test(world.genesis.cluster_id(), identity(client).public(), 1_000, command);
    body.request_id = RequestId::from_bytes([200 + u8::try_from(world.index).unwrap(); 16]);
    world.submit(SignedRequest::sign_command(&body, &identity(client)))
}

#[test]
fn a_cluster_is_frozen_until_a_majority_has_signed_its_switch_and_then_is_strict() {
    let mut world = ready();
    let request = complete_request(&world);
    submit(&mut world, request.clone()).unwrap();
    assert!(world.endorse(1));

    assert!(!is_strict(&world.tables).unwrap());
    assert_eq!(world.code(appoint("mallory", 102)), ErrorCode::OperationRunning);
    assert_eq!(submit(&mut world, request).unwrap_err().code, ErrorCode::OperationRunning);
    let of_a_node = world.order(Payload::Refresh { key: KeyId::from_bytes([1; 32]), version: KeyVersion::FIRST });
    assert!(matches!(of_a_node, Outcome::Refused(refusal) if refusal.code == ErrorCode::OperationRunning));

    assert!(world.endorse(2));
    assert!(is_strict(&world.tables).unwrap());
    assert!(settings::enabled(&world.tables).unwrap().contains(&Setting::PostQuantum));
    assert!(is_unvouched(&world.refusal(appoint("mallory", 102))));
    let heads = world.links().into_iter().map(|link| link.place.head).collect();
    assert_eq!(switch_record(&world.tables).unwrap().unwrap().pin, Pin::of(&world.genesis.cluster_id(), heads));
}

#[test]
fn no_switch_locks_out_an_administrator() {
    let mut world = World::at(5, 3);
    declare(&mut world, ROOT);
    let request = Switch { locked_out: [name("second")].into(), ..complete_request(&world) };
    let refusal = submit(&mut world, request.clone()).unwrap_err();
    assert!(refusal.message.contains("client `second` is not known to have an ML-DSA key"), "{refusal}");
    assert_eq!(stage(&world.tables).unwrap(), None);

    declare(&mut world, ROOT + 1);
    submit(&mut world, request).unwrap();
}

#[test]
fn a_switch_needs_the_key_of_each_member_and_no_other() {
    let mut world = ready();
    let complete = complete_request(&world);
    let strangers = NodeKey::of(&identity(4), &world.genesis.cluster_id());
    let mut wrong = [complete.clone(), complete.clone(), complete];
    wrong[0].nodes.remove(&node(2));
    wrong[1].nodes.insert(node(2), strangers);
    wrong[2].nodes.insert(node(4), strangers);
    for request in wrong {
        assert_eq!(submit(&mut world, request).unwrap_err().code, ErrorCode::InvalidArgument);
    }
}

#[test]
fn a_switch_waits_for_the_last_change_of_the_members() {
    let mut world = ready();
    world.ask(remove(3));
    let mut request = complete_request(&world);
    request.nodes.remove(&node(3));
    assert_eq!(readiness(&world.tables, 0).unwrap().blockers, [Blocker::Members]);
    assert_eq!(submit(&mut world, request).unwrap_err().code, ErrorCode::OperationRunning);
}

#[test]
fn an_operator_cannot_make_a_cluster_strict() {
    let mut world = ready();
    let grant = Grant { role: Role::Operator, keys: "*".to_owned() };
    world.change(Action::AddClient { name: name("olga"), key: identity(102).public(), grant });
    declare(&mut world, 102);
    let request = complete_request(&world);
    let refusal = submit_as(102, &mut world, request.clone()).unwrap_err();
    assert!(refusal.message.contains("only an administrator"), "{refusal}");
    submit(&mut world, request).unwrap();
}

#[test]
fn an_overlap_stops_blocking_by_the_clock_of_the_node_although_the_cluster_is_idle() {
    let mut world = ready();
    let grant = Grant { role: Role::Signer, keys: "*".to_owned() };
    world.ask(Action::AddClient { name: name("app"), key: identity(102).public(), grant });
    let renewal = ClientCommand::SetIdentity { name: name("app"), key: identity(103).public(), overlap_ms: 5_000 };
    send(ROOT, &mut world, renewal.into()).unwrap();
    declare(&mut world, 103);

    let client = records::client_of(&world.tables, &identity(ROOT).public()).unwrap().unwrap();
    let body = RequestBody::for_test(world.genesis.cluster_id(), client.key, 1_000, Command::from(StrictCommand::Show));
    let blockers_at = |now_ms| {
        let answer = Query { client: &client, body: &body, now_ms }.answer(&world.tables).unwrap().unwrap();
        decode::<Readiness>(&answer).unwrap().blockers
    };
    let end_ms = records::cluster(&world.tables).unwrap().time_ms + 5_000;
    assert_eq!(blockers_at(end_ms - 1), [Blocker::Overlap(name("app"))]);
    assert_eq!(blockers_at(end_ms), []);
}
