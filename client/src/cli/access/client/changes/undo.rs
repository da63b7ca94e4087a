//! The commands that undo a change, if the cluster still is as that change left it.
//!
//! The present state decides, so it does not matter whether a proposal was approved or the change was undone since.

use symbolon_client::{Client, Error, Name};
use symbolon_files::escape::shell;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::config::{AccessState, ClientEntry, ConfigCommand, Configuration, Delta, Edit};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::{
    Action, BackupCommand, ClientCommand, Command, DeletionCommand, GrantCommand, LoginCommand, SecretCommand,
    TenantCommand,
};

/// The cluster's present state, read when it is first needed.
pub(super) struct Present<'a> {
    client: &'a Client,
    configuration: Option<Configuration>,
}

impl<'a> Present<'a> {
    pub(super) const fn new(client: &'a Client) -> Self {
        Self { client, configuration: None }
    }

    /// `key` is the name of the key that the command's request is about.
    pub(super) async fn undo(&mut self, command: &Command, key: Option<&Name>) -> Result<Vec<String>, Error> {
        let commands = match (command, key) {
            (
                Command::Action(Action::DestroyKey { .. }) | Command::Deletion(DeletionCommand::Delete { .. }),
                Some(key),
            ) => Vec::from_iter(
                self.has_version(key, KeyState::Destroying).await?.then(|| format!("key undelete {key}")),
            ),
            (Command::Action(Action::SuspendKey), Some(key)) => {
                Vec::from_iter(self.has_version(key, KeyState::Suspended).await?.then(|| format!("key resume {key}")))
            }
            (Command::Action(Action::ScheduleKey { at_ms, planned }), Some(key)) => {
                let schedules = self.client.peek_key(key).await?.view.schedules;
                // Those of a removed client do not run.
                let waiting = schedules
                    .iter()
                    .filter(|one| (one.at_ms, &one.planned) == (*at_ms, planned) && one.client.is_some());
                waiting.map(|one| format!("key schedule {key} --cancel {}", one.number)).collect()
            }
            (Command::Client(ClientCommand::Suspend(name)), _) => {
                let is_suspended = self.client.suspended_clients().await?.iter().any(|one| one.client == *name);
                Vec::from_iter(is_suspended.then(|| format!("client resume {name}")))
            }
            (Command::Secret(SecretCommand::Share { path, client, until_ms }), _)
                if *until_ms > symbolon_client::now_ms() =>
            {
                vec![format!("secret share {} --with {client} --revoke", shell(path.as_str()))]
            }
            (Command::Action(_) | Command::Backup(_) | Command::Client(_) | Command::Config(_), _)
            | (Command::Grant(_) | Command::Login(_) | Command::Tenant(_), _) => {
                undo_rules(command, self.configuration().await?)
            }
            _ => Vec::new(),
        };
        Ok(commands.iter().map(|command| format!("symbolon {command}")).collect())
    }

    async fn has_version(&self, key: &Name, state: KeyState) -> Result<bool, Error> {
        match self.client.peek_key(key).await {
            Err(error) if error.code() == ErrorCode::NotFound => Ok(false),
            shown => Ok(shown?.view.versions.iter().any(|version| version.state == state)),
        }
    }

    async fn configuration(&mut self) -> Result<&Configuration, Error> {
        let configuration = match self.configuration.take() {
            Some(known) => known,
            None if self.client.state_version().await? < 4 => Configuration::default(),
            None => self.client.configuration().await?,
        };
        Ok(self.configuration.insert(configuration))
    }
}

fn undo_rules(command: &Command, Configuration { access, custody, .. }: &Configuration) -> Vec<String> {
    let undo = match command {
        Command::Backup(BackupCommand::SetCustodians(set)) => match custody {
            Some(record) if record.next.as_ref().is_some_and(|(_, next)| next == set) => {
                Some("custodian cancel".to_owned())
            }
            Some(record) if record.current == *set => Some("custodian set --threshold NUMBER FILE...".to_owned()),
            _ => None,
        },
        Command::Action(Action::AddToGroup { group, clients }) => {
            let is_member =
                |name: &&Name| access.clients.get(*name).is_some_and(|one| one.access.groups.contains(group));
            return clients.iter().filter(is_member).map(|name| format!("group remove {group} {name}")).collect();
        }
        Command::Action(Action::PutPolicy { name, text }) => {
            (access.policies.get(name) == Some(text)).then(|| format!("policy put {name} EARLIER_FILE"))
        }
        Command::Config(ConfigCommand::Upload(piece)) => return undo_edits(&piece.edits, access),
        Command::Config(ConfigCommand::Apply(change)) => return undo_edits(&change.last.edits, access),
        Command::Login(command) => undo_login(command, access),
        _ => undo_client(command, access),
    };
    Vec::from_iter(undo)
}

