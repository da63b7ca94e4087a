//! Validates holders' answers, and builds blames for invalid ones.

use super::Plan;
use crate::base::error::Refusal;
use crate::base::id::NodeId;
use crate::base::wire::Bytes;
use crate::format::v1::signing::{Commitments, Shares};
use crate::holder::evidence::{Blame, Evidence, SignedPackage};
use crate::schemes::sign::batch::{self, DecodedPairs, DecodedShares};
use crate::schemes::sign::{CheckedSigners, Round1, Signers, misbehaved, mismatch};

const NO_SCALAR: &str = "sent a signature share that is not a canonical scalar";
const NOT_SIGNED: &str = "did not sign the signature shares that it sent";
const NOT_ONE_EACH: &str = "did not send one signature share for each message";
const INVALID_SHARE: &str = "sent a signature share that does not verify";

/// A holder's protocol violation, with the proof if there is one.
pub(super) struct Violation {
    pub(super) refusal: Refusal,
    pub(super) blame: Option<Box<Blame>>,
}

impl From<Refusal> for Violation {
    fn from(refusal: Refusal) -> Self {
        Self { refusal, blame: None }
    }
}

impl Plan {
    /// Checks a holder's commitments and decodes them.
    pub(super) fn admit(
        &self,
        from: NodeId,
        round1: &Round1,
        commitments: &Commitments,
    ) -> Result<DecodedPairs, Violation> {
        if commitments.node != from {
            return Err(misbehaved(from, "sent commitments of another node").into());
        }
        if let Some(what) = mismatch(commitments, round1, self.coordinator) {
            return Err(misbehaved(from, &format!("sent commitments that {what}")).into());
        }
        let cluster = &self.group.core().cluster;
        if !self.members.get(&from).is_some_and(|key| commitments.verifies(key, cluster, &self.digest)) {
            return Err(misbehaved(from, "did not sign the commitments that it sent").into());
        }
        batch::decode_pairs(from, &commitments.pairs).map_err(|refusal| {
            let evidence = Evidence::BadCommitment { request: self.digest, commitments: commitments.clone() };
            Violation { refusal, blame: Some(Box::new(Blame { accused: from, evidence })) }
        })
    }

    /// Decodes a holder's signature shares. The holder's signature over them is verified only if a share is invalid,
    /// since it serves only to assign blame.
    pub(super) fn read(
        &self,
        from: NodeId,
        signers: &CheckedSigners,
        shares: &Shares,
    ) -> Result<DecodedShares, Violation> {
        if shares.session != signers.round1.session || shares.package != signers.package {
            return Err(misbehaved(from, "signed a different package from the one that it was sent").into());
        }
        if shares.shares.len() != signers.round1.messages.len() {
            return Err(self.accuse(from, signers, shares, 0, NOT_ONE_EACH));
        }
        let decoded = batch::decode_shares(&shares.shares);
        decoded.map_err(|at| self.accuse(from, signers, shares, at, NO_SCALAR))
    }

    /// Verifies one holder's signature shares individually.
    pub(super) fn check(
        &self,
        from: NodeId,
        signers: &CheckedSigners,
        shares: &Shares,
        decoded: DecodedShares,
    ) -> Result<DecodedShares, Violation> {
        match batch::first_bad(&signers.packages, from, &decoded) {
            None => Ok(decoded),
            Some(at) => Err(self.invalid_share(from, signers, shares, at)),
        }
    }

    /// The violation for an invalid share of message `at`.
    pub(super) fn invalid_share(
        &self,
        from: NodeId,
        signers: &CheckedSigners,
        shares: &Shares,
        at: usize,
    ) -> Violation {
        self.accuse(from, signers, shares, at, INVALID_SHARE)
    }

    /// The violation for shares that their sender did not sign. This node's own shares need no signature.
    pub(super) fn unsigned(&self, from: NodeId, shares: &Shares) -> Option<Violation> {
        (from != self.coordinator && !self.is_signed(from, shares)).then(|| misbehaved(from, NOT_SIGNED).into())
    }

    fn is_signed(&self, from: NodeId, shares: &Shares) -> bool {
        let cluster = &self.group.core().cluster;
        self.members.get(&from).is_some_and(|key| shares.verifies(key, cluster, &self.digest))
    }

    /// The violation for a holder's shares, with a blame if it signed them. This node does not sign its own.
    fn accuse(&self, from: NodeId, signers: &CheckedSigners, shares: &Shares, at: usize, what: &str) -> Violation {
        if !self.is_signed(from, shares) {
            let what = if from == self.coordinator { what } else { NOT_SIGNED };
            return misbehaved(from, what).into();
        }
        let round1 = &signers.round1;
        let evidence = Evidence::BadShare {
            request: round1.request.clone(),
            at: u32::try_from(at).unwrap_or(u32::MAX),
            message: round1.messages.get(at).cloned().unwrap_or_else(|| Bytes(Vec::new())),
            package: match &signers.signers {
                Signers::Committed(round2) => SignedPackage::Committed((**round2).clone()),
                Signers::Drawn(one) => SignedPackage::Drawn(one.package()),
            },
            shares: shares.clone(),
        };
        Violation { refusal: misbehaved(from, what), blame: Some(Box::new(Blame { accused: from, evidence })) }
    }
}
