//! Sessions of one round: lots, packages that name their nonces, and what follows when those are gone.

use super::*;
use crate::api::peer::WorkCall;
use crate::format::v1::signing::{DrawnPackage, DrawnPair};
use crate::holder::evidence::SignedPackage;
use crate::schemes::sign::holder::Met;
use crate::schemes::sign::lot::{ANY_KEY, BatchParties, Drawn, Lot, Making};
use crate::schemes::sign::stock::{Demand, Stock};

fn demand(pairs: usize, now_ms: u64) -> Demand {
    Demand { pairs, since_ms: 0, now_ms }
}

impl World {
    pub(super) fn lot(&mut self, node: u16, pairs: usize) -> Lot {
        let Node { holder, share, identity } = self.nodes.get_mut(&id(node)).unwrap();
        let mut making = holder.begin_lot((id(1), id(node)), pairs, NOW).unwrap();
        while making.go_on((share.group().backend(), identity), 2, &mut self.rng).unwrap() {}
        let lot = making.lot(ANY_KEY, identity, &CLUSTER);
        holder.keep_lot(making, NOW);
        lot
    }

    /// Commitments of these nodes, one pair for each message.
    pub(super) fn drawn(&mut self, nodes: &[u16]) -> Vec<Drawn> {
        let mut stock = Stock::default();
        let holders = nodes.iter().copied().map(id).collect::<Vec<_>>();
        let count = self.messages.len();
        assert!(stock.draw(&holders, nodes.len(), demand(count, NOW)).1.is_empty(), "who asks once gets no lots");
        let (none, refills) = stock.draw(&holders, nodes.len(), demand(count, NOW));
        assert!(none.is_none() && refills.len() == nodes.len(), "an empty stock is refilled");
        for (node, pairs) in refills {
            let lot = self.lot(node.get(), pairs);
            lot.check(node, id(1), &CLUSTER, &self.members[&node]).unwrap();
            stock.put(&lot, lot.decode(&lot.pairs).unwrap(), NOW);
        }
        stock.draw(&holders, nodes.len(), demand(count, NOW)).0.unwrap()
    }

    pub(super) fn at_once(&mut self, node: u16, one: &OneRound, now_ms: u64) -> Result<Shares, SignRefusal> {
        let permit = self.permit();
        let Node { holder, share, identity } = self.nodes.get_mut(&id(node)).unwrap();
        let context = Context { now_ms, coordinator: id(1), permit: &permit, share: &*share, identity: &*identity };
        let own = match holder.meet(&context, one, &self.verified)? {
            Met::Answered(shares) => return Ok(shares),
            Met::Open(own) => own,
        };
        let signers = Arc::new(Holder::check_one(&context, one, &self.verified, own)?);
        let shares = holder.take_one(&context, &signers, &self.verified)?.sign(&*share, Some(&*identity))?;
        holder.keep(id(1), &shares);
        Ok(shares)
    }

    fn plan_with(&mut self, drawn: &[u16], preference: &[u16]) -> Plan {
        Plan { drawn: Some(self.drawn(drawn)), ..self.plan(1, preference, &[]) }
    }
}

/// The package of a request that begins with one round.
fn package(world: &mut World, nodes: &[u16]) -> OneRound {
    let (_, effects) = Coordinator::new(world.plan_with(nodes, nodes));
    let package = effects.iter().find_map(|effect| match effect {
        Effect::Finish(_, signers) => Some(signers.signers().clone()),
        _ => None,
    });
    let Some(Signers::Drawn(one)) = package else { unreachable!("there are commitments for it") };
    one
}

fn assert_gone(result: Result<Shares, SignRefusal>) {
    let SignRefusal { refusal, alarm, .. } = result.unwrap_err();
    assert_eq!((refusal.code, alarm), (ErrorCode::DeadlineExceeded, false), "{}", refusal.message);
}

#[test]
fn a_request_is_signed_in_one_round() {
    let mut world = World::new(&[b"one", b"two"]);
    let plan = world.plan_with(&[3, 1, 4], &[1, 2, 3, 4, 5]);
    let (coordinator, effects) = Coordinator::new(plan);
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::Ask(..))), "nobody is asked for commitments");
    let ended = world.drive((coordinator, effects), honest);
    world.assert_signed(&ended, &[1, 3, 4]);
    assert_eq!(ended.sessions(), 1);
}

