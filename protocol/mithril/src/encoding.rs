//! The rounding and the encodings of FIPS 204 (sections 7.1, 7.2 and 7.4), and that of a whole polynomial. Only [`pack`]
//! ever sees a value that depends on a secret.

use crate::parameters::Parameters;
use crate::ring::{N, Polynomial, Q};

/// The bits of a residue modulo q.
pub(crate) const RESIDUE_BITS: u32 = 23;
/// The length of a polynomial with all bits of its coefficients.
pub(crate) const POLYNOMIAL_BYTES: usize = N * RESIDUE_BITS as usize / 8;
/// d, the bits of each coefficient that a public key leaves out.
pub(crate) const DROPPED_BITS: u32 = 13;

/// SimpleBitPack: appends the coefficients, which must be from 0 to 2^`bits` - 1.
pub(crate) fn pack(polynomials: &[Polynomial], bits: u32, output: &mut Vec<u8>) {
    let mut pending = 0_u64;
    let mut count = 0;
    for coefficient in polynomials.as_flattened() {
        pending |= u64::from(coefficient.cast_unsigned()) << count;
        count += bits;
        if count >= 32 {
            output.extend((pending as u32).to_le_bytes());
            pending >>= 32;
            count -= 32;
        }
    }
}

/// SimpleBitUnpack, of as many whole polynomials as the bytes hold.
pub(crate) fn unpack(bytes: &[u8], bits: u32) -> Vec<Polynomial> {
    let polynomial = |bytes: &[u8]| {
        let mut words = bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes);
        let mut pending = 0_u64;
        let mut count = 0;
        std::array::from_fn(|_| {
            if count < bits {
                pending |= u64::from(words.next().unwrap_or(0)) << count;
                count += 32;
            }
            let coefficient = (pending & ((1 << bits) - 1)) as i32;
            pending >>= bits;
            count -= bits;
            coefficient
        })
    };
    bytes.chunks_exact(N * bits as usize / 8).map(polynomial).collect()
}

/// Decodes exactly `count` polynomials. `None` for another length, or a coefficient that is not below q.
pub(crate) fn unpack_residues(bytes: &[u8], count: usize) -> Option<Vec<Polynomial>> {
    let polynomials = (bytes.len() == count * POLYNOMIAL_BYTES).then(|| unpack(bytes, RESIDUE_BITS))?;
    polynomials.as_flattened().iter().all(|coefficient| *coefficient < Q).then_some(polynomials)
}

/// The high part of Power2Round.
pub(crate) const fn key_bits(residue: i32) -> i32 {
    (residue + (1 << (DROPPED_BITS - 1)) - 1) >> DROPPED_BITS
}

/// HighBits.
pub(crate) fn high_bits(parameters: &Parameters, polynomial: &Polynomial) -> Polynomial {
    let step = 2 * parameters.gamma2;
    let steps = (Q - 1) / step;
    polynomial.map(|residue| (residue + parameters.gamma2 - 1) / step).map(|high| if high == steps { 0 } else { high })
}

/// w1Encode.
pub(crate) fn encode_high_bits(parameters: &Parameters, high: &[Polynomial]) -> Vec<u8> {
    let highest = (Q - 1) / (2 * parameters.gamma2) - 1;
    let mut bytes = Vec::new();
    pack(high, highest.ilog2() + 1, &mut bytes);
    bytes
}

/// Whether a signature can have these centred coefficients: they are below γ1 - β.
pub(crate) fn is_short(parameters: &Parameters, response: &[Polynomial]) -> bool {
    let bound = (1 << parameters.gamma1_bits) - parameters.tau as i32 * parameters.eta;
    response.as_flattened().iter().all(|coefficient| coefficient.abs() < bound)
}

/// MakeHint and HintBitPack: the places at which two vectors of high bits differ. `None` if they are more than ω.
pub(crate) fn hints(parameters: &Parameters, wanted: &[Polynomial], found: &[Polynomial]) -> Option<Vec<u8>> {
    let mut places = Vec::new();
    let mut ends = Vec::new();
    for (wanted, found) in wanted.iter().zip(found) {
        let pairs = (0..=u8::MAX).zip(wanted.iter().zip(found));
        places.extend(pairs.filter(|(_, (wanted, found))| wanted != found).map(|(place, _)| place));
        ends.push(u8::try_from(places.len()).ok().filter(|_| places.len() <= parameters.omega)?);
    }
    places.resize(parameters.omega, 0);
    Some([places, ends].concat())
}

/// sigEncode, of a response that [is short](is_short).
pub(crate) fn signature(parameters: &Parameters, challenge: &[u8], response: &[Polynomial], hints: &[u8]) -> Vec<u8> {
    let gamma1 = 1 << parameters.gamma1_bits;
    let shifted = Vec::from_iter(response.iter().map(|polynomial| polynomial.map(|value| gamma1 - value)));
    let mut bytes = challenge.to_vec();
    pack(&shifted, parameters.gamma1_bits + 1, &mut bytes);
    bytes.extend(hints);
    bytes
}
