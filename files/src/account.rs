//! Acting as the service user while a setup command runs under `sudo`.

use std::ffi::CString;
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use nix::unistd::{Gid, Uid, User, getegid, geteuid, initgroups, setegid, seteuid, setgroups};

use crate::escape;
use crate::secret::show_path;

/// Creates a directory for a user. A directory that has files keeps its owner.
///
/// # Errors
/// When there is no such user, or the directory cannot be created or handed over.
pub fn create_directory(directory: &Path, user: &str) -> Result<(), String> {
    let unknown = || format!("--owner: there is no user `{}`", escape::excerpt(user));
    let user = User::from_name(user).ok().flatten().ok_or_else(unknown)?;
    let failed = |error| format!("cannot create {} for user {}: {error}", directory.display(), user.name);
    std::fs::create_dir_all(directory).map_err(failed)?;
    if directory.metadata().map_err(failed)?.uid() == user.uid.as_raw() {
        return Ok(());
    }
    if directory.read_dir().map_err(failed)?.next().is_some() {
        return Err(failed(std::io::Error::other("it belongs to another user and is not empty")));
    }
    chown(directory, Some(user.uid.as_raw()), Some(user.gid.as_raw())).map_err(failed)
}

/// Runs `work` [as the owner](as_owner) of a directory. A missing one is created with mode 0700, for `user` if there is one.
///
/// # Errors
/// As [`create_directory`] and [`as_owner`].
pub fn in_private_directory<T>(directory: &Path, user: Option<&str>, work: impl FnOnce() -> T) -> Result<T, String> {
    let failed = |error: std::io::Error| format!("cannot create {}: {error}", show_path(directory));
    let is_new = !directory.exists();
    match user {
        Some(user) => create_directory(directory, user)?,
        None => std::fs::create_dir_all(directory).map_err(failed)?,
    }
    if is_new {
        std::fs::set_permissions(directory, Permissions::from_mode(0o700)).map_err(failed)?;
    }
    as_owner(directory, || Ok(work()))
}

/// Runs `work` as the owner of a directory, if this process is root. New files then belong to that user, and paths that the user
/// controls are not followed with root's rights.
///
/// # Errors
/// Any error of `work`. Also fails if the directory is missing or the user cannot be changed.
pub fn as_owner<T>(directory: &Path, work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let owner = directory.metadata().map_err(|error| format!("{}: {error}", directory.display()))?;
    let user = geteuid();
    let group = getegid();
    if !user.is_root() || owner.uid() == 0 {
        return work();
    }
    let failed = |error| format!("cannot act as the owner of {}: {error}", directory.display());
    // The user's groups may be what gives access to a TPM or a token.
    let name = User::from_uid(Uid::from_raw(owner.uid())).ok().flatten().and_then(|user| CString::new(user.name).ok());
    name.map_or_else(|| setgroups(&[]), |name| initgroups(&name, Gid::from_raw(owner.gid()))).map_err(failed)?;
    setegid(Gid::from_raw(owner.gid())).and_then(|()| seteuid(Uid::from_raw(owner.uid()))).map_err(failed)?;
    let result = work();
    seteuid(user).and_then(|()| setegid(group)).map_err(failed)?;
    result
}
