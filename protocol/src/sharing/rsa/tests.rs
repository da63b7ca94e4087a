//! RSA sharings through import, resharing and escrow, with honest and dishonest dealers.

use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use super::*;
use crate::base::id::{Digest, Epoch};
use crate::base::wire::encode;
use crate::crypto::group::Ed25519;
use crate::crypto::group::testing::{generation, identity, nodes};
use crate::crypto::rsa::testing::key;
use crate::model::suite::{KeySuite, VerifyingKey};
use crate::sharing::escrow::dealing::{self, Recipients, Resharing, Target};
use crate::sharing::escrow::envelope::OpeningKey;
use crate::sharing::generate::Base;
use crate::sharing::import::WholeKey;
use crate::sharing::redistribute::vote::{RSA_MESSAGE_BYTES, SubshareMessage};
use crate::sharing::vss::{self, Vss};
use crate::testing::node;

pub(crate) fn whole(number: usize) -> WholeKey {
    let [modulus, exponent] = key(number);
    WholeKey::rsa(VerifyingKey::from_bytes(KeySuite::Rsa, &modulus).unwrap(), &exponent).unwrap()
}

fn rng(seed: u64) -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(seed)
}

pub(crate) struct Shared {
    pub(crate) core: CertificateCore,
    pub(crate) shares: BTreeMap<NodeId, ShareSecret>,
}

impl Shared {
    pub(crate) fn import(number: usize, roster: &[u16], threshold: usize) -> Self {
        let ceremony = generation::<Ed25519>(nodes(roster), threshold);
        let ceremony = Ceremony { key: KeySuite::Rsa.mark(ceremony.key), ..ceremony };
        let opening = OpeningKey::from_seed(&[1; 32]);
        let sealing = OpeningKey::from_seed(&[1; 32]).public();
        let holders = Vec::from_iter(ceremony.roster.iter().map(|node| (*node, &sealing)));
        let deliveries = whole(number).deal(&ceremony, &holders, &mut rng(1)).unwrap();
        let core = deliveries[0].core(&ceremony).unwrap();
        let shares = ceremony.roster.iter().zip(&deliveries);
        let shares = shares.map(|(node, one)| (*node, one.open(&ceremony, &core, *node, &opening).unwrap())).collect();
        Self { core, shares }
    }

    fn attempt(&self, roster: &[u16], threshold: usize) -> Ceremony {
        let base = Some(Base { core: self.core.digest(), dealers: self.shares.keys().copied().collect() });
        let epoch = self.core.epoch.next().unwrap();
        Ceremony { key: self.core.key, epoch, base, ..generation::<Ed25519>(nodes(roster), threshold) }
    }

    /// The last t holders deal. The new shares are not verified.
    pub(crate) fn reshare(&self, roster: &[u16], threshold: usize) -> Self {
        let ceremony = self.attempt(roster, threshold);
        let rng = &mut rng(self.core.epoch.get().into());
        let vss = Vss::of(&ceremony, &self.core);
        let dealers = self.shares.iter().rev().take(self.core.threshold.get());
        let dealt =
            BTreeMap::from_iter(dealers.map(|(node, share)| (*node, vss.deal(share, vss.roster, rng).unwrap())));
        let commitments = dealt.iter().map(|(dealer, one)| (*dealer, one.commitments.clone())).collect();
        let share = |node: &NodeId| {
            let parts = dealt.iter().map(|(dealer, one)| (*dealer, one.commitments.as_slice(), &one.subshares[node]));
            (*node, vss.combine(&Vec::from_iter(parts)).unwrap())
        };
        let shares = ceremony.roster.iter().map(share).collect();
        Self { core: vss::result(&ceremony, &self.core, &commitments).unwrap(), shares }
    }

    /// Checks over the integers that the first t shares interpolate to Δ³·d, and the last share against the commitments.
    fn assert_shares(&self, number: usize) {
        let chosen = Vec::from_iter(self.shares.iter().take(self.core.threshold.get()));
        let weights = weights(&self.core.roster, chosen.iter().map(|(node, _)| **node)).unwrap();
        let terms = chosen.iter().zip(weights).map(|((_, share), weight)| share.integer().unwrap().times(weight));
        let expected = Integer::from_bytes(&key(number)[1]).unwrap().times(SCALE).times(DELTA);
        assert_eq!(terms.fold(Integer::from(0), |sum, term| sum.plus(&term)).to_bytes(), expected.to_bytes());
        let (node, share) = self.shares.last_key_value().unwrap();
        assert!(share.is_complete_for(&self.core, *node));
        assert_eq!(self.core.verifying_key().as_ref(), Some(whole(number).public_key()));
    }

