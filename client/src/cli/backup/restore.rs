//! `symbolon restore`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use rand_core::OsRng;
use symbolon_client::backup::folder::Folder;
use symbolon_client::backup::{Confirmation, Evidence, HandoverFile};
use symbolon_client::mounts::Engine;
use symbolon_client::{Client, Error, Name, load_genesis};
use symbolon_files::input::read_text;
use symbolon_files::secret::SecretFile;
use symbolon_protocol::backup::archive::Archive;
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::backup::handover::{Handover, Invitation, Terms};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{ClusterId, Threshold};
use symbolon_protocol::internal::backup::StateFile;
use symbolon_protocol::state::restore::Stage;
use symbolon_protocol::state::restore::view::RestoreView;

use super::archive::{cluster_id, custodian_key, invalid, is_folder, load, verified, warn_unreadable};
use super::folder::{Opened, show_dealt};
use super::json;
use crate::cli::audit::log_key::log_key;
use crate::cli::audit::proofs::{FILE_BYTES, read_audit_file};
use crate::cli::common::context::{Context, DEADLINE, KEY_DEADLINE};
use crate::cli::common::meter::Meter;
use crate::cli::common::out::{Done, first_of, usage};
use crate::cli::common::{files, parse};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Step 1, in the new cluster: start a restore and write the invitation for the custodians
    Begin(Begin),
    /// Step 2, by each custodian, offline: reshare the keys in a backup to the new cluster, as a handover file
    ///
    /// To restore from a stopped node's directory instead, use `symbolond restore deal`.
    Deal(Deal),
    /// Step 3, in the new cluster: restore the keys from the handover files; safe to repeat
    Apply(Apply),
    /// Step 4, in the new cluster: enable the restored keys and clients, and finish the restore
    Confirm(Confirm),
    /// Show the progress of the restore and what awaits confirmation
    Status,
    /// Let a new key take the name of one that the restore did not bring back
    Release {
        /// Name of the lost key
        #[arg(value_parser = parse::name)]
        key: Name,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Begin {
    /// The old cluster: its backup folder, a backup file, its genesis file, or its id
    #[arg(long, value_name = "FILE|ID")]
    from: String,
    /// Invitation file to write
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Holders required to use each key [default: a majority of the roster, or the key's old threshold if higher]
    #[arg(long, value_name = "T")]
    threshold: Option<usize>,
    /// Holders of every key [default: all nodes of the genesis file]
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    roster: Vec<Name>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Deal {
    /// Backup folder, or backup file; all custodians must use the same file
    backup: PathBuf,
    /// The custodian's private key
    #[arg(long, value_name = "FILE")]
    key: SecretFile,
    /// File written by `restore begin`
    #[arg(long, value_name = "FILE")]
    invitation: PathBuf,
    /// Id of the new cluster, obtained from its administrators in person or by phone
    #[arg(long, value_name = "ID", value_parser = cluster_id)]
    fingerprint: ClusterId,
    /// Handover file to write
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// With a folder: restore the state up to this log entry [default: the newest]
    #[arg(long, value_name = "ENTRY")]
    as_of: Option<u64>,
    /// With a folder: old nodes whose dealings are left out; all custodians must name the same ones
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    without: Vec<Name>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Apply {
    /// Files written by `symbolon restore deal` or `symbolond restore deal`
    #[arg(required = true)]
    handovers: Vec<PathBuf>,
    /// The old cluster's newest list from `symbolon revocations --out`
    #[arg(long, value_name = "FILE")]
    revocations: Option<PathBuf>,
    /// The old cluster's newest history from `symbolon audit export`
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// The old cluster's public log key, or a file containing it, if it is newer than the backup
    #[arg(long, value_name = "KEY")]
    log_key: Option<String>,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true))]
pub(crate) struct Confirm {
    /// Confirm every key that was in use, and every client but former administrators and operators
    #[arg(long, group = "what", conflicts_with_all = ["keys", "none"])]
    all: bool,
    /// Confirm nothing: keys stay suspended until `key resume`, and clients must be added again
    #[arg(long, group = "what", conflicts_with_all = ["keys", "clients"])]
    none: bool,
    /// Keys to confirm; the others stay suspended
    #[arg(long = "key", group = "what", value_name = "KEY,...", value_delimiter = ',', value_parser = parse::name)]
    keys: Vec<Name>,
    /// Clients to confirm; the others are removed
    #[arg(long = "client", group = "what", value_name = "NAME,...", value_delimiter = ',', value_parser = parse::name)]
    clients: Vec<Name>,
    /// With --all: keys that stay suspended
    #[arg(long, requires = "all", value_name = "KEY,...", value_delimiter = ',', value_parser = parse::name)]
    except_key: Vec<Name>,
    /// With --all: clients to remove
    #[arg(long, requires = "all", value_name = "NAME,...", value_delimiter = ',', value_parser = parse::name)]
    except_client: Vec<Name>,
    /// Restored policies to remove, such as one that locks the new administrators out
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = parse::name)]
    drop_policy: Vec<Name>,
    /// Finish even if some key versions are missing. They and the data that they protect can then never be restored
    /// into this cluster
    #[arg(long)]
    abandon_missing: bool,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Begin(args) => begin(context, args).await,
        Command::Deal(args) => deal(context, &args),
        Command::Apply(args) => apply(context, args).await,
        Command::Confirm(args) => confirm(context, args).await,
        Command::Status => show(context, &json::Restore::new(&context.client(DEADLINE).await?.restore_status().await?)),
        Command::Release { key } => {
            context.client(DEADLINE).await?.release_lost_name(&key).await?;
            match context.out.is_json() {
                true => context.out.json(&json::Named { key: key.to_string() }),
                false => context.out.line(&format!("a new key can be named {key}")),
            }
        }
    }
}

