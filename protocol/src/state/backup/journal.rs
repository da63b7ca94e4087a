//! The journal of changes that a backup must hold, so that an incremental part costs only as much as has changed.
//!
//! It is derived from the rows that each entry writes, so no command can forget it. It begins with the first session of
//! a backup service.

use std::collections::BTreeSet;

use super::backups::Inclusion;
use super::snapshot::SavedVersion;
use super::tables::{OnRestore, Unit};
use crate::base::id::{KeyId, LeaseId, Name};
use crate::base::table::{StoreFault, Tables, Transaction, paged, read};
use crate::base::wire::{decode, encode};
use crate::format::schema::replicated::{self as schema, Table};
use crate::format::v1::key::Purpose;
use crate::model::delegation::RecordId;
use crate::model::purpose::KeyPurpose;
use crate::model::secret::SecretPath;
use crate::state::access::delegation::records::Stored;
use crate::state::leases;
use crate::state::records::{self, KeyRecord};
use crate::state::rules::Rules;

/// Changes are kept for this many entries. A service that is further behind writes a full snapshot.
const ENTRIES_KEPT: u64 = 100_000;
/// How many more expired changes one entry may remove from the journal than it adds.
const FORGET_PER_ENTRY: usize = 4;
/// The most changes that a backlog counts.
const COUNTED: usize = 1_000;

/// A unit of state that an incremental part holds whole or not at all.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Item {
    /// Clients, policies, custodians, revocations, settings, tenants, login roles and mounts.
    Rules,
    Key(KeyId),
    Secret(SecretPath),
    CatalogEntry(Name),
    SecretMetadata(SecretPath),
    Lease(Name, LeaseId),
    /// A delegation record, by owner and id.
    Delegation(Name, RecordId),
}
crate::wire_enum!(Item {
    1 => Rules,
    2 => Key(id),
    3 => Secret(path),
    4 => CatalogEntry(name),
    5 => SecretMetadata(path),
    6 => Lease(mount, id),
    7 => Delegation(owner, id),
});

/// A row of the journal.
struct Changed {
    index: u64,
    item: Item,
    /// The state time of the item's first change that is not written.
    since_ms: u64,
}
crate::wire_struct!(Changed { index, item, since_ms });

/// The extent of the journal.
#[derive(Clone, Copy)]
pub(crate) struct Head {
    /// The log index after which the journal has every change.
    pub(crate) complete_after: u64,
    /// The entry up to which a backup holds the state.
    pub(crate) written: u64,
    /// The state time of the state that a backup holds.
    written_ms: Option<u64>,
}
crate::wire_struct!(Head { complete_after, written, written_ms });

/// The changes to keys, secrets and rules that no backup holds yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// The number of changes; counting stops at 1,000.
    pub changes: u64,
    /// The state time of the oldest change.
    pub oldest_ms: Option<u64>,
    /// When the state was last written, in state time.
    pub written_ms: Option<u64>,
    /// The log index up to which the state is written.
    pub written_index: u64,
}
crate::wire_struct!(Backlog { changes, oldest_ms, written_ms, written_index });

impl Backlog {
    /// The backlog; `None` if no backup service has ever run.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn of(tables: &impl Tables) -> Result<Option<Self>, StoreFault> {
        let Some(Head { written, written_ms, .. }) = head(tables)? else { return Ok(None) };
        let times = after(tables, written).take(COUNTED).map(|changed| Ok(changed?.since_ms));
        let times: Vec<u64> = times.collect::<Result<_, StoreFault>>()?;
        Ok(Some(Self {
            changes: times.len() as u64,
            oldest_ms: times.into_iter().min(),
            written_ms,
            written_index: written,
        }))
    }
}

pub(crate) fn head(tables: &impl Tables) -> Result<Option<Head>, StoreFault> {
    read(tables, &schema::journal_head())
}

/// Starts the journal, unless it has been started before.
pub(super) fn start(tables: &mut Transaction<'_>, index: u64) -> Result<(), StoreFault> {
    if head(tables)?.is_none() {
        tables.put(schema::journal_head(), &Head { complete_after: index, written: 0, written_ms: None });
    }
    Ok(())
}

/// Makes backup services write a full snapshot, after a change that no [`Item`] represents.
pub(crate) fn require_full_snapshot(tables: &mut Transaction<'_>, index: u64) -> Result<(), StoreFault> {
    if let Some(head) = head(tables)? {
        tables.put(schema::journal_head(), &Head { complete_after: index, ..head });
    }
    Ok(())
}

/// Records that a backup holds the state up to an entry.
pub(super) fn note_written(tables: &mut Transaction<'_>, index: u64, time_ms: u64) -> Result<(), StoreFault> {
    if let Some(head) = head(tables)?.filter(|head| head.written < index) {
        tables.put(schema::journal_head(), &Head { written: index, written_ms: Some(time_ms), ..head });
    }
    Ok(())
}

/// The items whose last change is after an entry, oldest first.
pub(super) fn items_after(tables: &impl Tables, index: u64) -> impl Iterator<Item = Result<Item, StoreFault>> {
    after(tables, index).map(|changed| Ok(changed?.item))
}

fn after(tables: &impl Tables, index: u64) -> impl Iterator<Item = Result<Changed, StoreFault>> {
    let start = schema::journal(index.saturating_add(1), &[]);
    let page = move |last: &[u8]| tables.scan(schema::JOURNAL, last.max(start.as_slice()), 256);
    paged(page).map(|row| Ok(decode(&row?.1)?))
}

