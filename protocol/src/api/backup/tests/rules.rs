//! Who may give which key to whom, and when a backup counts as good.

use super::*;
use crate::command::request::{Grant, Role};
use crate::model::class::KeyClass;

const GUARDED: &str =
    r#"forbid (principal, action == Action::"reshare key", resource) when { resource.name == "guarded" };"#;

fn include(cluster: &mut Cluster, key: KeyId) -> Result<Outcome, Refusal> {
    let custody = custody(2, &CUSTODIANS).digest();
    Ok(cluster.ask_about(ROOT, Some(key), BackupCommand::Include { custody })?.1)
}

#[test]
fn only_a_key_that_was_created_so_is_included_without_a_delay() {
    let mut cluster = Cluster::with_custodians();
    let later = cluster.create("later", false);
    assert_eq!(code(cluster.backed_up()), ErrorCode::WrongState);
    cluster.create("first", true);
    include(&mut cluster, later).unwrap();
    cluster.wait(DELAY_MS - 1);
    assert_eq!(cluster.backed_up().unwrap(), ["first"]);
    assert!(!cluster.coverage("later").inclusion.exported);
    cluster.wait(1);
    assert_eq!(cluster.backed_up().unwrap(), ["first", "later"]);
    assert_eq!(code(cluster.ask_about(SECOND, Some(later), BackupCommand::CancelInclusion)), ErrorCode::WrongState);
}

#[test]
fn a_new_key_goes_only_to_the_custodians_that_its_request_names() {
    let mut cluster = Cluster::with_custodians();
    let others = custody(3, &CUSTODIANS);
    assert_eq!(code(cluster.create_with("key", Some(others), KeyPolicy::default())), ErrorCode::WrongState);
    cluster.create("first", true);
    cluster.set_custodians(ROOT, 2, &[200, 203]).unwrap();
    let present = custody(2, &CUSTODIANS);
    assert_eq!(code(cluster.create_with("key", Some(present), KeyPolicy::default())), ErrorCode::WrongState);

    let pending =
        |cluster: &Cluster| crate::state::custody::at(&cluster.world.tables, cluster.time_ms).unwrap().unwrap();
    let create = |cluster: &mut Cluster, named: Digest| {
        let mut body = cluster.body(ROOT, None, create_key_with("key", plan(2, 3), KeyPolicy::default(), None));
        body.context.insert(ATTRIBUTE.to_owned(), named.to_string());
        cluster.submit(ROOT, &body)
    };
    let outdated = pending(&cluster).recipients_digest();
    cluster.set_custodians(ROOT, 2, &[201, 203]).unwrap();
    assert_eq!(code(create(&mut cluster, outdated)), ErrorCode::WrongState);
    let both = pending(&cluster).recipients_digest();
    create(&mut cluster, both).unwrap();
    assert!(cluster.coverage("key").inclusion.is_effective(cluster.time_ms));
}

#[test]
fn version_1_ignores_the_attribute_and_refuses_the_commands() {
    let mut cluster = Cluster::of(World::at(1, 3));
    let key = cluster.create("key", true);
    assert!(!cluster.world.tables.contains_key(&schema::inclusion(&key)));
    assert!(cluster.ask(BackupCommand::Begin).unwrap_err().message.contains("cluster upgrade --to 2"));
}

