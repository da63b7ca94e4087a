//! The limits that arithmetic sets for RSA, on every core (`docs/spec/rsa.md`).

use std::hint::black_box;

use crypto_bigint::BoxedUint;
use crypto_bigint::modular::{BoxedMontyForm, BoxedMontyParams};

use super::limit::on_all_cores;

/// t constant-time exponentiations with exponents as long as the modulus, which no sharing can undercut.
pub(super) const EXPONENTIATIONS: &str = "rsa-exponentiations-v1";
/// What the holders, the coordinator and the client must compute, like `arithmetic-v2`. Exponents have their least length,
/// and the holders' inversions and the signature of the request are left out.
pub(super) const ARITHMETIC: &str = "rsa-arithmetic-v1";

/// How much longer than the modulus a share is.
const MASK_BITS: u32 = 256;
/// The lengths of Δ, and of the public exponent.
const WEIGHT_BITS: u32 = 42;
const PUBLIC_BITS: u32 = 17;

/// Signatures per second on all cores together, by [`EXPONENTIATIONS`] and by [`ARITHMETIC`].
pub(super) fn per_second(modulus: &[u8], t: u16) -> Result<(f64, f64), String> {
    let odd = BoxedUint::from_be_slice_vartime(modulus).into_odd().into_option().ok_or("the modulus is even")?;
    let bits = odd.bit_width_vartime();
    let params = BoxedMontyParams::new_vartime(odd);
    let exponent = BoxedUint::from_be_slice_vartime(&modulus.repeat(2));
    let rate = |exponent_bits: &[u32], inverts: bool| {
        on_all_cores(|message| {
            let base = BoxedUint::from_be_slice(message, params.bits_precision()).map_err(|error| error.to_string())?;
            let base = BoxedMontyForm::new(base, &params);
            let power = exponent_bits.iter().fold(base, |base, bits| base.pow_bounded_exp(&exponent, *bits));
            Ok::<_, String>(black_box((inverts.then(|| power.invert_vartime()), power)))
        })
    };
    let of_holders = [bits + MASK_BITS, WEIGHT_BITS].repeat(t.into());
    let all = [of_holders.as_slice(), &[4 * WEIGHT_BITS - PUBLIC_BITS, PUBLIC_BITS, PUBLIC_BITS]].concat();
    Ok((rate(&[bits], false)? / f64::from(t), rate(&all, true)?))
}
