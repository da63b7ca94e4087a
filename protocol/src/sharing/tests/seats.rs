//! The PRF keys of a version with seats on their way through generation, resharing, a backup and a restore.

use rand_core::RngCore as _;

use super::*;
use crate::base::party_set::PartySet;
use crate::format::v5::statement::SetSummary;
use crate::model::pieces::Placement;
use crate::model::seats::{Occupants, Seats};
use crate::sharing::escrow::dealing::dealers_needed;
use crate::state::shares::redistributions::min_holders;

type Keys = BTreeSet<[u8; 32]>;

fn first(count: usize) -> Vec<NodeId> {
    (1..).take(count).map(node).collect()
}

fn generate_seated(
    threshold: usize,
    count: usize,
    tolerance: u8,
    cheat: Option<(u16, u16)>,
) -> Result<Sharing, Faults> {
    let ceremony = Ceremony { key: ceremony().key, ..generation::<Ed25519>(first(count), threshold) };
    generate_with(&ceremony, PrfKeys::Seated(Seats::new(count, tolerance).unwrap()), 1.., cheat)
}

impl Sharing {
    fn seated(threshold: usize, count: usize, tolerance: u8) -> Self {
        generate_seated(threshold, count, tolerance, None).unwrap()
    }

    fn seats(&self) -> Seats {
        self.core.pieces().seats().unwrap()
    }

    fn keys_of(&self, node: NodeId) -> Keys {
        self.shares[&node].prf_keys(&self.core, node).unwrap().iter().copied().collect()
    }

    fn all_keys(&self) -> Keys {
        self.shares.keys().flat_map(|node| self.keys_of(*node)).collect()
    }

    fn occupants(&self) -> Occupants {
        self.core.pieces().seated().unwrap().1.clone()
    }

    fn with_occupants(&self, occupants: Occupants) -> Pieces {
        self.core.pieces().placed(|seats| Placement::Seated(seats, occupants))
    }

    /// Deals to `roster`. The `liars` deal their real shares, with false pieces.
    fn deal(
        &self,
        dealers: &[NodeId],
        liars: &[NodeId],
        roster: &[NodeId],
        threshold: Threshold,
        (deal, receive): (Deal, Receive),
    ) -> Result<Self, BadDealers> {
        let keys = roster.iter().map(|number| (*number, opening(*number).public())).collect();
        let recipients = Recipients { context: CONTEXT, keys };
        let mut rng = rng();
        let mut dealing = |dealer: &NodeId| {
            let share = &self.shares[dealer];
            if !liars.contains(dealer) {
                return deal(&self.core, (*dealer, share), (&recipients, threshold), &mut rng);
            }
            let pieces = vec![Zeroizing::new(vec![[9; 32]; share.pieces().len()]); roster.len()];
            Dealing::with_pieces(&self.core, *dealer, share, &recipients, threshold, pieces, &mut rng)
        };
        let dealings = dealers.iter().map(|dealer| (*dealer, dealing(dealer).unwrap())).collect();
        let resharing = Resharing { base: self.core.clone(), dealings };
        let target = Target {
            context: CONTEXT,
            cluster: self.core.cluster,
            membership: 0,
            epoch: Epoch::FIRST,
            roster: roster.to_vec(),
        };
        let is_custodian =
            self.core.pieces().seated().is_some() && resharing.dealings.len() > self.core.threshold.get();
        let holders = if is_custodian { roster.to_vec() } else { resharing.result(&target)?.holders };
        let received = holders.iter().map(|me| Ok((*me, receive(&resharing, &target, *me, &opening(*me))?)));
        received.collect::<Result<_, _>>().map(Self::of)
    }

    /// A backup for two of three custodians.
    fn back_up(&self, liars: &[NodeId]) -> Self {
        let dealers = Vec::from_iter(self.shares.keys().copied().take(dealers_needed(&self.core)));
        self.deal(&dealers, liars, &first(3), Threshold::new(2, 3).unwrap(), TO_CUSTODIANS).unwrap()
    }
}

#[test]
fn any_f_seats_lack_a_key_and_any_more_have_them_all() {
    // The last three shapes have the largest messages.
    for (threshold, count, tolerance, keys) in [
        (2, 3, 1, 3),
        (2, 4, 1, 4),
        (3, 5, 1, 5),
        (3, 5, 2, 10),
        (4, 7, 2, 21),
        (4, 8, 3, 56),
        (3, 11, 2, 55),
        (2, 15, 1, 15),
    ] {
        let key = Sharing::seated(threshold, count, tolerance);
        assert!(key.core.has_all_words() && key.core.is_post_quantum());
        assert_eq!(key.all_keys().len(), keys);
        for (size, known) in [(tolerance, keys - 1), (tolerance + 1, keys)] {
            for set in PartySet::all(u8::try_from(count).unwrap(), size) {
                let pooled = Keys::from_iter(set.iter().flat_map(|seat| key.keys_of(node(u16::from(seat) + 1))));
                assert_eq!(pooled.len(), known, "{set:?} of {count}");
            }
        }
    }
}

#[test]
fn voters_vouch_for_no_backup_with_other_keys_or_seats() {
    let key = Sharing::seated(2, 3, 1);
    let summary = SetSummary::new(&key.core, CONTEXT);
    let swapped = key.with_occupants(Seats::at_generation(&nodes(&[2, 1, 3])));
    let Pieces::Many(mut replaced) = key.core.pieces() else { unreachable!() };
    replaced.hashes.reverse();
    let fits = |pieces| summary.fits(&key.core.clone().with_pieces(pieces));
    assert_eq!([key.core.pieces(), swapped, Pieces::Many(replaced)].map(fits), [true, false, false]);
}