#[test]
fn messages_of_one_round_have_the_sizes_that_are_documented() {
    let mut world = World::new(&[b"one", b"two"]);
    let lot = world.lot(2, 3);
    assert_eq!(encode(&lot).len(), 1 + 144 + 3 * 64);
    assert_eq!(decode::<Lot>(&encode(&lot)), Ok(lot));
    let one = package(&mut world, &[1, 2, 3]);
    assert_eq!(encode(&one.signers[0]).len(), 1 + 30 + 2 * 72);
    assert_eq!(decode::<OneRound>(&encode(&one)), Ok(one));
}

#[test]
fn a_nonce_of_a_lot_is_named_in_one_package_only() {
    let mut world = World::new(&[b"one"]);
    let first = package(&mut world, &[2, 3, 4]);
    let shares = world.at_once(2, &first, NOW).unwrap();
    assert_eq!(world.at_once(2, &first, NOW + 1), Ok(shares), "the same package gets the same answer");

    // Another package in the same session, and the same nonces in another session or for another request.
    let other = package(&mut world, &[2, 3, 5]);
    let changed = OneRound { round1: Arc::clone(&first.round1), signers: other.signers };
    let refused = world.at_once(2, &changed, NOW).unwrap_err();
    assert!(refused.alarm && refused.refusal.message.contains("nonce reuse"), "{refused}");
    for session in [7, 8] {
        let again = OneRound { round1: world.round1(session), signers: Arc::clone(&first.signers) };
        let refused = world.at_once(2, &again, NOW).unwrap_err();
        assert!(refused.alarm && refused.refusal.message.contains("nonce reuse"), "{refused}");
        world.ask(2);
    }
    let late = OneRound { round1: world.round1(9), signers: Arc::clone(&first.signers) };
    assert_gone(world.at_once(2, &late, NOW + limits::LOT_MS + 1));
}

/// Answers are kept for repeats, many of them, and messages are large.
#[test]
fn an_answer_keeps_no_messages() {
    let mut world = World::new(&[b"one"]);
    let one = package(&mut world, &[2, 3, 4]);
    let round1 = Arc::downgrade(&one.round1);
    world.at_once(2, &one, NOW).unwrap();
    drop(one);
    assert!(round1.upgrade().is_none());
}

#[test]
fn a_package_cannot_use_one_nonce_for_two_messages() {
    let mut world = World::new(&[b"one", b"two"]);
    let one = package(&mut world, &[2, 3, 4]);
    for bend in [|pairs: &mut Vec<DrawnPair>| pairs[1] = pairs[0], |pairs: &mut Vec<DrawnPair>| pairs.reverse()] {
        let mut signers = one.signers.to_vec();
        bend(&mut signers[0].pairs);
        let bent = OneRound { signers: Arc::new(signers), ..one.clone() };
        assert_refused(world.at_once(2, &bent, NOW), "named a nonce twice");
    }
    assert!(world.at_once(2, &one, NOW).is_ok(), "and none of them is lost for it");
}