#[test]
fn any_administrator_cancels_whatever_the_policies_say() {
    let mut cluster = Cluster::with_custodians();
    cluster.create("first", true);
    let later = cluster.create("later", false);
    include(&mut cluster, later).unwrap();
    cluster.set_custodians(ROOT, 2, &[200, 203]).unwrap();
    cluster.policy("gag", r#"forbid (principal == Client::"second", action, resource);"#);
    cluster.ask_about(SECOND, Some(later), BackupCommand::CancelInclusion).unwrap();
    cluster.ask_about(SECOND, None, BackupCommand::CancelCustodians).unwrap();
    cluster.wait(DELAY_MS);
    assert_eq!(cluster.backed_up().unwrap(), ["first"]);
    assert_eq!(cluster.backup().snapshot.custody, Some(custody(2, &CUSTODIANS)));
}

#[test]
fn changed_custodians_take_over_after_the_delay_and_have_no_backup_yet() {
    let mut cluster = Cluster::with_custodians();
    cluster.create("key", true);
    cluster.set_custodians(ROOT, 2, &[200, 203]).unwrap();
    let archive = cluster.backup();
    assert_eq!(archive.snapshot.custody, Some(custody(2, &CUSTODIANS)));
    CUSTODIANS
        .iter()
        .for_each(|number| drop(cluster.ask(BackupCommand::Confirm(receipt(&archive, *number).unwrap())).unwrap()));
    assert!(cluster.coverage("key").unsaved.is_empty());
    cluster.wait(DELAY_MS - 1);
    let (begun, _) = cluster.ask(BackupCommand::Begin).unwrap();
    cluster.wait(1);
    assert_eq!(cluster.backup().snapshot.custody, Some(custody(2, &[200, 203])));
    assert_eq!(cluster.coverage("key").unsaved, [KeyVersion::FIRST].into());
    assert_eq!(code(cluster.open(&begun)), ErrorCode::WrongState, "nothing is dealt to former custodians");
}

#[test]
fn one_key_cannot_be_two_custodians() {
    let mut cluster = Cluster::new(3);
    let twin = Custodian { name: name("twin"), ..custodian(200) };
    let custodians = [custodian(200), twin].map(|custodian| {
        cluster.ask(BackupCommand::Register(custodian.clone())).unwrap();
        (custodian.name.clone(), custodian.fingerprint())
    });
    let custody =
        Custody { threshold: Threshold::new(2, 2).unwrap(), custodians: custodians.into(), delay_ms: DELAY_MS };
    assert!(cluster.ask(BackupCommand::SetCustodians(custody)).unwrap_err().message.contains("same key"));
}

#[test]
fn a_forbid_on_resharing_covers_every_way_to_the_custodians() {
    let mut cluster = Cluster::with_custodians();
    let [_, guarded] = ["free", "guarded"].map(|key| cluster.create(key, true));
    let (earlier, _) = cluster.ask(BackupCommand::Begin).unwrap();
    cluster.policy("guard", GUARDED);
    assert_eq!(cluster.backed_up().unwrap(), ["free"]);
    assert!(cluster.open(&earlier).unwrap().dealable((guarded, KeyVersion::FIRST), Epoch::FIRST).unwrap().is_none());
    assert_eq!(code(cluster.set_custodians(ROOT, 2, &[200, 203])), ErrorCode::PermissionDenied);
    cluster.ask_about(ROOT, Some(guarded), BackupCommand::Exclude).unwrap();
    assert_eq!(code(include(&mut cluster, guarded)), ErrorCode::PermissionDenied);
}

#[test]
fn a_master_key_demands_its_approvals_for_every_way_to_the_custodians() {
    let mut cluster = Cluster::with_custodians();
    cluster.ask(Action::AddToGroup { group: name("custodians"), clients: [name("second")].into() }).unwrap();
    let master = KeyPolicy { class: Some(KeyClass::Master), ..KeyPolicy::default() };
    cluster.create_with("root", Some(custody(2, &CUSTODIANS)), master.clone()).unwrap();
    let other = cluster.create_with("other", None, master).unwrap();
    assert!(matches!(include(&mut cluster, other), Ok(Outcome::Waiting { .. })));
    assert!(matches!(cluster.set_custodians(ROOT, 2, &[200, 203]), Ok(Outcome::Waiting { .. })));
    let (proposal, outcome) = cluster.ask(BackupCommand::Begin).unwrap();
    assert_eq!((outcome, code(cluster.open(&proposal))), (Outcome::Waiting { proposal }, ErrorCode::NotFound));
    cluster.ask_about(SECOND, None, Action::Approve { proposal }).unwrap();
    assert_eq!(cluster.open(&proposal).unwrap().snapshot().unwrap().0.keys.len(), 1);
}

#[test]
fn a_stored_permit_grants_no_backup() {
    let mut cluster = Cluster::with_custodians();
    cluster.create("key", true);
    let grant = Grant { role: Role::Auditor, keys: "*".to_owned() };
    cluster.ask(Action::AddClient { name: name("app"), key: identity(110).public(), grant }).unwrap();
    cluster.policy("all", r#"permit (principal == Client::"app", action, resource);"#);
    assert_eq!(code(cluster.ask_about(110, None, BackupCommand::Begin)), ErrorCode::PermissionDenied);
    cluster.policy("backups", r#"permit (principal == Client::"app", action in Action::"backups", resource);"#);
    let (begun, _) = cluster.ask_about(110, None, BackupCommand::Begin).unwrap();
    assert_eq!(code(cluster.open(&begun)), ErrorCode::PermissionDenied, "only its own client collects a backup");
}

#[test]
fn holders_deal_nothing_that_was_excluded_or_never_included() {
    let mut cluster = Cluster::with_custodians();
    let keys =
        [("kept", true), ("excluded", true), ("outside", false)].map(|(key, included)| cluster.create(key, included));
    let (begun, _) = cluster.ask(BackupCommand::Begin).unwrap();
    cluster.ask_about(ROOT, Some(keys[1]), BackupCommand::Exclude).unwrap();
    let open = cluster.open(&begun).unwrap();
    assert_eq!(
        keys.map(|key| open.dealable((key, KeyVersion::FIRST), Epoch::FIRST).unwrap().is_some()),
        [true, false, false]
    );
    cluster.wait(DELAY_MS);
    assert_eq!(code(cluster.open(&begun)), ErrorCode::WrongState);
}

#[test]
fn a_backup_is_good_only_with_the_receipt_of_every_custodian() {
    let mut cluster = Cluster::with_custodians();
    cluster.create("key", true);
    let archive = cluster.backup();
    cluster.create("newer", true);
    let forged = Receipt { custodian: node(3), ..receipt(&archive, 200).unwrap() };
    assert_eq!(code(cluster.ask(BackupCommand::Confirm(forged))), ErrorCode::BadSignature);
    for (number, unsaved) in [(200, 1), (201, 1), (201, 1), (202, 0)] {
        cluster.ask(BackupCommand::Confirm(receipt(&archive, number).unwrap())).unwrap();
        assert_eq!(cluster.coverage("key").unsaved.len(), unsaved, "after {number}");
    }
    assert_eq!(cluster.coverage("newer").unsaved.len(), 1);
}

#[test]
fn a_voter_signs_only_for_its_own_state() {
    let mut cluster = Cluster::with_custodians();
    let key = cluster.create("key", true);
    let manifest = cluster.backup().signed.manifest;
    let agrees = |cluster: &Cluster, manifest: &Manifest| {
        cluster.open(&manifest.backup).unwrap().check(manifest).unwrap().is_ok()
    };
    let other = Digest::from_bytes([1; 32]);
    assert!(!agrees(&cluster, &Manifest { contents: other, ..manifest.clone() }));
    assert!(!agrees(&cluster, &Manifest { omitted: [(key, KeyVersion::FIRST)].into(), ..manifest.clone() }));
    assert!(!agrees(&cluster, &Manifest { origin: Origin { root: other, ..manifest.origin }, ..manifest.clone() }));
    cluster.create("unrelated", false);
    assert!(agrees(&cluster, &manifest));
    cluster.ask_about(ROOT, Some(key), Action::RevokeKey { reason: "lost".to_owned() }).unwrap();
    assert!(!agrees(&cluster, &manifest));
}

#[test]
fn a_short_delay_applies_only_to_keys_that_are_newer_than_it() {
    let mut cluster = Cluster::with_custodians();
    let older = cluster.create("older", false);
    let quick = Custody { delay_ms: 10_000, ..custody(2, &CUSTODIANS) };
    cluster.ask(BackupCommand::SetCustodians(quick.clone())).unwrap();
    cluster.wait(1);
    for key in [older, cluster.create("newer", false)] {
        cluster.ask_about(ROOT, Some(key), BackupCommand::Include { custody: quick.digest() }).unwrap();
    }
    cluster.wait(10_000);
    assert_eq!(cluster.backed_up().unwrap(), ["newer"]);
}

#[test]
fn a_jump_of_the_time_neither_shortens_nor_stretches_a_delay() {
    let mut cluster = Cluster::with_custodians();
    cluster.create("first", true);
    let later = cluster.create("later", false);
    include(&mut cluster, later).unwrap();
    cluster.set_custodians(ROOT, 2, &[200, 203]).unwrap();
    let left = |cluster: &mut Cluster| {
        let next = crate::state::backup::custody::at(&cluster.world.tables, cluster.time_ms).unwrap().unwrap().next;
        [next.unwrap().0, cluster.coverage("later").inclusion.from_ms.unwrap()].map(|from_ms| from_ms - cluster.time_ms)
    };
    let time_ms = cluster.time_ms;
    let state_ms = cluster.time_ms + 365 * DELAY_MS;
    cluster.time_ms = state_ms;
    assert!(cluster.backed_up().unwrap_err().message.contains("jumped"));
    assert_eq!(left(&mut cluster), [DELAY_MS; 2]);
    cluster.time_ms = time_ms;
    cluster.ask(Command::Time(crate::command::request::TimeCommand::Set { time_ms, state_ms, sequence: 0 })).unwrap();
    assert_eq!(left(&mut cluster), [DELAY_MS; 2]);
}

#[test]
fn creating_a_key_for_backups_takes_the_right_to_include_it() {
    let mut cluster = Cluster::with_custodians();
    cluster.policy("none", r#"forbid (principal, action == Action::"include in backups", resource);"#);
    let included = cluster.create_with("key", Some(custody(2, &CUSTODIANS)), KeyPolicy::default());
    assert_eq!(code(included), ErrorCode::PermissionDenied);
    cluster.create("key", false);
}
