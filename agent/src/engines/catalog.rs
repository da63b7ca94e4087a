//! The names and labels of catalog entries, in which mounts keep roles, certificates and revocations.

use std::collections::BTreeMap;

use symbolon_client::Name;
use symbolon_files::escape::excerpt;
use symbolon_protocol::limits::NAME_BYTES;

use super::error::{Error, Result};
use crate::backend::Backend;

pub(crate) type Labels = BTreeMap<String, String>;

/// The name of a role or connection, after a prefix.
pub(crate) fn named(prefix: &str, own: &str) -> Result<Name> {
    let room = NAME_BYTES.saturating_sub(prefix.len());
    let name = Name::new(own).ok().and_then(|_| Name::new(&format!("{prefix}{own}")).ok());
    name.ok_or_else(|| {
        Error::bad(format!("invalid name {:?}: use at most {room} characters from a-z A-Z 0-9 . _ -", excerpt(own)))
    })
}

/// The catalog entries below a prefix that an identity may see, according to a majority of the voters.
pub(crate) async fn entries(
    backend: &Backend,
    prefix: &str,
) -> std::result::Result<Vec<(Name, Labels)>, symbolon_client::Error> {
    let client = backend.client().by_majority();
    let mut all = Vec::new();
    let mut after = Some(String::new());
    while let Some(last) = after {
        let page = Box::pin(client.list_catalog(prefix, &last)).await?;
        all.extend(page.entries.into_iter().map(|entry| (entry.name, entry.labels)));
        after = page.next.map(|name| name.to_string());
    }
    Ok(all)
}
