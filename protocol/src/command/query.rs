//! The queries of the audit log.

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Name, RequestId};
use crate::base::limits;
use crate::base::wire::Bytes;

/// The detail of a refusal to vote on a page of the history: the entry from which the node still has all of it.
pub const KEPT_FROM: &str = "kept_from";

/// Selects a page of numbered items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Page {
    /// The first number. A descending page starts at the last item if this is higher.
    pub from: u64,
    /// Whether the page is in descending order.
    pub down: bool,
    /// The maximum number of items.
    pub limit: u32,
}
crate::wire_struct!(Page { from, down, limit });

/// Identifies a leaf of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The leaf with this index.
    Index(u64),
    /// The leaf of the last entry that contains this request.
    Request(RequestId),
}
crate::wire_enum!(Target { 1 => Index(index), 2 => Request(request) });

/// A query of the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// Records of the history: [`LogPage`](crate::audit::question::LogPage).
    Log {
        /// The page, by log index.
        page: Page,
        /// The records to include.
        filter: Filter,
    },
    /// The node's own usage log: [`UsagePage`](crate::audit::question::UsagePage).
    Usage {
        /// The page, by record number.
        page: Page,
        /// The records to include. Nodes of release 0.1.0 ignore the filter's action.
        filter: Filter,
    },
    /// The inclusion proof of a leaf in a checkpoint: [`ProofAnswer`](crate::audit::question::ProofAnswer).
    Prove(Target),
    /// Consecutive leaves of the checkpoint of this size: [`ExportPage`](crate::audit::question::ExportPage).
    Export {
        /// The page, by log index.
        page: Page,
        /// Size of the tree.
        size: u64,
    },
    /// The newest checkpoint, with proof that it extends an older one:
    /// [`CheckpointAnswer`](crate::audit::question::CheckpointAnswer).
    Checkpoint {
        /// The size of the older checkpoint, or 0 for none.
        since: u64,
    },
    /// The node's position in the history: [`PlaceAnswer`](crate::audit::question::PlaceAnswer).
    Place {
        /// The tree size at which to return the node's root.
        size: u64,
    },
    /// The next part of the node's check of its own store: [`Examined`](crate::audit::question::Examined).
    Examine {
        /// The cursor that the previous part returned. Empty for the first part.
        after: Bytes,
    },
    /// The revocation list: [`RevocationsAnswer`](crate::audit::question::RevocationsAnswer).
    Revocations,
    /// The cluster's event statement for an entry: [`EventAnswer`](crate::audit::question::EventAnswer).
    Event {
        /// The entry's log index.
        index: u64,
    },
}
crate::wire_enum!(Question {
    1 => Log { page, filter },
    2 => Usage { page, filter },
    3 => Prove(target),
    4 => Export { page, size },
    5 => Checkpoint { since },
    6 => Place { size },
    7 => Examine { after },
    8 => Revocations,
    9 => Event { index },
});

fn too_long() -> Refusal {
    Refusal::new(
        ErrorCode::InvalidArgument,
        format!("a page has 1 to {} items, and a filter's client and action must not be too long", limits::PAGE_ITEMS),
    )
}

impl Question {
    /// Checks the limits.
    ///
    /// # Errors
    /// `invalid_argument`.
    pub fn check(&self) -> Result<(), Refusal> {
        let fits = match self {
            Self::Log { page, filter } | Self::Usage { page, filter } => page.fits() && filter.is_within_limits(),
            Self::Export { page, .. } => page.fits(),
            Self::Examine { after } => after.0.len() <= limits::NAME_BYTES,
            Self::Prove(_) | Self::Checkpoint { .. } | Self::Place { .. } | Self::Revocations | Self::Event { .. } => {
                true
            }
        };
        if fits { Ok(()) } else { Err(too_long()) }
    }

    /// Applies release 0.1.0's limit on the length of a filter's client. A query does not belong in the log, but if one
    /// is committed, every release must refuse it in the same way.
    pub(crate) fn check_in_log(&self) -> Result<(), Refusal> {
        let (Self::Log { filter, .. } | Self::Usage { filter, .. }) = self else { return Ok(()) };
        if filter.client.as_ref().is_some_and(|client| client.len() > limits::NAME_BYTES) {
            Err(too_long())
        } else {
            Ok(())
        }
    }

    /// Whether every client may make this query. Checkpoints and revocation lists are meant to be published.
    #[must_use]
    pub const fn is_public(&self) -> bool {
        matches!(self, Self::Checkpoint { .. } | Self::Revocations)
    }
}

impl Page {
    fn fits(&self) -> bool {
        (1..=limits::PAGE_ITEMS).contains(&self.limit)
    }
    /// The page's numbers within `first..end`, in page order.
    pub fn numbers(&self, first: u64, end: u64) -> impl Iterator<Item = u64> + use<> {
        let from = self.from;
        let down = self.down;
        let count = match (end.checked_sub(1), down) {
            (Some(last), true) => (from.min(last) + 1).saturating_sub(first),
            (Some(_), false) => end.saturating_sub(from.max(first)),
            (None, _) => 0,
        };
        let begin = if down { from.min(end.saturating_sub(1)) } else { from.max(first) };
        (0..count).map(move |step| if down { begin - step } else { begin + step })
    }
}

/// Selects records. A field that is `None` matches every record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filter {
    /// Name of a key.
    pub key: Option<Name>,
    /// Name or public key (64 hexadecimal digits) of the client that asked, or the `ROLE:SUBJECT` of a login.
    pub client: Option<String>,
    /// An action name, as in [`Event::action`](crate::audit::event::Event::action).
    pub action: Option<String>,
    /// The inclusive start time, milliseconds since 1970.
    pub since_ms: u64,
    /// The exclusive end time, milliseconds since 1970.
    pub until_ms: u64,
    /// Whether to include entries that nodes proposed on their own.
    pub nodes: bool,
    /// Whether to return only refusals.
    pub refused: bool,
}
crate::wire_struct!(Filter { key, client, action, since_ms, until_ms, nodes, refused });

impl Default for Filter {
    fn default() -> Self {
        Self { key: None, client: None, action: None, since_ms: 0, until_ms: u64::MAX, nodes: false, refused: false }
    }
}

impl Filter {
    /// Whether the filter's texts are short enough.
    #[must_use]
    pub fn is_within_limits(&self) -> bool {
        let fits = |text: &Option<String>, limit| text.as_ref().is_none_or(|text| text.len() <= limit);
        fits(&self.client, limits::LOGIN_ROLE_BYTES + 1 + limits::SUBJECT_BYTES)
            && fits(&self.action, limits::NAME_BYTES)
    }

    /// Whether an action name matches. Case is ignored, and hyphens in the filter stand for spaces.
    #[must_use]
    pub fn takes_action(&self, name: &str) -> bool {
        self.action.as_ref().is_none_or(|action| action.replace('-', " ").eq_ignore_ascii_case(name))
    }
}
