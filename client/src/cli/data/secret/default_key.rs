//! Creating the key `secrets`, or a tenant's, for the first secret.

use std::time::{Duration, Instant};

use symbolon_client::secrets::SecretPath;
use symbolon_client::{Client, Error, KeyPurpose, Name, NewKey, PlanOptions};
use symbolon_protocol::error::ErrorCode;

use super::json::CreatedKey;
use crate::cli::access::approvers;
use crate::cli::common::context::{Context, KEY_DEADLINE};
use crate::cli::common::holders;
use crate::cli::common::out::Done;

/// Pause between two looks at a key that another client is creating.
const POLL: Duration = Duration::from_millis(200);

/// Whether the key that a write would use does not exist, or has no certified version yet.
async fn is_missing(client: &Client, path: &SecretPath, key: Option<&Name>) -> bool {
    match client.secret_key(path, key).await {
        Ok(key) => key.view.current.is_none() || key.any_current().is_none(),
        Err(error) => error.code() == ErrorCode::NotFound,
    }
}

/// The default key that a write lacks: the one that it names, or else that of its path.
pub(super) async fn missing(client: &Client, path: &SecretPath, named: Option<&Name>) -> Option<Name> {
    match named {
        Some(name) => is_missing(client, path, named).await.then(|| name.clone()),
        None => client.missing_default_key(path).await,
    }
}

/// Creates the key. If another client got there first, waits for that one and returns none.
pub(super) async fn provide(context: &Context, path: &SecretPath, name: Name) -> Done<Option<CreatedKey>> {
    let client = context.client(KEY_DEADLINE).await?;
    let backup = client.backups(0).await?.custody.is_some();
    match create(context, &client, &name, backup).await {
        Ok(()) => {}
        Err(error) if matches!(error.code(), ErrorCode::AlreadyExists | ErrorCode::OperationRunning) => {
            let started = Instant::now();
            while is_missing(&client, path, Some(&name)).await && started.elapsed() < client.deadline() {
                tokio::time::sleep(POLL).await;
            }
            return Ok(None);
        }
        Err(error) => return Err(explain(error, &name, backup).into()),
    }
    context.out.note(&format!("created key `{name}` with purpose encrypt, which protects secrets by default"));
    if backup {
        context.out.note("it is included in backups: `symbolon backup status` shows whether it has one");
    } else {
        context.out.warn(&format!(
            "key `{name}` is not backed up, because the cluster has no custodians: losing it loses its secrets; see \
             `symbolon custodian set` and `symbolon backup include`"
        ));
    }
    Ok(Some(CreatedKey { key: name.to_string(), included_in_backups: backup }))
}

async fn create(context: &Context, client: &Client, name: &Name, backup: bool) -> Result<(), Error> {
    let plan = client.plan(name, &PlanOptions::default()).await?;
    let backed_up = if backup { Some(client.with_backup().await?.0) } else { None };
    let key = NewKey::new(plan.clone());
    backed_up.as_ref().unwrap_or(client).create_key_for(name, KeyPurpose::Encrypt, key).await?;
    holders::warn_if_fragile(context, &plan);
    Ok(())
}

/// Says how to get the key that could not be created.
fn explain(error: Error, name: &Name, backup: bool) -> Error {
    let flag = if backup { " --backup" } else { "" };
    let command = format!("`symbolon key create {name} --purpose encrypt{flag}`");
    match error.code() {
        ErrorCode::PermissionDenied => {
            let message = format!("there is no key `{name}` to protect the secret, and {}", error.message());
            Error::new(ErrorCode::NotFound, message).with_hint(format!("ask an administrator to run {command}"))
        }
        ErrorCode::ApprovalNeeded => {
            let hint = format!("the proposal creates key `{name}`, and no secret was written: {}", error.hint());
            approvers::repeat_when_approved(error.with_hint(hint))
        }
        _ => error.with_hint(format!("no secret was written: first create its key with {command}")),
    }
}
