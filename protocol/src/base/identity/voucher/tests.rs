//! Vouchers against a forger who has the scalar. `SYMBOLON_RECORD=1` writes the published vector, and
//! `check_voucher.py` verifies it independently.

use curve25519_dalek::Scalar;
use curve25519_dalek::edwards::EdwardsPoint;
use serde_json::json;

use super::*;
use crate::base::identity::committing::{committing_identity, forging_identity, reproducible_identity};
use crate::base::identity::{Domain, Identity};

const CLUSTER: ClusterId = ClusterId::from_bytes([7; 32]);
const SEED: [u8; 32] = [3; 32];
/// Where the ML-DSA key and the first signature begin in an encoded voucher.
const KEY_AT: usize = 1 + 32;
const SIGNATURES_AT: usize = KEY_AT + 1_312 + 4;

fn key_of(identity: &Identity) -> &CommittingKey {
    CommittingKey::of(identity).unwrap()
}

fn sign(identity: &Identity, payload: &[u8]) -> Signature {
    identity.sign(Domain::Request, &CLUSTER, payload)
}

fn vouch(identity: &Identity, signatures: &[Signature]) -> Result<Arc<Voucher>, VoucherError> {
    let own: Option<Vec<_>> = signatures.iter().map(|signature| key_of(identity).recall(signature)).collect();
    Voucher::new(key_of(identity), &CLUSTER, &own.ok_or(VoucherError::ForeignSignature)?)
}

/// A valid signature by whoever has the scalar, and not the seed.
fn forge(identity: &Identity, payload: &[u8]) -> Signature {
    let signature = sign(&forging_identity(identity), payload);
    assert!(identity.public().verifies(Domain::Request, &CLUSTER, payload, &signature));
    signature
}

/// The voucher with some of its encoded bytes replaced.
fn altered(voucher: &Voucher, at: usize, bytes: &[u8]) -> Voucher {
    let mut encoded = encode(voucher);
    encoded[at..at + bytes.len()].copy_from_slice(bytes);
    decode(&encoded).unwrap()
}

#[test]
fn a_committing_identity_is_an_ordinary_one_that_differs_from_the_seeds_other() {
    let identity = committing_identity(&SEED);
    let plain = Identity::from_seed(&SEED);
    let public = PublicKey::from_bytes(identity.public().as_bytes()).unwrap();
    assert!(public.verifies(Domain::Request, &CLUSTER, b"a", &sign(&identity, b"a")));
    assert_ne!(public, plain.public());
    assert_eq!(identity.expose_seed(), &SEED);
    assert!(CommittingKey::of(&plain).is_none());
}

#[test]
fn both_libraries_expand_a_seed_to_one_identity_and_only_one_draws_randomness() {
    let twice = |identity: &Identity| [0, 1].map(|_| vouch(identity, &[sign(identity, b"a")]).unwrap());
    let hedged = committing_identity(&SEED);
    let reproducible = reproducible_identity(&SEED);
    assert_eq!(hedged.public(), reproducible.public());
    let [first, second] = twice(&hedged);
    assert_ne!(first, second);
    let [third, fourth] = twice(&reproducible);
    assert_eq!(third, fourth);
    for voucher in [first, third] {
        assert_eq!(altered(&voucher, 0, &[]).verify(&hedged.public(), &CLUSTER.into()), Ok(()));
    }
}

#[test]
fn an_identity_vouches_for_no_signature_that_merely_verifies() {
    let [identity, other] = [SEED, [4; 32]].map(|seed| committing_identity(&seed));
    let own = sign(&identity, b"own");
    for foreign in [forge(&identity, b"forged"), forge(&identity, b"own"), sign(&other, b"own")] {
        assert_eq!(key_of(&identity).claim(&foreign), None);
        assert_eq!(vouch(&identity, &[own, foreign]), Err(VoucherError::ForeignSignature));
    }
    let of_other = key_of(&other).claim(&sign(&other, b"own")).unwrap();
    assert_eq!(Voucher::new(key_of(&identity), &CLUSTER, &[of_other]), Err(VoucherError::ForeignSignature));
}

#[test]
fn signatures_that_need_no_voucher_or_are_claimed_crowd_out_no_other() {
    let identity = committing_identity(&SEED);
    let key = key_of(&identity);
    let vote = identity.sign(Domain::Ready, &CLUSTER, b"vote");
    for number in 0..4_096_u32 {
        assert_eq!(key.recall(&identity.sign(Domain::Package, &CLUSTER, &number.to_be_bytes())), None);
        key.claim(&sign(&identity, &number.to_be_bytes())).unwrap();
    }
    assert!(key.recall(&vote).is_some());
    (0..4_096_u32).for_each(|number| _ = sign(&identity, &number.to_be_bytes()));
    assert_eq!(key.recall(&vote), None, "the memory is bounded");
}

#[test]
fn tls_gets_no_signature_over_a_statement() {
    let identity = committing_identity(&SEED);
    assert_eq!(key_of(&identity).sign_for_tls(&tagged_preimage(Domain::Request.tag(), &CLUSTER, b"a")), None);
    assert!(identity.public().verifies_raw(b"  TLS", &key_of(&identity).sign_for_tls(b"  TLS").unwrap()));
}

