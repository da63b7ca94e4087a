//! Recorded mounts (`docs/spec/logins.md`). No recorded mount lies inside another, so a path has at most one.

use std::collections::BTreeSet;

use super::access::principals::Rights;
use super::access::tenants;
use super::backup::updates::Updater;
use super::cluster::settings;
use super::handler::{Executed, Execution, Handler, Query};
use super::keys::deletion::DeletionStatus;
use super::rules::Rules;
use super::secrets::SecretRecord;
use super::{Stop, leases, pki, records, refuse};
use crate::base::error::ErrorCode;
use crate::base::id::{KeyId, Name};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{decode, encode};
use crate::command::request::{Availability, MountCommand};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::lifecycle::KeyState;
use crate::model::mount::{Engine, KV_WORDS, Mount, TRANSIT_WORDS};
use crate::model::secret::{SecretPath, SecretRules};
use crate::model::settings::Setting;
use crate::state::counters::{add, counter};

/// The number of mounts on one page: enough for all mounts that have the same first path segment.
const PAGE: usize = limits::MOUNTS_OF_TENANT + 1;

/// The answer to [`MountCommand::List`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MountPage {
    /// The mounts, by path.
    pub mounts: Vec<Mount>,
    /// Whether more mounts follow this page.
    pub has_more: bool,
    /// Whether the setting `strict-mounts` is enabled.
    pub is_strict: bool,
    /// Whether the requested prefix is the name of a tenant.
    pub is_tenant: bool,
}
crate::wire_struct!(MountPage { mounts, has_more, is_strict, is_tenant });

pub(crate) fn all(tables: &impl Tables) -> Result<Vec<Mount>, StoreFault> {
    rows(tables, schema::MOUNTS).map(|row| Ok(decode(&row?.1)?)).collect()
}

/// The keys with which PKI and SSH mounts sign.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn authorities(tables: &impl Tables) -> Result<BTreeSet<Name>, StoreFault> {
    let further = pki::all_keys(tables)?.into_values().flatten();
    Ok(all(tables)?.into_iter().filter_map(|mount| mount.authority).chain(further).collect())
}

/// The recorded mount whose path is a proper prefix of this one.
fn above(tables: &impl Tables, path: &str) -> Result<Option<Mount>, StoreFault> {
    for name in path.match_indices('/').filter_map(|(end, _)| Name::new(path.get(..end)?).ok()) {
        if let Some(mount) = read(tables, &schema::mount(&name))? {
            return Ok(Some(mount));
        }
    }
    Ok(None)
}

/// The recorded mount that a secret lies in.
pub(super) fn holding(tables: &impl Tables, path: &SecretPath) -> Result<Option<Mount>, StoreFault> {
    match path.as_str().strip_prefix('@') {
        Some(path) => above(tables, path),
        None => read(tables, &schema::mount(&Name::constant(Engine::Kv.default_path()))),
    }
}

/// The rules of the mount that a secret lies in.
pub(crate) fn rules_for(tables: &impl Tables, path: &SecretPath) -> Result<SecretRules, StoreFault> {
    Ok(holding(tables, path)?.map(|mount| mount.rules).unwrap_or_default())
}

/// Whether a mount would take paths from a default mount. `rest` follows its first segment, and ends with a slash.
fn collides_with_default(rules: &Rules, engine: Engine, first: &str, rest: &str) -> bool {
    let Some(default) = Engine::reserved(first) else { return false };
    match rest.split_once('/') {
        None => default != engine,
        Some((second, _)) => !rules.has_nested_mounts || KV_WORDS.contains(&second) || TRANSIT_WORDS.contains(&second),
    }
}

/// Whether a secret keeps its mount from being removed.
fn keeps_mount(rules: &Rules, secret: &SecretRecord) -> bool {
    if !rules.keeps_recoverable_secrets {
        return !secret.closed.contains_key(&secret.current);
    }
    secret.versions.keys().any(|number| !matches!(secret.closed.get(number), Some((Availability::Destroyed, _))))
}

