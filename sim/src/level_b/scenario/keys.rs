//! A key as the nodes' tables show it: its first version, unless another is named.

use std::collections::BTreeSet;
use std::time::Duration;

use symbolon_protocol::id::{Epoch, KeyId, KeyVersion, NodeId};
use symbolon_protocol::limits;
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::operation_id;
use symbolon_protocol::state::records::{self, VersionRecord};
use symbolon_protocol::table::{Tables as _, read};
use tokio::time::sleep;

use crate::level_b::cluster::Cluster;

pub(super) fn version_on(cluster: &Cluster, on: NodeId, key: &KeyId) -> Result<VersionRecord, String> {
    numbered_version_on(cluster, on, key, KeyVersion::FIRST)
}

pub(super) fn numbered_version_on(
    cluster: &Cluster,
    on: NodeId,
    key: &KeyId,
    version: KeyVersion,
) -> Result<VersionRecord, String> {
    let tables = cluster.core(on)?.state_tables();
    let record = read(&tables, &replicated::version(key, version)).map_err(|e| e.to_string())?;
    record.ok_or_else(|| format!("node {on} does not know the key"))
}

/// The epoch that signs.
pub(super) fn epoch_on(cluster: &Cluster, on: NodeId, key: &KeyId) -> Result<Option<Epoch>, String> {
    Ok(version_on(cluster, on, key)?.core().map(|core| core.epoch))
}

/// Earlier epochs of which a threshold of shares may still exist.
pub(super) fn open_epochs(cluster: &Cluster, on: NodeId, key: &KeyId) -> Result<BTreeSet<Epoch>, String> {
    let version = version_on(cluster, on, key)?;
    let left = records::left(&cluster.core(on)?.state_tables(), &version).map_err(|e| e.to_string())?;
    let signs = version.core().map(|core| core.epoch);
    let open =
        version.shares.iter().filter(|set| Some(set.epoch) != signs && !set.is_closed(|node| left.contains(&node)));
    Ok(open.map(|set| set.epoch).collect())
}

pub(super) fn is_resharing(cluster: &Cluster, on: NodeId, key: &KeyId, version: KeyVersion) -> Result<bool, String> {
    let operation = replicated::operation(&operation_id(key, version));
    Ok(cluster.core(on)?.state_tables().get(&operation).map_err(|e| e.to_string())?.is_some())
}

/// Whether every node says that the whole roster has a share that signs.
pub(super) fn is_healed(cluster: &Cluster, key: &KeyId) -> Result<bool, String> {
    cluster.all(|on, _| {
        let version = version_on(cluster, on, key)?;
        let all_hold = version.core().is_some_and(|core| core.holders == core.roster);
        Ok(!is_resharing(cluster, on, key, KeyVersion::FIRST)?
            && all_hold
            && version.stale.is_empty()
            && version.is_final())
    })
}

/// Waits for the automatic refresh of the first epoch. Lost messages can fail an attempt, and the next follows after a pause.
pub(super) async fn until_refreshed(cluster: &Cluster, on: NodeId, key: &KeyId) -> Result<(), String> {
    let is_refreshed = |cluster: &Cluster| Ok(epoch_on(cluster, on, key)? > Some(Epoch::FIRST));
    cluster.until("a refresh to begin", |cluster| Ok(version_on(cluster, on, key)?.epoch > Epoch::FIRST)).await?;
    until_reshared(cluster, on, key).await?;
    if !is_refreshed(cluster)? {
        sleep(Duration::from_millis(limits::REFRESH_RETRY_MS)).await;
    }
    cluster.until("the first refresh", is_refreshed).await
}

pub(super) async fn until_reshared(cluster: &Cluster, on: NodeId, key: &KeyId) -> Result<(), String> {
    cluster.until("the resharing to end", |cluster| Ok(!is_resharing(cluster, on, key, KeyVersion::FIRST)?)).await
}

pub(super) async fn until_healed(cluster: &Cluster, key: &KeyId) -> Result<(), String> {
    let Err(why) = cluster.until("the whole roster to have a share", |cluster| is_healed(cluster, key)).await else {
        return Ok(());
    };
    let version = version_on(cluster, cluster.leader()?, key)?;
    let holders = version.core().map(|core| &core.holders);
    let VersionRecord { roster, stale, attempts, .. } = &version;
    let is_final = version.is_final();
    Err(format!(
        "{why}: roster {roster:?}, holders {holders:?}, stale {stale:?}, final {is_final}, attempts {attempts:?}"
    ))
}
