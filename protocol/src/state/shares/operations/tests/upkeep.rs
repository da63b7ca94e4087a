//! What the cluster begins by itself: when it may, how often it tries, and for whom it makes way.

use super::*;
use crate::command::entry::{Need, Witness};
use crate::model::kind::KeyKind;
use crate::model::suite::KeySuite::{Bip340, EcdsaP256};
use crate::state::records::{AttemptRecord, Trigger};
use crate::state::rehearse;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

impl Bench {
    fn keep(&mut self, refresh_every_ms: Option<u64>, max_staleness_ms: u32) {
        let policy = KeyPolicy { refresh_every_ms, max_staleness_ms, ..KeyPolicy::default() };
        assert_eq!(self.ask(Action::SetKeyPolicy { policy }), Outcome::PolicyChanged { key: self.key });
    }

    fn scheduled(&mut self) -> Outcome {
        self.order(Payload::Refresh { key: self.key, version: KeyVersion::FIRST })
    }

    /// Lets the time of the attempt that runs pass.
    fn expire(&mut self) -> Outcome {
        let running = self.running().unwrap();
        self.time_ms = running.deadline_ms;
        self.order(Payload::Expire { operation: running.ceremony.operation, epoch: running.ceremony.epoch })
    }

    fn trigger(&self) -> Option<Trigger> {
        self.running().map(|running| running.trigger)
    }

    pub(super) fn need(&self, by: u16, of: u32) -> Need {
        let version = KeyVersion::FIRST;
        let epoch = epoch(of);
        let node = node(by);
        let payload = Need::payload(&self.key, version, epoch, node);
        let signature = identity(by).sign(Domain::Need, &self.genesis.cluster_id(), &payload);
        Need { key: self.key, version, epoch, node, signature }
    }
}

#[test]
fn a_refresh_counts_once_it_is_due() {
    let mut bench = Bench::active(3, 2);
    assert_eq!(bench.refusal(Payload::Refresh { key: bench.key, version: KeyVersion::FIRST }), ErrorCode::WrongState);
    let committed_ms = bench.version().committed_ms;
    bench.keep(Some(DAY_MS), 1_000);
    bench.time_ms = committed_ms + DAY_MS - 1;
    assert_eq!(bench.refusal(Payload::Refresh { key: bench.key, version: KeyVersion::FIRST }), ErrorCode::WrongState);
    assert_eq!(bench.running(), None);
    bench.time_ms += 1;
    assert!(matches!(bench.scheduled(), Outcome::Redistributing { .. }));
    assert_eq!(bench.trigger(), Some(Trigger::Schedule));
}

#[test]
fn an_early_refresh_is_for_ecdsa_shares_that_are_not_new_and_await_no_retry() {
    let mut bench = Bench::active(3, 2);
    let is_allowed = |bench: &Bench, suite: crate::model::suite::KeySuite, time_ms: u64| {
        let mut key = crate::state::key_of(&bench.tables, Some(bench.key)).ok().unwrap();
        key.id = KeyKind::Sign(suite).key_id(&Digest::from_bytes([1; 32]));
        let cluster = records::ClusterRecord { time_ms, ..records::cluster(&bench.tables).unwrap() };
        crate::state::shares::upkeep::may_refresh_early(&bench.tables, &key, &bench.version(), &cluster).unwrap()
    };
    let earliest_ms = bench.version().committed_ms + limits::EARLY_REFRESH_MS;
    assert!(is_allowed(&bench, EcdsaP256, earliest_ms));
    assert!(!is_allowed(&bench, EcdsaP256, earliest_ms - 1) && !is_allowed(&bench, Bip340, earliest_ms));

    bench.keep(Some(DAY_MS), 1_000);
    bench.time_ms = bench.version().refresh_ms.unwrap();
    bench.scheduled();
    bench.expire();
    assert!(!is_allowed(&bench, EcdsaP256, bench.time_ms));
}

