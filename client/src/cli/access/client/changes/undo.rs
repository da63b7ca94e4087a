//! The commands that undo a change, if the cluster still is as that change left it.
//!
//! The present state decides, so it does not matter whether a proposal was approved or the change was undone since. A word in
//! capitals stands for what the cluster no longer knows.

mod access;
mod keys;
mod owners;
mod secrets;

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::delegation::{Delegations, RecordId};
use symbolon_client::secrets::SecretPath;
use symbolon_client::{Client, DataGrant, Error, Name, RemovedClient};
use symbolon_protocol::audit::question::LogLine;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::config::{Configuration, KeyConfiguration};
use symbolon_protocol::internal::delegation::{Delegation, DelegationCommand};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::{Action, AsCommand as _, ClientCommand, Command, DeletionCommand, SecretCommand};
use symbolon_protocol::state::secrets::SecretRecord;
use tokio::sync::OnceCell;

/// The first state version whose configuration can be read.
const HAS_CONFIGURATION: u32 = 4;

/// The cluster's present state, read when it is first needed.
pub(super) struct Present<'a> {
    client: &'a Client,
    /// The path, generation and version of each secret that the same client has written.
    written: BTreeSet<(&'a SecretPath, u64, u32)>,
    /// For each record of an owner that the same client has changed, whether the first of those changes created it.
    is_created: BTreeMap<(&'a Name, RecordId), bool>,
    configuration: OnceCell<Configuration>,
    keys: OnceCell<Vec<KeyConfiguration>>,
    removed: OnceCell<Vec<RemovedClient>>,
    secrets: BTreeMap<SecretPath, Option<SecretRecord>>,
}

impl<'a> Present<'a> {
    /// `commands` are all that will be undone, oldest first.
    pub(super) fn new(client: &'a Client, commands: impl Iterator<Item = &'a Command> + Clone) -> Self {
        let mut is_created = BTreeMap::new();
        for command in commands.clone() {
            if let Command::Delegation(DelegationCommand { owner, operation }) = command
                && let Some(id) = owners::record_of(operation)
            {
                is_created.entry((owner, id)).or_insert(matches!(operation, Delegation::Put { replaces: None, .. }));
            }
        }
        let written = commands.filter_map(|command| match command {
            Command::Secret(SecretCommand::Put { secret, .. }) => {
                Some((&secret.path, secret.generation, secret.version))
            }
            _ => None,
        });
        Self {
            client,
            written: written.collect(),
            is_created,
            configuration: OnceCell::new(),
            keys: OnceCell::new(),
            removed: OnceCell::new(),
            secrets: BTreeMap::new(),
        }
    }

    /// `line` is the command's entry in the history.
    pub(super) async fn undo(&mut self, command: &Command, line: &LogLine) -> Result<Vec<String>, Error> {
        let commands = match (command, &line.key) {
            (Command::Delegation(command), _) => {
                let undo = self.undo_record(command).await?;
                return Ok(Vec::from_iter(undo.map(|arguments| format!("vault {arguments}"))));
            }
            (Command::Secret(command), _) => Vec::from_iter(self.undo_secret(command).await?),
            (Command::Action(Action::RemoveClient { name }), _) => {
                Vec::from_iter(self.undo_removal(name, line.client.as_ref()).await?)
            }
            (Command::Client(ClientCommand::Suspend(name)), _) => {
                let is_suspended = self.client.suspended_clients().await?.iter().any(|one| one.client == *name);
                Vec::from_iter(is_suspended.then(|| format!("client resume {name}")))
            }
            (_, Some(key)) => self.undo_on_key(command, key).await?,
            (_, None) => access::undo_rules(command, self.configuration().await?),
        };
        Ok(commands.iter().map(|command| format!("symbolon {command}")).collect())
    }

    async fn undo_on_key(&self, command: &Command, key: &Name) -> Result<Vec<String>, Error> {
        Ok(match command {
            Command::Action(Action::DestroyKey { .. }) | Command::Deletion(DeletionCommand::Delete { .. }) => {
                Vec::from_iter(
                    self.has_version(key, KeyState::Destroying).await?.then(|| format!("key undelete {key}")),
                )
            }
            // A queued job would make its version active later.
            _ if matches!(command.as_action(), Some(Action::CreateKey { .. } | Action::RotateKey { .. }))
                && self.has_version(key, KeyState::Pending).await?
                && self.client.pending_rsa_version(key).await?.is_some() =>
            {
                vec![format!("key cancel {key}")]
            }
            // Unlike a deletion, this can be taken back if the key turns out to be needed.
            _ if matches!(command.as_action(), Some(Action::CreateKey { .. })) => {
                Vec::from_iter(self.has_version(key, KeyState::Active).await?.then(|| format!("key suspend {key}")))
            }
            Command::Action(Action::SuspendKey) => {
                Vec::from_iter(self.has_version(key, KeyState::Suspended).await?.then(|| format!("key resume {key}")))
            }
            Command::Action(Action::ScheduleKey { at_ms, planned }) => {
                let schedules = self.client.peek_key(key).await?.view.schedules;
                // Those of a removed client do not run.
                let waiting = schedules
                    .iter()
                    .filter(|one| (one.at_ms, &one.planned) == (*at_ms, planned) && one.client.is_some());
                waiting.map(|one| format!("key schedule {key} --cancel {}", one.number)).collect()
            }
            _ => {
                let rules = self.keys().await?.iter().find(|rules| rules.name == *key && !rules.is_deleted);
                rules.map(|rules| keys::undo_rules(command, rules)).unwrap_or_default()
            }
        })
    }

    async fn undo_removal(&self, name: &Name, by: Option<&Name>) -> Result<Option<String>, Error> {
        if self.configuration().await?.access.clients.contains_key(name) {
            return Ok(None);
        }
        let removed = self.removed.get_or_try_init(|| self.client.removed_clients()).await?;
        let identities = Vec::from_iter(removed.iter().filter(|one| one.name == *name && Some(&one.by) == by));
        let key = match identities.as_slice() {
            [] => return Ok(None),
            [only] => only.key.to_string(),
            // The others had been replaced, perhaps because they were stolen.
            _ => "EARLIER_KEY".to_owned(),
        };
        Ok(Some(format!("client add {name} --public-key {key} --role EARLIER_ROLE")))
    }

    async fn undo_secret(&mut self, command: &SecretCommand) -> Result<Option<String>, Error> {
        let Some(path) = command.path() else { return Ok(None) };
        if !self.secrets.contains_key(path) {
            let record = match self.client.show_secret(path).await {
                Err(error) if error.code() == ErrorCode::PermissionDenied => return Ok(None),
                Err(error) if error.code() == ErrorCode::NotFound => None,
                shown => Some(shown?.record),
            };
            self.secrets.insert(path.clone(), record);
        }
        let now = self.secrets.get(path).and_then(Option::as_ref);
        let is_suspect = |version| now.is_some_and(|now| self.written.contains(&(path, now.generation, version)));
        Ok(secrets::undo(command, now, is_suspect))
    }

    async fn undo_record(
        &self,
        DelegationCommand { owner, operation }: &DelegationCommand,
    ) -> Result<Option<String>, Error> {
        let Some(id) = owners::record_of(operation) else { return Ok(None) };
        // Only the owner can undo its changes, and that is a change too.
        if matches!(operation, Delegation::Remove(_)) && self.is_created.get(&(owner, id.clone())) == Some(&true) {
            return Ok(None);
        }
        // An owner's records end with it.
        let Some(entry) = self.configuration().await?.access.clients.get(owner) else { return Ok(None) };
        if !entry.access.data_grants.contains(&DataGrant::delegator()) {
            return Ok(None);
        }
        let records = Delegations::new(self.client.with_deadline(self.client.deadline()), owner.clone());
        Ok(owners::undo(operation, records.get(&id).await?.map(|stored| stored.record).as_ref()))
    }

    async fn has_version(&self, key: &Name, state: KeyState) -> Result<bool, Error> {
        match self.client.peek_key(key).await {
            Err(error) if error.code() == ErrorCode::NotFound => Ok(false),
            shown => Ok(shown?.view.versions.iter().any(|version| version.state == state)),
        }
    }

    async fn configuration(&self) -> Result<&Configuration, Error> {
        let read = async || {
            if self.client.state_version().await? < HAS_CONFIGURATION {
                return Ok(Configuration::default());
            }
            Ok(Configuration { settings: self.client.settings().await?, ..self.client.configuration().await? })
        };
        self.configuration.get_or_try_init(read).await
    }

    /// None if a policy hides one of them.
    async fn keys(&self) -> Result<&Vec<KeyConfiguration>, Error> {
        let read = async || {
            if self.client.state_version().await? < HAS_CONFIGURATION {
                return Ok(Vec::new());
            }
            match self.client.key_configurations().await {
                Err(error) if error.code() == ErrorCode::PermissionDenied => Ok(Vec::new()),
                keys => keys,
            }
        };
        self.keys.get_or_try_init(read).await
    }
}
