//! The documents that `-o json` prints, with one file for each group of commands.

mod attestation;
mod blame;
pub(super) mod catalog;
mod ceremony;
mod classes;
pub(super) mod derivation;
mod doctor;
pub(super) mod encryption;
mod issued;
mod keys;
mod members;
mod schedules;
pub(super) mod secrets;
pub(super) mod settings;
mod shares;
mod status;

pub(crate) use self::attestation::Attested;
pub(crate) use self::blame::{Blames, Proof};
pub(crate) use self::ceremony::{CeremonyPlanned, CeremonyProved, CeremonyRun, CeremonyShown, NodeShows};
pub(crate) use self::classes::{Class, Classes};
pub(crate) use self::doctor::{Doctor, NodeExamined};
pub(crate) use self::issued::{Document, Issued};
pub(crate) use self::keys::{
    CancelledImport, Changed, Deletion, EarlierSigning, EarlierVersion, Exported, Imported, Key, Keys, Made, Planned,
    Rotations, VersionState,
};
pub(crate) use self::members::{Authorities, MemberChanged, Members, Unbanned, Upgraded};
pub(crate) use self::schedules::{ScheduledAction, ScheduledActions, ScheduledNow, Unscheduled};
pub(crate) use self::shares::{Cause, Ended, KeptBy, KeyOperations, NewShares, Operation, Operations, SharesMoved};
pub(crate) use self::status::Status;
