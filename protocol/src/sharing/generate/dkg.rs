//! The arithmetic of key generation: frost-core's DKG, in the group of the key's suite. Callers see packages only as
//! bytes.

use std::collections::BTreeMap;
use std::panic::{RefUnwindSafe, UnwindSafe};

use frost_core::keys::dkg::{self, round1, round2};
use frost_core::keys::{KeyPackage, PublicKeyPackage};
use frost_core::{Error as FrostError, Identifier};
use rand_core::{CryptoRng, RngCore};
use zeroize::Zeroizing;

use super::message::{FaultKind, FaultReport, SecretBytes};
use super::package::{identifier, parse_round1, parse_round2, put_round2};
use super::{Ceremony, ShareSecret};
use crate::base::collect::CollectMap as _;
use crate::base::id::{Digest, NodeId};
use crate::base::identity::Identity;
use crate::base::wire::Bytes;
use crate::crypto::group::DkgGroup;
use crate::crypto::group::polynomial::is_sharing;
use crate::format::v1::certificate::CertificateCore;
use crate::model::public_shares::PublicShares;
use crate::model::suite::{in_group, quorum};

/// Subshares, by their recipient or their dealer.
pub(super) type Subshares = BTreeMap<NodeId, SecretBytes>;

/// The auto traits of the public `Generate`, which the trait objects in it must have too.
pub(super) trait AutoTraits: Send + Sync + UnwindSafe + RefUnwindSafe {}

impl<T: Send + Sync + UnwindSafe + RefUnwindSafe> AutoTraits for T {}

/// This node's secret polynomial.
pub(super) trait Polynomial: AutoTraits {
    /// Round 2: verifies the proofs of knowledge in the round-1 packages of the whole roster, and deals a subshare to
    /// every peer.
    fn deal(
        self: Box<Self>,
        ceremony: &Ceremony,
        packages: &BTreeMap<NodeId, Bytes>,
    ) -> Result<(Box<dyn Dealt>, Subshares), Box<FaultReport>>;
}

/// What remains of the polynomial after it is dealt.
pub(super) trait Dealt: AutoTraits {
    /// Verifies and adds the peers' subshares. `round1` is the digest of the round-1 messages.
    fn finish(
        &self,
        ceremony: &Ceremony,
        round1: &Digest,
        subshares: &Subshares,
    ) -> Result<(CertificateCore, ShareSecret), Box<FaultReport>>;
}

/// Round 1: a polynomial of degree t-1, and a package with its commitments and a proof of knowledge. For a hybrid key,
/// the package ends with the digest of this node's ML-DSA key.
pub(super) fn draw(
    ceremony: &Ceremony,
    me: NodeId,
    identity: &Identity,
    rng: &mut (impl RngCore + CryptoRng),
) -> Option<(Box<dyn Polynomial>, Bytes)> {
    let n = u16::try_from(ceremony.roster.len()).ok()?;
    let t = u16::try_from(ceremony.threshold.get()).ok()?;
    in_group!(ceremony.key.suite(), G => {
        let (secret, package) = dkg::part1(identifier::<G>(me)?, n, t, rng).ok()?;
        let mut package = package.serialize().ok()?;
        if is_hybrid(ceremony) {
            package.extend(quorum::HolderKey::of(identity, &ceremony.key, ceremony.version).digest());
        }
        Some((Box::new(Drawn::<G> { me, secret }), Bytes(package)))
    }, Rsa => None)
}

/// Whether bytes are a well-formed round-1 package of the attempt.
pub(super) fn is_package(ceremony: &Ceremony, package: &[u8]) -> bool {
    in_group!(ceremony.key.suite(), G => read::<G>(ceremony, package).is_some(), Rsa => false)
}

/// Whether bytes are a well-formed subshare of the attempt.
pub(super) fn is_subshare(ceremony: &Ceremony, subshare: &SecretBytes) -> bool {
    in_group!(ceremony.key.suite(), G => parse_round2::<G>(subshare).is_some(), Rsa => false)
}

fn is_hybrid(ceremony: &Ceremony) -> bool {
    ceremony.key.suite().spec().has_holder_keys
}

fn read<G: DkgGroup>(ceremony: &Ceremony, bytes: &[u8]) -> Option<round1::Package<G::Frost>> {
    parse_round1::<G>(if is_hybrid(ceremony) { bytes.split_last_chunk::<32>()?.0 } else { bytes }, ceremony.threshold)
}

struct Drawn<G: DkgGroup> {
    me: NodeId,
    secret: round1::SecretPackage<G::Frost>,
}

