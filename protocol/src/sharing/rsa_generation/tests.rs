//! Honest runs. The simulator has the cheaters.

use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use super::party::{Next, Party, Round};
use super::*;
use crate::crypto::rsa::{DELTA, EXPONENT, Integer, Modulus, weight};
use crate::crypto::secrecy::testing::{secret_rng, sent, without_leaks};
use crate::sharing::replicated::Outgoing;

/// Runs all parties to the end.
pub(crate) fn generate(bits: u32, t: usize, seed: u64) -> Vec<Generated> {
    generate_from(bits, t, &mut ChaCha20Rng::seed_from_u64(seed))
}

fn generate_from(bits: u32, t: usize, rng: &mut ChaCha20Rng) -> Vec<Generated> {
    let threshold = Threshold::new(t, t).unwrap();
    let terms = (0..2 * t - 1).map(|me| Terms::new(&Digest::from_bytes([7; 32]), bits, threshold, me).unwrap());
    let (mut parties, mut sent): (Vec<_>, Vec<Outgoing>) = terms.map(|terms| Party::start(terms, rng)).unzip();
    let mut results = Vec::new();
    while results.is_empty() {
        let round = Vec::from_iter(sent.drain(..).map(|outgoing| published(parties[0].round(), outgoing)));
        for (me, party) in std::mem::take(&mut parties).into_iter().enumerate() {
            let messages = Vec::from_iter(round.iter().map(|from| from.to(me)));
            assert!(messages.iter().all(|message| message.len() <= MESSAGE_BYTES));
            match party.advance(&messages).unwrap() {
                Next::Round(party, outgoing) => {
                    parties.push(party);
                    sent.push(outgoing);
                }
                Next::Done(generated) => results.push(generated),
            }
        }
    }
    results
}

/// A message as its recipients see it. Revealed contributions stay secret, and an echo depends on no secret.
fn published(round: Round, outgoing: Outgoing) -> Outgoing {
    match outgoing {
        Outgoing::Broadcast(message) if round != Round::Echo && !message.is_empty() => {
            Outgoing::Broadcast(sent(&message))
        }
        other => other,
    }
}

mod constant_time {
    use super::*;

    #[test]
    fn parties_generate_an_rsa_key() {
        for t in 2..=4 {
            without_leaks(|| {
                for generated in generate_from(256, t, &mut secret_rng(1)) {
                    sent(&generated.share.to_bytes());
                }
            });
        }
    }
}

#[test]
fn any_t_shares_sign_and_match_the_commitments() {
    for t in 2..=4 {
        let results = generate(256, t, 1);
        let modulus = Modulus::of_any_size(&results[0].modulus.0).unwrap();
        assert_eq!(modulus.bits(), 256);
        let mut commitments = vec![modulus.secret_commitment()];
        commitments.extend(results[0].commitments.iter().map(|one| modulus.decode(&one.0).unwrap()));
        assert_eq!(commitments.len(), t);
        for (position, result) in (1..).zip(&results) {
            assert_eq!((&result.commitments, result.transcript), (&results[0].commitments, results[0].transcript));
            let share = result.share.integer().unwrap();
            assert!(modulus.is_commitment(&modulus.evaluate(&commitments, position), share, 256 + 130).unwrap());
        }
        // The last t shares give Δ⁴·d, which must invert e for a base that the protocol never used.
        let positions = Vec::from_iter((1..=results.len() as u8).skip(t - 1));
        let terms = positions.iter().map(|i| {
            results[usize::from(*i) - 1].share.integer().unwrap().times(weight(*i, positions.iter().copied()))
        });
        let scaled = terms.fold(Integer::from(0), |sum, term| sum.plus(&term));
        let exponent = (0..4).fold(scaled, |rest, _| rest.divided_vartime(DELTA).unwrap());
        let message = modulus.decode(&[5; 32]).unwrap();
        let signature = Modulus::secret_power(&message, &exponent, 256).unwrap();
        assert_eq!(Modulus::power(&signature, EXPONENT.into()), message);
    }
}

#[test]
fn only_supported_terms_start() {
    let terms =
        |bits, t, me| Terms::new(&Digest::from_bytes([7; 32]), bits, Threshold::new(t, t).unwrap(), me).is_some();
    assert!(terms(4096, 4, 6) && terms(256, 2, 0));
    assert!(!terms(2048, 5, 0) && !terms(2048, 2, 3) && !terms(2000, 2, 0) && !terms(4224, 2, 0) && !terms(128, 2, 0));
}
