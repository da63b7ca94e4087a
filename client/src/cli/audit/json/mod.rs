//! The JSON views of the audit and monitoring commands.

mod archive;
mod audit;
mod events;
mod request;

pub(crate) use self::archive::UsageArchives;
pub(crate) use self::audit::{
    ExportLine, FilesVerified, Log, LogEntry, LogKeys, ProvedEntry, Refusals, RefusedEntry, RevocationList,
    StoreChecked, Stores, Usage, UsageEntry, Witnessed,
};
pub(crate) use self::events::{Event, EventKinds, EventVerified, Events};
pub(crate) use self::request::{Decision, Explained, NodeExplained};