fn source(from: &str) -> Done<ClusterId> {
    let path = Path::new(from);
    match cluster_id(from).ok().or_else(|| load_genesis(path).ok().map(|genesis| genesis.cluster_id())) {
        Some(id) => Ok(id),
        None if path.is_dir() => {
            let newest = Folder::open(path)?.chain_paths(u64::MAX)?;
            let full = newest.first().map_or(path, |full| &full.path);
            Ok(load::<StateFile>(full)?.lineage.genesis.cluster_id())
        }
        None => load::<Archive>(path).map(|archive| archive.lineage.genesis.cluster_id()),
    }
}

async fn begin(context: &Context, args: Begin) -> Done {
    let out = context.outputs().reading([&args.from]).claim(&args.out)?;
    let source = source(&args.from)
        .map_err(|stop| stop.with_hint("--from takes a backup folder or file, a genesis file or a cluster id"))?;
    let client = context.client(DEADLINE).await?;
    let members = &client.trust().genesis().members;
    known("node of the genesis file", &args.roster, members.values().map(|member| &member.name))?;
    let chosen = members.iter().filter(|(_, member)| args.roster.is_empty() || args.roster.contains(&member.name));
    let roster: Vec<_> = chosen.map(|(node, _)| *node).collect();
    let threshold = args.threshold.and_then(|threshold| Threshold::new(threshold, roster.len()));
    if threshold.is_none() && args.threshold.is_some() {
        return usage(format!("the threshold must be between 2 and {}", roster.len()), "correct --threshold");
    }
    let earlier = client.restore_status().await.ok().map(|view| view.record.id);
    let invitation =
        client.begin_restore(Terms { source, roster, threshold }).await.map_err(|error| match error.code() {
            ErrorCode::WrongState => error.with_hint("restore into a new cluster, or see `symbolon restore status`"),
            _ => error,
        })?;
    if earlier.is_some_and(|id| id != invitation.restore) {
        context.out.warn("the terms have changed: earlier invitations and their handovers no longer work");
    }
    out.write(&invitation.to_file())?;
    let fingerprint = client.trust().cluster().to_string();
    if context.out.is_json() {
        return context.out.json(&json::Begun {
            id: invitation.restore.to_string(),
            source: source.to_string(),
            fingerprint,
        });
    }
    context.out.line(&format!(
        "wrote {}: keys of cluster {source} go to {}",
        args.out.display(),
        invitation.summary()
    ))?;
    context.out.line(&format!("fingerprint {fingerprint}"))?;
    context.out.note("send the file to each dealer, and tell them the fingerprint in person or by phone");
    Ok(())
}