#[test]
fn an_epoch_needs_enough_holders_to_write() {
    let core = Sharing::seated(3, 5, 2).core;
    assert_eq!([5, 4].map(|roster| min_holders(&core, roster, core.threshold)), [5, 4]);
}

#[test]
fn a_node_that_sends_two_keys_is_blamed() {
    assert_eq!(generate_seated(3, 5, 1, Some((2, 4))).err(), Some(vec![(FaultKind::BadShare, vec![node(2)])]));
}

#[test]
fn a_node_votes_only_for_exactly_the_keys_of_its_seat() {
    let key = Sharing::seated(2, 4, 1);
    let me = node(1);
    let own = key.shares[&me].pieces();
    let votes = |pieces: &[[u8; 32]]| {
        let share = ShareSecret::new(key.shares[&me].expose()).with_pieces(pieces);
        ready_vote(&key.core, (me, &identity(me)), &share, &mut rng()).is_some()
    };
    let all = Vec::from_iter(key.all_keys());
    assert_eq!(
        [own, &own[1..], key.shares[&node(2)].pieces(), &all, &[]].map(votes),
        [true, false, false, false, false]
    );
}

#[test]
fn a_successor_gets_the_keys_of_its_seat_from_honest_dealers() {
    let key = Sharing::seated(3, 5, 1);
    let roster = nodes(&[6, 5, 4, 7, 3]);
    let pieces = key.with_occupants(key.seats().at_resharing(&roster, &key.occupants()).unwrap());
    let lie = |from: NodeId, _, honest: &[u8]| {
        if from.get() <= 2 { flip_last(honest) } else { Zeroizing::new(honest.to_vec()) }
    };
    let (moved, log) = reshare_to(&key, &roster, &pieces, lie);
    assert_eq!(log.result.unwrap().dealers, nodes(&[3, 4, 5]));
    for (now, before) in [(6, 1), (5, 5), (4, 4), (7, 2), (3, 3)] {
        assert_eq!(moved.keys_of(node(now)), key.keys_of(node(before)));
    }
}

#[test]
fn a_backup_outlasts_false_dealers_below_the_threshold_and_no_custodian_has_a_key() {
    let key = Sharing::seated(3, 5, 1);
    assert_eq!(dealers_needed(&key.core), 4);
    for liars in PartySet::all(4, 2) {
        let backup = key.back_up(&Vec::from_iter(liars.iter().map(|seat| node(u16::from(seat) + 1))));
        assert!(backup.shares.values().flat_map(ShareSecret::pieces).all(|share| !key.all_keys().contains(share)));
        let restored = backup.deal(&nodes(&[1, 3]), &[], &first(5), key.core.threshold, TO_HOLDERS).unwrap();
        assert!(restored.core.has_all_words());
        first(5).into_iter().for_each(|node| assert_eq!(restored.keys_of(node), key.keys_of(node)));
    }
}

#[test]
fn a_restore_from_disks_names_a_false_dealer_and_seats_no_node_twice() {
    let key = Sharing::seated(2, 4, 1);
    let restore = |liars: &[u16], roster: &[u16]| {
        key.deal(&nodes(&[1, 2]), &nodes(liars), &nodes(roster), key.core.threshold, TO_HOLDERS)
    };
    assert_eq!(restore(&[2], &[1, 2, 3, 4]).err(), Some(nodes(&[2])));
    let restored = restore(&[], &[1, 2, 5, 7]).unwrap();
    assert_eq!(restored.core.roster, nodes(&[1, 2, 7]));
    assert_eq!(restored.keys_of(node(7)), key.keys_of(node(3)));
}

/// Counts every key that a node is sent, whether or not the resharing commits.
#[test]
fn no_sequence_of_resharings_and_restores_gives_a_node_a_second_seat() {
    let mut refused = 0;
    for (seed, (threshold, count, tolerance)) in (0..).zip([(2, 4, 1), (3, 5, 1), (3, 5, 2), (2, 3, 1)]) {
        let mut chance = ChaCha20Rng::seed_from_u64(seed);
        let mut key = Sharing::seated(threshold, count, tolerance);
        let all = key.all_keys();
        let seats = key.seats();
        let own = |key: &Sharing| BTreeMap::from_iter(key.shares.keys().map(|node| (*node, key.keys_of(*node))));
        let mut history = key.occupants();
        let mut seen = own(&key);
        for step in 1..=24 {
            if step % 8 == 0 {
                key = key.back_up(&[]).deal(&first(2), &[], &first(count + 1), key.core.threshold, TO_HOLDERS).unwrap();
                history = key.occupants();
                seen = own(&key);
            }
            let mut roster = key.core.roster.clone();
            roster.remove(chance.next_u32() as usize % roster.len());
            let newcomer = node(u16::try_from(chance.next_u32() % 9).unwrap() + 1);
            if !roster.contains(&newcomer) {
                roster.push(newcomer);
            }
            if roster.len() < seats.writers(key.core.threshold) {
                continue;
            }
            let Ok(occupants) = seats.at_resharing(&roster, &history) else {
                refused += 1;
                continue;
            };
            history.extend(&occupants);
            let record = |_, to, subshare: &[u8]| {
                seen.entry(to).or_default().extend(subshare.as_chunks().0.iter().skip(1));
                Zeroizing::new(subshare.to_vec())
            };
            let (moved, _) = reshare_to(&key, &roster, &key.with_occupants(occupants), record);
            if chance.next_u32() % 3 > 0 {
                key = moved;
            }
            assert_eq!(key.all_keys(), all);
            assert!(seen.values().all(|keys| keys.len() == seats.held_by(0).count()), "seed {seed}, step {step}");
        }
    }
    assert!(refused > 0);
}
