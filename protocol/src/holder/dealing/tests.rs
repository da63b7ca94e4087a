//! The driver and the reconciler under a minimal host. Simulation level A tests them under faults.

use std::collections::{BTreeMap, VecDeque};

use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use super::G;
use crate::api::peer::WorkCall;
use crate::base::id::{ClusterId, Digest, Name, OperationId, Threshold};
use crate::base::limits;
use crate::base::table::{Overlay, write_to};
use crate::base::wire::{decode, encode};
use crate::command::entry::{Payload, Witness};
use crate::crypto::group::testing::{generation, identity, key_of, nodes, release};
use crate::format::schema::{private, replicated};
use crate::format::v1::genesis::{Member, MemberRole};
use crate::holder::dealing::attempt::own_votes;
use crate::holder::dealing::message::EARLY_PER_PEER;
use crate::holder::dealing::testing::Node;
use crate::holder::dealing::*;
use crate::model::lifecycle::KeyState;
use crate::model::purpose::KeyPurpose;
use crate::schemes::evaluate::tests::Cluster;
use crate::sharing::generate::{Base, Ceremony, FaultKind};
use crate::sharing::redistribute::{Dealings, SubshareMessage};
use crate::state::records::{
    self, AttemptRecord, DestructionRecord, Moved, OperationRecord, ReadyRecord, Trigger, VersionRecord,
};
use crate::testing::{self, node};

fn cluster() -> BTreeMap<NodeId, Node> {
    let member = |node| {
        let name = Name::new("node").unwrap();
        let key = identity(node).public();
        let text = String::new;
        Member { name, key, peer_address: text(), client_address: text(), zone: text(), role: MemberRole::Voter }
    };
    let all = nodes(&[1, 2, 3, 4]);
    let state: BTreeMap<_, _> = all.iter().map(|node| (replicated::member(*node), encode(&member(*node)))).collect();
    let node = |me| (me, Node { me, identity: identity(me), state: state.clone(), private: BTreeMap::new() });
    all.into_iter().map(node).collect()
}

fn operation(roster: &[u16], threshold: usize, base: Option<&CertificateCore>) -> OperationRecord {
    let ceremony = Ceremony {
        epoch: base.map_or(Epoch::FIRST, |base| base.epoch.next().unwrap()),
        base: base.map(|base| Base { core: base.digest(), dealers: base.holders.clone() }),
        ..generation::<G>(nodes(roster), threshold)
    };
    let moved = base.map(|base| Moved { base: base.clone(), dealings: Dealings::default() });
    let trigger = Trigger::Generate;
    let spares = Vec::new();
    let ready = BTreeMap::new();
    OperationRecord { trigger, ceremony, spares, attempt: 1, begun_ms: 0, deadline_ms: 0, ready, moved }
}

