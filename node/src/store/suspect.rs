//! The marker of a store that was found damaged, or whose node stopped on a fault. It lies beside the store, and holds the cause.
//!
//! A start reads few of a store's blocks, so a damaged node would start, serve and stop again and again. With the marker, it
//! first reads them all.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use symbolon_files::output;

use super::rocks::RocksStore;

fn path(store: &Path) -> PathBuf {
    store.with_extension("suspect")
}

/// Leaves the marker, unless it is there.
pub(crate) fn mark(store: &Path, cause: &str) {
    match output::create_new(&path(store), output::PRIVATE, format!("{cause}\n").as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            tracing::warn!(file = %path(store).display(), %error, "cannot mark the store as suspect");
        }
        _ => {}
    }
}

/// Removes the marker of a store that was read whole.
pub(crate) fn clear(store: &Path) {
    if fs::remove_file(path(store)).is_ok() {
        tracing::warn!("the store was marked as suspect, and all its checksums are right now");
    }
}

/// Reads every table of a marked store, which must not be in use.
pub(crate) fn verify_if_marked(store: &Path) -> Result<(), String> {
    let marker = path(store);
    if !marker.exists() {
        return Ok(());
    }
    tracing::warn!(marker = %marker.display(), "the store is marked as suspect: reading all of it, which may take minutes");
    let opened = RocksStore::open_read_only(store).map_err(|fault| format!("{}: {fault}", store.display()))?;
    opened.verify_tables().map_err(|fault| {
        format!(
            "{}: {fault}, with `--lost`. Only if the cluster cannot do without it, delete {}: the node then runs until it reads the damage",
            store.display(),
            marker.display()
        )
    })
}
