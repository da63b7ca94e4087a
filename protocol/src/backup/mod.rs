//! Backup, escrow and restore. All three are resharing, so no step assembles a key (`docs/spec/backup.md`).
//!
//! ```text
//! t holders --deal--> n custodians (Archive) --m of them deal (Handover)--> nodes of a new cluster
//!     '------------ or t stopped nodes deal (Handover) ----------------------^
//! ```
//!
//! - [`envelope`], [`dealing`]: resharing to recipients who are offline, with subshares sealed by HPKE.
//! - [`custodian`]: who holds a backup. [`snapshot`], [`secrets`]: the state that it keeps. [`archive`]: the backup file and its receipts.
//! - [`handover`]: what a dealer gives a new cluster. [`plan`]: what is restored from several of those. [`updates`]: what
//!   happened after the snapshot.
//! - [`file`](mod@file): the container of every file.

pub mod archive;
pub mod custodian;
pub mod dealing;
pub mod envelope;
pub mod file;
pub mod handover;
pub mod plan;
pub mod secrets;
pub mod snapshot;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "tests")]
pub(crate) mod tests;
pub mod updates;

use crate::error::{ErrorCode, Refusal};
use crate::id::{KeyId, KeyVersion};

/// A version of a key.
pub type VersionId = (KeyId, KeyVersion);

/// The default [`custodian::Custody::delay_ms`], and the least delay for a key that is older than its custodians.
pub const DELAY_MS: u64 = 24 * 3_600_000;
/// The delays that can be chosen, in milliseconds.
pub const DELAYS_MS: std::ops::RangeInclusive<u64> = 10_000..=90 * DELAY_MS;
/// How long holders deal for a backup after it was begun, in milliseconds.
pub const WINDOW_MS: u64 = 24 * 3_600_000;
/// Key versions in one backup.
pub const VERSIONS: usize = 20_000;
/// Key versions that a backup may lack because their holders did not deal.
pub const OMITTED: usize = 32;
/// Key versions, keys or clients in one request.
pub const BATCH: usize = 32;
/// Bytes of a snapshot: all the secrets that a cluster can hold, and 32 MiB for the rest.
pub const SNAPSHOT_BYTES: usize = 96 << 20;
const _: () = assert!(SNAPSHOT_BYTES as u64 == crate::limits::SECRETS_BYTES + (32 << 20));
/// Bytes of a snapshot in one reply.
pub const PAGE_BYTES: usize = 16 << 20;
/// Bytes of a snapshot in one request.
pub const CHUNK_BYTES: usize = 2_560;
/// The request attribute that includes a new key in backups. Its value is [`custodian::Custody::digest`] in hexadecimal.
pub const ATTRIBUTE: &str = "symbolon.backup";

fn unverified<T>(message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::VerificationFailed, message))
}