/// Journals what the current entry has changed.
pub(crate) fn record(tables: &mut Transaction<'_>, index: u64) -> Result<(), StoreFault> {
    let Some(head) = head(tables)? else { return Ok(()) };
    let items = changed_items(tables)?;
    // A node that leaves may expose the PRF key of any version.
    let has_departure = !tables.written(schema::DEPARTED).is_empty() && Rules::in_force(tables)?.has_restore_steps;
    if items.is_empty() && !has_departure {
        return Ok(());
    }
    let mut complete_after = if has_departure || includes_older_secrets(tables)? { index } else { head.complete_after };
    for (row, value) in tables.scan(schema::JOURNAL, b"", items.len() + FORGET_PER_ENTRY)? {
        let old: Changed = decode(&value)?;
        if old.index.saturating_add(ENTRIES_KEPT) < index {
            tables.remove(row);
            tables.remove(schema::journal_place(&encode(&old.item)));
            complete_after = complete_after.max(old.index);
        }
    }
    if complete_after != head.complete_after {
        tables.put(schema::journal_head(), &Head { complete_after, ..head });
    }
    let time_ms = records::cluster(tables)?.time_ms;
    for item in items {
        let name = encode(&item);
        let mut since_ms = time_ms;
        if let Some(before) = read::<u64>(tables, &schema::journal_place(&name))? {
            let row = schema::journal(before, &name);
            if let Some(unwritten) = read::<Changed>(tables, &row)?.filter(|_| before > head.written) {
                since_ms = unwritten.since_ms;
            }
            tables.remove(row);
        }
        tables.put(schema::journal_place(&name), &index);
        tables.put(schema::journal(index, &name), &Changed { index, item, since_ms });
    }
    Ok(())
}

fn changed_items(tables: &Transaction<'_>) -> Result<BTreeSet<Item>, StoreFault> {
    let mut items = BTreeSet::new();
    for table in Table::ALL {
        let unit = match table.on_restore() {
            OnRestore::Saved(unit) => unit,
            // A change of custodians takes effect without an entry, but it closes every session.
            _ if *table == Table::BACKUP_SESSIONS => Unit::Rules,
            OnRestore::SavedWith(_) | OnRestore::Rebuilt | OnRestore::Dropped(_) => continue,
        };
        let table = table.prefix();
        for row in tables.written(table) {
            if unit == Unit::Lease && !Rules::in_force(tables)?.has_restore_steps {
                break;
            }
            let before = saved_part(table, tables.before_entry(&row)?)?;
            let after = saved_part(table, tables.get(&row)?)?;
            if before != after {
                let damaged = || StoreFault(format!("row {} is damaged", schema::row_name(&row)));
                items.insert(item_of(unit, &row, &after.or(before).unwrap_or_default()).ok_or_else(damaged)?);
            }
        }
    }
    // The rules have the public keys of the log key.
    for item in items.clone() {
        if let Item::Key(id) = item
            && read::<KeyRecord>(tables, &schema::key_record(&id))?
                .is_some_and(|key| key.purpose == Purpose::Checkpoint)
        {
            items.insert(Item::Rules);
        }
    }
    Ok(items)
}

/// What a backup holds of a row. A refresh, for example, changes none of it.
fn saved_part(table: &[u8], value: Option<Vec<u8>>) -> Result<Option<Vec<u8>>, StoreFault> {
    Ok(match (table, value) {
        (schema::VERSIONS, Some(value)) => SavedVersion::of(decode(&value)?).as_ref().map(encode),
        (schema::INCLUSIONS, Some(value)) => decode::<Inclusion>(&value)?.from_ms.as_ref().map(encode),
        (schema::DELEGATIONS, Some(value)) => decode::<Stored>(&value)?.record.is_saved().then_some(value),
        (_, value) => value,
    })
}

fn item_of(unit: Unit, row: &[u8], value: &[u8]) -> Option<Item> {
    let (_prefix, rest) = row.split_first()?;
    let text = |skipped: usize| std::str::from_utf8(rest.get(skipped..)?).ok();
    Some(match unit {
        Unit::Rules => Item::Rules,
        Unit::Key => Item::Key(KeyId::from_bytes(*rest.first_chunk()?)),
        Unit::Secret => Item::Secret(SecretPath::new(text(0)?).ok()?),
        Unit::SecretValue => Item::Secret(SecretPath::new(text(size_of::<u32>())?).ok()?),
        Unit::SecretMetadata => Item::SecretMetadata(SecretPath::new(text(0)?).ok()?),
        Unit::CatalogEntry => Item::CatalogEntry(Name::new(text(0)?).ok()?),
        Unit::Lease => {
            let (mount, id) = leases::place_of(row)?;
            Item::Lease(mount, id)
        }
        Unit::Delegation => {
            let Stored { owner, record, .. } = decode(value).ok()?;
            Item::Delegation(owner, record.id())
        }
    })
}

/// Whether the current entry includes an existing encryption key in backups. Earlier parts have withheld that key's
/// secrets, so a full snapshot is needed.
fn includes_older_secrets(tables: &Transaction<'_>) -> Result<bool, StoreFault> {
    for row in tables.written(schema::INCLUSIONS) {
        let Some(Item::Key(id)) = item_of(Unit::Key, &row, &[]) else { continue };
        if id.purpose() == KeyPurpose::Encrypt
            && saved_part(schema::INCLUSIONS, tables.before_entry(&row)?)?.is_none()
            && saved_part(schema::INCLUSIONS, tables.get(&row)?)?.is_some()
            && tables.before_entry(&schema::key_record(&id))?.is_some()
        {
            return Ok(true);
        }
    }
    Ok(false)
}
