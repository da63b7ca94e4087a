//! READY votes are gathered for each result, and who votes for another one is named. Everything goes through `apply`.

mod classes;
mod degraded;
mod ended;
mod replacements;
mod rotations;
mod schedules;
mod time;
mod turns;
mod upkeep;
mod uses;

use std::collections::BTreeMap;

use curve25519_dalek::Scalar;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use crate::base::error::{Detail, ErrorCode};
use crate::base::id::{Digest, Epoch, KeyId, KeyVersion, NodeId, OperationId, RequestId, Threshold};
use crate::base::identity::Domain;
use crate::base::limits;
use crate::base::table::{Overlay, read, write_to};
use crate::base::wire::encode;
use crate::command::entry::{Entry, LogEntry, Payload};
use crate::command::request::{Action, KeyPolicy, RequestBody, SignedRequest, VersionSelector};
use crate::crypto::pop::Pop;
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::{CertificateCore, Ready};
use crate::format::v1::genesis::Genesis;
use crate::format::v1::outcome::Outcome;
use crate::model::lifecycle::KeyState;
use crate::model::roster::RosterPlan;
use crate::sharing::generate::{Ceremony, FaultKind, FaultReport, ShareSecret, Vote};
use crate::sharing::redistribute::Chosen;
use crate::state::records::{self, ClusterRecord, KeyRecord, OperationRecord, VersionRecord};
use crate::state::{ACTIVATED, apply, due_rotations, next_operations, operation_id};
use crate::testing::{create_key, genesis, identity, name, node, plan};

/// Results of an attempt, told apart by their transcripts.
const A: u8 = 1;
const B: u8 = 2;
const C: u8 = 3;

fn nodes(numbers: impl IntoIterator<Item = u16>) -> Vec<NodeId> {
    numbers.into_iter().map(node).collect()
}

fn secret(node: NodeId) -> [u8; 32] {
    Scalar::from(node.get()).to_bytes()
}

fn core(ceremony: &Ceremony, result: u8) -> CertificateCore {
    let share = |node: &NodeId| ShareSecret::new(&secret(*node)).verifying_share().unwrap();
    let shares = ceremony.holders.iter().map(share).collect();
    CertificateCore { previous: None, ..ceremony.core([9; 32], shares, Digest::from_bytes([result; 32])) }
}

/// A genuine vote for a result of an attempt.
fn ready(ceremony: &Ceremony, by: u16, result: u8) -> Vote {
    ready_for(core(ceremony, result), by)
}

fn ready_for(core: CertificateCore, by: u16) -> Vote {
    let node = node(by);
    let digest = core.digest();
    let mut rng = ChaCha20Rng::seed_from_u64(u64::from(by));
    let possession = Pop::prove(&secret(node), digest.as_bytes(), &mut rng).unwrap();
    let signature = identity(by).sign(Domain::Ready, &core.cluster, &Ready::payload(&digest, &possession));
    Vote::Ready { node, core, ready: Ready { possession, signature } }
}

/// A cluster in which nodes 1 to n generate the first version of a key; the spares come after them.
struct Bench {
    genesis: Genesis,
    tables: BTreeMap<Vec<u8>, Vec<u8>>,
    index: u64,
    time_ms: u64,
    key: KeyId,
}

impl Bench {
    fn new(n: u16, t: usize, spares: u16) -> Self {
        let genesis = genesis(n + spares, &["admin"]);
        let mut tables = records::initial(&genesis);
        let started = ClusterRecord { started: true, ..records::cluster(&tables).unwrap() };
        tables.insert(schema::cluster(), encode(&started));
        let action = create_key("release", RosterPlan { spares: nodes(n + 1..=n + spares), ..plan(t, n) });
        let body = RequestBody::for_test(genesis.cluster_id(), identity(100).public(), 1_000, action);
        let create = SignedRequest::sign(&body, &identity(100));
        let key = create.verify(&genesis.cluster_id()).unwrap().key_id();
        let mut bench = Self { genesis, tables, index: 0, time_ms: 1_000, key };
        let created = bench.order(Payload::Request(create));
        assert_eq!(created, Outcome::Generating { key, version: KeyVersion::FIRST });
        bench
    }

    fn order(&mut self, payload: Payload) -> Outcome {
        let entry = encode(&Entry { time_ms: self.time_ms, payload });
        let mut overlay = Overlay::new(&self.tables);
        let applied = apply(&mut overlay, &self.genesis, self.index, LogEntry::Normal(&entry)).unwrap();
        let writes = overlay.into_writes();
        write_to(&mut self.tables, writes);
        self.index += 1;
        applied.outcome
    }

    /// A vote in the attempt that runs.
    fn ready(&mut self, by: u16, result: u8) -> Outcome {
        let vote = ready(&self.attempt(), by, result);
        self.order(Payload::Generate(vote))
    }

