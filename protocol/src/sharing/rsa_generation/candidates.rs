//! Steps 2 to 4: candidates for the modulus, and the check that each is the product of its shared factors.

use crypto_bigint::{BoxedUint, ConcatenatingMul as _, Resize as _};
use zeroize::Zeroizing;

use super::{BATCH, Fault, Label, Secret, Terms, byte_length, draw, sieve, sum};
use crate::crypto::hash::hash32;
use crate::sharing::replicated::{Seeds, split};

/// The most survivors of a batch that are checked. It bounds the size of messages: about 9 survive by chance.
const SURVIVORS: usize = 32;
/// The length of a piece of the coin.
const COIN_BYTES: usize = 32;
/// The length of the challenge ρ.
const CHALLENGE_BYTES: usize = 16;

/// A candidate that has no small factor.
pub(super) struct Survivor {
    pub(super) index: u64,
    /// N, as the parties claim it.
    pub(super) modulus: BoxedUint,
}

/// This party's pieces of all candidates.
pub(super) struct Candidates {
    pub(super) terms: Terms,
    seeds: Seeds,
    /// What is added to the first piece of each factor, so that the factor is 3 modulo 4 and N has B bits.
    offset: BoxedUint,
}

impl Candidates {
    pub(super) fn new(terms: Terms, seeds: Seeds) -> Self {
        let least_modulus = BoxedUint::one_with_precision(terms.bits).unbounded_shl_vartime(terms.bits - 1);
        let root = least_modulus.floor_sqrt_vartime().resize_unchecked(terms.prime_bits());
        let offset = (root | BoxedUint::from(3u8)).wrapping_add(BoxedUint::from(4u8));
        Self { terms, seeds, offset }
    }

    /// This party's pieces of p or q.
    fn factor(&self, label: Label, index: u64) -> Vec<Secret> {
        // The sum of 3, 10 or 35 pieces must fit between the offset and 2^h.
        let spare_bits = match self.terms.threshold {
            2 => 6,
            3 => 8,
            _ => 9,
        };
        let pieces = self.seeds.pieces.iter().map(|(piece, seed)| {
            let mut value = draw(seed, label, index, self.terms.prime_bits() - spare_bits);
            value.unbounded_shl_assign_vartime(2);
            if self.terms.layout.is_first(*piece) {
                value.wrapping_add_assign(&self.offset);
            }
            value
        });
        pieces.collect()
    }

    /// This party's pieces `s_T` of p+q, of h bits and one more limb.
    pub(super) fn factor_sum(&self, index: u64) -> Vec<Secret> {
        let pairs = self.factor(Label::P, index).into_iter().zip(self.factor(Label::Q, index));
        pairs.map(|(p, q)| sum([&p, &q], self.terms.prime_bits() + 64)).collect()
    }

    /// This party's pieces of a, which hides ρ·p.
    fn first_mask(&self, index: u64) -> Vec<Secret> {
        self.seeds.pieces.iter().map(|(_, seed)| draw(seed, Label::A, index, self.terms.prime_bits() + 256)).collect()
    }

    /// This party's pieces of m, which hides σ·q.
    fn second_mask(&self, index: u64) -> Vec<Secret> {
        self.seeds.pieces.iter().map(|(_, seed)| draw(seed, Label::M, index, self.terms.bits + 392)).collect()
    }

    /// The width of σ.
    const fn sigma_bits(&self) -> u32 {
        self.terms.prime_bits() + 320
    }

    /// The width of c and τ.
    const fn check_bits(&self) -> u32 {
        self.terms.bits + 448
    }

