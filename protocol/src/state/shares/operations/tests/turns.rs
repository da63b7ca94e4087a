//! However many redistributions are begun at once: so many run, the others wait, and none is late before it has its turn.

use super::*;
use crate::state::records::Trigger;
use crate::state::running_operations;

const KEYS: u32 = 1_000;
/// How long one of them takes, milliseconds; all together take longer than an attempt may.
const EACH_MS: u64 = 20;

impl Bench {
    /// So many more keys like the first one.
    fn with_more(self, keys: u32) -> (Self, Vec<KeyId>) {
        self.with_more_marked(keys, |id| id)
    }

    fn with_more_marked(mut self, keys: u32, mark: impl Fn(KeyId) -> KeyId) -> (Self, Vec<KeyId>) {
        let version = self.version();
        let key: KeyRecord = read(&self.tables, &schema::key_record(&self.key)).unwrap().unwrap();
        let mut all = vec![self.key];
        for number in 1..keys {
            let id =
                mark(KeyId::from_bytes(*crate::base::identity::tagged_hash("test", &number.to_be_bytes()).as_bytes()));
            let mut version = version.clone();
            let core = &mut version.certificate.as_mut().unwrap().core;
            core.key = id;
            core.name = name(&format!("release-{number}"));
            let key = KeyRecord { id, name: core.name.clone(), ..key.clone() };
            self.tables.insert(schema::key_record(&id), encode(&key));
            self.tables.insert(schema::version(&id, KeyVersion::FIRST), encode(&version));
            all.push(id);
        }
        (self, all)
    }

    /// Does everything that the holders of an attempt have to do.
    fn finish(&mut self, mut running: OperationRecord) -> Outcome {
        let ceremony = running.ceremony.clone();
        let core = CertificateCore { previous: ceremony.base.as_ref().map(|base| base.core), ..core(&ceremony, B) };
        let moved = running.moved.as_mut().unwrap();
        moved.dealings.result = Some(Chosen { dealers: nodes(1..=2), core: core.clone() });
        self.tables.insert(schema::operation(&ceremony.operation), encode(&running));
        let mut outcome = Outcome::Noted;
        for holder in &ceremony.holders {
            let digest = core.digest();
            let mut rng = ChaCha20Rng::seed_from_u64(u64::from(holder.get()));
            let possession = Pop::prove(&secret(*holder), digest.as_bytes(), &mut rng).unwrap();
            let payload = Ready::payload(&digest, &possession);
            let signature = identity(holder.get()).sign(Domain::Ready, &core.cluster, &payload);
            let ready = Ready { possession, signature };
            outcome = self.order(Payload::Generate(Vote::Ready { node: *holder, core: core.clone(), ready }));
        }
        outcome
    }
}

#[test]
fn a_thousand_refreshes_at_once_all_succeed() {
    let (mut bench, keys) = Bench::active(3, 2).with_more(KEYS);
    let begun_ms = bench.time_ms;
    for key in &keys {
        bench.key = *key;
        bench.time_ms += 1;
        assert!(matches!(bench.refresh(), Outcome::Redistributing { .. }));
    }
    let mut order = Vec::new();
    let mut most = 0;
    while let Some(next) = running_operations(&bench.tables, usize::MAX).unwrap().into_iter().min_by_key(|o| o.begun_ms)
    {
        let running = running_operations(&bench.tables, usize::MAX).unwrap();
        most = most.max(running.len());
        bench.time_ms += EACH_MS;
        let over = running.iter().filter(|one| one.deadline_ms <= bench.time_ms).count();
        assert_eq!(over, 0, "{} of {KEYS} are done", order.len());
        assert_eq!((next.attempt, next.deadline_ms), (1, next.begun_ms + limits::REDISTRIBUTE_ATTEMPT_MS));
        order.push(next.ceremony.key);
        let outcome = bench.finish(next);
        assert!(matches!(outcome, Outcome::Activated { .. }), "{outcome:?}");
    }
    assert!(bench.time_ms > begun_ms + 2 * limits::REDISTRIBUTE_ATTEMPT_MS, "the last ones waited for long");
    assert_eq!(most, limits::REDISTRIBUTIONS_AT_ONCE);
    order.sort_unstable();
    let mut keys = keys;
    keys.sort_unstable();
    assert!(order == keys, "{} of {KEYS} were refreshed", order.len());
    let left = |prefix: &[u8]| bench.tables.keys().filter(|row| row.starts_with(prefix)).count();
    assert_eq!((left(schema::OPERATIONS), left(schema::TURNS)), (0, 0));
}

