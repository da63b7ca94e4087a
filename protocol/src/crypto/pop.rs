//! Schnorr proof of possession of a share, bound to the operation that created the share.
//!
//! `R = k·B`, `c = H(domain, Y, R, context)`, `z = k + c·s`; checked as `z·B = R + c·Y`. Each group has its own domain.
//! On a Weierstrass curve only the x coordinate of R counts, as in BIP-340.

use rand_core::{CryptoRng, RngCore};
use sha2::{Digest as _, Sha256, Sha512};
use vsss_rs::elliptic_curve::ff::PrimeField as _;
use zeroize::Zeroizing;

use super::group::{Ed25519, Group, commit, scalar};
use crate::base::memo::Memo;
use crate::base::wire::{Wire as _, joined};

/// Recently verified proofs, by a hash of all their inputs: a vote is verified both before it is proposed and when it
/// is applied.
static VERIFIED: Memo<(), 1_024> = Memo::new();

/// A Schnorr proof of possession of a share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pop {
    /// R: a compressed point, or its x coordinate.
    pub commitment: [u8; 32],
    /// z, a canonical scalar.
    pub response: [u8; 32],
}
crate::wire_struct!(Pop { commitment, response });

fn hash<G: Group>(label: &str, parts: [&[u8]; 3]) -> G::Scalar {
    let hash = parts.iter().fold(Sha512::new().chain_update(G::DOMAIN).chain_update(label), Sha512::chain_update);
    G::reduce(&hash.finalize().into())
}

fn challenge<G: Group>(share: &G::Encoding, commitment: &[u8; 32], context: &[u8]) -> G::Scalar {
    hash::<G>("possession/v1", [share.as_ref(), commitment, context])
}

impl Pop {
    /// [`Pop::prove_in`] for Ed25519.
    #[must_use]
    pub fn prove(secret: &[u8; 32], context: &[u8], rng: &mut (impl RngCore + CryptoRng)) -> Option<Self> {
        Self::prove_in::<Ed25519>(secret, context, rng)
    }

    /// [`Pop::verifies_in`] for Ed25519.
    #[must_use]
    pub fn verifies(&self, verifying_share: &[u8; 32], context: &[u8]) -> bool {
        self.verifies_in::<Ed25519>(verifying_share, context)
    }

    /// Proves knowledge of `secret`. Returns `None` if it is not a canonical scalar.
    #[must_use]
    pub fn prove_in<G: Group>(secret: &[u8; 32], context: &[u8], rng: &mut (impl RngCore + CryptoRng)) -> Option<Self> {
        let s = Zeroizing::new(scalar::<G>(secret)?);
        // The nonce is hedged: a weak generator alone does not reveal the share.
        let mut seed = Zeroizing::new([0; 32]);
        rng.fill_bytes(seed.as_mut_slice());
        let k = Zeroizing::new(hash::<G>("possession-nonce/v1", [seed.as_slice(), secret, context]));
        let commitment = G::short(&commit::<G>(&k));
        let response = *k + challenge::<G>(&commit::<G>(&s), &commitment, context) * *s;
        Some(Self { commitment, response: response.to_repr().into() })
    }

    /// Checks the proof against a verifying share.
    #[must_use]
    pub fn verifies_in<G: Group>(&self, verifying_share: &G::Encoding, context: &[u8]) -> bool {
        let inputs =
            Sha256::new().chain_update(joined!(G::DOMAIN.to_owned(), verifying_share, self)).chain_update(context);
        VERIFIED.get_or_compute(&inputs.finalize().into(), || self.check::<G>(verifying_share, context)).is_some()
    }

    fn check<G: Group>(&self, verifying_share: &G::Encoding, context: &[u8]) -> Option<()> {
        let share = G::decompress(verifying_share)?;
        let z = scalar::<G>(&self.response)?;
        let c = challenge::<G>(verifying_share, &self.commitment, context);
        (G::short(&G::encode(&G::vartime_double_mul(&-c, &share, &z))) == self.commitment).then_some(())
    }
}
