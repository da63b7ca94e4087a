//! The import of an existing key: a key generation whose only dealer is a client (`docs/spec/import.md`).

use rand_chacha::ChaCha20Rng;
use rand_core::{CryptoRngCore, SeedableRng as _};
use zeroize::Zeroizing;

use super::escrow::envelope::{Envelope, OpeningKey, SealingKey};
use super::generate::{Ceremony, ShareSecret};
use super::redistribute::{arithmetic, bridge};
use super::rsa;
use crate::base::id::{Digest, NodeId};
use crate::base::identity::tagged_hash;
use crate::base::wire::{Wire as _, joined};
use crate::crypto::group::Group;
use crate::crypto::group::polynomial::evaluate;
use crate::crypto::rsa::{Integer, Modulus, RsaError};
use crate::format::v1::certificate::CertificateCore;
use crate::format::words::Word;
use crate::model::public_shares::PublicShares;
use crate::model::suite::{KeySuite, VerifyingKey, in_group};

const TRANSCRIPT: &str = "symbolon/import/transcript/v1";

/// A whole private key that is to be imported. It is wiped when dropped.
#[derive(Debug)]
pub struct WholeKey {
    secret: ShareSecret,
    public_key: VerifyingKey,
}

impl WholeKey {
    /// Creates a key from a scalar in the byte order of the suite's group. Returns `None` if the scalar is 0 or not
    /// below the group order, or if the suite is RSA or has holder keys.
    #[must_use]
    pub fn new(suite: KeySuite, scalar: &[u8; 32]) -> Option<Self> {
        let scalar = ShareSecret::new(scalar);
        let public_key = in_group!(suite, G => {
            let point = scalar.verifying_share_in::<G>().filter(|point| G::decode(point).is_some())?;
            VerifyingKey::from_parts(suite, point.as_ref(), &[])?
        }, Rsa => return None);
        Some(Self { secret: scalar, public_key })
    }

    /// Creates a key from an RSA public key and its private exponent, big-endian.
    ///
    /// # Errors
    /// [`RsaError::NotAnRsaKey`]. [`RsaError::IntegerLength`] or [`RsaError::ExponentTooLong`] if the exponent is
    /// longer than the modulus, and [`RsaError::WrongPrivateExponent`] if it is another key's.
    pub fn rsa(public_key: VerifyingKey, exponent: &[u8]) -> Result<Self, RsaError> {
        if public_key.suite() != KeySuite::Rsa {
            return Err(RsaError::NotAnRsaKey);
        }
        let exponent = Integer::from_bytes(exponent)?;
        rsa::check_private_exponent(&Modulus::new(public_key.as_bytes())?, &exponent)?;
        Ok(Self { secret: exponent.into(), public_key })
    }

    /// The corresponding public key.
    #[must_use]
    pub const fn public_key(&self) -> &VerifyingKey {
        &self.public_key
    }

    /// This private key for another suite; `None` unless both suites have the same group.
    #[must_use]
    pub fn for_suite(&self, suite: KeySuite) -> Option<Self> {
        let same = match self.secret.integer() {
            Ok(exponent) => Self::rsa(self.public_key.clone(), &exponent.to_bytes()).ok(),
            Err(_) => Self::new(suite, self.secret.expose()),
        };
        same.filter(|_| suite.spec().group == self.public_key.suite().spec().group)
    }

    /// Splits the key, and seals a share to each of these holders. The polynomial depends only on the key and the
    /// attempt, so an importer that is interrupted deals the same shares again.
    pub fn deal(
        &self,
        ceremony: &Ceremony,
        holders: &[(NodeId, &SealingKey)],
        rng: &mut impl CryptoRngCore,
    ) -> Option<Vec<Delivery>> {
        let input = Zeroizing::new([self.secret.to_bytes().as_slice(), ceremony.digest().as_bytes()].concat());
        let seed = tagged_hash("symbolon/import/polynomial/v1", &input);
        let coefficients = &mut ChaCha20Rng::from_seed(*seed.as_bytes());
        let bridge::Dealing { commitments, subshares } = in_group!(self.public_key.suite(),
            G => bridge::deal::<G>(&self.secret, ceremony.threshold, &ceremony.roster, coefficients),
            Rsa => {
                let modulus = Modulus::new(self.public_key.as_bytes()).ok()?;
                rsa::split(&modulus, self.secret.integer().ok()?, ceremony, coefficients).ok()
            },
        )?;
        let seal = |(holder, key): &(NodeId, &SealingKey)| {
            let share = key.seal(&binding(ceremony, *holder, &commitments), subshares.get(holder)?, rng)?;
            Some(Delivery { commitments: commitments.clone(), share })
        };
        holders.iter().map(seal).collect()
    }
}

