//! BIP-340 and hybrid signatures: two rounds of frost-core. A hybrid signer adds its ML-DSA signature to its signature
//! share.

use std::collections::BTreeMap;
use std::sync::Arc;

use frost_core::keys::{KeyPackage, PublicKeyPackage, SigningShare, VerifyingShare};
use frost_core::round1::{self, SigningCommitments, SigningNonces};
use frost_core::round2::{self, SignatureShare};
use frost_core::{Ciphersuite, Error, Identifier, SigningPackage};
use rand_core::CryptoRngCore;

use super::Signer;
use super::rounds::{Seat, Step, aborted, malformed};
use crate::base::collect::CollectMap as _;
use crate::base::error::Refusal;
use crate::base::id::NodeId;
use crate::base::wire::Bytes;
use crate::crypto::group::Group;
use crate::crypto::secrecy::declassify;
use crate::model::suite::{VerifyingKey, quorum};

/// A signature share, and an ML-DSA part that is empty unless the key is hybrid.
type Share = (Bytes, Bytes);

/// A signer's share and the signers' public shares, as frost-core takes them.
pub(super) struct Packages<C: Ciphersuite> {
    pub(super) own: KeyPackage<C>,
    pub(super) public: PublicKeyPackage<C>,
}

struct Signing<C: Ciphersuite> {
    seat: Seat,
    packages: Packages<C>,
    ml_dsa: Option<Arc<quorum::HolderKey>>,
    key: VerifyingKey,
    messages: Vec<Bytes>,
}

/// Round 1: commits to a pair of nonces for each message.
pub(super) fn start<C: Ciphersuite>(
    seat: Seat,
    packages: Packages<C>,
    ml_dsa: Option<Arc<quorum::HolderKey>>,
    key: VerifyingKey,
    messages: &[Bytes],
    mut rng: &mut dyn CryptoRngCore,
) -> Result<Step<Vec<Bytes>>, Refusal> {
    let (nonces, commitments): (Vec<_>, Vec<_>) =
        messages.iter().map(|_| round1::commit(packages.own.signing_share(), &mut rng)).unzip();
    let commitments: Vec<Bytes> =
        commitments.iter().map(|one| one.serialize().map(published)).collect::<Result<_, _>>().map_err(aborted)?;
    let signing = Signing { seat, packages, ml_dsa, key, messages: messages.to_vec() };
    Ok(Step::send(signing.seat.to_all(&commitments), move |received, rng| {
        let commitments = signing.seat.gather(commitments, &received)?;
        signing.sign(nonces, &commitments, rng)
    }))
}

impl<C: Ciphersuite> Signing<C> {
    /// Round 2: computes a signature share for each message, and withholds the shares for the release path.
    fn sign(
        self,
        nonces: Vec<SigningNonces<C>>,
        commitments: &BTreeMap<NodeId, Vec<Bytes>>,
        mut rng: &mut dyn CryptoRngCore,
    ) -> Result<Step<Vec<Bytes>>, Refusal> {
        let mut packages = Vec::new();
        let mut shares = Vec::new();
        for (at, (Bytes(message), nonces)) in self.messages.iter().zip(nonces).enumerate() {
            let commitments = column(commitments, at, |one| SigningCommitments::deserialize(&one.0))?;
            let package = SigningPackage::new(commitments, message);
            let share = round2::sign(&package, &nonces, &self.packages.own).map_err(aborted)?;
            let part = self.ml_dsa.as_ref().map(|ml_dsa| ml_dsa.sign(&self.key, message, &mut rng));
            shares.push((published(share.serialize()), Bytes(part.unwrap_or_default())));
            packages.push(package);
        }
        Ok(Step::withhold(&self.seat.to_all(&shares), move |received, _| {
            let shares = self.seat.gather(shares, &received)?;
            let signatures = packages.iter().enumerate().map(|(at, package)| self.aggregate(package, &shares, at));
            signatures.collect::<Result<_, _>>().map(Step::Done)
        }))
    }

    fn aggregate(
        &self,
        package: &SigningPackage<C>,
        shares: &BTreeMap<NodeId, Vec<Share>>,
        at: usize,
    ) -> Result<Bytes, Refusal> {
        let all = column(shares, at, |(share, _)| SignatureShare::deserialize(&share.0))?;
        let signature = frost_core::aggregate(package, &all, &self.packages.public).map_err(aborted)?;
        let mut signature = signature.serialize().map_err(aborted)?;
        if self.ml_dsa.is_some() {
            let parts = shares.values().filter_map(|shares| Some(shares.get(at)?.1.0.as_slice())).collect();
            signature.extend(quorum::join(&self.key, parts));
        }
        let is_valid = self.key.verifies(package.message(), &signature);
        is_valid.then_some(Bytes(signature)).ok_or_else(|| aborted("a signature is invalid"))
    }
}

/// Marks a commitment or a signature share as public, since the other signers receive it.
fn published(bytes: Vec<u8>) -> Bytes {
    Bytes(bytes.into_iter().map(declassify).collect())
}

/// What every signer sent for one of the messages.
fn column<C: Ciphersuite, Sent, Read>(
    all: &BTreeMap<NodeId, Vec<Sent>>,
    at: usize,
    read: impl Fn(&Sent) -> Result<Read, Error<C>>,
) -> Result<BTreeMap<Identifier<C>, Read>, Refusal> {
    let entry = |node: NodeId, sent: &[Sent]| Some((node.get().try_into().ok()?, read(sent.get(at)?).ok()?));
    all.iter().map(|(node, sent)| entry(*node, sent).ok_or_else(|| malformed(*node))).try_collect_map()
}

impl<C: Ciphersuite> Packages<C> {
    pub(super) fn of<G: Group>(seat: &Seat, signer: &Signer) -> Result<Self, Refusal> {
        Self::read::<G>(seat, signer).ok_or_else(|| aborted("the key's certificate is malformed"))
    }

    fn read<G: Group>(seat: &Seat, signer: &Signer) -> Option<Self> {
        let public = signer.core.public_shares::<G>()?;
        let t = u16::try_from(seat.signers.len()).ok()?;
        let key = frost_core::VerifyingKey::deserialize(public.public_key.as_ref()).ok()?;
        let verifying = |node: &NodeId| {
            let share = VerifyingShare::deserialize(public.of(*node)?.as_ref()).ok()?;
            Some((Identifier::try_from(node.get()).ok()?, share))
        };
        let (id, share) = verifying(&seat.me)?;
        Some(Self {
            own: KeyPackage::new(id, SigningShare::deserialize(signer.share.expose()).ok()?, share, key, t),
            public: PublicKeyPackage::new(seat.signers.iter().map(verifying).collect::<Option<_>>()?, key, Some(t)),
        })
    }
}
