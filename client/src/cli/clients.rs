//! `symbolon client`.

use std::collections::BTreeMap;

use clap::Subcommand;
use symbolon_client::format::parse_public;
use symbolon_client::tenants::Tenant;
use symbolon_client::{Client, DataGrant, Error, Name};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::RequestId;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::backup::BACKUP_GROUP;
use symbolon_protocol::limits;
use symbolon_protocol::request::{Grant, Role};
use symbolon_protocol::state::records::ClientRecord;

use super::change::{BARRIER_DEADLINE, enforced};
use super::context::{Context, DEADLINE};
use super::out::{Done, usage};
use super::parse::AnyRole;
use super::{credentials, files, json, parse, policies, tenants};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Register a client, or grant an existing client another role
    Add(Add),
    /// List clients with their roles
    List,
    /// Remove a client and all its roles
    Remove {
        /// Name of the client
        #[arg(value_parser = parse::name)]
        name: Name,
    },
    /// Show or set the subjects that a client logs in as; it cannot approve their requests
    Subjects {
        /// Name of the client
        #[arg(value_parser = parse::name)]
        name: Name,
        /// All its subjects, such as alice@example.com [default: show them]
        subjects: Vec<String>,
        /// Remove all its subjects
        #[arg(long, conflicts_with = "subjects")]
        clear: bool,
    },
    /// Manage clients' second-factor credentials
    #[command(subcommand)]
    Credential(credentials::Command),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    /// Name of the client
    #[arg(value_parser = parse::name)]
    name: Name,
    /// Public key of the client: 64 hexadecimal digits, or a file (hexadecimal, PEM, DER, JWK or OpenSSH)
    #[arg(long, value_name = "KEY|FILE")]
    public_key: String,
    /// Role: admin (everything), key-admin (create and manage keys), signer (sign), auditor (read), operator (manage
    /// nodes and shares), backup (read, and run backups), broker (nothing, until a login role names it), encrypter, decrypter, deriver (derived keys and MACs), secret-reader, secret-writer or secret-admin
    /// (share, roll back and delete secrets)
    #[arg(long, value_parser = parse::any_role)]
    role: AnyRole,
    /// Keys that the role covers: a name or a pattern with * wildcards; admin, operator and backup cover all keys
    #[arg(long = "key", value_name = "PATTERN")]
    keys: Option<String>,
    /// Secrets that a secret-* role covers: a path or a pattern with * wildcards
    #[arg(long = "secret", value_name = "PATTERN", conflicts_with = "keys")]
    secrets: Option<String>,
    /// Confine the client to this tenant's keys and secrets, whatever its roles cover
    #[arg(long, value_parser = parse::tenant)]
    tenant: Option<Tenant>,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Add(args) => add(context, args).await,
        Command::List => list(context).await,
        Command::Credential(command) => credentials::run(context, command).await,
        Command::Subjects { name, subjects, clear } if clear || !subjects.is_empty() => {
            let client = context.client(DEADLINE).await?;
            warn_if_copied(context, &client, &subjects).await;
            let text =
                format!("client {name} logs in as {}", if clear { "nobody".to_owned() } else { subjects.join(", ") });
            let change = client.set_subjects(&name, subjects.into_iter().collect()).await?;
            policies::changed(context, &client, &name, &change, &text)
        }
        Command::Subjects { name, .. } => {
            let subjects = context.client(DEADLINE).await?.subjects(&name).await?;
            if context.out.is_json() {
                return context.out.json(&json::logins::Subjects { client: name.to_string(), subjects });
            }
            subjects.iter().try_for_each(|subject| context.out.line(subject))
        }
        Command::Remove { name } => {
            let client = context.client(BARRIER_DEADLINE).await?;
            let (request, enforcement) = client.remove_client(&name).await?;
            let enforcement = enforcement.as_ref();
            let shown = json::Enforcement::new(&client, enforcement);
            changed(context, &name, &request.to_string(), "is removed", shown)?;
            enforced(&context.out, &client, enforcement)
        }
    }
}

