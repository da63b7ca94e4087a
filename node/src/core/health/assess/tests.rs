//! Walks through all conditions: each must reach every report and the alert rules.

use std::collections::BTreeSet;

use symbolon_protocol::blame::BlameKind;
use symbolon_protocol::events::Place;
use symbolon_protocol::events::alarm::Alarms;
use symbolon_protocol::id::{KeyVersion, Name};
use symbolon_protocol::peer::Capacity;
use symbolon_protocol::readiness::Impact;
use symbolon_protocol::state::view::{BlamedView, Check, Level};

use super::*;
use crate::core::disk::Repair;
use crate::core::health::capacity::{self, Stopped};
use crate::core::health::keys::{Expired, Upcoming};
use crate::core::health::vitals::tests::{healthy, margin};
use crate::core::health::{doctor, series, status};
use crate::core::testing::node;
use crate::metrics::Counters;

const ALERTS: &str = include_str!("../../../../../deploy/monitoring/alerts.yml");

fn key() -> Name {
    Name::new("payroll").unwrap()
}

fn with_capacity(change: impl FnOnce(&mut Capacity)) -> Vec<Problem> {
    let mut capacity = healthy().capacity;
    capacity.usage_log_max_bytes = 1_000;
    capacity.usage_log_bytes = 0;
    change(&mut capacity);
    capacity::problems(node(1), "node1", &capacity)
}

/// Vitals in which a condition holds.
fn provoked(condition: Condition) -> Vitals {
    use Condition::*;
    let mut vitals = healthy();
    let peer = vitals.peers.last_mut().unwrap();
    let keys = &mut vitals.keys;
    match condition {
        // These take a running node to detect; the end-to-end tests of readiness and of clocks do that.
        StateTimeAhead | StateTimeBehind | NotStarted | Removed | NoMajority | NoLeader | CannotCommit
        | Quarantined | PeersQuarantined | NoUsableKey => {
            vitals.readiness.push(Problem::new(condition, "what is wrong"))
        }
        ClockJump => vitals.readiness = with_capacity(|capacity| capacity.clock_jump_ms = Some(1 << 30)),
        DiskLow => vitals.readiness = with_capacity(|capacity| capacity.disk_free_bytes = (4 << 30) - 1),
        DiskFull => vitals.readiness = with_capacity(|capacity| capacity.disk_free_bytes = (256 << 20) - 1),
        UsageLogFilling => vitals.readiness = with_capacity(|capacity| capacity.usage_log_bytes = 800),
        UsageLogNearlyFull => vitals.readiness = with_capacity(|capacity| capacity.usage_log_bytes = 950),
        UsageLogFull => vitals.readiness = with_capacity(|capacity| capacity.usage_log_bytes = 1_000),
        TimeUnconfirmed => vitals.unconfirmed_ms = limits::UNCONFIRMED_WARN_MS + 1,
        ClockSkew => peer.ahead_ms = Some(-1_001),
        LeaseExpired => vitals.lease.not_fresh = Some("node1 is not fresh".to_owned()),
        Lagging => vitals.behind = Some(limits::LAG_WARN_ENTRIES + 1),
        SlowNetwork => peer.round_trip_ms = Some(401),
        VotersChanging => vitals.are_voters_settled = false,
        MemberUnreachable => peer.reachable = false,
        MemberQuarantined => peer.quarantined = true,
        MemberRestarting => peer.crash_loop = Some(5),
        MemberDuplicated => peer.is_duplicated = true,
        StoreDamaged => vitals.disk.damage = Some("block checksum mismatch".to_owned()),
        DiskRepaired => {
            vitals.disk.last_repair =
                Some(Repair { scrub: 1, time_ms: vitals.now_ms, what: "the write-ahead log".to_owned() });
        }
        FilesChanged => vitals.disk.changed_files = vec!["identity".to_owned()],
        MlDsaKeysLost => keys.lacks_ml_dsa_keys = [key()].into(),
        RestoreIncomplete => vitals.is_restore_incomplete = true,
        MountKeyMissing => vitals.missing_mount_keys = 1,
        MemberBlamed => peer.blamed = Some(BlamedView { count: 1, kind: BlameKind::BadShare, time_ms: 0 }),
        MemberEquivocated => peer.equivocated_at = Some(7),
        MemberDiverged => peer.diverged_at = Some(7),
        MemberBanned => vitals.ecdsa.banned = [peer.id].into(),
        FalsePartial => vitals.rsa_suspects = [peer.id].into(),
        PairingFails => vitals.ecdsa.unpaired = [peer.id].into(),
        SharesWorn => vitals.ecdsa.worn = [key()].into(),
        SharesLeaked => {
            vitals.departed.push(Departed {
                id: node(4),
                name: "node4".to_owned(),
                leaked: 2,
                open: 1,
                keys: [key()].into(),
            });
        }
        OpenFiles => vitals.open_files = Some((922, 1_024)),
        Overloaded => vitals.is_overloaded = true,
        KeysBelowThreshold => keys.margins = vec![margin("payroll", -1)],
        KeysAtThreshold => keys.margins = vec![margin("payroll", 0)],
        SharesUnreadable => vitals.unreadable = [key()].into(),
        KeyDue => keys.upcoming.push(Upcoming { at_ms: 2_000_000, key: key(), text: "expires in 1 day".to_owned() }),
        KeyExpired => {
            keys.expired.push(Expired { at_ms: 0, key: key(), version: KeyVersion::FIRST, protects_data: false })
        }
        RotationStopped => {
            keys.stopped_rotating = [(symbolon_protocol::internal::RotationObstacle::EmptySeat, [key()].into())].into()
        }
        NeedsRotation => keys.needs_rotation = [key()].into(),
        CustodiansChanging => keys.backup.custody_change_ms = Some(2_000_000),
        NoBackup => keys.backup.versions = 1,
        VersionStaged => keys.backup.overdue_staged = [key()].into(),
        KeysCannotWrite => keys.write_margins = vec![(key(), -1)],
        KeysAtWriteMargin => keys.write_margins = vec![(key(), 0)],
        MlDsaSeatsLost => keys.lost_ml_dsa_seats = [(1, [key()].into())].into(),
        SeatsLost => keys.lost_seats = [(1, [key()].into())].into(),
        PrfKeyExposed => keys.exposed_prf_keys = [key()].into(),
        RolesWithoutBroker => vitals.roles_without_broker = 2,
        SecretsQuota => vitals.secrets_bytes = 49 << 20,
    }
    vitals
}

