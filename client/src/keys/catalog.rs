//! Labels and aliases that clients keep in the cluster. `symbolon-agent` stores there what other services' keys have and
//! Symbolon's do not. Policies never see them, and an alias grants no right to its target.

use symbolon_protocol::id::{Name, RequestId};
use symbolon_protocol::request::CatalogCommand;
pub use symbolon_protocol::request::EntryChange;
pub use symbolon_protocol::state::catalog::{Entry, Page};

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::trust::page_end;

const ENTRY: &str = "catalog entry";

/// # Labels and aliases
impl Client {
    /// Reads a catalog entry; `None` if there is none that this client may see.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read; `invalid_argument` at state version 1.
    pub async fn catalog_entry(&self, name: &Name) -> Result<Option<Entry>, Error> {
        self.query_majority(ENTRY, self.prepare(CatalogCommand::Show(name.clone()))?).await
    }

    /// The key that an alias points to, according to a majority of the voters: one node alone could point it at any key.
    ///
    /// # Errors
    /// `no_quorum` without such a majority; otherwise as [`Client::catalog_entry`].
    pub async fn resolve_alias(&self, alias: &Name) -> Result<Option<Name>, Error> {
        Ok(self.without_fallback().catalog_entry(alias).await?.and_then(|entry| entry.target))
    }

    /// A page of the entries that this client may see and whose names start with `prefix`, according to one node.
    ///
    /// # Errors
    /// As [`Client::catalog_entry`].
    pub async fn list_catalog(&self, prefix: &str, after: &str) -> Result<Page, Error> {
        let command = CatalogCommand::List { prefix: prefix.to_owned(), after: after.to_owned() };
        let page: Page = self.query_list("page of the catalog", self.prepare(command)?).await?;
        page_end(after, page.next.as_ref().map(Name::to_string).unwrap_or_default())?;
        Ok(page)
    }

    /// Creates or changes an entry. That takes the right `set key policy` on the key of the entry's name, which need not exist.
    ///
    /// # Errors
    /// `already_exists` or `not_found` if the change's condition fails, `too_large`, and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn change_catalog_entry(&self, name: &Name, change: EntryChange) -> Result<RequestId, Error> {
        change.check()?;
        self.order_catalog(CatalogCommand::Change(name.clone(), change)).await
    }

    /// Removes an entry.
    ///
    /// # Errors
    /// As [`Client::change_catalog_entry`].
    pub async fn remove_catalog_entry(&self, name: &Name) -> Result<RequestId, Error> {
        self.order_catalog(CatalogCommand::Remove(name.clone())).await
    }

    async fn order_catalog(&self, command: CatalogCommand) -> Result<RequestId, Error> {
        let prepared = self.prepare(command)?;
        let id = prepared.id;
        self.commit(prepared, None, None).await.map(|_| id)
    }
}
