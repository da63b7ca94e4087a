//! What other commands say about which keys have a good backup.

use std::collections::BTreeSet;

use symbolon_client::backup::{Overview, STATUS_KEYS, keys_without_backup};
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;

use super::json;
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, first_of};

/// Adds the option that skips the check of backups to the hint of its refusal.
pub(crate) fn suggest_override(error: Error) -> Error {
    if !matches!(error.code(), ErrorCode::WrongState | ErrorCode::PermissionDenied) {
        return error;
    }
    let hint = format!("{}; --without-backup skips this check", error.hint());
    error.with_hint(hint)
}

/// Warns that a rewrap to these versions has missed a newer one, which is staged or became current in the meantime.
pub(crate) async fn warn_of_newer(context: &Context, client: &Client, targets: BTreeSet<(Name, KeyVersion)>) {
    for (key, used) in targets {
        if let Some(version) = client.find_staged(&key).await {
            context.out.warn(&format!("version {version} of key `{key}` is staged: rewrap again once it is written"));
        } else if client.peek_key(&key).await.is_ok_and(|now| now.view.current > Some(used)) {
            context.out.warn(&format!("version {used} of key `{key}` is no longer current: rewrap again"));
        }
    }
}

/// Reports a key's place in backups after it was changed. The change stands even if it cannot be read back.
pub(super) async fn changed(context: &Context, client: &Client, name: &Name) -> Done {
    let key = of_key(client, name).await;
    if context.out.is_json() {
        return context.out.json(&json::Changed { key: name.to_string(), backup: key });
    }
    context.out.line(&format!("key {name}: {}", key.map_or_else(|| "changed".to_owned(), |key| key.summary())))
}

/// None if the cluster cannot tell, as before state version 2.
pub(crate) async fn of_key(client: &Client, name: &Name) -> Option<json::Key> {
    json::Status::new(&client.backup_status_of(name).await.ok()?).keys.pop()
}

/// For `symbolon status`; none if the cluster cannot tell.
pub(crate) async fn summary(client: &Client) -> Option<json::Summary> {
    let status = client.backup_status(STATUS_KEYS).await.ok()?;
    let Overview { custody, next, is_restoring, .. } = &status.overview;
    Some(json::Summary {
        has_custodians: custody.is_some(),
        keys_without_backup: keys_without_backup(&status).into_iter().map(Name::to_string).collect(),
        all_examined: next.is_none(),
        restore_unfinished: *is_restoring,
    })
}

/// The lines of a summary.
pub(crate) fn lines(summary: &json::Summary) -> Vec<String> {
    let keys = &summary.keys_without_backup;
    let next = match summary.has_custodians {
        true => "`symbolon backup status` says why",
        false => "`symbolon custodian set` is the first step",
    };
    let lines = [
        (!keys.is_empty()).then(|| format!("no good backup: {}; {next}", first_of(keys.iter()))),
        (!summary.all_examined).then(|| "`symbolon backup status` examines the backups of all keys".to_owned()),
        summary.restore_unfinished.then(|| "a restore is unfinished: `symbolon restore status`".to_owned()),
    ];
    lines.into_iter().flatten().collect()
}

/// The lines that `key show` adds.
pub(crate) fn key_lines(key: &json::Key) -> Vec<String> {
    let copies = "backups of it may exist; refreshing or destroying the key does not reach them";
    [String::new(), format!("backup: {}", key.summary())]
        .into_iter()
        .chain(key.exported.then(|| copies.to_owned()))
        .collect()
}
