//! Output that only its owner may read.

use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;

use symbolon_files::is_stdio;
use symbolon_files::output::{PRIVATE, create_new};

use crate::cli::out::Done;
use crate::cli::outputs::Output;

/// Writes a secret. A regular file has mode 600 before it holds any of it.
pub(in crate::cli) fn write(output: &Output, bytes: &[u8]) -> Done {
    let (path, failed) = (&output.path, |error| output.failed(&error));
    match fs::metadata(path) {
        _ if is_stdio(path) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => return create_new(path, PRIVATE, bytes).map_err(failed),
        // The file that replaces it takes over its mode.
        Ok(found) if found.is_file() => fs::set_permissions(path, Permissions::from_mode(PRIVATE)).map_err(failed)?,
        Ok(_) => {}
        Err(error) => return Err(failed(error)),
    }
    output.write(bytes)
}
