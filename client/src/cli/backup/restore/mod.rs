//! `symbolon restore`.

mod confirm;
mod status;
mod steps;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use rand_core::OsRng;
use symbolon_client::backup::folder::Folder;
use symbolon_client::backup::{Evidence, HandoverFile};
use symbolon_client::{Client, Error, Name, load_genesis};
use symbolon_files::input::read_text;
use symbolon_files::secret::SecretFile;
use symbolon_protocol::backup::BackupFile;
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::backup::handover::{Handover, Invitation, Terms};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{ClusterId, Digest, Threshold};
use symbolon_protocol::internal::backup::StateFile;
use symbolon_protocol::internal::seats::TooFewSeats;
use symbolon_protocol::internal::strict::{Strictness, Vouched};
use symbolon_protocol::state::restore::Stage;

use super::archive::{
    BackupPin, as_listed, cluster_id, custodian_key, invalid, is_folder, load, needs_digest, verified, warn_unreadable,
};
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
    Confirm(confirm::Confirm),
    /// Show the progress of the restore, and all that is left to do with the command for each
    Status {
        /// Exit 5 unless the restore is finished and nothing is left to do
        #[arg(long)]
        check: bool,
    },
    /// Close steps listed by `restore status` that you have done by hand, or do not want
    Dismiss(steps::Dismiss),
    /// Lift a hold that a strict restore imposed because the backup file has the old format
    Lift {
        /// What to allow again
        hold: steps::Hold,
    },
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
    /// Stay closed wherever the backup may lack a restriction, and bring back what is safe without being asked.
    /// Recommended
    #[arg(long)]
    strict: bool,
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
    /// Give every node all PRF keys of a key with seats, if the new cluster has too few nodes for it to encrypt
    ///
    /// Its quantum threshold is then 1. Every dealer must add this flag.
    #[arg(long)]
    merge_seats: bool,
    #[command(flatten)]
    pin: BackupPin,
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
    /// In a strict cluster: accept a backup without vouchers if `backup verify` printed this state digest for it
    #[arg(long, value_name = "DIGEST", value_delimiter = ',', value_parser = state_digest)]
    state_digest: Vec<Digest>,
    #[command(flatten)]
    pin: BackupPin,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Begin(args) => begin(context, args).await,
        Command::Deal(args) => deal(context, &args),
        Command::Apply(args) => apply(context, args).await,
        Command::Confirm(args) => confirm::run(context, args).await,
        Command::Status { check } => status::run(context, check).await,
        Command::Dismiss(args) => steps::dismiss(context, args).await,
        Command::Lift { hold } => steps::lift(context, hold).await,
        Command::Release { key } => {
            context.client(DEADLINE).await?.release_lost_name(&key).await?;
            match context.out.is_json() {
                true => context.out.json(&json::Named { key: key.to_string() }),
                false => context.out.line(&format!("a new key can be named {key}")),
            }
        }
    }
}

fn state_digest(text: &str) -> Result<Digest, &'static str> {
    let digits = String::from_iter(text.split_whitespace()).to_ascii_lowercase();
    digits.parse().map_err(|_| "a state digest has 64 hexadecimal digits; `symbolon backup verify` prints it")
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
        None => load::<BackupFile>(path).map(|file| file.contents().lineage.genesis.cluster_id()),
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
    let terms = Terms { source, roster, threshold };
    let file = client.open_restore(terms, args.strict).await.map_err(|error| match error.code() {
        ErrorCode::WrongState => error.with_hint("restore into a new cluster, or see `symbolon restore status`"),
        _ => error,
    })?;
    let invitation = &file.value;
    if earlier.is_some_and(|id| id != invitation.restore) {
        context.out.warn("the terms have changed: earlier invitations and their handovers no longer work");
    }
    out.write(&file.to_file())?;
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
    context.out.note(
        "send the file to each custodian or owner of an old node, and tell them the fingerprint in person or by phone",
    );
    if client.restore_steps().await.is_ok_and(|steps| steps.is_some_and(|steps| !steps.is_strict)) {
        context.out.note("this restore lets clients in even where the backup lacks a restriction; --strict does not");
    }
    Ok(())
}

