//! Undoes changes of access, settings and custodians.

use symbolon_client::Name;
use symbolon_files::escape::shell;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::config::{AccessState, ClientEntry, ConfigCommand, Configuration, Delta, Edit};
use symbolon_protocol::request::{
    Action, BackupCommand, ClientCommand, Command, GrantCommand, LoginCommand, SettingsCommand, TenantCommand,
};

/// What a client or group has lost was perhaps given by the same thief, so only the earlier file can say what belongs there.
const APPLY_EARLIER: &str = "config apply EARLIER_FILE --prune";

pub(super) fn undo_rules(
    command: &Command,
    Configuration { access, custody, settings, .. }: &Configuration,
) -> Vec<String> {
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
        Command::Action(Action::RemovePolicy { name }) => {
            (!access.policies.contains_key(name)).then(|| format!("policy put {name} EARLIER_FILE"))
        }
        Command::Action(Action::RemoveFromGroup { group, clients }) => {
            let mut remaining = clients.iter().filter_map(|name| access.clients.get(name));
            remaining.any(|client| !client.access.groups.contains(group)).then(|| APPLY_EARLIER.to_owned())
        }
        Command::Client(ClientCommand::RemoveGrants { name, grants, data_grants }) => {
            let held = access.clients.get(name).map(|client| &client.access);
            held.is_some_and(|held| !grants.is_subset(&held.grants) || !data_grants.is_subset(&held.data_grants))
                .then(|| APPLY_EARLIER.to_owned())
        }
        // Only what has made the cluster less safe.
        Command::Settings(SettingsCommand::Change { enable, disable }) => {
            let on = enable.intersection(settings).filter(|setting| !setting.protects());
            let off = disable.difference(settings).filter(|setting| setting.protects());
            let on = on.map(|setting| format!("cluster settings --disable {setting}"));
            return on.chain(off.map(|setting| format!("cluster settings --enable {setting}"))).collect();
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
        LoginCommand::RemoveRole(role) => {
            (!access.login_roles.contains_key(role)).then(|| format!("login-role add {role} EARLIER_OPTIONS"))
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
        Some(_) if after.is_none() && noun == "client" => format!("{APPLY_EARLIER} --readmit {name}"),
        Some(_) => APPLY_EARLIER.to_owned(),
    })
}
