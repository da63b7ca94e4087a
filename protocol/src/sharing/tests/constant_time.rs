//! Resharing in every suite, with secret shares, coefficients and PRF keys.

use std::collections::BTreeMap;

use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use crate::base::id::{NodeId, Threshold};
use crate::crypto::group::testing::{Tested, generation, nodes};
use crate::crypto::group::{Ed25519, P256, Secp256k1};
use crate::crypto::pop::Pop;
use crate::crypto::prf::PrfKey;
use crate::crypto::rsa::Integer;
use crate::crypto::secrecy::testing::{classify, public, secret, secret_rng, sent, without_leaks};
use crate::format::v1::certificate::CertificateCore;
use crate::model::pieces::{Pieces, Placement, Seating, select};
use crate::model::seats::Seats;
use crate::sharing::generate::{Base, Ceremony, ShareSecret};
use crate::sharing::rsa::tests::Shared;
use crate::sharing::vss::{self, Vss};

type Shares = BTreeMap<NodeId, ShareSecret>;

/// A share as a node reads it from its store, and secret.
fn unsealed(share: &ShareSecret) -> ShareSecret {
    let bytes = share.to_bytes();
    let marker = usize::from(bytes.len() > Integer::BYTES);
    classify(&bytes[marker..]);
    ShareSecret::from_bytes(&bytes).unwrap()
}

/// Two holders deal to three, which check and combine their subshares.
fn reshare(core: &CertificateCore, shares: &Shares) -> (CertificateCore, Shares) {
    let base = Some(Base { core: core.digest(), dealers: core.roster.clone() });
    let epoch = core.epoch.next().unwrap();
    let ceremony = Ceremony { key: core.key, epoch, base, ..generation::<Ed25519>(nodes(&[1, 2, 3]), 3) };
    let vss = Vss::of(&ceremony, core);
    let rng = &mut secret_rng(1);
    let mut commitments = BTreeMap::new();
    let mut subshares = BTreeMap::new();
    for (dealer, share) in shares {
        let share = unsealed(share);
        assert!(share.is_complete_for(core, *dealer));
        let dealing = vss.deal(&share, vss.roster, rng).unwrap();
        commitments.insert(*dealer, sent(dealing.commitments.as_flattened()).as_chunks().0.to_vec());
        subshares.insert(*dealer, dealing.subshares);
    }
    let next = vss::result(&ceremony, core, &commitments).unwrap();
    let receive = |holder: &NodeId| {
        let part = |dealer: &NodeId| (*dealer, commitments[dealer].as_slice(), &subshares[dealer][holder]);
        let parts = Vec::from_iter(shares.keys().map(part));
        assert!(parts.iter().all(|(dealer, words, subshare)| vss.accepts(
            words,
            *dealer,
            *holder,
            &unsealed(subshare)
        )));
        let share = vss.combine(&parts).unwrap();
        assert!(share.is_share_of(&next, *holder));
        (*holder, share)
    };
    let shares = ceremony.roster.iter().map(receive).collect();
    (next, shares)
}

fn reshare_in<G: Tested>() {
    let ceremony = generation::<G>(nodes(&[1, 2]), 2);
    let key = ShareSecret::new(&[1; 32]);
    let (core, shares) = crate::model::suite::tests::deal(&ceremony, &key, &mut ChaCha20Rng::seed_from_u64(0));
    without_leaks(|| {
        let (core, shares) = reshare(&core, &shares);
        for (node, share) in shares {
            let proof = Pop::prove_in::<G>(share.expose(), b"ready", &mut secret_rng(2)).unwrap();
            assert!(public(proof).verifies_in::<G>(&core.share_in::<G>(node).unwrap(), b"ready"));
        }
    });
}

#[test]
fn an_ed25519_key_is_reshared() {
    reshare_in::<Ed25519>();
}

#[test]
fn a_p256_key_is_reshared() {
    reshare_in::<P256>();
}

#[test]
fn a_secp256k1_key_is_reshared() {
    reshare_in::<Secp256k1>();
}

#[test]
fn an_rsa_key_is_reshared() {
    let Shared { core, shares } = Shared::import(0, &[1, 2], 2);
    without_leaks(|| assert_eq!(reshare(&core, &shares).0.public_key, core.public_key));
}

#[test]
fn the_keys_of_a_seat_are_found_checked_and_passed_on() {
    let keys = [1, 2, 3, 4].map(|byte| [byte; 32]);
    let placement = Placement::Seated(Seats::new(4, 1).unwrap(), Seats::at_generation(&nodes(&[1, 2, 3, 4])));
    let pieces = Pieces::Many(Seating { placement, hashes: keys.map(|key| PrfKey::new(&key).hash()).into() });
    let [first, second] = [1, 2].map(crate::testing::node);
    without_leaks(|| {
        let own = pieces.find(first, secret(keys).iter().rev().map(PrfKey::new)).unwrap();
        let passed = select(&own, &pieces.held_by(first), &pieces.held_by(second));
        assert!(pieces.are(&pieces.passed_on(first, &pieces, second), &passed));
        assert_eq!(sent(passed.as_flattened()), keys[2..].as_flattened());
    });
}

#[test]
fn a_prf_key_is_split_and_recovered() {
    let custodians = nodes(&[1, 2, 3]);
    without_leaks(|| {
        let key = PrfKey::new(&secret([5; 32]));
        let shares = key.split(Threshold::new(2, 3).unwrap(), &custodians, &mut secret_rng(1)).unwrap();
        let recovered = PrfKey::combine(custodians.iter().copied().zip(shares.iter()).skip(1)).unwrap();
        assert_eq!(recovered.commitment(), key.commitment());
        assert_eq!(sent(recovered.expose()), [5; 32]);
    });
}
