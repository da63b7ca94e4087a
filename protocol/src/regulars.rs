//! Keys that come again and again: their multiples are computed once, and a signature then takes little but additions to verify, half
//! of the time.
//!
//! In variable time, since keys, messages and signatures are public. What is accepted does not depend on how it was verified.

use std::sync::{Arc, LazyLock, Mutex, TryLockError};

use curve25519_dalek_5::constants::ED25519_BASEPOINT_POINT;
use curve25519_dalek_5::edwards::CompressedEdwardsY;
use curve25519_dalek_5::traits::Identity as _;
use curve25519_dalek_5::{EdwardsPoint, Scalar};
use sha2::{Digest as _, Sha512};

/// Keys that can be known, each with 55 KiB of multiples. Two that share a place and come as often have none: so there are many.
const PLACES: usize = 256;

/// How much more often a key must come than the others that would have its place. Its multiples cost as much as four verifications.
const REGULAR: u32 = 16;

/// A key, how often it came of late, and its multiples once it came often.
struct Place {
    key: [u8; 32],
    came: u32,
    multiples: Option<Arc<Multiples>>,
}

static BASE: LazyLock<Multiples> = LazyLock::new(|| Multiples::of(ED25519_BASEPOINT_POINT));
static KNOWN: Regulars = Regulars::new();

/// The multiples of a key, encoded as a canonical point, and negated; if it comes often. To ask is to count it.
pub(crate) fn multiples_of(key: &[u8; 32]) -> Option<Arc<Multiples>> {
    KNOWN.multiples_of(key)
}

/// The keys that come most. Each has one place where it can be, by its first byte.
struct Regulars([Mutex<Option<Place>>; PLACES]);

impl Regulars {
    const fn new() -> Self {
        Self([const { Mutex::new(None) }; PLACES])
    }

    fn multiples_of(&self, key: &[u8; 32]) -> Option<Arc<Multiples>> {
        let [first, ..] = *key;
        let mut place = match self.0.get(usize::from(first) % PLACES)?.try_lock() {
            Ok(place) => place,
            Err(TryLockError::Poisoned(place)) => place.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        match &mut *place {
            Some(known) if known.key == *key => {
                known.came = known.came.saturating_add(1).min(REGULAR);
                if known.multiples.is_none() && known.came == REGULAR {
                    known.multiples = CompressedEdwardsY(*key).decompress().map(|key| Arc::new(Multiples::of(-key)));
                }
                known.multiples.clone()
            }
            Some(other) if other.came > 1 => {
                other.came -= 1;
                None
            }
            free => {
                *free = Some(Place { key: *key, came: 1, multiples: None });
                None
            }
        }
    }
}

/// Digits of a scalar: of six bits each, and enough of them for 253 bits and whole rows.
const DIGITS: usize = 44;
/// Digits between those that a row of multiples is for. One row for each would be faster alone, but not beside what else needs the cache.
const APART: usize = 4;

/// The digits of a scalar, the lowest first, each from -31 to 32.
fn digits(scalar: &Scalar) -> [i8; DIGITS] {
    let mut bytes = scalar.as_bytes().iter();
    let (mut bits, mut left, mut carry) = (0_u16, 0_u8, 0_i8);
    let mut digits = [0; DIGITS];
    for digit in &mut digits {
        if left < 6 {
            bits |= bytes.next().map_or(0, |byte| u16::from(*byte) << left);
            left += 8;
        }
        let [low, _] = (bits & 63).to_le_bytes();
        (bits, left) = (bits >> 6, left - 6);
        let sum = low.cast_signed() + carry;
        carry = i8::from(sum > 32);
        *digit = sum - 64 * carry;
    }
    digits
}

fn times_64(point: &EdwardsPoint) -> EdwardsPoint {
    point.mul_by_cofactor().mul_by_cofactor()
}

/// `j 64^i P` of a point P, for each fourth i and j from 1 to 32.
pub(crate) struct Multiples(Vec<Vec<EdwardsPoint>>);

impl Multiples {
    fn of(point: EdwardsPoint) -> Self {
        let (mut rows, mut unit) = (Vec::with_capacity(DIGITS / APART), point);
        for _ in 0..DIGITS / APART {
            let next = |sum: &EdwardsPoint| Some(sum + unit);
            rows.push(std::iter::successors(Some(unit), next).take(32).collect());
            unit = (0..APART).fold(unit, |unit, _| times_64(&unit));
        }
        Self(rows)
    }

    /// Adds the multiples for every fourth digit, from one of the first four on.
    fn add(&self, digits: &[i8; DIGITS], from: usize, mut sum: EdwardsPoint) -> EdwardsPoint {
        for (row, digit) in self.0.iter().zip(digits.iter().skip(from).step_by(APART)) {
            let at = digit.unsigned_abs().checked_sub(1);
            if let Some(multiple) = at.and_then(|at| row.get(usize::from(at))) {
                sum = if *digit < 0 { sum - multiple } else { sum + multiple };
            }
        }
        sum
    }

