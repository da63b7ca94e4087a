//! Named connections, in `~/.config/symbolon/profiles.toml`. The file holds paths and addresses, no secret.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use symbolon_files::config::read_toml;
use symbolon_files::output::Output;
use symbolon_protocol::error::ErrorCode;

use crate::base::directories::config_file;
use crate::base::error::Error;
use crate::transport::connect::connection::Connection;

/// The user's profiles.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Profiles {
    /// The profile to use when none is named.
    pub default: Option<String>,
    /// The profiles by name. Their paths are as written in the file, and not resolved.
    pub profiles: BTreeMap<String, Connection>,
}

impl Profiles {
    /// The path of the profiles file.
    ///
    /// # Errors
    /// `local_file` without a home directory.
    pub fn path() -> Result<PathBuf, Error> {
        config_file("profiles.toml")
    }

    /// Reads the profiles file. If there is no file, there are no profiles.
    ///
    /// # Errors
    /// `local_file` when the file cannot be read or parsed.
    pub fn load() -> Result<Self, Error> {
        match Self::path() {
            Ok(path) if path.exists() => read_toml(&path).map_err(|error| Error::file("read", &path, &error)),
            _ => Ok(Self::default()),
        }
    }

    /// Changes the profiles file under a lock, and returns the new profiles.
    ///
    /// # Errors
    /// The error of `change`, or `local_file` if the file cannot be read or written. The file is then unchanged.
    pub fn update(change: impl FnOnce(&mut Self) -> Result<(), Error>) -> Result<Self, Error> {
        let path = Self::path()?;
        let failed = |error: io::Error| Error::file("write", &path, &error);
        DirBuilder::new().recursive(true).mode(0o700).create(path.with_file_name("")).map_err(failed)?;
        let lock = File::create(path.with_extension("lock")).map_err(failed)?;
        lock.lock().map_err(failed)?;
        let mut profiles = Self::load()?;
        change(&mut profiles)?;
        let text = toml::to_string(&profiles).map_err(|error| failed(io::Error::other(error)))?;
        Output::new(&path).and_then(|file| file.write(text.as_bytes())).map_err(failed)?;
        Ok(profiles)
    }

    /// The connection of the named profile, or of the default profile, or else an empty one. Relative paths are
    /// resolved against the profiles file, and `~/` against the home directory.
    ///
    /// # Errors
    /// `invalid_argument` when there is no such profile.
    pub fn connection(&self, name: Option<&str>) -> Result<Connection, Error> {
        let Some(name) = name.or(self.default.as_deref()) else { return Ok(Connection::default()) };
        let mut found = self.profiles.get(name).cloned().ok_or_else(|| {
            Error::new(ErrorCode::InvalidArgument, format!("there is no profile `{name}`"))
                .with_hint("`symbolon profile list` shows them, and `symbolon profile add` saves one")
        })?;
        for path in [&mut found.genesis, &mut found.identity, &mut found.second_factor].into_iter().flatten() {
            *path = match (path.strip_prefix("~"), std::env::home_dir()) {
                (Ok(rest), Some(home)) => home.join(rest),
                _ => Self::path()?.with_file_name("").join(&path),
            };
        }
        Ok(found)
    }
}
