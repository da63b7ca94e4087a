//! The catalog (`docs/spec/catalog.md`): labels and aliases by name, which the cluster stores for clients.

use std::collections::BTreeMap;

use super::counters::{counter, set_counted};
use super::records::{self, KeyRecord};
use super::rules::Rules;
use super::{Stop, Viewer, refuse};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{decode, encode};
use crate::command::request::{CatalogCommand, EntryChange, check_labels};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::lifecycle::KeyState;
use crate::state::access::policy::KeyFacts;
use crate::state::access::tenants;
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};

/// The number of entries on one page.
const PAGE: usize = 32;
/// The prefix of the names of AWS aliases, which follows the tenant's name if there is one.
const AWS_ALIASES: &str = "aws/alias/";

/// The labels and alias target that the catalog holds under one name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The entry's name.
    pub name: Name,
    /// The key that the entry is an alias of.
    pub target: Option<Name>,
    /// The entry's labels.
    pub labels: BTreeMap<String, String>,
    /// When the entry was created, state time.
    pub created_ms: u64,
    /// When the entry was last changed, state time.
    pub updated_ms: u64,
}
crate::wire_struct!(Entry { name, target, labels, created_ms, updated_ms });

impl Entry {
    /// The entry after a change. The change's `if_exists` condition is not checked.
    pub(crate) fn changed(before: Option<Self>, name: &Name, change: &EntryChange, time_ms: u64) -> Self {
        let (mut labels, target, created_ms) = match before {
            Some(entry) => (entry.labels, entry.target, entry.created_ms),
            None => (BTreeMap::new(), None, time_ms),
        };
        for (label, value) in &change.labels {
            labels.remove(label);
            labels.extend(value.clone().map(|value| (label.clone(), value)));
        }
        Self { name: name.clone(), target: change.target.clone().or(target), labels, created_ms, updated_ms: time_ms }
    }

    /// Whether this entry is an alias of another key and is older than `key`, so that it never stood for `key`.
    fn is_independent_of(&self, key: &KeyRecord) -> bool {
        self.created_ms < key.created_ms && self.target.as_ref().is_some_and(|target| *target != key.name)
    }

