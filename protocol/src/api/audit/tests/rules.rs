//! What `apply` makes of the log key, of anchors and of revocations; and who may ask for the signature of that key.

use std::collections::BTreeSet;

use super::*;
use crate::base::error::ErrorCode;
use crate::base::id::{KeyId, KeyVersion};
use crate::base::limits;
use crate::command::request::{MessageDigest, RequestBody, SignedRequest, VersionSelector};
use crate::format::v1::anchor::Anchor;
use crate::format::v1::key::Purpose;
use crate::format::v1::outcome::Outcome;
use crate::model::lifecycle::KeyState;
use crate::schemes::sign::arithmetic::testing::core_of;
use crate::state::access::signing::Standing;
use crate::state::audit::anchors::anchor_of;
use crate::state::audit::log_key::{LOG_KEY, log_key};
use crate::state::audit::revocations;
use crate::state::operation_id;
use crate::state::records::{StoredCertificate, VersionRecord};
use crate::testing::{create_key, node, plan};

/// A request with another purpose or key than the world's requests have.
fn request(world: &mut World, by: u16, action: Action, change: impl FnOnce(&mut RequestBody)) -> SignedRequest {
    let mut body: RequestBody = decode(&world.signed(by, action).body.0).unwrap();
    change(&mut body);
    SignedRequest::sign(&body, &identity(by))
}

fn order(
    world: &mut World,
    by: u16,
    action: Action,
    change: impl FnOnce(&mut RequestBody),
) -> Result<Outcome, ErrorCode> {
    let request = request(world, by, action, change);
    match world.order(Payload::Request(request)) {
        Outcome::Refused(refusal) => Err(refusal.code),
        outcome => Ok(outcome),
    }
}

fn for_log(body: &mut RequestBody) {
    body.purpose = Purpose::Checkpoint;
}

/// Makes a version active without the votes for it.
fn activate(world: &mut World, key: KeyId, version: KeyVersion) {
    world.tables.remove(&schema::operation(&operation_id(&key, version)));
    let row = schema::version(&key, version);
    let mut record: VersionRecord = read(&world.tables, &row).unwrap().unwrap();
    let mut core = core_of([7; 32], 2, &[1, 2, 3].map(|number| (node(number), [2; 32])));
    core.key = key;
    core.version = version;
    record.certificate =
        Some(StoredCertificate { core, ready: BTreeMap::new(), activated: BTreeMap::new(), heads: BTreeMap::new() });
    record.state = KeyState::Active;
    world.tables.insert(row, encode(&record));
    let row = schema::key_record(&key);
    let mut record: crate::state::records::KeyRecord = read(&world.tables, &row).unwrap().unwrap();
    record.current = Some(version);
    world.tables.insert(row, encode(&record));
}

#[test]
fn name_and_purpose_of_the_log_key_belong_together() {
    let mut world = World::new(5);
    let invalid = Err(ErrorCode::InvalidArgument);
    assert_eq!(order(&mut world, 100, create_key(LOG_KEY, plan(4, 5)), |_| {}), invalid);
    assert_eq!(order(&mut world, 100, create_key("other", plan(4, 5)), for_log), invalid);
    assert_eq!(order(&mut world, 100, create_key(LOG_KEY, plan(3, 5)), for_log), invalid, "too few");
    assert!(log_key(&world.tables).unwrap().is_none());
    assert!(matches!(order(&mut world, 100, create_key(LOG_KEY, plan(4, 5)), for_log), Ok(Outcome::Generating { .. })));
    assert_eq!(log_key(&world.tables).unwrap().map(|key| key.purpose), Some(Purpose::Checkpoint));
    assert_eq!(order(&mut world, 100, create_key(LOG_KEY, plan(4, 5)), for_log), Err(ErrorCode::AlreadyExists));
}

#[test]
fn the_log_key_is_kept_by_administrators_and_not_taken_away() {
    let mut world = World::new(3);
    let grant = Grant { role: Role::KeyAdmin, keys: "*".to_owned() };
    world.ask(Action::AddClient { name: name("keeper"), key: identity(110).public(), grant });
    assert_eq!(order(&mut world, 110, create_key(LOG_KEY, plan(2, 3)), for_log), Err(ErrorCode::PermissionDenied));
    let made = order(&mut world, 100, create_key(LOG_KEY, plan(2, 3)), for_log);
    let Ok(Outcome::Generating { key, version }) = made else { unreachable!("{made:?}") };
    activate(&mut world, key, version);
    let of_key = |body: &mut RequestBody| {
        body.key = Some(key);
        body.version = VersionSelector::Active;
    };
    let rotate = Action::RotateKey { plan: plan(2, 3), expires_ms: None };
    assert_eq!(order(&mut world, 110, rotate.clone(), of_key), Err(ErrorCode::PermissionDenied));
    for action in [
        Action::SuspendKey,
        Action::RevokeKey { reason: "x".to_owned() },
        Action::DestroyKey { confirm: name(LOG_KEY), wait_ms: 0 },
    ] {
        assert_eq!(order(&mut world, 100, action, of_key), Err(ErrorCode::WrongState));
    }
    assert!(order(&mut world, 100, rotate, of_key).is_ok());
}

