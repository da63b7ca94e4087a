//! `symbolon key`, and the key administration commands: `class`, `ceremony`, `operation` and `catalog`.
//!
//! `key` is defined here. Each subcommand has the file of its name, or shares that of its counterpart: `resume` is in [`suspend`],
//! `undelete` in [`delete`], `refresh` in [`reshare`], `reopen` in [`policy`], `wait` and `cancel` in [`generation`],
//! and the `verify-` commands in [`migrate`] and [`attest`].

mod attest;
pub(super) mod catalog;
pub(super) mod ceremony;
mod change;
pub(super) mod class;
mod controls;
pub(super) mod create;
mod delete;
pub(super) mod deletion_wait;
mod destroy;
pub(super) mod earlier;
mod export_public;
pub(super) mod generation;
mod import;
pub(super) mod json;
mod list;
mod migrate;
pub(super) mod operation;
pub(super) mod payload;
mod policy;
mod reshare;
mod revoke;
mod rotate;
pub(super) mod rules;
mod schedule;
mod show;
mod suspend;

use clap::Subcommand;
use symbolon_client::{CreateOptions, KeyPurpose, KeySuite, Name};
use symbolon_protocol::id::KeyVersion;

use self::create::Create;
use crate::cli::common::context::Context;
use crate::cli::common::holders::Degraded;
use crate::cli::common::out::Done;
use crate::cli::common::parse;
use crate::cli::common::seats::QuantumOptions;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a key by distributed key generation; no machine ever holds the private key
    Create {
        #[command(flatten)]
        key: Create,
        /// Purpose: sign, encrypt (files, data keys, secrets), derive (derived keys, MACs) or agree (age and HPKE)
        #[arg(long, default_value = "sign", value_parser = parse::purpose)]
        purpose: KeyPurpose,
        /// Algorithm: ed25519, bip340, ed25519-mldsa65, and as previews ecdsa-p256, ecdsa-secp256k1, rsa, ml-dsa-44/65/87
        #[arg(long, default_value = "ed25519", value_parser = parse::suite)]
        suite: KeySuite,
        #[command(flatten)]
        rsa: generation::RsaOptions,
        /// Exclude the key from backups and their warnings, despite settings
        #[arg(long, conflicts_with = "backup")]
        no_backup: bool,
        /// Make an encrypt or derive key resist a quantum computer
        #[arg(long)]
        post_quantum: bool,
        #[command(flatten)]
        quantum: QuantumOptions,
        #[command(flatten)]
        degraded: Degraded,
        #[command(flatten)]
        deletion: delete::DeletionOptions,
    },
    /// Split an existing RSA, Ed25519, P-256 or secp256k1 private key among the holders
    ///
    /// The key is permanently marked as imported, because it once existed whole. Needs the cluster setting
    /// `key-import`. If the command is interrupted or waits for approvals, run it again. It does not delete the file.
    Import(import::Import),
    /// List keys
    List(list::List),
    /// Show a key with its versions
    Show {
        /// Name of the key
        #[arg(value_parser = parse::name)]
        key: Name,
        /// Only this version [default: all]
        #[arg(long, value_parser = parse::version)]
        version: Option<KeyVersion>,
    },
    /// Create a new version; the previous one still verifies or decrypts, but no longer signs or encrypts
    ///
    /// The new version is used immediately, so rotating a suspended signing key resumes it; other keys must be resumed
    /// first. The previous version's expiry is not inherited: without --expires, the new version never expires. Both cases
    /// print a warning.
    Rotate(rotate::Rotate),
    /// Wait for the newest version of an RSA key, and show the progress of its generation
    ///
    /// After a rotation it also waits until the previous version has stopped signing.
    Wait(generation::Target),
    /// Cancel the generation of an RSA key or version
    ///
    /// The name of a new key is free again. After a rotation, the current version stays in use.
    Cancel(generation::Target),
    /// Replace the holders' shares without changing the key
    ///
    /// Old and new shares cannot be combined, so stolen old shares are useless if there are fewer of them than the
    /// threshold. Holders erase the old shares once all of them have confirmed the new ones. The key stays in use during
    /// the refresh. Absent members have no share until the next share operation, which the cluster starts automatically
    /// when they return.
    Refresh(reshare::Refresh),
    /// Change a key's holders or threshold without changing the key
    ///
    /// The current holders deal new shares to the new roster, as in a refresh. The key stays in use during resharing.
    Reshare(reshare::Reshare),
    /// Show or change a key's lifecycle rules, limits, allowed payloads, minimum version and deletion rules
    Policy(policy::Policy),
    /// Schedule an action on a key, or list or cancel scheduled actions
    ///
    /// An action runs once, and only if the client that scheduled it still has permission. Times refer to the cluster's
    /// clock.
    Schedule(schedule::Schedule),
    /// Refuse every use of a key until it is resumed
    Suspend(suspend::Target),
    /// Resume a suspended key
    Resume(suspend::Target),
    /// Revoke a key: it never signs or encrypts again, and decrypts only if it is reopened
    Revoke(revoke::Revoke),
    /// Let a revoked version decrypt or derive again; requires approval by another client in the group `custodians`
    Reopen(policy::Reopen),
    /// Stop every use of a key now, and erase its shares after a waiting time
    ///
    /// Until then its shares are refreshed, healed and backed up, and `key undelete` cancels the deletion. Afterwards, data
    /// encrypted under it is unreadable.
    Delete(delete::Delete),
    /// Cancel a pending deletion; the key stays suspended until it is resumed
    Undelete(delete::Undelete),
    /// Erase every share of a revoked or expired key; data encrypted under it becomes unreadable
    Destroy(destroy::Destroy),
    /// Print the public key for other tools
    ExportPublic(export_public::Args),
    /// Create a successor key with another suite, linked by a statement that both keys sign
    ///
    /// Both keys sign until the overlap ends. Then the old one is suspended, and still verifies. If the command is interrupted or
    /// waits for approvals, run it again.
    Migrate(migrate::Migrate),
    /// Verify a migration statement offline, and print the successor's public key
    VerifyMigration(migrate::Verify),
    /// Write the key's certificate with a fresh TPM quote from each holder
    Attest(attest::Attest),
    /// Verify a key attestation offline, using only the genesis file
    VerifyAttestation(attest::Verify),
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Create { key, purpose, suite, rsa, no_backup, post_quantum, quantum, degraded, deletion } => {
            let mut options = CreateOptions::default();
            options.no_backup = no_backup;
            options.rsa_size = rsa.bits;
            options.post_quantum = post_quantum || quantum.quantum_threshold.is_some();
            options.quantum_threshold = quantum.quantum_threshold;
            options.deletion = deletion.rules();
            options.allow_degraded = degraded.allow_degraded;
            create::create(context, key, (purpose, suite), options, rsa).await
        }
        Command::Import(args) => import::import(context, args).await,
        Command::List(args) => list::list(context, args).await,
        Command::Show { key, version } => show::show(context, &key, version).await,
        Command::Rotate(args) => rotate::rotate(context, args).await,
        Command::Wait(target) => generation::wait(context, target).await,
        Command::Cancel(target) => generation::cancel(context, target).await,
        Command::Refresh(args) => reshare::refresh(context, args).await,
        Command::Reshare(args) => reshare::reshare(context, args).await,
        Command::Policy(args) => policy::policy(context, args).await,
        Command::Reopen(args) => policy::reopen(context, args).await,
        Command::Schedule(args) => schedule::run(context, args).await,
        Command::Suspend(target) => suspend::suspend(context, target).await,
        Command::Resume(target) => suspend::resume(context, target).await,
        Command::Revoke(args) => revoke::revoke(context, args).await,
        Command::Delete(args) => delete::delete(context, args).await,
        Command::Undelete(args) => delete::undelete(context, args).await,
        Command::Destroy(args) => destroy::destroy(context, args).await,
        Command::Migrate(args) => migrate::migrate(context, args).await,
        Command::VerifyMigration(args) => migrate::verify(context, &args),
        Command::Attest(args) => attest::attest(context, args).await,
        Command::VerifyAttestation(args) => attest::verify_file(context, &args),
        Command::ExportPublic(args) => export_public::run(context, args).await,
    }
}
