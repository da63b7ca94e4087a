//! Whole sessions, with a signer that changes what it sends.

use std::collections::BTreeSet;
use std::sync::Arc;

use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;
use serde_json::json;

use super::*;
use crate::base::party_set::PartySet;
use crate::base::wire::encode;
use crate::crypto::group::testing::identity;
use crate::format::v1::certificate::CertificateCore;
use crate::model::seats::Seats;
use crate::model::suite::{KeySuite, MlDsaContext};
use crate::schemes::multiparty::rounds::Outgoing;
use crate::schemes::multiparty::selection::subsets;
use crate::sharing::generate::ShareSecret;
use crate::sharing::ml_dsa_generation::tests::{Shares, generate};

const MESSAGE: &[u8] = b"a message";

/// What one signer sent to another.
#[derive(Clone)]
struct Sent {
    /// Counts the rounds of all attempts, from 0.
    round: usize,
    from: NodeId,
    is_withheld: bool,
    bytes: Vec<u8>,
}

struct Session {
    core: Arc<CertificateCore>,
    shares: Shares,
    signers: Vec<NodeId>,
    context: MlDsaContext,
    payload_type: &'static str,
    messages: Vec<Bytes>,
    execution: u8,
    moment: Moment,
}

impl Session {
    fn new(suite: KeySuite, threshold: usize) -> Self {
        let (core, shares) = generate(suite, threshold);
        Self {
            core: Arc::new(core),
            signers: shares.keys().copied().take(threshold).collect(),
            shares,
            context: MlDsaContext::default(),
            payload_type: payload::RAW,
            messages: vec![Bytes(MESSAGE.to_vec())],
            execution: 1,
            moment: Moment::default(),
        }
    }

    fn key(&self) -> VerifyingKey {
        self.core.verifying_key().unwrap()
    }

    fn party(&self, me: NodeId) -> (Seat, Signer) {
        let share = ShareSecret::from_bytes(&self.shares[&me].to_bytes()).unwrap();
        let signer = Signer::new(Arc::clone(&self.core), share, &identity(me), None)
            .for_ml_dsa(self.context.clone(), self.moment);
        (Seat { me, signers: self.signers.clone(), execution: Digest::from_bytes([self.execution; 32]) }, signer)
    }

    /// Runs the signers in step, until the first of them ends. `relay` may change what the others get.
    fn run(&self, mut relay: impl FnMut(&mut Sent)) -> Result<Vec<Bytes>, Refusal> {
        let rng = &mut ChaCha20Rng::seed_from_u64(1);
        let mut steps = Vec::new();
        for me in &self.signers {
            let (seat, signer) = self.party(*me);
            steps.push(signer.start(seat, self.payload_type, &self.messages, rng)?);
        }
        for round in 0.. {
            let mut inboxes: BTreeMap<NodeId, Messages> = BTreeMap::new();
            let mut rounds = Vec::new();
            for (from, step) in self.signers.iter().copied().zip(steps) {
                let (messages, is_withheld, next) = match step {
                    Step::Done(signatures) => return Ok(signatures),
                    Step::Send(Outgoing::Open(messages), next) => (messages, false, next),
                    Step::Send(Outgoing::Withheld(withheld), next) => (Outgoing::released(&withheld.0)?, true, next),
                };
                for (to, Bytes(bytes)) in messages {
                    let mut sent = Sent { round, from, is_withheld, bytes };
                    relay(&mut sent);
                    inboxes.entry(to).or_default().insert(from, Bytes(sent.bytes));
                }
                rounds.push(next);
            }
            let finished = rounds.into_iter().zip(inboxes.into_values()).map(|(next, inbox)| next.finish(inbox, rng));
            steps = finished.collect::<Result<_, _>>()?;
        }
        unreachable!()
    }

    fn transcript(&self) -> Vec<Sent> {
        let mut all = Vec::new();
        self.run(|sent| all.push(sent.clone())).unwrap();
        all
    }

    /// Why a session ends in which the last signer's messages are changed. The first signer must not respond.
    fn refusal_before_any_response(&self, mut change: impl FnMut(&mut Sent)) -> String {
        let relay = |sent: &mut Sent| {
            assert!(!sent.is_withheld, "a signer has responded");
            if Some(&sent.from) == self.signers.last() {
                change(sent);
            }
        };
        self.run(relay).unwrap_err().message
    }
}