#[test]
fn only_members_ask_for_its_signature_and_only_for_statements() {
    let mut world = World::new(3);
    let made = order(&mut world, 100, create_key(LOG_KEY, plan(2, 3)), for_log);
    let Ok(Outcome::Generating { key, version }) = made else { unreachable!("{made:?}") };
    activate(&mut world, key, version);
    let cluster = world.genesis.cluster_id();
    let mut ask = |by: u16, purpose, context| {
        let request = request(&mut world, by, Action::Sign, |body| {
            body.key = Some(key);
            body.version = VersionSelector::Active;
            body.purpose = purpose;
            body.context = context;
            body.messages = vec![MessageDigest::of(b"anything")];
        });
        let verified = request.verify(&cluster).map_err(|refusal| refusal.code)?;
        let standing = Standing::of(&world.tables, &verified).unwrap().map_err(|refusal| refusal.code)?;
        let clocks = crate::state::access::signing::Clocks { now_ms: 2_000, state_ms: 2_000 };
        standing.allows(clocks, &verified).map(drop).map_err(|refusal| refusal.code)
    };
    let statement = Statement::Checkpoint { size: 1 }.context();
    assert_eq!(ask(1, Purpose::Checkpoint, statement.clone()), Ok(()), "a member");
    assert_eq!(ask(100, Purpose::Checkpoint, statement.clone()), Err(ErrorCode::PermissionDenied), "an administrator");
    assert_eq!(ask(100, Purpose::Sign, BTreeMap::new()), Err(ErrorCode::WrongState), "as any other key");
    assert_eq!(ask(1, Purpose::Sign, BTreeMap::new()), Err(ErrorCode::UnknownClient));
    assert_eq!(ask(1, Purpose::Checkpoint, BTreeMap::new()), Err(ErrorCode::InvalidArgument), "no statement");
    assert_eq!(ask(100, Purpose::Sign, statement), Err(ErrorCode::WrongState), "attributes make no statement");
}

/// What a holder remembers of a client and a key is asked nothing more: it must not depend on what the first request was for.
#[test]
fn a_request_for_the_history_says_nothing_of_other_keys() {
    let mut world = World::new(3);
    let made = order(&mut world, 100, create_key("release", plan(2, 3)), |_| ());
    let Ok(Outcome::Generating { key, version }) = made else { unreachable!("{made:?}") };
    activate(&mut world, key, version);
    let request = request(&mut world, 1, Action::Sign, |body| {
        body.key = Some(key);
        body.version = VersionSelector::Active;
        body.purpose = Purpose::Checkpoint;
        body.context = Statement::Checkpoint { size: 1 }.context();
        body.messages = vec![MessageDigest::of(b"anything")];
    });
    let verified = request.verify(&world.genesis.cluster_id()).unwrap();
    let standing = Standing::of(&world.tables, &verified).unwrap();
    assert_eq!(standing.map(drop).map_err(|refusal| refusal.code), Err(ErrorCode::WrongState));
}

#[test]
fn an_anchor_goes_on_from_the_last_one() {
    let mut world = World::new(3);
    let cluster = world.genesis.cluster_id();
    let anchor = |by: u16, of: u16, sequence| {
        Payload::Anchor(Anchor::sign(&identity(by), &cluster, node(of), (sequence, Digest::from_bytes([8; 32]))))
    };
    let code = |outcome| match outcome {
        Outcome::Refused(refusal) => Err(refusal.code),
        _ => Ok(()),
    };
    assert_eq!(code(world.order(anchor(2, 1, 5))), Err(ErrorCode::BadSignature));
    assert_eq!(code(world.order(anchor(9, 9, 5))), Err(ErrorCode::NotFound));
    assert_eq!(code(world.order(anchor(1, 1, 5))), Ok(()));
    assert_eq!(code(world.order(anchor(1, 1, 5))), Err(ErrorCode::WrongState), "the same again");
    assert_eq!(code(world.order(anchor(1, 1, 9))), Err(ErrorCode::WrongState), "too soon");
    let later = encode(&Entry { time_ms: 1_000 + limits::ANCHOR_MS, payload: anchor(1, 1, 9) });
    let mut logged = Logged { world, records: Vec::new() };
    logged.log(LogEntry::Normal(&later));
    assert_eq!(anchor_of(&logged.world.tables, node(1)).unwrap().map(|anchor| anchor.sequence), Some(9));
}

#[test]
fn what_was_revoked_stands_in_the_list_from_its_entry_on() {
    let mut world = World::new(3);
    let made = order(&mut world, 100, create_key("release", plan(2, 3)), |_| {});
    let Ok(Outcome::Generating { key, version }) = made else { unreachable!("{made:?}") };
    activate(&mut world, key, version);
    let of_key = |body: &mut RequestBody| {
        body.key = Some(key);
        body.version = VersionSelector::All;
    };
    let revoke = |reason: &str| Action::RevokeKey { reason: reason.to_owned() };
    let logged = Logged { world, records: Vec::new() };
    let index = logged.size();
    let mut world = logged.world;
    order(&mut world, 100, revoke("stolen\n2"), of_key).unwrap();
    order(&mut world, 100, revoke("again"), of_key).unwrap();
    let lines = revocations::lines(&world.tables, index + 1).unwrap();
    assert_eq!(
        lines,
        format!("{} 1 {key} 1 release stolen\u{fffd}2\n", "07".repeat(32)),
        "the first reason, in one line"
    );
    assert_eq!(revocations::lines(&world.tables, index).unwrap(), "", "not before its entry");
    let lacks = |size, before_ms| revocations::lacks(&world.tables, size, before_ms).unwrap();
    assert!(lacks(index, 2_000) && !lacks(index, 1_000) && !lacks(index + 1, u64::MAX));
    let cluster = world.genesis.cluster_id();
    let text = |size| Statement::Revocations { size, time_s: 9 }.text(&cluster, &world.tables, |_| Ok(None)).unwrap();
    let texts: BTreeSet<_> = [text(index), text(index + 1), text(index + 2)].into();
    assert_eq!((texts.len(), text(index + 3)), (3, None));
}
