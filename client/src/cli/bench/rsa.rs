//! The limit that arithmetic sets for RSA: t constant-time exponentiations for each signature, on every core.
//!
//! The exponents are as long as the modulus, which no sharing can undercut. Combining and verifying are not counted.

use crypto_bigint::BoxedUint;
use crypto_bigint::modular::{BoxedMontyForm, BoxedMontyParams};

use super::limit::on_all_cores;

/// Name of this way to measure.
pub(super) const METHOD: &str = "rsa-exponentiations-v1";

/// Signatures per second on all cores together.
pub(super) fn per_second(modulus: &[u8], t: u16) -> Result<f64, String> {
    let exponent = BoxedUint::from_be_slice_vartime(modulus);
    let params = BoxedMontyParams::new_vartime(exponent.to_odd().into_option().ok_or("the modulus is even")?);
    let rate = on_all_cores(|message| {
        let base = BoxedUint::from_be_slice(message, params.bits_precision()).map_err(|error| error.to_string())?;
        Ok::<_, String>(std::hint::black_box(BoxedMontyForm::new(base, &params).pow(&exponent)))
    })?;
    Ok(rate / f64::from(t))
}
