//! The ring of FIPS 204, on the number-theoretic transform of `module-lattice`. Everything here is constant-time.

use module_lattice::montgomery::{self, MontgomeryField, Params, Zetas};
use module_lattice::{FullySplitNtt, MultiplyNtt, NttPolynomial};

use self::field::Residues;

/// The number of coefficients of a polynomial.
pub(crate) const N: usize = 256;
/// The modulus.
pub(crate) const Q: i32 = 8_380_417;

/// A polynomial with integer coefficients.
pub(crate) type Polynomial = [i32; N];
/// The transform of a polynomial.
pub(crate) type Spectrum = NttPolynomial<Residues>;

mod field {
    module_lattice::define_field!(Residues, u32, u64, u128, 8_380_417);
}

impl MontgomeryField for Residues {
    type Lane = i32;
    const MONTGOMERY: Params<i32> = Params::<i32>::new(Q.cast_unsigned());

    /// q is so near 2^23 that a shift estimates the quotient.
    fn reduce(value: i32) -> i32 {
        value - ((value + (1 << 22)) >> 23) * Q
    }
}

impl FullySplitNtt for Residues {}

impl MultiplyNtt for Residues {
    fn multiply_ntt(left: &Spectrum, right: &Spectrum) -> Spectrum {
        montgomery::pointwise_multiply_accumulate(std::slice::from_ref(left), std::slice::from_ref(right))
    }
}

const ROOTS: Zetas<i32, N> = Zetas::<i32, N>::new(Residues::MONTGOMERY, 1753);

/// Takes coefficients between -q and q as the values of a transform.
pub(crate) fn spectrum(values: &Polynomial) -> Spectrum {
    Spectrum::new(montgomery::canonicalize(values))
}

/// Transforms a polynomial whose coefficients are between -q and q.
pub(crate) fn transform(polynomial: &Polynomial) -> Spectrum {
    Spectrum::new(montgomery::ntt(&montgomery::canonicalize(polynomial), &ROOTS))
}

/// The inverse of [`transform`], with coefficients from 0 to q-1.
pub(crate) fn invert(spectrum: &Spectrum) -> Polynomial {
    montgomery::ntt_inverse(&spectrum.0, &ROOTS).0.map(montgomery::signed)
}

/// The inner product of two vectors of equal length.
pub(crate) fn dot(left: &[Spectrum], right: &[Spectrum]) -> Polynomial {
    invert(&montgomery::pointwise_multiply_accumulate(left, right))
}

/// The sum modulo q of coefficients between -q and q, from 0 to q-1.
pub(crate) fn add(left: &Polynomial, right: &Polynomial) -> Polynomial {
    let [left, right] = [left, right].map(montgomery::canonicalize::<Residues>);
    montgomery::add(&left, &right).0.map(montgomery::signed)
}

/// Adds a vector to another modulo q.
pub(crate) fn add_to(sum: &mut [Polynomial], terms: &[Polynomial]) {
    sum.iter_mut().zip(terms).for_each(|(sum, term)| *sum = add(sum, term));
}

/// The representative of least magnitude of a residue from 0 to q-1.
pub(crate) const fn centred(residue: i32) -> i32 {
    residue - (Q & ((Q / 2 - residue) >> 31))
}
