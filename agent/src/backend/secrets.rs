//! Lists secrets.

use symbolon_client::Error;

use super::handle::Backend;

const LISTED: usize = 100_000;

impl Backend {
    /// Visits the paths of the secrets below a prefix, until `visit` returns false or there are too many. Returns whether it saw them all.
    pub(crate) async fn scan_secrets(&self, prefix: &str, mut visit: impl FnMut(&str) -> bool) -> Result<bool, Error> {
        let mut after = None;
        let mut seen = 0;
        while seen < LISTED {
            let page = self.client().list_secrets(prefix, after.as_ref()).await?;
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
}
