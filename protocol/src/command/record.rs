//! History records: the preimages of the Merkle tree's leaves.

use super::entry::{Entry, LogEntry, Payload};
use super::vouched::VouchedEntry;
use crate::base::id::{Digest, RequestId};
use crate::base::identity::voucher::is_unvouched;
use crate::base::wire::{Bytes, decode};
use crate::crypto::merkle::Leaf;
use crate::format::v1::outcome::Outcome;

/// A log entry as it was committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A new leader's empty entry.
    Blank,
    /// A Raft membership entry, as Raft stores it.
    Membership(Bytes),
    /// A canonically encoded [`Entry`].
    Entry(Bytes),
}
crate::wire_enum!(Content { 1 => Blank, 2 => Membership(stored), 3 => Entry(bytes) });

impl Content {
    /// The content as a [`LogEntry`], for `apply` and for hashing. A membership entry's voters are omitted.
    #[must_use]
    pub fn log_entry(&self) -> LogEntry<'_> {
        match self {
            Self::Blank => LogEntry::Blank,
            Self::Membership(Bytes(stored)) => LogEntry::Membership { stored, voters: None },
            Self::Entry(Bytes(bytes)) => LogEntry::Normal(bytes),
        }
    }
    /// The decoded [`Entry`], if this is a well-formed one.
    #[must_use]
    pub fn entry(&self) -> Option<Entry> {
        match self {
            Self::Entry(Bytes(bytes)) => decode::<VouchedEntry>(bytes).ok().map(|vouched| vouched.entry),
            Self::Blank | Self::Membership(_) => None,
        }
    }
    /// The request id, if the entry is a client request.
    #[must_use]
    pub fn request_id(&self) -> Option<RequestId> {
        match self.entry()?.payload {
            Payload::Request(request) => Some(request.unverified_body().ok()?.request_id),
            _ => None,
        }
    }
}

impl From<LogEntry<'_>> for Content {
    fn from(entry: LogEntry<'_>) -> Self {
        match entry {
            LogEntry::Blank => Self::Blank,
            LogEntry::Membership { stored, .. } => Self::Membership(Bytes(stored.to_vec())),
            LogEntry::Normal(bytes) => Self::Entry(Bytes(bytes.to_vec())),
        }
    }
}

/// An applied entry and its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Index of the entry.
    pub index: u64,
    /// The entry.
    pub content: Content,
    /// The entry's outcome, without message text.
    pub outcome: Outcome,
    /// The hash of the entry's writes, in key order.
    pub writes: Digest,
}
crate::wire_struct!(Record { index, content, outcome, writes });

impl Record {
    /// The record of an applied entry.
    #[must_use]
    pub fn new(index: u64, entry: LogEntry<'_>, outcome: &Outcome, writes: Digest) -> Self {
        Self { index, content: entry.into(), outcome: outcome.without_words(), writes }
    }
    /// The record's leaf in the history.
    #[must_use]
    pub fn leaf(&self) -> Leaf {
        let entry = self.content.log_entry().digest();
        Leaf { index: self.index, entry, outcome: self.outcome.digest(), writes: self.writes }
    }
    /// The decoded [`Entry`], if the record holds a well-formed one. An entry that a strict cluster refused for its
    /// vouchers is nobody's, and yields `None`.
    #[must_use]
    pub fn entry(&self) -> Option<Entry> {
        self.content.entry().filter(|_| !self.is_unvouched())
    }
    /// The request id, if the record holds a client request.
    #[must_use]
    pub fn request_id(&self) -> Option<RequestId> {
        self.content.request_id().filter(|_| !self.is_unvouched())
    }
    pub(crate) fn is_unvouched(&self) -> bool {
        matches!(&self.outcome, Outcome::Refused(refusal) if is_unvouched(refusal))
    }
}
