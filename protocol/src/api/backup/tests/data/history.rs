//! What the history after a backup changes in it.

use super::*;
use crate::command::request::Planned;
use crate::command::request::config::{AtomicChange, ClientAccess, ClientEntry, ConfigCommand, Piece};
use crate::state::access::changes::access_state;
use crate::state::backup::updates::Updater;

impl Cluster {
    /// Restores a backup with the history since, and returns what that changed. The export lacks everything earlier.
    pub(super) fn replayed(&self, archive: &Archive) -> (Self, Vec<String>) {
        let mut snapshot = archive.snapshot.clone();
        let after = archive.signed.manifest.origin.index;
        let mut updater = Updater::new(&mut snapshot);
        updater.replay(self.history.iter().filter(|record| record.index > after), after);
        let changes = updater.finish();
        (import_as(archive, &snapshot), changes)
    }
}

#[test]
fn later_writes_and_deletions_give_the_secrets_that_the_old_cluster_had() {
    let (mut old, key) = Cluster::with_data();
    for at in ["deleted", "again"] {
        old.put(at, key, 1);
        old.share(at, HOUR_MS);
    }
    let archive = old.backup();
    (0..20).for_each(|_| drop(old.put("db", key, 1)));
    old.ask(SecretCommand::Rollback { path: path("db"), version: 19, grace_ms: 5 }).unwrap();
    old.delete("db", Some(20));
    old.share("db", HOUR_MS);
    old.delete("deleted", None);
    old.delete("again", None);
    old.put("again", key, 1);
    old.put("new", key, 1);

    let (new, changes) = old.replayed(&archive);
    for table in store::TABLES {
        assert_eq!(new.rows_before_gap(table), old.rows(table), "{}", schema::row_name(table));
    }
    assert_eq!(changes.iter().filter(|change| *change == "secret `db` was written").count(), 1);
}

#[test]
fn shares_end_and_never_begin_or_grow() {
    let ends: [&dyn Fn(&mut Cluster); 2] =
        [&|old| drop(old.ask(SecretCommand::Unshare { path: path("db"), client: name("app") }).unwrap()), &|old| {
            drop(old.ask(Action::RemoveClient { name: name("app") }).unwrap())
        }];
    for end in ends {
        let (mut old, key) = Cluster::with_data();
        old.put("private", key, 1);
        let archive = old.backup();
        let before = old.rows(schema::SECRETS);
        old.share("db", 9 * HOUR_MS);
        old.share("private", HOUR_MS);
        let new = old.replayed(&archive).0;
        assert_eq!((new.rows_before_gap(schema::SECRETS), new.rows(schema::SECRET_SHARES).len()), (before, 1));
        end(&mut old);
        assert!(old.replayed(&archive).0.rows(schema::SECRET_SHARES).is_empty());
    }
}

#[test]
fn after_a_later_rotation_the_saved_version_decrypts_and_newer_secrets_are_lost() {
    let (mut old, key) = Cluster::with_data();
    let archive = old.backup();
    let kept = old.secret("db").unwrap().id(1);
    old.rotate(key, None);
    old.on_key(key, SecretCommand::Rewrap { secret: kept, header: header(key, 2), chose_key: true });
    old.put("db", key, 2);
    let other = old.create_for_data("other", false);
    let lost = old.put("lost", other, 1);
    old.put("moved", other, 1);
    old.put("moved", key, 1);

    let (mut new, changes) = old.replayed(&archive);
    new.confirm(key).unwrap();
    assert_eq!((new.open_versions(key), new.version(&key).state), (vec![1], KeyState::Rotated));
    let db = new.secret("db").unwrap();
    assert_eq!((db.current, db.versions[&1].key_version, new.next_id("db").version), (2, v(1), 3 + new.gap()));
    assert_eq!(new.secret("moved").unwrap().versions.into_keys().collect::<Vec<_>>(), [2]);
    assert!(new.next_id("lost").generation > lost.generation);
    assert!(changes.iter().any(|change| change.starts_with("secret `lost` is lost")), "{changes:?}");
    new.rotate(key, None);
    assert_eq!(new.open_versions(key), [1, 2 + new.gap()]);
}

#[test]
fn later_keys_roles_and_schedules_are_reported_as_lost() {
    let (mut old, key) = Cluster::with_data();
    let archive = old.backup();
    old.create_for_data("late", true);
    let grant = DataGrant { role: DataRole::Decrypter, pattern: "late".to_owned() };
    old.ask(GrantCommand::Add { name: name("new"), key: identity(111).public(), grant }).unwrap();
    old.on_key(key, Action::ScheduleKey { at_ms: old.time_ms + HOUR_MS, planned: Planned::Suspend });
    let expected = [
        "key `late` was created, and is lost with all that it protects",
        "client `new` was given a role, which is not restored",
        "key `data` got a scheduled action, suspend, which is not restored",
    ];
    assert_eq!(old.replayed(&archive).1, expected);
}

