//! `restore`.

use std::collections::BTreeSet;

use serde::Serialize;
use symbolon_client::{DataRole, Name};
use symbolon_protocol::backup::snapshot::SavedClient;
use symbolon_protocol::internal::backup::BACKUP_GROUP;
use symbolon_protocol::state::restore::view::RestoreView;

use super::custodians::Custody;
use super::{numbers, texts};
use crate::cli::common::clients::role_name;
use crate::cli::common::parse::rfc3339;

/// `restore begin`.
#[derive(Debug, Serialize)]
pub(crate) struct Begun {
    pub(crate) id: String,
    pub(crate) source: String,
    pub(crate) fingerprint: String,
}

/// `restore deal`.
#[derive(Debug, Serialize)]
pub(crate) struct Dealt {
    pub(crate) custodian: String,
    pub(crate) versions: usize,
    pub(crate) cluster: String,
}

/// `restore apply` and `restore status`.
#[derive(Debug, Serialize)]
pub(crate) struct Restore {
    pub(crate) id: String,
    /// `importing`, `confirming` or `finished`.
    pub(crate) stage: &'static str,
    pub(crate) source: String,
    pub(crate) source_index: Option<u64>,
    pub(crate) source_time: Option<String>,
    /// What `--revocations` and `--history` changed, in words.
    pub(crate) updates: Vec<String>,
    pub(crate) keys: Vec<RestoredKey>,
    pub(crate) clients: Vec<RestoredClient>,
    pub(crate) custody: Option<Custody>,
    pub(crate) policies: Vec<String>,
    pub(crate) secret_versions: u64,
    /// Further ones, whose key version is not restored.
    pub(crate) unreadable_secret_versions: u64,
    pub(crate) strict: bool,
    /// The custodians of a change that waits for its delay.
    pub(crate) next_custody: Option<Custody>,
    /// What is left to do. Null while the import runs, and below state version 4.
    pub(crate) steps: Option<Vec<Step>>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Step {
    pub(crate) id: String,
    pub(crate) kind: &'static str,
    pub(crate) what: String,
    pub(crate) command: String,
    /// What to consider first, or to do instead.
    pub(crate) note: Option<String>,
}

/// `restore dismiss`, `restore lift`, and `restore confirm` of mounts alone.
#[derive(Debug, Serialize)]
pub(crate) struct Closed {
    /// The ids of the steps.
    pub(crate) closed: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct RestoredKey {
    pub(crate) name: String,
    key_id: String,
    pub(crate) state: Option<&'static str>,
    pub(crate) awaits_confirmation: bool,
    pub(crate) included: bool,
    pub(crate) restored: Vec<u32>,
    pub(crate) missing: Vec<u32>,
}

#[derive(Debug, Serialize)]
pub(crate) struct RestoredClient {
    pub(crate) name: String,
    public_key: String,
    roles: Vec<String>,
    /// As `client list` shows them.
    #[serde(skip)]
    pub(crate) shown_roles: Vec<String>,
    pub(crate) groups: Vec<String>,
    /// Whether `--all` leaves it out: it was an administrator or operator, and is none of the new cluster.
    pub(crate) only_by_name: bool,
    /// Why it cannot be confirmed.
    pub(crate) conflict: Option<String>,
}

impl Restore {
    /// `owners` are the waiting clients that have the role `delegator`, which the view leaves out.
    pub(crate) fn new(view: &RestoreView, owners: &BTreeSet<Name>) -> Self {
        let keys = view.keys.iter().map(|key| RestoredKey {
            name: key.name.to_string(),
            key_id: key.id.to_string(),
            state: key.state.map(|state| state.name()),
            awaits_confirmation: key.awaits_confirmation,
            included: key.included,
            restored: numbers(&key.restored),
            missing: numbers(&key.missing),
        });
        let roles = |client: &SavedClient, runs_backups| {
            let plain = client.record.grants.iter().map(|grant| (role_name(grant, runs_backups), &grant.keys));
            let data = client.data_grants.iter().map(|grant| (grant.role.name(), &grant.pattern));
            let delegator = owners.contains(&client.record.name).then(|| DataRole::Delegator.to_string());
            plain.chain(data).map(|(role, pattern)| format!("{role} on {pattern}")).chain(delegator).collect()
        };
        let clients = view.clients.iter().map(|(client, conflict)| RestoredClient {
            name: client.record.name.to_string(),
            public_key: client.record.key.to_string(),
            roles: roles(client, false),
            shown_roles: roles(client, client.groups.iter().any(|group| group.as_str() == BACKUP_GROUP)),
            groups: texts(&client.groups),
            only_by_name: view.is_former_steward(&client.record),
            conflict: conflict.clone(),
        });
        let origin = view.record.loaded.map(|loaded| loaded.origin);
        Self {
            id: view.record.id.to_string(),
            stage: view.record.stage.name(),
            source: view.record.terms.source.to_string(),
            source_index: origin.map(|origin| origin.index),
            source_time: origin.map(|origin| rfc3339(origin.time_ms)),
            updates: Vec::new(),
            custody: view.custody.as_ref().map(Custody::new),
            keys: keys.collect(),
            clients: clients.collect(),
            policies: texts(&view.policies),
            secret_versions: view.secrets,
            unreadable_secret_versions: view.unreadable_secrets,
            strict: false,
            next_custody: None,
            steps: None,
        }
    }
}

/// `restore confirm`.
#[derive(Debug, Serialize)]
pub(crate) struct Finished {
    pub(crate) keys: Vec<String>,
    pub(crate) clients: Vec<String>,
    pub(crate) suspended_keys: Vec<String>,
    pub(crate) forgotten_clients: Vec<String>,
    /// The steps that the command has taken, in words.
    pub(crate) done: Vec<String>,
    /// What is left to do. Null below state version 4.
    pub(crate) steps: Option<Vec<Step>>,
}

/// `restore release`.
#[derive(Debug, Serialize)]
pub(crate) struct Named {
    pub(crate) key: String,
}
