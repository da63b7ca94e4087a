//! Follows a run with all seeds, and computes its secrets by the specification, with another library.

use std::ops::Range;
use std::sync::LazyLock;

use num_bigint::BigUint;
use shake::{ExtendableOutput as _, Shake256, Update as _, XofReader as _};
use sim::rsa_seeds::{self, Group, hash};
use symbolon_protocol::internal::rsa_generation::Round;

use super::run::Mail;

pub(super) const BITS: u32 = 256;
pub(super) const SIGMA_BITS: u32 = BITS / 2 + 320;
pub(super) const CHECK_BITS: u32 = BITS + 448;
pub(super) const BATCH: u64 = 1_024;
pub(super) const SIEVE_BOUND: u32 = 1 << 17;

/// What a value is drawn for, with its label.
#[derive(Clone, Copy)]
pub(super) enum Label {
    P = 1,
    Q = 2,
    A = 3,
    M = 4,
    Coin = 5,
    ModulusMask = 6,
    CheckMask = 7,
}

/// A candidate that passed trial division, with the modulus that the parties claim.
pub(super) struct Survivor {
    pub(super) index: u64,
    pub(super) modulus: BigUint,
}

pub(super) struct Oracle {
    session: [u8; 32],
    pub(super) threshold: usize,
    /// The holders of each piece. It is empty until they reveal their contributions.
    pub(super) pieces: Vec<Group>,
    pairs: Vec<Group>,
    /// The candidates of the current batch.
    pub(super) batch: Range<u64>,
    pub(super) survivors: Vec<Survivor>,
}

impl Oracle {
    pub(super) const fn new(session: [u8; 32], threshold: usize) -> Self {
        Self { session, threshold, pieces: Vec::new(), pairs: Vec::new(), batch: 0..0, survivors: Vec::new() }
    }

    /// Takes the messages of a round, before any is altered.
    pub(super) fn begin(&mut self, round: Round, mail: &Mail) {
        if round == Round::Reveal {
            let groups = rsa_seeds::groups(&self.session, self.threshold, |from, to| Some(&mail.0[from][to]));
            self.pieces = groups.unwrap_or_default();
            let parties = mail.0.len();
            self.pairs = self.pieces.split_off(self.pieces.len().saturating_sub(parties * (parties - 1) / 2));
        } else if round == Round::Product {
            self.batch = self.batch.end..self.batch.end + BATCH;
        }
    }

    /// Takes what an honest party receives.
    pub(super) fn deliver(&mut self, round: Round, inbox: &[&[u8]]) {
        if round == Round::Product {
            self.survivors = self.survivors_of(inbox);
        }
    }

    pub(super) fn survivors_of(&self, inbox: &[&[u8]]) -> Vec<Survivor> {
        let candidates = self.batch.clone().zip(sums(inbox, BITS)).map(|(index, modulus)| Survivor { index, modulus });
        candidates.filter(|candidate| survives(&candidate.modulus)).take(32).collect()
    }

    /// All pieces of a secret.
    pub(super) fn secret(&self, label: Label, index: u64) -> Vec<BigUint> {
        let mut pieces = Vec::from_iter(self.pieces.iter().map(|group| self.draw(group, label, index)));
        if matches!(label, Label::P | Label::Q) {
            pieces.iter_mut().for_each(|piece| *piece <<= 2);
            pieces[0] += (power_of_two(BITS - 1).sqrt() | BigUint::from(3u8)) + 4u8;
        }
        pieces
    }

    fn draw(&self, group: &Group, label: Label, index: u64) -> BigUint {
        let bits = self.width(label);
        let mut bytes = vec![0; bits.div_ceil(8) as usize];
        let mut shake = Shake256::default();
        shake.update(&[group.seed.as_slice(), &[label as u8], &index.to_be_bytes()].concat());
        shake.finalize_xof().read(&mut bytes);
        BigUint::from_bytes_be(&bytes) % power_of_two(bits)
    }

    fn width(&self, label: Label) -> u32 {
        match label {
            Label::P | Label::Q => BITS / 2 - [6, 8, 9][self.threshold - 2],
            Label::A => BITS / 2 + 256,
            Label::M => BITS + 392,
            Label::Coin => 256,
            Label::ModulusMask => BITS,
            Label::CheckMask => CHECK_BITS,
        }
    }

    /// p and q.
    pub(super) fn factors(&self, index: u64) -> [BigUint; 2] {
        [Label::P, Label::Q].map(|label| self.secret(label, index).iter().sum())
    }

    pub(super) fn product(&self, index: u64) -> BigUint {
        self.factors(index).iter().product()
    }

    pub(super) fn is_biprime(&self, index: u64) -> bool {
        self.factors(index).iter().all(is_prime)
    }