fn problem(condition: Condition) -> Problem {
    let found = provoked(condition).problems().into_iter().find(|problem| problem.condition == condition);
    assert!(found.is_some(), "{condition:?} is not detected");
    found.unwrap()
}

#[test]
fn a_healthy_node_has_no_problem() {
    assert!(healthy().problems().is_empty(), "{:?}", healthy().problems());
    assert!(
        with_capacity(|capacity| {
            capacity.usage_log_bytes = 799;
            capacity.disk_free_bytes = 4 << 30;
        })
        .is_empty()
    );
}

#[test]
fn a_coordinator_reports_its_own_false_partial_signature() {
    let vitals = Vitals { rsa_suspects: [node(1)].into(), ..healthy() };
    let problems = Vec::from_iter(vitals.problems().into_iter().map(|problem| (problem.condition, problem.node)));
    assert_eq!(problems, [(Condition::FalsePartial, Some(vitals.me))]);
}

#[test]
fn every_condition_reaches_every_report() {
    for &condition in Condition::ALL {
        let vitals = provoked(condition);
        let problem = problem(condition);
        let spec = condition.spec();
        let is_not_ready = spec.impact >= Impact::NotReady;
        assert!(problem.advice.contains("`symbolon "), "{condition:?} names no command");
        assert!(!problem.advice.contains("NODE"), "{condition:?} does not name its node");

        let (warnings, views) = status::reported(vitals.problems());
        let view = views.iter().find(|view| view.code == spec.code).unwrap();
        assert_eq!(view.detail.contains("`payroll`"), !problem.keys.is_empty(), "{view:?}");
        let cause = format!("not ready ({})", spec.code);
        assert_eq!(warnings.iter().any(|warning| warning.starts_with(&cause)), is_not_ready, "{warnings:?}");

        let checks = doctor::checks(&vitals, Vec::new());
        let check = |name: &str| checks.iter().find(|check| check.name == name).unwrap();
        let Check { level, detail, advice, .. } = check(spec.check);
        assert!(
            *level > Level::Ok && detail.contains(&problem.detail) && advice.contains(&problem.advice),
            "{checks:?}"
        );
        assert_eq!(check("ready").level == Level::Failure, is_not_ready, "{condition:?}");

        let metrics = series::text(&Counters::new(0), &vitals, 10);
        let series = format!("symbolon_condition{{condition=\"{}\",impact=\"{}\"}} 1\n", spec.code, spec.impact);
        assert!(metrics.contains(&series), "{condition:?}");
        assert_eq!(metrics.contains("\nsymbolon_ready 0\n"), is_not_ready, "{condition:?}");

        let mut alarms = Alarms::default();
        let alarm = [problem.into_alarm()];
        let events = [0, limits::ALARM_LASTS_MS].map(|now_ms| alarms.look(now_ms, Place::of_entry(0), &alarm)).concat();
        assert_eq!(events.len(), 1, "{condition:?}");
        assert!(events.iter().all(|event| !event.says.contains("payroll")), "a reader may not see the key: {events:?}");
    }
}