/// Runs an attempt until every holder has voted READY. Node `crashing` restarts as its first READY leaves, and that vote is lost.
fn run(cluster: &mut BTreeMap<NodeId, Node>, mut record: OperationRecord, crashing: u16) -> CertificateCore {
    let ceremony = record.ceremony.clone();
    let mut rng = ChaCha20Rng::seed_from_u64(1);
    let join = |node| Attempt::join(ceremony.clone(), node);
    let mut attempts: BTreeMap<_, _> = cluster.keys().filter_map(|node| Some((*node, join(*node)?))).collect();
    let mut crashed = false;
    let mut resumed = Vec::new();
    for now_ms in (0..3_000).step_by(100) {
        let due = attempts.iter().filter(|(_, attempt)| attempt.next_tick_ms() <= Some(now_ms));
        let mut inputs: VecDeque<_> = due.map(|(node, _)| (*node, Input::Tick)).collect();
        while let Some((me, input)) = inputs.pop_front() {
            let node = cluster.get_mut(&me).unwrap();
            node.state.insert(replicated::operation(&ceremony.operation), encode(&record));
            let (writes, effects) =
                release(attempts.get_mut(&me).unwrap().handle(input, node, now_ms, &mut rng).unwrap());
            write_to(&mut node.private, writes.into_iter().map(|write| (write.key, write.value)).collect());
            for effect in effects {
                match effect {
                    Effect::Send { to, call } => {
                        let message = match decode(call.expose()).unwrap() {
                            WorkCall::Generate(message) => Message::generate(me, message),
                            WorkCall::Subshare(message) => Message::subshare(me, message),
                            _ => None,
                        };
                        inputs.push_back((to, Input::Message(message.unwrap())));
                    }
                    Effect::Stage { core, secret } => {
                        node.private.insert(ShareId::of(&core).record_key(), secret.expose().to_vec());
                        inputs.push_front((me, Input::Staged(secret)));
                    }
                    Effect::Deal(vote) => {
                        let Moved { base, dealings } = record.moved.as_mut().unwrap();
                        dealings.take(&ceremony, base, &vote, key_of).unwrap();
                    }
                    Effect::Vote(_) if me.get() == crashing && !crashed => {
                        crashed = attempts.insert(me, join(me).unwrap()).is_some();
                    }
                    Effect::Vote(vote) => {
                        vote.verify(&ceremony, key_of).unwrap();
                        if let Vote::Ready { core, ready, .. } = vote {
                            record.ready.insert(me, ReadyRecord { core, ready });
                        }
                    }
                    Effect::Report(_, Event::Resumed) => resumed.push(me),
                    other => {
                        assert!(matches!(other, Effect::Report(_, Event::Started(_) | Event::Ignored(_))), "{other:?}")
                    }
                }
            }
        }
    }
    assert_eq!(resumed, nodes(&[crashing]));
    let core = &record.ready[&ceremony.holders[0]].core;
    assert!(ceremony.holders.iter().all(|holder| record.ready[holder].core == *core));
    core.clone()
}

#[test]
fn a_key_is_generated_and_reshared_across_restarts() {
    let mut cluster = cluster();
    let first = run(&mut cluster, operation(&[1, 2, 3], 2, None), 2);
    let second = run(&mut cluster, operation(&[2, 3, 4], 3, Some(&first)), 3);
    assert_eq!(second.public_key, first.public_key);

    // A node that finishes staging only after the operation has left the log erases the share, and does not vote.
    let node = cluster.values_mut().last().unwrap();
    let ceremony = operation(&[2, 3, 4], 3, Some(&first)).ceremony;
    node.state.remove(&replicated::operation(&ceremony.operation));
    let mut late = Attempt::join(ceremony, node.me).unwrap();
    let staged = Input::Staged(node.share(&second).unwrap());
    assert!(late.is_expensive(&staged) && late.is_expensive(&Input::Tick));
    let (_, effects) = release(late.handle(staged, node, 0, &mut ChaCha20Rng::seed_from_u64(2)).unwrap());
    assert!(matches!(effects[..], [Effect::Erase(share)] if share == ShareId::of(&second)));
    assert_eq!(late.next_tick_ms(), None);

    // Nothing else erases it, and the reconciler decides about the share of a key generation.
    let resharing = operation(&[2, 3, 4], 3, Some(&first)).ceremony;
    let generation = operation(&[2, 3, 4], 3, None).ceremony;
    node.state.remove(&replicated::operation(&generation.operation));
    for (ceremony, input) in [(resharing, Input::Tick), (generation, Input::Staged(node.share(&second).unwrap()))] {
        let step = Attempt::join(ceremony, node.me).unwrap().handle(input, node, 0, &mut ChaCha20Rng::seed_from_u64(2));
        assert!(release(step.unwrap()).1.is_empty());
    }
}

/// Node 1 at the start of a key generation in which its peers stay silent.
fn alone() -> (Node, Ceremony) {
    let record = operation(&[1, 2, 3], 2, None);
    let mut node = cluster().into_values().next().unwrap();
    node.state.insert(replicated::operation(&record.ceremony.operation), encode(&record));
    (node, record.ceremony)
}

