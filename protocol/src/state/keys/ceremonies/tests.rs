//! Key ceremonies, through `apply`.

use super::*;
use crate::base::limits;
use crate::base::wire::encode;
use crate::command::request::{Grant, KeyPolicy, Participant, Role, check_value};
use crate::format::v1::outcome::Outcome;
use crate::schemes::sign::arithmetic::testing::core_of;
use crate::state::cluster::members::tests::World;
use crate::state::records::{KeyRecord, StoredCertificate};
use crate::testing::{create_key_with, identity, name, node, plan};

/// Who answers for the nodes 1 and 2.
const ALICE: u16 = 110;
/// A witness.
const BOB: u16 = 111;
/// Nobody in the ceremony.
const CARL: u16 = 112;
const RELEASE: &str = "1.2.3";
const PUBLIC: [u8; 32] = [1; 32];

fn participant(number: u16, nodes: &[u16]) -> Participant {
    Participant { identity: identity(number).public(), nodes: nodes.iter().copied().map(node).collect() }
}

/// `root`, who plans it, answers for node 3.
fn ceremony() -> KeyCeremony {
    let participants =
        [("alice", participant(ALICE, &[1, 2])), ("bob", participant(BOB, &[])), ("root", participant(100, &[3]))];
    KeyCeremony { participants: participants.map(|(text, one)| (name(text), one)).into(), release: RELEASE.to_owned() }
}

fn create(ceremony: KeyCeremony) -> Action {
    create_key_with("ca", plan(2, 3), KeyPolicy::default(), Some(ceremony))
}

fn world() -> World {
    let mut world = World::new(3);
    let grant = Grant { role: Role::Auditor, keys: "x".to_owned() };
    for (client, number) in [("alice", ALICE), ("bob", BOB), ("carl", CARL)] {
        world.ask(Action::AddClient { name: name(client), key: identity(number).public(), grant: grant.clone() });
    }
    world
}

fn say(world: &mut World, number: u16, action: Action) -> Result<Outcome, ErrorCode> {
    let request = world.signed(number, action);
    world.submit(request).map_err(|refusal| refusal.code)
}

fn planned(world: &mut World) -> Digest {
    let request = world.signed(100, create(ceremony()));
    let proposal = request.digest();
    assert_eq!(world.submit(request), Ok(Outcome::Waiting { proposal }));
    proposal
}

#[test]
fn a_key_is_made_when_everybody_has_confirmed_the_plan_and_it_is_run() {
    let mut world = world();
    let proposal = planned(&mut world);
    let approve = Action::Approve { proposal };
    assert_eq!(say(&mut world, CARL, approve.clone()), Err(ErrorCode::PermissionDenied));
    assert_eq!(say(&mut world, ALICE, approve.clone()), Ok(Outcome::Waiting { proposal }));
    assert_eq!(say(&mut world, ALICE, approve.clone()), Err(ErrorCode::AlreadyExists));
    let too_early = world.signed(100, approve.clone());
    let refusal = world.submit(too_early).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::ApprovalNeeded);
    assert_eq!(refusal.details.get("missing"), Some(&Detail::List(vec!["bob".to_owned()])));
    assert_eq!(say(&mut world, BOB, approve.clone()), Ok(Outcome::Waiting { proposal }), "nothing begins by itself");
    let key = KeyId::from_bytes(*proposal.as_bytes());
    assert_eq!(say(&mut world, 100, approve.clone()), Ok(Outcome::Generating { key, version: KeyVersion::FIRST }));
    assert_eq!(say(&mut world, 100, approve), Err(ErrorCode::WrongState));
    let (record, certificate) = show(&world.tables, &name("ca")).unwrap().unwrap();
    assert_eq!(record.confirmations.keys().map(Name::as_str).collect::<Vec<_>>(), ["alice", "bob", "root"]);
    let cluster = world.genesis.cluster_id();
    assert!(record.confirmations.values().all(|one| one.request.verify(&cluster).is_ok()));
    assert_eq!((record.plan.request.digest(), certificate), (proposal, None));
}

#[test]
fn the_confirmation_of_a_suspended_participant_does_not_count() {
    let mut world = world();
    let approve = Action::Approve { proposal: planned(&mut world) };
    for number in [ALICE, BOB] {
        say(&mut world, number, approve.clone()).unwrap();
    }
    world.suspend("bob");
    assert_eq!(say(&mut world, BOB, approve.clone()), Err(ErrorCode::PermissionDenied));
    let run = world.signed(100, approve);
    let refusal = world.submit(run).unwrap_err();
    assert_eq!(refusal.details.get("missing"), Some(&Detail::List(vec!["bob".to_owned()])));
}

