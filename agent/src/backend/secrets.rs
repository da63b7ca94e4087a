//! Lists secrets.

use symbolon_client::{Client, Error};

use super::handle::Backend;

const LISTED: usize = 100_000;

impl Backend {
    /// Visits the paths of the secrets below a prefix, until `visit` returns false or there are too many. Returns whether it saw them all.
    /// A majority confirms them.
    pub(crate) async fn scan_secrets(&self, prefix: &str, visit: impl FnMut(&str) -> bool) -> Result<bool, Error> {
        scan(&self.client().with_confirmed_lists(), prefix, visit).await
    }

    /// [`Backend::scan_secrets`] for a list that is only shown, and may be one node's word.
    pub(crate) async fn browse_secrets(&self, prefix: &str, visit: impl FnMut(&str) -> bool) -> Result<bool, Error> {
        scan(self.client(), prefix, visit).await
    }
}

async fn scan(client: &Client, prefix: &str, mut visit: impl FnMut(&str) -> bool) -> Result<bool, Error> {
    let mut after = None;
    let mut seen = 0;
    while seen < LISTED {
        let page = client.list_secrets(prefix, after.as_ref()).await?;
        if !page.secrets.iter().all(|secret| visit(secret.record.path.as_str())) {
            return Ok(false);
        }
        after = page.next;
        seen += page.secrets.len().max(1);
        if after.is_none() {
            return Ok(true);
        }
    }
    Ok(false)
}