    fn share_bits(&self) -> u32 {
        self.core.rsa_sharing().unwrap().share_bits
    }
}

#[test]
fn a_key_survives_every_change_of_shape() {
    let all = Vec::from_iter(101..=115);
    let mut shared = Shared::import(0, &[9, 2, 400], 2);
    for (roster, threshold) in [(&[5, 4, 3, 2, 1][..], 3), (&all, 15), (&[7, 8], 2), (&all, 8), (&[1, 2, 3], 2)] {
        shared.assert_shares(0);
        shared = shared.reshare(roster, threshold);
        assert!(shared.share_bits() < 2048 + 400, "{}", shared.share_bits());
    }
    shared.assert_shares(0);
}

#[test]
fn shares_do_not_grow() {
    let mut shared = Shared::import(0, &[1, 2, 3], 2).reshare(&[1, 2, 3], 2);
    let bits = shared.share_bits();
    let mut signs = [false; 2];
    for _ in 0..30 {
        shared = shared.reshare(&[1, 2, 3], 2);
        assert_eq!(shared.share_bits(), bits);
        signs[usize::from(shared.shares[&node(1)].integer().unwrap().to_bytes()[0] == 0xff)] = true;
    }
    shared.assert_shares(0);
    assert_eq!(signs, [true; 2], "shares of both signs occurred");
}

/// The secrecy argument of the specification: for any two coalitions of t-1 holders, a change of d by 1 is hidden by an
/// integer change of each coefficient that is 2^128 times smaller than the masks allow for.
#[test]
fn the_masks_cover_every_coalition() {
    let product = |set: u16, term: &dyn Fn(i128) -> i128| -> i128 {
        (1..=15).filter(|j| set & (1 << (j - 1)) != 0).map(term).product()
    };
    let mut largest_value = 0;
    let mut largest_coefficient = 0;
    for coalition in 0..(1u16 << 15) - 1 {
        // Δ times the polynomial that is 1 at 0, and 0 at the coalition's positions.
        let denominator = product(coalition, &|j| j);
        assert_eq!(DELTA % denominator, 0);
        let value = |x: i128| (DELTA / denominator * product(coalition, &|j| j - x)).abs();
        largest_value = (1..=15).map(value).fold(largest_value, i128::max);
        largest_coefficient = largest_coefficient.max(value(-1));
    }
    let at_import = DELTA.pow(2).unsigned_abs() * largest_coefficient.unsigned_abs();
    let at_resharing = (largest_value * largest_coefficient).unsigned_abs();
    assert!(bit_length(at_import.max(at_resharing)) + 128 <= MASK_BITS);
}

#[test]
fn a_dealing_has_fresh_masks_of_full_length() {
    let shared = Shared::import(0, &[1, 2, 3], 2);
    let ceremony = shared.attempt(&[1, 2, 3], 2);
    let [first, second] = [1, 2].map(|seed| {
        Vss::of(&ceremony, &shared.core).deal(&shared.shares[&node(1)], &ceremony.roster, &mut rng(seed)).unwrap()
    });
    assert_ne!(first.commitments, second.commitments);
    for shares in [&shared.shares, &first.subshares] {
        let [one, two] = [1, 2].map(|number| shares[&node(number)].integer().unwrap());
        assert!(one.times(-1).plus(two).bits() > 2048 + 240, "the slope");
    }
    let offset = Integer::from_bytes(&from_words::<RsaDealing>(&first.commitments).unwrap().offset.0).unwrap();
    assert!(offset.times(-1).plus(shared.shares[&node(1)].integer().unwrap()).bits() > 2048 + 280, "the offset's mask");
}

