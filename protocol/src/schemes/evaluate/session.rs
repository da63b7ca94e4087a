//! A client's side of one evaluation. It trusts the certified public key and nothing else.

use std::collections::BTreeSet;

use curve25519_dalek_5::{EdwardsPoint, RistrettoPoint};
use rand_core::{CryptoRng, RngCore};
use zeroize::Zeroizing;

use super::contribution::{Contribution, ReplyKeyPair};
use super::interpolation::Interpolation;
use super::proof::{Statement, Target};
use crate::base::error::Refusal;
use crate::base::id::{Digest, KeyVersion, NodeId};
use crate::base::limits;
use crate::base::wire::{Bytes, encode};
use crate::command::operation::{Item, Operation, Points, nonce, sender};
use crate::command::request::EvaluateCommand;
use crate::crypto::group::{Ed25519, Group as _, Ristretto255};
use crate::crypto::hash::hash32;
use crate::format::v1::certificate::CertificateCore;

/// The result for one item: a pseudorandom value, or an X25519 shared secret. Wiped when dropped.
#[derive(Clone)]
pub struct Output {
    pub(super) value: Zeroizing<[u8; 32]>,
    /// The nonce for a new ciphertext's header.
    pub(super) nonce: [u8; 32],
}

impl Output {
    /// The secret value.
    #[must_use]
    pub fn expose(&self) -> &[u8; 32] {
        &self.value
    }
}

impl_fmt!(Debug for Output, |_| "Output(not shown)");

/// Why a set of contributions gives no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Flaw {
    /// The contributions do not come from enough holders of this version. An honest coordinator never returns such a
    /// set.
    Mismatched,
    /// The named holder's contribution cannot be decrypted, or its proof fails.
    Invalid(NodeId),
    /// Holders of a post-quantum version gave different PRF values, and too few of them agree.
    Disputed,
}

/// One operation with its items and the key to which contributions are sealed.
pub struct Session {
    operation: Operation,
    items: Vec<Item>,
    reply_keys: ReplyKeyPair,
}

impl Session {
    /// Checks the operation, and draws the one-time key.
    ///
    /// # Errors
    /// `invalid_argument` for what every holder would refuse.
    pub fn new(operation: Operation, items: Vec<Item>, rng: &mut (impl RngCore + CryptoRng)) -> Result<Self, Refusal> {
        Self::with_reply_key(operation, items, || ReplyKeyPair::generate(rng))
    }

    pub(super) fn with_reply_key(
        operation: Operation,
        items: Vec<Item>,
        keys: impl FnOnce() -> ReplyKeyPair,
    ) -> Result<Self, Refusal> {
        operation.check()?;
        operation.check_items(&items)?;
        if operation == Operation::Agree {
            items.iter().try_for_each(|item| sender(item).map(drop))?;
        }
        Ok(Self { operation, items, reply_keys: keys() })
    }

    pub(super) fn reply_keys(&self) -> ReplyKeyPair {
        self.reply_keys.clone()
    }

    /// The operation.
    #[must_use]
    pub const fn operation(&self) -> &Operation {
        &self.operation
    }

    /// The items.
    #[must_use]
    pub fn items(&self) -> &[Item] {
        &self.items
    }

    /// The command to put in the signed request.
    #[must_use]
    pub fn command(&self) -> EvaluateCommand {
        EvaluateCommand::Run { operation: self.operation.clone(), reply_key: self.reply_keys.public }
    }

    /// The request's messages.
    #[must_use]
    pub fn messages(&self) -> Vec<Bytes> {
        self.items.iter().map(|item| Bytes(encode(item))).collect()
    }

    /// The result for each item of the request with this digest. `certified` may be of any epoch of the version:
    /// verifying shares that it does not list are accepted if they interpolate to its public key, which makes the
    /// result correct whoever chose them.
    ///
    /// # Errors
    /// The first flaw.
    pub fn finish(
        &self,
        certified: &CertificateCore,
        request: &Digest,
        contributions: &[Contribution],
    ) -> Result<Vec<Output>, Flaw> {
        let shares = Vec::from_iter(contributions.iter().map(|one| (one.node, one.version, one.verifying_share)));
        // Contributions have no PRF values, and an output without them would not resist a quantum computer.
        let holders = Holders::check(certified, &shares).filter(|_| !certified.is_post_quantum());
        let holders = &holders.ok_or(Flaw::Mismatched)?;
        let values = match self.operation.points(&certified.public_key, request, &self.items) {
            Ok(Points::Hashed(points)) => {
                self.combine::<Ristretto255>(holders, contributions, request, &points, hashed_output)
            }
            Ok(Points::Senders(points)) => {
                self.combine::<Ed25519>(holders, contributions, request, &points, |_, result| {
                    Zeroizing::new(result.to_montgomery().0)
                })
            }
            Err(_) => Err(Flaw::Mismatched),
        }?;
        Ok(outputs(request, values.into_iter()))
    }