fn deal(context: &Context, args: &Deal) -> Done {
    let key_path = args.key.existing()?;
    let out = context.outputs().reading([&args.backup, key_path, &args.invitation]).claim(&args.out)?;
    let key = custodian_key(key_path)?;
    let invitation = load::<Invitation>(&args.invitation)?;
    if is_folder(&args.backup, args.as_of.is_some() || !args.without.is_empty())? {
        let mut files = Vec::new();
        let opened = Opened::new(context, &args.backup, args.as_of, |file| files.push(file.clone()))?;
        return opened.deal((&invitation, &args.fingerprint), (&key, &args.without), files, &out);
    }
    let archive = load::<Archive>(&args.backup)?;
    let meter = Meter::new(context);
    let accepted = invitation.accept(&args.fingerprint, &archive.lineage.genesis.cluster_id());
    let accepted =
        accepted.map_err(|refusal| Error::from(refusal).with_hint("ask the new cluster's administrators"))?;
    let verified = verified(&meter, &args.backup, &archive)?;
    let handover =
        accepted.deal_archive(&verified, &key, &mut OsRng, &mut meter.counter("dealing", archive.parts.len()));
    let handover = handover.map_err(invalid(&args.backup))?;
    drop(meter);
    out.write(&handover.to_file())?;
    let custodian = verified.custody().name_of(handover.content.dealer).map(Name::to_string).unwrap_or_default();
    let versions = handover.content.dealings.len();
    show_dealt(
        context,
        &json::Dealt { custodian, versions, cluster: args.fingerprint.to_string() },
        &invitation,
        &args.out,
    )
}

async fn apply(context: &Context, args: Apply) -> Done {
    let open = |path: &Path| HandoverFile::open(path).map_or_else(|| load::<Handover>(path).map(Into::into), Ok);
    let handovers = args.handovers.iter().map(|path| Ok((path.display().to_string(), open(path)?)));
    let handovers = handovers.collect::<Done<_>>()?;
    let refused = |path| files::refused(ErrorCode::VerificationFailed, path);
    let mut evidence = Evidence::default();
    evidence.revocations =
        args.revocations.as_deref().map(|path| read_text(path, FILE_BYTES).map_err(refused(path))).transpose()?;
    evidence.history = args.history.as_deref().map(|path| read_audit_file(path).map_err(refused(path))).transpose()?;
    if let Some(given) = &args.log_key {
        evidence.log_key = Some(log_key(context, Some(given)).await?);
    }
    let client = context.client(KEY_DEADLINE).await?;
    let meter = Meter::new(context);
    let imported = client.import_files(handovers, &evidence, &|step, done, due| meter.show(step, done, due)).await?;
    drop(meter);
    imported.warnings.iter().for_each(|warning| context.out.warn(warning));
    warn_unreadable(context, "restored", &imported.unreadable_secrets);
    warn_login_roles(context, &client).await;
    show(context, &json::Restore { updates: imported.updates, ..json::Restore::new(&imported.view) })?;
    if imported.view.record.stage != Stage::Importing {
        return Ok(());
    }
    let causes: String = imported.missing.first().map(|first| format!(": {first}")).unwrap_or_default();
    let hint = "repeat with the handovers of more dealers, or give them up, and any data that they protect, with `symbolon restore confirm --abandon-missing`";
    Err(Error::new(ErrorCode::BelowThreshold, format!("some key versions are not restored{causes}"))
        .with_hint(hint)
        .into())
}