/// Were a coefficient zero, short or repeated, fewer than t shares could sign.
#[test]
fn every_coefficient_is_a_fresh_mask_of_full_length() {
    let roster = [1, 2, 3, 4, 5];
    for threshold in 3..=5 {
        let shared = Shared::import(0, &roster, threshold);
        let ceremony = shared.attempt(&roster, threshold);
        let [first, second] = [1, 2].map(|seed| {
            Vss::of(&ceremony, &shared.core).deal(&shared.shares[&node(1)], &ceremony.roster, &mut rng(seed)).unwrap()
        });
        for shares in [&shared.shares, &first.subshares] {
            // The difference of order t-1 is (t-1)! times the leading coefficient.
            let mut values =
                Vec::from_iter(shares.values().take(threshold).map(|share| share.integer().unwrap().times(1)));
            while values.len() > 1 {
                values = values.windows(2).map(|pair| pair[0].times(-1).plus(&pair[1])).collect();
            }
            assert!(values[0].bits() > 2048 + 240, "the degree is below {}", threshold - 1);
        }
        let dealt = [first, second].map(|dealing| from_words::<RsaDealing>(&dealing.commitments).unwrap().commitments);
        let mut commitments = [dealt.concat(), shared.core.rsa_sharing().unwrap().commitments].concat();
        let count = commitments.len();
        commitments.sort_by(|one, other| one.0.cmp(&other.0));
        commitments.dedup();
        assert_eq!((commitments.len(), count), (3 * threshold - 1, 3 * threshold - 1));
    }
}

#[test]
fn a_holder_accepts_no_false_dealing() {
    let shared = Shared::import(0, &[1, 2, 3], 2);
    let ceremony = shared.attempt(&[1, 2, 3], 2);
    let vss = Vss::of(&ceremony, &shared.core);
    let deal = |share| vss.deal(share, vss.roster, &mut rng(1)).unwrap();
    let honest = deal(&shared.shares[&node(1)]);
    let me = node(2);
    let verdict = |words: &[Word], subshare: &ShareSecret| {
        (vss.admits(words, node(1)), vss.accepts(words, node(1), me, subshare))
    };
    let changed = |change: &dyn Fn(&mut RsaDealing)| {
        let mut dealing = from_words(&honest.commitments).unwrap();
        change(&mut dealing);
        to_words(&dealing)
    };
    let base = Sharing::of(&shared.core).unwrap();
    let check = |words: &[Word], subshare: &ShareSecret| {
        base.check_dealing(words, vss.threshold, node(1))?;
        base.check_subshare(words, vss.roster, vss.threshold, me, subshare)
    };
    let own = &honest.subshares[&me];
    assert_eq!(verdict(&honest.commitments, own), (true, true));
    assert_eq!(check(&honest.commitments, own), Ok(()));

    let of_another_share = deal(&shared.shares[&node(3)]);
    let scalar = ShareSecret::new(&[1; 32]);
    for (words, subshare, cause) in [
        (&of_another_share.commitments, &of_another_share.subshares[&me], RsaError::NotDealersShare),
        (&changed(&|dealing| dealing.offset.0[Integer::BYTES - 1] ^= 1), own, RsaError::NotDealersShare),
        (&changed(&|dealing| dealing.commitments.swap(0, 1)), own, RsaError::NotDealersShare),
        (&honest.commitments, &honest.subshares[&node(3)], RsaError::NotOnPolynomial),
        (&honest.commitments, &scalar, RsaError::NotAnRsaShare),
    ] {
        assert_eq!(verdict(words, subshare), (true, false));
        assert_eq!(check(words, subshare), Err(cause));
    }
    let with_zero = changed(&|dealing| dealing.commitments[1].0.fill(0));
    assert!(!vss::is_sound(&shared.core, node(1), &with_zero, vss.threshold));
    assert_eq!(check(&with_zero, own), Err(RsaError::NotAUnit));

    for (words, cause) in [
        (changed(&|dealing| dealing.offset.0[1] ^= 1), RsaError::OffsetTooLong),
        (changed(&|dealing| dealing.offset.0.truncate(1)), RsaError::IntegerLength),
        (changed(&|dealing| dealing.commitments.truncate(1)), RsaError::CommitmentCount),
        (changed(&|dealing| dealing.commitments[1].0.fill(0xff)), RsaError::ElementNotReduced),
        (changed(&|dealing| dealing.commitments[1].0.truncate(255)), RsaError::ElementLength),
        ([honest.commitments.clone(), vec![[0; 32]]].concat(), RsaError::MalformedWords),
    ] {
        assert_eq!(verdict(&words, own), (false, false));
        assert_eq!(base.check_shape(&words, vss.threshold), Err(cause));
    }
}

