//! What a client makes of altered ciphertexts, lying holders and lying coordinators.

use curve25519_dalek_5::constants::EIGHT_TORSION;
use curve25519_dalek_5::{EdwardsPoint, RistrettoPoint, Scalar};

use super::super::proof::Statement;
use super::*;
use crate::command::operation;
use crate::crypto::group::{Group as _, Ristretto255};
use crate::testing::node;

fn derivation(cluster: &mut Cluster, key: KeyId) -> Answered {
    cluster.evaluate(ROOT, (key, None), Operation::Derive { path: "a".to_owned() }, vec![Item::Empty]).unwrap()
}

#[test]
fn every_changed_or_missing_byte_of_a_ciphertext_is_noticed() {
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    let bytes = cluster.encrypt(ROOT, key, "a", 500).unwrap().to_bytes();
    // So that a changed version or time lock is not refused before the arithmetic.
    (0..2).for_each(|_| cluster.rotate(key));
    assert_eq!(bytes.len(), PLAINTEXT.len() + Ciphertext::OVERHEAD);
    let mut opens =
        |bytes: &[u8]| Ciphertext::from_bytes(bytes).is_ok_and(|parsed| cluster.decrypt(ROOT, &parsed, "a").is_ok());
    assert!(opens(&bytes));
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 2;
        assert!(!opens(&changed) && !opens(&bytes[..at]), "byte {at}");
    }
    assert!(!opens(&[&bytes[..], &[0]].concat()));
}

#[test]
fn any_threshold_of_holders_gives_the_same_output_and_fewer_give_none() {
    let mut cluster = Cluster::new();
    let key = cluster.create("tokens", KeyPurpose::Derive);
    let answered = derivation(&mut cluster, key);
    let output = |holders: &[usize]| {
        let chosen: Vec<_> = holders.iter().map(|at| answered.contributions[*at].clone()).collect();
        answered.finish(&chosen).map(|outputs| *outputs[0].expose())
    };
    let expected = Ok(*derivation(&mut cluster, key).output().expose());
    assert_eq!([output(&[0, 1]), output(&[2, 0]), output(&[0, 1, 2])], [expected; 3]);
    assert_eq!([output(&[]), output(&[1]), output(&[1, 1])], [Err(Flaw::Mismatched); 3]);
}

#[test]
fn a_contribution_that_is_altered_replayed_or_of_another_share_is_refused() {
    let mut cluster = Cluster::new();
    let key = cluster.create("tokens", KeyPurpose::Derive);
    let other = cluster.create("other", KeyPurpose::Derive);
    let answered = derivation(&mut cluster, key);
    let earlier = derivation(&mut cluster, key);
    let [first, second, third] = answered.contributions.clone().try_into().unwrap();
    let with = |lie: Contribution| answered.finish(&[first.clone(), lie]).map(drop);
    for at in 0..second.sealed.0.len() {
        let mut altered = second.clone();
        altered.sealed.0[at] ^= 1;
        assert_eq!(with(altered), Err(Flaw::Invalid(node(2))), "byte {at}");
    }
    assert_eq!(with(earlier.contributions[1].clone()), Err(Flaw::Invalid(node(2))));
    assert_eq!(with(Contribution { sealed: third.sealed.clone(), ..second.clone() }), Err(Flaw::Invalid(node(2))));
    assert_eq!(with(Contribution { node: node(2), ..third }), Err(Flaw::Mismatched));
    // Correctly sealed, under the certified verifying share: only the proof shows that another share was used.
    let wrong_share = second.clone().computed_with(&Scalar::ONE, &answered.core.public_key, &answered.request);
    assert_eq!(with(wrong_share.unwrap()), Err(Flaw::Invalid(node(2))));

    // Holders of another key answer the very request, with proofs that are valid for their shares.
    let session = Session::new(Operation::MacKey, vec![Item::Empty], &mut cluster.rng).unwrap();
    let body = cluster.request(ROOT, (other, None), &session);
    let foreign = cluster.answer(ROOT, &body, session).unwrap();
    let under_key = foreign.session.finish(&answered.core, &foreign.digest, &foreign.contributions[..2]);
    assert_eq!(under_key.map(drop), Err(Flaw::Mismatched));

    let cluster_id = answered.core.cluster;
    let holder = identity(2).public();
    assert!(
        second.is_signed_by(&holder, &cluster_id, &answered.digest)
            && !second.is_signed_by(&holder, &cluster_id, &earlier.digest)
    );
}

