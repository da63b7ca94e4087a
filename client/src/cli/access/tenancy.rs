//! Confines a client to a tenant, and warns of roles that reach outside it.

use std::collections::BTreeSet;

use symbolon_client::tenants::Tenant;
use symbolon_client::{AccessChange, Client, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::identity::PublicKey;

use crate::cli::common::clients;
use crate::cli::common::context::Context;
use crate::cli::common::out::Done;

/// Confines a client to a tenant. Returns `None` if it is confined there already.
pub(super) async fn join(client: &Client, tenant: &Tenant, name: &Name, key: PublicKey) -> Done<Option<AccessChange>> {
    let is_member = async || {
        client
            .groups()
            .await
            .is_ok_and(|groups| groups.get(&tenant.group()).is_some_and(|clients| clients.contains(name)))
    };
    match client.add_to_tenant(tenant, name, key).await {
        Err(error) if error.code() == ErrorCode::AlreadyExists && is_member().await => Ok(None),
        joined => Ok(Some(joined?)),
    }
}

/// Patterns are not relative to the tenant, which is easy to expect.
pub(crate) fn warn_if_outside(context: &Context, tenant: &Tenant, pattern: &str) {
    let start = pattern.split('*').next().unwrap_or_default().trim_start_matches('@');
    let own = format!("{tenant}/");
    let covers_some = start.starts_with(&own) || (pattern.contains('*') && own.starts_with(start));
    if !covers_some {
        context
            .out
            .warn(&format!("`{pattern}` covers nothing in tenant {tenant}: its names start with `{own}` or `@{own}`"));
    }
}

/// Warns of the roles that a client had before it joined a tenant, and that now give it nothing.
pub(super) async fn warn_of_lost_roles(context: &Context, client: &Client, tenant: &Tenant, name: &Name) {
    let records = clients::all(client).await.unwrap_or_default().into_iter();
    let on_keys =
        records.filter(|record| record.name == *name).flat_map(|record| record.grants).map(|grant| grant.keys);
    let on_data = client.list_data_grants().await.unwrap_or_default().remove(name).into_iter().flatten();
    for pattern in on_keys.chain(on_data.map(|grant| grant.pattern)).collect::<BTreeSet<_>>() {
        warn_if_outside(context, tenant, &pattern);
    }
}
