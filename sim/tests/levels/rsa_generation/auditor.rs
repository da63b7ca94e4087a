//! The invariants of every run: what an honest party may send, and when, and what it may end with.

use num_bigint::BigUint;
use symbolon_protocol::internal::rsa_generation::{Generated, Round};

use super::oracle::{BATCH, BITS, CHECK_BITS, Oracle, SIGMA_BITS, encode};
use super::run::Mail;

/// Only its echo follows a message that needs one, and nothing follows that unless all honest parties saw the same.
/// So no coin is opened before c is fixed.
const ECHO_FIRST: &str = "echo-first";
/// No power is taken before step 4 is over, or under a modulus that is not the product of the drawn factors.
pub(super) const TRUE_MODULUS: &str = "true-modulus";
/// Every value has the masks of its own label and index, at their full width. So no batch is repeated.
const MASKED: &str = "masked";
/// Nothing about the private exponent is sent before all 128 trials.
const TRIALS_FIRST: &str = "trials-first";
/// All results are for one modulus, which is the product of two drawn primes.
const ONE_BIPRIME: &str = "one-biprime";

/// Of the parts of N, every one at this distance is recomputed. That includes the first and the last.
const SAMPLE_STEP: usize = 93;

/// What has been delivered so far.
#[derive(Default)]
pub(super) struct Auditor {
    rounds: Vec<Round>,
    /// Whether honest parties got different messages in a round that needs an echo.
    is_split: bool,
}

fn needs_echo(round: Round) -> bool {
    matches!(round, Round::Commit | Round::Product | Round::Check | Round::Filter)
}

fn require(invariant: &str, holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(format!("{invariant}: {otherwise}")) }
}

impl Auditor {
    pub(super) fn deliver(&mut self, round: Round, mail: &Mail, honest: &[usize]) {
        self.is_split |= needs_echo(round) && honest.iter().any(|party| mail.inbox(*party) != mail.inbox(honest[0]));
        self.rounds.push(round);
    }

    /// Checks the message of an honest party.
    pub(super) fn check_message(&self, oracle: &Oracle, round: Round, me: usize, sent: &[u8]) -> Result<(), String> {
        let checked = self
            .check_order(oracle, round)
            .and_then(|()| require(MASKED, has_drawn_values(oracle, round, me, sent), "it is not what the seeds give"));
        checked.map_err(|why| format!("{why}, in the {round:?} message of party {me}"))
    }

    fn check_order(&self, oracle: &Oracle, round: Round) -> Result<(), String> {
        let is_due = self.is_split || self.rounds.last().copied().is_some_and(needs_echo);
        require(ECHO_FIRST, round == Round::Echo || !is_due, "the parties have not agreed on the last round")?;
        let batch = self.rounds.rsplit(|earlier| *earlier == Round::Product).next().unwrap();
        let count = |wanted: Round| batch.iter().filter(|earlier| **earlier == wanted).count();
        match round {
            Round::Coin | Round::Sigma | Round::Tau => require(ECHO_FIRST, count(Round::Check) == 1, "c is not fixed"),
            Round::Filter | Round::Trial if count(Round::Trial) == 0 => {
                let is_true = oracle.survivors.iter().all(|one| one.modulus == oracle.product(one.index));
                require(TRUE_MODULUS, is_true, "a modulus is false")?;
                require(TRUE_MODULUS, count(Round::Tau) == 1, "the moduli are not checked")
            }
            Round::Residues | Round::Exponent => require(TRIALS_FIRST, count(Round::Trial) == 64, "trials are missing"),
            Round::Commit | Round::Echo | Round::Reveal | Round::Product | Round::Check => Ok(()),
            Round::Filter | Round::Trial => Ok(()),
        }
    }
}

/// Whether a message of steps 2 to 4 is what the seeds give.
fn has_drawn_values(oracle: &Oracle, round: Round, me: usize, sent: &[u8]) -> bool {
    let indexes = oracle.survivors.iter().map(|survivor| survivor.index);
    let opened = |pieces: &[BigUint], bits| {
        Vec::from_iter(oracle.held_by(me).into_iter().flat_map(|piece| encode(&pieces[piece], bits)))
    };
    let expected: Vec<u8> = match round {
        Round::Product => {
            let parts = sent.chunks(BITS as usize / 8);
            let mut sample = oracle.batch.clone().zip(parts.clone()).step_by(SAMPLE_STEP);
            return parts.len() as u64 == BATCH && sample.all(|(index, part)| part == oracle.modulus_part(me, index));
        }
        Round::Check => indexes.flat_map(|index| oracle.check_part(me, index)).collect(),
        Round::Coin => opened(&oracle.coin(), 256),
        Round::Sigma => indexes.flat_map(|index| opened(&oracle.responses(index)[0], SIGMA_BITS)).collect(),
        Round::Tau => indexes.flat_map(|index| opened(&oracle.responses(index)[1], CHECK_BITS)).collect(),
        Round::Echo => return sent.len() == 32,
        Round::Commit | Round::Reveal | Round::Filter | Round::Trial | Round::Residues | Round::Exponent => {
            return true;
        }
    };
    sent == expected
}

/// Checks the results of the honest parties that have one.
pub(super) fn check_keys(oracle: &Oracle, keys: &[Generated]) -> Result<(), String> {
    let Some(first) = keys.first() else { return Ok(()) };
    let public = |key: &Generated| (key.modulus.clone(), key.commitments.clone(), key.transcript);
    require(ONE_BIPRIME, keys.iter().all(|key| public(key) == public(first)), "the results differ")?;
    let mut indexes = oracle.survivors.iter().map(|survivor| survivor.index);
    let drawn = indexes.find(|index| oracle.product(*index) == BigUint::from_bytes_be(&first.modulus.0));
    require(ONE_BIPRIME, drawn.is_some_and(|index| oracle.is_biprime(index)), "the modulus has other factors")
}
