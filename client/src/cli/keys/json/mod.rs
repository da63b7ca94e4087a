//! The JSON views of the key commands.

mod attest;
mod catalog;
mod ceremony;
mod class;
mod deletion_wait;
mod key;
mod policy;
mod schedule;
mod shares;

pub(crate) use self::attest::Attested;
pub(crate) use self::catalog::{Entry, Listing, Removed};
pub(crate) use self::ceremony::{CeremonyPlanned, CeremonyProved, CeremonyRun, CeremonyShown, NodeShows};
pub(crate) use self::class::{Class, Classes};
pub(crate) use self::deletion_wait::{DeletionWait, DeletionWaits};
pub(crate) use self::key::{
    CancelledGeneration, CancelledImport, Changed, Exported, Imported, Key, Keys, Made, Planned, Queued, Rotations,
    VersionState,
};
pub(crate) use self::policy::{Deletion, EarlierSigning, EarlierVersion, KeptBy};
pub(crate) use self::schedule::{ScheduledAction, ScheduledActions, ScheduledNow, Unscheduled};
pub(crate) use self::shares::{Cause, Ended, KeyOperations, NewShares, Operation, Operations, SharesMoved};
