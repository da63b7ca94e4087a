//! The backup file, the manifest that voters sign, and the receipts that custodians sign.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::voters::{Assurance, has_majority};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Epoch, NodeId};
use crate::base::identity::voucher::Vouchers;
use crate::base::identity::{Identity, PublicKey, Signature, tagged_hash};
use crate::base::wire::encode;
use crate::command::membership::Followed;
use crate::format::v1::certificate::{CertificateCore, KeyCertificate};
pub use crate::format::v2::backup::{Manifest, Receipt};
use crate::format::v2::backup::{Origin, RECEIPT, SNAPSHOT_BYTES, VersionId, unverified};
use crate::sharing::escrow::custodian::{Custodian, Custody};
use crate::sharing::escrow::dealing::{Dealing, Resharing, Target, dealers_needed};
use crate::sharing::escrow::envelope::OpeningKey;
use crate::sharing::generate::ShareSecret;
use crate::state::backup::snapshot::{Lineage, SavedKey, Snapshot};

impl Manifest {
    /// The hash of the parts of a file.
    #[must_use]
    pub fn parts_of(parts: &[Part]) -> Digest {
        let each: Vec<Digest> =
            parts.iter().map(|part| tagged_hash("symbolon/backup-part/v1", &encode(part))).collect();
        tagged_hash("symbolon/backup-parts/v1", &encode(&each))
    }
}

/// A manifest with the signatures of voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedManifest {
    /// The manifest that the voters signed.
    pub manifest: Manifest,
    /// The signature of each voter that signed.
    pub signatures: BTreeMap<NodeId, Signature>,
}
crate::wire_struct!(SignedManifest { manifest, signatures });

impl SignedManifest {
    /// Checks that a majority of the cluster's voters signed for this snapshot.
    ///
    /// # Errors
    /// `verification_failed` with the cause.
    pub fn verify(&self, followed: &Followed, snapshot: &Snapshot) -> Result<(), Refusal> {
        self.verify_digest(followed, &snapshot.digest(), &Vouchers::default())
    }

    /// Checks that a majority of the cluster's voters signed for the state with this digest, in either format.
    pub(super) fn verify_digest(
        &self,
        followed: &Followed,
        state: &Digest,
        vouchers: &Vouchers,
    ) -> Result<(), Refusal> {
        let Self { manifest, signatures } = self;
        check_voters(followed, &manifest.origin, manifest.membership, signatures, vouchers, |key, signature| {
            manifest.is_signed_by(key, signature)
        })?;
        if *state != manifest.snapshot {
            return unverified("the keys, clients, policies or secrets differ from those that the voters signed for");
        }
        Ok(())
    }
}

/// Checks that a majority of the voters of a membership signed the manifest of a snapshot.
pub(super) fn check_voters(
    followed: &Followed,
    origin: &Origin,
    membership: u64,
    signatures: &BTreeMap<NodeId, Signature>,
    vouchers: &Vouchers,
    is_signed: impl Fn(&PublicKey, &Signature) -> bool,
) -> Result<(), Refusal> {
    if followed.cluster() != origin.cluster || !has_majority(followed, membership, signatures, vouchers, is_signed) {
        let what = if followed.voucher_scope().is_some() { "signed and vouched for" } else { "signed" };
        return unverified(format!("the manifest is not {what} by a majority of the cluster's voters"));
    }
    Ok(())
}

/// One key version in a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The certificate of the epoch that was dealt.
    pub certificate: KeyCertificate,
    /// Each holder's dealing. A backup file has as many as the version's threshold, and more if it has seats.
    pub dealings: BTreeMap<NodeId, Dealing>,
}
crate::wire_struct!(Part { certificate, dealings });

impl Part {
    /// The version.
    #[must_use]
    pub const fn id(&self) -> VersionId {
        (self.certificate.core.key, self.certificate.core.version)
    }

    fn resharing(&self) -> Resharing {
        Resharing { base: self.certificate.core.clone(), dealings: self.dealings.clone() }
    }

