//! Precomputed tables for frequently used Ed25519 public keys and verifying shares. With a table, verifying a signature
//! costs little more than 64 point additions. The tables are signed-digit combs (Lim and Lee, CRYPTO 1994; Hamburg,
//! ePrint 2012/309, section 3.3).
//!
//! Everything runs in variable time, since keys, messages and signatures are public. The same signatures are accepted
//! with and without a table.

use std::sync::{Arc, LazyLock, Mutex, TryLockError};

use curve25519_dalek_5::constants::ED25519_BASEPOINT_POINT;
use curve25519_dalek_5::edwards::CompressedEdwardsY;
use curve25519_dalek_5::traits::Identity as _;
use curve25519_dalek_5::{EdwardsPoint, Scalar};
use sha2::{Digest as _, Sha512};

/// The cache has this many sets of [`WAYS`] slots. A table takes 40 KiB.
const SETS: usize = 32;
const WAYS: usize = 8;

/// How many more lookups a key needs than its competitors for a slot before it gets a table. Building one costs about
/// two verifications.
const HITS_FOR_TABLE: u32 = 16;

/// A key, its recent lookup count, and its table once that count has reached [`HITS_FOR_TABLE`].
struct Slot {
    key: [u8; 32],
    hits: u32,
    multiples: Option<Arc<Multiples>>,
}

static BASE: LazyLock<Multiples> = LazyLock::new(|| Multiples::of(ED25519_BASEPOINT_POINT));
static CACHE: TableCache = TableCache::new();

/// Counts a lookup of a canonically encoded key. If the key is frequently used, returns the table of its negation.
pub(crate) fn multiples_of(key: &[u8; 32]) -> Option<Arc<Multiples>> {
    CACHE.multiples_of(key)
}

/// Computes `s B - c A` for a key A of prime order, given with its canonical encoding. Uses its table if it has one.
pub(crate) fn commitment(
    encoded: &[u8; 32],
    key: &EdwardsPoint,
    response: &Scalar,
    challenge: &Scalar,
) -> EdwardsPoint {
    match multiples_of(encoded) {
        Some(multiples) => multiples.commitment(response, challenge),
        None => EdwardsPoint::vartime_double_scalar_mul_basepoint(&-challenge, key, response),
    }
}

/// A set-associative cache of the most used keys. A key's first byte selects its set. A miss in a full set takes one
/// hit from each of its keys, and evicts those that have none left (Misra and Gries, 1982).
struct TableCache([Mutex<[Option<Slot>; WAYS]>; SETS]);

impl TableCache {
    const fn new() -> Self {
        Self([const { Mutex::new([const { None }; WAYS]) }; SETS])
    }

    fn multiples_of(&self, key: &[u8; 32]) -> Option<Arc<Multiples>> {
        let [first, ..] = *key;
        let mut set = match self.0.get(usize::from(first) % SETS)?.try_lock() {
            Ok(set) => set,
            Err(TryLockError::Poisoned(set)) => set.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        if let Some(known) = set.iter_mut().flatten().find(|slot| slot.key == *key) {
            known.hits = known.hits.saturating_add(1).min(HITS_FOR_TABLE);
            if known.multiples.is_none() && known.hits == HITS_FOR_TABLE {
                known.multiples = CompressedEdwardsY(*key).decompress().map(|key| Arc::new(Multiples::of(-key)));
            }
            return known.multiples.clone();
        }
        if let Some(free) = set.iter_mut().find(|slot| slot.is_none()) {
            *free = Some(Slot { key: *key, hits: 1, multiples: None });
            return None;
        }
        for slot in set.iter_mut() {
            slot.take_if(|other| {
                other.hits = other.hits.saturating_sub(1);
                other.hits == 0
            });
        }
        None
    }
}

/// The bits in each of a scalar's 16 limbs.
const LIMB_BITS: usize = 16;
/// The number of limbs from each of which a comb takes one bit.
const TEETH: usize = 8;

/// A scalar with its lowest bit set, recoded as the sum of ±2^i over all i below 256. A set bit means plus. There is no
/// modular reduction, so the recoding is valid for points of any order.
struct Signs([[u16; TEETH]; 2]);

impl Signs {
    fn of(scalar: &Scalar) -> Self {
        let bytes = scalar.as_bytes();
        let [low, high] =
            [bytes.first_chunk(), bytes.last_chunk()].map(|half| half.copied().map_or(0, u128::from_le_bytes));
        let limbs = |half: u128| std::array::from_fn(|tooth| (half >> (tooth * LIMB_BITS)) as u16);
        Self([low >> 1 | high << 127, high >> 1 | 1 << 127].map(limbs))
    }

