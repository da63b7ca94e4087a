//! The identities of removed clients. They resolve names in old records, and let tools warn before such an identity is
//! registered again.

use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::decode;
use crate::format::schema::replicated as schema;
use crate::model::client_status::RemovedClient;
use crate::state::handler::Execution;
use crate::state::records::ClientRecord;

/// The last removal of a client that had an identity. The identity may have been registered again since.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn removed(tables: &impl Tables, key: &PublicKey) -> Result<Option<RemovedClient>, StoreFault> {
    read(tables, &schema::removed_client(key))
}

pub(crate) fn all(tables: &impl Tables) -> Result<Vec<RemovedClient>, StoreFault> {
    rows(tables, schema::REMOVED_CLIENTS).map(|row| Ok(decode(&row?.1)?)).collect()
}

pub(super) fn page(tables: &impl Tables, after: Option<&PublicKey>) -> Result<Vec<RemovedClient>, StoreFault> {
    let after = after.map(schema::removed_client).unwrap_or_default();
    let rows = tables.scan(schema::REMOVED_CLIENTS, &after, limits::PAGE_ITEMS as usize)?;
    rows.iter().map(|(_, row)| Ok(decode(row)?)).collect()
}

/// Records that this request removes a client with this identity.
pub(super) fn remember(tables: &mut Transaction<'_>, cx: &Execution<'_>, client: &ClientRecord, key: PublicKey) {
    let record = RemovedClient {
        key,
        name: client.name.clone(),
        by: cx.client.name.clone(),
        added_ms: client.added_ms,
        removed_ms: cx.cluster.time_ms,
    };
    tables.put(schema::removed_client(&key), &record);
}