    /// Why something is refused.
    fn refusal(&mut self, payload: Payload) -> ErrorCode {
        match self.order(payload) {
            Outcome::Refused(refusal) => refusal.code,
            outcome => unreachable!("not refused: {outcome:?}"),
        }
    }

    fn running(&self) -> Option<OperationRecord> {
        read(&self.tables, &schema::operation(&operation_id(&self.key, KeyVersion::FIRST))).unwrap()
    }

    fn attempt(&self) -> Ceremony {
        self.running().unwrap().ceremony
    }

    fn version(&self) -> VersionRecord {
        read(&self.tables, &schema::version(&self.key, KeyVersion::FIRST)).unwrap().unwrap()
    }

    /// Attempts that came to nothing.
    fn faults(&self) -> usize {
        self.version().attempts.iter().filter(|attempt| attempt.fault.is_some()).count()
    }

    /// What becomes of a vote that ends the attempt.
    fn ended(&self, attempt: u32, next: Option<u32>) -> Outcome {
        Outcome::AttemptEnded {
            key: self.key,
            version: KeyVersion::FIRST,
            epoch: epoch(attempt),
            next: next.map(epoch),
        }
    }

    /// Checks that the last attempt ended over its result: in which epoch, among whom, and who is named.
    fn assert_wrong_result(&self, attempt: u32, roster: &[u16], culprits: &[u16]) {
        let record = self.version().attempts.pop().unwrap();
        assert_eq!((record.epoch, record.fault, record.reporter), (epoch(attempt), Some(FaultKind::WrongResult), None));
        assert_eq!((record.roster, record.culprits), (list(roster), list(culprits)));
    }
}

fn epoch(number: u32) -> Epoch {
    Epoch::new(number).unwrap()
}

fn list(numbers: &[u16]) -> Vec<NodeId> {
    nodes(numbers.iter().copied())
}

#[test]
fn one_result_that_all_vote_for_is_the_commit() {
    let mut bench = Bench::new(5, 3, 1);
    let ceremony = bench.attempt();
    let result = core(&ceremony, A);
    // Repeats count once: a node may have its vote ordered more than once.
    for by in [1, 2, 2, 3, 4, 4, 1] {
        assert_eq!(bench.ready(by, A), Outcome::Noted, "node {by}");
        assert_eq!(bench.version().state, KeyState::Pending);
    }
    assert_eq!(bench.ready(5, A), Outcome::activated(&result));
    assert_eq!(bench.running(), None);
    let version = bench.version();
    let certificate = version.certificate.unwrap();
    assert_eq!((version.state, bench.faults()), (KeyState::Active, 0));
    assert_eq!(certificate.core, result);
    assert_eq!(certificate.ready.keys().copied().collect::<Vec<_>>(), ceremony.roster);
    for (node, vote) in &certificate.ready {
        assert!(vote.verifies(&result, *node, &identity(node.get()).public()), "the vote of node {node}");
    }
    let key: KeyRecord = read(&bench.tables, &schema::key_record(&bench.key)).unwrap().unwrap();
    assert_eq!(key.current, Some(KeyVersion::FIRST));
}

/// Three of five suffice to know the honest result when at most two are evil; two do not.
#[test]
fn the_odd_one_is_named_and_replaced_whenever_it_speaks() {
    for order in [[(2, B), (1, A), (3, A), (5, A)], [(1, A), (2, B), (3, A), (5, A)], [(1, A), (3, A), (5, A), (2, B)]]
    {
        let mut bench = Bench::new(5, 3, 1);
        let (last, before) = order.split_last().unwrap();
        for (by, result) in before {
            assert_eq!(bench.ready(*by, *result), Outcome::Noted, "node {by} in {order:?}");
        }
        bench.time_ms = 7_000;
        assert_eq!(bench.ready(last.0, last.1), bench.ended(1, Some(2)), "{order:?}");
        bench.assert_wrong_result(1, &[1, 2, 3, 4, 5], &[2]);
        let version = bench.version();
        assert_eq!((version.state, version.roster), (KeyState::Pending, nodes([1, 6, 3, 4, 5])));
        let next = bench.running().unwrap();
        assert_eq!((next.ceremony.roster, next.ceremony.epoch), (nodes([1, 6, 3, 4, 5]), epoch(2)));
        assert_eq!((next.ready, next.spares, next.attempt), (BTreeMap::new(), vec![], 2));
        assert_eq!(next.deadline_ms, 7_000 + limits::GENERATE_ATTEMPT_MS);
    }
}

