//! Backup, escrow and restore. All three are resharing, so no step assembles a key (`docs/spec/backup.md`).
//!
//! ```text
//! t holders --deal--> n custodians (Archive) --m of them deal (Handover)--> nodes of a new cluster
//!     '------------ or t stopped nodes deal (Handover) ----------------------^
//! ```
//!
//! - [`envelope`], [`dealing`]: resharing to recipients who are offline, with subshares sealed by HPKE.
//! - [`custodian`]: who holds a backup. [`snapshot`], [`secrets`]: the state that it keeps. [`archive`]: the dealings
//!   of a [`BackupFile`], and its receipts.
//! - [`handover`]: what a dealer gives a new cluster. [`plan`]: what is restored from several of those. [`updates`]:
//!   what happened after the snapshot.
//! - [`file`](mod@file): the container of every file.

pub mod archive;
pub(crate) mod backup_file;
mod certificates;
pub mod file;
pub(crate) mod folder;
pub mod handover;
pub(crate) mod indexed;
pub(crate) mod later;
pub mod plan;
pub(crate) mod saved;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "tests")]
pub(crate) mod tests;

pub use self::backup_file::BackupFile;
pub use crate::format::v2::backup::{
    ATTRIBUTE, BATCH, CHUNK_BYTES, DELAY_MS, DELAYS_MS, OMITTED, PAGE_BYTES, SNAPSHOT_BYTES, VERSIONS, VersionId,
    WINDOW_MS,
};
pub use crate::sharing::escrow::{custodian, dealing, envelope};
pub use crate::state::backup::{secrets, snapshot, updates};