#[test]
fn every_set_of_signers_signs() {
    for (suite, threshold) in [(KeySuite::MlDsa44, 3), (KeySuite::MlDsa65, 2), (KeySuite::MlDsa87, 2)] {
        let mut session = Session::new(suite, threshold);
        for signers in subsets(&Vec::from_iter(session.shares.keys().copied()), threshold) {
            session.signers = signers;
            assert!(session.key().verifies(MESSAGE, &session.run(|_| ()).unwrap()[0].0));
        }
    }
}

#[test]
fn the_partition_gives_each_piece_to_one_holder_and_is_balanced() {
    for (threshold, most) in [(2, 2), (3, 4)] {
        let seats = Seats::new(usize::from(2 * threshold - 1), threshold - 1).unwrap();
        for set in PartySet::all(2 * threshold - 1, threshold) {
            for signers in [Vec::from_iter(set.iter()), Vec::from_iter(set.iter()).into_iter().rev().collect()] {
                let takers = Vec::from_iter(seats.partition(&signers).map(Option::unwrap));
                assert!(
                    seats.pieces().zip(&takers).all(|(lacking, seat)| set.contains(*seat) && !lacking.contains(*seat))
                );
                assert!(signers.iter().all(|seat| takers.iter().filter(|taker| *taker == seat).count() <= most));
            }
        }
    }
}

#[test]
fn a_signature_has_its_context_and_its_message() {
    let mut session = Session::new(KeySuite::MlDsa44, 2);
    let key = session.key();
    session.context = MlDsaContext::new(&[7; 255]).unwrap();
    session.messages = (0..4).map(|number| Bytes(vec![number])).collect();
    let signatures = session.run(|_| ()).unwrap();
    assert_eq!(signatures.len(), 4);
    for (Bytes(message), Bytes(signature)) in session.messages.iter().zip(&signatures) {
        assert!(session.context.verifies(&key, message, signature) && !key.verifies(message, signature));
    }
    session.payload_type = payload::DIGEST;
    session.messages = vec![Bytes(MlDsaContext::default().digest(&key, MESSAGE).unwrap().to_vec())];
    assert!(key.verifies(MESSAGE, &session.run(|_| ()).unwrap()[0].0));
}

#[test]
fn only_responses_depend_on_the_pieces_and_they_are_withheld() {
    assert!(
        Session::new(KeySuite::MlDsa44, 2).transcript().iter().all(|sent| sent.is_withheld == (sent.round % 3 == 2))
    );
}

#[test]
fn a_repeated_random_source_repeats_no_nonce() {
    let mut session = Session::new(KeySuite::MlDsa44, 2);
    let mut seen = BTreeSet::new();
    let mut is_new = |session: &Session| {
        let commitments = session.transcript().into_iter().filter(|sent| sent.round % 3 == 1);
        commitments.into_iter().all(|sent| seen.insert(sent.bytes))
    };
    assert!(is_new(&session));
    session.execution = 2;
    assert!(is_new(&session));
    session.messages = vec![Bytes(b"another".to_vec()); 2];
    assert!(is_new(&session));
    session.moment.serial += 1;
    assert!(is_new(&session));
    session.moment.boot += 1;
    assert!(is_new(&session));
    session.moment.clock_ms += 1;
    assert!(is_new(&session));
    assert!(!is_new(&session), "the source does repeat");
}

#[test]
fn a_commitment_that_was_not_announced_gets_no_response() {
    let mut session = Session::new(KeySuite::MlDsa44, 2);
    let unannounced = "revealed another commitment";
    let change = |sent: &mut Sent| sent.bytes[1] ^= u8::from(sent.round == 1);
    assert!(session.refusal_before_any_response(change).contains(unannounced));

    let earlier = session.transcript();
    let replay = |from: NodeId| {
        let earlier = earlier.clone();
        move |sent: &mut Sent| {
            sent.bytes
                .clone_from(&earlier.iter().find(|old| (old.round, old.from) == (sent.round, from)).unwrap().bytes);
        }
    };
    assert!(session.refusal_before_any_response(replay(session.signers[0])).contains(unannounced), "its own");
    session.execution = 2;
    assert!(session.refusal_before_any_response(replay(session.signers[1])).contains(unannounced), "another session's");
    session.execution = 1;
    session.messages = vec![Bytes(b"another".to_vec())];
    assert!(session.refusal_before_any_response(replay(session.signers[1])).contains(unannounced), "another message's");
}

