//! The backup commands: `custodian`, `backup` and `restore`.
//!
//! `symbolon backup` is defined here, and its longer subcommands have a file each. [`archive`] reads a backup file, and [`folder`]
//! the folder of a backup service.

pub(super) mod archive;
mod confirm;
pub(super) mod coverage;
mod create;
pub(super) mod custodian;
mod folder;
mod inspect;
pub(super) mod json;
pub(super) mod restore;
mod run;
pub(super) mod status;
mod verify;

use std::path::PathBuf;

use clap::Subcommand;
use symbolon_client::Name;

use self::create::{Create, create};
use self::folder::Opened;
use self::inspect::inspect;
use self::verify::{Verify, verify};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::{BARRIER_DEADLINE, enforced};
use crate::cli::common::out::Done;
use crate::cli::common::parse;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run the backup service: write every new key version, secret and rule to a folder within seconds
    ///
    /// It needs the role `backup`, and runs until it is stopped. A key that waits for approvals does not delay the
    /// others.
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
    /// Activate a key's staged version although it has no backup; administrators only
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

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Run(args) => run::run(context, args).await,
        Command::Create(args) => create(context, args).await,
        Command::Verify(args) => verify(context, &args),
        Command::Inspect { file } if file.is_dir() => Opened::new(context, &file, None, |_| ())?.verify(None, None),
        Command::Inspect { file } => inspect(context, &file),
        Command::Confirm { receipts } => confirm::confirm(context, &receipts).await,
        Command::Status { check, verified } => status::status(context, check, verified).await,
        Command::Promote { key } => {
            let client = context.client(DEADLINE).await?;
            client.promote_staged(&key).await?;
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
            let enforcement = client.exclude_from_backups(&key).await?;
            coverage::changed(context, &client, &key).await?;
            enforced(&context.out, &client, enforcement.as_ref())
        }
    }
}
