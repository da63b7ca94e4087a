//! Ed25519 signing with secret shares and nonces.

use super::*;
use crate::crypto::secrecy::testing::{secret, secret_rng, sent, without_leaks};

fn sign(backend: Backend) {
    let dealt = deal(&[1, 2].map(id), 2, &mut ChaCha20Rng::seed_from_u64(0));
    let verifying = Vec::from_iter(dealt.shares.iter().map(|(node, _, verifying)| (*node, *verifying)));
    let group = Arc::new(KeyGroup::with_backend(&core_of(dealt.public_key, 2, &verifying), backend).unwrap());
    let rng = &mut secret_rng(1);
    let mut signers = Vec::new();
    let mut commitments = BTreeMap::new();
    for (node, share, _) in &dealt.shares {
        let share = HolderShare::of_group(*node, Zeroizing::new(secret(**share)), Arc::clone(&group)).unwrap();
        let nonces = backend.commit_some(&share, 3, rng).unwrap().pop().unwrap();
        commitments.insert(*node, Commitment::decode_sent([nonces.sent()]).unwrap().remove(0));
        signers.push((share, nonces));
    }
    let package = backend.package(&group, &commitments, b"message").unwrap();
    let sign = |(share, nonces): (HolderShare, Nonces)| {
        let bytes = sent(&package.sign(&share, nonces).unwrap());
        (share.node(), SignatureShare::decode(&bytes.try_into().unwrap()).unwrap())
    };
    assert!(package.signature(&signers.into_iter().map(sign).collect()).is_some());
}

#[test]
fn the_fast_backend_signs() {
    without_leaks(|| sign(Backend::Fast));
}

#[test]
fn the_reference_backend_signs() {
    without_leaks(|| sign(Backend::FrostCore));
}
