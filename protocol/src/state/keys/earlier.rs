//! Earlier versions of a signing key that keep signing, and are therefore maintained like the current one.

use super::serials;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::format::schema::replicated as schema;
use crate::format::v1::key::Purpose;
use crate::model::change::Change;
use crate::model::earlier::{EarlierSigning, EarlierVersions};
use crate::model::lifecycle::KeyState;
use crate::state::records::{self, ClusterRecord, KeyRecord, VersionRecord};
use crate::state::{Stop, refuse};

/// Reads a key's rule for signing with earlier versions, and the versions that the rule covers.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn of(tables: &impl Tables, key: &KeyId) -> Result<EarlierVersions, StoreFault> {
    Ok(read(tables, &schema::earlier_signing(key))?.unwrap_or_default())
}

/// Whether the key has ever had a rule for signing with earlier versions.
pub(crate) fn had_rule(tables: &impl Tables, key: &KeyId) -> Result<bool, StoreFault> {
    Ok(tables.get(&schema::earlier_signing(key))?.is_some())
}

/// Whether a version in this state gets scheduled refreshes and healing, by its key's purpose or by its key's rule.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn is_maintained(
    tables: &impl Tables,
    key: &KeyId,
    number: KeyVersion,
    state: KeyState,
) -> Result<bool, StoreFault> {
    Ok(key.purpose().maintains(state) || is_covered(tables, key, number, state, records::cluster(tables)?.time_ms)?)
}

/// Whether the key's rule for earlier versions covers a version in `state` at `time_ms`.
pub(crate) fn is_covered(
    tables: &impl Tables,
    key: &KeyId,
    number: KeyVersion,
    state: KeyState,
    time_ms: u64,
) -> Result<bool, StoreFault> {
    Ok(state == KeyState::Rotated && of(tables, key)?.covers(number, time_ms))
}

/// The earlier versions that the rule covers at state time, and that are not withdrawn.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn covered(tables: &impl Tables, key: &KeyId) -> Result<Vec<VersionRecord>, StoreFault> {
    let mut covered = Vec::new();
    for number in of(tables, key)?.rotated_ms.into_keys() {
        let Some(version) = read::<VersionRecord>(tables, &schema::version(key, number))? else { continue };
        if is_maintained(tables, key, number, version.upkeep_state(&records::cluster(tables)?))? {
            covered.push(version);
        }
    }
    Ok(covered)
}

/// Sets or removes a key's rule for signing with earlier versions.
pub(crate) fn set_rule(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    rule: Option<EarlierSigning>,
) -> Result<Change, Stop> {
    let name = &key.name;
    if key.id.purpose().protects_data() || key.purpose == Purpose::Checkpoint {
        return refuse(ErrorCode::WrongState, format!("key `{name}` does not sign for clients"));
    }
    let can_sign_crls = key.id.suite().spec().x509.is_some() && key.policy.content.only_crls().is_some();
    if rule.is_some_and(|rule| rule.only_crls) && !can_sign_crls {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("the suite or payload rule of key `{name}` allows no revocation lists"),
        );
    }
    let mut earlier = of(tables, &key.id)?;
    for lapsed in replace_rule(&mut earlier, rule, cluster.time_ms) {
        serials::forget(tables, &key.id, lapsed)?;
    }
    tables.put(schema::earlier_signing(&key.id), &earlier);
    Ok(Change::EarlierSigning { key: key.id })
}

/// Replaces the rule for earlier versions, and returns the versions that have lapsed under the old rule or the new one.
pub(crate) fn replace_rule(
    earlier: &mut EarlierVersions,
    rule: Option<EarlierSigning>,
    time_ms: u64,
) -> Vec<KeyVersion> {
    let before = Vec::from_iter(earlier.rotated_ms.keys().copied());
    earlier.forget_lapsed(time_ms);
    earlier.rule = rule;
    earlier.forget_lapsed(time_ms);
    before.into_iter().filter(|number| !earlier.rotated_ms.contains_key(number)).collect()
}

