//! Reading, searching, summarising and trimming a node's usage log.

use std::collections::{BTreeMap, BTreeSet};

use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, Command, Description, Path, Role};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::KeyId;
use crate::base::identity::PublicKey;
use crate::command::usage::UsageRecord;
use crate::command::usage_search::{LISTED_IDS, UsageFilter, check_limit};
use crate::format::v1::anchor::Anchor;
use crate::model::event_kind::Kind;

/// An operation on a usage log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum UsageCommand {
    /// Reads consecutive records of the asked node's log. The answer is a [`UsageRecords`].
    Read {
        /// The number of the first record; 0 for the oldest that is not archived yet.
        from: u64,
        /// The maximum number of records, up to [`UsageCommand::MAX_RECORDS`].
        limit: u32,
    },
    /// Records in the history that a node's log is archived up to a record that the node signed. The node then removes
    /// that record and all before it.
    Trim(Anchor),
    /// Asks how often each client used a key at the asked node. The answer is a [`UsageSummary`].
    Summarise(KeyId),
    /// Searches a range of the asked node's log. Any release may change this variant's Rust type.
    #[doc(hidden)]
    Search {
        /// The number of the first record to search.
        from: u64,
        /// The records to include.
        filter: Box<UsageFilter>,
    },
    /// Asks for the names behind the identities and key ids of usage records. Any release may change this variant's
    /// Rust type.
    #[doc(hidden)]
    Identify {
        /// The identities that signed requests.
        identities: BTreeSet<PublicKey>,
        /// The key ids that requests named.
        keys: BTreeSet<KeyId>,
    },
}
crate::wire_enum!(UsageCommand {
    1 => Read { from, limit },
    2 => Trim(anchor),
    3 => Summarise(key),
    4 => Search { from, filter },
    5 => Identify { identities, keys },
});

impl UsageCommand {
    /// The most records in one answer.
    pub const MAX_RECORDS: u32 = 2_000;
}

/// Consecutive records of a usage log.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct UsageRecords {
    /// The number of the oldest record that the node still has.
    pub oldest: u64,
    /// The number of the node's newest record.
    pub newest: u64,
    /// The records asked for, or as many as fit in an answer.
    pub records: Vec<UsageRecord>,
    /// The node's signature over the last record in `records`.
    pub end: Option<Anchor>,
}
crate::wire_struct!(UsageRecords { oldest, newest, records, end });

impl UsageRecords {
    /// An answer from a log with these bounds.
    #[must_use]
    pub const fn new(oldest: u64, newest: u64, records: Vec<UsageRecord>, end: Option<Anchor>) -> Self {
        Self { oldest, newest, records, end }
    }
}

/// The numbers of granted and refused requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UseCounts {
    /// The requests to which a node contributed. Each is counted by as many nodes as the key's threshold.
    pub granted: u64,
    /// The requests that a node refused as their coordinator.
    pub refused: u64,
}
crate::wire_struct!(UseCounts { granted, refused });

impl std::ops::AddAssign for UseCounts {
    fn add_assign(&mut self, other: Self) {
        self.granted = self.granted.saturating_add(other.granted);
        self.refused = self.refused.saturating_add(other.refused);
    }
}

/// One client's uses of a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientUses {
    /// The uses in the current hour and the 23 before it.
    pub day: UseCounts,
    /// The uses in the last [`UsageSummary::DAYS`] days.
    pub month: UseCounts,
    /// The time of the client's last request, in milliseconds since 1970.
    pub last_ms: u64,
}
crate::wire_struct!(ClientUses { day, month, last_ms });

/// The recent uses of a key, as nodes counted them. Unlike usage records, counts prove nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UsageSummary {
    /// When counting began, in milliseconds since 1970.
    pub since_ms: u64,
    /// The uses by all clients, by hour since 1970.
    pub hours: BTreeMap<u64, UseCounts>,
    /// The uses by each client, under its name or as `ROLE:SUBJECT`.
    pub clients: BTreeMap<String, ClientUses>,
    /// Whether there were too many clients to count them all.
    pub is_truncated: bool,
}
crate::wire_struct!(UsageSummary { since_ms, hours, clients, is_truncated });

impl UsageSummary {
    /// The days that the summary covers, today included.
    pub const DAYS: u64 = 30;
    /// The most clients that one node lists.
    pub const CLIENTS: usize = 1_000;

    /// Adds another node's counts.
    pub fn add(&mut self, other: Self) {
        self.since_ms = self.since_ms.max(other.since_ms);
        self.is_truncated |= other.is_truncated;
        other.hours.into_iter().for_each(|(hour, counts)| *self.hours.entry(hour).or_default() += counts);
        for (client, ClientUses { day, month, last_ms }) in other.clients {
            let uses = self.clients.entry(client).or_default();
            uses.day += day;
            uses.month += month;
            uses.last_ms = uses.last_ms.max(last_ms);
        }
    }
}

impl Area for UsageCommand {
    fn properties(&self) -> Properties {
        let about = About::Cluster;
        let effect = Effect::Neutral;
        let read = |name| row(name, Path::Read, about, effect, Access::Roles(&[Role::Auditor])).decided_as("audit");
        match self {
            Self::Read { .. } | Self::Summarise(_) | Self::Search { .. } => read("read usage log"),
            Self::Identify { .. } => read("identify requesters"),
            Self::Trim(_) => row("trim usage log", Path::Ordered, about, effect, Access::Roles(&[])),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::Read { limit, .. } if !(1..=Self::MAX_RECORDS).contains(limit) => {
                Err(Refusal::new(ErrorCode::InvalidArgument, format!("a page has 1 to {} records", Self::MAX_RECORDS)))
            }
            Self::Search { filter, .. } => filter.check(),
            Self::Identify { identities, keys } => {
                check_limit("identities or keys", identities.len().max(keys.len()), LISTED_IDS)
            }
            Self::Read { .. } | Self::Trim(_) | Self::Summarise(_) => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        Description::new(match self {
            Self::Read { from, limit } => format!("{limit} records from {from}"),
            Self::Summarise(key) => format!("the uses of key {key}"),
            Self::Search { from, .. } => format!("a search from record {from}"),
            Self::Identify { .. } => String::new(),
            Self::Trim(end) => format!("node {}, up to record {} with hash {}", end.node, end.sequence, end.digest),
        })
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::Trim(_) => Some(Kind::ClusterChanged),
            Self::Read { .. } | Self::Summarise(_) | Self::Search { .. } | Self::Identify { .. } => None,
        }
    }
}

impl From<UsageCommand> for Command {
    fn from(command: UsageCommand) -> Self {
        Self::Usage(command)
    }
}
