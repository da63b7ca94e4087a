//! Old versions and secrets under schedules and corrections of the time.

use super::*;
use crate::command::request::{Planned, TimeCommand};

#[test]
fn a_scheduled_refresh_covers_every_version() {
    let (mut cluster, key) = Cluster::with_data();
    (0..2).for_each(|_| cluster.rotate(key, None));
    cluster.change(key, VersionSelector::Number(v(1)), revoke());
    cluster.on_key(key, Action::ScheduleKey { at_ms: cluster.time_ms + 1, planned: Planned::Refresh });
    cluster.wait(1);
    let due = [Payload::Scheduled { key, number: 1 }].into_iter();
    for (due, number) in due.chain([1, 2].map(|number| Payload::Refresh { key, version: v(number) })).zip([3, 1, 2]) {
        let outcome = cluster.order(due);
        assert!(matches!(outcome, Ok(Outcome::Redistributing { version, .. }) if version == v(number)), "{outcome:?}");
    }
}

#[test]
fn a_refresh_that_nobody_asked_for_does_not_refuse_a_rotation() {
    let (mut old, key) = Cluster::with_data();
    let mut new = old.restored();
    new.confirm(key).unwrap();
    assert!(matches!(new.order(Payload::Refresh { key, version: v(1) }), Ok(Outcome::Redistributing { .. })));
    new.rotate(key, None);
    assert_eq!(new.open_versions(key), [1, 1 + new.gap()]);
}

#[test]
fn setting_the_time_back_neither_lengthens_nor_revives_access() {
    let (mut cluster, key) = Cluster::with_data();
    let right_ms = cluster.time_ms;
    cluster.time_ms += 1_000 * HOUR_MS;
    cluster.order(Payload::Tick).unwrap();
    cluster.rotate(key, None);
    for _ in 0..2 {
        cluster.put("late", key, 2);
    }
    cluster.share("late", 2 * HOUR_MS);

    let state_ms = std::mem::replace(&mut cluster.time_ms, right_ms);
    cluster.ask(Command::Time(TimeCommand::Set { time_ms: right_ms, state_ms, sequence: 0 })).unwrap();
    let late = cluster.secret("late").unwrap();
    assert_eq!(Vec::from_iter(late.shares.values()), [&(right_ms + 2 * HOUR_MS)]);
    assert_eq!(late.versions[&1].grace, Some((right_ms, right_ms + HOUR_MS)));
    assert!(cluster.secret("db").unwrap().shares.is_empty(), "it was over");
    assert_eq!(cluster.open_versions(key), [1, 2]);
}
