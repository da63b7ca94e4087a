//! The part of a cluster's state that a configuration file describes, as `symbolon config` reads it
//! (`docs/spec/config.md`).

use std::collections::{BTreeMap, BTreeSet};

use super::access::changes::access_state;
use super::access::policy::KeyFacts;
use super::backup::custody::{self, CustodyRecord};
use super::backup::{backups, inclusions, journal, restore};
use super::cluster::settings;
use super::handler::Query;
use super::keys::deletion::DeletionStatus;
use super::keys::{classes, earlier, post_quantum};
use super::records::{self, KeyRecord, VersionRecord};
use super::{Stop, key_of, mounts, refuse};
use crate::base::error::ErrorCode;
use crate::base::id::{KeyId, Name, Threshold};
use crate::base::table::{StoreFault, Tables, paged, read};
use crate::base::wire::decode;
use crate::command::request::config::AccessState;
use crate::command::request::{ClassRules, KeyPolicy};
use crate::format::schema::replicated as schema;
use crate::model::class::KeyClass;
use crate::model::deletion::DeletionRules;
use crate::model::earlier::EarlierSigning;
use crate::model::lifecycle::KeyState;
use crate::model::mount::Mount;
use crate::model::settings::Setting;
use crate::sharing::escrow::custodian::Custodian;

/// The number of keys on one page.
const PAGE: usize = 1_000;

/// A cluster's rules, apart from those of its keys. Nothing in it changes with use, so that the answers of different
/// nodes agree.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Configuration {
    /// Who may do what.
    pub access: AccessState,
    /// The enabled settings. A node leaves out those that release 0.4.0 cannot decode.
    pub settings: BTreeSet<Setting>,
    /// The custodians in force, and any pending change.
    pub custody: Option<CustodyRecord>,
    /// The public keys of the current and the pending custodians.
    pub custodians: Vec<Custodian>,
    /// The classes for which the cluster has rules.
    pub classes: BTreeMap<KeyClass, ClassRules>,
    /// The recorded mounts.
    pub mounts: Vec<Mount>,
    /// Whether a backup service has ever reported that it wrote the state.
    pub has_backup_service: bool,
    /// Whether a restore into this cluster has begun, and is not finished.
    pub is_restoring: bool,
}
crate::wire_struct!(Configuration {
    access,
    settings,
    custody,
    custodians,
    classes,
    mounts,
    has_backup_service,
    is_restoring,
});

/// A key's kind and rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyConfiguration {
    /// The key's id, which also gives its purpose and suite.
    pub id: KeyId,
    /// The key's name.
    pub name: Name,
    /// The key's tags.
    pub tags: BTreeMap<String, String>,
    /// The threshold of the key's current version.
    pub threshold: Threshold,
    /// The number of the current version's holders, including those that await a share.
    pub holders: u32,
    /// The key's policy.
    pub policy: KeyPolicy,
    /// The key's deletion rules.
    pub deletion: DeletionRules,
    /// The key's rule for earlier versions.
    pub earlier: Option<EarlierSigning>,
    /// Whether the key is included in backups, now or after a delay, or excluded. `None` if nobody has chosen.
    pub backup: Option<bool>,
    /// Whether the key's new versions are post-quantum.
    pub is_post_quantum: bool,
    /// Whether the key is destroyed, or pending deletion.
    pub is_deleted: bool,
    /// Whether an agent made the key to succeed or accompany another key.
    pub has_parent: bool,
}
crate::wire_struct!(KeyConfiguration {
    id,
    name,
    tags,
    threshold,
    holders,
    policy,
    deletion,
    earlier,
    backup,
    is_post_quantum,
    is_deleted,
    has_parent,
});

pub(super) fn of(tables: &impl Tables) -> Result<Configuration, StoreFault> {
    let custody = custody::at(tables, records::cluster(tables)?.time_ms)?;
    let mut custodians = Vec::new();
    if let Some(CustodyRecord { current, next, .. }) = &custody {
        for set in next.iter().map(|(_, next)| next).chain([current]) {
            custodians.extend(custody::custodians(tables, set)?);
        }
    }
    Ok(Configuration {
        access: access_state(tables)?,
        settings: settings::enabled(tables)?.into_iter().filter(|setting| setting.state_version() <= 4).collect(),
        custody,
        custodians,
        classes: classes::all(tables)?,
        mounts: mounts::all(tables)?,
        has_backup_service: journal::head(tables)?.is_some_and(|head| head.written > 0),
        is_restoring: restore::is_open(tables)?,
    })
}

/// A page of key configurations, starting after the name `after`. Refuses a client that may not see one of the keys,
/// because its plan would treat that key as missing.
pub(super) fn key_page(
    tables: &impl Tables,
    cx: &Query<'_>,
    after: Option<&Name>,
) -> Result<Vec<KeyConfiguration>, Stop> {
    let viewer = cx.viewer(tables)?;
    let sees_all = viewer.sees_all()?;
    let start = after.map(schema::key_name).unwrap_or_default();
    let mut page = Vec::new();
    for row in paged(|last| tables.scan(schema::KEY_NAMES, last.max(start.as_slice()), PAGE)) {
        let key = key_of(tables, Some(decode(&row?.1).map_err(StoreFault::from)?))?;
        if !sees_all && !viewer.sees(KeyFacts::of(tables, key.clone())?)? {
            let message = format!("client `{}` may not see every key, and so not the configuration", cx.client.name);
            return refuse(ErrorCode::PermissionDenied, message);
        }
        page.extend(describe(tables, key)?);
        if page.len() == PAGE {
            break;
        }
    }
    Ok(page)
}

/// A key's configuration. `None` if the key's generation has failed, so that its name is free.
fn describe(tables: &impl Tables, key: KeyRecord) -> Result<Option<KeyConfiguration>, StoreFault> {
    let KeyRecord { id, name, tags, policy, parent, current, latest, .. } = key;
    let version: Option<VersionRecord> = read(tables, &schema::version(&id, current.unwrap_or(latest)))?;
    let Some(version) = version.filter(|version| version.state != KeyState::Failed) else { return Ok(None) };
    let deletion = DeletionStatus::of(tables, &id)?;
    let is_included = backups::inclusion(tables, &id)?.from_ms.is_some();
    Ok(Some(KeyConfiguration {
        id,
        name,
        tags,
        threshold: version.threshold,
        holders: u32::try_from(version.intended_holders()).unwrap_or(u32::MAX),
        policy,
        deletion: deletion.rules,
        earlier: earlier::of(tables, &id)?.rule,
        backup: (is_included || inclusions::is_excluded(tables, &id)?).then_some(is_included),
        is_post_quantum: post_quantum::is_required(tables, &id)?,
        is_deleted: deletion.deleted.is_some() || matches!(version.state, KeyState::Destroying | KeyState::Destroyed),
        has_parent: parent.is_some(),
    }))
}