#[test]
fn an_announced_commitment_that_is_not_canonical_gets_no_response() {
    let session = Session::new(KeySuite::MlDsa44, 2);
    let commitment = vec![0xff; 3 * Level::MlDsa44.public_piece_bytes()];
    let mu = session.context.digest(&session.key(), MESSAGE).unwrap();
    let (Seat { me, signers, execution }, _) = session.party(session.signers[1]);
    let mut bytes = joined!(session.core.digest(), execution, signers, 0_u64, 0_u64, Bytes(mu.to_vec()), me);
    bytes.extend(&commitment);
    let hash = encode(&tagged_hash("symbolon/ml-dsa/commitment/v1", &bytes));
    let change = |sent: &mut Sent| sent.bytes.clone_from(if sent.round == 0 { &hash } else { &commitment });
    assert!(session.refusal_before_any_response(change).contains("malformed"));
}

#[test]
fn a_signer_that_always_rejects_costs_a_bounded_number_of_attempts() {
    let session = Session::new(KeySuite::MlDsa44, 2);
    let mut responses = 0;
    let reject = |sent: &mut Sent| {
        if sent.is_withheld {
            responses += u64::from(sent.from == session.signers[0]);
            sent.bytes = vec![0; 3];
        }
    };
    assert_eq!(session.run(reject).unwrap_err().code, ErrorCode::PeerMisbehaved);
    assert_eq!(responses, ATTEMPTS_PER_SIGNATURE);
}

#[test]
fn a_false_piece_does_not_sign() {
    let mut session = Session::new(KeySuite::MlDsa44, 2);
    let me = session.signers[0];
    session.shares.insert(me, ShareSecret::new(session.shares[&me].expose()).with_pieces(&[[1; 32], [2; 32]]));
    assert_eq!(session.run(|_| ()).unwrap_err().code, ErrorCode::StorageFailed);
}

/// `check_ml_dsa.py` computes the same from the specification.
#[test]
fn an_attempt_matches_its_vector() {
    let mut session = Session::new(KeySuite::MlDsa44, 2);
    session.context = MlDsaContext::new(b"context").unwrap();
    let key = session.key();
    let mu = session.context.digest(&key, MESSAGE).unwrap();
    let pieces = session.core.pieces();
    let held = session.shares.iter().flat_map(|(node, share)| pieces.held_by(*node).into_iter().zip(share.pieces()));
    let seeds = Vec::from_iter(BTreeMap::from_iter(held).into_values().map(hex::encode));
    let signer = |me: &NodeId| {
        let (seat, signer) = session.party(*me);
        let key = PublicKey::new(Level::MlDsa44, key.as_bytes()).unwrap();
        symbolon_mithril::Signer::new(key, Shape::TwoOfThree, &own_seeds(&seat, &signer).unwrap()).unwrap()
    };
    let signers = Vec::from_iter(session.signers.iter().map(signer));
    let attempt = |number: u8| {
        let randomness = [[2 * number; 32], [2 * number + 1; 32]];
        let commitments = [0, 1].map(|at| signers[at].commit(&randomness[at]).commitment());
        let respond =
            |at: usize| signers[at].respond(signers[at].commit(&randomness[at]), &mu, &[&commitments[1 - at]]);
        let responses = [0, 1].map(|at| respond(at).unwrap().response());
        let has_rejection = responses[0].len() != responses[1].len();
        let signature = signers[0].combine(respond(0).unwrap(), &[&responses[1]]).unwrap().filter(|_| has_rejection)?;
        let signers = [0, 1].map(|at| {
            json!({
                "seat": pieces.seated().unwrap().1[&session.signers[at]], "randomness": hex::encode(randomness[at]),
                "commitment": hex::encode(&commitments[at]), "response": hex::encode(&responses[at]),
            })
        });
        Some(json!({
            "level": 44, "threshold": 2, "rho": hex::encode(&key.as_bytes()[..32]), "seeds": seeds,
            "public_key": key.to_string(), "context": session.context.attribute_value(), "message": hex::encode(MESSAGE),
            "signers": signers, "signature": hex::encode(signature),
        }))
    };
    let vector = (0..64).find_map(attempt).unwrap();
    assert_eq!(crate::testing::published_vector("ml-dsa.json", &vector), vector);
}