    /// For each comb, the signs at this bit of its limbs.
    fn at(&self, bit: usize) -> [u8; 2] {
        self.0.map(|limbs| limbs.iter().rfold(0, |signs, limb| signs << 1 | u8::from(limb >> bit & 1 == 1)))
    }
}

/// The table of a point P. For each comb it holds the sums of ±2^(16 i) P over the teeth i in which the last sign is
/// plus. The other sums are their negations.
pub(crate) struct Multiples {
    point: EdwardsPoint,
    combs: [Vec<EdwardsPoint>; 2],
}

impl Multiples {
    fn of(point: EdwardsPoint) -> Self {
        let next = |unit: &EdwardsPoint| Some((0..LIMB_BITS).fold(*unit, |unit, _| unit + unit));
        let mut units = std::iter::successors(Some(point), next);
        let combs = std::array::from_fn(|_| {
            let lower: Vec<_> = units.by_ref().take(TEETH - 1).collect();
            let last = Vec::from_iter(units.next());
            lower.iter().rev().fold(last, |sums, unit| sums.iter().flat_map(|sum| [sum - unit, sum + unit]).collect())
        });
        Self { point, combs }
    }

    fn add(&self, signs: [u8; 2], sum: &mut EdwardsPoint) {
        for (comb, signs) in self.combs.iter().zip(signs) {
            // A comb has 128 entries. If the last sign is minus, subtract the entry for the opposite signs.
            if let Some(multiple) = comb.get(usize::from(signs ^ 0x80)) {
                *sum += multiple;
            } else if let Some(multiple) = comb.get(usize::from(signs ^ 0x7f)) {
                *sum -= multiple;
            }
        }
    }

    /// Computes `s B - c A`, the commitment for which s is the response to the challenge c. B is the base point, and
    /// `self` is the table of -A. Negating the challenge instead would be correct only for keys of prime order.
    fn commitment(&self, response: &Scalar, challenge: &Scalar) -> EdwardsPoint {
        let terms =
            [(&*BASE, response), (self, challenge)].map(|(multiples, scalar)| (multiples, scalar, Signs::of(scalar)));
        let mut sum = EdwardsPoint::identity();
        for bit in (0..LIMB_BITS).rev() {
            sum += sum;
            terms.iter().for_each(|(multiples, _, signs)| multiples.add(signs.at(bit), &mut sum));
        }
        let made_odd = terms.iter().filter(|(_, scalar, _)| scalar.as_bytes()[0] & 1 == 0);
        made_odd.fold(sum, |sum, (multiples, ..)| sum - multiples.point)
    }

    /// The point R whose encoding a valid signature must begin with, or `None` if s is not canonical or R has small
    /// order. For a key that is not of small order this matches `verify_strict` of ed25519-dalek: cofactorless RFC 8032
    /// with canonical encodings.
    pub(crate) fn expected_commitment(
        &self,
        key: &[u8; 32],
        message: &[u8],
        signature: &[u8; 64],
    ) -> Option<EdwardsPoint> {
        let response = Scalar::from_canonical_bytes(*signature.last_chunk()?).into_option()?;
        let hash = Sha512::new().chain_update(signature.first_chunk::<32>()?).chain_update(key).chain_update(message);
        let challenge = Scalar::from_bytes_mod_order_wide(&hash.finalize().into());
        Some(self.commitment(&response, &challenge)).filter(|found| !found.is_small_order())
    }

