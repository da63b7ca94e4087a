//! Rotations that the cluster begins by itself: only when they are due, once, and never so that a key signs again.

use super::*;
use crate::state::view::{self, Coming};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const SECOND: u32 = 2;

impl Bench {
    fn rotate_every(&mut self, rotate_every_ms: Option<u64>) {
        let policy = KeyPolicy { rotate_every_ms, ..KeyPolicy::default() };
        assert_eq!(self.ask(Action::SetKeyPolicy { policy }), Outcome::PolicyChanged { key: self.key });
    }

    fn rotation(&self, number: u32) -> Payload {
        Payload::Rotate { key: self.key, version: KeyVersion::new(number).unwrap() }
    }

    fn numbered(&self, number: u32) -> Option<VersionRecord> {
        read(&self.tables, &schema::version(&self.key, KeyVersion::new(number).unwrap())).unwrap()
    }

    fn begun(&self, number: u32) -> Outcome {
        Outcome::Generating { key: self.key, version: KeyVersion::new(number).unwrap() }
    }

    fn second(&self) -> OperationRecord {
        let id = operation_id(&self.key, KeyVersion::new(SECOND).unwrap());
        read(&self.tables, &schema::operation(&id)).unwrap().unwrap()
    }

    /// Lets every attempt to generate a version run out of time.
    fn fail_generation(&mut self, number: u32) {
        let id = operation_id(&self.key, KeyVersion::new(number).unwrap());
        while let Some(running) = read::<OperationRecord>(&self.tables, &schema::operation(&id)).unwrap() {
            self.time_ms = running.deadline_ms;
            self.order(Payload::Expire { operation: id, epoch: running.ceremony.epoch });
        }
        assert_eq!(self.numbered(number).unwrap().state, KeyState::Failed);
    }

    fn rotations(&self) -> usize {
        self.tables.keys().filter(|row| row.starts_with(schema::ROTATIONS)).count()
    }
}

#[test]
fn a_rotation_counts_once_it_is_due_and_once() {
    let mut bench = Bench::active(3, 2);
    assert_eq!(bench.refusal(bench.rotation(1)), ErrorCode::WrongState, "nobody asked for any");
    let created_ms = bench.version().created_ms;
    bench.rotate_every(Some(90 * DAY_MS));
    assert_eq!(bench.version().rotate_ms, Some(created_ms + 90 * DAY_MS));
    bench.time_ms = created_ms + 90 * DAY_MS - 1;
    assert_eq!(bench.refusal(bench.rotation(1)), ErrorCode::WrongState);
    assert!(due_rotations(&bench.tables, bench.time_ms).unwrap().is_empty());

    bench.time_ms += 1;
    assert_eq!(due_rotations(&bench.tables, bench.time_ms).unwrap(), [(bench.key, KeyVersion::FIRST)]);
    assert_eq!(bench.order(bench.rotation(1)), bench.begun(2));
    assert_eq!(bench.refusal(bench.rotation(1)), ErrorCode::WrongState, "another node said it too");
    bench.time_ms -= DAY_MS;
    assert_eq!(bench.refusal(bench.rotation(1)), ErrorCode::WrongState, "somebody's clock went back");
    assert!(bench.numbered(3).is_none());
}

#[test]
fn the_next_version_is_like_the_one_before() {
    let mut bench = Bench::active(3, 2);
    bench.change(|version| version.expires_ms = Some(100 * DAY_MS));
    bench.rotate_every(Some(DAY_MS));
    bench.time_ms = bench.version().rotate_ms.unwrap();
    assert_eq!(bench.order(bench.rotation(1)), bench.begun(2));
    let first = bench.version();
    let second = bench.numbered(SECOND).unwrap();
    assert_eq!((second.roster, second.threshold), (first.roster, first.threshold));
    assert_eq!(second.expires_ms, Some(100 * DAY_MS), "nothing lives longer by itself");
    assert_eq!(bench.second().spares, [], "nobody gets a share whom no client named");

    // Once it signs, its own time counts, and that of the one before is over.
    let ceremony = bench.second().ceremony;
    for by in 1..=3 {
        bench.order(Payload::Generate(ready(&ceremony, by, A)));
    }
    let second = bench.numbered(SECOND).unwrap();
    assert_eq!((bench.version().state, second.state), (KeyState::Rotated, KeyState::Active));
    assert_eq!((bench.version().rotate_ms, second.rotate_ms), (None, Some(second.created_ms + DAY_MS)));
    assert_eq!(bench.rotations(), 1);
}