async fn add(context: &Context, args: Add) -> Done {
    let key = public_key(&args.public_key)?;
    let (role, is_for_secrets) = match args.role {
        AnyRole::Plain(role) => (role.name(), false),
        AnyRole::Data(role) => (role.name(), role.is_for_secrets()),
        AnyRole::Backup => ("backup", false),
        AnyRole::Broker => ("broker", false),
    };
    let pattern = match (args.role, args.keys, args.secrets) {
        (AnyRole::Backup, keys, None) if keys.as_ref().is_none_or(|keys| keys == "*") => "*".to_owned(),
        (AnyRole::Backup, ..) => {
            return usage("role `backup` is for the whole cluster", "leave --key and --secret out");
        }
        (AnyRole::Broker, None, None) => String::new(),
        (AnyRole::Broker, ..) => return usage("a broker has no keys or secrets", "leave --key and --secret out"),
        (_, Some(pattern), _) if !is_for_secrets => pattern,
        (_, _, Some(pattern)) if is_for_secrets => pattern,
        (AnyRole::Plain(role), None, None) if role.is_steward() => "*".to_owned(),
        // A role on everything is given on purpose only.
        _ => {
            let (what, hint) = match is_for_secrets {
                true => ("secrets", "name them with --secret PATH or --secret 'PATTERN*'"),
                false => ("keys", "name them with --key NAME or --key 'PATTERN*'"),
            };
            return usage(format!("role `{role}` requires the {what} that it applies to"), hint);
        }
    };
    let mut text = match args.role {
        AnyRole::Broker => "can be named as the broker of login roles".to_owned(),
        _ => format!("has role {role} on {pattern}"),
    };
    let client = context.client(if args.tenant.is_some() { BARRIER_DEADLINE } else { DEADLINE }).await?;
    let mut joined = None;
    if let Some(tenant) = &args.tenant {
        if matches!(args.role, AnyRole::Backup | AnyRole::Plain(Role::Admin | Role::Operator)) {
            return usage(format!("role `{role}` is for the whole cluster"), "leave --tenant out");
        }
        if !pattern.is_empty() {
            tenants::warn_if_outside(context, tenant, &pattern);
        }
        // Before the role, so that an interrupted command leaves no client unconfined.
        joined = tenants::join(&client, tenant, &args.name, key).await?;
        if joined.is_some() {
            tenants::warn_of_lost_roles(context, &client, tenant, &args.name).await;
        }
        text = format!("{text}, in tenant {tenant}");
    }
    let request = match args.role {
        AnyRole::Broker if let Some(joined) = &joined => joined.request_id,
        AnyRole::Broker => client.add_broker(&args.name, key).await?,
        AnyRole::Plain(role) => client.add_client(&args.name, key, Grant { role, keys: pattern }).await?,
        AnyRole::Data(role) => client.add_data_grant(&args.name, key, DataGrant { role, pattern }).await?,
        AnyRole::Backup => add_backup_service(&client, &args.name, key).await?,
    };
    let enforcement = joined.as_ref().and_then(|joined| joined.enforcement.as_ref());
    changed(context, &args.name, &request.to_string(), &text, json::Enforcement::new(&client, enforcement))?;
    enforced(&context.out, &client, enforcement)
}

/// A subject that was copied from a record, with its role, matches no login and so protects no approval.
async fn warn_if_copied(context: &Context, client: &Client, subjects: &[String]) {
    let roles = client.login_roles().await.unwrap_or_default();
    let prefixes: Vec<String> =
        roles.iter().map(|record| format!("{}:", record.role.name)).chain(["login/".to_owned()]).collect();
    for subject in subjects.iter().filter(|subject| prefixes.iter().any(|prefix| subject.starts_with(prefix))) {
        context.out.warn(&format!(
            "{subject:?} seems to include its login role, and then matches nobody: give the SUBJECT that `symbolon session list` shows"
        ));
    }
}

/// Takes two requests. Repeating it completes an interrupted call.
async fn add_backup_service(client: &Client, name: &Name, key: PublicKey) -> Done<RequestId> {
    // An earlier state version gives the group no rights, and refuses this with the hint to upgrade.
    client.settings().await?;
    let is_registered = |known: &ClientRecord| (&known.name, known.key) == (name, key);
    match client.add_client(name, key, Grant { role: Role::Auditor, keys: "*".to_owned() }).await {
        Err(error) if error.code() == ErrorCode::AlreadyExists && all(client).await?.iter().any(is_registered) => {}
        added => _ = added?,
    }
    let group = Name::new(BACKUP_GROUP).map_err(Refusal::from)?;
    Ok(client.add_to_group(&group, [name.clone()].into()).await?.request_id)
}

fn changed(context: &Context, name: &Name, request_id: &str, text: &str, enforcement: json::Enforcement) -> Done {
    if context.out.is_json() {
        let document = json::ClientChanged { client: name.to_string(), request_id: request_id.to_owned(), enforcement };
        return context.out.json(&document);
    }
    context.out.line(&format!("client {name} {text}"))
}

