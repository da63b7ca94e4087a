//! Lists secrets. A folder costs what its own entries cost, whatever its subfolders hold.

use symbolon_client::{Client, Error};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits::SECRETS_BYTES;

use super::handle::Backend;

/// More than the quota has room for, since a secret's record alone exceeds 64 bytes. It ends an endless list from a
/// Byzantine node.
const MOST_ENTRIES: u64 = SECRETS_BYTES / 64;

impl Backend {
    /// The whole paths of a folder's secrets and subfolders, according to a majority. Those of subfolders end with a slash.
    pub(crate) async fn secret_folder(&self, folder: &str) -> Result<Vec<String>, Error> {
        entries(&self.client().with_confirmed_lists(), folder).await
    }

    /// [`Backend::secret_folder`] for a list that is only shown, and may come from a single node.
    pub(crate) async fn browse_secret_folder(&self, folder: &str) -> Result<Vec<String>, Error> {
        entries(self.client(), folder).await
    }

    /// Whether a folder has an entry that `counts`, according to a majority.
    pub(crate) async fn has_secret_entry(&self, folder: &str, counts: impl Fn(&str) -> bool) -> Result<bool, Error> {
        let client = self.client().with_confirmed_lists();
        Ok(!visit(&client, folder, |entry| !counts(&entry)).await?)
    }

    /// Whether a folder holds a secret, at any depth, outside the `excluded` folders.
    pub(crate) async fn has_secret_outside(&self, folder: &str, excluded: &[String]) -> Result<bool, Error> {
        let is_excluded = |entry: &str| excluded.iter().any(|other| entry.starts_with(other));
        let leads_to_excluded =
            |entry: &str| entry.ends_with('/') && excluded.iter().any(|other| other.starts_with(entry));
        let client = self.client().with_confirmed_lists();
        let mut folders = vec![folder.to_owned()];
        while let Some(folder) = folders.pop() {
            let goes_on = |entry: String| {
                let is_found = !is_excluded(&entry) && !leads_to_excluded(&entry);
                folders.extend(Some(entry).filter(|entry| !is_excluded(entry)));
                !is_found
            };
            if !visit(&client, &folder, goes_on).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

async fn entries(client: &Client, folder: &str) -> Result<Vec<String>, Error> {
    let mut entries = Vec::new();
    let note = |entry| {
        entries.push(entry);
        true
    };
    visit(client, folder, note).await?;
    Ok(entries)
}

/// Visits the entries of a folder until `goes_on` returns false. Returns whether it reached the end.
async fn visit(client: &Client, folder: &str, mut goes_on: impl FnMut(String) -> bool) -> Result<bool, Error> {
    let mut after = Some(String::new());
    let mut seen = 0;
    while let Some(last) = after {
        let page = Box::pin(client.list_secret_folder(folder, &last)).await?;
        seen += page.entries.len() as u64;
        if seen > MOST_ENTRIES {
            return Err(Error::new(ErrorCode::VerificationFailed, "a node lists more secrets than a cluster can hold"));
        }
        after = page.entries.last().filter(|_| page.has_more).cloned();
        if !page.entries.into_iter().filter(|entry| entry.starts_with(folder)).all(&mut goes_on) {
            return Ok(false);
        }
    }
    Ok(true)
}