    /// This party's part of x·y modulo `2^bits`: its terms, and masks that cancel in the sum of all parts.
    fn product_part(&self, x: &[Secret], y: &[Secret], mask: Label, index: u64, bits: u32) -> Secret {
        let layout = &self.terms.layout;
        let mut part = sum([], bits);
        for (left, x_piece) in layout.held().zip(x) {
            let pieces = layout.held().zip(y);
            let mut own =
                pieces.filter(|(right, _)| layout.first_holder(&[left, *right], 0) == Some(layout.me)).peekable();
            if own.peek().is_some() {
                let y_sum = sum(own.map(|(_, y_piece)| y_piece), self.terms.prime_bits());
                part.wrapping_add_assign(&*Zeroizing::new(x_piece.concatenating_mul(&*y_sum)));
            }
        }
        for (peer, seed) in &self.seeds.pairs {
            let mask = draw(seed, mask, index, bits);
            if layout.me < *peer {
                part.wrapping_add_assign(&*mask);
            } else {
                part.wrapping_sub_assign(&*mask);
            }
        }
        part
    }

    /// Step 2: this party's part of N, for each candidate of the batch that begins at `first`.
    pub(super) fn modulus_parts(&self, first: u64) -> Vec<u8> {
        join((first..first + BATCH).map(|index| {
            let p = self.factor(Label::P, index);
            self.product_part(&p, &self.factor(Label::Q, index), Label::ModulusMask, index, self.terms.bits)
        }))
    }

    /// Step 3: adds up the parts of each N, and keeps those that could be a modulus.
    pub(super) fn survivors(&self, first: u64, messages: &[&[u8]]) -> Result<Vec<Survivor>, Fault> {
        let moduli = add_parts(messages, BATCH as usize, self.terms.bits)?;
        let candidates = (first..).zip(moduli).map(|(index, modulus)| Survivor { index, modulus });
        Ok(candidates.filter(|candidate| self.survives(&candidate.modulus)).take(SURVIVORS).collect())
    }

    fn survives(&self, modulus: &BoxedUint) -> bool {
        let is_one_mod_four = modulus.bit_vartime(0) && !modulus.bit_vartime(1);
        modulus.bit_width_vartime() == self.terms.bits && is_one_mod_four && !sieve::has_small_factor(modulus)
    }

    /// Step 4: this party's part of c = a·q + m, for each survivor.
    pub(super) fn check_parts(&self, survivors: &[Survivor]) -> Vec<u8> {
        let layout = &self.terms.layout;
        join(survivors.iter().map(|&Survivor { index, .. }| {
            let q = self.factor(Label::Q, index);
            let mut part = self.product_part(&self.first_mask(index), &q, Label::CheckMask, index, self.check_bits());
            for (piece, m) in layout.held().zip(self.second_mask(index)) {
                if layout.first_holder(&[piece], 0) == Some(layout.me) {
                    part.wrapping_add_assign(&*m);
                }
            }
            part
        }))
    }

    /// Adds up the parts of c for each survivor.
    pub(super) fn checks(&self, survivors: &[Survivor], messages: &[&[u8]]) -> Result<Vec<BoxedUint>, Fault> {
        add_parts(messages, survivors.len(), self.check_bits())
    }

    /// This party's pieces of a batch's coin. They must stay secret until all parties have echoed c.
    pub(super) fn coin(&self, first: u64) -> Vec<u8> {
        let pieces = self.seeds.pieces.iter().map(|(_, seed)| seed.expand(Label::Coin as u8, first, COIN_BYTES));
        pieces.flat_map(|piece| piece.to_vec()).collect()
    }

    /// Opens the coin, and returns the challenge ρ.
    pub(super) fn challenge(&self, messages: &[&[u8]]) -> Result<BoxedUint, Fault> {
        let mut parts = vec![self.terms.session.as_bytes().as_slice()];
        parts.extend(self.terms.layout.open(messages, 1, COIN_BYTES)?.concat());
        let hash = hash32("symbolon/rsa-generation/challenge/v1", &parts);
        Ok(BoxedUint::from_be_slice_truncated(hash.split_at(CHALLENGE_BYTES).0, 128))
    }

