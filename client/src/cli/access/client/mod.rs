//! `symbolon client`.

pub(super) mod changes;
pub(super) mod credential;
mod roles;
mod suspend;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Subcommand;
use symbolon_client::describe::time::format_rounded;
use symbolon_client::tenants::Tenant;
use symbolon_client::{Client, Error, Name, Proposal, Suspension};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::RequestId;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::backup::BACKUP_GROUP;
use symbolon_protocol::request::{Action, ClientCommand, Command as Request, Grant, LoginCommand, Role};
use symbolon_protocol::state::records::ClientRecord;

use self::roles::Assignment;
use super::{approvers, change, exact, json, side_effects, tenancy};
use crate::cli::common::clients::{GivenKey, all, role_name};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::{BARRIER_DEADLINE, enforced};
use crate::cli::common::out::{Done, Stop, fail, usage};
use crate::cli::common::{self, parse};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Register a client, or grant an existing client more roles
    Add(Add),
    /// List clients with their roles
    List {
        /// List the identities of removed clients instead
        #[arg(long)]
        removed: bool,
    },
    /// Stop a client and its sessions at once, without approvals; needs the setting client-suspension
    Suspend {
        /// Name of the client
        #[arg(value_parser = parse::name)]
        name: Name,
    },
    /// End the suspension of clients; needs the approvals of `client add`
    Resume(suspend::Resume),
    /// Show everything that a client has changed, and how to undo what is still in effect
    Changes(changes::Args),
    /// Remove a client and all its roles
    Remove {
        /// Name of the client
        #[arg(value_parser = parse::name)]
        name: Name,
    },
    /// Remove roles from a client, which keeps its other roles
    RemoveRole {
        /// Name of the client
        #[arg(value_parser = parse::name)]
        name: Name,
        #[command(flatten)]
        roles: roles::Args,
    },
    /// Give a client a new identity; it keeps its name, roles, groups, schedules and shared secrets
    SetIdentity {
        /// Name of the client
        #[arg(value_parser = parse::name)]
        name: Name,
        /// New public key, as for `client add`; give the current one to shorten an overlap
        #[arg(long, value_name = "KEY|FILE")]
        public_key: String,
        /// How long earlier identities stay valid, such as 1h; at most 90d [default: not at all]
        #[arg(long, value_name = "TIME", value_parser = parse::duration)]
        overlap: Option<Duration>,
    },
    /// Show or set the login subjects that belong to a client; the client cannot approve their requests
    Subjects {
        /// Name of the client
        #[arg(value_parser = parse::name)]
        name: Name,
        /// All its subjects, such as alice@example.com [default: show them]
        #[arg(value_parser = exact::subject)]
        subjects: Vec<String>,
        /// Remove all its subjects
        #[arg(long, conflicts_with = "subjects")]
        clear: bool,
    },
    /// Manage clients' second-factor credentials
    #[command(subcommand)]
    Credential(credential::Command),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    /// Name of the client
    #[arg(value_parser = parse::name)]
    name: Name,
    /// Public key of the client: 64 hexadecimal digits, or a file (hexadecimal, PEM, DER, JWK or OpenSSH)
    #[arg(long, value_name = "KEY|FILE")]
    public_key: String,
    #[command(flatten)]
    roles: roles::Args,
    /// Confine the client to this tenant's keys and secrets, whatever its roles cover
    #[arg(long, value_parser = parse::tenant)]
    tenant: Option<Tenant>,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Add(args) => add(context, args).await,
        Command::List { removed: false } => list(context).await,
        Command::List { removed: true } => list_removed(context).await,
        Command::Suspend { name } => suspend::suspend(context, &name).await,
        Command::Resume(args) => suspend::resume(context, args).await,
        Command::Changes(args) => changes::run(context, args).await,
        Command::Credential(command) => credential::run(context, command).await,
        Command::Subjects { name, subjects, clear } if clear || !subjects.is_empty() => {
            let client = context.client(DEADLINE).await?;
            warn_if_copied(context, &client, &subjects).await;
            let text =
                format!("client {name} logs in as {}", if clear { "nobody".to_owned() } else { subjects.join(", ") });
            let subjects = BTreeSet::from_iter(subjects);
            let command = LoginCommand::SetSubjects { client: name.clone(), subjects: subjects.clone() };
            let change =
                side_effects::reported(context, &client, command, client.set_subjects(&name, subjects)).await?;
            change::changed(context, &client, &name, &change, &text)
        }
        Command::Subjects { name, .. } => {
            let subjects = context.client(DEADLINE).await?.subjects(&name).await?;
            if context.out.is_json() {
                return context.out.json(&json::Subjects { client: name.to_string(), subjects });
            }
            subjects.iter().try_for_each(|subject| context.out.line(subject))
        }
        Command::RemoveRole { name, roles } => remove_roles(context, &name, &roles.assignments()?).await,
        Command::SetIdentity { name, public_key: key, overlap } => {
            set_identity(context, &name, &GivenKey::read(&key)?, overlap.unwrap_or_default()).await
        }
        Command::Remove { name } => {
            let client = context.client(BARRIER_DEADLINE).await?;
            let mut groups = client.groups().await.unwrap_or_default();
            groups.retain(|_, members| members.contains(&name));
            let command = Action::RemoveClient { name: name.clone() };
            let (request, enforcement) =
                side_effects::reported(context, &client, command, client.remove_client(&name)).await?;
            changes::warn_of_leftovers(context, &client, &name).await;
            approvers::warn_after_removal(context, &client, &groups.into_keys().collect()).await;
            let enforcement = enforcement.as_ref();
            let shown = common::json::Enforcement::new(&client, enforcement);
            changed(context, &name, &request.to_string(), "is removed", shown)?;
            enforced(&context.out, &client, enforcement)
        }
    }
}

