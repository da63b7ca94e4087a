//! The first batches of a 2048-bit generation on three nodes. The simulator has the cheaters, and whole generations.

use std::ops::RangeBounds;

use rand_chacha::ChaCha20Rng;
use rand_core::{RngCore as _, SeedableRng as _};

use super::*;
use crate::api::peer::PeerCall;
use crate::base::table::Overlay;
use crate::base::wire::decode;
use crate::crypto::group::Ed25519;
use crate::crypto::group::testing::{generation, identity, key_of, nodes, release};
use crate::crypto::hash::hash32;
use crate::format::schema::replicated;
use crate::holder::dealing::testing::Node;
use crate::holder::dealing::{Attempt, Input, Message};
use crate::model::suite::KeySuite;
use crate::state::keys::rsa_jobs::{Account, Job};
use crate::state::records::Trigger;
use crate::testing::node;

const REVEAL: u32 = 2;
const FIRST_BATCH: u32 = 3;
/// The round after the echo of the first filter.
const SECOND_BATCH: u32 = 12;

fn entropy(me: u16) -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(me.into())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Address {
    round: u32,
    from: u16,
    to: u16,
}

/// Nodes 1 to 3 in one attempt. Their entropy is the same in every run. Each step checks that nothing but the record of
/// participation is written, that it precedes every message, that a repeat has the same bytes, and that a node sends
/// no message once it has reported a fault.
struct Run {
    ceremony: Ceremony,
    nodes: BTreeMap<u16, (Node, Attempt)>,
    now_ms: u64,
    sent: BTreeMap<Address, Vec<u8>>,
    in_flight: Vec<Address>,
    reports: BTreeMap<u16, (FaultKind, Vec<NodeId>)>,
}

impl Run {
    fn new() -> Self {
        let ceremony = generation::<Ed25519>(nodes(&[1, 2, 3]), 2);
        Self::of(Ceremony { key: KeySuite::Rsa.mark(ceremony.key), ..ceremony })
    }

    fn of(ceremony: Ceremony) -> Self {
        let operation = ceremony.operation;
        let record = OperationRecord {
            trigger: Trigger::Generate,
            ceremony: ceremony.clone(),
            spares: Vec::new(),
            attempt: 1,
            begun_ms: 0,
            deadline_ms: 0,
            ready: BTreeMap::new(),
            moved: None,
        };
        let mut state = BTreeMap::from([(replicated::operation(&operation), encode(&record))]);
        let job = Job::new(&Overlay::new(&state), operation, RsaSize::Bits2048, Account::Schedule(None)).ok().unwrap();
        state.insert(replicated::rsa_job(&operation), encode(&job));
        let join = |me: NodeId| {
            let host = Node { me, identity: identity(me), state: state.clone(), private: BTreeMap::new() };
            (me.get(), (host, Attempt::join(ceremony.clone(), me).unwrap()))
        };
        Self {
            nodes: ceremony.roster.iter().copied().map(join).collect(),
            ceremony,
            now_ms: 0,
            sent: BTreeMap::new(),
            in_flight: Vec::new(),
            reports: BTreeMap::new(),
        }
    }

    fn handle(&mut self, me: u16, input: Input) {
        let (host, attempt) = self.nodes.get_mut(&me).unwrap();
        let (writes, effects) = release(attempt.handle(input, host, self.now_ms, &mut entropy(me)).unwrap());
        host.private.extend(writes.into_iter().map(|write| (write.key, write.value.unwrap())));
        assert_eq!(host.private, [(self.ceremony.record_key(), encode(&Participation::Begun))].into());
        for effect in effects {
            match effect {
                Effect::Send { to, call } => {
                    let Ok(PeerCall::GenerationRound(message)) = decode(call.expose()) else { unreachable!() };
                    let address = Address { round: message.round, from: me, to: to.get() };
                    let payload = message.payload.expose();
                    assert!(self.sent.entry(address).or_insert(payload.to_vec()) == payload, "{address:?} changed");
                    assert!(!self.reports.contains_key(&me), "{address:?} follows a report");
                    assert_eq!(message.attempt, self.ceremony.digest());
                    self.in_flight.push(address);
                }
                Effect::Vote(vote) => {
                    vote.verify(&self.ceremony, key_of).unwrap();
                    let Vote::Fault { report, .. } = vote else { unreachable!("{vote:?}") };
                    self.reports.insert(me, (report.kind, report.culprits));
                }
                other => assert!(matches!(other, Effect::Report(..)), "{other:?}"),
            }
        }
    }

