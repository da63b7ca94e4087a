//! The statements that a request can ask the log key to sign.

use std::collections::BTreeMap;

use crate::base::wire::WireError;

/// A statement, identified by the context of the signing request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Statement {
    /// The root of the history at a size.
    Checkpoint {
        /// The number of leaves, at least one.
        size: u64,
    },
    /// Which key versions were revoked.
    Revocations {
        /// The number of history entries covered, at least one.
        size: u64,
        /// When it is signed, seconds since 1970.
        time_s: u64,
    },
    /// The event that an entry raised.
    Event {
        /// The entry's log index.
        index: u64,
    },
}

const CHECKPOINT: &str = "checkpoint";

const REVOCATIONS: &str = "revocations";

const TIME: &str = "time";

const EVENT: &str = "event";

impl Statement {
    /// Encodes the statement as a request context.
    #[must_use]
    pub fn context(&self) -> BTreeMap<String, String> {
        let pair = |name: &str, value: u64| (name.to_owned(), value.to_string());
        match *self {
            Self::Checkpoint { size } => BTreeMap::from([pair(CHECKPOINT, size)]),
            Self::Revocations { size, time_s } => BTreeMap::from([pair(REVOCATIONS, size), pair(TIME, time_s)]),
            Self::Event { index } => BTreeMap::from([pair(EVENT, index)]),
        }
    }

    /// Decodes a statement from a request context.
    ///
    /// # Errors
    /// [`WireError::Invalid`] for any context that [`Statement::context`] does not produce.
    pub fn from_context(context: &BTreeMap<String, String>) -> Result<Self, WireError> {
        let number = |name: &str| context.get(name).and_then(|value| value.parse().ok());
        let found = match (number(CHECKPOINT), number(REVOCATIONS), number(TIME), number(EVENT)) {
            (Some(size), None, None, None) => Some(Self::Checkpoint { size }),
            (None, Some(size), Some(time_s), None) => Some(Self::Revocations { size, time_s }),
            (None, None, None, Some(index)) => Some(Self::Event { index }),
            _ => None,
        };
        let invalid = WireError::Invalid("a statement of the log key");
        found.filter(|found| found.size() > 0 && found.context() == *context).ok_or(invalid)
    }

    /// The number of history entries needed to build the statement.
    #[must_use]
    pub fn size(&self) -> u64 {
        match self {
            Self::Checkpoint { size } | Self::Revocations { size, .. } => *size,
            Self::Event { index } => index.saturating_add(1),
        }
    }
}
