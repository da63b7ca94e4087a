//! Output files: checked before the work starts, and written whole or not at all.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, BufWriter, Read as _, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use ed25519_dalek::pkcs8::PrivateKeyInfo;
use tempfile::{NamedTempFile, TempPath};
use zeroize::Zeroizing;

use crate::secret::{SEALED_IDENTITY_MARK, contains_secret};
use crate::{is_stdio, text};

/// Mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;
/// Mode of any other file, before the umask.
pub const PUBLIC: u32 = 0o666;

/// How the name of a temporary file starts.
const TEMPORARY_PREFIX: &str = ".symbolon-";
/// Random characters that follow.
const TEMPORARY_RANDOM: usize = 6;

/// Symbolic links followed for one path, as in Linux.
const MAX_LINKS: usize = 40;
/// Bytes of an existing file that are searched for a private key.
const SNIFF_BYTES: u64 = 16 * 1024;

/// Identifies a regular file, whichever path or link names it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId(Location);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Location {
    Inode(u64, u64),
    Missing(PathBuf),
}

impl FileId {
    /// The file that an input path names; none for pipes, devices and missing files.
    #[must_use]
    pub fn of_input(path: &Path) -> Option<Self> {
        Self::existing(if is_stdio(path) { Path::new("/dev/stdin") } else { path })
    }

    fn existing(path: &Path) -> Option<Self> {
        let found = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
        Some(Self(Location::Inode(found.dev(), found.ino())))
    }
}

/// A place that a result can be written to.
#[derive(Debug, Clone)]
pub struct Output {
    target: Target,
    /// The file that it replaces.
    old: Option<fs::Metadata>,
    planted: Planted,
}

/// What another user could have put on the path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Planted {
    Nothing,
    Entry,
    Link,
}

#[derive(Debug, Clone)]
enum Target {
    Stdout,
    /// A pipe, a device or an inherited descriptor: appended to.
    Stream(PathBuf),
    /// A regular file, with links resolved: replaced atomically.
    File(PathBuf),
}

impl Output {
    /// Checks that a path can be written; `-` is standard output. Changes nothing.
    ///
    /// # Errors
    /// When the path is a directory, holds a private key or a backup, or lies in a directory that is missing or read-only.
    pub fn new(path: &Path) -> io::Result<Self> {
        let mut planted = Planted::Nothing;
        let target = resolve(path, &mut planted)?;
        let mut old = None;
        if let Target::File(resolved) = &target {
            if holds_secret(path) || holds_secret(resolved) {
                return Err(io::Error::other("it holds a private key or secret, which would be lost"));
            }
            if holds_backup(resolved) {
                return Err(io::Error::other("it holds a backup, which would be lost"));
            }
            temporary(resolved, PRIVATE)?;
            old = fs::metadata(resolved).ok();
        }
        Ok(Self { target, old, planted })
    }

    /// Whether this is standard output, by any of its names.
    #[must_use]
    pub const fn is_stdout(&self) -> bool {
        matches!(self.target, Target::Stdout)
    }

    /// The regular file that writing would change, if any.
    #[must_use]
    pub fn id(&self) -> Option<FileId> {
        match &self.target {
            Target::Stdout => FileId::existing(Path::new("/dev/stdout")),
            Target::Stream(path) => FileId::existing(path),
            Target::File(path) => FileId::existing(path).or_else(|| Some(FileId(Location::Missing(path.clone())))),
        }
    }

    /// Starts writing. A regular file keeps its old content until [`Writer::commit`], and then its owner, group and mode
    /// if this user may set them.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn open(&self) -> io::Result<Writer> {
        self.open_with(false)
    }

    /// As [`Output::open`], for a secret: a regular file gets mode 600, whatever it had.
    ///
    /// # Errors
    /// As [`Output::open`].
    pub fn open_private(&self) -> io::Result<Writer> {
        self.open_with(true)
    }

    fn open_with(&self, is_secret: bool) -> io::Result<Writer> {
        let is_stream = matches!(self.target, Target::Stream(_));
        if is_secret && self.planted >= if is_stream { Planted::Entry } else { Planted::Link } {
            return Err(io::Error::other(
                "it is another user's pipe or link in a shared directory, so no secret is written to it",
            ));
        }
        let (file, rename) = match &self.target {
            Target::Stdout => (io::stdout().as_fd().try_clone_to_owned()?.into(), None),
            Target::Stream(path) => (OpenOptions::new().append(true).open(path)?, None),
            Target::File(path) => {
                let (file, temporary) = self.replacement(path, is_secret)?.into_parts();
                (file, Some((temporary, path.clone())))
            }
        };
        Ok(Writer { file: BufWriter::new(file), rename })
    }

    /// A temporary file with the old file's owner, and with its mode unless it is for a secret.
    fn replacement(&self, path: &Path, is_secret: bool) -> io::Result<NamedTempFile> {
        let mode = if is_secret { PRIVATE } else { self.old.as_ref().map_or(PUBLIC, |old| old.mode() & 0o777) };
        let new = temporary(path, mode & PUBLIC)?;
        let old = self.old.as_ref().filter(|_| !is_secret || self.planted == Planted::Nothing);
        if old.is_some_and(|old| fchown(&new, Some(old.uid()), Some(old.gid())).is_ok()) {
            // Some file systems have no modes.
            let _ = new.as_file().set_permissions(Permissions::from_mode(mode));
        }
        Ok(new)
    }

    /// Writes the whole content.
    ///
    /// # Errors
    /// When writing fails; a regular file then keeps its old content.
    pub fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let mut writer = self.open()?;
        writer.write_all(bytes)?;
        writer.commit()
    }
}