fn tick(attempt: &mut Attempt, node: &mut Node, now_ms: u64) -> Vec<Effect> {
    let step = attempt.handle(Input::Tick, node, now_ms, &mut ChaCha20Rng::seed_from_u64(1));
    let (writes, effects) = release(step.unwrap());
    write_to(&mut node.private, writes.into_iter().map(|write| (write.key, write.value)).collect());
    effects
}

#[test]
fn silent_peers_are_asked_again_with_longer_pauses_and_then_reported() {
    let (mut node, ceremony) = alone();
    let mut attempt = Attempt::join(ceremony, node.me).unwrap();
    let mut sent_ms = Vec::new();
    let mut reports = Vec::new();
    for _ in 0..100 {
        let Some(now_ms) = attempt.next_tick_ms().filter(|now_ms| *now_ms < 4_400) else { break };
        for effect in tick(&mut attempt, &mut node, now_ms) {
            match effect {
                Effect::Send { to, .. } if to.get() == 2 => sent_ms.push(now_ms),
                Effect::Vote(Vote::Fault { report, .. }) => reports.push((now_ms, report.culprits)),
                _ => {}
            }
        }
    }
    assert_eq!(sent_ms, [0, 300, 900, 2_100, 3_300]);
    assert_eq!(reports, [(4_200, nodes(&[2, 3]))]);
}

#[test]
fn a_message_of_the_other_protocol_changes_nothing() {
    let (mut node, ceremony) = alone();
    let peer = ceremony.holders[1];
    let secret = ShareSecret::new(&[3; 32]);
    let digest = ceremony.digest();
    let subshare = SubshareMessage::sign(&ceremony.cluster, digest, peer, node.me, digest, &secret, &identity(peer));
    let mut attempt = Attempt::join(ceremony, node.me).unwrap();
    tick(&mut attempt, &mut node, 0);
    let input = Input::Message(Message::subshare(peer, subshare).unwrap());
    assert!(!attempt.is_expensive(&input), "a peer's messages hold up no other attempt");
    let (writes, effects) = release(attempt.handle(input, &node, 0, &mut ChaCha20Rng::seed_from_u64(2)).unwrap());
    assert!(writes.is_empty() && effects.is_empty());
    assert_eq!(attempt.progress().map(|(_, awaited)| Vec::from_iter(awaited)), Some(nodes(&[2, 3])));
}

#[test]
fn a_node_that_restarts_before_it_has_a_share_reports_that_and_deals_no_second_polynomial() {
    let (mut node, ceremony) = alone();
    let [_, effects] = [(); 2].map(|()| tick(&mut Attempt::join(ceremony.clone(), node.me).unwrap(), &mut node, 0));
    let [Effect::Vote(Vote::Fault { report, .. }), Effect::Report(_, Event::Restarted)] = &effects[..] else {
        unreachable!("{effects:?}")
    };
    assert_eq!(report.kind, FaultKind::Restarted);
}

#[test]
fn an_activated_vote_bars_any_generation_of_its_version_and_a_resharing_up_to_its_epoch() {
    let (mut node, first) = alone();
    let generation = Ceremony { epoch: Epoch::new(2).unwrap(), ..first };
    let base = Some(Base { core: Digest::from_bytes([0; 32]), dealers: nodes(&[1, 2]) });
    let resharing = Ceremony { base, ..generation.clone() };
    for (version, epoch, barred) in [(1, 1, [true, false]), (1, 2, [true; 2]), (1, 3, [true; 2]), (2, 2, [false; 2])] {
        let row =
            private::activated_vote(&generation.key, KeyVersion::new(version).unwrap(), Epoch::new(epoch).unwrap());
        node.private = [(row, Vec::new())].into();
        assert_eq!([&generation, &resharing].map(|ceremony| own_votes(&node, ceremony).unwrap().activated), barred);
    }
}

