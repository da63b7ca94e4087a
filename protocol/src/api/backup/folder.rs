//! The files in the folder of a backup service, and what custodians do with them (`docs/spec/backup-service.md`).

use std::collections::{BTreeMap, BTreeSet};

use super::archive::{Part, check_voters};
use super::saved::state_digest;
use crate::api::voters::{Assurance, VoterProof};
use crate::base::collect::CollectMap as _;
use crate::base::error::Refusal;
use crate::base::id::{ClusterId, Digest, Epoch, Name, NodeId};
use crate::base::identity::voucher::Vouchers;
use crate::base::identity::{Identity, PublicKey, Signature, tagged_hash};
use crate::base::wire::{Reader, Wire, WireError, Writer, encode};
use crate::command::membership::Followed;
use crate::command::membership::vouched::chain_vouchers;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v2::backup::{BATCH, Origin, VersionId, unverified};
use crate::format::v3::backup::{DealingsReceipt, IncrementManifest, WrittenDealings};
use crate::format::v5::statement::{SetSummary, VoterStatement};
use crate::format::v5::strictness::Strictness;
use crate::format::v5::vouched::{Vouched, put_leading, take_leading};
use crate::sharing::escrow::custodian::{Custodian, Custody};
use crate::sharing::escrow::dealing::{BadDealers, Resharing, Target, dealers_needed};
use crate::sharing::escrow::envelope::{OpeningKey, SealingKey};
use crate::sharing::generate::ShareSecret;
use crate::sharing::vss::Vss;
use crate::state::backup::increment::Increment;
use crate::state::backup::snapshot::Lineage;

/// A full snapshot or an incremental part, signed by a majority of the voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateFile {
    /// Proves who the voters were.
    pub lineage: Lineage,
    /// The manifest that the voters signed.
    pub manifest: IncrementManifest,
    /// The signature of each voter that signed.
    pub signatures: BTreeMap<NodeId, Signature>,
    /// The content.
    pub increment: Increment,
    /// In a strict cluster, the vouchers of the signatures, and of the links that no earlier file of its chain has.
    pub vouchers: Vouchers,
}

impl Wire for StateFile {
    fn put(&self, w: &mut Writer) {
        put_leading(&self.vouchers, w);
        self.lineage.put(w);
        self.manifest.put(w);
        self.signatures.put(w);
        self.increment.put(w);
    }

    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let vouchers = take_leading(r)?;
        let lineage = Wire::take(r)?;
        Ok(Self { vouchers, lineage, manifest: Wire::take(r)?, signatures: Wire::take(r)?, increment: Wire::take(r)? })
    }
}

impl StateFile {
    /// Checks the membership chain, the signatures and the content, and returns that chain. `earlier` has the vouchers
    /// of the links that earlier files have proved.
    ///
    /// # Errors
    /// `verification_failed` with the cause.
    pub fn verify(&self, earlier: &Vouchers) -> Result<Followed, Refusal> {
        let Self { lineage, manifest, signatures, increment, vouchers } = self;
        let followed = lineage.follow_vouched(&earlier.iter().chain(vouchers.iter()).collect())?;
        check_voters(&followed, &manifest.origin, manifest.membership, signatures, vouchers, |key, signature| {
            manifest.is_signed_by(key, signature)
        })?;
        if increment.digest() != manifest.increment {
            return unverified("its content differs from what the voters signed for");
        }
        Ok(followed)
    }
}

/// The state after a full snapshot and the parts that follow it.
#[derive(Debug)]
pub struct Chain {
    /// The genesis and membership links of the last file.
    pub lineage: Lineage,
    /// The memberships that `lineage` proves.
    pub followed: Followed,
    /// The point in the history that the last file reaches.
    pub origin: Origin,
    membership: u64,
    /// The state at `origin`.
    pub state: Increment,
}

impl Chain {
    /// Verifies a full snapshot.
    ///
    /// # Errors
    /// `verification_failed` with the cause.
    pub fn new(full: StateFile) -> Result<Self, Refusal> {
        let followed = full.verify(&Vouchers::default())?;
        let StateFile { lineage, manifest, increment, .. } = full;
        if manifest.since.is_some() || increment.rules.is_none() {
            return unverified("it is not a full snapshot");
        }
        Ok(Self { lineage, followed, origin: manifest.origin, membership: manifest.membership, state: increment })
    }

