//! A restore as administrators see it.

use std::collections::BTreeSet;

use super::{RestoreRecord, awaits_confirmation, conflict, current, record, waiting_clients};
use crate::base::id::{KeyId, KeyVersion, Name};
use crate::base::table::{StoreFault, Tables, rows};
use crate::base::wire::decode;
use crate::format::schema::replicated as schema;
use crate::model::lifecycle::KeyState;
use crate::sharing::escrow::custodian::Custody;
use crate::state::access::policies;
use crate::state::backup::custody;
use crate::state::backup::snapshot::SavedClient;
use crate::state::keys::controls::Controls;
use crate::state::records;
use crate::state::secrets::store;

/// A key of the snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredKey {
    /// The key's id.
    pub id: KeyId,
    /// The key's name.
    pub name: Name,
    /// The versions that are part of the cluster.
    pub restored: BTreeSet<KeyVersion>,
    /// The versions that are neither restored nor destroyed.
    pub missing: BTreeSet<KeyVersion>,
    /// Whether every holder has activated every restored version.
    pub is_final: bool,
    /// The state of the key's newest restored version, or `suspended` if the whole key is.
    pub state: Option<KeyState>,
    /// Whether the key stays included in backups.
    pub included: bool,
    /// Whether the key is suspended only until an administrator confirms it.
    pub awaits_confirmation: bool,
}
crate::wire_struct!(RestoredKey { id, name, restored, missing, is_final, state, included, awaits_confirmation });

/// A restore and its staged keys and clients. A finished restore lists none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreView {
    /// The restore's terms and stage.
    pub record: RestoreRecord,
    /// The version of the membership.
    pub membership: u64,
    /// The keys of the snapshot, sorted by name.
    pub keys: Vec<RestoredKey>,
    /// Unconfirmed clients, each with the reason why it cannot be confirmed, if there is one.
    pub clients: Vec<(SavedClient, Option<String>)>,
    /// The clients that the cluster has: confirmed ones, and its own.
    pub registered: Vec<Name>,
    /// The policies in force.
    pub policies: Vec<Name>,
    /// The custodians in force.
    pub custody: Option<Custody>,
    /// How many versions of secrets are under key versions that the cluster has.
    pub secrets: u64,
    /// How many versions of secrets are under key versions that were not restored, and so cannot be read.
    pub unreadable_secrets: u64,
}
crate::wire_struct!(RestoreView {
    record,
    membership,
    keys,
    clients,
    registered,
    policies,
    custody,
    secrets,
    unreadable_secrets
});

impl RestoreView {
    /// Whether a client was a membership signer (an administrator or operator) of the old cluster, and is not
    /// registered now. Its identity may be why the old cluster was lost. Confirming it gives back its other roles and
    /// its groups.
    #[must_use]
    pub fn is_former_steward(&self, client: &records::ClientRecord) -> bool {
        client.is_steward() && !self.registered.contains(&client.name)
    }
}

/// The restore, if one was ever begun.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn show(tables: &impl Tables) -> Result<Option<RestoreView>, StoreFault> {
    let Some(record) = record(tables)? else { return Ok(None) };
    let cluster = records::cluster(tables)?;
    let mut keys = Vec::new();
    let mut clients = Vec::new();
    for saved in super::saved_keys(tables) {
        let saved = saved?;
        let id = saved.record.id;
        let versions = records::versions(tables, &id)?;
        let current = current(tables, &id)?.map(|(_, version)| version);
        let restored: BTreeSet<KeyVersion> = versions.iter().map(|version| version.number).collect();
        let missing = saved.versions.iter().filter(|(number, saved)| {
            saved.is_restorable(cluster.has_pending_deletion()) && !restored.contains(number)
        });
        let awaits = current.as_ref().map_or(Ok(false), |version| awaits_confirmation(tables, &saved, version))?;
        let is_deleted = current.as_ref().is_some_and(|version| version.state == KeyState::Destroying);
        let is_suspended = Controls::of(tables, &id)?.suspended && (awaits || !is_deleted);
        keys.push(RestoredKey {
            id,
            missing: missing.map(|(number, _)| *number).collect(),
            restored,
            included: saved.included,
            is_final: versions.iter().all(records::VersionRecord::is_final),
            state: current.map(|version| if is_suspended { KeyState::Suspended } else { version.state }),
            awaits_confirmation: awaits,
            name: saved.record.name,
        });
    }
    keys.sort_by(|a, b| a.name.cmp(&b.name));
    for client in waiting_clients(tables)? {
        let conflict = conflict(tables, &client.record)?;
        clients.push((client, conflict));
    }
    let registered =
        rows(tables, schema::CLIENT_NAMES).map(|row| Ok(decode(&row?.1)?)).collect::<Result<_, StoreFault>>()?;
    let policies = policies::all(tables)?.into_iter().map(|policy| policy.name).collect();
    let custody = custody::in_force(tables, cluster.time_ms)?;
    let membership = cluster.membership;
    let mut secrets = 0;
    let mut unreadable_secrets = 0;
    for ((key, version), count) in store::counts(tables)? {
        match tables.get(&schema::version(&key, version))? {
            Some(_) => secrets += count,
            None => unreadable_secrets += count,
        }
    }
    Ok(Some(RestoreView {
        record,
        membership,
        keys,
        clients,
        registered,
        policies,
        custody,
        secrets,
        unreadable_secrets,
    }))
}