/// Whoever changes something else, again and again, does not put the next refresh off.
#[test]
fn a_schedule_counts_from_the_last_commit() {
    let mut bench = Bench::active(3, 2);
    let committed_ms = bench.version().committed_ms;
    bench.keep(Some(DAY_MS), 1_000);
    assert_eq!(bench.version().refresh_ms, Some(committed_ms + DAY_MS));
    for hour in 1..=3 {
        bench.time_ms = committed_ms + hour * HOUR_MS;
        bench.keep(Some(DAY_MS), 1_000 + u32::try_from(hour).unwrap());
        assert_eq!(bench.version().refresh_ms, Some(committed_ms + DAY_MS), "after {hour} h");
    }
    bench.keep(Some(5 * HOUR_MS), 1_000);
    assert_eq!(bench.version().refresh_ms, Some(committed_ms + 5 * HOUR_MS));
    // Overdue by what is wanted from now on: due at once, and never in the past.
    bench.keep(Some(HOUR_MS), 1_000);
    assert_eq!(bench.version().refresh_ms, Some(bench.time_ms));
    bench.keep(None, 1_000);
    assert_eq!(bench.version().refresh_ms, None);
    let rows = bench.tables.keys().filter(|row| row.starts_with(schema::REFRESHES)).count();
    assert_eq!(rows, 0, "rows that were replaced are gone");
}

/// With 2 of 3 every holder must take a new share. One that is dead costs one attempt, then more and more seldom.
#[test]
fn a_schedule_backs_off_from_a_holder_that_cannot_be_spared() {
    let mut bench = Bench::active(3, 2);
    bench.keep(Some(DAY_MS), 1_000);
    let mut waited = Vec::new();
    for attempt in 2..14 {
        bench.time_ms = bench.version().refresh_ms.unwrap();
        let begun_ms = bench.time_ms;
        assert!(matches!(bench.scheduled(), Outcome::Redistributing { .. }));
        assert_eq!(bench.expire(), bench.ended(attempt, None));
        assert_eq!(bench.running(), None, "it does not insist");
        waited.push(bench.version().refresh_ms.unwrap() - begun_ms);
    }
    assert_eq!(waited[0], limits::REFRESH_RETRY_MS);
    assert!(waited.windows(2).all(|two| two[1] == (2 * two[0]).min(limits::REFRESH_RETRY_MAX_MS)), "{waited:?}");
    assert_eq!(waited.last(), Some(&limits::REFRESH_RETRY_MAX_MS));
    // A commit makes all of that good.
    let signs = bench.version().epoch;
    bench.change(|version| version.certificate.as_mut().unwrap().core.epoch = signs);
    bench.time_ms = bench.version().refresh_ms.unwrap();
    bench.scheduled();
    assert_eq!(bench.version().refresh_ms, Some(bench.time_ms + limits::REFRESH_RETRY_MS));
}

/// Where somebody can be left out, the next attempt does that, and begins at once.
#[test]
fn a_schedule_goes_on_without_a_holder_that_can_be_spared() {
    let mut bench = Bench::active(5, 3);
    bench.change(|version| {
        let activated = &mut version.certificate.as_mut().unwrap().activated;
        let signature = activated[&node(1)];
        activated.extend(nodes(1..=5).into_iter().map(|node| (node, signature)));
    });
    bench.keep(Some(DAY_MS), 1_000);
    bench.time_ms = bench.version().refresh_ms.unwrap();
    bench.scheduled();
    assert_eq!(bench.attempt().holders, nodes(1..=5));
    let mut running = bench.running().unwrap();
    let dealings = &mut running.moved.as_mut().unwrap().dealings;
    dealings.acknowledged = nodes(1..=4).into_iter().map(|node| (node, [node].into())).collect();
    bench.tables.insert(schema::operation(&running.ceremony.operation), encode(&running));
    assert_eq!(bench.expire(), bench.ended(2, Some(3)));
    assert_eq!(bench.attempt().holders, nodes(1..=4));
}

#[test]
fn what_the_cluster_began_gives_way_to_a_client() {
    let mut bench = Bench::active(3, 2);
    bench.keep(Some(DAY_MS), 1_000);
    bench.time_ms = bench.version().refresh_ms.unwrap();
    bench.scheduled();
    let hung = bench.attempt();
    let plan = RosterPlan { roster: nodes(1..=2), spares: Vec::new(), threshold: Threshold::new(2, 2).unwrap() };
    let reshare = Action::ReshareKey { plan, absent: vec![node(3)] };
    assert!(matches!(bench.ask(reshare.clone()), Outcome::Redistributing { .. }));
    assert_eq!((bench.trigger(), bench.attempt().epoch), (Some(Trigger::Reshare), hung.epoch.next().unwrap()));
    // Another client's does not, and what cannot begin displaces nothing.
    let Outcome::Refused(refusal) = bench.ask(reshare) else { unreachable!() };
    assert_eq!(refusal.code, ErrorCode::OperationRunning);

    let mut bench = Bench::active(3, 2);
    bench.order(Payload::Need(bench.need(3, 1)));
    assert_eq!(bench.trigger(), Some(Trigger::Need(node(3))));
    let refused = bench.ask(Action::RefreshKey { absent: nodes(2..=3) });
    assert!(matches!(refused, Outcome::Refused(_)), "{refused:?}");
    assert_eq!(bench.trigger(), Some(Trigger::Need(node(3))));
    assert!(matches!(bench.refresh(), Outcome::Redistributing { .. }));
    assert_eq!(bench.trigger(), Some(Trigger::Refresh));
}