    fn deliver(&mut self, Address { round, from, to }: Address, payload: Vec<u8>) {
        let message =
            RoundMessage { attempt: self.ceremony.digest(), round, payload: SecretBytes::new(payload.into()) };
        self.handle(to, Input::Message(Message::round(node(from), message).unwrap()));
    }

    /// Lets every node poll once, and delivers what `network` makes of the messages.
    fn poll(&mut self, network: impl FnOnce(&mut Vec<Address>)) {
        self.now_ms += 300;
        for me in 1..=3 {
            assert!(self.nodes[&me].1.next_tick_ms().unwrap() <= self.now_ms);
            self.handle(me, Input::Tick);
        }
        let mut arriving = mem::take(&mut self.in_flight);
        network(&mut arriving);
        arriving.into_iter().for_each(|address| self.deliver(address, self.sent[&address].clone()));
    }

    /// Polls some times, while only some messages arrive.
    fn polls(&mut self, count: u32, arrives: impl Fn(&Address) -> bool) {
        (0..count).for_each(|_| self.poll(|messages| messages.retain(&arrives)));
    }

    /// A run in which everybody has sent the messages of a round, and none of them has arrived.
    fn in_round(mut self, round: u32) -> Self {
        self.polls(round + 1, |address| address.round < round);
        assert_eq!(self.messages(round..).len(), 6);
        self
    }

    fn messages(&self, rounds: impl RangeBounds<u32>) -> Vec<&Vec<u8>> {
        self.sent.iter().filter(|(address, _)| rounds.contains(&address.round)).map(|(_, payload)| payload).collect()
    }
}

#[test]
fn lost_repeated_and_reordered_messages_change_no_byte() {
    let smooth = Run::new().in_round(SECOND_BATCH);
    assert_eq!(smooth.messages(SECOND_BATCH..)[0].len(), 1_024 * 256);
    assert_eq!(smooth.nodes[&1].1.rsa_progress(smooth.now_ms).unwrap().candidates, 1_024);
    for seed in 0..3 {
        let mut chance = ChaCha20Rng::seed_from_u64(seed);
        let mut run = Run::new();
        let mut delayed = Vec::new();
        while run.messages(SECOND_BATCH..=SECOND_BATCH).len() < 6 {
            run.poll(|messages| {
                // Each message arrives up to twice, in this poll or a later one.
                delayed.extend(messages.drain(..).flat_map(|address| vec![address; chance.next_u32() as usize % 3]));
                messages.extend(delayed.extract_if(.., |_| chance.next_u32() % 4 == 0));
                messages.sort_by_cached_key(|_| chance.next_u32());
            });
            assert_eq!(run.reports, [].into());
        }
        assert!(run.messages(..=SECOND_BATCH) == smooth.messages(..), "seed {seed}");
    }
}

#[test]
fn a_node_that_restarts_in_any_round_reports_that_and_sends_nothing_more() {
    for round in 0..=SECOND_BATCH {
        let mut run = Run::new().in_round(round);
        run.nodes.get_mut(&2).unwrap().1 = Attempt::join(run.ceremony.clone(), node(2)).unwrap();
        run.polls(2 * REPEAT_POLLS, |address| {
            assert_ne!(address.from, 2, "round {round}");
            true
        });
        assert_eq!(run.reports, [(2, (FaultKind::Restarted, Vec::new()))].into());
    }
}

#[test]
fn the_next_attempt_repeats_no_candidate_even_with_the_same_entropy() {
    let first = Run::new().in_round(SECOND_BATCH);
    let next = Ceremony { epoch: first.ceremony.epoch.next().unwrap(), ..first.ceremony.clone() };
    let second = Run::of(next).in_round(FIRST_BATCH);
    assert_eq!(
        first.messages(..1)[0][..1_220],
        second.messages(..1)[0][..1_220],
        "the one-time keys show the same entropy"
    );
    let batches = [first.messages(FIRST_BATCH..), first.messages(SECOND_BATCH..), second.messages(FIRST_BATCH..)];
    let parts = BTreeSet::from_iter(batches.iter().flat_map(|messages| messages[0].chunks(256)));
    assert_eq!(parts.len(), 3 * 1_024);
}