/// What the importer sends to one holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// Feldman commitments to the polynomial. The first is the public key. For RSA, the whole public sharing.
    commitments: Vec<Word>,
    share: Envelope,
}
crate::wire_struct!(Delivery { commitments, share });

impl Delivery {
    /// The sharing that the commitments describe; `None` unless there are exactly t valid ones.
    pub(crate) fn core(&self, ceremony: &Ceremony) -> Option<CertificateCore> {
        in_group!(ceremony.key.suite(),
            G => self.core_in::<G>(ceremony),
            Rsa => rsa::imported(ceremony, TRANSCRIPT, &self.commitments).ok(),
        )
    }

    fn core_in<G: Group>(&self, ceremony: &Ceremony) -> Option<CertificateCore> {
        let polynomial = arithmetic::decode::<G>(&self.commitments, ceremony.threshold)?;
        let share_of = |node: &NodeId| {
            let share = G::encode(&evaluate::<G>(&polynomial, *node));
            // A share of 0 could not sign.
            G::decode(&share).map(|_| (*node, share))
        };
        let shares = ceremony.roster.iter().map(share_of).collect::<Option<_>>()?;
        let public = PublicShares::<G> { public_key: G::encode(polynomial.first()?), shares, holder_keys: Vec::new() };
        Some(ceremony.conclude(TRANSCRIPT, &self.commitments, &public))
    }

    /// Decrypts a holder's share of `core`; `None` unless it opens and matches the holder's verifying share.
    pub(crate) fn open(
        &self,
        ceremony: &Ceremony,
        core: &CertificateCore,
        holder: NodeId,
        key: &OpeningKey,
    ) -> Option<ShareSecret> {
        let share = key.open(&binding(ceremony, holder, &self.commitments), &self.share)?;
        share.is_complete_for(core, holder).then_some(share)
    }
}

fn binding(ceremony: &Ceremony, holder: NodeId, commitments: &[Word]) -> Digest {
    tagged_hash("symbolon/import/share/v1", &joined!(ceremony.digest(), holder, commitments.to_vec()))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::crypto::group::Ed25519;
    use crate::crypto::group::testing::{generation, nodes};

    /// Were the other coefficients computable from public values, one share would give the key.
    #[test]
    fn the_polynomial_is_seeded_with_the_private_key() {
        let ceremony = generation::<Ed25519>(nodes(&[1, 2, 3]), 2);
        let sealing = OpeningKey::from_seed(&[1; 32]).public();
        let holders = Vec::from_iter(ceremony.roster.iter().map(|node| (*node, &sealing)));
        let slopes = [[7; 32], [8; 32]].map(|scalar| {
            let key = WholeKey::new(KeySuite::Ed25519, &scalar).unwrap();
            let delivery = key.deal(&ceremony, &holders, &mut ChaCha20Rng::seed_from_u64(1)).unwrap().remove(0);

            let seed = tagged_hash("symbolon/import/polynomial/v1", &[scalar, *ceremony.digest().as_bytes()].concat());
            let coefficients = &mut ChaCha20Rng::from_seed(*seed.as_bytes());
            let specified = bridge::deal::<Ed25519>(&key.secret, ceremony.threshold, &ceremony.roster, coefficients);
            assert_eq!(delivery.commitments, specified.unwrap().commitments);
            delivery.commitments.last().copied()
        });
        assert_ne!(slopes.first(), slopes.last());
    }
}
