//! Lists a folder of a KV mount.

use std::collections::BTreeSet;

use symbolon_client::mounts::Engine;
use symbolon_client::secret_names::{self, Position};
use symbolon_protocol::limits::PATH_BYTES;

use super::lookup::{Location, position_at_root};
use crate::api::vault::call::Call;
use crate::api::vault::error::{Error, Result};
use crate::api::vault::mounts;
use crate::api::vault::reply::{Reply, listing};
use crate::backend::Age;

pub(super) async fn list(call: &Call<'_>, location: &Location) -> Result<Reply> {
    let folder = match location.name.is_empty() {
        true => location.prefix.clone(),
        false => match location.stored() {
            Ok(path) => format!("{path}/"),
            Err(refusal) => return location.unstorable(call.verb, refusal),
        },
    };
    if folder.len() > PATH_BYTES || location.nested.contains(&folder) {
        return Err(Error::absent());
    }
    let mut entries = call.backend.browse_secret_folder(&folder).await?;
    if folder.is_empty() && entries.iter().any(|entry| entry.starts_with('@')) {
        let hides_mounts =
            call.has_owner || call.backend.mounts(Engine::Kv.default_path(), Age::Recent).await?.is_strict;
        // To a token with policies, `@db` is a name with another stored path.
        let is_hidden = |entry: &str| call.permit.is_some() || (hides_mounts && entry.ends_with('/'));
        entries.retain(|entry| !(entry.starts_with('@') && is_hidden(entry)));
    }
    let hidden = [location.nested.clone(), other_mounts(call, &folder).await?].concat();
    let mut names = BTreeSet::new();
    for entry in &entries {
        let leads_to_hidden = entry.ends_with('/') && hidden.iter().any(|mount| mount.starts_with(entry));
        if !leads_to_hidden || (!hidden.contains(entry) && call.backend.has_secret_outside(entry, &hidden).await?) {
            let position = if folder.is_empty() { position_at_root(call, entry).await? } else { Position::Inner };
            names.extend(entry.strip_prefix(&folder).map(|stored| secret_names::decode(stored, position)));
        }
    }
    listing(names, false)
}

/// The prefixes of the mounts inside a folder that its list leaves out. Under `strict-mounts`, a tool that deletes all that it
/// finds in one mount must not find another's secrets. A token with policies reaches only mounts that do not overlap.
async fn other_mounts(call: &Call<'_>, folder: &str) -> Result<Vec<String>> {
    let first = folder.strip_prefix('@').and_then(|path| path.split_once('/')).filter(|_| call.permit.is_none());
    let Some((first, _)) = first else { return Ok(Vec::new()) };
    let page = call.backend.mounts(first, Age::Recent).await?;
    let mut mounts = mounts::kv_prefixes(&page, first);
    mounts.retain(|mount| page.is_strict && !folder.starts_with(mount));
    Ok(mounts)
}
