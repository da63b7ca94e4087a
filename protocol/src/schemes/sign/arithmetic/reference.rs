//! The reference backend. This is the only file under `sign` that uses frost-core's types.
//!
//! It decodes and validates every input again from its encoding, as an outside verifier would. That is slower, but
//! keeps it independent of the fast backend.

use std::collections::BTreeMap;
use std::sync::Arc;

use curve25519_dalek_5::Scalar;
use frost_core::keys::{KeyPackage, PublicKeyPackage, SigningShare, VerifyingShare};
use frost_core::round1::{Nonce, NonceCommitment, SigningCommitments, SigningNonces};
use frost_core::{CheaterDetection, Error, Identifier, SigningPackage, VerifyingKey, round1, round2};
use frost_ed25519::Ed25519Sha512;
use rand_core::{CryptoRng, RngCore};
use zeroize::{Zeroize as _, Zeroizing};

use super::{Nonces, Package, SignatureShare, internal};
use crate::base::error::Refusal;
use crate::base::id::NodeId;
use crate::base::identity::Signature;
use crate::crypto::group::{self, Ed25519};
use crate::format::v1::signing::CommitmentPair;
use crate::schemes::sign::key::{HolderShare, KeyGroup};

type C = Ed25519Sha512;

fn identifier(node: NodeId) -> Option<Identifier<C>> {
    Identifier::try_from(node.get()).ok()
}

fn array<const N: usize>(bytes: &[u8]) -> Option<[u8; N]> {
    bytes.try_into().ok()
}

fn signers_needed(group: &KeyGroup) -> u16 {
    // A threshold fits in a byte. The fallback would only make signing impossible.
    u16::try_from(group.core().threshold.get()).unwrap_or(u16::MAX)
}

fn decode(pair: &CommitmentPair) -> Option<SigningCommitments<C>> {
    let decode = |bytes| NonceCommitment::<C>::deserialize(bytes).ok();
    Some(SigningCommitments::new(decode(&pair.hiding)?, decode(&pair.binding)?))
}

/// Whether frost-core accepts both points.
pub(super) fn is_good_pair(pair: &CommitmentPair) -> bool {
    decode(pair).is_some()
}

fn signing_share(secret: &Scalar) -> Option<SigningShare<C>> {
    SigningShare::deserialize(secret.as_bytes()).ok()
}

/// Generates `count` nonce pairs with frost-core.
pub(super) fn commit(secret: &Scalar, count: usize, rng: &mut (impl RngCore + CryptoRng)) -> Option<Vec<Nonces>> {
    let mut signing_share = signing_share(secret)?;
    let pair = |_| {
        let (nonces, _) = round1::commit(&signing_share, rng);
        let mut secret = Box::new(Zeroizing::new([Scalar::ZERO; 2]));
        for (scalar, nonce) in secret.iter_mut().zip([nonces.hiding(), nonces.binding()]) {
            let bytes = Zeroizing::new(nonce.serialize());
            *scalar = group::scalar::<Ed25519>(&array(&bytes)?)?;
        }
        Some(secret)
    };
    let secrets = (0..count).map(pair).collect::<Option<_>>();
    signing_share.zeroize();
    Nonces::of(secrets?)
}

fn signing_nonces(nonces: &Nonces) -> Option<SigningNonces<C>> {
    let [hiding, binding] = nonces.secret();
    let nonce = |scalar: &Scalar| Nonce::<C>::deserialize(scalar.as_bytes()).ok();
    Some(SigningNonces::from_nonces(nonce(hiding)?, nonce(binding)?))
}

/// A package of frost-core.
pub(super) struct ReferencePackage {
    group: Arc<KeyGroup>,
    key: VerifyingKey<C>,
    package: SigningPackage<C>,
}

impl ReferencePackage {
    /// Builds the package; `None` if a commitment or the public key is not a point of prime order.
    pub(super) fn new(
        group: &Arc<KeyGroup>,
        signers: &BTreeMap<NodeId, CommitmentPair>,
        message: &[u8],
    ) -> Option<Self> {
        let key = VerifyingKey::<C>::deserialize(group.public_key().as_bytes()).ok()?;
        let signers = signers.iter().map(|(node, pair)| Some((identifier(*node)?, decode(pair)?)));
        let package = SigningPackage::new(signers.collect::<Option<_>>()?, message);
        Some(Self { group: Arc::clone(group), key, package })
    }

    fn key_package(&self, share: &HolderShare) -> Option<KeyPackage<C>> {
        let mut secret = signing_share(share.secret())?;
        let package = KeyPackage::new(
            identifier(share.node())?,
            secret,
            VerifyingShare::from(secret),
            self.key,
            signers_needed(share.group()),
        );
        secret.zeroize();
        Some(package)
    }
}

fn of_frost(share: &SignatureShare) -> Option<round2::SignatureShare<C>> {
    round2::SignatureShare::deserialize(share.0.as_bytes()).ok()
}

impl Package for ReferencePackage {
    fn sign(&self, share: &HolderShare, nonces: Nonces) -> Result<[u8; 32], Refusal> {
        if share.group().public_key() != self.group.public_key() {
            return Err(internal("the share belongs to another key"));
        }
        let taken = || Some((self.key_package(share)?, signing_nonces(&nonces)?));
        let (key, nonces) = taken().ok_or_else(|| internal("frost-core rejected the share or the nonces"))?;
        let signed = round2::sign(&self.package, &nonces, &key)
            .map_err(|error| internal(&format!("no signature share could be computed: {error}")))?;
        array(&signed.serialize()).ok_or_else(|| internal("a signature share is not 32 bytes long"))
    }

    fn verifies(&self, node: NodeId, share: &SignatureShare) -> Option<bool> {
        let verifying = VerifyingShare::<C>::deserialize(self.group.core().verifying_share(node)?).ok()?;
        let share = of_frost(share)?;
        match frost_core::verify_signature_share(identifier(node)?, &verifying, &share, &self.package, &self.key) {
            Ok(()) => Some(true),
            Err(Error::InvalidSignatureShare { .. }) => Some(false),
            Err(_) => None,
        }
    }

    fn signature(&self, shares: &BTreeMap<NodeId, SignatureShare>) -> Option<[u8; 64]> {
        let shares = shares.iter().map(|(node, share)| Some((identifier(*node)?, of_frost(share)?)));
        let shares = shares.collect::<Option<BTreeMap<_, _>>>()?;
        let public = PublicKeyPackage::new(BTreeMap::new(), self.key, Some(signers_needed(&self.group)));
        let signature =
            frost_core::aggregate_custom(&self.package, &shares, &public, CheaterDetection::Disabled).ok()?;
        let bytes = array(&signature.serialize().ok()?)?;
        // Verify again, by the strict rule that the signature's verifiers will apply.
        let public_key = self.group.public_key();
        public_key.verifies_raw(self.package.message(), &Signature::from_bytes(bytes)).then_some(bytes)
    }
}
