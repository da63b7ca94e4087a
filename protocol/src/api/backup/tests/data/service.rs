//! What the state does for the backup service: sessions, the journal, staged versions and the settings.

use super::deletion::{delete, rotation, undelete};
use super::*;
use crate::api::backup::folder::{CustodianKey, Seat};
use crate::command::request::{Grant, Role};
use crate::format::v1::key::Purpose;
use crate::format::v3::backup::WrittenDealings;
use crate::model::settings::Setting::{self, BackupDataKeys, BackupRequire};
use crate::state::audit::log_key::LOG_KEY;
use crate::state::backup::backups::inclusion;
use crate::state::backup::coverage::Exposure;
use crate::state::backup::increment::{Increment, SecretEntry, Secrets};
use crate::state::backup::journal::Backlog;
use crate::state::key_of;
use KeyState::{Active, Revoked, Rotated, Suspended};
use VersionSelector::{All, Number};

const JOB: u16 = 111;

fn settings(enable: &[Setting], disable: &[Setting]) -> SettingsCommand {
    SettingsCommand::Change { enable: enable.iter().copied().collect(), disable: disable.iter().copied().collect() }
}

fn set(key: KeyId, version: u32, is_complete: bool) -> WrittenDealings {
    WrittenDealings { version: (key, v(version)), digest: Digest::from_bytes([is_complete.into(); 32]), is_complete }
}

impl Cluster {
    /// With the key `data`, whose version 2 is staged, and a session.
    fn with_staged() -> (Self, KeyId, Digest) {
        let mut cluster = Self::with_custodians();
        let key = cluster.create_for_data("data", true);
        cluster.ask(settings(&[BackupRequire], &[])).unwrap();
        cluster.rotate(key, None);
        let session = cluster.ask(ServiceCommand::Begin).unwrap().0;
        (cluster, key, session)
    }

    fn index(&self) -> u64 {
        Origin::of(&self.world.tables).unwrap().index
    }

    fn report(&mut self, session: Digest, dealings: &[WrittenDealings]) -> Result<(), Refusal> {
        self.ask(ServiceCommand::Written { session, through: self.index(), dealings: dealings.to_vec() }).map(drop)
    }

    fn current(&self, key: KeyId) -> Option<u32> {
        key_of(&self.world.tables, Some(key)).ok().unwrap().current.map(KeyVersion::get)
    }

    fn exposure(&self, key: KeyId) -> Exposure {
        Exposure::of(&self.world.tables, &key, Some(custody(2, &CUSTODIANS).digest())).unwrap()
    }

    fn is_included(&self, key: KeyId) -> bool {
        inclusion(&self.world.tables, &key).unwrap().from_ms.is_some()
    }

    fn add_job(&mut self) {
        let grant = Grant { role: Role::Auditor, keys: "*".to_owned() };
        self.ask(Action::AddClient { name: name("job"), key: identity(JOB).public(), grant }).unwrap();
    }

    fn confirm_set(&mut self, by: u16, set: WrittenDealings) -> Result<(), Refusal> {
        self.confirm_as(by, by, set)
    }

    fn confirm_as(&mut self, named: u16, by: u16, set: WrittenDealings) -> Result<(), Refusal> {
        let seat = Seat { number: node(1), name: name("any"), fingerprint: custodian(named).fingerprint() };
        let receipts = CustodianKey::new(&identity(by)).receipts(self.id(), &seat, &[(set.version, set.digest)]);
        self.ask(ServiceCommand::Confirm(receipts.unwrap().value.batches[0].clone())).map(drop)
    }
}

