//! Sharing secrets with clients. A *share* here is a client's temporary permission to read a secret, not a key share.

use super::store::{self, record, save};
use super::{SecretRecord, existing};
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Transaction};
use crate::model::secret::SecretPath;
use crate::state::access::clients;
use crate::state::handler::Execution;
use crate::state::{Stop, refuse};

pub(super) fn share(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    path: &SecretPath,
    with: &Name,
    until_ms: u64,
) -> Result<(), Stop> {
    let by = cx.client;
    let time_ms = cx.cluster.time_ms;
    let mut record = existing(tables, path)?;
    let with = clients::named(tables, with)?;
    if with.key == by.key {
        return refuse(ErrorCode::PermissionDenied, format!("client `{}` cannot share a secret with itself", by.name));
    }
    if !(1..=limits::SECRET_GRANT_MS).contains(&until_ms.saturating_sub(time_ms)) {
        return refuse(ErrorCode::InvalidArgument, "a share must end in the future, and within 366 days");
    }
    record.shares.retain(|_, until_ms| time_ms < *until_ms);
    record.shares.insert(with.key, until_ms);
    if record.shares.len() > limits::SECRET_SHARES {
        let message = format!("a secret is shared with at most {} clients at once", limits::SECRET_SHARES);
        return refuse(ErrorCode::InvalidArgument, message);
    }
    save(tables, &record)?;
    if store::shared_with(tables, &with.key)?.len() > limits::SECRET_SHARES_OF_CLIENT
        && end_shares(tables, &with.key, time_ms)? > limits::SECRET_SHARES_OF_CLIENT
    {
        let message = format!("at most {} secrets are shared with one client at once", limits::SECRET_SHARES_OF_CLIENT);
        return refuse(ErrorCode::InvalidArgument, message);
    }
    store::check_quota(tables)
}

pub(super) fn unshare(tables: &mut Transaction<'_>, path: &SecretPath, client: &Name) -> Result<(), Stop> {
    let mut record = existing(tables, path)?;
    if record.shares.remove(&clients::named(tables, client)?.key).is_none() {
        return refuse(ErrorCode::NotFound, format!("secret `{path}` is not shared with client `{client}`"));
    }
    Ok(save(tables, &record)?)
}

/// Removes a client's shares that have expired by `time_ms`, and returns how many are left.
fn end_shares(tables: &mut Transaction<'_>, client: &PublicKey, time_ms: u64) -> Result<usize, StoreFault> {
    let mut left = 0;
    for path in store::shared_with(tables, client)? {
        let Some(mut record) = record(tables, &path)? else { continue };
        if record.shares.get(client).is_some_and(|until_ms| time_ms < *until_ms) {
            left += 1;
        } else {
            record.shares.remove(client);
            save(tables, &record)?;
        }
    }
    Ok(left)
}

/// Moves a client's shares to its next identity.
pub(crate) fn move_shares(tables: &mut Transaction<'_>, from: &PublicKey, to: &PublicKey) -> Result<(), StoreFault> {
    for path in store::shared_with(tables, from)? {
        let Some(mut record) = record(tables, &path)? else { continue };
        record.move_share(from, to);
        save(tables, &record)?;
    }
    Ok(())
}

impl SecretRecord {
    pub(crate) fn move_share(&mut self, from: &PublicKey, to: &PublicKey) {
        if let Some(until_ms) = self.shares.remove(from) {
            self.shares.insert(*to, until_ms);
        }
    }
}

/// Ends every share with a client that is removed.
pub(crate) fn unshare_all(tables: &mut Transaction<'_>, client: &PublicKey) -> Result<(), StoreFault> {
    end_shares(tables, client, u64::MAX).map(drop)
}
