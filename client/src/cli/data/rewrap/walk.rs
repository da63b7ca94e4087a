//! The files that `symbolon rewrap` finds, and replacing one of them in place.

use std::collections::HashSet;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

use symbolon_client::Error;
use symbolon_client::file::{Encoding, EncryptedFile, SNIFF_BYTES, is_wrapped_key};
use symbolon_client::wrapped::WrappedKey;
use symbolon_files::input::{self, SMALL_BYTES};
use symbolon_files::output::{self, Output};
use symbolon_files::text;
use symbolon_protocol::error::ErrorCode;
use walkdir::WalkDir;

use crate::cli::common::transfer::{self, Cleanup, Failed, Spool};
use crate::cli::data::ciphertext::unreadable;

/// Everything but directories at or under these paths, in order and once each. Symbolic links are not followed.
pub(super) fn walk(roots: &[PathBuf]) -> impl Iterator<Item = Result<PathBuf, (PathBuf, io::Error)>> {
    let mut seen = HashSet::new();
    let may_overlap = roots.len() > 1;
    let entries = roots.iter().flat_map(|root| WalkDir::new(root).follow_root_links(false).sort_by_file_name());
    entries.filter_map(move |entry| match entry {
        Ok(entry) if entry.file_type().is_dir() => None,
        // Skipping what the user named would report success for files that did not move.
        Ok(entry) if entry.depth() == 0 && entry.path_is_symlink() => {
            Some(Err((entry.into_path(), io::Error::other("it is a symbolic link: name its target"))))
        }
        Ok(entry) if may_overlap && entry.file_type().is_file() => {
            entry.path().canonicalize().map_or(true, |real| seen.insert(real)).then(|| Ok(entry.into_path()))
        }
        Ok(entry) => Some(Ok(entry.into_path())),
        Err(error) => {
            let path = error.path().map(Path::to_owned).unwrap_or_default();
            Some(Err((path, error.into_io_error().unwrap_or_else(|| io::ErrorKind::Other.into()))))
        }
    })
}

/// What a path holds.
pub(super) enum Found {
    File(Original, EncryptedFile<'static>),
    DataKey(Original, WrappedKey),
    /// A regular file of another kind, which may still contain ciphertexts.
    Container(File),
    /// Nothing to rewrap, for this reason.
    Other(&'static str),
}

/// Reads no more of a file than its header.
pub(super) fn inspect(path: &Path) -> Result<Found, Error> {
    let unreadable = |error| unreadable(path, &error);
    if output::is_temporary(path) {
        return Ok(Found::Other("an unfinished output; delete it unless symbolon is still writing it"));
    }
    let metadata = fs::symlink_metadata(path).map_err(unreadable)?;
    if !metadata.is_file() {
        return Ok(Found::Other(if metadata.is_symlink() { "a symbolic link" } else { "not a regular file" }));
    }
    let mut file = File::open(path).map_err(unreadable)?;
    let mut start = Vec::new();
    (&file).take(SNIFF_BYTES as u64).read_to_end(&mut start).and_then(|_| file.rewind()).map_err(unreadable)?;
    let original = Original { path: path.to_owned(), metadata };
    if Encoding::of(&start).is_some() {
        return Ok(Found::File(original, EncryptedFile::open(file).map_err(unreadable)?));
    }
    if is_wrapped_key(&start) {
        let text = input::read_open(&file, SMALL_BYTES).and_then(|bytes| text::decode(&bytes)).map_err(unreadable)?;
        return Ok(Found::DataKey(original, text.parse()?));
    }
    Ok(Found::Container(file))
}

/// A file as it was before it was read.
pub(super) struct Original {
    path: PathBuf,
    metadata: Metadata,
}

impl Original {
    /// Refuses a file that has other names, which would keep the old content.
    pub(super) fn check_replaceable(&self) -> Result<(), Error> {
        if self.metadata.nlink() <= 1 {
            return Ok(());
        }
        Err(Error::new(ErrorCode::LocalFile, "it has other hard links, which would keep the old key version")
            .with_hint("replace it with a copy of itself, and rewrap each name"))
    }

    /// Replaces it atomically, with the same owner and mode, unless it has changed.
    pub(super) async fn replace(
        self,
        produce: impl FnOnce(&mut Spool) -> io::Result<()> + Send + 'static,
    ) -> Result<(), Error> {
        // A bare `-` would be standard output.
        let target = Path::new(".").join(&self.path);
        self.check_unchanged()?;
        let writer = Output::new(&target).and_then(|output| output.open_private());
        let writer = writer.map_err(|error| Error::file("replace", &self.path, &error))?;
        let _cleanup = Cleanup::of(&writer);
        transfer::on_thread(move || {
            let unwritable = |error| Error::file("replace", &self.path, &error);
            transfer::spool(&writer, produce).map_err(|failed| match failed {
                Failed::Input(error) => unreadable(&self.path, &error),
                Failed::Output(error) => unwritable(error),
            })?;
            let file = writer.file();
            let old = &self.metadata;
            fchown(file, Some(old.uid()), Some(old.gid())).map_err(|error| {
                Error::file("keep the owner of", &self.path, &error).with_hint("run this as its owner")
            })?;
            file.set_permissions(old.permissions()).and_then(|()| file.sync_all()).map_err(unwritable)?;
            // After the slow steps, so that little time is left before the rename.
            self.check_unchanged()?;
            writer.commit().map_err(unwritable)
        })
        .await?
    }

    fn check_unchanged(&self) -> Result<(), Error> {
        let stamp = |of: &Metadata| (of.dev(), of.ino(), of.len(), of.modified().ok(), of.ctime(), of.ctime_nsec());
        if fs::symlink_metadata(&self.path).is_ok_and(|now| stamp(&now) == stamp(&self.metadata)) {
            return Ok(());
        }
        Err(Error::new(ErrorCode::LocalFile, "it changed while it was being rewrapped, and was left alone")
            .with_hint("run the command again"))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[tokio::test]
    async fn a_file_that_changes_meanwhile_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, "old").unwrap();
        let original = Original { path: path.clone(), metadata: path.metadata().unwrap() };
        let other = path.clone();
        let replaced =
            original.replace(move |output| fs::write(other, "newer").and_then(|()| output.write_all(b"rewrapped")));
        assert!(replaced.await.unwrap_err().message().starts_with("it changed"));
        assert_eq!(fs::read(&path).unwrap(), b"newer");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "no temporary file is left");
    }
}
