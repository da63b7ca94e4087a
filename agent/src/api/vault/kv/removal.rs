//! Empties a KV mount before it is disabled, so that a mount at the same path starts without secrets.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use symbolon_client::mounts::Mount;
use symbolon_client::secret_names::{self, Position};
use symbolon_client::secrets::{Availability, SecretPath, SecretRecord};
use symbolon_files::escape::shell;

use super::lookup::found;
use crate::api::vault::error::{Error, Result};
use crate::api::vault::route::is_unversioned;
use crate::backend::Backend;

/// Deletions at one time. Each waits for the holders.
const PARALLEL: usize = 16;

/// Refuses while any version can be read or brought back, and otherwise deletes the records of destroyed secrets.
///
/// From state version 5 on the cluster refuses too, also for secrets that the caller cannot see.
pub(crate) async fn empty_mount(backend: &Backend, mount: &Mount) -> Result<()> {
    let prefix = mount.engine.prefix(mount.path.as_str());
    let client = backend.client().with_confirmed_lists();
    let mut destroyed = Vec::new();
    let mut after = None;
    loop {
        let page = client.list_secrets(&prefix, after.as_ref()).await?;
        for record in page.secrets.into_iter().map(|secret| secret.record) {
            if !prefix.is_empty() || !record.path.as_str().starts_with('@') {
                check_destroyed(mount, &record)?;
                destroyed.push(record.path);
            }
        }
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    stream::iter(destroyed).map(Ok).try_for_each_concurrent(PARALLEL, |path| delete(backend, mount, path)).await
}

async fn delete(backend: &Backend, mount: &Mount, path: SecretPath) -> Result<()> {
    // It may have been written since it was listed.
    if let Some(secret) = found(backend.client().show_secret(&path).await)? {
        check_destroyed(mount, &secret.record)?;
        found(backend.lifecycle.delete_secret(&path, None).await)?;
    }
    Ok(())
}

fn check_destroyed(mount: &Mount, record: &SecretRecord) -> Result<()> {
    if record.versions.keys().all(|number| matches!(record.closed.get(number), Some((Availability::Destroyed, _)))) {
        return Ok(());
    }
    let prefix = mount.engine.prefix(mount.path.as_str());
    let position = if prefix.is_empty() { Position::Start } else { Position::Inner };
    let name = shell(secret_names::decode(record.path.as_str().strip_prefix(&prefix).unwrap_or_default(), position));
    let advice = match is_unversioned(mount) {
        true => "with `vault kv delete`",
        false => {
            "and all its versions with `vault kv metadata delete`, or in Terraform with `delete_all_versions = true`"
        }
    };
    Err(Error::bad(format!(
        "mount `{}` still holds secrets that can be read or undeleted, such as {name}: first delete each {advice}",
        mount.path
    )))
}