    /// This party's pieces of σ = ρ·p + a, for each survivor.
    pub(super) fn sigma_pieces(&self, survivors: &[Survivor], challenge: &BoxedUint) -> Vec<u8> {
        join(survivors.iter().flat_map(|&Survivor { index, .. }| {
            multiply_add(challenge, self.factor(Label::P, index), self.first_mask(index), self.sigma_bits())
        }))
    }

    /// Opens σ, and returns this party's pieces of τ = σ·q + m, for each survivor.
    pub(super) fn tau_pieces(&self, survivors: &[Survivor], sigma_messages: &[&[u8]]) -> Result<Vec<u8>, Fault> {
        let sigmas = self.open_sums(sigma_messages, survivors.len(), self.sigma_bits())?;
        Ok(join(survivors.iter().zip(&sigmas).flat_map(|(&Survivor { index, .. }, sigma)| {
            multiply_add(sigma, self.factor(Label::Q, index), self.second_mask(index), self.check_bits())
        })))
    }

    /// Opens τ, and requires τ = ρ·N + c for each survivor.
    pub(super) fn verify(
        &self,
        survivors: Vec<Survivor>,
        checks: &[BoxedUint],
        challenge: &BoxedUint,
        tau_messages: &[&[u8]],
    ) -> Result<Vec<Product>, Fault> {
        let taus = self.open_sums(tau_messages, survivors.len(), self.check_bits())?;
        let verified = survivors.into_iter().zip(checks.iter().zip(taus)).map(|(survivor, (c, tau))| {
            let is_true = c.wrapping_add(survivor.modulus.concatenating_mul(challenge)) == tau;
            is_true.then_some(Product(survivor)).ok_or(Fault::WrongProduct)
        });
        verified.collect()
    }

    fn open_sums(&self, messages: &[&[u8]], count: usize, bits: u32) -> Result<Vec<BoxedUint>, Fault> {
        let secrets = self.terms.layout.open(messages, count, byte_length(bits))?;
        Ok(secrets.into_iter().map(|pieces| add_encoded(pieces, bits)).collect())
    }
}

/// A survivor that is proved to be p·q. Only [`Candidates::verify`] makes one, and powers are taken modulo nothing
/// else: under a modulus of a cheater's choice, one power would reveal p+q.
pub(super) struct Product(Survivor);

impl Product {
    pub(super) const fn candidate(&self) -> &Survivor {
        &self.0
    }
}

/// The pieces of `factor·x + mask`, of `bits` each.
fn multiply_add(factor: &BoxedUint, x: Vec<Secret>, mask: Vec<Secret>, bits: u32) -> impl Iterator<Item = Secret> {
    x.into_iter().zip(mask).map(move |(x, mask)| sum([&Zeroizing::new(x.concatenating_mul(factor)), &mask], bits))
}

/// Encodes numbers that may be published.
fn join(numbers: impl Iterator<Item = Secret>) -> Vec<u8> {
    Vec::from_iter(numbers.map(|number| number.to_be_bytes())).concat()
}

fn add_encoded<'a>(terms: impl IntoIterator<Item = &'a [u8]>, bits: u32) -> BoxedUint {
    let mut sum = BoxedUint::zero_with_precision(bits);
    terms.into_iter().for_each(|term| sum.wrapping_add_assign(BoxedUint::from_be_slice_truncated(term, bits)));
    sum
}

/// Adds up `count` products modulo `2^bits`, of which each message has one party's parts.
fn add_parts(messages: &[&[u8]], count: usize, bits: u32) -> Result<Vec<BoxedUint>, Fault> {
    let parts = (0..).zip(messages).map(|(party, message)| split(party, message, count, byte_length(bits)));
    let mut parts = parts.collect::<Result<Vec<_>, _>>()?;
    Ok((0..count).map(|_| add_encoded(parts.iter_mut().filter_map(Iterator::next), bits)).collect())
}
