//! What the state asks of ML-DSA keys (`docs/spec/ml-dsa.md`). The rules of their seats are those of any version.

use super::degraded::Placement;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::table::{Tables, Transaction};
use crate::model::lifecycle::KeyState;
use crate::model::seats::Seats;
use crate::model::settings::Setting;
use crate::model::suite::ml_dsa::{check_shape, seats_at};
use crate::state::cluster::settings;
use crate::state::records::KeyRecord;
use crate::state::shares::seats;
use crate::state::{Stop, refuse};

/// The seats of a key's next version, if it may be generated with this placement.
fn seats_for(tables: &impl Tables, key: &KeyRecord, placement: &Placement) -> Result<Seats, Stop> {
    let off = "ML-DSA keys are a preview: allow them with `symbolon cluster settings --enable ml-dsa`";
    settings::require(tables, Setting::MlDsa, off)?;
    let threshold = placement.plan.threshold;
    if let Err(Refusal { code, message, .. }) = check_shape(threshold, placement.intended_holders()) {
        return refuse(code, format!("{message}: name such a shape with --roster and --threshold, or add nodes"));
    }
    seats::check_whole_roster(tables, key, &placement.awaited)?;
    Ok(seats_at(threshold).ok_or_else(|| Refusal::new(ErrorCode::Internal, "a shape has no seats"))?)
}

/// Records the seats of a key's latest version, which is about to be generated. Writes nothing if it is refused.
pub(super) fn plan_seats(tables: &mut Transaction<'_>, key: &KeyRecord, placement: &Placement) -> Result<(), Stop> {
    let planned = seats_for(tables, key, placement)?;
    seats::reserve(tables, &key.id, key.latest, planned);
    Ok(())
}

/// Refuses to refresh an ML-DSA key, since its pieces would stay the same.
pub(crate) fn check_can_refresh(key: &KeyRecord) -> Result<(), Stop> {
    if key.id.suite().spec().is_refreshable {
        return Ok(());
    }
    let message = format!(
        "key `{0}` is ML-DSA, whose shares cannot be refreshed: `symbolon key rotate {0}` makes a new version, and \
         `symbolon key reshare {0} --roster NAMES` replaces a lost share",
        key.name
    );
    refuse(ErrorCode::InvalidArgument, message)
}

/// Whether lost seats of an ML-DSA version in this state matter: verifiers trust it until it is revoked or expires.
#[must_use]
pub const fn is_trusted(state: KeyState) -> bool {
    matches!(state, KeyState::Active | KeyState::Suspended | KeyState::Rotated)
}
