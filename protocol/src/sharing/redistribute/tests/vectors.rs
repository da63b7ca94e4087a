//! The vectors of the specification, computed from it by another program (Python: hashlib, and the curve on integers).

use super::*;
use crate::sharing::redistribute::vote::commitments_digest;

/// Scalars of a known polynomial.
fn poly(coefficients: &[u64]) -> Poly {
    Poly(coefficients.iter().copied().map(Scalar::from).collect())
}

/// The key with the polynomial 5 + 7x among nodes 1, 2 and 3; dealers 1 and 3 draw 12 + 11x and 26 + 13x for nodes 3, 2 and 1.
#[test]
fn known_digests() {
    let key = Key::of(&poly(&[5, 7]), &[1, 2, 3]);
    assert_eq!(encode(&key.core).len(), 279 + 32 * words::extra::<G>());
    assert_vector::<G>("reshare-base", key.core.digest().as_bytes());
    let ceremony = key.moves(&[3, 2, 1], &[3, 2, 1], 2);
    let digest = ceremony.digest();
    assert_eq!(encode(&ceremony).len(), 189);
    assert_vector::<G>("reshare-ceremony", digest.as_bytes());

    let first = poly(&[12, 11]);
    let third = poly(&[26, 13]);
    let bound = commitments_digest(&digest, node(1), &first.commitments());
    assert_vector::<G>("reshare-commitments", bound.as_bytes());
    let subshare = secret(first.at(node(2)));
    assert_eq!(scalar::<G>(subshare.expose()), Some(34u64.into()));
    let subshare = ShareSecret::new(&std::array::from_fn(|at| if at == 0 { 34 } else { 0 }));
    let message =
        SubshareMessage::sign(&key.core.cluster, digest, node(1), node(2), bound, &subshare, &identity(node(1)));
    assert_eq!(message.payload().len(), 100);
    assert_eq!(
        hex::encode(&message.payload()[68..]),
        "5a5e278f094303402c7214557477a6a236019a995a5015c6117f8b5cebf6693d"
    );
    let bytes = message.to_bytes();
    let layout = [&[1][..], digest.as_bytes(), &[0, 1, 0, 2], bound.as_bytes(), message.signature.as_bytes()].concat();
    assert_eq!(
        (&bytes[..133], &bytes[133..137], &bytes[137..]),
        (&layout[..], &[0, 0, 0, 32][..], &subshare.expose()[..])
    );

    let mut log = Log::new(key, ceremony.clone());
    log.take(&dealt(&ceremony, 1, first.commitments())).unwrap();
    log.take(&dealt(&ceremony, 3, third.commitments())).unwrap();
    for i in 1..=3 {
        log.take(&acknowledged(&ceremony, i, &[1, 3], &[])).unwrap();
    }
    let core = log.dealings.result.unwrap().core;
    assert_eq!(core.verifying_shares, commitments::<G>(&[5u64, 35, 25, 15].map(Scalar::from))[1..]);
    assert_vector::<G>("reshare-transcript", core.transcript.as_bytes());
    assert_vector::<G>("reshare-core", core.digest().as_bytes());
}

#[test]
fn votes_have_the_layout_and_the_size_of_the_specification() {
    let roster: Vec<u16> = (1..=15).collect();
    let key = Key::new(&roster, 15, 1);
    let ceremony = key.refresh();
    let deal = encode(&dealt(&ceremony, 1, vec![[9; 32]; 15]));
    let head = |tag: u8| [&[1, tag, 0, 1][..], ceremony.operation.as_bytes(), &[0, 0, 0, 2]].concat();
    assert_eq!((deal.len(), &deal[..40]), (588, &head(1)[..]));
    let word = encode(&acknowledged(&ceremony, 1, &roster[..7], &roster[7..]));
    assert_eq!((word.len(), &word[..40]), (142, &head(2)[..]));
    assert_eq!(word[40..46], [0, 0, 0, 7, 0, 1]);
    // What is signed begins with the digest of the attempt.
    let DealingVote::Dealt { signature, .. } = dealt(&ceremony, 1, vec![[9; 32]]) else { unreachable!() };
    let payload = [ceremony.digest().as_bytes(), &[0, 1, 0, 0, 0, 1][..], &[9; 32]].concat();
    let public = identity(node(1)).public();
    assert!(public.verifies(crate::base::identity::Domain::Dealing, &ceremony.cluster, &payload, &signature));
}

#[test]
fn no_vote_for_a_certificate_core_is_larger_than_the_specification_says() {
    let roster: Vec<u16> = (1..=15).collect();
    let name = Name::new(&"n".repeat(64)).unwrap();
    let core = Key::new(&roster, 15, 1).core;
    let core = CertificateCore { name, previous: Some(core.digest()), ..core };
    let possession = crate::crypto::pop::Pop { commitment: [0; 32], response: [0; 32] };
    let signature = crate::base::identity::Signature::from_bytes([0; 64]);
    let ready = crate::format::v1::certificate::Ready { possession, signature };
    assert_eq!(encode(&Vote::Ready { node: node(1), core, ready }).len(), 931 + 32 * words::extra::<G>());
}