    /// Verifies and applies the next part.
    ///
    /// # Errors
    /// `verification_failed` if it is invalid, or if a part before it is missing.
    pub fn extend(&mut self, part: StateFile) -> Result<(), Refusal> {
        let followed = part.verify(&chain_vouchers(&self.followed))?;
        let StateFile { lineage, manifest, increment, .. } = part;
        let at = self.origin;
        let IncrementManifest { since, origin, membership, .. } = manifest;
        if origin.cluster != at.cluster
            || membership < self.membership
            || origin.index < at.index
            || Assurance::of(&followed) != self.assurance()
        {
            return unverified("it does not continue the files before it");
        }
        if since != Some(at.index) {
            return unverified(format!("the part that follows entry {} is missing", at.index));
        }
        self.lineage = lineage;
        self.followed = followed;
        self.origin = origin;
        self.membership = membership;
        self.state.update(increment);
        Ok(())
    }

    /// What every file of the chain rests on.
    #[must_use]
    pub fn assurance(&self) -> Assurance {
        Assurance::of(&self.followed)
    }

    /// The digest by which a strict cluster restores this state if it has no vouchers.
    #[must_use]
    pub fn state_digest(&self) -> Digest {
        state_digest(&self.origin, &self.state.digest())
    }

    /// The public keys of [`Self::custody`].
    #[must_use]
    pub fn custodians(&self) -> &[Custodian] {
        self.state.rules.as_ref().map_or(&[], |rules| &rules.snapshot.custodians)
    }

    /// The custodians that were in force at the last change of rules in the chain.
    #[must_use]
    pub fn custody(&self) -> Option<&Custody> {
        self.state.rules.as_ref()?.snapshot.custody.as_ref()
    }
}

/// How many of a version's n holders must deal for it to be written: min(n, 2t-1). Up to t-1 of them may cheat in a way
/// that only a custodian can see.
#[must_use]
pub fn complete_dealers(core: &CertificateCore) -> usize {
    core.holders.len().min((2 * core.threshold.get()).saturating_sub(1))
}

/// One key version, dealt to the custodians by at least a threshold of its holders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dealings {
    /// The session in which the version was dealt.
    pub session: Digest,
    /// The recipients.
    pub custody: Custody,
    /// The certificate of the epoch, and each holder's dealing.
    pub part: Part,
}
crate::wire_struct!(Dealings { session, custody, part });

impl Dealings {
    /// The report of these dealings that the cluster records.
    #[must_use]
    pub fn report(&self) -> WrittenDealings {
        WrittenDealings {
            version: self.part.id(),
            digest: tagged_hash("symbolon/dealings/v1", &encode(self)),
            is_complete: self.part.dealings.len() >= complete_dealers(&self.part.certificate.core),
        }
    }

    /// What the voters of a strict cluster vouch for.
    #[must_use]
    pub fn summary(&self) -> SetSummary {
        SetSummary::new(&self.part.certificate.core, self.report().digest)
    }

    /// Checks everything that needs no private key, against the members and the state of its cluster.
    ///
    /// # Errors
    /// `verification_failed` with the cause.
    pub fn verify(&self, followed: &Followed, state: &Increment) -> Result<(), Refusal> {
        let Self { custody, part, .. } = self;
        let core = &part.certificate.core;
        let label = part.label();
        let members = |version| followed.at(version).map(|membership| &membership.members);
        if let Err(error) = part.certificate.verify_under(&followed.cluster(), members) {
            return unverified(format!("{label}: {error}"));
        }
        let key = state.keys.get(&core.key).filter(|key| key.saved.record.name == core.name);
        let mut versions = key.into_iter().flat_map(|key| key.live_versions());
        if !versions.any(|(number, saved)| (number, saved.public_key) == (core.version, core.public_key)) {
            return unverified(format!("{label} is not the one in the snapshot"));
        }
        let is_sound = part.dealings.iter().all(|(dealer, dealing)| dealing.is_sound(core, *dealer, custody.threshold));
        if custody.check().is_err()
            || part.dealings.len() < dealers_needed(core)
            || !is_sound
            || part.is_spoiled(custody)
        {
            return unverified(format!("the dealings of {label} do not fit its certificate"));
        }
        Ok(())
    }
}

/// The file of a set of dealings. In a strict cluster it has the voters' proof, since whoever breaks the curve can forge
/// a certificate, and dealings that fit it.
pub type DealingsFile = Vouched<Dealings, VoterProof>;

impl DealingsFile {
    /// Does what [`Dealings::verify`] does, and checks the proof that a strict cluster's set needs.
    ///
    /// # Errors
    /// `verification_failed` with the cause.
    pub fn verify(&self, followed: &Followed, state: &Increment) -> Result<(), Refusal> {
        self.value.verify(followed, state)?;
        if followed.voucher_scope().is_some() && !self.is_vouched(followed) {
            return unverified(format!(
                "no majority of the voters vouches for the dealings of {}",
                self.value.part.label()
            ));
        }
        Ok(())
    }

