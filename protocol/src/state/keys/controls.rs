//! Controls on a key that protects data: suspension of the whole key, a minimum version, and reopening a revoked
//! version. Also the [`KeyCommand`] handler.

use std::collections::BTreeMap;

use super::{deletion, generation, post_quantum, rotations};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::encode;
use crate::command::request::{KeyCommand, VersionSelector};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::lifecycle::KeyState;
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::records::{self, ClusterRecord, KeyRecord, VersionRecord};
use crate::state::rules::Rules;
use crate::state::shares::seats;
use crate::state::shares::upkeep;
use crate::state::{Stop, key_of, keys, refuse, secrets};

/// The controls of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Controls {
    /// Whether every version is refused until the key is resumed.
    pub suspended: bool,
    /// The lowest version that may be used. Earlier versions are refused.
    pub min_version: KeyVersion,
}
crate::wire_struct!(Controls { suspended, min_version });

impl Default for Controls {
    fn default() -> Self {
        Self { suspended: false, min_version: KeyVersion::FIRST }
    }
}

impl Controls {
    /// Reads the controls of a key, or the defaults if none are stored.
    ///
    /// # Errors
    /// [`StoreFault`] when they cannot be read.
    pub fn of(tables: &impl Tables, key: &KeyId) -> Result<Self, StoreFault> {
        Ok(read(tables, &schema::key_controls(key))?.unwrap_or_default())
    }

    /// Whether a version may be used on existing data, for example to decrypt.
    pub(crate) fn opens(self, version: &VersionRecord) -> bool {
        let is_usable = matches!(version.state, KeyState::Active | KeyState::Rotated | KeyState::Expired);
        is_usable && !self.suspended && version.number >= self.min_version
    }

    /// Checks that a version may be used on existing data ([`Self::opens`]), and says why if it may not.
    pub(crate) fn check_open(self, key: &KeyRecord, version: &VersionRecord) -> Result<(), Refusal> {
        let name = &key.name;
        let number = version.number;
        let message = match version.state {
            _ if self.opens(version) => return Ok(()),
            KeyState::Destroying => format!(
                "version {number} of key `{name}` is destroying: `symbolon key undelete {name}` cancels that during its waiting time; \
                 add `--version {number}` if only this version was deleted"
            ),
            _ if self.suspended && version.state != KeyState::Destroyed => {
                format!("key `{name}` is suspended: `symbolon key resume {name}` lifts that")
            }
            KeyState::Active | KeyState::Rotated | KeyState::Expired => {
                format!(
                    "version {number} of key `{name}` is below its minimum version, {}: `symbolon key policy {name} --min-version {number}` lowers that",
                    self.min_version
                )
            }
            state => format!("version {number} of key `{name}` is {state}"),
        };
        Err(Refusal::new(ErrorCode::WrongState, message))
    }
}

/// What one node knows about a key that protects data.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ControlsView {
    /// The key's suspension and minimum version.
    pub controls: Controls,
    /// How many versions of secrets each key version protects, where there are any.
    pub secrets: BTreeMap<KeyVersion, u64>,
    /// When the node last helped to decrypt or derive with each version, milliseconds since 1970.
    pub last_used: BTreeMap<KeyVersion, u64>,
}
crate::wire_struct!(ControlsView { controls, secrets, last_used });

/// Builds the [`ControlsView`] of a key. `last_use` supplies the times of use, which the node keeps outside the
/// replicated tables.
///
/// # Errors
/// [`StoreFault`] when a store cannot be read.
pub fn view(
    tables: &impl Tables,
    key: &KeyId,
    last_use: impl Fn(KeyVersion) -> Result<Option<u64>, StoreFault>,
) -> Result<ControlsView, StoreFault> {
    let mut secrets = BTreeMap::new();
    let mut last_used = BTreeMap::new();
    for VersionRecord { number, .. } in records::versions(tables, key)? {
        secrets.extend(Some((number, secrets::count(tables, key, number)?)).filter(|(_, count)| *count > 0));
        last_used.extend(last_use(number)?.map(|time_ms| (number, time_ms)));
    }
    Ok(ControlsView { controls: Controls::of(tables, key)?, secrets, last_used })
}