async fn add(context: &Context, Add { name, public_key: given, roles, tenant }: Add) -> Done {
    let is_file = !symbolon_files::public_key::is_inline(&given);
    let given = GivenKey::read(&given)?;
    let key = given.key;
    let assignments = roles.assignments()?;
    let client = context.client(if tenant.is_some() { BARRIER_DEADLINE } else { DEADLINE }).await?;
    if assignments.iter().any(Assignment::is_cluster_wide) {
        given.check_committing(&client)?;
    } else if is_file && given.check_committing(&client).is_err() {
        context
            .out
            .warn("this cluster is strict, and the file shows no ML-DSA key: an identity without one cannot act here");
    }
    let registering = register(context, &client, (name, key), &assignments, tenant);
    tokio::join!(warn_if_removed(context, &client, key), registering).1
}

async fn register(
    context: &Context,
    client: &Client,
    (name, key): (Name, PublicKey),
    assignments: &[Assignment],
    tenant: Option<Tenant>,
) -> Done {
    let mut text = match assignments {
        [Assignment::Broker] => "can be named as the broker of login roles".to_owned(),
        _ => format!("has {}", described(assignments)),
    };
    let mut joined = None;
    if let Some(tenant) = &tenant {
        if let Some(wide) = assignments.iter().find(|assignment| assignment.is_cluster_wide()) {
            return usage(format!("role `{}` is for the whole cluster", wide.role()), "leave --tenant out");
        }
        for pattern in BTreeSet::from_iter(assignments.iter().filter_map(Assignment::pattern)) {
            tenancy::warn_if_outside(context, tenant, pattern);
        }
        // Before the roles, so that an interrupted command leaves no client unconfined.
        joined = tenancy::join(client, tenant, &name, key).await?;
        if joined.is_some() {
            tenancy::warn_of_lost_roles(context, client, tenant, &name).await;
        }
        text = format!("{text}, in tenant {tenant}");
    }
    let request = match (assignments, &joined) {
        ([Assignment::Broker], Some(joined)) => joined.request_id,
        _ => assign_all(client, &name, key, assignments).await?,
    };
    let enforcement = joined.as_ref().and_then(|joined| joined.enforcement.as_ref());
    changed(context, &name, &request.to_string(), &text, common::json::Enforcement::new(client, enforcement))?;
    enforced(&context.out, client, enforcement)
}

