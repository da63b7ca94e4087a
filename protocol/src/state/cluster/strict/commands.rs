//! Executes and answers [`StrictCommand`], and refuses the commands that would weaken a strict cluster.

use super::{is_strict, switch};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Digest;
use crate::base::identity::committing::Opening;
use crate::base::identity::voucher::Vouchers;
use crate::base::identity::{PublicKey, Signature};
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{decode, encode};
use crate::command::request::strict::StrictCommand;
use crate::command::request::{BackupCommand, Command, ServiceCommand, SettingsCommand};
use crate::format::schema::replicated as schema;
use crate::format::v5::statement::SetSummary;
use crate::model::change::Change;
use crate::model::settings::Setting;
use crate::sharing::escrow::custodian::{Custodian, Custody};
use crate::state::audit::history;
use crate::state::backup::updates::Updater;
use crate::state::backup::{backups, coverage, custody};
use crate::state::cluster::clock;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::records::{self, ClientRecord, VersionRecord};
use crate::state::{Stop, refuse};

const UNVOUCHED_RECEIPT: &str = "this cluster is strict, and the receipt lacks the voucher of one of its custodians: \
                                 verify a backup that the strict cluster has written, with release 0.5.0 or later";

impl Handler for StrictCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        match self {
            Self::Declare(opening) => declare(tables, cx.client, opening).map(|()| Change::IdentityDeclared),
            Self::Switch(request) => switch::begin(tables, cx, request),
            Self::ConfirmFile(receipt, vouchers) => {
                check_receipt(tables, cx, &receipt.signature, vouchers, |custodian| receipt.is_signed_by(custodian))?;
                backups::confirm(tables, cx.cluster, receipt).map(|()| Change::BackupConfirmed)
            }
            Self::ConfirmDealings(receipt, vouchers) => {
                let is_signer = |custodian: &Custodian| receipt.is_signed_by(&cx.cluster.cluster, &custodian.identity);
                check_receipt(tables, cx, &receipt.signature, vouchers, is_signer)?;
                coverage::confirm(tables, cx.cluster, receipt).map(|()| Change::BackupConfirmed)
            }
            Self::Show | Self::AttestDealings { .. } | Self::AttestHistory { .. } => cx.refuse_as_read(),
        }
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::Show => Ok(encode(&switch::readiness(tables, cx.now_ms)?)),
            // These need the identity of the node.
            Self::AttestDealings { .. } | Self::AttestHistory { .. } => cx.not_from_tables(),
            Self::Declare(_) | Self::Switch(_) | Self::ConfirmFile(..) | Self::ConfirmDealings(..) => {
                cx.not_from_tables()
            }
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            Self::Switch(_) => updater.report_lost("the cluster became strict after this backup".to_owned()),
            Self::Declare(_) | Self::ConfirmFile(..) | Self::ConfirmDealings(..) => {}
            Self::Show | Self::AttestDealings { .. } | Self::AttestHistory { .. } => {}
        }
    }
}

fn declare(tables: &mut Transaction<'_>, requester: &ClientRecord, opening: &Opening) -> Result<(), Stop> {
    let Some(key) = opening.commitment() else { return refuse(ErrorCode::InvalidArgument, "the opening is malformed") };
    if !is_registered(tables, requester, &key)? {
        return refuse(ErrorCode::NotFound, format!("no client, second factor or custodian has the key {key}"));
    }
    tables.put(schema::committing(&key), &true);
    Ok(())
}

