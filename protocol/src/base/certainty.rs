//! What an error says about the effect of a request that changes state (`docs/spec/wire.md`, Repeating a change).

use super::error::{Detail, Refusal};

/// The detail of a refusal that holds its [`Certainty`].
pub const OUTCOME: &str = "outcome";

/// How an error relates to the outcome of a change. An error without a certainty concerns only the attempt that got it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Certainty {
    /// The error is the request's recorded outcome: every repeat ends the same way.
    Recorded,
    /// The request may have been committed, or may still be.
    Unknown,
    /// The request was committed, and a later step failed.
    Committed,
}

impl Certainty {
    /// The value of the [`OUTCOME`] detail.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Recorded => "recorded",
            Self::Unknown => "unknown",
            Self::Committed => "committed",
        }
    }

    /// The certainty that a refusal is marked with.
    #[must_use]
    pub fn of(refusal: &Refusal) -> Option<Self> {
        let Detail::Text(name) = refusal.details.get(OUTCOME)? else { return None };
        [Self::Recorded, Self::Unknown, Self::Committed].into_iter().find(|certainty| certainty.name() == name)
    }

    /// Marks a refusal, replacing any earlier mark.
    #[must_use]
    pub fn mark(self, refusal: Refusal) -> Refusal {
        refusal.with(OUTCOME, Detail::Text(self.name().to_owned()))
    }
}