async fn warn_login_roles(context: &Context, client: &Client) {
    let roles = async { if client.supports_deletion().await? { client.login_roles().await } else { Ok(Vec::new()) } };
    let names = match roles.await {
        Ok(roles) if roles.is_empty() => return,
        Ok(roles) => first_of(roles.iter().map(|record| &record.role.name)),
        Err(error) => format!("they cannot be listed now: {error}"),
    };
    context.out.warn(&format!(
        "restored login roles work again once their brokers are confirmed; check them with `symbolon login-role show`: {names}"
    ));
}

fn show(context: &Context, restore: &json::Restore) -> Done {
    let out = &context.out;
    if out.is_json() {
        return out.json(restore);
    }
    out.line(&format!("restore from cluster {}: {}", restore.source, restore.stage))?;
    if let (Some(index), Some(time)) = (restore.source_index, &restore.source_time) {
        out.line(&format!("as of its entry {index}, {time}"))?;
    }
    restore.updates.iter().try_for_each(|update| out.line(&format!("since then: {update}")))?;
    let list = |numbers: &[u32]| if numbers.is_empty() { "-".to_owned() } else { first_of(numbers.iter()) };
    if !restore.keys.is_empty() {
        let rows = restore.keys.iter().map(|key| {
            let state = match key.state {
                Some(_) if key.awaits_confirmation => "awaits confirmation",
                Some(state) => state,
                None if key.missing.is_empty() => "skipped: no version in the backup",
                None => "not restored",
            };
            vec![
                key.name.clone(),
                state.to_owned(),
                list(&key.restored),
                list(&key.missing),
                String::from(if key.included { "yes" } else { "no" }),
            ]
        });
        out.line("")?;
        out.table(&["KEY", "STATE", "RESTORED", "MISSING", "IN BACKUPS"], rows.collect())?;
    }
    if !restore.clients.is_empty() {
        let rows = restore.clients.iter().map(|client| {
            let awaits =
                if client.only_by_name { "only with --client, and without that role" } else { "awaits confirmation" };
            let state = client.conflict.clone().unwrap_or_else(|| awaits.to_owned());
            vec![client.name.clone(), client.roles.join(", "), client.groups.join(", "), state]
        });
        out.line("")?;
        out.table(&["CLIENT", "ROLES", "GROUPS", "STATE"], rows.collect())?;
    }
    match (restore.secret_versions, restore.unreadable_secret_versions) {
        (0, 0) => {}
        (1, 0) => out.line("1 version of a secret is restored")?,
        (count, 0) => out.line(&format!("{count} versions of secrets are restored"))?,
        (count, lost) => {
            out.line(&format!("{count} versions of secrets are restored; {lost} lack their key version"))?
        }
    }
    if let Some(custody) = &restore.custody {
        out.line(&format!("later backups go to {}", custody.summary()))?;
    }
    if !restore.policies.is_empty() {
        out.line(&format!("policies in force: {}", restore.policies.join(", ")))?;
    }
    if restore.stage == Stage::Confirming.name() {
        out.note("leave out what was withdrawn since, then run `symbolon restore confirm --all`");
    }
    Ok(())
}

/// Refuses a name that is not among those there are.
fn known<'a>(what: &str, given: &[Name], all: impl Iterator<Item = &'a Name>) -> Done {
    let all: BTreeSet<&Name> = all.collect();
    match given.iter().find(|name| !all.contains(name)) {
        Some(name) => usage(format!("`{name}` is no {what}"), "nothing was changed; check the name"),
        None => Ok(()),
    }
}