/// Whether a key belongs to a client, a custodian or a second factor. Only for an administrator are the second factors
/// of other clients searched.
fn is_registered(tables: &impl Tables, requester: &ClientRecord, key: &PublicKey) -> Result<bool, StoreFault> {
    if requester.credentials.contains_key(key) || records::client_of(tables, key)?.is_some() {
        return Ok(true);
    }
    for row in rows(tables, schema::CUSTODIANS) {
        if decode::<Custodian>(&row?.1)?.identity == *key {
            return Ok(true);
        }
    }
    for row in rows(tables, schema::CLIENTS).take_while(|_| requester.is_administrator()) {
        if decode::<ClientRecord>(&row?.1)?.credentials.contains_key(key) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Checks that a custodian in force has signed a receipt, and vouches for it.
fn check_receipt(
    tables: &impl Tables,
    cx: &Execution<'_>,
    signature: &Signature,
    vouchers: &Vouchers,
    is_signer: impl Fn(&Custodian) -> bool,
) -> Result<(), Stop> {
    clock::check_no_gap(tables, cx.cluster)?;
    let custodians = custody::custodians(tables, &custody::required(tables, cx.cluster.time_ms)?.current)?;
    let Some(signer) = custodians.into_iter().find(is_signer) else {
        return refuse(ErrorCode::BadSignature, "the receipt is not signed for this cluster by one of its custodians");
    };
    if !vouchers.cover(&cx.cluster.cluster.into(), signer.identity, *signature) {
        return refuse(ErrorCode::BadSignature, UNVOUCHED_RECEIPT);
    }
    Ok(())
}

/// In a strict cluster, refuses the commands that would undo its protection. During a switch it refuses all.
pub(crate) fn admit(tables: &impl Tables, command: &Command) -> Result<(), Stop> {
    switch::check_not_switching(tables)?;
    match command {
        Command::Settings(SettingsCommand::Change { disable, .. })
            if disable.contains(&Setting::PostQuantum) && is_strict(tables)? =>
        {
            refuse(ErrorCode::Unsupported, "a strict cluster keeps the setting `post-quantum`")
        }
        Command::Backup(BackupCommand::Confirm(_)) | Command::Service(ServiceCommand::Confirm(_))
            if is_strict(tables)? =>
        {
            refuse(ErrorCode::BadSignature, UNVOUCHED_RECEIPT)
        }
        Command::Backup(BackupCommand::SetCustodians(custody)) if is_strict(tables)? => {
            check_custodians(tables, custody)
        }
        _ => Ok(()),
    }
}

fn check_custodians(tables: &impl Tables, custody: &Custody) -> Result<(), Stop> {
    for (_, fingerprint) in &custody.custodians {
        if tables.get(&schema::custodian(fingerprint))?.is_none() {
            // The command itself names that fault.
            return Ok(());
        }
    }
    let Some(name) = switch::plain_custodians(tables, custody)?.into_iter().next() else { return Ok(()) };
    let message = format!(
        "this cluster is strict, and custodian `{name}` has no ML-DSA key: use a public file from `symbolon custodian \
         new --strict`"
    );
    refuse(ErrorCode::InvalidArgument, message)
}

/// Checks that each set is of a certificate that the tables have, apart from what a refresh changes.
///
/// # Errors
/// Inner: `wrong_state`. Outer: [`StoreFault`] when the tables cannot be read.
pub fn check_sets(tables: &impl Tables, sets: &[SetSummary]) -> Result<Result<(), Refusal>, StoreFault> {
    for set in sets {
        let (key, version) = set.version;
        let record: Option<VersionRecord> = read(tables, &schema::version(&key, version))?;
        let mut certificates = record.into_iter().flat_map(|record| [record.certificate, record.retiring]).flatten();
        if !certificates.any(|stored| set.fits(&stored.core)) {
            let message = format!("version {version} of key {key} has another certificate than the one that was dealt");
            return Ok(Err(Refusal::new(ErrorCode::WrongState, message)));
        }
    }
    Ok(Ok(()))
}

/// Checks that the history had this root at this size.
///
/// # Errors
/// Inner: `verification_failed`. Outer: [`StoreFault`] when the tables cannot be read.
pub fn check_history(tables: &impl Tables, size: u64, root: &Digest) -> Result<Result<(), Refusal>, StoreFault> {
    if history::root_of_size(tables, size)?.as_ref() == Some(root) {
        return Ok(Ok(()));
    }
    Ok(Err(Refusal::new(ErrorCode::VerificationFailed, format!("its history does not have this root at size {size}"))))
}