#[test]
fn policies_have_their_say_as_well() {
    let mut world = world();
    world.ask(Action::AddToGroup { group: name("officers"), clients: [name("carl")].into() });
    let rule = r#"@approval("1 of officers") forbid (principal, action == Action::"create key", resource);"#;
    world.ask(Action::PutPolicy { name: name("keys"), text: rule.to_owned() });
    let proposal = planned(&mut world);
    let approve = Action::Approve { proposal };
    for number in [ALICE, BOB] {
        assert!(say(&mut world, number, approve.clone()).is_ok());
    }
    assert_eq!(say(&mut world, 100, approve.clone()), Err(ErrorCode::ApprovalNeeded));
    assert_eq!(say(&mut world, CARL, approve.clone()), Ok(Outcome::Waiting { proposal }));
    assert!(matches!(say(&mut world, 100, approve), Ok(Outcome::Generating { .. })));
    let (record, _) = show(&world.tables, &name("ca")).unwrap().unwrap();
    let confirmed = Vec::from_iter(record.confirmations.keys().map(Name::as_str));
    assert_eq!(confirmed, ["alice", "bob", "root"], "an approver is no participant");
}

#[test]
fn one_participant_who_rejects_the_plan_ends_it() {
    let mut world = world();
    let proposal = planned(&mut world);
    assert_eq!(say(&mut world, BOB, Action::Reject { proposal }), Ok(Outcome::Dropped { proposal }));
    assert_eq!(say(&mut world, ALICE, Action::Approve { proposal }), Err(ErrorCode::WrongState));
}

#[test]
fn a_plan_names_who_takes_part_and_who_answers_for_which_node() {
    let mut world = world();
    let mut refused = |change: &dyn Fn(&mut KeyCeremony)| {
        let mut ceremony = ceremony();
        change(&mut ceremony);
        world.code(create(ceremony))
    };
    let bob = name("bob");
    let crowd = |ceremony: &mut KeyCeremony| {
        for number in 0..limits::PARTICIPANTS {
            ceremony.participants.insert(name(&format!("p{number}")), participant(BOB, &[]));
        }
    };
    assert_eq!(refused(&crowd), ErrorCode::InvalidArgument);
    assert_eq!(refused(&|c| c.participants.clear()), ErrorCode::InvalidArgument);
    let without_root = |c: &mut KeyCeremony| {
        c.participants.remove(&name("root"));
        c.participants.insert(name("bob"), participant(BOB, &[3]));
    };
    assert_eq!(refused(&without_root), ErrorCode::InvalidArgument, "who plans it takes part");
    assert_eq!(refused(&|c| c.release.clear()), ErrorCode::InvalidArgument);
    assert_eq!(refused(&|c| drop(c.participants.remove(&name("alice")))), ErrorCode::InvalidArgument, "nodes 1 and 2");
    assert_eq!(
        refused(&|c| drop(c.participants.insert(bob.clone(), participant(BOB, &[4])))),
        ErrorCode::InvalidArgument
    );
    assert_eq!(refused(&|c| drop(c.participants.insert(bob.clone(), participant(CARL, &[])))), ErrorCode::NotFound);
    assert_eq!(refused(&|c| drop(c.participants.insert(name("dora"), participant(BOB, &[])))), ErrorCode::NotFound);
}

/// A key that was made in a ceremony, not certified yet.
fn made(world: &mut World) -> KeyId {
    let proposal = planned(world);
    for number in [ALICE, BOB, 100] {
        assert!(say(world, number, Action::Approve { proposal }).is_ok());
    }
    KeyId::from_bytes(*proposal.as_bytes())
}

fn certify(world: &mut World, id: &KeyId) {
    let row = schema::version(id, KeyVersion::FIRST);
    let mut version: VersionRecord = read(&world.tables, &row).unwrap().unwrap();
    let mut core = core_of(PUBLIC, 2, &[1, 2, 3].map(|number| (node(number), [2; 32])));
    core.key = *id;
    let ready = BTreeMap::new();
    let activated = BTreeMap::new();
    let heads = BTreeMap::new();
    version.certificate = Some(StoredCertificate { core, ready, activated, heads });
    world.tables.insert(row, encode(&version));
}