    /// Whether the part is an RSA version whose dealings are sound, but cannot be combined (`docs/spec/rsa.md`).
    #[must_use]
    pub fn is_spoiled(&self, custody: &Custody) -> bool {
        self.resharing().is_spoiled(custody.numbered().map(|(number, ..)| number))
    }

    pub(super) fn label(&self) -> String {
        format!("version {} of key `{}`", self.certificate.core.version, self.certificate.core.name)
    }
}

/// A backup. Fewer custodians than their threshold learn nothing about a private key from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Archive {
    /// Proves who the voters and holders were.
    pub lineage: Lineage,
    /// The signed manifest, which commits to the snapshot and the parts.
    pub signed: SignedManifest,
    /// Keys, clients and rules.
    pub snapshot: Snapshot,
    /// The key versions, in ascending order of key id and version.
    pub parts: Vec<Part>,
}
crate::wire_struct!(Archive { lineage, signed, snapshot, parts });

impl Archive {
    /// Checks everything that needs no private key. `progress` is called after each part.
    ///
    /// # Errors
    /// `verification_failed`, naming the dealer if one is at fault.
    pub fn verify(&self, progress: &mut dyn FnMut()) -> Result<VerifiedArchive<'_>, Refusal> {
        self.verify_as(&self.snapshot.digest(), &Vouchers::default(), progress)
    }

    /// Checks everything that needs no private key. `state` is the digest of the snapshot, or of the state that it was
    /// taken from.
    pub(super) fn verify_as(
        &self,
        state: &Digest,
        vouchers: &Vouchers,
        progress: &mut dyn FnMut(),
    ) -> Result<VerifiedArchive<'_>, Refusal> {
        let followed = self.lineage.follow_vouched(vouchers)?;
        let manifest = &self.signed.manifest;
        self.signed.verify_digest(&followed, state, vouchers)?;
        if encode(&self.snapshot).len() > SNAPSHOT_BYTES {
            return unverified(format!(
                "keys, clients, policies and secrets exceed the {SNAPSHOT_BYTES} bytes that can be restored"
            ));
        }
        let contents: BTreeSet<VersionId> = self.parts.iter().map(Part::id).collect();
        if Manifest::parts_of(&self.parts) != manifest.parts
            || Manifest::contents_of(&contents) != manifest.contents
            || contents.len() != self.parts.len()
        {
            return unverified("the dealings differ from those that the voters signed for");
        }
        let Some(custody) = &self.snapshot.custody else { return unverified("the backup names no custodians") };
        let target = Target {
            context: manifest.backup,
            cluster: manifest.origin.cluster,
            membership: manifest.membership,
            epoch: Epoch::FIRST,
            roster: custody.numbered().map(|(number, ..)| number).collect(),
        };
        let verified = VerifiedArchive { archive: self, custody, followed, target };
        let keys = self.snapshot.keys.iter().map(|key| (key.record.id, key)).collect_map();
        for part in &self.parts {
            verified.check_part(part, keys.get(&part.certificate.core.key).copied())?;
            progress();
        }
        Ok(verified)
    }
}

/// A backup whose public parts are valid.
#[derive(Debug)]
pub struct VerifiedArchive<'a> {
    archive: &'a Archive,
    custody: &'a Custody,
    followed: Followed,
    target: Target,
}