#[test]
fn every_condition_has_an_alert() {
    let general = ALERTS.split("condition!~\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap();
    let excluded: BTreeSet<&str> = general.split('|').collect();
    let mut own_rule = BTreeSet::new();
    for spec in Condition::ALL.iter().map(|condition| condition.spec()) {
        let alert = spec.alert;
        assert!(ALERTS.contains(&format!("- alert: Symbolon{alert}\n")), "{}: no rule {alert}", spec.code);
        own_rule.extend((alert != "Condition" && spec.impact < Impact::NotReady).then_some(spec.code));
    }
    assert_eq!(excluded, own_rule, "the general rule must cover every condition without a rule of its own");
}

#[test]
fn alarms_keep_their_released_names() {
    use Condition::*;
    for (condition, name) in [
        (NoMajority, "cluster.warning/not-ready/no_majority"),
        (UsageLogFull, "cluster.warning/not-ready/usage_log_full"),
        (UsageLogFilling, "cluster.warning/usage-log-80/node1"),
        (LeaseExpired, "cluster.warning/not-fresh/node1"),
        (TimeUnconfirmed, "cluster.warning/time"),
        (SharesLeaked, "cluster.warning/left/node4"),
        (MemberUnreachable, "member.unreachable/node3"),
        (KeysAtThreshold, "key.at-margin"),
        (KeyDue, "key.warning/payroll/2000"),
    ] {
        assert_eq!(problem(condition).into_alarm().name(), name);
    }
}

#[test]
fn the_alarm_of_a_stopped_rotation_has_the_advice_for_its_cause_without_the_key() {
    let alarm = format!("{:?}", problem(Condition::RotationStopped).into_alarm());
    assert!(alarm.contains("a seat is empty") && alarm.contains("symbolon key reshare KEY"), "{alarm}");
}

#[test]
fn an_alarm_is_not_over_when_it_gets_worse() {
    let mut alarms = Alarms::default();
    let mut now_ms = 0;
    let mut ended = |conditions: &[Condition]| {
        let raised = Vec::from_iter(conditions.iter().map(|condition| problem(*condition).into_alarm()));
        now_ms += limits::ALARM_LASTS_MS;
        alarms.look(now_ms, Place::of_entry(0), &raised).iter().filter(|event| event.over).count()
    };
    let at = &[Condition::KeysAtThreshold][..];
    let below = &[Condition::KeysBelowThreshold][..];
    assert_eq!([at, at, below, below, &[]].map(&mut ended), [0, 0, 0, 0, 2]);
}

#[test]
fn a_peer_that_has_stopped_is_shown_but_leaves_this_node_ready() {
    let mut vitals = provoked(Condition::UsageLogFull);
    vitals.readiness.iter_mut().for_each(|problem| problem.is_relayed = true);
    let (warnings, views) = status::reported(vitals.problems());
    assert_eq!(Vec::from_iter(views.iter().map(|view| view.code.as_str())), ["usage_log_full"]);
    assert!(warnings.iter().all(|warning| !warning.starts_with("not ready")), "{warnings:?}");
    assert!(series::text(&Counters::new(0), &vitals, 0).contains("\nsymbolon_ready 1\n"));
    let Stopped { for_keys, for_log_key } = Stopped::of(&vitals.readiness);
    assert_eq!((for_keys.len(), for_log_key.len()), (1, 0));
    assert_eq!(Stopped::of(&provoked(Condition::DiskFull).readiness).for_log_key.len(), 1);
}
