//! `symbolon secret list|history`.

use symbolon_client::secrets::{SecretPath, SecretView};
use symbolon_client::{Client, Error, now_ms};

use super::json::{History, Listed, Listing};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::Done;

/// Every secret that this client may see and whose path starts with `prefix`.
pub(super) async fn all(client: &Client, prefix: &str) -> Result<Vec<SecretView>, Error> {
    let mut secrets = Vec::new();
    let mut after = None;
    loop {
        let page = client.with_confirmed_lists().list_secrets(prefix, after.as_ref()).await?;
        // Callers act on these paths, so a node must not slip in others.
        secrets.extend(page.secrets.into_iter().filter(|secret| secret.record.path.as_str().starts_with(prefix)));
        after = page.next;
        if after.is_none() {
            return Ok(secrets);
        }
    }
}

pub(super) async fn list(context: &Context, prefix: &str) -> Done {
    let found = all(&context.client(DEADLINE).await?, prefix).await?;
    let now_ms = now_ms();
    let secrets: Vec<Listed> = found.into_iter().filter_map(|secret| History::new(&secret, now_ms).listed()).collect();
    if context.out.is_json() {
        return context.out.json(&Listing { secrets });
    }
    let rows = secrets.into_iter().map(|Listed { path, current, shares }| {
        let shared: Vec<String> = shares.into_iter().map(|share| share.client).collect();
        let key = format!("{}/{}", current.key, current.key_version);
        vec![path, current.version.to_string(), current.length.to_string(), current.created, key, shared.join(", ")]
    });
    context.out.table(&["PATH", "VERSION", "BYTES", "WRITTEN", "KEY", "SHARED WITH"], rows.collect())
}

pub(super) async fn history(context: &Context, path: &SecretPath) -> Done {
    let history = History::new(&context.client(DEADLINE).await?.show_secret(path).await?, now_ms());
    if context.out.is_json() {
        return context.out.json(&history);
    }
    let rows = history.versions.into_iter().map(|one| {
        let state = one.grace_until.map_or_else(|| one.state.to_owned(), |until| format!("grace until {until}"));
        let key = format!("{}/{}", one.key, one.key_version);
        vec![one.version.to_string(), state, one.length.to_string(), one.created, one.created_by, key]
    });
    context.out.table(&["VERSION", "STATE", "BYTES", "WRITTEN", "BY", "KEY"], rows.collect())?;
    let mut shares = history.shares.iter();
    shares.try_for_each(|share| context.out.line(&format!("shared with {} until {}", share.client, share.until)))
}
