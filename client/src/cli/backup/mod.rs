//! `symbolon backup`. `custodian` and `restore` are beside it.

pub(super) mod coverage;
pub(super) mod custodian;
mod folder;
mod receipts;
pub(super) mod restore;
mod run;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use symbolon_client::backup::BackupOptions;
use symbolon_client::{Error, Name};
use symbolon_files::secret::SecretFile;
use symbolon_files::{identity, input};
use symbolon_protocol::backup::archive::{Archive, VerifiedArchive};
use symbolon_protocol::backup::file::{File, LARGE_BYTES, SMALL_BYTES};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{ClusterId, Digest};
use symbolon_protocol::identity::Identity;

use self::folder::Opened;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::{BARRIER_DEADLINE, enforced};
use crate::cli::common::meter::Meter;
use crate::cli::common::out::{Done, Stop, fail, first_of, usage};
use crate::cli::common::{files, parse};
use crate::cli::json::backup as json;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run the backup service: write every new key version, secret and rule to a folder within seconds
    ///
    /// It needs the role `backup`, and runs until it is stopped. A key that needs approvals holds up no other.
    Run(run::Args),
    /// Write one backup file of the included keys and the secrets that they protect
    ///
    /// Each key is reshared to the custodians, and fewer of them than their threshold cannot recover it. The backup
    /// counts as good once every custodian has verified it and `backup confirm` has recorded their receipts.
    Create(Create),
    /// Verify a backup offline; with a custodian's key, also verify that custodian's shares and sign a receipt
    Verify(Verify),
    /// Show what a backup holds, offline
    Inspect {
        /// Backup folder or file
        file: PathBuf,
    },
    /// Record custodians' receipts in the cluster
    Confirm {
        /// Files written by `backup verify --out`
        #[arg(required = true)]
        receipts: Vec<PathBuf>,
    },
    /// Show the recent backups, and which keys have a good one
    Status {
        /// Exit 5 if an included key has a version that is neither written nor in a good backup file, or if the backup
        /// service is more than a minute behind
        #[arg(long)]
        check: bool,
        /// With --check: also exit 5 if custodians have not verified a written version
        #[arg(long, requires = "check")]
        verified: bool,
    },
    /// Let a key use its staged version although that has no backup; for administrators
    Promote {
        /// Name of the key
        #[arg(value_parser = parse::name)]
        key: Name,
    },
    /// Include an existing key in backups, after the custodians' delay; `key create --backup` has no delay
    Include {
        /// Name of the key
        #[arg(value_parser = parse::name)]
        key: Name,
        /// Cancel the inclusion during its delay; any administrator can cancel
        #[arg(long)]
        cancel: bool,
    },
    /// Leave a key out of later backups; earlier ones still hold it
    Exclude {
        /// Name of the key
        #[arg(value_parser = parse::name)]
        key: Name,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    /// Backup file to write; an existing backup is never replaced
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Continue a backup whose approvals have been granted
    #[arg(long, value_name = "PROPOSAL", value_parser = parse::digest)]
    approved: Option<Digest>,
    /// Leave out the keys that need approvals, instead of waiting for those
    #[arg(long, conflicts_with = "approved")]
    unattended: bool,
    /// Nodes to leave out, such as one whose shares a custodian found invalid
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    without: Vec<Name>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Verify {
    /// Backup folder or file
    file: PathBuf,
    /// With a folder: verify the state up to this log entry [default: the newest]
    #[arg(long, value_name = "ENTRY")]
    as_of: Option<u64>,
    /// A custodian's private key
    #[arg(long, value_name = "FILE")]
    key: Option<SecretFile>,
    /// Receipt file to write, for `backup confirm`
    #[arg(long, value_name = "FILE", requires = "key")]
    out: Option<PathBuf>,
    /// Require the backup to come from the cluster with this id
    #[arg(long, value_name = "ID", value_parser = cluster_id)]
    cluster: Option<ClusterId>,
}

fn cluster_id(text: &str) -> Result<ClusterId, &'static str> {
    // It may have been dictated in groups.
    let digits = String::from_iter(text.split_whitespace()).to_ascii_lowercase();
    digits.parse().map_err(|_| "a cluster id has 64 hexadecimal digits; `symbolon status` prints it")
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Run(args) => run::run(context, args).await,
        Command::Create(args) => create(context, args).await,
        Command::Verify(args) => verify(context, &args),
        Command::Inspect { file } if file.is_dir() => Opened::new(context, &file, None, |_| ())?.verify(None, None),
        Command::Inspect { file } => inspect(context, &file),
        Command::Confirm { receipts } => receipts::confirm(context, &receipts).await,
        Command::Status { check, verified } => coverage::status(context, check, verified).await,
        Command::Promote { key } => {
            let client = context.client(DEADLINE).await?;
            context.patiently(client.promote_staged(&key)).await?;
            coverage::changed(context, &client, &key).await
        }
        Command::Include { key, cancel } => {
            let client = context.client(DEADLINE).await?;
            if cancel {
                client.cancel_inclusion(&key).await?
            } else {
                client.include_in_backups(&key).await?
            }
            coverage::changed(context, &client, &key).await
        }
        Command::Exclude { key } => {
            let client = context.client(BARRIER_DEADLINE).await?;
            let enforcement = context.patiently(client.exclude_from_backups(&key)).await?;
            coverage::changed(context, &client, &key).await?;
            enforced(&context.out, &client, enforcement.as_ref())
        }
    }
}