impl<'a> VerifiedArchive<'a> {
    /// The backup.
    #[must_use]
    pub const fn archive(&self) -> &'a Archive {
        self.archive
    }

    /// What the backup rests on. Any release may change this.
    #[doc(hidden)]
    #[must_use]
    pub fn assurance(&self) -> Assurance {
        Assurance::of(&self.followed)
    }

    /// The backup's custodians.
    #[must_use]
    pub const fn custody(&self) -> &'a Custody {
        self.custody
    }

    /// The name of a node of the cluster that made the backup.
    #[must_use]
    pub fn node_name(&self, node: NodeId) -> String {
        self.followed.member(node).map_or_else(|| format!("node {node}"), |member| member.name.to_string())
    }

    /// The number and public keys of the custodian who has this private key.
    ///
    /// # Errors
    /// `verification_failed`, naming the custodians, if it is none of them.
    pub fn custodian(&self, key: &Identity) -> Result<(NodeId, &'a Custodian), Refusal> {
        let mut custodians = self.archive.snapshot.numbered_custodians();
        match custodians.find(|(_, custodian)| custodian.identity == key.public()) {
            Some((number, custodian)) if *custodian == Custodian::new(custodian.name.clone(), key) => {
                Ok((number, custodian))
            }
            Some((_, custodian)) => unverified(format!(
                "the backup is sealed to another key than that of custodian `{}`: its public file was altered",
                custodian.name
            )),
            None => {
                unverified(format!("this key belongs to no custodian of the backup, which is held by {}", self.custody))
            }
        }
    }

    /// Opens a custodian's shares one at a time, each with its part and the custodians' sharing.
    ///
    /// # Errors
    /// The outer error is as [`VerifiedArchive::custodian`]. The inner is `verification_failed`, naming the dealer of
    /// an invalid subshare.
    pub fn shares(
        &self,
        key: &Identity,
    ) -> Result<impl Iterator<Item = Result<(&'a Part, CertificateCore, ShareSecret), Refusal>>, Refusal> {
        let number = self.custodian(key)?.0;
        let opening = OpeningKey::from_seed(key.expose_seed());
        Ok(self.archive.parts.iter().map(move |part| {
            let received = part.resharing().receive_in_custody(&self.target, number, &opening);
            received.map(|(sharing, share)| (part, sharing, share)).map_err(|bad| self.blame(part, &bad))
        }))
    }

    /// Checks every share of a custodian, and signs that they are valid. `progress` is called after each.
    ///
    /// # Errors
    /// As [`VerifiedArchive::shares`].
    pub fn receipt(&self, key: &Identity, progress: &mut dyn FnMut()) -> Result<Receipt, Refusal> {
        self.shares(key)?.try_for_each(|share| share.map(|_| progress()))?;
        let manifest = self.archive.signed.manifest.clone();
        let signature = key.sign_tagged(RECEIPT, &manifest.origin.cluster, manifest.digest().as_bytes());
        Ok(Receipt { manifest, custodian: self.custodian(key)?.0, signature })
    }

    /// Checks a part's certificate, that `saved`, the snapshot's key with its id, has this version, and that its
    /// dealings give the custodians a sharing with their threshold.
    fn check_part(&self, part: &Part, saved: Option<&SavedKey>) -> Result<(), Refusal> {
        let core = &part.certificate.core;
        let members = |version| self.followed.at(version).map(|membership| &membership.members);
        if let Err(error) = part.certificate.verify_under(&self.target.cluster, members) {
            return unverified(format!("{}: {error}", part.label()));
        }
        let version = saved.filter(|key| key.record.name == core.name).and_then(|key| key.versions.get(&core.version));
        if version.is_none_or(|version| version.public_key != core.public_key) {
            return unverified(format!("{} is not the one in the snapshot", part.label()));
        }
        if part.dealings.len() < dealers_needed(core) {
            return Err(self.blame(part, &[]));
        }
        let sharing = part.resharing().result_in_custody(&self.target).map_err(|bad| self.blame(part, &bad))?;
        if sharing.threshold != self.custody.threshold {
            return unverified(format!("{} was dealt with another threshold than the custodians have", part.label()));
        }
        Ok(())
    }

    fn blame(&self, part: &Part, dealers: &[NodeId]) -> Refusal {
        let names: Vec<String> = dealers.iter().map(|node| self.node_name(*node)).collect();
        let message = match names.as_slice() {
            [] => format!("the dealings of {} do not fit together", part.label()),
            names => format!("{} dealt an invalid subshare of {}", names.join(", "), part.label()),
        };
        Refusal::new(ErrorCode::VerificationFailed, message).with("culprits", crate::base::error::Detail::List(names))
    }
}
