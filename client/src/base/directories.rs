//! Where the user's configuration and state are kept.

use std::path::PathBuf;

use symbolon_protocol::error::ErrorCode;

use crate::base::error::Error;

/// A file in the user's configuration directory.
pub(crate) fn config_file(name: &str) -> Result<PathBuf, Error> {
    directory("XDG_CONFIG_HOME", ".config").map(|directory| directory.join(name)).ok_or_else(|| {
        Error::new(ErrorCode::LocalFile, format!("no {name} file: neither HOME nor XDG_CONFIG_HOME is set"))
            .with_hint("name the files with --genesis and --identity, or SYMBOLON_GENESIS and SYMBOLON_IDENTITY")
    })
}

/// Our part of a directory of the XDG base directory specification.
pub(crate) fn directory(variable: &str, under_home: &str) -> Option<PathBuf> {
    let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    absolute(variable).or_else(|| Some(absolute("HOME")?.join(under_home))).map(|path| path.join("symbolon"))
}