#[test]
fn suspension_and_the_minimum_version_follow_the_history() {
    let (mut old, key) = Cluster::with_data();
    (0..2).for_each(|_| old.rotate(key, None));
    let mut schedule = |after_ms, planned| {
        let (_, outcome) = old.on_key(key, Action::ScheduleKey { at_ms: old.time_ms + after_ms, planned });
        let Outcome::Scheduled { number, .. } = outcome else { panic!("{outcome:?}") };
        Payload::Scheduled { key, number }
    };
    let due = [schedule(1, Planned::Revoke { reason: "old".to_owned() }), schedule(2, Planned::Suspend)];
    let archive = old.backup();
    let opens = |old: &Cluster| {
        let mut new = old.replayed(&archive).0;
        drop(new.confirm(key));
        new.open_versions(key)
    };
    old.wait(10);
    for (due, open) in due.into_iter().zip([vec![1, 2], vec![]]) {
        assert_eq!(old.order(due), Ok(Outcome::KeyChanged { key, versions: vec![(v(3), KeyState::Revoked)] }));
        assert_eq!(opens(&old), open);
    }
    old.on_key(key, Action::ResumeKey);
    old.on_key(key, KeyCommand::SetMinVersion(v(2)));
    assert_eq!(opens(&old), [2]);
    old.on_key(key, Action::SuspendKey);
    assert!(opens(&old).is_empty());
}

#[test]
fn the_revocation_list_revokes_a_reopened_version_again_and_keeps_it() {
    let (mut old, key) = Cluster::with_data();
    old.on_key(key, revoke());
    old.ask(Action::AddToGroup { group: name("custodians"), clients: [name("second")].into() }).unwrap();
    let archive = old.backup();
    let (proposal, _) = old.on_key(key, KeyCommand::Reopen(v(1)));
    old.ask_about(SECOND, None, Action::Approve { proposal }).unwrap();
    assert_eq!(old.replayed(&archive).0.version(&key).state, KeyState::Rotated);

    let archive = old.backup();
    let mut snapshot = archive.snapshot.clone();
    let mut updater = Updater::new(&mut snapshot);
    updater.revoke(archive.snapshot.revocations[0].clone());
    assert_eq!(updater.finish(), ["version 1 of key `data` had been reopened, and is revoked again"]);
    assert_eq!(import_as(&archive, &snapshot).version(&key).state, KeyState::Revoked);
}

#[test]
fn the_catalog_and_disabled_secrets_come_from_the_backup_and_the_history() {
    use crate::command::request::{Availability, CatalogCommand, EntryChange};
    let (mut old, key) = Cluster::with_data();
    let change = |old: &mut Cluster, entry: &str, target: &str| {
        old.ask(CatalogCommand::Change(name(entry), EntryChange::default().with_target(name(target)))).unwrap();
        old.put(entry, key, 1);
        old.ask(SecretCommand::SetAvailability { path: path(entry), versions: [1].into(), to: Availability::Disabled })
            .unwrap();
    };
    ["kept", "moved", "removed"].into_iter().for_each(|entry| change(&mut old, entry, "first"));
    let archive = old.backup();
    ["moved", "new"].into_iter().for_each(|entry| change(&mut old, entry, "second"));
    old.ask(CatalogCommand::Remove(name("removed"))).unwrap();

    let new = old.replayed(&archive).0;
    assert_eq!(new.rows(schema::CATALOG).len(), 3);
    for table in [schema::CATALOG, schema::CATALOG_SIZE, schema::SECRETS] {
        assert_eq!(new.rows_before_gap(table), old.rows(table), "{}", schema::row_name(table));
    }
}

#[test]
fn a_lost_post_quantum_version_is_not_replaced_by_a_classical_one() {
    let (mut old, key) = Cluster::with_data();
    let archive = old.backup();
    old.on_key(key, KeyCommand::RotatePostQuantum(Action::RotateKey { plan: plan(2, 3), expires_ms: None }));
    let mut snapshot = archive.snapshot.clone();
    let mut supplement = Default::default();
    let mut updater = Updater::new(&mut snapshot).with_supplement(&mut supplement);
    updater.replay(&old.history, archive.signed.manifest.origin.index);
    assert!(supplement.keys[&key].is_post_quantum);
}