/// Reads a file of one kind. Text kinds may have passed through an editor or a mail client.
fn load<F: File>(path: &Path) -> Done<F> {
    let invalid = |cause: String| {
        let error = Error::new(ErrorCode::VerificationFailed, format!("{} {cause}", path.display()));
        error.with_hint("check the path, or use another copy of the file")
    };
    if let Some(start) = input::start_if_large(path, LARGE_BYTES).filter(|_| !F::IS_TEXT) {
        F::body_of(&start).map_err(invalid)?;
    }
    let bytes = input::read(path, if F::IS_TEXT { SMALL_BYTES } else { LARGE_BYTES });
    let bytes = zeroize::Zeroizing::new(bytes.map_err(files::refused(ErrorCode::VerificationFailed, path))?);
    let text = F::IS_TEXT.then(|| symbolon_files::text::decode(&bytes).ok()).flatten().map(zeroize::Zeroizing::new);
    F::from_file(text.as_ref().map_or(&bytes, |text| text.trim_start().as_bytes()))
        .map_err(|cause| invalid(cause).into())
}

/// Whether a path is the folder of a backup service, which some options need.
fn is_folder(path: &Path, is_needed: bool) -> Done<bool> {
    if is_needed && !path.is_dir() {
        return usage(format!("{} is not a backup folder", path.display()), "leave --as-of and --without out");
    }
    Ok(path.is_dir())
}

fn custodian_key(path: &Path) -> Done<Identity> {
    const HINT: &str = "give the private key that `symbolon custodian new` wrote";
    identity::read(path).map(|seed| Identity::from_seed(&seed)).map_err(|error| {
        let hint = error.hint.as_deref().filter(|_| error.is_exposed).unwrap_or(HINT);
        Error::new(ErrorCode::LocalFile, error.message).with_hint(hint).into()
    })
}

/// The failure of a check of a backup file.
fn invalid(path: &Path) -> impl Fn(Refusal) -> Stop {
    move |refusal| {
        let hint = if refusal.details.contains_key("culprits") {
            "create another backup with `symbolon backup create --without NODE`, and examine that node"
        } else {
            "check that the file and the key belong together: `symbolon backup inspect` names the custodians"
        };
        Error::from(Refusal { message: format!("{}: {}", path.display(), refusal.message), ..refusal })
            .with_hint(hint)
            .into()
    }
}

fn verified<'a>(meter: &Meter, path: &Path, archive: &'a Archive) -> Done<VerifiedArchive<'a>> {
    archive.verify(&mut meter.counter("checking", archive.parts.len())).map_err(invalid(path))
}

async fn create(context: &Context, args: Create) -> Done {
    let out = context.outputs().claim(&args.out)?;
    let client = context.client(DEADLINE).await?;
    let mut options = BackupOptions::default();
    options.approved = args.approved;
    options.without = args.without;
    options.unattended = args.unattended;
    let meter = Meter::new(context);
    let created = client.create_backup(&options, &|step, done, due| meter.show(step, done, due)).await;
    drop(meter);
    let created = created.map_err(|error| match error.proposal() {
        Some(proposal) => error.with_hint(format!(
            "once it is approved, repeat the command with --approved {proposal}; --unattended backs up every key that \
                 needs no approval, and names the others"
        )),
        None => error,
    })?;
    out.write(&created.archive.to_file())?;
    created.failures.iter().for_each(|failure| context.out.warn(failure));
    let document = json::Backup::new(&created.archive, |node| client.node_name(node));
    if context.out.is_json() {
        context.out.json(&document)?;
    } else {
        context.out.line(&format!("wrote {}: {}", args.out.display(), document.summary()))?;
        context
            .out
            .note("not a good backup yet: each custodian runs `symbolon backup verify FILE --key KEY --out RECEIPT`");
    }
    if let Ok(overview) = client.backups(usize::MAX).await {
        let held = |name: &Name| created.archive.snapshot.keys.iter().any(|key| key.record.name == *name);
        let absent = overview.keys.iter().filter(|key| !held(&key.name));
        let (forbidden, others): (Vec<_>, Vec<_>) =
            absent.partition(|key| key.inclusion.is_effective(overview.time_ms));
        for (keys, why) in [
            (forbidden, "they need approvals, a policy forbids resharing them, or they are staged or newer"),
            (others, "they are not included"),
        ] {
            if !keys.is_empty() {
                let names = keys.iter().map(|key| match key.secrets.values().sum::<u64>() {
                    0 => key.name.to_string(),
                    count => format!("{} (with {count} versions of secrets)", key.name),
                });
                context.out.warn(&format!("not in this backup, because {why}: {}", first_of(names)));
            }
        }
    }
    warn_unreadable(context, "in this backup", &document.unreadable_secrets);
    if document.omitted.is_empty() {
        return Ok(());
    }
    let message = format!("the backup was written, but too few holders dealt {}", document.omitted.join(", "));
    Err(Error::new(ErrorCode::BelowThreshold, message)
        .with_hint("bring the holders back and create another backup")
        .into())
}

