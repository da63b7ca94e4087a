//! Keeps `rewrap` from moving data to a key version that no backup holds.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use symbolon_client::rewrap::Move;
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::state::backups::Inclusion;
use tokio::sync::Mutex;

/// The backup status of keys. Each is looked up once.
pub(super) struct BackupReach<'a> {
    client: &'a Client,
    known: Mutex<HashMap<Name, Inclusion>>,
}

impl<'a> BackupReach<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, known: Mutex::default() }
    }

    /// Refuses a move from a key that was ever backed up or restored, unless a good backup holds the new version.
    pub(super) async fn check(&self, moves: &[Move]) -> Result<(), Error> {
        for Move { from, to, .. } in moves {
            if let Some(to) = to
                && self.status(&from.key).await?.exported
                && self.status(&to.key).await?.saved.is_none_or(|saved| !saved.versions.contains(&to.version))
            {
                let message = format!(
                    "version {} of key `{}` has no good backup, so a restore could no longer open the file",
                    to.version, to.key
                );
                let hint = "create and confirm a backup first, or accept that with --without-backup";
                return Err(Error::new(ErrorCode::WrongState, message).with_hint(hint));
            }
        }
        Ok(())
    }

    async fn status(&self, key: &Name) -> Result<Inclusion, Error> {
        let mut known = self.known.lock().await;
        let new = match known.entry(key.clone()) {
            Entry::Occupied(known) => return Ok(known.get().clone()),
            Entry::Vacant(new) => new,
        };
        let hint = "permit `show backups` and `show key`, or skip the check of backups with --without-backup";
        let mut overview = self.client.backups_of(key).await.map_err(|error| match error.code() {
            ErrorCode::PermissionDenied => error.with_hint(hint),
            _ => error,
        })?;
        let hidden = || Error::new(ErrorCode::PermissionDenied, format!("the backups of key `{key}` are not shown"));
        Ok(new.insert(overview.keys.pop().ok_or_else(|| hidden().with_hint(hint))?.inclusion).clone())
    }
}
