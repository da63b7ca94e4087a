//! Which keys get post-quantum versions (`docs/spec/post-quantum.md`). Once a key has asked for one, all its later
//! versions are. Every holder knows a version's PRF key, so one lost holder exposes it.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion, NodeId};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::request::check_post_quantum;
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::CertificateCore;
use crate::model::settings::Setting;
use crate::state::cluster::settings;
use crate::state::records::{self, ClusterRecord, VersionRecord};
use crate::state::rules::Rules;
use crate::state::shares::share_records::leaked_holders;
use crate::state::{Stop, refuse};

impl ClusterRecord {
    /// Whether the cluster's state version supports post-quantum key versions.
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
pub(crate) fn require(tables: &mut Transaction<'_>, key: &KeyId) -> Result<(), Refusal> {
    check_post_quantum(key.purpose())?;
    tables.put(schema::post_quantum(key), &true);
    Ok(())
}

/// Makes a key post-quantum if the cluster's setting requires it, or if the key that it succeeds or accompanies is
/// post-quantum.
pub(super) fn inherit(tables: &mut Transaction<'_>, key: &KeyId, parent: Option<KeyId>) -> Result<(), Stop> {
    let parent_requires = parent.map_or(Ok(false), |parent| is_required(tables, &parent))?;
    if key.purpose().can_be_post_quantum() && (parent_requires || settings::is_enabled(tables, Setting::PostQuantum)?) {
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

fn former_holders(tables: &impl Tables, core: &CertificateCore) -> Result<BTreeSet<NodeId>, StoreFault> {
    Ok(read(tables, &schema::former_prf_holders(&core.key, core.version))?.unwrap_or_default())
}

/// Records a former holder of a post-quantum version that has proved erasure. If that node is later removed as lost,
/// its proof is worthless and the version counts as exposed.
pub(crate) fn note_erasure(
    tables: &mut Transaction<'_>,
    version: &VersionRecord,
    node: NodeId,
) -> Result<(), StoreFault> {
    if let Some(core) = version.core().filter(|core| core.is_post_quantum() && !core.holders.contains(&node))
        && Rules::in_force(tables)?.tracks_prf_holders
    {
        let mut former = former_holders(tables, core)?;
        former.insert(node);
        tables.put(schema::former_prf_holders(&core.key, core.version), &former);
    }
    Ok(())
}

/// The former members that may know a version's PRF key: those that left without proving its erasure, and those that
/// held it once and were removed as lost. `None` if the version is not exposed.
///
/// The nodes of a cluster that the version was restored from are not listed, so the set may be empty.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn exposed_to(tables: &impl Tables, version: &VersionRecord) -> Result<Option<BTreeSet<NodeId>>, StoreFault> {
    let Some(core) = version.core().filter(|core| core.is_post_quantum()) else { return Ok(None) };
    let mut nodes = leaked_holders(&version.shares, &records::left(tables, version)?);
    for node in former_holders(tables, core)? {
        nodes.extend(tables.get(&schema::lost_member(node))?.map(|_| node));
    }
    let is_exposed = !nodes.is_empty() || tables.get(&schema::restored_exposure(&core.key, core.version))?.is_some();
    Ok(is_exposed.then_some(nodes))
}

/// The exposed versions of a key, each with the nodes that [`exposed_to`] reports.
pub(crate) fn exposed_versions(
    tables: &impl Tables,
    key: &KeyId,
) -> Result<BTreeMap<KeyVersion, BTreeSet<NodeId>>, StoreFault> {
    let mut exposed = BTreeMap::new();
    for version in records::versions(tables, key)? {
        exposed.extend(exposed_to(tables, &version)?.map(|nodes| (version.number, nodes)));
    }
    Ok(exposed)
}