#[test]
fn a_dealing_set_has_t_dealers_and_keeps_the_secret() {
    let shared = Shared::import(0, &[1, 2, 3], 2);
    let base = Sharing::of(&shared.core).unwrap();
    let CertificateCore { roster, threshold, .. } = &shared.core;
    let dealing = |dealer: u16, added: i128| {
        let share = Integer::from(added).plus(shared.shares[&node(dealer)].integer().unwrap());
        (node(dealer), base.deal(&share.into(), roster, *threshold, &[], &mut rng(dealer.into())).unwrap().commitments)
    };
    let check = |set: &[(NodeId, Vec<Word>)]| base.check_secret_kept(&set.iter().cloned().collect(), *threshold);
    assert_eq!(check(&[dealing(1, 0), dealing(3, 0)]), Ok(()));
    assert_eq!(check(&[dealing(1, 0)]), Err(RsaError::DealerCount));
    assert_eq!(check(&[dealing(1, 0), (node(4), dealing(3, 0).1)]), Err(RsaError::NotInRoster));
    // Beside holder 3, holder 1 has the Lagrange coefficient 3/2.
    assert_eq!(check(&[dealing(1, 1), dealing(3, 0)]), Err(RsaError::NotDivisible));
    assert_eq!(check(&[dealing(1, 2), dealing(3, 0)]), Err(RsaError::SecretChanged));
    let is_kept = |added| vss::keeps_secret(&shared.core, &[dealing(1, added), dealing(3, 0)].into(), *threshold);
    assert_eq!([0, 2].map(is_kept), [true, false]);
}

#[test]
fn a_position_is_a_rank_among_at_most_15_nodes() {
    let roster = nodes(&[9, 2, 400]);
    assert_eq!([2, 9, 400].map(|number| position(&roster, node(number))), [Ok(1), Ok(2), Ok(3)]);
    assert_eq!(position(&roster, node(3)), Err(RsaError::NotInRoster));
    assert_eq!(position(&nodes(&Vec::from_iter(1..=16)), node(1)), Err(RsaError::RosterTooLarge));
}

#[test]
fn a_subshare_beyond_its_bound_is_refused_although_it_matches_the_commitments() {
    let shared = Shared::import(0, &[1, 2, 3], 2);
    let base = Sharing::of(&shared.core).unwrap();
    let roster = &shared.core.roster;
    let [constant, slope] = [0, 40].map(|extra| Integer::random(2048 + MASK_BITS + extra, &mut rng(1)));
    let polynomial = Polynomial { constant, higher: vec![slope] };
    let commit = |one: &Integer| Modulus::secret_power(&base.modulus.generator(), one, Integer::BITS).unwrap();
    let dealing = to_words(&RsaDealing {
        offset: Bytes(
            polynomial.constant.times(-DELTA).plus(shared.shares[&node(1)].integer().unwrap()).to_bytes().to_vec(),
        ),
        commitments: polynomial.coefficients().map(|one| Bytes(base.modulus.encode(&commit(one)))).collect(),
    });
    let subshare = &polynomial.values(roster, roster).unwrap()[&node(2)];
    assert_eq!(base.check_dealing(&dealing, shared.core.threshold, node(1)), Ok(()));
    assert_eq!(
        base.check_subshare(&dealing, roster, shared.core.threshold, node(2), subshare),
        Err(RsaError::ExponentTooLong)
    );
}

#[test]
fn only_the_private_exponent_can_be_imported() {
    let [modulus, mut exponent] = key(0);
    let ceremony = generation::<Ed25519>(nodes(&[1, 2]), 2);
    *exponent.last_mut().unwrap() ^= 2;
    let import = |key: WholeKey, exponent: &[u8]| WholeKey::rsa(key.public_key().clone(), exponent).err();
    assert_eq!(import(whole(0), &exponent), Some(RsaError::WrongPrivateExponent));
    assert_eq!(import(whole(0), &[1; 257]), Some(RsaError::ExponentTooLong));
    assert_eq!(import(WholeKey::new(KeySuite::Ed25519, &[7; 32]).unwrap(), &exponent), Some(RsaError::NotAnRsaKey));
    let modulus = Modulus::new(&modulus).unwrap();
    let exponent = Integer::from_bytes(&exponent).unwrap();
    assert_eq!(check_private_exponent(&modulus, &exponent), Err(RsaError::WrongPrivateExponent));

    // Nor does a holder take a share from an importer that skips that check.
    let dealt = split(&modulus, &exponent, &ceremony, &mut rng(1)).unwrap();
    let core = conclude(&ceremony, "test", &(), &from_words(&dealt.commitments).unwrap()).unwrap();
    assert_eq!(
        Sharing::of(&core).unwrap().check_share(node(1), &dealt.subshares[&node(1)]),
        Err(RsaError::NotOnPolynomial)
    );

    let honest: RsaSharing = from_words(&dealt.commitments).unwrap();
    assert!(imported(&ceremony, "test", &dealt.commitments).is_ok());
    let wider = to_words(&RsaSharing { share_bits: honest.share_bits + 1, ..honest });
    assert_eq!(imported(&ceremony, "test", &wider), Err(RsaError::WrongShareBound));
}

