//! Each check at its limits.

use super::*;
use crate::core::health::vitals::tests::{healthy, margin};

/// Healthy vitals with one change.
fn with(change: impl FnOnce(&mut Vitals)) -> Vitals {
    let mut vitals = healthy();
    change(&mut vitals);
    vitals
}

fn named(name: &str, vitals: &Vitals) -> Check {
    checks(vitals, Vec::new()).into_iter().find(|check| check.name == name).unwrap()
}

fn ahead(ms: i64) -> Vitals {
    with(|vitals| vitals.peers.first_mut().unwrap().ahead_ms = Some(ms))
}

#[test]
fn healthy_node_passes_every_check() {
    let checks = checks(&healthy(), Vec::new());
    let bad: Vec<&Check> = checks.iter().filter(|check| check.level != Level::Ok).collect();
    assert!(bad.is_empty(), "{bad:?}");
    assert!(checks.iter().all(|check| check.advice.is_empty()), "advice where nothing is to be done: {checks:?}");
    let names: std::collections::BTreeSet<&str> = checks.iter().map(|check| check.name.as_str()).collect();
    assert_eq!(names.len(), checks.len(), "two checks of one name: {checks:?}");
}

#[test]
fn worst_clock_sets_the_level() {
    for (ms, level) in [
        (1_000, Level::Ok),
        (-1_000, Level::Ok),
        (1_001, Level::Warning),
        (-10_000, Level::Warning),
        (10_001, Level::Failure),
        (i64::MIN, Level::Failure),
    ] {
        assert_eq!(named("clock", &ahead(ms)).level, level, "{ms}");
    }
    assert!(
        named("clock", &ahead(-2_500)).detail.contains("node2 is 2.5 s behind"),
        "{:?}",
        named("clock", &ahead(-2_500))
    );
    // An unreachable peer's last report says nothing about its clock now.
    let lost = with(|vitals| {
        let peer = vitals.peers.first_mut().unwrap();
        peer.reachable = false;
        peer.ahead_ms = Some(60_000);
    });
    assert_eq!(named("clock", &lost).level, Level::Ok);
    assert_eq!(
        named("clock", &with(|vitals| vitals.peers.iter_mut().for_each(|p| p.ahead_ms = None))).level,
        Level::Warning
    );
}

#[test]
fn unreachable_and_quarantined_peers_are_named() {
    let check = named("peers", &with(|vitals| vitals.peers.last_mut().unwrap().reachable = false));
    assert_eq!(check.level, Level::Failure);
    assert!(check.detail.contains("1 of 2") && check.detail.contains("node3 cannot be reached"), "{check:?}");
    let check = named("peers", &with(|vitals| vitals.peers.last_mut().unwrap().quarantined = true));
    assert!(check.level == Level::Failure && check.detail.contains("node3 is quarantined"), "{check:?}");
}

#[test]
fn releases_may_differ_and_state_versions_must_be_known() {
    let reporting = |release: &str, state_version| {
        with(|vitals| {
            let status = vitals.peers.first_mut().unwrap().status.as_mut().unwrap();
            status.release = release.to_owned();
            status.state_version = state_version;
        })
    };
    let known = healthy().state_version;
    assert_eq!(releases(&reporting("99.0.0", known + 1)).level, Level::Warning);
    let check = releases(&reporting("0.0.1", known - 1));
    assert!(check.level == Level::Failure && check.detail.contains("node2 (0.0.1)"), "{check:?}");
    // The text stays bounded whatever a peer reports.
    let check = releases(&reporting(&"x".repeat(1 << 16), known));
    assert!(check.detail.len() <= limits::CHECK_TEXT_BYTES, "{} bytes", check.detail.len());
}

#[test]
fn membership_and_leader_problems_are_reported() {
    assert_eq!(members(&with(|vitals| vitals.admitted = false)).level, Level::Failure);
    assert_eq!(members(&with(|vitals| vitals.started = false)).level, Level::Failure);
    for (voters, level) in
        [(1, Level::Warning), (2, Level::Warning), (3, Level::Ok), (4, Level::Warning), (5, Level::Ok)]
    {
        assert_eq!(members(&with(|vitals| vitals.voters = voters)).level, level, "{voters}");
    }
    assert_eq!(leader(&with(|vitals| vitals.leader = None)).level, Level::Failure);
}