#[test]
fn a_staged_version_serves_nothing_until_enough_holders_have_dealt_it() {
    let (mut cluster, key, session) = Cluster::with_staged();
    assert_eq!((cluster.current(key), cluster.open_versions(key)), (Some(1), vec![1]));
    assert_eq!(code(cluster.attempt(key, All, rotation())), ErrorCode::OperationRunning);

    cluster.report(session, &[set(key, 1, true), set(key, 2, false)]).unwrap();
    let exposure = cluster.exposure(key);
    assert_eq!((exposure.written, exposure.degraded, exposure.staged), ([v(1)].into(), [v(2)].into(), Some(v(2))));

    cluster.report(session, &[set(key, 2, true)]).unwrap();
    assert_eq!((cluster.current(key), cluster.states(key)), (Some(2), vec![Rotated, Active]));
    assert!(cluster.exposure(key).unwritten.is_empty());
}

#[test]
fn the_receipts_of_enough_custodians_verify_a_set_and_never_lapse() {
    let (mut cluster, key, session) = Cluster::with_staged();
    let degraded = set(key, 2, false);
    cluster.report(session, &[degraded]).unwrap();
    cluster.wait(25 * HOUR_MS);
    assert_eq!(code(cluster.report(session, &[])), ErrorCode::WrongState);

    assert_eq!(code(cluster.confirm_set(203, degraded)), ErrorCode::BadSignature);
    assert_eq!(code(cluster.confirm_as(202, 200, degraded)), ErrorCode::BadSignature);
    cluster.confirm_set(201, set(key, 2, true)).unwrap();
    (0..2).for_each(|_| cluster.confirm_set(200, degraded).unwrap());
    assert_eq!((cluster.current(key), cluster.coverage("data").unsaved), (Some(1), [v(1), v(2)].into()));
    cluster.confirm_set(202, degraded).unwrap();
    assert_eq!((cluster.current(key), cluster.coverage("data").unsaved), (Some(2), [v(1)].into()));
}

#[test]
fn receipts_do_not_verify_a_set_that_replaces_theirs() {
    let (mut cluster, key, session) = Cluster::with_staged();
    let again = WrittenDealings { digest: Digest::from_bytes([7; 32]), ..set(key, 1, true) };
    let mut unsaved_after = |written: &[WrittenDealings], confirmed: &[WrittenDealings]| {
        cluster.report(session, written).unwrap();
        confirmed.iter().for_each(|set| [200, 201].into_iter().for_each(|by| cluster.confirm_set(by, *set).unwrap()));
        cluster.coverage("data").unsaved
    };
    let first = [set(key, 1, true), set(key, 2, false)];
    assert_eq!(unsaved_after(&first, &first), [].into());
    assert_eq!(unsaved_after(&[again, set(key, 2, true)], &first), [v(1), v(2)].into());
    assert_eq!(unsaved_after(&first, &[]), [].into(), "the verified sets are back in the folder");
    assert_eq!(unsaved_after(&[again, set(key, 2, true)], &[again, set(key, 2, true)]), [].into());
    let replacement = WrittenDealings { digest: Digest::from_bytes([8; 32]), ..set(key, 2, true) };
    assert_eq!(unsaved_after(&[replacement], &[]), [v(2)].into());
    assert_eq!(unsaved_after(&[set(key, 1, false)], &[]), [v(1), v(2)].into());
    assert_eq!(cluster.exposure(key).degraded, [v(1)].into(), "the complete set was lost while a holder was down");
}

#[test]
fn a_revoked_signing_version_needs_no_more_dealers_than_it_has() {
    let mut cluster = Cluster::with_custodians();
    let keys = [cluster.create("signing", true), cluster.create_for_data("data", true)];
    let session = cluster.ask(ServiceCommand::Begin).unwrap().0;
    cluster.report(session, &keys.map(|key| set(key, 1, false))).unwrap();
    assert_eq!(keys.map(|key| cluster.exposure(key).degraded.len()), [1, 1]);
    keys.into_iter().for_each(|key| drop(cluster.change(key, All, revoke())));
    assert_eq!(keys.map(|key| cluster.exposure(key).unwritten.len()), [0, 1], "one that protects data can be reopened");
}

