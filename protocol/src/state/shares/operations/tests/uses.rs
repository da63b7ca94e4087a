//! How old versions become, and how many signatures they make.

use super::*;
use crate::command::entry::SerialsWanted;
use crate::state::view::{Coming, warnings};
use crate::state::{Serials, keys, serials_of};

const HOUR_MS: u64 = 3_600_000;

impl Bench {
    fn set(&mut self, policy: KeyPolicy) -> Outcome {
        self.ask(Action::SetKeyPolicy { policy })
    }

    /// Another version takes over; when.
    fn superseded(&mut self) -> u64 {
        let next = VersionRecord { number: KeyVersion::new(2).unwrap(), ..self.version() };
        let cluster = records::cluster(&self.tables).unwrap();
        let mut overlay = Overlay::new(&self.tables);
        overlay.transact(|tables| keys::activate(tables, &cluster, &self.key, &next)).unwrap();
        let writes = overlay.into_writes();
        write_to(&mut self.tables, writes);
        cluster.time_ms
    }

    fn wanted(&self, by: u16, least: u32) -> SerialsWanted {
        let key = self.key;
        let version = KeyVersion::FIRST;
        let node = node(by);
        let end = self.serials(by).map_or(0, |serials| serials.end());
        let payload = SerialsWanted::payload(&key, version, node, end, least);
        let signature = identity(by).sign(Domain::Serials, &self.genesis.cluster_id(), &payload);
        SerialsWanted { key, version, node, least, signature }
    }

    fn serials(&self, of: u16) -> Option<Serials> {
        serials_of(&self.tables, &self.key, KeyVersion::FIRST, node(of)).unwrap()
    }

    /// Serials for a coordinator: first and count.
    fn granted(&mut self, by: u16, least: u32) -> Result<(u64, u32), ErrorCode> {
        match self.order(Payload::Serials(self.wanted(by, least))) {
            Outcome::Granted { first, count, .. } => Ok((first, count)),
            Outcome::Refused(refusal) => Err(refusal.code),
            outcome => unreachable!("neither given nor refused: {outcome:?}"),
        }
    }
}

#[test]
fn a_version_expires_when_it_is_too_old() {
    let mut bench = Bench::active(3, 2);
    let created_ms = bench.version().created_ms;
    bench.set(KeyPolicy { max_age_ms: Some(HOUR_MS), ..KeyPolicy::default() });
    let states = [HOUR_MS - 1, HOUR_MS].map(|age| bench.version().state_at(created_ms + age));
    assert_eq!(states, [KeyState::Active, KeyState::Expired]);
    bench.change(|version| version.expires_ms = Some(created_ms + 9));
    assert_eq!(bench.version().expiry_ms(), Some(created_ms + 9), "the earlier date counts");
}

#[test]
fn nothing_stops_signing_because_of_a_new_rule() {
    let mut bench = Bench::active(3, 2);
    bench.time_ms = bench.version().created_ms + HOUR_MS;
    let hourly = KeyPolicy { max_age_ms: Some(HOUR_MS), ..KeyPolicy::default() };
    assert!(matches!(bench.set(hourly), Outcome::Refused(refusal) if refusal.code == ErrorCode::WrongState));
    let longer = KeyPolicy { max_age_ms: Some(HOUR_MS + 1), ..KeyPolicy::default() };
    assert!(matches!(bench.set(longer), Outcome::PolicyChanged { .. }));
    bench.set(KeyPolicy::default());
    assert_eq!(bench.version().ends_ms, None);
}

#[test]
fn each_version_has_the_whole_age() {
    let mut bench = Bench::active(3, 2);
    let policy =
        KeyPolicy { max_age_ms: Some(3 * HOUR_MS), rotate_every_ms: Some(2 * HOUR_MS), ..KeyPolicy::default() };
    bench.set(policy.clone());
    bench.time_ms = bench.version().rotate_ms.unwrap();
    bench.order(Payload::Rotate { key: bench.key, version: KeyVersion::FIRST });
    let second = schema::version(&bench.key, KeyVersion::new(2).unwrap());
    let second: VersionRecord = read(&bench.tables, &second).unwrap().unwrap();
    assert_eq!(second.ends_ms, Some(bench.time_ms + 3 * HOUR_MS));
    let never = KeyPolicy { max_age_ms: Some(2 * HOUR_MS), ..policy };
    assert!(matches!(bench.set(never), Outcome::Refused(_)), "it would expire before the next one is made");
}