fn deal(context: &Context, args: &Deal) -> Done {
    let key_path = args.key.existing()?;
    let out = context.outputs().reading([&args.backup, key_path, &args.invitation]).claim(&args.out)?;
    let key = custodian_key(key_path)?;
    let invitation = load::<Vouched<Invitation>>(&args.invitation)?;
    let seats = TooFewSeats::from_flag(args.merge_seats);
    if is_folder(&args.backup, args.as_of.is_some() || !args.without.is_empty())? {
        let mut files = Vec::new();
        let opened = Opened::new(context, &args.backup, args.as_of, |file| files.push(file.clone()))?;
        args.pin.check(&args.backup, opened.assurance())?;
        return opened.deal((&invitation, &args.fingerprint), (key, &args.without), seats, files, &out);
    }
    let file = load::<BackupFile>(&args.backup)?;
    let archive = file.contents();
    let meter = Meter::new(context);
    let accepted = invitation.accept(&args.fingerprint, &archive.lineage.genesis.cluster_id());
    let accepted = accepted
        .map_err(|refusal| Error::from(refusal).with_hint("ask the new cluster's administrators"))?
        .with_seats(seats);
    let verified = verified(&meter, &args.backup, &file)?;
    args.pin.check(&args.backup, verified.assurance())?;
    accepted.check_source(verified.assurance())?;
    let key = as_listed(key, &archive.snapshot.custodians);
    let versions = archive.parts.len();
    let handover = file.deal(&verified, &accepted, &key, &mut OsRng, &mut meter.counter("dealing", versions));
    let handover = handover.map_err(invalid(&args.backup))?;
    drop(meter);
    out.write(&handover)?;
    if Strictness::of(&invitation.value.genesis).is_strict() && !verified.assurance().is_vouched() {
        context.out.warn(&needs_digest(&file.state_digest()));
    }
    let custodian = verified.custodian(&key)?.1.name.to_string();
    show_dealt(
        context,
        &json::Dealt { custodian, versions, cluster: args.fingerprint.to_string() },
        &invitation.value,
        &args.out,
    )
}

async fn apply(context: &Context, args: Apply) -> Done {
    let open = |path: &Path| HandoverFile::open(path).map_or_else(|| load::<Handover>(path).map(Into::into), Ok);
    let handovers = args.handovers.iter().map(|path| Ok((path.display().to_string(), open(path)?)));
    let handovers = handovers.collect::<Done<_>>()?;
    let refused = |path| files::refused(ErrorCode::VerificationFailed, path);
    let mut evidence = Evidence::default();
    evidence.pin = args.pin.backup_pin;
    evidence.state_digests = args.state_digest;
    evidence.revocations =
        args.revocations.as_deref().map(|path| read_text(path, FILE_BYTES).map_err(refused(path))).transpose()?;
    evidence.history = args.history.as_deref().map(|path| read_audit_file(path).map_err(refused(path))).transpose()?;
    if let Some(given) = &args.log_key {
        evidence.log_key = Some(log_key(context, Some(given)).await?);
    }
    let client = context.client(KEY_DEADLINE).await?;
    client.list_members().await?;
    if !client.trust().strictness().is_strict() && (evidence.pin.is_some() || !evidence.state_digests.is_empty()) {
        return usage("--backup-pin and --state-digest are for a restore into a strict cluster", "leave them out");
    }
    let meter = Meter::new(context);
    let imported = client.import_files(handovers, &evidence, &|step, done, due| meter.show(step, done, due)).await?;
    drop(meter);
    imported.warnings.iter().for_each(|warning| context.out.warn(warning));
    warn_unreadable(context, "restored", &imported.unreadable_secrets);
    warn_login_roles(context, &client).await;
    let document = status::document(&client, &imported.view).await?;
    status::show(context, &json::Restore { updates: imported.updates, ..document })?;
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

/// Refuses a name that is not among those there are.
fn known<'a>(what: &str, given: &[Name], all: impl Iterator<Item = &'a Name>) -> Done {
    let all: BTreeSet<&Name> = all.collect();
    match given.iter().find(|name| !all.contains(name)) {
        Some(name) => usage(format!("`{name}` is not a {what}"), "nothing was changed; check the name"),
        None => Ok(()),
    }
}