#[test]
fn all_odd_ones_are_named_and_without_spares_for_them_the_version_failed() {
    for (spares, next) in [(2, Some(2)), (1, None)] {
        let mut bench = Bench::new(5, 3, spares);
        for (by, result) in [(2, B), (4, C), (1, A), (3, A)] {
            assert_eq!(bench.ready(by, result), Outcome::Noted, "node {by}");
        }
        assert_eq!(bench.ready(5, A), bench.ended(1, next));
        bench.assert_wrong_result(1, &[1, 2, 3, 4, 5], &[2, 4]);
        let state = if next.is_some() { KeyState::Pending } else { KeyState::Failed };
        assert_eq!((bench.version().state, bench.running().is_some()), (state, next.is_some()));
    }
}

#[test]
fn without_a_majority_all_are_heard_and_nobody_is_named() {
    // Of four with t = 2, three make a majority; of five with t = 3 too.
    let halves: &[(u16, u8)] = &[(1, A), (3, B), (2, A), (4, B)];
    let thirds: &[(u16, u8)] = &[(1, A), (3, B), (2, A), (4, B), (5, C)];
    for (n, t, votes) in [(4, 2, halves), (5, 3, thirds)] {
        let mut bench = Bench::new(n, t, 1);
        let roster: Vec<u16> = (1..=n).collect();
        let (last, before) = votes.split_last().unwrap();
        for attempt in 1..=limits::GENERATE_ATTEMPTS {
            for (by, result) in before {
                assert_eq!(bench.ready(*by, *result), Outcome::Noted, "node {by} of {n}, attempt {attempt}");
            }
            // The same nodes try again, the spare is not used up; not for ever.
            let next = Some(attempt + 1).filter(|_| attempt < limits::GENERATE_ATTEMPTS);
            assert_eq!(bench.ready(last.0, last.1), bench.ended(attempt, next));
            bench.assert_wrong_result(attempt, &roster, &[]);
            assert_eq!(bench.running().map(|running| running.spares), next.map(|_| nodes([n + 1])));
        }
        assert_eq!(bench.version().state, KeyState::Failed);
    }
}

#[test]
fn a_late_vote_of_an_ended_attempt_is_refused() {
    let mut bench = Bench::new(5, 3, 1);
    let over = bench.attempt();
    for (by, result) in [(1, A), (2, B), (3, A), (4, A)] {
        bench.ready(by, result);
    }
    let runs = bench.attempt();
    assert_eq!((over.epoch, runs.epoch), (epoch(1), epoch(2)));
    // The new number on the old roster is no vote for the new attempt, and none is taken for one that has not begun.
    let renumbered = Ceremony { epoch: epoch(2), ..over.clone() };
    let ahead = Ceremony { epoch: epoch(3), ..runs.clone() };
    for attempt in [&over, &renumbered, &ahead] {
        let late = Payload::Generate(ready(attempt, 5, A));
        assert_eq!(bench.refusal(late), ErrorCode::WrongState, "{attempt:?}");
    }
    let replaced = Payload::Generate(ready(&runs, 2, A));
    assert_eq!(bench.refusal(replaced), ErrorCode::PermissionDenied);
    // Nor does the old attempt end once more, although by now its time is over.
    bench.time_ms += 10 * limits::GENERATE_ATTEMPT_MS;
    let expire = Payload::Expire { operation: over.operation, epoch: over.epoch };
    assert_eq!(bench.refusal(expire), ErrorCode::WrongState);
    // What was voted in it does not count in the new one.
    for by in [1, 3, 4, 5] {
        assert_eq!(bench.ready(by, A), Outcome::Noted, "node {by}");
    }
    assert_eq!(bench.ready(6, A), Outcome::activated(&core(&runs, A)));
    assert_eq!(bench.faults(), 1);
    let repeated = Payload::Generate(ready(&runs, 1, A));
    assert_eq!(bench.refusal(repeated), ErrorCode::WrongState, "after the commit");
}

/// However many run, each gets its turn: the window goes round.
#[test]
fn the_next_operations_go_round() {
    let bench = Bench::new(3, 2, 0);
    let mut tables = bench.tables.clone();
    let record = bench.running().unwrap();
    tables.remove(&schema::operation(&record.ceremony.operation));
    tables.remove(&schema::turn(0, &record.ceremony.operation));
    let ids: Vec<OperationId> = (1..=7).map(|n| OperationId::from_bytes([n; 32])).collect();
    for operation in &ids {
        let ceremony = Ceremony { operation: *operation, ..record.ceremony.clone() };
        tables.insert(schema::operation(operation), encode(&OperationRecord { ceremony, ..record.clone() }));
        tables.insert(schema::turn(0, operation), encode(&true));
    }
    let look = |after: Option<&OperationId>, limit| -> Vec<OperationId> {
        let found = next_operations(&tables, after, limit).unwrap();
        found.into_iter().map(|record| record.ceremony.operation).collect()
    };
    let mut after = None;
    let mut seen = Vec::new();
    for _ in 0..7 {
        let found = look(after.as_ref(), 3);
        assert_eq!(found.len(), 3);
        after = found.last().copied();
        seen.extend(found);
    }
    assert_eq!(seen, ids.iter().cycle().take(21).copied().collect::<Vec<_>>());
    // No more than there are, and the one that was looked at last comes last.
    assert_eq!(look(ids.get(2), 100), [ids.get(3..).unwrap(), ids.get(..3).unwrap()].concat());
    // One that is over is no obstacle.
    assert_eq!(look(Some(&OperationId::from_bytes([0xff; 32])), 2), ids.get(..2).unwrap());
}

