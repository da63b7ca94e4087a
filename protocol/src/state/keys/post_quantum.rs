//! Which keys get post-quantum versions (`docs/spec/post-quantum.md`). Once a key has asked for one, all its later
//! versions are.

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::KeyId;
use crate::base::table::{Overlay, StoreFault, Tables};
use crate::command::request::check_post_quantum;
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::CertificateCore;
use crate::model::settings::Setting;
use crate::state::cluster::settings;
use crate::state::records::ClusterRecord;
use crate::state::rules::Rules;
use crate::state::{Stop, refuse};

impl ClusterRecord {
    /// Whether its state version has post-quantum key versions.
    #[must_use]
    pub fn has_post_quantum(&self) -> bool {
        Rules::of(self.state_version).is_ok_and(|rules| rules.has_post_quantum)
    }
}

/// Whether the version of a key that is being generated, and every later one, is post-quantum.
pub(crate) fn is_required(tables: &impl Tables, key: &KeyId) -> Result<bool, StoreFault> {
    Ok(tables.get(&schema::post_quantum(key))?.is_some())
}

/// Makes the next version of a key post-quantum, and every later one.
pub(crate) fn require<T: Tables>(tables: &mut Overlay<'_, T>, key: &KeyId) -> Result<(), Refusal> {
    check_post_quantum(key.purpose())?;
    tables.put(schema::post_quantum(key), &true);
    Ok(())
}

/// Follows the cluster's setting, and the key that a new key succeeds or accompanies.
pub(super) fn inherit<T: Tables>(tables: &mut Overlay<'_, T>, key: &KeyId, parent: Option<KeyId>) -> Result<(), Stop> {
    let has_parent = parent.map_or(Ok(false), |parent| is_required(tables, &parent))?;
    if key.purpose().can_be_post_quantum() && (has_parent || settings::is_enabled(tables, Setting::PostQuantum)?) {
        require(tables, key)?;
    }
    Ok(())
}

/// Refuses the result of a key generation that lacks a PRF key which was asked for, or has one which was not.
pub(crate) fn check_generated(tables: &impl Tables, core: &CertificateCore) -> Result<(), Stop> {
    if Rules::in_force(tables)?.has_post_quantum && core.is_post_quantum() != is_required(tables, &core.key)? {
        return refuse(ErrorCode::WrongState, "the vote disagrees on whether the version is post-quantum");
    }
    Ok(())
}
