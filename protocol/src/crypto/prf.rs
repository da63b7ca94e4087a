//! A PRF key of a post-quantum key version (`docs/spec/post-quantum.md`). Holders know it whole, and no public value
//! lets a quantum computer find it.

use rand_core::{CryptoRng, RngCore};
use vsss_rs::{Gf256, IdentifierGf256};
use zeroize::Zeroizing;

use super::hash::hash32;
use super::rng::Rng;
use super::secrecy::declassify;
use crate::base::id::{NodeId, Threshold};

/// The start of the hash of a PRF key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PrfCommitment(pub(crate) [u8; 24]);

/// The 256-bit PRF key of a post-quantum version. It is wiped when dropped, and boxed so that a move leaves no copy.
pub(crate) struct PrfKey(Box<Zeroizing<[u8; 32]>>);

impl PrfKey {
    pub(crate) fn new(bytes: &[u8; 32]) -> Self {
        let mut key = Box::new(Zeroizing::new([0; 32]));
        key.copy_from_slice(bytes);
        Self(key)
    }

    pub(crate) fn expose(&self) -> &[u8; 32] {
        &self.0
    }

    /// The hash by which a certificate commits to the key, and which is therefore public.
    pub(crate) fn hash(&self) -> [u8; 32] {
        declassify(*hash32("symbolon/prf/commitment/v1", &[self.expose()]))
    }

    pub(crate) fn commitment(&self) -> PrfCommitment {
        let [prefix @ .., _, _, _, _, _, _, _, _] = self.hash();
        PrfCommitment(prefix)
    }

    /// Evaluates the PRF at an encoded point.
    pub(crate) fn evaluate(&self, point: &[u8; 32]) -> Zeroizing<[u8; 32]> {
        hash32("symbolon/prf/value/v1", &[self.expose(), point])
    }

    /// Splits the key into one Shamir share over GF(256) for each recipient. There are no Feldman commitments, which a
    /// quantum computer could open. Returns `None` if the recipients are too few, or a node number exceeds 255.
    pub(crate) fn split(
        &self,
        threshold: Threshold,
        recipients: &[NodeId],
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<Zeroizing<Vec<[u8; 32]>>> {
        let ids = recipients.iter().filter_map(|number| Some(IdentifierGf256(Gf256(number.get().try_into().ok()?))));
        let limit = recipients.len();
        let rng = Rng(rng);
        let split = Gf256::split_bytes_with_participant_ids_iter(threshold.get(), limit, self.expose(), rng, ids);
        let split = Zeroizing::new(split.ok()?);
        let mut shares = Zeroizing::new(Vec::with_capacity(limit));
        // Strip the recipient's number, with which each share begins.
        shares.extend(split.iter().filter_map(|share| share.last_chunk::<32>()));
        Some(shares)
    }

    /// Interpolates Shamir shares. The caller must compare the result with a commitment.
    pub(crate) fn combine<'a>(shares: impl Iterator<Item = (NodeId, &'a [u8; 32])>) -> Option<Self> {
        let mut numbered = Zeroizing::new(Vec::new());
        for (number, share) in shares {
            numbered.push([&[u8::try_from(number.get()).ok()?], share.as_slice()].concat());
        }
        Zeroizing::new(Gf256::combine_bytes(&*numbered).ok()?).first_chunk().map(Self::new)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use std::collections::BTreeSet;

    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng as _;

    use super::*;
    use crate::testing::node;

    #[test]
    fn a_threshold_of_shares_gives_the_key_and_fewer_do_not() {
        let key = PrfKey::new(&[7; 32]);
        let recipients = [1, 2, 3, 4].map(node);
        let shares = key.split(Threshold::new(3, 4).unwrap(), &recipients, &mut ChaCha20Rng::seed_from_u64(0)).unwrap();
        let gives_key = |chosen: &[usize]| {
            let combined = PrfKey::combine(chosen.iter().map(|at| (recipients[*at], &shares[*at])));
            combined.is_some_and(|combined| combined.expose() == key.expose())
        };
        assert_eq!([&[0, 1, 2][..], &[3, 0, 2], &[0, 1], &[2], &[]].map(gives_key), [true, true, false, false, false]);
    }

    /// If a share's byte could never equal the key's, a custodian would find the key by elimination over many backups.
    #[test]
    fn one_share_takes_every_value() {
        let key = PrfKey::new(&[7; 32]);
        let mut rng = ChaCha20Rng::seed_from_u64(0);
        let mut share = || key.split(Threshold::new(2, 2).unwrap(), &[node(1), node(2)], &mut rng).unwrap()[0];
        assert_eq!(BTreeSet::from_iter((0..200).flat_map(|_| share())).len(), 256);
    }
}
