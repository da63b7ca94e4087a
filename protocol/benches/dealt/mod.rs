//! A key for benchmarks.

use curve25519_dalek::{EdwardsPoint, Scalar};
use rand_core::OsRng;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::id::{ClusterId, Digest, Epoch, KeyId, KeyVersion, Name, NodeId, Threshold};
use symbolon_protocol::request::Suite;

/// A key whose polynomial lies open: nothing but a benchmark may use one.
pub(crate) fn deal(t: u16, n: u16) -> (CertificateCore, Vec<(NodeId, [u8; 32])>) {
    let polynomial: Vec<Scalar> = (0..t).map(|_| Scalar::random(&mut OsRng)).collect();
    let at =
        |x: u16| polynomial.iter().rev().fold(Scalar::ZERO, |sum, coefficient| sum * Scalar::from(x) + coefficient);
    let public = |secret: Scalar| EdwardsPoint::mul_base(&secret).compress().to_bytes();
    let nodes: Vec<NodeId> = (1..=n).map(|number| NodeId::new(number).unwrap()).collect();
    let core = CertificateCore {
        cluster: ClusterId::from_bytes([7; 32]),
        key: KeyId::from_bytes([1; 32]),
        name: Name::new("release-app").unwrap(),
        version: KeyVersion::FIRST,
        suite: Suite::Ed25519,
        public_key: public(at(0)),
        roster: nodes.clone(),
        holders: nodes.clone(),
        threshold: Threshold::new(usize::from(t), nodes.len()).unwrap(),
        membership: 0,
        epoch: Epoch::FIRST,
        verifying_shares: (1..=n).map(|number| public(at(number))).collect(),
        transcript: Digest::from_bytes([2; 32]),
        previous: None,
    };
    let shares = nodes.iter().map(|node| (*node, at(node.get()).to_bytes())).collect();
    (core, shares)
}
