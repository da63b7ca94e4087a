//! The extensions of a certificate core, which follow the words of its sharing (`docs/spec/rsa.md`,
//! `docs/spec/seats.md`).
//!
//! Every extension is critical: a release that does not know one finds the core malformed.

use crate::base::id::Threshold;
use crate::base::wire::{Bytes, Reader, Wire, WireError, Writer, joined};
use crate::format::v1::certificate::CertificateCore;
use crate::format::v3::rsa::{from_words, to_words};
use crate::format::words::Word;
use crate::model::pieces::{Pieces, Placement, Seating};
use crate::model::seats::{HoldersNeeded, PIECES};

const GENERATED_AT: u8 = 1;
const SEATING: u8 = 2;

crate::wire_enum!(Placement { 1 => Seated(seats, occupants), 2 => InCustody(seats), 3 => Merged });
crate::wire_struct!(Seating { placement, hashes });

/// A count, and then each extension's tag and length-prefixed value. Without extensions nothing is written, and the
/// zeros that pad the last word read as a count of 0.
#[derive(Default)]
pub(crate) struct Extensions {
    /// The threshold at which an RSA key was generated.
    pub(crate) generated_at: Option<Threshold>,
    /// The pieces of a version that was generated with seats.
    pub(crate) seating: Option<Seating>,
}

impl Wire for Extensions {
    fn put(&self, w: &mut Writer) {
        let values = [
            self.generated_at.map(|threshold| joined!(GENERATED_AT, Bytes(joined!(threshold)))),
            self.seating.as_ref().map(|seating| joined!(SEATING, Bytes(joined!(seating)))),
        ];
        let count = values.iter().map(|value| u8::from(value.is_some())).sum::<u8>();
        if count > 0 {
            count.put(w);
            values.iter().flatten().for_each(|value| w.raw(value));
        }
    }

    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut extensions = Self::default();
        let count = if r.is_empty() { 0 } else { u8::take(r)? };
        for _ in 0..count {
            let (tag, Bytes(value)) = Wire::take(r)?;
            let value = &mut Reader::new(&value);
            match tag {
                GENERATED_AT => extensions.generated_at = Some(Wire::take(value)?),
                SEATING => extensions.seating = Some(Wire::take(value)?),
                _ => return Err(WireError::Invalid("an extension of a certificate")),
            }
        }
        Ok(extensions)
    }
}

impl CertificateCore {
    /// How many holders it takes to attack this version, and to use it.
    #[must_use]
    pub fn holders_needed(&self) -> HoldersNeeded {
        let tolerance = self.pieces().seats().map_or(0, |seats| usize::from(seats.tolerance()));
        HoldersNeeded::new(self.key.purpose(), self.threshold, usize::from(self.is_post_quantum()) + tolerance)
    }

    /// The number of the version's seats, if its holders have different pieces. It then keeps its threshold, and has
    /// no more holders than that number.
    #[must_use]
    pub fn seats(&self) -> Option<usize> {
        self.pieces().seats().map(|seats| seats.count())
    }

    /// `verifying_shares` as the words of the sharing, and the words with the extensions of a version with seats.
    pub(crate) fn split_words(&self) -> (&[Word], &[Word]) {
        let words = self.verifying_shares.as_slice();
        let beyond_shares = match self.key.suite().ml_dsa_level() {
            Some(level) => 1 + level.public_key_bytes() / size_of::<Word>(),
            None if self.key.purpose().can_be_post_quantum() => 0,
            None => return (words, &[]),
        };
        words.split_at_checked(self.roster.len() + beyond_shares).unwrap_or((words, &[]))
    }

    /// Whether the version was generated with seats, which a restore may have merged since.
    #[doc(hidden)]
    #[must_use]
    pub fn has_seating(&self) -> bool {
        !self.split_words().1.is_empty()
    }

    /// What kind of key a core with an extension is, for the message that asks for an upgrade.
    #[doc(hidden)]
    #[must_use]
    pub fn extension_name(&self) -> &'static str {
        match self.key.suite() {
            suite if suite.is_ml_dsa() => "an ML-DSA key",
            _ if self.has_seating() => "a key with seats",
            _ => "a generated RSA key",
        }
    }

    fn seating(&self) -> Option<Seating> {
        let Extensions { generated_at, seating } = from_words(self.split_words().1).ok()?;
        seating.filter(|_| generated_at.is_none())
    }

    pub(crate) fn pieces(&self) -> Pieces {
        match self.has_seating() {
            true => self.seating().map_or(Pieces::None, Pieces::Many),
            false => self.prf_commitment().map_or(Pieces::None, Pieces::One),
        }
    }

    /// The core with these pieces, in place of any seating that it has.
    pub(crate) fn with_pieces(self, pieces: Pieces) -> Self {
        match pieces {
            Pieces::None => self,
            Pieces::One(commitment) => self.with_prf_commitment(commitment),
            Pieces::Many(seating) => {
                let extensions = to_words(&Extensions { seating: Some(seating), ..Extensions::default() });
                Self { verifying_shares: [self.split_words().0, &extensions].concat(), ..self }
            }
        }
    }

    /// Whether the core has no seating, or one that its roster and threshold can have.
    pub(crate) fn is_seating_valid(&self) -> bool {
        let is_valid = |Seating { placement, hashes }| match placement {
            Placement::Seated(seats, occupants) => {
                seats.fit(self.threshold)
                    && seats.are_taken_by(&occupants, &self.roster)
                    && seats.pieces().count() == hashes.len()
            }
            Placement::InCustody(_) => false,
            Placement::Merged => (1..=PIECES).contains(&hashes.len()),
        };
        !self.has_seating() || self.seating().is_some_and(is_valid)
    }
}