#[test]
fn an_override_an_exclusion_and_disabling_the_setting_promote() {
    let overrides: [fn(&mut Cluster, KeyId); 3] = [
        |cluster, _| drop(cluster.ask(ServiceCommand::Promote(name("data"))).unwrap()),
        |cluster, key| drop(cluster.attempt(key, All, BackupCommand::Exclude).unwrap()),
        |cluster, _| drop(cluster.ask(settings(&[], &[BackupRequire])).unwrap()),
    ];
    for promote in overrides {
        let (mut cluster, key, _) = Cluster::with_staged();
        promote(&mut cluster, key);
        assert_eq!((cluster.current(key), cluster.states(key)), (Some(2), vec![Rotated, Active]));
        assert_eq!(code(cluster.ask(ServiceCommand::Promote(name("data")))), ErrorCode::WrongState);
    }
}

#[test]
fn a_staged_version_is_not_deleted_alone_or_resumed() {
    let (mut cluster, key, session) = Cluster::with_staged();
    let refusal = cluster.attempt(key, Number(v(2)), delete(HOUR_MS, None)).unwrap_err();
    assert!(refusal.message.contains("is staged"), "{refusal}");
    assert!(cluster.attempt(key, All, Action::ResumeKey).is_err());
    cluster.report(session, &[set(key, 2, true)]).unwrap();
    assert_eq!(cluster.numbered(&key, v(2)).destruction, None);

    let first = cluster.create_for_data("new", true);
    let whole = crate::command::request::DeletionCommand::Delete { confirm: name("new"), wait_ms: 0, companion: None };
    assert_eq!(code(cluster.attempt(first, All, whole)), ErrorCode::WrongState);
}

#[test]
fn withdrawing_a_key_revokes_its_staged_version_which_a_restore_never_makes_current() {
    for is_deleted in [false, true] {
        let (mut old, key, session) = Cluster::with_staged();
        if is_deleted {
            old.attempt(key, All, delete(HOUR_MS, None)).unwrap();
            old.attempt(key, All, undelete(None)).unwrap();
        } else {
            old.on_key(key, Action::SuspendKey);
        }
        old.report(session, &[set(key, 2, true)]).unwrap();
        assert_eq!(old.states(key), [Suspended, Revoked]);
        old.on_key(key, Action::ResumeKey);
        old.ask(Action::AddToGroup { group: name("custodians"), clients: [name("second")].into() }).unwrap();
        let reopen = old.body(ROOT, Some(key), KeyCommand::Reopen(v(2)));
        let proposed = old.submit(ROOT, &RequestBody { version: VersionSelector::Active, ..reopen });
        let approved = proposed.and_then(|(proposal, _)| old.ask_about(SECOND, None, Action::Approve { proposal }));
        assert!(format!("{approved:?}").contains("revoked while staged"), "{approved:?}");
        assert_eq!(old.states(key), [Active, Revoked], "a version that never served is not reopened");

        let mut new = old.restored();
        new.confirm(key).unwrap();
        new.ask(RestoreCommand::Finish).unwrap();
        assert_eq!((new.current(key), new.states(key)), (Some(1), vec![Active, Revoked]));
        new.attempt(key, All, rotation()).unwrap();
    }
}

#[test]
fn the_role_backup_collects_and_reports_and_nothing_else() {
    let (mut cluster, key, other) = Cluster::with_staged();
    cluster.add_job();
    assert_eq!(code(cluster.ask_about(JOB, None, ServiceCommand::Begin)), ErrorCode::PermissionDenied);
    cluster.ask(Action::AddToGroup { group: name("symbolon/backup"), clients: [name("job")].into() }).unwrap();
    let session = cluster.ask_about(JOB, None, ServiceCommand::Begin).unwrap().0;
    let written = |session| ServiceCommand::Written { session, through: 1, dealings: vec![set(key, 2, true)] };
    let refused: [Command; 3] =
        [ServiceCommand::Promote(name("data")).into(), settings(&[], &[BackupRequire]).into(), written(other).into()];
    for command in refused {
        assert_eq!(code(cluster.ask_about(JOB, None, command)), ErrorCode::PermissionDenied);
    }
    cluster.ask_about(JOB, None, written(session)).unwrap();
    assert_eq!(cluster.current(key), Some(2));
}

