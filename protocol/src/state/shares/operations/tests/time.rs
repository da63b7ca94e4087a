//! Gaps in state time, and setting it.

use super::*;
use crate::command::request::{Command, Grant, Planned, Role, TimeCommand};
use crate::state::cluster::clock::{self, AFTER_SET_TIME};
use crate::state::{due_refreshes, due_schedules, owed_erasures};

const DAY_MS: u64 = 24 * 3_600_000;
const YEAR_MS: u64 = 365 * DAY_MS;

impl Bench {
    fn at_version_2(state: KeyState) -> Self {
        let mut bench = Self::settled(state);
        let cluster = ClusterRecord { state_version: 2, ..bench.cluster() };
        bench.tables.insert(schema::cluster(), encode(&cluster));
        bench
    }

    fn cluster(&self) -> ClusterRecord {
        records::cluster(&self.tables).unwrap()
    }

    fn tick_at(&mut self, time_ms: u64) {
        self.time_ms = time_ms;
        self.order(Payload::Tick);
    }

    fn command(&self, client: u16, command: impl Into<Command>, context: &[(&str, &str)]) -> Payload {
        let body = RequestBody {
            request_id: RequestId::from_bytes(u128::from(self.index).to_be_bytes()),
            context: context.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            ..RequestBody::for_test(self.genesis.cluster_id(), identity(client).public(), self.time_ms, command.into())
        };
        Payload::Request(SignedRequest::sign_command(&body, &identity(client)))
    }

    /// The clocks show `time_ms`, and the administrator says so.
    fn correction(&mut self, time_ms: u64) -> Payload {
        self.time_ms = time_ms;
        let seen = clock::view(&self.tables).unwrap();
        let set = TimeCommand::Set { time_ms, state_ms: seen.state_ms, sequence: seen.sequence };
        self.command(100, Command::Time(set), &[])
    }

    fn set_time(&mut self, time_ms: u64) {
        let correction = self.correction(time_ms);
        assert_eq!(self.order(correction), Outcome::Noted);
    }

    fn erases(&self) -> bool {
        !owed_erasures(&self.tables, node(1), self.cluster().time_ms, 9).unwrap().is_empty()
    }
}

fn add_client(number: u16) -> Action {
    let grant = Grant { role: Role::Auditor, keys: "*".to_owned() };
    Action::AddClient { name: name(&format!("client{number}")), key: identity(number).public(), grant }
}

#[test]
fn a_destruction_keeps_its_wait_through_a_jump_and_back() {
    let mut bench = Bench::at_version_2(KeyState::Revoked);
    bench.ask(Action::DestroyKey { confirm: name("release"), wait_ms: DAY_MS });
    bench.tick_at(YEAR_MS);
    assert!(!bench.erases());
    bench.set_time(5_000);
    assert_eq!((bench.cluster().time_ms, bench.version().destruction.unwrap().at_ms), (5_000, 5_000 + DAY_MS));
    assert!(matches!(bench.ask(Action::CancelDestroyKey), Outcome::KeyChanged { .. }));

    // Also in the entry that ends a gap, a new destruction waits no longer than asked. Once begun, it stays begun.
    bench.time_ms = YEAR_MS;
    bench.ask(Action::DestroyKey { confirm: name("release"), wait_ms: 0 });
    assert!(bench.erases());
    bench.set_time(6_000);
    assert!(bench.erases() && matches!(bench.ask(Action::CancelDestroyKey), Outcome::Refused(_)));
}

#[test]
fn repeated_corrections_do_not_shorten_a_delay() {
    let mut bench = Bench::at_version_2(KeyState::Revoked);
    bench.tick_at(400_000);
    bench.ask(Action::DestroyKey { confirm: name("release"), wait_ms: DAY_MS });
    for _ in 0..3 {
        bench.set_time(110_000);
        bench.tick_at(400_000);
    }
    assert_eq!(bench.version().destruction.unwrap().at_ms, 400_000 + DAY_MS);
}

#[test]
fn a_scheduled_suspension_outlasts_a_false_expiry() {
    let mut bench = Bench::at_version_2(KeyState::Active);
    bench.change(|version| version.expires_ms = Some(180 * DAY_MS));
    bench.ask(Action::ScheduleKey { at_ms: 30 * DAY_MS, planned: Planned::Suspend });
    bench.time_ms = YEAR_MS;
    let due = Payload::Scheduled { key: bench.key, number: 1 };
    assert!(matches!(bench.order(due), Outcome::Missed { again: true, .. }));
    bench.set_time(5_000);
    assert_eq!(due_schedules(&bench.tables, 30 * DAY_MS, 9).unwrap(), [(bench.key, 1)]);
}

