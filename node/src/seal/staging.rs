//! Replaces a node's seal file, key slots, identity and configuration together.
//!
//! Each new file is first written beside the one that it replaces. A commit record comes last:
//! after a crash, the next command completes the replacement if that file exists, and discards the others if it does
//! not.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use symbolon_files::input::{self, CONFIG_BYTES};
use symbolon_files::output::{self, Output};

use super::files::sync_parent;
use crate::config::{Config, SealMethod};

const SUFFIX: &str = ".migrating";
const COMMIT_RECORD: &str = "migration.json";

#[derive(Serialize, Deserialize)]
struct CommitRecord {
    config: String,
    /// The SHA-256 of each new file, by its role.
    files: BTreeMap<String, String>,
}

/// A lock on the data directory: shared among ordinary commands, and exclusive for a migration.
pub(crate) struct DirectoryLock {
    _directory: Option<File>,
}

impl DirectoryLock {
    /// Takes the shared lock. It also succeeds where the directory is missing or cannot be locked, since no migration
    /// can run there.
    pub(crate) fn shared(directory: &Path) -> Result<Self, String> {
        let opened = File::open(directory).ok();
        if matches!(opened.as_ref().map(File::try_lock_shared), Some(Err(TryLockError::WouldBlock))) {
            return Err(format!("`symbolond seal migrate` is working on {}: wait for it", directory.display()));
        }
        Ok(Self { _directory: opened })
    }

    pub(crate) fn exclusive(directory: &Path) -> Result<Self, String> {
        let shown = directory.display();
        let opened = File::open(directory).map_err(|error| format!("{shown}: {error}"))?;
        match opened.try_lock() {
            Ok(()) => Ok(Self { _directory: Some(opened) }),
            Err(TryLockError::WouldBlock) => Err(format!("another symbolond uses {shown}: stop the node first")),
            Err(TryLockError::Error(error)) => Err(format!("cannot lock {shown}: {error}")),
        }
    }
}

/// Where the replacement of a file is written. A symbolic link stays, and its target is replaced.
pub(crate) fn staged(path: &Path) -> PathBuf {
    let mut name = resolved(path).into_os_string();
    name.push(SUFFIX);
    name.into()
}

pub(crate) fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// The files of one node that a migration may replace.
pub(crate) struct Staging<'a> {
    pub(crate) config_path: &'a Path,
    pub(crate) config: &'a Config,
}

impl Staging<'_> {
    /// The paths of the files that a migration may replace, by role.
    fn replaceable(&self) -> BTreeMap<&'static str, PathBuf> {
        let seal_files = SealMethod::ALL.map(|method| (method.file_name(), self.config.data.join(method.file_name())));
        [("slots", self.config.slots()), ("identity", self.config.identity.expose().to_owned())]
            .into_iter()
            .chain(seal_files)
            .collect()
    }

    fn commit_record(&self) -> PathBuf {
        self.config.data.join(COMMIT_RECORD)
    }

    /// Whether an interrupted migration has left a commit record or a staged file.
    pub(crate) fn is_pending(&self) -> bool {
        self.commit_record().exists() || self.replaceable().values().any(|path| staged(path).exists())
    }

    /// Writes the commit record, after which the staged files are the node's.
    pub(crate) fn commit(&self, new_config: &str) -> Result<(), String> {
        let mut record = CommitRecord { config: new_config.to_owned(), files: BTreeMap::new() };
        for (role, path) in self.replaceable().into_iter().filter(|(_, path)| staged(path).exists()) {
            record.files.insert(role.to_owned(), digest(&staged(&path)).map_err(failed(&path))?);
        }
        let path = self.commit_record();
        let bytes = serde_json::to_vec(&record).map_err(|error| error.to_string())?;
        output::create_new(&path, output::PRIVATE, &bytes).map_err(failed(&path))
    }

    /// Completes a committed migration, or discards an uncommitted one. It can be interrupted and repeated.
    pub(crate) fn settle(&self, _exclusive: &DirectoryLock) -> Result<(), String> {
        let record = self.commit_record();
        if record.try_exists().map_err(failed(&record))? {
            return self.complete(&record).map_err(|why| {
                format!("{why}\nThe seal migration is committed: correct this, and `symbolond check` will complete it")
            });
        }
        self.replaceable().values().try_for_each(|path| erase(&staged(path)))
    }

    fn complete(&self, record: &Path) -> Result<(), String> {
        let bytes = input::read(record, 2 * CONFIG_BYTES).map_err(failed(record))?;
        let CommitRecord { config, files } =
            serde_json::from_slice(&bytes).map_err(|error| failed(record)(error.into()))?;
        let mut replaced = self.replaceable();
        replaced.retain(|role, _| files.contains_key(*role));
        // Nothing old is erased before everything new is found: its file system may not be mounted.
        let mut pending = Vec::new();
        for (role, path) in &replaced {
            let is_new = |path: &Path| digest(path).ok().as_ref() == files.get(*role);
            if is_new(&staged(path)) {
                pending.push((staged(path), resolved(path)));
            } else if !is_new(path) {
                return Err(format!("{} is missing or damaged. Is its file system mounted?", staged(path).display()));
            }
        }
        for (replacement, path) in pending {
            overwrite(&path).and_then(|()| fs::rename(&replacement, &path)).map_err(failed(&path))?;
            sync_parent(&path).map_err(|error| error.to_string())?;
        }
        let old_file = self.config.seal_file();
        if self.owns(&old_file) && !replaced.values().any(|path| resolved(path) == resolved(&old_file)) {
            erase(&old_file)?;
        }
        Output::new(self.config_path)
            .and_then(|file| file.write(config.as_bytes()))
            .map_err(failed(self.config_path))?;
        fs::remove_file(record).map_err(failed(record))?;
        sync_parent(record).map_err(|error| error.to_string())
    }

    /// Whether a seal file is this node's alone. One that lies elsewhere may seal other nodes, or be read-only.
    pub(crate) fn owns(&self, seal_file: &Path) -> bool {
        resolved(seal_file).parent() == Some(&resolved(&self.config.data))
    }
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

fn digest(path: &Path) -> io::Result<String> {
    let mut hash = Sha256::new();
    io::copy(&mut File::open(path)?, &mut hash)?;
    Ok(hex::encode(hash.finalize()))
}

/// Zeroes a file in place, if it exists: unlinking alone would leave its blocks on the disk.
fn overwrite(path: &Path) -> io::Result<()> {
    let mut permissions = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found?.permissions(),
    };
    if permissions.readonly() {
        std::os::unix::fs::PermissionsExt::set_mode(&mut permissions, output::PRIVATE);
        fs::set_permissions(path, permissions)?;
    }
    let mut file = OpenOptions::new().write(true).open(path)?;
    io::copy(&mut io::repeat(0).take(file.metadata()?.len()), &mut file)?;
    file.sync_data()
}

fn erase(path: &Path) -> Result<(), String> {
    if !path.exists() {
        return Ok(());
    }
    overwrite(path).and_then(|()| fs::remove_file(path)).map_err(failed(path))?;
    sync_parent(path).map_err(|error| error.to_string())
}