#[test]
fn shares_of_an_epoch_that_is_not_certified_yet_are_checked_against_the_public_key() {
    let mut cluster = Cluster::new();
    let key = cluster.create("tokens", KeyPurpose::Derive);
    let answered = derivation(&mut cluster, key);
    let before = CertificateCore { verifying_shares: vec![answered.core.public_key; 3], ..answered.core.clone() };
    let outputs = answered.session.finish(&before, &answered.digest, &answered.contributions[..2]).unwrap();
    assert_eq!(outputs[0].expose(), answered.output().expose());

    // A holder that claims another share can prove it, but the claimed shares no longer interpolate to the public key.
    let share = Scalar::from(7u8);
    let verifying_share = EdwardsPoint::mul_base(&share).compress().0;
    let claim = Contribution { verifying_share, ..answered.contributions[1].clone() };
    let lie = claim.computed_with(&share, &before.public_key, &answered.request).unwrap();
    let finished = answered.session.finish(&before, &answered.digest, &[answered.contributions[0].clone(), lie]);
    assert_eq!(finished.map(drop), Err(Flaw::Mismatched));
}

#[test]
fn a_proof_holds_only_for_the_share_the_points_and_the_context() {
    let share = Scalar::from(7_u8);
    let base = RistrettoPoint::mul_base(&Scalar::ONE);
    let points = [base * Scalar::from(3_u8), base * Scalar::from(5_u8)];
    let verifying = EdwardsPoint::mul_base(&share);
    let encoded = points.map(|point| Ristretto255::encode(&point));
    let statement = Statement::<Ristretto255> { context: b"context", points: &points, encoded: &encoded };
    let proof = statement.prove(&share);
    assert_eq!(statement.verify(&verifying, &proof), Some(points.map(|point| point * share).to_vec()));
    assert_eq!(statement.verify(&verifying, &statement.prove(&Scalar::from(8_u8))), None);
    assert_eq!(Statement { context: b"other", ..statement }.verify(&verifying, &proof), None);
    let (head, partials) = proof.split_at(64);
    for wrong in
        [[&partials[32..], &partials[..32]].concat(), partials[..32].to_vec(), [&partials[..32], &encoded[1]].concat()]
    {
        assert_eq!(statement.verify(&verifying, &[head, &wrong].concat()), None);
    }
}

#[test]
fn holders_refuse_a_sender_outside_the_prime_order_subgroup() {
    let good = EdwardsPoint::mul_base(&Scalar::from(9_u8));
    let sender = |u: [u8; 32]| operation::sender(&Item::Value(u)).map(|point| point.to_montgomery().0).ok();
    let mut high_bit = good.to_montgomery().0;
    assert_eq!(sender(high_bit), Some(high_bit));
    high_bit[31] |= 0x80;
    let mut twist = [0; 32];
    let mixed = EIGHT_TORSION[1..].iter().map(|small| good + small);
    twist[0] = 2;
    let others = EIGHT_TORSION.into_iter().chain(mixed).map(|point| point.to_montgomery().0);
    for u in others.chain([high_bit, twist]) {
        assert_eq!(sender(u), None, "{}", hex::encode(u));
    }
}

/// The simulation searches traffic and disks for these bytes.
#[test]
fn a_contribution_unseals_to_its_proof_and_partial_for_its_own_request_only() {
    let mut cluster = Cluster::new();
    let key = cluster.create("tokens", KeyPurpose::Derive);
    let session = Session::new(Operation::Mac, vec![Item::Value([1; 32])], &mut cluster.rng).unwrap();
    let body = cluster.request(ROOT, (key, None), &session);
    let Answered { session, digest, contributions, .. } = cluster.answer(ROOT, &body, session).unwrap();
    let unsealed_bytes = |request| session.unseal(&request, &contributions[0]).map(|content| content.len());
    assert_eq!([digest, Digest::from_bytes([0; 32])].map(unsealed_bytes), [Some(96), None]);
}