#[test]
fn a_need_is_signed_and_for_the_epoch_that_signs() {
    let mut bench = Bench::active(3, 2);
    let forged = Need { signature: bench.need(2, 1).signature, ..bench.need(3, 1) };
    assert_eq!(bench.refusal(Payload::Need(forged)), ErrorCode::BadSignature);
    let moved = Need { epoch: epoch(1), ..bench.need(3, 2) };
    assert_eq!(bench.refusal(Payload::Need(moved)), ErrorCode::BadSignature);
    for need in [bench.need(3, 2), Need { version: KeyVersion::new(2).unwrap(), ..bench.need(3, 1) }] {
        let code = bench.refusal(Payload::Need(need));
        assert!(matches!(code, ErrorCode::WrongState | ErrorCode::NotFound), "{code:?}");
    }
    assert_eq!((bench.running(), bench.version().stale.len()), (None, 0));
}

#[test]
fn a_node_is_healed_once_an_hour() {
    let mut bench = Bench::active(3, 2);
    let begun_ms = bench.time_ms;
    assert!(matches!(bench.order(Payload::Need(bench.need(3, 1))), Outcome::Redistributing { .. }));
    assert_eq!(bench.attempt().base.unwrap().dealers, nodes(1..=2));
    assert_eq!(bench.attempt().holders, nodes(1..=3));
    while bench.running().is_some() {
        bench.expire();
    }
    bench.time_ms = begun_ms + limits::HEAL_MS - 1;
    assert_eq!(bench.refusal(Payload::Need(bench.need(3, 1))), ErrorCode::WrongState);
    // That is a matter between this node and the clock.
    assert!(matches!(bench.order(Payload::Need(bench.need(2, 1))), Outcome::Noted), "too few are left to deal");
    bench.change(|version| version.stale.clear());
    bench.time_ms += 1;
    assert!(matches!(bench.order(Payload::Need(bench.need(3, 1))), Outcome::Redistributing { .. }));
}

/// The margin of a key is what it is, also when nobody can make it better; and it is good again when the share is found.
#[test]
fn a_lost_share_is_known_also_when_it_cannot_be_replaced() {
    let mut bench = Bench::active(3, 3);
    assert_eq!(bench.order(Payload::Need(bench.need(3, 1))), Outcome::Noted);
    assert_eq!((bench.running(), bench.version().stale), (None, [node(3)].into()));
    assert_eq!(bench.version().healed, BTreeMap::new(), "it was not healed");
    assert_eq!(bench.refusal(Payload::Need(bench.need(3, 1))), ErrorCode::BelowThreshold, "no news");

    let core = bench.version().core().unwrap().clone();
    let signature = identity(3).sign(Domain::Activated, &core.cluster, core.digest().as_bytes());
    let key = core.key;
    let version = core.version;
    let epoch = core.epoch;
    let found = Witness { key, version, epoch, node: node(3), activated: Some(signature), head: None };
    assert_eq!(bench.order(Payload::Witness(found.clone())), Outcome::Noted);
    assert_eq!(bench.version().stale, [].into());
    // Else it could say both in turn, for ever.
    assert_eq!(bench.refusal(Payload::Need(bench.need(3, 1))), ErrorCode::BelowThreshold, "it has just found it");
    bench.time_ms += limits::HEAL_MS;
    assert_eq!(bench.order(Payload::Need(bench.need(3, 1))), Outcome::Noted);
    assert_eq!(bench.order(Payload::Witness(found)), Outcome::Noted);
    assert!(matches!(bench.refresh(), Outcome::Redistributing { .. }));
}

