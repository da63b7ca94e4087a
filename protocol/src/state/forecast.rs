//! Predicts what a series of requests would need, by running the cluster's own checks on tables that are rebuilt from a
//! [`Configuration`] (`docs/spec/config.md`).
//!
//! A configuration lacks some facts. Every key counts as active and as having no parent, and every client as having a
//! second factor.

use std::collections::{BTreeMap, BTreeSet};

use super::access::policies::{self, PolicyRecord};
use super::access::policy::{Approval, Circumstances};
use super::access::rights::check_policies;
use super::backup::backups::Inclusion;
use super::backup::inclusions;
use super::configuration::{Configuration, KeyConfiguration};
use super::records::{self, ClientRecord, ClusterRecord, KeyRecord, Schedules, VersionRecord};
use super::{Stop, check_version, key_of, refuse, split_stop};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion, Name, Threshold};
use crate::base::table::StoreFault;
use crate::base::wire::{Wire, encode};
use crate::command::request::config::{AccessState, ClientAccess, ClientEntry, ConfigCommand};
use crate::command::request::properties::Access;
use crate::command::request::{
    Action, BackupCommand, Command, CredentialKind, KeyPolicy, RequestBody, SettingsCommand,
};
use crate::format::schema::replicated as schema;
use crate::format::v1::key::{Purpose, Suite};
use crate::model::lifecycle::KeyState;
use crate::model::settings::Setting;
use crate::state::log_key::LOG_KEY;

/// The tables that are rebuilt when access changes.
const ACCESS_TABLES: [&[u8]; 7] = [
    schema::CLIENTS,
    schema::CLIENT_NAMES,
    schema::ADMINISTRATORS,
    schema::GROUPS,
    schema::DATA_GRANTS,
    schema::POLICIES,
    schema::POLICY_SET,
];

/// What a permitted request needs before it takes effect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Needs {
    /// The approvals, all of which are needed.
    pub approvals: BTreeSet<Approval>,
    /// The needed approvals whose group has too few clients.
    pub out_of_reach: BTreeSet<Approval>,
    /// Whether the requester must sign with a second factor.
    pub second_factor: bool,
}

