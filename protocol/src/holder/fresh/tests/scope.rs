//! Whom a barrier waits for, and when a repeated request still has one.

use super::*;
use crate::base::id::{KeyId, KeyVersion};
use crate::command::entry::Payload;
use crate::command::request::{
    Action, EarlierSigning, KeyCommand, RequestBody, SignedRequest, SigningCommand, VersionSelector,
};
use crate::format::v1::outcome::Outcome;
use crate::holder::fresh::scope::{Holders, holders_of_change, holders_of_rotation};
use crate::model::purpose::KeyPurpose;
use crate::schemes::evaluate::tests::{Cluster, ROOT};
use crate::state::cluster::members::DepartedRecord;
use crate::testing::{create_key_with, name, plan};

/// With an encryption key on nodes 1 to 3, in its second version.
fn rotated() -> (Cluster, KeyId) {
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    cluster.rotate(key);
    (cluster, key)
}

fn numbers(holders: Holders) -> Vec<u16> {
    assert!(holders.values().all(|staleness_ms| *staleness_ms > 0));
    holders.into_keys().map(NodeId::get).collect()
}

#[test]
fn a_barrier_waits_for_the_holders_of_the_affected_versions() {
    let (mut cluster, key) = rotated();
    let replaced = |to| holders_of_rotation(&cluster.world.tables, &key, KeyVersion::new(to).unwrap(), |_| 0).unwrap();
    assert_eq!([1, 2].map(replaced).map(numbers), [vec![], vec![1, 2, 3]]);
    let outcome = cluster.ask(ROOT, Some(key), Action::SuspendKey).unwrap();
    assert_eq!(numbers(holders_of_change(&cluster.world.tables, &outcome, [node(9)], |_| 0).unwrap()), [1, 2, 3]);
}

#[test]
fn a_change_waits_for_every_version_only_where_each_depends_on_it() {
    let (mut cluster, data) = rotated();
    let [plain, ca, suspended] = ["plain", "ca", "suspended"].map(|called| {
        let outcome = cluster.ask(ROOT, None, create_key_with(called, plan(2, 3), Default::default(), None));
        cluster.deal(outcome.unwrap())
    });
    let body = cluster.body(ROOT, Some(ca), SigningCommand::SetEarlier(Some(EarlierSigning::anything(60_000))));
    let rule = SignedRequest::sign_command(&RequestBody { version: VersionSelector::All, ..body }, &identity(ROOT));
    cluster.order(Payload::Request(rule)).unwrap();
    let suspension = cluster.ask(ROOT, Some(suspended), Action::SuspendKey).unwrap();
    let of_no_version = |key| Outcome::KeyChanged { key, versions: Vec::new() };
    for (outcome, awaited) in [
        (of_no_version(data), &[1, 2, 3][..]),
        (of_no_version(ca), &[1, 2, 3]),
        (of_no_version(plain), &[]),
        (suspension, &[1, 2, 3]),
        (Outcome::PolicyChanged { key: plain }, &[1, 2, 3]),
        (Outcome::PolicyChanged { key: suspended }, &[]),
        (Outcome::ClientChanged { name: name("app") }, &[9]),
        (Outcome::CeremonyClosed { key: plain, record: root(0, 0) }, &[]),
    ] {
        let holders = holders_of_change(&cluster.world.tables, &outcome, [node(9)], |_| 0).unwrap();
        assert_eq!(numbers(holders), awaited, "{outcome:?}");
    }
}

#[test]
fn a_repeated_removal_of_a_policy_is_not_proved_again() {
    let mut cluster = Cluster::new();
    cluster.policy(r#"permit (principal, action == Action::"sign", resource);"#);
    let body = cluster.body(ROOT, None, Action::RemovePolicy { name: name("rule") });
    let removal = SignedRequest::sign_command(&body, &identity(ROOT));
    assert_eq!([(); 2].map(|()| cluster.world.try_place(&removal).is_some()), [true, false]);
}

#[test]
fn a_repeated_revocation_is_proved_until_its_version_is_reopened() {
    let (mut cluster, key) = rotated();
    let body = cluster.body(ROOT, Some(key), Action::RevokeKey { reason: "lost".to_owned() });
    let body = RequestBody { version: VersionSelector::Number(KeyVersion::FIRST), ..body };
    let revoke = SignedRequest::sign_command(&body, &identity(ROOT));
    assert!((0..2).all(|_| cluster.world.try_place(&revoke).is_some()));
    cluster
        .ask(ROOT, None, Action::AddToGroup { group: name("custodians"), clients: [name("second")].into() })
        .unwrap();
    let reopen = cluster.ask(ROOT, Some(key), KeyCommand::Reopen(KeyVersion::FIRST));
    let Ok(Outcome::Waiting { proposal }) = reopen else { unreachable!("{reopen:?}") };
    cluster.ask(ROOT + 1, None, Action::Approve { proposal }).unwrap();
    assert!(cluster.world.try_place(&revoke).is_none());
}

#[test]
fn a_barrier_waits_for_a_former_member_only_if_it_left_with_shares() {
    let mut tables = Cluster::new().world.tables;
    for (number, leaked) in [(7, 0), (8, 1)] {
        let record =
            DepartedRecord { name: name("former"), key: identity(number).public(), version: 1, time_ms: 0, leaked };
        tables.insert(schema::departed(node(number)), encode(&record));
    }
    let outcome = Outcome::ClientChanged { name: name("app") };
    assert_eq!(numbers(holders_of_change(&tables, &outcome, [node(1)], |_| 0).unwrap()), [1, 8]);
}

#[test]
fn a_repeated_suspension_is_proved_until_its_version_signs_as_an_earlier_one() {
    for has_rule in [false, true] {
        let mut cluster = Cluster::new();
        let outcome = cluster.ask(ROOT, None, create_key_with("ca", plan(2, 3), Default::default(), None));
        let key = cluster.deal(outcome.unwrap());
        if has_rule {
            cluster.ask(ROOT, Some(key), SigningCommand::SetEarlier(Some(EarlierSigning::anything(60_000)))).unwrap();
        }
        cluster.rotate(key);
        let body =
            RequestBody { version: VersionSelector::Active, ..cluster.body(ROOT, Some(key), Action::SuspendKey) };
        let suspend = SignedRequest::sign_command(&body, &identity(ROOT));
        assert!((0..2).all(|_| cluster.world.try_place(&suspend).is_some()));
        cluster.ask(ROOT, Some(key), Action::ResumeKey).unwrap();
        cluster.rotate(key);
        assert_eq!(cluster.world.try_place(&suspend).is_none(), has_rule);
    }
}