/// An output that is being written. Dropping it leaves a regular file as it was.
#[derive(Debug)]
pub struct Writer {
    file: BufWriter<File>,
    rename: Option<(TempPath, PathBuf)>,
}

impl Writer {
    /// The open file.
    #[must_use]
    pub fn file(&self) -> &File {
        self.file.get_ref()
    }

    /// Where the content lies until it is committed; none for a stream.
    #[must_use]
    pub fn temporary_path(&self) -> Option<&Path> {
        self.rename.as_ref().map(|(temporary, _)| &**temporary)
    }

    /// Makes the content durable and visible.
    ///
    /// # Errors
    /// When writing fails.
    pub fn commit(mut self) -> io::Result<()> {
        self.file.flush()?;
        let Some((temporary, path)) = self.rename else { return Ok(()) };
        self.file.get_ref().sync_all()?;
        temporary.persist(&path)?;
        sync_directory(&path)
    }
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Creates a file with this mode, durably and never over an existing one.
///
/// # Errors
/// [`io::ErrorKind::AlreadyExists`], or when writing fails; no file is left then.
pub fn create_new(path: &Path, mode: u32, bytes: &[u8]) -> io::Result<()> {
    create_new_with(path, mode, |file| file.write_all(bytes))
}

/// As [`create_new`], for content that is produced in pieces.
///
/// # Errors
/// As [`create_new`], and those of `fill`.
pub fn create_new_with<T>(path: &Path, mode: u32, fill: impl FnOnce(&mut File) -> io::Result<T>) -> io::Result<T> {
    let mut file = temporary(path, mode)?;
    let filled = fill(file.as_file_mut())?;
    file.as_file().sync_all()?;
    file.persist_noclobber(path)?;
    sync_directory(path).map(|()| filled)
}

/// Whether a path names an output that is still being written, or whose writer was killed.
#[must_use]
pub fn is_temporary(path: &Path) -> bool {
    let random = path.file_name().and_then(|name| name.to_str()?.strip_prefix(TEMPORARY_PREFIX));
    random.is_some_and(|random| random.len() == TEMPORARY_RANDOM && random.bytes().all(|c| c.is_ascii_alphanumeric()))
}

/// Follows links one at a time: `/dev/stdout` names a descriptor, and the file behind it must not be replaced.
fn resolve(path: &Path, planted: &mut Planted) -> io::Result<Target> {
    if is_stdio(path) {
        return Ok(Target::Stdout);
    }
    if path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/") {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        let directory = fs::canonicalize(directory_of(&path))?;
        let resolved = directory.join(path.file_name().ok_or(io::ErrorKind::NotFound)?);
        *planted = (*planted).max(planted_on(&path)).max(planted_on(&resolved));
        path = resolved;
        if directory.starts_with("/proc") && directory.ends_with("fd") {
            let is_stdout = *planted == Planted::Nothing && path == fs::canonicalize("/proc/self/fd")?.join("1");
            return fs::metadata(&path).map(|_| if is_stdout { Target::Stdout } else { Target::Stream(path) });
        }
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_symlink() && is_protected(&found, &fs::metadata(&directory)?) => {
                return Err(io::Error::other("it is another user's link in a shared directory"));
            }
            Ok(found) if found.is_symlink() => path = directory.join(fs::read_link(&path)?),
            Ok(found) if !found.is_file() => return Ok(Target::Stream(path)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => return Ok(Target::File(path)),
        }
    }
    Err(io::Error::other("too many levels of symbolic links"))
}

