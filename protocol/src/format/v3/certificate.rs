//! What a certificate core says from state version 3: its origin, and the commitment to a PRF key
//! (`docs/adr/0030-the-transcript-commits-to-the-prf-key.md`).
//!
//! The field `transcript` of a version with one PRF key holds the commitment and a marker. Every vote covers it, and
//! clients of earlier releases still verify the certificate.

use crate::base::id::Digest;
use crate::crypto::prf::PrfCommitment;
use crate::format::v1::certificate::CertificateCore;
use crate::model::origin::KeyOrigin;

const MARKER: [u8; 8] = *b"\0prfkey\x01";

impl CertificateCore {
    /// Where the version's private key came from.
    #[must_use]
    pub fn origin(&self) -> KeyOrigin {
        if self.rsa_generation_threshold().is_some() { KeyOrigin::Generated } else { self.key.origin_of(self.version) }
    }

    /// Whether the version has pieces beside its shares, which resist a quantum computer: PRF keys, or those of an ML-DSA
    /// key.
    #[must_use]
    pub fn is_post_quantum(&self) -> bool {
        self.has_seating() || self.prf_commitment().is_some()
    }

    /// Whether the version is post-quantum, and protects data.
    pub(crate) fn has_prf_keys(&self) -> bool {
        self.is_post_quantum() && self.key.purpose().can_be_post_quantum()
    }

    pub(in crate::format) fn prf_commitment(&self) -> Option<PrfCommitment> {
        let commitment = self.transcript.as_bytes().strip_suffix(&MARKER)?.try_into().ok()?;
        self.key.purpose().can_be_post_quantum().then_some(PrfCommitment(commitment))
    }

    /// Writes the commitment to the only PRF key into the core's `transcript`.
    pub(in crate::format) fn with_prf_commitment(self, PrfCommitment(commitment): PrfCommitment) -> Self {
        let mut transcript = [0; 32];
        transcript.iter_mut().zip(commitment.into_iter().chain(MARKER)).for_each(|(byte, value)| *byte = value);
        Self { transcript: Digest::from_bytes(transcript), ..self }
    }
}