/// Not everybody who may add a client may list those that were removed.
pub(super) async fn warn_if_removed(context: &Context, client: &Client, key: PublicKey) {
    for removed in client.removed_clients().await.into_iter().flatten().filter(|removed| removed.key == key) {
        context.out.warn(&format!("{}: if it was stolen, the thief still has it", common::clients::removal(&removed)));
    }
}

/// One request for each. Those that the client has are skipped, so repeating the command completes it.
async fn assign_all(client: &Client, name: &Name, key: PublicKey, assignments: &[Assignment]) -> Done<RequestId> {
    let mut last = Err(Error::new(ErrorCode::InvalidArgument, "no role was given"));
    let mut waiting = Vec::new();
    let proposed = if assignments.len() > 1 { approvers::own_waiting(client).await } else { Vec::new() };
    for assignment in assignments {
        let is_about = |proposal: &&Proposal<Request>| assignment.is_granted_by(&proposal.body.action, name, key);
        let assigned = match proposed.iter().find(is_about) {
            Some(proposal) => Err(approvers::still_waiting(client, proposal.digest).await),
            None => assign(client, name, key, assignment).await,
        };
        match assigned {
            Ok(request) => last = Ok(request),
            Err(error) if error.proposal().is_some() => waiting.push(error),
            Err(error) if error.code() != ErrorCode::AlreadyExists => return Err(error.into()),
            Err(error) if is_registered(client, name, key).await => last = last.or(Err(error)),
            Err(error) => {
                let hint = "a name and a public key each belong to one client: choose another name for a new client, \
                            or replace the existing client's key with `symbolon client set-identity`";
                return Err(error.with_hint(hint).into());
            }
        }
    }
    match waiting.as_slice() {
        [] => Ok(last?),
        [only] => Err(only.clone().into()),
        all => Err(approvers::all_waiting(&Vec::from_iter(all.iter().filter_map(Error::proposal))).into()),
    }
}

async fn assign(client: &Client, name: &Name, key: PublicKey, assignment: &Assignment) -> Result<RequestId, Error> {
    match assignment.clone() {
        Assignment::Plain(grant) => client.add_client(name, key, grant).await,
        Assignment::Data(grant) => client.add_data_grant(name, key, grant).await,
        Assignment::Backup => add_backup_service(client, name, key).await,
        Assignment::Broker => client.add_broker(name, key).await,
    }
}

async fn is_registered(client: &Client, name: &Name, key: PublicKey) -> bool {
    all(client).await.is_ok_and(|clients| clients.iter().any(|known| (&known.name, known.key) == (name, key)))
}