/// Whether Linux's `fs.protected_symlinks` forbids following a link. [`resolve`] would bypass that check.
fn is_protected(link: &fs::Metadata, directory: &fs::Metadata) -> bool {
    const STICKY_AND_PUBLIC: u32 = 0o1002;
    directory.mode() & STICKY_AND_PUBLIC == STICKY_AND_PUBLIC
        && ![directory.uid(), rustix::process::geteuid().as_raw()].contains(&link.uid())
}

fn holds_secret(path: &Path) -> bool {
    // Only their names identify a node's seal files.
    if path.exists() && ["seal.key", "seal.params", "seal.pkcs11", "seal.tpm"].iter().any(|name| path.ends_with(name)) {
        return true;
    }
    let mut start = Zeroizing::new(Vec::new());
    let _ = File::open(path).and_then(|file| file.take(SNIFF_BYTES).read_to_end(&mut start));
    let text = Zeroizing::new(text::decode(&start).unwrap_or_else(|_| String::from_utf8_lossy(&start).into_owned()));
    contains_secret(&text)
        || text.starts_with(SEALED_IDENTITY_MARK)
        || PrivateKeyInfo::try_from(start.as_slice()).is_ok()
}

fn holds_backup(path: &Path) -> bool {
    const HEADERS: [&[u8]; 3] = [b"symbolon backup v", b"symbolon backup state v", b"symbolon backup dealings v"];
    let mut start = Vec::new();
    let _ = File::open(path).and_then(|file| file.take(32).read_to_end(&mut start));
    HEADERS.iter().any(|header| start.starts_with(header))
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Whether another user may have put this, or a directory above it, in the way of a secret.
fn planted_on(path: &Path) -> Planted {
    let trusted = [0, rustix::process::geteuid().as_raw()];
    let entries = Vec::from_iter(path.ancestors().filter(|entry| entry.file_name().is_some()));
    // Whatever lies below another user's entry is theirs too.
    let foreign = entries.into_iter().rev().skip_while(|entry| {
        let is_shared = fs::metadata(directory_of(entry)).map_or(true, |directory| directory.mode() & 0o022 != 0);
        !is_shared || fs::symlink_metadata(entry).is_ok_and(|found| trusted.contains(&found.uid()))
    });
    foreign
        .map(|entry| if entry.is_symlink() { Planted::Link } else { Planted::Entry })
        .max()
        .unwrap_or(Planted::Nothing)
}

fn temporary(beside: &Path, mode: u32) -> io::Result<NamedTempFile> {
    if contains_secret(&beside.to_string_lossy()) {
        return Err(io::ErrorKind::InvalidFilename.into());
    }
    let mut builder = tempfile::Builder::new();
    builder.prefix(TEMPORARY_PREFIX).rand_bytes(TEMPORARY_RANDOM).permissions(Permissions::from_mode(mode));
    // The library's error names the temporary file, which means nothing to the user.
    builder.tempfile_in(directory_of(beside)).map_err(|error| error.kind().into())
}

fn sync_directory(of: &Path) -> io::Result<()> {
    match File::open(directory_of(of)).and_then(|directory| directory.sync_all()) {
        // A write-only directory cannot be opened, and some network file systems cannot sync one.
        Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput) => Ok(()),
        result => result,
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
        Output::new(path)?.write(bytes)
    }

    #[test]
    fn no_kind_of_identity_file_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        for kind in ["identity-v1", "identity-v2", "sealed-identity-v1", "sealed-identity-v2"] {
            fs::write(&path, format!("symbolon-{kind}\n{}\n", "7".repeat(64))).unwrap();
            assert!(holds_secret(&path), "{kind}");
        }
    }

    #[test]
    fn a_file_is_replaced_whole_and_keeps_its_mode_and_links() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("signature");
        let link = directory.path().join("link");
        create_new(&path, PRIVATE, b"first").unwrap();
        assert_eq!(create_new(&path, PRIVATE, b"x").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        write(&path, b"second").unwrap();
        Output::new(&path).unwrap().open().unwrap().write_all(b"never committed").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, PRIVATE);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "no temporary file is left");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        write(&link, b"third").unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read(&path).unwrap(), b"third");
    }

    #[test]
    fn devices_are_written_in_place() {
        write(Path::new("/dev/null"), b"gone").unwrap();
        assert!(!fs::metadata("/dev/null").unwrap().is_file());
        assert_eq!(write(Path::new("/dev/full"), b"x").unwrap_err().kind(), io::ErrorKind::StorageFull);
    }

    #[test]
    fn an_unwritable_path_is_refused_before_any_change() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ticket");
        Output::new(&path).unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        assert!(Output::new(directory.path()).is_err());
        assert!(Output::new(&directory.path().join("missing/ticket")).is_err());
        write(&path, b"old").unwrap();
        Output::new(&path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"old");
    }
}