/// Checks that a new mount overlaps no other, and no tenant.
fn check_place(tables: &impl Tables, Mount { path, engine, .. }: &Mount) -> Result<(), Stop> {
    let in_use = |at: &str| refuse(ErrorCode::AlreadyExists, format!("path is already in use at {at}/"));
    let inside = format!("{path}/");
    let tenant = tenants::owning(tables, &inside)?.map(|tenant| format!("{tenant}/")).unwrap_or_default();
    match inside.strip_prefix(&tenant).and_then(|own| own.split_once('/')) {
        None => return in_use(path.as_str()),
        Some((first, rest)) if collides_with_default(Rules::in_force(tables)?, *engine, first, rest) => {
            return in_use(&format!("{tenant}{first}"));
        }
        Some(_) => {}
    }
    let row = |prefix: &str| [schema::MOUNTS, prefix.as_bytes()].concat();
    let below = tables.scan(&row(&inside), b"", 1)?.pop().map(|(_, mount)| decode::<Mount>(&mount));
    if let Some(other) = above(tables, path.as_str())?.or(below.transpose().map_err(StoreFault::from)?) {
        return in_use(other.path.as_str());
    }
    let first = inside.split_inclusive('/').next().unwrap_or_default();
    if tables.scan(&row(first), b"", limits::MOUNTS_OF_TENANT)?.len() >= limits::MOUNTS_OF_TENANT {
        return refuse(ErrorCode::TooLarge, format!("at most {} mounts lie below `{first}`", limits::MOUNTS_OF_TENANT));
    }
    Ok(())
}

/// Writes a mount, within the limits.
pub(crate) fn store(tables: &mut Transaction<'_>, mount: &Mount) -> Result<(), Stop> {
    if tables.get(&schema::mount(&mount.path))?.is_none() {
        if counter(tables, &schema::mount_count())? >= limits::MOUNTS as u64 {
            return refuse(ErrorCode::TooLarge, format!("a cluster has at most {} mounts", limits::MOUNTS));
        }
        add(tables, schema::mount_count(), 1)?;
    }
    tables.put(schema::mount(&mount.path), mount);
    Ok(())
}

/// What a mount still holds, such as "secrets" or "keys", for the refusal to remove it. `None` if it holds nothing in
/// use.
fn contents(tables: &impl Tables, mount: &Mount) -> Result<Option<&'static str>, StoreFault> {
    let rules = Rules::in_force(tables)?;
    let prefix = mount.engine.prefix(mount.path.as_str());
    Ok(match mount.engine {
        Engine::Database if leases::count(tables, &mount.path)? > 0 => Some("leases"),
        Engine::Database => has_live_secret(tables, rules, &prefix)?.then_some("connections or roles"),
        Engine::Kv => has_live_secret(tables, rules, &prefix)?.then_some("secrets"),
        Engine::Transit => {
            any_row(tables, schema::KEY_NAMES, &prefix, |id| is_live_key(tables, &decode(id)?))?.then_some("keys")
        }
        Engine::Pki | Engine::Ssh => {
            any_row(tables, schema::CATALOG, &mount.roles_prefix(), |_| Ok(true))?.then_some("roles")
        }
    })
}

/// Whether a secret below `prefix` prevents the removal of its mount.
fn has_live_secret(tables: &impl Tables, rules: &Rules, prefix: &str) -> Result<bool, StoreFault> {
    any_row(tables, schema::SECRETS, prefix, |value| Ok(keeps_mount(rules, &decode(value)?)))
}

