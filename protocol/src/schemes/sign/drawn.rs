//! One-round sessions: the signing package names batched nonces ([`super::lot`]) and is sent with the request.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::arithmetic::{self, Commitment};
use super::batch::DecodedPairs;
use super::key::HolderShare;
use super::{CheckedSigners, Round1, Signers, misbehaved};
use crate::base::error::Refusal;
use crate::base::id::{Digest, Epoch, KeyId, KeyVersion, NodeId, SigningSession};
use crate::base::identity::tagged_hash;
use crate::base::wire::{Bytes, Wire as _, joined};
use crate::format::v1::certificate::CertificateCore;
pub use crate::format::v1::signing::{DrawnPackage, DrawnPair, DrawnSigner};

/// The message of a one-round session: the request and the signing package together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OneRound {
    /// The session, the request and its messages.
    pub round1: Arc<Round1>,
    /// Who signs with which nonces, strictly ascending by node.
    pub signers: Arc<Vec<DrawnSigner>>,
}
crate::wire_struct!(OneRound { round1, signers });

impl OneRound {
    /// The package digest: fixes signers, commitments and, through the request, the messages.
    #[must_use]
    pub fn digest(&self, request: &Digest) -> Digest {
        let Round1 { session, key, version, epoch, .. } = &*self.round1;
        digest(session, key, version, epoch, &self.signers, request)
    }

    /// The package without the request and its messages.
    #[must_use]
    pub fn package(&self) -> DrawnPackage {
        DrawnPackage { session: self.round1.session, signers: self.signers.to_vec() }
    }

    /// Validates the package's signers and their points, except for this holder's own commitments, which `own`
    /// supplies.
    ///
    /// The other signers' commitments are not authenticated. That is safe: only the signature's validity depends on
    /// them, and a holder signs the package digest with its shares, so it cannot be blamed for them
    /// (`docs/spec/sign.md`).
    ///
    /// # Errors
    /// `peer_misbehaved`, naming the coordinator.
    pub(super) fn check(
        &self,
        coordinator: NodeId,
        share: &HolderShare,
        own: DecodedPairs,
        request: Digest,
    ) -> Result<CheckedSigners, Refusal> {
        let core = share.group().core();
        let signers = &self.signers;
        if signers.len() < core.threshold.get() || signers.len() > core.holders.len() {
            let what = format!("named {} signers; the key needs {}", signers.len(), core.threshold);
            return Err(misbehaved(coordinator, &what));
        }
        if !signers.iter().zip(signers.iter().skip(1)).all(|(a, b)| a.node < b.node) {
            return Err(misbehaved(coordinator, "named signers out of order or twice"));
        }
        let mut own = Some(own);
        let mut decoded = Vec::with_capacity(signers.len());
        for signer in signers.iter() {
            if !core.holders.contains(&signer.node) || signer.pairs.len() != self.round1.messages.len() {
                let what = format!(
                    "named node {} as a signer without a share, or without one commitment per message",
                    signer.node
                );
                return Err(misbehaved(coordinator, &what));
            }
            let pairs = match own.take_if(|_| signer.node == share.node()) {
                Some(own) => own,
                None => {
                    signer.decode().ok_or_else(|| misbehaved(coordinator, "passed on an invalid nonce commitment"))?
                }
            };
            decoded.push((signer.node, pairs));
        }
        if own.is_some() {
            return Err(misbehaved(coordinator, "sent a package in which this node is not a signer"));
        }
        let round1 = Arc::clone(&self.round1);
        let signers = Signers::Drawn(self.clone());
        Ok(CheckedSigners::assemble(share.group(), round1, signers, request, decoded))
    }
}

impl DrawnSigner {
    /// Decodes the commitments. `None` if any is invalid.
    pub(super) fn decode(&self) -> Option<DecodedPairs> {
        Commitment::decode_sent(self.pairs.iter().map(|pair| pair.sent)).map(DecodedPairs)
    }
}

fn digest(
    session: &SigningSession,
    key: &KeyId,
    version: &KeyVersion,
    epoch: &Epoch,
    signers: &Vec<DrawnSigner>,
    request: &Digest,
) -> Digest {
    tagged_hash("symbolon/drawn-package/v1", &joined!(session, key, version, epoch, signers, request))
}

impl DrawnPackage {
    /// The package digest, which signers sign together with their shares.
    #[must_use]
    pub fn digest(&self, core: &CertificateCore, request: &Digest) -> Digest {
        digest(&self.session, &core.key, &core.version, &core.epoch, &self.signers, request)
    }

    /// Whether the reference backend finds a signer's share for message `at` invalid.
    pub(crate) fn is_wrong_share(
        &self,
        core: &CertificateCore,
        node: NodeId,
        at: usize,
        message: &Bytes,
        share: &[u8; 32],
    ) -> bool {
        let pair = |signer: &DrawnSigner| {
            let commitment = Commitment::decode_sent([signer.pairs.get(at)?.sent])?.pop()?;
            Some((signer.node, *commitment.encoded()))
        };
        let pairs: Option<BTreeMap<_, _>> = self.signers.iter().map(pair).collect();
        pairs.is_some_and(|pairs| arithmetic::is_wrong_share(core, node, &pairs, &message.0, share))
    }
}
