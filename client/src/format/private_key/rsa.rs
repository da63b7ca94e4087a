//! RSA private keys, and the checks for known weaknesses.

use crypto_bigint::{BoxedUint, ConcatenatingMul as _, Limb, NonZero};
use pkcs8::der::Decode as _;
use pkcs8::der::asn1::{AnyRef, UintRef};
use symbolon_protocol::internal::import::{RSA_BITS, WholeKey};
use symbolon_protocol::suite::{KeySuite, VerifyingKey};
use zeroize::Zeroizing;

use super::errors::{damaged, mismatch, unsupported, weak};
use super::key::PrivateKey;
use crate::base::error::Error;

/// A modulus is divided by every number below this.
const SMALL_FACTORS: u32 = 10_000;
/// The ROCA fingerprint holds modulo every prime up to this. Random moduli pass with a probability below 2^-150.
const ROCA_PRIMES: u32 = 701;

/// Reads an `RSAPrivateKey` (RFC 8017, appendix A.1.2); none if it has another structure.
pub(super) fn from_pkcs1(der: &[u8]) -> Option<Result<PrivateKey, Error>> {
    let fields = Vec::<AnyRef<'_>>::from_der(der).ok()?;
    let [_, n, e, d, p, q, _, _, _, other_primes @ ..] = fields.as_slice() else { return None };
    let [n, e, d, p, q] = [n, e, d, p, q].map(|field| Some(field.decode_as::<UintRef<'_>>().ok()?.as_bytes()));
    let numbers = [n?, e?, d?, p?, q?];
    Some(if other_primes.is_empty() {
        from_numbers(numbers)
    } else {
        Err(unsupported("RSA with more than two primes"))
    })
}

/// From the modulus, both exponents and both primes, big-endian.
pub(super) fn from_numbers([n, e, d, p, q]: [&[u8]; 5]) -> Result<PrivateKey, Error> {
    let [n, e, p, q] = [n, e, p, q].map(|number| Zeroizing::new(BoxedUint::from_be_slice_vartime(number)));
    let bits = n.bit_width_vartime();
    if bits < *RSA_BITS.start() {
        return Err(weak(&format!("it is RSA of {bits} bits, and {} are required", RSA_BITS.start())));
    }
    if !RSA_BITS.contains(&bits) {
        return Err(unsupported(&format!("RSA of {bits} bits")));
    }
    if *e.to_be_bytes_trimmed_vartime() != VerifyingKey::RSA_EXPONENT {
        return Err(unsupported("RSA with another public exponent than 65537"));
    }
    if p.bit_width().max(q.bit_width()) > bits || p.concatenating_mul(&*q) != *n {
        return Err(damaged("its modulus is not the product of its primes"));
    }
    check_strength(&n, (&p, &q))?;
    let public_key =
        VerifyingKey::from_bytes(KeySuite::Rsa, &n.to_be_bytes_trimmed_vartime()).map_err(|_| mismatch())?;
    WholeKey::rsa(public_key, d).map(PrivateKey).map_err(|_| mismatch())
}

fn check_strength(n: &BoxedUint, (p, q): (&BoxedUint, &BoxedUint)) -> Result<(), Error> {
    let bits = n.bit_width_vartime();
    let distance = Zeroizing::new(p.max(q).wrapping_sub(p.min(q)));
    if p.bit_width().min(q.bit_width()) < bits / 3 || (2..SMALL_FACTORS).any(|divisor| remainder(n, divisor) == 0) {
        return Err(weak("its modulus has a small factor"));
    }
    // FIPS 186-5, appendix A.1.1. Fermat's method factors a modulus whose primes are much closer.
    if distance.bit_width() <= bits / 2 - 100 {
        return Err(weak("its primes are close together"));
    }
    if has_roca_fingerprint(n) {
        return Err(weak("it has the ROCA fingerprint (CVE-2017-15361)"));
    }
    Ok(())
}

fn remainder(number: &BoxedUint, divisor: u32) -> u32 {
    let divisor = NonZero::new(Limb::from(divisor)).into_option();
    divisor.and_then(|divisor| number.rem_limb(divisor).0.try_into().ok()).unwrap_or_default()
}

/// Whether the modulus is a power of 65537 modulo every small prime.
fn has_roca_fingerprint(n: &BoxedUint) -> bool {
    let mut primes = (3..=ROCA_PRIMES).filter(|number| (2..*number).all(|divisor| number % divisor != 0));
    primes.all(|prime| {
        let residue = remainder(n, prime);
        let powers = std::iter::successors(Some(1), |power| Some(power * 65_537 % prime));
        powers.take(prime as usize).any(|power| power == residue)
    })
}
