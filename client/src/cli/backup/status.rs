//! `symbolon backup status`.

use symbolon_client::{Error, now_ms};
use symbolon_protocol::error::ErrorCode;

use super::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, first_of};
use crate::cli::common::parse::rfc3339;

/// How far the backup service may be behind before `--check` fails, in milliseconds.
pub(crate) const BEHIND_MS: u64 = 60_000;

pub(super) async fn status(context: &Context, check: bool, verified: bool) -> Done {
    let status = context.client(DEADLINE).await?.backup_status(usize::MAX).await?;
    let document = json::Status::new(&status);
    let out = &context.out;
    if out.is_json() {
        out.json(&document)?;
    } else {
        out.line(&document.custody.summary())?;
        document.service.iter().try_for_each(|service| out.line(&service.summary()))?;
        document.backups.iter().try_for_each(|backup| {
            out.line(&format!("backup {} of {} {}", backup.id, backup.begun, backup.verdict()))
        })?;
        out.line("")?;
        out.table(&["KEY", "BACKUP"], document.keys.iter().map(|key| vec![key.name.clone(), key.summary()]).collect())?;
    }
    if !check {
        return Ok(());
    }
    let is_checked = |key: &&json::Key| key.included || (status.includes_data_keys && key.needs_backup);
    let lacking = document.keys.iter().filter(is_checked).filter(|key| !key.written || (verified && !key.backed_up));
    let lacking: Vec<_> = lacking.map(|key| &key.name).collect();
    let oldest_ms = status.backlog.and_then(|backlog| backlog.oldest_ms);
    let message = match oldest_ms.filter(|oldest_ms| oldest_ms.saturating_add(BEHIND_MS) < now_ms()) {
        _ if !lacking.is_empty() => format!("no good backup of {}", first_of(lacking.iter())),
        Some(oldest_ms) => format!("no backup holds the changes since {}", rfc3339(oldest_ms)),
        None => return Ok(()),
    };
    let is_written = oldest_ms.is_none() && document.keys.iter().filter(is_checked).all(|key| key.written);
    let unwritten = || document.keys.iter().filter(is_checked).filter(|key| !key.written);
    let hint = match status.backlog {
        _ if !is_written && oldest_ms.is_none() && unwritten().all(|key| key.included_from.is_some()) => {
            "their inclusion waits out the custodians' delay: `symbolon backup status` says until when"
        }
        _ if unwritten().any(|key| !key.included && key.included_from.is_none()) => {
            "include each key with `symbolon backup include KEY`, or leave it out with `symbolon backup exclude KEY`, which \
             for the key of a mount needs state version 4"
        }
        _ if is_written => "have the custodians run `symbolon backup verify`, and confirm their receipts",
        Some(_) => "check that `symbolon backup run` runs, and read its warnings",
        None => "run `symbolon backup run`, or `symbolon backup create` and have the custodians verify the file",
    };
    Err(Error::new(ErrorCode::WrongState, message).with_hint(hint).into())
}
