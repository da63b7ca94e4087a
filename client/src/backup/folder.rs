//! The folder of a backup service on disk (`docs/spec/backup-service.md`).
//!
//! ```text
//! state/ENTRY.full, state/ENTRY.part    the state up to a log entry
//! dealings/KEYID-VERSION-DIGEST         one key version, dealt to the custodians
//! ```
//!
//! Files appear whole and never change, so a folder can be copied while the service runs.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use symbolon_files::{input, output};
use symbolon_protocol::backup::VersionId;
use symbolon_protocol::backup::file::{File as Format, LARGE_BYTES};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{ClusterId, KeyVersion, Name, NodeId};
use symbolon_protocol::internal::backup::{Chain, DealingsFile, StateFile, WrittenDealings};
use symbolon_protocol::internal::strict::Vouchers;
use symbolon_protocol::membership::Followed;

use crate::base::error::Error;

const STATE: &str = "state";
const DEALINGS: &str = "dealings";
/// Holds the error with which a service stopped for good.
const ROLLED_BACK: &str = "rolled-back";
/// Hexadecimal digits of a digest in a file name.
const DIGEST_DIGITS: usize = 16;

/// A backup folder.
#[derive(Debug)]
pub struct Folder {
    root: PathBuf,
    /// The folder's lock, if a backup service has opened it.
    lock: Option<File>,
}

/// A full snapshot or a part, as its name describes it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StatePath {
    /// The log index up to which the file holds the state.
    pub index: u64,
    /// Whether the file is a full snapshot.
    pub is_full: bool,
    /// The file's path.
    pub path: PathBuf,
}

impl StatePath {
    /// Reads the file, and verifies that the voters of this cluster signed it for the entry in its name. `links` has
    /// the vouchers of the links that earlier files have proved.
    ///
    /// # Errors
    /// `local_file` if it cannot be read, and otherwise `verification_failed`.
    pub fn read_verified(&self, cluster: ClusterId, links: &Vouchers) -> Result<(StateFile, Followed), Error> {
        let file: StateFile = read(&self.path)?;
        let followed = file.verify(links).map_err(|refusal| in_file(&self.path, refusal))?;
        if (file.manifest.origin.cluster, file.manifest.origin.index) != (cluster, self.index) {
            let message = format!("{} belongs to another cluster or log entry", self.path.display());
            return Err(Error::new(ErrorCode::VerificationFailed, message));
        }
        Ok((file, followed))
    }
}

/// Reads a file of the folder.
///
/// # Errors
/// `local_file` if it cannot be read, and `verification_failed` if it is damaged.
pub fn read<F: Format>(path: &Path) -> Result<F, Error> {
    let invalid = |cause| Error::new(ErrorCode::VerificationFailed, format!("{} {cause}", path.display()));
    if let Some(start) = input::start_if_large(path, LARGE_BYTES) {
        F::body_of(&start).map_err(invalid)?;
    }
    let bytes = input::read(path, LARGE_BYTES).map_err(|error| Error::file("read", path, &error))?;
    F::from_file(&bytes).map_err(invalid)
}

fn rolled_back(message: String) -> Error {
    Error::new(ErrorCode::WrongCluster, message)
        .with_hint("if the nodes were rolled back, keep this folder and give the service a new one")
}

impl Folder {
    /// Opens a folder for reading.
    ///
    /// # Errors
    /// `local_file` if it is not a backup folder.
    pub fn open(root: &Path) -> Result<Self, Error> {
        if root.join(STATE).is_dir() {
            return Ok(Self { root: root.to_owned(), lock: None });
        }
        let error = Error::new(ErrorCode::LocalFile, format!("{} is not a backup folder", root.display()));
        Err(error.with_hint("give the folder that `symbolon backup run --dir` writes"))
    }

