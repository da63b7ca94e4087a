//! Keeps a rewrap within reach of the backups: its caller replaces the only ciphertext with the result.

use symbolon_client::backup::BackupReach;
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::id::KeyVersion;
use tokio::sync::OnceCell;

pub(crate) struct Moves<'a> {
    client: &'a Client,
    reach: BackupReach<'a>,
    is_checked: OnceCell<bool>,
}

impl<'a> Moves<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, reach: BackupReach::new(client), is_checked: OnceCell::new() }
    }

    /// From state version 3, refuses to move data from a key with a backup to a version without one.
    pub(crate) async fn check(&self, from: (&Name, KeyVersion), to: (&Name, KeyVersion)) -> Result<(), Error> {
        if from == to || !*self.is_checked.get_or_try_init(|| self.client.supports_deletion()).await? {
            return Ok(());
        }
        self.reach.check(from.0, to.0, to.1).await
    }
}
