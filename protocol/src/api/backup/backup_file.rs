//! A backup file of either format (`docs/spec/backup.md`).

use super::saved::state_digest;
use crate::base::id::Digest;
use crate::base::identity::voucher::Vouchers;
use crate::format::v5::vouched::{put_leading, take_leading};
use rand_core::{CryptoRng, RngCore};

use super::archive::{Archive, Part, SignedManifest, VerifiedArchive};
use super::file::File as _;
use super::handover::{Accepted, Content};
use super::indexed::{Dealer, Dealt, HandoverWriter, header};
use super::saved::{Provenance, SavedState};
use crate::base::error::Refusal;
use crate::base::identity::Identity;
use crate::base::wire::{Reader, Wire, WireError, Writer};
use crate::state::backup::increment::Increment;
use crate::state::backup::snapshot::{Lineage, Snapshot};

/// The first byte of the second format. The first format begins with the length of the cluster's name.
const MARKER: u8 = 0xff;

/// A backup file. The second format has the same full snapshot as the folder of a backup service, and the first only a
/// [`Snapshot`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupFile {
    /// The contents. In the second format, the archive's snapshot is derived from `state`.
    archive: Archive,
    state: Option<Increment>,
    /// In a strict cluster, the vouchers of the links and of the manifest.
    vouchers: Vouchers,
}

impl From<Archive> for BackupFile {
    fn from(archive: Archive) -> Self {
        Self { archive, state: None, vouchers: Vouchers::default() }
    }
}

impl BackupFile {
    /// A file of the second format.
    #[doc(hidden)]
    pub fn new(lineage: Lineage, signed: SignedManifest, state: Increment, parts: Vec<Part>) -> Result<Self, Refusal> {
        let provenance = Provenance::of_file(&signed.manifest);
        let snapshot = SavedState::of_increment(signed.manifest.origin, state.clone(), provenance)?.snapshot;
        Ok(Self {
            archive: Archive { lineage, signed, snapshot, parts },
            state: Some(state),
            vouchers: Vouchers::default(),
        })
    }

    /// Adds the vouchers that the file of a strict cluster needs.
    #[doc(hidden)]
    #[must_use]
    pub fn with_vouchers(self, vouchers: Vouchers) -> Self {
        Self { vouchers, ..self }
    }

    pub(super) const fn has_vouchers(&self) -> bool {
        !self.vouchers.is_empty()
    }

    /// The digest by which a strict cluster restores the file if it has no vouchers.
    #[doc(hidden)]
    #[must_use]
    pub fn state_digest(&self) -> Digest {
        state_digest(&self.archive.signed.manifest.origin, &self.archive.signed.manifest.snapshot)
    }

    /// Whether the file has the second format, and so every rule and lease of its cluster.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.state.is_some()
    }

    pub(super) const fn increment(&self) -> Option<&Increment> {
        self.state.as_ref()
    }

    /// The file's manifest, dealings, keys, clients and secrets. Verify and store them through this type, not as an
    /// [`Archive`].
    #[must_use]
    pub const fn contents(&self) -> &Archive {
        &self.archive
    }

    /// Checks everything that needs no private key. `progress` is called after each part.
    ///
    /// # Errors
    /// As [`Archive::verify`].
    pub fn verify(&self, progress: &mut dyn FnMut()) -> Result<VerifiedArchive<'_>, Refusal> {
        let state = self.state.as_ref().map_or_else(|| Snapshot::digest(&self.archive.snapshot), Increment::digest);
        self.archive.verify_as(&state, &self.vouchers, progress)
    }

    /// The bytes of a custodian's handover file, given what [`Self::verify`] has returned. `progress` is called after
    /// each share.
    ///
    /// # Errors
    /// As [`VerifiedArchive::shares`].
    pub fn deal(
        &self,
        verified: &VerifiedArchive<'_>,
        accepted: &Accepted<'_>,
        key: &Identity,
        rng: &mut (impl RngCore + CryptoRng),
        progress: &mut dyn FnMut(),
    ) -> Result<Vec<u8>, Refusal> {
        let handover = accepted.deal_archive(verified, key, rng, progress)?;
        let Some(state) = self.state.clone() else { return Ok(handover.to_file()) };
        let Content { dealer, dealings, source, .. } = handover.content;
        let mut file = header(dealings.iter().map(|(base, _)| base)).to_vec();
        let mut writer = HandoverWriter::default();
        for (base, dealing) in dealings {
            file.append(&mut writer.push(&Dealt { dealer, base, dealing }));
        }
        let dealer =
            Dealer::File { custodian: dealer, lineage: source.lineage, signed: self.archive.signed.clone(), state };
        file.append(&mut writer.finish(accepted, dealer, key, self.vouchers.clone())?);
        Ok(file)
    }
}

impl Wire for BackupFile {
    fn put(&self, w: &mut Writer) {
        put_leading(&self.vouchers, w);
        let Some(state) = &self.state else { return self.archive.put(w) };
        MARKER.put(w);
        self.archive.lineage.put(w);
        self.archive.signed.put(w);
        state.put(w);
        self.archive.parts.put(w);
    }

    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let vouchers = take_leading(r)?;
        if !r.starts_with(MARKER) && vouchers.is_empty() {
            return Archive::take(r).map(Self::from);
        }
        if u8::take(r)? != MARKER {
            return Err(WireError::Invalid("vouchers in a file of the first format"));
        }
        Self::new(Wire::take(r)?, Wire::take(r)?, Wire::take(r)?, Wire::take(r)?)
            .map(|file| file.with_vouchers(vouchers))
            .map_err(|_| WireError::Invalid("the snapshot"))
    }
}
