//! The detector on a seeded synthetic month. `docs/operating/anomalies.md` states these figures.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args as _, FromArgMatches as _};
use rand_chacha::ChaCha20Rng;
use rand_core::{RngCore as _, SeedableRng as _};

use super::detector::{Detector, Kind, Thresholds, Use};
use super::state::State;
use symbolon_protocol::date::{DAY_MS, HOUR_MS, MINUTE_MS};

const START_MS: u64 = 20_000 * DAY_MS;
/// Nothing is reported during the first week.
const LEARNED_MS: u64 = 7 * DAY_MS;

fn defaults() -> Thresholds {
    Thresholds::from_arg_matches(&Thresholds::augment_args(clap::Command::new("test")).get_matches_from(["test"]))
        .unwrap()
}

/// Time, client, key, whether it is granted, and the incident that it belongs to.
type Request = (u64, String, String, bool, Option<(&'static str, u64)>);

struct Month {
    rng: ChaCha20Rng,
    requests: Vec<Request>,
}

impl Month {
    fn below(&mut self, limit: u64) -> u64 {
        self.rng.next_u64() % limit
    }

    /// Requests at random times within a span.
    fn add(
        &mut self,
        (from_ms, span_ms): (u64, u64),
        count: u64,
        (client, key, granted): (&str, &str, bool),
        incident: Option<(&'static str, u64)>,
    ) {
        for _ in 0..count {
            let time_ms = from_ms + self.below(span_ms);
            self.requests.push((time_ms, client.to_owned(), key.to_owned(), granted, incident));
        }
    }

    fn normal(&mut self) {
        for (day, hour) in (0..30).flat_map(|day| (0..24).map(move |hour| (day, hour))) {
            let span = (day * DAY_MS + hour * HOUR_MS, HOUR_MS);
            let is_busy = day % 7 < 5 && (8..18).contains(&hour);
            for service in 0..10 {
                let client = format!("service{service}");
                let key = format!("key{service}");
                let mean = (service + 1) * if is_busy { 60 } else { 6 };
                let count = mean / 2 + self.below(mean);
                self.add(span, count, (&client, &key, true), None);
                self.add(span, count / 200, (&client, &key, false), None);
            }
            if is_busy && self.below(4) == 0 {
                // Twelve people, some of whom first use the shared key after the first week.
                let person = format!("person{}", self.below(12));
                self.add(span, 3, (&person, "shared", true), None);
            }
            if hour == 2 {
                self.add((span.0, 5 * MINUTE_MS), 1_000, ("nightly", "archive", true), None);
            }
            if (day, hour) == (27, 12) {
                self.add((span.0, 10 * MINUTE_MS), 4_000, ("service3", "key3", true), None);
            }
            if day % 21 == 1 && hour == 10 {
                self.add(span, 5, ("ci", "release", true), None);
            }
        }
    }

    /// Five of each kind.
    fn incidents(&mut self) {
        for number in 0..5 {
            let service = format!("service{number}");
            let key = format!("key{number}");
            let idle = format!("idle{number}");
            let mut at = |from_day: u64| from_day * DAY_MS + self.below(4 * DAY_MS);
            let [stranger, flood, probing, revival, trickle] = [8, 12, 8, 20, 20].map(&mut at);
            self.add((stranger, HOUR_MS), 3, ("intruder", &key, true), Some(("stranger", number)));
            self.add((flood, 3 * MINUTE_MS), 1_500, (&service, &key, true), Some(("flood", number)));
            self.add((probing, MINUTE_MS), 30, (&service, "release", false), Some(("probing", number)));
            self.add((0, DAY_MS), 2, (&service, &idle, true), None);
            self.add((revival, HOUR_MS), 2, (&service, &idle, true), Some(("revival", number)));
            self.add((trickle, DAY_MS), 1_500, (&service, &key, true), Some(("trickle", number)));
        }
    }
}

#[test]
fn a_synthetic_month() {
    let mut month = Month { rng: ChaCha20Rng::seed_from_u64(1), requests: Vec::new() };
    month.normal();
    month.incidents();
    month.requests.sort();
    let mut detector = Detector::default();
    let thresholds = defaults();
    let mut detected = BTreeMap::<_, BTreeSet<u64>>::new();
    let mut false_alarms = BTreeMap::<_, u32>::new();
    for (time_ms, client, key, granted, incident) in &month.requests {
        let used = Use { time_ms: START_MS + time_ms, client, key: Some(key), refusal: (!granted).then_some("denied") };
        for (kind, _) in detector.observe(used, &thresholds).into_iter().filter(|_| *time_ms >= LEARNED_MS) {
            match incident {
                Some((name, number)) => drop(detected.entry((*name, kind.name())).or_default().insert(*number)),
                None => *false_alarms.entry(kind.name()).or_default() += 1,
            }
        }
    }
    let detected: Vec<_> = detected.into_iter().map(|((name, kind), found)| (name, kind, found.len())).collect();
    let expected = [
        ("flood", "rate_spike", 5),
        ("probing", "refusal_burst", 5),
        ("revival", "dormant_key", 5),
        ("stranger", "new_client", 5),
    ];
    assert_eq!(
        (month.requests.len(), detected, Vec::from_iter(false_alarms)),
        (932_832, expected.to_vec(), vec![("dormant_key", 1), ("new_client", 3), ("rate_spike", 1)])
    );
}

fn kinds(detector: &mut Detector, time_ms: u64, client: &str) -> Vec<Kind> {
    let used = Use { time_ms: START_MS + time_ms, client, key: Some("key"), refusal: None };
    detector.observe(used, &defaults()).into_iter().map(|(kind, _)| kind).collect()
}

#[test]
fn an_old_key_that_was_never_used_is_dormant_but_a_new_one_is_not() {
    for (created_ms, expected) in [(0, vec![Kind::DormantKey]), (START_MS + 19 * DAY_MS, vec![])] {
        let mut detector = Detector::default();
        detector.observe(Use { time_ms: START_MS, client: "app", key: Some("other"), refusal: None }, &defaults());
        detector.introduce("key", created_ms);
        assert_eq!(kinds(&mut detector, 20 * DAY_MS, "app"), expected);
    }
}

#[test]
fn records_that_arrive_late_are_no_spike() {
    let mut detector = Detector::default();
    kinds(&mut detector, DAY_MS, "app");
    assert!((0..1_000).all(|minute| kinds(&mut detector, minute * MINUTE_MS, "app").is_empty()));
}

#[test]
fn a_state_file_of_the_first_format_opens() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, include_str!("../../../../../tests/fixtures/monitor-v1.json")).unwrap();
    let mut state = State::load(Some(file.path()), "00".repeat(32), 0).unwrap();
    assert_eq!(
        (kinds(&mut state.detector, 1, "app"), kinds(&mut state.detector, 2, "other")),
        (vec![], vec![Kind::NewClient])
    );
    assert!(State::load(Some(file.path()), "01".repeat(32), 0).is_err());
}