#[test]
fn shares_that_were_spoiled_with_a_multiple_of_the_order_are_recognised() {
    let honest = Shared::import(0, &[1, 2, 3], 2);
    let mut multiple = Integer::from_bytes(&key(0)[1]).unwrap().times(65_537).plus(&Integer::from(-1));
    while multiple.bits() < 2048 + 768 {
        multiple = multiple.times(2);
    }
    let sharing = RsaSharing { share_bits: 2048 + 768, ..honest.core.rsa_sharing().unwrap() };
    let spoil =
        |(node, share): (&NodeId, &ShareSecret)| (*node, multiple.times(1).plus(share.integer().unwrap()).into());
    let spoiled = Shared {
        core: CertificateCore { verifying_shares: to_words(&sharing), ..honest.core.clone() },
        shares: honest.shares.iter().map(spoil).collect(),
    };
    // With the coefficient 3/2 that holder 1 has beside holder 3, this leaves half of the least such multiple.
    let modulus = Modulus::new(&key(0)[0]).unwrap();
    let is_multiple = |half: &Integer| {
        Modulus::secret_power(&modulus.generator(), half, Integer::BITS) == Ok(Modulus::power(&modulus.generator(), 0))
    };
    let mut least = Integer::from_bytes(&key(0)[1]).unwrap().times(65_537).plus(&Integer::from(-1));
    while let Some(half) = least.divided_vartime(2).ok().filter(is_multiple) {
        least = half;
    }
    let mut shifted = Shared::import(0, &[1, 2, 3], 2);
    shifted.shares.remove(&node(2));
    shifted.shares.insert(node(1), least.plus(shifted.shares[&node(1)].integer().unwrap()).into());
    let keys = nodes(&[1, 2]).into_iter().map(|one| (one, OpeningKey::from_seed(&[1; 32]).public())).collect();
    let recipients = Recipients { context: Digest::from_bytes([5; 32]), keys };
    let is_spoiled = |Shared { core, shares }: Shared| {
        let to = (&recipients, core.threshold);
        let deal = |(dealer, share): (&NodeId, _)| {
            (*dealer, dealing::Dealing::new(&core, (*dealer, share), to, &mut rng(1)).unwrap())
        };
        Resharing { dealings: shares.iter().map(deal).collect(), base: core.clone() }
            .is_spoiled(recipients.keys.keys().copied())
    };
    assert_eq!([honest, spoiled, shifted].map(is_spoiled), [false, true, true]);
}

#[test]
fn a_core_is_valid_only_with_its_own_modulus_and_degree() {
    let core = Shared::import(0, &[1, 2, 3], 2).core;
    assert!(core.has_all_words() && core.verifying_share(node(1)).is_none());
    let honest = || core.rsa_sharing().unwrap();
    let with = |sharing: RsaSharing| CertificateCore { verifying_shares: to_words(&sharing), ..core.clone() };
    let der = Bytes(whole(0).public_key().uncompressed());
    for (changed, cause) in [
        (CertificateCore { public_key: whole(1).public_key().short(), ..core.clone() }, RsaError::WrongModulus),
        (CertificateCore { threshold: Threshold::new(3, 3).unwrap(), ..core.clone() }, RsaError::CommitmentCount),
        (CertificateCore { verifying_shares: Vec::new(), ..core.clone() }, RsaError::MalformedWords),
        (with(RsaSharing { share_bits: Integer::BITS, ..honest() }), RsaError::ShareBoundTooLarge),
        (with(RsaSharing { commitments: vec![Bytes(vec![1; 255])], ..honest() }), RsaError::ElementLength),
        (with(RsaSharing { modulus: der, ..honest() }), RsaError::AmbiguousModulus),
    ] {
        assert!(!changed.has_all_words() && changed.verifying_key().is_none());
        assert_eq!(Sharing::of(&changed).err(), Some(cause));
    }
}