/// Names the versions of secrets whose key version is not `there`.
fn warn_unreadable(context: &Context, there: &str, secrets: &[impl ToString]) {
    if !secrets.is_empty() {
        let names = first_of(secrets.iter().map(ToString::to_string));
        context.out.warn(&format!("unreadable, because their key versions are not {there}: {names}"));
    }
}

fn verify(context: &Context, args: &Verify) -> Done {
    let key_path = args.key.as_ref().map(SecretFile::existing).transpose()?;
    let out = context.outputs().reading([&args.file]).reading(key_path).optional(args.out.as_deref())?;
    let key = key_path.map(custodian_key).transpose()?;
    let check_cluster = |cluster: ClusterId| match args.cluster {
        Some(expected) if expected != cluster => {
            fail(ErrorCode::VerificationFailed, format!("{} is a backup of cluster {cluster}", args.file.display()))
        }
        _ => Ok(()),
    };
    if is_folder(&args.file, args.as_of.is_some())? {
        let opened = Opened::new(context, &args.file, args.as_of, |_| ())?;
        check_cluster(opened.cluster())?;
        return opened.verify(key.as_ref(), out);
    }
    let archive = load::<Archive>(&args.file)?;
    let meter = Meter::new(context);
    let verified = verified(&meter, &args.file, &archive)?;
    let cluster = archive.signed.manifest.origin.cluster;
    check_cluster(cluster)?;
    let mut custodian = None;
    if let Some(key) = &key {
        let receipt = verified.receipt(key, &mut meter.counter("opening", archive.parts.len()));
        let receipt = receipt.map_err(invalid(&args.file))?;
        custodian = verified.custody().name_of(receipt.custodian).map(Name::to_string);
        out.iter().try_for_each(|out| out.write(&receipt.to_file()))?;
    }
    drop(meter);
    let backup = json::Backup::new(&archive, |node| verified.node_name(node));
    if context.out.is_json() {
        return context.out.json(&json::Verified { backup, custodian });
    }
    context.out.line(&format!("valid: {}", backup.summary()))?;
    context.out.line(&format!("cluster {} {cluster}", backup.cluster_name))?;
    match (custodian, &args.out) {
        (Some(name), Some(path)) => {
            context.out.line(&format!("every share of custodian {name} is valid; wrote {}", path.display()))?;
            context.out.note("an administrator records the receipt with `symbolon backup confirm`");
        }
        (Some(name), None) => {
            context.out.line(&format!("every share of custodian {name} is valid; --out writes a receipt"))?
        }
        (None, _) => context.out.note("the encrypted shares were not checked: that takes each custodian's --key"),
    }
    Ok(())
}

fn inspect(context: &Context, path: &Path) -> Done {
    let archive = load::<Archive>(path)?;
    let verified = verified(&Meter::new(context), path, &archive)?;
    let backup = json::Backup::new(&archive, |node| verified.node_name(node));
    let out = &context.out;
    if out.is_json() {
        return out.json(&backup);
    }
    out.line(&format!("backup {}", backup.id))?;
    out.line(&format!("cluster {} {}, entry {}", backup.cluster_name, backup.cluster, backup.index))?;
    out.line(&backup.summary())?;
    out.line(&format!(
        "{} clients, {} policies, {} revocations",
        backup.clients.len(),
        backup.policies.len(),
        backup.revocations
    ))?;
    out.line("")?;
    let rows = backup.versions.iter().map(|saved| {
        let version = saved.version.to_string();
        let epoch = saved.epoch.to_string();
        vec![
            saved.key.clone(),
            version,
            saved.state.to_owned(),
            epoch,
            saved.dealers.join(", "),
            saved.public_key.clone(),
        ]
    });
    out.table(&["KEY", "VERSION", "STATE", "EPOCH", "DEALERS", "PUBLIC KEY"], rows.collect())?;
    backup.omitted.iter().for_each(|omitted| out.warn(&format!("too few holders dealt {omitted}")));
    warn_unreadable(context, "in this backup", &backup.unreadable_secrets);
    Ok(())
}
