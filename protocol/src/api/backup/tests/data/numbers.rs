//! A restored cluster never assigns a number that the old one may have used.

use super::*;
use crate::base::limits;
use crate::command::request::DeletionRules;

impl Cluster {
    /// A backup of this cluster, restored and confirmed.
    fn successor(&mut self, key: KeyId) -> Self {
        let mut new = self.restored();
        new.confirm(key).unwrap();
        new.ask(RestoreCommand::Finish).unwrap();
        new
    }

    /// Has the key rotated every hour.
    fn rotate_hourly(&mut self, key: KeyId) {
        let policy = KeyPolicy { rotate_every_ms: Some(HOUR_MS), ..KeyPolicy::default() };
        self.on_key(key, Action::SetKeyPolicy { policy });
    }
}

#[test]
fn versions_and_secrets_continue_far_above_those_of_the_backup() {
    let (mut old, key) = Cluster::with_data();
    let mut new = old.successor(key);
    let gap = new.gap();
    assert!(old.gap() == 0 && (1_000_000..11_000_000).contains(&gap), "{gap}");
    (0..2).for_each(|_| new.rotate(key, None));
    assert_eq!(new.open_versions(key), [1, 1 + gap, 2 + gap]);
    assert!(new.secret("db").unwrap().is_latest(1));
    assert_eq!(new.put("db", key, 1).version, 2 + gap);
    assert!(!new.secret("db").unwrap().is_latest(1));
    assert_eq!(new.put("later", key, 1).generation, old.put("later", key, 1).generation + u64::from(gap));
}

#[test]
fn a_path_that_is_deleted_and_written_again_never_repeats_a_generation() {
    let (mut old, key) = Cluster::with_data();
    let mut new = old.successor(key);
    let mut generations = vec![new.secret("db").unwrap().generation];
    for _ in 0..3 {
        new.delete("db", None);
        generations.push(new.put("db", key, 1).generation);
    }
    assert!(generations.is_sorted_by(|earlier, later| earlier < later), "{generations:?}");
}

#[test]
fn a_new_key_has_no_gap_but_a_companion_follows_its_key_across_one() {
    let (mut old, key) = Cluster::with_data();
    old.rotate(key, None);
    let mut new = old.successor(key);
    let [other, companion] =
        ["other/hmac", "data/hmac"].map(|called| new.create_with_rules(called, DeletionRules::default()));
    new.rotate(companion, None);
    (0..2).for_each(|_| new.rotate(key, None));
    for derive in [other, companion] {
        new.rotate(derive, None);
    }
    assert_eq!((new.open_versions(other), new.open_versions(companion)), (vec![1, 2], vec![1, 2, 3 + new.gap()]));
}

#[test]
fn a_restored_companion_does_not_take_the_number_at_which_its_key_was_saved() {
    let (mut old, key) = Cluster::with_data();
    let companion = old.create_with_rules("data/hmac", DeletionRules::default());
    // As if an earlier restore had left a longer gap than any that follows.
    let mut new = old.successor(key);
    let saved_at = v(50_000_000);
    let record: records::KeyRecord = read(&new.world.tables, &schema::key_record(&key)).unwrap().unwrap();
    let floor = v(saved_at.get() + new.gap());
    let record = records::KeyRecord { current: Some(saved_at), ..record };
    new.world
        .tables
        .extend([(schema::key_record(&key), encode(&record)), (schema::version_floor(&key), encode(&floor))]);
    new.on_key(companion, Action::ResumeKey);
    new.rotate(companion, None);
    assert_eq!(new.open_versions(companion), [1, floor.get() - 1]);
}

#[test]
fn automatic_rotation_counts_versions_and_not_their_numbers() {
    let (mut old, key) = Cluster::with_data();
    let mut new = old.successor(key);
    new.rotate(key, None);
    new.rotate_hourly(key);
    let current = v(1 + new.gap());
    new.wait(HOUR_MS);
    let begun = new.order(Payload::Rotate { key, version: current });
    assert_eq!(begun, Ok(Outcome::Generating { key, version: v(2 + new.gap()) }));

    old.rotate_hourly(key);
    let failed = VersionRecord { state: KeyState::Failed, ..old.version(&key) };
    for number in (2..).take(limits::SCHEDULED_VERSIONS - 1).map(v) {
        old.world.tables.insert(schema::version(&key, number), encode(&VersionRecord { number, ..failed.clone() }));
    }
    old.wait(HOUR_MS);
    assert_eq!(old.order(Payload::Rotate { key, version: v(1) }), Ok(Outcome::Noted));
    assert_eq!(old.version(&key).rotate_ms, None);
}

#[test]
fn a_restore_at_state_version_2_leaves_no_gap() {
    let (mut old, _) = Cluster::with_data();
    let archive = old.backup();
    let (mut new, _) = invite(old.id());
    new.set_state_version(2);
    load(&mut new, archive.signed.manifest.origin, &archive.snapshot).unwrap();
    assert_eq!((new.secret("db"), new.next_id("later")), (old.secret("db"), old.next_id("later")));
}
