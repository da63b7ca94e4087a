//! What a client of a strict cluster checks beyond signatures: the vouchers of a report, and the proof that key
//! certificates are in the history (`docs/spec/strict.md`).

use std::collections::BTreeSet;

use super::position::SignedPosition;
use super::report::{Claim, Place, Placed, Report};
use crate::base::id::{Digest, NodeId};
use crate::base::identity::Signature;
use crate::base::identity::voucher::{Vouchers, is_unvouched};
use crate::base::table::{StoreFault, Tables};
use crate::base::wire::encode;
use crate::command::entry::{Entry, LogEntry, Payload};
use crate::command::membership::{Followed, is_majority};
use crate::command::request::SignedRequest;
use crate::command::vouched::VouchedEntry;
use crate::crypto::merkle::Leaf;
use crate::format::v1::certificate::KeyCertificate;
use crate::format::v1::outcome::Outcome;

/// The claim that a request with these vouchers had an outcome at an index. `place` is the report's proof of it.
///
/// Before its switch a cluster commits the request without them. Afterwards it refuses that, which is nobody's outcome.
#[must_use]
pub fn claim_of_request<'a>(
    request: &'a SignedRequest,
    vouchers: &Vouchers,
    outcome: &'a Outcome,
    index: u64,
    report: &Report,
    place: Option<&Place>,
) -> Claim<'a> {
    let bare = Claim::Request(request, outcome, index);
    let Some(place) = place.filter(|_| !vouchers.is_empty()) else { return bare };
    let is_nobodys = matches!(outcome, Outcome::Refused(refusal) if is_unvouched(refusal));
    if !is_nobodys && report.check_leaf(&bare, Some(place)).is_ok() {
        return bare;
    }
    let entry = Entry { time_ms: place.time_ms, payload: Payload::Request(request.clone()) };
    let entry = LogEntry::Normal(&encode(&VouchedEntry { entry, vouchers: vouchers.clone() })).digest();
    Claim::Leaf(Leaf { index, entry, outcome: outcome.digest(), writes: place.writes })
}

/// Does what [`Report::check_began`] does, for any claim.
///
/// # Errors
/// As [`Report::check_began`].
pub fn check_began(report: &Report, claim: &Claim<'_>) -> Result<(), String> {
    if report.positions.is_empty() { Ok(()) } else { report.check_leaf(claim, report.began.as_ref()) }
}

/// In a strict cluster, checks that a report's positions and endorsements have vouchers. Call it in addition to [`Report::check`].
///
/// # Errors
/// A description of the failure, phrased to follow "a report of a barrier".
pub fn check_report_vouchers(report: &Report, followed: &Followed, vouchers: &Vouchers) -> Result<(), String> {
    let Some(scope) = followed.voucher_scope() else { return Ok(()) };
    let positions = report.positions.iter().map(|signed| (signed.position.node, signed.signature));
    // The links up to a switch have no vouchers, and no lease from before it outlives it for long.
    let endorsements = report.endorsements.iter().filter(|one| one.version > followed.first_strict_version());
    let endorsements = endorsements.map(|endorsement| (endorsement.node, endorsement.signature));
    // The signatures of nodes that the chain does not have count for nothing.
    let lacks_voucher = |&(node, signature): &(NodeId, Signature)| {
        followed.member(node).is_some_and(|member| !vouchers.cover(scope, member.key, signature))
    };
    match positions.chain(endorsements).find(lacks_voucher) {
        Some((node, _)) => Err(format!("with a signature for which node {node} does not vouch")),
        None => Ok(()),
    }
}

/// The leaf of the entry that a certificate names as its activation.
#[must_use]
pub fn activation_leaf(KeyCertificate { core, activation, .. }: &KeyCertificate) -> Leaf {
    let outcome = Outcome::activated(core).digest();
    Leaf { index: activation.head.index, entry: activation.entry, outcome, writes: activation.writes }
}

/// A leaf, with its paths to the roots that voters have signed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Included {
    index: u64,
    leaf: Digest,
    place: Place,
}
crate::wire_struct!(Included { index, leaf, place });

/// Proof that a majority of the voters has applied the activations of some certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ActivationProof {
    positions: Vec<SignedPosition>,
    vouchers: Vouchers,
    activations: Vec<Included>,
}
crate::wire_struct!(ActivationProof { positions, vouchers, activations });

/// Why an [`ActivationProof`] proves nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProofError {
    /// A position names this membership version, which the chain has not reached.
    Newer(u64),
    /// Too few of the newest voters have vouched positions in it.
    NoMajority,
    /// An activation is not in the history of a voter.
    History,
}

impl ActivationProof {
    /// Proves activations, given positions at or beyond all of them. Those that the tables do not reach are left out.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn new(
        tables: &impl Tables,
        leaves: &[Leaf],
        positions: Vec<SignedPosition>,
        vouchers: Vouchers,
    ) -> Result<Self, StoreFault> {
        let mut activations = Vec::new();
        for leaf in leaves {
            let placed = Placed { request: leaf.entry, index: leaf.index, time_ms: 0, writes: leaf.writes };
            let place = placed.place(tables, positions.iter().map(|signed| signed.position.applied))?;
            activations.extend(place.map(|place| Included { index: leaf.index, leaf: leaf.hash(), place }));
        }
        Ok(Self { positions, vouchers, activations })
    }

    /// Returns the hashes of the leaves that a majority of the newest voters has in its history.
    ///
    /// # Errors
    /// [`ProofError`].
    pub fn verify(&self, followed: &Followed) -> Result<impl Iterator<Item = Digest>, ProofError> {
        let newest = self.positions.iter().map(|signed| signed.position.membership).max();
        if let Some(version) = newest.filter(|version| *version > followed.version()) {
            return Err(ProofError::Newer(version));
        }
        let cluster = followed.cluster();
        let voters = followed.newest().voters();
        let mut seen = BTreeSet::new();
        let counts = |signed: &&SignedPosition| {
            voters.get(&signed.position.node).is_some_and(|key| {
                seen.insert(signed.position.node)
                    && signed.verifies(key, &cluster)
                    && followed.voucher_scope().is_none_or(|scope| self.vouchers.cover(scope, *key, signed.signature))
            })
        };
        let counted = Vec::from_iter(self.positions.iter().filter(counts));
        if !is_majority(counted.len(), voters.len()) {
            return Err(ProofError::NoMajority);
        }
        let is_included = |one: &Included| counted.iter().all(|signed| one.place.proves(&one.leaf, one.index, signed));
        if !self.activations.iter().all(is_included) {
            return Err(ProofError::History);
        }
        Ok(self.activations.iter().map(|one| one.leaf))
    }
}
