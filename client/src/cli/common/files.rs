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

/// Maps the error of reading a file, with `code` if the content is at fault: too large, not text, or malformed.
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

#[cfg(test)]
mod tests {
    use std::any::TypeId;
    use std::path::PathBuf;

    use clap::{Command, CommandFactory as _};
    use symbolon_files::secret::SecretFile;

    /// The end-to-end tests give a secret to each option that has a command there.
    const OPTIONS: &str = include_str!("../../../../tests/tests/e2e/inputs/path-options.txt");

    fn unclassified(command: &Command, name: &str) -> Vec<String> {
        let mut found = Vec::new();
        for argument in command.get_arguments().filter(|argument| argument.get_long() != Some("out")) {
            let value_name = argument.get_value_names().and_then(<[_]>::first).map(ToString::to_string);
            let option = argument.get_long().map(|long| format!("--{long}")).or(value_name).unwrap_or_default();
            let option = format!("{name} {option}");
            let line = OPTIONS.lines().find(|line| line.split(": ").next() == Some(&option));
            let parsed = argument.get_value_parser().type_id();
            let is_classified = if parsed == TypeId::of::<SecretFile>() {
                // It creates the file, with the option of `identity show`.
                line.is_some_and(|line| line.contains("$V")) || name == "symbolon identity new"
            } else {
                parsed != TypeId::of::<PathBuf>() || line.is_some()
            };
            found.extend((!is_classified).then_some(option));
        }
        found
            .extend(command.get_subcommands().flat_map(|one| unclassified(one, &format!("{name} {}", one.get_name()))));
        found
    }

    /// By type, since the help does not call every path FILE.
    #[test]
    fn every_path_is_classified_as_secret_or_not() {
        let found = unclassified(&crate::cli::Args::command(), "symbolon");
        assert!(found.is_empty(), "add these to path-options.txt: {found:#?}");
    }
}
