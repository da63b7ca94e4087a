//! Steps 5 and 6: Boneh and Franklin's test. If N is a product of two primes that are 3 modulo 4, then g^(φ/4) = ±1 for
//! every g of Jacobi symbol 1. Otherwise that fails for at least half of them.

use crypto_bigint::BoxedUint;

use super::candidates::{Candidates, Product};
use super::{Fault, Label, Secret, Terms, byte_length, draw, jacobi, sum};
use crate::crypto::rsa::{Element, Modulus};
use crate::sharing::replicated::{Seed, split};

/// The trials that a modulus must pass after the filter.
pub(super) const TRIALS: u32 = 128;
/// The trials in one round. Few, so that no node computes for long without sending anything.
pub(super) const TRIALS_PER_ROUND: u32 = 2;
/// The number of the trial that is the filter.
const FILTER: u32 = 0;

/// Which side of g^((N-1)/4 - U) = ±g^(the other u_T) a power is on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Lead,
    Rest,
}

/// A candidate under test.
pub(super) struct Tested {
    index: u64,
    pub(super) modulus: Modulus,
    number: BoxedUint,
}

impl Tested {
    pub(super) fn new(product: &Product) -> Result<Self, Fault> {
        let candidate = product.candidate();
        let modulus = Modulus::of_any_size(&candidate.modulus.to_be_bytes())?;
        Ok(Self { index: candidate.index, modulus, number: candidate.modulus.clone() })
    }

    /// This party's pieces `s_T` of p+q.
    pub(super) fn factor_sum(&self, candidates: &Candidates) -> Vec<Secret> {
        candidates.factor_sum(self.index)
    }

    /// This party's pieces `u_T` of (p+q-2)/4.
    fn exponents(&self, candidates: &Candidates) -> Vec<Secret> {
        let mut pieces = self.factor_sum(candidates);
        pieces.iter_mut().for_each(|piece| piece.unbounded_shr_assign_vartime(2));
        pieces
    }

    /// The base of a trial. It is a hash, because a power's sign shows whether a chosen base is a square.
    fn base(&self, terms: &Terms, trial: u32) -> Result<Element, Fault> {
        let parts = [terms.session.as_bytes(), self.modulus.as_bytes(), &trial.to_be_bytes()];
        let seed = Seed::hash("symbolon/rsa-generation/base/v1", &parts);
        // At least a quarter of the draws is below N and has the symbol 1.
        let mut draws = (0..1_024).map(|counter| draw(&seed, Label::Base, counter, terms.bits));
        let base = draws.find(|base| **base < self.number && jacobi::is_one((**base).clone(), self.number.clone()));
        Ok(self.modulus.decode(&base.ok_or(Fault::NotBiprime)?.to_be_bytes())?)
    }

    /// The encoded power of `base` for a sum of some `u_T`.
    fn power(&self, terms: &Terms, base: &Element, exponent: &Secret, side: Side) -> Vec<u8> {
        self.modulus.encode(&match side {
            Side::Lead => {
                let difference = Secret::new(self.number.unbounded_shr_vartime(2).wrapping_sub(&**exponent));
                base.pow_bounded_exp(&difference, terms.bits - 2)
            }
            Side::Rest => base.pow_bounded_exp(exponent, terms.prime_bits() - 1),
        })
    }

    /// Whether the first of some encoded powers is ± the product of the others. A number that is not reduced fails.
    fn passes(&self, powers: &[&[u8]]) -> bool {
        let powers: Result<Vec<Element>, _> = powers.iter().map(|power| self.modulus.decode(power)).collect();
        let Ok([lead, first, others @ ..]) = powers.as_deref() else { return false };
        let rest = others.iter().fold(first.clone(), |product, power| product * power);
        *lead == rest || *lead == rest.neg()
    }

    /// The t parties that compute in the filter, the lead first. The lead changes with the candidate, to spread the
    /// work.
    fn filter_parties(&self, terms: &Terms) -> Vec<u8> {
        let parties = terms.layout.parties;
        let lead = (self.index % u64::from(parties)) as usize;
        (0..parties).cycle().skip(lead).take(terms.threshold.into()).collect()
    }

    /// Step 5: this party's power in the filter, if it has one.
    pub(super) fn filter_power(&self, candidates: &Candidates) -> Result<Vec<u8>, Fault> {
        let terms = &candidates.terms;
        let layout = &terms.layout;
        let parties = self.filter_parties(terms);
        let Some(&lead) = parties.first().filter(|_| parties.contains(&layout.me)) else { return Ok(Vec::new()) };
        let exponents = self.exponents(candidates);
        let pieces = layout.held().zip(&exponents);
        let own = pieces.filter(|(piece, _)| layout.first_holder(&[*piece], lead) == Some(layout.me));
        let exponent = sum(own.map(|(_, exponent)| exponent), terms.prime_bits());
        let side = if lead == layout.me { Side::Lead } else { Side::Rest };
        Ok(self.power(terms, &self.base(terms, FILTER)?, &exponent, side))
    }

    /// Step 6: this party's powers for the round of trials that begins at `first_trial`.
    pub(super) fn trial_powers(&self, candidates: &Candidates, first_trial: u32) -> Result<Vec<u8>, Fault> {
        let terms = &candidates.terms;
        let exponents = self.exponents(candidates);
        let mut message = Vec::new();
        for trial in first_trial..first_trial + TRIALS_PER_ROUND {
            let base = self.base(terms, trial)?;
            for (piece, exponent) in terms.layout.held().zip(&exponents) {
                let side = if terms.layout.is_first(piece) { Side::Lead } else { Side::Rest };
                message.extend(self.power(terms, &base, exponent, side));
            }
        }
        Ok(message)
    }

    /// Opens the powers of a round of trials, and requires that all pass.
    pub(super) fn check_trials(&self, terms: &Terms, messages: &[&[u8]]) -> Result<(), Fault> {
        let trials = terms.layout.open(messages, TRIALS_PER_ROUND as usize, byte_length(terms.bits))?;
        if trials.iter().all(|powers| self.passes(powers)) { Ok(()) } else { Err(Fault::NotBiprime) }
    }
}

/// The first of a batch's candidates that passes the filter, given each party's [`Tested::filter_power`]s.
pub(super) fn first_to_pass(terms: &Terms, batch: Vec<Tested>, messages: &[&[u8]]) -> Result<Option<Tested>, Fault> {
    let mut unread = Vec::new();
    for (party, message) in (0..).zip(messages) {
        let count = batch.iter().filter(|tested| tested.filter_parties(terms).contains(&party)).count();
        unread.push(split(party, message, count, byte_length(terms.bits))?);
    }
    Ok(batch.into_iter().find(|tested| {
        let parties = tested.filter_parties(terms).into_iter();
        tested.passes(&Vec::from_iter(parties.filter_map(|party| unread.get_mut(usize::from(party))?.next())))
    }))
}
