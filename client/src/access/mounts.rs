//! The mounts of the agent's Vault API. They need state version 3.

use symbolon_protocol::id::Name;
use symbolon_protocol::request::MountCommand;
pub use symbolon_protocol::request::{Engine, Mount};
pub use symbolon_protocol::state::mounts::MountPage;

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::trust::page_end;

/// # Mounts
impl Client {
    /// The mounts whose paths start with `prefix`. A tenant's client sees only its own.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn mounts(&self, prefix: &str) -> Result<MountPage, Error> {
        let mut earlier = Vec::new();
        let mut after = String::new();
        loop {
            let command = MountCommand::List { prefix: prefix.to_owned(), after: after.clone() };
            let mut page: MountPage = self.query_majority("list of mounts", self.prepare(command)?).await?;
            let last = page.mounts.last().filter(|_| page.has_more).map(|mount| mount.path.to_string());
            earlier.append(&mut page.mounts);
            let Some(next) = page_end(&after, last.unwrap_or_default())? else {
                page.mounts = earlier;
                return Ok(page);
            };
            after = next;
        }
    }

    /// Records a mount in place of `before`.
    ///
    /// # Errors
    /// `already_exists` if it overlaps another; `wrong_state` if `before` is not the present record; and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn put_mount(&self, mount: Mount, before: Option<Mount>) -> Result<(), Error> {
        self.commit_command(MountCommand::Put { mount, before }).await.map(drop)
    }

    /// Removes the record of a mount. It deletes no key or secret.
    ///
    /// # Errors
    /// `not_found`; `wrong_state` while it holds any that is not deleted; and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn remove_mount(&self, path: &Name, engine: Engine) -> Result<(), Error> {
        self.commit_command(MountCommand::Remove(path.clone(), engine)).await.map(drop)
    }
}
