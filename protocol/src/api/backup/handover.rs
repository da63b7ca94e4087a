//! The files of a restore: the new cluster's invitation to the dealers, and their handovers to it.

use std::collections::BTreeMap;

use crate::api::voters::Assurance;
use crate::base::identity::voucher::Vouchers;
use crate::format::v5::strictness::Strictness;
use crate::format::v5::vouched::Vouched;
use rand_core::{CryptoRng, RngCore};

use super::archive::{SignedManifest, VerifiedArchive};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, Name, NodeId, Threshold};
use crate::base::identity::{Identity, Signature, tagged_hash};
use crate::base::wire::{Wire as _, encode, joined};
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::genesis::Genesis;
pub use crate::format::v2::backup::Terms;
use crate::format::v2::backup::{Origin, unverified};
use crate::model::pieces::Placement;
use crate::model::seats::TooFewSeats;
use crate::sharing::escrow::dealing::{Dealing, Recipients};
use crate::sharing::escrow::envelope::SealingKey;
use crate::sharing::generate::ShareSecret;
use crate::state::backup::snapshot::{Lineage, Snapshot};

const ONE_TIME_KEY: &str = "symbolon/restore-key/v1";
const HANDOVER: &str = "symbolon/handover/v1";

/// The key to which dealers seal one node's subshares. The node erases the private half when the import ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OneTimeKey {
    /// The public half.
    pub key: SealingKey,
    /// The node's signature over the key, the id of the restore and its terms.
    pub signature: Signature,
}
crate::wire_struct!(OneTimeKey { key, signature });

impl OneTimeKey {
    /// Signs a key for one restore.
    #[must_use]
    pub fn new(key: SealingKey, cluster: &ClusterId, (restore, terms): (&Digest, &Terms), node: &Identity) -> Self {
        Self { signature: node.sign_tagged(ONE_TIME_KEY, cluster, &joined!(restore, terms, key)), key }
    }
}

/// A new cluster's request for keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invitation {
    /// The new cluster. Whoever deals gives the keys to its nodes and administrators.
    pub genesis: Genesis,
    /// The digest of the request that began the restore.
    pub restore: Digest,
    /// The source cluster, roster and threshold of the restore.
    pub terms: Terms,
    /// The one-time key of each node of the roster.
    pub keys: BTreeMap<NodeId, OneTimeKey>,
}
crate::wire_struct!(Invitation { genesis, restore, terms, keys });

impl Invitation {
    /// Checks that the invitation comes from the cluster with the id that the dealer was told, and asks for the keys of
    /// `source`.
    ///
    /// # Errors
    /// `verification_failed` with the cause. A strict cluster's invitation always fails here, since it needs vouchers.
    pub fn accept(&self, fingerprint: &ClusterId, source: &ClusterId) -> Result<Accepted<'_>, Refusal> {
        self.accept_vouched(fingerprint, source, &Vouchers::default())
    }

    fn accept_vouched(
        &self,
        fingerprint: &ClusterId,
        source: &ClusterId,
        vouchers: &Vouchers,
    ) -> Result<Accepted<'_>, Refusal> {
        let Self { genesis, restore, terms, keys } = self;
        let strictness = Strictness::of(genesis);
        // The invitation's own id is not shown: it must be learned from somebody trusted, not copied from an error.
        if genesis.cluster_id() != *fingerprint {
            return unverified("the invitation is not from the cluster with this fingerprint: do not deal to it");
        }
        if terms.source != *source {
            return unverified(format!(
                "the invitation asks for the keys of cluster {}, and these are of {source}",
                terms.source
            ));
        }
        terms.check()?;
        let mut recipients = Recipients { context: *restore, keys: BTreeMap::new() };
        for node in &terms.roster {
            let signed =
                genesis.members.get(node).zip(keys.get(node)).filter(|(member, OneTimeKey { key, signature })| {
                    member.key.verifies_tagged(ONE_TIME_KEY, fingerprint, &joined!(restore, terms, key), signature)
                });
            let Some((member, one_time)) = signed else {
                return unverified(format!(
                    "the invitation was altered: node {node} of the new cluster did not sign it"
                ));
            };
            if strictness.is_strict() && !vouchers.cover(&(*fingerprint).into(), member.key, one_time.signature) {
                return unverified(format!(
                    "the new cluster is strict, and its node {node} does not vouch for the invitation"
                ));
            }
            recipients.keys.insert(*node, one_time.key.clone());
        }
        Ok(Accepted { terms, recipients, strictness, too_few_seats: TooFewSeats::Refuse })
    }

    /// Describes who will receive the keys.
    #[must_use]
    pub fn summary(&self) -> String {
        let list = |names: Vec<&str>| names.join(", ");
        let holders = self.terms.roster.iter().filter_map(|node| self.genesis.members.get(node));
        let threshold = match self.terms.threshold {
            Some(threshold) => format!("threshold {threshold}"),
            None => "a majority or the old threshold, whichever is higher".to_owned(),
        };
        format!(
            "cluster `{}`: nodes {} ({threshold}); administrators {}",
            self.genesis.name,
            list(holders.map(|member| member.name.as_str()).collect()),
            list(self.genesis.administrators.keys().map(Name::as_str).collect()),
        )
    }
}

