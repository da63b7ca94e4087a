//! Vouchers against a forger who has the scalar. `SYMBOLON_RECORD=1` writes the published vector, and
//! `check_voucher.py` verifies it independently.

use curve25519_dalek::Scalar;
use curve25519_dalek::edwards::EdwardsPoint;
use ed25519_dalek::hazmat::{ExpandedSecretKey, raw_sign};
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha512};

use super::*;
use crate::base::identity::{Domain, preimage};
use crate::base::wire::{decode, encode};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/vectors/voucher.json");
const CLUSTER: ClusterId = ClusterId::from_bytes([7; 32]);
const SEED: [u8; 32] = [3; 32];
/// Where the ML-DSA key and the first signature begin in an encoded voucher.
const KEY_AT: usize = 1 + 32;
const SIGNATURES_AT: usize = KEY_AT + 1_312 + 4;

fn key_of(identity: &Identity) -> &CommittingKey {
    let Secret::Committing(key) = &identity.0 else { unreachable!() };
    key
}

fn signed<'a>(identity: &Identity, payload: &'a [u8]) -> Statement<'a> {
    Statement { tag: Domain::Request.tag(), payload, signature: identity.sign(Domain::Request, &CLUSTER, payload) }
}

fn vouch(identity: &Identity, statements: &[Statement<'_>]) -> Result<Voucher, VoucherError> {
    Voucher::new(identity, &CLUSTER, statements, &mut ChaCha20Rng::seed_from_u64(1))
}

/// The discrete logarithm of the identity of [`SEED`].
fn scalar(identity: &Identity) -> Scalar {
    let hash = |tag: &str, content: &[u8]| {
        let length = u32::try_from(tag.len()).unwrap().to_be_bytes();
        Scalar::from_bytes_mod_order_wide(&Sha512::digest([&length, tag.as_bytes(), content].concat()).into())
    };
    let opening = &key_of(identity).opening;
    hash("symbolon/identity/scalar/v1", &SEED) + hash("symbolon/identity/tweak/v1", &joined!(opening))
}

/// A valid signature by whoever has the scalar, and not the seed.
fn forged<'a>(identity: &Identity, payload: &'a [u8]) -> Statement<'a> {
    let key = ExpandedSecretKey { scalar: scalar(identity), hash_prefix: [0; 32] };
    let signature = raw_sign::<Sha512>(&key, &preimage(Domain::Request, &CLUSTER, payload), &(&key).into());
    let signature = Signature(signature.to_bytes());
    assert!(identity.public().verifies(Domain::Request, &CLUSTER, payload, &signature));
    Statement { tag: Domain::Request.tag(), payload, signature }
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
    assert!(public.verifies(Domain::Request, &CLUSTER, b"a", &signed(&identity, b"a").signature));
    assert_ne!(public, plain.public());
    assert_eq!(identity.expose_seed(), &SEED);
    assert_eq!(vouch(&plain, &[signed(&plain, b"a")]), Err(VoucherError::NotCommitting));
}

#[test]
fn an_identity_vouches_for_no_signature_that_merely_verifies() {
    let identity = committing_identity(&SEED);
    let own = signed(&identity, b"own");
    for foreign in [
        forged(&identity, b"forged"),
        forged(&identity, b"own"),
        Statement { payload: b"other", ..own },
        Statement { tag: Domain::Head.tag(), ..own },
    ] {
        assert_eq!(vouch(&identity, &[own, foreign]), Err(VoucherError::ForeignSignature));
    }
}

#[test]
fn the_scalar_does_not_help_to_make_a_voucher() {
    let [identity, forger] = [SEED, [4; 32]].map(|seed| committing_identity(&seed));
    let public = identity.public();
    let forgery = forged(&identity, b"forged").signature;
    let voucher = vouch(&identity, &[signed(&identity, b"own")]).unwrap();
    let swapped = altered(&voucher, SIGNATURES_AT, forgery.as_bytes());
    assert_eq!(swapped.verify(&public, &CLUSTER), Err(VoucherError::Invalid));

    let signatures = BTreeSet::from([forgery]);
    let message = message(&public, &CLUSTER, &signatures).unwrap();
    let ml_dsa_signature = key_of(&forger).sign_ml_dsa(&message, &mut ChaCha20Rng::seed_from_u64(2));
    let by_forger = Voucher { opening: key_of(&forger).opening.clone(), signatures, ml_dsa_signature };
    // It would work if the tweak did not depend on the inner point.
    let solved = EdwardsPoint::mul_base(&(scalar(&identity) - by_forger.opening.tweak())).compress().0;
    for inner in [&encode(&by_forger)[1..KEY_AT], &encode(&voucher)[1..KEY_AT], &solved] {
        assert_eq!(altered(&by_forger, 1, inner).verify(&public, &CLUSTER), Err(VoucherError::OtherIdentity));
    }
}

#[test]
fn a_voucher_counts_only_unchanged_for_its_identity_and_cluster() {
    let identity = committing_identity(&SEED);
    let statement = signed(&identity, b"own");
    let voucher = vouch(&identity, &[statement]).unwrap();
    assert_eq!(voucher.verify(&identity.public(), &CLUSTER), Ok(&[statement.signature].into()));
    assert_eq!(voucher.verify(&identity.public(), &ClusterId::from_bytes([8; 32])), Err(VoucherError::Invalid));
    assert_eq!(voucher.verify(&committing_identity(&[4; 32]).public(), &CLUSTER), Err(VoucherError::OtherIdentity));

    let encoded = encode(&voucher);
    assert_eq!(encoded.len(), 3_833);
    for at in (1..encoded.len()).step_by(31).chain([encoded.len() - 1]) {
        let mut changed = encoded.clone();
        changed[at] ^= 1;
        let is_valid = |changed: Voucher| changed.verify(&identity.public(), &CLUSTER).is_ok();
        assert!(!decode(&changed).is_ok_and(is_valid), "byte {at}");
    }
}

#[test]
fn a_voucher_covers_a_limited_number_of_signatures() {
    let identity = committing_identity(&SEED);
    let payloads = Vec::from_iter((0..=SIGNATURES).map(usize::to_be_bytes));
    let statements = Vec::from_iter(payloads.iter().map(|payload| signed(&identity, payload)));
    assert_eq!(vouch(&identity, &[]), Err(VoucherError::SignatureCount));
    assert_eq!(vouch(&identity, &statements), Err(VoucherError::SignatureCount));
    let mut full = vouch(&identity, &statements[1..]).unwrap();
    assert_eq!(full.verify(&identity.public(), &CLUSTER).map(BTreeSet::len), Ok(SIGNATURES));
    full.signatures.insert(statements[0].signature);
    assert_eq!(full.verify(&identity.public(), &CLUSTER), Err(VoucherError::SignatureCount));
}

#[test]
fn the_published_vector_is_reproduced() {
    let identity = committing_identity(&SEED);
    let payloads = ["first", "second"];
    let voucher = vouch(&identity, &payloads.map(|payload| signed(&identity, payload.as_bytes()))).unwrap();
    let vector = json!({
        "seed": hex::encode(SEED),
        "identity": identity.public().to_string(),
        "cluster": CLUSTER.to_string(),
        "domain": Domain::Request.tag(),
        "payloads": payloads,
        "voucher": hex::encode(encode(&voucher)),
    });
    if std::env::var_os("SYMBOLON_RECORD").is_some() {
        std::fs::write(FILE, format!("{vector:#}\n")).unwrap();
    }
    assert_eq!(serde_json::from_slice::<Value>(&std::fs::read(FILE).unwrap()).unwrap(), vector);
}