    /// Verifies a signature of this key.
    pub(crate) fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        self.expected_commitment(key, message, signature)
            .is_some_and(|found| signature.starts_with(found.compress().as_bytes()))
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
        /// Keys and commitments may have a small-order component, commitments may have small order, and responses may
        /// be unreduced.
        #[test]
        fn what_is_accepted_is_what_the_reference_accepts(
            secrets: [[u8; 32]; 2], parts in (0..8_usize, 0..8_usize), is_large: bool, has_prime_part: bool, spoilt in 0..512_usize,
        ) {
            let [secret, nonce] = secrets.map(wide);
            let key = EdwardsPoint::mul_base(&secret) + EIGHT_TORSION[parts.0];
            let prime_part = if has_prime_part { EdwardsPoint::mul_base(&nonce) } else { EdwardsPoint::identity() };
            let commitment = (prime_part + EIGHT_TORSION[parts.1]).compress().to_bytes();
            let key_bytes = key.compress().to_bytes();
            let multiples = Multiples::of(-key);
            let reference = ed25519_dalek::VerifyingKey::from_bytes(&key_bytes).unwrap();
            for message in 0..16_u8 {
                let nonce = if has_prime_part { nonce } else { Scalar::ZERO };
                let response = nonce + challenge(&commitment, &key_bytes, &[message]) * secret;
                let mut signature = [commitment, response.to_bytes()].concat();
                if is_large {
                    // Adds the group order, which does not change the equation.
                    let mut carry = 0;
                    let order = (-Scalar::ONE).to_bytes();
                    for (at, byte) in signature[32..].iter_mut().enumerate() {
                        let sum = u16::from(*byte) + u16::from(order[at]) + u16::from(at == 0) + carry;
                        *byte = sum.to_le_bytes()[0];
                        carry = sum >> 8;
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
    fn a_commitment_is_the_same_before_and_after_its_key_gets_a_table() {
        let key = EdwardsPoint::mul_base(&wide([9; 32]));
        let encoded = key.compress().to_bytes();
        // Other tests share the cache, and may delay the table.
        let has_table = (1..=u8::MAX).any(|byte| {
            let response = wide([byte; 32]);
            let challenge = wide([!byte; 32]);
            let has_table = multiples_of(&encoded).is_some();
            let expected = EdwardsPoint::mul_base(&response) - key * challenge;
            assert_eq!(commitment(&encoded, &key, &response, &challenge), expected);
            has_table
        });
        assert!(has_table);
    }

    #[test]
    fn scalars_at_the_edges_give_their_multiples() {
        let point = EdwardsPoint::mul_base(&wide([7; 32])) + EIGHT_TORSION[1];
        let multiples = Multiples::of(point);
        let half = Scalar::from(u128::MAX);
        for scalar in [Scalar::ZERO, Scalar::ONE, -Scalar::ONE, -Scalar::from(2_u8), half, half + Scalar::ONE] {
            assert_eq!(multiples.commitment(&Scalar::ZERO, &scalar), point * scalar);
            assert_eq!(multiples.commitment(&scalar, &Scalar::ZERO), EdwardsPoint::mul_base(&scalar));
        }
    }

    #[test]
    fn a_key_is_known_once_it_came_often_and_loses_its_place_to_one_that_comes_more() {
        let known = TableCache::new();
        let keys = (1..2_000_u64).map(|number| EdwardsPoint::mul_base(&Scalar::from(number)).compress().to_bytes());
        let keys: Vec<_> = keys.filter(|key| usize::from(key[0]) % SETS == 7).collect();
        let tables = || keys[..WAYS].iter().filter_map(|key| known.multiples_of(key)).count();
        let other = keys[WAYS];
        assert!((1..HITS_FOR_TABLE).all(|_| tables() == 0));
        assert_eq!(tables(), WAYS);
        assert!(known.multiples_of(&other).is_none());
        assert_eq!(tables(), WAYS, "one that passes by changes nothing");
        // The keys of a full set fall out of use, and as many others take turns.
        let others = || keys[WAYS..2 * WAYS].iter().filter_map(|key| known.multiples_of(key)).count();
        assert_eq!((0..2 * HITS_FOR_TABLE).map(|_| others()).max(), Some(WAYS));
        assert_eq!(tables(), 0);
    }
}
