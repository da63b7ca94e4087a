//! Moves the shares of all maintained versions of a key. Each version takes a request, and approvals, of its own.

use futures::future::join_all;
use symbolon_protocol::id::KeyVersion;

use crate::base::error::Error;
use crate::keys::shares::reshare::ShareMove;
use crate::transport::client::Client;
use crate::trust::VerifiedKey;

/// Versions whose shares are moved at once.
const AT_ONCE: usize = 8;

impl Client {
    /// Calls `begin` for the version that is named, or else for each that is maintained. All but the newest are awaited.
    pub(crate) async fn each_version<F: Future<Output = Result<ShareMove, Error>>>(
        &self,
        key: &VerifiedKey,
        version: Option<KeyVersion>,
        begin: impl Fn(Option<KeyVersion>) -> F,
    ) -> Result<ShareMove, Error> {
        let mut older = if version.is_none() { self.maintained_versions(key).await? } else { Vec::new() };
        let Some(newest) = older.pop().filter(|_| key.purpose().protects_data() || !older.is_empty()) else {
            return begin(version).await;
        };
        let mut failed = Vec::new();
        let mut first = None;
        for batch in older.chunks(AT_ONCE) {
            let moves = Vec::from_iter(batch.iter().map(|number| self.finish_move(begin(Some(*number)))));
            for (number, result) in batch.iter().zip(join_all(moves).await) {
                if let Err(error) = result {
                    failed.push(number.to_string());
                    first.get_or_insert(error);
                }
            }
        }
        let last = begin(Some(newest)).await;
        let Some(error) = first else { return last };
        if error.proposal().is_some() {
            return Err(error.with_hint("each version waits for its own approval: `symbolon approval list` shows them"));
        }
        if last.is_err() {
            failed.push(newest.to_string());
        }
        let hint = format!("{}; then repeat with --version for each of {}", error.hint(), failed.join(", "));
        Err(error.with_hint(hint))
    }

    async fn finish_move(&self, begin: impl Future<Output = Result<ShareMove, Error>>) -> Result<(), Error> {
        self.await_any_shares(&begin.await?, |_| ()).await.map(drop)
    }
}
