//! Key certificates, which prove to a client that the cluster generated a public key.
//!
//! A certificate has the READY votes of all holders of one attempt, ACTIVATED votes of at least t of them, and an
//! inclusion proof of the activation under a head that a majority of the voters signed. READY votes alone prove
//! nothing, because an aborted attempt may have all of them. Without the signed head, t Byzantine nodes could certify a
//! roster of themselves.

use std::collections::{BTreeMap, BTreeSet};

use super::genesis::{Member, MemberRole};
use super::key::Suite;
use super::outcome::Outcome;
use crate::base::collect::CollectMap as _;
use crate::base::id::{ClusterId, Digest, Epoch, KeyId, KeyVersion, Name, NodeId, Threshold};
use crate::base::identity::{Domain, PublicKey, Signature, tagged_hash};
use crate::base::wire::{Wire, encode, joined};
use crate::crypto::group::Group;
use crate::crypto::merkle::{Head, Leaf, includes_last};
use crate::crypto::pop::Pop;
use crate::format::v3::rsa::NO_POSSESSION;
use crate::model::public_shares::PublicShares;
use crate::model::suite::migration::Party;
use crate::model::suite::{KeySuite, VerifyingKey, in_group, quorum};

/// The description of a sharing that every holder votes for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateCore {
    /// The cluster.
    pub cluster: ClusterId,
    /// The key.
    pub key: KeyId,
    /// The key's name.
    pub name: Name,
    /// The version.
    pub version: KeyVersion,
    /// Always `Ed25519`, the one value of this released type. [`KeyId::kind`] of `key` gives the real suite.
    pub suite: Suite,
    /// The public key of an Ed25519 key. For other suites it is only 32 bytes of it, such as an x coordinate: use
    /// [`CertificateCore::verifying_key`].
    pub public_key: [u8; 32],
    /// The nodes that are assigned shares, in the order that was signed for.
    pub roster: Vec<NodeId>,
    /// The roster nodes that hold a share, in roster order: at least `min(n, t+1)`. The others missed the epoch.
    pub holders: Vec<NodeId>,
    /// Holders needed for a signature.
    pub threshold: Threshold,
    /// The membership version that defines the holders' identities.
    pub membership: u64,
    /// Epoch of the shares.
    pub epoch: Epoch,
    /// The verifying share of each roster node, in roster order, including nodes that hold no share. Suites other than
    /// Ed25519 append more words (`docs/spec/suites.md`), so the length is not the number of shares. RSA has a
    /// layout of its own (`docs/spec/rsa.md`), and a version with seats appends those (`docs/spec/seats.md`).
    pub verifying_shares: Vec<[u8; 32]>,
    /// The hash of the attempt's public transcript; for a [post-quantum](Self::is_post_quantum) version with one PRF
    /// key, the commitment to that key.
    pub transcript: Digest,
    /// The hash of the previous epoch's certificate core, or `None` for the first epoch.
    pub previous: Option<Digest>,
}
crate::wire_struct!(CertificateCore {
    cluster,
    key,
    name,
    version,
    suite,
    public_key,
    roster,
    holders,
    threshold,
    membership,
    epoch,
    verifying_shares,
    transcript,
    previous,
});

impl CertificateCore {
    /// The digest that votes sign.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/certificate/v1", &encode(self))
    }
    /// The public key, for any suite; none if it is malformed.
    #[must_use]
    pub fn verifying_key(&self) -> Option<VerifyingKey> {
        let suite = self.key.suite();
        in_group!(suite, G => {
            let public = self.public_shares::<G>()?;
            VerifyingKey::from_parts(suite, public.public_key.as_ref(), &public.holder_keys)
        }, Rsa => self.rsa_sharing().ok()?.verifying_key().ok())
    }
    /// Decodes the public key and verifying shares; `None` if words are missing or malformed.
    pub(crate) fn public_shares<G: Group>(&self) -> Option<PublicShares<G>> {
        if self.key.suite().is_ml_dsa() {
            return PublicShares::of_ml_dsa(self);
        }
        PublicShares::from_words(&self.roster, self.public_key, self.split_words().0)
    }
    /// The verifying share of a node of the roster, as a whole point.
    pub(crate) fn share_in<G: Group>(&self, node: NodeId) -> Option<G::Encoding> {
        self.public_shares::<G>()?.of(node)
    }
    /// Whether `verifying_shares` has exactly the words that the suite and roster call for.
    pub(crate) fn has_all_words(&self) -> bool {
        let suite = self.key.suite();
        let holder_keys = in_group!(suite,
            G => self.public_shares::<G>().map(|public| public.holder_keys),
            Rsa => self.rsa_sharing().ok().map(|_| Vec::new()),
        );
        self.is_seating_valid()
            && holder_keys.is_some_and(|keys| match suite {
                _ if suite.is_ml_dsa() => self.is_ml_dsa_valid(),
                _ if suite.spec().has_holder_keys => quorum::is_well_formed(&keys),
                _ => keys.is_empty(),
            })
    }
    /// Whether the roster, holders, threshold and verifying shares fit together.
    fn is_well_formed(&self) -> bool {
        let distinct: BTreeSet<NodeId> = self.roster.iter().copied().collect();
        distinct.len() == self.roster.len()
            && self.has_all_words()
            && Threshold::new(self.threshold.get(), self.roster.len()) == Some(self.threshold)
            && enough_holders(&self.roster, &self.holders, self.threshold)
    }

    /// The verifying share of a node of the roster; on a Weierstrass curve, its x coordinate. None for RSA.
    #[must_use]
    pub fn verifying_share(&self, node: NodeId) -> Option<&[u8; 32]> {
        let at = self.roster.iter().position(|n| *n == node).filter(|_| self.key.suite() != KeySuite::Rsa)?;
        self.verifying_shares.get(at)
    }
}