/// What happens every day does not drive out what happened once.
#[test]
fn history_keeps_what_happened_once() {
    let mut version = Bench::active(3, 2).version();
    let first = version.attempts[0].clone();
    let ended = |number: u32, trigger, fault, culprits: &[u16]| AttemptRecord {
        trigger,
        epoch: epoch(number),
        ended_ms: u64::from(number),
        fault,
        culprits: list(culprits),
        ..first.clone()
    };
    let moved = ended(2, Trigger::Reshare, None, &[]);
    let blamed = ended(3, Trigger::Refresh, Some(FaultKind::Unresponsive), &[2]);
    version.remember(moved.clone());
    version.remember(blamed.clone());
    for number in (4..400).step_by(2) {
        version.remember(ended(number, Trigger::Schedule, Some(FaultKind::Unresponsive), &[3]));
        version.remember(ended(number + 1, Trigger::Schedule, None, &[]));
    }
    assert_eq!(version.attempts.len(), limits::ATTEMPTS_KEPT);
    assert_eq!(version.attempts[..3], [first, moved, blamed]);
    let epochs = version.attempts[3..].iter().map(|attempt| attempt.epoch.get());
    let last = (1..400).rev().take(limits::ATTEMPTS_KEPT - 3).collect::<Vec<u32>>();
    assert_eq!(epochs.rev().collect::<Vec<_>>(), last, "and the latest of the others");
}

/// Who says again what the log has gets no second place in it, in whatever bytes.
#[test]
fn a_word_that_changes_nothing_is_known_before_it_is_ordered() {
    let mut bench = Bench::active(3, 2);
    bench.change(|version| version.certificate.as_mut().unwrap().activated.clear());
    let core = bench.version().core().unwrap().clone();
    let witness = |signer: u16| {
        let signature = identity(signer).sign(Domain::Activated, &core.cluster, core.digest().as_bytes());
        let key = core.key;
        let version = core.version;
        let epoch = core.epoch;
        Payload::Witness(Witness { key, version, epoch, node: node(1), activated: Some(signature), head: None })
    };
    let rehearsed = |bench: &Bench, payload| {
        let entry = Entry { time_ms: bench.time_ms + 1, payload };
        rehearse(&bench.tables, &bench.genesis, bench.index, entry).unwrap().map_err(|refusal| refusal.code)
    };
    assert_eq!(rehearsed(&bench, witness(2)), Err(ErrorCode::BadSignature));
    assert_eq!(rehearsed(&bench, witness(1)), Ok(true));
    assert_eq!(rehearsed(&bench, witness(1)), Ok(true), "nothing was kept");
    bench.order(witness(1));
    assert_eq!(rehearsed(&bench, witness(1)), Ok(false));
}

/// Who has not heard of a lowering goes by what was before, and a barrier waits for as long as that.
#[test]
fn a_lower_staleness_counts_for_whoever_has_applied_it() {
    let mut bench = Bench::active(3, 2);
    let at = |bench: &Bench, position: u64| {
        let key = read::<KeyRecord>(&bench.tables, &schema::key_record(&bench.key)).unwrap().unwrap();
        key.staleness_of(position)
    };
    bench.keep(None, 5_000);
    bench.keep(None, 2_000);
    bench.keep(None, 1_000);
    let lowered = bench.index - 1;
    assert_eq!([0, lowered - 1, lowered, u64::MAX].map(|position| at(&bench, position)), [5_000, 5_000, 1_000, 1_000]);
    bench.keep(None, 10_000);
    assert_eq!(at(&bench, 0), 10_000, "longer than any before: the same for everybody");
}

#[test]
fn who_never_proves_an_erasure_gets_no_shares_without_end() {
    let most = limits::OWED_EPOCHS;
    // Epoch 2 signs: those of 3 are of attempts that failed since.
    for (n, of, owed, holders) in [(4, 1, most - 1, 4), (4, 1, most, 3), (3, 1, most, 0), (3, 3, most, 3)] {
        let mut bench = Bench::active(n, 2);
        bench.change(|version| {
            let holders = nodes(1..=n);
            let erased = nodes(1..n).into_iter().collect();
            let set =
                crate::state::records::ShareSet { epoch: epoch(of), holders, threshold: version.threshold, erased };
            version.shares = vec![set; owed];
            version.epoch = epoch(3);
            version.certificate.as_mut().unwrap().core.epoch = epoch(2);
        });
        bench.order(Payload::Need(bench.need(1, 2)));
        assert_eq!(bench.running().map(|running| running.ceremony.holders).unwrap_or_default(), nodes(1..=holders));
    }
}

#[test]
fn an_attempt_that_is_called_off_is_remembered() {
    let mut bench = Bench::active(3, 2);
    bench.refresh();
    bench.ask(Action::RevokeKey { reason: "lost".to_owned() });
    let last = bench.version().attempts.pop().unwrap();
    assert_eq!((last.epoch, last.fault, last.culprits), (epoch(2), Some(FaultKind::CalledOff), vec![]));
}
