//! Questions about a secret or a derived key, whose path is given as the attribute `path`.

use std::collections::BTreeMap;

use symbolon_client::secrets::{DEFAULT_KEY, SecretPath};
use symbolon_client::{Client, Name, now_ms};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::policy::is_about_key;

use crate::cli::common::out::{Done, usage};

pub(super) fn is_about_secret(action: &str) -> bool {
    action.ends_with(" secret") && is_about_key(action).is_some()
}

/// The path that an action takes; none for one that takes none.
pub(super) fn of<'a>(action: &str, attributes: &'a BTreeMap<String, String>) -> Done<Option<&'a str>> {
    if action != "derive" && !is_about_secret(action) {
        return Ok(None);
    }
    let hint = "add --context path=PATH, or in a file of expectations context = { path = \"PATH\" }";
    attributes
        .get("path")
        .map_or_else(|| usage(format!("`{action}` takes a path"), hint), |path| Ok(Some(path.as_str())))
}

/// The key that protects a new secret.
pub(super) fn default_key() -> Done<Name> {
    Ok(Name::new(DEFAULT_KEY).map_err(Refusal::from)?)
}

/// The key to ask the cluster about: the one that is named, or else that of the secret.
pub(super) async fn key(
    client: &Client,
    action: &str,
    named: Option<Name>,
    attributes: &BTreeMap<String, String>,
) -> Done<Option<Name>> {
    let Some(path) = of(action, attributes)?.filter(|_| named.is_none() && is_about_secret(action)) else {
        return Ok(named);
    };
    match client.show_secret(&SecretPath::new(path).map_err(Refusal::from)?).await {
        Ok(mut secret) => Ok(secret.record.key().and_then(|key| secret.keys.remove(&key))),
        Err(error) if error.code() == ErrorCode::NotFound => default_key().map(Some),
        Err(error) => Err(error.with_hint("name the secret's key with --key").into()),
    }
}

/// The time to ask the cluster about. Shares end by the holders' clocks, which state time can trail by a minute.
pub(super) fn time_ms(action: &str, given_ms: Option<u64>) -> Option<u64> {
    given_ms.or_else(|| is_about_secret(action).then(now_ms))
}