#[test]
fn the_scalar_does_not_help_to_make_a_voucher() {
    let [identity, forger] = [SEED, [4; 32]].map(|seed| committing_identity(&seed));
    let public = identity.public();
    let forgery = forge(&identity, b"forged");
    let voucher = vouch(&identity, &[sign(&identity, b"own")]).unwrap();
    let swapped = altered(&voucher, SIGNATURES_AT, forgery.as_bytes());
    assert_eq!(swapped.verify(&public, &CLUSTER.into()), Err(VoucherError::Invalid));

    let signatures = BTreeSet::from([forgery]);
    let ml_dsa_signature = key_of(&forger).ml_dsa.sign(&message(&public, &CLUSTER, &signatures).unwrap()).unwrap();
    let opening = key_of(&forger).opening().clone();
    let by_forger = Voucher { opening, signatures, ml_dsa_signature, checked: OnceLock::new() };
    // It would work if the tweak did not depend on the inner point.
    let scalar: Scalar = key_of(&identity).scalar();
    let solved = EdwardsPoint::mul_base(&(scalar - by_forger.opening.tweak())).compress().0;
    for inner in [&encode(&by_forger)[1..KEY_AT], &encode(&voucher)[1..KEY_AT], &solved] {
        assert_eq!(altered(&by_forger, 1, inner).verify(&public, &CLUSTER.into()), Err(VoucherError::OtherIdentity));
    }
}

#[test]
fn a_voucher_counts_only_unchanged_for_its_identity_and_cluster() {
    let identity = committing_identity(&SEED);
    let voucher = altered(&vouch(&identity, &[sign(&identity, b"own")]).unwrap(), 0, &[]);
    // The first result is cached, and must not answer the other questions.
    assert_eq!(voucher.verify(&identity.public(), &CLUSTER.into()), Ok(()));
    assert_eq!(voucher.verify(&identity.public(), &ClusterId::from_bytes([8; 32]).into()), Err(VoucherError::Invalid));
    assert_eq!(
        voucher.verify(&committing_identity(&[4; 32]).public(), &CLUSTER.into()),
        Err(VoucherError::OtherIdentity)
    );

    let encoded = encode(&voucher);
    assert_eq!(encoded.len(), 3_833);
    for at in (1..encoded.len()).step_by(31).chain([encoded.len() - 1]) {
        let mut changed = encoded.clone();
        changed[at] ^= 1;
        let is_valid = |changed: Voucher| changed.verify(&identity.public(), &CLUSTER.into()).is_ok();
        assert!(!decode(&changed).is_ok_and(is_valid), "byte {at}");
    }
}

#[test]
fn a_signature_is_covered_only_by_a_voucher_of_its_signer_that_lists_it() {
    let [identity, other] = [SEED, [4; 32]].map(|seed| committing_identity(&seed));
    let [listed, unlisted] = [b"a", b"b"].map(|payload| sign(&identity, payload));
    let vouchers = Vouchers::from(vouch(&identity, &[listed]).unwrap());
    assert!(vouchers.cover(&CLUSTER.into(), identity.public(), listed));
    assert!(!vouchers.cover(&CLUSTER.into(), identity.public(), unlisted));
    assert!(!vouchers.cover(&CLUSTER.into(), other.public(), listed));
    assert_eq!(Vouchers::from_field(&vouchers.to_field()), Ok(vouchers));
}

#[test]
fn a_voucher_covers_a_limited_number_of_signatures() {
    let identity = committing_identity(&SEED);
    let signatures = Vec::from_iter((0..=VOUCHER_SIGNATURES).map(|number| sign(&identity, &number.to_be_bytes())));
    assert_eq!(vouch(&identity, &[]), Err(VoucherError::SignatureCount));
    assert_eq!(vouch(&identity, &signatures), Err(VoucherError::SignatureCount));
    let full = vouch(&identity, &signatures[1..]).unwrap();
    assert_eq!(altered(&full, 0, &[]).verify(&identity.public(), &CLUSTER.into()), Ok(()));
    let mut overfull = altered(&full, 0, &[]);
    overfull.signatures.insert(signatures[0]);
    assert_eq!(overfull.verify(&identity.public(), &CLUSTER.into()), Err(VoucherError::SignatureCount));
}

#[test]
fn the_published_vector_is_reproduced() {
    let identity = reproducible_identity(&SEED);
    let payloads = ["first", "second"];
    let voucher = vouch(&identity, &payloads.map(|payload| sign(&identity, payload.as_bytes()))).unwrap();
    let vector = json!({
        "seed": hex::encode(SEED),
        "identity": identity.public().to_string(),
        "cluster": CLUSTER.to_string(),
        "domain": Domain::Request.tag(),
        "payloads": payloads,
        "voucher": hex::encode(encode(&voucher)),
    });
    assert_eq!(crate::testing::published_vector("voucher.json", &vector), vector);
}

#[test]
fn a_plain_node_signs_as_before_and_its_vouchers_count_only_once_a_switch_has_bound_its_key() {
    use crate::base::identity::committing::vouching_identity;

    let plain = Identity::from_seed(&[5; 32]);
    let node = vouching_identity(&plain);
    let signature = node.sign(Domain::Head, &CLUSTER, b"head");
    assert_eq!((node.public(), signature), (plain.public(), plain.sign(Domain::Head, &CLUSTER, b"head")));
    let vouchers = Vouchers::of_own(&node, &CLUSTER, &signature).unwrap();
    let binding =
        |seed| VoucherScope::switched(CLUSTER, [(plain.public(), committing_identity(&[seed; 32]).public())].into());
    for (scope, counts) in [(binding(5), true), (binding(6), false), (CLUSTER.into(), false)] {
        assert_eq!(vouchers.cover(&scope, plain.public(), signature), counts);
    }
    let forger = forging_identity(&plain);
    let forged = forger.sign(Domain::Head, &CLUSTER, b"forged");
    assert!(!Vouchers::of_own(&forger, &CLUSTER, &forged).unwrap().cover(&binding(5), plain.public(), forged));
}
