//! Generates an RSA key among 2t-1 parties, without a dealer (`docs/spec/rsa-generation.md`).
//!
//! [`party`] orders the rounds. The arithmetic is in [`candidates`] (steps 2 to 4 of the specification),
//! [`biprimality`] (5 and 6) and [`exponent`] (7 to 9). Nothing here waits, repeats or stores: that is the work of
//! [`crate::holder::dealing`].

mod biprimality;
mod candidates;
mod exponent;
mod jacobi;
pub(crate) mod party;
mod sieve;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
pub(crate) mod tests;

use std::fmt;

use crypto_bigint::BoxedUint;
use zeroize::Zeroizing;

pub use self::exponent::Generated;
use super::replicated::{Layout, Mismatch, Seed};
use crate::base::id::{Digest, Threshold};
use crate::crypto::hash::hash32;
use crate::crypto::rsa::RsaError;
use crate::model::suite::RsaSize;

/// Candidates in a batch.
const BATCH: u64 = 1_024;
/// The largest message of any round, in bytes: the product of a batch at 4096 bits.
pub const MESSAGE_BYTES: usize = 512 * 1_024;

/// A secret number of a fixed width.
type Secret = Zeroizing<BoxedUint>;

/// What one party needs to know to take part in an attempt.
#[derive(Debug)]
pub struct Terms {
    session: Digest,
    /// B, the size of the modulus.
    bits: u32,
    threshold: u8,
    layout: Layout,
}

impl Terms {
    /// The terms for party `me`, counted from 0. `None` unless the threshold is at most [`RsaSize::MAX_THRESHOLD`],
    /// `me` is one of the 2t-1 parties, and `bits` is a multiple of 128 from 256 to 4096. Sizes that are no
    /// [`RsaSize`] are for simulation: no certificate can have them.
    #[must_use]
    pub fn new(attempt: &Digest, bits: u32, threshold: Threshold, me: usize) -> Option<Self> {
        let is_supported = threshold.get() <= RsaSize::MAX_THRESHOLD
            && me < RsaSize::generators(threshold)
            && (256..=4096).contains(&bits)
            && bits.is_multiple_of(128);
        let threshold = u8::try_from(threshold.get()).ok().filter(|_| is_supported)?;
        let session = hash32("symbolon/rsa-generation/session/v1", &[attempt.as_bytes(), &bits.to_be_bytes()]);
        let layout = Layout::new(2 * threshold - 1, threshold, me.try_into().ok()?);
        Some(Self { session: Digest::from_bytes(*session), bits, threshold, layout })
    }

    /// h, the size of each prime.
    const fn prime_bits(&self) -> u32 {
        self.bits / 2
    }

    /// The number of candidates after which an attempt aborts. It bounds what a party can learn by vetoing them.
    fn most_candidates(&self) -> u64 {
        u64::from(self.bits).pow(2) / 2
    }
}

/// What a value is drawn for. With the index, it makes every draw from a seed a different one.
#[derive(Clone, Copy)]
enum Label {
    Base = 0,
    P = 1,
    Q = 2,
    A = 3,
    M = 4,
    Coin = 5,
    ModulusMask = 6,
    CheckMask = 7,
}

/// A pseudorandom number below `2^bits`. Its width is `bits`, rounded up to whole limbs.
fn draw(seed: &Seed, label: Label, index: u64, bits: u32) -> Secret {
    let mut bytes = seed.expand(label as u8, index, byte_length(bits));
    if let Some(top) = bytes.first_mut() {
        *top &= 0xff >> (bits.next_multiple_of(8) - bits);
    }
    Zeroizing::new(BoxedUint::from_be_slice_truncated(&bytes, bits))
}

const fn byte_length(bits: u32) -> usize {
    bits.div_ceil(8) as usize
}

/// The sum of `terms` modulo `2^bits`, where `bits` is a multiple of 64.
fn sum<'a>(terms: impl IntoIterator<Item = &'a Secret>, bits: u32) -> Secret {
    let mut sum = Zeroizing::new(BoxedUint::zero_with_precision(bits));
    terms.into_iter().for_each(|term| sum.wrapping_add_assign(&**term));
    sum
}

/// Why an attempt aborts. Parties are numbered from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// This party's message is malformed.
    Malformed(u8),
    /// This party revealed another contribution to a seed than it had committed to.
    WrongReveal(u8),
    /// The parties did not all receive the same messages.
    EchoDiffers,
    /// The holders of a piece opened different values.
    CopiesDiffer,
    /// A candidate is not the product of the shared factors.
    WrongProduct,
    /// A candidate passed the filter, and is not a product of two primes.
    NotBiprime,
    /// The public exponent divides p-1 or q-1, as it does for one key in 32,768.
    ExponentNotInvertible,
    /// The commitments to the private exponent do not give the test signature.
    WrongExponent,
    /// No candidate was a product of two primes.
    OutOfCandidates,
    /// This party's own arithmetic failed.
    Arithmetic(RsaError),
}

impl From<Mismatch> for Fault {
    fn from(mismatch: Mismatch) -> Self {
        match mismatch {
            Mismatch::Length(party) => Self::Malformed(party),
            Mismatch::Reveal(party) => Self::WrongReveal(party),
            Mismatch::Copies => Self::CopiesDiffer,
        }
    }
}

impl From<RsaError> for Fault {
    fn from(error: RsaError) -> Self {
        Self::Arithmetic(error)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Malformed(_) => "a node sent a malformed message",
            Self::WrongReveal(_) => "a node revealed another seed than it had committed to",
            Self::EchoDiffers => "the nodes did not all receive the same messages",
            Self::CopiesDiffer => "nodes that share a seed sent different values",
            Self::WrongProduct => "a node sent a false part of a product",
            Self::NotBiprime => "a modulus that is not a product of two primes passed the first test",
            Self::ExponentNotInvertible => "the primes do not suit the public exponent, which happens by chance",
            Self::WrongExponent => "the private exponent does not give the test signature",
            Self::OutOfCandidates => "no candidate was accepted, so a node has probably vetoed them",
            Self::Arithmetic(error) => return error.fmt(f),
        })
    }
}

impl std::error::Error for Fault {}