#[test]
fn a_session_deals_later_versions_but_no_key_that_is_left_out_forbidden_or_needs_approval() {
    let mut cluster = Cluster::with_custodians();
    let session = cluster.ask(ServiceCommand::Begin).unwrap().0;
    let keys =
        ["data", "left", "forbidden", "approved"].map(|called| cluster.create_for_data(called, called != "left"));
    let forbid = |key| format!(r#"forbid (principal, action == Action::"reshare key", resource == Key::"{key}");"#);
    cluster.policy("forbidden", &forbid("forbidden"));
    cluster.ask(Action::AddToGroup { group: name("staff"), clients: [name("second")].into() }).unwrap();
    cluster.policy("approved", &format!(r#"@approval("1 of staff") {}"#, forbid("approved")));
    let open = cluster.open(&session).unwrap();
    let is_dealt = keys.map(|key| open.dealable((key, v(1)), Epoch::FIRST).unwrap().is_some());
    assert_eq!(is_dealt, [true, false, false, false]);

    cluster.report(session, &[set(keys[1], 1, true)]).unwrap();
    assert!(cluster.exposure(keys[1]).written.is_empty());
    assert_eq!(code(cluster.ask(ServiceCommand::BeginFor(name("forbidden")))), ErrorCode::PermissionDenied);
    let (proposal, _) = cluster.ask(ServiceCommand::BeginFor(name("approved"))).unwrap();
    assert!(cluster.open(&proposal).is_err(), "it waits for approval");
}

#[test]
fn a_full_snapshot_and_its_parts_give_the_present_state() {
    let (mut cluster, key) = Cluster::with_data();
    let session = cluster.ask(ServiceCommand::Begin).unwrap().0;
    let full = |cluster: &Cluster| Increment::full(&cluster.world.tables, Secrets::OfIncludedKeys).unwrap();
    let changes: [&dyn Fn(&mut Cluster); 10] = [
        &|cluster| cluster.rotate(key, None),
        &|cluster| drop(cluster.put("new", key, 2)),
        &|cluster| cluster.delete("db", None),
        &|cluster| drop(cluster.on_key(key, KeyCommand::SetMinVersion(v(2)))),
        &|cluster| drop(cluster.attempt(key, Number(v(1)), delete(HOUR_MS, None)).unwrap()),
        &|cluster| cluster.policy("rule", r#"forbid (principal == Client::"app", action, resource);"#),
        &|cluster| drop(cluster.ask(settings(&[BackupRequire], &[])).unwrap()),
        &|cluster| cluster.rotate(key, None),
        &|cluster| {
            let other = cluster.create_for_data("other", false);
            cluster.put("withheld", other, 1);
        },
        &|cluster| {
            let mut body = cluster.body(ROOT, None, create_key_with(LOG_KEY, plan(2, 3), KeyPolicy::default(), None));
            body.purpose = Purpose::Checkpoint;
            let log_key = KeyId::from_bytes(*cluster.submit(ROOT, &body).unwrap().0.as_bytes());
            cluster.generate(log_key, v(1));
        },
    ];
    let mut state = full(&cluster);
    for (number, change) in changes.into_iter().enumerate() {
        cluster.report(session, &[]).unwrap();
        let since = cluster.index();
        let backlog = |cluster: &Cluster| Backlog::of(&cluster.world.tables).unwrap().unwrap();
        assert_eq!(backlog(&cluster).changes, 0);
        change(&mut cluster);
        assert!(backlog(&cluster).changes > 0, "change {number}");
        let part = Increment::since(&cluster.world.tables, since).unwrap().unwrap();
        assert!(part.keys.len() <= 1 && part.secrets.len() <= 1, "change {number}");
        state.update(part);
        state.secrets.retain(|_, secret| *secret != SecretEntry::Deleted);
        assert!(state == full(&cluster), "change {number}");
    }
}

#[test]
fn the_setting_includes_data_keys_that_nobody_left_out_or_forbade() {
    let mut cluster = Cluster::with_custodians();
    let signing = cluster.create("signing", false);
    let [old, excluded] = ["old", "excluded"].map(|called| cluster.create_for_data(called, false));
    cluster.on_key(excluded, BackupCommand::Exclude);
    cluster
        .policy("rule", r#"forbid (principal, action == Action::"include in backups", resource == Key::"forbidden");"#);
    cluster.ask(settings(&[BackupDataKeys], &[])).unwrap();
    let [new, forbidden] = ["new", "forbidden"].map(|called| cluster.create_for_data(called, false));
    assert_eq!(
        [old, new, signing, excluded, forbidden].map(|key| cluster.is_included(key)),
        [true, true, false, false, false]
    );
    let is_effective = |key| inclusion(&cluster.world.tables, &key).unwrap().is_effective(cluster.time_ms);
    assert_eq!([old, new].map(is_effective), [false, true], "an existing key waits out the delay");
    assert_eq!([excluded, forbidden].map(|key| cluster.exposure(key).needs_backup), [false, true]);

    cluster.set_custodians(ROOT, 3, &CUSTODIANS).unwrap();
    assert_eq!(code(cluster.ask(settings(&[BackupDataKeys], &[]))), ErrorCode::WrongState);
}

#[test]
fn changing_settings_gives_no_right_to_include_existing_keys() {
    let mut cluster = Cluster::with_custodians();
    let key = cluster.create_for_data("data", false);
    cluster.add_job();
    cluster.policy("job", r#"permit (principal == Client::"job", action == Action::"change settings", resource);"#);
    cluster.ask_about(JOB, None, settings(&[BackupDataKeys], &[])).unwrap();
    assert!(!cluster.is_included(key));
}

#[test]
fn only_a_suspended_key_can_disable_every_version() {
    let (mut cluster, key) = Cluster::with_data();
    assert_eq!(code(cluster.attempt(key, All, KeyCommand::SetMinVersion(v(2)))), ErrorCode::InvalidArgument);
    cluster.on_key(key, Action::SuspendKey);
    assert_eq!(code(cluster.attempt(key, All, KeyCommand::SetMinVersion(v(3)))), ErrorCode::InvalidArgument);
    cluster.on_key(key, KeyCommand::SetMinVersion(v(2)));
    cluster.on_key(key, Action::ResumeKey);
    assert!(cluster.open_versions(key).is_empty());
    cluster.rotate(key, None);
    assert_eq!(cluster.open_versions(key), [2]);
}

#[test]
fn a_poll_tells_another_history_with_the_same_numbers_apart() {
    use crate::state::backup::service::Changes;
    let (mut cluster, _, session) = Cluster::with_staged();
    let Origin { index: since, root, .. } = Origin::of(&cluster.world.tables).unwrap();
    cluster.report(session, &[]).unwrap();
    let root_client = records::client_of(&cluster.world.tables, &identity(ROOT).public()).unwrap().unwrap();
    let answers = [root, Digest::from_bytes([1; 32])].map(|root| {
        let body = cluster.body(ROOT, None, ServiceCommand::Poll { session, since, root: Some(root), reported: since });
        let query = crate::state::handler::Query { client: &root_client, body: &body, now_ms: cluster.time_ms };
        crate::base::wire::decode::<Changes>(&query.answer(&cluster.world.tables).unwrap().unwrap()).unwrap()
    });
    assert_eq!(answers, [Changes::None, Changes::Unreported]);
}