/// All clients, by name.
pub(super) async fn all(client: &Client) -> Done<Vec<ClientRecord>> {
    let mut clients = Vec::new();
    let mut after = String::new();
    loop {
        let page = client.list_clients(&after, limits::PAGE_ITEMS).await?;
        clients.extend(page.clients);
        match page.next {
            Some(next) => after = next,
            None => return Ok(clients),
        }
    }
}

async fn list(context: &Context) -> Done {
    let client = context.client(DEADLINE).await?;
    let clients = all(&client).await?;
    // Before state version 2 there are no roles for data, and nodes may not know the question.
    let is_too_old = client.node_status().await.is_ok_and(|status| status.state_version < 2);
    let data = if is_too_old { BTreeMap::new() } else { client.list_data_grants().await? };
    if context.out.is_json() {
        return context.out.json(&json::Clients::new(&clients, &data));
    }
    // Whoever may not list groups still sees the rest.
    let groups = client.groups().await.unwrap_or_default();
    let rows = clients.iter().map(|client| {
        let own = groups.iter().filter(|(_, members)| members.contains(&client.name));
        let tenant = own.filter_map(|(group, _)| Tenant::of_group(group)).map(|name| format!("only in tenant {name}"));
        let plain = client.grants.iter().map(|grant| (grant.role.name(), &grant.keys));
        let data = data.get(&client.name).into_iter().flatten().map(|grant| (grant.role.name(), &grant.pattern));
        let grants: Vec<String> =
            plain.chain(data).map(|(role, pattern)| format!("{role} on {pattern}")).chain(tenant).collect();
        vec![client.name.to_string(), client.key.to_string(), grants.join(", ")]
    });
    context.out.table(&["NAME", "PUBLIC KEY", "ROLES"], rows.collect())
}

/// A public key that was given as text or in a file.
pub(crate) fn public_key(text: &str) -> Done<PublicKey> {
    read_public_key(text, |bytes| {
        PublicKey::from_bytes(&parse_public(bytes).map_err(|error| error.to_string())?)
            .map_err(|error| error.to_string())
    })
}

/// The same, with any parser.
pub(super) fn read_public_key<K>(text: &str, parse: impl FnOnce(&[u8]) -> Result<K, String>) -> Done<K> {
    const HINT: &str = "give the public key in hexadecimal, or the path of its file";
    let bytes = files::key_or_file(text).map_err(|stop| stop.with_hint(HINT))?;
    let wrong = |error: String| {
        let message = format!("`{}` is not a public key: {error}", text.chars().take(80).collect::<String>());
        Error::new(ErrorCode::InvalidArgument, message).with_hint(HINT)
    };
    Ok(parse(&bytes).map_err(wrong)?)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_client::format::PublicFormat;
    use symbolon_protocol::identity::Identity;

    use super::super::out::Stop;
    use super::*;

    #[test]
    fn public_keys_are_read_from_text_and_files() {
        let key = Identity::from_seed(&[1; 32]).public();
        assert_eq!(public_key(&key.to_string()).unwrap(), key);
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        for format in [PublicFormat::Pem, PublicFormat::Der, PublicFormat::Ssh, PublicFormat::Raw] {
            std::fs::write(&path, format.encode(key.as_bytes(), "comment")).unwrap();
            assert_eq!(public_key(path.to_str().unwrap()).unwrap(), key, "{format:?}");
        }
        // The neutral element: every signature of a certain form would verify under it.
        assert!(public_key(&format!("01{}", "00".repeat(31))).is_err());
    }
    #[test]
    fn a_missing_file_is_told_from_a_bad_key() {
        let told = |text: &str| match public_key(text) {
            Err(Stop::Error(error)) => (error.code(), error.message().to_owned()),
            _ => (ErrorCode::Internal, String::new()),
        };
        let directory = tempfile::tempdir().unwrap();
        for name in ["bob.pub", "release", "abcd", "ssh-keys/bob.pub", "my key.pub"] {
            let path = directory.path().join(name);
            let (code, message) = told(path.to_str().unwrap());
            assert_eq!(code, ErrorCode::LocalFile, "{message}");
            assert!(message.contains(name) && message.contains("No such file"), "{message}");
        }
        assert_eq!(told("no-such-file.pub").0, ErrorCode::LocalFile);
        assert_eq!(told(directory.path().to_str().unwrap()).0, ErrorCode::LocalFile);
        let (short, line) = ("ab".repeat(31), format!("ssh-rsa {}", "A".repeat(80)));
        for text in [short.as_str(), &"0".repeat(40), &line, "-----BEGIN CERTIFICATE-----"] {
            let (code, message) = told(text);
            assert_eq!(code, ErrorCode::InvalidArgument, "{message}");
            assert!(message.contains("not a public key"), "{message}");
        }
    }
}
