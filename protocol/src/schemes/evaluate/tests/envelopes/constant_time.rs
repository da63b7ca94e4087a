//! A holder's side of evaluation, with secret shares and PRF keys.

use curve25519_dalek_5::{EdwardsPoint, Scalar};

use super::*;
use crate::crypto::secrecy::testing::{classify, sent, without_leaks};

impl Cluster {
    fn classify(&self) {
        self.shares.values().flatten().for_each(|share| classify(share.secret()));
        self.prf_keys.values().for_each(classify);
    }
}

#[test]
fn holders_answer_an_envelope() {
    let mut cluster = Cluster::new();
    let recipient = cluster.recipient(ROOT);
    let classical = cluster.create("classical", KeyPurpose::Derive);
    let post_quantum = cluster.create_post_quantum("post-quantum", KeyPurpose::Derive).unwrap();
    let all = cluster.mixed_under(&recipient, post_quantum, classical);
    cluster.classify();
    without_leaks(|| {
        let replies = cluster.replies([1, 3], &recipient, &all).map(|reply| decode(&sent(&encode(&reply))).unwrap());
        let mut opened = open(&recipient, &all, &replies);
        for Asked { request, core, .. } in &all {
            assert!(Proved::combine(core, &request.digest(), &take(&mut opened, &request.digest())).is_ok());
        }
    });
}

#[test]
fn holders_answer_single_requests() {
    let mut cluster = Cluster::new();
    let derive = cluster.create("derive", KeyPurpose::Derive);
    let agree = cluster.create("agree", KeyPurpose::Agree);
    let sender = |number: u8| Item::Value(EdwardsPoint::mul_base(&Scalar::from(number)).to_montgomery().0);
    cluster.classify();
    without_leaks(|| {
        for (key, operation) in [(derive, Operation::Mac), (agree, Operation::Agree)] {
            let answered =
                cluster.evaluate(ROOT, (key, Some(KeyVersion::FIRST)), operation, [1, 2, 3].map(sender).into());
            let answered = answered.unwrap();
            let received = answered.contributions.iter().skip(1).map(|one| decode(&sent(&encode(one))).unwrap());
            assert_eq!(answered.finish(&Vec::from_iter(received)).unwrap().len(), 3);
        }
    });
}