/// Whether `holders` is a subsequence of the roster with at least `min(n, t+1)` nodes. The key then survives the loss
/// of one disk, unless t = n.
#[must_use]
pub fn enough_holders(roster: &[NodeId], holders: &[NodeId], threshold: Threshold) -> bool {
    let mut rest = roster.iter();
    let in_order = holders.iter().all(|holder| rest.any(|node| node == holder));
    in_order && holders.len() >= roster.len().min(threshold.get() + 1)
}

/// A holder's READY vote: its signed statement that its share is durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ready {
    /// Proof that the share, re-read from disk, belongs to the verifying share. Zeros for RSA.
    pub possession: Pop,
    /// The holder's signature over the core's digest and the proof.
    pub signature: Signature,
}
crate::wire_struct!(Ready { possession, signature });

impl Ready {
    /// The signed bytes.
    #[must_use]
    pub fn payload(core: &Digest, possession: &Pop) -> Vec<u8> {
        joined!(core, possession)
    }
    /// Checks signature and proof of possession.
    #[must_use]
    pub fn verifies(&self, core: &CertificateCore, node: NodeId, key: &PublicKey) -> bool {
        let digest = core.digest();
        let signed =
            key.verifies(Domain::Ready, &core.cluster, &Self::payload(&digest, &self.possession), &self.signature);
        signed
            && in_group!(core.key.suite(), G => {
                core.share_in::<G>(node).is_some_and(|share| self.possession.verifies_in::<G>(&share, digest.as_bytes()))
            }, Rsa => self.possession == NO_POSSESSION)
    }
}

/// The inclusion proof of the log entry that activated the version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Activation {
    /// Hash of the entry.
    pub entry: Digest,
    /// Hash of the ordered writes of the entry.
    pub writes: Digest,
    /// Path from the leaf to the head's root (RFC 6962 section 2.1.1), 32 bytes each.
    pub path: Vec<Digest>,
    /// The head right after the entry.
    pub head: Head,
}
crate::wire_struct!(Activation { entry, writes, path, head });

/// A key certificate. It may still lack some votes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyCertificate {
    /// What was voted for.
    pub core: CertificateCore,
    /// Each holder's READY vote.
    pub ready: BTreeMap<NodeId, Ready>,
    /// The holders' ACTIVATED votes: their signatures over the core's digest.
    pub activated: BTreeMap<NodeId, Signature>,
    /// The activation's inclusion proof.
    pub activation: Activation,
    /// The voters' signatures on the head.
    pub heads: BTreeMap<NodeId, Signature>,
}
crate::wire_struct!(KeyCertificate { core, ready, activated, activation, heads });

/// Why a certificate is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateError {
    /// The certificate was made for another cluster or under another membership.
    Foreign,
    /// The certificate names a membership version that the verifier does not know.
    Membership(u64),
    /// Roster, holders, threshold and verifying shares do not fit together.
    Shape,
    /// A READY vote is missing, does not verify, or is from a node that is not a holder.
    Ready(Option<NodeId>),
    /// Fewer than t ACTIVATED votes verify.
    Activated,
    /// The activation is not in the history of the head.
    History,
    /// Fewer than a majority of the voters signed the head.
    Heads,
}

impl std::fmt::Display for CertificateError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Foreign => f.write_str("the certificate was made for another cluster or membership"),
            Self::Membership(version) => {
                write!(f, "the certificate names membership {version}, which is not known here")
            }
            Self::Shape => {
                f.write_str("roster, holders, threshold and verifying shares of the certificate do not fit together")
            }
            Self::Ready(None) => f.write_str("a READY vote of the certificate is missing"),
            Self::Ready(Some(node)) => write!(f, "the READY vote of node {node} in the certificate does not verify"),
            Self::Activated => f.write_str("fewer holders than the threshold activated this key version"),
            Self::History => f.write_str("the activation is not in the history under the head of the certificate"),
            Self::Heads => f.write_str("fewer than a majority of the voters signed the head of the certificate"),
        }
    }
}