impl Vouched<Invitation> {
    /// Does what [`Invitation::accept`] does, also for a strict cluster.
    ///
    /// # Errors
    /// `verification_failed` with the cause.
    pub fn accept(&self, fingerprint: &ClusterId, source: &ClusterId) -> Result<Accepted<'_>, Refusal> {
        self.value.accept_vouched(fingerprint, source, &self.proof.clone().unwrap_or_default())
    }
}

/// An invitation that a dealer has checked.
#[derive(Debug)]
pub struct Accepted<'a> {
    pub(super) terms: &'a Terms,
    pub(super) recipients: Recipients,
    pub(super) strictness: Strictness,
    too_few_seats: TooFewSeats,
}

impl Accepted<'_> {
    /// Chooses what happens to a version whose seats the new cluster cannot fill. All dealers must choose the same.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_seats(mut self, too_few: TooFewSeats) -> Self {
        self.too_few_seats = too_few;
        self
    }

    /// The sharing to deal in place of `base`, and the new threshold. A version that keeps its seats keeps `old` too.
    fn plan(&self, base: CertificateCore, old: Threshold) -> Result<(CertificateCore, Option<Threshold>), Refusal> {
        let pieces = base.pieces();
        let Some(seats) = pieces.seats() else { return Ok((base, self.terms.threshold_for(old))) };
        let filled = seats.at_restore(&self.terms.roster).len();
        // All pieces of an ML-DSA version together are its private key.
        let can_merge = base.has_prf_keys();
        if can_merge && self.too_few_seats == TooFewSeats::Merge && filled < seats.writers(old) {
            return Ok((base.with_pieces(pieces.placed(|_| Placement::Merged)), self.terms.threshold_for(old)));
        }
        if filled >= old.get() {
            return Ok((base, Some(old)));
        }
        let merge = ", or have every dealer add --merge-seats, which lowers its quantum threshold to 1";
        let otherwise = if can_merge { merge } else { "" };
        let message = format!(
            "version {} of key `{}` needs {old} of its {} seats filled, and the new cluster fills {filled}: restore to \
             more nodes{otherwise}",
            base.version,
            base.name,
            seats.count()
        );
        Err(Refusal::new(ErrorCode::BelowThreshold, message))
    }

    /// Refuses to give a strict cluster's keys to one that is not. Any release may change this.
    ///
    /// # Errors
    /// `verification_failed`.
    #[doc(hidden)]
    pub fn check_source(&self, source: Assurance) -> Result<(), Refusal> {
        if source.is_vouched() && !self.strictness.is_strict() {
            return unverified("these keys are of a strict cluster, and go only to one that was created with --strict");
        }
        Ok(())
    }

    /// Deals a share of `base` to the new cluster. `old` is the key's threshold in the cluster that it comes from.
    ///
    /// # Errors
    /// `verification_failed` if the share is not the dealer's share of `base`. `below_threshold` if the new cluster
    /// would fill too few of the version's seats.
    pub fn deal(
        &self,
        base: CertificateCore,
        dealer: (NodeId, &ShareSecret),
        old: Threshold,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<(CertificateCore, Dealing), Refusal> {
        let (dealer, share) = dealer;
        let (base, threshold) = self.plan(base, old)?;
        match threshold.and_then(|new| Dealing::for_holders(&base, dealer, share, &self.recipients, new, rng)) {
            Some(dealing) => Ok((base, dealing)),
            None => unverified(format!("the share of version {} of key `{}` is invalid", base.version, base.name)),
        }
    }

    /// Deals all of a custodian's shares. `progress` is called after each.
    ///
    /// # Errors
    /// As [`VerifiedArchive::shares`].
    pub fn deal_archive(
        &self,
        verified: &VerifiedArchive<'_>,
        key: &Identity,
        rng: &mut (impl RngCore + CryptoRng),
        progress: &mut dyn FnMut(),
    ) -> Result<Handover, Refusal> {
        self.check_source(verified.assurance())?;
        let archive = verified.archive();
        let dealer = verified.custodian(key)?.0;
        let mut dealings = Vec::new();
        for share in verified.shares(key)? {
            let (part, sharing, share) = share?;
            dealings.push(self.deal(sharing, (dealer, &share), part.certificate.core.threshold, rng)?);
            progress();
        }
        let source = Source {
            lineage: archive.lineage.clone(),
            origin: archive.signed.manifest.origin,
            snapshot: archive.snapshot.clone(),
            backup: Some(archive.signed.clone()),
        };
        Ok(self.handover(source, (dealer, key), dealings))
    }

    /// Signs a dealer's dealings.
    #[must_use]
    pub fn handover(
        &self,
        source: Source,
        (dealer, key): (NodeId, &Identity),
        dealings: Vec<(CertificateCore, Dealing)>,
    ) -> Handover {
        let content = Content { restore: self.recipients.context, source, dealer, dealings };
        Handover { signature: key.sign_tagged(HANDOVER, &self.terms.source, content.digest().as_bytes()), content }
    }
}

