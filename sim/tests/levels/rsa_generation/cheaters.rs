//! Up to t-1 cheaters. They run the real code, and alter its messages once they have seen those of the honest parties.
//! What they tell everybody they also tell themselves, so that their later messages agree with it.

use num_bigint::BigUint;
use rand_chacha::ChaCha20Rng;
use rand_core::{RngCore as _, SeedableRng as _};
use symbolon_protocol::internal::rsa_generation::Round;

use super::oracle::{
    BITS, CHECK_BITS, Oracle, SIEVE_BOUND, SIGMA_BITS, encode, is_small_prime, power_of_two, sums, survives,
};
use super::run::Mail;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attack {
    /// Everybody is honest.
    None,
    /// One false value. If it is a piece, all cheaters tell the same lie, and a single honest party contradicts them.
    Lie(Round, Audience),
    Garble(Round, Garbage),
    /// A false N of smooth order, and the c that hides it if the piece of the coin that they lack is 0.
    SmoothModulus,
    /// The same, with that piece leaked to them.
    SmoothModulusWithCoin,
    /// The power that lets a composite pass the filter.
    ForceComposite,
    /// Parts that make every N even.
    Veto,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    All,
    /// One honest party. Each party then gets the echo that it expects.
    One,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Garbage {
    Length(usize),
    Shorter,
    Longer,
    /// The right length, of this byte.
    Filled(u8),
}

pub(super) struct Cheaters {
    attack: Attack,
    pub(super) members: Vec<usize>,
    victim: usize,
    pub(super) has_cheated: bool,
    chance: ChaCha20Rng,
}

impl Cheaters {
    /// Even seeds have t-1 cheaters, and odd ones any number up to that.
    pub(super) fn new(attack: Attack, threshold: usize, seed: u64) -> Self {
        let mut chance = ChaCha20Rng::seed_from_u64(seed);
        let mut members = Vec::from_iter(0..2 * threshold - 1);
        members.sort_by_cached_key(|_| chance.next_u32());
        let victim = members.pop().unwrap();
        members.truncate(match attack {
            Attack::None => 0,
            _ if seed.is_multiple_of(2) => threshold - 1,
            _ => 1 + chance.next_u32() as usize % (threshold - 1),
        });
        Self { attack, members, victim, has_cheated: false, chance }
    }

    /// The cheater that speaks last, and tells the lies that need only one.
    pub(super) fn last(&self) -> u8 {
        *self.members.last().unwrap() as u8
    }

    fn below(&mut self, bound: usize) -> usize {
        self.chance.next_u32() as usize % bound
    }

    pub(super) fn alter(&mut self, oracle: &Oracle, round: Round, mail: &mut Mail) {
        if round == Round::Echo {
            for (from, to) in mail.addresses().filter(|(from, _)| self.members.contains(from)) {
                mail.0[from][to] = mail.0[to][to].clone();
            }
        }
        let before = mail.clone();
        match (self.attack, round) {
            (Attack::Veto, Round::Product) => self.veto(mail),
            (Attack::SmoothModulus | Attack::SmoothModulusWithCoin, Round::Check) => self.hide_modulus(oracle, mail),
            _ if self.has_cheated => {}
            (Attack::Lie(target, audience), _) if target == round => {
                self.lie(oracle, round, mail);
                for (from, to) in mail.addresses().filter(|(_, to)| audience == Audience::One && *to != self.victim) {
                    mail.0[from][to].clone_from(&before.0[from][to]);
                }
            }
            (Attack::Garble(target, garbage), _) if target == round => self.garble(garbage, mail),
            (Attack::SmoothModulus | Attack::SmoothModulusWithCoin, Round::Product) => {
                self.force_modulus(0, &smooth_modulus(), mail);
            }
            (Attack::ForceComposite, Round::Filter) => self.force_composite(oracle, mail),
            _ => {}
        }
        self.has_cheated |= mail.0 != before.0;
    }

    /// Adds to the value at one place of a cheater's messages, modulo `2^bits`.
    fn add(from: usize, place: usize, bits: u32, term: &BigUint, mail: &mut Mail) {
        for value in mail.0[from].iter_mut().filter_map(|message| message.chunks_mut(bits as usize / 8).nth(place)) {
            value.copy_from_slice(&encode(&(BigUint::from_bytes_be(value) + term), bits));
        }
    }

    fn lie(&mut self, oracle: &Oracle, round: Round, mail: &mut Mail) {
        let last = usize::from(self.last());
        let bits = match round {
            Round::Commit | Round::Echo | Round::Reveal | Round::Coin => 256,
            Round::Product | Round::Filter | Round::Trial | Round::Exponent => BITS,
            Round::Check | Round::Tau => CHECK_BITS,
            Round::Sigma => SIGMA_BITS,
            Round::Residues => 32,
        };
        let error = power_of_two(self.below(bits as usize) as u32);
        let values = mail.0[last][self.victim].len() / (bits as usize / 8);
        match round {
            // Most false moduli have a small factor, and are only vetoes. This is the next one that has none.
            Round::Product => {
                let Some(true_one) = oracle.survivors_of(&mail.inbox(last)).pop() else { return };
                let modulus = (1u32..).map(|step| &true_one.modulus + 4 * step).find(survives).unwrap();
                self.force_modulus((true_one.index - oracle.batch.start) as usize, &modulus, mail);
            }
            Round::Commit | Round::Echo | Round::Reveal | Round::Check | Round::Filter => {
                Self::add(last, self.below(values.max(1)), bits, &error, mail);
            }
            // Any round of trials may have the lie.
            Round::Trial if self.below(16) != 0 => {}
            Round::Coin | Round::Sigma | Round::Tau | Round::Trial | Round::Residues | Round::Exponent => {
                let mut common = oracle.held_by(last);
                common.retain(|piece| self.members.iter().all(|member| oracle.held_by(*member).contains(piece)));
                let piece = common[self.below(common.len())];
                let held = oracle.held_by(last).len();
                let secret = self.below(values / held);
                for &from in &self.members {
                    let place = secret * held + oracle.held_by(from).binary_search(&piece).unwrap();
                    Self::add(from, place, bits, &error, mail);
                }
            }
        }
    }

    fn garble(&self, garbage: Garbage, mail: &mut Mail) {
        for message in &mut mail.0[usize::from(self.last())] {
            match garbage {
                Garbage::Length(length) => message.resize(length, 0),
                Garbage::Shorter => drop(message.pop()),
                Garbage::Longer => message.push(0),
                Garbage::Filled(byte) => message.fill(byte),
            }
        }
    }

    /// Makes the parts at one place of the batch add up to `modulus`.
    fn force_modulus(&self, place: usize, modulus: &BigUint, mail: &mut Mail) {
        let sum = &sums(&mail.inbox(self.victim), BITS)[place];
        Self::add(self.last().into(), place, BITS, &(power_of_two(BITS) + modulus - sum), mail);
    }

    /// Subtracts ρ times the error of the batch's first N from its c, for the ρ that the cheaters expect.
    fn hide_modulus(&self, oracle: &Oracle, mail: &mut Mail) {
        let mut coin = oracle.coin();
        for (piece, group) in coin.iter_mut().zip(&oracle.pieces) {
            let is_held = group.members.iter().any(|holder| self.members.contains(holder));
            if !is_held && self.attack != Attack::SmoothModulusWithCoin {
                *piece = BigUint::ZERO;
            }
        }
        let false_one = &oracle.survivors[0];
        let correction = power_of_two(CHECK_BITS) + oracle.product(false_one.index) - &false_one.modulus;
        Self::add(self.last().into(), 0, CHECK_BITS, &(oracle.challenge(&coin) * correction), mail);
    }

    /// Lets the first composite pass for which a cheater has a power, unless a biprime comes before it.
    fn force_composite(&self, oracle: &Oracle, mail: &mut Mail) {
        let last = usize::from(self.last());
        let parties = mail.0.len();
        let width = BITS as usize / 8;
        let mut places = vec![0; parties];
        for survivor in oracle.survivors.iter().take_while(|survivor| !oracle.is_biprime(survivor.index)) {
            let senders = Vec::from_iter((0..oracle.threshold).map(|rank| (survivor.index as usize + rank) % parties));
            if !senders.contains(&last) {
                senders.iter().for_each(|sender| places[*sender] += 1);
                continue;
            }
            let modulus = &survivor.modulus;
            let power = |from: usize| BigUint::from_bytes_be(&mail.0[from][last][places[from] * width..][..width]);
            let rest: BigUint = senders[1..].iter().filter(|from| **from != last).map(|from| power(*from)).product();
            let forged = if senders[0] == last { rest } else { power(senders[0]) * rest.modinv(modulus).unwrap() };
            let difference = power_of_two(BITS) + forged % modulus - power(last);
            return Self::add(last, places[last], BITS, &difference, mail);
        }
    }

    fn veto(&self, mail: &mut Mail) {
        let moduli = sums(&mail.inbox(self.victim), BITS);
        for message in &mut mail.0[usize::from(self.last())] {
            for (part, modulus) in message.chunks_mut(BITS as usize / 8).zip(&moduli) {
                *part.last_mut().unwrap() ^= u8::from(modulus.bit(0));
            }
        }
    }
}

/// A product of 15 primes just above the bound of trial division. Logarithms modulo it are easy, so one honest power
/// would reveal its exponent.
fn smooth_modulus() -> BigUint {
    let mut primes = (SIEVE_BOUND..).filter(is_small_prime);
    let product: BigUint = primes.by_ref().take(14).product();
    primes.map(|prime| &product * prime).find(survives).unwrap()
}
