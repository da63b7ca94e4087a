//! `symbolon backup verify`.

use std::path::PathBuf;

use symbolon_client::Name;
use symbolon_files::secret::SecretFile;
use symbolon_protocol::backup::BackupFile;
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::ClusterId;
use symbolon_protocol::internal::strict::{Vouched, Vouchers};

use super::archive::{BackupPin, as_listed, cluster_id, custodian_key, invalid, is_folder, load, verified};
use super::folder::Opened;
use super::json;
use crate::cli::common::context::Context;
use crate::cli::common::meter::Meter;
use crate::cli::common::out::{Done, fail};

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
    pub(super) out: Option<PathBuf>,
    /// Require the backup to come from the cluster with this id
    #[arg(long, value_name = "ID", value_parser = cluster_id)]
    cluster: Option<ClusterId>,
    #[command(flatten)]
    pin: BackupPin,
}

pub(super) fn verify(context: &Context, args: &Verify) -> Done {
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
        args.pin.check(&args.file, opened.assurance())?;
        return opened.verify(key, out);
    }
    let file = load::<BackupFile>(&args.file)?;
    let archive = file.contents();
    let meter = Meter::new(context);
    let verified = verified(&meter, &args.file, &file)?;
    let cluster = archive.signed.manifest.origin.cluster;
    check_cluster(cluster)?;
    args.pin.check(&args.file, verified.assurance())?;
    let mut custodian = None;
    if let Some(key) = &key.map(|key| as_listed(key, &archive.snapshot.custodians)) {
        let receipt = verified.receipt(key, &mut meter.counter("opening", archive.parts.len()));
        let receipt = receipt.map_err(invalid(&args.file))?;
        custodian = verified.custody().name_of(receipt.custodian).map(Name::to_string);
        let vouchers = Vouchers::of_own(key, &cluster, &receipt.signature).map_err(Refusal::from)?;
        let receipt = Vouched::new(receipt, vouchers);
        out.iter().try_for_each(|out| out.write(&receipt.to_file()))?;
    }
    drop(meter);
    let backup = json::Backup::new(&file, |node| verified.node_name(node));
    let basis = json::Basis::new(verified.assurance(), &file.state_digest());
    if context.out.is_json() {
        return context.out.json(&json::Verified { backup, custodian, basis });
    }
    context.out.line(&format!("valid: {}", backup.summary()))?;
    context.out.line(&format!("cluster {} {cluster}", backup.cluster_name))?;
    context.out.line(&basis.summary())?;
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