#[test]
fn a_version_that_is_rotated_out_ends_with_its_grace() {
    let mut bench = Bench::active(3, 2);
    bench.set(KeyPolicy { grace_ms: Some(HOUR_MS), ..KeyPolicy::default() });
    let over = bench.superseded();
    let states = [1, 0].map(|before| bench.version().state_at(over + HOUR_MS - before));
    assert_eq!(states, [KeyState::Rotated, KeyState::Expired]);
    assert_eq!(bench.version().grace_ends_ms, Some(over + HOUR_MS));
}

#[test]
fn a_version_that_expired_before_it_was_replaced_has_its_grace_too() {
    let mut bench = Bench::active(3, 2);
    bench.set(KeyPolicy { grace_ms: Some(HOUR_MS), ..KeyPolicy::default() });
    bench.change(|version| version.expires_ms = Some(1));
    let over = bench.superseded();
    assert_eq!(bench.version().state_at(over), KeyState::Expired);
    assert_eq!(bench.version().grace_ends_ms, Some(over + HOUR_MS));
}

#[test]
fn warnings_are_read_from_one_place() {
    let mut bench = Bench::active(3, 2);
    let read = |bench: &Bench| warnings(&bench.tables, None, 10, bench.time_ms).unwrap();
    assert!(read(&bench).is_empty());
    bench.set(KeyPolicy { max_age_ms: Some(2 * HOUR_MS), uses: Some(1), ..KeyPolicy::default() });
    bench.granted(1, 1).unwrap();
    let told: Vec<Coming> = read(&bench).into_iter().map(|(_, warning)| warning.what).collect();
    assert_eq!(told, [Coming::FewLeft(0), Coming::Expires]);
}

#[test]
fn serials_are_given_once_and_never_more_than_there_are() {
    let mut bench = Bench::active(3, 2);
    assert_eq!(bench.granted(1, 1), Err(ErrorCode::WrongState), "there is no limit");
    bench.set(KeyPolicy { uses: Some(200), ..KeyPolicy::default() });
    let wanted = bench.wanted(1, 1);
    assert_eq!(bench.granted(1, 1), Ok((0, 3)), "a 64th");
    assert_eq!(bench.refusal(Payload::Serials(wanted)), ErrorCode::BadSignature, "it was answered");
    let forged = SerialsWanted { node: node(2), ..bench.wanted(1, 1) };
    assert_eq!(bench.refusal(Payload::Serials(forged)), ErrorCode::BadSignature);
    assert_eq!((bench.granted(1, 1), bench.granted(2, 10)), (Ok((3, 3)), Ok((6, 10))));
    assert_eq!(bench.serials(1).map(|serials| (serials.first, serials.epoch)), Some((3, epoch(1))));

    let mut given = 16;
    while let Ok((first, count)) = bench.granted(1, 1) {
        assert_eq!(first, given);
        given += u64::from(count);
    }
    assert_eq!((given, bench.granted(2, 1)), (200, Err(ErrorCode::UsesSpent)));
}

#[test]
fn a_large_request_does_not_take_what_there_is_not() {
    let mut bench = Bench::active(3, 2);
    bench.set(KeyPolicy { uses: Some(5), ..KeyPolicy::default() });
    assert_eq!(bench.granted(1, 6), Err(ErrorCode::UsesSpent));
    assert_eq!(bench.granted(1, 65), Err(ErrorCode::InvalidArgument));
    assert_eq!(bench.granted(1, 5), Ok((0, 5)));
    bench.ask(Action::SuspendKey);
    assert_eq!(bench.granted(1, 1), Err(ErrorCode::WrongState));
}

/// The next version is made before the last signature, once.
#[test]
fn a_key_that_rotates_by_itself_does_so_when_few_signatures_are_left() {
    let mut bench = Bench::active(3, 2);
    let uses = Some(20);
    let every = Some(1_000 * HOUR_MS);
    bench.set(KeyPolicy { uses, rotate_every_ms: every, ..KeyPolicy::default() });
    let planned = bench.version().rotate_ms;
    for _ in 0..17 {
        bench.granted(1, 1).unwrap();
    }
    assert_eq!(bench.version().rotate_ms, planned);
    bench.granted(1, 1).unwrap();
    assert_eq!(bench.version().rotate_ms, Some(bench.time_ms));
    assert!(matches!(
        bench.order(Payload::Rotate { key: bench.key, version: KeyVersion::FIRST }),
        Outcome::Generating { .. }
    ));
    bench.granted(1, 1).unwrap();
    assert!(bench.version().rotate_ms > Some(bench.time_ms), "the first of the last ones is enough");
}
