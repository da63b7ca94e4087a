//! Whoever coordinates: a holder goes by the policies that its own state has.

use super::*;
use crate::base::id::RequestId;
use crate::base::identity::Identity;
use crate::command::request::{
    CredentialKind, MessageDigest, RequestBody, RequestSignature, SignedRequest, VerifiedRequest, VersionSelector,
};
use crate::holder::contribute::may_contribute;
use crate::holder::fresh::Fresh;
use crate::schemes::sign::arithmetic::testing::core_of;
use crate::state::access::signing::{Clocks, Standing};
use crate::state::records::{KeyRecord, StoredCertificate};
use crate::testing::{active_key, node, plan};

/// Monday, 4 January 2027, 09:30 UTC.
const MONDAY: u64 = 1_799_055_000_000;
const HOUR: u64 = 3_600_000;

/// A key that signs, with shares on the nodes 1 to 3, and a client that may sign with it.
pub(super) fn with_key(world: &mut World) -> KeyRecord {
    world.ask(register("ci", 110, Role::Signer));
    let core = core_of([1; 32], 2, &[1, 2, 3].map(|number| (node(number), [2; 32])));
    let (key, mut version) = active_key(core.key, core.name.as_str(), "root", &plan(2, 3), 0);
    let ready = BTreeMap::new();
    let activated = BTreeMap::new();
    let heads = BTreeMap::new();
    version.certificate = Some(StoredCertificate { core, ready, activated, heads });
    world.tables.insert(schema::version(&key.id, version.number), encode(&version));
    world.tables.insert(schema::key_record(&key.id), encode(&key));
    key
}

/// A request of that client, as good as any, valid from this time on.
fn request(world: &World, key: &KeyRecord, from_ms: u64) -> VerifiedRequest {
    signed(world, key, from_ms).verify(&world.genesis.cluster_id()).unwrap()
}

fn signed(world: &World, key: &KeyRecord, from_ms: u64) -> SignedRequest {
    SignedRequest::sign(&body(world, key, from_ms), &identity(110))
}

/// What it asks for.
pub(super) fn body(world: &World, key: &KeyRecord, from_ms: u64) -> RequestBody {
    RequestBody {
        request_id: RequestId::from_bytes([5; 16]),
        key: Some(key.id),
        version: VersionSelector::Active,
        messages: vec![MessageDigest::of(b"message")],
        ..RequestBody::for_test(world.genesis.cluster_id(), identity(110).public(), from_ms, Action::Sign)
    }
}

#[test]
fn no_coordinator_gets_a_share_that_a_policy_denies() {
    let mut world = World::new(3);
    let key = with_key(&mut world);
    let request = request(&world, &key, 1_000);
    let ask = |world: &World| {
        let mut asked = false;
        let fresh = || {
            asked = true;
            Ok(Fresh::for_test())
        };
        let permit = may_contribute(&world.tables, node(1), 1_000, &request, fresh).unwrap();
        (permit.map(drop).map_err(|refusal| (refusal.code, refusal.details)), asked)
    };
    assert_eq!(ask(&world), (Ok(()), true));
    world.ask(put("closed", r#"forbid (principal, action == Action::"sign", resource);"#));
    let by = crate::base::error::Detail::List(vec!["closed".to_owned()]);
    let details = BTreeMap::from([("policies".to_owned(), by)]);
    assert_eq!(ask(&world), (Err((ErrorCode::PermissionDenied, details)), false));
    world.ask(Action::RemovePolicy { name: name("closed") });
    assert_eq!(ask(&world), (Ok(()), true));
}

#[test]
fn what_was_looked_up_by_day_is_no_permission_for_the_night() {
    let mut world = World::new(3);
    let key = with_key(&mut world);
    let by_day = r#"forbid (principal, action == Action::"sign", resource) unless { context.clock < 1800 };"#;
    world.ask(put("by-day", by_day));
    let [day, night] = [MONDAY, MONDAY + 9 * HOUR].map(|from_ms| (from_ms, request(&world, &key, from_ms)));
    let standing = Standing::of(&world.tables, &day.1).unwrap().unwrap();
    let allows = |(now_ms, request): &(u64, VerifiedRequest)| {
        let clocks = Clocks { now_ms: *now_ms, state_ms: *now_ms };
        standing.allows(clocks, request).map(drop).map_err(|refusal| refusal.code)
    };
    assert_eq!(allows(&day), Ok(()));
    assert_eq!(allows(&night), Err(ErrorCode::PermissionDenied));
    assert_eq!(allows(&day), Ok(()));
}

#[test]
fn a_holder_gives_no_share_without_the_second_factor_that_a_policy_asks_for() {
    let mut world = World::new(3);
    let key = with_key(&mut world);
    let credential = identity(210);
    world.ask(put("touch", r#"@second_factor("required") forbid (principal, action == Action::"sign", resource);"#));
    let ask = |world: &World, by: Option<&Identity>| {
        let mut signed = signed(world, &key, 1_000);
        if let Some(by) = by {
            let factor = RequestSignature::confirm(by, &world.genesis.cluster_id(), &signed.body.0);
            signed = signed.with_factor(factor);
        }
        let request = signed.verify(&world.genesis.cluster_id()).unwrap();
        let permit = may_contribute(&world.tables, node(1), 1_000, &request, || Ok(Fresh::for_test())).unwrap();
        permit.map(drop).map_err(|refusal| refusal.code)
    };
    assert_eq!(ask(&world, Some(&credential)), Err(ErrorCode::SecondFactorNeeded), "not registered");
    let client = name("ci");
    let public = credential.public();
    world.ask(Action::AddCredential { client: client.clone(), key: public, kind: CredentialKind::File });
    assert_eq!(ask(&world, None), Err(ErrorCode::SecondFactorNeeded));
    assert_eq!(ask(&world, Some(&credential)), Ok(()));
    world.ask(Action::RemoveCredential { client, key: public });
    assert_eq!(ask(&world, Some(&credential)), Err(ErrorCode::SecondFactorNeeded));
}