#[test]
fn a_scheduled_destruction_waits_for_the_gap_to_be_confirmed() {
    let mut bench = Bench::at_version_2(KeyState::Revoked);
    bench.ask(Action::ScheduleKey { at_ms: DAY_MS, planned: Planned::Destroy { confirm: name("release") } });
    let due = Payload::Scheduled { key: bench.key, number: 1 };
    bench.time_ms = YEAR_MS;
    assert!(matches!(bench.order(due.clone()), Outcome::Missed { again: true, .. }));
    assert_eq!(due_schedules(&bench.tables, YEAR_MS + DAY_MS / 2, 9).unwrap(), []);
    bench.set_time(5_000);
    assert_eq!(due_schedules(&bench.tables, DAY_MS, 9).unwrap(), [(bench.key, 1)]);

    bench.time_ms = YEAR_MS;
    assert!(matches!(bench.order(due.clone()), Outcome::Missed { again: true, .. }) && !bench.erases());
    bench.set_time(YEAR_MS);
    assert!(matches!(bench.order(due), Outcome::KeyChanged { .. }) && bench.erases());
}

#[test]
fn deadlines_and_refreshes_move_back_and_expiry_dates_stay() {
    let mut bench = Bench::at_version_2(KeyState::Active);
    bench.ask(Action::SetKeyPolicy { policy: KeyPolicy { refresh_every_ms: Some(DAY_MS), ..KeyPolicy::default() } });
    bench.tick_at(YEAR_MS);
    assert!(matches!(bench.refresh(), Outcome::Redistributing { .. }));
    bench.change(|version| {
        version.committed_ms = YEAR_MS;
        version.expires_ms = Some(30 * DAY_MS);
    });
    assert_eq!(bench.version().state_at(YEAR_MS), KeyState::Expired);
    bench.set_time(5_000);
    assert_eq!(bench.running().unwrap().deadline_ms, 5_000 + limits::REDISTRIBUTE_ATTEMPT_MS);
    assert_eq!(due_refreshes(&bench.tables, 5_000 + DAY_MS, 9).unwrap(), [(bench.key, KeyVersion::FIRST)]);
    assert_eq!(bench.version().expires_ms, Some(30 * DAY_MS));
}

#[test]
fn nothing_runs_twice_after_state_time_is_set_back() {
    for confirmed in [false, true] {
        let mut bench = Bench::at_version_2(KeyState::Active);
        let add = bench.command(100, add_client(110), &[]);
        bench.order(add.clone());
        let remove = bench.command(100, Action::RemoveClient { name: name("client110") }, &[]);
        bench.order(remove);
        bench.tick_at(YEAR_MS);
        if confirmed {
            // Now the requests are forgotten.
            bench.set_time(YEAR_MS);
        }
        let correction = bench.correction(1_000);
        bench.order(correction.clone());
        assert_eq!(bench.cluster().time_ms, 1_000);
        bench.order(add);
        assert!(records::client_of(&bench.tables, &identity(110).public()).unwrap().is_none(), "{confirmed}");

        let new = bench.command(100, add_client(111), &[]);
        let outcome = match bench.order(new) {
            Outcome::Refused(refusal) if confirmed => {
                let token = refusal.message.rsplit_once('=').unwrap().1.trim_end_matches('`');
                let proved = bench.command(100, add_client(111), &[(AFTER_SET_TIME, token)]);
                bench.order(proved)
            }
            outcome => outcome,
        };
        assert!(matches!(outcome, Outcome::ClientChanged { .. }), "{outcome:?}");

        // The correction finds the same state time again, with and without its record.
        bench.tick_at(YEAR_MS);
        bench.order(correction.clone());
        bench.tables.retain(|row, _| !row.starts_with(schema::REQUESTS));
        assert_eq!(bench.refusal(correction), ErrorCode::WrongState);
        assert_eq!(bench.cluster().time_ms, YEAR_MS);
    }
}

#[test]
fn a_correction_needs_an_administrator_and_can_be_approved_while_requests_look_expired() {
    let mut bench = Bench::at_version_2(KeyState::Active);
    bench.ask_about(None, add_client(110));
    bench.ask_about(None, Action::AddToGroup { group: name("officers"), clients: [name("client110")].into() });
    let text = r#"@approval("1 of officers") forbid (principal, action == Action::"set time", resource);"#.to_owned();
    bench.ask_about(None, Action::PutPolicy { name: name("rule"), text });
    bench.tick_at(YEAR_MS);

    let correction = bench.correction(5_000);
    let set = TimeCommand::Set { time_ms: 5_000, state_ms: YEAR_MS, sequence: 0 };
    assert_eq!(bench.refusal(bench.command(110, Command::Time(set), &[])), ErrorCode::PermissionDenied);
    assert_eq!(bench.refusal(bench.command(100, add_client(111), &[])), ErrorCode::RequestExpired);
    let Outcome::Waiting { proposal } = bench.order(correction) else { unreachable!("it needs approval") };
    assert_eq!(bench.cluster().time_ms, YEAR_MS);
    assert_eq!(bench.order(bench.command(110, Action::Approve { proposal }, &[])), Outcome::Noted);
    assert_eq!(bench.cluster().time_ms, 5_000);
}

#[test]
fn version_1_records_no_gap_and_refuses_a_correction() {
    let mut bench = Bench::settled(KeyState::Active);
    bench.tick_at(YEAR_MS);
    let correction = bench.correction(5_000);
    assert!(matches!(bench.order(correction), Outcome::Refused(refusal) if refusal.message.contains("upgrade")));
    assert!(!bench.tables.contains_key(&schema::clock()));
}