fn about(world: &mut World, id: &KeyId, number: u16, action: Action) -> Result<Outcome, ErrorCode> {
    let request = world.signed_about(number, *id, action);
    world.submit(request).map_err(|refusal| refusal.code)
}

#[test]
fn each_holder_is_attested_by_who_answers_for_it_and_then_the_record_is_closed() {
    let mut world = world();
    let id = made(&mut world);
    let shown =
        |number: u16, check: Digest| Action::AttestCeremony { node: node(number), check, release: RELEASE.to_owned() };
    let check = check_value(&PUBLIC, &id);
    assert_eq!(about(&mut world, &id, ALICE, shown(1, check)), Err(ErrorCode::WrongState), "there is no key yet");
    certify(&mut world, &id);
    assert_eq!(about(&mut world, &id, BOB, shown(1, check)), Err(ErrorCode::PermissionDenied), "a witness");
    assert_eq!(about(&mut world, &id, ALICE, shown(3, check)), Err(ErrorCode::PermissionDenied), "not her node");
    let other = check_value(&[2; 32], &id);
    assert_eq!(about(&mut world, &id, ALICE, shown(1, other)), Err(ErrorCode::WrongCheckValue));
    let old = Action::AttestCeremony { node: node(1), check, release: "1.2.2".to_owned() };
    assert_eq!(about(&mut world, &id, ALICE, old), Err(ErrorCode::WrongCheckValue));
    for number in [1, 2] {
        let attested = Outcome::Attested { key: id, node: node(number) };
        assert_eq!(about(&mut world, &id, ALICE, shown(number, check)), Ok(attested));
    }
    assert_eq!(about(&mut world, &id, ALICE, shown(1, check)), Err(ErrorCode::AlreadyExists));

    let close = Action::CloseCeremony { record: Digest::from_bytes([9; 32]) };
    assert_eq!(about(&mut world, &id, 100, close.clone()), Err(ErrorCode::WrongState), "node 3 is missing");
    assert!(about(&mut world, &id, 100, shown(3, check)).is_ok());
    assert_eq!(about(&mut world, &id, ALICE, close.clone()), Err(ErrorCode::PermissionDenied));
    let closed = Outcome::CeremonyClosed { key: id, record: Digest::from_bytes([9; 32]) };
    assert_eq!(about(&mut world, &id, 100, close.clone()), Ok(closed.clone()));
    assert_eq!(about(&mut world, &id, 100, close), Ok(closed), "the same record again");
    let another = Action::CloseCeremony { record: Digest::from_bytes([8; 32]) };
    assert_eq!(about(&mut world, &id, 100, another), Err(ErrorCode::WrongState));
    assert_eq!(about(&mut world, &id, ALICE, shown(1, check)), Err(ErrorCode::WrongState));
}

#[test]
fn whoever_takes_part_sees_the_ceremony() {
    let mut world = world();
    made(&mut world);
    let sees = |world: &World, number: u16| {
        let client = records::client_of(&world.tables, &identity(number).public()).unwrap().unwrap();
        concerns(&world.tables, &client, &name("ca")).unwrap()
    };
    assert_eq!([100, ALICE, BOB, CARL].map(|number| sees(&world, number)), [true, true, true, false]);
    let key: KeyRecord = records::key_named(&world.tables, &name("ca")).unwrap().unwrap();
    world.tables.remove(&schema::ceremony(&key.id));
    assert_eq!(show(&world.tables, &name("ca")).unwrap().unwrap_err().code, ErrorCode::NotFound);
}

#[test]
fn the_check_value_is_that_of_the_specification() {
    let check = check_value(&[1; 32], &KeyId::from_bytes([2; 32]));
    assert!(include_str!("../../../../../docs/spec/ceremony.md").contains(&check.to_string()), "{check}");
}

#[test]
fn only_a_participant_reads_a_ceremony_without_a_role_on_its_key() {
    let mut world = world();
    made(&mut world);
    for (number, expected) in [(BOB, Ok(())), (CARL, Err(ErrorCode::PermissionDenied))] {
        let client = records::client_of(&world.tables, &identity(number).public()).unwrap().unwrap();
        let request = world.signed(number, Action::ShowCeremony { name: name("ca") });
        let request = request.verify(&world.genesis.cluster_id()).unwrap();
        let decided = crate::state::decide_right(&world.tables, &client, &request).unwrap();
        assert_eq!(decided.map_err(|refusal| refusal.code), expected);
    }
}
