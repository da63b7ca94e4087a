//! The documents that `-o json` prints, with one file for each group of commands.

mod archives;
mod attestation;
mod audit;
pub(super) mod backup;
mod blame;
pub(super) mod catalog;
mod ceremony;
mod classes;
pub(super) mod derivation;
mod doctor;
pub(super) mod encryption;
mod events;
mod issued;
mod keys;
mod members;
mod schedules;
pub(super) mod secrets;
pub(super) mod settings;
mod shares;
mod signatures;
mod status;

pub(crate) use self::archives::UsageArchives;
pub(crate) use self::attestation::Attested;
pub(crate) use self::audit::{
    ExportLine, FilesVerified, Log, LogEntry, LogKeys, ProvedEntry, Refusals, RefusedEntry, RevocationList,
    StoreChecked, Stores, Usage, UsageEntry, Witnessed,
};
pub(crate) use self::blame::{Blames, Proof};
pub(crate) use self::ceremony::{CeremonyPlanned, CeremonyProved, CeremonyRun, CeremonyShown, NodeShows};
pub(crate) use self::classes::{Class, Classes};
pub(crate) use self::doctor::{Doctor, NodeExamined};
pub(crate) use self::events::{Event, EventKinds, EventVerified, Events};
pub(crate) use self::issued::{Document, Issued};
pub(crate) use self::keys::{
    CancelledImport, Changed, Deletion, EarlierSigning, EarlierVersion, Exported, Imported, Key, Keys, Made, Planned,
    Rotations, VersionState,
};
pub(crate) use self::members::{Authorities, MemberChanged, Members, Unbanned, Upgraded};
pub(crate) use self::schedules::{ScheduledAction, ScheduledActions, ScheduledNow, Unscheduled};
pub(crate) use self::shares::{Cause, Ended, KeptBy, KeyOperations, NewShares, Operation, Operations, SharesMoved};
pub(crate) use self::signatures::{Decision, Explained, NodeExplained};
pub(crate) use self::status::Status;
