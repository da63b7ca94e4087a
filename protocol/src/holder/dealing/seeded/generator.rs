//! The protocols that generate a key from replicated seeds, as their driver sees them.

use crate::format::v1::certificate::CertificateCore;
use crate::sharing::generate::{Ceremony, ShareSecret};
use crate::sharing::replicated::Outgoing;
use crate::sharing::rsa_generation::{Fault, party};
use crate::sharing::{ml_dsa_generation, rsa};

/// One party between two rounds.
pub(super) enum Generator {
    Rsa(Box<party::Party>),
    MlDsa(Box<ml_dsa_generation::Party>),
}

/// What follows a round.
pub(super) enum Next {
    Round(Generator, Outgoing),
    Done(CertificateCore, ShareSecret),
}

impl Generator {
    /// Finishes a round of an attempt, with what each party sent to this one.
    pub(super) fn advance(self, ceremony: &Ceremony, messages: &[&[u8]]) -> Result<Next, Fault> {
        Ok(match self {
            Self::Rsa(party) => match party.advance(messages)? {
                party::Next::Round(party, outgoing) => Next::Round(Self::Rsa(party), outgoing),
                party::Next::Done(generated) => Next::Done(rsa::generated(ceremony, &generated)?, generated.share),
            },
            Self::MlDsa(party) => match party.advance(messages)? {
                ml_dsa_generation::Next::Round(party, outgoing) => Next::Round(Self::MlDsa(party), outgoing),
                ml_dsa_generation::Next::Done(core, share) => Next::Done(core, share),
            },
        })
    }

    /// How many candidates a search has discarded; `None` if there is none, or it is over.
    pub(super) const fn candidates(&self) -> Option<u64> {
        match self {
            Self::Rsa(party) => party.candidates(),
            Self::MlDsa(_) => None,
        }
    }
}
