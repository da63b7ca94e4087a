//! What clients schedule for a key happens once, when it is due, by the rights of then.

use super::*;
use crate::api::events::history::told_by;
use crate::command::record::Record;
use crate::command::request::{CredentialKind, Planned, RequestSignature};
use crate::state::due_schedules;

const HOUR_MS: u64 = 3_600_000;

impl Bench {
    fn schedule(&mut self, in_ms: u64, planned: Planned) -> u32 {
        let at_ms = self.time_ms + in_ms;
        match self.ask(Action::ScheduleKey { at_ms, planned }) {
            Outcome::Scheduled { key, number } if key == self.key => number,
            outcome => unreachable!("not scheduled: {outcome:?}"),
        }
    }

    fn due(&mut self, number: u32) -> Outcome {
        self.order(Payload::Scheduled { key: self.key, number })
    }

    fn missed(&self, number: u32, why: ErrorCode) -> Outcome {
        Outcome::Missed { key: self.key, number, why, again: false }
    }

    /// Orders something. Gives what operators are told of it.
    fn told(&mut self, payload: Payload) -> String {
        let index = self.index;
        let entry = encode(&Entry { time_ms: self.time_ms, payload: payload.clone() });
        let outcome = self.order(payload);
        let record = Record::new(index, LogEntry::Normal(&entry), &outcome, Digest::from_bytes([0; 32]));
        let event = told_by(&self.tables, &record).unwrap();
        event.map_or_else(String::new, |event| format!("{} {}", event.kind, event.text()))
    }

    fn put_policy(&mut self, text: &str) {
        let put = self.ask_about(None, Action::PutPolicy { name: name("rule"), text: text.to_owned() });
        assert!(matches!(put, Outcome::AccessChanged { .. }), "{put:?}");
    }

    fn scheduled_rows(&self) -> usize {
        self.tables.keys().filter(|row| row.starts_with(schema::SCHEDULES)).count()
    }

    /// A key whose rotation by schedule is due, and the number of that.
    fn rotating() -> (Self, u32) {
        let mut bench = Self::active(3, 2);
        let number = bench.schedule(HOUR_MS, Planned::Rotate);
        bench.time_ms += HOUR_MS;
        (bench, number)
    }

    fn generation(&self, version: u32) -> Option<OperationRecord> {
        let operation = operation_id(&self.key, KeyVersion::new(version).unwrap());
        read(&self.tables, &schema::operation(&operation)).unwrap()
    }

    /// All holders vote for a version, which signs from then on.
    fn generate(&mut self, version: u32) {
        let ceremony = self.generation(version).unwrap().ceremony;
        for by in 1..=3 {
            self.order(Payload::Generate(ready(&ceremony, by, A)));
        }
        assert_eq!(self.version().state, KeyState::Rotated);
    }

    /// A rotation by schedule begins a version for which no holder votes. Gives when it is due again.
    fn rotate_in_vain(&mut self, number: u32, version: u32) -> u64 {
        assert!(matches!(self.due(number), Outcome::Generating { version: begun, .. } if begun.get() == version));
        while let Some(running) = self.generation(version) {
            self.time_ms = running.deadline_ms;
            self.order(Payload::Expire { operation: running.ceremony.operation, epoch: running.ceremony.epoch });
        }
        let key: KeyRecord = read(&self.tables, &schema::key_record(&self.key)).unwrap().unwrap();
        key.schedules.list[0].due_ms
    }
}

#[test]
fn a_scheduled_action_happens_once_and_when_it_is_due() {
    let mut bench = Bench::active(3, 2);
    let number = bench.schedule(HOUR_MS, Planned::Suspend);
    assert_eq!(bench.refusal(Payload::Scheduled { key: bench.key, number }), ErrorCode::WrongState, "too early");
    bench.time_ms += HOUR_MS;
    assert_eq!(due_schedules(&bench.tables, bench.time_ms - 1, 9).unwrap(), []);
    assert_eq!(due_schedules(&bench.tables, bench.time_ms, 9).unwrap(), [(bench.key, number)]);
    assert!(matches!(bench.due(number), Outcome::KeyChanged { .. }));
    assert_eq!((bench.version().state, bench.scheduled_rows()), (KeyState::Suspended, 0));

    bench.ask(Action::ResumeKey);
    bench.time_ms -= HOUR_MS;
    assert_eq!(
        bench.refusal(Payload::Scheduled { key: bench.key, number }),
        ErrorCode::WrongState,
        "a clock went back"
    );
    assert_eq!(bench.version().state, KeyState::Active);
    bench.time_ms += HOUR_MS;
    assert_eq!(bench.schedule(HOUR_MS, Planned::Suspend), number + 1, "a number is never used again");
}