struct Waiting<G: DkgGroup> {
    me: NodeId,
    secret: round2::SecretPackage<G::Frost>,
    /// The packages that part 2 verified, so that part 3 uses the same commitments.
    packages: BTreeMap<Identifier<G::Frost>, round1::Package<G::Frost>>,
    holder_keys: Vec<[u8; 32]>,
}

impl<G: DkgGroup> Polynomial for Drawn<G>
where
    Self: AutoTraits,
    Waiting<G>: AutoTraits,
{
    fn deal(
        self: Box<Self>,
        ceremony: &Ceremony,
        all: &BTreeMap<NodeId, Bytes>,
    ) -> Result<(Box<dyn Dealt>, Subshares), Box<FaultReport>> {
        let me = self.me;
        let peers = || all.iter().filter(|(node, _)| **node != me);
        let package = |(node, bytes): (&NodeId, &Bytes)| {
            identifier::<G>(*node).zip(read::<G>(ceremony, &bytes.0)).ok_or_else(|| malformed(*node))
        };
        let packages = peers().map(package).try_collect_map()?;
        // Cloned, so that the box is dropped whole, which wipes the coefficients.
        let (secret, dealt) =
            dkg::part2(self.secret.clone(), &packages).map_err(|error| blame::<G>(ceremony, &error))?;
        let subshare = |(node, _): (&NodeId, _)| Some((*node, put_round2::<G>(dealt.get(&identifier::<G>(*node)?)?)));
        let subshares = peers().map(subshare).collect::<Option<_>>().ok_or_else(wrong_result)?;
        let digests = all.values().filter_map(|package| package.0.last_chunk().copied());
        let holder_keys = if is_hybrid(ceremony) { quorum::words(ceremony.threshold, digests) } else { Vec::new() };
        Ok((Box::new(Waiting::<G> { me, secret, packages, holder_keys }), subshares))
    }
}

impl<G: DkgGroup> Dealt for Waiting<G>
where
    Self: AutoTraits,
{
    fn finish(
        &self,
        ceremony: &Ceremony,
        round1: &Digest,
        subshares: &Subshares,
    ) -> Result<(CertificateCore, ShareSecret), Box<FaultReport>> {
        let subshare = |(node, bytes): (&NodeId, &SecretBytes)| {
            identifier::<G>(*node).zip(parse_round2::<G>(bytes)).ok_or_else(|| malformed(*node))
        };
        let subshares = subshares.iter().map(subshare).try_collect_map()?;
        let (key, public) =
            dkg::part3(&self.secret, &self.packages, &subshares).map_err(|error| blame::<G>(ceremony, &error))?;
        self.conclude(ceremony, round1, &key, &public).ok_or_else(wrong_result)
    }
}

impl<G: DkgGroup> Waiting<G> {
    /// Builds the certificate core and this node's share. Returns `None` unless there is one verifying share per roster
    /// node, this node's is `s·B`, and together they share the public key.
    fn conclude(
        &self,
        ceremony: &Ceremony,
        round1: &Digest,
        key: &KeyPackage<G::Frost>,
        public: &PublicKeyPackage<G::Frost>,
    ) -> Option<(CertificateCore, ShareSecret)> {
        let mut shares = BTreeMap::new();
        for node in &ceremony.roster {
            let share = public.verifying_shares().get(&identifier::<G>(*node)?)?;
            shares.insert(*node, G::Encoding::try_from(&share.serialize().ok()?).ok()?);
        }
        let public_key = G::Encoding::try_from(&public.verifying_key().serialize().ok()?).ok()?;
        let bytes = Zeroizing::new(key.signing_share().serialize());
        let secret = ShareSecret::new(bytes.as_slice().try_into().ok()?);

        let sound = shares.len() == ceremony.roster.len()
            && public.verifying_shares().len() == shares.len()
            && *key.identifier() == identifier::<G>(self.me)?
            && shares.get(&self.me) == Some(&secret.verifying_share_in::<G>()?)
            && key.verifying_key() == public.verifying_key()
            && is_sharing::<G>(&shares, ceremony.threshold, &public_key);
        let shares = ceremony.roster.iter().filter_map(|node| Some((*node, *shares.get(node)?))).collect();
        let public = PublicShares::<G> { public_key, shares, holder_keys: self.holder_keys.clone() };
        sound.then(|| (ceremony.conclude("symbolon/generate/transcript/v1", round1, &public), secret))
    }
}