impl Bench {
    /// The first version as it is once t holders have activated it, in a state.
    fn settled(state: KeyState) -> Self {
        let mut bench = Self::active(5, 3);
        bench.change(|version| version.state = state);
        bench
    }

    fn active(n: u16, t: u16) -> Self {
        let mut bench = Self::new(n, usize::from(t), 0);
        for by in 1..=n {
            bench.ready(by, A);
        }
        bench.change(|version| {
            let activated = identity(1).sign(Domain::Activated, &version.core().unwrap().cluster, b"");
            let certificate = version.certificate.as_mut().unwrap();
            certificate.activated = nodes(1..=t).into_iter().map(|node| (node, activated)).collect();
        });
        bench
    }

    fn change(&mut self, change: impl FnOnce(&mut VersionRecord)) {
        let place = schema::version(&self.key, KeyVersion::FIRST);
        let mut version: VersionRecord = read(&self.tables, &place).unwrap().unwrap();
        change(&mut version);
        self.tables.insert(place, encode(&version));
    }

    /// The result of the redistribution that runs is fixed: what all holders vote for.
    fn choose(&mut self, dealers: impl IntoIterator<Item = u16>) -> CertificateCore {
        let mut running = self.running().unwrap();
        let moved = running.moved.as_mut().unwrap();
        let core = CertificateCore { previous: Some(moved.base.digest()), ..core(&running.ceremony, B) };
        moved.dealings.result = Some(Chosen { dealers: nodes(dealers), core: core.clone() });
        self.tables.insert(schema::operation(&running.ceremony.operation), encode(&running));
        core
    }

    fn refresh(&mut self) -> Outcome {
        self.ask(Action::RefreshKey { absent: Vec::new() })
    }

    /// A request of the administrator about the first version of the key.
    fn ask(&mut self, action: Action) -> Outcome {
        self.ask_about(Some(self.key), action)
    }

    fn ask_about(&mut self, key: Option<KeyId>, action: Action) -> Outcome {
        let request = self.request_about(key, action);
        self.order(Payload::Request(request))
    }

    fn request_about(&self, key: Option<KeyId>, action: Action) -> SignedRequest {
        let mut id = [9; 16];
        id[..8].copy_from_slice(&self.index.to_be_bytes());
        let body = RequestBody {
            request_id: RequestId::from_bytes(id),
            key,
            version: VersionSelector::Number(KeyVersion::FIRST),
            ..RequestBody::for_test(self.genesis.cluster_id(), identity(100).public(), self.time_ms, action)
        };
        SignedRequest::sign(&body, &identity(100))
    }
}

/// A version that only verifies does not hold a machine that has shares of it, and is not renewed by schedule.
#[test]
fn shares_of_a_version_that_only_verifies_can_be_moved() {
    for (state, moves) in [
        (KeyState::Active, true),
        (KeyState::Suspended, true),
        (KeyState::Rotated, true),
        (KeyState::Expired, true),
        (KeyState::Revoked, false),
        (KeyState::Destroyed, false),
    ] {
        let mut bench = Bench::settled(state);
        let outcome = bench.refresh();
        assert_eq!(matches!(outcome, Outcome::Redistributing { .. }), moves, "{state}: {outcome:?}");
        assert_eq!(bench.running().is_some(), moves, "{state}");
        let scheduled = matches!(state, KeyState::Active | KeyState::Suspended);
        let mut bench = Bench::settled(state);
        bench.change(|version| version.refresh_ms = Some(1));
        bench.order(Payload::Refresh { key: bench.key, version: KeyVersion::FIRST });
        assert_eq!(bench.running().is_some(), scheduled, "{state}");
    }
}

/// What passes by itself can be told from what does not.
#[test]
fn a_change_that_is_not_activated_is_refused_with_how_many_have() {
    let mut bench = Bench::settled(KeyState::Active);
    bench.change(|version| {
        version.certificate.as_mut().unwrap().activated.pop_first();
    });
    let outcome = bench.refresh();
    let Outcome::Refused(refusal) = &outcome else { unreachable!("{outcome:?}") };
    assert_eq!(refusal.code, ErrorCode::OperationRunning);
    assert_eq!(refusal.details.get(ACTIVATED), Some(&Detail::Number(2)));
}
