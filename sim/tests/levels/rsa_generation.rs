//! RSA generation at 256 bits, among parties of which up to t-1 cheat (`docs/spec/simulation.md`).
//!
//! [`run`] passes the messages, [`cheaters`] alters them, and [`auditor`] checks every run against what [`oracle`]
//! computes from all seeds.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "tests")]

mod auditor;
mod cheaters;
mod oracle;
mod run;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;

use sha2::{Digest as _, Sha256};
use symbolon_protocol::internal::rsa_generation::{Fault, MESSAGE_BYTES, Round};

use self::auditor::TRUE_MODULUS;
use self::cheaters::{Attack, Audience, Garbage};
use self::run::{Outcome, Run};
use crate::scale;

const THRESHOLDS: [usize; 3] = [2, 3, 4];
const ROUNDS: [Round; 12] = {
    use Round::*;
    [Commit, Echo, Reveal, Product, Check, Coin, Sigma, Tau, Filter, Trial, Residues, Exponent]
};
const VECTORS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/levels/rsa_generation/vectors.txt");

fn seeds() -> Range<u64> {
    0..scale::pick(1, 3, 20)
}

/// Plays an attack with a seed, or a later one if that gives no occasion for it. An honest run must take more than one
/// batch, or it could repeat nothing. No invariant may break.
#[track_caller]
fn play(threshold: usize, seed: u64, attack: Attack) -> Run {
    let runs = (0..10).map(|tries| run::play(threshold, seed + 1_000 * tries, attack));
    let mut runs = runs.map(|run| run.unwrap_or_else(|why| panic!("t = {threshold}, seed {seed}, {attack:?}: {why}")));
    runs.find(|run| if attack == Attack::None { run.oracle.batch.start > 0 } else { run.cheaters.has_cheated }).unwrap()
}

#[track_caller]
fn aborts(threshold: usize, seed: u64, attack: Attack, fault: Fault) {
    assert_eq!(play(threshold, seed, attack).outcome, Outcome::Aborted(fault), "t = {threshold}, {seed}, {attack:?}");
}

fn each_threshold_and_seed() -> impl Iterator<Item = (usize, u64)> {
    THRESHOLDS.into_iter().flat_map(|threshold| seeds().map(move |seed| (threshold, seed)))
}

#[test]
fn honest_parties_get_a_biprime_of_which_every_coalition_lacks_a_piece() {
    for (threshold, seed) in each_threshold_and_seed() {
        let run = play(threshold, seed, Attack::None);
        assert_eq!(run.outcome, Outcome::Key);
        let parties = 0..2 * threshold - 1;
        let pieces = &run.oracle.pieces;
        assert_eq!(pieces.len(), [3, 10, 35][threshold - 2]);
        let seen = |party| Vec::from_iter(run.rounds.iter().flat_map(|(_, mail)| mail.inbox(party))).concat();
        let seen = Vec::from_iter(parties.clone().map(seen));
        for group in pieces {
            let knows = |party: &usize| {
                let mut secrets = group.contributions.iter().chain([&group.seed]);
                secrets.any(|secret| memchr::memmem::find(&seen[*party], secret).is_some())
            };
            assert_eq!(Vec::from_iter(parties.clone().filter(knows)), group.members);
            assert_eq!(group.members.len(), threshold);
            assert_eq!(pieces.iter().filter(|other| other.members == group.members).count(), 1);
        }
    }
}

#[test]
fn a_lie_in_any_round_of_an_rsa_generation_is_caught() {
    for (threshold, seed) in each_threshold_and_seed() {
        for round in ROUNDS {
            for audience in [Audience::All, Audience::One] {
                let run = play(threshold, seed, Attack::Lie(round, audience));
                let expected = match (round, audience) {
                    (Round::Commit | Round::Product | Round::Check | Round::Filter, Audience::One)
                    | (Round::Echo, _) => Outcome::Aborted(Fault::EchoDiffers),
                    // Otherwise the parties would have unequal seeds.
                    (Round::Commit | Round::Reveal, _) => Outcome::Aborted(Fault::WrongReveal(run.cheaters.last())),
                    (Round::Product | Round::Check, _) => Outcome::Aborted(Fault::WrongProduct),
                    // It only vetoes a candidate.
                    (Round::Filter, _) => Outcome::Key,
                    (Round::Coin | Round::Sigma | Round::Tau | Round::Trial | Round::Residues | Round::Exponent, _) => {
                        Outcome::Aborted(Fault::CopiesDiffer)
                    }
                };
                assert_eq!(run.outcome, expected, "t = {threshold}, seed {seed}, {round:?} to {audience:?}");
            }
        }
    }
}

