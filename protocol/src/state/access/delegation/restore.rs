//! Owners in backups and restores.
//!
//! The released formats hold neither the role `delegator` nor the records. Both come back together, when an
//! administrator confirms the owner.

use std::collections::{BTreeMap, BTreeSet};

use super::{appoint, records};
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::command::request::{DataGrant, RestoreStep};
use crate::format::schema::replicated as schema;
use crate::model::delegation::{Author, Authored, Authors, Record, RecordId};
use crate::state::access::clients;
use crate::state::access::principals::Rights;
use crate::state::backup::restore::steps;
use crate::state::backup::updates::Updater;
use crate::state::handler::Execution;
use crate::state::{Stop, split_stop};

/// The saved records of each owner.
pub(crate) type Owners = BTreeMap<Name, BTreeMap<RecordId, Record>>;

/// The names of the owners.
pub(crate) fn owners(tables: &impl Tables) -> Result<BTreeSet<Name>, StoreFault> {
    names_in(tables, schema::OWNERS)
}

/// The restored clients that become owners when they are confirmed.
pub(crate) fn waiting_owners(tables: &impl Tables) -> Result<BTreeSet<Name>, StoreFault> {
    names_in(tables, schema::RESTORED_OWNERS)
}

fn names_in(tables: &impl Tables, table: &[u8]) -> Result<BTreeSet<Name>, StoreFault> {
    let name = |row: &[u8]| Name::new(&String::from_utf8_lossy(row.get(table.len()..).unwrap_or_default()));
    rows(tables, table).map(|row| Ok(name(&row?.0)?)).collect()
}

/// Stores the records from a backup, inactive until their owners are confirmed.
pub(crate) fn stage(tables: &mut Transaction<'_>, owners: Owners) -> Result<(), Stop> {
    for (owner, saved) in owners {
        let saved = Vec::from_iter(saved.into_values());
        saved.iter().try_for_each(Record::check)?;
        tables.put(schema::restored_owner(&owner), &saved);
    }
    Ok(())
}

/// Gives a client that was just confirmed its role `delegator` and its records. Each record that no longer fits is
/// reported as a restore step.
pub(crate) fn confirm(tables: &mut Transaction<'_>, cx: &Execution<'_>, owner: &Name) -> Result<(), Stop> {
    let Some(mut saved) = read::<Vec<Record>>(tables, &schema::restored_owner(owner))? else { return Ok(()) };
    tables.remove(schema::restored_owner(owner));
    let client = clients::named(tables, owner)?;
    let mut grants = Rights::of(tables, &client)?.data_grants;
    if client.is_steward() || !grants.insert(DataGrant::delegator()) {
        // This text is stored in the replicated state, and must never change.
        let what = format!("what `{owner}` had delegated is not restored: it is a steward or an owner in this cluster");
        steps::add(tables, &RestoreStep::Lost(what));
        return Ok(());
    }
    tables.put(schema::data_grants(owner), &grants);
    appoint(tables, cx.index, owner)?;
    // Records without a parent go first, so that if the quota runs out, no role is restored without a group that
    // restricts it.
    saved.sort_by_key(|record| record.id().parent().is_some());
    let mut lost: Vec<RecordId> = Vec::new();
    for record in saved {
        let id = record.id();
        if lost.iter().any(|parent| id.is_within(parent)) {
            continue;
        }
        if id.is_annotation() {
            // The annotated record may be gone: restoring a secret id sweeps the expired ones.
            if id.parent().map_or(Ok(None), |parent| records::get(tables, owner, &parent))?.is_some() {
                records::annotate(tables, cx, owner, record)?;
            }
        } else if let Err(refusal) = split_stop(records::put(tables, cx, owner, &record))? {
            steps::add(tables, &RestoreStep::Lost(format!("{id} of `{owner}` is not restored: {}", refusal.message)));
            lost.push(id);
        }
    }
    Ok(())
}

/// Applies a record that was written after the backup. It replaces the saved record, since it may be stricter. A new
/// record is restored only if it may deny access.
pub(super) fn follow_put(updater: &mut Updater<'_>, owner: &Name, record: &Record) {
    let id = record.id();
    let is_followed = updater.change_supplement(|supplement| {
        let saved = supplement.additions.owners.get_mut(owner)?;
        (id.may_deny() || saved.contains_key(&id)).then(|| saved.insert(id.clone(), record.clone()))
    });
    match (is_followed.flatten(), &id) {
        (Some(_), _) => updater.report_once(format!("{id} of `{owner}` was written")),
        (None, RecordId::SecretId(..)) => {
            updater.report_lost(format!("`{owner}` issued secret ids, which are not restored"));
        }
        (None, _) => updater.report_lost(format!("{id} of `{owner}` was written, and is not restored")),
    }
}

/// Gives a saved record an unknown author if a token may have written it.
pub(super) fn follow_author(updater: &mut Updater<'_>, owner: &Name, record: &Record, signer: &PublicKey) {
    if matches!(record, Record::Administration(_)) {
        updater.consenting_owners.insert(owner.clone());
    }
    let has_consented = updater.consenting_owners.contains(owner);
    let is_owner =
        updater.snapshot.clients.iter().any(|saved| saved.record.name == *owner && saved.record.key == *signer);
    let Some(of) = Authored::of(&record.id()).filter(|_| !is_owner) else { return };
    updater.change_supplement(|supplement| {
        let Some(saved) = supplement.additions.owners.get_mut(owner) else { return };
        if !saved.contains_key(&of.id()) || !(has_consented || saved.contains_key(&RecordId::Administration)) {
            return;
        }
        let none = Record::Authors(Authors { of, subjects: Vec::new(), is_saved: true });
        if let Record::Authors(Authors { subjects, .. }) = saved.entry(none.id()).or_insert(none)
            && !subjects.contains(&Author::Unknown)
        {
            subjects.push(Author::Unknown);
        }
    });
}

/// Applies a removal that happened after the backup to the saved records.
pub(super) fn follow_removal(updater: &mut Updater<'_>, owner: &Name, removed: &RecordId) {
    let was_saved = updater.change_supplement(|supplement| {
        let Some(saved) = supplement.additions.owners.get_mut(owner) else { return false };
        for record in saved.values_mut() {
            if let (Record::Group(group), RecordId::Mount(mount)) = (record, removed) {
                group.alias.take_if(|alias| alias.mount == *mount);
            }
        }
        saved.extract_if(.., |id, _| id.is_within(removed)).count() > 0
    });
    if was_saved == Some(true) {
        updater.report_once(format!("{removed} of `{owner}` was removed"));
    }
}

/// Drops the saved records of an owner that lost the role `delegator`, or was removed, after the backup.
pub(crate) fn follow_owner_removal(updater: &mut Updater<'_>, owner: &Name) {
    updater.change_supplement(|supplement| supplement.additions.owners.remove(owner));
}