#[test]
fn early_messages_are_bounded_per_peer_and_expire() {
    let peers = nodes(&[1, 2]);
    let attempt = Digest::from_bytes([0; 32]);
    let subshare = |from| {
        let cluster = ClusterId::from_bytes([1; 32]);
        let secret = ShareSecret::new(&[3; 32]);
        SubshareMessage::sign(&cluster, attempt, from, from, attempt, &secret, &identity(from))
    };
    assert!(Message::subshare(peers[0], subshare(peers[1])).is_none());
    for (now_ms, kept) in [(0, 1 + EARLY_PER_PEER), (limits::REDISTRIBUTE_ATTEMPT_MS + 1, 0)] {
        let mut early = EarlyMessages::default();
        for from in [peers[0]].into_iter().chain([peers[1]; 2 * EARLY_PER_PEER]) {
            early.push(Message::subshare(from, subshare(from)).unwrap(), 0);
        }
        early.expire(now_ms);
        assert_eq!(early.take(attempt).len(), kept);
    }
}

/// A node with a share of a cluster's key.
fn holder(cluster: &Cluster, number: u16, share: ShareId) -> Node {
    let private = [(share.record_key(), vec![1; 32])].into();
    Node { me: node(number), identity: testing::identity(number), state: cluster.world.tables.clone(), private }
}

/// A cluster that has just activated a key, and its share.
fn activated() -> (Cluster, ShareId) {
    let mut cluster = Cluster::new();
    let key = cluster.create("key", KeyPurpose::Derive);
    (cluster, ShareId { key, version: KeyVersion::FIRST, epoch: Epoch::FIRST })
}

fn owed_witness(node: &Node, share: ShareId) -> Option<Witness> {
    let (writes, effects) = release(reconcile::witness(node, share.key, share.version).unwrap());
    let Some(Effect::Propose(Payload::Witness(witness))) = effects.into_iter().next() else { return None };
    assert_eq!(writes.len(), usize::from(witness.activated.is_some()), "a vote is recorded before it leaves");
    Some(witness)
}

#[test]
fn a_node_votes_activated_once_and_only_with_its_share() {
    let (mut cluster, share) = activated();
    let without_share = Node { private: BTreeMap::new(), ..holder(&cluster, 1, share) };
    assert!(matches!(owed_witness(&without_share, share), Some(Witness { activated: None, head: Some(_), .. })));
    let witness = owed_witness(&holder(&cluster, 1, share), share).unwrap();
    assert!(witness.activated.is_some() && witness.head.is_some());
    cluster.order(Payload::Witness(witness)).unwrap();
    assert!(owed_witness(&holder(&cluster, 1, share), share).is_none());
}

type Change<'a> = &'a dyn Fn(&mut VersionRecord);

/// Whether node 1 takes its share for an orphan, after a change to the version's record.
fn is_orphan(cluster: &Cluster, share: ShareId, now_ms: u64, change: Change<'_>) -> bool {
    let row = replicated::version(&share.key, share.version);
    let mut node = holder(cluster, 1, share);
    let mut record = decode(&node.state[&row]).unwrap();
    change(&mut record);
    node.state.insert(row, encode(&record));
    reconcile::orphans(&node, now_ms, &mut Vec::new(), 10).unwrap() == [share]
}