    /// Opens or creates a folder for a service, and removes what an interrupted one has left.
    ///
    /// # Errors
    /// `local_file` if it cannot be written, or another service uses it.
    pub fn lock(root: &Path) -> Result<Self, Error> {
        let failed = |error: io::Error| Error::file("write to", root, &error);
        if let Some(outer) =
            root.parent().filter(|outer| [STATE, DEALINGS].iter().all(|name| outer.join(name).is_dir()))
        {
            let error = Error::new(ErrorCode::LocalFile, format!("{} is inside a backup folder", root.display()));
            return Err(error.with_hint(format!("give --dir {}, or a folder elsewhere", outer.display())));
        }
        for directory in [STATE, DEALINGS] {
            fs::create_dir_all(root.join(directory)).map_err(failed)?;
        }
        let lock = File::open(root.join(STATE)).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::Error(error)) => return Err(failed(error)),
            Err(TryLockError::WouldBlock) => {
                let error = Error::new(ErrorCode::LocalFile, format!("another service writes to {}", root.display()));
                return Err(error.with_hint("stop it, or give another --dir"));
            }
        }
        File::open(root).and_then(|root| root.sync_all()).map_err(failed)?;
        let folder = Self { root: root.to_owned(), lock: Some(lock) };
        for directory in [STATE, DEALINGS] {
            folder
                .list(directory)?
                .iter()
                .filter(|path| output::is_temporary(path))
                .try_for_each(|path| remove(path))?;
        }
        Ok(folder)
    }

    /// Creates the directories of a service's folder again if somebody has removed them, but not on another file system:
    /// its volume may have been unmounted.
    pub(super) fn repair(&mut self) -> Result<(), Error> {
        let root = self.root.clone();
        let state = self.root.join(STATE);
        let failed = |error: io::Error| Error::file("write to", &root, &error);
        let Some(locked) = self.lock.as_ref().map(File::metadata).transpose().map_err(failed)? else { return Ok(()) };
        let nearest = state.ancestors().chain([Path::new(".")]).find_map(|path| path.metadata().ok());
        if nearest.as_ref().is_none_or(|found| found.dev() != locked.dev()) {
            let error = Error::new(ErrorCode::LocalFile, format!("{} is no longer on its file system", root.display()));
            return Err(error.with_hint("mount its volume again, and restart the service"));
        }
        if nearest.is_some_and(|found| found.ino() != locked.ino()) {
            *self = Self::lock(&root)?;
        }
        fs::create_dir_all(root.join(DEALINGS)).map_err(failed)
    }

    /// Keeps every service from writing here again, because the cluster now has another history.
    pub(super) fn close_after_rollback(&self, message: String) -> Error {
        // If the disk refuses this, the service still stops.
        let _ = fs::write(self.root.join(ROLLED_BACK), format!("{message}\n"));
        rolled_back(message)
    }

    pub(super) fn check_open(&self) -> Result<(), Error> {
        let marker = self.root.join(ROLLED_BACK);
        if marker.exists() {
            return Err(rolled_back(format!("{} shows that this folder belongs to another history", marker.display())));
        }
        Ok(())
    }

    /// The folder's path.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    fn list(&self, directory: &str) -> Result<Vec<PathBuf>, Error> {
        let directory = self.root.join(directory);
        let paths = fs::read_dir(&directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut paths: Vec<PathBuf> = match paths {
            // Some tools do not copy empty directories.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            paths => paths.map_err(|error| Error::file("read", &directory, &error))?,
        };
        paths.sort();
        Ok(paths)
    }

    /// The full snapshots and parts, oldest first. Files with other names are ignored.
    ///
    /// # Errors
    /// `local_file` if they cannot be listed.
    pub fn state_paths(&self) -> Result<Vec<StatePath>, Error> {
        let parse = |path: PathBuf| {
            let (index, kind) = path.file_name()?.to_str()?.split_once('.')?;
            let index = index.parse().ok()?;
            let is_full = kind == "full";
            (is_full || kind == "part").then_some(StatePath { index, is_full, path })
        };
        let mut paths: Vec<_> = self.list(STATE)?.into_iter().filter_map(parse).collect();
        paths.sort();
        Ok(paths)
    }

    /// The newest full snapshot up to an entry, and the parts that follow it.
    ///
    /// # Errors
    /// `not_found` if there is none, and as [`Self::state_paths`].
    pub fn chain_paths(&self, as_of: u64) -> Result<Vec<StatePath>, Error> {
        let mut paths = self.state_paths()?;
        let hint = paths.iter().find(|path| path.is_full).map_or_else(
            || "check that the folder was copied whole".to_owned(),
            |first| format!("its earliest state is that of entry {}", first.index),
        );
        paths.retain(|path| path.index <= as_of);
        let Some(full) = paths.iter().rposition(|path| path.is_full) else {
            let when = if as_of == u64::MAX { String::new() } else { format!(" up to entry {as_of}") };
            let error = Error::new(ErrorCode::NotFound, format!("{} has no full snapshot{when}", self.root.display()));
            return Err(error.with_hint(hint));
        };
        Ok(paths.split_off(full))
    }

    /// Verifies and merges the state up to an entry. `inspect` is given each file.
    ///
    /// # Errors
    /// `verification_failed` if a file is damaged or missing: an older state is never used unasked.
    pub fn chain(&self, as_of: u64, mut inspect: impl FnMut(&StateFile)) -> Result<Chain, Error> {
        let mut chain = None::<Chain>;
        let all = self.state_paths()?;
        for StatePath { index, path, .. } in self.chain_paths(as_of)? {
            let hint = match all.iter().rfind(|earlier| earlier.index < index) {
                Some(earlier) => format!("use another copy, or the state before it with --as-of {}", earlier.index),
                None => "use another copy".to_owned(),
            };
            let file: StateFile = read(&path).map_err(|error| error.with_hint(&hint))?;
            inspect(&file);
            let extended = match chain {
                None => Chain::new(file),
                Some(mut chain) => chain.extend(file).map(|()| chain),
            };
            chain = Some(extended.map_err(|refusal| in_file(&path, refusal).with_hint(hint))?);
        }
        chain.ok_or_else(|| Error::new(ErrorCode::Internal, "the backup folder has no snapshot file"))
    }

    /// Stores a full snapshot or a part. Returns its path and size.
    pub(super) fn write_state(&self, file: &StateFile) -> Result<(PathBuf, u64), Error> {
        let kind = if file.manifest.since.is_none() { "full" } else { "part" };
        let path = self.root.join(STATE).join(format!("{:020}.{kind}", file.manifest.origin.index));
        let bytes = file.to_file();
        write(&path, &bytes)?;
        Ok((path, bytes.len() as u64))
    }

    /// The files of dealings, ordered by key and version.
    ///
    /// # Errors
    /// `local_file` if they cannot be listed.
    pub fn dealings_paths(&self) -> Result<Vec<(VersionId, PathBuf)>, Error> {
        let parse = |path: PathBuf| {
            let [key, version, digest] = *path.file_name()?.to_str()?.split('-').collect::<Vec<_>>() else {
                return None;
            };
            let id = (key.parse().ok()?, KeyVersion::new(version.parse().ok()?)?);
            (digest.len() == DIGEST_DIGITS).then_some((id, path))
        };
        Ok(self.list(DEALINGS)?.into_iter().filter_map(parse).collect())
    }

    pub(super) fn dealings_path(
        &self,
        WrittenDealings { version: (key, version), digest, .. }: &WrittenDealings,
    ) -> PathBuf {
        let digest: String = digest.to_string().chars().take(DIGEST_DIGITS).collect();
        self.root.join(DEALINGS).join(format!("{key}-{version}-{digest}"))
    }

    pub(super) fn write_dealings(&self, file: &DealingsFile) -> Result<(), Error> {
        write(&self.dealings_path(&file.value.report()), &file.to_file())
    }
}

