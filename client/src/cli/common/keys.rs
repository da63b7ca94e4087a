//! Selects keys, and identifies their versions.

use std::collections::BTreeMap;

pub(crate) use symbolon_client::describe::names::fingerprints;
use symbolon_client::{Client, Error, KeyClass, Name, VerifiedKey};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;

use super::out::Done;

/// The `kid` of a version in JWKs and tokens, and its comment as an SSH key.
pub(crate) fn key_id(name: &Name, version: KeyVersion) -> String {
    format!("{name}/{version}")
}

/// Keys on one page: their certificates are what makes it long.
const PAGE: u32 = 100;

/// Every key that this client may see, that has all of these tags and is of this class.
pub(crate) async fn all(
    client: &Client,
    tags: &BTreeMap<String, String>,
    class: Option<KeyClass>,
) -> Done<Vec<VerifiedKey>> {
    some(client, tags, of_class(class), (None, None)).await
}

/// After which name a list begins, and how long it is at most.
pub(crate) type Part = (Option<Name>, Option<usize>);

pub(crate) fn of_class(class: Option<KeyClass>) -> impl Fn(&VerifiedKey) -> bool {
    move |key| class.is_none() || key.view.policy.class == class
}

pub(crate) async fn some(
    client: &Client,
    tags: &BTreeMap<String, String>,
    is_wanted: impl Fn(&VerifiedKey) -> bool,
    (after, limit): Part,
) -> Done<Vec<VerifiedKey>> {
    let mut keys = Vec::new();
    let limit = limit.unwrap_or(usize::MAX);
    let mut after = after.map(|name| name.to_string()).unwrap_or_default();
    loop {
        let page = client.list_keys(&after, PAGE, tags).await?;
        keys.extend(page.keys.into_iter().filter(&is_wanted).take(limit - keys.len()));
        match page.next.filter(|_| keys.len() < limit) {
            Some(next) => after = next,
            None => return Ok(keys),
        }
    }
}

/// Refuses a key that protects data: its certificate holds an Ed25519 point, but nothing is ever signed under it.
pub(crate) fn check_signs(key: &VerifiedKey) -> Done {
    if !key.purpose().protects_data() {
        return Ok(());
    }
    let message = format!("key `{}` has purpose `{}`: it does not sign", key.view.name, key.purpose());
    Err(Error::new(ErrorCode::WrongState, message)
        .with_hint("`symbolon key list --purpose sign` shows those that do")
        .into())
}

/// The algorithm of a signing key, or else the purpose.
pub(crate) fn kind(key: &VerifiedKey) -> String {
    if key.purpose().protects_data() { format!("purpose {}", key.purpose()) } else { key.suite().to_string() }
}