#[test]
fn packages_that_do_not_fit_are_refused_and_cost_no_nonce() {
    let mut world = World::new(&[b"one"]);
    let one = package(&mut world, &[2, 3, 4]);
    let foreign = package(&mut world, &[2, 3, 4]).signers[0].pairs[0].sent;
    type Bend<'a> = &'a dyn Fn(&mut Vec<crate::format::v1::signing::DrawnSigner>);
    let cases: [(Bend<'_>, &str); 8] = [
        (&|signers| signers[0].pairs[0].sent = foreign, "changed the commitments"),
        (&|signers| signers.truncate(2), "named 2 signers"),
        (&|signers| signers.swap(1, 2), "out of order"),
        (&|signers| signers[2] = signers[1].clone(), "out of order"),
        (&|signers| signers[2].node = id(9), "as a signer without"),
        (&|signers| signers[2].pairs.clear(), "as a signer without"),
        (&|signers| signers[2].pairs[0].sent.0.hiding = [0xff; 32], "invalid nonce commitment"),
        (&|signers| drop(signers.remove(0)), "not a signer"),
    ];
    for (bend, part) in cases {
        let mut signers = one.signers.to_vec();
        bend(&mut signers);
        assert_refused(world.at_once(2, &OneRound { signers: Arc::new(signers), ..one.clone() }, NOW), part);
    }
    assert!(world.at_once(2, &one, NOW).is_ok());
}

#[test]
fn nonces_of_lots_end() {
    let mut world = World::new(&[b"one"]);
    let one = package(&mut world, &[2, 3, 4]);
    assert_gone(world.at_once(2, &one, NOW + limits::LOT_MS + 1));
    // Also when the clock went back, with a new share, and with the start of their holder.
    assert_gone(world.at_once(3, &one, NOW - limits::LOT_MS - 1));
    world.nodes.get_mut(&id(4)).unwrap().holder.share_stored((KEY, world.core.version, world.core.epoch));
    assert_gone(world.at_once(4, &one, NOW));

    let mut world = World::new(&[b"one"]);
    let one = package(&mut world, &[2, 3, 4]);
    world.at_once(2, &one, NOW + limits::LOT_MS).unwrap();

    let mut world = World::new(&[b"one"]);
    let one = package(&mut world, &[2, 3, 4]);
    world.nodes.get_mut(&id(2)).unwrap().holder = Holder::new(BootId { counter: 2, random: [8; 16] });
    // The new batch has a nonce under the number that the package names, so only the boot id tells them apart.
    assert_eq!((world.lot(2, 8).first_sequence, one.signers[0].pairs[0].sequence), (0, 0));
    assert_gone(world.at_once(2, &one, NOW));
}

#[test]
fn changed_shares_bar_older_nonces_from_those_shares_only() {
    let mut world = World::new(&[b"one"]);
    let older = package(&mut world, &[2, 3, 4]);
    let another_key = CertificateCore { key: KeyId::from_bytes([0xee; 32]), ..world.core.clone() };
    world.nodes.get_mut(&id(2)).unwrap().holder.shares_changed(&another_key);
    world.nodes.get_mut(&id(3)).unwrap().holder.shares_changed(&world.core);
    world.at_once(2, &older, NOW).unwrap();
    assert_gone(world.at_once(3, &older, NOW));
    let newer = package(&mut world, &[2, 3, 4]);
    world.at_once(3, &newer, NOW).unwrap();
}

#[test]
fn checked_signers_name_their_key() {
    let mut world = World::new(&[b"one"]);
    let (_, effects) = Coordinator::new(world.plan_with(&[2, 3, 4], &[2, 3, 4]));
    let key = effects.iter().find_map(|effect| match effect {
        Effect::Finish(_, signers) => Some(signers.key()),
        _ => None,
    });
    assert_eq!(key, Some(KEY));
}

#[test]
fn gone_nonces_are_nobodys_fault_and_two_rounds_follow() {
    let mut world = World::of(3, 3, &[b"one"]);
    let plan = world.plan_with(&[1, 2, 3], &[1, 2, 3]);
    let (mut coordinator, effects) = Coordinator::new(plan);
    let session = effects.iter().find_map(|effect| match effect {
        Effect::Finish(_, signers) => Some(signers.session()),
        _ => None,
    });
    let gone = Answer::Refused(Refusal::new(ErrorCode::DeadlineExceeded, "gone"));
    let effects = coordinator.handle(Input::Answer { from: id(2), session: session.unwrap(), answer: gone });
    let ended = world.drive((coordinator, effects), honest);
    // All three are needed: who has lost its nonces is asked for new ones.
    world.assert_signed(&ended, &[1, 2, 3]);
    assert_eq!(ended.sessions(), 2);
}

#[test]
fn a_wrong_share_of_one_round_is_proved_and_the_request_goes_on() {
    let mut world = World::new(&[b"one"]);
    let plan = world.plan_with(&[1, 2, 3], &[1, 2, 3, 4, 5]);
    let request = world.verified.digest();
    let ended = world.drive(Coordinator::new(plan), |node, reply| {
        if let (3, Reply::Second(shares)) = (node.get(), reply) {
            shares.shares[0][0] ^= 1;
            *shares = shares.clone().signed(&identity_of(node), &CLUSTER, &request);
        }
        true
    });
    let Effect::Done { holders, .. } = &ended.last else { unreachable!("{:?}", ended.last) };
    world.assert_signed(&ended, &holders.iter().map(|node| node.get()).collect::<Vec<_>>());
    assert!(!holders.contains(&id(3)) && ended.misbehaved.len() == 1);
    assert_eq!(ended.kind(3), Some(BlameKind::BadShare));
    let (_, blame) = ended.misbehaved[&id(3)].clone();
    let blame = blame.unwrap();
    // Another package under the same signature proves nothing.
    let Evidence::BadShare { package: SignedPackage::Drawn(package), .. } = &blame.evidence else { unreachable!() };
    let mut signers = package.signers.clone();
    signers[0].pairs[0].sequence += 1;
    let bent = SignedPackage::Drawn(DrawnPackage { session: package.session, signers });
    let mut changed = blame.clone();
    let Evidence::BadShare { package, .. } = &mut changed.evidence else { unreachable!() };
    *package = bent;
    assert!(world.proves(&blame) && !world.proves(&changed));
}

/// Who shows a holder false commitments of others gets a share that fits to them: nothing to blame it for.
#[test]
fn a_lying_coordinator_cannot_frame_a_holder() {
    let mut world = World::new(&[b"one"]);
    let one = package(&mut world, &[2, 3, 4]);
    let mut signers = one.signers.to_vec();
    signers[1].pairs = package(&mut world, &[2, 3, 4]).signers[1].pairs.clone();
    let bent = OneRound { signers: Arc::new(signers), ..one.clone() };
    let shares = world.at_once(2, &bent, NOW).unwrap();
    for said in [&one, &bent] {
        let evidence = Evidence::BadShare {
            request: world.request.clone(),
            at: 0,
            message: world.messages[0].clone(),
            package: SignedPackage::Drawn(said.package()),
            shares: shares.clone(),
        };
        assert!(!world.proves(&Blame { accused: id(2), evidence }));
    }
}

#[test]
fn a_coordinator_gets_so_many_nonces_and_no_more() {
    let mut world = World::new(&[b"one"]);
    let holder = &mut world.nodes.get_mut(&id(2)).unwrap().holder;
    assert_eq!(holder.begin_lot((id(1), id(2)), limits::LOT_PAIRS + 1, NOW).unwrap_err().code, ErrorCode::Overloaded);
    // Those that are only begun count: else they could all be begun at once.
    holder.begin_lot((id(1), id(2)), limits::LOT_PAIRS, NOW).unwrap();
    for _ in 1..limits::LOT_PAIRS_OPEN / limits::LOT_PAIRS {
        world.lot(2, limits::LOT_PAIRS);
    }
    let holder = &mut world.nodes.get_mut(&id(2)).unwrap().holder;
    assert_eq!(holder.begin_lot((id(1), id(2)), 1, NOW).unwrap_err().code, ErrorCode::Overloaded);
    assert!(holder.begin_lot((id(3), id(2)), 1, NOW).is_ok(), "others have room of their own");
    assert!(holder.begin_lot((id(1), id(2)), 1, NOW + limits::LOT_MS + 1).is_ok(), "and it comes back");
}

#[test]
fn a_batch_is_signed_for_one_coordinator_and_any_key() {
    let mut world = World::new(&[b"one"]);
    let lot = world.lot(2, 2);
    let check = |world: &World, lot: &Lot, from, to| lot.check(id(from), id(to), &CLUSTER, &world.members[&id(from)]);
    assert_eq!(check(&world, &lot, 2, 1), Ok(()));
    assert!(check(&world, &lot, 3, 1).is_err() && check(&world, &lot, 2, 3).is_err());
    assert!(check(&world, &Lot { first_sequence: 1, ..lot.clone() }, 2, 1).is_err());
    assert!(check(&world, &Lot { first_sequence: u64::MAX, ..lot.clone() }, 2, 1).is_err());
    let pairs = vec![lot.pairs[0], SentPair(CommitmentPair { hiding: [0xff; 32], ..lot.pairs[1].0 })];
    assert!(lot.decode(&pairs[..1]).is_ok() && lot.decode(&pairs).is_err());
    let Node { holder, identity, .. } = world.nodes.get_mut(&id(2)).unwrap();
    let label = (world.core.key, world.core.version, world.core.epoch);
    let for_one_key = holder.begin_lot((id(1), id(2)), 0, NOW).unwrap().lot(label, identity, &CLUSTER);
    assert!(check(&world, &for_one_key, 2, 1).is_err());
}

#[test]
fn a_signed_batch_is_refused_if_it_is_too_large_or_its_numbers_overflow() {
    let mut world = World::new(&[b"one"]);
    let Node { share, identity, .. } = &world.nodes[&id(2)];
    let parties = BatchParties { coordinator: id(1), holder: id(2) };
    for (first, count, is_valid) in
        [(0, limits::LOT_PAIRS, true), (0, limits::LOT_PAIRS + 1, false), (u64::MAX, 1, false)]
    {
        let mut making = Making::new(parties, BootId { counter: 1, random: [8; 16] }, first, count);
        making.go_on((share.group().backend(), identity), count, &mut world.rng).unwrap();
        assert_eq!(making.commitments().len(), count);
        let lot = making.lot(ANY_KEY, identity, &CLUSTER);
        assert_eq!(lot.check(id(2), id(1), &CLUSTER, &identity.public()).is_ok(), is_valid, "{count} from {first}");
    }
}

#[test]
fn batched_nonces_count_as_open() {
    let mut world = World::new(&[b"one"]);
    world.lot(2, 3);
    assert_eq!(world.nodes[&id(2)].holder.pool().open_pairs(), 3);
}

#[test]
fn a_nonce_signs_only_with_shares_that_are_older() {
    let mut world = World::new(&[b"one"]);
    let [own, other] = [world.core.epoch, Epoch::new(99).unwrap()].map(|epoch| (KEY, world.core.version, epoch));
    let before = package(&mut world, &[2, 3, 4]);
    world.nodes.get_mut(&id(2)).unwrap().holder.share_stored(other);
    // The second call drops the floors that are no longer needed.
    [own, other].into_iter().for_each(|share| world.nodes.get_mut(&id(3)).unwrap().holder.share_stored(share));
    assert!(world.at_once(2, &before, NOW).is_ok(), "the old share signs on while the next one is staged");
    assert_gone(world.at_once(3, &before, NOW));
    let after = package(&mut world, &[2, 3, 4]);
    assert!(world.at_once(3, &after, NOW).is_ok());
}

#[test]
fn a_generator_that_repeats_itself_yields_no_batched_nonce_twice() {
    let mut world = World::new(&[b"one"]);
    let rng = world.rng.clone();
    let first_nonces = |world: &mut World, node| {
        world.rng = rng.clone();
        world.lot(node, 2).pairs
    };
    let first = first_nonces(&mut world, 2);
    assert_ne!(first, first_nonces(&mut world, 2), "later numbers");
    assert_ne!(first, first_nonces(&mut world, 3), "another identity");
    let restart = |world: &mut World, counter| {
        world.nodes.get_mut(&id(2)).unwrap().holder = Holder::new(BootId { counter, random: [8; 16] });
        first_nonces(world, 2)
    };
    assert_ne!(first, restart(&mut world, 2), "another boot");
    assert_eq!(first, restart(&mut world, 1), "nothing else goes into the nonces");
}

#[test]
fn a_new_share_gets_new_commitments_and_leaves_the_others_to_other_keys() {
    let mut world = World::new(&[b"one"]);
    let mut stock = Stock::default();
    let mut draw = |since_ms, now_ms| {
        let (drawn, refills) = stock.draw(&[id(2)], 1, Demand { pairs: 1, since_ms, now_ms });
        for (node, pairs) in refills {
            let lot = world.lot(node.get(), pairs);
            stock.put(&lot, lot.decode(&lot.pairs).unwrap(), now_ms);
        }
        drawn.map(|drawn| drawn[0].signer.pairs[0].sequence)
    };
    assert_eq!([draw(0, NOW), draw(0, NOW), draw(0, NOW)], [None, None, Some(0)]);
    assert_eq!([draw(NOW + 1, NOW + 2), draw(NOW + 1, NOW + 2), draw(0, NOW + 2)], [None, Some(8), Some(1)]);
}

#[test]
fn a_stock_gives_each_pair_once_and_follows_demand() {
    let mut world = World::new(&[b"one"]);
    let holders = [id(2), id(3)];
    let mut stock = Stock::default();
    let mut seen = std::collections::BTreeSet::new();
    let mut sizes = Vec::new();
    let mut now = NOW;
    for _ in 0..200 {
        let (drawn, refills) = stock.draw(&holders, 1, demand(1, now));
        for Drawn { signer, .. } in drawn.into_iter().flatten() {
            assert!(seen.insert((signer.node, signer.pairs[0].sequence)), "a pair was drawn twice");
        }
        for (node, pairs) in refills {
            sizes.push(pairs);
            let lot = world.lot(node.get(), pairs);
            stock.put(&lot, lot.decode(&lot.pairs).unwrap(), now);
        }
        now += 1;
    }
    assert!(seen.len() > 190 && sizes.first() == Some(&8), "{} drawn, lots of {sizes:?}", seen.len());
    assert!(sizes.last() > sizes.first() && sizes.iter().all(|size| *size <= limits::LOT_PAIRS), "{sizes:?}");
    // What grew old is not drawn, and less is asked for.
    let (drawn, refills) = stock.draw(&holders, 1, demand(1, now + limits::LOT_MS));
    assert!(drawn.is_none() && refills.iter().all(|(_, pairs)| pairs < sizes.last().unwrap()), "{refills:?}");
}

/// Far away, or on a busy node, more than a lot is used up while one is on its way.
#[test]
fn a_stock_lasts_for_as_long_as_lots_take_and_is_gone_with_the_demand() {
    const PAIRS: usize = 48;
    let mut world = World::new(&[b"one"]);
    let mut stock = Stock::default();
    let mut coming = Vec::new();
    let mut missed = Vec::new();
    for turn in 0..60 {
        let (drawn, refills) = stock.draw(&[id(2)], 1, demand(PAIRS, NOW + turn));
        missed.extend(drawn.is_none().then_some(turn));
        assert!(drawn.iter().flatten().all(|drawn| drawn.signer.pairs.is_sorted_by_key(|pair| pair.sequence)));
        coming.extend(refills.into_iter().map(|(node, pairs)| world.lot(node.get(), pairs)));
        // They come now and then, and the last one first.
        while let Some(lot) = coming.pop_if(|_| turn % 10 == 0) {
            stock.put(&lot, lot.decode(&lot.pairs).unwrap(), NOW + turn);
        }
    }
    assert!(missed.iter().all(|turn| *turn <= 20), "nothing was in stock at {missed:?}");
    stock.expire(NOW + limits::LOT_MS);
    assert!(stock.pairs() > 0);
    stock.expire(NOW + 60 + limits::LOT_MS);
    assert_eq!(stock.pairs(), 0);
}

#[test]
fn rounds_and_batches_are_told_from_other_calls_by_their_encoding() {
    use crate::api::peer::PeerCall;
    let one = package(&mut World::new(&[b"one"]), &[2, 3, 4]);
    let round2 = Arc::new(Round2 { session: session(1), signers: Vec::new() });
    let round1 = WorkCall::SignRound1(Arc::clone(&one.round1));
    for call in [round1, WorkCall::SignRound2(round2), WorkCall::SignOneRound(one), Lot::call(1)] {
        assert!(PeerCall::is_holder_call(&encode(&call)), "{call:?}");
    }
    for call in [PeerCall::Tick, PeerCall::Work(WorkCall::Status), PeerCall::Work(WorkCall::Records(8, 9))] {
        assert!(!PeerCall::is_holder_call(&encode(&call)), "{call:?}");
    }
}

#[test]
fn a_refused_batch_is_asked_for_again() {
    use crate::schemes::sign::stock::{Demand, Stock};
    let mut stock = Stock::default();
    let asks =
        |stock: &mut Stock| !stock.draw(&[id(1)], 1, Demand { pairs: 1, since_ms: NOW, now_ms: NOW }).1.is_empty();
    assert_eq!([(); 3].map(|()| asks(&mut stock)), [false, true, false]);
    stock.refused(id(1));
    assert!(asks(&mut stock));
}
