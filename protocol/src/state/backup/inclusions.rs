//! Includes keys in backups and excludes them: on request, and under the setting `backup-data-keys`.

use std::collections::BTreeSet;

use super::backups::{Inclusion, inclusion, reshare_approvals};
use super::{custody, journal};
use crate::base::date::rfc3339;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::KeyId;
use crate::base::table::{StoreFault, Tables, Transaction, rows};
use crate::base::wire::decode;
use crate::command::request::{BackupCommand, Command, RequestBody};
use crate::format::schema::replicated as schema;
use crate::format::v1::key::Purpose;
use crate::format::v2::backup::ATTRIBUTE;
use crate::model::settings::Setting;
use crate::state::access::policy::{Approval, Asker, Case, Circumstances, KeyFacts, Policies, Subject};
use crate::state::cluster::{clock, settings};
use crate::state::handler::Execution;
use crate::state::keys::staging;
use crate::state::records::{ClusterRecord, KeyRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, mounts, refuse};

/// Whether somebody chose to leave a key out of backups.
pub(crate) fn is_excluded(tables: &impl Tables, key: &KeyId) -> Result<bool, StoreFault> {
    Ok(tables.get(&schema::exclusion(key))?.is_some())
}

/// The digest of the custodians to whom a create request wants its key backed up.
pub(crate) fn requested<'a>(
    tables: &impl Tables,
    body: &'a RequestBody<Command>,
) -> Result<Option<&'a String>, StoreFault> {
    match body.context.get(ATTRIBUTE).filter(|_| body.action.creates_key().is_some()) {
        Some(named) => Ok(Rules::in_force(tables)?.has_backups.then_some(named)),
        None => Ok(None),
    }
}

/// Includes a key that was just created, without a delay, if its request or the cluster's settings say so.
pub(crate) fn include_new(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    key: KeyRecord,
    no_backup: bool,
) -> Result<(), Stop> {
    let time_ms = cx.cluster.time_ms;
    let is_included = match requested(tables, cx.body())? {
        Some(_) if no_backup => {
            return refuse(ErrorCode::InvalidArgument, "a key cannot be both included in backups and excluded");
        }
        Some(named) => {
            clock::check_no_gap(tables, cx.cluster)?;
            check_includable(key.purpose)?;
            custody::check_recipients(tables, time_ms, named.parse().ok())?;
            true
        }
        None if no_backup => {
            tables.put(schema::exclusion(&key.id), &true);
            false
        }
        None => is_included_by_setting(tables, cx, &key)?,
    };
    if is_included {
        tables.put(schema::inclusion(&key.id), &Inclusion { from_ms: Some(0), ..Inclusion::default() });
    }
    Ok(())
}

/// Whether the setting `backup-data-keys` includes a new key whose request says nothing about backups.
fn is_included_by_setting(tables: &impl Tables, cx: &Execution<'_>, key: &KeyRecord) -> Result<bool, StoreFault> {
    Ok(settings::is_enabled(tables, Setting::BackupDataKeys)?
        && custody::at(tables, cx.cluster.time_ms)?.is_some()
        && needs_inclusion(tables, key)?
        // The setting stands in for a `permit`, but a `forbid` still holds.
        && is_permitted_outright(inclusion_case(tables, cx, key)?.judge_forbids(&circumstances(cx))))
}

