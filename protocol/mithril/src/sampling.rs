//! The pseudorandom sampling of FIPS 204, section 7.3.

use shake::{ExtendableOutput as _, Shake128, Shake256, Update as _, XofReader};
use zeroize::Zeroizing;

use crate::declassify;
use crate::parameters::Parameters;
use crate::ring::{self, N, Polynomial, Q, Spectrum};

/// SHAKE-256 of the concatenation of `parts`.
pub(crate) fn shake256(parts: &[&[u8]]) -> impl XofReader + use<> {
    parts.iter().fold(Shake256::default(), |shake, part| shake.chain(part)).finalize_xof()
}

pub(crate) fn read<const LENGTH: usize>(stream: &mut impl XofReader) -> [u8; LENGTH] {
    let mut bytes = [0; LENGTH];
    stream.read(&mut bytes);
    bytes
}

/// ExpandA: the transform of the public matrix, by rows.
pub(crate) fn expand_matrix(parameters: &Parameters, rho: &[u8; 32]) -> Vec<Vec<Spectrum>> {
    let row = |row| (0..).take(parameters.columns).map(|column| uniform(rho, row, column)).collect();
    (0..).take(parameters.rows).map(row).collect()
}

/// RejNTTPoly.
fn uniform(rho: &[u8; 32], row: u8, column: u8) -> Spectrum {
    let mut stream = Shake128::default().chain(rho).chain([column, row]).finalize_xof();
    ring::spectrum(&std::array::from_fn(|_| {
        loop {
            let [low, middle, high] = read(&mut stream);
            let value = i32::from_le_bytes([low, middle, high & 0x7f, 0]);
            if value < Q {
                break value;
            }
        }
    }))
}

/// ExpandS: the ℓ polynomials of s1, and then the k of s2.
pub(crate) fn expand_secret(parameters: &Parameters, seed: &[u8; 64]) -> Zeroizing<Vec<Polynomial>> {
    let mut secret = Zeroizing::new(vec![[0; N]; parameters.columns + parameters.rows]);
    for (index, polynomial) in (0_u16..).zip(secret.iter_mut()) {
        fill_bounded(polynomial, parameters.eta, shake256(&[seed, &index.to_le_bytes()]));
    }
    secret
}

/// RejBoundedPoly.
fn fill_bounded(polynomial: &mut Polynomial, eta: i32, mut stream: impl XofReader) {
    let values = 2 * eta + 1;
    let usable = 16 / values * values;
    let bytes = std::iter::repeat_with(|| read(&mut stream));
    let nibbles = bytes.flat_map(|[byte]| [byte & 15, byte >> 4]).map(i32::from);
    // Which nibbles are skipped says nothing about the others.
    let accepted = nibbles.filter(|nibble| declassify(*nibble < usable));
    // Multiplying by this and shifting divides a nibble by `values`.
    let reciprocal = 256 / values + 1;
    for (coefficient, nibble) in polynomial.iter_mut().zip(accepted) {
        *coefficient = eta - (nibble - ((nibble * reciprocal) >> 8) * values);
    }
}

/// SampleInBall: the challenge that a hash stands for. It is public.
pub(crate) fn challenge(parameters: &Parameters, hash: &[u8]) -> Polynomial {
    let mut stream = shake256(&[hash]);
    let mut signs = u64::from_le_bytes(read(&mut stream));
    let mut challenge = [0; N];
    for last in N - parameters.tau..N {
        let place = loop {
            let [place] = read(&mut stream).map(usize::from);
            if place <= last {
                break place;
            }
        };
        if let Some(coefficient) = challenge.get_mut(last) {
            *coefficient = if signs & 1 == 0 { 1 } else { -1 };
        }
        challenge.swap(place, last);
        signs >>= 1;
    }
    challenge
}
