//! Which keys have a good backup: `backup status`, and the lines that other commands add.

use symbolon_client::backup::Overview;
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::ErrorCode;

use super::super::context::{Context, DEADLINE};
use super::super::json::backup as json;
use super::super::out::Done;
use super::some;

/// Keys that `symbolon status` examines.
const STATUS_KEYS: usize = 1_024;

pub(super) async fn status(context: &Context, check: bool) -> Done {
    let overview = context.client(DEADLINE).await?.backups(usize::MAX).await?;
    let (document, out) = (json::Status::new(&overview), &context.out);
    if out.is_json() {
        out.json(&document)?;
    } else {
        out.line(&document.custody.summary())?;
        document.backups.iter().try_for_each(|backup| {
            out.line(&format!("backup {} of {} {}", backup.id, backup.begun, backup.verdict()))
        })?;
        out.line("")?;
        out.table(&["KEY", "BACKUP"], document.keys.iter().map(|key| vec![key.name.clone(), key.summary()]).collect())?;
    }
    let behind: Vec<_> =
        document.keys.iter().filter(|key| key.included && !key.backed_up).map(|key| &key.name).collect();
    if !check || behind.is_empty() {
        return Ok(());
    }
    let error = Error::new(ErrorCode::WrongState, format!("no good backup of {}", some(behind.iter())));
    Err(error.with_hint("run `symbolon backup create`, and have every custodian verify the file").into())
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
pub(in crate::cli) async fn of_key(client: &Client, name: &Name) -> Option<json::Key> {
    json::Status::new(&client.backups_of(name).await.ok()?).keys.pop()
}

/// For `symbolon status`; none if the cluster cannot tell.
pub(in crate::cli) async fn summary(client: &Client) -> Option<json::Summary> {
    let Overview { custody, keys, next, is_restoring, .. } = client.backups(STATUS_KEYS).await.ok()?;
    let keys = keys.into_iter().filter(|key| !key.unsaved.is_empty()).map(|key| key.name.to_string());
    Some(json::Summary {
        has_custodians: custody.is_some(),
        keys_without_backup: keys.collect(),
        all_examined: next.is_none(),
        restore_unfinished: is_restoring,
    })
}

/// The lines of a summary.
pub(in crate::cli) fn lines(summary: &json::Summary) -> Vec<String> {
    let keys = &summary.keys_without_backup;
    let next = match summary.has_custodians {
        true => "`symbolon backup status` says why",
        false => "`symbolon custodian set` is the first step",
    };
    let lines = [
        (!keys.is_empty()).then(|| format!("no good backup: {}; {next}", some(keys.iter()))),
        (!summary.all_examined).then(|| "`symbolon backup status` examines the backups of all keys".to_owned()),
        summary.restore_unfinished.then(|| "a restore is unfinished: `symbolon restore status`".to_owned()),
    ];
    lines.into_iter().flatten().collect()
}

/// The lines that `key show` adds.
pub(in crate::cli) fn key_lines(key: &json::Key) -> Vec<String> {
    let copies = "backups of it may exist; refreshing or destroying the key does not reach them";
    [String::new(), format!("backup: {}", key.summary())]
        .into_iter()
        .chain(key.exported.then(|| copies.to_owned()))
        .collect()
}