/// Whether the value of any row of `table` below `prefix` satisfies `test`.
fn any_row(
    tables: &impl Tables,
    table: &[u8],
    prefix: &str,
    test: impl Fn(&[u8]) -> Result<bool, StoreFault>,
) -> Result<bool, StoreFault> {
    let prefix = [table, prefix.as_bytes()].concat();
    for row in rows(tables, &prefix) {
        if test(&row?.1)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Checks that a mount's new signing key exists. The requester's rights were checked against the key as it is now, not
/// against one that is created later.
pub(super) fn check_authority(tables: &impl Tables, name: &Name) -> Result<(), Stop> {
    match records::key_named(tables, name)? {
        Some(key) if key.current.is_some() && !key.id.purpose().protects_data() => Ok(()),
        _ => refuse(ErrorCode::NotFound, format!("there is no signing key `{name}`")),
    }
}

fn is_live_key(tables: &impl Tables, id: &KeyId) -> Result<bool, StoreFault> {
    Ok(DeletionStatus::of(tables, id)?.deleted.is_none()
        && !records::versions(tables, id)?
            .iter()
            .all(|version| matches!(version.state, KeyState::Destroying | KeyState::Destroyed | KeyState::Failed)))
}

fn page(tables: &impl Tables, cx: &Query<'_>, prefix: &str, after: &str) -> Result<MountPage, StoreFault> {
    let own = Rights::of(tables, cx.client)?.tenant().map(|tenant| format!("{tenant}/")).unwrap_or_default();
    let row = |path: &str| [schema::MOUNTS, path.as_bytes()].concat();
    let may_know = format!("{prefix}/").starts_with(&own);
    // A tenant's client sees only the mounts below `own`, whatever prefix it asks for.
    let found = if prefix.starts_with(&own) {
        tables.scan(&row(prefix), &row(after), PAGE)?
    } else if own.starts_with(prefix) {
        tables.scan(&row(&own), &row(after), PAGE)?
    } else {
        Vec::new()
    };
    Ok(MountPage {
        has_more: found.len() == PAGE,
        mounts: found.iter().map(|(_, mount)| decode(mount)).collect::<Result<_, _>>()?,
        is_strict: settings::is_enabled(tables, Setting::StrictMounts)?,
        is_tenant: may_know && tenants::owning(tables, &format!("{prefix}/"))?.is_some(),
    })
}

impl Handler for MountCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let Some((path, engine)) = self.changes() else { return cx.refuse_as_read() };
        let present: Option<Mount> = read(tables, &schema::mount(path))?;
        match (self, present) {
            // The request was authorised for its own engine only.
            (_, Some(present)) if present.engine != engine => {
                return refuse(ErrorCode::AlreadyExists, format!("path is already in use at {path}/"));
            }
            (Self::Put { before, .. }, present) if *before != present => {
                return refuse(ErrorCode::WrongState, format!("mount `{path}` was changed meanwhile"));
            }
            (Self::Put { mount, .. }, present) => {
                present.map_or_else(|| check_place(tables, mount), |_| Ok(()))?;
                self.new_authority().map_or(Ok(()), |key| check_authority(tables, key))?;
                store(tables, mount)?;
            }
            (Self::Remove(..), Some(present)) if let Some(what) = contents(tables, &present)? => {
                return refuse(ErrorCode::WrongState, format!("mount `{path}` still holds {what}: delete them first"));
            }
            (Self::Remove(..), Some(_)) => {
                tables.remove(schema::mount(path));
                pki::set_keys(tables, path, &BTreeSet::new())?;
                add(tables, schema::mount_count(), -1)?;
            }
            (Self::Remove(..), None) => return refuse(ErrorCode::NotFound, format!("there is no mount `{path}`")),
            (Self::List { .. }, _) => return cx.refuse_as_read(),
        }
        Ok(Change::Mount)
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::List { prefix, after } => Ok(encode(&page(tables, cx, prefix, after)?)),
            Self::Put { .. } | Self::Remove(..) => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, _: &Executed<'_>) {
        let Some((path, _)) = self.changes() else { return };
        let mount = match self {
            Self::Put { mount, .. } => Some(Mount { rules: updater.restorable(mount.rules), ..mount.clone() }),
            Self::Remove(..) | Self::List { .. } => None,
        };
        updater.change_supplement(|saved| match mount {
            Some(mount) => saved.tenancy.mounts.insert(path.clone(), mount),
            None => {
                saved.additions.mount_keys.remove(path);
                saved.tenancy.mounts.remove(path)
            }
        });
        updater.report_once(format!("mount `{path}` was changed"));
    }
}