/// Refuses to rotate a suspended or deleted key whose earlier versions still sign. The new version would be active,
/// which would also end the suspension, or the wait for a restore's confirmation, for the earlier ones.
pub(super) fn check_rotation(tables: &impl Tables, key: &KeyRecord) -> Result<(), Stop> {
    let state = super::current(tables, key)?.map(|current| current.state);
    let is_suspended = matches!(state, Some(KeyState::Suspended | KeyState::Destroying));
    if !is_suspended || covered(tables, &key.id)?.is_empty() {
        return Ok(());
    }
    let message = format!(
        "key `{0}` is suspended or being deleted, and its earlier versions would sign again: undo that first, or stop them with \
         `symbolon key policy {0} --earlier-versions-sign never`",
        key.name
    );
    refuse(ErrorCode::WrongState, message)
}

/// Records that an active version was rotated, and returns whether it keeps signing.
pub(super) fn on_rotated(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyId,
    number: KeyVersion,
) -> Result<bool, StoreFault> {
    let mut earlier = of(tables, key)?;
    let Some(rule) = earlier.rule else { return Ok(false) };
    for lapsed in replace_rule(&mut earlier, Some(rule), cluster.time_ms) {
        serials::forget(tables, key, lapsed)?;
    }
    earlier.rotated_ms.insert(number, cluster.time_ms);
    tables.put(schema::earlier_signing(key), &earlier);
    Ok(true)
}

/// Caps a key's recorded rotation times at `time_ms`, after state time was set back.
pub(crate) fn rewind(tables: &mut Transaction<'_>, key: &KeyId, time_ms: u64) -> Result<(), StoreFault> {
    let mut earlier = of(tables, key)?;
    if earlier.rotated_ms.values().any(|at_ms| *at_ms > time_ms) {
        earlier.rotated_ms.values_mut().for_each(|at_ms| *at_ms = time_ms.min(*at_ms));
        tables.put(schema::earlier_signing(key), &earlier);
    }
    Ok(())
}

/// The terms on which one earlier version signs.
#[derive(Debug)]
pub(crate) struct EarlierTerms {
    until_ms: u64,
    pub(crate) only_crls: bool,
    /// The key's current version. Suspension, deletion and an unconfirmed restore show in its state, and cover the
    /// whole key.
    current: VersionRecord,
}

impl EarlierTerms {
    pub(crate) fn of(
        tables: &impl Tables,
        key: &KeyRecord,
        current: VersionRecord,
        number: KeyVersion,
    ) -> Result<Self, Stop> {
        let earlier = of(tables, &key.id)?;
        let Some((rule, until_ms)) = earlier.rule.zip(earlier.until_ms(number)) else {
            let message = format!(
                "version {number} of key `{0}` does not sign: version {1} does, and earlier ones only while the rule lasts under \
                 which they were rotated, `symbolon key policy {0} --earlier-versions-sign`",
                key.name, current.number
            );
            return refuse(ErrorCode::WrongState, message);
        };
        Ok(Self { until_ms, only_crls: rule.only_crls, current })
    }

    /// Checks that the version signs at a time.
    pub(crate) fn check(&self, name: &str, version: &VersionRecord, time_ms: u64) -> Result<(), Refusal> {
        let number = version.number;
        let message = match (version.state_at(time_ms), self.current.state_at(time_ms)) {
            (KeyState::Rotated, KeyState::Active) if time_ms < self.until_ms => return Ok(()),
            (KeyState::Rotated, KeyState::Active) => {
                format!("the time in which version {number} of key `{name}` signs is over")
            }
            (KeyState::Rotated, current) => {
                format!("key `{name}` is {current}, so its earlier versions do not sign either")
            }
            (state, _) => format!("version {number} of key `{name}` is {state}: it does not sign"),
        };
        Err(Refusal::new(ErrorCode::WrongState, message))
    }
}