#[test]
fn a_silent_node_is_named_and_one_that_waits_for_it_is_not() {
    // The last message of node 3 reaches only node 1, which then lacks the next one of both peers.
    let mut run = Run::new().in_round(FIRST_BATCH);
    let last = Address { round: FIRST_BATCH, from: 3, to: 1 };
    run.deliver(last, run.sent[&last].clone());
    run.polls(RSA_PATIENCE.silent_polls - 1, |address| address.from != 3);
    assert_eq!(run.reports, [].into());
    assert!(run.sent.contains_key(&Address { round: FIRST_BATCH + 1, from: 1, to: 2 }));
    run.polls(2 * REPEAT_POLLS, |address| address.from != 3);
    let named = (FaultKind::Unresponsive, nodes(&[3]));
    assert_eq!(run.reports, [(1, named.clone()), (2, named)].into());
}

#[test]
fn a_node_that_only_repeats_old_messages_is_named_later() {
    let mut run = Run::new().in_round(REVEAL);
    let arrives = |address: &Address| address.from != 3 || address.round < REVEAL;
    let old = |to| Address { round: 0, from: 3, to };
    for poll in 1..=RSA_PATIENCE.stalled_polls {
        assert_eq!(run.reports, [].into(), "poll {poll}");
        [1, 2].into_iter().for_each(|to| run.deliver(old(to), Vec::new()));
        run.polls(1, arrives);
    }
    let named = (FaultKind::Unresponsive, nodes(&[3]));
    assert_eq!(run.reports, [(1, named.clone()), (2, named)].into());
}

#[test]
fn a_node_that_stood_still_blames_nobody_for_that_time() {
    let mut run = Run::new().in_round(REVEAL);
    run.now_ms += 3_600_000;
    run.polls(FIRST_REPEAT_POLLS + 1, |_| true);
    assert_eq!(run.reports, [].into());
    assert_eq!(run.messages(FIRST_BATCH..).len(), 6);
}

#[test]
fn the_first_message_of_a_round_counts_and_a_bad_one_names_its_sender() {
    let address = Address { round: REVEAL, from: 3, to: 1 };
    let for_another = Run::new().in_round(REVEAL).sent[&Address { to: 2, ..address }].clone();
    for payload in [Vec::new(), vec![0; 64], for_another] {
        let mut run = Run::new().in_round(REVEAL);
        run.deliver(address, payload);
        run.polls(REPEAT_POLLS, |_| true);
        assert_eq!(run.reports, [(1, (FaultKind::BadMessage, nodes(&[3])))].into());
    }
}

#[test]
fn messages_of_strangers_and_of_distant_rounds_are_dropped() {
    let mut run = Run::new().in_round(0);
    for (round, from) in [(0, 1), (0, 4), (2, 3), (u32::MAX, 3)] {
        run.deliver(Address { round, from, to: 1 }, vec![0; 32]);
    }
    run.polls(FIRST_REPEAT_POLLS + FIRST_BATCH, |_| true);
    assert_eq!(run.reports, [].into());
    assert_eq!(run.messages(FIRST_BATCH..).len(), 6);
}

#[test]
fn no_message_has_a_contribution_in_the_clear() {
    let run = Run::new().in_round(FIRST_BATCH);
    // Node 1 draws its four contributions first. The commitment to the first, of group 1, shows that.
    let mut drawn = [[0; 32]; 4];
    entropy(1).fill_bytes(drawn.as_flattened_mut());
    let is_sent = |bytes: &[u8; 32]| run.messages(..=REVEAL).iter().any(|sent| sent.windows(32).any(|at| at == bytes));
    let session = hash32("symbolon/rsa-generation/session/v1", &[run.ceremony.digest().as_bytes(), &[0, 0, 8, 0]]);
    assert!(is_sent(&hash32("symbolon/replicated/commitment/v1", &[&*session, &[0, 1], &[0], &drawn[0]])));
    assert!(!drawn.iter().any(is_sent));
}

#[test]
fn a_node_that_computes_for_long_is_not_named_while_it_shows_signs_of_life() {
    let mut run = Run::new().in_round(REVEAL);
    let arrives = |address: &Address| address.from != 3;
    for _ in 0..4 {
        run.polls(RSA_PATIENCE.silent_polls / 2, arrives);
        for effect in run.nodes[&3].1.signs_of_life() {
            let Effect::Send { to, call } = effect else { unreachable!() };
            let Ok(PeerCall::GenerationRound(message)) = decode(call.expose()) else { unreachable!() };
            run.handle(to.get(), Input::Message(Message::round(node(3), message).unwrap()));
        }
    }
    assert_eq!(run.reports, [].into());
}
