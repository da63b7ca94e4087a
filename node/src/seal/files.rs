//! Small files with secrets or parameters: read with a permission check, written once.

use std::fs::File;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rand_core::{CryptoRng, RngCore};
use symbolon_files::{input, output, secret};
use zeroize::Zeroizing;

use super::error::SealError;

/// Permission bits of every file made here.
pub(super) const PRIVATE_MODE: u32 = 0o600;

/// Returns a function for `map_err` that wraps an I/O error in [`SealError::Io`].
pub(super) fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SealError {
    move |source| SealError::Io { action, path: path.to_owned(), source }
}

/// Fills `bytes` from `rng`.
///
/// # Errors
/// [`SealError::RandomUnavailable`] when the generator fails.
pub(super) fn random(rng: &mut (impl RngCore + CryptoRng), bytes: &mut [u8]) -> Result<(), SealError> {
    rng.try_fill_bytes(bytes).map_err(|_| SealError::RandomUnavailable)
}

/// Reads a secret file of at most `max` bytes; `what` names it in the error when it is missing.
/// Returns `None` when it is longer.
///
/// # Errors
/// [`SealError::Missing`], [`SealError::NotAFile`], [`SealError::Permissions`], [`SealError::Io`].
pub(crate) fn read_private(
    path: &Path,
    what: &'static str,
    max: usize,
) -> Result<Option<Zeroizing<Vec<u8>>>, SealError> {
    let file = File::open(path).map_err(open_error(path, what))?;
    // Examine the open file, not its path, so that it cannot be swapped between the check and the read.
    let metadata = file.metadata().map_err(io_error("examine", path))?;
    if !metadata.is_file() {
        return Err(SealError::NotAFile { path: path.to_owned() });
    }
    let mode = metadata.permissions().mode() & 0o7777;
    if !secret::is_private(path, mode) {
        return Err(SealError::Permissions { path: path.to_owned(), mode });
    }
    read_bounded(file, path, max)
}

/// Reads a file without secrets of at most `max` bytes. Returns `None` when it is longer.
///
/// # Errors
/// [`SealError::Missing`], [`SealError::Io`].
pub(super) fn read_public(
    path: &Path,
    what: &'static str,
    max: usize,
) -> Result<Option<Zeroizing<Vec<u8>>>, SealError> {
    read_bounded(File::open(path).map_err(open_error(path, what))?, path, max)
}

/// Writes a new file with mode 0600, and syncs it and its directory.
///
/// # Errors
/// [`SealError::AlreadyExists`] when the file is there; [`SealError::Io`].
pub(super) fn write_new(path: &Path, bytes: &[u8]) -> Result<(), SealError> {
    output::create_new(path, PRIVATE_MODE, bytes).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => SealError::AlreadyExists { path: path.to_owned() },
        _ => io_error("write", path)(error),
    })
}

/// Syncs the directory of `path`, so that a new name in it survives a power cut.
///
/// # Errors
/// [`SealError::Io`].
pub(super) fn sync_parent(path: &Path) -> Result<(), SealError> {
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_owned(),
        _ => PathBuf::from("."),
    };
    File::open(&parent).and_then(|directory| directory.sync_all()).map_err(io_error("sync the directory", &parent))
}

/// Returns a function for `map_err` that wraps the error of opening a required file; `what` names the file if it is
/// missing.
pub(super) fn open_error(path: &Path, what: &'static str) -> impl FnOnce(io::Error) -> SealError {
    move |error| match error.kind() {
        io::ErrorKind::NotFound => SealError::Missing { path: path.to_owned(), what },
        _ => io_error("open", path)(error),
    }
}

fn read_bounded(file: File, path: &Path, max: usize) -> Result<Option<Zeroizing<Vec<u8>>>, SealError> {
    match input::read_open(&file, max) {
        Ok(bytes) => Ok(Some(Zeroizing::new(bytes))),
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Ok(None),
        Err(error) => Err(io_error("read", path)(error)),
    }
}
