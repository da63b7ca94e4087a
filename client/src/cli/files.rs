//! Input files, with errors of the command line.

use std::fs::File;
use std::io;
use std::path::Path;

use symbolon_client::Error;
use symbolon_files::input::{self, SMALL_BYTES};
use symbolon_files::public_key::is_inline;
use symbolon_protocol::error::ErrorCode;

use super::out::{Done, Stop};

/// Opens a file; `-` is standard input.
pub(crate) fn open(path: &Path) -> Done<File> {
    input::open(path).map_err(|error| unreadable(path, &error))
}

/// The error of reading a file.
pub(crate) fn unreadable(path: &Path, error: &io::Error) -> Stop {
    Error::file("read", path, error).into()
}

/// The same, with `code` where the content is at fault: too large, not text, or malformed.
pub(crate) fn refused(code: ErrorCode, path: &Path) -> impl FnOnce(io::Error) -> Stop {
    move |error| match error.kind() {
        io::ErrorKind::FileTooLarge | io::ErrorKind::InvalidData => {
            let message = Error::file("read", path, &error).to_string();
            Error::new(code, message).with_hint("correct the file, or name another").into()
        }
        _ => unreadable(path, &error),
    }
}

/// The bytes of a key, signature or certificate, which may be binary.
pub(crate) fn read_small(path: &Path) -> Done<Vec<u8>> {
    input::read(path, SMALL_BYTES).map_err(refused(ErrorCode::LocalFile, path))
}

/// A short line-based document.
pub(crate) fn read_lines(path: &Path, code: ErrorCode) -> Done<String> {
    input::read_lines(path, SMALL_BYTES).map_err(refused(code, path))
}

/// An argument that is a public key or names a file with one.
pub(crate) fn key_or_file(argument: &str) -> Done<Vec<u8>> {
    if is_inline(argument) { Ok(argument.into()) } else { read_small(Path::new(argument)) }
}