/// The client with this name, if it has this identity.
fn registered<'a>(access: &'a AccessState, name: &Name, key: &PublicKey) -> Option<&'a ClientEntry> {
    access.clients.get(name).filter(|client| client.key == *key)
}

fn undo_client(command: &Command, access: &AccessState) -> Option<String> {
    match command {
        Command::Action(Action::AddClient { name, key, grant }) => {
            let held = &registered(access, name, key)?.access;
            let is_only_role = held.grants.len() + held.data_grants.len() == 1;
            held.grants.contains(grant).then(|| match is_only_role || grant.role.is_steward() {
                true => format!("client remove {name}"),
                false => format!("client remove-role {name} --role {} --key {}", grant.role, shell(&grant.keys)),
            })
        }
        Command::Grant(GrantCommand::Add { name, key, grant }) => {
            let held = &registered(access, name, key)?.access;
            let is_only_role = held.grants.len() + held.data_grants.len() == 1;
            let option = if grant.role.name().starts_with("secret-") { "--secret" } else { "--key" };
            held.data_grants.contains(grant).then(|| match is_only_role {
                true => format!("client remove {name}"),
                false => format!("client remove-role {name} --role {} {option} {}", grant.role, shell(&grant.pattern)),
            })
        }
        Command::Tenant(TenantCommand::AddClient { name, key, .. }) => {
            registered(access, name, key).map(|_| format!("client remove {name}"))
        }
        Command::Client(ClientCommand::SetIdentity { name, key, .. }) => {
            registered(access, name, key).map(|_| format!("client set-identity {name} --public-key NEW_KEY"))
        }
        Command::Action(Action::AddCredential { client, key, .. }) => {
            access.clients.get(client).map(|_| format!("client credential remove {client} --public-key {key}"))
        }
        _ => None,
    }
}

fn undo_login(command: &LoginCommand, access: &AccessState) -> Option<String> {
    match command {
        LoginCommand::PutRole { role, .. } => {
            (access.login_roles.get(&role.name) == Some(role)).then(|| format!("login-role remove {}", role.name))
        }
        LoginCommand::SetSecretId { role, subject, hash: Some(_) } => {
            access.login_roles.get(role).map(|_| format!("login-role secret-id --remove -- {role} {}", shell(subject)))
        }
        LoginCommand::AddBroker { name, key } => registered(access, name, key).map(|_| format!("client remove {name}")),
        LoginCommand::AssignBroker { role, client } => {
            let is_broker = access.login_roles.get(role)?.brokers.contains(client);
            is_broker.then(|| format!("login-role add {role} --replace EARLIER_OPTIONS"))
        }
        _ => None,
    }
}

fn undo_edits(edits: &[Edit], access: &AccessState) -> Vec<String> {
    let undo = |edit: &Edit| match edit {
        Edit::Client(delta) => undo_delta("client", delta, access.clients.get(&delta.name)),
        Edit::LoginRole(delta) => undo_delta("login-role", delta, access.login_roles.get(&delta.name)),
        Edit::Policy(delta) => undo_delta("policy", delta, access.policies.get(&delta.name)),
        Edit::AddTenant(_) | Edit::RemoveTenant(_) => None,
    };
    edits.iter().filter_map(undo).collect()
}

fn undo_delta<T: PartialEq>(noun: &str, Delta { name, before, after }: &Delta<T>, now: Option<&T>) -> Option<String> {
    (now == after.as_ref()).then(|| match before {
        None => format!("{noun} remove {name}"),
        Some(_) => "config apply EARLIER_FILE --prune".to_owned(),
    })
}