    /// `s B - c A` with the base point B and the key A, whose negative this is of: the commitment for which s is the response to the
    /// challenge c. A negated challenge would do only for keys of prime order.
    pub(crate) fn commitment(&self, response: &Scalar, challenge: &Scalar) -> EdwardsPoint {
        let (response, challenge) = (digits(response), digits(challenge));
        (0..APART).rev().fold(EdwardsPoint::identity(), |sum, from| {
            self.add(&challenge, from, BASE.add(&response, from, times_64(&sum)))
        })
    }

    /// Verifies a signature of this key, which has no small order, as `verify_strict` of ed25519-dalek does: RFC 8032 without the
    /// cofactor, everything canonical, and no commitment of small order.
    pub(crate) fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        let Some((commitment, response)) = signature.split_first_chunk::<32>() else { return false };
        let response = response.first_chunk().and_then(|bytes| Scalar::from_canonical_bytes(*bytes).into_option());
        let Some(response) = response else { return false };
        let hash = Sha512::new().chain_update(commitment).chain_update(key).chain_update(message);
        let challenge = Scalar::from_bytes_mod_order_wide(&hash.finalize().into());
        let found = self.commitment(&response, &challenge);
        found.compress().as_bytes() == commitment && !found.is_small_order()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use curve25519_dalek_5::constants::EIGHT_TORSION;
    use proptest::prelude::*;

    use super::*;

    fn wide(bytes: [u8; 32]) -> Scalar {
        Scalar::from_bytes_mod_order(bytes)
    }

    fn challenge(commitment: &[u8; 32], key: &[u8; 32], message: &[u8]) -> Scalar {
        let hash = Sha512::new().chain_update(commitment).chain_update(key).chain_update(message);
        Scalar::from_bytes_mod_order_wide(&hash.finalize().into())
    }

    proptest! {
        /// Keys and commitments may have a part of small order, or nothing else, and responses may be too large.
        #[test]
        fn what_is_accepted_is_what_the_reference_accepts(
            secrets: [[u8; 32]; 2], parts in (0..8_usize, 0..8_usize), is_large: bool, has_prime_part: bool, spoilt in 0..512_usize,
        ) {
            let [secret, nonce] = secrets.map(wide);
            let key = EdwardsPoint::mul_base(&secret) + EIGHT_TORSION[parts.0];
            let prime_part = if has_prime_part { EdwardsPoint::mul_base(&nonce) } else { EdwardsPoint::identity() };
            let commitment = (prime_part + EIGHT_TORSION[parts.1]).compress().to_bytes();
            let (key_bytes, multiples) = (key.compress().to_bytes(), Multiples::of(-key));
            let reference = ed25519_dalek::VerifyingKey::from_bytes(&key_bytes).unwrap();
            for message in 0..16_u8 {
                let nonce = if has_prime_part { nonce } else { Scalar::ZERO };
                let response = nonce + challenge(&commitment, &key_bytes, &[message]) * secret;
                let mut signature = [commitment, response.to_bytes()].concat();
                if is_large {
                    // The order of the group, which makes no difference to the equation.
                    let mut carry = 0;
                    let order = (-Scalar::ONE).to_bytes();
                    for (at, byte) in signature[32..].iter_mut().enumerate() {
                        let sum = u16::from(*byte) + u16::from(order[at]) + u16::from(at == 0) + carry;
                        (*byte, carry) = (sum.to_le_bytes()[0], sum >> 8);
                    }
                }
                let mut signature: [u8; 64] = signature.try_into().unwrap();
                let both = |signature: &[u8; 64]| {
                    let strict = reference.verify_strict(&[message], &ed25519_dalek::Signature::from_bytes(signature)).is_ok();
                    let fast = multiples.verify(&key_bytes, &[message], signature);
                    prop_assert_eq!(strict, fast);
                    Ok(strict)
                };
                let is_good = both(&signature)?;
                prop_assert!(is_good || is_large || !has_prime_part || parts != (0, 0));
                signature[spoilt / 8] ^= 1 << (spoilt % 8);
                prop_assert!(!both(&signature)?);
            }
        }
    }

    #[test]
    fn a_key_is_known_once_it_came_often_and_loses_its_place_to_one_that_comes_more() {
        let known = Regulars::new();
        let keys = (1..2_000_u64).map(|number| EdwardsPoint::mul_base(&Scalar::from(number)).compress().to_bytes());
        let keys: Vec<_> = keys.filter(|key| usize::from(key[0]) % PLACES == 7).collect();
        let (regular, other) = (keys[0], keys[1]);
        assert!((1..REGULAR).all(|_| known.multiples_of(&regular).is_none()));
        assert!(known.multiples_of(&regular).is_some());
        assert!(known.multiples_of(&other).is_none());
        assert!(known.multiples_of(&regular).is_some(), "one that passes by changes nothing");
        assert!((1..2 * REGULAR - 1).all(|_| known.multiples_of(&other).is_none()));
        assert!(known.multiples_of(&other).is_some() && known.multiples_of(&regular).is_none());
    }
}