/// Under `backup-data-keys`, includes the existing keys that the requester could include one by one without approvals.
/// The usual delay applies.
pub(crate) fn include_data_keys(tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<(), Stop> {
    if !settings::is_enabled(tables, Setting::BackupDataKeys)? {
        return Ok(());
    }
    let time_ms = cx.cluster.time_ms;
    let Some(custody) = custody::at(tables, time_ms)?.filter(|custody| custody.next.is_none()) else { return Ok(()) };
    clock::check_no_gap(tables, cx.cluster)?;
    let asker = Asker::of(tables, cx.client)?;
    for (_, key) in rows(tables, schema::KEYS).collect::<Result<Vec<_>, _>>()? {
        let key: KeyRecord = decode(&key).map_err(StoreFault::from)?;
        let row = schema::inclusion(&key.id);
        let stored = inclusion(tables, &key.id)?;
        let from_ms = Some(time_ms.saturating_add(custody.delay_for(key.created_ms)));
        if stored.from_ms.is_none()
            && needs_inclusion(tables, &key)?
            && is_permitted_outright(inclusion_case(tables, cx, &key)?.judge(&circumstances(cx)))
            && is_permitted_outright(reshare_approvals(tables, &asker, key, &circumstances(cx))?)
        {
            tables.put(row, &Inclusion { from_ms, ..stored });
        }
    }
    Ok(())
}

fn needs_inclusion(tables: &impl Tables, key: &KeyRecord) -> Result<bool, StoreFault> {
    Ok(key.id.purpose().protects_data() && !is_excluded(tables, &key.id)?)
}

/// Whether a key that is not included counts as lacking a backup, until somebody includes or excludes it.
fn awaits_choice(tables: &impl Tables, key: &KeyRecord) -> Result<bool, StoreFault> {
    let is_needed = key.id.purpose().protects_data()
        || (Rules::in_force(tables)?.excludes_authorities && mounts::authorities(tables)?.contains(&key.name));
    Ok(is_needed && !is_excluded(tables, &key.id)?)
}

fn inclusion_case(tables: &impl Tables, cx: &Execution<'_>, key: &KeyRecord) -> Result<Case, StoreFault> {
    let subject = Subject::Key(KeyFacts::of(tables, key.clone())?);
    Policies::of(tables)?.case(&Asker::of(tables, cx.client)?, "include in backups", &subject)
}

/// Whether a policy decision permits an action without any approval.
fn is_permitted_outright(judged: Result<BTreeSet<Approval>, Refusal>) -> bool {
    judged.is_ok_and(|needed| needed.is_empty())
}

fn circumstances<'a>(cx: &Execution<'a>) -> Circumstances<'a> {
    Circumstances::of_request(cx.request, &cx.client.credentials, cx.cluster.time_ms)
}

fn check_includable(purpose: Purpose) -> Result<(), Stop> {
    if purpose == Purpose::Checkpoint {
        return refuse(ErrorCode::InvalidArgument, "the log key is not backed up: a restored cluster creates its own");
    }
    Ok(())
}

/// Includes an existing key, cancels that, or excludes the key.
pub(super) fn change(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    command: &BackupCommand,
) -> Result<(), Stop> {
    let mut inclusion = inclusion(tables, &key.id)?;
    let name = &key.name;
    let pending = inclusion.from_ms.filter(|from_ms| *from_ms > cluster.time_ms);
    let records_exclusions = Rules::of(cluster.state_version)?.has_backup_service;
    // A session covers every included key without naming it.
    inclusion.exported |= inclusion.is_effective(cluster.time_ms) && journal::head(tables)?.is_some();
    inclusion.from_ms = match (command, inclusion.from_ms) {
        (BackupCommand::Include { custody }, None) => {
            check_includable(key.purpose)?;
            let record = custody::check_settled(tables, cluster.time_ms, Some(*custody))?;
            Some(cluster.time_ms.saturating_add(record.delay_for(key.created_ms)))
        }
        (BackupCommand::Include { .. }, Some(_)) => {
            let when = pending.map_or_else(|| "already".to_owned(), |from_ms| format!("from {}", rfc3339(from_ms)));
            return refuse(ErrorCode::AlreadyExists, format!("key `{name}` is included in backups {when}"));
        }
        // Excluding a key that is not included records the choice.
        (BackupCommand::Exclude, None) if records_exclusions && awaits_choice(tables, key)? => None,
        (_, None) => return refuse(ErrorCode::WrongState, format!("key `{name}` is not included in backups")),
        (BackupCommand::CancelInclusion, Some(_)) if pending.is_none() => {
            let message = format!("the inclusion of key `{name}` is in force: run `symbolon backup exclude`");
            return refuse(ErrorCode::WrongState, message);
        }
        (_, Some(_)) => None,
    };
    tables.put(schema::inclusion(&key.id), &inclusion);
    match inclusion.from_ms {
        _ if !records_exclusions => {}
        Some(_) => tables.remove(schema::exclusion(&key.id)),
        None => {
            tables.put(schema::exclusion(&key.id), &true);
            staging::promote(tables, cluster, &key.id)?;
        }
    }
    Ok(())
}