#[test]
fn the_retry_of_a_rotation_is_announced_only_once_the_rotation_has_failed() {
    let announced = |bench: &Bench| {
        let key = read(&bench.tables, &schema::key_record(&bench.key)).unwrap().unwrap();
        let key = view::key_view(&bench.tables, key, bench.time_ms).unwrap();
        let shown_ms = key.next_rotation_ms(&key.versions[0]);
        let warnings = view::warnings(&bench.tables, None, 1, bench.time_ms).unwrap();
        let warning = warnings.into_iter().find(|(_, warning)| warning.what == Coming::Rotates);
        assert_eq!(warning.map(|(_, warning)| warning.at_ms), shown_ms);
        shown_ms
    };
    let mut bench = Bench::active(3, 2);
    bench.rotate_every(Some(90 * DAY_MS));
    bench.time_ms = bench.version().rotate_ms.unwrap();
    assert_eq!(announced(&bench), Some(bench.time_ms));

    assert_eq!(bench.order(bench.rotation(1)), bench.begun(SECOND));
    let retry_ms = bench.version().rotate_ms.unwrap();
    assert_eq!(announced(&bench), None);

    bench.fail_generation(SECOND);
    assert_eq!(announced(&bench), Some(retry_ms));
}

#[test]
fn a_rotation_that_fails_is_tried_again_more_and_more_seldom() {
    let mut bench = Bench::active(3, 2);
    bench.rotate_every(Some(DAY_MS));
    let mut waited = Vec::new();
    for number in 2..6 {
        bench.time_ms = bench.version().rotate_ms.unwrap();
        assert_eq!(bench.order(bench.rotation(1)), bench.begun(number));
        waited.push(bench.version().rotate_ms.unwrap() - bench.time_ms);
        bench.fail_generation(number);
    }
    assert_eq!(waited, [1, 2, 4, 8].map(|times| times * limits::REFRESH_RETRY_MS));
    assert_eq!(bench.version().state, KeyState::Active, "it signs on");
}

#[test]
fn what_was_suspended_or_has_expired_does_not_come_back_by_itself() {
    let mut bench = Bench::active(3, 2);
    bench.rotate_every(Some(DAY_MS));
    let due_ms = bench.version().rotate_ms.unwrap();
    bench.ask(Action::SuspendKey);
    assert_eq!((bench.version().rotate_ms, bench.rotations()), (None, 0));
    bench.time_ms = due_ms + HOUR_MS;
    assert_eq!(bench.refusal(bench.rotation(1)), ErrorCode::WrongState);
    bench.ask(Action::ResumeKey);
    assert_eq!(bench.version().rotate_ms, Some(bench.time_ms), "what is overdue is due at once");

    bench.change(|version| version.expires_ms = Some(due_ms));
    assert_eq!(bench.order(bench.rotation(1)), Outcome::Noted);
    assert_eq!((bench.version().rotate_ms, bench.rotations()), (None, 0));
    assert!(bench.numbered(SECOND).is_none());
}

#[test]
fn a_schedule_changes_with_its_policy_only() {
    let mut bench = Bench::active(3, 2);
    let created_ms = bench.version().created_ms;
    bench.rotate_every(Some(DAY_MS));
    bench.time_ms += HOUR_MS;
    let policy = KeyPolicy { rotate_every_ms: Some(DAY_MS), max_staleness_ms: 2_000, ..KeyPolicy::default() };
    bench.ask(Action::SetKeyPolicy { policy });
    assert_eq!(bench.version().rotate_ms, Some(created_ms + DAY_MS));
    bench.rotate_every(None);
    assert_eq!((bench.version().rotate_ms, bench.rotations()), (None, 0));
    let often = KeyPolicy { rotate_every_ms: Some(limits::ROTATE_EVERY_MS - 1), ..KeyPolicy::default() };
    assert!(matches!(bench.ask(Action::SetKeyPolicy { policy: often }), Outcome::Refused(_)));
}

/// The holders of the next version would otherwise make a suspended key sign again, seconds after the answer.
#[test]
fn a_rotation_that_runs_ends_when_the_key_is_suspended() {
    let mut bench = Bench::active(3, 2);
    bench.rotate_every(Some(DAY_MS));
    bench.time_ms = bench.version().rotate_ms.unwrap();
    assert_eq!(bench.order(bench.rotation(1)), bench.begun(2));
    let ceremony = bench.second().ceremony;
    bench.ask(Action::SuspendKey);
    for by in 1..=3 {
        bench.order(Payload::Generate(ready(&ceremony, by, A)));
    }
    assert_eq!((bench.version().state, bench.numbered(SECOND).unwrap().state), (KeyState::Suspended, KeyState::Failed));
}