pub(super) fn malformed(node: NodeId) -> Box<FaultReport> {
    Box::new(FaultReport::new(FaultKind::BadMessage, [node]))
}

fn wrong_result() -> Box<FaultReport> {
    Box::new(FaultReport::new(FaultKind::WrongResult, []))
}

fn blame<G: DkgGroup>(ceremony: &Ceremony, error: &FrostError<G::Frost>) -> Box<FaultReport> {
    let kind = match error {
        FrostError::InvalidProofOfKnowledge { .. } => FaultKind::BadProof,
        FrostError::InvalidSecretShare { .. } => FaultKind::BadShare,
        _ => FaultKind::WrongResult,
    };
    let culprits = error.culprits();
    let named = |node: &NodeId| identifier::<G>(*node).is_some_and(|id| culprits.contains(&id));
    Box::new(FaultReport::new(kind, ceremony.roster.iter().copied().filter(named)))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use frost_core::keys::{IdentifierList, generate_with_dealer};
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng as _;

    use super::*;
    use crate::crypto::group::Ed25519;
    use crate::crypto::group::testing::{generation, identity, nodes};
    use crate::model::suite::KeySuite;
    use crate::sharing::generate::message;
    use crate::testing::node;

    #[test]
    fn a_hybrid_key_has_the_ml_dsa_key_of_each_holder() {
        let rng = &mut ChaCha20Rng::seed_from_u64(1);
        let mut ceremony = generation::<Ed25519>(nodes(&[1, 2]), 2);
        ceremony.key = KeySuite::Ed25519MlDsa65.mark(ceremony.key);
        let drawn = [1, 2].map(|me| draw(&ceremony, node(me), &identity(node(me)), rng).unwrap());
        let packages = nodes(&[1, 2]).into_iter().zip(drawn.iter().map(|(_, package)| package.clone())).collect();
        let [(first, _), (_, mut dealt)] = drawn.map(|(polynomial, _)| polynomial.deal(&ceremony, &packages).unwrap());
        let subshare = dealt.remove(&node(1)).unwrap();
        assert!(message::parse_round2(&subshare).is_some());
        let (core, _) = first.finish(&ceremony, &Digest::from_bytes([0; _]), &[(node(2), subshare)].into()).unwrap();
        let key = core.verifying_key().unwrap();
        let is_part = |number| quorum::HolderKey::of(&identity(node(number)), &core.key, core.version).is_part_of(&key);
        assert_eq!([1, 2, 3].map(is_part), [true, true, false]);
    }

    #[test]
    fn a_result_of_the_library_that_is_inconsistent_is_refused() {
        let rng = &mut ChaCha20Rng::seed_from_u64(1);
        let ceremony = generation::<Ed25519>(nodes(&[1, 2]), 2);
        let ids = [1, 2, 3].map(|number| identifier::<Ed25519>(node(number)).unwrap());
        let (secret, _) = dkg::part1(ids[0], 2, 2, &mut *rng).unwrap();
        let packages = [(ids[1], dkg::part1(ids[1], 2, 2, &mut *rng).unwrap().1)].into();
        let (secret, _) = dkg::part2(secret, &packages).unwrap();
        let waiting = Waiting::<Ed25519> { me: node(1), secret, packages, holder_keys: Vec::new() };
        let concludes = |key: &KeyPackage<_>, public: &PublicKeyPackage<_>| {
            waiting.conclude(&ceremony, &Digest::from_bytes([0; _]), key, public).is_some()
        };

        let (shares, of_three) = generate_with_dealer(3, 2, IdentifierList::Custom(&ids), rng).unwrap();
        let [own, other, third] = ids.map(|id| KeyPackage::try_from(shares[&id].clone()).unwrap());
        let public = |second: &KeyPackage<_>| {
            let shares = [(ids[0], *own.verifying_share()), (ids[1], *second.verifying_share())];
            PublicKeyPackage::new(shares.into(), *own.verifying_key(), Some(2))
        };
        let key = |id, share: &KeyPackage<_>| {
            KeyPackage::new(id, *share.signing_share(), *share.verifying_share(), *own.verifying_key(), 2)
        };
        assert!(concludes(&own, &public(&other)));
        assert!(!concludes(&own, &of_three), "a share of somebody else");
        assert!(!concludes(&own, &public(&third)), "no sharing of the key");
        assert!(!concludes(&key(ids[1], &own), &public(&other)), "another identifier");
        assert!(!concludes(&key(ids[0], &other), &public(&other)), "another share");
    }
}
