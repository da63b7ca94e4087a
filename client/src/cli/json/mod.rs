//! The documents that `-o json` prints: one per command, complete, and the same in every release of the same major number.
//!
//! Rules: times are RFC 3339 in UTC; ids and public keys are hexadecimal; nodes are named as in genesis; what is unknown or
//! does not apply is `null`; fields may be added, never renamed or removed. Errors stand alone on standard error
//! ([`ErrorDocument`]); a warning beside a good result is a line `{"warning": text}` there.
//! One file for each group of commands.

mod approvals;
mod archives;
mod attestation;
mod audit;
pub(crate) mod backup;
mod blame;
pub(crate) mod catalog;
mod ceremony;
mod classes;
mod clients;
pub(crate) mod derivation;
mod doctor;
pub(crate) mod encryption;
mod errors;
mod events;
mod issued;
mod keys;
pub(crate) mod logins;
mod members;
mod payload;
mod policies;
mod schedules;
pub(crate) mod secrets;
pub(crate) mod settings;
mod shares;
mod signatures;
mod status;

pub(crate) use approvals::{Proposal, Proposals, Spoken, requester, still_needs};
pub(crate) use archives::UsageArchives;
pub(crate) use attestation::Attested;
pub(crate) use audit::{
    ExportLine, FilesVerified, Log, LogEntry, LogKeys, ProvedEntry, Refusals, RefusedEntry, RevocationList,
    StoreChecked, Stores, Usage, UsageEntry, Witnessed,
};
pub(crate) use blame::{Blames, Proof};
pub(crate) use ceremony::{CeremonyPlanned, CeremonyProved, CeremonyRun, CeremonyShown, NodeShows};
pub(crate) use classes::{Class, Classes};
pub(crate) use clients::{ClientChanged, Clients, CredentialChanged, Credentials, Identity, Upgraded, credentials};
pub(crate) use doctor::{Doctor, NodeExamined};
pub(crate) use errors::{ErrorDocument, ErrorRow};
pub(crate) use events::{Event, EventKinds, EventVerified, Events};
pub(crate) use issued::{Document, Issued};
pub(crate) use keys::{
    CancelledImport, Changed, Deletion, EarlierSigning, EarlierVersion, Enforcement, Exported, Imported, Key, Keys,
    Made, Planned, Rotations, VersionState,
};
pub(crate) use members::{Authorities, MemberChanged, Members, Unbanned};
pub(crate) use payload::Payload;
pub(crate) use policies::{
    AccessChanged, BuiltInPolicy, Decided, Expectations, Groups, Missed, Policies, Policy, WhoMay,
};
pub(crate) use schedules::{ScheduledAction, ScheduledActions, ScheduledNow, Unscheduled};
pub(crate) use shares::{Cause, Ended, KeptBy, KeyOperations, NewShares, Operation, Operations, SharesMoved};
pub(crate) use signatures::{Decision, Explained, NodeError, NodeExplained, Signed, SignedFile, Verified};
pub(crate) use status::Status;