/// A model of a cluster, as far as its authorisation decisions depend on its configuration.
pub struct Forecast {
    cluster: ClusterRecord,
    access: AccessState,
    settings: BTreeSet<Setting>,
    tables: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Forecast {
    /// Builds the model of the cluster with this record, configuration and keys.
    #[must_use]
    pub fn new(cluster: ClusterRecord, configuration: &Configuration, keys: &BTreeMap<Name, KeyConfiguration>) -> Self {
        let Configuration { access, settings, .. } = configuration.clone();
        let tables = [(schema::cluster(), encode(&cluster)), (schema::settings(), encode(&settings))].into();
        let mut forecast = Self { cluster, access, settings, tables };
        forecast.put_access();
        for key in keys.values().filter(|key| !key.is_deleted) {
            forecast.put_key(key.id, &key.name, &key.tags, &key.policy, key.threshold);
            forecast.put_inclusion(&key.id, key.backup == Some(true));
        }
        forecast
    }

    /// What a request of a registered client needs. An atomic change of access must have all its edits in its last
    /// piece.
    ///
    /// # Errors
    /// The refusal by the roles, the policies or the state version.
    pub fn needs(&self, body: &RequestBody<Command>) -> Result<Needs, Refusal> {
        refusal_of(self.decide(body))
    }

    /// Updates the model as if a request had been approved and executed. `key` is the key that the request is about, or
    /// that it creates.
    ///
    /// # Errors
    /// `last_administrator` if nobody could change policies afterwards.
    pub fn follow(&mut self, body: &RequestBody<Command>, key: Option<KeyId>) -> Result<(), Refusal> {
        refusal_of(self.execute(body, key))
    }

    fn decide(&self, body: &RequestBody<Command>) -> Result<Needs, Stop> {
        let Some(client) = records::client_of(&self.tables, &body.client)? else {
            return refuse(ErrorCode::UnknownClient, format!("client identity {} is not registered", body.client));
        };
        check_version(&self.tables, body)?;
        if matches!(body.properties().access, Access::Administrator) && client.is_administrator() {
            return Ok(Needs::default());
        }
        let without_factor = Circumstances::of(body, self.cluster.time_ms);
        let mut needs = Needs::default();
        needs.approvals = match check_policies(&self.tables, &client, body, &without_factor) {
            Err(Stop::Refused(refusal)) if refusal.code == ErrorCode::SecondFactorNeeded => {
                needs.second_factor = true;
                check_policies(&self.tables, &client, body, &Circumstances { with_factor: true, ..without_factor })?
            }
            checked => checked?,
        };
        for approval in &needs.approvals {
            if !policies::can_be_approved(&self.tables, &client.name, &[approval.clone()].into(), Some(body))? {
                needs.out_of_reach.insert(approval.clone());
            }
        }
        Ok(needs)
    }

    fn execute(&mut self, body: &RequestBody<Command>, key: Option<KeyId>) -> Result<(), Stop> {
        match (&body.action, key) {
            (Command::Config(ConfigCommand::Apply(change)), _) => {
                self.access = self.access.after(&change.last.edits);
                self.change_access()?;
            }
            (Command::Action(Action::AddClient { name, key, grant }), _) => {
                let new = ClientEntry { key: *key, access: ClientAccess::default() };
                self.access.clients.entry(name.clone()).or_insert(new).access.grants.insert(grant.clone());
                self.change_access()?;
            }
            (Command::Action(Action::RemoveClient { name }), _) => {
                self.access.clients.remove(name);
                self.change_access()?;
            }
            (Command::Settings(SettingsCommand::Change { enable, disable }), _) => {
                self.settings = &(&self.settings | enable) - disable;
                self.tables.insert(schema::settings(), encode(&self.settings));
            }
            (Command::Action(Action::SetKeyPolicy { policy }), Some(id)) => {
                let record = KeyRecord { policy: policy.clone(), ..key_of(&self.tables, Some(id))? };
                self.put(schema::key_record(&id), &record);
            }
            (Command::Backup(command @ (BackupCommand::Include { .. } | BackupCommand::Exclude)), Some(id)) => {
                let is_included = matches!(command, BackupCommand::Include { .. });
                self.put_inclusion(&id, is_included);
            }
            (command, Some(id)) if let Some(new) = command.creates_key() => {
                self.put_key(id, new.name, new.tags, new.policy, new.plan.threshold);
                self.put_inclusion(&id, inclusions::requested(&self.tables, body)?.is_some());
            }
            // No decision depends on what the other steps of a plan change.
            _ => {}
        }
        Ok(())
    }

    fn change_access(&mut self) -> Result<(), Stop> {
        self.put_access();
        policies::check_administrators(&self.tables, &self.cluster)
    }

    fn put(&mut self, row: Vec<u8>, value: &impl Wire) {
        self.tables.insert(row, encode(value));
    }

    fn put_access(&mut self) {
        self.tables.retain(|row, _| !ACCESS_TABLES.iter().any(|table| row.starts_with(table)));
        let access = self.access.clone();
        if !access.policies.is_empty() {
            // The digest only keys the cache of compiled policies, so any value that differs between policy sets will
            // do.
            self.put(schema::policy_set(), &access.digest());
        }
        for (name, text) in access.policies {
            self.put(schema::policy(&name), &PolicyRecord { put_by: name.clone(), name, text, put_ms: 0 });
        }
        for (name, ClientEntry { key, access }) in access.clients {
            let credentials = [(key, CredentialKind::File)].into();
            let client = ClientRecord { name: name.clone(), key, grants: access.grants, added_ms: 0, credentials };
            if client.is_administrator() {
                self.put(schema::administrator(&name), &key);
            }
            self.put(schema::client(&name), &client);
            self.put(schema::client_name(&key), &name);
            self.put(schema::groups(&name), &access.groups);
            self.put(schema::data_grants(&name), &access.data_grants);
        }
    }

    fn put_key(
        &mut self,
        id: KeyId,
        name: &Name,
        tags: &BTreeMap<String, String>,
        policy: &KeyPolicy,
        threshold: Threshold,
    ) {
        let number = KeyVersion::FIRST;
        let record = KeyRecord {
            id,
            name: name.clone(),
            purpose: if name.as_str() == LOG_KEY { Purpose::Checkpoint } else { Purpose::Sign },
            suite: Suite::Ed25519,
            tags: tags.clone(),
            parent: None,
            created_by: name.clone(),
            created_ms: 0,
            current: Some(number),
            latest: number,
            policy: policy.clone(),
            lowered: None,
            schedules: Schedules::default(),
        };
        let version = VersionRecord::pending(number, Vec::new(), threshold, 0);
        self.put(schema::key_record(&id), &record);
        self.put(schema::key_name(name), &id);
        self.put(schema::version(&id, number), &VersionRecord { state: KeyState::Active, ..version });
    }

    fn put_inclusion(&mut self, id: &KeyId, is_included: bool) {
        self.put(schema::inclusion(id), &Inclusion { from_ms: is_included.then_some(0), ..Inclusion::default() });
    }
}

/// Turns a fault into a refusal. A forecast's tables are in memory, so a fault means a policy that this release cannot
/// read.
fn refusal_of<T>(result: Result<T, Stop>) -> Result<T, Refusal> {
    split_stop(result).unwrap_or_else(|StoreFault(cause)| Err(Refusal::new(ErrorCode::Unsupported, cause)))
}
