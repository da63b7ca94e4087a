//! Cluster-wide rules for classes of keys, and their enforcement (`docs/spec/rules.md`).

use std::collections::BTreeMap;

use super::degraded::Placement;
use crate::base::id::KeyId;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::request::{ClassRules, KeyPolicy};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::class::KeyClass;
use crate::model::lifecycle::KeyState;
use crate::model::roster::RosterPlan;
use crate::state::records::{self, KeyRecord, OperationRecord, VersionRecord};
use crate::state::{Stop, operation_id};

/// The classes for which the cluster has rules.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn all(tables: &impl Tables) -> Result<BTreeMap<KeyClass, ClassRules>, StoreFault> {
    let mut all = BTreeMap::new();
    for class in KeyClass::ALL {
        if let Some(rules) = read(tables, &schema::class(class))? {
            all.insert(class, rules);
        }
    }
    Ok(all)
}

/// Sets the rules of a class; `None` restores its built-in values. Existing keys of the class are not changed.
pub(crate) fn set(tables: &mut Transaction<'_>, class: KeyClass, rules: Option<&ClassRules>) -> Result<Change, Stop> {
    match rules {
        Some(rules) => tables.put(schema::class(class), rules),
        None => tables.remove(schema::class(class)),
    }
    Ok(Change::Class(class))
}

/// The class rules that bind a key.
fn rules_of(tables: &impl Tables, key: &KeyId, policy: &KeyPolicy) -> Result<Option<ClassRules>, StoreFault> {
    let rules: Option<ClassRules> = policy.class.map_or(Ok(None), |class| read(tables, &schema::class(class)))?;
    Ok(rules.map(|rules| rules.for_suite(key.suite())))
}

/// Checks the policy and roster of a new key against its class rules.
pub(crate) fn check_new(tables: &impl Tables, key: &KeyId, policy: &KeyPolicy, plan: &RosterPlan) -> Result<(), Stop> {
    let Some(rules) = rules_of(tables, key, policy)? else { return Ok(()) };
    rules.admit(policy)?;
    Ok(rules.admit_threshold(plan.threshold, plan.roster.len())?)
}

/// Checks a key with a changed policy against its class rules. This includes the thresholds of its versions in use and
/// of their running operations.
pub(crate) fn check_key(tables: &impl Tables, key: &KeyRecord) -> Result<(), Stop> {
    let Some(rules) = rules_of(tables, &key.id, &key.policy)? else { return Ok(()) };
    rules.admit(&key.policy)?;
    let mut numbers = Vec::from_iter(key.current.into_iter().chain([key.latest]));
    if key.id.purpose().protects_data() {
        let in_use = |version: &VersionRecord| key.id.purpose().maintains(version.state);
        numbers.extend(records::versions(tables, &key.id)?.into_iter().filter(in_use).map(|version| version.number));
    }
    numbers.extend(super::earlier::covered(tables, &key.id)?.iter().map(|version| version.number));
    for number in numbers {
        let version: Option<VersionRecord> = read(tables, &schema::version(&key.id, number))?;
        if let Some(version) = version.filter(|version| version.state != KeyState::Failed) {
            rules.admit_threshold(version.threshold, version.intended_holders())?;
        }
        let running: Option<OperationRecord> = read(tables, &schema::operation(&operation_id(&key.id, number)))?;
        if let Some(OperationRecord { ceremony, spares, moved, .. }) = running {
            let awaited = moved.map_or(0, |_| spares.len());
            rules.admit_threshold(ceremony.threshold, ceremony.roster.len() + awaited)?;
        }
    }
    Ok(())
}

/// Checks the roster of a rotation or resharing against the class rules. A plan that neither lowers the threshold nor
/// adds holders always passes, so a key that predates the rules can still replace holders and rotate.
pub(crate) fn check_plan(
    tables: &impl Tables,
    key: &KeyRecord,
    placement: &Placement,
    before: &VersionRecord,
) -> Result<(), Stop> {
    let threshold = placement.plan.threshold;
    let holders = placement.intended_holders();
    if threshold >= before.threshold && holders <= before.intended_holders() {
        return Ok(());
    }
    match rules_of(tables, &key.id, &key.policy)? {
        Some(rules) => Ok(rules.admit_threshold(threshold, holders)?),
        None => Ok(()),
    }
}
