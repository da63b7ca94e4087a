//! Roles for encryption, derivation and secrets.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Name, RequestId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::request::{DataGrant, GrantCommand};
use symbolon_protocol::state::data_grants::GrantPage;

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::trust::page_end;

/// # Roles for data and secrets
impl Client {
    /// Registers a client with a role for data or secrets, or adds that role to it.
    ///
    /// # Errors
    /// As [`Client::add_client`].
    pub async fn add_data_grant(&self, name: &Name, key: PublicKey, grant: DataGrant) -> Result<RequestId, Error> {
        let prepared = self.prepare(GrantCommand::Add { name: name.clone(), key, grant })?;
        let id = prepared.id;
        self.commit(prepared, None, None).await.map(|_| id)
    }

    /// Lists each client's roles for data and secrets. [`Client::list_clients`] shows the other roles.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read; `invalid_argument` from a cluster at state version 1,
    /// which has no such roles.
    pub async fn list_data_grants(&self) -> Result<BTreeMap<Name, BTreeSet<DataGrant>>, Error> {
        match self.grant_pages(|after| GrantCommand::ListAll { after }).await {
            // Below state version 4.
            Err(error) if error.code() == ErrorCode::InvalidArgument => {
                self.grant_pages(|after| GrantCommand::List { after }).await
            }
            all => all,
        }
    }

    async fn grant_pages(
        &self,
        command: fn(String) -> GrantCommand,
    ) -> Result<BTreeMap<Name, BTreeSet<DataGrant>>, Error> {
        let mut all = BTreeMap::new();
        let mut after = String::new();
        loop {
            let page: GrantPage = self.query_majority("list of grants", self.prepare(command(after.clone()))?).await?;
            let next = page_end(&after, page.last().map(|(name, _)| name.to_string()).unwrap_or_default())?;
            all.extend(page);
            let Some(next) = next else { return Ok(all) };
            after = next;
        }
    }
}
