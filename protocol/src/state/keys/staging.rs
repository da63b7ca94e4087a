//! Staged versions: under the setting `backup-require`, a new version of an included key waits for its backup.
//!
//! A staged version is suspended and is not the current one, so its shares are maintained and it serves nothing. Views
//! show it as pending, without its certificate.

use super::{activate, rotations};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion, Name};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::request::VersionSelector;
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::lifecycle::KeyState;
use crate::model::settings::Setting;
use crate::state::access::proposals::AwaitedApproval;
use crate::state::backup::backups::{self, by_key};
use crate::state::cluster::settings;
use crate::state::records::{ClusterRecord, KeyRecord, VersionRecord};
use crate::state::shares::{redistributions, upkeep};
use crate::state::{Stop, key_of};

/// Advice for an operator whose backup waits for an approval. It explains the approver group `custodians`, which is
/// easily confused with the custodians of backups.
#[must_use]
pub fn approval_advice(awaited: &AwaitedApproval) -> String {
    let approve = format!("a client of that group runs `symbolon approval approve {}`", awaited.proposal);
    if awaited.missing.keys().all(|group| group.as_str() != "custodians") {
        return approve;
    }
    format!(
        "{approve}; the group `custodians` holds approvers, not the custodians of backups, and \
         `symbolon group add custodians CLIENT` adds one"
    )
}

/// The staged version of a key, if it has one.
pub(crate) fn version(tables: &impl Tables, key: &KeyId) -> Result<Option<KeyVersion>, StoreFault> {
    read(tables, &schema::staged(key))
}

/// Stages a version that was just generated, or makes it the current one. The caller stores the version.
pub(crate) fn stage_or_activate(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyId,
    version: &mut VersionRecord,
) -> Result<(), Stop> {
    if settings::is_enabled(tables, Setting::BackupRequire)?
        && backups::inclusion(tables, key)?.is_effective(cluster.time_ms)
    {
        version.state = KeyState::Suspended;
        tables.put(schema::staged(key), &version.number);
        return Ok(());
    }
    activate(tables, cluster, key, version)
}

/// Makes a key's staged version the current one. Returns `None` if the key has no staged version.
pub(crate) fn promote(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    id: &KeyId,
) -> Result<Option<Change>, Stop> {
    let Some(number) = version(tables, id)? else { return Ok(None) };
    let mut staged = VersionRecord { state: KeyState::Active, ..upkeep::version(tables, id, number)? };
    tables.remove(schema::staged(id));
    activate(tables, cluster, id, &staged)?;
    rotations::plan(tables, cluster, &key_of(tables, Some(*id))?, &mut staged);
    tables.put(schema::version(id, number), &staged);
    Ok(Some(Change::KeyStates { key: *id, versions: vec![(number, staged.state)] }))
}

pub(crate) fn promote_all(tables: &mut Transaction<'_>, cluster: &ClusterRecord) -> Result<(), Stop> {
    by_key::<KeyVersion>(tables, schema::STAGED)?.iter().try_for_each(|(id, _)| promote(tables, cluster, id).map(drop))
}

/// Revokes a key's staged version, if it has one. It has served nothing, so it does not join the revocation list.
pub(super) fn abandon(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
) -> Result<(), StoreFault> {
    let Some(number) = version(tables, &key.id)? else { return Ok(()) };
    tables.remove(schema::staged(&key.id));
    if let Some(mut staged) = read::<VersionRecord>(tables, &schema::version(&key.id, number))? {
        staged.state = KeyState::Revoked;
        staged.reason = Some("the key was withdrawn while it was staged".to_owned());
        if !key.id.purpose().maintains(staged.state) {
            redistributions::withdraw(tables, cluster, &key.id, &mut staged)?;
        }
        tables.put(schema::version(&key.id, number), &staged);
    }
    Ok(())
}

/// Refuses to delete a staged version alone, or a key that has no other: neither could be undone.
pub(super) fn check_deletable(tables: &impl Tables, key: &KeyRecord, selector: VersionSelector) -> Result<(), Stop> {
    match version(tables, &key.id)? {
        Some(number) if selector == VersionSelector::Number(number) || key.current.is_none() => {
            let message = format!(
                "version {number} of key `{0}` is staged, so it serves nothing and cannot be withdrawn: wait until \
                 `symbolon backup run` has written it, or run `symbolon backup promote {0}` first",
                key.name
            );
            Err(Refusal::new(ErrorCode::WrongState, message).into())
        }
        _ => Ok(()),
    }
}

/// The refusal of something that a staged version prevents.
#[must_use]
pub fn refusal(key: &Name, number: KeyVersion) -> Refusal {
    let message = format!(
        "version {number} of key `{key}` is staged until `symbolon backup run` has written it; an administrator can \
         override that with `symbolon backup promote {key}`"
    );
    Refusal::new(ErrorCode::WrongState, message)
}

/// The refusal for a key without a current version.
pub(crate) fn no_active_version(tables: &impl Tables, key: &KeyRecord) -> Result<Refusal, StoreFault> {
    let plain = || Refusal::new(ErrorCode::WrongState, format!("key `{}` has no active version", key.name));
    Ok(version(tables, &key.id)?.map_or_else(plain, |number| refusal(&key.name, number)))
}

/// Refuses if the current version is out of use at `time_ms` while its successor is staged, naming the staging as the
/// cause.
pub(crate) fn check_successor(
    tables: &impl Tables,
    key: &KeyRecord,
    current: &VersionRecord,
    time_ms: u64,
) -> Result<(), Stop> {
    let is_over = matches!(current.state_at(time_ms), KeyState::Expired | KeyState::Rotated);
    match is_over.then(|| version(tables, &key.id)).transpose()?.flatten() {
        Some(number) => Err(refusal(&key.name, number).into()),
        None => Ok(()),
    }
}