#[test]
fn an_atomic_change_withdraws_after_a_restore_what_its_parts_would() {
    let (mut old, _) = Cluster::with_data();
    let archive = old.backup();
    let before = access_state(&old.world.tables).unwrap();
    let mut after = before.clone();
    after.clients.remove(&name("app"));
    let text = format!("// {}\nforbid (principal == Client::\"eve\", action, resource);", "x".repeat(3_000));
    after.policies.extend((0..8).map(|number| (name(&format!("p{number}")), text.clone())));
    let (change, pieces) = AtomicChange::between(&before, &after).unwrap();
    assert_eq!(pieces.len(), 1, "the removal is in an uploaded piece");
    pieces.into_iter().for_each(|piece| _ = old.ask(ConfigCommand::Upload(piece)).unwrap());
    old.ask(ConfigCommand::Apply(change)).unwrap();

    let (new, changes) = old.replayed(&archive);
    assert!(changes.contains(&"client `app` was removed".to_owned()), "{changes:?}");
    assert!(new.rows(schema::SECRET_SHARES).is_empty());
    assert_eq!(access_state(&new.world.tables).unwrap().policies, after.policies);

    old.history.drain(..old.history.len() - 1);
    let (new, changes) = old.replayed(&archive);
    assert!(changes.iter().any(|change| change.contains("the export does not show")), "{changes:?}");
    assert_eq!(access_state(&new.world.tables).unwrap().policies, before.policies, "half of a change was restored");
}

#[test]
fn half_of_an_atomic_change_gives_no_right_to_a_new_identity() {
    let (mut old, _) = Cluster::with_data();
    let archive = old.backup();
    let before = access_state(&old.world.tables).unwrap();
    let mut after = before.clone();
    after.clients.extend((150..250).map(|number| {
        let subjects = [format!("{number:0200}")].into();
        let entry = ClientEntry { key: identity(number).public(), access: ClientAccess { subjects, ..<_>::default() } };
        (name(&format!("added-{number}")), entry)
    }));
    let successor = identity(250).public();
    after.clients.get_mut(&name("app")).unwrap().key = successor;
    after.policies.insert(name("p"), r#"forbid (principal == Client::"app", action, resource);"#.to_owned());
    let (change, pieces) = AtomicChange::between(&before, &after).unwrap();
    assert!(!pieces.is_empty());
    assert!(change.last.edits.iter().any(|edit| edit.difference().heading() == "~ client app"));
    pieces.into_iter().for_each(|piece| _ = old.ask(ConfigCommand::Upload(piece)).unwrap());
    old.ask(ConfigCommand::Apply(change)).unwrap();

    old.history.drain(..old.history.len() - 1);
    let (new, changes) = old.replayed(&archive);
    assert!(changes.contains(&"client `app` was removed".to_owned()), "{changes:?}");
    let restored = access_state(&new.world.tables).unwrap().clients;
    assert!(restored.values().all(|client| ![successor, before.clients[&name("app")].key].contains(&client.key)));
}

#[test]
fn no_atomic_change_is_made_while_a_restore_is_open() {
    let (old, _) = Cluster::with_data();
    let (mut new, _) = invite(old.id());
    let before = access_state(&new.world.tables).unwrap();
    let mut after = before.clone();
    after.clients.insert(name("app"), ClientEntry { key: identity(APP).public(), access: ClientAccess::default() });
    let (change, _) = AtomicChange::between(&before, &after).unwrap();
    assert!(new.ask(ConfigCommand::Apply(change)).is_err_and(|refusal| refusal.message.contains("is open: finish it")));
}

#[test]
fn half_of_an_atomic_change_still_removes_a_client() {
    let (mut old, _) = Cluster::with_data();
    let mut snapshot = Snapshot::whole(&old.world.tables).unwrap();
    let before = access_state(&old.world.tables).unwrap();
    let mut after = before.clone();
    after.clients.remove(&name("app"));
    let access = ClientAccess::default();
    after.clients.insert(name("added"), ClientEntry { key: identity(150).public(), access });
    let (mut change, _) = AtomicChange::between(&before, &after).unwrap();
    let piece = Piece { edits: vec![change.last.edits.remove(0)] };
    change.uploaded.push(piece.digest());
    old.ask(ConfigCommand::Upload(piece)).unwrap();
    let uploaded_at = old.history.len() as u64;
    old.ask(ConfigCommand::Apply(change)).unwrap();

    Updater::new(&mut snapshot).replay(old.history.iter().filter(|record| record.index > uploaded_at), uploaded_at);
    assert_eq!(Vec::from_iter(snapshot.clients.iter().map(|client| client.record.name.as_str())), ["root", "second"]);
}
