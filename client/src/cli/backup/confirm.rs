//! `symbolon backup confirm`.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use symbolon_client::{Client, Error};
use symbolon_protocol::backup::archive::Receipt;
use symbolon_protocol::internal::backup::Receipts;
use symbolon_protocol::internal::strict::{Vouched, Vouchers};

use super::archive::load;
use super::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, first_of};

/// Batches of a folder's receipt that are recorded at once.
const PARALLEL: usize = 8;

enum AnyReceipt {
    OfFile(Receipt, Vouchers),
    OfFolder(Receipts, Vouchers),
}

impl AnyReceipt {
    fn load(path: &Path) -> Done<Self> {
        const OF_FOLDER: &[u8] = b"symbolon backup folder receipt ";
        let mut start = [0; OF_FOLDER.len()];
        let is_read = path.is_file() && File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok();
        if is_read && start == OF_FOLDER {
            let (receipts, vouchers) = load::<Vouched<Receipts>>(path)?.into_parts();
            return Ok(Self::OfFolder(receipts, vouchers));
        }
        let (receipt, vouchers) = load::<Vouched<Receipt>>(path)?.into_parts();
        Ok(Self::OfFile(receipt, vouchers))
    }

    async fn record(&self, client: &Client) -> Result<(), Error> {
        match self {
            Self::OfFile(receipt, vouchers) => client.confirm_vouched(receipt.clone(), vouchers).await,
            Self::OfFolder(receipts, vouchers) => {
                let batches =
                    stream::iter(&receipts.batches).map(|batch| client.confirm_dealings(batch.clone(), vouchers));
                batches.buffer_unordered(PARALLEL).try_collect().await
            }
        }
    }
}

pub(super) async fn confirm(context: &Context, paths: &[PathBuf]) -> Done {
    let receipts: Vec<AnyReceipt> = paths.iter().map(|path| AnyReceipt::load(path)).collect::<Done<_>>()?;
    let client = context.client(DEADLINE).await?;
    for (path, receipt) in paths.iter().zip(&receipts) {
        if let Err(error) = receipt.record(&client).await {
            context.out.note(&format!("{} was not confirmed", path.display()));
            return Err(error.into());
        }
    }
    let has_folder = receipts.iter().any(|receipt| matches!(receipt, AnyReceipt::OfFolder(..)));
    let status = client.backup_status(if has_folder { usize::MAX } else { 0 }).await.ok();
    if status.is_none() {
        context.out.warn("the receipts are recorded, but could not be read back: run `symbolon backup status`");
    }
    let is_named =
        |id| receipts.iter().any(|one| matches!(one, AnyReceipt::OfFile(one, _) if one.manifest.backup == id));
    let backups = status.iter().flat_map(|status| &status.overview.backups).filter(|backup| is_named(backup.id));
    let unverified = |status| {
        let keys = json::Status::new(status).keys.into_iter();
        keys.filter(|key| key.included && !key.backed_up).map(|key| key.name).collect()
    };
    let document = json::Confirmed {
        backups: backups.map(json::Recorded::new).collect(),
        unverified_keys: status.as_ref().filter(|_| has_folder).map(unverified),
    };
    if context.out.is_json() {
        return context.out.json(&document);
    }
    for backup in &document.backups {
        context.out.line(&format!("backup {} {}", backup.id, backup.verdict()))?;
    }
    match document.unverified_keys.as_deref() {
        None => Ok(()),
        Some([]) => context.out.line("every included key is verified"),
        Some(keys) => context.out.line(&format!("recorded; more receipts are needed for {}", first_of(keys.iter()))),
    }
}
