//! `symbolon backup inspect`.

use std::path::Path;

use symbolon_protocol::backup::BackupFile;

use super::archive::{FIRST_FORMAT_LACKS, load, verified, warn_unreadable};
use super::json;
use crate::cli::common::context::Context;
use crate::cli::common::meter::Meter;
use crate::cli::common::names::counted;
use crate::cli::common::out::Done;

pub(super) fn inspect(context: &Context, path: &Path) -> Done {
    let archive = load::<BackupFile>(path)?;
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
        "{}, {}, {}",
        counted(backup.clients.len(), "client"),
        counted(backup.policies.len(), "policy"),
        counted(backup.revocations, "revocation")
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
    if !archive.is_complete() {
        out.warn(FIRST_FORMAT_LACKS);
    }
    backup.omitted.iter().for_each(|omitted| out.warn(&format!("too few holders dealt {omitted}")));
    warn_unreadable(context, "in this backup", &backup.unreadable_secrets);
    Ok(())
}
