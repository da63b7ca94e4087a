//! What the tests that run once per group share.

use std::collections::BTreeMap;

use frost_core::keys::{KeyPackage, PublicKeyPackage, SigningShare, VerifyingShare};
use frost_core::{Ciphersuite, Identifier, SigningPackage, VerifyingKey, round1, round2};
use rand_chacha::ChaCha20Rng;
use rand_core::RngCore as _;
use vsss_rs::elliptic_curve::ff::PrimeField;

use super::{DkgGroup, Ed25519, Group, P256, Secp256k1, commit};
use crate::base::id::{ClusterId, Epoch, KeyId, KeyVersion, NodeId, OperationId, Threshold};
use crate::base::identity::{Identity, PublicKey, Signature};
use crate::base::step::{Step, Write};
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::key::Suite;
use crate::format::words::{self, Word};
use crate::model::suite::KeySuite;
use crate::sharing::generate::{Ceremony, ShareSecret};
use crate::testing::name;
pub(crate) use crate::testing::node;

/// Compiles a test module once per group. In it, `super::G` is the group and `super::Other` another.
macro_rules! for_each_group {
    ($tests:ident) => {
        $crate::crypto::group::testing::for_each_group!($tests, on_ed25519, Ed25519, P256);
        $crate::crypto::group::testing::for_each_group!($tests, on_p256, P256, Secp256k1);
        $crate::crypto::group::testing::for_each_group!($tests, on_secp256k1, Secp256k1, Ed25519);
    };
    ($tests:ident, $module:ident, $group:ident, $other:ident) => {
        #[path = "."]
        #[allow(unused_imports, clippy::duplicate_mod, clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
        mod $module {
            use $crate::crypto::group::{$group as G, $other as Other};
            mod $tests;
        }
    };
}
pub(crate) use for_each_group;

/// What a group is tested against.
pub(crate) trait Tested: DkgGroup {
    /// A suite whose keys are shared in it.
    const SUITE: KeySuite;
    /// How many cases a property test runs. Only the arithmetic of Ed25519 is fast.
    const CASES: u32 = 8;
    /// Lines of a label and a hexadecimal value.
    const VECTORS: &str;
    /// The unmodified ciphersuite of the FROST crates.
    type Reference: Ciphersuite;

    /// Whether verifiers other than FROST's, if there are any, accept a signature.
    fn others_accept(_key: &Self::Encoding, _message: &[u8], _signature: &[u8]) -> bool {
        true
    }
}

impl Tested for Ed25519 {
    const SUITE: KeySuite = KeySuite::Ed25519;
    const CASES: u32 = 256;
    const VECTORS: &str = include_str!("../../../tests/vectors/ed25519.txt");
    type Reference = frost_ed25519::Ed25519Sha512;

    fn others_accept(key: &[u8; 32], message: &[u8], signature: &[u8]) -> bool {
        let signature: [u8; 64] = signature.try_into().unwrap();
        ed25519_dalek::VerifyingKey::from_bytes(key).unwrap().verify_strict(message, &signature.into()).is_ok()
            && PublicKey::from_bytes(key).unwrap().verifies_raw(message, &Signature::from_bytes(signature))
    }
}

impl Tested for P256 {
    const SUITE: KeySuite = KeySuite::EcdsaP256;
    const VECTORS: &str = include_str!("../../../tests/vectors/p256.txt");
    type Reference = frost_p256::P256Sha256;
}

impl Tested for Secp256k1 {
    const SUITE: KeySuite = KeySuite::EcdsaSecp256k1;
    const VECTORS: &str = include_str!("../../../tests/vectors/secp256k1.txt");
    type Reference = frost_secp256k1::Secp256K1Sha256;
}

/// The words of the commitments to some scalars.
pub(crate) fn commitments<G: Group>(scalars: &[G::Scalar]) -> Vec<Word> {
    words::pack::<G>(&scalars.iter().map(commit::<G>).collect::<Vec<_>>())
}

/// The group's vectors with a label, of which there must be at least one.
pub(crate) fn vectors<G: Tested, const N: usize>(label: &str) -> Vec<[u8; N]> {
    lines(G::VECTORS, label)
}

pub(crate) fn lines<const N: usize>(vectors: &str, label: &str) -> Vec<[u8; N]> {
    let values = vectors.lines().filter_map(|line| line.strip_prefix(label)?.strip_prefix(' '));
    let values: Vec<_> = values.map(|value| hex::decode(value).unwrap().try_into().unwrap()).collect();
    assert!(!values.is_empty(), "no vector {label}");
    values
}