#[test]
fn lag_is_counted_in_entries_and_time() {
    for (behind, level) in [
        (Some(limits::LAG_WARN_ENTRIES), Level::Ok),
        (Some(limits::LAG_WARN_ENTRIES + 1), Level::Warning),
        (Some(limits::LAG_FAIL_ENTRIES + 1), Level::Failure),
        (None, Level::Warning),
    ] {
        assert_eq!(named("applied", &with(|vitals| vitals.behind = behind)).level, level, "{behind:?}");
    }
    assert_eq!(named("state_time", &with(|vitals| vitals.state_ms = vitals.now_ms + 5_000)).level, Level::Ok);
    let old = with(|vitals| vitals.state_ms = vitals.now_ms - limits::STATE_BEHIND_MS - 1);
    assert_eq!(named("state_time", &old).level, Level::Failure);
}

#[test]
fn expired_lease_warns_before_it_fails() {
    let lease = |age_ms, staleness_ms, is_fresh: bool| {
        let not_fresh = (!is_fresh).then(|| "node1 is not fresh".to_owned());
        named("freshness", &with(|vitals| vitals.lease = Freshness { age_ms, staleness_ms, not_fresh })).level
    };
    assert_eq!(lease(Some(900), Some(1_000), true), Level::Ok);
    assert_eq!(lease(Some(1_000), Some(1_000), false), Level::Warning);
    assert_eq!(lease(Some(10_000), Some(1_000), false), Level::Failure);
    assert_eq!(lease(None, Some(1_000), false), Level::Failure);
    assert_eq!(lease(None, None, false), Level::Ok);
    let check = named("freshness", &with(|vitals| vitals.peers.last_mut().unwrap().equivocated_at = Some(7)));
    assert!(check.level == Level::Failure && check.detail.contains("node3"), "{check:?}");
}

#[test]
fn keys_fail_below_their_threshold() {
    let check = |margins: &[i64]| {
        let margins: Vec<_> = margins.iter().enumerate().map(|(at, m)| margin(&format!("key{at}"), *m)).collect();
        named("keys", &with(|vitals| vitals.keys.margins = margins))
    };
    assert_eq!(check(&[]).level, Level::Ok);
    assert_eq!(check(&[2, 1]).level, Level::Ok);
    assert_eq!(check(&[0, 1]).level, Level::Warning);
    let below = check(&[-1, 0, 3]);
    assert_eq!(below.level, Level::Failure);
    assert!(
        below.detail.contains("key `key0`: too few holders") && below.detail.contains("key `key1`: no holder to spare"),
        "{below:?}"
    );
    let many = check(&[-1; 100]);
    assert!(many.detail.contains("`key15` and 92 more") && !many.detail.contains("key16"), "{many:?}");
}

#[test]
fn disks_logs_and_shares_have_their_limits() {
    let millis = |ms| disk_sync(Duration::from_millis(ms)).level;
    assert_eq!([millis(100), millis(101), millis(1_001)], [Level::Ok, Level::Warning, Level::Failure]);
    let left = |name, free_mib: u64, percent: u64| {
        let vitals = with(|vitals| {
            let capacity = &mut vitals.capacity;
            capacity.disk_free_bytes = free_mib << 20;
            capacity.usage_log_bytes = percent;
            capacity.usage_log_max_bytes = 100;
            vitals.readiness = capacity::problems(vitals.me, &vitals.name, capacity);
        });
        named(name, &vitals).level
    };
    let levels = [Level::Ok, Level::Warning, Level::Warning, Level::Failure];
    assert_eq!([79, 80, 94, 95].map(|percent| left("usage_log", 4_096, percent)), levels);
    assert_eq!([4_096, 4_095, 512, 511].map(|free_mib| left("disk_space", free_mib, 0)), levels);
    let names = ["release".to_owned()];
    assert_eq!(shares(3, &[], &[]).level, Level::Ok);
    assert_eq!(shares(2, &[], &names).level, Level::Warning);
    assert_eq!(shares(2, &names, &[]).level, Level::Failure);
}

#[test]
fn secrets_are_warned_of_well_before_their_limit() {
    let level = |mib: u64| named("secrets", &with(|vitals| vitals.secrets_bytes = mib << 20)).level;
    assert_eq!([48, 49].map(level), [Level::Ok, Level::Warning]);
    assert_eq!(secrets(&healthy()), None);
}
