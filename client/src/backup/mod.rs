//! Custodians, backups and restores (`docs/operating/backup.md`). What custodians do offline is in
//! [`symbolon_protocol::backup`].

// `custodians`, `inclusion` and `status`: who gets backups, and of what. `create` writes a backup file and `service` a `folder`;
// both `collect` dealings and have the voters `attest` a snapshot. `restore` and `import` read them back, with the custodians'
// `handovers` and later `evidence`. `rewrap_guard` keeps data on key versions that are backed up.

mod attest;
mod collect;
mod evidence;
#[doc(hidden)] // shared with the command line
pub mod folder;
mod handovers;
mod rewrap_guard;
#[doc(hidden)] // shared with the command line
pub mod service;

// In the order of their sections on the page of `Client`.
mod custodians;
mod inclusion;

mod create;
mod status;

mod restore;

mod import;

use symbolon_protocol::backup::BATCH;
use symbolon_protocol::backup::snapshot::Lineage;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, Name};
use symbolon_protocol::internal::backup::Format;
pub use symbolon_protocol::internal::backup::{Backlog, BackupStatus, Exposure};
use symbolon_protocol::internal::strict::{Vouchers, chain_vouchers};
pub use symbolon_protocol::request::{LostSchedule, RestoreStep, RevertedFor};
pub use symbolon_protocol::state::backups::view::{Coverage, Overview};
pub use symbolon_protocol::state::restore::RestoreSteps;
use symbolon_protocol::suite::KeySuite;

pub use self::create::{BackupOptions, CreatedBackup, CreatedFile};
pub use self::evidence::Evidence;
pub use self::handovers::HandoverFile;
pub use self::import::{Imported, Missing};
pub use self::restore::Confirmation;
pub use self::rewrap_guard::BackupReach;
#[doc(hidden)] // shared with the command line and the agent
pub use self::status::{STATUS_KEYS, keys_without_backup};
use crate::base::error::Error;
use crate::transport::client::Client;

/// A progress callback, which gets a step's name and the numbers of its finished and total items.
pub type Progress<'a> = &'a (dyn Fn(&'static str, usize, usize) + Send + Sync);

const SPOILED: &str = "its shares cannot be reshared: import a new version";

/// Splits versions into the requests that deal or restore them. An RSA version takes up to seconds, so it goes alone.
fn batches<T>(versions: &[T], key_of: impl Fn(&T) -> KeyId) -> Vec<&[T]> {
    let is_quick = |version: &T| key_of(version).suite() != KeySuite::Rsa;
    versions.chunk_by(|one, next| is_quick(one) && is_quick(next)).flat_map(|run| run.chunks(BATCH)).collect()
}

impl Client {
    /// The cluster's genesis, and the changes of membership that this client has verified, with their vouchers.
    fn lineage(&self) -> (Lineage, Vouchers) {
        let followed = self.trust().followed();
        let links = followed.links().iter().map(|link| (**link).clone()).collect();
        (Lineage { genesis: self.trust().genesis().clone(), links }, chain_vouchers(&followed))
    }

    /// The format that holds all of this cluster.
    async fn backup_format(&self) -> Result<Format, Error> {
        Ok(Format::of_state_version(self.state_version().await?))
    }

    pub(crate) fn member_name(&self, node: symbolon_protocol::id::NodeId) -> Result<Name, Error> {
        let name = self.trust().membership().members.get(&node).map(|member| member.name.clone());
        name.ok_or_else(|| Error::new(ErrorCode::NotFound, format!("{} is no longer a member", self.node_name(node))))
    }
}
