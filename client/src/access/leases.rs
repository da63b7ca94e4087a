//! Credential leases, with which agents keep track of the database users that they create. They need state version 3.

use std::collections::BTreeSet;

pub use symbolon_protocol::id::LeaseId;
use symbolon_protocol::id::Name;
pub use symbolon_protocol::request::{LeaseCommand, LeaseTerms};
pub use symbolon_protocol::state::leases::{Lease, LeasePage};

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::trust::bad;

/// # Credential leases
impl Client {
    /// Opens, renews, revokes or closes leases. That takes the right `manage leases` on their mount.
    ///
    /// # Errors
    /// `permission_denied` also if the holder lacks its right; `not_found` for the renewal of an ended lease;
    /// `too_large` if a quota is full; and the [general errors](Client#the-error-table) of a change.
    pub async fn change_leases(&self, command: LeaseCommand) -> Result<(), Error> {
        Box::pin(self.commit_command(command)).await.map(drop)
    }

    /// Reads the leases with these ids that exist, according to a majority of the voters.
    ///
    /// # Errors
    /// `no_quorum`, and the [general errors](Client#the-error-table) of a read.
    pub async fn leases(&self, mount: &Name, ids: BTreeSet<LeaseId>) -> Result<Vec<Lease>, Error> {
        self.without_fallback().query_majority("leases", self.prepare(LeaseCommand::Show(mount.clone(), ids))?).await
    }

    /// A page of a mount's leases, or of those that have ended, according to one node.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn list_leases(
        &self,
        mount: &Name,
        after: Option<LeaseId>,
        only_ended: bool,
    ) -> Result<LeasePage, Error> {
        let command = LeaseCommand::List { mount: mount.clone(), after, only_ended };
        let page: LeasePage = self.query_list("list of leases", self.prepare(command)?).await?;
        if page.next.is_some() && page.next <= after {
            return Err(bad("returned a page of leases that does not advance the list").into());
        }
        Ok(page)
    }
}