    /// ρ, for these pieces of the coin.
    pub(super) fn challenge(&self, coin: &[BigUint]) -> BigUint {
        let pieces = Vec::from_iter(coin.iter().map(|piece| encode(piece, 256)));
        let parts = Vec::from_iter([self.session.as_slice()].into_iter().chain(pieces.iter().map(Vec::as_slice)));
        BigUint::from_bytes_be(&hash("rsa-generation/challenge", &parts)[..16])
    }

    pub(super) fn coin(&self) -> Vec<BigUint> {
        self.secret(Label::Coin, self.batch.start)
    }

    /// The pieces of σ = ρp + a, and those of τ = σq + m.
    pub(super) fn responses(&self, index: u64) -> [Vec<BigUint>; 2] {
        let masked = |factor: BigUint, secret, mask| {
            let pieces = self.secret(secret, index).into_iter().zip(self.secret(mask, index));
            Vec::from_iter(pieces.map(|(piece, mask)| &factor * piece + mask))
        };
        let sigma = masked(self.challenge(&self.coin()), Label::P, Label::A);
        let tau = masked(sigma.iter().sum(), Label::Q, Label::M);
        [sigma, tau]
    }

    /// A party's part of N = pq.
    pub(super) fn modulus_part(&self, party: usize, index: u64) -> Vec<u8> {
        encode(&self.part(party, Label::P, Label::ModulusMask, index), BITS)
    }

    /// A party's part of c = aq + m.
    pub(super) fn check_part(&self, party: usize, index: u64) -> Vec<u8> {
        let pieces = self.pieces.iter().zip(self.secret(Label::M, index));
        let own: BigUint = pieces.filter(|(group, _)| group.members[0] == party).map(|(_, piece)| piece).sum();
        encode(&(self.part(party, Label::A, Label::CheckMask, index) + own), CHECK_BITS)
    }

    /// A party's terms of the product of a secret and q, and its masks.
    fn part(&self, party: usize, secret: Label, mask: Label, index: u64) -> BigUint {
        let q = self.secret(Label::Q, index);
        let mut part = BigUint::ZERO;
        for (left, x) in self.pieces.iter().zip(self.secret(secret, index)) {
            for (right, y) in self.pieces.iter().zip(&q) {
                if left.members.iter().find(|member| right.members.contains(member)) == Some(&party) {
                    part += &x * y;
                }
            }
        }
        for pair in self.pairs.iter().filter(|pair| pair.members.contains(&party)) {
            let drawn = self.draw(pair, mask, index);
            part += if pair.members[0] == party { drawn } else { power_of_two(self.width(mask)) - drawn };
        }
        part
    }

    /// The numbers of the pieces that a party holds.
    pub(super) fn held_by(&self, party: usize) -> Vec<usize> {
        (0..self.pieces.len()).filter(|piece| self.pieces[*piece].members.contains(&party)).collect()
    }
}

pub(super) fn power_of_two(bits: u32) -> BigUint {
    BigUint::from(1u8) << bits
}

/// The low `bits` of a number, big-endian.
pub(super) fn encode(number: &BigUint, bits: u32) -> Vec<u8> {
    let mut bytes = number.to_bytes_le();
    bytes.resize(bits as usize / 8, 0);
    bytes.reverse();
    bytes
}

/// The products of which each message has one party's parts.
pub(super) fn sums(inbox: &[&[u8]], bits: u32) -> Vec<BigUint> {
    let width = bits as usize / 8;
    let count = inbox.iter().map(|message| message.len() / width).min().unwrap();
    let sum = |at: usize| inbox.iter().map(|sent| BigUint::from_bytes_be(&sent[at * width..][..width])).sum();
    (0..count).map(sum).map(|sum: BigUint| sum % power_of_two(bits)).collect()
}

pub(super) fn is_small_prime(number: &u32) -> bool {
    (2..=number.isqrt()).all(|divisor| !number.is_multiple_of(divisor))
}

pub(super) fn survives(modulus: &BigUint) -> bool {
    static PRIMES: LazyLock<Vec<u32>> = LazyLock::new(|| (2..SIEVE_BOUND).filter(is_small_prime).collect());
    let digits = modulus.to_u32_digits();
    let residue = |by: u32| digits.iter().rfold(0, |rest, digit| ((rest << 32) | u64::from(*digit)) % u64::from(by));
    modulus.bits() == u64::from(BITS) && residue(4) == 1 && PRIMES.iter().all(|prime| residue(*prime) != 0)
}

/// The Miller-Rabin test, for a number that is 3 modulo 4.
fn is_prime(number: &BigUint) -> bool {
    let signs = [BigUint::from(1u8), number - 1u8];
    let passes = |base: u8| signs.contains(&BigUint::from(base).modpow(&(number >> 1), number));
    number.bit(0) && number.bit(1) && (2..42).all(passes)
}