    /// The proof and the partials in a contribution, unchecked. It lets tests search for them where they must not be.
    #[doc(hidden)]
    #[must_use]
    pub fn unseal(&self, request: &Digest, contribution: &Contribution) -> Option<Zeroizing<Vec<u8>>> {
        self.reply_keys.secret.open(&contribution.binding(request), &contribution.sealed.0)
    }

    fn combine<G: Target>(
        &self,
        holders: &Holders,
        contributions: &[Contribution],
        request: &Digest,
        points: &[G::Point],
        finish: impl Fn(&[u8; 32], &G::Point) -> Zeroizing<[u8; 32]>,
    ) -> Result<Vec<Zeroizing<[u8; 32]>>, Flaw> {
        let encoded: Vec<[u8; 32]> = points.iter().map(G::encode).collect();
        let mut partials = Vec::new();
        for (contribution, verifying_share) in contributions.iter().zip(&holders.verifying_shares) {
            let context = &contribution.binding(request);
            let proof = self.reply_keys.secret.open(context, &contribution.sealed.0);
            let proved = proof.and_then(|proof| {
                Statement::<G> { context, points, encoded: &encoded }.verify(verifying_share, &proof)
            });
            partials.push(proved.ok_or(Flaw::Invalid(contribution.node))?);
        }
        let result = |(index, point): (usize, &[u8; 32])| {
            finish(point, &holders.interpolation.apply::<G>(partials.iter().filter_map(|own| own.get(index).copied())))
        };
        Ok(encoded.iter().enumerate().map(result).collect())
    }
}

/// The pseudorandom value of a hashed point, given its encoding and its multiple by the key.
pub(super) fn hashed_output(point: &[u8; 32], result: &RistrettoPoint) -> Zeroizing<[u8; 32]> {
    hash32("symbolon/evaluate/output/v1", &[point, Zeroizing::new(Ristretto255::encode(result)).as_slice()])
}

/// Like [`hashed_output`], for a post-quantum version. `prf` has the value of each PRF key, in order.
pub(super) fn hybrid_output(point: &[u8; 32], result: &RistrettoPoint, prf: &[u8]) -> Zeroizing<[u8; 32]> {
    hash32("symbolon/evaluate/hybrid-output/v1", &[point, Zeroizing::new(Ristretto255::encode(result)).as_slice(), prf])
}

fn outputs(request: &Digest, values: impl Iterator<Item = Zeroizing<[u8; 32]>>) -> Vec<Output> {
    values.enumerate().map(|(index, value)| Output { value, nonce: nonce(request, index) }).collect()
}

/// Holders whose verifying shares interpolate to the public key.
pub(super) struct Holders {
    verifying_shares: Vec<EdwardsPoint>,
    pub(super) interpolation: Interpolation,
}

impl Holders {
    /// Checks that distinct holders' verifying shares are certified, or else interpolate to the certified public key.
    /// Each holder comes with the version and the verifying share that it claims.
    pub(super) fn check(certified: &CertificateCore, shares: &[(NodeId, KeyVersion, [u8; 32])]) -> Option<Self> {
        let nodes: Vec<NodeId> = shares.iter().map(|(node, ..)| *node).collect();
        let is_distinct = nodes.len() <= limits::ROSTER_NODES && BTreeSet::from_iter(&nodes).len() == nodes.len();
        if !is_distinct || shares.iter().any(|(_, version, _)| *version != certified.version) {
            return None;
        }
        let verifying_shares: Vec<_> =
            shares.iter().map(|(.., share)| Ed25519::decode(share)).collect::<Option<_>>()?;
        let interpolation = Interpolation::of(&nodes);
        let are_listed = shares.iter().all(|(node, _, share)| certified.verifying_share(*node) == Some(share));
        let is_certified = nodes.len() >= certified.threshold.get() && are_listed;
        let interpolates = || {
            Ed25519::encode(&interpolation.apply::<Ed25519>(verifying_shares.iter().copied())) == certified.public_key
        };
        (is_certified || interpolates()).then_some(Self { verifying_shares, interpolation })
    }
}

/// The X25519 public key of a version whose purpose is key agreement.
#[must_use]
pub fn x25519_public_key(public_key: &[u8; 32]) -> Option<[u8; 32]> {
    Ed25519::decode(public_key).map(|point| point.to_montgomery().0)
}
