//! Output files. A command can write only to an [`Output`], which was checked against its inputs before any work.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use symbolon_client::Error;
use symbolon_client::file::is_wrapped_key;
use symbolon_files::output::{self, FileId, Writer};
use symbolon_files::{input, is_stdio};

use super::out::{Done, Out, Stop, is_terminal, usage};

/// The files that one command uses, each with its role.
pub(crate) struct Outputs<'a> {
    out: &'a Out,
    used: BTreeMap<FileId, &'static str>,
}

impl<'a> Outputs<'a> {
    pub(crate) fn new(out: &'a Out) -> Self {
        Self { out, used: BTreeMap::new() }
    }

    /// Protects files that the command reads.
    pub(crate) fn reading(mut self, inputs: impl IntoIterator<Item = impl AsRef<Path>>) -> Self {
        let files = inputs.into_iter().filter_map(|path| FileId::of_input(path.as_ref()));
        self.used.extend(files.map(|file| (file, "an input")));
        self
    }

    /// Claims a path. Any name of standard output claims that, so the command's summary goes to standard error.
    pub(crate) fn claim(&mut self, path: &Path) -> Done<Output> {
        let target = output::Output::new(path).map_err(|error| Error::file("write", path, &error))?;
        if let Some(role) = target.id().and_then(|file| self.used.insert(file, "another output")) {
            let message = format!("the output {} is also {role} of this command", path.display());
            return usage(message, "name another output file; nothing was changed");
        }
        if holds_data_key(path) {
            let message = format!("{} holds a wrapped data key, without which its data would be lost", path.display());
            return usage(message, "name a new file, or delete that one first");
        }
        if target.is_stdout() {
            self.out.release_stdout();
        }
        Ok(Output { path: path.to_owned(), target })
    }

    /// Claims the path of an optional flag.
    pub(crate) fn optional(&mut self, path: Option<&Path>) -> Done<Option<Output>> {
        path.map(|path| self.claim(path)).transpose()
    }

    /// Claims the path of a flag whose default is standard output.
    pub(crate) fn or_stdout(&mut self, path: Option<&Path>) -> Done<Output> {
        self.claim(path.unwrap_or(Path::new("-")))
    }

    /// Claims a file that is read back later.
    pub(crate) fn state(&mut self, flag: &str, path: &Path) -> Done<Output> {
        let output = self.claim(path)?;
        if output.target.is_stdout() {
            return usage(format!("{flag} is read back later, so it cannot be standard output"), "name a file");
        }
        Ok(output)
    }
}

fn holds_data_key(path: &Path) -> bool {
    !is_stdio(path) && path.is_file() && input::read(path, input::SMALL_BYTES).is_ok_and(|bytes| is_wrapped_key(&bytes))
}

/// A checked place for a result.
pub(crate) struct Output {
    pub(crate) path: PathBuf,
    target: output::Output,
}

impl Output {
    pub(crate) fn write(&self, bytes: &[u8]) -> Done {
        self.target.write(bytes).map_err(|error| self.failed(&error))
    }

    /// Writes a file that must not exist.
    pub(crate) fn create(&self, bytes: &[u8]) -> Done {
        output::create_new(&self.path, output::PUBLIC, bytes).map_err(|error| self.failed(&error))
    }

    pub(crate) fn open(&self) -> Done<Writer> {
        self.target.open().map_err(|error| self.failed(&error))
    }

    /// Opens it for a secret, with mode 600.
    pub(crate) fn open_private(&self) -> Done<Writer> {
        self.target.open_private().map_err(|error| self.failed(&error))
    }

    /// Writes a secret, with mode 600.
    pub(crate) fn write_private(&self, bytes: &[u8]) -> Done {
        let writer = self.open_private()?;
        // Past the writer's buffer, which is not wiped.
        writer.file().write_all(bytes).and_then(|()| writer.commit()).map_err(|error| self.failed(&error))
    }

    pub(crate) const fn is_stdout(&self) -> bool {
        self.target.is_stdout()
    }

    /// Whether a person would see what is written.
    pub(crate) fn is_terminal(&self) -> bool {
        self.is_stdout() && is_terminal()
    }

    /// The error of a write to this output.
    pub(crate) fn failed(&self, error: &io::Error) -> Stop {
        if is_stdio(&self.path) { Stop::stdout(error) } else { Error::file("write", &self.path, error).into() }
    }
}