/// Asserts that a value equals the group's vector.
#[track_caller]
pub(crate) fn assert_vector<G: Tested>(label: &str, value: &[u8]) {
    let line = format!("{label} {}", hex::encode(value));
    assert!(G::VECTORS.lines().any(|known| known == line), "not a vector: {line}");
}

pub(crate) fn nodes(numbers: &[u16]) -> Vec<NodeId> {
    numbers.iter().copied().map(node).collect()
}

/// The first attempt to generate a key, in which the whole roster takes part.
pub(crate) fn generation<G: Tested>(roster: Vec<NodeId>, threshold: usize) -> Ceremony {
    Ceremony {
        cluster: ClusterId::from_bytes([1; 32]),
        operation: OperationId::from_bytes([2; 32]),
        key: G::SUITE.mark(KeyId::from_bytes([3; 32])),
        name: name("release"),
        version: KeyVersion::FIRST,
        suite: Suite::Ed25519,
        threshold: Threshold::new(threshold, roster.len()).unwrap(),
        holders: roster.clone(),
        roster,
        membership: 0,
        epoch: Epoch::FIRST,
        base: None,
    }
}

pub(crate) fn identity(node: NodeId) -> Identity {
    crate::testing::identity(node.get())
}

pub(crate) fn key_of(node: NodeId) -> Option<PublicKey> {
    (node.get() < 100).then(|| identity(node).public())
}

pub(crate) fn release<E>(step: Step<E>) -> (Vec<Write>, Vec<E>) {
    let (writes, sealed) = step.split();
    (writes.list().to_vec(), sealed.release(&writes.durable()))
}

pub(crate) fn random<G: Group>(rng: &mut ChaCha20Rng) -> G::Scalar {
    let mut bytes = [0; 64];
    rng.fill_bytes(&mut bytes);
    G::reduce(&bytes)
}

pub(crate) fn secret(scalar: impl PrimeField<Repr: Into<[u8; 32]>>) -> ShareSecret {
    ShareSecret::new(&scalar.to_repr().into())
}

/// Whether these shares produce a valid signature under the key, with the reference implementation of FROST.
#[expect(clippy::indexing_slicing, reason = "tests")]
pub(crate) fn signs<G: Tested>(
    core: &CertificateCore,
    signers: &[(NodeId, &ShareSecret)],
    rng: &mut ChaCha20Rng,
) -> bool {
    let public = core.public_shares::<G>().unwrap();
    let points: Vec<_> =
        [public.public_key].into_iter().chain(public.shares.into_iter().map(|(_, share)| share)).collect();
    let key = VerifyingKey::<G::Reference>::deserialize(points[0].as_ref()).unwrap();
    let t = u16::try_from(core.threshold.get()).unwrap();
    let id = |i: &NodeId| Identifier::try_from(i.get()).unwrap();
    let mut packages = Vec::new();
    let mut commitments = BTreeMap::new();
    for (i, share) in signers {
        let share = SigningShare::deserialize(share.expose()).unwrap();
        let (nonces, commitment) = round1::commit(&share, rng);
        commitments.insert(id(i), commitment);
        packages.push((nonces, KeyPackage::new(id(i), share, share.into(), key, t)));
    }
    let package = SigningPackage::new(commitments, b"message");
    let shares = packages.iter().map(|(nonces, key)| (*key.identifier(), round2::sign(&package, nonces, key).unwrap()));
    let verifying = points[1..].iter().map(|share| VerifyingShare::deserialize(share.as_ref()).unwrap());
    let public = PublicKeyPackage::new(core.roster.iter().map(id).zip(verifying).collect(), key, Some(t));
    let Ok(signature) = frost_core::aggregate(&package, &shares.collect(), &public) else { return false };
    key.verify(b"message", &signature).is_ok()
        && G::others_accept(&points[0], b"message", &signature.serialize().unwrap())
}

/// The rank of rows, by elimination.
#[expect(clippy::indexing_slicing, reason = "tests")]
pub(crate) fn rank<Scalar: PrimeField>(mut rows: Vec<Vec<Scalar>>) -> usize {
    let width = rows.first().map_or(0, Vec::len);
    let mut rank = 0;
    for column in 0..width {
        let Some(pivot) = (rank..rows.len()).find(|row| rows[*row][column] != Scalar::ZERO) else { continue };
        rows.swap(rank, pivot);
        let scale = rows[rank][column].invert().unwrap();
        let above = rows[rank].clone();
        for row in rows.iter_mut().skip(rank + 1) {
            let factor = row[column] * scale;
            row.iter_mut().zip(&above).for_each(|(cell, above)| *cell -= factor * above);
        }
        rank += 1;
    }
    rank
}