    /// Whether the viewer may see the key with the entry's name, or its target.
    fn is_visible(&self, tables: &impl Tables, viewer: &Viewer<'_>) -> Result<bool, StoreFault> {
        for name in self.target.iter().chain([&self.name]) {
            if viewer.sees(KeyFacts::named(tables, name)?)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Entries that a client may see, by name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The entries.
    pub entries: Vec<Entry>,
    /// The name to continue after.
    pub next: Option<Name>,
}
crate::wire_struct!(Page { entries, next });

fn entry(tables: &impl Tables, name: &Name) -> Result<Option<Entry>, StoreFault> {
    read(tables, &schema::catalog(name))
}

pub(crate) fn all(tables: &impl Tables) -> Result<BTreeMap<Name, Entry>, StoreFault> {
    let named = |entry: Entry| (entry.name.clone(), entry);
    rows(tables, schema::CATALOG).map(|row| Ok(named(decode(&row?.1)?))).try_collect_map()
}

/// The encoded answer to a read, or `None` for a change. An entry that the client may not see counts as absent.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn answer(
    tables: &impl Tables,
    viewer: &Viewer<'_>,
    command: &CatalogCommand,
) -> Result<Option<Vec<u8>>, StoreFault> {
    Ok(match command {
        CatalogCommand::Show(name) => {
            let found = entry(tables, name)?;
            let is_visible = found.as_ref().map_or(Ok(false), |entry| entry.is_visible(tables, viewer))?;
            Some(encode(&found.filter(|_| is_visible)))
        }
        CatalogCommand::List { prefix, after } => Some(encode(&page(tables, viewer, prefix, after)?)),
        CatalogCommand::Change(..) | CatalogCommand::Remove(_) => None,
    })
}

/// A page of visible entries. Scans until the page is full, because a cursor at a hidden name would reveal that name.
fn page(tables: &impl Tables, viewer: &Viewer<'_>, prefix: &str, after: &str) -> Result<Page, StoreFault> {
    let row = |name: &str| [schema::CATALOG, name.as_bytes()].concat();
    let mut cursor = row(after);
    let mut entries = Vec::new();
    loop {
        let rows = tables.scan(&row(prefix), &cursor, PAGE)?;
        if rows.is_empty() {
            return Ok(Page { entries, next: None });
        }
        for (key, entry) in rows {
            let entry: Entry = decode(&entry)?;
            cursor = key;
            if entry.is_visible(tables, viewer)? {
                entries.push(entry);
            }
            if entries.len() == PAGE {
                return Ok(Page { next: entries.last().map(|last| last.name.clone()), entries });
            }
        }
    }
}

/// The key that an AWS alias stands for while the catalog has no such alias, if that key exists.
fn implied_key(tables: &impl Tables, alias: &Name) -> Result<Option<KeyRecord>, StoreFault> {
    let Some((root, own)) = alias.as_str().split_once(AWS_ALIASES) else { return Ok(None) };
    let is_root = root.is_empty() || tenants::owning(tables, root)?.is_some_and(|tenant| root == format!("{tenant}/"));
    let Ok(name) = Name::new(&format!("{root}{own}")) else { return Ok(None) };
    if !is_root || !Rules::in_force(tables)?.has_implied_aliases {
        return Ok(None);
    }
    let Some(key) = records::key_named(tables, &name)? else { return Ok(None) };
    let is_live = records::versions(tables, &key.id)?.iter().any(|version| version.state != KeyState::Destroyed);
    Ok(is_live.then_some(key))
}

/// The key whose implied alias a command overrides, and the policy action that the command needs on that key.
pub(super) fn shadowed_key(
    tables: &impl Tables,
    command: &CatalogCommand,
) -> Result<Option<(KeyRecord, &'static str)>, StoreFault> {
    let CatalogCommand::Change(alias, EntryChange { target: Some(target), if_exists, .. }) = command else {
        return Ok(None);
    };
    let before = entry(tables, alias)?;
    if if_exists.is_some_and(|must_exist| must_exist != before.is_some()) {
        return Ok(None);
    }
    let key =
        implied_key(tables, alias)?.filter(|key| !before.as_ref().is_some_and(|entry| entry.is_independent_of(key)));
    Ok(key.map(|key| {
        let verb = if *target == key.name { "show key" } else { "set key policy" };
        (key, verb)
    }))
}

impl Handler for CatalogCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let (name, change) = match self {
            Self::Change(name, change) => (name, Some(change)),
            Self::Remove(name) => (name, None),
            Self::Show(_) | Self::List { .. } => return cx.refuse_as_read(),
        };
        let before = entry(tables, name)?;
        let must_exist = change.map_or(Some(true), |change| change.if_exists);
        match (must_exist, &before) {
            (Some(true), None) => return refuse(ErrorCode::NotFound, format!("the catalog has no entry `{name}`")),
            (Some(false), Some(_)) => {
                return refuse(ErrorCode::AlreadyExists, format!("the catalog has an entry `{name}`"));
            }
            _ => {}
        }
        match change {
            Some(change) => store(tables, &Entry::changed(before, name, change, cx.cluster.time_ms))?,
            None => set_counted(tables, schema::catalog_size(), schema::catalog(name), None::<&Entry>)?,
        }
        Ok(Change::CatalogEntry { name: name.clone() })
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        let viewer = cx.viewer(tables)?;
        // Reporting a hidden alias as absent would make the client fall back to the implied key, which is another one.
        if let Self::Show(name) = self
            && let Some(key) = implied_key(tables, name)?
            && viewer.sees(KeyFacts::of(tables, key)?)?
            && let Some(alias) = entry(tables, name)?.filter(|entry| entry.target.is_some())
            && !alias.is_visible(tables, &viewer)?
        {
            let message = format!("client `{}` may not use the key that `{name}` stands for", cx.client.name);
            return refuse(ErrorCode::PermissionDenied, message);
        }
        answer(tables, &viewer, self)?.map_or_else(|| cx.not_from_tables(), Ok)
    }

    fn on_restore(&self, updater: &mut Updater<'_>, cx: &Executed<'_>) {
        let (name, change) = match self {
            Self::Change(name, change) => (name, Some(change)),
            Self::Remove(name) => (name, None),
            Self::Show(_) | Self::List { .. } => return,
        };
        let catalog = &mut updater.snapshot.catalog;
        let before = catalog.remove(name);
        catalog.extend(change.map(|change| (name.clone(), Entry::changed(before, name, change, cx.time_ms))));
        updater.report_once(format!("catalog entry `{name}` was changed"));
    }
}

/// Writes an entry, within the limits.
pub(super) fn store(tables: &mut Transaction<'_>, entry: &Entry) -> Result<(), Stop> {
    check_labels(entry.labels.iter().map(|(name, value)| name.len() + value.len()))?;
    set_counted(tables, schema::catalog_size(), schema::catalog(&entry.name), Some(entry))?;
    if counter(tables, &schema::catalog_size())? <= limits::CATALOG_BYTES {
        return Ok(());
    }
    let message = format!("the catalog takes at most {} MiB: remove entries or labels", limits::CATALOG_BYTES >> 20);
    Err(Refusal::new(ErrorCode::TooLarge, message).into())
}