#[test]
fn a_share_that_outlived_its_erasure_is_an_orphan() {
    let (mut cluster, first) = activated();
    for number in [1, 2, 3] {
        cluster.order(Payload::Witness(owed_witness(&holder(&cluster, number, first), first).unwrap())).unwrap();
    }
    let [current, later] = [2, 3].map(|epoch| ShareId { epoch: Epoch::new(epoch).unwrap(), ..first });
    let proved = |record: &mut VersionRecord| record.shares[0].erased = [node(1)].into();
    let second_epoch = |record: &mut VersionRecord| record.certificate.as_mut().unwrap().core.epoch = current.epoch;
    let reshared = |record: &mut VersionRecord| {
        let core = &mut record.certificate.as_mut().unwrap().core;
        core.previous = Some(core.digest());
        core.epoch = current.epoch;
    };
    let not_final = |record: &mut VersionRecord| record.certificate.as_mut().unwrap().activated.clear();
    let no_majority = |record: &mut VersionRecord| record.retiring = record.certificate.clone();
    let is_orphan_at = |now_ms, share, changes: &[Change<'_>]| {
        is_orphan(&cluster, share, now_ms, &|record| changes.iter().for_each(|change| change(record)))
    };
    assert!(is_orphan_at(0, first, &[&reshared, &proved]));
    assert!(!is_orphan_at(0, first, &[&reshared]), "the due erasure takes it");
    assert!(!is_orphan_at(0, first, &[&reshared, &proved, &not_final]));
    assert!(!is_orphan_at(0, first, &[&reshared, &proved, &no_majority]));
    assert!(!is_orphan_at(0, first, &[&second_epoch, &proved]), "another history may have generated it");
    assert!(!is_orphan_at(0, current, &[&reshared, &proved]));
    assert!(!is_orphan_at(0, later, &[&reshared, &proved]), "its attempt may still commit");

    let state_ms = records::cluster(&cluster.world.tables).unwrap().time_ms;
    let deleted = |at_ms| {
        move |record: &mut VersionRecord| {
            record.state = KeyState::Destroying;
            record.destruction = Some(DestructionRecord { at_ms, before: KeyState::Active });
        }
    };
    assert!(is_orphan_at(state_ms, later, &[&deleted(state_ms), &proved]));
    assert!(!is_orphan_at(state_ms, later, &[&deleted(state_ms)]), "the due erasure takes it");
    assert!(!is_orphan_at(state_ms - 1, later, &[&deleted(state_ms), &proved]), "pending by this node's clock");
    assert!(!is_orphan_at(state_ms + 1, later, &[&deleted(state_ms + 1), &proved]), "pending by state time");
    let destroyed = |record: &mut VersionRecord| record.state = KeyState::Destroyed;
    assert!(is_orphan_at(state_ms, later, &[&deleted(state_ms + 1), &destroyed, &proved]));
    assert!(!is_orphan_at(state_ms, first, &[&deleted(state_ms + 1), &destroyed]), "it waits for this node's clock");
}

#[test]
fn a_staged_share_is_an_orphan_if_its_generation_failed_and_a_majority_signed_another() {
    let (mut cluster, active) = activated();
    let staged = ShareId { epoch: Epoch::new(7).unwrap(), ..active };
    let ended = |trigger, epoch, fault| {
        move |record: &mut VersionRecord| {
            record.attempts = vec![AttemptRecord { trigger, epoch, fault, ..record.attempts[0].clone() }];
        }
    };
    let fault = Some(FaultKind::Unresponsive);
    for number in [1, 2] {
        assert!(!is_orphan(&cluster, staged, 0, &ended(Trigger::Generate, staged.epoch, fault)), "no majority yet");
        cluster.order(Payload::Witness(owed_witness(&holder(&cluster, number, active), active).unwrap())).unwrap();
    }
    assert!(is_orphan(&cluster, staged, 0, &ended(Trigger::Generate, staged.epoch, fault)));
    assert!(!is_orphan(&cluster, staged, 0, &ended(Trigger::Generate, staged.epoch, None)));
    assert!(!is_orphan(&cluster, staged, 0, &ended(Trigger::Refresh, staged.epoch, fault)));
    assert!(!is_orphan(&cluster, staged, 0, &ended(Trigger::Generate, active.epoch, fault)));
    assert!(!is_orphan(&cluster, active, 0, &ended(Trigger::Generate, active.epoch, fault)));

    let due_ms = 1_000 + 24 * 3_600_000;
    let failed = |record: &mut VersionRecord| record.state = KeyState::Failed;
    assert_eq!([due_ms - 1, due_ms].map(|now_ms| is_orphan(&cluster, staged, now_ms, &failed)), [false, true]);
    assert!(!is_orphan(&cluster, staged, due_ms, &|_| ()));
}