impl std::error::Error for CertificateError {}

impl KeyCertificate {
    /// Whether the certificate has enough ACTIVATED votes and head signatures. [`KeyCertificate::verify`] checks that
    /// they are valid.
    #[must_use]
    pub fn is_complete(&self, voters: usize) -> bool {
        self.activated.len() >= self.core.threshold.get() && self.heads.len() > voters / 2
    }

    /// Verifies the certificate against a single membership version.
    ///
    /// # Errors
    /// [`CertificateError`] with the first rule that is broken.
    pub fn verify(
        &self,
        cluster: &ClusterId,
        membership: u64,
        members: &BTreeMap<NodeId, Member>,
    ) -> Result<(), CertificateError> {
        self.verify_under(cluster, |version| (version == membership).then_some(members))
    }

    /// Verifies the certificate against the members at each membership version. `members` must come from genesis and
    /// signed changes, never from the node that presents the certificate. The membership may have changed between the
    /// start of the attempt, which the core names, and the activation, which the head names.
    ///
    /// # Errors
    /// [`CertificateError`] with the first rule that is broken.
    pub fn verify_under<'a>(
        &self,
        cluster: &ClusterId,
        members: impl Fn(u64) -> Option<&'a BTreeMap<NodeId, Member>>,
    ) -> Result<(), CertificateError> {
        let core = &self.core;
        let activated = self.activation.head.membership;
        if core.cluster != *cluster || core.membership > activated {
            return Err(CertificateError::Foreign);
        }
        let at = |version: u64| members(version).ok_or(CertificateError::Membership(version));
        let begun = at(core.membership)?;
        let activated = at(activated)?;
        if !core.is_well_formed() {
            return Err(CertificateError::Shape);
        }
        self.verify_votes(begun)?;
        self.verify_inclusion()?;
        self.verify_heads(cluster, activated)
    }

    fn verify_votes(&self, members: &BTreeMap<NodeId, Member>) -> Result<(), CertificateError> {
        if let Some(stranger) = self.ready.keys().find(|node| !self.core.holders.contains(node)) {
            return Err(CertificateError::Ready(Some(*stranger)));
        }
        for node in &self.core.holders {
            let vote = self.ready.get(node).ok_or(CertificateError::Ready(None))?;
            let member = members.get(node).ok_or(CertificateError::Ready(Some(*node)))?;
            if !vote.verifies(&self.core, *node, &member.key) {
                return Err(CertificateError::Ready(Some(*node)));
            }
        }
        let digest = self.core.digest();
        let good = self.activated.iter().filter(|(node, signature)| {
            self.core.holders.contains(node)
                && members.get(node).is_some_and(|m| verifies_activated(&m.key, &self.core.cluster, &digest, signature))
        });
        if good.count() < self.core.threshold.get() {
            return Err(CertificateError::Activated);
        }
        Ok(())
    }

    fn verify_inclusion(&self) -> Result<(), CertificateError> {
        let head = &self.activation.head;
        let outcome = Outcome::activated(&self.core);
        let leaf = Leaf {
            index: head.index,
            entry: self.activation.entry,
            outcome: outcome.digest(),
            writes: self.activation.writes,
        };
        // The activation is the last leaf of the head's tree, so the signed head also authenticates its index.
        if includes_last(&leaf.hash(), head.index, &self.activation.path, &head.root) {
            Ok(())
        } else {
            Err(CertificateError::History)
        }
    }

    fn verify_heads(&self, cluster: &ClusterId, members: &BTreeMap<NodeId, Member>) -> Result<(), CertificateError> {
        let voters = members.iter().filter(|(_, m)| m.role == MemberRole::Voter).collect_map();
        let payload = encode(&self.activation.head);
        let good = self.heads.iter().filter(|(node, signature)| {
            voters.get(node).is_some_and(|m| m.key.verifies(Domain::Head, cluster, &payload, signature))
        });
        if good.count() > voters.len() / 2 { Ok(()) } else { Err(CertificateError::Heads) }
    }
}

/// Checks an ACTIVATED vote.
#[must_use]
pub fn verifies_activated(key: &PublicKey, cluster: &ClusterId, core: &Digest, signature: &Signature) -> bool {
    key.verifies(Domain::Activated, cluster, core.as_bytes(), signature)
}

impl Party {
    /// The version that a certificate core describes.
    #[must_use]
    pub fn of(core: &CertificateCore) -> Option<Self> {
        Some(Self { name: core.name.clone(), key: core.key, version: core.version, public_key: core.verifying_key()? })
    }
}