#[test]
fn custodians_and_a_new_cluster_get_the_key_and_name_a_false_dealer() {
    let opening = |number: NodeId| OpeningKey::from_seed(identity(number).expose_seed());
    let hand_over = |from: &Shared, roster: &[u16], is_honest: bool| {
        let roster = nodes(roster);
        let context = Digest::from_bytes([5; 32]);
        let recipients =
            Recipients { context, keys: roster.iter().map(|one| (*one, opening(*one).public())).collect() };
        let deal = |(dealer, share): (&NodeId, _)| {
            let to = (&recipients, from.core.threshold);
            let rng = &mut rng(dealer.get().into());
            (*dealer, dealing::Dealing::new(&from.core, (*dealer, share), to, rng).unwrap())
        };
        let mut dealings = BTreeMap::from_iter(from.shares.iter().skip(1).map(deal));
        if !is_honest {
            let subshares = &mut dealings.values_mut().next().unwrap().subshares;
            subshares.insert(roster[0], subshares[&roster[1]].clone());
        }
        let resharing = Resharing { base: from.core.clone(), dealings };
        let target = Target { context, cluster: from.core.cluster, membership: 0, epoch: Epoch::FIRST, roster };
        let receive = |me: &NodeId| Ok((*me, resharing.for_recipient(*me).receive(&target, *me, &opening(*me))?.1));
        let shares = target.roster.iter().map(receive).collect::<Result<_, Vec<NodeId>>>()?;
        Ok::<_, Vec<NodeId>>(Shared { core: resharing.result(&target)?, shares })
    };
    let imported = Shared::import(2, &[1, 2, 3], 2);
    assert_eq!(hand_over(&imported, &[1, 2, 3], false).err(), Some(vec![node(2)]));
    let restored = hand_over(&hand_over(&imported, &[1, 2, 3], true).unwrap(), &[8, 4, 6, 5], true).unwrap();
    restored.assert_shares(2);
}

#[test]
fn a_subshare_message_has_its_stated_size() {
    let Shared { core, shares } = Shared::import(3, &[1, 2], 2);
    let digest = core.digest();
    let share = &shares[&node(1)];
    let message = SubshareMessage::sign(&core.cluster, digest, node(1), node(2), digest, share, &identity(node(1)));
    assert_eq!(encode(&message).len(), RSA_MESSAGE_BYTES);
    assert!(ShareSecret::from_bytes(message.subshare.expose()).unwrap().is_share_of(&core, node(1)));
}

#[test]
fn escrow_names_a_dealer_that_splits_another_share_than_its_own() {
    let Shared { core, shares } = Shared::import(0, &[1, 2, 3], 2);
    let context = Digest::from_bytes([5; 32]);
    let keys = core.roster.iter().map(|one| (*one, OpeningKey::from_seed(&[1; 32]).public())).collect();
    let to = (&Recipients { context, keys }, core.threshold);
    let dealing = dealing::Dealing::new(&core, (node(1), &shares[&node(1)]), to, &mut rng(1)).unwrap();
    let target =
        Target { context, cluster: core.cluster, membership: 0, epoch: Epoch::FIRST, roster: core.roster.clone() };
    let mut resharing = Resharing { base: core, dealings: [(node(1), dealing.clone())].into() };
    assert!(!resharing.is_spoiled(shares.keys().copied()), "too few dealings say nothing about the shares");
    resharing.dealings.insert(node(2), dealing);
    assert_eq!(resharing.result(&target), Err(vec![node(2)]));
}

#[test]
fn a_whole_key_changes_its_suite_only_within_its_group() {
    let suites = [KeySuite::Rsa, KeySuite::Bip340, KeySuite::EcdsaP256];
    let convert = |key: WholeKey| suites.map(|suite| Some(key.for_suite(suite)?.public_key().suite()));
    assert_eq!(convert(whole(0)), [Some(KeySuite::Rsa), None, None]);
    assert_eq!(
        convert(WholeKey::new(KeySuite::EcdsaSecp256k1, &[7; 32]).unwrap()),
        [None, Some(KeySuite::Bip340), None]
    );
}