#[test]
fn a_node_asks_for_a_missing_share_at_intervals_until_it_has_it() {
    use reconcile::{Heal, Healing};
    let (cluster, share) = activated();
    let healthy = holder(&cluster, 1, share);
    let [lacking, outsider] = [1, 4].map(|number| Node { private: BTreeMap::new(), ..holder(&cluster, number, share) });
    let mut healing = Healing::default();
    for node in [&healthy, &outsider] {
        healing.suspect(share.key, share.version);
        assert!(healing.poll(node, 0).unwrap().is_none());
    }
    healing.suspect(share.key, share.version);
    let mut asks = |now_ms| matches!(healing.poll(&lacking, now_ms).unwrap(), Some(Heal::Request(need)) if need.epoch == share.epoch);
    assert_eq!([0, 4_999, 5_000].map(&mut asks), [true, false, true]);
    assert!(matches!(healing.poll(&healthy, 10_000).unwrap(), Some(Heal::Withdraw(..))));
    assert!(healing.poll(&lacking, 20_000).unwrap().is_none());
}

#[test]
fn a_voter_signs_a_head_once() {
    let (mut cluster, share) = activated();
    let without_share = Node { private: BTreeMap::new(), ..holder(&cluster, 1, share) };
    cluster.order(Payload::Witness(owed_witness(&without_share, share).unwrap())).unwrap();
    let witness = owed_witness(&holder(&cluster, 1, share), share);
    assert!(matches!(witness, Some(Witness { activated: Some(_), head: None, .. })));
}

#[test]
fn a_loss_is_reported_at_once_but_a_share_is_healed_at_most_once_an_hour() {
    let (cluster, share) = activated();
    let row = replicated::version(&share.key, share.version);
    for (is_known, now_ms, asks) in
        [(false, 0, true), (true, limits::HEAL_MS - 1, false), (true, limits::HEAL_MS, true)]
    {
        let mut node = Node { private: BTreeMap::new(), ..holder(&cluster, 1, share) };
        let mut record: VersionRecord = decode(&node.state[&row]).unwrap();
        record.healed.insert(node.me, 0);
        record.stale.extend(is_known.then_some(node.me));
        node.state.insert(row.clone(), encode(&record));
        let mut healing = reconcile::Healing::default();
        healing.suspect(share.key, share.version);
        assert_eq!(healing.poll(&node, now_ms).unwrap().is_some(), asks, "at {now_ms}");
    }
}

/// Node 1 with the shares of three epochs.
fn with_three_epochs() -> (Node, [ShareId; 3]) {
    let (cluster, first) = activated();
    let shares = [1, 2, 3].map(|epoch| ShareId { epoch: Epoch::new(epoch).unwrap(), ..first });
    let private = shares.iter().map(|share| (share.record_key(), vec![1; 32])).collect();
    (Node { private, ..holder(&cluster, 1, first) }, shares)
}

#[test]
fn only_superseded_shares_are_erased_and_that_is_reported_afterwards() {
    let (mut node, [old, current, _]) = with_three_epochs();
    assert!(reconcile::due_erasures(&node, 0, 9).unwrap().is_empty());
    node.state.insert(replicated::erasure(node.me, &old.key, old.version), encode(&current.epoch));
    let owed = reconcile::due_erasures(&node, 0, 9).unwrap().pop().unwrap();
    let (_, effects) = release(reconcile::erase(&node, owed).unwrap());
    let [Effect::Erase(erased), Effect::Propose(Payload::Erased(report))] = &effects[..] else {
        unreachable!("{effects:?}")
    };
    assert_eq!((*erased, report.below), (old, current.epoch));
}

#[test]
fn the_cursor_of_the_search_for_orphans_advances_and_wraps() {
    let (node, shares) = with_three_epochs();
    let mut cursor = Vec::new();
    let cursors = [(); 3].map(|()| reconcile::orphans(&node, 0, &mut cursor, 2).map(|_| cursor.clone()).unwrap());
    assert_eq!(cursors, [shares[1].record_key(), Vec::new(), shares[1].record_key()]);
}