#[test]
fn what_makes_no_sense_is_refused_at_once() {
    let mut bench = Bench::active(3, 2);
    let now = bench.time_ms;
    let code = |outcome: Outcome| match outcome {
        Outcome::Refused(refusal) => refusal.code,
        outcome => unreachable!("not refused: {outcome:?}"),
    };
    for at_ms in [0, now, now + limits::SCHEDULE_AHEAD_MS + 1] {
        let asked = bench.ask(Action::ScheduleKey { at_ms, planned: Planned::Rotate });
        assert_eq!(code(asked), ErrorCode::InvalidArgument, "{at_ms}");
    }
    let wrong = Planned::Destroy { confirm: name("other") };
    assert_eq!(code(bench.ask(Action::ScheduleKey { at_ms: now + 1, planned: wrong })), ErrorCode::InvalidArgument);
    assert_eq!(code(bench.ask(Action::CancelSchedule { number: 1 })), ErrorCode::NotFound);
    for _ in 0..limits::SCHEDULES {
        bench.schedule(1, Planned::Refresh);
    }
    let more = bench.ask(Action::ScheduleKey { at_ms: now + 1, planned: Planned::Refresh });
    assert_eq!(code(more), ErrorCode::InvalidArgument);
}

/// A thief is shut out by taking the credential away, also from what he left behind.
#[test]
fn a_second_credential_counts_as_long_as_its_client_has_it() {
    let mut bench = Bench::active(3, 2);
    let client = name("admin");
    let key = identity(200).public();
    let kind = CredentialKind::File;
    bench.ask_about(None, Action::AddCredential { client: client.clone(), key, kind });
    bench.put_policy(r#"@second_factor("required") forbid (principal, action == Action::"suspend key", resource);"#);
    let schedule = |bench: &mut Bench| {
        let action = Action::ScheduleKey { at_ms: bench.time_ms + HOUR_MS, planned: Planned::Suspend };
        let request = bench.request_about(Some(bench.key), action);
        let factor = RequestSignature::confirm(&identity(200), &bench.genesis.cluster_id(), &request.body.0);
        let outcome = bench.order(Payload::Request(request.with_factor(factor)));
        let Outcome::Scheduled { number, .. } = outcome else { unreachable!("not scheduled: {outcome:?}") };
        bench.time_ms += HOUR_MS;
        number
    };
    let number = schedule(&mut bench);
    assert!(matches!(bench.due(number), Outcome::KeyChanged { .. }));
    bench.ask(Action::ResumeKey);
    let number = schedule(&mut bench);
    bench.ask_about(None, Action::RemoveCredential { client, key });
    assert_eq!(bench.due(number), bench.missed(number, ErrorCode::SecondFactorNeeded));
    assert_eq!(bench.version().state, KeyState::Active);
}

#[test]
fn what_was_called_off_does_not_happen() {
    let mut bench = Bench::active(3, 2);
    let number = bench.schedule(HOUR_MS, Planned::Revoke { reason: "old".to_owned() });
    assert_eq!(bench.ask(Action::CancelSchedule { number }), Outcome::PolicyChanged { key: bench.key });
    bench.time_ms += HOUR_MS;
    assert_eq!(bench.refusal(Payload::Scheduled { key: bench.key, number }), ErrorCode::WrongState);
    assert_eq!((bench.version().state, bench.scheduled_rows()), (KeyState::Active, 0));
}

#[test]
fn a_revocation_by_schedule_is_in_the_list_like_any_other() {
    let mut bench = Bench::active(3, 2);
    let number = bench.schedule(HOUR_MS, Planned::Revoke { reason: "old".to_owned() });
    let destroy = bench.schedule(2 * HOUR_MS, Planned::Destroy { confirm: name("release") });
    bench.time_ms += HOUR_MS;
    bench.due(number);
    assert_eq!(bench.version().reason.as_deref(), Some("old"));
    assert!(bench.tables.contains_key(&schema::revocation(&bench.key, KeyVersion::FIRST)));
    bench.time_ms += HOUR_MS;
    bench.due(destroy);
    assert_eq!(bench.version().state, KeyState::Destroying);
}

#[test]
fn a_rotation_by_schedule_makes_nothing_sign_again() {
    let mut bench = Bench::active(3, 2);
    let [first, second] = [HOUR_MS, 2 * HOUR_MS].map(|at| bench.schedule(at, Planned::Rotate));
    bench.ask(Action::SuspendKey);
    bench.time_ms += HOUR_MS;
    assert_eq!(bench.due(first), bench.missed(first, ErrorCode::WrongState));
    assert_eq!(bench.scheduled_rows(), 1, "it is over");
    bench.ask(Action::ResumeKey);
    bench.time_ms += HOUR_MS;
    assert_eq!(bench.due(second), Outcome::Generating { key: bench.key, version: KeyVersion::new(2).unwrap() });
}

#[test]
fn what_cannot_begin_yet_is_tried_again_for_a_day() {
    let mut bench = Bench::active(3, 2);
    let number = bench.schedule(HOUR_MS, Planned::Rotate);
    bench.time_ms += HOUR_MS;
    let at_ms = bench.time_ms;
    // A version is being made.
    assert!(matches!(bench.ask(rotate()), Outcome::Generating { .. }));
    let again = Outcome::Missed { key: bench.key, number, why: ErrorCode::OperationRunning, again: true };
    assert_eq!(bench.due(number), again);
    assert_eq!(bench.refusal(Payload::Scheduled { key: bench.key, number }), ErrorCode::WrongState, "not before");
    assert_eq!(due_schedules(&bench.tables, at_ms + limits::SCHEDULE_RETRY_MS, 9).unwrap(), [(bench.key, number)]);
    bench.time_ms = at_ms + limits::SCHEDULE_PATIENCE_MS;
    assert_eq!(bench.due(number), bench.missed(number, ErrorCode::OperationRunning));
    assert_eq!(bench.scheduled_rows(), 0);
}

#[test]
fn a_rotation_that_fails_is_tried_again_until_a_version_signs() {
    let (mut bench, number) = Bench::rotating();
    let due_ms = bench.time_ms + limits::REFRESH_RETRY_MS;
    assert_eq!(bench.rotate_in_vain(number, 2), due_ms);
    assert_eq!(bench.refusal(Payload::Scheduled { key: bench.key, number }), ErrorCode::WrongState, "not before");
    assert_eq!(due_schedules(&bench.tables, due_ms, 9).unwrap(), [(bench.key, number)]);
    bench.time_ms = due_ms;
    assert!(matches!(bench.due(number), Outcome::Generating { .. }));
    bench.generate(3);
    assert_eq!(bench.scheduled_rows(), 0);
    bench.time_ms += HOUR_MS;
    assert_eq!(bench.refusal(Payload::Scheduled { key: bench.key, number }), ErrorCode::WrongState, "it is done");
}

/// More and more seldom: each try takes a version number for good.
#[test]
fn a_rotation_that_fails_for_a_day_is_given_up() {
    let (mut bench, number) = Bench::rotating();
    let end_ms = bench.time_ms + limits::SCHEDULE_PATIENCE_MS;
    let mut version = 1;
    while bench.time_ms < end_ms {
        version += 1;
        bench.time_ms = bench.rotate_in_vain(number, version);
    }
    assert_eq!(version, 14);
    let told = bench.told(Payload::Scheduled { key: bench.key, number });
    let missed = "key.schedule-missed key release: `rotate key` could not be done: roster_unreachable";
    assert!(told.starts_with(missed), "{told}");
    assert_eq!((bench.version().state, bench.scheduled_rows()), (KeyState::Active, 0));
}

#[test]
fn a_refresh_that_fails_is_tried_again_until_there_are_new_shares() {
    let refreshing = || {
        let mut bench = Bench::active(3, 2);
        let number = bench.schedule(HOUR_MS, Planned::Refresh);
        bench.time_ms += HOUR_MS;
        let begun_ms = bench.time_ms;
        assert!(matches!(bench.due(number), Outcome::Redistributing { .. }));
        while let Some(running) = bench.running() {
            bench.time_ms = running.deadline_ms;
            bench.order(Payload::Expire { operation: running.ceremony.operation, epoch: running.ceremony.epoch });
        }
        (bench, number, begun_ms)
    };
    let renew = |bench: &mut Bench| {
        let core = bench.choose(1..=2);
        let votes = [1, 2, 3].map(|by| bench.order(Payload::Generate(ready_for(core.clone(), by))));
        assert!(matches!(votes[2], Outcome::Activated { .. }), "{votes:?}");
    };
    let (mut bench, number, begun_ms) = refreshing();
    assert_eq!(bench.refusal(Payload::Scheduled { key: bench.key, number }), ErrorCode::WrongState, "not before");
    bench.time_ms = begun_ms + limits::REFRESH_RETRY_MS;
    assert_eq!(due_schedules(&bench.tables, bench.time_ms, 9).unwrap(), [(bench.key, number)]);
    assert!(matches!(bench.due(number), Outcome::Redistributing { .. }));
    renew(&mut bench);
    assert_eq!(bench.scheduled_rows(), 0, "it is done");

    // Also by somebody else.
    let (mut bench, ..) = refreshing();
    assert!(matches!(bench.refresh(), Outcome::Redistributing { .. }));
    renew(&mut bench);
    assert_eq!(bench.scheduled_rows(), 0);

    let (mut bench, number, begun_ms) = refreshing();
    bench.time_ms = begun_ms + limits::SCHEDULE_PATIENCE_MS;
    assert!(matches!(bench.due(number), Outcome::Redistributing { .. }));
    assert_eq!(bench.scheduled_rows(), 0, "the last try of the day");
}

#[test]
fn a_rotation_that_a_client_called_off_or_did_is_not_tried_again() {
    let (mut bench, number) = Bench::rotating();
    bench.time_ms = bench.rotate_in_vain(number, 2);
    assert_eq!(bench.ask(Action::CancelSchedule { number }), Outcome::PolicyChanged { key: bench.key });
    assert_eq!(bench.refusal(Payload::Scheduled { key: bench.key, number }), ErrorCode::WrongState);
    assert_eq!(bench.scheduled_rows(), 0);

    let (mut bench, number) = Bench::rotating();
    bench.rotate_in_vain(number, 2);
    bench.ask(rotate());
    bench.generate(3);
    assert_eq!(bench.scheduled_rows(), 0);

    // To suspend the key ends the version that is being made.
    let (mut bench, number) = Bench::rotating();
    assert!(matches!(bench.due(number), Outcome::Generating { .. }));
    bench.ask(Action::SuspendKey);
    bench.ask(Action::ResumeKey);
    bench.time_ms += limits::REFRESH_RETRY_MS;
    assert_eq!(bench.due(number), bench.missed(number, ErrorCode::WrongState));
    assert_eq!(bench.scheduled_rows(), 0);

    // What a client began and ended by itself is another matter.
    let (mut bench, number) = Bench::rotating();
    bench.ask(rotate());
    assert!(matches!(bench.due(number), Outcome::Missed { why: ErrorCode::OperationRunning, again: true, .. }));
    bench.ask(Action::SuspendKey);
    bench.ask(Action::ResumeKey);
    bench.time_ms += limits::SCHEDULE_RETRY_MS;
    assert!(matches!(bench.due(number), Outcome::Generating { .. }));
}

/// The entries that do it, miss it or call it off have a number and no more.
#[test]
fn operators_are_told_who_scheduled_what() {
    let mut bench = Bench::active(3, 2);
    let asked = |bench: &Bench, action| Payload::Request(bench.request_about(Some(bench.key), action));
    let due = |bench: &Bench, number| Payload::Scheduled { key: bench.key, number };
    let by_admin = |what: &str| format!("{what}; scheduled by admin for 1970-01-01T01:00:01Z");
    let revoke = || Planned::Revoke { reason: "old".to_owned() };

    let schedule = Action::ScheduleKey { at_ms: bench.time_ms + HOUR_MS, planned: revoke() };
    let told = bench.told(asked(&bench, schedule));
    assert_eq!(told, "key.scheduled key release: scheduled by admin: revoke at 1970-01-01T01:00:01Z");
    let told = bench.told(asked(&bench, Action::CancelSchedule { number: 1 }));
    let called_off = "key.schedule-cancelled key release: `revoke key` was called off by admin: action 1";
    assert_eq!(told, by_admin(called_off));

    let [rotation, revocation, late] =
        [Planned::Rotate, revoke(), Planned::Suspend].map(|planned| bench.schedule(HOUR_MS, planned));
    bench.time_ms += HOUR_MS;
    assert_eq!(bench.told(due(&bench, rotation)), "", "it has only begun");
    let second = operation_id(&bench.key, KeyVersion::new(2).unwrap());
    let running: OperationRecord = read(&bench.tables, &schema::operation(&second)).unwrap().unwrap();
    let votes = [1, 2, 3].map(|by| bench.told(Payload::Generate(ready(&running.ceremony, by, A))));
    assert_eq!(votes[2], by_admin("key.rotated key release: version 2 is active from now on"));
    assert_eq!(bench.told(due(&bench, revocation)), by_admin("key.revoked key release: revoked: old"));
    let missed = "key.schedule-missed key release: `suspend key` could not be done: wrong_state";
    assert_eq!(bench.told(due(&bench, late)), by_admin(missed));

    // What is tried again every minute is told once, at the end.
    let number = bench.schedule(HOUR_MS, Planned::Rotate);
    bench.time_ms += HOUR_MS;
    bench.ask(rotate());
    assert_eq!(bench.told(due(&bench, number)), "");
    bench.time_ms += limits::SCHEDULE_PATIENCE_MS;
    assert!(bench.told(due(&bench, number)).starts_with("key.schedule-missed"));
}

fn rotate() -> Action {
    let plan = RosterPlan { roster: nodes(1..=3), spares: Vec::new(), threshold: Threshold::new(2, 3).unwrap() };
    Action::RotateKey { plan, expires_ms: None }
}

/// To have something done later, or by itself, takes the same right and the same approvals as to do it.
#[test]
fn a_schedule_is_no_way_around_a_rule() {
    let mut bench = Bench::active(3, 2);
    bench.put_policy(r#"forbid (principal, action == Action::"rotate key", resource);"#);
    let denied =
        |outcome: Outcome| matches!(outcome, Outcome::Refused(refusal) if refusal.code == ErrorCode::PermissionDenied);
    let at_ms = bench.time_ms + 1;
    assert!(denied(bench.ask(Action::ScheduleKey { at_ms, planned: Planned::Rotate })));
    let yearly = KeyPolicy { rotate_every_ms: Some(1_000 * HOUR_MS), ..KeyPolicy::default() };
    assert!(denied(bench.ask(Action::SetKeyPolicy { policy: yearly.clone() })));
    assert!(!denied(bench.ask(Action::SetKeyPolicy { policy: KeyPolicy::default() })), "it rotates nothing");
    assert!(!denied(bench.ask(Action::ScheduleKey { at_ms, planned: Planned::Suspend })));

    bench.put_policy(r#"@approval("1 of custodians") forbid (principal, action == Action::"rotate key", resource);"#);
    assert!(matches!(bench.ask(Action::SetKeyPolicy { policy: yearly }), Outcome::Waiting { .. }));
    let waits = bench.ask(Action::ScheduleKey { at_ms: bench.time_ms + HOUR_MS, planned: Planned::Rotate });
    assert!(matches!(waits, Outcome::Waiting { .. }));
    assert_eq!(bench.version().rotate_ms, None);
}

/// A rule that came after it was scheduled is none that it has met.
#[test]
fn approvals_that_nobody_gave_are_missing() {
    let mut bench = Bench::active(3, 2);
    let number = bench.schedule(HOUR_MS, Planned::Suspend);
    bench.put_policy(r#"@approval("1 of custodians") forbid (principal, action == Action::"suspend key", resource);"#);
    bench.time_ms += HOUR_MS;
    assert_eq!(bench.due(number), bench.missed(number, ErrorCode::ApprovalNeeded));
    assert_eq!(bench.version().state, KeyState::Active);
}

#[test]
fn whoever_lost_the_right_has_nothing_done_any_more() {
    let mut bench = Bench::active(3, 2);
    let [first, second] = [HOUR_MS, 2 * HOUR_MS].map(|at| bench.schedule(at, Planned::Suspend));
    bench.put_policy(r#"forbid (principal, action == Action::"suspend key", resource);"#);
    bench.time_ms += HOUR_MS;
    assert_eq!(bench.due(first), bench.missed(first, ErrorCode::PermissionDenied));
    // Straight from the tables: the last administrator is not removed.
    bench.tables.remove(&schema::client_name(&identity(100).public()));
    bench.time_ms += HOUR_MS;
    assert_eq!(bench.due(second), bench.missed(second, ErrorCode::UnknownClient));
    assert_eq!(bench.version().state, KeyState::Active);
}