impl Handler for KeyCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        match *self {
            Self::Create { .. }
            | Self::CreateWithSuite { .. }
            | Self::CreateWithRules { .. }
            | Self::CreateWithSeats { .. }
            | Self::CreateRsa { .. } => generation::create(tables, cx),
            Self::RotateRsa { ref action, .. } => action.execute(tables, cx),
            Self::CancelGeneration(version) => generation::cancel(tables, cx, version),
            Self::RotatePostQuantum(ref rotate) | Self::RotateWithSeats { action: ref rotate, .. } => {
                post_quantum::require(tables, &key_of(tables, cx.body().key)?.id)?;
                rotate.execute(tables, cx)
            }
            Self::SetMinVersion(version) => set_min_version(tables, &data_key(tables, cx.body().key)?, version),
            Self::Reopen(version) => reopen(tables, cx.cluster, &data_key(tables, cx.body().key)?, version),
            // State version 2 checks the key first, and the history records which refusal that gives.
            Self::ShowControls | Self::Attest { .. } => {
                data_key(tables, cx.body().key).and_then(|_| cx.refuse_as_read())
            }
            Self::ShowExposed | Self::ShowSeats | Self::ShowGeneration(_) => cx.refuse_as_read(),
        }
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::ShowExposed => Ok(encode(&post_quantum::exposed_versions(tables, &key_of(tables, cx.body.key)?.id)?)),
            Self::ShowSeats => Ok(encode(&seats::histories(tables, &key_of(tables, cx.body.key)?.id)?)),
            // The node adds when it last used each version, its own attestation, or its progress.
            Self::ShowControls | Self::Attest { .. } | Self::ShowGeneration(_) => cx.not_from_tables(),
            Self::CreateRsa { .. } | Self::RotateRsa { .. } | Self::CancelGeneration(_) => cx.not_from_tables(),
            Self::Create { .. }
            | Self::CreateWithSuite { .. }
            | Self::CreateWithRules { .. }
            | Self::CreateWithSeats { .. }
            | Self::RotateWithSeats { .. }
            | Self::RotatePostQuantum(_)
            | Self::SetMinVersion(_)
            | Self::Reopen(_) => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, cx: &Executed<'_>) {
        match self {
            Self::SetMinVersion(version) => updater.change_key(cx.body.key, |saved| {
                saved.controls.min_version = *version;
                format!("the minimum version of key `{}` became {version}", saved.record.name)
            }),
            // The new version is lost, and the one that replaces it must not be weaker.
            Self::RotatePostQuantum(_) | Self::RotateWithSeats { .. } => {
                let Some(id) = cx.body.key else { return };
                let Some(name) = updater.key(&id).map(|saved| saved.record.name.clone()) else { return };
                updater.change_supplement(|saved| saved.keys.entry(id).or_default().is_post_quantum = true);
                if let Self::RotateWithSeats { quantum_threshold, .. } = self {
                    updater
                        .report_lost(format!("key `{name}` was rotated with --quantum-threshold {quantum_threshold}"));
                }
            }
            // A later key is not in the backup, and the outcome of a reopening states the new state of its version.
            Self::Create { .. } | Self::CreateWithSuite { .. } | Self::CreateWithRules { .. } | Self::Reopen(_) => {}
            Self::CreateRsa { .. } | Self::RotateRsa { .. } | Self::CancelGeneration(_) => {}
            Self::CreateWithSeats { .. } | Self::ShowSeats => {}
            Self::ShowControls | Self::ShowExposed | Self::Attest { .. } | Self::ShowGeneration(_) => {}
        }
    }
}

/// The key that a request names, if it protects data.
fn data_key(tables: &impl Tables, id: Option<KeyId>) -> Result<KeyRecord, Stop> {
    let key = key_of(tables, id)?;
    if !key.id.purpose().protects_data() {
        return refuse(
            ErrorCode::WrongState,
            format!("key `{}` is a signing key: this command is for keys that protect data", key.name),
        );
    }
    Ok(key)
}

fn set_min_version(tables: &mut Transaction<'_>, key: &KeyRecord, min_version: KeyVersion) -> Result<Change, Stop> {
    let controls = Controls::of(tables, &key.id)?;
    // This lets a suspended key be resumed and rotated without a moment in which its old versions serve.
    let may_disable_all = controls.suspended && Rules::in_force(tables)?.disables_every_version;
    let highest_allowed = if may_disable_all { key.current.and_then(KeyVersion::next) } else { key.current };
    if Some(min_version) > highest_allowed {
        let message = format!("the minimum cannot exceed the current version of key `{}`", key.name);
        return refuse(ErrorCode::InvalidArgument, message);
    }
    if min_version < controls.min_version {
        deletion::check_not_deleted(tables, key)?;
    }
    tables.put(schema::key_controls(&key.id), &Controls { min_version, ..controls });
    Ok(Change::MinVersion { key: key.id })
}

/// Changes a revoked version to rotated. It stays on the revocation list, and never encrypts again.
fn reopen(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    number: KeyVersion,
) -> Result<Change, Stop> {
    let mut version = upkeep::version(tables, &key.id, number)?;
    if version.state != KeyState::Revoked {
        let state = version.state_at(cluster.time_ms);
        return refuse(
            ErrorCode::WrongState,
            format!("version {number} of key `{}` is {state}, not revoked", key.name),
        );
    }
    if cluster.has_pending_deletion() && Some(number) > key.current {
        let message = format!("version {number} of key `{}` was revoked while staged, and protects no data", key.name);
        return refuse(ErrorCode::WrongState, message);
    }
    version.state = KeyState::Rotated;
    tables.put(schema::version(&key.id, number), &version);
    Ok(Change::KeyStates { key: key.id, versions: vec![(number, version.state)] })
}

/// Refuses to suspend or resume a single version.
pub(crate) fn check_whole(key: &KeyRecord, selector: VersionSelector) -> Result<(), Stop> {
    let VersionSelector::Number(_) = selector else { return Ok(()) };
    refuse(
        ErrorCode::InvalidArgument,
        format!("suspension covers every version of key `{}`: leave the version out", key.name),
    )
}

/// Suspends or resumes the whole key. If the current version is active or suspended, its state changes too.
pub(crate) fn set_suspended(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    selector: VersionSelector,
    suspended: bool,
) -> Result<Change, Stop> {
    let name = &key.name;
    let controls = Controls::of(tables, &key.id)?;
    check_whole(key, selector)?;
    if controls.suspended == suspended {
        let state = if suspended { "suspended already" } else { "not suspended" };
        return refuse(ErrorCode::WrongState, format!("key `{name}` is {state}"));
    }
    let mut versions = Vec::new();
    for mut version in keys::select(tables, key, VersionSelector::Active)? {
        if matches!(version.state, KeyState::Active | KeyState::Suspended) {
            version.state = if suspended { KeyState::Suspended } else { KeyState::Active };
            rotations::plan(tables, cluster, key, &mut version);
            tables.put(schema::version(&key.id, version.number), &version);
        }
        versions.push((version.number, version.state));
    }
    if suspended {
        keys::fail_successor(tables, cluster, key)?;
    }
    tables.put(schema::key_controls(&key.id), &Controls { suspended, ..controls });
    Ok(Change::KeyStates { key: key.id, versions })
}
