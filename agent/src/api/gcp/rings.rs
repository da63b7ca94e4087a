//! Key rings. One exists if the catalog has an entry for it, or if it has a key.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use symbolon_client::Name;
use symbolon_client::catalog::EntryChange;
use symbolon_protocol::date::rfc3339_ms;

use super::call::{Call, page_of};
use super::error::{Code, Error, Result};
use super::resources::{DEFAULT_RING, Ring, check_id};
use crate::backend::{Failure, Key, Scope, fit};

/// The label with a ring's id, since the entry's name may be shortened.
const RING: &str = "gcp.key-ring";
/// Keys that are searched for rings without an entry.
const SEARCHED: usize = 10_000;

/// `R/`, which the pattern `R/*` covers as it does the ring's keys.
fn entry_name(call: &Call<'_>, id: &str) -> Result<Name> {
    Ok(fit(&format!("{}{id}/", call.root))?)
}

fn id_of<'s>(call: &Call<'_>, scope: &'s Scope) -> &'s str {
    scope.prefix().strip_prefix(&call.root).and_then(|own| own.strip_suffix('/')).unwrap_or(DEFAULT_RING)
}

fn shown(call: &Call<'_>, id: &str, created_ms: u64) -> Value {
    json!({"name": format!("{}/keyRings/{id}", call.location), "createTime": rfc3339_ms(created_ms)})
}

pub(super) async fn create(call: &Call<'_>) -> Result<Value> {
    let id = call.query.text("keyRingId")?.unwrap_or_default();
    let ring = Ring::new(call, id)?;
    match call
        .backend
        .lifecycle
        .change_entry(&entry_name(call, id)?, EntryChange::default().if_exists(false).with_label(RING, id))
        .await
    {
        Err(error) if Failure::of(&error) == Failure::Exists => {
            Err(Error::new(Code::AlreadyExists, format!("KeyRing {} already exists.", ring.resource)))
        }
        result => result.map_err(Error::from),
    }?;
    get(call, &ring).await
}

pub(super) async fn get(call: &Call<'_>, ring: &Ring) -> Result<Value> {
    let id = id_of(call, &ring.scope);
    if let Some(entry) = call.backend.client().catalog_entry(&entry_name(call, id)?).await? {
        return Ok(shown(call, id, entry.created_ms));
    }
    let (keys, _) =
        call.backend.list((&ring.scope.listed_prefix(), ""), 1, |key| Scope::of(key).0 == ring.scope).await?;
    match keys.first() {
        Some(key) => Ok(shown(call, id, key.view.created_ms)),
        None => Err(Error::new(Code::NotFound, format!("KeyRing {} not found.", ring.resource))),
    }
}

pub(super) async fn list(call: &Call<'_>) -> Result<Value> {
    let (keys, _) = call.backend.list((&call.root, ""), SEARCHED, |_| true).await?;
    let ring_of = |key: &Key| (id_of(call, &Scope::of(key).0).to_owned(), key.view.created_ms);
    let mut rings: BTreeMap<_, _> = keys.iter().rev().map(ring_of).collect();
    let mut next = Some(String::new());
    while let Some(after) = next {
        let page = call.backend.client().list_catalog(&call.root, &after).await?;
        for entry in page.entries {
            // A tenant's rings are not those of the root.
            let id = entry.labels.get(RING).filter(|id| entry_name(call, id).is_ok_and(|name| name == entry.name));
            rings.extend(id.map(|id| (id.clone(), entry.created_ms)));
        }
        next = page.next.map(|name| name.to_string());
    }
    let rings = rings.into_iter().filter(|(id, _)| check_id(id).is_ok());
    page_of(call, "keyRings", rings.map(|(id, created_ms)| (id.clone(), shown(call, &id, created_ms))).collect())
}