async fn set_identity(context: &Context, name: &Name, given: &GivenKey, overlap: Duration) -> Done {
    let key = given.key;
    let client = context.client(BARRIER_DEADLINE).await?;
    given.check_committing(&client)?;
    warn_if_removed(context, &client, key).await;
    // Not everybody who may change a client may list them, but only an administrator changes another.
    let clients = match all(&client).await {
        Err(Stop::Error(error)) if error.code() == ErrorCode::PermissionDenied => Vec::new(),
        clients => clients?,
    };
    let is_own_identity_current = clients.iter().any(|known| known.key == client.identity());
    let listed = clients.into_iter().find(|known| known.name == *name);
    // An earlier run may have stopped halfway, or at an approval.
    let is_resumed = listed.as_ref().is_some_and(|known| known.key == key);
    let membership_signer = listed.filter(|known| known.grants.iter().any(|grant| grant.role.is_steward()));
    client.list_members().await?;
    if membership_signer.is_none() && client.members().is_steward(name) {
        return fail(
            ErrorCode::PermissionDenied,
            format!("`{name}` is an administrator or operator, and its roles cannot be read"),
        );
    }
    if membership_signer.is_some() && !is_resumed && !is_own_identity_current {
        let message = "only your current identity can change that of an administrator or operator";
        let hint = "nothing was changed; run this command with your new identity";
        return Err(Error::new(ErrorCode::PermissionDenied, message).with_hint(hint).into());
    }
    let move_seats = async || {
        let Some(membership_signer) = membership_signer.clone() else { return Ok(()) };
        client
            .move_seats(&ClientRecord { key, ..membership_signer })
            .await
            .map_err(|error| error.with_hint("the change is not complete: run this command again"))
    };
    if is_resumed {
        move_seats().await?;
    }
    let overlap_ms = u64::try_from(overlap.as_millis()).unwrap_or(u64::MAX);
    let command = Request::from(ClientCommand::SetIdentity { name: name.clone(), key, overlap_ms });
    if let Some(waiting) = approvers::own_waiting(&client).await.iter().find(|waiting| waiting.body.action == command) {
        return Err(approvers::still_waiting(&client, waiting.digest).await.into());
    }
    let earlier = match overlap_ms {
        0 => "no longer work".to_owned(),
        ms => format!("work for at most {}; an overlap is never extended", format_rounded(ms)),
    };
    let text = format!("has identity {key}; earlier identities {earlier}");
    let change = match client.set_identity(name, key, overlap).await {
        // It was approved before, and another approval would change nothing.
        Err(error)
            if let Some(proposal) = error.proposal().filter(|_| is_resumed)
                && client.overlaps_end_within(name, overlap).await? =>
        {
            let (request, _) = client.withdraw(&client.any_proposal(&proposal.to_string()).await?).await?;
            context
                .out
                .note("the change was approved before; the last approval reported whether every holder enforces it");
            return changed(context, name, &request.to_string(), &text, common::json::Enforcement::new(&client, None));
        }
        Err(error) if error.code() == ErrorCode::AlreadyExists => {
            return Err(error.with_hint("make another identity with `symbolon identity new`").into());
        }
        change => change?,
    };
    move_seats().await?;
    change::changed(context, &client, name, &change, &format!("client {name} {text}"))
}

async fn remove_roles(context: &Context, name: &Name, assignments: &[Assignment]) -> Done {
    let mut grants = BTreeSet::new();
    let mut data_grants = BTreeSet::new();
    for assignment in assignments {
        match assignment.clone() {
            Assignment::Plain(grant) => grants.insert(grant),
            Assignment::Data(grant) => data_grants.insert(grant),
            Assignment::Backup => {
                let hint =
                    format!("run `symbolon group remove {BACKUP_GROUP} {name}`, and remove the role auditor on '*'");
                return usage("role `backup` stands for a group and another role", &hint);
            }
            Assignment::Broker => {
                return usage(
                    "a client is a broker while a login role names it",
                    "change it with `symbolon login-role add`",
                );
            }
        };
    }
    let client = context.client(BARRIER_DEADLINE).await?;
    let command =
        ClientCommand::RemoveGrants { name: name.clone(), grants: grants.clone(), data_grants: data_grants.clone() };
    let change = client.remove_grants(name, grants, data_grants);
    let change = side_effects::reported(context, &client, command, change).await.map_err(Stop::from);
    let change = change.map_err(|stop| {
        stop.with_hint_for(ErrorCode::NotFound, "`symbolon client list` shows each role with its pattern")
            .with_hint_for(ErrorCode::Unsupported, "leave that role out, or use `symbolon client remove`")
    })?;
    change::changed(context, &client, name, &change, &format!("client {name} no longer has {}", described(assignments)))
}

fn described(assignments: &[Assignment]) -> String {
    let listed = Vec::from_iter(assignments.iter().map(ToString::to_string)).join(", ");
    format!("role{} {listed}", if assignments.len() == 1 { "" } else { "s" })
}