/// Turns a refusal into an error that names the file.
#[must_use]
pub fn in_file(path: &Path, refusal: Refusal) -> Error {
    Refusal { message: format!("{}: {}", path.display(), refusal.message), ..refusal }.into()
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    output::create_new(path, output::PUBLIC, bytes).map_err(|error| Error::file("write", path, &error))
}

/// Renames a damaged file so that it is ignored, and returns its new path.
pub(super) fn set_aside(path: &Path) -> Result<PathBuf, Error> {
    let aside = path.with_extension("damaged");
    fs::rename(path, &aside).map(|()| aside).map_err(|error| Error::file("rename", path, &error))
}

pub(super) fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::file("remove", path, &error)),
        _ => Ok(()),
    }
}

/// The ids of present and former members.
///
/// # Errors
/// `not_found` for a name that no member ever had.
pub fn node_ids(followed: &Followed, names: &[Name]) -> Result<BTreeSet<NodeId>, Error> {
    let mut ids = BTreeSet::new();
    for name in names {
        let members = (0..=followed.version()).filter_map(|version| followed.at(version)).flat_map(|at| &at.members);
        let named: Vec<NodeId> = members.filter(|(_, member)| member.name == *name).map(|(id, _)| *id).collect();
        if named.is_empty() {
            let error = Error::new(ErrorCode::NotFound, format!("the cluster never had a node `{name}`"));
            let members = followed.at(followed.version()).into_iter().flat_map(|at| at.members.values());
            let names: Vec<&str> = members.map(|member| member.name.as_str()).collect();
            return Err(error.with_hint(format!("its members are {}", names.join(", "))));
        }
        ids.extend(named);
    }
    Ok(ids)
}