/// The state that a dealer's shares belong to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// Proves who the old nodes were.
    pub lineage: Lineage,
    /// The point in the old cluster's history at which the snapshot was taken.
    pub origin: Origin,
    /// Keys, clients and rules.
    pub snapshot: Snapshot,
    /// The backup's manifest, if the dealer is a custodian. Otherwise the dealer is a node, and alone vouches for the
    /// snapshot.
    pub backup: Option<SignedManifest>,
}
crate::wire_struct!(Source { lineage, origin, snapshot, backup });

/// What a dealer signs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    /// The id of the restore that the handover is for.
    pub restore: Digest,
    /// The state that the dealer's shares belong to.
    pub source: Source,
    /// The dealer's number, as a custodian or as a node.
    pub dealer: NodeId,
    /// Each sharing in which the dealer has a share, with the dealing of that share.
    pub dealings: Vec<(CertificateCore, Dealing)>,
}
crate::wire_struct!(Content { restore, source, dealer, dealings });

impl Content {
    fn digest(&self) -> Digest {
        tagged_hash(HANDOVER, &encode(self))
    }
}

/// One dealer's contribution to a restore. Only the new nodes can open it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handover {
    /// The dealings.
    pub content: Content,
    /// The dealer's signature over the digest of `content`.
    pub signature: Signature,
}
crate::wire_struct!(Handover { content, signature });

impl Handover {
    /// Checks that the handover is for this restore, and signed by a custodian or node of `source`. Returns the
    /// dealer's name.
    ///
    /// # Errors
    /// `verification_failed` with the cause.
    pub fn verify(&self, restore: &Digest, source: &ClusterId) -> Result<String, Refusal> {
        let Content { dealer, source: Source { lineage, origin, snapshot, backup }, .. } = &self.content;
        let followed = lineage.follow()?;
        if self.content.restore != *restore {
            return unverified("it was made for another restore: deal again, with the current invitation");
        }
        if followed.cluster() != *source || origin.cluster != *source {
            return unverified(format!("it holds keys of cluster {}, not of {source}", followed.cluster()));
        }
        let signer = match backup {
            Some(signed) => {
                signed.verify(&followed, snapshot)?;
                let found = snapshot.numbered_custodians().find(|(number, _)| number == dealer);
                let found = found.filter(|_| signed.manifest.origin == *origin);
                found.map(|(_, custodian)| (format!("custodian `{}`", custodian.name), custodian.identity))
            }
            None => followed.member(*dealer).map(|member| (format!("old node `{}`", member.name), member.key)),
        };
        let digest = self.content.digest();
        match signer.filter(|(_, key)| key.verifies_tagged(HANDOVER, source, digest.as_bytes(), &self.signature)) {
            Some((name, _)) => Ok(name),
            None => unverified("it is not signed by a custodian or node of the old cluster"),
        }
    }
}