/// A subject that was copied from a record, with its role, matches no login and so protects no approval.
async fn warn_if_copied(context: &Context, client: &Client, subjects: &[String]) {
    subjects.iter().filter_map(|subject| exact::doubt(subject)).for_each(|doubt| context.out.warn(&doubt));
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
async fn add_backup_service(client: &Client, name: &Name, key: PublicKey) -> Result<RequestId, Error> {
    // An earlier state version gives the group no rights, and refuses this with the hint to upgrade.
    client.settings().await?;
    match client.add_client(name, key, Grant { role: Role::Auditor, keys: "*".to_owned() }).await {
        Err(error) if error.code() == ErrorCode::AlreadyExists && is_registered(client, name, key).await => {}
        added => _ = added?,
    }
    let group = Name::new(BACKUP_GROUP).map_err(Refusal::from)?;
    Ok(client.add_to_group(&group, [name.clone()].into()).await?.request_id)
}

fn changed(
    context: &Context,
    name: &Name,
    request_id: &str,
    text: &str,
    enforcement: common::json::Enforcement,
) -> Done {
    if context.out.is_json() {
        let document = json::ClientChanged { client: name.to_string(), request_id: request_id.to_owned(), enforcement };
        return context.out.json(&document);
    }
    context.out.line(&format!("client {name} {text}"))
}

async fn list(context: &Context) -> Done {
    let client = context.client(DEADLINE).await?;
    let clients = all(&client).await?;
    // Before state version 2 there are no roles for data, and nodes may not know the question.
    let is_too_old = client.state_version().await.is_ok_and(|version| version < 2);
    let data = if is_too_old { BTreeMap::new() } else { client.list_data_grants().await? };
    let suspended = client.suspended_clients().await?;
    if context.out.is_json() {
        return context.out.json(&json::Clients::new(&clients, &data, &suspended));
    }
    // Whoever may not list groups still sees the rest.
    let groups = client.groups().await.unwrap_or_default();
    let rows = clients.iter().map(|client| {
        let own = groups.iter().filter(|(_, members)| members.contains(&client.name));
        let runs_backups = own.clone().any(|(group, _)| group.as_str() == BACKUP_GROUP);
        let tenant = own.filter_map(|(group, _)| Tenant::of_group(group)).map(|name| format!("only in tenant {name}"));
        let plain = client.grants.iter().map(|grant| (role_name(grant, runs_backups), &grant.keys));
        let data = data.get(&client.name).into_iter().flatten().map(|grant| (grant.role.name(), &grant.pattern));
        let roles = plain.chain(data).map(|(role, pattern)| common::clients::held(role, pattern));
        let suspension = suspended.iter().filter(|suspension| suspension.client == client.name);
        let grants: Vec<String> = suspension.map(described_suspension).chain(roles).chain(tenant).collect();
        vec![client.name.to_string(), client.key.to_string(), grants.join(", ")]
    });
    // A restore brings back a suspension before its client.
    let unconfirmed =
        suspended.iter().filter(|one| clients.iter().all(|client| client.name != one.client)).map(|one| {
            vec![
                one.client.to_string(),
                "-".to_owned(),
                format!("{}, awaits `restore confirm`", described_suspension(one)),
            ]
        });
    context.out.table(&["NAME", "PUBLIC KEY", "ROLES"], rows.chain(unconfirmed).collect())
}

fn described_suspension(Suspension { by, since_ms, .. }: &Suspension) -> String {
    format!("SUSPENDED by {by} at {}", parse::rfc3339(*since_ms))
}

async fn list_removed(context: &Context) -> Done {
    let mut removed = context.client(DEADLINE).await?.removed_clients().await?;
    removed.sort_by_key(|one| one.removed_ms);
    let document = json::RemovedClients::new(&removed);
    if context.out.is_json() {
        return context.out.json(&document);
    }
    let rows = document.removed.into_iter().map(|one| vec![one.name, one.public_key, one.removed_by, one.time]);
    context.out.table(&["NAME", "PUBLIC KEY", "REMOVED BY", "TIME"], rows.collect())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_client::format::PublicFormat;
    use symbolon_protocol::identity::Identity;

    use super::*;

    fn public_key(text: &str) -> Done<PublicKey> {
        Ok(GivenKey::read(text)?.key)
    }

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
        let short = "ab".repeat(31);
        let line = format!("ssh-rsa {}", "A".repeat(80));
        for text in [short.as_str(), &"0".repeat(40), &line, "-----BEGIN CERTIFICATE-----"] {
            let (code, message) = told(text);
            assert_eq!(code, ErrorCode::InvalidArgument, "{message}");
            assert!(message.contains("not a public key"), "{message}");
        }
    }
}