#[test]
fn few_rsa_keys_run_at_once_and_others_do_not_wait_for_the_rest() {
    let (mut bench, keys) = Bench::active(3, 2).with_more_marked(41, |id| crate::suite::KeySuite::Rsa.mark(id));
    let running = |bench: &Bench| {
        let all = running_operations(&bench.tables, usize::MAX).unwrap();
        std::collections::BTreeSet::from_iter(all.iter().map(|one| (one.ceremony.key, one.deadline_ms - one.begun_ms)))
    };
    for key in keys.iter().rev() {
        bench.key = *key;
        bench.time_ms += 1;
        bench.refresh();
    }
    let expected = |rsa: &[KeyId]| rsa.iter().map(|key| (*key, 45_000)).chain([(keys[0], 6_000)]).collect();
    assert_eq!(running(&bench), expected(&keys[37..]));
    assert_eq!(crate::state::shares::turns::room_for_schedules(&bench.tables).unwrap(), 15);
    bench.key = keys[40];
    bench.ask(Action::RevokeKey { reason: "over".to_owned() });
    assert_eq!(running(&bench), expected(&keys[36..40]));

    // The next one is made a scheduled refresh, which lets later requests pass.
    bench.key = keys[35];
    let next = bench.running().unwrap();
    let cluster = records::cluster(&bench.tables).unwrap();
    let mut overlay = Overlay::new(&bench.tables);
    overlay.remove(schema::turn((1 << 62) + next.begun_ms, &next.ceremony.operation));
    overlay
        .transact(|tables| {
            crate::state::shares::turns::begin(tables, OperationRecord { trigger: Trigger::Schedule, ..next })
        })
        .unwrap();
    let first = running_operations(&overlay, usize::MAX).unwrap().into_iter().find(|one| one.ceremony.key == keys[36]);
    overlay.transact(|tables| crate::state::shares::turns::end(tables, &cluster, &first.unwrap())).unwrap();
    let started = Vec::from_iter(running_operations(&overlay, usize::MAX).unwrap().iter().map(|one| one.ceremony.key));
    assert!(started.contains(&keys[34]) && !started.contains(&keys[35]));
}

/// One that waits takes no votes and does not end by its time; it can be withdrawn, and whoever is over makes room.
#[test]
fn who_waits_has_its_turn_in_order() {
    let at_once = u32::try_from(limits::REDISTRIBUTIONS_AT_ONCE).unwrap();
    let (mut bench, keys) = Bench::active(3, 2).with_more(at_once + 4);
    for key in &keys {
        bench.key = *key;
        bench.time_ms += 1;
        bench.refresh();
    }
    let waits = |bench: &mut Bench, at: usize| {
        bench.key = keys[at];
        bench.running().map(|running| running.waits())
    };
    let first = limits::REDISTRIBUTIONS_AT_ONCE;
    assert_eq!([0, first - 1, first, first + 3].map(|at| waits(&mut bench, at)), [false, false, true, true].map(Some));
    assert_eq!(running_operations(&bench.tables, usize::MAX).unwrap().len(), first);
    assert_eq!(
        next_operations(&bench.tables, None, 1).unwrap().len(),
        first,
        "all of them, whatever is asked of generations"
    );

    bench.key = keys[first];
    let waiting = bench.attempt();
    bench.time_ms += limits::REDISTRIBUTE_ATTEMPT_MS - 100;
    let expire = Payload::Expire { operation: waiting.operation, epoch: waiting.epoch };
    assert_eq!(bench.refusal(expire), ErrorCode::WrongState);
    assert_eq!(bench.refusal(Payload::Generate(ready(&waiting, 1, B))), ErrorCode::WrongState);
    let Outcome::Refused(refusal) = bench.refresh() else { unreachable!() };
    assert_eq!(refusal.code, ErrorCode::OperationRunning);

    // The first that waits is withdrawn; nobody gets a turn by that. Then one that runs is.
    let revoke = Action::RevokeKey { reason: "over".to_owned() };
    assert!(matches!(bench.ask(revoke.clone()), Outcome::KeyChanged { .. }));
    assert_eq!([first, first + 1].map(|at| waits(&mut bench, at)), [None, Some(true)]);
    bench.key = keys[0];
    bench.ask(revoke);
    assert_eq!([0, first + 1, first + 2].map(|at| waits(&mut bench, at)), [None, Some(false), Some(true)]);
    bench.key = keys[first + 1];
    let begun = bench.running().unwrap();
    assert_eq!((begun.begun_ms, begun.deadline_ms), (bench.time_ms, bench.time_ms + limits::REDISTRIBUTE_ATTEMPT_MS));
}

/// Refreshes by schedule leave room for those who wait for an answer.
#[test]
fn schedules_take_half_of_the_turns() {
    let (mut bench, keys) = Bench::active(3, 2).with_more(40);
    for key in &keys {
        bench.key = *key;
        let policy = KeyPolicy { refresh_every_ms: Some(limits::REFRESH_EVERY_MS), ..KeyPolicy::default() };
        bench.ask(Action::SetKeyPolicy { policy });
    }
    bench.time_ms += limits::REFRESH_EVERY_MS;
    let due = |bench: &Bench, limit| crate::state::due_refreshes(&bench.tables, bench.time_ms, limit).unwrap();
    assert_eq!((due(&bench, 100).len(), due(&bench, 3).len()), (limits::SCHEDULED_AT_ONCE, 3));
    bench.refresh();
    assert_eq!(due(&bench, 100).len(), limits::SCHEDULED_AT_ONCE - 1);
    for (key, version) in due(&bench, 100) {
        bench.order(Payload::Refresh { key, version });
    }
    assert_eq!(due(&bench, 100), []);
}