#[test]
fn no_power_is_taken_under_a_modulus_of_smooth_order() {
    for (threshold, seed) in each_threshold_and_seed() {
        aborts(threshold, seed, Attack::SmoothModulus, Fault::WrongProduct);
        // The planted bug: the cheaters learn the coin before they fix c, and so the same attack succeeds.
        let broken = run::play(threshold, seed, Attack::SmoothModulusWithCoin).err().unwrap();
        assert!(broken.starts_with(TRUE_MODULUS), "{broken}");
    }
}

#[test]
fn a_composite_that_is_forced_past_the_filter_fails_the_trials() {
    for (threshold, seed) in each_threshold_and_seed() {
        aborts(threshold, seed, Attack::ForceComposite, Fault::NotBiprime);
    }
}

#[test]
fn a_cheater_that_vetoes_every_candidate_ends_the_attempt() {
    for threshold in 2..=scale::pick(2, 4, 4) {
        let run = play(threshold, 0, Attack::Veto);
        assert_eq!(run.outcome, Outcome::Aborted(Fault::OutOfCandidates));
        assert_eq!(run.rounds.iter().filter(|(round, _)| *round == Round::Product).count() * 1_024, 256 * 256 / 2);
    }
}

#[test]
fn a_message_of_the_wrong_length_names_its_sender_and_no_garbage_panics() {
    let lengths = [Garbage::Length(0), Garbage::Length(MESSAGE_BYTES), Garbage::Shorter, Garbage::Longer];
    for threshold in 2..=scale::pick(2, 3, 4) {
        for round in ROUNDS {
            for garbage in lengths {
                let run = play(threshold, 0, Attack::Garble(round, garbage));
                let named = Outcome::Aborted(Fault::Malformed(run.cheaters.last()));
                assert_eq!(run.outcome, named, "t = {threshold}, {round:?}, {garbage:?}");
            }
            for byte in [0, 0xff] {
                let run = play(threshold, 0, Attack::Garble(round, Garbage::Filled(byte)));
                let may_be_a_veto = matches!(round, Round::Product | Round::Filter);
                assert!(may_be_a_veto || run.outcome != Outcome::Key, "t = {threshold}, {round:?}, {byte}");
            }
        }
    }
}

/// `tests/interop/suites/test_rsa_generation_model.py` requires the same lines from an independent model.
/// `SYMBOLON_RECORD=1` writes them anew.
#[test]
fn honest_parties_send_the_recorded_bytes() {
    let mut lines = String::new();
    for threshold in THRESHOLDS {
        let run = play(threshold, 0, Attack::None);
        let mut hashes: BTreeMap<String, Sha256> = BTreeMap::new();
        for (number, (round, mail)) in (0u32..).zip(&run.rounds) {
            let hash = hashes.entry(format!("{round:?}").to_lowercase()).or_default();
            for (from, to) in mail.addresses().filter(|(from, to)| from != to) {
                let message = &mail.0[from][to];
                hash.update([number, from as u32, to as u32, message.len() as u32].map(u32::to_be_bytes).concat());
                hash.update(message);
            }
        }
        for key in &run.keys {
            // The first byte says that the share is an integer.
            hashes.entry("shares".to_owned()).or_default().update(&key.share.to_bytes()[1..]);
        }
        let key = &run.keys[0];
        let mut values = BTreeMap::from_iter(hashes.into_iter().map(|(name, hash)| (name, hash.finalize().to_vec())));
        values.insert("seed".to_owned(), run.seed.to_be_bytes().to_vec());
        values.insert("modulus".to_owned(), key.modulus.0.clone());
        values.insert("transcript".to_owned(), key.transcript.as_bytes().to_vec());
        values.extend((1..).zip(&key.commitments).map(|(degree, one)| (format!("c{degree}"), one.0.clone())));
        values.iter().for_each(|(name, value)| writeln!(lines, "{threshold} {name} {}", hex::encode(value)).unwrap());
    }
    if std::env::var_os("SYMBOLON_RECORD").is_some() {
        std::fs::write(VECTORS, &lines).unwrap();
    }
    assert_eq!(lines, std::fs::read_to_string(VECTORS).unwrap());
}