/// What the arguments select. Names that were confirmed or dropped before are skipped, so the command can be repeated.
fn selection(args: &Confirm, view: &RestoreView) -> Done<Confirmation> {
    let waiting = || view.clients.iter().map(|(client, _)| &client.record.name);
    known("restored key", &[&args.keys[..], &args.except_key].concat(), view.keys.iter().map(|key| &key.name))?;
    known("restored client", &args.clients, waiting().chain(&view.registered))?;
    known("client that awaits confirmation", &args.except_client, waiting())?;
    let wants =
        |name: &Name, only: &[Name], except: &[Name]| only.contains(name) || (args.all && !except.contains(name));
    let keys = view.keys.iter().filter(|key| key.awaits_confirmation && wants(&key.name, &args.keys, &args.except_key));
    let clients = view.clients.iter().filter(|(client, conflict)| {
        let is_named = args.clients.contains(&client.record.name);
        let is_wanted = wants(&client.record.name, &args.clients, &args.except_client);
        conflict.is_none() && is_wanted && (is_named || !view.is_former_steward(&client.record))
    });
    let mut confirmation = Confirmation::default();
    confirmation.keys = keys.map(|key| key.id).collect();
    confirmation.clients = clients.map(|(client, _)| client.record.name.clone()).collect();
    confirmation.drop_policies = args.drop_policy.iter().filter(|name| view.policies.contains(name)).cloned().collect();
    Ok(confirmation)
}

/// No backup has the leases of database users.
async fn warn_of_lost_leases(context: &Context, client: &Client) {
    let mounts = client.mounts("").await.map(|page| page.mounts).unwrap_or_default();
    for mount in mounts.iter().filter(|mount| mount.engine == Engine::Database) {
        context.out.warn(&format!(
            "the leases of mount `{0}` are not restored, and their users can log in until they expire. Unless this is a drill, drop \
             them: `vault write sys/leases/revoke-prefix/{0} include_unknown=true`",
            mount.path
        ));
    }
}

async fn confirm(context: &Context, args: Confirm) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    let view = client.restore_status().await?;
    let is_incomplete = view.record.loaded.is_none() || view.keys.iter().any(|key| !key.missing.is_empty());
    match view.record.stage {
        Stage::Finished => {
            let error = Error::new(ErrorCode::WrongState, "the restore is finished");
            return Err(error.with_hint("use `symbolon key resume` and `symbolon client add`").into());
        }
        Stage::Importing if is_incomplete && !args.abandon_missing => {
            let error = Error::new(ErrorCode::WrongState, "some key versions are not restored yet");
            return Err(error.with_hint("run `symbolon restore apply`, or give them up, and any data that they protect, with --abandon-missing").into());
        }
        _ => {}
    }
    let confirmation = selection(&args, &view)?;
    client.finish_restore(&confirmation).await.map_err(|error| match error.code() {
        ErrorCode::LastAdministrator => {
            error.with_hint("the restored policies lock the administrators out: repeat with --drop-policy NAME")
        }
        _ => error,
    })?;
    warn_of_lost_leases(context, &client).await;
    let names = |confirmed: bool| {
        let keys =
            view.keys.iter().filter(|key| key.awaits_confirmation && confirmation.keys.contains(&key.id) == confirmed);
        let clients = view.clients.iter().map(|(client, _)| &client.record.name);
        let clients = clients.filter(|name| confirmation.clients.contains(*name) == confirmed);
        (keys.map(|key| key.name.to_string()).collect::<Vec<_>>(), clients.map(Name::to_string).collect::<Vec<_>>())
    };
    let (keys, clients) = names(true);
    let (suspended_keys, forgotten_clients) = names(false);
    let document = json::Finished { keys, clients, suspended_keys, forgotten_clients };
    if context.out.is_json() {
        return context.out.json(&document);
    }
    context.out.line(&format!(
        "the restore is finished: confirmed {} keys and {} clients",
        document.keys.len(),
        document.clients.len()
    ))?;
    for (what, names) in [("still suspended", &document.suspended_keys), ("forgotten", &document.forgotten_clients)] {
        if !names.is_empty() {
            context.out.line(&format!("{what}: {}", first_of(names.iter())))?;
        }
    }
    context.out.note(
        "the old cluster is not stopped by this. Next: `symbolon audit init`, `symbolon status`, and a new backup",
    );
    Ok(())
}