    /// Whether a majority of the voters vouches for the set.
    #[must_use]
    pub fn is_vouched(&self, followed: &Followed) -> bool {
        self.proof.as_ref().is_some_and(|proof| {
            matches!(&proof.statement, VoterStatement::Dealings(sets) if sets.contains(&self.value.summary()))
                && proof.holds(followed)
        })
    }
}

/// A custodian's private key, for opening many dealings.
pub struct CustodianKey<'a> {
    identity: &'a Identity,
    /// The plain and the committing identity of its seed. Sets may be dealt to either.
    public_keys: [PublicKey; 2],
    opening: OpeningKey,
    sealing: SealingKey,
}

/// A custodian's place in a set of custodians.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seat {
    /// The custodian's number, which identifies its shares.
    pub number: NodeId,
    /// The custodian's name.
    pub name: Name,
    /// The fingerprint of the custodian's public keys.
    pub fingerprint: Digest,
}

impl<'a> CustodianKey<'a> {
    /// Derives the key that opens subshares.
    #[must_use]
    pub fn new(identity: &'a Identity) -> Self {
        let opening = OpeningKey::from_seed(identity.expose_seed());
        let public_keys =
            [Strictness::Off, Strictness::Strict].map(|kind| kind.identity(identity.expose_seed()).public());
        Self { identity, public_keys, sealing: opening.public(), opening }
    }

    /// This custodian's place in `custody`, if it is one of those custodians.
    #[must_use]
    pub fn seat(&self, custody: &Custody) -> Option<Seat> {
        let (number, name, fingerprint) = custody.numbered().find(|(_, name, fingerprint)| {
            let with = |identity| Custodian { name: Name::clone(name), identity, sealing: self.sealing.clone() };
            self.public_keys.into_iter().any(|identity| with(identity).fingerprint() == **fingerprint)
        })?;
        Some(Seat { number, name: name.clone(), fingerprint: *fingerprint })
    }

    /// The holders whose subshare for this custodian is invalid.
    #[must_use]
    pub fn bad_dealers(&self, Dealings { session, custody, part }: &Dealings, seat: &Seat) -> BadDealers {
        let roster = Vec::from_iter(custody.numbered().map(|(number, ..)| number));
        let vss = Vss { base: &part.certificate.core, roster: &roster, threshold: custody.threshold };
        let bad = part
            .dealings
            .iter()
            .filter(|(dealer, dealing)| dealing.open(session, vss, **dealer, seat.number, &self.opening).is_none());
        bad.map(|(dealer, _)| *dealer).collect()
    }

    /// The custodians' sharing and this custodian's share of it, from the first t dealers outside `without`, and for a
    /// version with seats from them all. All custodians must leave out the same dealers.
    ///
    /// # Errors
    /// The chosen dealers whose subshares are invalid; none if too few dealers are left.
    pub fn share(
        &self,
        Dealings { session, custody, part }: &Dealings,
        seat: &Seat,
        without: &BTreeSet<NodeId>,
    ) -> Result<(CertificateCore, ShareSecret), BadDealers> {
        let base = part.certificate.core.clone();
        let wanted = base.seats().unwrap_or(base.threshold.get());
        let chosen = part.dealings.iter().filter(|(dealer, _)| !without.contains(dealer)).take(wanted);
        let dealings = chosen.map(|(dealer, dealing)| (*dealer, dealing.clone())).collect_map();
        let target = Target {
            context: *session,
            cluster: base.cluster,
            membership: base.membership,
            epoch: Epoch::FIRST,
            roster: custody.numbered().map(|(number, ..)| number).collect(),
        };
        Resharing { base, dealings }.receive_in_custody(&target, seat.number, &self.opening)
    }

    /// Signs that this custodian's subshares in some sets are valid. A committing identity vouches for each batch.
    ///
    /// # Errors
    /// `internal` if a voucher cannot be made.
    pub fn receipts(
        &self,
        cluster: ClusterId,
        seat: &Seat,
        sets: &[(VersionId, Digest)],
    ) -> Result<Vouched<Receipts>, Refusal> {
        let mut batches = Vec::new();
        let mut vouchers = Vouchers::default();
        for batch in sets.chunks(BATCH) {
            let receipt = DealingsReceipt::new(&cluster, seat.fingerprint, batch.to_vec(), self.identity);
            vouchers.merge(&Vouchers::of_own(self.identity, &cluster, &receipt.signature)?);
            batches.push(receipt);
        }
        Ok(Vouched::new(Receipts { cluster, batches }, vouchers))
    }
}

/// A custodian's receipt for a folder, in batches that each fit into a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipts {
    /// The cluster.
    pub cluster: ClusterId,
    /// The batches.
    pub batches: Vec<DealingsReceipt>,
}
crate::wire_struct!(Receipts { cluster, batches });
